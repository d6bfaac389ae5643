//! What administration needs from the message history.

use convoy_schema::admin::{HistoryReply, RecipientIndexReply, TrafficReply, TrafficSpan};
use futures_util::future::BoxFuture;

use crate::history::{Query, SearchError};

/// Reads this node's replica of the history.
pub trait History: Send + Sync + 'static {
    /// Finds one page of timelines.
    fn search(&self, query: Query) -> BoxFuture<'_, Result<HistoryReply, SearchError>>;

    /// See [`crate::history::indexed_messages`].
    fn indexed_messages(&self, rcpt: String) -> BoxFuture<'_, RecipientIndexReply>;

    /// The traffic counts up to now.
    fn traffic(&self, span: TrafficSpan) -> BoxFuture<'_, TrafficReply>;
}
