//! The key layout of a partition's rows. Integers are big-endian, so that keys sort numerically.
//!
//! | table | key | value |
//! |---|---|---|
//! | Message | index, slot, 0 | `MessageRow` |
//! | Message | index, slot, 1 | number of open recipients; absent for a single-recipient message |
//! | Recipient | index, slot, recipient | `RecipientRow` |
//! | Due | queue, time, index, slot, recipient | empty: a recipient in the default lane |
//! | Due | 1, queue, time, index, slot, recipient, lane | empty: one in another lane (format 2) |
//! | Due | 2, queue, lane, time, index, slot, recipient | empty: the same, by lane (format 2) |
//! | Outbox | index, n | `Record` |
//! | Token | `i`, message id | `TokenRow`: a deduplication key |
//! | Token | `t`, time, message id | empty: deduplication keys by age |
//! | Token | `m`, message id | `TokenRow` of an open message whose deduplication key has expired |
//! | Token | `k`, hash | `KeyRow`: an idempotency key, also listed under `t` (format 2) |
//! | State | `c` | `Counters` |
//! | State | `erased` | empty: the mark of `crate::erasure` (format 4) |
//! | State | `a` | position of the outbox's last acknowledgement |
//! | State | `u`, index, part | `ChunkRow`: a body chunk that no message has claimed |
//! | State | `h`, index, part | empty: a chunk that a base or an open message of a later entry needs |
//! | State | `b`, index, part | `BaseRow` of the base that begins with this chunk (format 2) |
//! | State | `l`, index, part | empty: the lease of that base has not ended (format 2) |
//! | State | `f`, index, slot, recipient | `Tombstone` of a finished recipient (format 2) |
//! | State | `g`, number | the key of the tombstone in this slot of the ring buffer (format 2) |
//! | State | `n`, tenant | `TenantRow`, defined in `tenants` (format 2) |
//!
//! A held recipient has no row in Due.

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_proto::storage::RecipientRow;

use crate::lane::Lane;
use crate::machine::BodyPart;
use crate::model::{Due, DueCursor, OutboxPosition};

pub const COUNTERS: &[u8] = b"c";
pub const ACKNOWLEDGED: &[u8] = b"a";
pub const UNCLAIMED: u8 = b'u';
pub const HELD: u8 = b'h';
pub const BASE: u8 = b'b';
pub const LEASE: u8 = b'l';
const TOMBSTONE: u8 = b'f';
const TOMBSTONE_PLACE: u8 = b'g';
const TOKEN_BY_ID: u8 = b'i';
const TOKEN_BY_TIME: u8 = b't';
const OPEN_BY_ID: u8 = b'm';
const IDEMPOTENCY_KEY: u8 = b'k';
/// The first bytes of due index keys outside the default lane. A key of the default lane begins
/// with 0, the high byte of a length.
const DUE_BY_TIME: u8 = 1;
const DUE_BY_LANE: u8 = 2;

/// The size of a message's position (log index and slot) in a key.
const POSITION_BYTES: usize = 10;

fn place(index: u64, slot: u16) -> [u8; POSITION_BYTES] {
    let mut key = [0; POSITION_BYTES];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&slot.to_be_bytes());
    key
}

fn read_place(key: &[u8]) -> Option<(u64, u16)> {
    let index = key.get(..8)?.try_into().ok()?;
    let slot = key.get(8..POSITION_BYTES)?.try_into().ok()?;
    Some((u64::from_be_bytes(index), u16::from_be_bytes(slot)))
}

/// The key of a message.
pub fn message(at: Locator) -> Vec<u8> {
    [place(at.index, at.slot).as_slice(), &[0]].concat()
}

/// The key of the count of open recipients, for a message with several recipients.
pub fn open_count(at: Locator) -> Vec<u8> {
    [place(at.index, at.slot).as_slice(), &[1]].concat()
}

/// The first key of the messages stored by entry `index` or later.
pub fn messages_from(index: u64) -> Vec<u8> {
    index.to_be_bytes().to_vec()
}

/// The first key after all rows of a message.
pub fn message_after(at: Locator) -> Vec<u8> {
    [place(at.index, at.slot).as_slice(), &[2]].concat()
}

/// Decodes a key of the Message table; `None` if it is the key of a count.
pub fn read_message(group: GroupId, key: &[u8]) -> Option<Locator> {
    let (index, slot) = read_place(key)?;
    (key.get(POSITION_BYTES) == Some(&0)).then_some(Locator { group, index, slot })
}

/// The key of an open recipient.
pub fn recipient(at: Locator, number: u16) -> Vec<u8> {
    [place(at.index, at.slot).as_slice(), &number.to_be_bytes()].concat()
}

/// The key of a finished recipient's tombstone.
pub(crate) fn tombstone(at: Locator, number: u16) -> Vec<u8> {
    [&[TOMBSTONE], recipient(at, number).as_slice()].concat()
}

/// The key of a slot in the ring buffer of tombstones.
pub(crate) fn tombstone_place(number: u64) -> Vec<u8> {
    [[TOMBSTONE_PLACE].as_slice(), &number.to_be_bytes()].concat()
}

/// The half-open key range of a message's open recipients.
pub fn recipients(at: Locator) -> (Vec<u8>, Vec<u8>) {
    let mut end = recipient(at, u16::MAX);
    end.push(0);
    (recipient(at, 0), end)
}

/// Decodes a recipient key into the message and the recipient number.
pub fn read_recipient(group: GroupId, key: &[u8]) -> Option<(Locator, u16)> {
    let (index, slot) = read_place(key)?;
    let number = u16::from_be_bytes(key.get(POSITION_BYTES..POSITION_BYTES + 2)?.try_into().ok()?);
    Some((Locator { group, index, slot }, number))
}

fn queue_prefix(kind: Option<u8>, queue: &QueueName) -> Vec<u8> {
    // Use length prefixes instead of separators, so that one queue's prefix can never be a prefix
    // of another's.
    let room = if kind.is_some() { 64 } else { 32 };
    let mut key = Vec::with_capacity(queue.domain.len() + queue.vmta.len() + room);
    key.extend(kind);
    for part in [&queue.domain, &queue.vmta] {
        let length = u32::try_from(part.len()).unwrap_or(u32::MAX);
        key.extend_from_slice(&length.to_be_bytes());
        key.extend_from_slice(part.as_bytes());
    }
    key
}

/// What follows the queue's name at the start of `key`.
fn after_queue(key: &[u8]) -> Option<&[u8]> {
    (0..2).try_fold(key, |key, _| {
        let (length, rest) = key.split_first_chunk()?;
        rest.get(usize::try_from(u32::from_be_bytes(*length)).ok()?..)
    })
}

/// A part of the due index whose keys are in due order.
#[derive(Clone, Debug)]
pub struct DueRange(Vec<u8>);

impl DueRange {
    /// One lane of a queue.
    pub fn lane(queue: &QueueName, lane: &Lane) -> Self {
        let mut prefix = queue_prefix((!lane.is_default()).then_some(DUE_BY_LANE), queue);
        prefix.extend_from_slice(lane.stored());
        Self(prefix)
    }

    /// All lanes of a queue together, except for the default lane.
    pub fn other_lanes(queue: &QueueName) -> Self {
        Self(queue_prefix(Some(DUE_BY_TIME), queue))
    }

    /// The first key to read from a position.
    pub fn start(&self, from: DueCursor) -> Vec<u8> {
        let message = from.message.map(|first| place(first.index, first.slot));
        let message = message.as_ref().map_or(&[][..], |place| place);
        [&self.0, from.at.0.to_be_bytes().as_slice(), message].concat()
    }

    /// A key between the recipients that are due at `at` and those that are due later.
    pub fn after(&self, at: Timestamp) -> Vec<u8> {
        [&self.0, at.0.to_be_bytes().as_slice(), &[u8::MAX; POSITION_BYTES + 3]].concat()
    }

    fn key(self, due: &Due) -> Vec<u8> {
        let mut key = self.0;
        key.extend_from_slice(&due.at.0.to_be_bytes());
        key.extend_from_slice(&place(due.locator.index, due.locator.slot));
        key.extend_from_slice(&due.recipient.to_be_bytes());
        key
    }
}

/// The half-open key range of all lanes of a queue but the default lane, ordered by lane.
pub fn lanes(queue: &QueueName) -> (Vec<u8>, Vec<u8>) {
    let start = queue_prefix(Some(DUE_BY_LANE), queue);
    // A lane begins with its priority, which is at most 100.
    let end = [start.as_slice(), &[u8::MAX]].concat();
    (start, end)
}

/// The entry in the due index that a recipient with this row has unless it is held.
pub fn due_of(locator: Locator, recipient: u16, row: &RecipientRow) -> Due {
    Due { at: Timestamp(row.due), locator, recipient, lane: Lane::from_stored(row.lane.clone()) }
}

/// The key of a recipient in its lane.
pub fn due(queue: &QueueName, due: &Due) -> Vec<u8> {
    DueRange::lane(queue, &due.lane).key(due)
}

/// The second key of a recipient outside the default lane, in [`DueRange::other_lanes`].
pub fn due_by_time(queue: &QueueName, due: &Due) -> Option<Vec<u8>> {
    (!due.lane.is_default()).then(|| {
        let mut key = DueRange::other_lanes(queue).key(due);
        key.extend_from_slice(due.lane.stored());
        key
    })
}

/// All keys of a recipient in the due index.
pub fn due_keys(queue: &QueueName, entry: &Due) -> impl Iterator<Item = Vec<u8>> + use<> {
    std::iter::once(due(queue, entry)).chain(due_by_time(queue, entry))
}

/// Whether a key of the due index is the second key of its recipient.
pub fn is_due_by_time(key: &[u8]) -> bool {
    key.first() == Some(&DUE_BY_TIME)
}

/// Decodes a key of the due index.
pub fn read_due(group: GroupId, key: &[u8]) -> Option<Due> {
    let (lane, entry) = match key.split_first()? {
        (&DUE_BY_LANE, rest) => Lane::split_off(after_queue(rest)?)?,
        (&DUE_BY_TIME, rest) => {
            let (entry, lane) = after_queue(rest)?.split_at_checked(8 + POSITION_BYTES + 2)?;
            (Lane::split_off(lane)?.0, entry)
        }
        _ => (Lane::default(), after_queue(key)?),
    };
    let (at, rest) = entry.split_first_chunk()?;
    let (locator, recipient) = read_recipient(group, rest)?;
    Some(Due { at: Timestamp(u64::from_be_bytes(*at)), locator, recipient, lane })
}

/// The key of an outbox row.
pub fn outbox(at: OutboxPosition) -> Vec<u8> {
    [at.index.to_be_bytes().as_slice(), &at.n.to_be_bytes()].concat()
}

/// The first key after a row of the outbox.
pub fn outbox_after(at: OutboxPosition) -> Vec<u8> {
    let mut key = outbox(at);
    key.push(0);
    key
}

/// The first key after all rows of the outbox.
pub fn outbox_end() -> Vec<u8> {
    outbox_after(OutboxPosition { index: u64::MAX, n: u16::MAX })
}

/// Decodes an outbox key.
pub fn read_outbox(key: &[u8]) -> Option<OutboxPosition> {
    let (index, n) = read_place(key)?;
    Some(OutboxPosition { index, n })
}

/// The deduplication key for a message id.
pub fn token(id: &[u8]) -> Vec<u8> {
    [&[TOKEN_BY_ID], id].concat()
}

/// The key by which an open message is found after its deduplication key has expired.
pub fn open_id(id: &[u8]) -> Vec<u8> {
    [&[OPEN_BY_ID], id].concat()
}

/// The key of an idempotency key's row. The age index has it in place of a message id.
pub(crate) fn idempotency_key(hash: &[u8]) -> Vec<u8> {
    [&[IDEMPOTENCY_KEY], hash].concat()
}

/// Whether an item of the age index is an idempotency key, which is one byte longer than an id.
pub(crate) fn is_idempotency_key(item: &[u8]) -> bool {
    matches!(item, [IDEMPOTENCY_KEY, hash @ ..] if hash.len() == size_of::<u128>())
}

/// The age index key of a deduplication key. The age index orders deduplication keys by time, for
/// expiry.
pub(crate) fn token_at(at: u64, id: &[u8]) -> Vec<u8> {
    [[TOKEN_BY_TIME].as_slice(), &at.to_be_bytes(), id].concat()
}

/// The half-open range of age index keys older than `before`.
pub fn tokens_before(before: u64) -> (Vec<u8>, Vec<u8>) {
    (token_at(0, &[]), token_at(before, &[]))
}

/// Extracts the time from an age index key.
pub fn read_token_time(key: &[u8]) -> Option<Timestamp> {
    Some(Timestamp(u64::from_be_bytes(key.get(1..9)?.try_into().ok()?)))
}

/// Extracts the message id from an age index key.
pub(crate) fn read_token_at(key: &[u8]) -> Option<&[u8]> {
    key.get(9..)
}

/// The key of a row about a chunk; `kind` is [`UNCLAIMED`], [`HELD`], [`BASE`] or [`LEASE`].
pub fn chunk(kind: u8, part: BodyPart) -> Vec<u8> {
    [[kind].as_slice(), &part.index.to_be_bytes(), &part.part.to_be_bytes()].concat()
}

/// Decodes a chunk key.
pub(crate) fn read_chunk(key: &[u8]) -> Option<BodyPart> {
    let (index, part) = read_place(key.get(1..)?)?;
    Some(BodyPart { index, part })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(2);

    #[test]
    fn keys_round_trip() {
        let at = Locator { group: GROUP, index: 0x0102_0304_0506_0708, slot: 0xfffe };
        assert_eq!(read_message(GROUP, &message(at)), Some(at));
        assert_eq!(read_message(GROUP, &open_count(at)), None);
        assert_eq!(read_recipient(GROUP, &recipient(at, 9)), Some((at, 9)));
        let queue: QueueName = "x.example/v".parse().unwrap();
        for (lane, count) in [(Lane::default(), 1), (Lane::new(75, "acme", "j"), 2)] {
            let row = Due { at: Timestamp(77), locator: at, recipient: 3, lane };
            let read: Vec<_> = due_keys(&queue, &row).map(|key| read_due(GROUP, &key)).collect();
            assert_eq!(read, vec![Some(row); count]);
        }
        let position = OutboxPosition { index: 4, n: 5 };
        assert_eq!(read_outbox(&outbox(position)), Some(position));
        let part = BodyPart { index: 6, part: 7 };
        assert_eq!(read_chunk(&chunk(HELD, part)), Some(part));
        assert_eq!(read_token_at(&token_at(1, b"id")), Some(b"id".as_slice()));
    }

    #[test]
    fn no_queue_prefix_is_a_prefix_of_another() {
        let queue = |domain: &str, vmta: &str| QueueName {
            domain: domain.to_owned(),
            vmta: vmta.to_owned(),
        };
        let names = [queue("a", "bc"), queue("ab", "c"), queue("a", ""), queue("", "a")];
        for (i, a) in names.iter().enumerate() {
            for b in &names[i + 1..] {
                assert!(!queue_prefix(None, a).starts_with(&queue_prefix(None, b)), "{a} {b}");
                assert!(!queue_prefix(None, b).starts_with(&queue_prefix(None, a)), "{a} {b}");
            }
        }
    }

    #[test]
    fn key_ranges_contain_their_rows() {
        let at = |index, slot| Locator { group: GROUP, index, slot };
        let (from, to) = recipients(at(1, 2));
        assert!(from <= recipient(at(1, 2), 0) && recipient(at(1, 2), u16::MAX) < to);
        assert!(recipient(at(1, 1), u16::MAX) < from && to < recipient(at(1, 3), 0));
        assert!(message(at(1, 2)) < message_after(at(1, 2)));
        assert!(message_after(at(1, 2)) < message(at(1, 3)));
        let queue: QueueName = "x/v".parse().unwrap();
        for lane in [Lane::default(), Lane::new(100, "acme", "j")] {
            let entry = |at, locator, recipient| Due { at, locator, recipient, lane: lane.clone() };
            let (range, end) = (DueRange::lane(&queue, &lane), Timestamp(u64::MAX));
            let last = entry(end, at(u64::MAX, u16::MAX), u16::MAX);
            assert!(due(&queue, &last) < range.after(end));
            assert!(due_by_time(&queue, &last) < Some(DueRange::other_lanes(&queue).after(end)));
            let row = |slot, recipient| entry(Timestamp(7), at(1, slot), recipient);
            let from = range.start(DueCursor::from(&row(2, 9)));
            assert!(due(&queue, &row(1, u16::MAX)) < from && from < due(&queue, &row(2, 0)));
            assert!(range.after(Timestamp(6)) < due(&queue, &row(0, 0)));
        }
    }

    #[test]
    fn the_default_lane_has_the_key_of_format_1() {
        let locator = Locator { group: GROUP, index: 2, slot: 3 };
        let row = Due { at: Timestamp(1), locator, recipient: 4, lane: Lane::default() };
        let expected = b"\0\0\0\x01x\0\0\0\x01v\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\x03\0\x04";
        assert_eq!(due(&"x/v".parse().unwrap(), &row), expected);
    }
}
