//! Takes the purges of Raft logs out of a record of the WAL.
//!
//! A purge follows the write of the state that includes the purged entries. If that write is lost in
//! a gap of the WAL, a salvage needs the entries to rebuild it.

use convoy_base::id::GroupId;
use prost::encoding::decode_varint;

use super::{Batch, Database, Family};
use crate::db::keys;

/// The sequence number and the number of operations.
const HEADER_BYTES: usize = 12;
// The operations that the store uses (`ValueType` in `db/dbformat.h`). The iterator of the rocksdb
// crate stops at a range deletion.
const DELETE: u64 = 4;
const PUT: u64 = 5;
const DELETE_RANGE: u64 = 14;

/// The other operations of `record`, as a batch for `target`; `None` if one of them is unknown.
pub(super) fn without_purges<'a>(record: &[u8], target: &'a Database) -> Option<Batch<'a>> {
    let (mut rest, mut batch) = (record.get(HEADER_BYTES..)?, target.batch());
    while !rest.is_empty() {
        let operation = decode_varint(&mut rest).ok()?;
        // Number 0 is RocksDB's default family, which is not used.
        let family = *Family::ALL.get(number(&mut rest)?.checked_sub(1)?)?;
        let key = slice(&mut rest)?;
        let value = if operation == DELETE { &[] } else { slice(&mut rest)? };
        let group = GroupId(u32::from_be_bytes(*key.first_chunk()?));
        match (operation, family) {
            (DELETE_RANGE, Family::Log) if *key == keys::log(group, 0)[..] => {}
            (PUT, Family::Meta) if *key == keys::meta(group, keys::Meta::Purged)[..] => {}
            (DELETE_RANGE, _) => batch.delete_range(family, key, value),
            (PUT, _) => batch.put(family, key, value),
            (DELETE, _) => batch.delete(family, key),
            _ => return None,
        }
    }
    Some(batch)
}

fn number(rest: &mut &[u8]) -> Option<usize> {
    decode_varint(rest).ok()?.try_into().ok()
}

fn slice<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = number(rest)?;
    rest.split_off(..length)
}
