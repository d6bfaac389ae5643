//! Applying new versions of the shared configuration. Only the active version's text is held in
//! memory, and only if it is not stored in parts, because every change of the metadata copies it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::{Configure, Kind};
use prost::Message;

use super::keys;
use super::machine::{EntryInfo, MetaMachine};
use super::rows::{decode, for_each_row};
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::config_parts::{self, MAX_STORED_BYTES, Part};
use crate::meta::model::{Cluster, Configuration};

/// The maximum number of configuration versions kept.
pub const MAX_CONFIG_VERSIONS: usize = 50;

pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    for_each_row(view, keys::VERSIONS, |_, value| {
        let configuration = Configuration::from(decode::<proto::Configuration>(value)?);
        cluster.history.push(configuration.note());
        cluster.configuration = Some(configuration);
        Ok(())
    })
}

/// Reads a version with its files. Returns `None` if it is not kept, or is dropped meanwhile.
pub fn read(view: &dyn View, version: u64) -> Result<Option<Configuration>, MachineError> {
    let Some(row) = view.get(Table::State, &keys::version_row(version))? else { return Ok(None) };
    let configuration = Configuration::from(decode::<proto::Configuration>(&row)?);
    if !configuration.files.is_empty() {
        return Ok(Some(configuration));
    }
    let part = |hash: &Bytes| view.get(Table::State, &[keys::PARTS, hash].concat());
    let parts: Option<Vec<_>> =
        hashes(view, version)?.iter().map(part).collect::<Result<_, _>>()?;
    let files = parts.and_then(|parts| config_parts::join(parts.iter().map(Vec::as_slice)));
    Ok(files
        .filter(|files| !files.is_empty())
        .map(|files| Configuration { files, ..configuration }))
}

/// The hashes of the parts of a version, if it has any.
fn hashes(view: &dyn View, version: u64) -> Result<Vec<Bytes>, MachineError> {
    let row = view.get(Table::State, &keys::manifest(version))?.unwrap_or_default();
    Ok(decode::<proto::ConfigurationManifest>(&row)?.hashes)
}

/// The size of each stored part, by its hash.
pub fn part_sizes(view: &dyn View) -> Result<BTreeMap<Bytes, u64>, MachineError> {
    let mut sizes = BTreeMap::new();
    for_each_row(view, keys::PART_SIZES, |key, value| {
        sizes.insert(Bytes::copy_from_slice(&key[keys::PART_SIZES.len()..]), decode(value)?);
        Ok(())
    })?;
    Ok(sizes)
}

impl MetaMachine {
    pub(super) fn configure_in_parts(
        &mut self,
        at: EntryInfo,
        command: proto::ConfigureInParts,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !Feature::LargeConfigurations.is_enabled_at(self.cluster.level) {
            return Ok(CommandResult::Refused);
        }
        for Part { hash, content } in command.parts.into_iter().map(Part::new) {
            let size = (content.len() as u64).encode_to_vec();
            changes.put(Table::State, &[keys::PARTS, &hash].concat(), &content);
            changes.put(Table::State, &[keys::PART_SIZES, &hash].concat(), &size);
        }
        let Some(change) = command.change else { return Ok(CommandResult::Done) };
        let (stored, hashes) = (part_sizes(changes)?, command.hashes);
        if !hashes.iter().all(|hash| stored.contains_key(hash)) {
            return Ok(CommandResult::Refused);
        }
        (self.cluster.index, self.is_changed) = (at.index, true);
        match change.kind {
            Some(Kind::Configure(new)) => push(&mut self.cluster, new, hashes, changes),
            Some(Kind::Restore(old)) => {
                let row = old.configuration.unwrap_or_default();
                add(&mut self.cluster, old.expected_version, row, hashes, changes)
            }
            _ => Ok(CommandResult::Refused),
        }
    }
}

/// Activates the next version, if the command is based on the active one.
pub(super) fn push(
    cluster: &mut Cluster,
    configure: Configure,
    hashes: Vec<Bytes>,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let (expected, row) = (configure.expected_version, configure.configuration.unwrap_or_default());
    let row = proto::Configuration { version: expected.saturating_add(1), ..row };
    add(cluster, expected, row, hashes, changes)
}

/// Stores a configuration under its version number, and yields that number. If it is above the
/// active version's, the configuration becomes active; otherwise it is only added to the history.
/// The configuration has either files or the `hashes` of parts.
pub(super) fn add(
    cluster: &mut Cluster,
    expected: u64,
    mut row: proto::Configuration,
    hashes: Vec<Bytes>,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let (active, version) = (cluster.configuration.as_ref().map_or(0, |c| c.version), row.version);
    let Err(place) = cluster.history.binary_search_by_key(&version, |note| note.version) else {
        return Ok(CommandResult::Refused);
    };
    if active != expected || version == 0 || row.files.is_empty() == hashes.is_empty() {
        return Ok(CommandResult::Refused);
    }
    if !Feature::PushOrigins.is_enabled_at(cluster.level) {
        row.origin.clear();
    }
    changes.put(Table::State, &keys::version_row(version), &row.encode_to_vec());
    if !hashes.is_empty() {
        let manifest = proto::ConfigurationManifest { version, hashes };
        changes.put(Table::State, &keys::manifest(version), &manifest.encode_to_vec());
    }
    let configuration = Configuration::from(row);
    cluster.history.insert(place, configuration.note());
    if version > active {
        cluster.configuration = Some(configuration);
    }
    trim_history(cluster, changes)?;
    Ok(CommandResult::Number(version))
}

/// Drops the oldest versions beyond the limits, and then the parts that no version has. These
/// include the parts of an interrupted push.
fn trim_history(cluster: &mut Cluster, changes: &mut dyn Changes) -> Result<(), MachineError> {
    let (mut unused, mut bytes, mut kept) = (part_sizes(changes)?, 0, 0);
    for note in cluster.history.iter().rev().take(MAX_CONFIG_VERSIONS) {
        let mut own = hashes(changes, note.version)?;
        own.retain(|hash| unused.contains_key(hash));
        let own = BTreeSet::from_iter(own);
        bytes += own.iter().map(|hash| unused[hash]).sum::<u64>();
        if kept > 0 && bytes > MAX_STORED_BYTES as u64 {
            break;
        }
        own.iter().for_each(|hash| _ = unused.remove(hash));
        kept += 1;
    }
    for old in cluster.history.drain(..cluster.history.len() - kept) {
        changes.delete(Table::State, &keys::version_row(old.version));
        changes.delete(Table::State, &keys::manifest(old.version));
    }
    for hash in unused.keys() {
        changes.delete(Table::State, &[keys::PARTS, hash].concat());
        changes.delete(Table::State, &[keys::PART_SIZES, hash].concat());
    }
    Ok(())
}
