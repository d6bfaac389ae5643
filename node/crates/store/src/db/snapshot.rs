//! Raft snapshots of a group: its state, the bodies of open messages and the state machine's own
//! files, as a stream of chunks.
//!
//! A snapshot is just a point-in-time view of the database, so taking one writes and copies
//! nothing. A thread holds the view and reads chunks on demand; the receiver stages them alongside
//! its state. The state machine's files are captured after the state and installed before it, so
//! they may be ahead of it but never behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};

use convoy_base::id::GroupId;
use convoy_proto::storage as proto;
use convoy_state::machine::{
    BodyPart, FilePart, Files, HeldFiles, LiveBodies, MachineError, Row, Table,
};

use super::database::{Database, DbSnapshot, Family, decode};
use super::overlay::SnapshotView;
use super::view_threads::ViewThread;
use super::{StoreError, keys};

/// The size limit of a chunk; a single row may exceed it.
const CHUNK_BYTES: usize = 1 << 20;
/// The maximum number of rows in a chunk.
const CHUNK_ROWS: usize = 4096;
/// Log entries whose bodies are listed at a time.
const BODY_STEP: u64 = 4096;

/// One chunk of a snapshot. Keys do not include the group and epoch prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Chunk {
    /// Rows of a table.
    Rows(Table, Vec<Row>),
    /// Parts of bodies.
    Bodies(Vec<(BodyPart, Vec<u8>)>),
    /// A byte range of one of the state machine's own files.
    File(FilePart),
}

type ChunkResult = Result<Chunk, StoreError>;

/// An outgoing snapshot. Dropping it releases the database view.
pub struct SnapshotSource {
    /// The applied position of the state in the snapshot.
    pub applied: proto::Applied,
    chunks: Receiver<ChunkResult>,
    go: SyncSender<()>,
    /// The thread has sent the last chunk.
    complete: Arc<AtomicBool>,
    /// Declared after the channels, because closing them is what ends the thread.
    _thread: ViewThread,
}

impl SnapshotSource {
    /// Takes a snapshot of the written state. This function blocks briefly.
    pub(crate) fn take(
        database: &Arc<Database>,
        group: GroupId,
        live: LiveBodies,
        files: Option<Arc<dyn Files>>,
    ) -> Result<Self, StoreError> {
        let (applied_tx, applied_rx) = sync_channel(1);
        let (chunk_tx, chunks) = sync_channel(2);
        let (go, go_rx) = sync_channel(1);
        let (threads, database) = (&database.view_threads, database.clone());
        let complete = Arc::new(AtomicBool::new(false));
        let sent_all = complete.clone();
        let read = move || {
            let frozen = database.snapshot();
            let (applied, held) = match hold(&frozen, group, files.as_deref()) {
                Ok((applied, held)) => (Ok(applied), held),
                Err(error) => (Err(error), None),
            };
            let taken = applied.is_ok();
            // Dropping the `SnapshotSource` closes both channels, which ends this thread.
            if applied_tx.send(applied).is_err() || !taken || go_rx.recv().is_err() {
                return;
            }
            let is_dropped = || go_rx.try_recv() == Err(TryRecvError::Disconnected);
            match send_chunks(&frozen, group, live, held, &chunk_tx, is_dropped) {
                Ok(()) => sent_all.store(true, Ordering::Release),
                Err(Stop::Failed(error)) => drop(chunk_tx.send(Err(error))),
                Err(Stop::Dropped) => {}
            }
        };
        let thread = threads.spawn(format!("snapshot-{group}"), read).map_err(|e| {
            StoreError::Database { context: "starting a snapshot thread", message: e.to_string() }
        })?;
        let applied = applied_rx.recv().map_err(|_| StoreError::Closed)??;
        Ok(Self { applied: applied.unwrap_or_default(), chunks, go, complete, _thread: thread })
    }

    /// Returns the next chunk; `None` after the last. This function blocks.
    pub(crate) fn next_chunk(&self) -> Option<ChunkResult> {
        // Signal the thread to start reading. Ignore a failure: the channel is full if the thread
        // was signalled before.
        let _ = self.go.try_send(());
        match self.chunks.recv() {
            Ok(chunk) => Some(chunk),
            Err(_) if self.complete.load(Ordering::Acquire) => None,
            // The thread ended before the last chunk, for example in a panic. Report an error, so
            // that the snapshot is not taken for complete.
            Err(_) => Some(Err(StoreError::Closed)),
        }
    }
}

enum Stop {
    /// The `SnapshotSource` was dropped.
    Dropped,
    Failed(StoreError),
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// The applied position of a snapshot, and the files that belong to it.
type SnapshotPoint = (Option<proto::Applied>, Option<Box<dyn HeldFiles>>);

/// Reads the applied position, and then captures the state machine's files.
fn hold(
    frozen: &DbSnapshot<'_>,
    group: GroupId,
    files: Option<&dyn Files>,
) -> Result<SnapshotPoint, StoreError> {
    let applied = read_applied(frozen, group)?;
    let held = files.map(Files::hold).transpose().map_err(of_files)?;
    Ok((applied, held))
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn of_files(error: MachineError) -> StoreError {
    StoreError::Files(error.to_string())
}

pub(crate) fn read_epoch(frozen: &DbSnapshot<'_>, group: GroupId) -> Result<u16, StoreError> {
    let Some(value) = frozen.get(Family::Meta, &keys::meta(group, keys::Meta::Epoch))? else {
        return Ok(0);
    };
    value
        .try_into()
        .ok()
        .and_then(|bytes| u16::try_from(u64::from_be_bytes(bytes)).ok())
        .ok_or_else(|| StoreError::Damaged(format!("epoch of {group}")))
}

pub(crate) fn read_applied(
    frozen: &DbSnapshot<'_>,
    group: GroupId,
) -> Result<Option<proto::Applied>, StoreError> {
    let epoch = read_epoch(frozen, group)?;
    let key = keys::meta(group, keys::Meta::Applied(epoch));
    frozen.get(Family::Meta, &key)?.map(|value| decode(&value)).transpose()
}

fn send_chunks(
    frozen: &DbSnapshot<'_>,
    group: GroupId,
    live: LiveBodies,
    held: Option<Box<dyn HeldFiles>>,
    chunks: &SyncSender<ChunkResult>,
    is_dropped: impl Fn() -> bool,
) -> Result<(), Stop> {
    let epoch = read_epoch(frozen, group)?;
    let prefix = keys::state(group, epoch);
    for table in Table::ALL {
        send_table(frozen, table, &prefix, chunks)?;
    }
    let last = read_applied(frozen, group)?.and_then(|a| a.log_id).map_or(0, |id| id.index);
    let view = SnapshotView { frozen, prefix };
    let mut after = 0;
    while after < last {
        // Most steps of an old group find no body, and so have no send that could fail.
        if is_dropped() {
            return Err(Stop::Dropped);
        }
        let upto = last.min(after + BODY_STEP);
        let parts = live(&view, after, upto)
            .map_err(|e| StoreError::Damaged(format!("list of live bodies: {e}")))?;
        send_bodies(frozen, group, &parts, chunks)?;
        after = upto;
    }
    held.map_or(Ok(()), |held| send_files(held, chunks))
}

fn send_files(mut held: Box<dyn HeldFiles>, chunks: &SyncSender<ChunkResult>) -> Result<(), Stop> {
    while let Some(part) = held.next_part(CHUNK_BYTES).map_err(of_files)? {
        chunks.send(Ok(Chunk::File(part))).map_err(|_| Stop::Dropped)?;
    }
    Ok(())
}

fn send_table(
    frozen: &DbSnapshot<'_>,
    table: Table,
    prefix: &[u8],
    chunks: &SyncSender<ChunkResult>,
) -> Result<(), Stop> {
    let end = keys::after_prefix(prefix);
    let mut from = prefix.to_vec();
    loop {
        let mut rows = frozen.scan(Family::Table(table), &from, &end, CHUNK_ROWS, CHUNK_BYTES)?;
        let Some(last) = rows.last() else { return Ok(()) };
        from.clone_from(&last.key);
        from.push(0);
        for row in &mut rows {
            row.key.drain(..prefix.len());
        }
        chunks.send(Ok(Chunk::Rows(table, rows))).map_err(|_| Stop::Dropped)?;
    }
}

fn send_bodies(
    frozen: &DbSnapshot<'_>,
    group: GroupId,
    parts: &[BodyPart],
    chunks: &SyncSender<ChunkResult>,
) -> Result<(), Stop> {
    let (mut bodies, mut size) = (Vec::new(), 0);
    for part in parts {
        let Some(bytes) = frozen.body(group, *part)? else {
            // Request a repair and fail this snapshot. The next snapshot will have the repaired
            // body, or a tombstone if the body is lost.
            frozen.suspects().add((group, *part), None);
            let what =
                format!("part {} of entry {} of {group} is under repair", part.part, part.index);
            return Err(StoreError::Damaged(what).into());
        };
        size += bytes.len();
        bodies.push((*part, bytes));
        if size >= CHUNK_BYTES {
            size = 0;
            let chunk = Chunk::Bodies(std::mem::take(&mut bodies));
            chunks.send(Ok(chunk)).map_err(|_| Stop::Dropped)?;
        }
    }
    if !bodies.is_empty() {
        chunks.send(Ok(Chunk::Bodies(bodies))).map_err(|_| Stop::Dropped)?;
    }
    Ok(())
}
