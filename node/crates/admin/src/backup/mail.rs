//! Imports exported mail: adapts each message to this cluster, and queues it once.

#[cfg(test)]
mod tests;

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_config::Config;
use convoy_config::model::pseudo_queues::sends_nothing;
use convoy_message::annotation::Annotation;
use convoy_message::{Origin, Recipient};
use convoy_proto::admin::RecipientState;
use convoy_proto::backup::{ExportedMail, ImportMailReply};
use convoy_proto::objects::Tenant;
use convoy_proto::sections::MAX_MAIL_PER_CALL;
use convoy_state::api::{Handling, Inbox};
use convoy_state::codec;
use convoy_state::model::{Accepted, Operation, Pressure, Submission, SubmitError, Target};
use convoy_state::sharing::{BodyOwner, Sharing};
use futures_util::future::join_all;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tonic::Status;

use crate::ports::Ports;
use crate::queues::message::locate;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{not_recorded, refused};

/// How long a message waits for a busy queue, and the delay between its attempts.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The recipients that one log entry releases.
const RELEASE_BATCH: usize = 500;

/// A message that is ready for this cluster. A message is stored with all recipients on hold or
/// none, so those that are not to be held are released afterwards.
struct Adapted {
    submission: Submission,
    release: Vec<u16>,
    /// For each recipient that is held because the cluster lacks something: what that is.
    lacking: Vec<String>,
}

/// Handles one call of `import-mail`.
pub(super) async fn import(
    ports: &Ports,
    inbox: &dyn Inbox,
    mail: Vec<ExportedMail>,
) -> Result<ImportMailReply, Status> {
    if mail.len() > MAX_MAIL_PER_CALL {
        return Err(refused(format_args!("a call has at most {MAX_MAIL_PER_CALL} messages")));
    }
    let (config, directory) =
        (ports.runtime.config(), ports.meta.cluster().borrow().directory.clone());
    let mut imports = Vec::new();
    for mail in mail {
        let adapted = adapt(mail, &config, |name| directory.get::<Tenant>(name).is_some());
        let adapted = adapted.ok_or_else(|| refused("an exported message cannot be decoded"))?;
        imports.push(Box::pin(queue_once(ports, inbox, adapted)));
    }
    let mut reply = ImportMailReply::default();
    for imported in join_all(imports).await {
        let mut part = imported?;
        reply.known += part.known;
        reply.messages += part.messages;
        reply.recipients += part.recipients;
        reply.lacking.append(&mut part.lacking);
    }
    Ok(reply)
}

/// `None` if the message is malformed.
fn adapt(
    mail: ExportedMail,
    config: &Config,
    has_tenant: impl Fn(&str) -> bool,
) -> Option<Adapted> {
    let mut envelope = codec::read_envelope(&mail.envelope).ok()?;
    if mail.held.len() != envelope.recipients.len() || u16::try_from(mail.held.len()).ok()? == 0 {
        return None;
    }
    let no_tenant = envelope.tenant.as_deref().filter(|name| !has_tenant(name));
    let no_tenant = no_tenant.map(|name| format!("tenant {name}"));
    let (mut release, mut lacking) = (Vec::new(), Vec::new());
    for ((recipient, is_held), number) in
        envelope.recipients.iter_mut().zip(&mail.held).zip(0_u16..)
    {
        let queue = &mut recipient.queue;
        // The old queue may be the target of a `queue-to` or a rollup that this cluster lacks.
        if !sends_nothing(&queue.domain) {
            queue.domain = config.queue_domain(&recipient.address.domain_key(), &queue.vmta);
        }
        let has_vmta = config.vmtas.contains_key(queue.vmta.as_str());
        let no_vmta = (!has_vmta).then(|| format!("virtual MTA {}", queue.vmta));
        match no_tenant.clone().or(no_vmta) {
            _ if *is_held => {}
            Some(what) => lacking.push(what),
            None => release.push(number),
        }
    }
    let was_imported = std::mem::replace(&mut envelope.is_imported, true);
    let earlier = envelope.hold_reason.take();
    if release.len() == mail.held.len() {
        release.clear();
    } else {
        let scope = if release.is_empty() { "" } else { " (some recipients)" };
        envelope.hold_reason = Some(match (lacking.first(), earlier) {
            (Some(what), _) if !mail.held.contains(&true) => {
                format!("imported without its {what}{scope}")
            }
            (_, Some(earlier)) if was_imported => earlier,
            (_, earlier) => {
                earlier.unwrap_or_else(|| "held when it was imported".to_owned()) + scope
            }
        });
    }
    let given = convoy_proto::accounting::Annotation::decode(mail.annotation).ok()?;
    let mut submission = Submission::new(envelope, mail.body);
    submission.annotate(Annotation {
        transmission: codec::read_message_id(&given.transmission_id).ok(),
        metadata: given.metadata,
        recipient_metadata: given.recipient_metadata,
        tags: given.tags,
        api_key: given.api_key,
        copy: given.copy,
        submitted_sender: given.submitted_sender,
    });
    Some(Adapted { submission, release, lacking })
}

/// Queues a message, or completes its interrupted import. Returns its part of the reply.
async fn queue_once(
    ports: &Ports,
    inbox: &dyn Inbox,
    mail: Adapted,
) -> Result<ImportMailReply, Status> {
    let Adapted { submission, mut release, mut lacking } = mail;
    // This also finds a queued message whose deduplication key has expired.
    let known = ports.queue.find_message(submission.envelope.id).await.map(|it| it.locator);
    let Accepted { locator, repeated } = match known {
        Some(locator) => Accepted { locator, repeated: true },
        None => enqueue(inbox, &submission).await?,
    };
    // The store's own retry after an election is a repetition too, so only the stored message shows
    // what is left to do.
    if repeated && !(release.is_empty() && lacking.is_empty()) {
        let held = Box::pin(held_since_import(ports, &submission)).await?;
        release = awaiting_release(&release, &held);
        if release.is_empty() && (known.is_some() || held.contains(&false)) {
            lacking.clear();
        }
    }
    if repeated && release.is_empty() {
        return Ok(ImportMailReply { known: 1, lacking, ..ImportMailReply::default() });
    }
    for batch in release.chunks(RELEASE_BATCH) {
        let target = |number: &u16| Target { locator, recipient: *number, record: None };
        let operation =
            Operation::Hold { targets: batch.iter().map(target).collect(), held: false };
        ports.queue.execute(operation).await.map_err(not_recorded)?;
    }
    let recipients = submission.envelope.recipients.len() as u64;
    Ok(ImportMailReply { messages: 1, recipients, known: 0, lacking })
}

/// Whether each recipient is still on hold as `submission` would store it. All nodes are asked,
/// because this one may lag, or have no replica of the partition.
async fn held_since_import(ports: &Ports, submission: &Submission) -> Result<Vec<bool>, Status> {
    let envelope = &submission.envelope;
    let Some(stored) = locate(ports, Scope::Everywhere, envelope.id).await.0 else {
        return Err(not_queued(
            submission,
            "it is stored and may be on hold, but no replica shows it",
        ));
    };
    if stored.recipients.len() != envelope.recipients.len() {
        return Ok(vec![false; envelope.recipients.len()]);
    }
    // Before the first attempt, the last reply is the reason for the hold.
    let is_held = |(state, own): (&RecipientState, &Recipient)| {
        let address = own.address.to_string();
        state.held
            && state.rcpt == address
            && envelope.hold_reason.as_ref() == Some(&state.last_reply)
    };
    Ok(stored.recipients.iter().zip(&envelope.recipients).map(is_held).collect())
}

/// The last batches of `release`, of which no recipient is released. Other holds are an operator's.
fn awaiting_release(release: &[u16], held: &[bool]) -> Vec<u16> {
    let is_begun = |batch: &[u16]| batch.iter().any(|number| !held[usize::from(*number)]);
    let begun = release.chunks(RELEASE_BATCH).rposition(is_begun).map_or(0, |last| last + 1);
    let left = release.get(begun * RELEASE_BATCH..).unwrap_or_default();
    let released = held.iter().filter(|is_held| !**is_held).count();
    if released + left.len() > release.len() { Vec::new() } else { left.to_vec() }
}

/// Stores a message under its old id, which its partition remembers for 25 hours.
async fn enqueue(inbox: &dyn Inbox, submission: &Submission) -> Result<Accepted, Status> {
    let until = monotonic() + BUSY_TIMEOUT;
    loop {
        let problem = if inbox.pressure() == Pressure::Normal {
            let handling = Handling::Keyed(Sharing { owner: owner(submission), merge: None });
            match inbox.enqueue_as(submission.clone(), handling).await {
                Ok(accepted) => return Ok(accepted),
                Err(error @ (SubmitError::Busy | SubmitError::NoQuorum)) => error.to_string(),
                Err(error) => return Err(not_queued(submission, &error.to_string())),
            }
        } else {
            "the queue accepts no mail at present (mtactl status)".to_owned()
        };
        if monotonic() >= until {
            return Err(not_queued(submission, &problem));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn not_queued(submission: &Submission, problem: &str) -> Status {
    Status::unavailable(format!("message {}: {problem}", submission.envelope.id))
}

/// Bodies share text only if they are known to come from one submitter.
fn owner(submission: &Submission) -> BodyOwner {
    let envelope = &submission.envelope;
    let request = submission.annotation.as_ref().and_then(|given| given.transmission);
    let submitter = match &envelope.origin {
        Origin::Smtp { client, user, .. } => format!("{client} {user:?}"),
        _ => request.unwrap_or(envelope.id).to_string(),
    };
    let mut owner = [0; 16];
    owner.copy_from_slice(
        &Sha256::digest(format!("import {:?} {submitter}", envelope.tenant))[..16],
    );
    BodyOwner(owner)
}
