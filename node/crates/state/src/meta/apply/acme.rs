//! Stores the state of ACME in a single row, with compare-and-swap.

use std::sync::Arc;

use convoy_proto::storage::AcmeState;
use prost::Message as _;

use super::keys::ACME;
use super::rows::decode;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::acme::StoredAcme;
use crate::meta::model::Cluster;

/// Maximum size of the row. The largest that the limits of names and responses allow is smaller.
const MAX_BYTES: usize = 512 << 10;

pub(super) fn open(view: &dyn View) -> Result<StoredAcme, MachineError> {
    let row = view.get(Table::State, ACME)?.unwrap_or_default();
    Ok(StoredAcme(Arc::new(decode(&row)?)))
}

/// Replaces the state. The version check keeps a former leader from overwriting a newer state.
pub(super) fn set(cluster: &mut Cluster, row: &[u8], changes: &mut dyn Changes) -> CommandResult {
    if row.len() > MAX_BYTES {
        return CommandResult::Refused;
    }
    let follows = |state: &AcmeState| state.version == cluster.acme.0.version + 1;
    let Some(state) = AcmeState::decode(row).ok().filter(follows) else {
        return CommandResult::Refused;
    };
    changes.put(Table::State, ACME, row);
    cluster.acme = StoredAcme(Arc::new(state));
    CommandResult::Done
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Memory;

    #[test]
    fn only_the_next_acme_version_is_stored() {
        let mut state = Memory::default();
        let mut cluster = Cluster::default();
        let row = |version| AcmeState { version, ..AcmeState::default() }.encode_to_vec();
        assert_eq!(set(&mut cluster, b"\xff", &mut state), CommandResult::Refused);
        for (version, is_stored) in [(2, false), (1, true), (1, false), (2, true)] {
            let result = set(&mut cluster, &row(version), &mut state);
            assert_eq!(result == CommandResult::Done, is_stored, "{version}");
        }
        assert_eq!(cluster.acme.0.version, 2);
        assert_eq!(open(&state).unwrap(), cluster.acme);
    }
}
