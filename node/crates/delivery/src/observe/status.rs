//! Delivery status for operators: the node's counters and, for each queue, its connections, last
//! error and recent events.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_config::model::reply_table::Reading;
use convoy_config::settings::RecordedEvents;
use convoy_message::address::domain_key;
use convoy_message::attempt_stats::{LabelledAttempts, RECENT_WINDOW};
use convoy_message::sender_domains::SenderDomains;
use convoy_message::{Attempts, Class, Outcome, Outcomes, Record, reply_urls};
use convoy_proto::deferrals::{CauseCount, Row};
use convoy_state::activity::{Activity, Event, EventKind};
use convoy_state::erasure::Person;
use convoy_state::model::{AttemptReport, Excerpt, RecipientResult};
use convoy_state::outcomes::inconclusive::Inconclusive;

use super::by_source::SourceOutcomes;
use super::causes::{CauseCounters, Counts};
use super::deferrals::{Owner, RecentResults};
use super::labelled::LabelledCounters;
use super::rates::{RecentOutcomes, SharedDomain};

/// Hard limit on events kept per queue, regardless of `max-events-recorded`.
const EVENTS_MAX: usize = 1000;
/// Recipient events kept per queue when `track-recipient-events` gives them a separate quota.
pub(crate) const RECIPIENT_EVENTS_MAX: usize = 50;
/// Limit on events over all queues. Above it, a queue that gets a new event is trimmed to its last
/// few.
const ALL_EVENTS_MAX: usize = 200_000;
const EVENTS_WHEN_FULL: usize = 10;
/// Maximum number of queues whose status is kept.
const QUEUES_MAX: usize = 10_000;
/// A failure is not added as an event if the previous event contains the same text and occurred
/// within this time.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(1);
/// Maximum length of an event's text, in characters, apart from its URLs.
const TEXT_MAX: usize = 500;

/// The totals and the labelled series share a lock, which each report takes once for both.
#[derive(Debug, Default)]
struct AttemptCounters {
    total: Attempts,
    labelled: LabelledCounters,
}

/// Delivery counters of this node since startup.
#[derive(Debug, Default)]
pub struct Counters {
    connections: AtomicU64,
    connections_top: AtomicU64,
    recipients: AtomicU64,
    messages: AtomicU64,
    bytes: AtomicU64,
    attempts: Mutex<AttemptCounters>,
    flow: Mutex<RecentOutcomes<QueueName>>,
    shared_flow: Mutex<RecentOutcomes<SharedDomain>>,
    by_source: Mutex<SourceOutcomes>,
    by_owner: Mutex<RecentResults>,
    by_cause: Mutex<CauseCounters>,
    pub(crate) inconclusive: Arc<Inconclusive>,
}

impl Counters {
    /// The number of open outbound connections.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    /// The peak number of open connections since startup or the last [`Self::reset_top`].
    #[must_use]
    pub fn connections_top(&self) -> u64 {
        self.connections_top.load(Ordering::Relaxed)
    }

    /// Resets the peak to the current number of connections.
    pub fn reset_top(&self) {
        self.connections_top.store(self.connections(), Ordering::Relaxed);
    }

    /// The number of recipients, messages (transactions) and bytes delivered.
    #[must_use]
    pub fn delivered(&self) -> (u64, u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (read(&self.recipients), read(&self.messages), read(&self.bytes))
    }

    /// Counts of delivery attempts by result.
    #[must_use]
    pub fn attempts(&self) -> Attempts {
        self.attempts.lock().total
    }

    /// Counts of delivery attempts by provider, virtual MTA and tenant.
    #[must_use]
    pub fn labelled_attempts(&self) -> Vec<LabelledAttempts> {
        self.attempts.lock().labelled.exported()
    }

    /// Recipient outcomes per queue within the last
    /// [`convoy_message::attempt_stats::RECENT_WINDOW`].
    #[must_use]
    pub fn lately(&self) -> Vec<(QueueName, Outcomes)> {
        self.flow.lock().recent(monotonic())
    }

    /// The part of [`Self::lately`] that is for domains in shared queues, by queue and domain.
    #[must_use]
    pub fn lately_in_shared_queues(&self) -> Vec<((QueueName, String), Outcomes)> {
        self.shared_flow.lock().recent(monotonic())
    }

    /// Recent outcomes of the busiest providers by source address. A connection that failed counts
    /// as one deferral.
    #[must_use]
    pub fn lately_by_source(&self) -> Vec<(String, IpAddr, Outcomes)> {
        self.by_source.lock().recent(monotonic())
    }

    /// The last hour's results at the selected providers, by provider, sender domain, job and
    /// tenant. A name may have several rows.
    #[must_use]
    pub fn last_hour(&self, is_selected: &dyn Fn(&str) -> bool) -> Vec<Row> {
        let periods = self.by_owner.lock().periods(monotonic());
        periods.iter().flat_map(|period| period.rows(is_selected)).collect()
    }

    /// Deferrals and bounces by provider, cause and scope.
    #[must_use]
    pub fn failures_by_cause(&self) -> Vec<(String, Vec<CauseCount>)> {
        self.by_cause.lock().exported()
    }

    /// Counts attempts at a provider by source address, sender, job, tenant and cause.
    pub(crate) fn count_attempts(
        &self,
        (provider, source): (&str, &str),
        (senders, job, tenant): (&SenderDomains, &str, &str),
        counts: &Counts,
    ) {
        if counts.all == Outcomes::default() {
            return;
        }
        if let Some(source) = source.parse().ok().filter(|it: &IpAddr| !it.is_unspecified()) {
            self.by_source.lock().add(monotonic(), provider, source, counts.all);
        }
        self.by_owner.lock().add(monotonic(), provider, Owner { senders, job, tenant }, counts);
        if counts.failed() > 0 {
            self.by_cause.lock().add(Timestamp::now(), provider, counts);
        }
    }

    /// Counts a failed attempt whose `record` is not stored, here and for the table of outcomes.
    pub(crate) fn count_inconclusive(&self, record: &Record, what: &Outcome, why: Option<Reading>) {
        let Record { queue, dlv_source_ip, from_domain, orig, job_id, tenant, .. } = record;
        let provider = queue.split_once('/').unwrap_or_default().0;
        let envelope = domain_key(orig.rsplit_once('@').unwrap_or_default().1);
        let senders =
            SenderDomains { author: from_domain.clone(), envelope, tenant: String::new() };
        let counts = Counts::of([(what, why)].into_iter());
        self.count_attempts((provider, dlv_source_ip), (&senders, job_id, tenant), &counts);
        self.inconclusive.add(record);
    }

    /// Counts a committed report by result. A deferral counts only if it follows from an attempt.
    pub(crate) fn count_report(&self, report: &AttemptReport, about: Reported<'_>) {
        let counts = |result: &&RecipientResult| {
            result.outcome.class != Class::Deferred || (about.is_tried && result.counts_as_attempt)
        };
        let results = report.results.iter().filter(counts);
        let Some(first) = results.clone().next() else { return };
        let all: Outcomes = results.clone().map(RecipientResult::outcomes).sum();
        let (now, Reported { message, .. }) = (Timestamp::now(), about);
        if let Some(queue) = about.queue {
            self.flow.lock().add(monotonic(), queue, all);
            for result in results.clone() {
                let address = &message.recipient(result.recipient).address;
                if !address.domain().eq_ignore_ascii_case(&queue.domain) {
                    let domain = (queue.clone(), address.domain_key());
                    self.shared_flow.lock().add(monotonic(), &domain, result.outcomes());
                }
            }
        }
        // An attempt covers only one queue.
        let queue = &message.recipient(first.recipient).queue;
        let tenant = message.envelope.owner().unwrap_or_default();
        let AttemptCounters { total, labelled } = &mut *self.attempts.lock();
        let series =
            labelled.select(now, queue, tenant, all.delivered + all.deferred + all.bounced);
        series.deliver(all.delivered, now.since(message.envelope.received_at));
        for result in results {
            total.fail(&result.outcome);
            series.fail(&result.outcome);
        }
    }

    /// Counts recipients that were put on hold because their result could not be committed.
    pub(crate) fn count_unrecorded(&self, recipients: usize) {
        self.attempts.lock().total.unrecorded += recipients as u64;
    }

    /// Counts the delivery of a message of `bytes` bytes to `recipients` recipients; `after` is the
    /// time since it was received.
    pub(crate) fn count_delivery(&self, recipients: usize, bytes: usize, after: Duration) {
        if recipients > 0 {
            self.attempts.lock().total.deliver(recipients as u64, after);
            self.recipients.fetch_add(recipients as u64, Ordering::Relaxed);
            self.messages.fetch_add(1, Ordering::Relaxed);
            self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }
}

/// What the results of a report are about.
#[derive(Clone, Copy)]
pub(crate) struct Reported<'a> {
    pub(crate) message: &'a Excerpt,
    /// The queue in whose rates they count, unless an operator has caused them.
    pub(crate) queue: Option<&'a QueueName>,
    /// Whether they come from an attempt.
    pub(crate) is_tried: bool,
}

/// The status of every queue that delivery has worked on, plus the node's counters.
#[derive(Debug)]
pub(crate) struct StatusTable {
    /// Determines how many events each queue keeps.
    config: Arc<ArcSwap<Config>>,
    known: Mutex<QueueStatuses>,
    /// The node's delivery counters.
    pub(crate) counters: Counters,
}

#[derive(Debug, Default)]
struct QueueStatuses {
    queues: HashMap<QueueName, QueueStatus>,
    /// The total number of events over all queues.
    events: usize,
}

/// The stored form of an [`Activity`].
#[derive(Debug, Default)]
struct QueueStatus {
    connections: u32,
    retry_at: Option<Timestamp>,
    last_error: Option<(Timestamp, String)>,
    events: Vec<KeptEvent>,
}

/// The stored form of an [`Event`].
#[derive(Debug)]
struct KeptEvent {
    kind: EventKind,
    at: Timestamp,
    /// Without the recipient's address.
    text: String,
    /// Whether a recipient or a connection has failed.
    is_failure: bool,
    recipient: Option<FailedRecipient>,
}

/// The recipient that an event is about.
#[derive(Debug)]
pub(crate) struct FailedRecipient {
    pub(crate) address: String,
    /// The tenant of its message; may be empty.
    pub(crate) tenant: String,
    pub(crate) received_ms: u64,
}

impl KeptEvent {
    fn new(kind: EventKind, at: Timestamp, text: &str) -> Self {
        let text = reply_urls::shorten(text, TEXT_MAX);
        Self { kind, at, text, is_failure: false, recipient: None }
    }

    fn shown(&self) -> Event {
        let address = self.recipient.as_ref().map(|it| format!("{}: ", it.address));
        Event { kind: self.kind, at: self.at, text: address.unwrap_or_default() + &self.text }
    }
}

impl QueueStatus {
    fn without_texts(&self) -> Activity {
        Activity { connections: self.connections, retry_at: self.retry_at, ..Activity::default() }
    }

    fn activity(&self) -> Activity {
        let events = self.events.iter().map(KeptEvent::shown).collect();
        Activity { last_error: self.last_error.clone(), events, ..self.without_texts() }
    }

    /// See [`StatusTable::erase`].
    fn erase(&mut self, person: &Person, dry_run: bool) -> u64 {
        let in_dsn = |it: &FailedRecipient| person.in_dsn(&it.tenant, &it.address, it.received_ms);
        // A tenant masks only those of its recipients who have an error in this queue.
        let narrowed = person.subject().by_tenant.then(|| {
            let failed = self.events.iter().filter_map(|it| it.recipient.as_ref());
            let bounced: Vec<String> = failed.clone().filter_map(in_dsn).collect();
            let own = failed.filter(|it| person.covers(&it.tenant, it.received_ms));
            person.among(own.map(|it| &it.address).chain(&bounced).map(String::as_str))
        });
        let person = narrowed.as_ref().unwrap_or(person);
        let mask = |text: &mut String| {
            if dry_run { person.is_in(text.as_bytes()) } else { person.mask(text) }
        };
        let mut shared = self.last_error.as_mut().map_or(0, |(_, text)| u64::from(mask(text)));
        let mut covered = 0;
        self.events.retain_mut(|KeptEvent { text, recipient, .. }| {
            let Some(FailedRecipient { address, tenant, received_ms }) = recipient else {
                shared += u64::from(mask(text));
                return true;
            };
            if !person.covers(tenant, *received_ms)
                && person.in_dsn(tenant, address, *received_ms).is_none()
            {
                return true;
            }
            let is_own = person.is(address);
            covered += u64::from(is_own || mask(address) | mask(text));
            dry_run || !is_own
        });
        if person.is_everywhere() { covered + shared } else { covered }
    }
}

impl StatusTable {
    pub(crate) fn new(config: Arc<ArcSwap<Config>>) -> Self {
        Self { config, known: Mutex::default(), counters: Counters::default() }
    }

    /// A snapshot of the status of all queues.
    pub(crate) fn activity(&self) -> HashMap<QueueName, Activity> {
        let known = self.known.lock();
        known.queues.iter().map(|(queue, status)| (queue.clone(), status.activity())).collect()
    }

    /// A snapshot of the status of one queue.
    pub(crate) fn activity_of(&self, queue: &QueueName) -> Activity {
        self.known.lock().queues.get(queue).map(QueueStatus::activity).unwrap_or_default()
    }

    /// The status of each queue that has a failure, without its events. `last_error` is the latest
    /// failure of the queue, of a connection or of a recipient.
    pub(crate) fn failures(&self, now: Timestamp) -> Vec<(QueueName, Activity)> {
        let failure = |(queue, activity): (&QueueName, &QueueStatus)| {
            let (at, text) = latest_failure(activity, now)?;
            let last_error = Some((at, text.to_owned()));
            Some((queue.clone(), Activity { last_error, ..activity.without_texts() }))
        };
        self.known.lock().queues.iter().filter_map(failure).collect()
    }

    /// The number of open connections of each queue that has any.
    pub(crate) fn connections(&self) -> Vec<(QueueName, u64)> {
        let known = self.known.lock();
        let connected = known.queues.iter().filter(|(_, activity)| activity.connections > 0);
        connected.map(|(queue, activity)| (queue.clone(), activity.connections.into())).collect()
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

    /// Records that the queue's hosts are reachable, clearing its last error and retry time.
    pub(crate) fn reached(&self, queue: &QueueName) {
        if let Some(activity) = self.known.lock().queues.get_mut(queue) {
            activity.retry_at = None;
            activity.last_error = None;
        }
    }

    /// Records a failure of the whole queue. `retry_at` is the time of the next attempt, if known.
    pub(crate) fn failed(
        &self,
        queue: &QueueName,
        at: Timestamp,
        text: &str,
        retry_at: Option<Timestamp>,
    ) {
        let (event, recorded) = (KeptEvent::new(EventKind::Queue, at, text), self.recorded(queue));
        self.change(queue, |activity| {
            activity.retry_at = retry_at.or(activity.retry_at);
            activity.last_error = Some((at, event.text.clone()));
            let is_duplicate = |last: &KeptEvent| {
                last.text.contains(&event.text) && at.since(last.at) < DUPLICATE_WINDOW
            };
            if !activity.events.last().is_some_and(is_duplicate) {
                push(activity, event, recorded);
            }
        });
    }

    pub(crate) fn event(&self, queue: &QueueName, kind: EventKind, at: Timestamp, text: &str) {
        self.add(queue, KeptEvent::new(kind, at, text));
    }

    /// Records the failure of a recipient or, without one, of a connection.
    pub(crate) fn attempt_failed(
        &self,
        queue: &QueueName,
        recipient: Option<FailedRecipient>,
        at: Timestamp,
        text: &str,
    ) {
        let kind = if recipient.is_some() { EventKind::Recipient } else { EventKind::Queue };
        self.add(
            queue,
            KeptEvent { is_failure: true, recipient, ..KeptEvent::new(kind, at, text) },
        );
    }

    fn add(&self, queue: &QueueName, event: KeptEvent) {
        let recorded = self.recorded(queue);
        self.change(queue, |activity| push(activity, event, recorded));
    }

    /// Removes a person's own events, masks the address in other texts, and returns the number of
    /// both. A tenant's erasure masks the texts about a whole queue too, but does not count them,
    /// because they may come from the mail of others.
    pub(crate) fn erase(&self, person: &Person, dry_run: bool) -> u64 {
        let queues: Vec<QueueName> = self.known.lock().queues.keys().cloned().collect();
        // Sessions wait for the lock, so it is taken for one queue at a time.
        let erase = |queue: &QueueName| {
            let known = &mut *self.known.lock();
            let Some(status) = known.queues.get_mut(queue) else { return 0 };
            known.events -= status.events.len();
            let count = status.erase(person, dry_run);
            known.events += status.events.len();
            count
        };
        queues.iter().map(erase).sum()
    }

    /// The queue's settings for keeping events.
    fn recorded(&self, queue: &QueueName) -> RecordedEvents {
        self.config.load().queue(&queue.domain, &queue.vmta).events
    }

    fn change(&self, queue: &QueueName, change: impl FnOnce(&mut QueueStatus)) {
        let known = &mut *self.known.lock();
        if known.queues.len() >= QUEUES_MAX && !known.queues.contains_key(queue) {
            evict_half(&mut known.queues);
            known.events = known.queues.values().map(|activity| activity.events.len()).sum();
        }
        let activity = known.queues.entry(queue.clone()).or_default();
        known.events -= activity.events.len();
        change(activity);
        if known.events + activity.events.len() > ALL_EVENTS_MAX {
            let excess = activity.events.len().saturating_sub(EVENTS_WHEN_FULL);
            activity.events.drain(..excess);
        }
        known.events += activity.events.len();
    }
}

/// The queue's last error or its latest recent failure event, whichever is newer. A recipient's
/// address is left out.
fn latest_failure(activity: &QueueStatus, now: Timestamp) -> Option<(Timestamp, &str)> {
    let recent = activity.events.iter().rev().take_while(|e| now.since(e.at) < RECENT_WINDOW);
    let mut failures = recent.filter(|it| it.is_failure).map(|it| (it.at, it.text.as_str()));
    let of_queue = activity.last_error.as_ref().map(|(at, text)| (*at, text.as_str()));
    failures.next().into_iter().chain(of_queue).max_by_key(|(at, _)| *at)
}

/// Appends an event and drops the oldest events that exceed the limit.
fn push(activity: &mut QueueStatus, event: KeptEvent, recorded: RecordedEvents) {
    let RecordedEvents { most, tracks_recipients } = recorded;
    let has_own_quota = |event: &KeptEvent| tracks_recipients && event.kind == EventKind::Recipient;
    let most = usize::try_from(most).map_or(EVENTS_MAX, |most| most.min(EVENTS_MAX));
    activity.events.push(event);
    for (apart, most) in [(false, most), (true, RECIPIENT_EVENTS_MAX)] {
        let count = activity.events.iter().filter(|event| has_own_quota(event) == apart).count();
        let mut excess = count.saturating_sub(most);
        if excess > 0 {
            activity.events.retain(|event| {
                let is_dropped = excess > 0 && has_own_quota(event) == apart;
                excess -= usize::from(is_dropped);
                !is_dropped
            });
        }
    }
}

/// Evicts half of the queues that have no connections, choosing those whose last event is oldest.
fn evict_half(queues: &mut HashMap<QueueName, QueueStatus>) {
    let last = |activity: &QueueStatus| activity.events.last().map(|event| event.at);
    let idle = |activity: &QueueStatus| activity.connections == 0;
    let mut times: Vec<_> = queues.values().filter(|a| idle(a)).map(last).collect();
    times.sort_unstable();
    let Some(limit) = times.get(times.len() / 2).copied() else { return };
    queues.retain(|_, activity| !idle(activity) || last(activity) > limit);
}

#[cfg(test)]
mod tests {
    use convoy_proto::erasure::Subject;

    use super::*;

    fn queue(name: &str) -> QueueName {
        name.parse().unwrap()
    }

    fn recipient(address: &str, tenant: &str) -> Option<FailedRecipient> {
        Some(FailedRecipient { address: address.into(), tenant: tenant.into(), received_ms: 5 })
    }

    fn table(config: &str) -> StatusTable {
        StatusTable::new(Arc::new(ArcSwap::from_pointee(Config::from_text(config).unwrap())))
    }

    #[test]
    fn events_and_queues_are_bounded() {
        let table = table("");
        for n in 0..QUEUES_MAX + 5 {
            table.event(&queue(&format!("q{n}")), EventKind::Queue, Timestamp(n as u64), "x");
        }
        assert!(table.activity().len() <= QUEUES_MAX);
        assert!(table.activity().contains_key(&queue(&format!("q{}", QUEUES_MAX + 4))));
        for n in 0..20 {
            table.failed(&queue("a"), Timestamp(n * 5000), &format!("error {n}"), None);
        }
        let activity = table.activity().remove(&queue("a")).unwrap();
        assert_eq!(activity.events.len(), 10);
        assert_eq!(activity.last_error, Some((Timestamp(95_000), "error 19".to_owned())));
        table.event(&queue("b"), EventKind::Queue, Timestamp(0), "refused while connecting");
        table.failed(&queue("b"), Timestamp(10), "refused", None);
        assert_eq!(table.activity()[&queue("b")].events.len(), 1, "a duplicate event is not added");
    }

    #[test]
    fn the_number_of_events_kept_follows_the_settings_of_the_queue() {
        let table = table(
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
                table.event(&queue, EventKind::Recipient, at, &format!("recipient {n}"));
                table.event(&queue, EventKind::Queue, at, &format!("queue {n}"));
            }
            let events = table.activity().remove(&queue).unwrap().events;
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
    fn the_latest_failure_names_no_recipient_and_only_errors_of_the_queue_stay() {
        let (table, a) = (table(""), queue("a"));
        let latest = |now| table.failures(now).pop().map(|(_, one)| one.last_error.unwrap().1);
        table.event(&a, EventKind::Queue, Timestamp(1), "3 recipients rerouted");
        assert_eq!(latest(Timestamp(9)), None);
        table.failed(&a, Timestamp(2), "421 busy", None);
        table.attempt_failed(&a, recipient("ann@a", ""), Timestamp(3), "452 full: try later");
        assert_eq!(latest(Timestamp(9)).as_deref(), Some("452 full: try later"));
        assert_eq!(latest(Timestamp(9) + RECENT_WINDOW).as_deref(), Some("421 busy"));
    }

    #[test]
    fn connections_count_up_and_down() {
        let table = table("");
        table.connected(&queue("a"));
        table.connected(&queue("a"));
        table.disconnected(&queue("a"));
        assert_eq!(table.activity()[&queue("a")].connections, 1);
        assert_eq!((table.counters.connections(), table.counters.connections_top()), (1, 2));
        table.connected(&queue("b"));
        table.disconnected(&queue("b"));
        assert_eq!(table.connections(), [(queue("a"), 1)]);
        table.counters.reset_top();
        assert_eq!(table.counters.connections_top(), 1);
    }

    #[test]
    fn a_tenant_erases_its_own_events_and_those_of_the_whole_queue() {
        let (table, a, at) = (table(""), queue("a"), Timestamp(5));
        table.failed(&a, at, "421 ann@x.example", None);
        for (tenant, address, text) in [
            ("acme", "Ann@x.example", "451 who is ann?"),
            ("acme", "joann@x.example", "451 see ann@x.example"),
            ("other", "ann@x.example", "451 later"),
        ] {
            table.attempt_failed(&a, recipient(address, tenant), at, text);
        }
        let erase = |tenant: &str, not_before_ms: u64, dry_run: bool| {
            let (address, tenant) = ("ann@x.example".to_owned(), tenant.to_owned());
            let subject = Subject { address, tenant, not_before_ms, ..Subject::default() };
            table.erase(&Person::new(&subject).unwrap(), dry_run)
        };
        let texts = || Vec::from_iter(table.activity_of(&a).events.into_iter().map(|it| it.text));
        assert_eq!(
            [erase("", 0, true), erase("acme", 6, true), erase("acme", 0, false)],
            [5, 0, 2]
        );
        let masked =
            ["421 erased@erased.invalid", "joann@x.example: 451 see erased@erased.invalid"];
        assert_eq!(texts(), [masked[0], masked[1], "ann@x.example: 451 later"]);
        assert_eq!(table.activity_of(&a).last_error, Some((at, masked[0].to_owned())));
        assert_eq!(erase("", 0, false), 1);
        assert_eq!(texts(), masked);
        assert_eq!(table.known.lock().events, 2);
    }
}
