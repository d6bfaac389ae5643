//! Fan-out of admin calls to the other nodes, so that any node can answer for the whole cluster.
//!
//! Every forwarded call carries [`LOCAL_KEY`], so its receiver answers only for itself. A node that
//! does not respond in time is listed in the reply, so that a partial result is always
//! recognisable.

use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_proto::admin as proto;
use convoy_proto::admin::admin_client::AdminClient;
use convoy_proto::text_codec::STILL_STARTING;
use futures_util::future::join_all;
use tonic::metadata::MetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use crate::ports::Ports;

/// The metadata key that restricts a call to the node that receives it.
pub const LOCAL_KEY: &str = "convoy-local";

/// Default timeout for a forwarded call. A node that takes longer is reported as missing.
pub(crate) const DEADLINE: Duration = Duration::from_secs(2);
/// Maximum number of streamed items accepted from another node, which is more than any node has
/// queues.
const ITEMS_MAX: usize = 1 << 20;
/// Maximum size of a reply. A status reply can be large because it lists all domains.
pub(crate) const MAX_REPLY_BYTES: usize = 64 << 20;

/// The nodes that a call applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// This node only.
    Here,
    /// All nodes.
    Everywhere,
}

impl Scope {
    /// The scope that the request's metadata selects.
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        if request.metadata().contains_key(LOCAL_KEY) { Self::Here } else { Self::Everywhere }
    }
}

/// An interceptor that restricts a call to the node that receives it. It sends no protocol version,
/// because during an upgrade that node may be older. Without a version, an older node rejects only
/// the calls that it does not know, rather than all calls.
type LocalInterceptor = fn(Request<()>) -> Result<Request<()>, Status>;

/// A connection to another node, for any of its services.
pub(crate) type Connection = InterceptedService<Channel, LocalInterceptor>;

/// A client of another node's admin service.
pub(crate) type Peer = AdminClient<Connection>;

pub(crate) fn admin_client(connection: Connection) -> Peer {
    AdminClient::new(connection).max_decoding_message_size(MAX_REPLY_BYTES)
}

fn mark_local(mut request: Request<()>) -> Result<Request<()>, Status> {
    let metadata = request.metadata_mut();
    metadata.insert(LOCAL_KEY, MetadataValue::from(1));
    Ok(request)
}

/// Clients for the other nodes in `scope`. Nodes without a connection are returned as missing.
pub(crate) fn others(ports: &Ports, scope: Scope) -> (Vec<(NodeId, Peer)>, Vec<proto::Missing>) {
    let (peers, gone) = connections(ports, scope);
    (peers.into_iter().map(|(node, connection)| (node, admin_client(connection))).collect(), gone)
}

fn connections(ports: &Ports, scope: Scope) -> (Vec<(NodeId, Connection)>, Vec<proto::Missing>) {
    let (mut peers, mut gone) = (Vec::new(), Vec::new());
    if scope == Scope::Here {
        return (peers, gone);
    }
    for (node, channel) in ports.cluster.others() {
        match channel {
            Ok(channel) => {
                peers.push((node, Connection::new(channel, mark_local as LocalInterceptor)));
            }
            Err(reason) => gone.push(missing(node, &reason)),
        }
    }
    (peers, gone)
}

/// Builds the entry for a node that did not respond.
pub(crate) fn missing(node: NodeId, reason: &str) -> proto::Missing {
    proto::Missing { node: node.0, reason: reason.to_owned() }
}

/// Calls all other nodes in `scope` concurrently, each with the timeout `deadline`, which a longer
/// `cluster-election-timeout` extends.
pub(crate) async fn call_all<T, F>(
    ports: &Ports,
    scope: Scope,
    deadline: Duration,
    call: impl Fn(Peer) -> F,
) -> (Vec<(NodeId, T)>, Vec<proto::Missing>)
where
    F: Future<Output = Result<T, Status>>,
{
    match scope {
        Scope::Here => (Vec::new(), Vec::new()),
        Scope::Everywhere => call_some(ports, deadline, |_| true, call).await,
    }
}

/// Calls the other nodes for which `wanted` is true, concurrently.
pub(crate) async fn call_some<T, F>(
    ports: &Ports,
    deadline: Duration,
    wanted: impl Fn(NodeId) -> bool,
    call: impl Fn(Peer) -> F,
) -> (Vec<(NodeId, T)>, Vec<proto::Missing>)
where
    F: Future<Output = Result<T, Status>>,
{
    let call = move |connection| call(admin_client(connection));
    call_service_at(ports, deadline, wanted, call).await
}

/// Like [`call_all`], for a call of another service. A node that lacks the service is missing.
pub(crate) async fn call_service<T, F>(
    ports: &Ports,
    scope: Scope,
    deadline: Duration,
    call: impl Fn(Connection) -> F,
) -> (Vec<(NodeId, T)>, Vec<proto::Missing>)
where
    F: Future<Output = Result<T, Status>>,
{
    call_each(connections(ports, scope), ports.peers.call_timeout(deadline), call).await
}

/// Like [`call_some`], for a call of any service.
pub(crate) async fn call_service_at<T, F>(
    ports: &Ports,
    deadline: Duration,
    wanted: impl Fn(NodeId) -> bool,
    call: impl Fn(Connection) -> F,
) -> (Vec<(NodeId, T)>, Vec<proto::Missing>)
where
    F: Future<Output = Result<T, Status>>,
{
    let (mut peers, mut gone) = connections(ports, Scope::Everywhere);
    peers.retain(|(node, _)| wanted(*node));
    gone.retain(|gone| wanted(NodeId(gone.node)));
    call_each((peers, gone), ports.peers.call_timeout(deadline), call).await
}

async fn call_each<P, T, F>(
    (peers, mut gone): (Vec<(NodeId, P)>, Vec<proto::Missing>),
    deadline: Duration,
    call: impl Fn(P) -> F,
) -> (Vec<(NodeId, T)>, Vec<proto::Missing>)
where
    F: Future<Output = Result<T, Status>>,
{
    let asked = peers.into_iter().map(|(node, peer)| {
        let call = call(peer);
        async move {
            let answer = tokio::time::timeout(deadline, call).await;
            (node, answer.unwrap_or_else(|_| Err(timed_out(deadline))))
        }
    });
    let mut answers = Vec::new();
    for (node, answer) in join_all(asked).await {
        match answer {
            Ok(answer) => answers.push((node, answer)),
            Err(status) => gone.push(missing(node, &reason(&status))),
        }
    }
    gone.sort_by_key(|gone| gone.node);
    (answers, gone)
}

/// The status for a call that timed out.
pub(crate) fn timed_out(deadline: Duration) -> Status {
    Status::deadline_exceeded(format!("no answer within {} s", deadline.as_secs()))
}

/// A short reason why a node did not respond, taken from the innermost cause, which is the most
/// specific.
pub(crate) fn reason(status: &Status) -> String {
    // A member that is joining or rebuilding its store answers other nodes before its admin service
    // is up, and returns `Unimplemented` until then. An older `mtactl` recognises this text.
    if status.code() == Code::Unimplemented {
        return format!("{STILL_STARTING}, or its version is too old for this");
    }
    let mut cause: Option<&dyn std::error::Error> = std::error::Error::source(status);
    let mut text = None;
    while let Some(inner) = cause {
        text = Some(inner.to_string());
        cause = inner.source();
    }
    let text = text.filter(|text| !text.is_empty());
    let text = text.unwrap_or_else(|| status.message().to_owned());
    shorten(text)
}

/// Shortens verbose or obscure errors of the TLS and HTTP/2 libraries.
fn shorten(text: String) -> String {
    if text.contains("close_notify") {
        "it closed the connection".to_owned()
    } else if text.contains("not valid for name") {
        "another node answers at its address".to_owned()
    } else if matches!(text.as_str(), "http2 error" | "transport error" | "deadline has elapsed") {
        "it does not answer".to_owned()
    } else {
        text
    }
}

/// Collects all items of a streamed reply, up to a limit.
pub(crate) async fn collect<T>(mut items: Streaming<T>) -> Result<Vec<T>, Status> {
    let mut all = Vec::new();
    while let Some(item) = items.message().await? {
        if all.len() >= ITEMS_MAX {
            return Err(Status::resource_exhausted("the reply is too long"));
        }
        all.push(item);
    }
    Ok(all)
}
