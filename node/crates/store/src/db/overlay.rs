//! An overlay of the changes made by the entries being applied, on top of the previous state.
//!
//! A read checks these changes first, then the write-back cache, then the database.

use std::sync::Arc;

use convoy_base::id::GroupId;
use convoy_state::machine::{BodyPart, Changes, MachineError, Row, Table, View};

use super::changes::{StateChanges, Visit};
use super::consistent_view::ConsistentView;
use super::database::{Database, DbSnapshot, Family};
use super::write_back::WriteBackCache;
use super::{StoreError, keys};

impl From<StoreError> for MachineError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Damaged(what) => Self::Inconsistent(what),
            StoreError::Database { .. }
            | StoreError::Failed
            | StoreError::Busy
            | StoreError::Files(_)
            | StoreError::Closed => Self::Store(error.to_string()),
        }
    }
}

/// A read-write view of one group's state. Keys do not include the group and epoch prefix.
pub(crate) struct Overlay<'a> {
    database: &'a Database,
    /// The write-back cache of the same epoch; `None` if the group is not open.
    recent: Option<Arc<WriteBackCache>>,
    prefix: [u8; 6],
    changes: StateChanges,
}

impl<'a> Overlay<'a> {
    /// Creates an empty overlay on the state of `group` in `epoch`.
    pub(crate) fn new(database: &'a Database, group: GroupId, epoch: u16) -> Self {
        let recent = database.recents.of(group).filter(|recent| recent.epoch() == epoch);
        let prefix = keys::state(group, epoch);
        Self { database, recent, prefix, changes: StateChanges::default() }
    }

    fn full(&self, key: &[u8]) -> Vec<u8> {
        [self.prefix.as_slice(), key].concat()
    }

    /// The applied rows of [`Table::State`] whose keys begin with `start`, as they are now.
    pub(crate) fn freeze(&self, start: &[u8]) -> ConsistentView<'a> {
        ConsistentView::new(self.database, self.recent.as_deref(), self.prefix, start)
    }

    /// Writes the changes without syncing. Only for a database on which no applier runs.
    pub(crate) fn write(self) -> Result<(), StoreError> {
        let mut batch = self.database.batch();
        batch.put_changes(self.prefix, &self.changes);
        self.database.write(batch, false)
    }

    /// The approximate memory used by the changes.
    pub(super) fn size_bytes(&self) -> usize {
        self.changes.size_bytes()
    }

    /// Consumes the overlay and returns its changes.
    pub(super) fn into_changes(self) -> StateChanges {
        self.changes
    }
}

impl View for Overlay<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, MachineError> {
        let owned = |value: Option<&[u8]>| value.map(<[u8]>::to_vec);
        if let Some(now) = self.changes.of(table).get(key) {
            return Ok(owned(now));
        }
        if let Some(recent) = &self.recent
            && let Some(now) = recent.read().of(table).get(key)
        {
            return Ok(owned(now));
        }
        // A row that was flushed from the cache in the meantime is found in the database.
        Ok(self.database.get(Family::Table(table), &self.full(key))?)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, MachineError> {
        self.page(table, from, to, limit, usize::MAX)
    }

    fn page(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        max_bytes: usize,
    ) -> Result<Vec<Row>, MachineError> {
        if from >= to {
            return Ok(Vec::new());
        }
        // Hold the lock for the whole scan, so that a concurrent flush cannot make a row appear
        // twice or not at all.
        let recent = self.recent.as_ref().map(|recent| recent.read());
        let recent = recent.as_ref().map(|recent| recent.of(table));
        let written = |visit: &mut Visit<'_>| {
            let (family, from, to) = (Family::Table(table), self.full(from), self.full(to));
            self.database
                .each(family, &from, &to, |key, value| visit(&key[self.prefix.len()..], value))
        };
        let older = |visit: &mut Visit<'_>| match recent {
            Some(recent) => recent.each(from, to, written, visit),
            None => written(visit),
        };
        Ok(self.changes.of(table).page(from, to, older, limit, max_bytes)?)
    }
}

fn strip(row: &mut Row) {
    row.key.drain(..6);
}

impl Changes for Overlay<'_> {
    fn insert(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.changes.of_mut(table).insert(key, value);
    }

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.changes.of_mut(table).put(key.to_vec(), value.to_vec());
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.changes.of_mut(table).delete(key.to_vec());
    }

    fn delete_range(&mut self, table: Table, from: &[u8], to: &[u8]) {
        self.changes.of_mut(table).delete_range(from.to_vec(), to.to_vec());
    }

    fn release_body(&mut self, part: BodyPart) {
        self.changes.released.push(part);
    }
}

/// A read-only view of a group's state in a database snapshot.
pub(crate) struct SnapshotView<'a> {
    /// The database snapshot.
    pub frozen: &'a DbSnapshot<'a>,
    /// The key prefix: group id and epoch.
    pub prefix: [u8; 6],
}

impl View for SnapshotView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, MachineError> {
        let key = [self.prefix.as_slice(), key].concat();
        Ok(self.frozen.get(Family::Table(table), &key)?)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, MachineError> {
        self.page(table, from, to, limit, usize::MAX)
    }

    fn page(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        max_bytes: usize,
    ) -> Result<Vec<Row>, MachineError> {
        let full = |key: &[u8]| [self.prefix.as_slice(), key].concat();
        let family = Family::Table(table);
        let mut rows = self.frozen.scan(family, &full(from), &full(to), limit, max_bytes)?;
        rows.iter_mut().for_each(strip);
        Ok(rows)
    }
}
