//! A limit on the number of writes in the write-ahead log (WAL).
//!
//! After a crash, RocksDB inserts every write of the WAL into a write buffer and flushes the
//! buffers before the store opens. The time for that depends on the number of writes more than on
//! their size, but RocksDB limits only the size, which admits over a million rows of recipients.

use std::fs::File;
use std::io::Read as _;

use super::Database;
use crate::db::StoreError;
use crate::db::integrity::{self, wal};

/// The size of the header of a WAL record, and of the header of the write batch in it.
const HEADER_BYTES: (usize, usize) = (7, 12);

impl Database {
    /// Flushes all write buffers, which empties the WAL, if it holds more than `limit` writes.
    /// Returns a sequence number up to which no write would be replayed. `flushed` is the result of
    /// the previous call, or 0.
    pub(crate) fn limit_replay(&self, flushed: u64, limit: u64) -> Result<u64, StoreError> {
        let latest = self.db.latest_sequence_number();
        let is_within = |flushed: u64| latest.saturating_sub(flushed) <= limit;
        if is_within(flushed) {
            return Ok(flushed);
        }
        // Large bodies fill the WAL first, and RocksDB then flushes by itself.
        let Some(first) = self.first_logged()? else { return Ok(flushed) };
        let flushed = flushed.max(first.saturating_sub(1));
        if is_within(flushed) {
            return Ok(flushed);
        }
        self.write_buffers()?;
        Ok(latest)
    }

    /// The sequence number of the first write in the WAL; `None` if the WAL is empty.
    fn first_logged(&self) -> Result<Option<u64>, StoreError> {
        let logs = integrity::numbered(self.dir(), "log").map_err(StoreError::file(self.dir()))?;
        // Skip a file that is empty, or that was deleted after it was listed.
        Ok(logs.into_iter().find_map(|(_, path)| {
            let mut head = [0; HEADER_BYTES.0 + HEADER_BYTES.1];
            File::open(path).ok()?.read_exact(&mut head).ok()?;
            Some(*wal::sequences(&head[HEADER_BYTES.0..])?.start())
        }))
    }
}

#[cfg(test)]
mod tests {
    use convoy_state::machine::Table;

    use super::*;
    use crate::db::database::{Family, Sizes};

    const LIMIT: u64 = 1000;
    const ROWS: Family = Family::Table(Table::Recipient);

    fn write(database: &Database, keys: std::ops::Range<u64>) {
        let mut batch = database.batch();
        keys.for_each(|key| batch.put(ROWS, &key.to_be_bytes(), b"row"));
        // A single row in another family is enough to keep a WAL file.
        batch.put(Family::Meta, b"applied", b"");
        database.write(batch, true).unwrap();
    }

    fn tables(database: &Database) -> usize {
        database.table_files().unwrap().len()
    }

    #[test]
    fn the_wal_is_emptied_when_it_exceeds_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        write(&database, 0..LIMIT - 1);
        assert_eq!((database.limit_replay(0, LIMIT).unwrap(), tables(&database)), (0, 0));
        write(&database, LIMIT - 1..LIMIT);
        assert_eq!((database.limit_replay(0, LIMIT).unwrap(), tables(&database)), (LIMIT + 2, 2));
        write(&database, LIMIT..LIMIT + 5);
        // Dropping the database flushes nothing, like a crash.
        drop(database);
        let mut writes = 0;
        for (_, path) in integrity::numbered(dir.path(), "log").unwrap() {
            let count = |item: wal::Item<'_>| match item {
                wal::Item::Record { bytes, .. } => writes += wal::sequences(bytes).unwrap().count(),
                wal::Item::Flaw { at } => panic!("flaw at {at}"),
            };
            wal::read(File::open(path).unwrap(), count).unwrap();
        }
        assert_eq!(writes, 6);
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        let rows = database.scan(ROWS, &[], &[u8::MAX], usize::MAX).unwrap();
        assert_eq!(rows.len() as u64, LIMIT + 5);
    }

    #[test]
    fn writes_that_were_flushed_for_another_reason_do_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        write(&database, 0..LIMIT);
        drop(database);
        let database = Database::open(dir.path(), &Sizes::default()).unwrap();
        let before = tables(&database);
        write(&database, 0..LIMIT / 2);
        let flushed = database.limit_replay(0, LIMIT).unwrap();
        assert!((LIMIT + 1..=LIMIT + 2).contains(&flushed), "{flushed}");
        assert_eq!(tables(&database), before);
    }
}
