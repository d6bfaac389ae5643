//! The head of a backup file, whose layout [`convoy_proto::backup_file`] describes.

use convoy_proto::backup::Backup;
use convoy_proto::backup_file::{
    CHECKSUM_BYTES, HEADER_BYTES, MAGIC, PLAIN, WITH_LISTS, WITH_OBJECTS, WITH_OUTCOMES,
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::check;

/// The maximum size of a backup file, without its suppression lists and outcomes.
pub const MAX_FILE_BYTES: usize = convoy_proto::MAX_BACKUP_BYTES;

/// Why a backup file cannot be decoded or encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupFileError {
    /// The file does not start with the magic bytes of a backup.
    #[error("the file is not a Convoy backup; `mtactl backup` makes one")]
    Foreign,
    /// The file is shorter than its header says.
    #[error("the backup is truncated: it ends after {0} bytes")]
    Truncated(usize),
    /// The checksum is wrong.
    #[error("the backup is damaged: its checksum does not match")]
    Damaged,
    /// The file has an unsupported format version.
    #[error("the backup has file version {0}, and this mtad reads versions up to {WITH_OUTCOMES}")]
    Version(u32),
    /// The caller has sent the suppression lists together with the head.
    #[error("the backup has suppression lists, which this mtactl cannot restore: use a newer one")]
    Lists,
    /// The caller has sent the table of outcomes together with the head.
    #[error("the backup has report data, which this mtactl cannot restore: use a newer one")]
    Outcomes,
    /// The checksum is right, but no node would have written this content.
    #[error("the backup is invalid: {0}")]
    Invalid(String),
    /// The state does not fit into a file.
    #[error("a backup holds at most {} MiB", MAX_FILE_BYTES >> 20)]
    TooLarge,
}

/// Encodes `backup` as the contents of a backup file.
///
/// # Errors
///
/// Fails if the file would be larger than [`MAX_FILE_BYTES`].
pub fn encode(backup: &Backup) -> Result<Vec<u8>, BackupFileError> {
    let length = backup.encoded_len();
    if HEADER_BYTES + length + CHECKSUM_BYTES > MAX_FILE_BYTES {
        return Err(BackupFileError::TooLarge);
    }
    let mut file = [MAGIC, &version(backup).to_be_bytes(), &(length as u64).to_be_bytes()].concat();
    file.extend(backup.encode_to_vec());
    let checksum = Sha256::digest(&file);
    file.extend_from_slice(&checksum);
    Ok(file)
}

/// The lowest file version for a backup. A node refuses a version that it cannot restore whole.
const fn version(backup: &Backup) -> u32 {
    if backup.has_outcomes {
        WITH_OUTCOMES
    } else if !backup.suppression_lists.is_empty() {
        WITH_LISTS
    } else if backup.objects.is_empty() && backup.recipient_secrets.is_empty() {
        PLAIN
    } else {
        WITH_OBJECTS
    }
}

/// Decodes a backup file and validates it, so that every item can safely be proposed.
///
/// # Errors
///
/// Fails if the file is not a backup, or is truncated, damaged, of another version or invalid.
pub fn decode(file: &[u8]) -> Result<Backup, BackupFileError> {
    let truncated = || BackupFileError::Truncated(file.len());
    let rest = file.strip_prefix(MAGIC).ok_or(BackupFileError::Foreign)?;
    let (version, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    let (length, rest) = rest.split_first_chunk().ok_or_else(truncated)?;
    let (content, checksum) = rest.split_last_chunk::<CHECKSUM_BYTES>().ok_or_else(truncated)?;
    if Sha256::digest(&file[..file.len() - CHECKSUM_BYTES])[..] != checksum[..] {
        let is_short = (content.len() as u64) < u64::from_be_bytes(*length);
        return Err(if is_short { truncated() } else { BackupFileError::Damaged });
    }
    match u32::from_be_bytes(*version) {
        WITH_LISTS if content.len() as u64 > u64::from_be_bytes(*length) => {
            return Err(BackupFileError::Lists);
        }
        WITH_OUTCOMES if content.len() as u64 > u64::from_be_bytes(*length) => {
            return Err(BackupFileError::Outcomes);
        }
        PLAIN..=WITH_OUTCOMES => {}
        other => return Err(BackupFileError::Version(other)),
    }
    let backup =
        Backup::decode(content).map_err(|error| BackupFileError::Invalid(error.to_string()))?;
    check::check(&backup).map_err(BackupFileError::Invalid)?;
    Ok(backup)
}
