//! Applying changes to the diversions of pools.

use std::sync::Arc;

use convoy_proto::objects::{Action, Diversion, DiversionChange, DiversionChanges, DiversionState};
use prost::Message as _;

use super::keys;
use super::machine::EntryInfo;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::actions;
use crate::meta::diversions::{Diversions, MAX_DIVERSIONS};
use crate::meta::model::Cluster;

/// Loads the diversions from the state.
pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    let diversions = Arc::make_mut(&mut cluster.diversions);
    for_each_row(view, keys::DIVERSIONS, |_, value| {
        diversions.insert(decode(value)?);
        Ok(())
    })
}

/// Applies all changes and records their actions, or else refuses all of them.
pub(super) fn apply(
    cluster: &mut Cluster,
    at: EntryInfo,
    batch: DiversionChanges,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    if !is_acceptable(&cluster.diversions, &batch) {
        return Ok(CommandResult::Refused);
    }
    let diversions = Arc::make_mut(&mut cluster.diversions);
    for DiversionChange { diversion, action } in batch.changes {
        let Some(diversion) = diversion else { continue };
        if diversion.state() == DiversionState::Unspecified {
            changes.delete(Table::State, &keys::diversion(&diversion));
            diversions.remove(&diversion.pool, &diversion.provider);
        } else {
            let diversion = Diversion { version: at.index, ..diversion };
            changes.put(Table::State, &keys::diversion(&diversion), &diversion.encode_to_vec());
            diversions.insert(diversion);
        }
        if let Some(action) = action {
            actions::append(Action { at: at.proposed_at, ..action }, changes)?;
        }
    }
    Ok(CommandResult::Done)
}

fn is_acceptable(known: &Diversions, batch: &DiversionChanges) -> bool {
    let proposed = || batch.changes.iter().filter_map(|change| change.diversion.as_ref());
    let is_current = |new: &Diversion| {
        known.get(&new.pool, &new.provider).map_or(0, |old| old.version) == new.version
    };
    let added = proposed().filter(|new| new.version == 0).count();
    proposed().all(is_current) && known.all().count() + added <= MAX_DIVERSIONS
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::ActionsRequest;

    use super::*;
    use crate::machine::Memory;

    fn batch(changes: &[(&str, DiversionState, u64)]) -> DiversionChanges {
        let change = |(provider, state, version): &(&str, DiversionState, u64)| DiversionChange {
            diversion: Some(Diversion {
                pool: "news".into(),
                provider: (*provider).into(),
                state: (*state).into(),
                version: *version,
                ..Diversion::default()
            }),
            action: Some(Action::default()),
        };
        DiversionChanges { changes: changes.iter().map(change).collect() }
    }

    #[test]
    fn a_change_applies_once_with_its_action_and_survives_a_restart() {
        use CommandResult::{Done, Refused};
        use DiversionState::{Active, Stopped, Unspecified};
        let (mut state, mut cluster) = (Memory::default(), Cluster::default());
        let start = [("a.example", Active, 0), ("*", Active, 0), ("*.example", Active, 0)];
        let steps = [
            (&start[..], Done, "a.example *.example *"),
            (&start, Refused, "a.example *.example *"),
            (&[("*", Unspecified, 2), ("a.example", Stopped, 1)], Refused, "a.example *.example *"),
            (&[("*", Unspecified, 2), ("a.example", Stopped, 2)], Done, "a.example *.example"),
        ];
        for (index, (changes, result, providers)) in (2..).zip(steps) {
            let at = EntryInfo { index, proposed_at: 0 };
            assert_eq!(apply(&mut cluster, at, batch(changes), &mut state).unwrap(), result);
            let found = cluster.diversions.matching("a.example").map(|one| one.provider.as_str());
            assert_eq!(found.collect::<Vec<_>>().join(" "), providers, "entry {index}");
            let mut reopened = Cluster::default();
            open(&state, &mut reopened).unwrap();
            assert_eq!(reopened.diversions, cluster.diversions);
        }
        let all = ActionsRequest { max_items: 100, ..ActionsRequest::default() };
        assert_eq!(actions::find(&state, &all).unwrap().actions.len(), 5);
    }
}
