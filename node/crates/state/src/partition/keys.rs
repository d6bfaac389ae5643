//! The key layout of a partition's rows. Integers are big-endian, so that keys sort numerically.
//!
//! | table | key | value |
//! |---|---|---|
//! | Message | index, slot, 0 | `MessageRow` |
//! | Message | index, slot, 1 | number of open recipients; absent for a single-recipient message |
//! | Recipient | index, slot, recipient | `RecipientRow` |
//! | Due | queue, time, index, slot, recipient | empty; absent while the recipient is held |
//! | Outbox | index, n | `Record` |
//! | Token | `i`, message id | `TokenRow`: a deduplication key |
//! | Token | `t`, time, message id | empty: deduplication keys by age |
//! | Token | `m`, message id | `TokenRow` of an open message whose deduplication key has expired |
//! | Token | `k`, hash | `KeyRow`: an idempotency key, also listed under `t` (format 2) |
//! | State | `c` | `Counters` |
//! | State | `a` | position of the outbox's last acknowledgement |
//! | State | `u`, index, part | `ChunkRow`: a body chunk that no message has claimed |
//! | State | `h`, index, part | empty: a chunk that a base or an open message of a later entry needs |
//! | State | `b`, index, part | `BaseRow` of the base that begins with this chunk (format 2) |
//! | State | `l`, index, part | empty: the lease of that base has not ended (format 2) |
//! | State | `f`, index, slot, recipient | `Tombstone` of a finished recipient (format 2) |
//! | State | `g`, number | the key of the tombstone in this slot of the ring buffer (format 2) |
//! | State | `n`, tenant | `TenantRow`, defined in `tenants` (format 2) |

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, QueueName};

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

fn queue_prefix(queue: &QueueName) -> Vec<u8> {
    // Use length prefixes instead of separators, so that one queue's prefix can never be a prefix
    // of another's.
    let mut key = Vec::with_capacity(queue.domain.len() + queue.vmta.len() + 32);
    for part in [&queue.domain, &queue.vmta] {
        let length = u32::try_from(part.len()).unwrap_or(u32::MAX);
        key.extend_from_slice(&length.to_be_bytes());
        key.extend_from_slice(part.as_bytes());
    }
    key
}

/// The key of a recipient in the due index.
pub fn due(queue: &QueueName, due: &Due) -> Vec<u8> {
    let mut key = due_from(queue, due.at);
    key.extend_from_slice(&place(due.locator.index, due.locator.slot));
    key.extend_from_slice(&due.recipient.to_be_bytes());
    key
}

/// The first key of recipients of a queue that are due at `at` or later.
pub fn due_from(queue: &QueueName, at: Timestamp) -> Vec<u8> {
    let mut key = queue_prefix(queue);
    key.extend_from_slice(&at.0.to_be_bytes());
    key
}

/// The first due index key to read for a queue, optionally starting at a given message.
pub fn due_start(queue: &QueueName, from: DueCursor) -> Vec<u8> {
    let mut key = due_from(queue, from.at);
    if let Some(first) = from.message {
        key.extend_from_slice(&place(first.index, first.slot));
    }
    key
}

/// The first key after all recipients of a queue.
pub fn due_end(queue: &QueueName) -> Vec<u8> {
    let mut key = due_from(queue, Timestamp(u64::MAX));
    key.extend_from_slice(&[u8::MAX; POSITION_BYTES + 2]);
    key.push(0);
    key
}

/// Decodes a key of the due index.
pub fn read_due(group: GroupId, key: &[u8]) -> Option<Due> {
    let tail = key.len().checked_sub(8 + POSITION_BYTES + 2)?;
    let at = u64::from_be_bytes(key.get(tail..tail + 8)?.try_into().ok()?);
    let (locator, recipient) = read_recipient(group, key.get(tail + 8..)?)?;
    Some(Due { at: Timestamp(at), locator, recipient })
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
        let row = Due { at: Timestamp(77), locator: at, recipient: 3 };
        assert_eq!(read_due(GROUP, &due(&queue, &row)), Some(row));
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
                assert!(!queue_prefix(a).starts_with(&queue_prefix(b)), "{a} {b}");
                assert!(!queue_prefix(b).starts_with(&queue_prefix(a)), "{a} {b}");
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
        let last =
            Due { at: Timestamp(u64::MAX), locator: at(u64::MAX, u16::MAX), recipient: u16::MAX };
        assert!(due(&queue, &last) < due_end(&queue));
        let row = |slot, recipient| Due { at: Timestamp(7), locator: at(1, slot), recipient };
        let from = due_start(&queue, DueCursor::from(&row(2, 9)));
        assert!(due(&queue, &row(1, u16::MAX)) < from && from < due(&queue, &row(2, 0)));
    }
}
