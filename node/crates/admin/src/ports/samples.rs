//! The latest small samples of long queues. Clients that poll share them, and a sample stands in
//! for one that the store was too busy to read.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::QueueName;
use convoy_proto::backlog::QueueCensus;
use convoy_state::model::PauseRules;

/// A sample is not read again for this long.
pub(crate) const FRESH: Duration = Duration::from_secs(5);
/// A sample is forgotten after this time.
pub(crate) const KEPT: Duration = Duration::from_secs(60);
const MAX_QUEUES: usize = 1000;

/// What each sample has shown, and when it was read.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    /// The pauses under which the samples were read.
    rules: PauseRules,
    by_queue: HashMap<QueueName, (Instant, QueueCensus)>,
}

impl Samples {
    /// Forgets the old samples, and all if the pauses have changed.
    pub(crate) fn expire(&mut self, rules: &PauseRules, now: Instant) {
        if self.rules != *rules {
            *self = Self { rules: rules.clone(), ..Self::default() };
        }
        self.by_queue.retain(|_, (at, _)| now < *at + KEPT);
    }

    pub(crate) fn get(
        &self,
        queue: &QueueName,
        age: Duration,
        now: Instant,
    ) -> Option<QueueCensus> {
        self.by_queue.get(queue).filter(|(at, _)| now < *at + age).map(|(_, census)| census.clone())
    }

    /// Keeps a sample only if the queue is too long to be read in full each time.
    pub(crate) fn put(&mut self, queue: &QueueName, census: Option<&QueueCensus>, now: Instant) {
        self.by_queue.remove(queue);
        if let Some(census) = census.filter(|it| it.is_estimate && self.by_queue.len() < MAX_QUEUES)
        {
            self.by_queue.insert(queue.clone(), (now, census.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn only_an_estimate_is_kept_and_only_under_the_same_pauses() {
        let (mut samples, now) = (Samples::default(), monotonic());
        let queue: QueueName = "a.example".parse().unwrap();
        for is_estimate in [false, true] {
            samples.put(&queue, Some(&QueueCensus { is_estimate, ..QueueCensus::default() }), now);
            samples.expire(&PauseRules::default(), now + FRESH);
            assert_eq!(samples.get(&queue, KEPT, now + FRESH).is_some(), is_estimate);
            assert_eq!(samples.get(&queue, FRESH, now + FRESH), None);
        }
        samples.expire(&PauseRules::of_patterns(Vec::new(), vec!["j".into()]), now);
        assert_eq!(samples.get(&queue, KEPT, now), None);
    }
}
