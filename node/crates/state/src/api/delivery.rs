//! What delivery needs from the queue: due recipients, bodies, and the recording of results.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId, QueueName};
use convoy_message::Record;
use convoy_proto::delays::DelayReport;
use futures_util::future::BoxFuture;

use crate::lane::{DueLanes, Lane, LaneRead};
use crate::meta::model::Cluster;
use crate::model::{
    AttemptReport, BodyFault, Due, DueCursor, Excerpt, FinalDot, LoadedMessage, PauseRules, Stored,
    Wake,
};

/// Why an outcome or operation was not recorded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    /// This node no longer leads the partition in the term in which the attempt was made.
    #[error("no longer leader")]
    LostLeadership,
    /// The node is stopping, or the store failed.
    #[error("stopping")]
    Stopping,
    /// The entry would exceed [`super::codec::entry_size::MAX_ENTRY_BYTES`]; nothing was stored.
    #[error("too large to replicate")]
    TooLarge,
}

/// Due recipients of one lane and, if the page is not full, the lane's next due time.
pub type LanePage = (Vec<Due>, Option<Timestamp>);

/// The interface through which delivery fetches due recipients and records results.
pub trait DeliverySource: Send + Sync + 'static {
    /// Whether this node lacks a change of the meta group, or is cut off from its leader.
    fn misses_metadata(&self) -> bool {
        false
    }

    /// Partitions that this node leads now, with their terms.
    fn led(&self) -> Vec<(GroupId, u64)>;

    /// Whether the message history needs an accounting record of every outcome.
    fn keeps_history(&self) -> bool {
        false
    }

    /// Passes delays to the history, if the cluster keeps them. Returns false if they may be lost,
    /// as when this node leads no partition. The default implementation keeps none.
    fn record_delays(&self, _reports: Vec<DelayReport>) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(true))
    }

    /// Waits until some queues have new work, then removes and returns the list of wake-ups.
    /// Wake-ups for the same queue are merged, so the list is bounded by the number of queues. When
    /// this node becomes leader of a partition, every non-empty queue of that partition gets a
    /// wake-up.
    fn wakes(&self) -> BoxFuture<'_, Vec<Wake>>;

    /// Returns up to `limit` recipients of `queue` that are due between `from` and `now` inclusive,
    /// earliest first. Recipients of one message with the same due time are adjacent. Recipients
    /// that are still in flight are returned again; the caller must skip them.
    fn due(
        &self,
        group: GroupId,
        queue: QueueName,
        from: Timestamp,
        now: Timestamp,
        limit: usize,
    ) -> BoxFuture<'_, Vec<Due>>;

    /// Like `due`, but reads only the default lane, and can start at a given message. If fewer than
    /// `limit` recipients are due, it also returns the lane's earliest due time after `now`.
    fn due_page(
        &self,
        group: GroupId,
        queue: QueueName,
        from: DueCursor,
        now: Timestamp,
        limit: usize,
    ) -> BoxFuture<'_, (Vec<Due>, Option<Timestamp>)>;

    /// The other lanes of `queue` that have recipients due between `from` and `now` inclusive. The
    /// default implementation keeps all recipients in the default lane.
    fn due_lanes(
        &self,
        _group: GroupId,
        _queue: QueueName,
        _from: Timestamp,
        _now: Timestamp,
    ) -> BoxFuture<'_, DueLanes> {
        Box::pin(std::future::ready(DueLanes::default()))
    }

    /// Like `due_page`, for several other lanes. Returns the pages in the order of `reads`; a
    /// missing page is empty.
    fn lane_pages(
        &self,
        _group: GroupId,
        _queue: QueueName,
        _reads: Vec<LaneRead>,
        _now: Timestamp,
    ) -> BoxFuture<'_, Vec<LanePage>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// A number that changes whenever the priority of a recipient in the queue does.
    fn priority_changes(&self, _queue: &QueueName) -> u64 {
        0
    }

    /// When the oldest message of a partition was received, across all queues.
    fn first_received(&self, group: GroupId) -> BoxFuture<'_, Option<Timestamp>>;

    /// Loads a message without its body; `None` if the message is finished, that is, none of its
    /// recipients is still queued.
    fn load_message(&self, locator: Locator) -> BoxFuture<'_, Option<Stored>>;

    /// Loads the body of a message; `None` if it is finished.
    fn body(&self, locator: Locator) -> BoxFuture<'_, Option<Bytes>>;

    /// Loads a message, including its body if that is cached or no larger than `max_bytes`; `None`
    /// if the message is finished.
    fn load_whole(&self, locator: Locator, max_bytes: u64) -> BoxFuture<'_, Option<LoadedMessage>>;

    /// Like `load_message`, for only the given recipients.
    fn load_excerpt<'a>(
        &'a self,
        at: Locator,
        recipients: &'a [u16],
    ) -> BoxFuture<'a, Option<Excerpt>>;

    /// Like `load_whole`, for only the given recipients. The body may be omitted if none of them is
    /// open.
    fn load_excerpt_and_body<'a>(
        &'a self,
        at: Locator,
        recipients: &'a [u16],
        max_bytes: u64,
    ) -> BoxFuture<'a, Option<(Excerpt, Option<Bytes>)>>;

    /// Why `body` or `load_whole` just returned no body for a message that is still queued; `None`
    /// if the body is not known to be damaged.
    fn body_fault(&self, _locator: Locator) -> Option<BodyFault> {
        None
    }

    /// Whether this node may still send for `group` in `term`: it is the leader and its quorum
    /// lease has not expired. Checked before `MAIL FROM` and before the final dot.
    fn may_send(&self, group: GroupId, term: u64) -> bool;

    /// Whether a new SMTP transaction may begin for `group` in `term`. False during a leadership
    /// transfer.
    fn may_begin(&self, group: GroupId, term: u64) -> bool {
        self.may_send(group, term)
    }

    /// Whether this node is the one that records results for `group` in `term`. This remains true
    /// during a leadership transfer.
    fn is_responsible(&self, group: GroupId, term: u64) -> bool {
        self.led().contains(&(group, term))
    }

    /// Says whether the mail of `lane` queues up for this node's signers. New mail of such a lane
    /// loses nothing by waiting a few milliseconds, and so can share log entries.
    fn set_signing_backlog(&self, _lane: &Lane, _has_backlog: bool) {}

    /// Records the results of an attempt. Resolves when they are committed and applied, so that
    /// later calls to `due` and `load_message` reflect them. `term` acts as a fence: results from a
    /// deposed leader are refused.
    fn commit_report<'a>(
        &'a self,
        term: u64,
        report: &'a AttemptReport,
    ) -> BoxFuture<'a, Result<(), ReportError>>;

    /// Puts the recipients of `report` on hold until an operator releases them. The results in
    /// `report` are recorded as the reason for the hold. They must be deferrals, without accounting
    /// rows or attached mail.
    fn commit_hold<'a>(
        &'a self,
        term: u64,
        report: &'a AttemptReport,
    ) -> BoxFuture<'a, Result<(), ReportError>>;

    /// Records accounting rows that belong to no message (type `tq`).
    fn commit_records(
        &self,
        group: GroupId,
        records: Vec<Record>,
    ) -> BoxFuture<'_, Result<(), ReportError>>;

    /// Watches the pause rules set by operators.
    fn watch_pause_rules(&self) -> tokio::sync::watch::Receiver<PauseRules>;

    /// Watches the cluster metadata, which holds the back-off modes and disabled source addresses.
    /// The default implementation returns empty metadata that never changes.
    fn restraints(&self) -> tokio::sync::watch::Receiver<Arc<Cluster>> {
        tokio::sync::watch::channel(Arc::default()).1
    }
}

/// A handle for an in-doubt SMTP transaction, returned by `begin` and passed to `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InDoubtHandle(pub u64);

/// Tracks SMTP transactions from the final dot (the end of the message data) until their result is
/// committed. During that time their outcome is in doubt. All methods return within microseconds.
pub trait TrackInDoubt: Send + Sync + 'static {
    /// Registers a transaction just before its final dot is sent.
    fn begin(&self, dot: FinalDot) -> InDoubtHandle;

    /// Resolves when the registration would survive a crash of the process, or has taken too long
    /// to wait for. The final dot follows then.
    fn recorded(&self, _ticket: InDoubtHandle) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Ends tracking, once the result is committed or there is none to record. If `known` is false,
    /// the server may or may not have the message, and the recipients are marked accordingly.
    fn end(&self, ticket: InDoubtHandle, known: bool);

    /// Whether an earlier attempt for `message` may still have to be marked as having an unknown
    /// result by this node, the leader in `term`. Delivery waits for such a mark before it records
    /// a result, so that the accounting row is flagged as a possible duplicate.
    fn awaits_mark(&self, _message: Locator, _term: u64) -> bool {
        false
    }
}

/// The interface for recording attempts whose results are unknown.
pub trait MarkUnknown: Send + Sync + 'static {
    /// Marks the attempts in `dots`, which `node` made for recipients in `group`, as having unknown
    /// results. A recipient for which a result has been recorded since is not marked, but it is
    /// counted as a possible duplicate if a later leader finished it. Resolves when the command is
    /// applied, with the number of recipients marked or counted.
    fn mark_unknown(
        &self,
        node: NodeId,
        group: GroupId,
        dots: Vec<FinalDot>,
    ) -> BoxFuture<'_, Result<u64, ReportError>>;
}
