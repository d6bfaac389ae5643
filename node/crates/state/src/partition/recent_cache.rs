//! Messages that were stored a moment ago, kept in memory for their first attempt.
//!
//! Most mail is sent as soon as it is stored, and is then not read from the database at all. What
//! is here is what the database has: a message leaves as soon as one of its recipients changes.
//! There is room for what is about to be sent and no more, so that a backlog takes no memory.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, Locator};
use convoy_proto::storage as proto;
use parking_lot::Mutex;

use crate::codec::{self, Unreadable};
use crate::model::{Stored, Waiting};

/// Bytes of messages that are kept, as [`Message::size`] counts them.
const BYTES_MAX: usize = 32 << 20;
/// A message that nobody has taken for so long waits for something, and is read when it is over.
const AGE_MAX: Duration = Duration::from_secs(10);

/// A message as it was stored: all of its recipients wait for their first attempt.
#[derive(Debug)]
pub(crate) struct Message {
    /// As it is in the store.
    pub(crate) envelope: Bytes,
    /// The due time of all recipients.
    pub(crate) due: Timestamp,
    pub(crate) body: Bytes,
}

impl Message {
    /// Memory that it takes, roughly.
    fn size(&self) -> usize {
        const OVERHEAD: usize = 512;
        OVERHEAD + self.envelope.len() + self.body.len()
    }

    /// The message as delivery reads it from the store.
    fn read(self, locator: Locator) -> Result<(Stored, Bytes), Unreadable> {
        let envelope = codec::read_envelope(&self.envelope)?;
        let waiting = |(recipient, _)| Waiting {
            recipient,
            due: self.due,
            attempts: 0,
            first_attempt_at: None,
            last: None,
            held: false,
            unknown: None,
        };
        let waiting = (0..).zip(&envelope.recipients).map(waiting).collect();
        Ok((Stored { locator, envelope, waiting }, self.body))
    }
}

/// What an entry did to a message.
#[derive(Debug)]
pub(crate) enum News {
    /// It was stored.
    Stored(Locator, Message),
    /// One of its recipients changed.
    Changed(Locator),
}

/// The messages of all partitions that this node leads.
#[derive(Debug, Default)]
pub struct Fresh {
    kept: Mutex<Kept>,
    /// Long bodies whose pieces are stored, and whose messages are about to be.
    lent: Mutex<HashMap<Piece, Bytes>>,
}

/// The first piece of a long body: its group, its entry, and its number there.
type Piece = (GroupId, u64, u32);

/// A long body that is lent. It is given back when this is dropped.
#[derive(Debug)]
pub struct Lent<'a> {
    fresh: &'a Fresh,
    first: Piece,
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        self.fresh.lent.lock().remove(&self.first);
    }
}

#[derive(Debug, Default)]
struct Kept {
    messages: HashMap<Locator, Message>,
    /// In the order in which they came, with some that have left since.
    order: VecDeque<(Instant, Locator)>,
    bytes: usize,
}

impl Fresh {
    /// Lends a body whose pieces are stored, so that it need not be put together again from the store.
    pub fn lend(&self, group: GroupId, first: &proto::BodyRef, body: Bytes) -> Lent<'_> {
        let first = (group, first.index, first.part);
        self.lent.lock().insert(first, body);
        Lent { fresh: self, first }
    }

    /// The body that begins with this piece, if it is lent.
    pub(crate) fn lent(&self, group: GroupId, first: &proto::BodyRef) -> Option<Bytes> {
        self.lent.lock().get(&(group, first.index, first.part)).cloned()
    }

    /// Takes what entries did, in their order. Of a group that is `led` elsewhere nothing is kept.
    pub(crate) fn record(&self, led: bool, news: impl Iterator<Item = News>) {
        let now = monotonic();
        let mut kept = self.kept.lock();
        for one in news {
            match one {
                News::Stored(locator, message) if led => kept.insert(now, locator, message),
                News::Stored(..) => {}
                News::Changed(locator) => _ = kept.remove(locator),
            }
        }
    }

    /// The message, if it is here and nothing has changed since it was stored. It is read from the
    /// store from then on.
    pub fn take(&self, locator: Locator) -> Option<Result<(Stored, Bytes), Unreadable>> {
        let message = self.kept.lock().remove(locator)?;
        Some(message.read(locator))
    }

    /// The state of a group was replaced.
    pub(crate) fn forget(&self, group: GroupId) {
        let mut kept = self.kept.lock();
        let gone: Vec<_> = kept.messages.keys().filter(|at| at.group == group).copied().collect();
        for locator in gone {
            kept.remove(locator);
        }
    }
}

impl Kept {
    /// Keeps a message if there is room. Those that came first are sent first, so they stay.
    fn insert(&mut self, now: Instant, locator: Locator, message: Message) {
        while let Some((came, first)) = self.order.front().copied() {
            if self.messages.contains_key(&first) && now < came + AGE_MAX {
                break;
            }
            self.order.pop_front();
            self.remove(first);
        }
        let size = message.size();
        if self.bytes + size > BYTES_MAX {
            return;
        }
        self.bytes += size;
        self.order.push_back((now, locator));
        self.messages.insert(locator, message);
    }

    fn remove(&mut self, locator: Locator) -> Option<Message> {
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

    fn stored(index: u64, bytes: usize) -> News {
        let envelope = testing::envelope(index.into(), &["a@x.example", "b@y.example"]);
        let envelope = codec::envelope(&envelope).encode_to_vec().into();
        let body = Bytes::from(vec![b'x'; bytes]);
        News::Stored(at(index), Message { envelope, due: Timestamp(7), body })
    }

    #[test]
    fn a_message_is_given_once_as_the_store_would_give_it() {
        let fresh = Fresh::default();
        fresh.record(true, [stored(1, 3)].into_iter());
        let (message, body) = fresh.take(at(1)).unwrap().unwrap();
        assert_eq!(message.envelope, testing::envelope(1, &["a@x.example", "b@y.example"]));
        let waiting: Vec<_> = message.waiting.iter().map(|w| (w.recipient, w.due.0)).collect();
        assert_eq!((waiting, &body[..]), (vec![(0, 7), (1, 7)], &b"xxx"[..]));
        assert!(fresh.take(at(1)).is_none());
        assert_eq!(fresh.kept.lock().bytes, 0);
    }

    #[test]
    fn what_has_changed_or_is_led_elsewhere_is_not_given() {
        let fresh = Fresh::default();
        fresh.record(true, [stored(1, 3), stored(2, 3), News::Changed(at(1))].into_iter());
        fresh.record(false, [stored(3, 3)].into_iter());
        assert!(fresh.take(at(1)).is_none() && fresh.take(at(3)).is_none());
        fresh.forget(GROUP);
        assert!(fresh.take(at(2)).is_none());
    }

    #[test]
    fn with_a_backlog_the_first_ones_stay_and_memory_does_not_grow() {
        let fresh = Fresh::default();
        fresh.record(true, (1..100).map(|index| stored(index, 1 << 20)));
        assert!(fresh.kept.lock().bytes <= BYTES_MAX);
        assert!(fresh.take(at(1)).is_some() && fresh.take(at(99)).is_none());
        fresh.record(true, [stored(100, 1 << 20)].into_iter());
        assert!(fresh.take(at(100)).is_some(), "there is room for the next one");
    }
}
