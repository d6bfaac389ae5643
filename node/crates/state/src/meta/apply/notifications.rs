//! Stores the silences, and the findings that each target of notifications knows, in one row.

use std::sync::Arc;

use convoy_proto::notifications::notification_change::Kind;
use convoy_proto::notifications::{NotificationChange, NotificationState};
use prost::Message as _;

use super::keys::NOTIFICATIONS;
use super::machine::{EntryInfo, MetaMachine};
use super::rows::decode;
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};

const MAX_SILENCES: usize = 200;
/// Beyond this, the target that changed longest ago is forgotten. Far fewer can be configured.
const MAX_TARGETS: usize = 32;

pub(super) fn open(view: &dyn View) -> Result<Arc<NotificationState>, MachineError> {
    decode(&view.get(Table::State, NOTIFICATIONS)?.unwrap_or_default()).map(Arc::new)
}

impl MetaMachine {
    /// Yields 1 if the state has changed, and otherwise 0. A silence beyond the limit is refused.
    pub(super) fn change_notifications(
        &mut self,
        at: EntryInfo,
        change: NotificationChange,
        changes: &mut dyn Changes,
    ) -> CommandResult {
        let is_enabled = Feature::Notifications.is_enabled_at(self.cluster.level);
        let Some(kind) = change.kind.filter(|_| is_enabled) else { return CommandResult::Refused };
        let mut state = NotificationState::clone(&self.cluster.directory.notifications());
        state.silences.retain(|old| old.until > at.proposed_at);
        let before = state.clone();
        match kind {
            Kind::Target(new) => {
                state.targets.retain(|old| old.id != new.id);
                if !new.announced.is_empty() || !new.error.is_empty() {
                    state.targets.insert(0, new);
                    state.targets.truncate(MAX_TARGETS);
                }
            }
            Kind::Silence(new) => {
                state.silences.retain(|old| old.name != new.name || old.subject != new.subject);
                state.silences.extend((new.until > at.proposed_at).then_some(new));
                if state.silences.len() > MAX_SILENCES {
                    return CommandResult::Refused;
                }
                self.note_object_command(at, changes);
            }
        }
        let is_changed = state != before;
        changes.put(Table::State, NOTIFICATIONS, &state.encode_to_vec());
        self.cluster.directory.contents().write().notifications = Arc::new(state);
        CommandResult::Number(is_changed.into())
    }
}
