//! Checks whether the notifications that are sent by mail get delivered. They go through the
//! cluster's own queue, so queueing one does not prove that it arrives.
//!
//! The message history has the latest result, whichever node sent the notification or test message.
//! Mail that has not been tried yet is not in the history, so the queue is asked as well.

use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::MessageId;
use convoy_config::model::notify::{Channel, Target};
use convoy_config::settings::Privacy;
use convoy_proto::admin::{HistoryEventKind, HistoryRequest, Timeline};
use tokio::time::timeout;

use super::render::public;
use crate::accounting::history;
use crate::ports::Ports;
use crate::queues::message::locate;
use crate::rpc::fan_out::Scope;

const INTERVAL: Duration = Duration::from_secs(10);
/// The time for one lookup, which allows for a node that does not answer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);
/// Mail may wait for five times the target's delay, which by default allows for greylisting, and
/// at most this long.
const MAX_WAIT: Duration = Duration::from_secs(900);

/// Whether the history can be searched by recipient.
pub(super) fn has_history(ports: &Ports) -> bool {
    let config = ports.runtime.config();
    let privacy = config.history.as_ref().and_then(|history| history.privacy.as_ref());
    history::check_enabled(ports).is_ok() && !matches!(privacy, Some(Privacy::Redacted(_)))
}

/// The mail for one target.
#[derive(Default)]
pub(super) struct Mailbox {
    /// The oldest and the newest message that may still be queued.
    queued: Vec<MessageId>,
    checked_at: Option<Instant>,
}

impl Mailbox {
    /// Follows a message that has been queued.
    pub(super) fn expect(&mut self, id: MessageId) {
        self.queued.truncate(1);
        self.queued.push(id);
    }

    /// Why mail does not arrive, which is empty if it does. `None` if there is no news.
    pub(super) async fn check(
        &mut self,
        ports: &Ports,
        target: &Target,
        leads_since: Instant,
    ) -> Option<String> {
        let Channel::Mail(address) = &target.channel else { return None };
        if self.checked_at.is_some_and(|at| monotonic() < at + INTERVAL) {
            return None;
        }
        let result = match has_history(ports) {
            true => latest(ports, address).await.and_then(|timeline| {
                self.judge(&timeline, Timestamp::now() - (monotonic() - leads_since))
            }),
            false => Some(String::new()),
        };
        let waiting = self.overdue(ports, (target.delay * 5).clamp(INTERVAL, MAX_WAIT)).await;
        self.checked_at = Some(monotonic());
        waiting?.or(result).map(|error| public(&error))
    }

    /// A delivery before `leads_since` says nothing of the mail that an earlier leader followed.
    fn judge(&mut self, timeline: &Timeline, leads_since: Timestamp) -> Option<String> {
        let (id, event) = (timeline.id.parse::<MessageId>().ok()?, timeline.events.last()?);
        if event.kind() == HistoryEventKind::Delivered {
            self.queued.retain(|other| other.time() > id.time());
            return (Timestamp(event.at_ms) >= leads_since).then(String::new);
        }
        if event.kind() == HistoryEventKind::Deferred && self.queued.is_empty() {
            self.expect(id);
        }
        let has_bounced = event.kind() == HistoryEventKind::Bounced;
        has_bounced.then(|| format!("message {id} has bounced: {}", event.reply))
    }

    /// Describes a message that has been queued for longer than `wait`. The outer `None` means that
    /// the queue cannot tell.
    async fn overdue(&mut self, ports: &Ports, wait: Duration) -> Option<Option<String>> {
        let is_old = |id: &MessageId| Timestamp::now().since(id.time()) >= wait;
        while let Some(id) = self.queued.first().copied().filter(is_old) {
            let locating = Box::pin(locate(ports, Scope::Everywhere, id));
            let (found, missing) = timeout(LOOKUP_TIMEOUT, locating).await.ok()?;
            let found = found.or_else(|| missing.is_empty().then(Default::default))?;
            if let Some(open) = found.recipients.iter().find(|it| !it.finished) {
                let why =
                    if open.last_reply.is_empty() { &open.waiting_for } else { &open.last_reply };
                return Some(Some(format!("message {id} is still queued: {why}")));
            }
            self.queued.remove(0);
        }
        Some(None)
    }
}

/// The most recently active mail from the null sender to `address`.
async fn latest(ports: &Ports, address: &str) -> Option<Timeline> {
    let (rcpt, sender) = (address.to_owned(), "<>".to_owned());
    let request = HistoryRequest { rcpt, sender, max_items: 1, ..HistoryRequest::default() };
    let searching = Box::pin(history::search(ports, Scope::Everywhere, request));
    timeout(LOOKUP_TIMEOUT, searching).await.ok()?.ok()?.timelines.into_iter().next()
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::HistoryEvent;

    use super::*;

    #[test]
    fn only_a_delivery_under_this_leader_ends_a_failure() {
        let id = MessageId::new(Timestamp(1), 1);
        let bounced = format!("message {id} has bounced: 550");
        for (kind, at_ms, expected, followed) in [
            (HistoryEventKind::Bounced, 4, Some(bounced.as_str()), 0),
            (HistoryEventKind::Delivered, 4, None, 0),
            (HistoryEventKind::Delivered, 5, Some(""), 0),
            (HistoryEventKind::Deferred, 4, None, 1),
        ] {
            let (kind, reply) = (kind.into(), "550".to_owned());
            let events = vec![HistoryEvent { kind, at_ms, reply, ..HistoryEvent::default() }];
            let timeline = Timeline { id: id.to_string(), events, ..Timeline::default() };
            let mut mailbox = Mailbox::default();
            assert_eq!(mailbox.judge(&timeline, Timestamp(5)).as_deref(), expected);
            assert_eq!(mailbox.queued.len(), followed);
        }
    }
}
