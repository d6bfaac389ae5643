//! An in-memory change set, layered over older change sets or the database.
//!
//! A row that is inserted and deleted again before it reaches a lower layer leaves no tombstone.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

use convoy_state::machine::{BodyPart, Row, Table};

use super::StoreError;

/// The approximate memory overhead of a row, in addition to its key and value.
const ROW_BYTES: usize = 96;

/// The pending state of one key.
#[derive(Debug)]
pub(super) enum KeyChange {
    /// A row that no lower layer has.
    New(Vec<u8>),
    /// A row that may replace one in a lower layer.
    Set(Vec<u8>),
    /// A deletion, which hides any row in a lower layer.
    Gone,
}

impl KeyChange {
    pub(super) fn value(&self) -> Option<&[u8]> {
        match self {
            Self::New(value) | Self::Set(value) => Some(value),
            Self::Gone => None,
        }
    }

    fn size_bytes(&self) -> usize {
        self.value().map_or(0, <[u8]>::len)
    }
}

/// A callback for each row; it returns false to stop the iteration.
pub(super) type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> bool + 'v;

/// The changes to one table. Keys do not include the group and epoch prefix.
#[derive(Debug, Default)]
pub(super) struct TableChanges {
    /// Changes to single keys, which take precedence over `ranges`.
    pub(super) points: BTreeMap<Vec<u8>, KeyChange>,
    /// Deleted ranges, which hide the rows of lower layers.
    pub(super) ranges: Vec<(Vec<u8>, Vec<u8>)>,
    size_bytes: usize,
}

impl TableChanges {
    /// Returns `Some(Some(value))` if the row was set, `Some(None)` if it was deleted, and `None`
    /// if it is unchanged.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        match self.points.get(key) {
            Some(now) => Some(now.value()),
            None => self.removed(key).then_some(None),
        }
    }

    fn removed(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|(from, to)| from.as_slice() <= key && key < to.as_slice())
    }

    /// Adds a row whose key does not exist yet.
    pub(super) fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.set(key, value, KeyChange::New);
    }

    /// Sets a row.
    pub(super) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.set(key, value, KeyChange::Set);
    }

    fn set(&mut self, key: Vec<u8>, value: Vec<u8>, unseen: fn(Vec<u8>) -> KeyChange) {
        self.size_bytes += value.len();
        match self.points.entry(key) {
            Entry::Vacant(entry) => {
                self.size_bytes += entry.key().len() + ROW_BYTES;
                entry.insert(unseen(value));
            }
            Entry::Occupied(mut entry) => {
                self.size_bytes -= entry.get().size_bytes();
                let now = match entry.get() {
                    KeyChange::New(_) => KeyChange::New(value),
                    KeyChange::Set(_) | KeyChange::Gone => KeyChange::Set(value),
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
                entry.insert(KeyChange::Gone);
            }
            Entry::Occupied(mut entry) => {
                self.size_bytes -= entry.get().size_bytes();
                if matches!(entry.get(), KeyChange::New(_)) {
                    let (key, _) = entry.remove_entry();
                    self.size_bytes -= key.len() + ROW_BYTES;
                } else {
                    entry.insert(KeyChange::Gone);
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
            // Merge adjacent ranges, since rows are mostly deleted in consecutive steps from the
            // front.
            Some((_, end)) if *end == from => *end = to,
            _ => self.ranges.push((from, to)),
        }
    }

    /// Merges newer changes into these.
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
                KeyChange::New(value) => self.insert(key, value),
                KeyChange::Set(value) => self.put(key, value),
                KeyChange::Gone => self.delete(key),
            }
        }
    }

    /// A copy that has the same effect on the keys that begin with `start`.
    pub(super) fn copy_of(&self, start: &[u8]) -> Self {
        let mut copy = Self { ranges: self.ranges.clone(), ..Self::default() };
        let points = self.points.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        for (key, change) in points.take_while(|(key, _)| key.starts_with(start)) {
            match change.value() {
                Some(value) => copy.put(key.clone(), value.to_vec()),
                None => copy.delete(key.clone()),
            }
        }
        copy
    }

    /// The rows that [`Self::each`] visits, until their number or size reaches its limit.
    pub(super) fn page(
        &self,
        from: &[u8],
        to: &[u8],
        below: impl FnOnce(&mut Visit<'_>) -> Result<(), StoreError>,
        limit: usize,
        max_bytes: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let mut take = |key: &[u8], value: &[u8]| {
            rows.push(Row { key: key.to_vec(), value: value.to_vec() });
            bytes += key.len() + value.len();
            rows.len() < limit && bytes < max_bytes
        };
        self.each(from, to, below, &mut take)?;
        rows.truncate(limit);
        Ok(rows)
    }

    /// Visits the rows with `from <= key < to` in key order, merging these changes with the rows
    /// that `below` yields.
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
        // Both inputs are sorted: before each row of the lower layer, visit the changes that
        // precede it.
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
}

/// The changes to all tables of a group's state.
#[derive(Debug, Default)]
pub(super) struct StateChanges {
    /// Indexed by the discriminant of `Table`.
    tables: [TableChanges; Table::ALL.len()],
    /// Body parts that the state no longer needs.
    pub(super) released: Vec<BodyPart>,
}

impl StateChanges {
    /// The changes to one table.
    pub(super) const fn of(&self, table: Table) -> &TableChanges {
        &self.tables[table as usize]
    }

    /// Mutable access to the changes to one table.
    pub(super) const fn of_mut(&mut self, table: Table) -> &mut TableChanges {
        &mut self.tables[table as usize]
    }

    /// Merges newer changes into these.
    pub(super) fn absorb(&mut self, newer: Self) {
        for (older, newer) in self.tables.iter_mut().zip(newer.tables) {
            older.absorb(newer);
        }
        self.released.extend(newer.released);
    }

    /// The approximate memory used by the changes.
    pub(super) fn size_bytes(&self) -> usize {
        self.tables.iter().map(|changes| changes.size_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> Vec<u8> {
        vec![number]
    }

    #[test]
    fn a_row_inserted_and_deleted_leaves_no_tombstone() {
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
    fn deleting_a_reinserted_row_keeps_the_tombstone() {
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
    fn adjacent_deleted_ranges_are_merged() {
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
