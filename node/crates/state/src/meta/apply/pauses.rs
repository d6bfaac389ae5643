//! Applying changes to the pause rules, which are stored in a single row.

use convoy_proto::objects::{Pause, PauseTarget};
use convoy_proto::pauses::{PauseType, stops_user};
use convoy_proto::storage as proto;
use prost::Message as _;

use super::keys::SWITCHES;
use super::machine::{EntryInfo, MetaMachine};
use super::rows::decode;
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::own_pauses::OwnMail;
use crate::meta::pause::{PauseAction, PauseKind, PauseOutcome, PauseRules, codec};
use crate::undecodable::Unreadable;

pub(super) fn open(view: &dyn View) -> Result<PauseRules, MachineError> {
    Ok(match view.get(Table::State, SWITCHES)? {
        Some(row) => codec::read_switches(decode(&row)?),
        None => PauseRules::default(),
    })
}

impl MetaMachine {
    /// Pauses without a note, or resumes everything that a pattern matches.
    pub(super) fn switch(
        &mut self,
        at: EntryInfo,
        change: proto::SwitchChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let unreadable = |e: Unreadable| MachineError::Inconsistent(e.to_string());
        let change = codec::read_switch_change(change).map_err(unreadable)?;
        let outcome = self.switches.apply(&change);
        let resumes_jobs =
            (change.switch, change.turn) == (PauseKind::PausedJobs, PauseAction::Off);
        if resumes_jobs && outcome == PauseOutcome::Changed {
            self.note_resumption(at, (None, change.what), changes);
        }
        Ok(self.store_rules(outcome, changes))
    }

    /// The type of the rule that a change concerns. A node that does not know a type takes the
    /// change for that of a tenant's job or for none, so all do that until the format has the type.
    fn rule_type(
        &mut self,
        at: EntryInfo,
        pause: &Pause,
        changes: &mut dyn Changes,
    ) -> Option<PauseType> {
        let (kind, level) = (PauseType::of(pause), self.cluster.level);
        if stops_user(pause) && Feature::Senders.is_enabled_at(level) {
            self.note_object_command(at, changes);
            return kind;
        }
        let is_own = kind.and_then(|kind| OwnMail::of(kind, &pause.name)).is_some();
        match pause.tenant {
            Some(_) if is_own && Feature::SelfService.is_enabled_at(level) => kind,
            Some(_) => Some(PauseType::TenantJob),
            None => PauseKind::of(pause).and(kind),
        }
    }

    pub(super) fn add_pause(
        &mut self,
        at: EntryInfo,
        pause: Pause,
        changes: &mut dyn Changes,
    ) -> CommandResult {
        let kind = self.rule_type(at, &pause, changes).filter(|_| pause.note.is_some());
        let Some(kind) = kind else { return CommandResult::Changed(0) };
        let may_renew = kind != PauseType::TenantJob
            || Feature::TenantJobPauses.is_enabled_at(self.cluster.level);
        let outcome = self.switches.add(kind, pause, may_renew);
        self.store_rules(outcome, changes)
    }

    pub(super) fn end_pause(
        &mut self,
        at: EntryInfo,
        pause: Pause,
        changes: &mut dyn Changes,
    ) -> CommandResult {
        let kind = self.rule_type(at, &pause, changes);
        let outcome = kind.map_or(PauseOutcome::Unchanged, |kind| self.switches.end(kind, &pause));
        if (outcome, pause.target()) == (PauseOutcome::Changed, PauseTarget::Job) {
            self.note_resumption(at, (pause.tenant, pause.name), changes);
        }
        self.store_rules(outcome, changes)
    }

    /// Stores the pause rules if they have changed.
    fn store_rules(&self, outcome: PauseOutcome, changes: &mut dyn Changes) -> CommandResult {
        match outcome {
            PauseOutcome::Changed => {
                let row = codec::switches(&self.switches).encode_to_vec();
                changes.put(Table::State, SWITCHES, &row);
                CommandResult::Changed(1)
            }
            PauseOutcome::Unchanged => CommandResult::Changed(0),
            PauseOutcome::TooMany => CommandResult::Refused,
        }
    }
}
