//! The tunnel client on the partition leader: presents the frames of one gRPC call as a byte
//! stream.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use convoy_base::id::NodeId;
use convoy_outbound::egress::{OpenTunnelError, Tunnel, TunnelBroken, TunnelRoute};
use convoy_proto::egress as proto;
use convoy_proto::egress::egress_client::EgressClient;
use convoy_proto::egress::frame::Frame as Kind;
use convoy_state::api::Peers;
use convoy_state::local_address::Loss;
use futures_util::Stream as _;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::PollSender;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::address_map::AddressMap;
use super::flow_control::{ReceiveWindow, SendWindow};
use super::wire::{self, frame};
use crate::rpc::transport::KEEPALIVE;

/// A node that takes longer than this to accept a call is considered down.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Extra time that the leader waits for the owner's response, beyond the connect timeout that the
/// owner itself enforces.
const MARGIN: Duration = Duration::from_secs(2);
/// How much later than this node the owner may notice a cut between them. Each end notices it after
/// one to two keep-alive intervals.
const OWNER_LAG: Duration = KEEPALIVE.saturating_add(Duration::from_millis(500));
const OWNER_POLL: Duration = Duration::from_millis(20);
/// Number of frames buffered for the connection between the nodes.
const FRAME_BUFFER: usize = 4;

/// The connection to the node that owns a source address.
pub(super) struct Owner {
    pub(super) node: NodeId,
    pub(super) source: IpAddr,
    pub(super) channel: Channel,
    pub(super) peers: Arc<dyn Peers>,
    pub(super) address_map: Arc<AddressMap>,
    pub(super) through: Arc<ClientCounters>,
}

/// Counters of this node's tunnels through other nodes.
#[derive(Debug, Default)]
pub(super) struct ClientCounters {
    pub(super) open: AtomicUsize,
    pub(super) opened: AtomicU64,
    pub(super) failed: AtomicU64,
}

impl Owner {
    /// Opens a tunnel for `leader`, and gives up as soon as the address is known to have moved.
    pub(super) async fn open(
        self,
        leader: NodeId,
        route: TunnelRoute,
    ) -> Result<Tunnel, OpenTunnelError> {
        let mut loss = self.address_map.add_tunnel(self.node, self.source);
        let (local, incoming, outgoing) = tokio::select! {
            reason = loss.happened() => return Err(OpenTunnelError::Node(reason)),
            () = self.address_map.superseded(self.node, self.source) => {
                return Err(OpenTunnelError::Node("the address has moved".to_owned()));
            }
            called = self.call(leader, route) => called?,
        };
        let end = End::new(incoming, PollSender::new(outgoing), self, loss);
        end.owner.through.open.fetch_add(1, Ordering::Relaxed);
        end.owner.through.opened.fetch_add(1, Ordering::Relaxed);
        let leaving = end.leaving.subscribe();
        Ok(Tunnel { local, stream: Box::new(end), leaving })
    }

    /// Asks the owner to connect. Returns the connection's local address and both directions of the
    /// call.
    async fn call(
        &self,
        leader: NodeId,
        route: TunnelRoute,
    ) -> Result<(SocketAddr, Streaming<proto::Frame>, mpsc::Sender<proto::Frame>), OpenTunnelError>
    {
        let (outgoing, frames) = mpsc::channel(FRAME_BUFFER);
        let first = outgoing.try_send(frame(Kind::Start(wire::start(leader, route))));
        first.map_err(|_| OpenTunnelError::Node("no room for a frame".to_owned()))?;
        let mut client = EgressClient::new(self.channel.clone());
        let calling = client.open(ReceiverStream::new(frames));
        let mut incoming = match tokio::time::timeout(CALL_TIMEOUT, calling).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return Err(self.mark_down(status.message())),
            Err(_) => return Err(self.mark_down("it does not answer")),
        };
        let wait = route.timeout.saturating_add(MARGIN);
        let answer = match tokio::time::timeout(wait, incoming.message()).await {
            Ok(Ok(Some(proto::Frame { frame: Some(answer) }))) => answer,
            Ok(Ok(_)) => return Err(self.mark_down("it ended the call")),
            Ok(Err(status)) => return Err(self.mark_down(status.message())),
            Err(_) => return Err(self.mark_down("it does not answer")),
        };
        if wire::is_stopping(&answer) {
            return Err(self.mark_down("it is about to stop"));
        }
        Ok((wire::parse_response(answer)?, incoming, outgoing))
    }

    /// Resolves when the owner of a failed call no longer has the connection to the server:
    /// its process has exited, or it has noticed the failure too.
    fn connection_closed(&self) -> BoxFuture<'static, ()> {
        let (peers, node) = (Arc::clone(&self.peers), self.node);
        Box::pin(async move {
            let has_exited = async {
                while !peers.is_lost(node) {
                    tokio::time::sleep(OWNER_POLL).await;
                }
            };
            let _still_runs = tokio::time::timeout(OWNER_LAG, has_exited).await;
        })
    }

    /// Marks the owner as down. Use it when the owner node itself has failed, not when it could not
    /// reach the SMTP server.
    fn mark_down(&self, why: &str) -> OpenTunnelError {
        self.address_map.mark_down(self.node);
        OpenTunnelError::Node(why.to_owned())
    }
}

/// The state of the owner's side of the tunnel.
enum RemoteState {
    /// More data may arrive.
    Open,
    /// The server has closed its side cleanly.
    Ended,
    /// The connection to the server, or the tunnel itself, has broken.
    Broken(Broken),
}

#[derive(Clone)]
enum Broken {
    Server(String),
    Tunnel(String),
}

impl Broken {
    fn error(&self) -> io::Error {
        match self {
            Self::Server(phrase) => io::Error::new(io::ErrorKind::ConnectionReset, phrase.clone()),
            Self::Tunnel(why) => TunnelBroken(why.clone()).into(),
        }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.owner.through.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The leader's end of a tunnel, as a byte stream.
struct End {
    incoming: Streaming<proto::Frame>,
    outgoing: PollSender<proto::Frame>,
    owner: Owner,
    loss: Loss,
    remote: RemoteState,
    /// The error of a failed call, which the session gets once the owner has closed the connection.
    /// Until then the session keeps its slot, so that the server sees no connection above a limit.
    failed: Option<(Status, BoxFuture<'static, ()>)>,
    received: VecDeque<Bytes>,
    receive_window: ReceiveWindow,
    /// Flow control credit that has not been sent to the owner yet.
    credit: u32,
    send_window: SendWindow,
    has_ended: bool,
    leaving: watch::Sender<bool>,
    /// Wakers of the reader and the writer. Both wait for frames on the same incoming stream, so a
    /// frame meant for one may wake only the other.
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl End {
    fn new(
        incoming: Streaming<proto::Frame>,
        outgoing: PollSender<proto::Frame>,
        owner: Owner,
        loss: Loss,
    ) -> Self {
        Self {
            incoming,
            outgoing,
            owner,
            loss,
            remote: RemoteState::Open,
            failed: None,
            received: VecDeque::new(),
            receive_window: ReceiveWindow::default(),
            credit: 0,
            send_window: SendWindow::default(),
            has_ended: false,
            leaving: watch::Sender::new(false),
            reader: None,
            writer: None,
        }
    }

    /// Receives the next frame. Must not be called after the owner has ended the call.
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let ended = || Status::unavailable("the node ended the tunnel");
        match self.poll_incoming(cx) {
            Poll::Ready(Some(Ok(proto::Frame { frame }))) => self.handle_frame(frame),
            Poll::Ready(Some(Err(status))) => self.on_call_ended(&status),
            Poll::Ready(None) => {
                if matches!(self.remote, RemoteState::Open) {
                    self.owner.address_map.mark_down(self.owner.node);
                }
                self.on_call_ended(&ended());
            }
            Poll::Pending => {
                self.remote = RemoteState::Broken(Broken::Tunnel(ready!(self.loss.poll(cx))));
            }
        }
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
        Poll::Ready(())
    }

    fn poll_incoming(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<proto::Frame, Status>>> {
        if self.failed.is_none() {
            let next = ready!(Pin::new(&mut self.incoming).poll_next(cx));
            let Some(Err(status)) = next else { return Poll::Ready(next) };
            if matches!(self.remote, RemoteState::Ended) {
                return Poll::Ready(Some(Err(status)));
            }
            self.owner.address_map.mark_down(self.owner.node);
            self.failed = Some((status, self.owner.connection_closed()));
        }
        if let Some((_, closed)) = &mut self.failed {
            ready!(closed.as_mut().poll(cx));
        }
        Poll::Ready(self.failed.take().map(|(status, _)| Err(status)))
    }

    fn handle_frame(&mut self, frame: Option<Kind>) {
        let kept = match frame {
            Some(Kind::Data(bytes)) => {
                let kept = self.receive_window.on_received(bytes.len());
                if kept.is_ok() && !bytes.is_empty() {
                    self.received.push_back(bytes);
                }
                kept
            }
            Some(Kind::Credit(count)) => self.send_window.grant(count),
            Some(Kind::End(_)) => {
                self.remote = RemoteState::Ended;
                Ok(())
            }
            Some(Kind::Reset(proto::Reset { phrase })) => {
                self.remote = RemoteState::Broken(Broken::Server(phrase));
                Ok(())
            }
            Some(Kind::Leave(_)) => {
                // A floating address also leaves nodes that keep running.
                if !self.owner.address_map.fails_over(self.owner.source) {
                    self.owner.address_map.mark_down(self.owner.node);
                }
                self.leaving.send_replace(true);
                Ok(())
            }
            Some(Kind::Failed(proto::Failed { phrase, .. })) => {
                self.remote = RemoteState::Broken(Broken::Tunnel(phrase));
                Ok(())
            }
            // Ignore unexpected frames, and unknown ones from a later version.
            Some(Kind::Start(_) | Kind::Connected(_)) | None => Ok(()),
        };
        if let Err(overrun) = kept {
            self.remote =
                RemoteState::Broken(Broken::Tunnel(format!("{} sent {overrun}", self.owner.node)));
        }
    }

    /// Handles the end of the call. That is normal if the server has already closed its side.
    fn on_call_ended(&mut self, status: &Status) {
        let way = |node, why| {
            RemoteState::Broken(Broken::Tunnel(format!("the way by {node} broke: {why}")))
        };
        match &self.remote {
            RemoteState::Open => self.remote = way(self.owner.node, status.message()),
            RemoteState::Ended => {
                self.remote = RemoteState::Broken(Broken::Server("connection closed".to_owned()))
            }
            RemoteState::Broken(_) => {}
        }
    }

    /// Sends pending flow control credit to the owner, if the call has capacity.
    fn poll_credit(&mut self, cx: &mut Context<'_>) {
        if self.credit > 0
            && let Poll::Ready(Ok(())) = self.outgoing.poll_reserve(cx)
        {
            let credit = std::mem::take(&mut self.credit);
            // If the call has ended, the next read detects that.
            drop(self.outgoing.send_item(frame(Kind::Credit(credit))));
        }
    }

    /// Copies received bytes into `buffer`. Returns false if there are none.
    fn copy_received(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let Some(bytes) = self.received.front_mut() else { return false };
        let count = bytes.len().min(buffer.remaining());
        buffer.put_slice(&bytes[..count]);
        bytes.advance(count);
        if bytes.is_empty() {
            self.received.pop_front();
        }
        self.credit += self.receive_window.on_forwarded(count).unwrap_or(0);
        true
    }

    /// Waits until the call has capacity for one frame.
    fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let room = ready!(self.outgoing.poll_reserve(cx));
        Poll::Ready(room.map_err(|_| match &self.remote {
            RemoteState::Broken(broken) => broken.error(),
            RemoteState::Open | RemoteState::Ended => {
                TunnelBroken(format!("the way by {} broke", self.owner.node)).into()
            }
        }))
    }

    fn send(&mut self, kind: Kind) -> io::Result<()> {
        let sent = self.outgoing.send_item(frame(kind));
        sent.map_err(|_| TunnelBroken(format!("the way by {} broke", self.owner.node)).into())
    }
}

impl AsyncRead for End {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            this.poll_credit(cx);
            if this.copy_received(buffer) {
                this.poll_credit(cx);
                return Poll::Ready(Ok(()));
            }
            match &this.remote {
                RemoteState::Open => {}
                RemoteState::Ended => return Poll::Ready(Ok(())),
                RemoteState::Broken(broken) => return Poll::Ready(Err(broken.error())),
            }
            if this.poll_frame(cx).is_pending() {
                this.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
    }
}

impl AsyncWrite for End {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Sends as much of the slices as fits into one frame.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let total: usize = slices.iter().map(|slice| slice.len()).sum();
        if this.has_ended {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        loop {
            if let RemoteState::Broken(broken) = &this.remote {
                return Poll::Ready(Err(broken.error()));
            }
            if this.send_window.max_frame_bytes() > 0 || total == 0 {
                break;
            }
            if this.poll_frame(cx).is_pending() {
                this.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
        ready!(this.poll_capacity(cx))?;
        let count = total.min(this.send_window.max_frame_bytes());
        let mut data: Vec<u8> = Vec::with_capacity(count);
        for slice in slices {
            let length = slice.len().min(count - data.len());
            data.extend_from_slice(&slice[..length]);
        }
        this.send(Kind::Data(Bytes::from(data)))?;
        this.send_window.spend(count);
        Poll::Ready(Ok(count))
    }

    /// Frames are sent without an explicit flush.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.has_ended {
            ready!(this.poll_capacity(cx))?;
            this.send(Kind::End(proto::End {}))?;
            this.has_ended = true;
        }
        Poll::Ready(Ok(()))
    }
}
