//! A bounded cache of body hashes and signatures, for a message's other recipients and attempts.
//!
//! A signature is found by its key and by the digest of everything that it covers. Both algorithms
//! are deterministic, so a reused signature is the one that signing again would produce.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use convoy_base::id::Locator;
use convoy_mailauth::dkim::{BodyHash, Canon, Key};

/// The number of messages in each generation of those that were signed recently.
const RECENT_MAX: usize = 2_048;
/// The same for deferred messages, whose next attempt is minutes away.
const DEFERRED_MAX: usize = 25_000;
/// The number of signatures that are kept for one message.
const SIGNATURES_MAX: usize = 4;

/// What has been computed for one message.
#[derive(Default)]
struct Computed {
    hashes: Vec<(Canon, BodyHash)>,
    signatures: Vec<Signed>,
}

struct Signed {
    /// The reference keeps another key from getting the same address.
    key: Weak<Key>,
    digest: [u8; 32],
    signature: Box<[u8]>,
}

/// A map in two generations: when the newer one is full, it replaces the older one.
#[derive(Default)]
struct Generations {
    newer: HashMap<Locator, Computed>,
    older: HashMap<Locator, Computed>,
}

impl Generations {
    fn get_mut(&mut self, message: Locator) -> Option<&mut Computed> {
        self.newer.get_mut(&message).or_else(|| self.older.get_mut(&message))
    }

    fn remove(&mut self, message: Locator) -> Option<Computed> {
        self.newer.remove(&message).or_else(|| self.older.remove(&message))
    }

    fn insert(&mut self, message: Locator, computed: Computed, max: usize) -> &mut Computed {
        if self.newer.len() >= max {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        self.newer.entry(message).insert_entry(computed).into_mut()
    }
}

/// The messages that were signed recently, and those that wait for another attempt.
#[derive(Default)]
pub(super) struct ReuseCache {
    recent: Generations,
    deferred: Generations,
}

impl ReuseCache {
    fn take(&mut self, message: Locator) -> Option<Computed> {
        self.recent.remove(message).or_else(|| self.deferred.remove(message))
    }

    fn find(&mut self, message: Locator) -> Option<&mut Computed> {
        self.recent.get_mut(message).or_else(|| self.deferred.get_mut(message))
    }

    fn update(&mut self, message: Locator, change: impl FnOnce(&mut Computed)) {
        match self.find(message) {
            Some(computed) => change(computed),
            None => change(self.recent.insert(message, Computed::default(), RECENT_MAX)),
        }
    }

    pub(super) fn hash(&mut self, message: Locator, canon: Canon) -> Option<BodyHash> {
        let mut hashes = self.find(message)?.hashes.iter();
        hashes.find(|(known, _)| *known == canon).map(|(_, hash)| *hash)
    }

    pub(super) fn put_hash(&mut self, message: Locator, canon: Canon, hash: BodyHash) {
        self.update(message, |Computed { hashes, .. }| {
            hashes.retain(|(known, _)| *known != canon);
            hashes.reserve_exact(1);
            hashes.push((canon, hash));
        });
    }

    pub(super) fn signature(
        &mut self,
        message: Locator,
        key: &Arc<Key>,
        digest: &[u8; 32],
    ) -> Option<Vec<u8>> {
        let is_same = |it: &&Signed| it.digest == *digest && it.key.as_ptr() == Arc::as_ptr(key);
        self.find(message)?.signatures.iter().find(is_same).map(|it| it.signature.to_vec())
    }

    pub(super) fn put_signature(
        &mut self,
        message: Locator,
        key: &Arc<Key>,
        digest: [u8; 32],
        signature: &[u8],
    ) {
        let signed = Signed { key: Arc::downgrade(key), digest, signature: signature.into() };
        self.update(message, |Computed { signatures, .. }| {
            signatures.truncate(SIGNATURES_MAX - 1);
            signatures.reserve_exact(1);
            signatures.insert(0, signed);
        });
    }

    #[cfg(test)]
    pub(super) fn overwrite_signatures(&mut self, message: Locator, with: &[u8]) {
        self.update(message, |all| {
            all.signatures.iter_mut().for_each(|it| it.signature = with.into())
        });
    }

    /// Keeps what is known of a message apart from the mail that is delivered at once.
    pub(super) fn keep_deferred(&mut self, message: Locator) {
        if let Some(computed) = self.take(message) {
            self.deferred.insert(message, computed, DEFERRED_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::GroupId;
    use convoy_mailauth::dkim::Algorithm;

    use super::*;

    fn at(index: usize) -> Locator {
        Locator { group: GroupId(2), index: index as u64, slot: 0 }
    }

    #[test]
    fn a_deferred_message_outlasts_other_mail_and_the_cache_is_bounded() {
        let (mut cache, hash) = (ReuseCache::default(), BodyHash::of(Canon::Simple, b""));
        let mut add = |index, is_deferred| {
            cache.put_hash(at(index), Canon::Simple, hash);
            if is_deferred {
                cache.keep_deferred(at(index));
            }
            [0, 1].map(|index| cache.hash(at(index), Canon::Simple).is_some())
        };
        add(0, true);
        assert_eq!(add(1, false), [true, true]);
        let mut fill = |indices: std::ops::Range<usize>, is_deferred| {
            indices.fold([true; 2], |_, index| add(index, is_deferred))
        };
        assert_eq!(fill(2..3 * RECENT_MAX, false), [true, false]);
        assert_eq!(fill(3 * RECENT_MAX..3 * DEFERRED_MAX, true), [false, false]);
        assert!(cache.deferred.newer.len() + cache.deferred.older.len() <= 2 * DEFERRED_MAX);
    }

    #[test]
    fn a_signature_is_reused_only_for_its_key_and_data() {
        let [key, other] =
            [(); 2].map(|()| Arc::new(Key::generate(Algorithm::Ed25519Sha256, 0).unwrap()));
        let mut cache = ReuseCache::default();
        cache.put_signature(at(1), &key, [0; 32], b"b");
        assert_eq!(cache.signature(at(1), &key, &[0; 32]).unwrap(), b"b");
        assert_eq!(cache.signature(at(1), &other, &[0; 32]), None);
        assert_eq!(cache.signature(at(1), &key, &[1; 32]), None);
        (1..=4).for_each(|byte| cache.put_signature(at(1), &key, [byte; 32], b"c"));
        assert_eq!(cache.signature(at(1), &key, &[0; 32]), None);
    }
}
