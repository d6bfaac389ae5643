//! Heavy hitters: finds the most frequent keys of a stream, in fixed memory.
//!
//! Members are counted exactly. All other keys share a table of candidates, each slot of which
//! holds a Boyer-Moore majority vote, so that a long tail of rare keys cancels itself out. A
//! candidate replaces the smallest member only when it is clearly larger, because each replacement
//! starts and ends time series.

use std::collections::HashMap;

/// The number of slots for candidates. It is prime, so that all bits of a key select the slot.
const CANDIDATES: usize = 1021;
/// What a candidate must count beyond twice the smallest member in order to replace it.
const MARGIN: u64 = 20;

/// A bounded set of the keys with the highest counts. Keys must be hashes.
#[derive(Debug)]
pub(super) struct HeavyHitters {
    capacity: usize,
    /// The count of each member.
    members: HashMap<u64, u64>,
    /// A lower bound for the counts of the members, which saves searching for the smallest.
    floor: u64,
    candidates: Vec<Candidate>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Candidate {
    key: u64,
    /// A lower bound for the count of the key.
    votes: u64,
}

impl HeavyHitters {
    pub(super) fn new(capacity: usize) -> Self {
        let candidates = vec![Candidate::default(); CANDIDATES];
        Self { capacity, members: HashMap::with_capacity(capacity), floor: 0, candidates }
    }

    pub(super) fn contains(&self, key: u64) -> bool {
        self.members.contains_key(&key)
    }

    /// Adds `count` to a key, and returns whether the key is a member afterwards.
    pub(super) fn add(&mut self, key: u64, count: u64) -> bool {
        if let Some(known) = self.members.get_mut(&key) {
            *known += count;
            return true;
        }
        if self.members.len() < self.capacity {
            self.members.insert(key, count);
            return true;
        }
        let slot = (key % CANDIDATES as u64) as usize;
        let votes = self.candidates[slot].vote(key, count);
        if !is_clearly_larger(votes, self.floor) || !self.evict_for(votes) {
            return false;
        }
        self.candidates[slot] = Candidate::default();
        self.members.insert(key, votes);
        true
    }

    /// Removes a member, whose place goes to the next key that is added.
    pub(super) fn remove(&mut self, key: u64) {
        self.members.remove(&key);
        self.floor = 0;
    }

    /// Halves all counts `times` times, so that recent traffic outweighs old traffic.
    pub(super) fn decay(&mut self, times: u64) {
        let votes = self.candidates.iter_mut().map(|candidate| &mut candidate.votes);
        for count in self.members.values_mut().chain(votes).chain([&mut self.floor]) {
            *count >>= times.min(63);
        }
    }

    /// Removes the smallest member if `votes` is clearly larger, and returns whether it did.
    fn evict_for(&mut self, votes: u64) -> bool {
        let Some((&key, &count)) = self.members.iter().min_by_key(|(_, count)| **count) else {
            return false;
        };
        self.floor = count;
        is_clearly_larger(votes, count) && self.members.remove(&key).is_some()
    }
}

impl Candidate {
    /// Casts `count` votes for `key`, and returns the votes that it then has in this slot.
    const fn vote(&mut self, key: u64, count: u64) -> u64 {
        if self.key == key {
            self.votes += count;
        } else if self.votes >= count {
            self.votes -= count;
            return 0;
        } else {
            *self = Self { key, votes: count - self.votes };
        }
        self.votes
    }
}

const fn is_clearly_larger(votes: u64, count: u64) -> bool {
    votes >= 2 * count + MARGIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_key_is_found_in_a_long_tail_that_came_first() {
        let mut largest = HeavyHitters::new(5);
        for rare in 100..100_100 {
            largest.add(rare, 1);
            if rare > 1000 && rare % 100 == 0 {
                largest.add(7, 1);
            }
        }
        assert!(largest.contains(7));
        let first = (100..105).filter(|key| largest.contains(*key));
        assert_eq!((first.count(), largest.members.len()), (4, 5), "no rare key replaces another");
    }

    #[test]
    fn keys_of_equal_size_do_not_replace_each_other() {
        let mut largest = HeavyHitters::new(5);
        for round in 0..1000 {
            for key in 0..50 {
                assert_eq!(largest.add(key, 3), key < 5, "{key} in round {round}");
            }
        }
    }

    #[test]
    fn an_idle_member_is_replaced_once_its_count_has_decayed() {
        let mut largest = HeavyHitters::new(1);
        largest.add(1, 1000);
        assert!(!largest.add(2, 100));
        largest.decay(5);
        assert!(largest.add(2, 100) && !largest.contains(1));
    }
}
