//! Reading the replicated state for a backup, and planning its restore.

mod check;
mod file;
mod history;
mod plan;

pub use convoy_proto::backup::Backup;

pub use self::file::{FileError, MAX_FILE_BYTES, decode, encode};
pub use self::history::Versions;
pub use self::plan::{Counts, Kind, Plan};
use super::door::Meta as _;
use super::local::Queue;
use super::machine::Table;
use super::meta;
use crate::id::GroupId;

/// The cluster level that a restore needs.
pub const RESTORE_LEVEL: u32 = 2;

impl Queue {
    /// The state of the meta group as this node has applied it, read in one scan. `None` when the store
    /// cannot be read.
    pub async fn export(&self) -> Option<Backup> {
        let read = self.read(GroupId::META, |state| {
            meta::export(state.rows(Table::State, &[], &[0xff], usize::MAX)?).map(Some)
        });
        let backup = read.await?;
        Some(Backup { made_at: self.now().0, made_by_version: crate::VERSION.to_owned(), ..backup })
    }
}

#[cfg(test)]
#[path = "backup/backup_test.rs"]
mod tests;
