//! A shared, memory-bounded cache for the bodies of large messages in flight.
//!
//! A session holds its message until the result is committed, which takes minutes with some
//! servers, and there may be thousands of sessions. Sessions that send the same message therefore
//! share one buffer, and all large messages together use at most `max-bytes-in-delivery`. Tenants
//! share the memory fairly, and it is released when the last clone of the [`Bytes`] is dropped.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::monotonic;
use convoy_base::fair_share::{self, Party, Policy, Pool};
use convoy_base::id::Locator;
use convoy_base::serial::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::limits::{Permit, STALL};

/// Messages up to this size bypass the memory budget. The memory that they use is still bounded,
/// because the number of connections is limited.
pub(crate) const SMALL_BODY_BYTES: u64 = 128 << 10;
/// How often a session checks whether the revoked body of its message has left the cache.
const REVOKED_POLL: Duration = Duration::from_millis(100);

/// The session that asks for a body.
pub(crate) struct BodyUser<'a> {
    pub(crate) domain: &'a str,
    /// The message's tenant.
    pub(crate) party: Party,
    /// The connection that gives way if another tenant needs the memory.
    pub(crate) connection: Weak<Permit>,
}

/// The large message bodies held by all sessions.
pub(crate) struct BodyCache {
    /// The total memory budget, with one permit per KiB.
    budget: Pool,
    /// The budget of one domain: half of the total, so that one slow receiver cannot starve the
    /// others.
    share_kib: u32,
    shares: WeakMap<String, Semaphore>,
    messages: WeakMap<Locator, OnceCell<Body>>,
}

struct Body {
    bytes: Bytes,
    /// Permits from the domain's budget and from the total budget.
    _share: OwnedSemaphorePermit,
    room: fair_share::Permit,
    /// The connections that use the body. Each entry lives as long as its [`BodyRef`].
    users: Mutex<Vec<Weak<Weak<Permit>>>>,
}

impl Body {
    fn new(bytes: Bytes, share: OwnedSemaphorePermit, room: fair_share::Permit) -> Self {
        Self { bytes, _share: share, room, users: Mutex::default() }
    }
}

impl BodyCache {
    pub(crate) fn new(max_bytes: u64) -> Self {
        let kib = u32::try_from(max_bytes >> 10).unwrap_or(u32::MAX).max(2);
        Self {
            budget: Pool::new(kib.into(), Policy::Revocation),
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
        user: BodyUser<'_>,
        supplied: Option<Bytes>,
    ) -> Option<Bytes> {
        let message = self.unless_revoked(locator)?;
        if !message.initialized() {
            let bytes = supplied?;
            let kib = self.kib(bytes.len() as u64);
            let share = self.share(user.domain).try_acquire_many_owned(kib).ok()?;
            let room = self.budget.try_acquire(&user.party, kib.into())?;
            // This fails if another session has already started to load the body.
            message.set(Body::new(bytes, share, room)).ok()?;
        }
        BodyRef::share(message, user.connection)
    }

    /// Waits for memory and then loads the body with `read`, unless another session has loaded it.
    /// Returns `None` if `read` does. To avoid deadlock, a waiting caller must hold no other
    /// bodies, or must keep making progress on them.
    pub(crate) async fn get_or_load(
        &self,
        locator: Locator,
        user: BodyUser<'_>,
        size_bytes: u64,
        read: impl AsyncFnOnce() -> Option<Bytes>,
    ) -> Option<Bytes> {
        let message = loop {
            if let Some(message) = self.unless_revoked(locator) {
                break message;
            }
            sleep(REVOKED_POLL).await;
        };
        let fill = async || {
            let (share, room) = self.reserve(&user, self.kib(size_bytes)).await.ok_or(())?;
            Ok::<_, ()>(Body::new(read().await.ok_or(())?, share, room))
        };
        message.get_or_try_init(fill).await.ok()?;
        BodyRef::share(message, user.connection)
    }

    /// The entry of a message. A revoked body gets no new users, which could keep it forever.
    fn unless_revoked(&self, locator: Locator) -> Option<Arc<OnceCell<Body>>> {
        let message = self.messages.get_or_insert(locator, OnceCell::new);
        message.get().is_none_or(|body| !body.room.is_revoked()).then_some(message)
    }

    /// Waits for both budgets. It holds neither while it waits for the other, since a tenant that
    /// is over its share would then block the domain for other tenants.
    async fn reserve(
        &self,
        user: &BodyUser<'_>,
        kib: u32,
    ) -> Option<(OwnedSemaphorePermit, fair_share::Permit)> {
        loop {
            let share = self.share(user.domain).acquire_many_owned(kib).await.ok()?;
            if let Some(room) = self.budget.try_acquire(&user.party, kib.into()) {
                return Some((share, room));
            }
            drop(share);
            let room = self.wait_for_room(&user.party, kib).await;
            if let Ok(share) = self.share(user.domain).try_acquire_many_owned(kib) {
                return Some((share, room));
            }
        }
    }

    /// Waits for the total budget. If revoked bodies are not sent soon, their connections give way.
    async fn wait_for_room(&self, party: &Party, kib: u32) -> fair_share::Permit {
        let (request, since) = (self.budget.request(party, kib.into()), monotonic());
        while timeout(STALL, request.ready()).await.is_err() {
            if request.is_promised() {
                self.interrupt_revoked(monotonic().saturating_duration_since(since));
            }
        }
        request.granted().await
    }

    fn interrupt_revoked(&self, waited: Duration) {
        let messages: Vec<_> = self.messages.0.lock().values().filter_map(Weak::upgrade).collect();
        for body in messages.iter().filter_map(|it| it.get()).filter(|it| it.room.is_revoked()) {
            let users = body.users.lock().clone();
            for connection in users.iter().filter_map(|user| user.upgrade()?.upgrade()) {
                connection.give_way(waited);
            }
        }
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
struct BodyRef {
    message: Arc<OnceCell<Body>>,
    _user: Arc<Weak<Permit>>,
}

impl BodyRef {
    /// Hands a loaded body to a connection.
    fn share(message: Arc<OnceCell<Body>>, connection: Weak<Permit>) -> Option<Bytes> {
        let user = Arc::new(connection);
        let mut users = message.get()?.users.lock();
        users.retain(|user| user.strong_count() > 0);
        users.push(Arc::downgrade(&user));
        drop(users);
        Some(Bytes::from_owner(Self { message, _user: user }))
    }
}

impl AsRef<[u8]> for BodyRef {
    fn as_ref(&self) -> &[u8] {
        &self.message.get().expect("a body is only handed out after it has been loaded").bytes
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
