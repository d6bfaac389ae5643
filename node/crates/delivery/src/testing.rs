//! Fakes for delivery tests: an in-memory queue, a table-driven resolver and a small SMTP server.

mod dns;
mod sink;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, QueueName};
use convoy_message::address::{Address, ReversePath};
use convoy_message::{
    Class, Envelope, Notify, Outcome, Recipient, Record, RequireTls, Schedule, Span,
};
use convoy_state::api::{DeliverySource, InDoubtHandle, LanePage, ReportError, TrackInDoubt};
use convoy_state::codec;
use convoy_state::lane::{DueLanes, Lane, LaneRead};
use convoy_state::meta::model::Cluster;
use convoy_state::model::{
    Arrivals, AttemptReport, BodyFault, Due, DueCursor, Excerpt, FinalDot, LoadedMessage,
    OpenRecipient, PauseRules, Stored, Wake,
};
use convoy_state::testing::lists::FakeLists;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify as Bell, watch};

pub(crate) use self::dns::{FakePolicies, FakeResolver, RecordedTlsEvents};
pub(crate) use self::sink::{Behaviour, Sink, Tls, tls_acceptor};

pub(crate) const GROUP: GroupId = GroupId(2);
pub(crate) const TERM: u64 = 3;

/// The messages in the fake queue and everything that delivery has reported to it.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) messages: BTreeMap<Locator, (Stored, Bytes)>,
    pub(crate) reports: Vec<AttemptReport>,
    pub(crate) records: Vec<Record>,
    /// Transactions that reached their final dot and, once ended, whether their result is known.
    pub(crate) dots: Vec<(FinalDot, Option<bool>)>,
    /// The peak number of transactions that were in doubt at the same time.
    pub(crate) peak_in_doubt: usize,
    wakes: Vec<Wake>,
    next: u64,
    priority_changes: u64,
}

impl State {
    /// All committed outcomes, both final and temporary, in commit order.
    pub(crate) fn outcomes(&self) -> Vec<Outcome> {
        let results = self.reports.iter().flat_map(|report| &report.results);
        results.map(|result| result.outcome.clone()).collect()
    }

    pub(crate) fn count(&self, class: Class) -> usize {
        self.outcomes().iter().filter(|outcome| outcome.class == class).count()
    }

    /// The accounting records of all committed results.
    pub(crate) fn rows(&self) -> Vec<Record> {
        let results = self.reports.iter().flat_map(|report| &report.results);
        let rows = results.filter_map(|result| result.record.as_ref());
        rows.map(|row| codec::read_record(row).unwrap()).collect()
    }
}

/// A queue in memory with one partition.
pub(crate) struct FakeQueue {
    state: Mutex<State>,
    changed: Bell,
    woken: Bell,
    pub(crate) may_send: Mutex<bool>,
    /// Makes `may_send` false while the next transaction is marked as in doubt.
    pub(crate) loses_lease_in_journal: Mutex<bool>,
    /// The suppression lists and the cluster metadata.
    pub(crate) lists: Arc<FakeLists>,
    /// The number of commits that will fail with `LostLeadership` although this node stays leader.
    pub(crate) refusals: Mutex<u32>,
    /// Makes the next page read panic.
    pub(crate) panics: Mutex<bool>,
    /// The number of pages read.
    pub(crate) reads: Mutex<u32>,
    /// The number of messages loaded together with their body.
    pub(crate) loads: Mutex<u32>,
    /// The number of times that a body was loaded separately.
    pub(crate) bodies_read: Mutex<u32>,
    /// Whether new-mail notifications include the recipients' rows.
    pub(crate) sends_arrivals: Mutex<bool>,
    /// Makes commits fail as if the node were stopping.
    pub(crate) stops: Mutex<bool>,
    /// Makes commits fail as too large.
    pub(crate) too_large: Mutex<bool>,
    /// Simulates a queue in which earlier attempts are still waiting to be marked as having an
    /// unknown result.
    pub(crate) marking: Mutex<bool>,
    /// Messages whose body cannot be read.
    pub(crate) faults: Mutex<BTreeMap<Locator, BodyFault>>,
    /// Commits block while this is true.
    pub(crate) holds: watch::Sender<bool>,
    pub(crate) pause_rules: watch::Sender<PauseRules>,
}

impl FakeQueue {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            changed: Bell::new(),
            woken: Bell::new(),
            may_send: Mutex::new(true),
            loses_lease_in_journal: Mutex::new(false),
            lists: FakeLists::new(),
            refusals: Mutex::new(0),
            panics: Mutex::new(false),
            reads: Mutex::new(0),
            loads: Mutex::new(0),
            bodies_read: Mutex::new(0),
            sends_arrivals: Mutex::new(false),
            stops: Mutex::new(false),
            too_large: Mutex::new(false),
            marking: Mutex::new(false),
            faults: Mutex::default(),
            holds: watch::Sender::default(),
            pause_rules: watch::Sender::default(),
        })
    }

    /// Queues a message that was received `age_s` seconds ago.
    pub(crate) fn submit(&self, message: Message<'_>) -> Locator {
        self.submit_with(message, |_| {})
    }

    /// Queues a message in the queue of `domain`, whatever the domains of its recipients.
    pub(crate) fn submit_to(&self, domain: &str, message: Message<'_>) -> Locator {
        self.submit_with(message, |recipient| domain.clone_into(&mut recipient.queue.domain))
    }

    fn submit_with(&self, message: Message<'_>, change: impl FnMut(&mut Recipient)) -> Locator {
        self.submit_edited(message, |envelope| envelope.recipients.iter_mut().for_each(change))
    }

    /// Queues a message whose envelope `change` has edited.
    pub(crate) fn submit_edited(
        &self,
        message: Message<'_>,
        change: impl FnOnce(&mut Envelope),
    ) -> Locator {
        let mut state = self.state.lock();
        let now = Timestamp::now();
        state.next += 1;
        let locator = Locator { group: GROUP, index: state.next, slot: 0 };
        let mut stored = message.complete(locator, now);
        change(&mut stored.envelope);
        let due = stored.envelope.received_at;
        let tells = *self.sends_arrivals.lock();
        for (number, recipient) in (0..).zip(&stored.envelope.recipients) {
            let queue = recipient.queue.clone();
            let lane = lane(&stored, &stored.waiting[usize::from(number)]);
            let rows = vec![Due { at: due, locator, recipient: number, lane }];
            let arrivals = tells.then_some(Arrivals { term: TERM, rows });
            state.wakes.push(Wake { group: GROUP, queue, due, is_new: true, arrivals });
        }
        let body = Bytes::copy_from_slice(message.body.as_bytes());
        state.messages.insert(locator, (stored, body));
        drop(state);
        self.woken.notify_one();
        locator
    }

    /// Reschedules a message to `due`, as a temporary failure would.
    pub(crate) fn defer(&self, locator: Locator, due: Timestamp) {
        let mut state = self.state.lock();
        let (stored, _) = state.messages.get_mut(&locator).unwrap();
        stored.waiting.iter_mut().for_each(|waiting| waiting.due = due);
    }

    /// Changes the priority of a message with one recipient, as `mtactl set priority` does.
    pub(crate) fn set_priority(&self, locator: Locator, priority: u8) {
        let mut state = self.state.lock();
        let (stored, _) = state.messages.get_mut(&locator).unwrap();
        stored.waiting[0].priority = priority;
        let (queue, due) = (stored.envelope.recipients[0].queue.clone(), stored.waiting[0].due);
        state.priority_changes += 1;
        state.wakes.push(Wake { group: GROUP, queue, due, is_new: false, arrivals: None });
        self.woken.notify_one();
    }

    /// Applies `change` to each pending recipient of a message.
    pub(crate) fn change(&self, locator: Locator, change: impl FnMut(&mut OpenRecipient)) {
        let mut state = self.state.lock();
        state.messages.get_mut(&locator).unwrap().0.waiting.iter_mut().for_each(change);
    }

    /// Applies `change` to the envelope of a message.
    pub(crate) fn change_envelope(&self, locator: Locator, change: impl FnOnce(&mut Envelope)) {
        change(&mut self.state.lock().messages.get_mut(&locator).unwrap().0.envelope);
    }

    /// Waits until the closure returns `Some` for the state, and returns that value.
    pub(crate) async fn until<T>(&self, look: impl Fn(&State) -> Option<T>) -> T {
        let waiting = async {
            loop {
                let changed = self.changed.notified();
                if let Some(found) = look(&self.state.lock()) {
                    return found;
                }
                changed.await;
            }
        };
        let waiting = tokio::time::timeout(std::time::Duration::from_secs(20), waiting);
        match waiting.await {
            Ok(found) => found,
            Err(_) => {
                let state = self.state.lock();
                panic!("{:#?}\n{:#?}", state.outcomes(), state.records)
            }
        }
    }

    /// Waits until the queue is empty.
    pub(crate) async fn until_empty(&self) {
        self.until(|state| state.messages.is_empty().then_some(())).await;
    }

    pub(crate) fn inspect<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.state.lock())
    }

    fn rows(&self, queue: &QueueName) -> Vec<Due> {
        let state = self.state.lock();
        let mut rows = Vec::new();
        for (locator, (stored, _)) in &state.messages {
            for waiting in stored.waiting.iter().filter(|waiting| !waiting.held) {
                let recipient = &stored.envelope.recipients[usize::from(waiting.recipient)];
                if recipient.queue == *queue {
                    let (at, recipient) = (waiting.due, waiting.recipient);
                    rows.push(Due {
                        at,
                        locator: *locator,
                        recipient,
                        lane: lane(stored, waiting),
                    });
                }
            }
        }
        rows.sort();
        rows
    }

    fn apply(&self, report: AttemptReport) {
        let mut state = self.state.lock();
        let mut wakes = Vec::new();
        if let Some((stored, _)) = state.messages.get_mut(&report.locator) {
            for result in &report.results {
                let of_result = |w: &OpenRecipient| w.recipient == result.recipient;
                if result.outcome.class == Class::Deferred {
                    for waiting in stored.waiting.iter_mut().filter(|w| of_result(w)) {
                        if result.next_due < waiting.due && result.moved_to.is_none() {
                            let number = usize::from(result.recipient);
                            let queue = stored.envelope.recipients[number].queue.clone();
                            let (due, arrivals) = (result.next_due, None);
                            wakes.push(Wake { group: GROUP, queue, due, is_new: false, arrivals });
                        }
                        waiting.due = result.next_due;
                        waiting.attempts += u32::from(result.counts_as_attempt);
                        let began = result.counts_as_attempt.then(Timestamp::now);
                        waiting.first_attempt_at = waiting.first_attempt_at.or(began);
                        waiting.last = Some(result.outcome.clone());
                        let is_limited =
                            result.reason.is_some_and(convoy_message::Reason::is_limited);
                        waiting.limited_deferrals +=
                            u32::from(is_limited && result.counts_as_attempt);
                        waiting.reason = result.reason;
                        waiting.postponed_for.clone_from(&result.postponed_for);
                    }
                    if let Some(queue) = &result.moved_to {
                        let moved = &mut stored.envelope.recipients[usize::from(result.recipient)];
                        moved.queue = queue.clone();
                        let (queue, due) = (queue.clone(), result.next_due);
                        let arrivals = None;
                        wakes.push(Wake { group: GROUP, queue, due, is_new: true, arrivals });
                    }
                } else {
                    stored.waiting.retain(|w| !of_result(w));
                }
            }
            if stored.waiting.is_empty() {
                state.messages.remove(&report.locator);
            }
        }
        state.reports.push(report);
        state.wakes.extend(wakes);
        drop(state);
        self.changed.notify_waiters();
        self.woken.notify_one();
    }
}

fn lane(Stored { envelope, .. }: &Stored, waiting: &OpenRecipient) -> Lane {
    let [tenant, job] = [&envelope.tenant, &envelope.job].map(Option::as_deref);
    Lane::new(waiting.priority, tenant.unwrap_or_default(), job.unwrap_or_default())
}

/// The lanes among `rows`, which are in due order, as the store finds them.
pub(crate) fn due_lanes(mut rows: Vec<Due>, from: Timestamp, now: Timestamp) -> DueLanes {
    rows.retain(|row| !row.lane.is_default() && row.at >= from);
    let later = rows.iter().map(|row| row.at).find(|at| *at > now);
    let mut lanes = BTreeMap::new();
    lanes.extend(rows.into_iter().rev().filter(|row| row.at <= now).map(|row| (row.lane, row.at)));
    DueLanes { lanes: lanes.into_iter().collect(), later }
}

/// One page of `rows`, which are in due order, as the store reads it.
pub(crate) fn lane_page<'a>(
    rows: impl IntoIterator<Item = &'a Due>,
    read: &LaneRead,
    now: Timestamp,
) -> LanePage {
    let wanted = |row: &&Due| row.lane == read.lane && DueCursor::from(*row) >= read.from;
    let rows = rows.into_iter().filter(wanted).take(read.limit).cloned();
    let (due, later): (Vec<_>, Vec<_>) = rows.partition(|row| row.at <= now);
    (due, later.first().map(|row| row.at))
}

impl TrackInDoubt for FakeQueue {
    fn begin(&self, dot: FinalDot) -> InDoubtHandle {
        if std::mem::take(&mut *self.loses_lease_in_journal.lock()) {
            *self.may_send.lock() = false;
        }
        let mut state = self.state.lock();
        state.dots.push((dot, None));
        let in_doubt = state.dots.iter().filter(|(_, known)| known.is_none()).count();
        state.peak_in_doubt = state.peak_in_doubt.max(in_doubt);
        self.changed.notify_waiters();
        InDoubtHandle(state.dots.len() as u64)
    }

    fn end(&self, ticket: InDoubtHandle, known: bool) {
        let number = usize::try_from(ticket.0).unwrap() - 1;
        let before = self.state.lock().dots[number].1.replace(known);
        assert_eq!(before, None, "an in-doubt transaction was ended twice");
        self.changed.notify_waiters();
    }

    fn awaits_mark(&self, _: Locator, _: u64) -> bool {
        *self.marking.lock()
    }
}

impl DeliverySource for FakeQueue {
    fn led(&self) -> Vec<(GroupId, u64)> {
        vec![(GROUP, TERM)]
    }

    fn wakes(&self) -> BoxFuture<'_, Vec<Wake>> {
        async {
            loop {
                let wakes = std::mem::take(&mut self.state.lock().wakes);
                if !wakes.is_empty() {
                    return wakes;
                }
                self.woken.notified().await;
            }
        }
        .boxed()
    }

    fn due(
        &self,
        _: GroupId,
        queue: QueueName,
        from: Timestamp,
        now: Timestamp,
        limit: usize,
    ) -> BoxFuture<'_, Vec<Due>> {
        assert!(!std::mem::take(&mut *self.panics.lock()), "panic requested by the test");
        *self.reads.lock() += 1;
        let rows = self.rows(&queue).into_iter().filter(|row| row.at >= from && row.at <= now);
        std::future::ready(rows.take(limit).collect()).boxed()
    }

    fn due_page(
        &self,
        group: GroupId,
        queue: QueueName,
        from: DueCursor,
        now: Timestamp,
        limit: usize,
    ) -> BoxFuture<'_, (Vec<Due>, Option<Timestamp>)> {
        let read = LaneRead { lane: Lane::default(), from, limit };
        self.lane_pages(group, queue, vec![read], now).map(|mut pages| pages.remove(0)).boxed()
    }

    fn due_lanes(
        &self,
        _: GroupId,
        queue: QueueName,
        from: Timestamp,
        now: Timestamp,
    ) -> BoxFuture<'_, DueLanes> {
        std::future::ready(due_lanes(self.rows(&queue), from, now)).boxed()
    }

    fn lane_pages(
        &self,
        group: GroupId,
        queue: QueueName,
        reads: Vec<LaneRead>,
        now: Timestamp,
    ) -> BoxFuture<'_, Vec<LanePage>> {
        let rows = self.due(group, queue, Timestamp(0), Timestamp(u64::MAX), usize::MAX);
        rows.map(move |rows| reads.iter().map(|read| lane_page(&rows, read, now)).collect()).boxed()
    }

    fn priority_changes(&self, _: &QueueName) -> u64 {
        self.state.lock().priority_changes
    }

    fn first_received(&self, _: GroupId) -> BoxFuture<'_, Option<Timestamp>> {
        let state = self.state.lock();
        let times = state.messages.values().map(|(stored, _)| stored.envelope.received_at);
        std::future::ready(times.min()).boxed()
    }

    fn load_message(&self, locator: Locator) -> BoxFuture<'_, Option<Stored>> {
        let stored = self.state.lock().messages.get(&locator).map(|(stored, _)| stored.clone());
        std::future::ready(stored).boxed()
    }

    fn body(&self, locator: Locator) -> BoxFuture<'_, Option<Bytes>> {
        *self.bodies_read.lock() += 1;
        let body = self.state.lock().messages.get(&locator).map(|(_, body)| body.clone());
        std::future::ready(body.filter(|_| self.body_fault(locator).is_none())).boxed()
    }

    fn body_fault(&self, locator: Locator) -> Option<BodyFault> {
        self.faults.lock().get(&locator).copied()
    }

    fn load_whole(&self, locator: Locator, max_bytes: u64) -> BoxFuture<'_, Option<LoadedMessage>> {
        *self.loads.lock() += 1;
        let whole = self.state.lock().messages.get(&locator).cloned();
        let is_sound = self.body_fault(locator).is_none();
        let whole = whole.map(|(stored, body)| LoadedMessage {
            body: (is_sound && stored.envelope.size_bytes <= max_bytes).then_some(body),
            stored,
        });
        std::future::ready(whole).boxed()
    }

    fn load_excerpt<'a>(&'a self, at: Locator, only: &'a [u16]) -> BoxFuture<'a, Option<Excerpt>> {
        async move { Some(Excerpt::of(self.load_message(at).await?, only)) }.boxed()
    }

    fn load_excerpt_and_body<'a>(
        &'a self,
        at: Locator,
        only: &'a [u16],
        max_bytes: u64,
    ) -> BoxFuture<'a, Option<(Excerpt, Option<Bytes>)>> {
        Box::pin(async move {
            let LoadedMessage { stored, body } = self.load_whole(at, max_bytes).await?;
            Some((Excerpt::of(stored, only), body))
        })
    }

    fn may_send(&self, _: GroupId, term: u64) -> bool {
        term == TERM && *self.may_send.lock()
    }

    fn commit_report<'a>(
        &'a self,
        term: u64,
        report: &'a AttemptReport,
    ) -> BoxFuture<'a, Result<(), ReportError>> {
        assert_eq!(term, TERM);
        if *self.stops.lock() {
            return std::future::ready(Err(ReportError::Stopping)).boxed();
        }
        if *self.too_large.lock() {
            return std::future::ready(Err(ReportError::TooLarge)).boxed();
        }
        let mut refusals = self.refusals.lock();
        if *refusals > 0 {
            *refusals -= 1;
            return std::future::ready(Err(ReportError::LostLeadership)).boxed();
        }
        drop(refusals);
        let mut holds = self.holds.subscribe();
        async move {
            // Never fails: this queue owns the sender.
            drop(holds.wait_for(|holds| !holds).await);
            self.apply(report.clone());
            Ok(())
        }
        .boxed()
    }

    fn commit_hold<'a>(
        &'a self,
        _: u64,
        report: &'a AttemptReport,
    ) -> BoxFuture<'a, Result<(), ReportError>> {
        let is_named =
            |w: &OpenRecipient| report.results.iter().any(|r| r.recipient == w.recipient);
        self.change(report.locator, |waiting| waiting.held |= is_named(waiting));
        self.apply(report.clone());
        std::future::ready(Ok(())).boxed()
    }

    fn commit_records(
        &self,
        _: GroupId,
        records: Vec<Record>,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        self.state.lock().records.extend(records);
        self.changed.notify_waiters();
        std::future::ready(Ok(())).boxed()
    }

    fn watch_pause_rules(&self) -> watch::Receiver<PauseRules> {
        self.pause_rules.subscribe()
    }

    fn restraints(&self) -> watch::Receiver<Arc<Cluster>> {
        convoy_state::api::Meta::cluster(&*self.lists)
    }
}

/// A message for a test.
#[derive(Clone, Copy)]
pub(crate) struct Message<'a> {
    pub(crate) from: &'a str,
    pub(crate) to: &'a [&'a str],
    pub(crate) body: &'a str,
    pub(crate) notify: Notify,
    pub(crate) age_s: u64,
    pub(crate) job: Option<&'a str>,
    pub(crate) vmta: &'a str,
    pub(crate) pool: Option<&'a str>,
    pub(crate) require_tls: RequireTls,
    /// The delivery schedule; empty if the message may be sent at any time.
    pub(crate) spans: &'a [Span],
    /// The domain of the message's queue, if it differs from the recipient's domain.
    pub(crate) queue_domain: Option<&'a str>,
}

impl Default for Message<'_> {
    fn default() -> Self {
        Self {
            from: "sender@client.example",
            to: &["user@x.example"],
            body: "Subject: test\r\n\r\nhello\r\n",
            notify: Notify::Unspecified,
            age_s: 0,
            job: None,
            vmta: convoy_base::id::DEFAULT_VMTA,
            pool: None,
            require_tls: RequireTls::Unasked,
            spans: &[],
            queue_domain: None,
        }
    }
}

impl Message<'_> {
    pub(crate) fn stored(&self, locator: Locator, now: Timestamp) -> Excerpt {
        self.complete(locator, now).into()
    }

    fn complete(&self, locator: Locator, now: Timestamp) -> Stored {
        let received_at = Timestamp(now.0 - self.age_s * 1000);
        let recipient = |to: &&str| {
            let address = Address::parse(to).ok().or_else(|| Address::malformed(to)).unwrap();
            let domain = self.queue_domain.map_or_else(|| address.domain_key(), str::to_owned);
            let queue = QueueName { domain, vmta: self.vmta.to_owned() };
            Recipient {
                address,
                notify: self.notify,
                orcpt: None,
                queue,
                priority: None,
                is_archive: false,
            }
        };
        let recipients: Vec<_> = self.to.iter().map(recipient).collect();
        let waiting = |recipient| {
            OpenRecipient::new(recipient, received_at, convoy_message::priority::DEFAULT)
        };
        let count = u16::try_from(recipients.len()).unwrap();
        let id = MessageId::new(received_at, u128::from(locator.index));
        let sender = ReversePath::parse(self.from).unwrap();
        let envelope = Envelope {
            size_bytes: self.body.len() as u64,
            job: self.job.map(str::to_owned),
            vmta_pool: self.pool.map(str::to_owned),
            require_tls: self.require_tls,
            schedule: Schedule::new(self.spans.to_vec()).map(Box::new),
            ..Envelope::new(id, received_at, sender, recipients)
        };
        Stored { locator, envelope, waiting: (0..count).map(waiting).collect() }
    }
}
