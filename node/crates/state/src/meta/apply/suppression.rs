//! Stores the suppression lists.

use convoy_proto::objects::SuppressionChange;

use super::members::EntryInfo;
use crate::machine::{Changes, CommandResult, MachineError};
use crate::meta::directory::Directory;

// SCAFFOLD: to be implemented.
pub(super) fn apply(
    _directory: &Directory,
    _at: EntryInfo,
    _change: SuppressionChange,
    _changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    Ok(CommandResult::Refused)
}

// SCAFFOLD: to be implemented.
pub(super) fn delete_list(_tenant: &str, _changes: &mut dyn Changes) -> Result<(), MachineError> {
    Ok(())
}
