//! Reading the rows of the meta group's state.

use prost::Message;

use crate::machine::{MachineError, Table, View};
use crate::meta::model::BadRow;

impl From<BadRow> for MachineError {
    fn from(error: BadRow) -> Self {
        Self::Inconsistent(error.to_string())
    }
}

pub(super) fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, MachineError> {
    M::decode(bytes).map_err(|e| MachineError::Inconsistent(e.to_string()))
}

/// Calls `take` for each row whose key begins with `prefix`.
pub(super) fn for_each_row(
    view: &dyn View,
    prefix: &[u8],
    mut take: impl FnMut(&[u8], &[u8]) -> Result<(), MachineError>,
) -> Result<(), MachineError> {
    let mut end = prefix.to_vec();
    // Every prefix ends in a slash, so incrementing its last byte gives an end key beyond all node
    // ids, group ids, hashes and addresses that can follow it.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    for row in view.scan(Table::State, prefix, &end, usize::MAX)? {
        take(&row.key, &row.value)?;
    }
    Ok(())
}

pub(super) fn number(view: &dyn View, key: &[u8]) -> Result<Option<u64>, MachineError> {
    let Some(row) = view.get(Table::State, key)? else { return Ok(None) };
    let bytes = row.as_slice().try_into().map_err(|_| BadRow("a number"))?;
    Ok(Some(u64::from_be_bytes(bytes)))
}
