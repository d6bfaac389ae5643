//! What accounting needs from the queue: the outbox of each partition (accounting rows that the
//! collector has not stored yet), and proposals to the accounting Raft group.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_proto::accounting::PipeChunk;
use futures_util::future::BoxFuture;

use super::delivery::ReportError;
use crate::model::{OutboxPosition, OutboxRow};

/// The interface through which the accounting streamer reads and acknowledges accounting rows.
pub trait Outbox: Send + Sync + 'static {
    /// Partitions whose outbox this node streams (those it leads).
    fn led(&self) -> Vec<GroupId>;

    /// Waits until any outbox has new rows.
    fn changed(&self) -> BoxFuture<'_, ()>;

    /// Returns up to `limit` rows after `after`, in order. Fewer are returned if their total size
    /// reaches 256 KiB; the row that reaches that size is the last one.
    fn rows(
        &self,
        group: GroupId,
        after: OutboxPosition,
        limit: usize,
    ) -> BoxFuture<'_, Vec<OutboxRow>>;

    /// Deletes rows up to and including `upto`, once the collector has them on stable storage.
    fn acknowledge(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>>;

    /// Like [`Self::acknowledge`], but waits for the partition's next log entry, up to
    /// [`NEXT_ENTRY_WAIT`](crate::model::NEXT_ENTRY_WAIT), instead of causing one.
    fn acknowledge_later(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        self.acknowledge(group, upto)
    }

    /// Ends the wait of the calls of [`Self::acknowledge_later`] that are in progress.
    fn hurry(&self) {}
}

/// The interface through which the accounting collector appends to a group's Raft log.
pub trait Propose: Send + Sync + 'static {
    /// The term in which this node leads `group`, if it does.
    fn leads(&self, group: GroupId) -> Option<u64>;

    /// Proposes an entry; resolves with its index when it is committed and applied on this node.
    fn propose(&self, group: GroupId, payload: Bytes) -> BoxFuture<'_, Result<u64, ReportError>>;

    /// The first chunks after a place in the queue of an accounting pipe. None if the state cannot
    /// be read.
    fn pipe_chunks(&self, id: u64, after: crate::pipes::Place) -> BoxFuture<'_, Vec<PipeChunk>>;

    /// Since when the oldest event has waited for a webhook that reads the history.
    fn webhooks_wait_since(&self) -> Option<Timestamp> {
        None
    }

    /// Whether this node uses the active version of the shared configuration, if there is one.
    fn has_active_configuration(&self) -> bool {
        true
    }
}
