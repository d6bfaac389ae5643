//! RocksDB's blob files, read without RocksDB (`db/blob/blob_log_format.h`).
//!
//! RocksDB does not name the blob file in which a checksum fails, and it refuses all bodies of a
//! file whose header or footer is damaged. This module finds the damaged file, and rewrites a
//! damaged header or footer.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::wal::masked;

const MAGIC: u32 = 2_395_959;
const VERSION: u32 = 1;
const HEADER_BYTES: u64 = 30;
const FOOTER_BYTES: u64 = 32;
const RECORD_HEADER_BYTES: usize = 32;
/// The length of the key of a body.
const KEY_BYTES: usize = 14;
/// Bytes that are read at a time.
const BUFFER_BYTES: usize = 64 << 10;

/// The key of a body.
pub(crate) type Key = [u8; KEY_BYTES];

/// A placeholder path for a blob file whose number is unknown.
pub(crate) fn unknown_file(dir: &Path) -> PathBuf {
    dir.join("*.blob")
}

/// A blob file as the manifest describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LiveFile {
    pub path: PathBuf,
    /// The number of records in the file.
    pub records: u64,
    /// The total size of the records, including their headers.
    pub record_bytes: u64,
}

impl LiveFile {
    /// Restores the length, header and footer of the file, so that RocksDB reads the records that
    /// are intact. Returns what was wrong, if anything.
    pub(crate) fn restore_frame(&self, family_id: u32) -> io::Result<Option<&'static str>> {
        let mut header = [MAGIC, VERSION, family_id].map(u32::to_le_bytes).concat();
        header.resize(HEADER_BYTES as usize, 0);
        let mut footer = [&MAGIC.to_le_bytes()[..], &self.records.to_le_bytes(), &[0; 16]].concat();
        footer.extend(masked(crc32c::crc32c(&footer)).to_le_bytes());
        let footer_at = HEADER_BYTES + self.record_bytes;
        let problem = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => "it is missing",
            Err(error) => return Err(error),
            Ok(file) if file.metadata()?.len() != footer_at + FOOTER_BYTES => "it is truncated",
            Ok(file) if holds(&file, 0, &header) && holds(&file, footer_at, &footer) => {
                return Ok(None);
            }
            Ok(_) => "its header or footer is corrupt",
        };
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&self.path)?;
        file.set_len(footer_at + FOOTER_BYTES)?;
        file.write_all_at(&header, 0)?;
        file.write_all_at(&footer, footer_at)?;
        file.sync_all()?;
        Ok(Some(problem))
    }
}

fn holds(file: &File, at: u64, expected: &[u8]) -> bool {
    let mut found = vec![0; expected.len()];
    file.read_exact_at(&mut found, at).is_ok() && found == expected
}

/// Where a body is in a blob file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    pub key: Key,
    pub size_bytes: u64,
    value_at: u64,
    crc: u32,
}

impl Record {
    /// The body, if its checksum is correct.
    pub(crate) fn read(&self, file: &File) -> Option<Vec<u8>> {
        let mut value = vec![0; usize::try_from(self.size_bytes).ok()?];
        file.read_exact_at(&mut value, self.value_at).ok()?;
        let crc = crc32c::crc32c_append(crc32c::crc32c(&self.key), &value);
        (masked(crc) == self.crc).then_some(value)
    }

    /// Reads the header and the key that begin at byte `at`.
    fn parse(bytes: &[u8; RECORD_HEADER_BYTES + KEY_BYTES], at: u64) -> Option<Self> {
        let word = |at: usize| bytes[at..].first_chunk().copied().map(u32::from_le_bytes);
        if word(0)? as usize != KEY_BYTES || masked(crc32c::crc32c(&bytes[..24])) != word(24)? {
            return None;
        }
        Some(Self {
            key: *bytes.last_chunk()?,
            size_bytes: word(8)?.into(),
            value_at: at + bytes.len() as u64,
            crc: word(28)?,
        })
    }
}

/// Lists the records of a file up to the first corrupt record header, and returns the number of
/// bytes that they take. It does not read their values.
pub(crate) fn list(file: &File, mut visit: impl FnMut(Record)) -> io::Result<u64> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, file);
    let (mut at, mut skip) = (HEADER_BYTES, HEADER_BYTES);
    loop {
        reader.seek_relative(skip.cast_signed())?;
        let mut bytes = [0; RECORD_HEADER_BYTES + KEY_BYTES];
        let record = reader.read_exact(&mut bytes).ok().and_then(|()| Record::parse(&bytes, at));
        let Some(record) = record else { return Ok(at - HEADER_BYTES) };
        (at, skip) = (record.value_at + record.size_bytes, record.size_bytes);
        visit(record);
    }
}
