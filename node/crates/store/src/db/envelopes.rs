//! A cache of the envelopes of messages with many recipients, indexed by recipient.
//!
//! A message row holds all recipients, and can be megabytes long. Without the cache, every queue of
//! the message would read the whole row to find its own few recipients. Only an erasure
//! changes a message row, and it leaves the open recipients alone. The reader checks that the
//! message still exists, and reads the row again if the body has moved.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::Locator;
use convoy_base::resources::scaled;
use convoy_base::serial::Mutex;
use convoy_proto::storage as proto;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use prost::{DecodeError, Message as _};

/// The full capacity of the cache in bytes, enough for about 800,000 recipients.
const BYTES_MAX: usize = 64 << 20;
/// The field number of `recipients` in `proto::Envelope`.
const RECIPIENTS_FIELD: u32 = 4;

/// A message row whose recipients are located but not decoded.
#[derive(Debug)]
pub(crate) struct IndexedRow {
    /// The row, encoded with an envelope that has no recipients.
    pub(crate) short_row: Vec<u8>,
    /// The encoded envelope without its recipients.
    head: Bytes,
    /// The complete encoded envelope.
    envelope: Bytes,
    /// Where each recipient's field is in `envelope`.
    recipients: Vec<Range<usize>>,
}

impl IndexedRow {
    pub(crate) fn parse(row: Vec<u8>) -> Result<Self, DecodeError> {
        let mut row = proto::MessageRow::decode(Bytes::from(row))?;
        let envelope = std::mem::take(&mut row.envelope);
        let (mut head, mut recipients) = (Vec::new(), Vec::new());
        let mut rest = &envelope[..];
        while !rest.is_empty() {
            let start = envelope.len() - rest.len();
            let (number, wire_type) = decode_key(&mut rest)?;
            skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
            let field = start..envelope.len() - rest.len();
            match number {
                RECIPIENTS_FIELD => recipients.push(field),
                _ => head.extend_from_slice(&envelope[field]),
            }
        }
        recipients.shrink_to_fit();
        row.envelope = head.into();
        Ok(Self { short_row: row.encode_to_vec(), head: row.envelope, envelope, recipients })
    }

    /// The number of recipients.
    pub(crate) const fn count(&self) -> usize {
        self.recipients.len()
    }

    /// The encoded envelope with only the given recipients, which must exist.
    pub(crate) fn envelope_with(&self, numbers: &[u16]) -> Vec<u8> {
        let mut envelope = self.head.to_vec();
        for number in numbers {
            let field = self.recipients[usize::from(*number)].clone();
            envelope.extend_from_slice(&self.envelope[field]);
        }
        envelope
    }

    const fn size_bytes(&self) -> usize {
        let index = self.recipients.len() * size_of::<Range<usize>>();
        self.short_row.len() + self.head.len() + self.envelope.len() + index
    }
}

/// The indexed rows that were used recently.
#[derive(Debug, Default)]
pub(crate) struct EnvelopeCache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    rows: HashMap<Locator, Entry>,
    /// The keys of `rows`, from which one can be drawn at random.
    keys: Vec<Locator>,
    bytes: usize,
    #[cfg(test)]
    misses: usize,
}

#[derive(Debug)]
struct Entry {
    row: Arc<IndexedRow>,
    /// Whether the row was used since the last sweep.
    is_used: bool,
}

impl EnvelopeCache {
    pub(crate) fn get(&self, at: Locator) -> Option<Arc<IndexedRow>> {
        let mut entries = self.0.lock();
        let entry = entries.rows.get_mut(&at)?;
        entry.is_used = true;
        Some(Arc::clone(&entry.row))
    }

    /// Adds a row, evicting others at random. Queues go through the same messages in the same
    /// order, so the least recently used row is the one that is needed next.
    pub(crate) fn insert(&self, at: Locator, row: Arc<IndexedRow>) {
        let entries = &mut *self.0.lock();
        #[cfg(test)]
        {
            entries.misses += 1;
        }
        if entries.rows.contains_key(&at) {
            return;
        }
        entries.bytes += row.size_bytes();
        while entries.bytes > scaled(BYTES_MAX) && !entries.keys.is_empty() {
            let evicted = entries.keys.swap_remove(rand::random_range(0..entries.keys.len()));
            entries.bytes -= entries.rows.remove(&evicted).map_or(0, |old| old.row.size_bytes());
        }
        entries.keys.push(at);
        entries.rows.insert(at, Entry { row, is_used: true });
    }

    /// Drops the rows that were not used since the previous call.
    pub(crate) fn sweep(&self) {
        let entries = &mut *self.0.lock();
        entries.rows.retain(|_, entry| std::mem::take(&mut entry.is_used));
        entries.keys = entries.rows.keys().copied().collect();
        entries.bytes = entries.rows.values().map(|entry| entry.row.size_bytes()).sum();
    }

    /// How often a row had to be read from the database.
    #[cfg(test)]
    pub(crate) fn misses(&self) -> usize {
        self.0.lock().misses
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::GroupId;

    use super::*;

    fn at(index: u64) -> Locator {
        Locator { group: GroupId::partition(0), index, slot: 0 }
    }

    /// A row of about a megabyte.
    fn row() -> Arc<IndexedRow> {
        let recipient = proto::Recipient { address: "a".repeat(1 << 20), ..Default::default() };
        let envelope = proto::Envelope { recipients: vec![recipient], ..Default::default() };
        let envelope = envelope.encode_to_vec().into();
        let row = proto::MessageRow { envelope, ..Default::default() };
        Arc::new(IndexedRow::parse(row.encode_to_vec()).unwrap())
    }

    #[test]
    fn memory_is_bounded_and_unused_rows_are_dropped() {
        let (cache, row) = (EnvelopeCache::default(), row());
        for index in 0..200 {
            cache.insert(at(index), Arc::clone(&row));
            cache.insert(at(index), Arc::clone(&row));
        }
        assert_eq!(cache.0.lock().rows.len(), BYTES_MAX / row.size_bytes());
        cache.sweep();
        assert!(cache.get(at(199)).is_some());
        cache.sweep();
        assert_eq!(cache.0.lock().keys, [at(199)]);
        cache.sweep();
        assert_eq!(cache.0.lock().bytes, 0);
    }

    #[test]
    fn a_truncated_envelope_is_an_error() {
        let envelope = row().envelope.slice(..100);
        let truncated = proto::MessageRow { envelope, ..Default::default() };
        assert!(IndexedRow::parse(truncated.encode_to_vec()).is_err());
    }
}
