//! Opens replicated keys, and keeps the parsed keys in a bounded cache.
//!
//! Parsing an RSA key and preparing it for its first signature costs about as much as a signature,
//! so the cache has room for the keys of many thousands of tenants. It holds only keys in use.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_mailauth::dkim::Key;
use convoy_proto::objects::DkimKey;
use convoy_secret::seal::{Owner, SealError, SealingKeys};
use convoy_state::meta::directory::Entry;

/// Maximum number of cached keys. An RSA key of 2048 bits takes about 6 KB.
const KEYS_MAX: usize = 65_536;
/// A key that is not used for a whole generation is dropped.
const GENERATION: Duration = Duration::from_secs(3600);

/// A replicated key as it is stored.
pub(super) type SealedKey = Arc<Entry<DkimKey>>;

/// A parsed key, and the version of the object that it was taken from.
type Opened = (Weak<Entry<DkimKey>>, Arc<Key>);

/// The parsed keys by name.
pub(super) struct ReplicatedKeyCache {
    keys_max: usize,
    generations: Mutex<Generations>,
}

#[derive(Default)]
struct Generations {
    /// When `newer` was started, in seconds since 1970.
    started: u64,
    newer: HashMap<String, Opened>,
    older: HashMap<String, Opened>,
}

impl Default for ReplicatedKeyCache {
    fn default() -> Self {
        Self { keys_max: KEYS_MAX, generations: Mutex::default() }
    }
}

impl ReplicatedKeyCache {
    /// The parsed key. A cached key needs its sealing key too, so that a wrong key file shows at
    /// once and not after the next restart.
    pub(super) fn open(
        &self,
        sealed: &SealedKey,
        sealing: &SealingKeys,
        now: Timestamp,
    ) -> Result<Arc<Key>, SealError> {
        let DkimKey { name, tenant, sealed_with, .. } = &sealed.value;
        sealing.check(sealed_with)?;
        // The expired keys are freed after the lock is released.
        let (_expired, cached) = {
            let mut generations = self.generations.lock();
            (generations.advance(now), generations.get(sealed))
        };
        if let Some(key) = cached {
            return Ok(key);
        }
        let der = sealing.open(sealed_with, Owner { tenant, name }, &sealed.secret)?;
        let key = Arc::new(Key::from_pkcs8(&der).map_err(|_| SealError::Damaged)?);
        let mut generations = self.generations.lock();
        generations.make_room(self.keys_max);
        generations.newer.insert(name.clone(), (Arc::downgrade(sealed), Arc::clone(&key)));
        Ok(key)
    }
}

impl Generations {
    /// Starts a new generation if it is time, and returns the keys that have expired.
    fn advance(&mut self, now: Timestamp) -> Option<HashMap<String, Opened>> {
        (now.as_secs().abs_diff(self.started) >= GENERATION.as_secs()).then(|| {
            self.started = now.as_secs();
            std::mem::replace(&mut self.older, std::mem::take(&mut self.newer))
        })
    }

    fn get(&mut self, sealed: &SealedKey) -> Option<Arc<Key>> {
        let name = &sealed.value.name;
        if let Some((name, opened)) = self.older.remove_entry(name) {
            self.newer.insert(name, opened);
        }
        let (source, key) = self.newer.get(name)?;
        (source.as_ptr() == Arc::as_ptr(sealed)).then(|| Arc::clone(key))
    }

    /// Drops an arbitrary key from a full cache. Dropping the least recently used one would miss
    /// every time if slightly too many keys are used round-robin.
    fn make_room(&mut self, keys_max: usize) {
        if self.newer.len() + self.older.len() < keys_max {
            return;
        }
        let keys = if self.older.is_empty() { &mut self.newer } else { &mut self.older };
        if let Some(name) = keys.keys().next().cloned() {
            keys.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_mailauth::dkim::Algorithm;

    use super::*;
    use crate::content::dkim::testing::{sealed, sealing};

    fn new_key(name: &str) -> SealedKey {
        let key = Key::generate(Algorithm::Ed25519Sha256, 0).unwrap();
        Arc::new(sealed("acme", name, &key))
    }

    #[test]
    fn a_key_is_parsed_once_per_version_and_only_with_its_sealing_key() {
        let (cache, first, now) = (ReplicatedKeyCache::default(), new_key("a/s"), Timestamp(0));
        let key = cache.open(&first, &sealing(1), now).unwrap();
        assert!(Arc::ptr_eq(&key, &cache.open(&first, &sealing(1), now).unwrap()));
        assert!(matches!(cache.open(&first, &sealing(2), now), Err(SealError::UnknownKey(_))));
        assert_ne!(cache.open(&new_key("a/s"), &sealing(1), now).unwrap().public(), key.public());
        let mut moved = Entry::clone(&first);
        moved.value.tenant = "other".to_owned();
        assert_eq!(cache.open(&Arc::new(moved), &sealing(1), now).unwrap_err(), SealError::Damaged);
    }

    #[test]
    fn the_cache_is_bounded_and_drops_idle_keys() {
        let cache = ReplicatedKeyCache { keys_max: 8, ..ReplicatedKeyCache::default() };
        let count = || {
            let generations = cache.generations.lock();
            generations.newer.len() + generations.older.len()
        };
        let keys: Vec<_> = (0..20).map(|n| new_key(&format!("a/s{n}"))).collect();
        let open = |n: usize, hours| {
            cache.open(&keys[n], &sealing(1), Timestamp(0) + GENERATION * hours).unwrap()
        };
        let opened: Vec<_> = (0..20).map(|n| open(n, 0)).collect();
        assert_eq!(count(), 8);
        assert!([1, 2].into_iter().all(|hours| Arc::ptr_eq(&open(19, hours), &opened[19])));
        assert_eq!(count(), 1);
    }
}
