//! Reading the entries of a log from the database, with the checksums of their bodies.

use std::ops::Range;

use convoy_base::id::GroupId;
use convoy_proto::storage as proto;
use convoy_state::machine::BodyPart;

use crate::db::database::verify::STEP_BYTES;
use crate::db::database::{Database, Family, decode};
use crate::db::entry::{LogEntry, body_part};
use crate::db::{StoreError, keys};

/// Reads entries and their bodies. Entries that were removed meanwhile are absent.
pub(super) fn read(
    database: &Database,
    group: GroupId,
    range: Range<u64>,
    limit_bytes: usize,
) -> Result<Vec<LogEntry>, StoreError> {
    let (from, to) = (keys::log(group, range.start), keys::log(group, range.end));
    let (mut entries, mut size) = (Vec::new(), 0);
    let mut failure = None;
    database.each(Family::Log, &from, &to, |key, value| {
        match read_entry(database, group, key, value) {
            Ok(entry) => {
                size += entry.size_bytes();
                entries.push(entry);
                size < limit_bytes
            }
            Err(error) => {
                failure = Some(error);
                false
            }
        }
    })?;
    failure.map_or(Ok(entries), Err)
}

fn read_entry(
    database: &Database,
    group: GroupId,
    key: &[u8],
    value: &[u8],
) -> Result<LogEntry, StoreError> {
    let index = index_of(group, key)?;
    LogEntry::from_record(index, decode(value)?, |part, expected| {
        let part = BodyPart { index, part };
        // Accept an empty value too: it is the tombstone that replaces a lost body.
        let is_intact = |bytes: &Vec<u8>| bytes.is_empty() || body_part(bytes) == *expected;
        let bytes = database.body(group, part)?.filter(is_intact);
        if bytes.is_none() {
            database.suspects.add((group, part), Some(expected.size_bytes));
        }
        Ok(bytes)
    })
}

pub(super) fn index_of(group: GroupId, key: &[u8]) -> Result<u64, StoreError> {
    keys::log_index(key).ok_or_else(|| StoreError::Damaged(format!("key in the log of {group}")))
}

/// One step of the scrub: reads entries from index `from` on. Returns their size, and the index to
/// continue at unless the log has ended.
pub(crate) fn verify_entries(
    database: &Database,
    group: GroupId,
    from: u64,
) -> Result<(usize, Option<u64>), StoreError> {
    let entries = read(database, group, from..u64::MAX, STEP_BYTES)?;
    let size = entries.iter().map(LogEntry::size_bytes).sum();
    Ok((size, entries.last().filter(|_| size >= STEP_BYTES).map(|last| last.id.index + 1)))
}

/// The size and checksum of a part of a body, while its entry is in the log.
pub(crate) fn expected_part(
    database: &Database,
    group: GroupId,
    part: BodyPart,
) -> Result<Option<proto::BodyPart>, StoreError> {
    let record: Option<proto::LogRecord> =
        database.message(Family::Log, &keys::log(group, part.index))?;
    let Some(proto::log_record::Payload::Normal(normal)) = record.and_then(|record| record.payload)
    else {
        return Ok(None);
    };
    Ok(normal.bodies.get(usize::from(part.part)).copied())
}
