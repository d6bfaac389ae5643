//! Applying updates to the controllers of adaptive shaping.

use std::sync::Arc;

use convoy_proto::objects::{Action, ActionLog};
use convoy_proto::shaping::{
    Controller, ScopedController, ScopedUpdate, ScopedUpdates, Update, Updates,
};
use prost::Message as _;

use super::machine::EntryInfo;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::actions;
use crate::meta::model::{BadRow, Cluster};
use crate::meta::shaping::Controllers;

/// The key prefix of the controllers of source addresses.
pub(super) const PREFIX: &[u8] = b"cluster/shaping/";
/// The key prefix of scoped controllers.
pub(super) const SCOPED_PREFIX: &[u8] = b"cluster/scoped-shaping/";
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
    })?;
    for_each_row(view, SCOPED_PREFIX, |_, value| {
        controllers.insert_scoped(decode(value)?);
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
        if store(controllers, at, controller.unwrap_or_default(), remove, changes) {
            applied += 1;
            record(at, node, action, evidence, changes)?;
        }
    }
    Ok(CommandResult::Number(applied))
}

pub(super) fn apply_scoped(
    cluster: &mut Cluster,
    at: EntryInfo,
    ScopedUpdates { updates }: ScopedUpdates,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let controllers = Arc::make_mut(&mut cluster.shaping);
    let mut applied = 0;
    for ScopedUpdate { scoped, remove, action, evidence, node } in updates {
        if store_scoped(controllers, at, scoped.unwrap_or_default(), remove, changes) {
            applied += 1;
            record(at, node, action, evidence, changes)?;
        }
    }
    Ok(CommandResult::Number(applied))
}

/// Adds an update's action, if it has one, to the log of automatic actions.
fn record(
    at: EntryInfo,
    node: u64,
    action: String,
    evidence: String,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    if action.is_empty() {
        return Ok(());
    }
    let action = Action {
        log: ActionLog::Automatic.into(),
        at: at.proposed_at,
        node,
        author: AUTHOR.to_owned(),
        command: action,
        result: evidence,
        ..Action::default()
    };
    actions::append(action, changes).map(drop)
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

/// Like `store`, for a scoped controller.
fn store_scoped(
    controllers: &mut Controllers,
    at: EntryInfo,
    mut row: ScopedController,
    remove: bool,
    changes: &mut dyn Changes,
) -> bool {
    let subject = row.key().into_owned();
    let (scope, provider, subject) = (row.scope(), &row.state().provider, subject.as_str());
    let old = controllers.scoped(provider, scope, subject);
    let revision = old.map_or(0, |old| old.state().revision);
    if revision != row.state().revision
        || (revision == 0 && (remove || !controllers.has_room_for_scoped(provider, scope)))
    {
        return false;
    }
    // The length keeps the keys unique, whatever the two names contain.
    let name = format!("{}/{}/{provider}/{subject}", row.scope, provider.len());
    let key = [SCOPED_PREFIX, name.as_bytes()].concat();
    if remove {
        changes.delete(Table::State, &key);
        controllers.remove_scoped(provider, scope, subject);
    } else {
        let state = row.state_mut();
        (state.revision, state.updated_at) = (at.index, at.proposed_at);
        changes.put(Table::State, &key, &row.encode_to_vec());
        controllers.insert_scoped(row);
    }
    true
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::ActionsRequest;
    use convoy_proto::shaping::Scope;

    use super::*;
    use crate::machine::Memory;
    use crate::meta::shaping::MAX_SCOPED_PER_PROVIDER;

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

    fn scoped(provider: &str, scope: Scope, subject: &str, revision: u64) -> ScopedUpdate {
        let mut row = ScopedController::new(provider, scope, subject);
        row.state_mut().revision = revision;
        ScopedUpdate { scoped: Some(row), ..ScopedUpdate::default() }
    }

    #[test]
    fn only_current_and_valid_scoped_updates_are_stored() {
        let (mut cluster, mut state) = (Cluster::default(), Memory::default());
        let sender = |revision| scoped("a.example", Scope::SenderDomain, "b.example", revision);
        for (index, update, expected, stored) in [
            (2, ScopedUpdate { remove: true, ..sender(0) }, 0, 0),
            (3, sender(0), 1, 1),
            (4, sender(0), 0, 1),
            (5, scoped("a.example", Scope::RecipientDomain, "b.example", 0), 1, 2),
            (6, scoped("a.example", Scope::Unspecified, "b.example", 0), 0, 2),
            (7, sender(3), 1, 2),
            (8, ScopedUpdate { remove: true, ..sender(7) }, 1, 1),
        ] {
            let at = EntryInfo { index, proposed_at: index };
            let updates = ScopedUpdates { updates: vec![update] };
            let result = apply_scoped(&mut cluster, at, updates, &mut state).unwrap();
            assert_eq!(result, CommandResult::Number(expected), "{index}");
            let mut reopened = Cluster::default();
            open(&state, &mut reopened).unwrap();
            assert_eq!(reopened.shaping, cluster.shaping);
            assert_eq!(cluster.shaping.all_scoped().count(), stored, "{index}");
            assert_eq!(cluster.shaping.all().count(), 0);
        }
    }

    #[test]
    fn the_senders_of_one_provider_leave_room_for_other_controllers() {
        let (mut cluster, mut state) = (Cluster::default(), Memory::default());
        let sender = |n| scoped("a.example", Scope::SenderDomain, &format!("{n}.example"), 0);
        let mut updates: Vec<_> = (0..MAX_SCOPED_PER_PROVIDER + 5).map(sender).collect();
        updates.push(scoped("a.example", Scope::RecipientDomain, "b.example", 0));
        updates.push(scoped("c.example", Scope::SenderDomain, "b.example", 0));
        let at = EntryInfo { index: 1, proposed_at: 1 };
        let result = apply_scoped(&mut cluster, at, ScopedUpdates { updates }, &mut state).unwrap();
        assert_eq!(result, CommandResult::Number(MAX_SCOPED_PER_PROVIDER as u64 + 2));
    }
}
