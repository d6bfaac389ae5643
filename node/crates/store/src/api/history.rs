//! Connects [`Queue`] to the message history and to the table of outcomes, which holds the counts
//! of accepted, delivered, deferred and bounced mail for reports ([`convoy_state::outcomes`]).
//!
//! Both are in the accounting group. This module marks each command that stores a message, so that
//! the message's partition tells the collector about it. It also answers searches and requests for
//! reports from this node's replica of the accounting group.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::fair_share::{Party, Policy, Pool};
use convoy_base::id::GroupId;
use convoy_base::serial::{Part, Scope};
use convoy_proto::accounting::Entry;
use convoy_proto::admin::{HistoryReply, RecipientIndexReply, Timeline, TrafficReply, TrafficSpan};
use convoy_proto::backup::{ExportOutcomesReply, ExportOutcomesRequest};
use convoy_proto::delays::{DelayReport, DelaysReply};
use convoy_proto::events::MessageEventPage;
use convoy_proto::lookups::{
    OutcomesReply, OutcomesRequest, ReportReply, ReportRequest, StatisticsReply, StatisticsRequest,
};
use convoy_proto::outcomes::{Blocks, Label};
use convoy_proto::senders::{ListSendersReply, ListSendersRequest};
use convoy_state::api::{DeliverySource, History, Propose, ReportError};
use convoy_state::command::Draft;
use convoy_state::format::formats;
use convoy_state::history::{self, EventQuery, EventsError, Query, SearchError, traffic};
use convoy_state::machine::{MachineError, View};
use convoy_state::model::Submission;
use convoy_state::outcomes::read::{self, Created};
use convoy_state::outcomes::{layout, transfer, views};
use convoy_state::{codec, senders};
use futures_util::future::BoxFuture;
use prost::Message as _;

use super::reads::StateReader;
use crate::queue::{HistoryAccess, Queue};

/// The start of every key of the table of outcomes.
const OUTCOME_KEYS: &[u8] = b"o/";
/// How long a change of the table of outcomes may take. Without a quorum, it never ends.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Three reports run at a time, but only one of each party.
fn report_turns() -> Pool {
    Pool::new(3, Policy::Headroom(0))
}

/// Only a tenant's key sets `not_before_ms`. The operator does not wait for that tenant's reports.
fn asking_party(tenant: Option<&str>, not_before_ms: u64) -> Party {
    Party::of(tenant.filter(|_| not_before_ms > 0))
}

impl Queue {
    /// Passes new messages and their results to the history whenever `is_configured` returns true
    /// and the cluster's format allows it.
    pub fn enable_history(&self, is_configured: impl Fn() -> bool + Send + Sync + 'static) {
        let is_configured = Box::new(is_configured);
        self.history.get_or_init(|| HistoryAccess {
            is_configured,
            searches: Pool::new(1, Policy::Turns),
            reports: report_turns(),
            deliveries: Arc::default(),
        });
    }

    /// Whether the collector needs a row for every event, for the history or the table of outcomes.
    pub(crate) fn keeps_history(&self) -> bool {
        self.history.get().is_some()
    }

    /// Whether the events of single messages are stored.
    pub(crate) fn has_history(&self) -> bool {
        self.history.get().is_some_and(|it| (it.is_configured)())
    }

    /// Makes a command that stores `mail` announce it to the collector, if that needs it.
    pub(crate) fn with_history(&self, draft: Draft, mail: &Submission) -> Draft {
        if !self.keeps_history() {
            return draft;
        }
        let draft = draft.with_history(mail);
        if self.has_history() { draft.with_annotation(mail) } else { draft }
    }

    async fn search_replica<T: Send + 'static>(
        &self,
        party: Party,
        search: impl FnOnce(&dyn View) -> Result<T, MachineError> + Send + 'static,
    ) -> Option<T> {
        self.read_in_turn(&self.history.get()?.searches, party, move |state| search(state.view()))
            .await
    }

    /// Sums the table of outcomes, or the earlier counters if there is no table yet.
    async fn sum_outcomes<T, F>(&self, party: Party, sum: F) -> Result<T, SearchError>
    where
        T: Send + 'static,
        F: FnOnce(&dyn View, &Created, Timestamp) -> Result<Result<T, SearchError>, MachineError>
            + Send
            + 'static,
    {
        let directory = self.meta.cluster.borrow().directory.clone();
        let created: Created = Arc::new(move |tenant: &str| directory.tenant_created_at(tenant));
        let turns = &self.history.get().ok_or(SearchError::NotStarted)?.reports;
        let found = self.read_in_turn(turns, party, move |state| {
            // In a changing view, a fold of the journal would count events twice or not at all.
            let frozen = state.view.freeze(OUTCOME_KEYS);
            let view: &dyn View =
                if layout::state(&frozen)?.is_some() { &frozen } else { state.view() };
            sum(view, &created, Timestamp::now())
        });
        found.await.unwrap_or(Err(SearchError::NotStarted))
    }

    /// Folds the journal into the table of outcomes, and restores `page`.
    async fn commit_outcomes(&self, page: Blocks, now: Timestamp) -> Result<(), ReportError> {
        let entry = Entry { outcomes: Some(page), now_ms: now.0, ..Entry::default() };
        let applied = Propose::propose(self, GroupId::ACCOUNTING, entry.encode_to_vec().into());
        let applied = tokio::time::timeout(COMMIT_TIMEOUT, applied).await;
        applied.unwrap_or(Err(ReportError::LostLeadership)).map(drop)
    }

    async fn read_in_turn<T: Send + 'static>(
        &self,
        turns: &Pool,
        party: Party,
        search: impl FnOnce(&StateReader<'_>) -> Result<T, MachineError> + Send + 'static,
    ) -> Option<T> {
        let turn = turns.acquire(&party, 1).await;
        let found = self.read(GroupId::ACCOUNTING, move |state| {
            // The search continues if the caller stops waiting, and so must keep its turn.
            let _turn = turn;
            search(state).map(Some)
        });
        found.await
    }
}

impl History for Queue {
    fn search(&self, query: Query) -> BoxFuture<'_, Result<HistoryReply, SearchError>> {
        let party = Party::of(Some(query.tenant()));
        let found = self.search_replica(party, move |view| history::search(view, &query));
        Box::pin(async move { found.await.unwrap_or(Err(SearchError::NotStarted)) })
    }

    fn delays(&self, timelines: Vec<Timeline>) -> BoxFuture<'_, Result<DelaysReply, SearchError>> {
        let party = Party::of(timelines.first().map(|first| first.tenant.as_str()));
        let now = Timestamp::now();
        let found =
            self.search_replica(party, move |view| history::delays::read(view, &timelines, now));
        Box::pin(async move { found.await.ok_or(SearchError::NotStarted) })
    }

    fn add_delays(&self, reports: Vec<DelayReport>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            if !self.has_history() {
                return true;
            }
            let Some((group, _)) = DeliverySource::led(self).into_iter().next() else {
                return false;
            };
            let rows = reports.iter().map(codec::delay_row).collect();
            self.commit_rows(group, rows).await.is_ok()
        })
    }

    fn indexed_messages(&self, rcpt: String) -> BoxFuture<'_, RecipientIndexReply> {
        let found = self
            .search_replica(Party::Operator, move |view| history::indexed_messages(view, &rcpt));
        Box::pin(async move { found.await.unwrap_or_default() })
    }

    fn events(&self, query: EventQuery) -> BoxFuture<'_, Result<MessageEventPage, EventsError>> {
        let party = Party::of(Some(query.tenant()));
        let found = self.search_replica(party, move |view| {
            // A webhook's poster waits for each page, so the two are one serial part.
            let _step = Part::task("poster of events", Scope::Cluster).step();
            history::read_events(view, &query)
        });
        Box::pin(async move { found.await.unwrap_or(Err(EventsError::NotStarted)) })
    }

    fn statistics(
        &self,
        request: StatisticsRequest,
    ) -> BoxFuture<'_, Result<StatisticsReply, SearchError>> {
        let party = asking_party(Some(&request.tenant), request.not_before_ms);
        Box::pin(self.sum_outcomes(party, move |view, created, now| {
            views::statistics(view, &request, created, now)
        }))
    }

    fn report(&self, request: ReportRequest) -> BoxFuture<'_, Result<ReportReply, SearchError>> {
        Box::pin(self.sum_outcomes(Party::Operator, move |view, created, now| {
            views::report(view, &request, created, now)
        }))
    }

    fn outcomes(
        &self,
        request: OutcomesRequest,
    ) -> BoxFuture<'_, Result<OutcomesReply, SearchError>> {
        let tenants = request.filters.iter().rfind(|filter| filter.label() == Label::Tenant);
        let tenant = tenants.and_then(|it| it.values.first()).map(String::as_str);
        let party = asking_party(tenant, request.not_before_ms);
        Box::pin(self.sum_outcomes(party, move |view, created, now| {
            read::read(view, &request, created, now)
        }))
    }

    fn export_outcomes(
        &self,
        request: ExportOutcomesRequest,
    ) -> BoxFuture<'_, Result<ExportOutcomesReply, SearchError>> {
        Box::pin(async move {
            let state = self.read(GroupId::ACCOUNTING, |state| layout::state(state.view())).await;
            let (state, token) = (state.unwrap_or_default(), request.page_token);
            let lacks_journal = token.is_empty()
                && state.journal_first < state.journal_next
                && self.commit_outcomes(Blocks::default(), Timestamp::now()).await.is_err();
            let page =
                self.search_replica(Party::Operator, move |view| transfer::export(view, &token));
            let mut page = page.await.ok_or(SearchError::NotStarted)?;
            if state.is_carrying {
                page.warning = "the figures from before the upgrade are being converted".into();
            } else if lacks_journal {
                page.warning = "the last minute of events is missing".into();
            }
            Ok(page)
        })
    }

    fn import_outcomes(&self, page: Blocks) -> BoxFuture<'_, Result<u64, ReportError>> {
        Box::pin(async move {
            Propose::leads(self, GroupId::ACCOUNTING).ok_or(ReportError::LostLeadership)?;
            let now = Timestamp::now();
            let found = self.search_replica(Party::Operator, move |view| {
                let missing = transfer::missing(view, &page, now, formats().newest)?.len() as u64;
                Ok(layout::state(view)?.map(|_| (missing, page)))
            });
            let (missing, page) = found.await.flatten().ok_or(ReportError::LostLeadership)?;
            if missing > 0 {
                self.commit_outcomes(page, now).await?;
            }
            Ok(missing)
        })
    }

    fn senders(&self, request: ListSendersRequest) -> BoxFuture<'_, ListSendersReply> {
        let now = Timestamp::now();
        Box::pin(
            self.read(GroupId::ACCOUNTING, move |state| senders::read(state.view(), request, now)),
        )
    }

    fn traffic(&self, span: TrafficSpan) -> BoxFuture<'_, TrafficReply> {
        let now = Timestamp::now();
        Box::pin(
            self.read(GroupId::ACCOUNTING, move |state| traffic::read(state.view(), span, now)),
        )
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_tenants_reports_wait_only_for_each_other() {
        let turns = report_turns();
        let requests = [("a", 1), ("a", 1), ("a", 1), ("b", 1), ("a", 0)]
            .map(|(tenant, created_ms)| turns.request(&asking_party(Some(tenant), created_ms), 1));
        let running = requests.each_ref().map(|it| it.ready().now_or_never().is_some());
        assert_eq!(running, [true, false, false, true, true]);
    }
}
