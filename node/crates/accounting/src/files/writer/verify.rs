//! Damage handling in the file writer: missing, truncated or corrupt files, and a lost checkpoint.

use std::collections::HashSet;
use std::path::PathBuf;

use convoy_state::machine::MachineError;
use tracing::warn;

use super::{FileWriter, finish};
use crate::files::checkpoint::MISSING;
use crate::files::disk::Disk;
use crate::files::integrity::{self, ListedFile};
use crate::files::naming::Naming;
use crate::files::output;
use crate::model::Marks;
use crate::wire;

/// Describes the problem if the open file is missing or shorter than expected, which prevents
/// appending to it.
pub(super) fn length_problem(length: Option<u64>, file: &ListedFile) -> Option<String> {
    let Some(length) = length else { return Some(MISSING.to_owned()) };
    (length < file.length_bytes).then(|| integrity::truncated(length, file.length_bytes))
}

impl<D: Disk> FileWriter<D> {
    /// Reports the open file of a series if it is missing or truncated. If another replica can
    /// supply the lost part, the file is padded to its expected length, so that later rows get the
    /// same offsets as on the other replicas. Returns false if the file cannot be continued.
    pub(super) fn keep_open(&mut self, series: &wire::Series) -> Result<bool, MachineError> {
        let Some(file) = integrity::open_file(series, &self.dirs.base) else { return Ok(true) };
        let length = self.retry("check an accounting file", |disk| disk.length(&file.path))?;
        let Some(problem) = length_problem(length, &file) else { return Ok(true) };
        let can_fetch = self.integrity.can_fetch(file.checksum);
        if can_fetch {
            self.retry("restore an accounting file", |disk| {
                disk.pad(&file.path, file.length_bytes, file.mode)
            })?;
        }
        self.integrity.report(&file, &problem);
        Ok(can_fetch)
    }

    /// Verifies the files that are about to be moved, and returns the ones that must be repaired
    /// first.
    pub(super) fn files_awaiting_repair(&self) -> HashSet<PathBuf> {
        let moving = self.ledger.series.iter().flat_map(|one| &one.finished);
        let names: HashSet<&String> = moving.map(|file| &file.name).collect();
        if names.is_empty() {
            return HashSet::new();
        }
        let mut files = integrity::listed_files(&self.ledger, &self.dirs.base);
        files.retain(|file| !file.is_open && names.contains(&file.name));
        for file in &files {
            // Skip files whose move has failed. The move is retried at every log entry, which would
            // read the whole file each time; the scrub verifies them instead.
            if !self.failed_moves.contains(&file.name)
                && !self.integrity.is_damaged(&file.path)
                && let Ok(Some(problem)) = integrity::verify_file(&self.disk, file, |_| Ok(()))
            {
                self.integrity.report(file, &problem);
            }
        }
        let paths = files.into_iter().map(|file| file.path);
        paths.filter(|path| self.integrity.is_being_repaired(path)).collect()
    }

    /// Computes the missing checksums of open files that an older release created. Returns true if
    /// it added any.
    pub(super) fn add_checksums(&mut self) -> bool {
        let mut added = false;
        for one in &mut self.ledger.series {
            let directory = Naming::new(&self.dirs.base, &one.path).directory;
            if let Some(open) = one.open.as_mut().filter(|open| open.checksum.is_none())
                && let Ok(Some(file)) = self.disk.open_for_reading(&directory.join(&open.name))
            {
                open.checksum = integrity::checksum_of(&file, open.length_bytes, |_| Ok(())).ok();
                added |= open.checksum.is_some();
            }
        }
        added
    }

    /// Recovers if the checkpoint is older than the group's state, which means that the newest
    /// checkpoint was lost. The files then contain more than the checkpoint records, so the writer
    /// neither appends to nor removes any of them. Returns true if recovery was needed.
    pub(super) fn recover_if_behind(&mut self, marks: &Marks) -> bool {
        if marks.iter().all(|(group, upto)| self.mark(*group) >= *upto) {
            return false;
        }
        let problem = "the checkpoint (ledger) is missing or out of date; existing accounting \
             files are kept unverified, and rows go to new files";
        self.integrity.report_lost(&self.dirs.checkpoint, problem);
        self.ledger.marks = wire::marks(marks);
        for one in &mut self.ledger.series {
            one.begun.clear();
            if let Some(open) = &mut one.open {
                (open.length_bytes, open.checksum) = (0, None);
            }
            let configured = self.files.iter().find(|file| file.definition.path == one.path);
            finish(one, configured.map_or("", |file| &file.definition.move_to));
        }
        self.find_batches();
        true
    }

    /// Marks all existing files of each webhook as batches that still have to be posted.
    fn find_batches(&mut self) {
        for file in self.files.iter().filter(|file| file.definition.post_interval_s.is_some()) {
            let listed = self.disk.list(&file.naming.directory).unwrap_or_default();
            let numbered =
                listed.iter().filter_map(|(name, _)| Some((file.naming.parts(name)?, name)));
            let (Some((_, first)), Some(((date, number), _))) =
                (numbered.clone().min(), numbered.max())
            else {
                continue;
            };
            let series = output::series(&mut self.ledger, &file.definition.path);
            series.posts_from.clone_from(first);
            series.date = date.to_owned();
            series.next_number = u32::try_from(number).unwrap_or(u32::MAX).saturating_add(1);
        }
    }

    /// Writes the checkpoint after it was amended at startup. A failure must not block startup,
    /// because the next entry writes the checkpoint too.
    pub(super) fn store_amended(&mut self) {
        if let Some(slots) = &mut *self.integrity.slots.lock()
            && let Err(error) = slots.store(&mut self.disk, &self.ledger)
        {
            warn!("cannot write the accounting checkpoint: {error}");
        }
    }
}
