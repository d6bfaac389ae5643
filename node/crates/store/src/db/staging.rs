//! Snapshot staging: an incoming snapshot is written alongside the current state, so that
//! installing it takes one write.
//!
//! Rows are written under the next epoch. Bodies have no epoch, because their key is the index of
//! their entry. Where a body is written depends on that index:
//!
//! - Up to the applied index, both nodes have the same bodies, so the final key is used.
//! - Beyond the end of the local log, no key is in use, so the final key is used too.
//! - In between, the local log may hold entries that were never committed. These bodies are staged
//!   under other keys, and moved when the snapshot is installed, for which room is reserved.
//!
//! A body that the state or the stored log already has is not written again. Raft may truncate the
//! log before the installation, so a truncation spares the bodies that the snapshot covers.
//! A snapshot that turns out not to fit on the disk is deleted again.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_proto::storage as proto;
use convoy_state::machine::{Files, ReceivedFiles};
use prost::Message as _;

use super::database::{Batch, Database, Family};
use super::headroom::{Reservation, Step};
use super::log::{Footprint, GroupLog};
use super::reserve::Usage;
use super::snapshot::{Chunk, SnapshotSource, of_files, read_applied};
use super::{StoreError, keys};

/// A snapshot up to this size may use the last of the room, because installing it deletes the mail
/// that has been finished meanwhile.
const SMALL_BYTES: usize = 1 << 20;
/// How long a chunk waits for room, which is long enough for two measurements of the disk.
const ROOM_TIMEOUT: Duration = Duration::from_millis(2500);
const ROOM_POLL: Duration = Duration::from_millis(50);
/// After a snapshot did not fit, the next one is refused for up to this many times as long as the
/// attempt took. The factor is random, so that the groups do not compete for the room again.
const PAUSE_FACTORS: RangeInclusive<f64> = 2.0..=4.0;

/// A lock that lets only one snapshot at a time be written to the next epoch of a group.
#[derive(Clone, Default)]
pub(crate) struct StagingLock(Arc<AtomicBool>);

impl StagingLock {
    /// True while a snapshot is being received.
    pub(crate) fn is_held(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

struct StagingGuard {
    lock: StagingLock,
    log: Arc<GroupLog>,
}

impl Drop for StagingGuard {
    fn drop(&mut self) {
        self.log.spare_bodies_below(0);
        self.lock.0.store(false, Ordering::Release);
    }
}

/// An incoming snapshot, staged under the next epoch. Its methods block.
pub struct Staged {
    group: GroupId,
    epoch: u16,
    /// The newest format in the snapshot.
    format: u32,
    log: Arc<GroupLog>,
    /// The log's change counter when staging began, used to detect entries appended since.
    log_changes: u64,
    /// The indexes at which the log's bodies may differ from the snapshot's.
    contested: RangeInclusive<u64>,
    /// The index up to which the bodies in the database stay as they are until the installation.
    stable: u64,
    room: Mutex<Reservation>,
    began: Instant,
    size_bytes: AtomicUsize,
    /// The incoming files of the state machine. They must be dropped before `_guard` releases the
    /// staging lock, because the next snapshot writes to the same place.
    files: Option<Mutex<Box<dyn ReceivedFiles>>>,
    _guard: StagingGuard,
}

impl Staged {
    /// Starts staging the snapshot at `position` into an empty next epoch. Refused while another
    /// snapshot is being staged.
    pub(crate) fn begin(
        database: &Database,
        group: GroupId,
        (log, applied): (Arc<GroupLog>, u64),
        position: &proto::Applied,
        lock: &StagingLock,
        files: Option<&dyn Files>,
    ) -> Result<Self, StoreError> {
        if lock.0.swap(true, Ordering::AcqRel) {
            return Err(StoreError::Busy);
        }
        let guard = StagingGuard { lock: lock.clone(), log: Arc::clone(&log) };
        let files = files.map(Files::receive).transpose().map_err(of_files)?.map(Mutex::new);
        let epoch = database
            .epoch(group)?
            .checked_add(1)
            .ok_or_else(|| StoreError::Damaged(format!("{group} has used all epochs")))?;
        let mut batch = database.batch();
        batch.delete_state(group, epoch);
        delete_waiting_bodies(&mut batch, group);
        batch.put_number(group, keys::Meta::Staging, epoch.into());
        database.write(batch, false)?;
        log.spare_bodies_below(position.log_id.map_or(0, |id| id.index + 1));
        let Footprint { stored, highest, changes } = log.footprint();
        let (began, size_bytes) = (monotonic(), AtomicUsize::new(0));
        Ok(Self {
            group,
            epoch,
            format: position.format,
            log,
            log_changes: changes,
            contested: applied + 1..=highest,
            stable: stored.max(applied),
            room: Mutex::new(Reservation::new(&database.headroom)),
            began,
            size_bytes,
            files,
            _guard: guard,
        })
    }

    /// Writes a chunk.
    pub(crate) fn write(&self, database: &Database, chunk: &Chunk) -> Result<(), StoreError> {
        let (mut batch, mut to_move) = (database.batch(), 0);
        match chunk {
            Chunk::Rows(table, rows) => {
                let prefix = keys::state(self.group, self.epoch);
                for row in rows {
                    let key = [prefix.as_slice(), &row.key].concat();
                    batch.put(Family::Table(*table), &key, &row.value);
                }
            }
            Chunk::Bodies(bodies) => {
                for (part, bytes) in bodies {
                    // A second copy of a body would need room until the next compaction.
                    if part.index <= self.stable
                        && database.body(self.group, *part)?.as_ref() == Some(bytes)
                    {
                        continue;
                    }
                    let waits = self.contested.contains(&part.index);
                    let group = if waits { keys::staging_group(self.group) } else { self.group };
                    batch.put(Family::Body, &keys::body(group, *part), bytes);
                    to_move += if waits { bytes.len() } else { 0 };
                }
            }
            Chunk::File(part) => {
                let files = self
                    .files
                    .as_ref()
                    .ok_or_else(|| StoreError::Damaged(format!("{} keeps no files", self.group)))?;
                self.take_room(database, part.bytes.len(), 0)?;
                return files.lock().write(part).map_err(of_files);
            }
        }
        self.take_room(database, batch.size_bytes(), to_move)?;
        database.write(batch, false)
    }

    /// Takes room for a chunk, of which the installation writes `moved` bytes again. If there is
    /// none, deletes what has been staged, and fails.
    fn take_room(&self, database: &Database, bytes: usize, moved: usize) -> Result<(), StoreError> {
        let (group, mut until) = (self.group, monotonic() + ROOM_TIMEOUT);
        let is_small = self.size_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= SMALL_BYTES;
        let step: Step = if is_small { Usage::for_finishing } else { Usage::for_snapshots };
        while monotonic() < until {
            if self.room.lock().take(bytes, moved, step) {
                return Ok(());
            }
            if database.headroom.is_copying() {
                until = monotonic() + ROOM_TIMEOUT;
            }
            std::thread::sleep(ROOM_POLL);
        }
        let pause = self.began.elapsed().mul_f64(rand::random_range(PAUSE_FACTORS));
        database.headroom.postpone_snapshots(group, pause);
        let problem = format!("the disk has no room for a snapshot of {group}");
        tracing::warn!("{problem}; the next attempt is in {} s", pause.as_secs());
        // Read the position from the database, which has it as soon as a snapshot is installed.
        let applied = read_applied(&database.snapshot(), group)?.and_then(|found| found.log_id);
        self.log.discard_bodies(applied.map_or(0, |id| id.index))?;
        remove_unfinished(database, group)?;
        database.reclaim_group(group)?;
        Err(StoreError::Files(problem))
    }

    /// Writes all chunks of a source.
    pub(crate) fn write_all(
        &self,
        database: &Database,
        source: &SnapshotSource,
    ) -> Result<(), StoreError> {
        while let Some(chunk) = source.next_chunk() {
            self.write(database, &chunk?)?;
        }
        self.complete()
    }

    /// Completes staging after the last chunk; fails if the state machine's files are incomplete.
    /// Call it before passing the snapshot to Raft, while it can still be refused. This function
    /// blocks.
    pub(crate) fn complete(&self) -> Result<(), StoreError> {
        self.check_log()?;
        self.files.as_ref().map_or(Ok(()), |files| files.lock().complete().map_err(of_files))
    }

    /// Fails if entries were appended since staging began, because they may have overwritten
    /// bodies of the snapshot. This method reads only memory.
    pub(crate) fn check_log(&self) -> Result<(), StoreError> {
        if self.log.footprint().changes == self.log_changes {
            return Ok(());
        }
        Err(StoreError::Files(format!("the log of {} grew while a snapshot arrived", self.group)))
    }

    /// Makes the staged epoch the current state in one synced write. Returns the epoch and its
    /// applied position.
    pub(crate) fn install(
        self,
        database: &Database,
        applied: proto::Applied,
    ) -> Result<(u16, proto::Applied), StoreError> {
        let group = self.group;
        let applied = proto::Applied { format: self.format, ..applied };
        let mut batch = database.batch();
        move_waiting_bodies(database, &mut batch, group, applied.log_id.unwrap_or_default())?;
        let key = keys::meta(group, keys::Meta::Applied(self.epoch));
        batch.put(Family::Meta, &key, &applied.encode_to_vec());
        batch.put_number(group, keys::Meta::Epoch, self.epoch.into());
        // Restart the sweep from index 0, so that it deletes the bodies of the old state that the
        // new state does not need.
        batch.put_number(group, keys::Meta::Swept, 0);
        batch.delete(Family::Meta, &keys::meta(group, keys::Meta::Staging));
        database.write(batch, true)?;
        let mut batch = database.batch();
        batch.delete_state(group, self.epoch - 1);
        database.write(batch, false)?;
        Ok((self.epoch, applied))
    }
}

/// Removes the leftovers of an unfinished snapshot.
pub(crate) fn remove_unfinished(database: &Database, group: GroupId) -> Result<(), StoreError> {
    let Some(epoch) = database.number(group, keys::Meta::Staging)? else { return Ok(()) };
    let epoch = u16::try_from(epoch)
        .map_err(|_| StoreError::Damaged(format!("staged epoch of {group}")))?;
    let mut batch = database.batch();
    batch.delete_state(group, epoch);
    delete_waiting_bodies(&mut batch, group);
    batch.put_number(group, keys::Meta::Swept, 0);
    batch.delete(Family::Meta, &keys::meta(group, keys::Meta::Staging));
    database.write(batch, false)
}

fn delete_waiting_bodies(batch: &mut Batch<'_>, group: GroupId) {
    let waiting = keys::staging_group(group);
    batch.delete_range(Family::Body, &waiting.0.to_be_bytes(), &keys::group_end(waiting));
}

/// Moves the staged bodies to their final keys. The log records up to `upto` are deleted in the
/// same write, because their checksums may belong to different bodies.
fn move_waiting_bodies(
    database: &Database,
    batch: &mut Batch<'_>,
    group: GroupId,
    upto: proto::LogId,
) -> Result<(), StoreError> {
    let waiting = keys::staging_group(group);
    let mut has_moved = false;
    database.each(
        Family::Body,
        &waiting.0.to_be_bytes(),
        &keys::group_end(waiting),
        |key, bytes| {
            batch.put(Family::Body, &[&group.0.to_be_bytes(), &key[4..]].concat(), bytes);
            has_moved = true;
            true
        },
    )?;
    if has_moved {
        delete_waiting_bodies(batch, group);
        batch.delete_range(Family::Log, &keys::log(group, 0), &keys::log(group, upto.index + 1));
        batch.put(Family::Meta, &keys::meta(group, keys::Meta::Purged), &upto.encode_to_vec());
    }
    Ok(())
}
