//! The `Senders` service: lists the top senders, and pauses, resumes and restores SMTP users.

use std::time::Duration;

use convoy_proto::objects::{ApiKey, Tenant, User};
use convoy_proto::pauses::PauseType;
use convoy_proto::senders::{ListSendersReply, ListSendersRequest, Sender, SenderKind};
use convoy_state::model::PauseRules;
use convoy_state::senders::MAX_ITEMS;
use tonic::Status;

use crate::accounting::history;
use crate::objects::commit;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::refused;

/// How long the list may take, including the attempts at other nodes.
const DEADLINE: Duration = Duration::from_secs(10);

pub(crate) async fn list(
    ports: &Ports,
    scope: Scope,
    request: ListSendersRequest,
) -> Result<ListSendersReply, Status> {
    if request.max_items > MAX_ITEMS {
        return Err(refused(format_args!("at most {MAX_ITEMS} senders can be listed")));
    }
    let read = tokio::time::timeout(DEADLINE, Box::pin(history::senders(ports, scope, request)));
    let mut reply = read.await.unwrap_or_else(|_| Err(fan_out::timed_out(DEADLINE)))?;
    let rules = ports.queue.pause_rules();
    for sender in &mut reply.senders {
        (sender.stopped, sender.paused) = state_of(ports, &rules, sender);
    }
    Ok(reply)
}

/// Whether the sender can submit no mail, and whether its queued mail is paused.
fn state_of(ports: &Ports, rules: &PauseRules, sender: &Sender) -> (bool, bool) {
    let (directory, name) = (commit::directory(ports), sender.name.as_str());
    match sender.kind() {
        SenderKind::User => {
            let is_revoked = match ports.runtime.config().users.contains_key(name) {
                true => directory.is_revoked_in_configuration(name),
                // An unknown name may be hidden by the privacy policy, or configured elsewhere.
                false => directory.get::<User>(name).is_some_and(|user| user.value.revoked),
            };
            (is_revoked, rules.get(PauseType::User, "", name).is_some())
        }
        SenderKind::ApiKey => {
            (directory.get::<ApiKey>(name).is_none_or(|key| key.value.revoked), false)
        }
        SenderKind::Tenant => {
            let tenant = directory.get::<Tenant>(name);
            tenant.map_or((false, false), |it| (it.value.suspended, it.value.paused))
        }
        SenderKind::Client | SenderKind::Unspecified => (false, false),
    }
}
