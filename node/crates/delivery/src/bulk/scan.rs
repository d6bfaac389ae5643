//! Queue sweep: scans a whole queue to bounce its expired messages (or all of them) when it is
//! unreachable or stalled, or to move its messages to other queues.
//!
//! Finding the few expired messages does not require loading a million others. A partition stores
//! messages in order of arrival, so everything after an unexpired message is unexpired too. If the
//! partition's first message has not expired, the scan stops at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_config::{Config, DomainSettings};
use convoy_message::{Class, Reason, Status};
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::{
    AttemptReport, BatchDelay, BodyFault, Due, Excerpt, OpenRecipient, RecipientResult,
};
use futures_util::future::{BoxFuture, Shared};
use futures_util::{StreamExt as _, stream};

use super::former_target::{home_elsewhere, is_about_domain};
use super::pages::{PAGE_ROWS, messages};
use crate::content::rewrite;
use crate::outcome::attempt::{Attempt, DeliveryPath};
use crate::outcome::judge::{Effect, Verdict};
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::outcome::results::{self, AttemptResults};
use crate::outcome::retry::{UNCONFIRMED_GRACE, expires_at, reaches_age};
use crate::outcome::{classify, damaged_body};
use crate::queue_context::QueueContext;
use crate::store::QueueStore;
use crate::store::commit::{commit_reports, commit_results};

/// The size to which a page grows while paused rows with one due time fill it.
const MAX_PAGE_ROWS: usize = 1 << 17;
/// How many messages are processed concurrently.
const CONCURRENCY: usize = 16;
/// For each unexpired row that a sweep skips, the next expiry sweep is delayed by this much, which
/// is a few hundred times the cost of skipping the row. Longer queues are thus swept less often,
/// and the CPU share of a queue does not depend on its length.
const PAUSE_PER_ROW: Duration = Duration::from_micros(250);
/// How much each unexpired message that had to be loaded delays the next expiry sweep.
const PAUSE_PER_MESSAGE: Duration = Duration::from_millis(3);

/// Resolves to whether the failure may be that of one node. Nothing is asked until it is polled.
pub(crate) type SecondOpinion = Shared<BoxFuture<'static, bool>>;

/// One sweep over a queue.
pub(crate) struct Sweep {
    store: Arc<QueueStore>,
    config: Arc<Config>,
    settings: Arc<DomainSettings>,
    queue: QueueName,
    action: SweepAction,
    /// Whether messages that are not yet due are included.
    all: bool,
    second_opinion: Option<SecondOpinion>,
    /// The only recipient domains that are included, if not all are.
    domains: Option<BTreeSet<String>>,
    /// Messages that expired before this time are not included.
    expired_since: Timestamp,
}

/// What to do with each message.
pub(crate) enum SweepAction {
    /// Bounce the message if it is at least `after` old.
    Bounce { verdict: Box<Verdict>, after: Duration, path: Box<DeliveryPath> },
    /// Move the message to one of these virtual MTAs, round-robin.
    Move { to: Vec<String> },
    /// Move the message to this rollup's queue, keeping its virtual MTA.
    Join { rollup: String },
}

/// The result of a sweep.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SweepResult {
    /// The number of messages bounced or moved.
    pub(crate) done: usize,
    /// How long to wait before the next sweep for expired messages.
    pub(crate) pause: Duration,
}

/// What the sweep did with one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MessageResult {
    /// It is not included, or all its recipients belong to domains that are paused or not included.
    Paused,
    Done,
    /// The message is too recent to bounce. The value is the index of its Raft log entry.
    Young(u64),
    /// The message is in flight or gone, or its result could not be committed.
    Skipped,
}

impl Sweep {
    /// A sweep that applies `action` to all messages, including those that are not yet due.
    pub(crate) fn new(queue: &QueueContext, action: SweepAction) -> Self {
        Self {
            store: Arc::clone(&queue.shared.store),
            config: Arc::clone(&queue.config),
            settings: Arc::clone(&queue.settings),
            queue: queue.name.clone(),
            action,
            all: true,
            second_opinion: None,
            domains: None,
            expired_since: Timestamp(0),
        }
    }

    /// The sweep to run after a queue failure. It asks for `second_opinion` before it lets a
    /// message expire.
    pub(crate) fn after_failure(
        queue: &QueueContext,
        failure: &QueueFailure,
        path: Box<DeliveryPath>,
        second_opinion: Option<SecondOpinion>,
    ) -> Self {
        let (end, verdict) = (queue.settings.bounce_after, failure.verdict.clone());
        let (verdict, after) = match failure.kind {
            FailureKind::Retry
            | FailureKind::NoSource
            | FailureKind::Defer
            | FailureKind::RetryDns => (Box::new(verdict.expired()), end),
            FailureKind::BounceQueue => (verdict, Duration::ZERO),
            FailureKind::Bounce(after) => (verdict, end.min(after)),
        };
        let all = failure.kind == FailureKind::BounceQueue;
        Self {
            all,
            second_opinion,
            ..Self::new(queue, SweepAction::Bounce { verdict, after, path })
        }
    }

    /// Confines the sweep to the recipients in `domains`, unless that is `None`, and to the
    /// messages that have not expired before `expired_since`.
    pub(crate) fn within(
        self,
        domains: Option<BTreeSet<String>>,
        expired_since: Timestamp,
    ) -> Self {
        Self { domains, expired_since, ..self }
    }

    /// Sweeps the queue in the partitions that this node leads.
    pub(crate) async fn run(self, groups: Vec<GroupId>) -> SweepResult {
        let mut swept = SweepResult::default();
        for (group, term) in self.store.source.led() {
            if groups.contains(&group) {
                self.group(group, term, &mut swept).await;
            }
        }
        swept
    }

    async fn group(&self, group: GroupId, term: u64, swept: &mut SweepResult) {
        let now = if self.all { Timestamp(u64::MAX) } else { Timestamp::now() };
        let (mut from, mut young_from, mut limit) = (Timestamp(0), u64::MAX, PAGE_ROWS);
        loop {
            let due = self.store.source.due(group, self.queue.clone(), from, now, limit).await;
            let Some(last) = due.last().cloned() else { return };
            let full = due.len() >= limit;
            let passed = due.iter().filter(|row| row.locator.index >= young_from);
            swept.pause += passed.map(|_| PAUSE_PER_ROW).sum::<Duration>();
            let page_results = self.page(term, due, young_from).await;
            let of_page =
                page_results.iter().filter(|result| **result == MessageResult::Done).count();
            let young = page_results.iter().filter_map(|result| match result {
                MessageResult::Young(index) => Some(*index),
                MessageResult::Done | MessageResult::Skipped | MessageResult::Paused => None,
            });
            let paused = page_results.iter().filter(|result| **result == MessageResult::Paused);
            let paused = u32::try_from(paused.count()).unwrap_or(u32::MAX);
            swept.pause += PAUSE_PER_MESSAGE * paused;
            swept.pause += young.clone().map(|_| PAUSE_PER_MESSAGE).sum::<Duration>();
            let before = young_from;
            young_from = young.fold(before, u64::min);
            swept.done += of_page;
            if !full || self.store.is_stopping() {
                return;
            }
            if young_from < before && self.is_all_young(group).await {
                return;
            }
            // Paused rows stay in the queue, and must not hide others with the same due time.
            if paused > 0 && last.at == from && limit < MAX_PAGE_ROWS {
                limit *= 2;
                continue;
            }
            // Processed rows have left the queue, so the next page can start at the last row's due
            // time. If no row was processed and that would not advance the scan, step past this due
            // time.
            let stuck = of_page == 0 && last.at == from;
            from = if stuck { Timestamp(last.at.0 + 1) } else { last.at };
        }
    }

    async fn is_all_young(&self, group: GroupId) -> bool {
        let SweepAction::Bounce { after, .. } = self.action else { return false };
        let first = self.store.source.first_received(group).await;
        first.is_none_or(|received_at| reaches_age(received_at, after) > Timestamp::now())
    }

    async fn page(&self, term: u64, mut due: Vec<Due>, young_from: u64) -> Vec<MessageResult> {
        due.retain(|row| self.is_for_all_ages() || row.locator.index < young_from);
        let page_results: Vec<_> = messages(&due).map(|rows| self.message(term, rows)).collect();
        stream::iter(page_results).buffer_unordered(CONCURRENCY).collect().await
    }

    const fn is_for_all_ages(&self) -> bool {
        match &self.action {
            SweepAction::Bounce { after, .. } => after.is_zero(),
            SweepAction::Move { .. } | SweepAction::Join { .. } => true,
        }
    }

    /// The result for a message that an expiry sweep must leave in the queue.
    fn unexpired(&self, stored: &Excerpt, now: Timestamp) -> Option<MessageResult> {
        let SweepAction::Bounce { after, .. } = self.action else { return None };
        if schedule_ended(stored, now) {
            return None;
        }
        if reaches_age(stored.envelope.received_at, after) > now {
            return Some(MessageResult::Young(stored.locator.index));
        }
        // A scheduled message expires when its schedule ends, not by age. It is not reported as
        // `Young`, because the messages after it may have expired even though it has not.
        (!after.is_zero() && stored.envelope.schedule.is_some()).then_some(MessageResult::Skipped)
    }

    /// Leaves out the recipients of domains that are not included. Returns whether there were any.
    fn drop_other_domains(&self, stored: &mut Excerpt) -> bool {
        let Some(domains) = &self.domains else { return false };
        let (own, others): (Vec<_>, Vec<_>) =
            std::mem::take(&mut stored.waiting).into_iter().partition(|one| {
                domains.contains(&stored.recipient(one.recipient).address.domain_key())
            });
        stored.waiting = own;
        !others.is_empty()
    }

    async fn message(&self, term: u64, rows: &[Due]) -> MessageResult {
        let Some((claim, mut stored)) = self.store.claim_rows(rows).await else {
            return MessageResult::Skipped;
        };
        let now = Timestamp::now();
        if let Some(result) = self.unexpired(&stored, now) {
            return result;
        }
        if expires_at(&self.settings, &stored.envelope) < self.expired_since {
            return MessageResult::Paused;
        }
        if let Some(second_opinion) = &self.second_opinion
            && now < expires_at(&self.settings, &stored.envelope) + UNCONFIRMED_GRACE
            && second_opinion.clone().await
        {
            return MessageResult::Skipped;
        }
        let held = PauseMatcher::new(&self.store.pause_rules.borrow());
        let has_others = self.drop_other_domains(&mut stored);
        if (drop_paused_domains(&mut stored, &held) || has_others) && stored.waiting.is_empty() {
            return MessageResult::Paused;
        }
        let open = || stored.waiting.iter();
        let away = |one: &OpenRecipient| home_elsewhere(&self.config, &self.queue, &stored, one);
        let reports = match &self.action {
            SweepAction::Bounce { verdict, .. }
                if is_about_domain(&verdict.outcome) && open().any(|one| away(one).is_some()) =>
            {
                let moving = open().filter(|waiting| away(waiting).is_some());
                let next =
                    |one: &OpenRecipient| (away(one).unwrap_or_else(|| self.queue.clone()), now);
                vec![move_report(&self.queue, stored.locator, moving, next)]
            }
            SweepAction::Bounce { verdict, path, .. } => {
                rewrite::rewrite_sender(&self.config, &self.queue.vmta, &mut stored.envelope);
                let Self { store, config, settings, queue, .. } = self;
                let bouncer = Bouncer { store, config, settings, queue };
                let is_done = bouncer.bounce(term, &stored, &claim.recipients, verdict, path).await;
                return if is_done { MessageResult::Done } else { MessageResult::Skipped };
            }
            SweepAction::Move { to } => {
                vec![reroute_report(&self.config, &self.queue, to, &stored, open())]
            }
            SweepAction::Join { rollup } => {
                let queue = || QueueName { domain: rollup.clone(), vmta: self.queue.vmta.clone() };
                // Moving to a rollup does not bring the retry time forward.
                let next = |waiting: &OpenRecipient| (queue(), waiting.due);
                vec![move_report(&self.queue, stored.locator, open(), next)]
            }
        };
        if commit_reports(&self.store, term, reports).await {
            MessageResult::Done
        } else {
            MessageResult::Skipped
        }
    }
}

/// Bounces mail of one queue without an attempt.
#[derive(Clone, Copy)]
pub(super) struct Bouncer<'a> {
    pub(super) store: &'a QueueStore,
    pub(super) config: &'a Config,
    pub(super) settings: &'a DomainSettings,
    pub(super) queue: &'a QueueName,
}

impl Bouncer<'_> {
    /// Bounces recipients of a message. Returns false if they are still queued.
    pub(super) async fn bounce(
        self,
        term: u64,
        stored: &Excerpt,
        recipients: &[u16],
        verdict: &Verdict,
        path: &DeliveryPath,
    ) -> bool {
        let (body, is_lost) = match self.store.source.body(stored.locator).await {
            Some(body) => (body, false),
            None if self.store.source.body_fault(stored.locator) == Some(BodyFault::Lost) => {
                (Bytes::new(), true)
            }
            // The message has been finished, or its body is being repaired and the next sweep will
            // handle it.
            None => return false,
        };
        let config = self.config;
        let learns = self.store.learning(config, &stored.envelope).hard_bounces;
        // A reply that bounces a whole queue is not about this message.
        let feeds_breakers =
            verdict.of_reply().is_none() && self.store.feeds_breakers(config, &stored.envelope);
        let attempt = self.store.attempt((config, self.settings), (stored, &body), path);
        let attempt = Attempt { learns, feeds_breakers, ..attempt };
        let results = bounces(&attempt, recipients, verdict, is_lost);
        commit_results(self.store, term, Some(self.queue), results, BatchDelay::No).await
    }
}

/// The report that moves recipients of a message to the virtual MTAs `to`, round-robin. That
/// cancels their retry delay, which came from the old virtual MTA, but not a delivery schedule.
pub(crate) fn reroute_report<'a>(
    config: &Config,
    from: &QueueName,
    to: &[String],
    stored: &Excerpt,
    recipients: impl IntoIterator<Item = &'a OpenRecipient>,
) -> AttemptReport {
    let now = Timestamp::now();
    let next = |waiting: &OpenRecipient| {
        let vmta = &to[spread_index(stored.locator, waiting.recipient) % to.len()];
        let address = &stored.recipient(waiting.recipient).address;
        let domain = config.queue_domain(&address.domain_key(), vmta);
        let due = if stored.envelope.schedule.is_none() { now } else { waiting.due };
        (QueueName { domain, vmta: vmta.clone() }, due)
    };
    move_report(from, stored.locator, recipients, next)
}

/// Leaves out the recipients of paused domains, and returns whether there were any. Like the mail
/// of a paused queue, they are neither bounced nor moved.
pub(super) fn drop_paused_domains(stored: &mut Excerpt, held: &PauseMatcher) -> bool {
    let (paused, free): (Vec<_>, _) = std::mem::take(&mut stored.waiting)
        .into_iter()
        .partition(|one| held.recipient_paused_by(stored.recipient(one.recipient)).is_some());
    stored.waiting = free;
    !paused.is_empty()
}

/// Whether the message has a schedule that has ended.
fn schedule_ended(stored: &Excerpt, now: Timestamp) -> bool {
    stored.envelope.schedule.as_ref().is_some_and(|schedule| schedule.end() <= now)
}

/// Builds a report that moves recipients of a message to other queues. `next` returns each one's
/// new queue and due time.
pub(crate) fn move_report<'a>(
    from: &QueueName,
    message: Locator,
    recipients: impl IntoIterator<Item = &'a OpenRecipient>,
    next: impl Fn(&OpenRecipient) -> (QueueName, Timestamp),
) -> AttemptReport {
    let result = |waiting: &OpenRecipient| {
        let (queue, mut next_due) = next(waiting);
        // A hold on a provider releases only the mail in that provider's queues.
        let is_held = matches!(waiting.reason, Some(Reason::WaveHeld | Reason::WaveUntried));
        if is_held && queue.domain != from.domain {
            next_due = next_due.min(Timestamp::now());
        }
        let moved = || format!("moved from {from} to {queue}");
        let untried = || classify::local_outcome(Class::Deferred, Status(4, 0, 0), moved());
        let result = waiting.rescheduled(next_due, untried);
        RecipientResult { moved_to: Some(queue), ..result }
    };
    AttemptReport::of(message, recipients.into_iter().map(result).collect())
}

/// A deterministic round-robin index that spreads recipients evenly.
pub(crate) fn spread_index(at: Locator, recipient: u16) -> usize {
    let sum = at.index.wrapping_add(u64::from(at.slot)).wrapping_add(u64::from(recipient));
    usize::try_from(sum % (1 << 31)).unwrap_or_default()
}

fn bounces<'a>(
    attempt: &Attempt<'a>,
    recipients: &[u16],
    verdict: &Verdict,
    is_lost: bool,
) -> AttemptResults<'a> {
    let open = attempt.stored.waiting.iter().filter(|w| recipients.contains(&w.recipient));
    if is_lost {
        return damaged_body::results(attempt, open, BodyFault::Lost);
    }
    let mut verdict = verdict.clone();
    verdict.effect = Effect::NoAttempt;
    results::reports(attempt, open.map(|waiting| (waiting, verdict.clone())), 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_mail_is_due_at_once_when_it_moves_to_another_provider() {
        let (from, later) = ("a.example/v".parse().unwrap(), Timestamp(u64::MAX));
        for (reason, to, is_due) in [
            (Some(Reason::WaveHeld), "big.rollup/v", true),
            (Some(Reason::WaveUntried), "big.rollup/v", true),
            (Some(Reason::WaveHeld), "a.example/w", false),
            (None, "big.rollup/v", false),
        ] {
            let waiting = OpenRecipient { reason, ..OpenRecipient::new(0, later, 0) };
            let at = Locator { group: GroupId::partition(0), index: 1, slot: 0 };
            let report = move_report(&from, at, [&waiting], |it| (to.parse().unwrap(), it.due));
            assert_eq!(report.results[0].next_due < later, is_due, "{reason:?} {to}");
        }
    }
}
