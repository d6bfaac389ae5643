//! The message history: announces stored messages to it, and reads this node's replica.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_schema::admin::{HistoryReply, RecipientIndexReply, TrafficReply, TrafficSpan};
use convoy_state::api::History;
use convoy_state::command::Draft;
use convoy_state::format::Feature;
use convoy_state::history::{self, Query, SearchError, traffic};
use convoy_state::machine::{MachineError, View};
use convoy_state::model::Submission;
use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;

use crate::queue::Queue;

/// Set by [`Queue::enable_history`].
pub(crate) struct HistoryAccess {
    is_configured: Box<dyn Fn() -> bool + Send + Sync>,
    /// One search runs at a time, so that the other reader threads stay free for delivery.
    searches: Arc<Semaphore>,
}

impl Queue {
    /// Passes new messages and their results to the history whenever `is_configured` returns true
    /// and the cluster's format allows it.
    pub fn enable_history(&self, is_configured: impl Fn() -> bool + Send + Sync + 'static) {
        let is_configured = Box::new(is_configured);
        self.history
            .get_or_init(|| HistoryAccess { is_configured, searches: Arc::new(Semaphore::new(1)) });
    }

    pub(crate) fn keeps_history(&self) -> bool {
        self.history.get().is_some_and(|it| (it.is_configured)()) && self.supports(Feature::History)
    }

    /// Makes a command that stores `mail` announce it to the history, if one is kept.
    pub(crate) fn with_history(&self, draft: Draft, mail: &Submission) -> Draft {
        if self.keeps_history() { draft.with_history(mail) } else { draft }
    }

    async fn search_replica<T: Send + 'static>(
        &self,
        search: impl FnOnce(&dyn View) -> Result<T, MachineError> + Send + 'static,
    ) -> Option<T> {
        let turn = Arc::clone(&self.history.get()?.searches).acquire_owned().await.ok()?;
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
        let found = self.search_replica(move |view| history::search(view, &query));
        Box::pin(async move { found.await.unwrap_or(Err(SearchError::NotStarted)) })
    }

    fn indexed_messages(&self, rcpt: String) -> BoxFuture<'_, RecipientIndexReply> {
        let found = self.search_replica(move |view| history::indexed_messages(view, &rcpt));
        Box::pin(async move { found.await.unwrap_or_default() })
    }

    fn traffic(&self, span: TrafficSpan) -> BoxFuture<'_, TrafficReply> {
        let now = Timestamp::now();
        Box::pin(
            self.read(GroupId::ACCOUNTING, move |state| traffic::read(state.view(), span, now)),
        )
    }
}
