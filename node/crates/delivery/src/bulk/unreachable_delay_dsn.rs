//! Delay DSNs (`NOTIFY=DELAY`) for a queue whose hosts are unreachable. Individual messages get no
//! attempts in that state, so no attempt result would trigger the DSN.
//!
//! A recipient needs a DSN whenever its waiting time passes a multiple of `notify-of-delay-every`.
//! Recipients are looked up by their due time, so in a long queue only those that have passed such
//! a multiple since the previous failure are read.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::Outcome;
use convoy_state::model::{BatchDelay, BodyFault, Due};

use super::pages::Pages;
use crate::content::rewrite;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::{damaged_body, results};
use crate::queue_context::QueueContext;
use crate::store::commit::commit_results;

/// Sends the delay DSNs for one queue after a failure.
pub(crate) struct DelayNotifier {
    pub(crate) queue: Arc<QueueContext>,
    /// The reason why the queue is deferred.
    pub(crate) outcome: Outcome,
    /// The current retry interval, which approximates the time since the previous failure.
    pub(crate) wait: Duration,
}

impl DelayNotifier {
    /// Sends every delay DSN that is due, in the partitions that this node leads.
    pub(crate) async fn run(self, groups: Vec<GroupId>) {
        let QueueContext { shared, settings, name, .. } = &*self.queue;
        let Some(interval) = settings.notify_of_delay_every else { return };
        let now = Timestamp::now();
        let since = self.queue.memory(|it| it.notified_at.replace(now));
        let since = since.unwrap_or(now - self.wait);
        for (group, term) in shared.store.source.led() {
            if !groups.contains(&group) {
                continue;
            }
            let (queue, newest) = (name.clone(), now - interval);
            let first = shared.store.source.due(group, queue, Timestamp(0), newest, 1).await;
            let Some(oldest) = first.first().map(|row| row.at) else { continue };
            for (from, to) in spans(oldest, since, now, interval) {
                self.span(group, term, from, to).await;
            }
        }
    }

    async fn span(&self, group: GroupId, term: u64, from: Timestamp, to: Timestamp) {
        let (store, mut pages) =
            (&self.queue.shared.store, Pages::new(&self.queue.name, group, from, to));
        while let Some(page) = pages.next(store).await {
            for rows in page.chunk_by(|a, b| a.locator == b.locator) {
                if store.is_stopping() || !self.message(term, rows).await {
                    return;
                }
            }
        }
    }

    /// Sends the delay DSN for one message. Returns false if results can no longer be committed.
    async fn message(&self, term: u64, rows: &[Due]) -> bool {
        let QueueContext { shared, config, settings, name, .. } = &*self.queue;
        let (store, locator) = (&*shared.store, rows[0].locator);
        let Some((claim, mut stored)) = store.claim_rows(rows).await else { return true };
        if !stored.envelope.recipients.iter().any(|recipient| recipient.notify.delay()) {
            return true;
        }
        let body = store.source.body(locator).await;
        let is_lost = body.is_none() && store.source.body_fault(locator) == Some(BodyFault::Lost);
        // If the body is being repaired and cannot be read, the DSN is sent without the original
        // message's content.
        let body = body.unwrap_or_default();
        rewrite::rewrite_sender(config, &name.vmta, &mut stored.envelope);
        let path = DeliveryPath::default();
        let attempt = store.attempt((config, settings), (&stored, &body), &path);
        let results = if is_lost {
            damaged_body::results(&attempt, stored.waiting.iter(), BodyFault::Lost)
        } else {
            results::delay_dsns(&attempt, &claim.recipients, &self.outcome)
        };
        commit_results(store, term, None, results, BatchDelay::No).await
    }
}

/// The ranges of due times whose recipients need a delay DSN, because their waiting time passed a
/// multiple of `interval` after `since` and no later than `now`. The ranges are inclusive and do
/// not overlap.
fn spans(
    oldest: Timestamp,
    since: Timestamp,
    now: Timestamp,
    interval: Duration,
) -> Vec<(Timestamp, Timestamp)> {
    if now.since(since) >= interval {
        return vec![(oldest, now - interval)];
    }
    let intervals = now.since(oldest).as_millis() / interval.as_millis();
    let waits = (1..=u32::try_from(intervals).unwrap_or(u32::MAX)).rev();
    waits.map(|n| (Timestamp((since - interval * n).0 + 1), now - interval * n)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_recipient_gets_one_delay_dsn_per_interval() {
        let hours = |n: u64| Timestamp(1_000_000_000 + n * 3_600_000);
        let interval = Duration::from_secs(4 * 3600);
        // Simulate hourly attempts, for recipients that became due at different times.
        for due in [hours(0), Timestamp(hours(0).0 + 1), Timestamp(hours(1).0 - 1)] {
            let dsn_count = |hour: u64| {
                let spans = spans(hours(0), hours(hour - 1), hours(hour), interval);
                spans.iter().filter(|(from, to)| (*from..=*to).contains(&due)).count()
            };
            let at: Vec<u64> = (1..=13).filter(|hour| dsn_count(*hour) > 0).collect();
            let first = if due == hours(0) { 4 } else { 5 };
            assert_eq!(at, [first, first + 4, first + 8], "{due:?}");
            assert!((1..=13).all(|hour| dsn_count(hour) <= 1));
        }
        // After a long gap, a single range covers all delayed recipients, so none gets two DSNs.
        assert_eq!(spans(hours(0), hours(1), hours(9), interval), [(hours(0), hours(5))]);
        assert_eq!(spans(hours(0), hours(1), hours(2), interval), []);
    }
}
