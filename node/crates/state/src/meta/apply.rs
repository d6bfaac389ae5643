//! The state machine of the meta group, which holds the pause rules and the cluster metadata.

mod acme;
mod breakers;
mod ca_rotation;
mod diversions;
pub mod export;
pub mod keys;
pub mod members;
mod objects;
mod operator_certs;
mod recipient_secrets;
mod restore;
mod shaping;
mod suppression;
mod throttle;
pub mod tls;
pub mod warm_up;

use std::sync::Arc;

use convoy_proto::objects::PauseTarget;
use convoy_proto::storage as proto;
use prost::Message;
use tokio::sync::watch;

use self::members::{ClusterState, number};
use super::model::{BadRow, Cluster, ReplicationFactor};
use super::pause::{PauseAction, PauseKind, PauseOutcome};
use crate::codec;
use crate::format::{FORMATS, Formats};
use crate::machine::{
    Changes, CommandResult, CommittedEntry, LiveBodies, MachineError, StateMachine, Table, View,
    no_bodies,
};
use crate::model::PauseRules;

const SWITCHES: &[u8] = b"switches";

/// The meta group's state machine. It publishes the pause rules and cluster metadata to watchers as
/// they are applied.
pub struct MetaMachine {
    formats: Formats,
    switches: PauseRules,
    roster: ClusterState,
    switches_tx: watch::Sender<PauseRules>,
    cluster_tx: watch::Sender<Arc<Cluster>>,
}

/// Watch channels for the state that the meta state machine publishes.
#[derive(Clone)]
pub struct MetaView {
    pub switches: watch::Receiver<PauseRules>,
    pub cluster: watch::Receiver<Arc<Cluster>>,
}

impl MetaMachine {
    /// Creates the state machine and the channels on which it publishes.
    pub fn new() -> (Self, MetaView) {
        Self::with_formats(FORMATS)
    }

    /// Creates a state machine that behaves like a version that reads `formats`.
    fn with_formats(formats: Formats) -> (Self, MetaView) {
        let (show_switches, switches) = watch::channel(PauseRules::default());
        let roster = ClusterState::new(formats);
        let (show_cluster, cluster) = watch::channel(Arc::new(roster.cluster.clone()));
        let machine = Self {
            formats,
            switches: PauseRules::default(),
            roster,
            switches_tx: show_switches,
            cluster_tx: show_cluster,
        };
        (machine, MetaView { switches, cluster })
    }

    /// Applies a change of the cluster metadata, or a pause that has a note.
    fn change(
        &mut self,
        at: members::EntryInfo,
        change: proto::ClusterChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        use proto::cluster_change::Kind;
        let has_notes = self.roster.cluster.supports_objects();
        let outcome = match change.kind {
            Some(Kind::AddPause(pause)) if has_notes => self.switches.add(pause),
            Some(Kind::EndPause(pause)) if has_notes => {
                let outcome = self.switches.end(&pause);
                if (outcome, pause.target()) == (PauseOutcome::Changed, PauseTarget::Job) {
                    self.note_resumption(at, (pause.tenant, pause.name), changes);
                }
                outcome
            }
            Some(Kind::TripBreaker(trip)) if has_notes => {
                return self.trip_breaker(at, trip, changes);
            }
            Some(Kind::AnnounceTrips(last)) if has_notes => {
                return Ok(self.announce_trips(last, changes));
            }
            _ => return self.change_metadata(at, change, changes),
        };
        Ok(self.store_rules(outcome, changes))
    }

    /// Applies a change of the cluster metadata, which may resume tenants.
    fn change_metadata(
        &mut self,
        at: members::EntryInfo,
        change: proto::ClusterChange,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        let before = self.roster.cluster.directory.held_tenants();
        let answer = self.roster.apply(at, change, changes)?;
        let after = self.roster.cluster.directory.held_tenants();
        if !Arc::ptr_eq(&before, &after) {
            for tenant in before.difference(&after) {
                self.note_resumption(at, (Some(tenant.clone()), String::new()), changes);
            }
        }
        Ok(answer)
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

    fn publish(&mut self) {
        self.switches.held_tenants = self.roster.cluster.directory.held_tenants();
        self.switches_tx.send_if_modified(|shown| {
            let changed = *shown != self.switches;
            if changed {
                shown.clone_from(&self.switches);
            }
            changed
        });
        if let Some(cluster) = self.roster.take_changed() {
            self.cluster_tx.send_replace(Arc::new(cluster));
        }
        self.roster.cluster.directory.publish(self.roster.objects_applied);
    }
}

impl StateMachine for MetaMachine {
    fn opened(&mut self, view: &dyn View) -> Result<(), MachineError> {
        self.switches = match view.get(Table::State, SWITCHES)? {
            Some(row) => codec::read_switches(decode(&row)?),
            None => PauseRules::default(),
        };
        let directory = self.roster.cluster.directory.clone();
        self.roster = ClusterState::open(view, self.formats, directory)?;
        self.publish();
        Ok(())
    }

    fn apply(
        &mut self,
        entry: &CommittedEntry,
        changes: &mut dyn Changes,
    ) -> Result<Vec<CommandResult>, MachineError> {
        use proto::command::Kind;
        let read: proto::Entry = decode(&entry.payload)?;
        let mut answers = Vec::with_capacity(read.commands.len());
        let at = members::EntryInfo { index: entry.index, proposed_at: read.proposed_at };
        for command in read.commands {
            match command.kind {
                Some(Kind::SwitchChange(change)) => {
                    let unreadable =
                        |e: codec::Unreadable| MachineError::Inconsistent(e.to_string());
                    let change = codec::read_switch_change(change).map_err(unreadable)?;
                    let outcome = change.apply(&mut self.switches);
                    let resumes_jobs =
                        (change.switch, change.turn) == (PauseKind::PausedJobs, PauseAction::Off);
                    if resumes_jobs && outcome == PauseOutcome::Changed {
                        self.note_resumption(at, (None, change.what), changes);
                    }
                    answers.push(self.store_rules(outcome, changes));
                }
                Some(Kind::Cluster(change)) => answers.push(self.change(at, change, changes)?),
                Some(_) | None => {
                    let what = format!("entry {} is not for this group", entry.index);
                    return Err(MachineError::Inconsistent(what));
                }
            }
        }
        Ok(answers)
    }

    fn written(&mut self) -> Result<(), MachineError> {
        self.publish();
        Ok(())
    }

    fn live_bodies(&self) -> LiveBodies {
        no_bodies
    }
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, MachineError> {
    M::decode(bytes).map_err(|e| MachineError::Inconsistent(e.to_string()))
}

// The replication factor in the meta group's state.

/// Reads the replication factor. A cluster that never set it has no row.
fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    if let Some(voters) = number(view, keys::REPLICATION_FACTOR)? {
        let factor = ReplicationFactor::new(voters);
        cluster.replication_factor = factor.ok_or(BadRow("the replication factor"))?;
    }
    Ok(())
}

/// Sets the replication factor. At cluster format version 1 the command is refused, so that the
/// result is the same as on older versions that do not know the command.
fn set_factor(cluster: &mut Cluster, voters: u64, changes: &mut dyn Changes) -> CommandResult {
    let factor = ReplicationFactor::new(voters).filter(|_| cluster.supports_topology());
    let Some(factor) = factor else { return CommandResult::Refused };
    changes.put(Table::State, keys::REPLICATION_FACTOR, &voters.to_be_bytes());
    cluster.replication_factor = factor;
    CommandResult::Done
}

#[cfg(test)]
mod tests;
