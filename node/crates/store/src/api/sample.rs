//! Reads a sample of a queue's recipients that are not held.

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_state::machine::MachineError;
use convoy_state::model::Due;
use convoy_state::sample::{SampleSize, Sampled, split};

use super::reads::StateReader;
use crate::queue::Queue;

impl Queue {
    /// The sample over all partitions that this node leads. They are read one at a time, to limit
    /// the load on the store, which delivery also reads.
    pub(super) async fn read_sample(
        &self,
        queue: &QueueName,
        now: Timestamp,
        size: SampleSize,
    ) -> Vec<Sampled> {
        let parts = self.index.totals(queue).into_iter();
        let parts: Vec<_> =
            parts.map(|(group, it)| (group, it.recipients.saturating_sub(it.held))).collect();
        let all: u64 = parts.iter().map(|(_, waiting)| waiting).sum();
        let mut sample = Vec::new();
        for (group, waiting) in parts.into_iter().filter(|(_, waiting)| *waiting > 0) {
            // One more than the share, so that a queue within the size is never cut short.
            let share = |size: usize| (size as u64 * waiting / all) as usize + 1;
            let size = SampleSize { keys: share(size.keys), rows: share(size.rows) };
            let queue = queue.clone();
            let read = move |state: &StateReader<'_>| state.sample(&queue, waiting, now, size);
            sample.extend(self.read(group, read).await);
        }
        sample
    }
}

impl StateReader<'_> {
    fn sample(
        &self,
        queue: &QueueName,
        waiting: u64,
        now: Timestamp,
        size: SampleSize,
    ) -> Result<Vec<Sampled>, MachineError> {
        let due = self.due(queue, Timestamp(0), now, size.keys)?;
        let later = self.due(queue, Timestamp(now.0 + 1), Timestamp(u64::MAX), size.keys)?;
        let counts = split(waiting as usize, [due.len(), later.len()], size.keys);
        let mut sample = Vec::new();
        for (keys, count) in [due, later].iter().zip(counts) {
            let step = keys.len().div_ceil(size.rows).max(1);
            let mut chosen: Vec<&Due> = keys.iter().step_by(step).collect();
            chosen.sort_unstable_by_key(|key| key.locator);
            let weight = count as f64 / chosen.len().max(1) as f64;
            for keys in chosen.chunk_by(|a, b| a.locator == b.locator) {
                let numbers: Vec<u16> = keys.iter().map(|key| key.recipient).collect();
                let message = self.excerpt(keys[0].locator, &numbers)?;
                sample.extend(message.map(|message| Sampled { message, weight }));
            }
        }
        Ok(sample)
    }
}
