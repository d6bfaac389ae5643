//! The `Lookups` service: the history, single messages and the statistics, for all tenants or as
//! one tenant may see them.

pub(crate) mod message;
pub(crate) mod outcomes;
pub(crate) mod report;
pub(crate) mod search;
mod supplement;
mod unmatched;

use std::sync::Arc;

use convoy_proto::admin::HistoryReply;
use convoy_proto::lookups::SearchRequest;
use tonic::Request;

use self::search::search;
use crate::actions::access_log;
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;
use crate::rpc::reply::{Reply, reply};

pub(crate) async fn logged_search(
    ports: &Arc<Ports>,
    request: Request<SearchRequest>,
) -> Reply<HistoryReply> {
    access_log::search(ports, "history", &request).await;
    let scope = Scope::of(&request);
    reply(search(ports, scope, request.into_inner())).await
}
