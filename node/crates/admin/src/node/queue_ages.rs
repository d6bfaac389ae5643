//! A cache of the age of the oldest message in the largest queues. An age must be read from the
//! store, so each scrape refreshes only as many as fit into a time budget, the stalest first.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_state::api::Inspect;

/// The number of queues whose age is exported.
pub(crate) const QUEUES_MAX: usize = 100;
/// How long an age is used before it is read again.
const MAX_STALENESS: Duration = Duration::from_secs(30);
/// The time after which a scrape starts no further read.
const READ_BUDGET: Duration = Duration::from_millis(100);
/// The time after which a scrape gives up a read, which a stalled disk blocks.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// The latest reading of each exported queue.
#[derive(Debug, Default)]
pub(crate) struct QueueAges(BTreeMap<QueueName, Reading>);

#[derive(Debug)]
struct Reading {
    at: Instant,
    /// `None` if no recipient was waiting for an attempt.
    age: Option<Duration>,
}

impl QueueAges {
    /// The known ages of `queues`, sorted by queue.
    pub(crate) async fn of(
        &mut self,
        store: &dyn Inspect,
        queues: &HashSet<&QueueName>,
    ) -> Vec<(QueueName, Duration)> {
        self.0.retain(|queue, _| queues.contains(queue));
        let began = monotonic();
        for queue in self.stale(queues, began) {
            let reading = tokio::time::timeout(READ_TIMEOUT, store.oldest(queue.clone()));
            let Ok(oldest) = reading.await else { break };
            let age = oldest.map(|oldest| Timestamp::now().since(oldest.received_at));
            let at = monotonic();
            self.0.insert(queue.clone(), Reading { at, age });
            if at >= began + READ_BUDGET {
                break;
            }
        }
        self.0.iter().filter_map(|(queue, reading)| Some((queue.clone(), reading.age?))).collect()
    }

    /// The queues that need a reading: first those without one, then by the time of the last.
    fn stale<'a>(&self, queues: &HashSet<&'a QueueName>, now: Instant) -> Vec<&'a QueueName> {
        let read_at = |queue: &QueueName| self.0.get(queue).map(|reading| reading.at);
        let is_stale =
            |queue: &&QueueName| read_at(queue).is_none_or(|at| at + MAX_STALENESS <= now);
        let mut stale: Vec<_> = queues.iter().copied().filter(is_stale).collect();
        stale.sort_by_key(|queue| read_at(queue));
        stale
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Store, stored};

    #[test]
    fn unread_queues_come_first_and_fresh_ones_are_not_read_again() {
        let [new, old, older, fresh] = ["a", "b", "c", "d"].map(|name| name.parse().unwrap());
        let (mut ages, start) = (QueueAges::default(), monotonic());
        for (queue, second) in [(&older, 0), (&old, 10), (&fresh, 11)] {
            let at = start + Duration::from_secs(second);
            ages.0.insert(QueueName::clone(queue), Reading { at, age: None });
        }
        let queues = HashSet::from([&new, &old, &older, &fresh]);
        assert_eq!(ages.stale(&queues, start + Duration::from_secs(40)), [&new, &older, &old]);
    }

    #[tokio::test]
    async fn an_age_is_cached_until_its_queue_is_no_longer_exported() {
        let (mut ages, store, empty) = (QueueAges::default(), Store::default(), Store::default());
        store.insert(stored(1, 1000));
        let queue = "yahoo.com/vm1".parse().unwrap();
        let queues = HashSet::from([&queue]);
        let found = ages.of(&store, &queues).await;
        assert_eq!(found.len(), 1);
        assert_eq!(ages.of(&empty, &queues).await, found);
        assert_eq!(ages.of(&store, &HashSet::new()).await, []);
    }
}
