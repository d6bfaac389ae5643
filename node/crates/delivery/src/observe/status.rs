//! What operators see of delivery: figures of the node, and per queue its connections, its last
//! error and a few recent events.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::settings::RecordedEvents;
use convoy_message::{Attempts, Class, Outcomes};
use convoy_state::activity::{Activity, Event, EventKind};
use convoy_state::model::Report;
use parking_lot::Mutex;

use super::rates::Flow;

/// Events kept per queue at most, whatever `max-events-recorded` says.
const EVENTS_MAX: usize = 1000;
/// Events of recipients that have places of their own (`track-recipient-events`).
pub(crate) const RECIPIENT_EVENTS_MAX: usize = 50;
/// Events kept in all. Beyond them each queue that has a new one keeps few.
const ALL_EVENTS_MAX: usize = 200_000;
const EVENTS_FEW: usize = 10;
/// Queues about which something is kept.
const QUEUES_MAX: usize = 10_000;
/// An event that was told in more words this long ago is not told again.
const JUST_NOW: Duration = Duration::from_secs(1);
/// Characters of an event's text.
const TEXT_MAX: usize = 500;

/// Figures of the node since its start.
#[derive(Debug, Default)]
pub struct Counters {
    connections: AtomicU64,
    connections_top: AtomicU64,
    recipients: AtomicU64,
    messages: AtomicU64,
    bytes: AtomicU64,
    attempts: Mutex<Attempts>,
    flow: Mutex<Flow>,
}

impl Counters {
    /// Outbound connections that are open.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    /// Most of them at once, since the start or [`Self::reset_top`].
    #[must_use]
    pub fn connections_top(&self) -> u64 {
        self.connections_top.load(Ordering::Relaxed)
    }

    /// Lets the top begin again at the present number.
    pub fn reset_top(&self) {
        self.connections_top.store(self.connections(), Ordering::Relaxed);
    }

    /// Delivered recipients, messages (transactions) and bytes of these.
    #[must_use]
    pub fn delivered(&self) -> (u64, u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (read(&self.recipients), read(&self.messages), read(&self.bytes))
    }

    /// What came of attempts.
    #[must_use]
    pub fn attempts(&self) -> Attempts {
        *self.attempts.lock()
    }

    /// What became of recipients within [`crate::message::attempts::LATELY`], by queue.
    #[must_use]
    pub fn lately(&self) -> Vec<(QueueName, Outcomes)> {
        self.flow.lock().lately(monotonic())
    }

    /// Counts what became of recipients of a queue.
    pub(crate) fn count(&self, queue: &QueueName, outcomes: Outcomes) {
        if outcomes != Outcomes::default() {
            self.flow.lock().add(monotonic(), queue, outcomes);
        }
    }

    /// Counts the recipients of a report whose attempt, or whose time, ended without a delivery.
    pub(crate) fn count_failures(&self, report: &Report) {
        let mut attempts = self.attempts.lock();
        for result in &report.results {
            // Who was moved, or only has to wait longer, was not refused.
            if result.counts_as_attempt || result.outcome.class == Class::Bounced {
                attempts.fail(&result.outcome);
            }
        }
    }

    /// Counts recipients that were held because their result could not be recorded.
    pub(crate) fn count_unrecorded(&self, recipients: usize) {
        self.attempts.lock().unrecorded += recipients as u64;
    }

    /// Counts recipients of a message of so many bytes that was received so long ago.
    pub(crate) fn count_delivery(&self, recipients: usize, bytes: usize, after: Duration) {
        if recipients > 0 {
            self.attempts.lock().deliver(recipients as u64, after);
            self.recipients.fetch_add(recipients as u64, Ordering::Relaxed);
            self.messages.fetch_add(1, Ordering::Relaxed);
            self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }
}

/// All queues that delivery knows something about.
#[derive(Debug)]
pub(crate) struct Board {
    /// Says how many events a queue keeps.
    config: Arc<ArcSwap<Config>>,
    known: Mutex<Known>,
    /// Figures of the node.
    pub(crate) counters: Counters,
}

#[derive(Debug, Default)]
struct Known {
    queues: HashMap<QueueName, Activity>,
    /// Events of all queues.
    events: usize,
}

impl Board {
    pub(crate) fn new(config: Arc<ArcSwap<Config>>) -> Self {
        Self { config, known: Mutex::default(), counters: Counters::default() }
    }

    /// A copy of all that is known.
    pub(crate) fn activity(&self) -> HashMap<QueueName, Activity> {
        self.known.lock().queues.clone()
    }

    pub(crate) fn connected(&self, queue: &QueueName) {
        let now = self.counters.connections.fetch_add(1, Ordering::Relaxed) + 1;
        self.counters.connections_top.fetch_max(now, Ordering::Relaxed);
        self.change(queue, |activity| activity.connections += 1);
    }

    pub(crate) fn disconnected(&self, queue: &QueueName) {
        self.counters.connections.fetch_sub(1, Ordering::Relaxed);
        self.change(queue, |a| a.connections = a.connections.saturating_sub(1));
    }

    /// The queue's hosts can be reached.
    pub(crate) fn reached(&self, queue: &QueueName) {
        if let Some(activity) = self.known.lock().queues.get_mut(queue) {
            activity.retry_at = None;
            activity.last_error = None;
        }
    }

    /// The queue cannot be worked on before `retry_at`, if that is known.
    pub(crate) fn failed(
        &self,
        queue: &QueueName,
        at: Timestamp,
        text: &str,
        retry_at: Option<Timestamp>,
    ) {
        let text: String = text.chars().take(TEXT_MAX).collect();
        let recorded = self.recorded(queue);
        self.change(queue, |activity| {
            activity.retry_at = retry_at.or(activity.retry_at);
            activity.last_error = Some((at, text.clone()));
            let said = |last: &Event| last.text.contains(&text) && at.since(last.at) < JUST_NOW;
            if !activity.events.last().is_some_and(said) {
                push(activity, Event { kind: EventKind::Queue, at, text }, recorded);
            }
        });
    }

    pub(crate) fn event(&self, queue: &QueueName, kind: EventKind, at: Timestamp, text: &str) {
        let text = text.chars().take(TEXT_MAX).collect();
        let recorded = self.recorded(queue);
        self.change(queue, |activity| push(activity, Event { kind, at, text }, recorded));
    }

    /// What is to be kept of a queue's events.
    fn recorded(&self, queue: &QueueName) -> RecordedEvents {
        self.config.load().queue(&queue.domain, &queue.vmta).events
    }

    fn change(&self, queue: &QueueName, change: impl FnOnce(&mut Activity)) {
        let known = &mut *self.known.lock();
        if known.queues.len() >= QUEUES_MAX && !known.queues.contains_key(queue) {
            forget_half(&mut known.queues);
            known.events = known.queues.values().map(|activity| activity.events.len()).sum();
        }
        let activity = known.queues.entry(queue.clone()).or_default();
        known.events -= activity.events.len();
        change(activity);
        if known.events + activity.events.len() > ALL_EVENTS_MAX {
            let excess = activity.events.len().saturating_sub(EVENTS_FEW);
            activity.events.drain(..excess);
        }
        known.events += activity.events.len();
    }
}

/// Adds an event; the oldest go that are too many.
fn push(activity: &mut Activity, event: Event, recorded: RecordedEvents) {
    let RecordedEvents { most, tracks_recipients } = recorded;
    let is_apart = |event: &Event| tracks_recipients && event.kind == EventKind::Recipient;
    let most = usize::try_from(most).map_or(EVENTS_MAX, |most| most.min(EVENTS_MAX));
    activity.events.push(event);
    for (apart, most) in [(false, most), (true, RECIPIENT_EVENTS_MAX)] {
        let count = activity.events.iter().filter(|event| is_apart(event) == apart).count();
        let mut excess = count.saturating_sub(most);
        if excess > 0 {
            activity.events.retain(|event| {
                let goes = excess > 0 && is_apart(event) == apart;
                excess -= usize::from(goes);
                !goes
            });
        }
    }
}

/// Makes room: of the queues without connections, those about which nothing was said for longest.
fn forget_half(queues: &mut HashMap<QueueName, Activity>) {
    let last = |activity: &Activity| activity.events.last().map(|event| event.at);
    let idle = |activity: &Activity| activity.connections == 0;
    let mut times: Vec<_> = queues.values().filter(|a| idle(a)).map(last).collect();
    times.sort_unstable();
    let Some(limit) = times.get(times.len() / 2).copied() else { return };
    queues.retain(|_, activity| !idle(activity) || last(activity) > limit);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(name: &str) -> QueueName {
        name.parse().unwrap()
    }

    fn board(config: &str) -> Board {
        Board::new(Arc::new(ArcSwap::from_pointee(Config::from_text(config).unwrap())))
    }

    #[test]
    fn events_and_queues_are_bounded() {
        let board = board("");
        for n in 0..QUEUES_MAX + 5 {
            board.event(&queue(&format!("q{n}")), EventKind::Queue, Timestamp(n as u64), "x");
        }
        assert!(board.activity().len() <= QUEUES_MAX);
        assert!(board.activity().contains_key(&queue(&format!("q{}", QUEUES_MAX + 4))));
        for n in 0..20 {
            board.failed(&queue("a"), Timestamp(n * 5000), &format!("error {n}"), None);
        }
        let activity = board.activity().remove(&queue("a")).unwrap();
        assert_eq!(activity.events.len(), 10);
        assert_eq!(activity.last_error, Some((Timestamp(95_000), "error 19".to_owned())));
        board.event(&queue("b"), EventKind::Queue, Timestamp(0), "refused while connecting");
        board.failed(&queue("b"), Timestamp(10), "refused", None);
        assert_eq!(board.activity()[&queue("b")].events.len(), 1, "it says the same");
    }

    #[test]
    fn a_queue_keeps_the_events_that_its_settings_ask_for() {
        let board = board(
            "<domain few>\n max-events-recorded 2\n</domain>\n\
             <domain none>\n max-events-recorded 0\n</domain>\n\
             <domain all>\n max-events-recorded 2\n track-recipient-events yes\n</domain>\n",
        );
        for (name, of_recipients, first, of_queue) in [
            ("few", 1, Some("recipient 59"), &["queue 59"][..]),
            ("none", 0, None, &[]),
            ("all", RECIPIENT_EVENTS_MAX, Some("recipient 10"), &["queue 58", "queue 59"]),
        ] {
            let queue = queue(name);
            for n in 0..60 {
                let at = Timestamp(n);
                board.event(&queue, EventKind::Recipient, at, &format!("recipient {n}"));
                board.event(&queue, EventKind::Queue, at, &format!("queue {n}"));
            }
            let events = board.activity().remove(&queue).unwrap().events;
            let of = |kind| {
                let own = events.iter().filter(move |event| event.kind == kind);
                own.map(|event| event.text.as_str()).collect::<Vec<_>>()
            };
            let recipients = of(EventKind::Recipient);
            assert_eq!((recipients.len(), recipients.first().copied()), (of_recipients, first));
            assert_eq!(of(EventKind::Queue), of_queue, "{name}");
        }
    }

    #[test]
    fn connections_count_up_and_down() {
        let board = board("");
        board.connected(&queue("a"));
        board.connected(&queue("a"));
        board.disconnected(&queue("a"));
        assert_eq!(board.activity()[&queue("a")].connections, 1);
        assert_eq!((board.counters.connections(), board.counters.connections_top()), (1, 2));
        board.counters.reset_top();
        assert_eq!(board.counters.connections_top(), 1);
    }
}
