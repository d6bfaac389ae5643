//! Long messages that sessions have in memory.
//!
//! A session holds its message until the result is on record, which takes minutes with some servers, and
//! there may be thousands of sessions. So all that send the same message have the same bytes, and long
//! messages together take no more than `max-bytes-in-delivery`. Room is given in the order in which it is
//! asked for, and is free again when the last copy of the [`Bytes`] is gone.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use convoy_base::id::Locator;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

/// Messages up to this length need no room: the number of connections bounds them.
pub(crate) const SHORT_BYTES: u64 = 128 << 10;

/// The long messages of all sessions.
pub(crate) struct Bodies {
    /// Kilobytes for all.
    room: Arc<Semaphore>,
    /// Half of them: one slow receiver leaves room for the others.
    share_kib: u32,
    shares: InUse<String, Semaphore>,
    messages: InUse<Locator, OnceCell<Body>>,
}

struct Body {
    bytes: Bytes,
    /// Of its domain's share, and of the whole.
    _room: [OwnedSemaphorePermit; 2],
}

impl Bodies {
    pub(crate) fn new(max_bytes: u64) -> Self {
        let kib = u32::try_from(max_bytes >> 10).unwrap_or(u32::MAX).max(2);
        Self {
            room: Arc::new(Semaphore::new(kib as usize)),
            share_kib: kib / 2,
            shares: InUse::default(),
            messages: InUse::default(),
        }
    }

    /// The bytes of a message if another session has them, or if they are `at_hand` and there is room.
    pub(crate) fn at_once(
        &self,
        locator: Locator,
        domain: &str,
        at_hand: Option<Bytes>,
    ) -> Option<Bytes> {
        let message = self.messages.of(locator, OnceCell::new);
        if !message.initialized() {
            let bytes = at_hand?;
            let kib = self.kib(bytes.len() as u64);
            let share = self.share(domain).try_acquire_many_owned(kib).ok()?;
            let room = Arc::clone(&self.room).try_acquire_many_owned(kib).ok()?;
            // Somebody else may be about to read them.
            message.set(Body { bytes, _room: [share, room] }).ok()?;
        }
        Some(Bytes::from_owner(Lent(message)))
    }

    /// Waits for room, and then has the bytes `read`, unless another session has done so. None when `read`
    /// finds none. Who waits must hold no others, or go on with them meanwhile.
    pub(crate) async fn in_turn(
        &self,
        locator: Locator,
        domain: &str,
        size_bytes: u64,
        read: impl AsyncFnOnce() -> Option<Bytes>,
    ) -> Option<Bytes> {
        let message = self.messages.of(locator, OnceCell::new);
        let fill = async || {
            let kib = self.kib(size_bytes);
            let share = self.share(domain).acquire_many_owned(kib).await.map_err(drop)?;
            let room = Arc::clone(&self.room).acquire_many_owned(kib).await.map_err(drop)?;
            Ok::<_, ()>(Body { bytes: read().await.ok_or(())?, _room: [share, room] })
        };
        message.get_or_try_init(fill).await.ok()?;
        Some(Bytes::from_owner(Lent(message)))
    }

    /// A message that is longer than a share takes the whole of it, and is sent all the same.
    fn kib(&self, size_bytes: u64) -> u32 {
        u32::try_from(size_bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).min(self.share_kib)
    }

    fn share(&self, domain: &str) -> Arc<Semaphore> {
        self.shares.of(domain.to_owned(), || Semaphore::new(self.share_kib as usize))
    }
}

/// A message that has its bytes.
struct Lent(Arc<OnceCell<Body>>);

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.0.get().expect("it is lent when it has been filled").bytes
    }
}

/// Values by their keys, for as long as somebody has them.
struct InUse<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl<K, V> Default for InUse<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V> InUse<K, V> {
    fn of(&self, key: K, make: impl FnOnce() -> V) -> Arc<V> {
        let mut all = self.0.lock();
        if let Some(value) = all.get(&key).and_then(Weak::upgrade) {
            return value;
        }
        // Instead of growing.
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
