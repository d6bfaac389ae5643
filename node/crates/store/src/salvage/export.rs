//! `mtad --export-mail`: reads the queued mail of a stopped node, and does not change its store.
//!
//! As in a salvage, the rows are copied into a new database, where the rest of each partition's log
//! is applied. The bodies of an intact store are read where they are.

mod mail;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::backup::{ExportedMail, ExportedReplica, MailSummary};
use convoy_proto::storage as proto;
use convoy_state::format::formats;
use convoy_state::machine::{MachineError, StateMachine as _};
use convoy_state::meta::apply::MetaMachine;
use convoy_state::partition::apply::machine::PartitionMachine;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use self::mail::{Collected, Export};
use super::partition::{self, SalvageReport};
use super::replica::{Replica, restore_identity};
use crate::db::database::salvage::DamagedDatabase;
use crate::db::database::{Database, Family, Sizes, lock};
use crate::db::{StoreError, keys};
use crate::open::{LAYOUT, QueueError};
use crate::repair::rebuild::{is_rebuilding, kept_copy};

/// Gives the queued mail in `store` to `sink`, and tells `warn` what it cannot read. `scratch` is
/// an empty directory, which the caller removes. This function blocks.
///
/// # Errors
///
/// Fails if a node is running on the store, its format is unknown, or a file cannot be written.
pub fn export<'a>(
    store: &Path,
    scratch: &Path,
    sink: &'a mut dyn FnMut(ExportedMail) -> io::Result<()>,
    warn: &'a mut dyn FnMut(String),
) -> Result<MailSummary, QueueError> {
    // During a rebuild, the old store has mail that the new one has not received yet.
    let has_aside = kept_copy(store).exists() && (is_rebuilding(store) || !store.exists());
    let aside = has_aside.then(|| kept_copy(store));
    let own = (store.exists() || !has_aside).then(|| store.to_owned());
    let mut export = Export { sink, summary: MailSummary::default(), warn };
    let mut locks = Vec::new();
    for (number, dir) in own.into_iter().chain(aside).enumerate() {
        locks.push((lock(&dir).map_err(QueueError::opening)?, lock_database(&dir)?));
        export.store(&dir, &scratch.join(number.to_string()))?;
    }
    Ok(export.summary)
}

/// Takes RocksDB's own lock, which is the only one that a node of an older version holds.
fn lock_database(dir: &Path) -> Result<Option<File>, QueueError> {
    let Ok(file) = File::open(dir.join("LOCK")) else { return Ok(None) };
    match fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
        Err(Errno::AGAIN | Errno::ACCESS) => Err(QueueError::InUse),
        _ => Ok(Some(file)),
    }
}

impl Export<'_> {
    fn store(&mut self, dir: &Path, scratch: &Path) -> Result<(), QueueError> {
        let rows = scratch.join("rows");
        fs::create_dir_all(&rows).map_err(StoreError::file(&rows))?;
        let database = Database::open(&rows, &Sizes::default())?;
        let mut source = DamagedDatabase::open_tables(dir, scratch)?;
        source.copy_to(&database)?;
        let is_damaged = source.is_damaged();
        if is_damaged {
            (self.warn)(format!("{} is damaged, so mail may be missing", dir.display()));
            for line in &source.unreadable {
                (self.warn)(line.clone());
            }
            source.list_bodies().map_err(StoreError::file(dir))?;
        }
        let identity: Option<proto::Identity> = database.message(Family::Meta, keys::IDENTITY)?;
        if let Some(found) = identity.as_ref().map(|it| it.format).filter(|it| *it != LAYOUT) {
            return Err(QueueError::WrongLayout { dir: dir.to_owned(), found });
        }
        let node = NodeId(identity.map_or(0, |it| it.node_id));
        let partitions = restore_identity(&database, node, 1)?;
        self.summary.partitions = self.summary.partitions.max(partitions);
        if let Some(id) = cluster_id(&Replica::read(&database, GroupId::META, node)?) {
            self.summary.cluster_id = id;
        }
        let collected = Collected::read(Replica::read(&database, GroupId::ACCOUNTING, node)?);
        for number in 0..partitions {
            let replica = Replica::read(&database, GroupId::partition(number), node)?;
            let checked = formats().check(replica.format, || replica.group.to_string());
            checked.map_err(MachineError::from)?;
            let described = describe(&replica, number)?;
            let is_whole = if is_damaged {
                let mut report = SalvageReport::default();
                partition::salvage(&replica, &source, &mut report)?;
                report.losses.into_iter().for_each(&mut *self.warn);
                false
            } else {
                self.apply_rest(&replica)
            };
            let (messages, unreadable) = (self.summary.messages, self.summary.unreadable);
            mail::write_all(self, &replica, &collected, &source)?;
            if described.last_index > 0 || self.summary.messages > messages {
                let complete = is_whole && self.summary.unreadable == unreadable;
                self.summary.replicas.push(ExportedReplica { complete, ..described });
            }
        }
        Ok(())
    }

    /// Applies the entries that the state lacks, and returns whether all could be applied. Those at
    /// the end may not be committed, but the node cannot know, and any may have been acknowledged.
    fn apply_rest(&mut self, replica: &Replica<'_>) -> bool {
        let apply = |index: u64| -> Result<(), MachineError> {
            let Some(entry) = replica.entry(index)? else { return Ok(()) };
            let mut state = replica.state();
            PartitionMachine::new(replica.group, Arc::default(), Arc::default())
                .apply(&entry, &mut state)?;
            Ok(state.write()?)
        };
        let mut is_whole = true;
        for (&index, _) in replica.terms.range(replica.first_unapplied()..) {
            if let Err(error) = apply(index) {
                (self.warn)(format!("{}: log entry {index} is left out: {error}", replica.group));
                is_whole = false;
            }
        }
        is_whole
    }
}

/// The id of the node's cluster, if it has one and that is readable.
fn cluster_id(meta: &Replica<'_>) -> Option<String> {
    let (mut machine, view) = MetaMachine::new();
    machine.opened(&meta.state()).ok()?;
    for (&index, _) in meta.terms.range(meta.first_unapplied()..) {
        let Some(entry) = meta.entry(index).ok()? else { continue };
        let mut changes = meta.state();
        machine.apply(&entry, &mut changes).ok()?;
        changes.write().ok()?;
    }
    machine.written().ok()?;
    let cluster = Arc::clone(&view.cluster.borrow());
    cluster.identity.as_ref().map(|identity| identity.id.clone())
}

/// How far a replica has come, and with which other nodes.
fn describe(replica: &Replica<'_>, partition: u32) -> Result<ExportedReplica, StoreError> {
    let Replica { database, group, .. } = *replica;
    let key = keys::meta(group, keys::Meta::Applied(replica.epoch));
    let applied: proto::Applied = database.message(Family::Meta, &key)?.unwrap_or_default();
    let mut last = applied.log_id.map_or((0, 0), |id| (id.term, id.index));
    let applied_index = last.1;
    let mut membership = applied.membership.and_then(|stored| stored.membership);
    for (&index, &term) in replica.terms.range(replica.first_unapplied()..) {
        last = (term, index);
        let record: Option<proto::LogRecord> =
            database.message(Family::Log, &keys::log(group, index))?;
        if let Some(proto::log_record::Payload::Membership(new)) = record.and_then(|it| it.payload)
        {
            membership = Some(new);
        }
    }
    let members: BTreeSet<u64> =
        membership.iter().flat_map(|it| &it.nodes).map(|node| node.node_id).collect();
    Ok(ExportedReplica {
        partition,
        node_id: replica.node.0,
        members: members.into_iter().collect(),
        last_term: last.0,
        last_index: last.1,
        applied: applied_index,
        complete: false,
    })
}
