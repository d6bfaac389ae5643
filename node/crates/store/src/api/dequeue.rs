//! Dequeueing: the queue's implementation of the interfaces for delivery, the accounting streamer
//! and the collector.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_message::Record;
use convoy_proto::accounting::PipeChunk;
use convoy_proto::delays::DelayReport;
use convoy_state::api::{DeliverySource, LanePage, Outbox, Propose, ReportError};
use convoy_state::codec;
use convoy_state::codec::entry_size::{self, ITEM_OVERHEAD_BYTES, MAX_ENTRY_BYTES};
use convoy_state::command::{Draft, ENTRY_ROWS, Proposal};
use convoy_state::lane::{DueLanes, Lane, LaneRead};
use convoy_state::machine::MachineError;
use convoy_state::meta::model::Cluster;
use convoy_state::meta::webhooks;
use convoy_state::model::{
    AttemptReport, BatchDelay, BodyFault, Due, DueCursor, Excerpt, LoadedMessage, Operation,
    OutboxPosition, OutboxRow, PauseRules, Stored, Submission, Target, Wake,
};
use convoy_state::partition::keys::DueRange;
use convoy_state::pipes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::reads::StateReader;
use crate::proposer::{AckWhen, ProposalFailure};
use crate::queue::Queue;
use crate::raft::group::ProposeError;

/// Maps a proposal failure to the error for callers: another node is now responsible, this node is
/// stopping, or the command is too large. An unknown outcome counts as lost leadership, and the
/// next leader resolves it.
pub(crate) const fn report_error(failure: ProposalFailure) -> ReportError {
    match failure {
        ProposalFailure::NotLeader | ProposalFailure::Unknown | ProposalFailure::Busy => {
            ReportError::LostLeadership
        }
        ProposalFailure::Stopping => ReportError::Stopping,
        ProposalFailure::TooLarge => ReportError::TooLarge,
    }
}

impl Queue {
    /// Runs a read on the state of a group. On failure it returns the default value, and the node
    /// stops.
    pub(crate) async fn read<T: Default + Send + 'static>(
        &self,
        group: GroupId,
        read: impl FnOnce(&StateReader<'_>) -> Result<T, MachineError> + Send + 'static,
    ) -> T {
        let Some(member) = self.members.get(&group) else { return T::default() };
        let epoch = member.epoch.load(Ordering::Acquire);
        let read = self.reader.read(move |db| read(&StateReader::new(db, group, epoch)));
        read.await.unwrap_or_else(|error| self.read_failed(&error))
    }
}

impl Queue {
    /// Commits encoded rows of the outbox that belong to no message.
    pub(super) async fn commit_rows(
        &self,
        group: GroupId,
        rows: Vec<Bytes>,
    ) -> Result<(), ReportError> {
        for part in entry_size::runs(rows, ENTRY_ROWS, |row| ITEM_OVERHEAD_BYTES + row.len()) {
            let result =
                self.propose(group, Draft::encoded_records(part), AckWhen::Committed).await;
            result.map_err(report_error)?;
        }
        Ok(())
    }
}

impl DeliverySource for Queue {
    fn led(&self) -> Vec<(GroupId, u64)> {
        let mut led = self.index.led();
        led.retain(|(group, _)| group.is_partition());
        led
    }

    fn keeps_history(&self) -> bool {
        Self::keeps_history(self)
    }

    fn record_delays(&self, reports: Vec<DelayReport>) -> BoxFuture<'_, bool> {
        convoy_state::api::History::add_delays(self, reports)
    }

    fn wakes(&self) -> BoxFuture<'_, Vec<Wake>> {
        Box::pin(self.index.wakes())
    }

    fn due(
        &self,
        group: GroupId,
        queue: QueueName,
        from: Timestamp,
        now: Timestamp,
        limit: usize,
    ) -> BoxFuture<'_, Vec<Due>> {
        Box::pin(async move {
            let of = queue.clone();
            let due = self.read(group, move |state| state.due(&of, from, now, limit)).await;
            if let Some(first) = due.first().filter(|_| from == Timestamp(0)) {
                self.index.saw_due(group, &queue, first.at);
            }
            due
        })
    }

    fn due_page(
        &self,
        group: GroupId,
        queue: QueueName,
        from: DueCursor,
        now: Timestamp,
        limit: usize,
    ) -> BoxFuture<'_, (Vec<Due>, Option<Timestamp>)> {
        Box::pin(async move {
            let of = queue.clone();
            let read = self.read(group, move |state| {
                let range = DueRange::lane(&of, &Lane::default());
                let due = state.due_in(&range, from, now, limit)?;
                let later = if due.len() < limit { state.due_after(&range, now)? } else { None };
                // A read from the start corrects the next due time, which covers all lanes.
                let mut first =
                    due.first().map(|row| row.at).filter(|_| from == DueCursor::default());
                if let Some(first) = &mut first
                    && let Some(other) =
                        state.first_due(&DueRange::other_lanes(&of), Timestamp(0))?
                {
                    *first = other.min(*first);
                }
                Ok((due, later, first))
            });
            let (due, later, first) = read.await;
            if let Some(first) = first {
                self.index.saw_due(group, &queue, first);
            }
            (due, later)
        })
    }

    fn due_lanes(
        &self,
        group: GroupId,
        queue: QueueName,
        from: Timestamp,
        now: Timestamp,
    ) -> BoxFuture<'_, DueLanes> {
        Box::pin(self.read(group, move |state| state.due_lanes(&queue, from, now)))
    }

    fn lane_pages(
        &self,
        group: GroupId,
        queue: QueueName,
        reads: Vec<LaneRead>,
        now: Timestamp,
    ) -> BoxFuture<'_, Vec<LanePage>> {
        Box::pin(self.read(group, move |state| {
            reads.iter().map(|read| state.lane_page(&queue, read, now)).collect()
        }))
    }

    fn priority_changes(&self, queue: &QueueName) -> u64 {
        self.index.priority_changes(queue)
    }

    fn first_received(&self, group: GroupId) -> BoxFuture<'_, Option<Timestamp>> {
        Box::pin(self.first(group))
    }

    fn load_message(&self, locator: Locator) -> BoxFuture<'_, Option<Stored>> {
        Box::pin(self.read(locator.group, move |state| state.message(locator)))
    }

    fn body(&self, locator: Locator) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(self.read_body(locator))
    }

    fn load_excerpt<'a>(
        &'a self,
        at: Locator,
        recipients: &'a [u16],
    ) -> BoxFuture<'a, Option<Excerpt>> {
        Box::pin(self.read_excerpt(at, recipients))
    }

    fn load_excerpt_and_body<'a>(
        &'a self,
        at: Locator,
        recipients: &'a [u16],
        max_bytes: u64,
    ) -> BoxFuture<'a, Option<(Excerpt, Option<Bytes>)>> {
        Box::pin(self.read_excerpt_and_body(at, recipients, max_bytes))
    }

    fn body_fault(&self, locator: Locator) -> Option<BodyFault> {
        self.faults.of(locator)
    }

    fn load_whole(&self, locator: Locator, max_bytes: u64) -> BoxFuture<'_, Option<LoadedMessage>> {
        match self.fresh.take(locator) {
            Some(Ok((stored, body))) => {
                if let body @ Some(_) = self.base_cache.fresh_body(body, max_bytes) {
                    return Box::pin(std::future::ready(Some(LoadedMessage { stored, body })));
                }
            }
            Some(Err(error)) => {
                return Box::pin(std::future::ready(self.read_failed(&error.into())));
            }
            None => {}
        }
        Box::pin(async move {
            let bases = Arc::clone(&self.base_cache);
            let read =
                self.read(locator.group, move |state| state.whole(locator, max_bytes, &bases));
            let mut whole = read.await?;
            if whole.body.is_none() && whole.stored.envelope.size_bytes <= max_bytes {
                // The body is damaged. `read_body` waits for its repair, and records the fault if
                // the body stays unreadable.
                whole.body = self.read_body(locator).await;
            }
            Some(whole)
        })
    }

    fn may_send(&self, group: GroupId, term: u64) -> bool {
        self.members.get(&group).is_some_and(|member| member.group.may_send(term))
    }

    fn may_begin(&self, group: GroupId, term: u64) -> bool {
        !self.index.is_retired(group) && self.may_send(group, term)
    }

    fn misses_metadata(&self) -> bool {
        // Longer than the election of a new leader.
        const SILENCE: std::time::Duration = std::time::Duration::from_secs(10);
        let leader = self.leader_of(GroupId::META).filter(|leader| *leader != self.node);
        let replica = leader.zip(self.groups.get(&GroupId::META));
        replica.is_some_and(|(_, it)| {
            it.is_behind() || !it.figures().heard.values().any(|since| *since < SILENCE)
        })
    }

    fn is_responsible(&self, group: GroupId, term: u64) -> bool {
        self.index.term(group) == Some(term)
    }

    fn set_signing_backlog(&self, lane: &Lane, has_backlog: bool) {
        if has_backlog {
            self.signing_backlogs.lock().insert(lane.clone());
        } else {
            self.signing_backlogs.lock().remove(lane);
            // The signers must not run out of work while mail waits for its entry.
            self.members.values().for_each(|member| member.proposer.hurry());
        }
    }

    fn commit_report<'a>(
        &'a self,
        term: u64,
        report: &'a AttemptReport,
    ) -> BoxFuture<'a, Result<(), ReportError>> {
        Box::pin(async move {
            let (group, mut report) = (report.locator.group, Cow::Borrowed(report));
            let has_tenant = report.copy.as_ref().is_some_and(|it| it.envelope.tenant.is_some());
            if has_tenant {
                let copy = report.to_mut().copy.iter_mut();
                copy.flat_map(|it| &mut it.envelope.recipients).for_each(|it| it.is_archive = true);
            }
            let report = &*report;
            let pieces = async |mail: &Submission| {
                let id = mail.envelope.id;
                self.room_for_generated(group, term, mail.body.len())
                    .await
                    .map_err(report_error)?;
                let stored = self.store_pieces(group, id, &mail.body, Some(term));
                stored.await.map_err(report_error)
            };
            if let Some(notice) = report.before_results() {
                let draft = Draft::submit(notice, pieces(notice).await?).in_term(term);
                let draft = self.with_history(draft, notice);
                let result = self.propose(group, draft, AckWhen::Applied).await;
                result.map_err(report_error)?;
            }
            let draft = match report.with_results() {
                Some(mail) => self.with_history(Draft::report(report, pieces(mail).await?), mail),
                None => Draft::report(report, None),
            };
            let mut draft = draft.in_term(term);
            draft.wait = report.wait;
            // Wait until the result is applied, not just committed, so that a later read cannot
            // find the recipient still due.
            let result = self.propose(group, draft, AckWhen::Applied).await;
            result.map(drop).map_err(report_error)
        })
    }

    fn commit_hold<'a>(
        &'a self,
        term: u64,
        report: &'a AttemptReport,
    ) -> BoxFuture<'a, Result<(), ReportError>> {
        Box::pin(async move {
            let locator = report.locator;
            let target = |recipient| Target { locator, recipient, record: None };
            let targets = report.results.iter().map(|result| target(result.recipient)).collect();
            // Propose the hold before the results, so that the message is not sent again even if
            // only the first command is committed.
            let hold = Draft::operation(&Operation::Hold { targets, held: true });
            for draft in [hold, Draft::report(report, None)] {
                let told = self.propose(locator.group, draft.in_term(term), AckWhen::Applied).await;
                told.map_err(report_error)?;
            }
            Ok(())
        })
    }

    fn commit_records(
        &self,
        group: GroupId,
        records: Vec<Record>,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        Box::pin(self.commit_rows(group, records.into_iter().map(codec::encode_record).collect()))
    }

    fn watch_pause_rules(&self) -> watch::Receiver<PauseRules> {
        self.meta.switches.clone()
    }

    fn restraints(&self) -> watch::Receiver<Arc<Cluster>> {
        self.meta.cluster.clone()
    }
}

impl Outbox for Queue {
    fn led(&self) -> Vec<GroupId> {
        DeliverySource::led(self).into_iter().map(|(group, _)| group).collect()
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.index.outbox_changed())
    }

    fn rows(
        &self,
        group: GroupId,
        after: OutboxPosition,
        limit: usize,
    ) -> BoxFuture<'_, Vec<OutboxRow>> {
        Box::pin(self.read(group, move |state| state.outbox(after, limit)))
    }

    fn acknowledge(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        Box::pin(async move {
            let result = self.propose(group, Draft::acknowledge(upto), AckWhen::Committed).await;
            result.map(drop).map_err(report_error)
        })
    }

    fn acknowledge_later(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        let mut draft = Draft::acknowledge(upto);
        draft.wait = BatchDelay::ForNextEntry;
        Box::pin(async move {
            self.propose(group, draft, AckWhen::Committed).await.map(drop).map_err(report_error)
        })
    }

    fn hurry(&self) {
        self.members.values().for_each(|member| member.proposer.hurry());
    }
}

impl Propose for Queue {
    fn pipe_chunks(&self, id: u64, after: pipes::Place) -> BoxFuture<'_, Vec<PipeChunk>> {
        Box::pin(self.read(GroupId::ACCOUNTING, move |state| pipes::read(state.view(), id, after)))
    }

    fn webhooks_wait_since(&self) -> Option<Timestamp> {
        let all = self.meta.cluster.borrow().directory.all_webhooks();
        let enabled = all.iter().filter(|it| !webhooks::value(it).disabled);
        enabled.filter_map(|it| webhooks::waits_since(webhooks::value(it).status.as_ref()?)).min()
    }

    fn has_active_configuration(&self) -> bool {
        let cluster = self.meta.cluster.borrow();
        let versions = cluster.configuration.as_ref().zip(cluster.members.get(&self.node));
        versions.is_none_or(|(active, own)| own.configuration_version >= active.version)
    }

    fn leads(&self, group: GroupId) -> Option<u64> {
        self.index.term(group)
    }

    fn propose(&self, group: GroupId, payload: Bytes) -> BoxFuture<'_, Result<u64, ReportError>> {
        Box::pin(async move {
            if self.stopping.load(Ordering::Acquire) {
                return Err(ReportError::Stopping);
            }
            if payload.len() > MAX_ENTRY_BYTES {
                let bytes = payload.len();
                tracing::error!(
                    "refused an entry of {bytes} bytes for {group}: too large to replicate"
                );
                return Err(ReportError::TooLarge);
            }
            let member = self.members.get(&group).ok_or(ReportError::LostLeadership)?;
            let error = |error| match error {
                ProposeError::NotLeader | ProposeError::Discarded => ReportError::LostLeadership,
                ProposeError::Stopped => ReportError::Stopping,
            };
            let proposal = Proposal { format: self.format(), payload, bodies: Vec::new() };
            let term = self.leads(group).ok_or(ReportError::LostLeadership)?;
            let mut proposed = member.group.propose(Some(term), proposal).await.map_err(error)?;
            let id = proposed.committed().await.map_err(error)?;
            proposed.applied().await.map_err(error)?;
            Ok(id.index)
        })
    }
}
