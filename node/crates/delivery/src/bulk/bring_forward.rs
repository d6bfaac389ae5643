//! Makes mail due earlier once the reason for its wait is gone:
//!
//! - Mail that was postponed under an adaptive limit for its sender or recipient domain, once that
//!   limit has been removed or has risen a lot.
//! - Mail that waits for a probe, once the server has let that pass (see `schedule::greylists`).
//!
//! Nothing is lost if this is interrupted, because such mail comes due by itself.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_message::schedule::ScheduleState;
use convoy_state::meta::shaping::Controllers;
use convoy_state::model::{AttemptReport, Due, Excerpt, OpenRecipient, RecipientResult};
use futures_util::{StreamExt as _, stream};

use super::pages::{Pages, messages};
use super::postpone;
use crate::context::SharedContext;
use crate::outcome::attempt::echoes;
use crate::outcome::judge::{Deferral, Verdict};
use crate::queue_limits::narrow::{HEADROOM, MAX_POSTPONED_PERIODS, ShapedRate, Subject};
use crate::store::QueueStore;
use crate::store::claims::Claim;
use crate::store::commit::commit_reports;

/// The pause after a round is as long as the round took, within these bounds.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// How many messages are processed concurrently.
const CONCURRENCY: usize = 32;
/// A recipient is rewritten only if it gains more than this.
const MIN_GAIN: Duration = Duration::from_secs(1);
/// A recipient that has had so many attempts is not released again after a deferral of unknown
/// cause, which then probably concerns only its own message or mailbox.
const RELEASED_ATTEMPTS_MAX: u32 = 6;

/// Hourly rates by provider and subject.
type HourlyRates = BTreeMap<String, BTreeMap<Subject, u64>>;

/// The lowest rate for which each subject's mail may have been postponed.
#[derive(Default)]
struct LowestRates(HourlyRates);

impl LowestRates {
    /// Returns the subjects whose mail must be brought forward. A removed limit has the highest
    /// possible rate.
    fn update(&mut self, controllers: &Controllers) -> HourlyRates {
        let (mut old, mut risen) = (std::mem::take(&mut self.0), HourlyRates::new());
        for row in controllers.all_scoped() {
            let Some((subject, rate)) = Subject::with_rate(row) else { continue };
            let provider = &row.state().provider;
            let before = old.get_mut(provider).and_then(|all| all.remove(&subject));
            let mut lowest = before.map_or(rate, |before| before.min(rate));
            if rate / u64::from(HEADROOM) >= lowest {
                risen.entry(provider.clone()).or_default().insert(subject.clone(), rate);
                lowest = rate;
            }
            self.0.entry(provider.clone()).or_default().insert(subject, lowest);
        }
        for (provider, removed) in old.into_iter().filter(|(_, left)| !left.is_empty()) {
            let unlimited = removed.into_keys().map(|subject| (subject, u64::MAX));
            risen.entry(provider).or_default().extend(unlimited);
        }
        risen
    }
}

/// Follows the controllers and the probes until delivery stops.
pub(crate) async fn run(shared: Arc<SharedContext>) {
    tokio::select! {
        () = shared.runtime.stopped() => {}
        () = follow(&shared) => {}
        () = follow_probes(&shared) => {}
    }
}

async fn follow(shared: &SharedContext) {
    let mut cluster = shared.store.metadata.clone();
    let (mut known, mut lowest) = (shared.shaping.controllers(), LowestRates::default());
    lowest.update(&known);
    while cluster.changed().await.is_ok() {
        let (began, current) = (monotonic(), shared.shaping.controllers());
        if Arc::ptr_eq(&known, &current) {
            continue;
        }
        known = current;
        let risen = lowest.update(&known);
        if !risen.is_empty() {
            // Destinations may still be postponing mail under the old rates.
            tokio::time::sleep(MIN_PAUSE).await;
            let is_affected = |queue: &QueueName| risen.contains_key(&queue.domain);
            let queues = shared.schedule.due_queues.lock().find(is_affected);
            for queue in &queues {
                scan(shared, queue, &risen[&queue.domain]).await;
            }
        }
        tokio::time::sleep((monotonic() - began).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

async fn scan(shared: &SharedContext, queue: &QueueName, rates: &BTreeMap<Subject, u64>) {
    let settings = shared.config.load().queue(&queue.domain, &queue.vmta);
    let Some(interval) = settings.adaptive_shaping else { return };
    let start = Timestamp::now();
    let end = start + interval.saturating_mul(MAX_POSTPONED_PERIODS + 1);
    let slots = rates.iter().map(|(subject, per_hour)| {
        let spacing = ShapedRate { per_hour: *per_hour, interval }.spacing();
        (subject.to_string(), (Duration::ZERO, spacing))
    });
    // For each subject, the time after `start` at which its next recipient should be due, and the
    // spacing of its recipients.
    let mut slots: HashMap<String, (Duration, Duration)> = slots.collect();
    let mut scan = Scan::new(shared, queue, start, end);
    while slots.values().any(|(next, _)| start + *next < end) {
        let result = |_: &Excerpt, one: &OpenRecipient| {
            let subject = one.postponed_for.as_deref()?;
            let (next, spacing) = slots.get_mut(subject)?;
            let due = (start + *next).max(Timestamp::now());
            *next = next.saturating_add(*spacing);
            Some(postpone::result(one, subject, due, one.due))
        };
        if !scan.page(result).await {
            break;
        }
    }
}

async fn follow_probes(shared: &SharedContext) {
    loop {
        let (releases, began) = (shared.schedule.greylists.releases().await, monotonic());
        for ((queue, kind), age) in releases {
            release(shared, &queue, kind, age).await;
        }
        tokio::time::sleep((monotonic() - began).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

/// Makes the recipients of a queue that have had this kind of deferral due at `age`.
///
/// The server may not count each recipient's wait, as after an outage. So one young recipient is
/// tried at once, and if it passes, the others are released again.
async fn release(shared: &SharedContext, queue: &QueueName, kind: Deferral, age: Duration) {
    let config = shared.config.load_full();
    let settings = config.queue(&queue.domain, &queue.vmta);
    let steps = &settings.retry_after_greylisting;
    let Some((first_step, last_step)) = steps.first().zip(steps.last()) else { return };
    if shared.backoff.is_backoff(queue, &settings) {
        return;
    }
    let (start, mut has_tested) = (Timestamp::now(), age <= *first_step * 2);
    let mut scan = Scan::new(shared, queue, start, start + *last_step + MIN_GAIN);
    let mut result = |stored: &Excerpt, one: &OpenRecipient| {
        let (last, first_at) = one.last.clone().zip(one.first_attempt_at)?;
        let verdict = Verdict::recalled(&config, last, &echoes(stored, std::slice::from_ref(one)));
        let is_waiting = verdict.probed_as(&settings) == Some(kind)
            && (one.reason.is_none() && one.postponed_for.is_none())
            && (kind == Deferral::Greylisting || one.attempts <= RELEASED_ATTEMPTS_MAX);
        let is_test = is_waiting && start < first_at + age / 2 && !has_tested;
        has_tested |= is_test;
        let wanted = if is_test { start } else { start.max(first_at + age) };
        // The milliseconds of a retry time name the source address.
        let due = one.due - Duration::from_secs(one.due.since(wanted).as_secs());
        let turn = stored.envelope.schedule.as_ref().map(|it| it.turn(due));
        (is_waiting && !matches!(turn, Some(ScheduleState::From(_))))
            .then(|| one.rescheduled(due, || verdict.outcome))
    };
    while scan.page(&mut result).await {}
}

/// One scan of the rows of a queue that are due within a range of time.
struct Scan<'a> {
    store: &'a QueueStore,
    /// The partitions that are left, each with its term.
    groups: Vec<(Pages, u64)>,
}

impl<'a> Scan<'a> {
    fn new(shared: &'a SharedContext, queue: &QueueName, start: Timestamp, end: Timestamp) -> Self {
        let pages = |(group, term): (GroupId, u64)| (Pages::new(queue, group, start, end), term);
        Self {
            store: &shared.store,
            groups: shared.store.source.led().into_iter().map(pages).collect(),
        }
    }

    /// Commits the results for the next page that make a recipient due earlier. Returns false at
    /// the end.
    async fn page(
        &mut self,
        mut result: impl FnMut(&Excerpt, &OpenRecipient) -> Option<RecipientResult>,
    ) -> bool {
        let (store, Some((mut pages, term))) = (self.store, self.groups.pop()) else {
            return false;
        };
        let Some(rows) = pages.next(store).await else { return true };
        let loads: Vec<_> = messages(&rows).map(|rows: &[Due]| store.claim_rows(rows)).collect();
        let loaded: Vec<_> = stream::iter(loads).buffered(CONCURRENCY).collect().await;
        let mut commits = Vec::new();
        for (claim, stored) in loaded.into_iter().flatten() {
            let free = stored.waiting.iter().filter(|one| !one.held && one.unknown.is_none());
            let earlier = |one: &OpenRecipient| {
                result(&stored, one).filter(|new| new.next_due + MIN_GAIN < one.due)
            };
            let results: Vec<_> = free.filter_map(earlier).collect();
            if !results.is_empty() {
                commits.push(commit(
                    store,
                    term,
                    claim,
                    AttemptReport::of(stored.locator, results),
                ));
            }
        }
        let results: Vec<_> = stream::iter(commits).buffer_unordered(CONCURRENCY).collect().await;
        if results.into_iter().all(|is_committed| is_committed) {
            self.groups.push((pages, term));
        }
        true
    }
}

async fn commit(store: &QueueStore, term: u64, _claim: Claim, report: AttemptReport) -> bool {
    commit_reports(store, term, vec![report]).await
}

#[cfg(test)]
mod tests {
    use convoy_proto::shaping::{Limits, Scope, ScopedController};

    use super::*;

    #[test]
    fn mail_is_brought_forward_when_its_rate_has_doubled_or_is_removed() {
        let mut lowest = LowestRates::default();
        for (rate, expected) in [
            (Some(100), None),
            (Some(150), None),
            (Some(60), None),
            (Some(119), None),
            (Some(120), Some(120)),
            (Some(200), None),
            (None, Some(u64::MAX)),
            (None, None),
        ] {
            let mut controllers = Controllers::default();
            for (domain, rate) in [("a.example", rate), ("steady.example", Some(50))] {
                let mut row = ScopedController::new("x.example", Scope::SenderDomain, domain);
                row.state_mut().limits = Some(Limits { per_hour: rate, connections: None });
                controllers.insert_scoped(row);
            }
            let risen = lowest.update(&controllers);
            let rates: Vec<u64> = risen.values().flat_map(BTreeMap::values).copied().collect();
            assert_eq!(rates, Vec::from_iter(expected), "{rate:?}");
        }
    }
}
