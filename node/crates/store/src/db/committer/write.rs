//! The writes that pass through both stages of the group commit.

use convoy_base::id::GroupId;
use convoy_proto::storage as proto;

use crate::db::StoreError;
use crate::db::entry::{LogEntry, LogId};

/// Called on the thread that has synced the write, or in which it has failed.
pub(crate) type Done = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// A change of a group's log.
#[derive(Debug)]
pub(crate) enum Write {
    /// Adds entries.
    Append(Vec<LogEntry>),
    /// Replaces the vote.
    Vote(proto::Vote),
    /// Records the floor (the entry that this replica must have before it may lead), and optionally
    /// a vote.
    Floor(LogId, Option<proto::Vote>),
    /// Removes the entries from an index on, and the bodies in a range of indexes. The other bodies
    /// may belong to an incoming snapshot.
    Truncate { from: u64, bodies: std::ops::Range<u64> },
    /// Purges the log records up to this entry. Their bodies are kept, because the state may need
    /// them.
    Purge(LogId),
}

impl Write {
    /// False if a crash may undo the write. The write-ahead log keeps the order of writes, so a
    /// purge is never undone without what has followed it, and is then simply repeated.
    pub(super) const fn needs_sync(&self) -> bool {
        !matches!(self, Self::Purge(_))
    }

    /// The approximate number of bytes that this write adds to a batch.
    pub(super) fn size_bytes(&self) -> usize {
        const SMALL: usize = 64;
        match self {
            Self::Append(entries) => entries.iter().map(LogEntry::size_bytes).sum(),
            Self::Vote(_) | Self::Floor(..) | Self::Truncate { .. } | Self::Purge(_) => SMALL,
        }
    }
}

pub(super) struct Op {
    pub(super) group: GroupId,
    pub(super) write: Write,
    pub(super) done: Done,
}
