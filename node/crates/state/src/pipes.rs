//! The queues of accounting pipes: the rows that a program has not handled yet, in the accounting
//! group's state. Every replica has them, so they outlast a restart and a change of the collector.

use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_proto::accounting::{
    AcctFile, Layout, PipeChunk, PipeDone, PipeQueue, PipeQueues, Position,
};
use prost::Message;

use crate::machine::{Changes, MachineError, Table, View};

const QUEUES_KEY: &[u8] = b"pipes";
/// The chunks follow those of the event stream.
const CHUNKS: Table = Table::Outbox;
const PREFIX: [u8; 8] = [u8::MAX; 8];
/// The size at which a chunk ends, and the number of chunks that are read at a time.
const CHUNK_BYTES: usize = 32 << 10;
const PAGE_CHUNKS: usize = 16;
/// How long the rows of a pipe are kept after its removal from the configuration.
const KEPT_AFTER_REMOVAL: Duration = Duration::from_hours(8 * 24);

/// A [`Position`] in a form that can be compared. Rows are numbered from 1.
pub type Place = (u64, u32);

/// The comparable form of a position. None precedes all rows.
#[must_use]
pub fn place(position: Option<Position>) -> Place {
    position.map_or((0, 0), |it| (it.index, it.n))
}

/// The rows of a chunk with their places.
pub fn rows(chunk: &PipeChunk) -> impl Iterator<Item = (Place, &Bytes)> {
    let (index, last) = place(chunk.last);
    (last + 1 - chunk.rows.len() as u32..).map(move |n| (index, n)).zip(&chunk.rows)
}

/// The program and arguments of a queue's pipe.
#[must_use]
pub fn command(queue: &PipeQueue) -> &[String] {
    queue.definition.as_ref().map_or(&[], |it| &it.command)
}

fn key(id: u64, (index, n): Place) -> Vec<u8> {
    [&PREFIX[..], &id.to_be_bytes(), &index.to_be_bytes(), &n.to_be_bytes()].concat()
}

fn decode<M: Message + Default>(bytes: Vec<u8>) -> Result<M, MachineError> {
    M::decode(Bytes::from(bytes))
        .map_err(|error| MachineError::Inconsistent(format!("the queue of a pipe: {error}")))
}

/// The first chunks of the queue `id` that have rows after a place.
///
/// # Errors
///
/// Fails if the state cannot be read, as do the other functions of this module.
pub fn read(view: &dyn View, id: u64, (index, n): Place) -> Result<Vec<PipeChunk>, MachineError> {
    let page = view.scan(CHUNKS, &key(id, (index, n + 1)), &key(id + 1, (0, 0)), PAGE_CHUNKS)?;
    page.into_iter().map(|row| decode(row.value)).collect()
}

/// The stored queues.
///
/// # Errors
///
/// See [`read`].
pub fn open(view: &dyn View) -> Result<Vec<PipeQueue>, MachineError> {
    Ok(decode::<PipeQueues>(view.get(Table::State, QUEUES_KEY)?.unwrap_or_default())?.queues)
}

/// Stores the queues, after any of the following functions has changed them.
pub fn save(queues: Vec<PipeQueue>, changes: &mut dyn Changes) {
    changes.put(Table::State, QUEUES_KEY, &PipeQueues { queues }.encode_to_vec());
}

/// Gives each pipe of the layout a queue. A pipe that replaces one with the same settings takes its
/// queue, so correcting a command loses nothing. The other queues of removed pipes stay for a time.
pub fn configure(
    queues: &mut Vec<PipeQueue>,
    layout: &Layout,
    now: Timestamp,
    changes: &mut dyn Changes,
) {
    let is_configured =
        |queue: &PipeQueue| layout.files.iter().any(|it| it.command == command(queue));
    for file in layout.files.iter().filter(|file| !file.command.is_empty()) {
        let is_replaced = |queue: &PipeQueue| {
            let renamed = || AcctFile { command: command(queue).to_vec(), ..file.clone() };
            queue.closed_ms == 0 && !is_configured(queue) && queue.definition == Some(renamed())
        };
        let own = queues.iter().position(|queue| command(queue) == file.command);
        let at = own.or_else(|| queues.iter().position(is_replaced)).unwrap_or_else(|| {
            let id = queues.iter().map(|queue| queue.id + 1).max().unwrap_or(0);
            queues.push(PipeQueue { id, ..PipeQueue::default() });
            queues.len() - 1
        });
        if queues[at].definition.as_ref() != Some(file) {
            queues[at].definition = Some(file.clone());
        }
        queues[at].closed_ms = 0;
    }
    queues.retain_mut(|queue| {
        if queue.closed_ms == 0 && !is_configured(queue) {
            queue.closed_ms = now.0;
        }
        let has_ended = queue.closed_ms > 0
            && (queue.rows == 0 || now.since(Timestamp(queue.closed_ms)) > KEPT_AFTER_REMOVAL);
        if has_ended {
            changes.delete_range(CHUNKS, &key(queue.id, (0, 0)), &key(queue.id + 1, (0, 0)));
        }
        !has_ended
    });
}

/// Adds the rows of the log entry `index`.
pub fn append(
    queue: &mut PipeQueue,
    index: u64,
    header: &Bytes,
    rows: impl Iterator<Item = Bytes>,
    changes: &mut dyn Changes,
) {
    let (mut rows, mut n) = (rows.peekable(), 0);
    while rows.peek().is_some() {
        let (mut chunk, mut bytes) =
            (PipeChunk { header: header.clone(), ..Default::default() }, 0);
        while let Some(row) = rows.next_if(|_| bytes < CHUNK_BYTES) {
            (bytes, n) = (bytes + row.len(), n + 1);
            chunk.rows.push(row);
        }
        chunk.last = Some(Position { index, n });
        queue.last = chunk.last;
        queue.rows += chunk.rows.len() as u64;
        queue.bytes += bytes as u64;
        changes.put(CHUNKS, &key(queue.id, (index, n)), &chunk.encode_to_vec());
    }
}

/// Removes the rows that the program has handled, in the log entry `index`.
///
/// # Errors
///
/// See [`read`].
pub fn acknowledge(
    queue: &mut PipeQueue,
    done: &PipeDone,
    index: u64,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let upto = place(done.upto);
    let last = remove_while(queue, |_, at| at <= upto, changes)?;
    if let Some((header, row)) = last.filter(|_| done.postpones_last && queue.removed == done.upto)
    {
        append(queue, index, &header, std::iter::once(row), changes);
    }
    Ok(())
}

/// Drops the oldest rows of a queue that is larger than `max_bytes`.
///
/// # Errors
///
/// See [`read`].
pub fn limit(
    queue: &mut PipeQueue,
    max_bytes: u64,
    now: Timestamp,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    /// After a change to a collector with a smaller disk, the queue shrinks over many entries.
    const MAX_DROPPED_BYTES: u64 = 16 << 20;
    let (rows, kept) = (queue.rows, max_bytes.max(queue.bytes.saturating_sub(MAX_DROPPED_BYTES)));
    if queue.bytes > kept {
        remove_while(queue, |queue, _| queue.bytes > kept, changes)?;
        (queue.lost_rows, queue.lost_ms) = (queue.lost_rows + rows - queue.rows, now.0);
    }
    Ok(())
}

/// Removes the oldest rows while `is_due` holds. Returns the last of them with its header.
fn remove_while(
    queue: &mut PipeQueue,
    is_due: impl Fn(&PipeQueue, Place) -> bool,
    changes: &mut dyn Changes,
) -> Result<Option<(Bytes, Bytes)>, MachineError> {
    let mut last = None;
    while queue.rows > 0 {
        let page = read(changes, queue.id, place(queue.removed))?;
        if page.is_empty() {
            // A salvaged store may lack chunks.
            (queue.removed, queue.rows, queue.bytes) = (queue.last, 0, 0);
        }
        for mut chunk in page {
            let (key, mut count) = (key(queue.id, place(chunk.last)), 0);
            for ((index, n), row) in rows(&chunk) {
                if !is_due(queue, (index, n)) {
                    break;
                }
                (queue.removed, count) = (Some(Position { index, n }), count + 1);
                queue.rows = queue.rows.saturating_sub(1);
                queue.bytes = queue.bytes.saturating_sub(row.len() as u64);
                last = Some((chunk.header.clone(), row.clone()));
            }
            if count < chunk.rows.len() {
                chunk.rows.drain(..count);
                changes.put(CHUNKS, &key, &chunk.encode_to_vec());
                return Ok(last);
            }
            changes.delete(CHUNKS, &key);
        }
    }
    Ok(last)
}
