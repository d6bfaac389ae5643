//! Reads what RocksDB's manifest says about the WAL files.
//!
//! Each record is a list of tagged fields (`VersionEdit::EncodeTo` in `db/version_edit.cc`). The
//! fields that are read here come before those that describe table files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use prost::encoding::decode_varint;

use super::wal::{self, Item};

const COMPARATOR: u64 = 1;
const LOG_NUMBER: u64 = 2;
const NEXT_FILE_NUMBER: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const PREVIOUS_LOG_NUMBER: u64 = 9;
const MIN_LOG_NUMBER_TO_KEEP: u64 = 10;
const MAX_COLUMN_FAMILY: u64 = 203;
const DATABASE_ID: u64 = 8193;
const WAL_ADDITION: u64 = 8199;
/// A tag within [`WAL_ADDITION`] (`db/wal_edit.h`).
const SYNCED_SIZE: u64 = 2;

/// A manifest up to its first unreadable record.
#[derive(Debug, Default)]
pub(crate) struct Manifest {
    pub number: u64,
    pub readable_bytes: u64,
    /// Whether unreadable bytes follow.
    pub is_torn: bool,
    /// The WAL files with lower numbers are obsolete. A power failure may undo their deletion.
    pub first_log: u64,
    /// The highest sequence number that has been flushed to a table file.
    pub flushed: u64,
    /// The synced length of each closed WAL file that is not obsolete.
    pub closed_logs: BTreeMap<u64, u64>,
}

impl Manifest {
    /// Reads the manifest that `CURRENT` names.
    pub(crate) fn current(dir: &Path) -> io::Result<Self> {
        Self::read(dir, super::manifest(dir)?.ok_or(io::ErrorKind::InvalidData)?.0)
    }

    pub(crate) fn read(dir: &Path, number: u64) -> io::Result<Self> {
        let mut manifest = Self { number, ..Self::default() };
        wal::read(File::open(manifest.path(dir))?, |item| match item {
            Item::Record { mut bytes, end } if !manifest.is_torn => {
                manifest.readable_bytes = end;
                while manifest.read_field(&mut bytes).is_some() {}
            }
            Item::Record { .. } | Item::Flaw { .. } => manifest.is_torn = true,
        })?;
        manifest.closed_logs = manifest.closed_logs.split_off(&manifest.first_log);
        Ok(manifest)
    }

    pub(crate) fn path(&self, dir: &Path) -> PathBuf {
        dir.join(format!("MANIFEST-{:06}", self.number))
    }

    /// Returns `None` if the rest of the record is of no interest.
    fn read_field(&mut self, record: &mut &[u8]) -> Option<()> {
        let (tag, value) = (decode_varint(record).ok()?, decode_varint(record).ok()?);
        let mut content = || record.split_off(..usize::try_from(value).ok()?);
        match tag {
            LOG_NUMBER | NEXT_FILE_NUMBER | PREVIOUS_LOG_NUMBER | MAX_COLUMN_FAMILY => {}
            COMPARATOR | DATABASE_ID => _ = content()?,
            LAST_SEQUENCE => self.flushed = self.flushed.max(value),
            MIN_LOG_NUMBER_TO_KEEP => self.first_log = self.first_log.max(value),
            WAL_ADDITION => {
                let mut addition = content()?;
                let fields = [(); 3].map(|()| decode_varint(&mut addition).ok());
                if let [Some(log), Some(SYNCED_SIZE), Some(bytes)] = fields {
                    let synced = self.closed_logs.entry(log).or_default();
                    *synced = bytes.max(*synced);
                }
            }
            _ => return None,
        }
        Some(())
    }
}
