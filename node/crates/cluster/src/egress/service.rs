//! The tunnel service on the address owner: validates tunnel requests and manages each tunnel's
//! lifecycle.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_outbound::connection::{ConnectError, connect_using};
use convoy_outbound::egress::TunnelRoute;
use convoy_proto::egress as proto;
use convoy_proto::egress::egress_server;
use convoy_proto::egress::egress_server::EgressServer;
use convoy_proto::egress::failed::Reason;
use convoy_proto::egress::frame::Frame as Kind;
use convoy_state::local_address::LocalAddress;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::admission::{AdmissionError, TunnelPermit};
use super::relay::{self, Outgoing, TunnelEnd};
use super::wire::{self, failed, frame};
use super::{FIRST_FRAME_TIMEOUT, Shared, Tunnels, local_addresses};

/// Number of frames buffered for the connection between the nodes.
const FRAME_BUFFER: usize = 4;

/// Serves tunnels from the source addresses of this node.
#[derive(Clone)]
pub struct Service {
    pub(super) shared: Arc<Shared>,
}

#[tonic::async_trait]
impl egress_server::Egress for Service {
    type OpenStream = ReceiverStream<Result<proto::Frame, Status>>;

    async fn open(
        &self,
        request: Request<Streaming<proto::Frame>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        let (outgoing, frames) = mpsc::channel(FRAME_BUFFER);
        let serving = serve(Arc::clone(&self.shared), request.into_inner(), outgoing);
        tokio::spawn(serving);
        Ok(Response::new(ReceiverStream::new(frames)))
    }

    async fn probe(
        &self,
        _: Request<proto::ProbeRequest>,
    ) -> Result<Response<proto::ProbeReply>, Status> {
        match self.shared.admission.is_draining() {
            true => Err(Status::unavailable("about to stop")),
            false => Ok(Response::new(proto::ProbeReply {})),
        }
    }
}

/// The reason code and text with which a tunnel is rejected.
struct Rejection(Reason, String);

/// Serves one tunnel from its first frame to its end.
async fn serve(shared: Arc<Shared>, mut incoming: Streaming<proto::Frame>, outgoing: Outgoing) {
    let first = tokio::time::timeout(FIRST_FRAME_TIMEOUT, incoming.message()).await;
    let Ok(Ok(Some(proto::Frame { frame: Some(Kind::Start(start)) }))) = first else { return };
    let refused = match admit(&shared, &start) {
        Ok((leader, route, permit)) => {
            let mut address = shared.use_address(route.source, Some(route.destination));
            let opened = open(&shared, leader, route, &mut address, &mut incoming, &outgoing).await;
            match opened {
                Opened::Stream(stream) => {
                    let tunnel = OpenTunnel { shared: &shared, leader, route, permit, address };
                    tunnel.run(stream, incoming, &outgoing).await;
                    return;
                }
                Opened::LeaderGone => return,
                Opened::Refused(refusal) => refusal,
            }
        }
        Err(refusal) => refusal,
    };
    shared.figures.refused();
    let Rejection(reason, phrase) = refused;
    // Leaders hear of a move a little later than the holder.
    let moves = |(_, route): (_, TunnelRoute)| shared.address_map.fails_over(route.source);
    let is_moving = reason == Reason::Source && wire::parse_start(&start).is_some_and(moves);
    if reason != Reason::Server && !is_moving {
        tracing::warn!("rejected a tunnel for n{}: {phrase}", start.node_id);
    }
    let _gone = outgoing.send(Ok(failed(reason, phrase))).await;
}

/// Validates the leader's request and acquires a tunnel permit.
fn admit(
    shared: &Shared,
    start: &proto::Start,
) -> Result<(NodeId, TunnelRoute, TunnelPermit), Rejection> {
    let Some((leader, route)) = wire::parse_start(start) else {
        return Err(Rejection(Reason::Request, "the request makes no sense".to_owned()));
    };
    let source = route.source;
    // A leader that cannot reach a server itself may use this node's default address.
    let is_fixed = !source.is_unspecified();
    if is_fixed && !local_addresses::is_source_address(&shared.config.load(), source) {
        let phrase = format!("no virtual MTA there has the source address {source}");
        return Err(Rejection(Reason::Source, phrase));
    }
    if is_fixed && !shared.address_map.is_here(source) {
        return Err(no_such_address(source));
    }
    let permit = shared.admission.enter().map_err(|error| {
        let reason = match error {
            AdmissionError::Full => Reason::Busy,
            AdmissionError::Stopping => Reason::Stopping,
        };
        Rejection(reason, error.to_string())
    })?;
    Ok((leader, route, permit))
}

fn no_such_address(source: IpAddr) -> Rejection {
    Rejection(Reason::Source, format!("the address {source} does not exist there"))
}

enum Opened {
    Stream(tokio::net::TcpStream),
    LeaderGone,
    Refused(Rejection),
}

/// Connects to the server and reports success to the leader.
async fn open(
    shared: &Shared,
    leader: NodeId,
    route: TunnelRoute,
    address: &mut LocalAddress,
    incoming: &mut Streaming<proto::Frame>,
    outgoing: &Outgoing,
) -> Opened {
    let TunnelRoute { source, destination, timeout } = route;
    let connected = tokio::select! {
        connected = connect_using(destination, (source, address), timeout) => connected,
        // A leader sends nothing before it gets a response, so any event here means that it is
        // gone.
        _ = incoming.message() => return Opened::LeaderGone,
    };
    let stream = match connected {
        Ok(stream) => stream,
        Err(ConnectError::Server(phrase)) => {
            return Opened::Refused(Rejection(Reason::Server, phrase));
        }
        Err(ConnectError::Source(phrase)) => {
            tracing::info!("cannot connect from {source} for {leader}: {phrase}");
            shared.rescan.notify_one();
            return Opened::Refused(no_such_address(source));
        }
    };
    let local = match stream.local_addr() {
        Ok(local) => local,
        Err(error) => return Opened::Refused(Rejection(Reason::Server, error.to_string())),
    };
    shared.note_open(address, local, destination);
    let answer = frame(Kind::Connected(proto::Connected { local: local.to_string() }));
    match outgoing.send(Ok(answer)).await {
        Ok(()) => Opened::Stream(stream),
        Err(_) => Opened::LeaderGone,
    }
}

/// An open tunnel.
struct OpenTunnel<'a> {
    shared: &'a Shared,
    leader: NodeId,
    route: TunnelRoute,
    permit: TunnelPermit,
    address: LocalAddress,
}

impl OpenTunnel<'_> {
    async fn run(
        self,
        stream: tokio::net::TcpStream,
        incoming: Streaming<proto::Frame>,
        outgoing: &Outgoing,
    ) {
        let Self { shared, leader, route, permit, mut address } = self;
        let TunnelRoute { source, destination, .. } = route;
        shared.figures.opened();
        tracing::debug!("tunnel for {leader} from {source} to {destination}");
        let count = Arc::clone(&shared.figures.bytes);
        let end = relay::relay(stream, incoming, outgoing, count, (&permit, &mut address)).await;
        match end {
            TunnelEnd::Finished
            | TunnelEnd::LeaderGone
            | TunnelEnd::Server(_)
            | TunnelEnd::Stopping
            | TunnelEnd::AddressLost(_) => {
                tracing::debug!("tunnel for {leader} from {source} to {destination}: {end:?}");
            }
            TunnelEnd::Rules(what) => {
                tracing::error!("closing the tunnel of {leader} from {source}: {what}");
            }
            TunnelEnd::Idle => {
                tracing::warn!(
                    "closing the idle tunnel of {leader} from {source} to {destination}"
                );
            }
        }
    }
}

impl Tunnels {
    /// The gRPC server that provides tunnels from this node's addresses.
    #[must_use]
    pub fn server(&self) -> EgressServer<Service> {
        EgressServer::new(Service { shared: Arc::clone(&self.shared) })
    }
}
