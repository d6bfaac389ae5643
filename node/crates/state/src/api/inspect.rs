//! What administration needs from the queue: listing, operator commands and audits.

use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, QueueName};
use futures_util::future::BoxFuture;

use super::ReportError;
use crate::meta::pause::{SwitchChange, Switched};
use crate::model::{Oldest, Operation, QueueFigures, Stored, Switches};
use crate::partition::audit::Audited;

/// What operators ask, for admin.
pub trait Inspect: Send + Sync + 'static {
    /// Figures of every non-empty queue, over all partitions that this node leads.
    fn queues(&self) -> Vec<(QueueName, QueueFigures)>;

    /// Open recipients per job id.
    fn jobs(&self) -> Vec<(String, QueueFigures)>;

    /// The oldest message of a queue that waits for an attempt, over all partitions that this node
    /// leads. It is read from the store, and of a long queue only a part.
    fn oldest(&self, queue: QueueName) -> BoxFuture<'_, Option<Oldest>>;

    /// When the oldest message of all was received, whatever it waits for. Cheap.
    fn oldest_of_all(&self) -> BoxFuture<'_, Option<Timestamp>>;

    /// Messages in order of their locators, after `after`, at most `limit`: for `list` and
    /// `delete`, which filter page by page.
    fn page(&self, after: Option<Locator>, limit: usize) -> BoxFuture<'_, Vec<Stored>>;

    /// Loads the bytes of a message; `None` when it is finished.
    fn text(&self, locator: Locator) -> BoxFuture<'_, Option<Bytes>>;

    /// Looks for a message by its id, in all partitions of which this node has a replica.
    fn find(&self, id: MessageId) -> BoxFuture<'_, Option<Located>>;

    /// Does what an operator asks; resolves when it is committed. Gives the number of recipients
    /// changed.
    fn operate(&self, operation: Operation) -> BoxFuture<'_, Result<u64, ReportError>>;

    /// The operator's switches.
    fn switches(&self) -> Switches;

    /// Changes a switch; resolves when it is applied where the meta group is led, here a moment
    /// later.
    fn switch(&self, change: SwitchChange) -> BoxFuture<'_, Result<Switched, ReportError>>;
}

/// Where a message was found.
#[derive(Clone, Debug)]
pub struct Located {
    /// Its position.
    pub locator: Locator,
    /// The term in which this node leads its partition, if it does.
    pub term: Option<u64>,
    /// None when all its recipients are finished.
    pub stored: Option<Stored>,
}

/// Which state of a partition is audited, and how.
#[derive(Clone, Copy, Debug)]
pub struct AuditPoint {
    /// The partition.
    pub group: GroupId,
    /// As it is when exactly this entry is applied; now when there is none.
    pub index: Option<u64>,
    /// Also read bodies.
    pub bodies: bool,
    /// How long it may take.
    pub most: Duration,
}

/// Why there is no audit of a replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditError {
    /// The replica is beyond the entry already: ask for a later one.
    #[error("the replica is beyond the entry")]
    TooLate,
    /// The replica did not come to the entry in time.
    #[error("the replica did not come to the entry in time")]
    NotReached,
    /// It was not read to its end in the time allowed.
    #[error("the state could not be read to its end in the time allowed")]
    Expired,
    /// It cannot be read.
    #[error("{0}")]
    Failed(String),
}

/// Looks at whole partitions, for operators.
pub trait Examine: Send + Sync + 'static {
    /// Adds up a partition as it is in one moment.
    fn audit(&self, point: AuditPoint) -> BoxFuture<'_, Result<Audited, AuditError>>;
}
