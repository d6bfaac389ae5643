//! The message history: announces stored messages to it, and reads this node's replica.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::fair_share::{Party, Policy, Pool};
use convoy_base::id::GroupId;
use convoy_base::serial::{Part, Scope};
use convoy_schema::admin::{
    HistoryReply, RecipientIndexReply, Timeline, TrafficReply, TrafficSpan,
};
use convoy_schema::delays::{DelayReport, DelaysReply};
use convoy_schema::events::MessageEventPage;
use convoy_schema::lookups::{ReportReply, ReportRequest, StatisticsReply, StatisticsRequest};
use convoy_schema::senders::{ListSendersReply, ListSendersRequest};
use convoy_state::api::{DeliverySource, History};
use convoy_state::command::Draft;
use convoy_state::format::Feature;
use convoy_state::history::{self, EventQuery, EventsError, Query, SearchError, traffic};
use convoy_state::machine::{MachineError, View};
use convoy_state::model::Submission;
use convoy_state::statistics::{self, reports};
use convoy_state::{codec, senders};
use futures_util::future::BoxFuture;

use crate::queue::{HistoryAccess, Queue};

impl Queue {
    /// Passes new messages and their results to the history whenever `is_configured` returns true
    /// and the cluster's format allows it.
    pub fn enable_history(&self, is_configured: impl Fn() -> bool + Send + Sync + 'static) {
        let is_configured = Box::new(is_configured);
        self.history.get_or_init(|| HistoryAccess {
            is_configured,
            searches: Pool::new(1, Policy::Turns),
            deliveries: Arc::default(),
        });
    }

    pub(crate) fn keeps_history(&self) -> bool {
        self.history.get().is_some_and(|it| (it.is_configured)()) && self.supports(Feature::History)
    }

    /// Makes a command that stores `mail` announce it to the history, if one is kept.
    pub(crate) fn with_history(&self, draft: Draft, mail: &Submission) -> Draft {
        if !self.keeps_history() {
            return draft;
        }
        let draft = draft.with_history(mail);
        if self.supports(Feature::MessageEvents) { draft.with_annotation(mail) } else { draft }
    }

    async fn search_replica<T: Send + 'static>(
        &self,
        party: Party,
        search: impl FnOnce(&dyn View) -> Result<T, MachineError> + Send + 'static,
    ) -> Option<T> {
        let turn = self.history.get()?.searches.acquire(&party, 1).await;
        let found = self.read(GroupId::ACCOUNTING, move |state| {
            // The search continues if the caller stops waiting, and so must keep its turn.
            let _turn = turn;
            search(state.view()).map(Some)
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
            if !self.keeps_history() || !self.supports(Feature::MessageEvents) {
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
        let (party, now) = (Party::of(Some(&request.tenant)), Timestamp::now());
        let found = self.search_replica(party, move |view| statistics::read(view, &request, now));
        Box::pin(async move { found.await.unwrap_or(Err(SearchError::NotStarted)) })
    }

    fn report(&self, request: ReportRequest) -> BoxFuture<'_, Result<ReportReply, SearchError>> {
        let now = Timestamp::now();
        let found =
            self.search_replica(Party::Operator, move |view| reports::read(view, &request, now));
        Box::pin(async move { found.await.ok_or(SearchError::NotStarted) })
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
