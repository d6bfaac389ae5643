//! Makes mail due earlier that was postponed under an adaptive limit for its sender or recipient
//! domain, once that limit has been removed or has risen a lot.
//!
//! Recipients that wait for a retry are left alone. Nothing is lost if this is interrupted, because
//! postponed mail comes due by itself.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_state::meta::shaping::Controllers;
use convoy_state::model::{AttemptReport, Due, Excerpt, OpenRecipient};
use futures_util::{StreamExt as _, stream};

use super::pages::{Pages, messages};
use super::postpone;
use crate::context::SharedContext;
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

/// Follows the controllers until delivery stops.
pub(crate) async fn run(shared: Arc<SharedContext>) {
    tokio::select! {
        () = shared.runtime.stopped() => {}
        () = follow(&shared) => {}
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
    let mut scan = Scan { store: &shared.store, queue, start, end, slots: slots.collect() };
    for (group, term) in shared.store.source.led() {
        scan.group(group, term).await;
    }
}

/// One scan of the rows of a queue that are due between `start` and `end`.
struct Scan<'a> {
    store: &'a QueueStore,
    queue: &'a QueueName,
    start: Timestamp,
    end: Timestamp,
    /// For each subject, the time after `start` at which its next recipient should be due, and the
    /// spacing of its recipients.
    slots: HashMap<String, (Duration, Duration)>,
}

impl Scan<'_> {
    async fn group(&mut self, group: GroupId, term: u64) {
        let mut pages = Pages::new(self.queue, group, self.start, self.end);
        while self.slots.values().any(|(next, _)| self.start + *next < self.end)
            && let Some(page) = pages.next(self.store).await
            && self.page(term, &page).await
        {}
    }

    /// Returns false if results can no longer be committed.
    async fn page(&mut self, term: u64, rows: &[Due]) -> bool {
        let store = self.store;
        let loads: Vec<_> = messages(rows).map(|rows| store.claim_rows(rows)).collect();
        let loaded: Vec<_> = stream::iter(loads).buffered(CONCURRENCY).collect().await;
        let mut commits = Vec::new();
        for (claim, stored) in loaded.into_iter().flatten() {
            let Some(report) = self.report(&stored) else { continue };
            commits.push(commit(store, term, claim, report));
        }
        let results: Vec<_> = stream::iter(commits).buffer_unordered(CONCURRENCY).collect().await;
        results.into_iter().all(|is_committed| is_committed)
    }

    /// The report that gives the postponed recipients of a message their new due times.
    fn report(&mut self, stored: &Excerpt) -> Option<AttemptReport> {
        let now = Timestamp::now();
        let result = |one: &OpenRecipient| {
            let subject = one.postponed_for.as_deref()?;
            let (next, spacing) = self.slots.get_mut(subject)?;
            let due = (self.start + *next).max(now);
            *next = next.saturating_add(*spacing);
            let is_needed = due + MIN_GAIN < one.due && !one.held && one.unknown.is_none();
            is_needed.then(|| postpone::result(one, subject, due, one.due))
        };
        let results: Vec<_> = stored.waiting.iter().filter_map(result).collect();
        (!results.is_empty()).then(|| AttemptReport::of(stored.locator, results))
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
