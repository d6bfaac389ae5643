//! Changes of rows in memory, over rows that lie below: in older changes, or in the database.
//!
//! What came and went before anybody below heard of it leaves nothing behind.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use convoy_state::machine::{BodyPart, Table};

use super::StoreError;
use super::database::{Batch, Family};

/// What a row takes in memory beside its key and value, roughly.
const ROW_BYTES: usize = 96;

/// What a key is now.
#[derive(Debug)]
enum Now {
    /// A row that nothing below has.
    New(Vec<u8>),
    /// A row, perhaps in the place of one below.
    Set(Vec<u8>),
    /// Nothing, whatever is below.
    Gone,
}

impl Now {
    fn value(&self) -> Option<&[u8]> {
        match self {
            Self::New(value) | Self::Set(value) => Some(value),
            Self::Gone => None,
        }
    }

    fn size_bytes(&self) -> usize {
        self.value().map_or(0, <[u8]>::len)
    }
}

/// Shows a row; false when no more are wanted.
pub(super) type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> bool + 'v;

/// Changes of one table. Keys are the machine's, without the prefix.
#[derive(Debug, Default)]
pub(super) struct TableChanges {
    /// Stronger than `ranges`.
    points: BTreeMap<Vec<u8>, Now>,
    /// Ranges of which nothing below is left.
    ranges: Vec<(Vec<u8>, Vec<u8>)>,
    size_bytes: usize,
}

impl TableChanges {
    /// The row, or that there is none; nothing when it did not change.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        match self.points.get(key) {
            Some(now) => Some(now.value()),
            None => self.removed(key).then_some(None),
        }
    }

    fn removed(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|(from, to)| from.as_slice() <= key && key < to.as_slice())
    }

    /// Adds a row where there is none.
    pub(super) fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.set(key, value, Now::New);
    }

    /// Sets a row.
    pub(super) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.set(key, value, Now::Set);
    }

    fn set(&mut self, key: Vec<u8>, value: Vec<u8>, unseen: fn(Vec<u8>) -> Now) {
        self.size_bytes += value.len();
        match self.points.entry(key) {
            Entry::Vacant(entry) => {
                self.size_bytes += entry.key().len() + ROW_BYTES;
                entry.insert(unseen(value));
            }
            Entry::Occupied(mut entry) => {
                self.size_bytes -= entry.get().size_bytes();
                let now = match entry.get() {
                    Now::New(_) => Now::New(value),
                    Now::Set(_) | Now::Gone => Now::Set(value),
                };
                entry.insert(now);
            }
        }
    }

    /// Removes a row, if it is there.
    pub(super) fn delete(&mut self, key: Vec<u8>) {
        match self.points.entry(key) {
            Entry::Vacant(entry) => {
                self.size_bytes += entry.key().len() + ROW_BYTES;
                entry.insert(Now::Gone);
            }
            Entry::Occupied(mut entry) => {
                self.size_bytes -= entry.get().size_bytes();
                if matches!(entry.get(), Now::New(_)) {
                    let (key, _) = entry.remove_entry();
                    self.size_bytes -= key.len() + ROW_BYTES;
                } else {
                    entry.insert(Now::Gone);
                }
            }
        }
    }

    /// Removes rows with `from <= key < to`.
    pub(super) fn delete_range(&mut self, from: Vec<u8>, to: Vec<u8>) {
        if from >= to {
            return;
        }
        let range = (Bound::Included(from.as_slice()), Bound::Excluded(to.as_slice()));
        let keys: Vec<_> =
            self.points.range::<[u8], _>(range).map(|(key, _)| key.clone()).collect();
        for key in keys {
            if let Some(now) = self.points.remove(&key) {
                self.size_bytes -= key.len() + now.size_bytes() + ROW_BYTES;
            }
        }
        match self.ranges.last_mut() {
            // Lists are mostly removed piece by piece from their beginning.
            Some((_, end)) if *end == from => *end = to,
            _ => self.ranges.push((from, to)),
        }
    }

    /// Takes newer changes.
    fn absorb(&mut self, newer: Self) {
        if self.points.is_empty() && self.ranges.is_empty() {
            *self = newer;
            return;
        }
        for (from, to) in newer.ranges {
            self.delete_range(from, to);
        }
        for (key, now) in newer.points {
            match now {
                Now::New(value) => self.insert(key, value),
                Now::Set(value) => self.put(key, value),
                Now::Gone => self.delete(key),
            }
        }
    }

    /// Shows rows with `from <= key < to` in order of their keys: these over those that `below`
    /// shows.
    pub(super) fn each(
        &self,
        from: &[u8],
        to: &[u8],
        below: impl FnOnce(&mut Visit<'_>) -> Result<(), StoreError>,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        let range = (Bound::Included(from), Bound::Excluded(to));
        let mut points = self.points.range::<[u8], _>(range).peekable();
        let mut more = true;
        // Both sides are in order: at each row below, first take the changes before it.
        below(&mut |key, value| {
            let mut changed = false;
            while more && let Some((point, now)) = points.next_if(|(p, _)| p.as_slice() <= key) {
                changed = point == key;
                more = now.value().is_none_or(|value| visit(point, value));
            }
            if more && !changed && !self.removed(key) {
                more = visit(key, value);
            }
            more
        })?;
        for (point, now) in points {
            if !more {
                break;
            }
            more = now.value().is_none_or(|value| visit(point, value));
        }
        Ok(())
    }

    fn write_to(&self, family: Family, prefix: [u8; 6], batch: &mut Batch<'_>) {
        let full = |key: &[u8]| [prefix.as_slice(), key].concat();
        for (from, to) in &self.ranges {
            batch.delete_range(family, &full(from), &full(to));
        }
        for (key, now) in &self.points {
            match now.value() {
                Some(value) => batch.put(family, &full(key), value),
                None => batch.delete(family, &full(key)),
            }
        }
    }
}

/// Changes of a group's state.
#[derive(Debug, Default)]
pub(super) struct StateChanges {
    /// By the numbers of the tables in their declaration.
    tables: [TableChanges; Table::ALL.len()],
    /// Bodies that nothing needs any more.
    pub(super) released: Vec<BodyPart>,
}

impl StateChanges {
    /// Those of one table.
    pub(super) const fn of(&self, table: Table) -> &TableChanges {
        &self.tables[table as usize]
    }

    /// Those of one table, to be added to.
    pub(super) const fn of_mut(&mut self, table: Table) -> &mut TableChanges {
        &mut self.tables[table as usize]
    }

    /// Takes newer changes.
    pub(super) fn absorb(&mut self, newer: Self) {
        for (older, newer) in self.tables.iter_mut().zip(newer.tables) {
            older.absorb(newer);
        }
        self.released.extend(newer.released);
    }

    /// Memory that they take, roughly.
    pub(super) fn size_bytes(&self) -> usize {
        self.tables.iter().map(|changes| changes.size_bytes).sum()
    }

    /// Puts them into `batch`, for the state with this prefix. Bodies are left to the caller.
    pub(super) fn write_to(&self, prefix: [u8; 6], batch: &mut Batch<'_>) {
        for table in Table::ALL {
            self.of(table).write_to(Family::Table(table), prefix, batch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> Vec<u8> {
        vec![number]
    }

    #[test]
    fn what_came_and_went_leaves_nothing() {
        let mut changes = TableChanges::default();
        changes.insert(key(1), key(1));
        changes.put(key(1), key(2));
        changes.delete(key(1));
        assert!(changes.points.is_empty());
        assert_eq!(changes.size_bytes, 0);
        changes.put(key(1), key(1));
        changes.delete(key(1));
        assert_eq!(changes.get(&key(1)), Some(None), "it may have been there before");
    }

    #[test]
    fn a_row_that_took_the_place_of_a_removed_one_is_removed_below_as_well() {
        let (mut older, mut newer) = (TableChanges::default(), TableChanges::default());
        older.delete(key(1));
        newer.insert(key(1), key(2));
        older.absorb(newer);
        assert_eq!(older.get(&key(1)), Some(Some(key(2).as_slice())));
        older.delete(key(1));
        assert_eq!(older.get(&key(1)), Some(None));
        assert!(older.points.contains_key(&key(1)));
    }

    #[test]
    fn ranges_that_follow_each_other_are_one() {
        let mut changes = TableChanges::default();
        changes.insert(key(3), key(3));
        for from in 0..5 {
            changes.delete_range(key(from), key(from + 1));
        }
        assert_eq!(changes.ranges, [(key(0), key(5))]);
        assert_eq!((changes.points.len(), changes.size_bytes), (0, 0));
        assert_eq!(changes.get(&key(4)), Some(None));
        assert_eq!(changes.get(&key(5)), None);
    }
}
