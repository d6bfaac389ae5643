//! The layout of a backup file, which the node and `mtactl` write together.
//!
//! The node writes the head: [`MAGIC`], the version (4 bytes), the length of the content (8 bytes),
//! the content, and the SHA-256 of everything before it. Numbers are big-endian. In version
//! [`WITH_LISTS`], `mtactl` appends the suppression lists.

/// The first bytes of a backup file.
pub const MAGIC: &[u8] = b"Convoy backup\n";
/// The size of everything before the content.
pub const HEADER_BYTES: usize = MAGIC.len() + 4 + 8;
/// The size of a checksum.
pub const CHECKSUM_BYTES: usize = 32;

/// The version of a file that has no tenants, credentials, DKIM keys or suppression lists.
pub const PLAIN: u32 = 1;
/// The version of a file that has tenants, credentials or DKIM keys, but no suppression lists.
pub const WITH_OBJECTS: u32 = 2;
/// The version of a file in which suppression lists follow the head.
pub const WITH_LISTS: u32 = 3;
/// The version of a file in which `BackupSection`s follow the head: first those of the suppression
/// lists, and then those of the table of outcomes.
pub const WITH_OUTCOMES: u32 = 4;

/// If `start` is the beginning of a file with suppression lists, returns the size of its head.
#[must_use]
pub fn head_before_lists(start: &[u8]) -> Option<u64> {
    head_size(start, WITH_LISTS)
}

/// Like [`head_before_lists`], for a file of version [`WITH_OUTCOMES`].
#[must_use]
pub fn head_before_outcomes(start: &[u8]) -> Option<u64> {
    head_size(start, WITH_OUTCOMES)
}

fn head_size(start: &[u8], version: u32) -> Option<u64> {
    let rest = start.strip_prefix(MAGIC)?.strip_prefix(&version.to_be_bytes())?;
    let content = u64::from_be_bytes(*rest.first_chunk()?);
    Some(content.saturating_add((HEADER_BYTES + CHECKSUM_BYTES) as u64))
}
