//! The `Lookups` service: the history, single messages and the statistics, for all tenants or as
//! one tenant may see them.

mod message;
mod report;
mod search;

use std::sync::Arc;

use convoy_schema::admin::HistoryReply;
use convoy_schema::delays::{DelaysReply, DelaysRequest};
use convoy_schema::lookups::lookups_server::Lookups;
use convoy_schema::lookups::{
    FoundMessage, MessageLookup, ReportReply, ReportRequest, SearchRequest, StatisticsReply,
    StatisticsRequest,
};
use tonic::Request;

use self::search::{in_time, search};
use crate::accounting::history;
use crate::actions::access_log;
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, reply};

/// The service of a node's admin API that reports what became of mail.
pub struct Service {
    ports: Arc<Ports>,
}

impl Service {
    /// Creates the service on top of `ports`.
    #[must_use]
    pub const fn new(ports: Arc<Ports>) -> Self {
        Self { ports }
    }
}

#[tonic::async_trait]
impl Lookups for Service {
    async fn search(&self, request: Request<SearchRequest>) -> Reply<HistoryReply> {
        access_log::search(&self.ports, "history", &request).await;
        let scope = Scope::of(&request);
        reply(search(&self.ports, scope, request.into_inner())).await
    }

    async fn message(&self, request: Request<MessageLookup>) -> Reply<FoundMessage> {
        let scope = Scope::of(&request);
        reply(message::find(&self.ports, scope, request.into_inner())).await
    }

    async fn delays(&self, request: Request<DelaysRequest>) -> Reply<DelaysReply> {
        let scope = Scope::of(&request);
        reply(in_time(Box::pin(history::delays(&self.ports, scope, request.into_inner())))).await
    }

    async fn statistics(&self, request: Request<StatisticsRequest>) -> Reply<StatisticsReply> {
        let scope = Scope::of(&request);
        let read = Box::pin(history::statistics(&self.ports, scope, request.into_inner()));
        reply(in_time(read)).await
    }

    async fn report(&self, request: Request<ReportRequest>) -> Reply<ReportReply> {
        let scope = Scope::of(&request);
        let read = Box::pin(report::read(&self.ports, scope, request.into_inner()));
        reply(in_time(read)).await
    }
}
