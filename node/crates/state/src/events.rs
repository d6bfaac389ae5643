//! The event stream: accounting records in the accounting group's state, numbered without gaps.
//!
//! Every replica applies the same log, so an event has the same number on all of them, and a reader
//! can continue at another replica. The records of one log entry are stored in few rows (chunks).

pub(crate) mod erasure;
mod position;

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::accounting::{EventBounds, EventChunk};
use convoy_proto::admin::{AcctEvent, EventPage};
use prost::Message;

pub use self::position::{InvalidPosition, Position, Start};
use crate::machine::{Changes, MachineError, Row, Table, View};

const BOUNDS_KEY: &[u8] = b"events";
/// Like an outbox, the stream grows at its end and shrinks at its start.
const CHUNKS: Table = Table::Outbox;
const CHUNKS_END: [u8; 8] = u64::MAX.to_be_bytes();
/// The size at which a chunk ends, and that at which a page does.
const CHUNK_BYTES: usize = 64 << 10;
const PAGE_BYTES: usize = 1 << 20;
/// The most chunks that one log entry removes, beyond those that make room for its own records.
const MAX_REMOVED_CHUNKS: usize = 256;

/// How much the stream keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The total size of the records.
    pub max_bytes: u64,
    /// The age at which a record is removed.
    pub max_age: Option<Duration>,
}

impl Retention {
    /// When the oldest events must be removed.
    #[must_use]
    pub fn due(&self, bounds: &EventBounds) -> Option<Timestamp> {
        if bounds.bytes > self.max_bytes {
            return Some(Timestamp(0));
        }
        let age = self.max_age.filter(|_| bounds.removed < bounds.last)?;
        Some(Timestamp(bounds.oldest_ms) + age)
    }
}

/// Why events cannot be read from a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoEvents {
    /// This replica has no stream, or cannot be read.
    #[error("the event stream is not available yet")]
    NotStarted,
    /// Events after the position have been removed.
    #[error("events after this position are no longer stored; the stream begins after {0}")]
    Removed(Position),
    /// The position was issued by another cluster, or before the store was replaced.
    #[error("the position belongs to another event stream; this one begins after {0}")]
    Foreign(Position),
    /// This replica has not applied the event at the position.
    #[error("the position is beyond the end of the event stream, {0}")]
    Ahead(Position),
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, MachineError> {
    M::decode(bytes).map_err(|e| MachineError::Inconsistent(format!("the event stream: {e}")))
}

/// The extent of the stream; `None` if there has never been one.
///
/// # Errors
///
/// Fails if the state cannot be read, as do the other functions of this module.
pub fn bounds(view: &dyn View) -> Result<Option<EventBounds>, MachineError> {
    view.get(Table::State, BOUNDS_KEY)?.map(|row| decode(&row)).transpose()
}

/// The chunks from the one that has the event after `number`.
fn chunks_after(view: &dyn View, number: u64, limit: usize) -> Result<Vec<Row>, MachineError> {
    view.page(CHUNKS, &(number + 1).to_be_bytes(), &CHUNKS_END, limit, PAGE_BYTES)
}

/// Adds records to the stream, and removes those that `retention` no longer allows.
///
/// # Errors
///
/// See [`bounds`].
pub fn append(
    bounds: &mut EventBounds,
    records: impl Iterator<Item = String>,
    (now, retention): (Timestamp, Retention),
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let mut records = records.peekable();
    if bounds.removed == bounds.last {
        bounds.oldest_ms = now.0;
    }
    let (first_new, mut added_bytes) = (bounds.last + 1, 0);
    while records.peek().is_some() {
        let mut chunk = EventChunk { previous: bounds.last, added_ms: now.0, records: Vec::new() };
        let mut bytes = 0;
        while let Some(record) = records.next_if(|_| bytes < CHUNK_BYTES) {
            bytes += record.len();
            chunk.records.push(record);
        }
        bounds.last += chunk.records.len() as u64;
        added_bytes += bytes as u64;
        changes.put(CHUNKS, &bounds.last.to_be_bytes(), &chunk.encode_to_vec());
    }
    let keep_until = bounds.bytes;
    bounds.bytes += added_bytes;
    let mut removed_chunks = 0;
    // The new records stay, even if they alone exceed the size, so that readers can get them.
    while bounds.removed + 1 < first_new
        && retention.due(bounds).is_some_and(|due| due <= now)
        && (removed_chunks < MAX_REMOVED_CHUNKS
            || bounds.bytes > keep_until.max(retention.max_bytes))
    {
        remove_oldest(bounds, changes)?;
        removed_chunks += 1;
    }
    changes.put(Table::State, BOUNDS_KEY, &bounds.encode_to_vec());
    Ok(())
}

fn remove_oldest(bounds: &mut EventBounds, changes: &mut dyn Changes) -> Result<(), MachineError> {
    let oldest_chunk = |changes: &dyn Changes, removed| -> Result<Option<EventChunk>, _> {
        chunks_after(changes, removed, 1)?.first().map(|row| decode(&row.value)).transpose()
    };
    let Some(oldest) = oldest_chunk(changes, bounds.removed)? else {
        // A salvaged store may lack chunks.
        (bounds.removed, bounds.bytes) = (bounds.last, 0);
        return Ok(());
    };
    bounds.removed = oldest.previous + oldest.records.len() as u64;
    let bytes: usize = oldest.records.iter().map(String::len).sum();
    bounds.bytes = bounds.bytes.saturating_sub(bytes as u64);
    changes.delete(CHUNKS, &bounds.removed.to_be_bytes());
    if let Some(next) = oldest_chunk(changes, bounds.removed)? {
        bounds.oldest_ms = next.added_ms;
    }
    Ok(())
}

/// Removes all events when the stream is turned off. One number is skipped, so that no reader can
/// continue past the time without records.
pub fn clear(bounds: &mut EventBounds, changes: &mut dyn Changes) {
    bounds.last += 1;
    (bounds.removed, bounds.bytes) = (bounds.last, 0);
    changes.delete_range(CHUNKS, &[0; 8], &CHUNKS_END);
    changes.put(Table::State, BOUNDS_KEY, &bounds.encode_to_vec());
}

/// Reads up to `limit` events.
///
/// # Errors
///
/// See [`bounds`].
pub fn read(
    view: &dyn View,
    start: Start,
    limit: usize,
) -> Result<Result<EventPage, NoEvents>, MachineError> {
    let Some(bounds) = bounds(view)? else { return Ok(Err(NoEvents::NotStarted)) };
    let position = |number| Position { log_id: bounds.log_id, number };
    let mut number = match start {
        Start::Oldest => bounds.removed,
        Start::End => bounds.last,
        Start::After(after) if after.log_id != bounds.log_id => {
            return Ok(Err(NoEvents::Foreign(position(bounds.removed))));
        }
        Start::After(after) if after.number < bounds.removed => {
            return Ok(Err(NoEvents::Removed(position(bounds.removed))));
        }
        Start::After(after) if after.number > bounds.last => {
            return Ok(Err(NoEvents::Ahead(position(bounds.last))));
        }
        Start::After(after) => after.number,
    };
    let mut events = Vec::new();
    for row in chunks_after(view, number, limit)? {
        let chunk: EventChunk = decode(&row.value)?;
        // The bounds and the chunks are not read at the same instant.
        if chunk.previous > number {
            match start {
                _ if !events.is_empty() => break,
                Start::Oldest => number = chunk.previous,
                _ => return Ok(Err(NoEvents::Removed(position(chunk.previous)))),
            }
        }
        let known = usize::try_from(number - chunk.previous).unwrap_or(usize::MAX);
        for record in chunk.records.into_iter().skip(known).take(limit - events.len()) {
            number += 1;
            events.push(AcctEvent { position: position(number).to_string(), record });
        }
        if events.len() == limit {
            break;
        }
    }
    let more = !events.is_empty() && number < bounds.last;
    Ok(Ok(EventPage { events, position: position(number).to_string(), more, lag: None }))
}

#[cfg(test)]
mod tests;
