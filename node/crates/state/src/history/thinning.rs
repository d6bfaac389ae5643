//! Measures the tenants' events in a closed segment, and removes those of some tenants.
//!
//! The other events keep their positions. Only the tenant of an event is decoded, except when the
//! index is built again, which happens each time that half of the indexed events are gone.

use std::collections::BTreeMap;

use bytes::Bytes;
use convoy_proto::accounting::{
    EncodedChunk, EventOwner, HistoryChunk, HistorySegment, TenantBytes,
};
use prost::Message as _;

use super::keys::{Kind, SEGMENT_CHUNKS, TABLE};
use super::term::{self, Posting};
use crate::machine::{Changes, MachineError, Row, View};
use crate::undecodable::decode_or_log;

fn chunks(view: &dyn View, segment: u64) -> Result<Vec<Row>, MachineError> {
    let [from, to] = [segment, segment + 1].map(|segment| Kind::Chunk.key(segment, 0));
    view.scan(TABLE, &from, &to, SEGMENT_CHUNKS.into())
}

fn events(row: Vec<u8>) -> Vec<Bytes> {
    decode_or_log::<EncodedChunk>(Bytes::from(row)).unwrap_or_default().events
}

fn tenant(event: &Bytes) -> Bytes {
    decode_or_log::<EventOwner>(event.clone()).unwrap_or_default().tenant
}

/// The size of each tenant's events in a segment.
pub(super) fn measure(view: &dyn View, segment: u64) -> Result<Vec<TenantBytes>, MachineError> {
    let mut sizes = BTreeMap::<Bytes, u64>::new();
    for event in chunks(view, segment)?.into_iter().flat_map(|row| events(row.value)) {
        *sizes.entry(tenant(&event)).or_default() += event.len() as u64;
    }
    let part = |(name, bytes): (Bytes, u64)| TenantBytes {
        tenant: String::from_utf8_lossy(&name).into_owned(),
        bytes,
    };
    Ok(sizes.into_iter().map(part).collect())
}

pub(super) fn total(parts: &[TenantBytes]) -> u64 {
    parts.iter().map(|part| part.bytes).sum()
}

/// Removes the events of the tenants that are no longer in `segment.tenants`, and updates the
/// segment's sizes.
pub(super) fn thin(
    (number, segment): (u64, &mut HistorySegment),
    hash_key: u64,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let left = total(&segment.tenants);
    if left == 0 {
        delete(Kind::Chunk, number, changes);
        delete(Kind::Bucket, number, changes);
        (segment.chunks, segment.terms, segment.bytes) = (0, 0, 0);
        return Ok(());
    }
    let mut postings = (left <= segment.indexed_bytes / 2).then(Vec::<Posting>::new);
    let mut chunk_bytes = 0;
    for Row { key, value } in chunks(changes, number)? {
        let (old_bytes, kept) = (value.len(), keep(value, &segment.tenants));
        if kept.is_empty() {
            changes.delete(TABLE, &key);
        } else if kept.len() < old_bytes {
            changes.put(TABLE, &key, &kept);
        }
        chunk_bytes += kept.len() as u64;
        if let Some(postings) = &mut postings {
            let chunk = key.last_chunk().copied().map_or(0, u16::from_be_bytes);
            let events = decode_or_log::<HistoryChunk>(kept.as_slice()).unwrap_or_default().events;
            postings.extend(term::postings(chunk, &term::hashes(hash_key, &events)));
        }
    }
    if let Some(mut postings) = postings {
        (segment.terms, segment.indexed_bytes) = (postings.len() as u64, left);
        postings.sort_by_key(|posting| posting[0]);
        delete(Kind::Bucket, number, changes);
        for bucket in postings.chunk_by(|a, b| a[0] == b[0]) {
            let key = Kind::Bucket.key(number, bucket[0][0].into());
            changes.put(TABLE, &key, bucket.as_flattened());
        }
    }
    segment.bytes = chunk_bytes + segment.terms * size_of::<Posting>() as u64;
    Ok(())
}

/// A chunk with only the events of `tenants`.
fn keep(row: Vec<u8>, tenants: &[TenantBytes]) -> Vec<u8> {
    let mut events = events(row);
    for event in &mut events {
        let name = tenant(event);
        if tenants.binary_search_by(|part| part.tenant.as_bytes().cmp(&name[..])).is_err() {
            event.clear();
        }
    }
    events.truncate(events.iter().rposition(|event| !event.is_empty()).map_or(0, |last| last + 1));
    EncodedChunk { events }.encode_to_vec()
}

fn delete(kind: Kind, segment: u64, changes: &mut dyn Changes) {
    changes.delete_range(TABLE, &kind.key(segment, 0), &kind.key(segment + 1, 0));
}
