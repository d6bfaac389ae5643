//! A shared, memory-bounded cache for the bodies of large messages in flight.
//!
//! A session holds its message until the result is committed, which takes minutes with some
//! servers, and there may be thousands of sessions. Sessions that send the same message therefore
//! share one buffer, and all large messages together use at most `max-bytes-in-delivery`. Memory is
//! granted in FIFO order and released when the last clone of the [`Bytes`] is dropped.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use convoy_base::id::Locator;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

/// Messages up to this size bypass the memory budget. The memory that they use is still bounded,
/// because the number of connections is limited.
pub(crate) const SMALL_BODY_BYTES: u64 = 128 << 10;

/// The large message bodies held by all sessions.
pub(crate) struct BodyCache {
    /// The total memory budget, with one permit per KiB.
    budget: Arc<Semaphore>,
    /// The budget of one domain: half of the total, so that one slow receiver cannot starve the
    /// others.
    share_kib: u32,
    shares: WeakMap<String, Semaphore>,
    messages: WeakMap<Locator, OnceCell<Body>>,
}

struct Body {
    bytes: Bytes,
    /// Permits from the domain's budget and from the total budget.
    _permits: [OwnedSemaphorePermit; 2],
}

impl BodyCache {
    pub(crate) fn new(max_bytes: u64) -> Self {
        let kib = u32::try_from(max_bytes >> 10).unwrap_or(u32::MAX).max(2);
        Self {
            budget: Arc::new(Semaphore::new(kib as usize)),
            share_kib: kib / 2,
            shares: WeakMap::default(),
            messages: WeakMap::default(),
        }
    }

    /// Returns the body without waiting, if another session has it cached, or if the caller
    /// supplies it and the budget allows.
    pub(crate) fn try_get(
        &self,
        locator: Locator,
        domain: &str,
        supplied: Option<Bytes>,
    ) -> Option<Bytes> {
        let message = self.messages.get_or_insert(locator, OnceCell::new);
        if !message.initialized() {
            let bytes = supplied?;
            let kib = self.kib(bytes.len() as u64);
            let share = self.share(domain).try_acquire_many_owned(kib).ok()?;
            let room = Arc::clone(&self.budget).try_acquire_many_owned(kib).ok()?;
            // This fails if another session has already started to load the body.
            message.set(Body { bytes, _permits: [share, room] }).ok()?;
        }
        Some(Bytes::from_owner(BodyRef(message)))
    }

    /// Waits for memory and then loads the body with `read`, unless another session has loaded it.
    /// Returns `None` if `read` does. To avoid deadlock, a waiting caller must hold no other
    /// bodies, or must keep making progress on them.
    pub(crate) async fn get_or_load(
        &self,
        locator: Locator,
        domain: &str,
        size_bytes: u64,
        read: impl AsyncFnOnce() -> Option<Bytes>,
    ) -> Option<Bytes> {
        let message = self.messages.get_or_insert(locator, OnceCell::new);
        let fill = async || {
            let kib = self.kib(size_bytes);
            let share = self.share(domain).acquire_many_owned(kib).await.map_err(drop)?;
            let room = Arc::clone(&self.budget).acquire_many_owned(kib).await.map_err(drop)?;
            Ok::<_, ()>(Body { bytes: read().await.ok_or(())?, _permits: [share, room] })
        };
        message.get_or_try_init(fill).await.ok()?;
        Some(Bytes::from_owner(BodyRef(message)))
    }

    /// The number of permits (KiB) that a message needs. The number is capped at a domain's budget,
    /// so that a message larger than that budget can still be sent.
    fn kib(&self, size_bytes: u64) -> u32 {
        u32::try_from(size_bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).min(self.share_kib)
    }

    fn share(&self, domain: &str) -> Arc<Semaphore> {
        self.shares.get_or_insert(domain.to_owned(), || Semaphore::new(self.share_kib as usize))
    }
}

/// A reference to a cached body that has been loaded.
struct BodyRef(Arc<OnceCell<Body>>);

impl AsRef<[u8]> for BodyRef {
    fn as_ref(&self) -> &[u8] {
        &self.0.get().expect("a body is only handed out after it has been loaded").bytes
    }
}

/// A map whose entries live only as long as a caller holds a reference to the value.
struct WeakMap<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl<K, V> Default for WeakMap<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V> WeakMap<K, V> {
    fn get_or_insert(&self, key: K, make: impl FnOnce() -> V) -> Arc<V> {
        let mut all = self.0.lock();
        if let Some(value) = all.get(&key).and_then(Weak::upgrade) {
            return value;
        }
        // Purge dead entries before the map would grow.
        if all.len() == all.capacity() {
            all.retain(|_, value| value.strong_count() > 0);
        }
        let value = Arc::new(make());
        all.insert(key, Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests;
