//! Reading the replicated state for a backup, and planning its restore.

mod check;
mod file;
mod history;
mod plan;
pub mod service;

pub use convoy_proto::backup::Backup;

pub use self::file::{FileError, MAX_FILE_BYTES, decode, encode};
pub use self::history::Versions;
pub use self::plan::{Counts, Kind, Plan};

/// The cluster level that a restore needs.
pub const RESTORE_LEVEL: u32 = 2;

#[cfg(test)]
mod tests;
