//! The texts of the bases that were recently stored or read, for expanding bodies.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Instant, monotonic};
use convoy_base::resources::scaled;
use convoy_base::serial::Mutex;
use convoy_proto::storage as proto;
use convoy_state::partition::recent_cache::CachedBody;

use super::encode::INLINE_BYTES;
use super::recipe;

const MAX_BASES: usize = 512;
const MAX_BYTES: usize = 64 << 20;
/// However little memory there is, the largest base fits, so that it is not read for every body.
const MIN_BYTES: usize = 16 << 20;
/// A base that no read has used for this long is evicted.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// Bases by their ids, with the times of their last use. An id stands for the same text in every
/// partition.
#[derive(Default)]
pub(crate) struct BaseCache(Mutex<HashMap<Vec<u8>, (Bytes, Instant)>>);

impl BaseCache {
    /// Adds a base, and evicts the least recently used ones that exceed the limits.
    pub(crate) fn insert(&self, id: &[u8], text: Bytes) {
        let mut bases = self.0.lock();
        bases.insert(id.to_vec(), (text, monotonic()));
        let mut bytes: usize = bases.values().map(|(text, _)| text.len()).sum();
        while bytes > scaled(MAX_BYTES).max(MIN_BYTES) || bases.len() > MAX_BASES {
            let oldest = bases.iter().min_by_key(|(_, (_, used_at))| *used_at);
            let Some((id, size)) = oldest.map(|(id, (text, _))| (id.clone(), text.len())) else {
                return;
            };
            bases.remove(&id);
            bytes -= size;
        }
    }

    /// The text of a base, if it is cached.
    pub(crate) fn get(&self, id: &[u8]) -> Option<Bytes> {
        self.0.lock().get_mut(id).map(|(text, used_at)| {
            *used_at = monotonic();
            text.clone()
        })
    }

    /// Builds a body; `None` if its base is not cached or the result is not the submitted body.
    pub(crate) fn expand(&self, recipe: &[u8], shared: &proto::SharedBody) -> Option<Bytes> {
        recipe::expand(recipe, &self.get(&shared.base_id)?, shared.size_bytes, shared.crc32)
    }

    /// Builds a body from `base`, and caches the base if the result is the submitted body.
    pub(crate) fn expand_and_insert(
        &self,
        recipe: &[u8],
        base: Bytes,
        shared: &proto::SharedBody,
    ) -> Option<Bytes> {
        let body = recipe::expand(recipe, &base, shared.size_bytes, shared.crc32)?;
        self.insert(&shared.base_id, base);
        Some(body)
    }

    /// The body of a newly stored message; `None` if it has to be read on a reader thread, or
    /// would have to be expanded to more than `max_bytes`.
    pub(crate) fn fresh_body(&self, body: CachedBody, max_bytes: u64) -> Option<Bytes> {
        let Some(shared) = body.shared else { return Some(body.bytes) };
        if shared.size_bytes > max_bytes.min(INLINE_BYTES as u64) {
            return None;
        }
        self.expand(&body.bytes, &shared)
    }

    /// Evicts the bases that are idle at `now`.
    pub(crate) fn expire(&self, now: Instant) {
        self.0.lock().retain(|_, (_, used_at)| now < *used_at + MAX_IDLE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_in_number_and_size() {
        for (size, kept) in [(1, MAX_BASES), (1 << 20, 64)] {
            let (cache, text) = (BaseCache::default(), Bytes::from(vec![0; size]));
            (0..600_u32).for_each(|id| cache.insert(&id.to_be_bytes(), text.clone()));
            assert_eq!(cache.0.lock().len(), kept);
        }
    }
}
