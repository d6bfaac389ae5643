//! The calls that read the message history, its traffic counts, statistics and reports.
//!
//! The collector answers, because its replica is the most recent. If it cannot, any replica does,
//! so that the history stays readable without a quorum.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_presentation::timeline_delays::TIMELINES_MAX;
use convoy_proto::delays::{DelaysReply, DelaysRequest};
use convoy_proto::lookups::lookups_client::LookupsClient;
use convoy_proto::lookups::{
    EventFilter, ReportReply, ReportRequest, SearchRequest, StatisticsReply, StatisticsRequest,
};
use convoy_proto::senders::senders_client::SendersClient;
use convoy_proto::senders::{ListSendersReply, ListSendersRequest};
use convoy_proto::{admin as proto, format};
use convoy_state::api::History;
use convoy_state::history::{Query, SearchError};
use tonic::{Code, Response, Status};

use super::lag::AccountingLag;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Connection, Scope, admin_client};

/// Timeout for another node's search, which may have to wait for earlier ones.
const SEARCH_DEADLINE: Duration = Duration::from_secs(5);

/// Reads counts through [`read_replica`], and adds that replica's lag to their `warning`. The
/// method has the same name in the gRPC client and in [`History`].
macro_rules! read_counts {
    ($ports:ident, $route:expr, $client:ident::$method:ident, $request:ident) => {{
        use $crate::accounting::history::{lag_of_replica, read_replica, replica, status};
        use $crate::rpc::fan_out::{Connection, MAX_REPLY_BYTES};
        let here = async {
            let mut reply = replica($ports)?.$method($request.clone()).await.map_err(status)?;
            reply.warning = lag_of_replica($ports).await.after(&reply.warning);
            Ok(reply)
        };
        let there = |connection: Connection| {
            let mut client = $client::new(connection).max_decoding_message_size(MAX_REPLY_BYTES);
            let request = $request.clone();
            async move { client.$method(request).await }
        };
        let (reply, _) = read_replica($ports, $route, here, there).await?;
        Ok(reply)
    }};
}
pub(crate) use read_counts;

/// Whether the cluster keeps a history, and if not, why.
pub(crate) fn check_enabled(ports: &Ports) -> Result<(), Status> {
    if ports.runtime.config().history.is_none() {
        return Err(Status::failed_precondition("no history is kept: `history no` is set"));
    }
    Ok(())
}

pub(crate) async fn search(
    ports: &Ports,
    scope: Scope,
    request: proto::HistoryRequest,
) -> Result<proto::HistoryReply, Status> {
    search_filtered(ports, scope, request, None).await
}

pub(crate) async fn search_filtered(
    ports: &Ports,
    scope: Scope,
    request: proto::HistoryRequest,
    filter: Option<EventFilter>,
) -> Result<proto::HistoryReply, Status> {
    let filter = filter.filter(|filter| *filter != EventFilter::default());
    let query = Query::filtered(request.clone(), filter.clone().unwrap_or_default());
    let query = query.map_err(status)?;
    let here = async {
        let reply = replica(ports)?.search(query).await.map_err(status)?;
        Ok(proto::HistoryReply { warning: lag_of_replica(ports).await.warning, ..reply })
    };
    let there = |connection: Connection| {
        let (request, filter) = (request.clone(), filter.clone());
        Box::pin(async move {
            // Only this call accepts every query of `Admin.History`.
            if filter.is_none() {
                return admin_client(connection).history(request).await;
            }
            let request = SearchRequest { query: Some(request), not_before_ms: 0, filter };
            let client = LookupsClient::new(connection);
            client.max_decoding_message_size(fan_out::MAX_REPLY_BYTES).search(request).await
        })
    };
    let (reply, failure) = read(ports, (scope, SEARCH_DEADLINE), here, there).await?;
    // The node that answered may be too old to warn, or may not hear the node whose rows wait.
    let mut lag = AccountingLag::of(ports);
    if !reply.warning.is_empty() {
        lag.warning.clone_from(&reply.warning);
    }
    if let Some(reason) = failure {
        lag.add(&reason);
    }
    if scope == Scope::Everywhere && reply.timelines.is_empty() && request.page_token.is_empty() {
        lag.add_unreported(ports, scope).await;
    }
    Ok(proto::HistoryReply { warning: lag.warning, ..reply })
}

/// The lag of this node's replica. Only the collector knows that it has every collected row.
pub(crate) async fn lag_of_replica(ports: &Ports) -> AccountingLag {
    let (me, mut lag) = (ports.meta.me(), AccountingLag::of(ports));
    let is_collector = (ports.cluster.groups().iter())
        .any(|it| (it.group, it.leader) == (GroupId::ACCOUNTING, Some(me)) && it.is_led(me));
    if !is_collector {
        let applied_ms = ports.accounting.figures().await.here.applied_ms;
        lag.add(&format!("the copy on {me} {}", state_of_copy(applied_ms, Timestamp::now())));
    }
    lag
}

fn state_of_copy(applied_ms: u64, now: Timestamp) -> String {
    match (applied_ms, now.since(Timestamp(applied_ms)).as_secs()) {
        (0, _) => "is empty".to_owned(),
        (_, 0) => "has answered instead of the collector".to_owned(),
        (_, age_s) => format!("was last updated {} ago", format::age(age_s)),
    }
}

pub(crate) async fn traffic(
    ports: &Ports,
    scope: Scope,
    request: proto::TrafficRequest,
) -> Result<proto::TrafficReply, Status> {
    let here = async { Ok(replica(ports)?.traffic(request.span()).await) };
    let there =
        |connection: Connection| async move { admin_client(connection).traffic(request).await };
    Ok(read(ports, (scope, fan_out::DEADLINE), here, there).await?.0)
}

pub(crate) async fn report(
    ports: &Ports,
    scope: Scope,
    request: ReportRequest,
) -> Result<ReportReply, Status> {
    read_counts!(ports, (scope, SEARCH_DEADLINE), LookupsClient::report, request)
}

pub(crate) async fn statistics(
    ports: &Ports,
    scope: Scope,
    request: StatisticsRequest,
) -> Result<StatisticsReply, Status> {
    read_counts!(ports, (scope, SEARCH_DEADLINE), LookupsClient::statistics, request)
}

pub(crate) async fn delays(
    ports: &Ports,
    scope: Scope,
    request: DelaysRequest,
) -> Result<DelaysReply, Status> {
    if request.timelines.len() > TIMELINES_MAX {
        let text = format!("a request has at most {TIMELINES_MAX} timelines");
        return Err(Status::invalid_argument(text));
    }
    let here = async { replica(ports)?.delays(request.timelines.clone()).await.map_err(status) };
    let there = |connection: Connection| {
        let request = request.clone();
        async move { LookupsClient::new(connection).delays(request).await }
    };
    Ok(read(ports, (scope, SEARCH_DEADLINE), here, there).await?.0)
}

pub(crate) async fn senders(
    ports: &Ports,
    scope: Scope,
    request: ListSendersRequest,
) -> Result<ListSendersReply, Status> {
    let here = async {
        let reply = replica(ports)?.senders(request).await;
        Ok(ListSendersReply { warning: lag_of_replica(ports).await.warning, ..reply })
    };
    let there =
        |connection: Connection| async move { SendersClient::new(connection).list(request).await };
    Ok(read(ports, (scope, fan_out::DEADLINE), here, there).await?.0)
}

/// The messages for one address. An older replica is as good as the collector's, because the reply
/// says which messages it covers.
pub(crate) async fn recipient_index(
    ports: &Ports,
    scope: Scope,
    request: proto::RecipientIndexRequest,
) -> Result<proto::RecipientIndexReply, Status> {
    check_enabled(ports)?;
    if let Ok(replica) = replica(ports) {
        return Ok(replica.indexed_messages(request.rcpt).await);
    }
    let there = |connection: Connection| {
        let request = request.clone();
        async move { admin_client(connection).recipient_index(request).await }
    };
    // The caller is itself waited for, and can do without the index.
    let deadline = fan_out::DEADLINE / 2;
    Ok(read(ports, (scope, deadline), async { Err(no_replica()) }, there).await?.0)
}

pub(crate) fn status(error: SearchError) -> Status {
    let code = match error {
        SearchError::Invalid(_) => Code::InvalidArgument,
        SearchError::Redacted => Code::FailedPrecondition,
        SearchError::NotStarted => Code::Unavailable,
    };
    Status::new(code, error.to_string())
}

fn no_replica() -> Status {
    Status::unavailable("this node has no copy of the history")
}

/// This node's replica, if it is a voter of the accounting group.
pub(crate) fn replica(ports: &Ports) -> Result<&dyn History, Status> {
    let (me, groups) = (ports.meta.me(), ports.cluster.groups());
    let is_voter =
        groups.iter().any(|it| it.group == GroupId::ACCOUNTING && it.voters.contains(&me));
    ports.queue.history().filter(|_| is_voter).ok_or_else(no_replica)
}

/// Like [`read_replica`], for what exists only with the history.
async fn read<T, F>(
    ports: &Ports,
    (scope, deadline): (Scope, Duration),
    here: impl Future<Output = Result<T, Status>>,
    there: impl Fn(Connection) -> F,
) -> Result<(T, Option<String>), Status>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    check_enabled(ports)?;
    Box::pin(read_replica(ports, (scope, deadline), here, there)).await
}

/// Reads from the collector, or else from another replica, in which case the reason is returned.
pub(crate) async fn read_replica<T, F>(
    ports: &Ports,
    (scope, deadline): (Scope, Duration),
    here: impl Future<Output = Result<T, Status>>,
    there: impl Fn(Connection) -> F,
) -> Result<(T, Option<String>), Status>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let collector = ports.meta.leader(GroupId::ACCOUNTING);
    if scope == Scope::Here || collector == Some(ports.meta.me()) {
        return Ok((here.await?, None));
    }
    let failure = match collector {
        None => "no node is the collector".to_owned(),
        Some(collector) => match ask(ports, deadline, |node| node == collector, &there).await {
            Ok(reply) => return Ok((reply?, None)),
            Err(reason) => format!("the collector {collector} did not answer ({reason})"),
        },
    };
    let reply = match here.await {
        Err(status) if status.code() == Code::Unavailable => {
            let others = ask(ports, deadline, |node| Some(node) != collector, &there).await;
            others.map_err(|_| Status::unavailable(format!("no history: {failure}")))?
        }
        reply => reply,
    };
    Ok((reply?, Some(failure)))
}

/// The first answer of the `wanted` nodes, or why there is none. A refusal counts as an answer.
async fn ask<T, F>(
    ports: &Ports,
    deadline: Duration,
    wanted: impl Fn(NodeId) -> bool,
    there: &impl Fn(Connection) -> F,
) -> Result<Result<T, Status>, String>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let call = |connection| {
        let reply = there(connection);
        async move {
            match reply.await {
                Err(status)
                    if matches!(
                        status.code(),
                        Code::FailedPrecondition | Code::InvalidArgument
                    ) =>
                {
                    Ok(Err(status))
                }
                reply => reply.map(|reply| Ok(reply.into_inner())),
            }
        }
    };
    let (answers, missing) = fan_out::call_service_at(ports, deadline, wanted, call).await;
    let reason = || missing.first().map_or("no answer", |gone| &gone.reason).to_owned();
    answers.into_iter().next().map(|(_, answer)| answer).ok_or_else(reason)
}

#[cfg(test)]
mod tests {
    use super::{Timestamp, state_of_copy};

    #[test]
    fn only_an_old_copy_has_an_age() {
        assert!(!state_of_copy(5001, Timestamp(6000)).contains("ago"));
        assert_eq!(state_of_copy(1000, Timestamp(6000)), "was last updated 5s ago");
    }
}
