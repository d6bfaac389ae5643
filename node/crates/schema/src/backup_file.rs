//! The layout of a backup file: that of [`convoy_proto::backup_file`], and the later versions.

pub use convoy_proto::backup_file::*;

/// The version of a file in which `BackupSection`s follow the head: first those of the suppression
/// lists, and then those of the table of outcomes.
pub const WITH_OUTCOMES: u32 = 4;

/// Like [`head_before_lists`], for a file of version [`WITH_OUTCOMES`].
#[must_use]
pub fn head_before_outcomes(start: &[u8]) -> Option<u64> {
    let rest = start.strip_prefix(MAGIC)?.strip_prefix(&WITH_OUTCOMES.to_be_bytes())?;
    let content = u64::from_be_bytes(*rest.first_chunk()?);
    Some(content.saturating_add((HEADER_BYTES + CHECKSUM_BYTES) as u64))
}
