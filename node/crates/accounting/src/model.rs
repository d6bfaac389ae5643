//! Small types that the collector, the file writer, snapshots and the wire format share.

use std::collections::BTreeMap;
use std::path::PathBuf;

use convoy_base::id::GroupId;
use convoy_state::model::OutboxPosition;

/// The high-water mark of each partition: the position of the last row that the collector has
/// accepted.
pub(crate) type Marks = BTreeMap<GroupId, OutboxPosition>;

/// The directories that accounting uses.
#[derive(Clone, Debug)]
pub(crate) struct AccountingDirs {
    /// Base directory for relative paths in the configuration.
    pub base: PathBuf,
    /// The directory that holds the checkpoint.
    pub checkpoint: PathBuf,
}
