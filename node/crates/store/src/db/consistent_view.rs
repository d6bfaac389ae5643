//! A view of some rows of a group's state that has every applied entry and does not change.
//!
//! A database snapshot alone lacks the write-back cache, and an overlay changes while it is read.

use convoy_state::machine::{MachineError, Row, Table, View};

use super::changes::{StateChanges, Visit};
use super::database::{Database, DbSnapshot, Family};
use super::write_back::WriteBackCache;

/// A database snapshot, and a copy of the changes that were cached when it was taken.
pub(crate) struct ConsistentView<'a> {
    snapshot: DbSnapshot<'a>,
    /// The group id and epoch.
    prefix: [u8; 6],
    cached: StateChanges,
}

impl<'a> ConsistentView<'a> {
    /// Only the rows of [`Table::State`] whose keys begin with `start` are up to date in the view.
    pub(super) fn new(
        database: &'a Database,
        cache: Option<&WriteBackCache>,
        prefix: [u8; 6],
        start: &[u8],
    ) -> Self {
        // The lock prevents a flush until the snapshot is taken.
        let (held, mut cached) = (cache.map(WriteBackCache::read), StateChanges::default());
        if let Some(held) = &held {
            *cached.of_mut(Table::State) = held.of(Table::State).copy_of(start);
        }
        Self { snapshot: database.snapshot(), prefix, cached }
    }

    fn full(&self, key: &[u8]) -> Vec<u8> {
        [self.prefix.as_slice(), key].concat()
    }
}

impl View for ConsistentView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, MachineError> {
        match self.cached.of(table).get(key) {
            Some(value) => Ok(value.map(<[u8]>::to_vec)),
            None => Ok(self.snapshot.get(Family::Table(table), &self.full(key))?),
        }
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
        let written = |visit: &mut Visit<'_>| {
            let (family, from, to) = (Family::Table(table), self.full(from), self.full(to));
            self.snapshot
                .each(family, &from, &to, |key, value| visit(&key[self.prefix.len()..], value))
        };
        Ok(self.cached.of(table).page(from, to, written, limit, max_bytes)?)
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::storage::Applied;
    use tempfile::TempDir;

    use super::*;
    use crate::db::testing::{GROUP, SIZES};
    use crate::db::{FatalHook, keys};

    #[test]
    fn the_view_has_the_cached_changes_and_no_later_ones() {
        let directory = TempDir::new().unwrap();
        let database = Database::open(directory.path(), &SIZES).unwrap();
        let cache = database.recents.begin(GROUP, 0, 0, FatalHook::new(|why| panic!("{why}")));
        let apply = |added: &[&str], deleted: &str, [from, to]: [&str; 2]| {
            let mut changes = StateChanges::default();
            let table = changes.of_mut(Table::State);
            table.delete_range(from.into(), to.into());
            table.delete(deleted.into());
            for key in added {
                table.put((*key).into(), Vec::new());
            }
            cache.add(changes, Applied::default());
        };
        apply(&["o1", "o2", "o3", "o4"], "x", ["", ""]);
        database.write_back(&cache).unwrap();
        apply(&["o4", "o5"], "o2", ["o3", "o5"]);
        let view = ConsistentView::new(&database, Some(&*cache), keys::state(GROUP, 0), b"o");
        apply(&["o6"], "o1", ["o5", "o6"]);
        database.write_back(&cache).unwrap();

        let rows = view.scan(Table::State, b"o", b"p", 10).unwrap();
        assert_eq!(rows.into_iter().flat_map(|row| row.key).collect::<Vec<u8>>(), b"o1o4o5");
        let exists = |digit: &u8| view.get(Table::State, &[b'o', *digit]).unwrap().is_some();
        assert_eq!((b'1'..=b'6').filter(exists).collect::<Vec<u8>>(), b"145");
    }
}
