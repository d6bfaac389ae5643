//! A cache of newly stored messages, kept in memory for their first delivery attempt.
//!
//! Most mail is sent as soon as it is stored, and then never has to be read from the database. The
//! cache always agrees with the database, because a message is evicted as soon as one of its
//! recipients changes. It is sized only for mail that is about to be sent, so a backlog uses no
//! additional memory.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, Locator};
use convoy_base::resources::scaled;
use convoy_base::serial::Mutex;
use convoy_message::{Recipient, priority};
use convoy_proto::storage as proto;

use crate::codec::{self, Unreadable};
use crate::model::{OpenRecipient, Stored};

/// The full capacity of the cache in bytes, as estimated by `CachedMessage::size`.
const BYTES_MAX: usize = 32 << 20;
/// A message that is still cached after this long is not being sent promptly. It is evicted, and
/// read from the store when it is attempted.
const AGE_MAX: Duration = Duration::from_secs(10);

/// A cached message, none of whose recipients has been attempted yet.
#[derive(Debug)]
pub(crate) struct CachedMessage {
    /// The encoded envelope, as in the store.
    pub(crate) envelope: Bytes,
    /// The due time of all recipients.
    pub(crate) due: Timestamp,
    pub(crate) body: CachedBody,
}

/// The body of a cached message, as it is stored.
#[derive(Debug)]
pub struct CachedBody {
    /// The body, or its recipe if `shared` is set.
    pub bytes: Bytes,
    /// The base and checksum of a shared body.
    pub shared: Option<Box<proto::SharedBody>>,
}

impl CachedMessage {
    /// The approximate memory used by the message.
    fn size(&self) -> usize {
        const OVERHEAD: usize = 512;
        OVERHEAD + self.envelope.len() + self.body.bytes.len()
    }

    /// Decodes the message into the form in which delivery would load it from the store.
    fn read(self, locator: Locator) -> Result<(Stored, CachedBody), Unreadable> {
        let envelope = codec::read_envelope(&self.envelope)?;
        let waiting = |(recipient, named): (u16, &Recipient)| {
            let priority = priority::effective(named.priority, envelope.transactional);
            let held = envelope.hold_reason.is_some();
            OpenRecipient { held, ..OpenRecipient::new(recipient, self.due, priority) }
        };
        let waiting = (0..).zip(&envelope.recipients).map(waiting).collect();
        Ok((Stored { locator, envelope, waiting }, self.body))
    }
}

/// The effect of an applied entry on the cache.
#[derive(Debug)]
pub(crate) enum CacheUpdate {
    /// A message was stored.
    Stored(Locator, CachedMessage),
    /// A recipient of this message changed.
    Changed(Locator),
}

/// The message cache for all partitions that this node leads.
#[derive(Debug, Default)]
pub struct RecentCache {
    kept: Mutex<CacheEntries>,
    /// Large bodies that submitters have lent to the cache: their chunks are already stored, and
    /// their messages are about to be.
    lent: Mutex<HashMap<ChunkKey, Bytes>>,
}

/// Identifies the first chunk of a large body: group, log index and part number.
type ChunkKey = (GroupId, u64, u32);

/// A guard that keeps a large body available to the cache until it is dropped.
#[derive(Debug)]
pub struct LentBody<'a> {
    fresh: &'a RecentCache,
    first: ChunkKey,
}

impl Drop for LentBody<'_> {
    fn drop(&mut self) {
        self.fresh.lent.lock().remove(&self.first);
    }
}

#[derive(Debug, Default)]
struct CacheEntries {
    messages: HashMap<Locator, CachedMessage>,
    /// The messages in insertion order, including some that have since been removed.
    order: VecDeque<(Instant, Locator)>,
    bytes: usize,
}

impl RecentCache {
    /// Makes a large body, whose chunks are already stored, available to the cache until the
    /// returned guard is dropped. The cache then need not reassemble the body from the store.
    pub fn lend(&self, group: GroupId, first: &proto::BodyRef, body: Bytes) -> LentBody<'_> {
        let first = (group, first.index, first.part);
        self.lent.lock().insert(first, body);
        LentBody { fresh: self, first }
    }

    /// Returns the body that starts with this chunk, if it is currently lent to the cache.
    pub(crate) fn lent(&self, group: GroupId, first: &proto::BodyRef) -> Option<Bytes> {
        self.lent.lock().get(&(group, first.index, first.part)).cloned()
    }

    /// Applies cache updates in order. New messages are cached only if this node leads the group
    /// (`led`).
    pub(crate) fn record(&self, led: bool, news: impl Iterator<Item = CacheUpdate>) {
        let now = monotonic();
        let mut kept = self.kept.lock();
        for one in news {
            match one {
                CacheUpdate::Stored(locator, message) if led => kept.insert(now, locator, message),
                CacheUpdate::Stored(..) => {}
                CacheUpdate::Changed(locator) => _ = kept.remove(locator),
            }
        }
    }

    /// Removes and returns a message, if it is cached and unchanged since it was stored. Later
    /// reads go to the store.
    pub fn take(&self, locator: Locator) -> Option<Result<(Stored, CachedBody), Unreadable>> {
        let message = self.kept.lock().remove(locator)?;
        Some(message.read(locator))
    }

    /// Evicts all messages of a group whose state was replaced.
    pub(crate) fn forget(&self, group: GroupId) {
        let mut kept = self.kept.lock();
        let gone: Vec<_> = kept.messages.keys().filter(|at| at.group == group).copied().collect();
        for locator in gone {
            kept.remove(locator);
        }
    }
}

impl CacheEntries {
    /// Caches a message if there is room. Older messages are sent first, so they are not evicted in
    /// favour of new ones.
    fn insert(&mut self, now: Instant, locator: Locator, message: CachedMessage) {
        while let Some((came, first)) = self.order.front().copied() {
            if self.messages.contains_key(&first) && now < came + AGE_MAX {
                break;
            }
            self.order.pop_front();
            self.remove(first);
        }
        let size = message.size();
        if self.bytes + size > scaled(BYTES_MAX) {
            return;
        }
        self.bytes += size;
        self.order.push_back((now, locator));
        self.messages.insert(locator, message);
    }

    fn remove(&mut self, locator: Locator) -> Option<CachedMessage> {
        let message = self.messages.remove(&locator)?;
        self.bytes -= message.size();
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::testing;

    const GROUP: GroupId = GroupId::partition(0);

    fn at(index: u64) -> Locator {
        Locator { group: GROUP, index, slot: 0 }
    }

    fn stored(index: u64, bytes: usize) -> CacheUpdate {
        let envelope = testing::envelope(index.into(), &["a@x.example", "b@y.example"]);
        let envelope = codec::envelope(&envelope).encode_to_vec().into();
        let body = CachedBody { bytes: vec![b'x'; bytes].into(), shared: None };
        CacheUpdate::Stored(at(index), CachedMessage { envelope, due: Timestamp(7), body })
    }

    #[test]
    fn a_message_is_returned_once_in_its_stored_form() {
        let fresh = RecentCache::default();
        fresh.record(true, [stored(1, 3)].into_iter());
        let (message, body) = fresh.take(at(1)).unwrap().unwrap();
        assert_eq!(message.envelope, testing::envelope(1, &["a@x.example", "b@y.example"]));
        let waiting: Vec<_> = message.waiting.iter().map(|w| (w.recipient, w.due.0)).collect();
        assert_eq!((waiting, &body.bytes[..]), (vec![(0, 7), (1, 7)], &b"xxx"[..]));
        assert!(fresh.take(at(1)).is_none());
        assert_eq!(fresh.kept.lock().bytes, 0);
    }

    #[test]
    fn changed_messages_and_those_of_groups_led_elsewhere_are_not_cached() {
        let fresh = RecentCache::default();
        fresh.record(true, [stored(1, 3), stored(2, 3), CacheUpdate::Changed(at(1))].into_iter());
        fresh.record(false, [stored(3, 3)].into_iter());
        assert!(fresh.take(at(1)).is_none() && fresh.take(at(3)).is_none());
        fresh.forget(GROUP);
        assert!(fresh.take(at(2)).is_none());
    }

    #[test]
    fn under_a_backlog_the_oldest_messages_stay_and_memory_is_bounded() {
        let fresh = RecentCache::default();
        fresh.record(true, (1..100).map(|index| stored(index, 1 << 20)));
        assert!(fresh.kept.lock().bytes <= BYTES_MAX);
        assert!(fresh.take(at(1)).is_some() && fresh.take(at(99)).is_none());
        fresh.record(true, [stored(100, 1 << 20)].into_iter());
        assert!(fresh.take(at(100)).is_some(), "there is room for the next one");
    }
}
