//! What delivery needs from the queue: due recipients, bodies, and the recording of results.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId, QueueName};
use convoy_message::Record;
use futures_util::future::BoxFuture;

use crate::meta::model::Cluster;
use crate::model::{BodyFault, Due, FinalDot, Report, Start, Stored, Switches, Wake, Whole};

/// Why an outcome or operation was not recorded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    /// This node no longer leads the partition in the term of the attempt.
    #[error("no longer leader")]
    LostLeadership,
    /// The node is stopping, or the store failed.
    #[error("stopping")]
    Stopping,
    /// The entry would exceed [`super::codec::entry_size::MAX_ENTRY_BYTES`]; nothing was stored.
    #[error("too large to replicate")]
    TooLarge,
}

/// The way out, for delivery.
pub trait Work: Send + Sync + 'static {
    /// Partitions that this node leads now, with their terms.
    fn led(&self) -> Vec<(GroupId, u64)>;

    /// Waits until queues have new work and takes the list. Wakes for the same queue are merged,
    /// so the list is bounded by the number of queues. After a partition is gained, every
    /// non-empty queue of it is in the list.
    fn wakes(&self) -> BoxFuture<'_, Vec<Wake>>;

    /// Recipients of `queue` due at or before `now`, earliest first, from `from` on; at most
    /// `limit`. Recipients of one message with the same due time are adjacent. Recipients that
    /// were handed out before and are not reported yet are returned again: the caller skips them.
    fn due(
        &self,
        group: GroupId,
        queue: QueueName,
        from: Timestamp,
        now: Timestamp,
        limit: usize,
    ) -> BoxFuture<'_, Vec<Due>>;

    /// What [`Work::due`] gives, perhaps from a message on, and when that is not all that `limit`
    /// allows, the earliest due time after `now`.
    fn due_page(
        &self,
        group: GroupId,
        queue: QueueName,
        from: Start,
        now: Timestamp,
        limit: usize,
    ) -> BoxFuture<'_, (Vec<Due>, Option<Timestamp>)>;

    /// When the oldest message of a partition was received, in whichever queue it waits.
    fn first_received(&self, group: GroupId) -> BoxFuture<'_, Option<Timestamp>>;

    /// Loads a message without its bytes; `None` when it is finished.
    fn load(&self, locator: Locator) -> BoxFuture<'_, Option<Stored>>;

    /// Loads the bytes of a message; `None` when it is finished.
    fn body(&self, locator: Locator) -> BoxFuture<'_, Option<Bytes>>;

    /// Loads a message, with its bytes if they are in memory or no more than `max_bytes`; `None` when it
    /// is finished.
    fn whole(&self, locator: Locator, max_bytes: u64) -> BoxFuture<'_, Option<Whole>>;

    /// Why [`Work::body`] or [`Work::whole`] just returned no bytes for a message that is still
    /// queued. `None` when no damage to its body is known.
    fn body_fault(&self, _locator: Locator) -> Option<BodyFault> {
        None
    }

    /// May this node still send for `group` in `term`: it leads, and the quorum lease has not run
    /// out? Asked before `MAIL FROM` and before the final dot.
    fn may_send(&self, group: GroupId, term: u64) -> bool;

    /// May a transaction begin for `group` in `term`? Not while the group is being handed over.
    fn may_begin(&self, group: GroupId, term: u64) -> bool {
        self.may_send(group, term)
    }

    /// Is this node the one to record results for `group` in `term`? It is while the group is being
    /// handed over, too.
    fn is_responsible(&self, group: GroupId, term: u64) -> bool {
        self.led().contains(&(group, term))
    }

    /// Records what an attempt did. Resolves when it is committed and applied, so that what
    /// [`Work::due`] and [`Work::load`] give from then on knows of it. Written with `term`: a
    /// report of a leader that has been replaced is refused.
    fn report<'a>(
        &'a self,
        term: u64,
        report: &'a Report,
    ) -> BoxFuture<'a, Result<(), ReportError>>;

    /// Holds the recipients of `report` until an operator releases them, and records its results,
    /// which are deferrals without rows or mail, as the reason.
    fn hold<'a>(&'a self, term: u64, report: &'a Report) -> BoxFuture<'a, Result<(), ReportError>>;

    /// Records rows that belong to no message (`tq`).
    fn record(
        &self,
        group: GroupId,
        records: Vec<Record>,
    ) -> BoxFuture<'_, Result<(), ReportError>>;

    /// The operator's switches, refreshed when they change.
    fn switches(&self) -> tokio::sync::watch::Receiver<Switches>;

    /// Where restraints on queues stand; refreshed when they change. A door behind which there are
    /// none shows none.
    fn restraints(&self) -> tokio::sync::watch::Receiver<Arc<Cluster>> {
        tokio::sync::watch::channel(Arc::default()).1
    }
}

/// A transaction whose result is not known yet, by the name that [`Doubts::begin`] gave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Remembers what is between final dot and report, for delivery. All methods take microseconds.
pub trait Doubts: Send + Sync + 'static {
    /// The final dot comes next.
    fn begin(&self, dot: FinalDot) -> Ticket;

    /// The report is committed, or there is nothing to report. When it is not `known` whether the
    /// server has the message, that is noted with its recipients.
    fn end(&self, ticket: Ticket, known: bool);

    /// May this node, as the leader in `term`, still be about to mark an earlier attempt at
    /// `message` as unknown?
    fn awaits_mark(&self, _message: Locator, _term: u64) -> bool {
        false
    }
}

/// Notes attempts whose results are not known.
pub trait MarkUnknown: Send + Sync + 'static {
    /// Marks the recipients of `dots`, all in `group`, that `node` sent to. A recipient that was
    /// reported since is left alone, but counts if a later leader finished it. Gives how many were
    /// marked or counted; resolves when it is applied.
    fn mark_unknown(
        &self,
        node: NodeId,
        group: GroupId,
        dots: Vec<FinalDot>,
    ) -> BoxFuture<'_, Result<u64, ReportError>>;
}
