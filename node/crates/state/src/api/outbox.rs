//! What accounting needs from the queue: the outbox of each partition, and proposals to its own group.

use bytes::Bytes;
use convoy_base::id::GroupId;
use futures_util::future::BoxFuture;

use super::ReportError;
use crate::model::{OutboxPosition, OutboxRow};

/// The way of accounting rows, for the streamer.
pub trait Outbox: Send + Sync + 'static {
    /// Partitions whose outbox this node streams (those it leads).
    fn led(&self) -> Vec<GroupId>;

    /// Waits until some outbox has rows that were not there before.
    fn changed(&self) -> BoxFuture<'_, ()>;

    /// Rows after `after`, in order, at most `limit`. The page may end earlier, with the row that
    /// makes it 256 KiB long.
    fn rows(
        &self,
        group: GroupId,
        after: OutboxPosition,
        limit: usize,
    ) -> BoxFuture<'_, Vec<OutboxRow>>;

    /// Drops rows up to and including `upto`: the collector has them on stable storage.
    fn acknowledge(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>>;
}

/// The log of a group, for the collector.
pub trait Propose: Send + Sync + 'static {
    /// The term in which this node leads `group`, if it does.
    fn leads(&self, group: GroupId) -> Option<u64>;

    /// Proposes an entry; resolves with its index when it is committed and applied on this node.
    fn propose(&self, group: GroupId, payload: Bytes) -> BoxFuture<'_, Result<u64, ReportError>>;
}
