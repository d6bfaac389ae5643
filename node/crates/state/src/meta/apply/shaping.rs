//! Applying updates to the controllers of adaptive shaping.

use std::sync::Arc;

use convoy_schema::objects::{Action, ActionLog};
use convoy_schema::shaping::{Controller, Update, Updates};
use prost::Message as _;

use super::EntryInfo;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::actions;
use crate::meta::model::{BadRow, Cluster};
use crate::meta::shaping::Controllers;

/// The key prefix of controllers.
const PREFIX: &[u8] = b"cluster/shaping/";
/// The author in the log of automatic actions.
const AUTHOR: &str = "adaptive shaping";

/// Loads the controllers from the state.
pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    let controllers = Arc::make_mut(&mut cluster.shaping);
    for_each_row(view, PREFIX, |_, value| {
        let controller: Controller = decode(value)?;
        let source = controller.source.parse().map_err(|_| BadRow("a source address"))?;
        controllers.insert(source, controller);
        Ok(())
    })
}

pub(super) fn apply(
    cluster: &mut Cluster,
    at: EntryInfo,
    Updates { updates }: Updates,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let controllers = Arc::make_mut(&mut cluster.shaping);
    let mut applied = 0;
    for Update { controller, remove, action, evidence, node } in updates {
        if !store(controllers, at, controller.unwrap_or_default(), remove, changes) {
            continue;
        }
        applied += 1;
        if !action.is_empty() {
            let action = Action {
                log: ActionLog::Automatic.into(),
                at: at.proposed_at,
                node,
                author: AUTHOR.to_owned(),
                command: action,
                result: evidence,
                ..Action::default()
            };
            actions::append(action, changes)?;
        }
    }
    Ok(CommandResult::Number(applied))
}

/// Returns false if the update is stale or invalid, or there is no room for another controller.
fn store(
    controllers: &mut Controllers,
    at: EntryInfo,
    controller: Controller,
    remove: bool,
    changes: &mut dyn Changes,
) -> bool {
    let Ok(source) = controller.source.parse() else { return false };
    let revision = controllers.get(&controller.provider, source).map_or(0, |old| old.revision);
    if revision != controller.revision || (revision == 0 && (remove || controllers.is_full())) {
        return false;
    }
    let key = [PREFIX, format!("{source}/{}", controller.provider).as_bytes()].concat();
    if remove {
        changes.delete(Table::State, &key);
        controllers.remove(&controller.provider, source);
    } else {
        let controller =
            Controller { revision: at.index, updated_at: at.proposed_at, ..controller };
        changes.put(Table::State, &key, &controller.encode_to_vec());
        controllers.insert(source, controller);
    }
    true
}

#[cfg(test)]
mod tests {
    use convoy_schema::admin::ActionsRequest;

    use super::*;
    use crate::machine::Memory;

    fn update(revision: u64, remove: bool) -> Updates {
        let (provider, source) = ("a.example".to_owned(), "192.0.2.1".to_owned());
        let controller = Some(Controller { provider, source, revision, ..Controller::default() });
        let update = Update { controller, remove, action: "cut".into(), ..Update::default() };
        Updates { updates: vec![update] }
    }

    #[test]
    fn only_current_updates_are_stored_and_recorded() {
        let (mut cluster, mut state) = (Cluster::default(), Memory::default());
        for (index, updates, expected, stored) in [
            (2, update(0, true), CommandResult::Number(0), 0),
            (3, update(0, false), CommandResult::Number(1), 1),
            (4, update(0, false), CommandResult::Number(0), 1),
            (5, update(3, false), CommandResult::Number(1), 1),
            (6, update(3, true), CommandResult::Number(0), 1),
            (7, update(5, true), CommandResult::Number(1), 0),
        ] {
            let at = EntryInfo { index, proposed_at: index };
            assert_eq!(apply(&mut cluster, at, updates, &mut state).unwrap(), expected, "{index}");
            let mut reopened = Cluster::default();
            open(&state, &mut reopened).unwrap();
            assert_eq!(reopened.shaping, cluster.shaping);
            assert_eq!(cluster.shaping.all().count(), stored, "{index}");
        }
        let log = ActionLog::Automatic.into();
        let request = ActionsRequest { log, max_items: 10, ..ActionsRequest::default() };
        let found = actions::find(&state, &request).unwrap().actions;
        assert_eq!(found.iter().map(|action| action.at).collect::<Vec<_>>(), [7, 5, 3]);
    }
}
