//! A bounded cache of recently computed DKIM body hashes.

use std::collections::HashMap;

use convoy_base::id::Locator;
use convoy_mailauth::dkim::{BodyHash, Canon};

/// Maximum number of hashes in each generation.
const GENERATION_SIZE: usize = 8_192;

/// A message and the canonicalization with which its body was hashed.
type Key = (Locator, Canon);

/// A two-generation cache: when the newer generation is full, it replaces the older one.
#[derive(Debug, Default)]
pub(super) struct BodyHashCache {
    newer: HashMap<Key, BodyHash>,
    older: HashMap<Key, BodyHash>,
}

impl BodyHashCache {
    pub(super) fn get(&self, key: &Key) -> Option<BodyHash> {
        self.newer.get(key).or_else(|| self.older.get(key)).copied()
    }

    pub(super) fn put(&mut self, key: Key, hash: BodyHash) {
        if self.newer.len() >= GENERATION_SIZE {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key, hash);
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::GroupId;

    use super::*;

    #[test]
    fn recent_hashes_are_kept_and_the_cache_is_bounded() {
        let mut hashes = BodyHashCache::default();
        let key = |index| (Locator { group: GroupId(2), index, slot: 0 }, Canon::Relaxed);
        let hash = |length_bytes| BodyHash { hash: [0; 32], length_bytes };
        for index in 0..3 * GENERATION_SIZE as u64 {
            hashes.put(key(index), hash(index));
            assert_eq!(hashes.get(&key(index)), Some(hash(index)));
            assert!(hashes.get(&key(index.saturating_sub(10))).is_some());
        }
        assert_eq!(hashes.get(&key(0)), None);
        assert!(hashes.newer.len() + hashes.older.len() <= 2 * GENERATION_SIZE);
    }
}
