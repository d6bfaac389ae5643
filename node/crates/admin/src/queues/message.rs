//! The `show message` call: everything the cluster knows about one message.

use std::collections::BTreeSet;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, NodeId};
use convoy_config::Config;
use convoy_config::model::reply_table::Echoes;
use convoy_config::settings::AcctTarget;
use convoy_message::sender_domains::SenderDomains;
use convoy_message::{Envelope, Origin, Outcome, Recipient};
use convoy_proto::admin as proto;
use convoy_proto::backlog::{Cause, QueueState, Waiting};
use convoy_proto::format::is_by_breaker;
use convoy_proto::shaping::{Scope as ControllerScope, ScopedController};
use convoy_proto::suggestion::mtactl;
use convoy_proto::waves::Wave;
use convoy_state::activity::Activity;
use convoy_state::api::Located;
use convoy_state::blocker::{Blocker, Mail, QueueFacts, WaitFor, blocker};
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::{OpenRecipient, Stored, UnknownAttempt};
use tonic::Status;

use super::modes::{Backoff, Modes};
use super::state::{self, cause};
use super::{advice, shaping, waves};
use crate::accounting::lag::AccountingLag;
use crate::accounting::rows::{find_local_rows, find_rows, why_no_row};
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};
use crate::rpc::reply::refused;

/// Timeout for another node's lookup of a message.
const DEADLINE: Duration = Duration::from_secs(5);

/// Returns a message with all its recipients, as reported by the leader of its partition or,
/// without a leader, by any replica. With `with_past`, the message's history is added from the
/// accounting files. That flag is set only on the node that the operator contacted, so the history
/// is fetched once rather than by every node.
pub(crate) async fn message(
    ports: &Ports,
    scope: Scope,
    with_past: bool,
    request: &proto::MessageRequest,
) -> Result<proto::MessageReply, Status> {
    let id: MessageId = request.id.trim().parse().map_err(refused)?;
    if request.in_files {
        return Ok(find_local_rows(ports, id).await);
    }
    let (best, missing) = locate(ports, scope, id).await;
    if !with_past {
        return best.ok_or_else(|| Status::not_found(format!("{id} is not on this node")));
    }
    let best = match best {
        Some(waits) if waits.finished.is_empty() => {
            let waits = proto::MessageReply { missing, ..waits };
            return Ok(add_history(ports, scope, id, waits).await);
        }
        best => best,
    };
    let filed = find_rows(ports, scope, id).await;
    let found = !filed.outcomes.is_empty();
    let lag = lag_suffix(ports, scope, found).await;
    let best = match best {
        Some(best) => best,
        None if found => proto::MessageReply { id: id.to_string(), ..Default::default() },
        None => {
            return Err(Status::not_found(
                not_found_text(ports, id, &missing, &filed).await + &lag,
            ));
        }
    };
    let finished = match found {
        true => format!("{FINISHED}{lag}"),
        false => format!("{FINISHED}; {}{lag}", accounting_hint(ports, &filed).await),
    };
    let proto::MessageReply { outcomes, unnamed, cut, .. } = filed;
    Ok(proto::MessageReply { missing, finished, outcomes, unnamed, cut, ..best })
}

/// What the queue has about a message, and the nodes that did not answer.
pub(crate) async fn locate(
    ports: &Ports,
    scope: Scope,
    id: MessageId,
) -> (Option<proto::MessageReply>, Vec<proto::Missing>) {
    let others = fan_out::call_all(ports, scope, DEADLINE, |mut peer| async move {
        let request = proto::MessageRequest { id: id.to_string(), in_files: false };
        match peer.message(request).await {
            Ok(reply) => Ok(Some(reply.into_inner())),
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            Err(status) => Err(status),
        }
    });
    let (own, (others, missing)) = tokio::join!(here(ports, id), others);
    let own = own.map(|reply| (ports.cluster.me(), reply));
    let theirs = others.into_iter().filter_map(|(node, reply)| Some((node, reply?)));
    // Prefer the leader's reply, because other replicas may lag.
    let rank = |(node, reply): &(NodeId, proto::MessageReply)| {
        (reply.leader == node.0, reply.finished.is_empty())
    };
    (own.into_iter().chain(theirs).max_by_key(rank).map(|(_, reply)| reply), missing)
}

/// Adds accounting rows to a message that is still queued, for its earlier attempts and its
/// finished recipients.
async fn add_history(
    ports: &Ports,
    scope: Scope,
    id: MessageId,
    waits: proto::MessageReply,
) -> proto::MessageReply {
    if !waits.recipients.iter().any(|one| one.finished || one.attempts > 1) {
        return waits;
    }
    let proto::MessageReply { outcomes, unnamed, cut, .. } = find_rows(ports, scope, id).await;
    proto::MessageReply { outcomes, unnamed, cut, ..waits }
}

pub(crate) const FINISHED: &str = "all its recipients are finished";

/// The warning that rows are missing from the accounting files, as the end of a sentence.
async fn lag_suffix(ports: &Ports, scope: Scope, has_rows: bool) -> String {
    let mut lag = AccountingLag::of(ports);
    if !has_rows {
        lag.add_unreported(ports, scope).await;
    }
    if lag.warning.is_empty() { lag.warning } else { format!("; {}", lag.warning) }
}

/// The error text for a message that was not found, with a hint where to look.
async fn not_found_text(
    ports: &Ports,
    id: MessageId,
    missing: &[proto::Missing],
    filed: &proto::MessageReply,
) -> String {
    let gone: Vec<String> =
        missing.iter().map(|gone| format!("n{}: {}", gone.node, gone.reason)).collect();
    let gone = match gone.is_empty() {
        true => String::new(),
        false => format!(" (these nodes did not answer: {})", gone.join("; ")),
    };
    let place = accounting_hint(ports, filed).await;
    format!("no message {id} is queued{gone}: it is finished, or was never here; {place}")
}

/// A hint that names the accounting files, which have the rows of finished messages.
/// The files of webhooks are batches that are removed once they are posted, so they are left out.
async fn accounting_hint(ports: &Ports, filed: &proto::MessageReply) -> String {
    let (figures, config) = (ports.accounting.figures().await, ports.runtime.config());
    let is_batch = |target: &String| {
        let path = AcctTarget::File(target.into());
        config.acct_files.iter().any(|file| file.webhook.is_some() && file.target == path)
    };
    let node = figures.collector.map(|node| format!(" of {node}")).unwrap_or_default();
    let targets = figures.here.files.into_iter().map(|file| file.target);
    let (batches, files): (Vec<String>, Vec<String>) = targets.partition(is_batch);
    let why = why_no_row(filed);
    match (files.is_empty(), batches.is_empty()) {
        (true, false) => "accounting records go only to webhooks: look at their endpoints".into(),
        (true, true) => format!("look in the accounting files{node}{why}"),
        (false, _) => format!("look in the accounting files{node}: {}{why}", files.join(", ")),
    }
}

/// Looks a message up on this node.
async fn here(ports: &Ports, id: MessageId) -> Option<proto::MessageReply> {
    let Located { locator, term, stored } = ports.queue.find_message(id).await?;
    let groups = ports.cluster.groups();
    let group = groups.into_iter().find(|one| one.group == locator.group);
    let me = ports.cluster.me();
    let leader = match term {
        Some(_) => Some(me),
        None => group.as_ref().and_then(|group| group.leader),
    };
    let replicas = group.iter().flat_map(|g| g.voters.union(&g.learners));
    let replicas = replicas.map(|node| node.0).collect();
    let place = proto::MessageReply {
        id: id.to_string(),
        locator: locator.to_string(),
        partition: locator.group.to_string(),
        leader: leader.map_or(0, |node| node.0),
        term: term.or(group.map(|group| group.term)).unwrap_or_default(),
        replicas,
        ..proto::MessageReply::default()
    };
    let Some(stored) = stored else {
        return Some(proto::MessageReply { finished: FINISHED.to_owned(), ..place });
    };
    let senders = limited_senders(ports, &stored).await;
    let states = states_of_due_mail(ports, &stored).await;
    Some(describe(ports, &stored, (&senders, &states), leader, place))
}

/// The states of this node's part of the queues in which the message has a due recipient.
async fn states_of_due_mail(ports: &Ports, stored: &Stored) -> Vec<QueueState> {
    let now = Timestamp::now();
    let due = stored.waiting.iter().filter(|open| !open.held && open.due <= now);
    let queues: BTreeSet<_> =
        due.map(|open| &stored.envelope.recipients[usize::from(open.recipient)].queue).collect();
    let names = queues.into_iter().map(ToString::to_string).collect();
    state::of_names(ports, |_| false, names).await
}

/// The sender domains of a message. Its body is read only if one of its providers limits a sender.
async fn limited_senders(ports: &Ports, stored: &Stored) -> SenderDomains {
    let all = shaping::controllers(ports);
    let is_limited =
        |it: &Recipient| all.has_scoped(&it.queue.domain, ControllerScope::SenderDomain);
    if !stored.envelope.recipients.iter().any(is_limited) {
        return SenderDomains::default();
    }
    let text = ports.queue.text(stored.locator).await.unwrap_or_default();
    let tenant = ports.meta.cluster().borrow().shaped_tenant(&stored.envelope);
    SenderDomains::of(&stored.envelope.sender, &text).for_tenant(tenant)
}

fn describe(
    ports: &Ports,
    stored: &Stored,
    (senders, states): (&SenderDomains, &[QueueState]),
    leader: Option<NodeId>,
    place: proto::MessageReply,
) -> proto::MessageReply {
    let activity = ports.delivery.activity();
    let envelope = &stored.envelope;
    let (held, modes) = (PauseMatcher::new(&ports.queue.pause_rules()), Modes::new(ports));
    let now = Timestamp::now();
    let config = ports.runtime.config();
    let (controllers, waves) = (shaping::controllers(ports), waves::active(ports));
    let recipient = |number: usize| {
        let recipient = &envelope.recipients[number];
        let queue = &recipient.queue;
        let activity = activity.get(queue);
        let name = queue.to_string();
        let narrow =
            controllers.narrow_for(&queue.domain, senders, &recipient.address.domain_key());
        let around = SendContext {
            config: &config,
            held: &held,
            waves: &waves,
            now,
            leader,
            is_leader: leader == Some(ports.cluster.me()),
            activity,
            state: states.iter().find(|state| state.queue == name),
            controller: narrow
                .filter(|_| shaping::is_shaped(&config, queue))
                .min_by_key(|row| row.per_hour().unwrap_or(u64::MAX)),
            backoff: modes.backoff(queue),
        };
        recipient_state(stored, number, &around)
    };
    proto::MessageReply {
        orig: envelope.sender.to_string(),
        received_ms: envelope.received_at.as_millis(),
        bytes: envelope.size_bytes,
        tenant: envelope.owner().unwrap_or_default().to_owned(),
        job_id: envelope.job.clone().unwrap_or_default(),
        env_id: envelope.envid.clone().unwrap_or_default(),
        vmta_pool: envelope.vmta_pool.clone().unwrap_or_default(),
        origin: origin(&envelope.origin),
        recipients: (0..envelope.recipients.len()).map(recipient).collect(),
        ..place
    }
}

fn origin(origin: &Origin) -> String {
    match origin {
        Origin::Smtp { helo, client, user, tls, .. } => {
            let user = user.as_ref().map(|u| format!(", user {u}")).unwrap_or_default();
            let tls = tls.as_ref().map(|t| format!(", {}", t.protocol)).unwrap_or_default();
            format!("smtp from {helo} ({client}){user}{tls}")
        }
        Origin::Api { client, tls, .. } => {
            let tls = tls.as_ref().map(|t| format!(", {}", t.protocol)).unwrap_or_default();
            format!("http from {client}{tls}")
        }
        Origin::Pickup { host } => format!("pickup on {host}"),
        Origin::Internal => "internal".to_owned(),
    }
}

/// The state that determines whether a recipient can be sent now.
struct SendContext<'a> {
    config: &'a Config,
    held: &'a PauseMatcher,
    waves: &'a [Wave],
    now: Timestamp,
    leader: Option<NodeId>,
    /// Whether this node leads the partition, and therefore knows the delivery activity.
    is_leader: bool,
    activity: Option<&'a Activity>,
    state: Option<&'a QueueState>,
    /// The slowest controller of the recipient's domain and its message's sender domains.
    controller: Option<&'a ScopedController>,
    backoff: Option<Backoff>,
}

fn recipient_state(
    stored: &Stored,
    number: usize,
    around: &SendContext<'_>,
) -> proto::RecipientState {
    let recipient = &stored.envelope.recipients[number];
    let state = proto::RecipientState {
        rcpt: recipient.address.to_string(),
        queue: recipient.queue.to_string(),
        is_archive: recipient.is_archive,
        ..proto::RecipientState::default()
    };
    let Some(waiting) = stored.waiting.iter().find(|w| usize::from(w.recipient) == number) else {
        return proto::RecipientState { finished: true, ..state };
    };
    let last = waiting.last.as_ref();
    let retry_at = around.activity.and_then(|activity| activity.retry_at);
    let why = why_not_now(stored, waiting, recipient, around);
    proto::RecipientState {
        due_ms: waiting.due.as_millis(),
        attempts: waiting.attempts,
        first_attempt_ms: waiting.first_attempt_at.map_or(0, Timestamp::as_millis),
        held: waiting.held,
        last_status: last.map(|o| o.status.to_string()).unwrap_or_default(),
        last_reply: last_event(stored, waiting),
        last_mta: last.map(|o| o.mta.clone()).unwrap_or_default(),
        waiting_for: match &around.backoff {
            None => why,
            Some(backoff) => format!("{why}; its queue is in {backoff}"),
        },
        unknown: waiting.unknown.map(unknown),
        paused: around.held.holds_recipient(&stored.envelope, recipient),
        queue_retry_ms: retry_at.filter(|at| *at > around.now).map_or(0, Timestamp::as_millis),
        ..state
    }
}

/// The result of the recipient's last attempt. Before the first, the reason for which it was stored
/// on hold, until it is released.
pub(crate) fn last_event(stored: &Stored, waiting: &OpenRecipient) -> String {
    let reason = first_hold(&stored.envelope, waiting).map(str::to_owned);
    reason.or_else(|| waiting.last_as_shown().as_ref().map(explanation)).unwrap_or_default()
}

/// The reason for which a content filter or an import holds the recipient. A move to another queue
/// leaves an outcome but no attempt, so only an attempt shows that the hold has ended.
fn first_hold<'a>(envelope: &'a Envelope, waiting: &OpenRecipient) -> Option<&'a str> {
    envelope.hold_reason.as_deref().filter(|_| waiting.held && waiting.attempts == 0)
}

/// The server's SMTP reply, or the local reason if there was no reply.
pub(crate) fn explanation(outcome: &Outcome) -> String {
    if outcome.reply.is_empty() { outcome.reason.clone() } else { outcome.reply.clone() }
}

pub(crate) fn unknown(attempt: UnknownAttempt) -> proto::UnknownAttempt {
    proto::UnknownAttempt {
        node: attempt.node.0,
        term: attempt.term,
        at_ms: attempt.at.as_millis(),
    }
}

/// Explains why the recipient is not being sent now, using the delivery activity of its queue.
fn why_not_now(
    stored: &Stored,
    waiting: &OpenRecipient,
    recipient: &Recipient,
    around: &SendContext<'_>,
) -> String {
    let SendContext { held: pauses, waves, now, activity, .. } = *around;
    if around.leader.is_none() {
        return format!("for a leader of {}: see mtactl cluster status", stored.locator.group);
    }
    let mail = Mail { envelope: &stored.envelope, recipient, open: waiting, pauses, waves, now };
    if !around.is_leader {
        return waiting_for(&mail).with_command();
    }
    let group = |cause| around.state?.waiting.iter().find(|it| it.cause() == cause);
    let (no_source, limit) = (group(Cause::NoSource), group(Cause::Limit));
    let queue = QueueFacts {
        lacks_source: no_source.is_some(),
        retry_at: activity.and_then(|it| it.retry_at).filter(|until| *until > now),
        refusal: (around.controller.is_some() || limit.is_some()).then_some(WaitFor::Rate),
        ..QueueFacts::default()
    };
    let found = blocker(Some(&mail), &queue);
    let of_queue = match found.as_ref().map(|it| it.waits_for) {
        Some(WaitFor::Source) => no_source.map(Waiting::with_command),
        Some(WaitFor::Hosts) => {
            queue.retry_at.map(|until| for_hosts(&mail, until, group(Cause::Unreachable), around))
        }
        Some(WaitFor::Rate) => match around.controller {
            Some(controller) => {
                let (text, command) = for_controller(&controller.describe_subject(), recipient);
                Some(format!("{text}: {command}"))
            }
            None => limit.map(Waiting::with_command),
        },
        Some(_) => None,
        None => {
            let event = activity.and_then(|it| it.events.last());
            event.map(|event| {
                format!("{} (last: {})", in_words(None, &mail).with_command(), event.text)
            })
        }
    };
    of_queue.unwrap_or_else(|| in_words(found, &mail).with_command())
}

/// Describes the wait for the queue's retry time. `due` is the group of the queue's due mail.
fn for_hosts(
    mail: &Mail<'_>,
    until: Timestamp,
    due: Option<&Waiting>,
    around: &SendContext<'_>,
) -> String {
    let error = around.activity.and_then(|activity| activity.last_error.as_ref());
    let addresses = [&mail.recipient.address.to_string(), &mail.envelope.sender.to_string()];
    let echoes = Echoes::default().with_addresses(addresses);
    let mut replies = mail.open.last.iter().map(|it| &it.reply).chain(error.map(|it| &it.1));
    let must_wait = replies.any(|it| advice::calls_for_waiting(around.config, it, &echoes));
    let command = match due.filter(|it| !must_wait && !it.command.is_empty()) {
        Some(due) => due.command.clone(),
        None => mtactl("why %", &[&mail.recipient.queue]),
    };
    let error = error.map(|(_, text)| format!(" ({text})")).unwrap_or_default();
    format!("until its queue is tried again at {until}{error}: {command}")
}

/// Describes the wait for the controller of `subject`, such as `sender domain a.example`.
fn for_controller(subject: &str, recipient: &Recipient) -> (String, String) {
    let provider = &recipient.queue.domain;
    (format!("for adaptive shaping of {subject}"), format!("mtactl show shaping {provider}"))
}

/// Describes what the recipient itself is waiting for, and the command that ends the wait.
pub(crate) fn waiting_for(mail: &Mail<'_>) -> Waiting {
    in_words(blocker(Some(mail), &QueueFacts::default()), mail)
}

fn in_words(blocker: Option<Blocker>, mail: &Mail<'_>) -> Waiting {
    let Mail { envelope, recipient, open, .. } = *mail;
    let group = cause::of(blocker, Some(mail));
    let queue = &recipient.queue;
    let paused =
        |what, after| (format!("until its {what} is resumed{after}"), group.command.clone());
    let (text, command) = match group.cause() {
        Cause::Held => {
            let command =
                mtactl("list --queue % --rcpt %name --release", &[queue, &recipient.address]);
            let reason = first_hold(envelope, open).map(|it| format!(" ({it})"));
            (format!("until it is released{}", reason.unwrap_or_default()), command)
        }
        Cause::QueuePaused => paused("queue", ""),
        Cause::JobPaused => {
            let is_tripped = mail.tripped_job().is_some_and(|it| is_by_breaker(&it));
            paused("job", if is_tripped { " after a circuit breaker's pause" } else { "" })
        }
        Cause::TenantPaused => paused("tenant", ""),
        Cause::UserPaused => paused("user", ""),
        Cause::Scheduled => {
            let start = Timestamp(group.until_ms);
            let text = format!("until {start}, as its schedule says; no command sends it earlier");
            (text, String::new())
        }
        Cause::Throttled => for_controller(&group.subject, recipient),
        Cause::Wave => {
            (format!("for the end of refusal wave {}", group.subject), "mtactl wave list".into())
        }
        // Whether an early retry would do harm depends on the replies to the whole queue.
        Cause::Retry => ("for its next attempt".into(), mtactl("why %", &[queue])),
        Cause::Unspecified
        | Cause::Sending
        | Cause::Limit
        | Cause::NoSource
        | Cause::Unreachable => ("for its queue to send it".into(), mtactl("why %", &[queue])),
    };
    Waiting { text, command, ..group }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use convoy_config::Config;
    use convoy_message::outcome::{self, Class};
    use convoy_state::model::PauseRules;

    use super::*;
    use crate::testing::{Runtime, ports, stored};

    #[tokio::test]
    async fn the_batches_of_a_webhook_are_not_offered_for_a_search() {
        let webhook = "http-webhook-url https://events.example/mail";
        for (setting, expected) in [
            ("", "look in the accounting files of n1: acct.csv"),
            (webhook, "accounting records go only to webhooks: look at their endpoints"),
        ] {
            let text = format!("<acct-file acct.csv>\n records d\n {setting}\n</acct-file>\n");
            let ports = ports(Arc::new(Runtime::new(Config::from_text(&text).unwrap())));
            assert_eq!(accounting_hint(&ports, &proto::MessageReply::default()).await, expected);
        }
    }

    #[test]
    fn only_the_mail_of_a_limited_domain_waits_for_its_controller() {
        let ports = shaping::tests::sample_ports();
        for (queue, author, expected) in [
            ("p.example", "a.example", true),
            ("p.example", "b.example", false),
            ("p.example/plain", "a.example", false),
            ("r.example", "a.example", false),
        ] {
            let mut stored = stored(1, 1000);
            stored.envelope.recipients[0].queue = queue.parse().unwrap();
            let senders = SenderDomains { author: author.into(), ..SenderDomains::default() };
            let leader = Some(ports.cluster.me());
            let reply =
                describe(&ports, &stored, (&senders, &[]), leader, proto::MessageReply::default());
            let why = &reply.recipients[0].waiting_for;
            let is_shaped = why.starts_with("for adaptive shaping of sender domain a.example: ");
            assert_eq!(is_shaped, expected, "{queue} {author}: {why}");
        }
    }

    #[test]
    fn a_message_and_its_queue_name_the_same_wait() {
        let (config, stored) = (Config::from_text("").unwrap(), stored(1, 1000));
        let activity = Activity { retry_at: Some(Timestamp(9000)), ..Activity::default() };
        for (cause, expected) in [
            (Cause::NoSource, "as the queue says"),
            (Cause::Unreachable, "until its queue is tried again at "),
        ] {
            let text = "as the queue says".to_owned();
            let group = Waiting { cause: cause.into(), text, ..Waiting::default() };
            let around = SendContext {
                config: &config,
                held: &PauseMatcher::new(&PauseRules::default()),
                waves: &[],
                now: Timestamp(5000),
                leader: Some(NodeId(1)),
                is_leader: true,
                activity: Some(&activity),
                state: Some(&QueueState { waiting: vec![group], ..QueueState::default() }),
                controller: None,
                backoff: None,
            };
            let why = recipient_state(&stored, 0, &around).waiting_for;
            assert!(why.starts_with(expected), "{why}");
        }
    }

    #[test]
    fn the_reason_of_a_filter_outlasts_a_move_but_not_a_release() {
        let (reason, moved) = ("held by content filter a: spam", "moved from a/b to a/c");
        let mut stored = stored(1, 1000);
        stored.envelope.hold_reason = Some(reason.to_owned());
        let last = Some(Outcome {
            class: Class::Deferred,
            status: outcome::Status(4, 0, 0),
            reply: String::new(),
            reason: moved.to_owned(),
            mta: String::new(),
        });
        let (pauses, recipient) =
            (PauseMatcher::new(&PauseRules::default()), &stored.envelope.recipients[0]);
        for (held, attempts, expected) in [(true, 0, reason), (false, 0, moved), (true, 1, moved)] {
            let waiting =
                OpenRecipient { held, attempts, last: last.clone(), ..stored.waiting[0].clone() };
            assert_eq!(last_event(&stored, &waiting), expected);
            let (envelope, open, now) = (&stored.envelope, &waiting, Timestamp(1000));
            let why =
                waiting_for(&Mail { envelope, recipient, open, pauses: &pauses, waves: &[], now })
                    .text;
            assert_eq!(why.contains(reason), expected == reason, "{why}");
        }
    }
}
