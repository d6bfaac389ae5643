//! Stores the options of tenants and users, and applies the commands that need them.

use convoy_proto::objects::stored_options::Options;
use convoy_proto::objects::{
    ObjectKind, OptionsChange, StoredOptions, SuppressionChange, SuppressionEdit,
};
use prost::Message as _;

use super::machine::{EntryInfo, MetaMachine};
use super::rows::{decode, for_each_row};
use super::{keys, suppression, suppression_count};
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::directory::Contents;

/// Reads the stored options into the content of a directory.
pub(super) fn open(view: &dyn View, contents: &mut Contents) -> Result<(), MachineError> {
    for_each_row(view, keys::OPTIONS, |_, row| {
        contents.options.insert(decode(row)?);
        Ok(())
    })
}

impl MetaMachine {
    pub(super) fn change_options(
        &mut self,
        at: EntryInfo,
        OptionsChange { objects, options }: OptionsChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !Feature::ObjectOptions.is_enabled_at(self.cluster.level) {
            return Ok(CommandResult::Refused);
        }
        self.edit_objects(at, objects.unwrap_or_default(), options, changes)
    }

    pub(super) fn suppress_as_tenant(
        &mut self,
        at: EntryInfo,
        change: SuppressionChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !Feature::ObjectOptions.is_enabled_at(self.cluster.level) {
            return Ok(CommandResult::Refused);
        }
        self.note_object_command(at, changes);
        let edit = SuppressionEdit { change: Some(change), by_tenant: true, ..Default::default() };
        suppression::apply_edit(&self.cluster, at, edit, changes).map(Into::into)
    }

    pub(super) fn edit_suppressions(
        &mut self,
        at: EntryInfo,
        edit: SuppressionEdit,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !Feature::SuppressionUndo.is_enabled_at(self.cluster.level) {
            return Ok(CommandResult::Refused);
        }
        self.note_object_command(at, changes);
        suppression::apply_edit(&self.cluster, at, edit, changes).map(Into::into)
    }
}

/// Replaces the options of an object.
pub(super) fn put(contents: &mut Contents, row: StoredOptions, changes: &mut dyn Changes) {
    if row.is_default() {
        remove(contents, row.kind(), &row.name, changes);
        return;
    }
    if matches!(&row.options, Some(Options::Tenant(new)) if new.max_suppressions.is_none()) {
        suppression_count::delete(&row.name, changes);
    }
    changes.put(Table::State, &keys::options(row.kind(), &row.name), &row.encode_to_vec());
    contents.options.insert(row);
}

/// Returns the options of an object to their defaults.
pub(super) fn remove(
    contents: &mut Contents,
    kind: ObjectKind,
    name: &str,
    changes: &mut dyn Changes,
) {
    if contents.options.remove(kind, name) {
        changes.delete(Table::State, &keys::options(kind, name));
        if kind == ObjectKind::Tenant {
            suppression_count::delete(name, changes);
        }
    }
}
