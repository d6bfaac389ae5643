//! Pauses the mail of SMTP users, and revokes the users of the configuration.

use convoy_proto::admin::{PauseRequest, SwitchReply};
use convoy_proto::objects::{Pause, User};
use convoy_proto::pauses::PauseType;
use convoy_proto::senders::PauseUserRequest;
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::meta::pause::MAX_PAUSE_RULES;
use tonic::Status;

use super::{commit, pause_note};
use crate::ports::Ports;
use crate::rpc::reply::refused;

/// No longer name is stored, because all pauses share one row.
const MAX_NAME_BYTES: usize = 512;

/// Pauses a user's mail on all nodes, including mail that arrives later.
pub(crate) async fn pause(
    ports: &Ports,
    PauseUserRequest { name, reason, duration_ms }: PauseUserRequest,
    author: String,
) -> Result<SwitchReply, Status> {
    // A misspelt name would seem to stop mail that is still sent.
    check_exists(ports, &name)?;
    let options = PauseRequest { reason, duration_ms, ..PauseRequest::default() };
    let mut note = pause_note::note(ports, &options, author)?;
    let old = ports.queue.pause_rules().get(PauseType::User, "", &name).cloned();
    if let Some(old) = old.and_then(|old| old.note).filter(|_| note.reason.is_empty()) {
        note.reason = old.reason;
    }
    let (changed, index) = add(ports, PauseType::User.pause("", &name, Some(note))).await?;
    let unconfirmed = commit::lacking(ports, index).await;
    Ok(SwitchReply { changed, unconfirmed, ..SwitchReply::default() })
}

/// Ends a user's pause, also if the user has been deleted since.
pub(crate) async fn resume(ports: &Ports, name: String) -> Result<SwitchReply, Status> {
    let changed = end(ports, PauseType::User, &name).await?;
    if !changed {
        check_exists(ports, &name)?;
    }
    Ok(SwitchReply { changed, ..SwitchReply::default() })
}

/// Refuses the logins of an `<smtp-user>` on all nodes. Returns whether they were allowed before.
pub(crate) async fn revoke(ports: &Ports, name: &str, author: String) -> Result<bool, Status> {
    let note = pause_note::note(ports, &PauseRequest::default(), author)?;
    Ok(add(ports, PauseType::RevokedUser.pause("", name, Some(note))).await?.0)
}

/// Ends a pause or a revocation. Returns whether there was one.
pub(crate) async fn end(ports: &Ports, kind: PauseType, name: &str) -> Result<bool, Status> {
    if name.len() > MAX_NAME_BYTES {
        return Ok(false);
    }
    let outcome = commit::commit(ports, Change::end_pause(kind.pause("", name, None))).await?;
    Ok(outcome == ChangeOutcome::Number(1))
}

/// Returns whether anything has changed, and the log index.
async fn add(ports: &Ports, pause: Pause) -> Result<(bool, u64), Status> {
    if pause.name.len() > MAX_NAME_BYTES {
        return Err(refused(format_args!("the name has more than {MAX_NAME_BYTES} bytes")));
    }
    let proposed = ports.meta.change_at(Change::add_pause(pause)).await;
    let proposed = proposed.map(|(outcome, index)| ((outcome, index), index));
    match commit::confirm(ports, proposed).await? {
        (ChangeOutcome::Refused, _) => Err(Status::resource_exhausted(format!(
            "nothing was changed: {MAX_PAUSE_RULES} users are stopped in this way already"
        ))),
        (outcome, index) => Ok((outcome != ChangeOutcome::Number(0), index)),
    }
}

pub(crate) fn check_exists(ports: &Ports, name: &str) -> Result<(), Status> {
    if ports.runtime.config().users.contains_key(name) {
        return Ok(());
    }
    commit::find::<User>(ports, name).map(drop)
}
