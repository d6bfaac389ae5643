//! Goes through a queue at once: bounces its messages when it cannot be reached, those that have
//! waited too long or all of them, or moves them to other virtual MTAs.
//!
//! A queue of a million messages is not loaded to find the few old ones: messages of a partition
//! are stored in the order in which they came, so behind a young one there is nothing old. And
//! where the first message of the partition is young, the queue is not read on at all.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_config::{Config, DomainSettings};
use convoy_message::{Class, Outcome, Outcomes, Status};
use convoy_state::model::{BodyFault, Due, RecipientResult, Report, Stored, Waiting};
use futures_util::{StreamExt as _, stream};

use crate::content::rewrite;
use crate::context::Environment;
use crate::outcome::classify::{self, QueueFailure};
use crate::outcome::damaged_body;
use crate::outcome::record::{Attempt, Path};
use crate::outcome::report::{self, Tried};
use crate::outcome::results::Results;
use crate::session::{settle, settle_results};

const PAGE_ROWS: usize = 512;
/// Messages that are worked on at the same time.
const AT_ONCE: usize = 16;
/// Each young recipient that was passed by puts the next look for old ones off by so much, which is some
/// hundred times what passing it took. A queue costs no more then for being long.
const PAUSE_PER_ROW: Duration = Duration::from_micros(250);
/// The same for a message that had to be loaded to find it young.
const PAUSE_PER_MESSAGE: Duration = Duration::from_millis(3);

/// What to do with a queue.
pub(crate) struct Sweep {
    pub(crate) env: Arc<Environment>,
    pub(crate) config: Arc<Config>,
    pub(crate) settings: Arc<DomainSettings>,
    pub(crate) queue: QueueName,
    deed: Deed,
    /// Also with what waits for a later time.
    all: bool,
}

/// What to do with each message.
enum Deed {
    /// It bounces if it has this age.
    Bounce { outcome: Outcome, after: Duration, path: Box<Path> },
    /// It goes on by one of these virtual MTAs, which take turns.
    Move { to: Vec<String> },
    /// It goes on in the queue of this rollup, by the same virtual MTA.
    Join { rollup: String },
}

/// What came of a sweep.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Swept {
    /// Messages that bounced or moved.
    pub(crate) done: usize,
    /// How long it is not worth looking for old ones again.
    pub(crate) pause: Duration,
}

/// What came of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Done,
    /// Too young. Its position in the log.
    Young(u64),
    /// In work, gone, or not recorded.
    Left,
}

impl Sweep {
    /// The sweep that a failure calls for.
    pub(crate) fn after(
        failure: &QueueFailure,
        env: Arc<Environment>,
        config: Arc<Config>,
        settings: Arc<DomainSettings>,
        queue: QueueName,
        path: Box<Path>,
    ) -> Self {
        let end = settings.bounce_after;
        let (outcome, after) = match failure {
            QueueFailure::Retry(outcome)
            | QueueFailure::NoSource(outcome)
            | QueueFailure::Defer(outcome)
            | QueueFailure::RetryDns(outcome) => (classify::expired(Some(outcome)), end),
            QueueFailure::BounceQueue(outcome) => (outcome.clone(), Duration::ZERO),
            QueueFailure::Bounce { outcome, after } => (outcome.clone(), end.min(*after)),
        };
        let all = matches!(failure, QueueFailure::BounceQueue(_));
        Self { env, config, settings, queue, deed: Deed::Bounce { outcome, after, path }, all }
    }

    /// Moves everything to these virtual MTAs.
    pub(crate) fn to(
        vmtas: Vec<String>,
        env: Arc<Environment>,
        config: Arc<Config>,
        settings: Arc<DomainSettings>,
        queue: QueueName,
    ) -> Self {
        Self { env, config, settings, queue, deed: Deed::Move { to: vmtas }, all: true }
    }

    /// Moves everything into the queue of a rollup.
    pub(crate) fn joining(
        rollup: String,
        env: Arc<Environment>,
        config: Arc<Config>,
        settings: Arc<DomainSettings>,
        queue: QueueName,
    ) -> Self {
        Self { env, config, settings, queue, deed: Deed::Join { rollup }, all: true }
    }

    /// Goes through the queue in the partitions that this node leads.
    pub(crate) async fn run(self, groups: Vec<GroupId>) -> Swept {
        let mut swept = Swept::default();
        for (group, term) in self.env.work.led() {
            if groups.contains(&group) {
                self.group(group, term, &mut swept).await;
            }
        }
        swept
    }

    async fn group(&self, group: GroupId, term: u64, swept: &mut Swept) {
        let now = if self.all { Timestamp(u64::MAX) } else { Timestamp::now() };
        let (mut from, mut young_from) = (Timestamp(0), u64::MAX);
        loop {
            let due = self.env.work.due(group, self.queue.clone(), from, now, PAGE_ROWS).await;
            let Some(last) = due.last().cloned() else { return };
            let full = due.len() >= PAGE_ROWS;
            let passed = due.iter().filter(|row| row.locator.index >= young_from);
            swept.pause += passed.map(|_| PAUSE_PER_ROW).sum::<Duration>();
            let fates = self.page(term, due, young_from).await;
            let of_page = fates.iter().filter(|fate| **fate == Fate::Done).count();
            let young = fates.iter().filter_map(|fate| match fate {
                Fate::Young(index) => Some(*index),
                Fate::Done | Fate::Left => None,
            });
            swept.pause += young.clone().map(|_| PAUSE_PER_MESSAGE).sum::<Duration>();
            let before = young_from;
            young_from = young.fold(before, u64::min);
            swept.done += of_page;
            if !full || self.env.is_stopping() {
                return;
            }
            if young_from < before && self.is_all_young(group).await {
                return;
            }
            // What was done is not there any more; what was not is passed by.
            let stuck = of_page == 0 && last.at == from;
            from = if stuck { Timestamp(last.at.0 + 1) } else { last.at };
        }
    }

    async fn is_all_young(&self, group: GroupId) -> bool {
        let Deed::Bounce { after, .. } = self.deed else { return false };
        let first = self.env.work.first_received(group).await;
        first.is_none_or(|received_at| received_at + after > Timestamp::now())
    }

    async fn page(&self, term: u64, due: Vec<Due>, young_from: u64) -> Vec<Fate> {
        let old = |row: &&Due| self.is_for_all_ages() || row.locator.index < young_from;
        let rows: Vec<_> = due.iter().filter(old).collect();
        let messages: Vec<(Due, Vec<u16>)> = rows
            .chunk_by(|a, b| a.locator == b.locator)
            .map(|rows| (rows[0].clone(), rows.iter().map(|row| row.recipient).collect()))
            .collect();
        let fates = messages.into_iter().map(|(first, all)| self.message(term, first, all));
        stream::iter(fates).buffer_unordered(AT_ONCE).collect().await
    }

    const fn is_for_all_ages(&self) -> bool {
        match &self.deed {
            Deed::Bounce { after, .. } => after.is_zero(),
            Deed::Move { .. } | Deed::Join { .. } => true,
        }
    }

    async fn message(&self, term: u64, first: Due, recipients: Vec<u16>) -> Fate {
        let Some(claim) = self.env.claims.take(first.locator, recipients) else {
            return Fate::Left;
        };
        let stored = self.env.work.load(first.locator).await;
        let Some(mut stored) = stored else { return Fate::Left };
        let now = Timestamp::now();
        let is_open = |waiting: &&Waiting| claim.recipients.contains(&waiting.recipient);
        let open = || stored.waiting.iter().filter(is_open);
        let reports = match &self.deed {
            Deed::Bounce { after, .. }
                if !is_over(&stored, now) && stored.envelope.received_at + *after > now =>
            {
                return Fate::Young(first.locator.index);
            }
            // Its schedule takes the place of an age, and says nothing about those behind it.
            Deed::Bounce { after, .. }
                if !after.is_zero()
                    && stored.envelope.schedule.is_some()
                    && !is_over(&stored, now) =>
            {
                return Fate::Left;
            }
            Deed::Bounce { outcome, path, .. } => {
                rewrite::readdress(&self.config, &self.queue.vmta, &mut stored.envelope);
                return self.bounce(term, &stored, &claim.recipients, outcome, path).await;
            }
            Deed::Move { to } => {
                let is_free = stored.envelope.schedule.is_none();
                let next = |waiting: &Waiting| {
                    let due = if is_free { now } else { waiting.due };
                    (self.other_queue(to, &stored, waiting), due)
                };
                vec![moves(&self.queue, first.locator, open(), next)]
            }
            Deed::Join { rollup } => {
                let queue = || QueueName { domain: rollup.clone(), vmta: self.queue.vmta.clone() };
                // Another queue is no reason to try it earlier.
                let next = |waiting: &Waiting| (queue(), waiting.due);
                vec![moves(&self.queue, first.locator, open(), next)]
            }
        };
        if settle(&self.env, term, reports).await { Fate::Done } else { Fate::Left }
    }

    async fn bounce(
        &self,
        term: u64,
        stored: &Stored,
        recipients: &[u16],
        outcome: &Outcome,
        path: &Path,
    ) -> Fate {
        let (body, is_lost) = match self.env.work.body(stored.locator).await {
            Some(body) => (body, false),
            None if self.env.work.body_fault(stored.locator) == Some(BodyFault::Lost) => {
                (Bytes::new(), true)
            }
            // It is finished, or the next sweep finds its body repaired.
            None => return Fate::Left,
        };
        let (config, settings, now) = (&*self.config, &*self.settings, Timestamp::now());
        let attempt = Attempt { config, settings, stored, body: &body, path, now };
        let results = bounces(&attempt, recipients, outcome, is_lost);
        let outcomes: Outcomes = results.remaining().map(RecipientResult::outcomes).sum();
        if !settle_results(&self.env, term, results).await {
            return Fate::Left;
        }
        self.env.board.counters.count(&self.queue, outcomes);
        Fate::Done
    }

    /// The queue by the virtual MTA whose turn it is.
    fn other_queue(&self, to: &[String], stored: &Stored, waiting: &Waiting) -> QueueName {
        let vmta = &to[turn(stored.locator, waiting.recipient) % to.len()];
        let address = &stored.envelope.recipients[usize::from(waiting.recipient)].address;
        let domain = self.config.queue_domain(&address.domain_key(), vmta);
        QueueName { domain, vmta: vmta.clone() }
    }
}

/// Has the message a schedule that is over?
fn is_over(stored: &Stored, now: Timestamp) -> bool {
    stored.envelope.schedule.as_ref().is_some_and(|schedule| schedule.end() <= now)
}

/// Lets recipients of a message go on in another queue, and says when they are due there.
pub(crate) fn moves<'a>(
    from: &QueueName,
    message: Locator,
    recipients: impl IntoIterator<Item = &'a Waiting>,
    next: impl Fn(&Waiting) -> (QueueName, Timestamp),
) -> Report {
    let result = |waiting: &Waiting| {
        let (queue, next_due) = next(waiting);
        let moved = || format!("moved from {from} to {queue}");
        RecipientResult {
            recipient: waiting.recipient,
            // Nothing was tried, so what is known of it stays.
            outcome: waiting
                .last
                .clone()
                .unwrap_or_else(|| classify::own(Class::Deferred, Status(4, 0, 0), moved())),
            next_due,
            counts_as_attempt: false,
            moved_to: Some(queue),
            record: None,
        }
    };
    Report::of(message, recipients.into_iter().map(result).collect())
}

/// Spreads recipients evenly, and each always the same way.
pub(crate) fn turn(at: Locator, recipient: u16) -> usize {
    let turn = at.index.wrapping_add(u64::from(at.slot)).wrapping_add(u64::from(recipient));
    usize::try_from(turn % (1 << 31)).unwrap_or_default()
}

fn bounces<'a>(
    attempt: &Attempt<'a>,
    recipients: &[u16],
    outcome: &Outcome,
    is_lost: bool,
) -> Results<'a> {
    let open = attempt.stored.waiting.iter().filter(|w| recipients.contains(&w.recipient));
    if is_lost {
        return damaged_body::results(attempt, open, BodyFault::Lost);
    }
    let tried =
        open.map(|waiting| Tried { waiting, outcome: outcome.clone(), counts: false }).collect();
    report::reports(attempt, tried, 0.0)
}
