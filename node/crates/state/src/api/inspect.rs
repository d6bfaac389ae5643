//! What administration needs from the queue: listing, operator commands and audits.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, QueueName};
use convoy_proto::admin::EventPage;
use convoy_proto::objects::TenantUsage;
use futures_util::future::BoxFuture;

use super::delivery::ReportError;
use super::history::History;
use crate::events::{NoEvents, Start};
use crate::mail::Located;
use crate::meta::pause::{PauseChange, PauseOutcome};
use crate::model::{Oldest, Operation, PauseRules, QueueStats, Stored};
use crate::partition::audit::PartitionAudit;
use crate::partition::index::TenantJob;
use crate::partition::tenants::{Usage, Volume};
use crate::sample::{QueueTotals, SampleSize, Sampled};

/// The interface through which the admin service inspects and changes queues for operators.
pub trait Inspect: Send + Sync + 'static {
    /// Waits until the recipients of the partitions that this node leads are counted, which takes
    /// time after startup and after a snapshot. Until then, `queues` and `jobs` omit partitions.
    fn counted(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Statistics of every non-empty queue, over all partitions that this node leads, sorted by
    /// name.
    fn queues(&self) -> Vec<(QueueName, QueueStats)>;

    /// The totals of one queue, over the same partitions. The default implementation finds no held
    /// recipient.
    fn totals(&self, queue: &QueueName) -> QueueTotals {
        let mut sum = QueueTotals::default();
        for (_, part) in self.queues().into_iter().filter(|(name, _)| name == queue) {
            sum.recipients += part.recipients;
            sum.bytes += part.bytes;
        }
        sum
    }

    /// The recipients on hold in all queues, over the same partitions.
    fn held_recipients(&self) -> u64 {
        0
    }

    /// Reads a sample of the recipients of a queue that are not held, over the same partitions.
    /// Those that are due at `now` and the others are sampled separately. The default
    /// implementation reads none.
    fn sample<'a>(
        &'a self,
        _queue: &'a QueueName,
        _now: Timestamp,
        _size: SampleSize,
    ) -> BoxFuture<'a, Vec<Sampled>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Statistics of the open (still queued) recipients, per job id.
    fn jobs(&self) -> Vec<(String, QueueStats)>;

    /// The same per tenant and job id. In the default implementation, no job has a tenant.
    fn tenant_jobs(&self) -> Vec<(TenantJob, QueueStats)> {
        let owned = |(id, figures)| (TenantJob { tenant: String::new(), id }, figures);
        self.jobs().into_iter().map(owned).collect()
    }

    /// One item of [`Self::tenant_jobs`].
    fn tenant_job(&self, job: &TenantJob) -> QueueStats {
        let found = self.tenant_jobs().into_iter().find(|(other, _)| other == job);
        found.map(|(_, figures)| figures).unwrap_or_default()
    }

    /// The open recipients of each tenant that has any, over all partitions that this node leads.
    fn queued_by_tenant(&self) -> Vec<(Arc<str>, u64)> {
        Vec::new()
    }

    /// The mail that a tenant has queued in the whole cluster. Fails, with the reason, if a
    /// partition cannot be counted. The default implementation finds no mail.
    fn tenant_usage<'a>(&'a self, _tenant: &'a str) -> BoxFuture<'a, Result<TenantUsage, String>> {
        Box::pin(std::future::ready(Ok(TenantUsage::default())))
    }

    /// Like [`Self::tenant_usage`], with the recent submissions. The default implementation finds
    /// none of those.
    fn tenant_counters<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, Result<Usage, String>> {
        Box::pin(async move {
            let TenantUsage { queued_recipients, queued_bytes } = self.tenant_usage(tenant).await?;
            let queued = Volume { messages: 0, recipients: queued_recipients, bytes: queued_bytes };
            Ok(Usage { queued, ..Usage::default() })
        })
    }

    /// The locators of the messages with these ids, some of which may be finished, in the
    /// partitions that this node leads. The default implementation finds none.
    fn locators_of(&self, _ids: Range<MessageId>) -> BoxFuture<'_, Vec<Locator>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Loads those of the messages that are open. The default implementation finds none.
    fn messages_at(&self, _locators: Vec<Locator>) -> BoxFuture<'_, Vec<Stored>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// The oldest message of a queue that is waiting for an attempt, over all partitions that this
    /// node leads. This reads from the store, and scans only part of a long queue.
    fn oldest(&self, queue: QueueName) -> BoxFuture<'_, Option<Oldest>>;

    /// The distinct last replies to a few recipients of a queue whose next attempt is not yet due,
    /// over all partitions that this node leads. The default implementation finds none.
    fn deferrals(&self, _queue: QueueName) -> BoxFuture<'_, Vec<String>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// When the oldest message in any queue was received, regardless of its state. Cheap to call.
    fn oldest_of_all(&self) -> BoxFuture<'_, Option<Timestamp>>;

    /// Returns up to `limit` messages after `after`, in locator order. Used by `list` and `delete`,
    /// which filter page by page.
    fn messages(&self, after: Option<Locator>, limit: usize) -> BoxFuture<'_, Vec<Stored>>;

    /// Loads the body of a message; `None` if it is finished.
    fn text(&self, locator: Locator) -> BoxFuture<'_, Option<Bytes>>;

    /// Finds a message by its id, in all partitions of which this node has a replica.
    fn find_message(&self, id: MessageId) -> BoxFuture<'_, Option<Located>>;

    /// Executes an operator command. Resolves at commit with the number of recipients changed.
    fn execute(&self, operation: Operation) -> BoxFuture<'_, Result<u64, ReportError>>;

    /// The term in which this node leads `group`, if it does. By default it leads every group.
    fn leader_term(&self, _group: GroupId) -> Option<u64> {
        Some(0)
    }

    /// Like `execute`, for one partition. Fails unless this node still leads it in `term`.
    fn execute_in_term(
        &self,
        _term: u64,
        operation: Operation,
    ) -> BoxFuture<'_, Result<u64, ReportError>> {
        self.execute(operation)
    }

    /// Reads up to `limit` events from this node's replica of the accounting group. The default
    /// implementation has no event stream.
    fn events(&self, _start: Start, _limit: usize) -> BoxFuture<'_, Result<EventPage, NoEvents>> {
        Box::pin(std::future::ready(Err(NoEvents::NotStarted)))
    }

    /// The message history. The default implementation has none.
    fn history(&self) -> Option<&dyn History> {
        None
    }

    /// The current pause rules.
    fn pause_rules(&self) -> PauseRules;

    /// Changes the pause rules. Resolves when the meta group's leader has applied the change; this
    /// node may apply it slightly later.
    fn switch(&self, change: PauseChange) -> BoxFuture<'_, Result<PauseOutcome, ReportError>>;
}

/// The parameters of a partition audit.
#[derive(Clone, Copy, Debug)]
pub struct AuditPoint {
    /// The partition.
    pub group: GroupId,
    /// Audit the state exactly as of this log index; `None` for the current state.
    pub index: Option<u64>,
    /// Whether to read message bodies too.
    pub bodies: bool,
    /// The timeout of the audit.
    pub most: Duration,
}

/// Why a replica could not be audited.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditError {
    /// The replica has already applied later entries; retry with a later index.
    #[error("the replica has already applied later entries")]
    TooLate,
    /// The replica did not reach the requested entry in time.
    #[error("the replica did not reach the requested log entry in time")]
    NotReached,
    /// The audit timed out before the whole state was read.
    #[error("the audit timed out before the whole state was read")]
    Expired,
    /// The state cannot be read.
    #[error("{0}")]
    Failed(String),
}

/// The interface for auditing whole partitions on an operator's request.
pub trait AuditPartitions: Send + Sync + 'static {
    /// Audits a consistent snapshot of a partition.
    fn audit(&self, point: AuditPoint) -> BoxFuture<'_, Result<PartitionAudit, AuditError>>;
}
