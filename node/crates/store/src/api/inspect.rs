//! Queue inspection and manipulation for operators: the implementation of `Inspect`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, QueueName};
use convoy_proto::admin::EventPage;
use convoy_proto::objects::TenantUsage;
use convoy_state::api::{DeliverySource, History, Inspect, Located, ReportError};
use convoy_state::codec::entry_size::{ITEM_OVERHEAD_BYTES, record_bytes, runs};
use convoy_state::command::Draft;
use convoy_state::events::{self, NoEvents, Start};
use convoy_state::machine::CommandResult;
use convoy_state::meta::pause::{PauseChange, PauseOutcome};
use convoy_state::model::{Oldest, Operation, PauseRules, QueueStats, Stored, Target};
use convoy_state::partition::index::TenantJob;
use convoy_state::partition::tenants::Usage;
use convoy_state::sample::{QueueTotals, SampleSize, Sampled};
use futures_util::future::BoxFuture;

use super::dequeue::report_error;
use crate::proposer::AckWhen;
use crate::queue::Queue;

/// The maximum number of recipients that one command changes.
const MAX_TARGETS: usize = 500;
/// The number of recipients in each partition whose last replies are read.
const SAMPLED_DEFERRALS: usize = 8;

impl Inspect for Queue {
    fn counted(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.index.counted())
    }

    fn queues(&self) -> Vec<(QueueName, QueueStats)> {
        self.index.queues()
    }

    fn totals(&self, queue: &QueueName) -> QueueTotals {
        let add = |sum: QueueTotals, (_, part): (GroupId, QueueTotals)| QueueTotals {
            recipients: sum.recipients + part.recipients,
            bytes: sum.bytes + part.bytes,
            held: sum.held + part.held,
        };
        self.index.totals(queue).into_iter().fold(QueueTotals::default(), add)
    }

    fn held_recipients(&self) -> u64 {
        self.index.held()
    }

    fn sample<'a>(
        &'a self,
        queue: &'a QueueName,
        now: Timestamp,
        size: SampleSize,
    ) -> BoxFuture<'a, Vec<Sampled>> {
        Box::pin(self.read_sample(queue, now, size))
    }

    fn jobs(&self) -> Vec<(String, QueueStats)> {
        self.index.jobs()
    }

    fn tenant_jobs(&self) -> Vec<(TenantJob, QueueStats)> {
        self.index.tenant_jobs()
    }

    fn tenant_job(&self, job: &TenantJob) -> QueueStats {
        self.index.tenant_job(job)
    }

    fn queued_by_tenant(&self) -> Vec<(Arc<str>, u64)> {
        let mut sums = HashMap::new();
        for (group, _) in DeliverySource::led(self) {
            // A view blocks the appliers, so hold it for one partition at a time.
            for (tenant, open) in self.index.tenants.view().open_recipients(group) {
                *sums.entry(Arc::clone(tenant)).or_default() += open;
            }
        }
        sums.into_iter().collect()
    }

    fn tenant_usage<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, Result<TenantUsage, String>> {
        Box::pin(async move {
            let queued = self.count_tenant(tenant).await?.queued;
            Ok(TenantUsage { queued_recipients: queued.recipients, queued_bytes: queued.bytes })
        })
    }

    fn tenant_counters<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, Result<Usage, String>> {
        Box::pin(self.count_tenant(tenant))
    }

    fn locators_of(&self, ids: Range<MessageId>) -> BoxFuture<'_, Vec<Locator>> {
        Box::pin(async move {
            let mut found: Vec<Locator> = Vec::new();
            for (group, _) in DeliverySource::led(self) {
                let ids = ids.clone();
                found.extend(self.read(group, move |state| state.locate_all(&ids)).await);
            }
            found
        })
    }

    fn messages_at(&self, locators: Vec<Locator>) -> BoxFuture<'_, Vec<Stored>> {
        Box::pin(async move {
            let mut page: Vec<Stored> = Vec::new();
            for at in locators {
                page.extend(self.read(at.group, move |state| state.message(at)).await);
            }
            page
        })
    }

    fn oldest(&self, queue: QueueName) -> BoxFuture<'_, Option<Oldest>> {
        Box::pin(async move {
            let mut oldest: Option<Oldest> = None;
            for (group, _) in DeliverySource::led(self) {
                let queue = queue.clone();
                let found =
                    self.read(group, move |state| state.oldest(&queue, OLDEST_SCAN_LIMIT)).await;
                oldest = match (oldest, found) {
                    (Some(one), Some(other)) => Some(Oldest {
                        received_at: one.received_at.min(other.received_at),
                        may_be_older: one.may_be_older || other.may_be_older,
                    }),
                    (one, other) => one.or(other),
                };
            }
            oldest
        })
    }

    fn deferrals(&self, queue: QueueName) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            let (mut replies, now, end) = (BTreeSet::new(), Timestamp::now(), Timestamp(u64::MAX));
            for (group, _) in DeliverySource::led(self) {
                let due = self.due(group, queue.clone(), now, end, SAMPLED_DEFERRALS).await;
                for rows in due.chunk_by(|a, b| a.locator == b.locator) {
                    let numbers: Vec<u16> = rows.iter().map(|row| row.recipient).collect();
                    let stored = self.load_excerpt(rows[0].locator, &numbers).await;
                    let open = stored.into_iter().flat_map(|stored| stored.waiting);
                    replies.extend(open.filter_map(|one| one.last).map(|last| last.reply));
                }
            }
            replies.into_iter().filter(|reply| !reply.is_empty()).collect()
        })
    }

    fn oldest_of_all(&self) -> BoxFuture<'_, Option<Timestamp>> {
        Box::pin(async move {
            let mut oldest: Option<Timestamp> = None;
            for (group, _) in DeliverySource::led(self) {
                let first = self.first(group).await;
                oldest = oldest.into_iter().chain(first).min();
            }
            oldest
        })
    }

    fn messages(&self, after: Option<Locator>, limit: usize) -> BoxFuture<'_, Vec<Stored>> {
        Box::pin(async move {
            let mut page: Vec<Stored> = Vec::new();
            for (group, _) in DeliverySource::led(self) {
                let left = limit - page.len();
                if left == 0 {
                    break;
                }
                let from = match after {
                    Some(after) if after.group > group => continue,
                    Some(after) if after.group == group => Some(after),
                    Some(_) | None => None,
                };
                page.extend(self.read(group, move |state| state.page(from, left)).await);
            }
            page
        })
    }

    fn text(&self, locator: Locator) -> BoxFuture<'_, Option<Bytes>> {
        DeliverySource::body(self, locator)
    }

    fn find_message(&self, id: MessageId) -> BoxFuture<'_, Option<Located>> {
        Box::pin(async move {
            let mut finished = None;
            for (group, term) in self.groups().into_iter().filter(|(g, _)| g.is_partition()) {
                let Some(locator) = self.locate(group, id).await else { continue };
                let stored = self.read(group, move |state| state.message(locator)).await;
                let stored = stored.filter(|stored| stored.envelope.id == id);
                let located = Located { locator, term, stored };
                if located.stored.is_some() {
                    return Some(located);
                }
                // The message is finished in this replica, but the replica may be lagging and
                // another partition may still have the message queued, so keep searching.
                finished = finished.or(Some(located));
            }
            finished
        })
    }

    fn execute(&self, operation: Operation) -> BoxFuture<'_, Result<u64, ReportError>> {
        Box::pin(self.commit_operation(None, operation))
    }

    fn leader_term(&self, group: GroupId) -> Option<u64> {
        self.index.term(group)
    }

    fn execute_in_term(
        &self,
        term: u64,
        operation: Operation,
    ) -> BoxFuture<'_, Result<u64, ReportError>> {
        Box::pin(self.commit_operation(Some(term), operation))
    }

    fn events(&self, start: Start, limit: usize) -> BoxFuture<'_, Result<EventPage, NoEvents>> {
        let page = self.read(GroupId::ACCOUNTING, move |state| {
            events::read(state.view(), start, limit).map(Some)
        });
        Box::pin(async move { page.await.unwrap_or(Err(NoEvents::NotStarted)) })
    }

    fn history(&self) -> Option<&dyn History> {
        Some(self)
    }

    fn pause_rules(&self) -> PauseRules {
        self.meta.switches.borrow().clone()
    }

    fn switch(&self, change: PauseChange) -> BoxFuture<'_, Result<PauseOutcome, ReportError>> {
        Box::pin(async move {
            let draft = Draft::switch(&change);
            let receipt = self.propose(GroupId::META, draft, AckWhen::Applied).await;
            Ok(match receipt.map_err(report_error)?.answer {
                Some(CommandResult::Changed(0)) => PauseOutcome::Unchanged,
                Some(CommandResult::Refused) => PauseOutcome::TooMany,
                Some(
                    CommandResult::Changed(_)
                    | CommandResult::Done
                    | CommandResult::Stored(_)
                    | CommandResult::Repeated(_)
                    | CommandResult::Piece(_)
                    | CommandResult::Number(_),
                )
                | None => PauseOutcome::Changed,
            })
        })
    }
}

/// The number of messages read per page when searching without an id index.
const PAGE: usize = 64;
/// How many recipients per queue and partition are scanned to find the oldest message.
const OLDEST_SCAN_LIMIT: usize = 1000;

impl Queue {
    /// Without a term, the commands go to whichever nodes lead their partitions.
    async fn commit_operation(
        &self,
        term: Option<u64>,
        operation: Operation,
    ) -> Result<u64, ReportError> {
        let mut changed = 0;
        for (group, part) in split(operation) {
            let mut draft = Draft::operation(&part);
            draft.term = term;
            let receipt =
                self.propose(group, draft, AckWhen::Applied).await.map_err(report_error)?;
            if let Some(CommandResult::Changed(count)) = receipt.answer {
                changed += count;
            }
        }
        Ok(changed)
    }

    /// When the oldest message of a partition was received. A scan from the start would have to
    /// skip many deleted rows after a busy day. So the log index of the first open message is
    /// cached and the next scan starts there; new messages always have higher indexes.
    pub(crate) async fn first(&self, group: GroupId) -> Option<Timestamp> {
        let member = self.members.get(&group)?;
        let applied = member.group.figures().applied;
        let from = member.open_from.load(Ordering::Relaxed);
        let first = self.read(group, move |state| state.first_from(from)).await;
        let open_from = first.map_or(applied + 1, |(index, _)| index);
        member.open_from.fetch_max(open_from, Ordering::Relaxed);
        first.map(|(_, received_at)| received_at)
    }

    /// Finds the locator of a message in a partition. Messages stored by an older version, which
    /// kept no id index, are searched page by page.
    async fn locate(&self, group: GroupId, id: MessageId) -> Option<Locator> {
        let (found, indexed) = self.read(group, move |state| state.locate(id)).await;
        if found.is_some() || indexed {
            return found;
        }
        let mut after = None;
        loop {
            let page = self.read(group, move |state| state.page(after, PAGE)).await;
            after = Some(page.last()?.locator);
            if let Some(stored) = page.iter().find(|stored| stored.envelope.id == id) {
                return Some(stored.locator);
            }
        }
    }
}

/// Splits an operation by partition, and further into commands of limited size.
fn split(operation: Operation) -> Vec<(GroupId, Operation)> {
    let (targets, make): (_, Box<dyn Fn(Vec<Target>) -> Operation>) = match operation {
        Operation::Delete { targets } => {
            (targets, Box::new(|targets| Operation::Delete { targets }))
        }
        Operation::Schedule { targets, at } => {
            (targets, Box::new(move |targets| Operation::Schedule { targets, at }))
        }
        Operation::Hold { targets, held } => {
            (targets, Box::new(move |targets| Operation::Hold { targets, held }))
        }
        Operation::SetPriority { targets, priority } => {
            (targets, Box::new(move |targets| Operation::SetPriority { targets, priority }))
        }
    };
    let mut groups: BTreeMap<GroupId, Vec<Target>> = BTreeMap::new();
    for target in targets {
        groups.entry(target.locator.group).or_default().push(target);
    }
    let mut parts = Vec::new();
    for (group, targets) in groups {
        let size =
            |target: &Target| target.record.as_ref().map_or(ITEM_OVERHEAD_BYTES, record_bytes);
        parts.extend(runs(targets, MAX_TARGETS, size).into_iter().map(|part| (group, make(part))));
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_split_by_partition_and_length() {
        let target = |group: u32, index| Target {
            locator: Locator { group: GroupId(group), index, slot: 0 },
            recipient: 0,
            record: None,
        };
        let mut targets: Vec<_> = (0..501).map(|i| target(2, i)).collect();
        targets.push(target(3, 1));
        let parts = split(Operation::Hold { targets, held: true });
        let sizes: Vec<_> = parts
            .iter()
            .map(|(group, part)| match part {
                Operation::Hold { targets, held: true } => (group.0, targets.len()),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(sizes, [(2, 500), (2, 1), (3, 1)]);
    }
}
