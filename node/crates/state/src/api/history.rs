//! What administration and delivery need from the message history and the table of outcomes.

use convoy_proto::admin::{HistoryReply, RecipientIndexReply, Timeline, TrafficReply, TrafficSpan};
use convoy_proto::backup::{ExportOutcomesReply, ExportOutcomesRequest};
use convoy_proto::delays::{DelayReport, DelaysReply};
use convoy_proto::events::MessageEventPage;
use convoy_proto::lookups::{
    OutcomesReply, OutcomesRequest, ReportReply, ReportRequest, StatisticsReply, StatisticsRequest,
};
use convoy_proto::objects::SuppressionKey;
use convoy_proto::outcomes::Blocks;
use convoy_proto::senders::{ListSendersReply, ListSendersRequest};
use convoy_proto::waves::SumDeliveriesRequest;
use futures_util::future::BoxFuture;

use super::delivery::ReportError;
use crate::history::{EventQuery, EventsError, Query, SearchError};

/// Tells from the history, on any node, which recipients have recently accepted mail.
pub trait PastDeliveries: Send + Sync + 'static {
    /// For each address, whether its latest outcome within 35 days, for any tenant, was a delivery.
    /// An outcome is a delivery to a remote server, or a bounce with such a server's reply.
    ///
    /// All are false if the history is off or redacted. `None` if it cannot be read now.
    fn were_delivered(&self, addresses: Vec<String>) -> BoxFuture<'_, Option<Vec<bool>>>;

    /// Those of `addresses` whose suppression for an earlier bounce has expired.
    fn bounced_before(
        &self,
        _addresses: Vec<SuppressionKey>,
    ) -> BoxFuture<'_, Vec<SuppressionKey>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// The number of deliveries in the table of outcomes; `None` if it cannot be read now.
    fn count(&self, _request: SumDeliveriesRequest) -> BoxFuture<'_, Option<u64>> {
        Box::pin(std::future::ready(None))
    }
}

/// Reads this node's replica of the history.
pub trait History: Send + Sync + 'static {
    /// Finds one page of timelines.
    fn search(&self, query: Query) -> BoxFuture<'_, Result<HistoryReply, SearchError>>;

    /// Reads one page of message events. The default implementation has none.
    fn events(&self, _query: EventQuery) -> BoxFuture<'_, Result<MessageEventPage, EventsError>> {
        Box::pin(std::future::ready(Err(EventsError::NotStarted)))
    }

    /// See [`crate::outcomes::views::statistics`]. The default implementation has none.
    fn statistics(
        &self,
        _request: StatisticsRequest,
    ) -> BoxFuture<'_, Result<StatisticsReply, SearchError>> {
        Box::pin(std::future::ready(Err(SearchError::NotStarted)))
    }

    /// See [`crate::outcomes::views::report`]. The default implementation has no reports.
    fn report(&self, _request: ReportRequest) -> BoxFuture<'_, Result<ReportReply, SearchError>> {
        Box::pin(std::future::ready(Err(SearchError::NotStarted)))
    }

    /// See [`crate::outcomes::read::read`]. The default implementation has no table.
    fn outcomes(
        &self,
        _request: OutcomesRequest,
    ) -> BoxFuture<'_, Result<OutcomesReply, SearchError>> {
        Box::pin(std::future::ready(Err(SearchError::NotStarted)))
    }

    /// See [`crate::outcomes::transfer::export`]. Before the first page, the collector folds the
    /// journal into the table.
    fn export_outcomes(
        &self,
        _request: ExportOutcomesRequest,
    ) -> BoxFuture<'_, Result<ExportOutcomesReply, SearchError>> {
        Box::pin(std::future::ready(Err(SearchError::NotStarted)))
    }

    /// Restores a valid page, and returns the number of blocks that the table lacked. Only the
    /// collector can do this, and only once the table exists.
    fn import_outcomes(&self, _page: Blocks) -> BoxFuture<'_, Result<u64, ReportError>> {
        Box::pin(std::future::ready(Err(ReportError::LostLeadership)))
    }

    /// See [`crate::history::delays::read`]. The default implementation has no delays.
    fn delays(&self, _timelines: Vec<Timeline>) -> BoxFuture<'_, Result<DelaysReply, SearchError>> {
        Box::pin(std::future::ready(Err(SearchError::NotStarted)))
    }

    /// Like [`super::DeliverySource::record_delays`].
    fn add_delays(&self, _reports: Vec<DelayReport>) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(true))
    }

    /// See [`crate::senders::read`]. The default implementation has no senders.
    fn senders(&self, _request: ListSendersRequest) -> BoxFuture<'_, ListSendersReply> {
        Box::pin(std::future::ready(ListSendersReply::default()))
    }

    /// See [`crate::history::indexed_messages`].
    fn indexed_messages(&self, rcpt: String) -> BoxFuture<'_, RecipientIndexReply>;

    /// The traffic counts up to now.
    fn traffic(&self, span: TrafficSpan) -> BoxFuture<'_, TrafficReply>;
}
