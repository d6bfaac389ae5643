//! Snapshot staging: an incoming snapshot is written alongside the current state, so that
//! installing it takes one small write.
//!
//! Rows are written under the next epoch. Bodies have no epoch, because their key is the index of
//! their entry. Where a body is written depends on that index:
//!
//! - Up to the applied index, both nodes have the same bodies, so the final key is used.
//! - Beyond the end of the local log, no key is in use, so the final key is used too.
//! - In between, the local log may hold entries that were never committed. These bodies are staged
//!   under other keys, and moved when the snapshot is installed.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use convoy_base::id::GroupId;
use convoy_schema::storage as proto;
use convoy_state::machine::{Files, ReceivedFiles};
use parking_lot::Mutex;
use prost::Message as _;

use super::database::{Batch, Database, Family};
use super::log::GroupLog;
use super::snapshot::{Chunk, SnapshotSource, of_files};
use super::{StoreError, keys};

/// A lock that lets only one snapshot at a time be written to the next epoch of a group.
#[derive(Clone, Default)]
pub(crate) struct StagingLock(Arc<AtomicBool>);

impl StagingLock {
    /// True while a snapshot is being received.
    pub(crate) fn is_held(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

struct StagingGuard(StagingLock);

impl Drop for StagingGuard {
    fn drop(&mut self) {
        self.0.0.store(false, Ordering::Release);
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
    /// The incoming files of the state machine. They must be dropped before `_guard` releases the
    /// staging lock, because the next snapshot writes to the same place.
    files: Option<Mutex<Box<dyn ReceivedFiles>>>,
    _guard: StagingGuard,
}

impl Staged {
    /// Starts staging into an empty next epoch. Refused while another snapshot is being staged.
    pub(crate) fn begin(
        database: &Database,
        group: GroupId,
        (log, applied): (Arc<GroupLog>, u64),
        format: u32,
        lock: &StagingLock,
        files: Option<&dyn Files>,
    ) -> Result<Self, StoreError> {
        if lock.0.swap(true, Ordering::AcqRel) {
            return Err(StoreError::Busy);
        }
        let guard = StagingGuard(lock.clone());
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
        let (highest, log_changes) = log.footprint();
        let contested = applied + 1..=highest;
        Ok(Self { group, epoch, format, log, log_changes, contested, files, _guard: guard })
    }

    /// Writes a chunk.
    pub(crate) fn write(&self, database: &Database, chunk: &Chunk) -> Result<(), StoreError> {
        let mut batch = database.batch();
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
                    let waits = self.contested.contains(&part.index);
                    let group = if waits { keys::staging_group(self.group) } else { self.group };
                    batch.put(Family::Body, &keys::body(group, *part), bytes);
                }
            }
            Chunk::File(part) => {
                let files = self
                    .files
                    .as_ref()
                    .ok_or_else(|| StoreError::Damaged(format!("{} keeps no files", self.group)))?;
                return files.lock().write(part).map_err(of_files);
            }
        }
        database.write(batch, false)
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
        if self.log.footprint().1 != self.log_changes {
            // The new entries may have overwritten bodies of the snapshot.
            let what = format!("the log of {} grew while a snapshot arrived", self.group);
            return Err(StoreError::Files(what));
        }
        self.files.as_ref().map_or(Ok(()), |files| files.lock().complete().map_err(of_files))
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

/// Removes the leftovers of an unfinished snapshot. Called at startup.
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
