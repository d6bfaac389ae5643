//! What backup and restore need from the queue.

use convoy_proto::backup::Backup;
use futures_util::future::BoxFuture;

use super::delivery::ReportError;
use super::inspect::Inspect;
use super::meta::Meta;

/// Reads the whole state of the meta group.
pub trait Export: Meta + Inspect {
    /// Waits until this node has applied everything that the meta group had committed when the call
    /// began. It fails when the group has no leader or the node is stopping. The caller sets the
    /// timeout.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), ReportError>>;

    /// The state of the meta group as this node has applied it, read in one scan. `None` when the
    /// store cannot be read.
    fn export(&self) -> BoxFuture<'_, Option<Backup>>;
}
