//! A map of bounded size, for what delivery remembers about queues, servers and domains.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

/// A map of at most `MAX` entries. When it is full, a new key evicts the half that was least
/// recently written.
#[derive(Debug)]
pub(crate) struct BoundedMap<K, V, const MAX: usize = 10_000> {
    /// Each value with the number of its last write.
    entries: HashMap<K, (V, u64)>,
    writes: u64,
}

impl<K, V, const MAX: usize> Default for BoundedMap<K, V, MAX> {
    fn default() -> Self {
        Self { entries: HashMap::new(), writes: 0 }
    }
}

impl<K: Eq + Hash, V, const MAX: usize> BoundedMap<K, V, MAX> {
    pub(crate) fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entries.get(key).map(|(value, _)| value)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (value, written) = self.entries.get_mut(key)?;
        self.writes += 1;
        *written = self.writes;
        Some(value)
    }

    pub(crate) fn get_or_insert_with(&mut self, key: K, new: impl FnOnce() -> V) -> &mut V {
        self.make_room(&key, |_| 0);
        let (value, written) = self.entries.entry(key).or_insert_with(|| (new(), 0));
        self.writes += 1;
        *written = self.writes;
        value
    }

    /// Returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let previous = self.remove(&key);
        self.get_or_insert_with(key, || value);
        previous
    }

    /// Evicts half of the entries if `key` does not fit, beginning with the lowest `priority`.
    pub(crate) fn make_room(&mut self, key: &K, priority: impl Fn(&V) -> usize) {
        if self.entries.len() >= MAX && !self.entries.contains_key(key) {
            let rank = |(value, written): &(V, u64)| (priority(value), *written);
            let mut ranks: Vec<_> = self.entries.values().map(rank).collect();
            let median = *ranks.select_nth_unstable((MAX - 1) / 2).1;
            self.entries.retain(|_, entry| rank(entry) > median);
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.entries.remove(key).map(|(value, _)| value)
    }

    #[cfg(test)]
    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.entries.keys()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.entries.iter_mut().map(|(key, (value, _))| (key, value))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_new_key_evicts_the_least_recently_written_half() {
        let (mut map, mut random) = (BoundedMap::<u8, u32, 8>::default(), StdRng::seed_from_u64(1));
        // The entries in the order of their last writes.
        let mut model: Vec<(u8, u32)> = Vec::new();
        for step in 0..2000 {
            let key: u8 = random.random_range(0..16);
            let old = model.iter().position(|it| it.0 == key).map(|at| model.remove(at).1);
            let (returned, expected, new) = match random.random_range(0..4_u8) {
                0 => (map.remove(&key), old, None),
                1 => (map.get_mut(&key).copied(), old, old),
                2 => (map.insert(key, step), old, Some(step)),
                _ => {
                    let new = old.or(Some(step));
                    (Some(*map.get_or_insert_with(key, || step)), new, new)
                }
            };
            model.extend(new.map(|value| (key, value)));
            if model.len() > 8 {
                model.drain(..4);
            }
            assert_eq!((returned, map.keys().len()), (expected, model.len()), "step {step}");
            assert!(model.iter().all(|(key, value)| map.get(key) == Some(value)), "step {step}");
        }
    }
}
