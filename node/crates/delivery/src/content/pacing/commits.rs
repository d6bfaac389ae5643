//! Counts the delivery results of one lane that are being committed, by age.

use std::collections::BTreeMap;

/// A result is forgotten at this multiple of the age at which it is late. Its partition has then
/// probably lost its quorum, which must not hold back the mail of the other partitions.
const FORGET_FACTOR: u64 = 4;

/// The results that connections wait for.
#[derive(Default)]
pub(super) struct Commits {
    /// The number of the current tick.
    now: u64,
    /// The number of results by the tick in which their commit began.
    by_tick: BTreeMap<u64, usize>,
}

impl Commits {
    /// Counts a result. Returns the argument for [`Self::end`].
    pub(super) fn begin(&mut self) -> u64 {
        *self.by_tick.entry(self.now).or_default() += 1;
        self.now
    }

    pub(super) fn end(&mut self, began: u64) {
        if let Some(count) = self.by_tick.get_mut(&began) {
            *count = count.saturating_sub(1);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_tick.values().sum()
    }

    /// Begins the next tick. Returns how many results have waited for more than `allowed` ticks.
    pub(super) fn tick(&mut self, allowed: u64) -> usize {
        self.now += 1;
        let now = self.now;
        self.by_tick.retain(|began, count| *count > 0 && now - began <= allowed * FORGET_FACTOR);
        self.by_tick.range(..now.saturating_sub(allowed)).map(|(_, count)| count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_late_until_it_is_committed_or_forgotten() {
        let mut commits = Commits::default();
        let [first, second] = [(); 2].map(|()| commits.begin());
        assert_eq!([(); 3].map(|()| commits.tick(2)), [0, 0, 2]);
        commits.end(first);
        assert_eq!([(); 6].map(|()| commits.tick(2)), [1, 1, 1, 1, 1, 0]);
        commits.begin();
        commits.end(second);
        assert_eq!(commits.len(), 1);
    }
}
