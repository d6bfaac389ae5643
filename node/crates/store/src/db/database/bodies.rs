//! Reading bodies that may be damaged, and finding the blob files that hold them.
//!
//! Damage to a blob file affects only the bodies in it, so it never stops the store.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use convoy_base::id::GroupId;
use convoy_state::damage::FileKind;
use convoy_state::machine::BodyPart;

use super::{Database, Family};
use crate::db::integrity::blob::{self, Key, LiveFile};
use crate::db::integrity::file_path;
use crate::db::integrity::finding::Finding;
use crate::db::{StoreError, keys};

/// RocksDB's id of the body column family. RocksDB numbers the families in the order of their
/// creation, after its default family.
const BODY_FAMILY_ID: u32 = 3;

impl Database {
    /// A part of a body; `None` if it is absent or its blob file is damaged.
    pub(crate) fn body(
        &self,
        group: GroupId,
        part: BodyPart,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let key = keys::body(group, part);
        self.unless_damaged(self.db.get_cf_opt(self.family(Family::Body), key, &self.read_options))
    }

    pub(super) fn unless_damaged(
        &self,
        read: Result<Option<Vec<u8>>, rocksdb::Error>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        match read {
            Err(error) if self.is_blob_damage(&error) => Ok(None),
            read => read.map_err(self.failed("reading a body")),
        }
    }

    pub(super) fn is_blob_damage(&self, error: &rocksdb::Error) -> bool {
        Finding::of(self.dir(), error).is_some_and(|finding| finding.kind == FileKind::Blob)
    }

    /// True if the database has a row for the part, readable or not.
    pub(crate) fn has_body(&self, group: GroupId, part: BodyPart) -> bool {
        !matches!(
            self.db.get_pinned_cf(self.family(Family::Body), keys::body(group, part)),
            Ok(None)
        )
    }

    /// Reports a damaged blob file. Garbage collection pauses until its repair is complete, because
    /// a compaction that reads a damaged body makes the database read-only.
    pub(crate) fn report_blob_file(&self, path: &Path, problem: &str) {
        self.damage.found(FileKind::Blob, path, problem);
        self.suspects.add_file(path);
    }

    /// Finds the blob files whose length, header or footer is wrong, repairs those parts, and
    /// reports the files as damaged.
    pub(crate) fn restore_blob_frames(&self) -> Result<(), StoreError> {
        // Suspend file deletions: if a compaction deleted a file after it was listed, the file
        // would be reported as missing.
        let _one_at_a_time = self.suspects.restoring.lock();
        self.db.disable_file_deletions().map_err(self.failed("pinning files"))?;
        let restore = |file: &LiveFile| {
            let problem =
                file.restore_frame(BODY_FAMILY_ID).map_err(StoreError::file(&file.path))?;
            problem.inspect(|problem| self.report_blob_file(&file.path, problem));
            Ok(())
        };
        let restored = self.blob_files().and_then(|files| files.iter().try_for_each(restore));
        self.db.enable_file_deletions().map_err(self.failed("releasing files"))?;
        restored
    }

    /// Finds the blob file in which each of these bodies is damaged, as far as that can be
    /// determined.
    pub(crate) fn locate_damage(
        &self,
        wanted: &BTreeSet<Key>,
    ) -> Result<BTreeMap<Key, PathBuf>, StoreError> {
        let mut located = BTreeMap::new();
        // A record that follows a corrupt header, or has a corrupt key, cannot be found by its key.
        // Remember a file with such corruption, and attribute the bodies that are not found to it.
        let mut broken = None;
        for live in self.blob_files()? {
            let Ok(file) = File::open(&live.path) else { continue };
            let mut previous = Key::default();
            let listed = blob::list(&file, |record| {
                if wanted.contains(&record.key) && record.read(&file).is_none() {
                    located.insert(record.key, live.path.clone());
                }
                if std::mem::replace(&mut previous, record.key) > record.key {
                    broken = Some(live.path.clone());
                }
            });
            if listed.map_err(StoreError::file(&live.path))? != live.record_bytes {
                broken = Some(live.path);
            }
        }
        let fallback = broken.unwrap_or_else(|| blob::unknown_file(self.dir()));
        for key in wanted {
            located.entry(*key).or_insert_with(|| fallback.clone());
        }
        Ok(located)
    }

    fn blob_files(&self) -> Result<Vec<LiveFile>, StoreError> {
        self.list_blob_files(|field| {
            Some(LiveFile {
                path: file_path(self.dir(), field("blob_file_number")?, "blob"),
                records: field("total_blob_count")?,
                record_bytes: field("total_blob_bytes")?,
            })
        })
    }

    /// Describes each blob file, oldest first. `describe` looks up RocksDB's fields by name.
    pub(super) fn list_blob_files<T>(
        &self,
        describe: impl Fn(&dyn Fn(&str) -> Option<u64>) -> Option<T>,
    ) -> Result<Vec<T>, StoreError> {
        // Parse this property, because the Rust binding of RocksDB has no other way to list blob
        // files.
        let text = self.db.property_value_cf(self.family(Family::Body), "rocksdb.sstables");
        let text = text.map_err(self.failed("listing files"))?.unwrap_or_default();
        let file =
            |line: &str| describe(&|name| line.split_once(name)?.1.split(' ').nth(1)?.parse().ok());
        Ok(text.lines().filter_map(file).collect())
    }
}
