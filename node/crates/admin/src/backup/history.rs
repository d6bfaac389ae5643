//! Restoring the configuration history: which versions are added, and under which numbers.
//!
//! The version that was active in the backup is added and activated first. Its number is chosen
//! high enough for the older saved versions to fit below it. These are then added to the history
//! without ever becoming active, so no mail is handled under an old version. A cluster that has no
//! configuration yet keeps the version numbers from the backup.

use std::collections::HashMap;

use convoy_config::Bundle;
use convoy_proto::backup::Backup;
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::{Kind, Restore};
use convoy_state::meta::apply::configuration::MAX_CONFIG_VERSIONS;
use convoy_state::meta::config_parts::{self, Part};
use convoy_state::meta::model::{Change, Configuration};

/// The parts of the large versions, by version number.
#[derive(Debug, Default)]
pub(super) struct Parts(HashMap<u64, Vec<Part>>);

impl Parts {
    pub(super) fn of(saved: &Backup) -> Self {
        Self(config_parts::by_version(&saved.configuration_manifests, &saved.configuration_parts))
    }

    pub(super) fn get(&self, version: u64) -> &[Part] {
        self.0.get(&version).map_or(&[], Vec::as_slice)
    }

    /// The files of a version, if they are valid and are either in its row or in parts.
    pub(super) fn bundle(&self, row: &proto::Configuration) -> Option<Bundle> {
        let files = match self.get(row.version) {
            [] => Configuration::from(row.clone()).files,
            _ if !row.files.is_empty() => return None,
            parts => config_parts::join(parts.iter().map(|part| &part.content[..]))?,
        };
        Bundle::new(files).ok()
    }
}

/// The configuration versions that a restore adds.
#[derive(Debug, Default)]
pub struct Versions {
    /// The number of the version that is active before the restore; 0 for none.
    before: u64,
    /// The number of the version that is active after the restore.
    after: u64,
    active: Option<proto::Configuration>,
    /// The older versions to add to the history, newest first.
    earlier: Vec<proto::Configuration>,
    /// The parts of these versions, under their new numbers.
    parts: Parts,
}

impl Versions {
    /// Compares the saved versions with the current ones. Both lists are ordered oldest first.
    pub(super) fn new(backup: &Backup, current: &[proto::Configuration]) -> Self {
        let (saved, saved_parts) = (&backup.configurations, Parts::of(backup));
        let before = current.last().map_or(0, |active| active.version);
        let Some((last, history)) = saved.split_last() else { return Self::default() };
        let is_known = |row: &&proto::Configuration| current.iter().any(|has| is_same(has, row));
        let missing: Vec<_> = history.iter().rev().filter(|row| !is_known(row)).collect();
        let is_active = current.last().is_some_and(|active| is_same(active, last));
        let after =
            if is_active { before } else { last.version.max(before + missing.len() as u64 + 1) };
        let is_free = |number: &u64| current.iter().all(|has| has.version != *number);
        // Versions beyond the history limit would be dropped immediately, so they are not added.
        let numbers = (1..after).rev().take(MAX_CONFIG_VERSIONS - 1).filter(is_free);
        let mut parts = Parts::default();
        let mut numbered = |row: &proto::Configuration, version| {
            parts.0.insert(version, saved_parts.get(row.version).to_vec());
            proto::Configuration { version, ..row.clone() }
        };
        let earlier = missing.into_iter().zip(numbers).map(|(row, n)| numbered(row, n)).collect();
        Self { before, after, active: (!is_active).then(|| numbered(last, after)), earlier, parts }
    }

    /// The number and the files of the version that the restore activates; `None` if it is already
    /// active.
    pub(super) fn active(&self) -> Option<(u64, Bundle)> {
        Some((self.after, self.parts.bundle(self.active.as_ref()?)?))
    }

    /// The change that activates the restored version, and its parts. It is refused if another
    /// version has been pushed in the meantime.
    #[must_use]
    pub fn activation(&self) -> Option<(Change, &[Part])> {
        self.active.as_ref().map(|row| (change(self.before, row), self.parts.get(row.version)))
    }

    /// The changes that add the history, to be proposed after the activation.
    pub fn history(&self) -> impl Iterator<Item = (Change, &[Part])> {
        self.earlier.iter().map(|row| (change(self.after, row), self.parts.get(row.version)))
    }

    pub(super) fn count(&self) -> usize {
        self.earlier.len() + usize::from(self.active.is_some())
    }
}

/// Whether two versions stem from the same push, ignoring their version numbers.
fn is_same(a: &proto::Configuration, b: &proto::Configuration) -> bool {
    (a.pushed_at, &a.author, &a.comment, &a.files) == (b.pushed_at, &b.author, &b.comment, &b.files)
}

fn change(expected_version: u64, row: &proto::Configuration) -> Change {
    let configuration = Some(row.clone());
    let restore = Restore { expected_version, configuration, ..Restore::default() };
    Change(proto::ClusterChange { kind: Some(Kind::Restore(restore)) })
}
