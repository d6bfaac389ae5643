//! Snapshot installation: replaces this node's accounting files with the ones received in a
//! snapshot.
//!
//! The order makes this crash-safe. First the new names are added to the old checkpoint, so that
//! startup after a crash removes those files. Then the files are renamed into place, the snapshot's
//! checkpoint replaces the old one, and finally the store's state is replaced. A crash before the
//! new checkpoint is written leaves the old files, possibly with more rows than the old checkpoint
//! records; those rows are replayed. A crash after it leaves the new files, which are then ahead of
//! the state.

use std::collections::HashSet;
use std::io;
use std::path::PathBuf;

use convoy_state::machine::MachineError;
use tracing::{error, info, warn};

use super::{FileWriter, report_interference, set_aside};
use crate::files::disk::{Disk, ReadHandle};
use crate::files::integrity::{self, ListedFile};
use crate::files::rotation::forget_old;
use crate::files::{output, snapshot};
use crate::wire;

/// Chunk size for comparing two files.
const COMPARE_BYTES: usize = 1 << 20;

impl<D: Disk> FileWriter<D> {
    /// Replaces the local files with the received ones. Does nothing if none were received.
    pub(crate) fn install(&mut self) -> Result<(), MachineError> {
        // Sync now, because entries from before the snapshot will not be replayed.
        self.sync()?;
        let dirs = self.dirs.clone();
        let received = self
            .retry("read a received accounting checkpoint", |disk| snapshot::load(disk, &dirs))?;
        let Some(received) = received else { return Ok(()) };
        let same_log = self.ledger.founding == received.founding;
        if !same_log || self.ledger.applied < received.applied {
            self.repair()?;
            self.replace(received, same_log)?;
        }
        self.retry("remove the temporary files of a snapshot", |disk| {
            snapshot::discard(disk, &dirs)
        })?;
        info!("installed the accounting files of a snapshot");
        Ok(())
    }

    fn replace(&mut self, received: wire::Ledger, same_log: bool) -> Result<(), MachineError> {
        let items = integrity::listed_files(&received, &self.dirs.base);
        let own: HashSet<PathBuf> = if same_log { self.own_paths()? } else { HashSet::new() };
        let mut announced = self.ledger.clone();
        for item in items.iter().filter(|item| !own.contains(&item.path)) {
            self.retry("check an accounting file", |disk| set_aside_if_foreign(disk, item))?;
            output::series(&mut announced, &item.series).begun.push(item.name.clone());
        }
        self.commit(announced)?;
        for item in &items {
            self.retry("install an accounting file", |disk| put_in_place(disk, item))?;
        }
        let mut next = merged(&self.ledger, received, same_log);
        let gone = self.forget_missing(&items, &mut next, same_log)?;
        self.commit(next)?;
        self.remove_forgotten(&gone)
    }

    /// Removes files that were received before a crash but not installed. The snapshot will be sent
    /// again.
    pub(super) fn discard_received(&mut self) {
        if let Err(e) = snapshot::discard(&mut self.disk, &self.dirs) {
            error!("cannot remove the accounting files of a received snapshot: {e}");
        }
    }
}

/// Handles a file that already exists at the path of a received file but is not in this log's
/// checkpoint. If it starts with the same bytes as the received file, this node wrote it before
/// losing its store, and it may be overwritten. Otherwise it is renamed, to preserve its content.
fn set_aside_if_foreign(disk: &mut impl Disk, item: &ListedFile) -> io::Result<()> {
    let (Some(there), Some(received)) =
        (disk.open_for_reading(&item.path)?, disk.open_for_reading(&item.staged)?)
    else {
        return Ok(());
    };
    if is_prefix_of_other(&there, &received)? {
        return Ok(());
    }
    let other = set_aside(disk, &item.path)?;
    warn!(
        "{} does not belong to this cluster and has been renamed to {}",
        item.path.display(),
        other.display()
    );
    Ok(())
}

/// Whether the shorter file is a prefix of the longer one.
fn is_prefix_of_other(one: &impl ReadHandle, other: &impl ReadHandle) -> io::Result<bool> {
    let end = one.length()?.min(other.length()?);
    let mut at = 0;
    while at < end {
        let length = usize::try_from(end - at).unwrap_or(usize::MAX).min(COMPARE_BYTES);
        if one.read_at(at, length)? != other.read_at(at, length)? {
            return Ok(false);
        }
        at += length as u64;
    }
    Ok(true)
}

fn put_in_place(disk: &mut impl Disk, item: &ListedFile) -> io::Result<()> {
    match disk.rename(&item.staged, &item.path) {
        // Either an earlier attempt already renamed the file, or another process removed it.
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            if !item.may_be_gone && disk.length(&item.path)? != Some(item.length_bytes) {
                report_interference(&item.path);
            }
            Ok(())
        }
        result => result,
    }
}

/// Merges two lists from this node's own checkpoint into the received one: the finished files that
/// this node could not move yet, and the local files that will stay incomplete because the sender
/// had already moved its copies and so left them out of the snapshot.
fn merged(own: &wire::Ledger, received: wire::Ledger, same_log: bool) -> wire::Ledger {
    let mut next = received;
    next.series.iter_mut().for_each(forget_old);
    for open in next.series.iter_mut().filter_map(|one| one.open.as_mut()) {
        open.withheld = false;
    }
    if !same_log {
        return next;
    }
    for old in &own.series {
        let mut lost = old.abandoned.clone();
        let mut waiting = old.finished.clone();
        if let Some(new) = next.series.iter().find(|new| new.path == old.path) {
            waiting.retain(|file| !lists_file(new, &file.name));
            lost.extend(old.open.iter().map(|o| &o.name).filter(|n| !lists_file(new, n)).cloned());
        } else {
            lost.extend(old.open.iter().map(|open| open.name.clone()));
        }
        if !(waiting.is_empty() && lost.is_empty()) {
            let new = output::series(&mut next, &old.path);
            new.finished.splice(0..0, waiting);
            new.abandoned.extend(lost);
        }
    }
    next
}

fn lists_file(series: &wire::Series, name: &str) -> bool {
    let mut finished = series.finished.iter().chain(&series.closed);
    series.open.as_ref().is_some_and(|open| open.name == name)
        || finished.any(|file| file.name == name)
}
