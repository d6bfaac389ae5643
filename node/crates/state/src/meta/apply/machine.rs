//! The state that the meta state machine keeps in memory, and the channels that publish it.

use std::sync::Arc;

use tokio::sync::watch;

use super::keys;
use crate::format::{self, Formats};
use crate::machine::{Changes, Table};
use crate::meta::floating::AppliedAssignments;
use crate::meta::model::Cluster;
use crate::meta::pause::PauseRules;

/// The meta group's state machine. It publishes the pause rules and cluster metadata to watchers as
/// they are applied.
pub struct MetaMachine {
    pub(super) formats: Formats,
    pub(super) switches: PauseRules,
    pub(super) cluster: Cluster,
    /// Whether `cluster` has changed since it was last published.
    pub(super) is_changed: bool,
    /// The log index of the last command for objects, suppression lists or the action log.
    pub(super) objects_applied: u64,
    pub(super) assignments: AppliedAssignments,
    switches_tx: watch::Sender<PauseRules>,
    cluster_tx: watch::Sender<Arc<Cluster>>,
    assignments_tx: watch::Sender<AppliedAssignments>,
}

/// Watch channels for the state that the meta state machine publishes.
#[derive(Clone)]
pub struct MetaView {
    pub switches: watch::Receiver<PauseRules>,
    pub cluster: watch::Receiver<Arc<Cluster>>,
    pub assignments: watch::Receiver<AppliedAssignments>,
}

/// The log index and proposal time of the entry that contains a change.
#[derive(Clone, Copy)]
pub(super) struct EntryInfo {
    pub(super) index: u64,
    pub(super) proposed_at: u64,
}

impl MetaMachine {
    /// Creates the state machine and the channels on which it publishes.
    pub fn new() -> (Self, MetaView) {
        Self::with_formats(format::formats())
    }

    /// Creates a state machine that behaves like a version that reads `formats`.
    pub(super) fn with_formats(formats: Formats) -> (Self, MetaView) {
        let empty = Cluster::default();
        let (switches_tx, switches) = watch::channel(PauseRules::default());
        let (cluster_tx, cluster) = watch::channel(Arc::new(empty.clone()));
        let (assignments_tx, assignments) = watch::channel(AppliedAssignments::default());
        let machine = Self {
            formats,
            switches: PauseRules::default(),
            cluster: empty,
            is_changed: false,
            objects_applied: 0,
            assignments: AppliedAssignments::default(),
            switches_tx,
            cluster_tx,
            assignments_tx,
        };
        (machine, MetaView { switches, cluster, assignments })
    }

    /// Records the index of a command for objects, suppression lists or the action log.
    pub(super) fn note_object_command(&mut self, at: EntryInfo, changes: &mut dyn Changes) {
        self.objects_applied = at.index;
        changes.put(Table::State, keys::OBJECTS_APPLIED, &at.index.to_be_bytes());
    }

    pub(super) fn publish(&mut self) {
        self.switches.held_tenants = self.cluster.directory.held_tenants();
        self.switches_tx.send_if_modified(|shown| {
            let changed = *shown != self.switches;
            if changed {
                shown.clone_from(&self.switches);
                self.cluster.directory.set_revoked_in_configuration(&self.switches);
            }
            changed
        });
        if std::mem::take(&mut self.is_changed) {
            self.cluster_tx.send_replace(Arc::new(self.cluster.clone()));
        }
        self.assignments_tx.send_if_modified(|shown| {
            std::mem::replace(shown, self.assignments.clone()).index != self.assignments.index
        });
        self.cluster.directory.publish(self.objects_applied);
    }
}
