//! The Raft network layer: RPC clients for the other members of a group.
//!
//! Log entries are pipelined over one stream per group and node. The heartbeats of all groups share
//! a separate call, so that no batch of entries delays them. Snapshots use the bulk connection. A
//! failed call is reported as `Unreachable`, so that Raft backs off and retries.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;
use convoy_proto::peer;
use convoy_proto::peer::peer_client::PeerClient;
use convoy_state::api::{MESSAGE_BYTES, Peers};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use openraft::alias::SnapshotOf;
use openraft::base::BoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::{BasicNode, EntryPayload};
use openraft::network::{
    Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend};
use tonic::transport::Channel;
use tonic::{Code, ConnectError, Status};

use super::convert::{self, RaftVote, raft_log_id};
use super::heartbeat::HeartbeatBatcher;
use super::heartbeat_client::HeartbeatClient;
use super::lag::FollowerLag;
use super::lease::Promise;
use super::state_machine::SnapshotData;
use super::{TypeConfig, commit_notify, snapshot_send, wire};
use crate::db::log::GroupLog;

/// The number of consecutive failed calls after which the connections to a node are re-established.
const RENEW_AFTER: u32 = 8;
/// The timeout of a vote or transfer request. openraft's own deadlines are too short for distant or
/// busy nodes, and it accepts replies that miss them.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The error with which replication to a lagging replica is ended.
const TOO_FAR_BEHIND: &str = "the replica lacks entries that the log no longer retains";
const UNDER_REPAIR: &str = "a body of the next entry is under repair on this node";
/// The initial and maximum back-off between attempts to reach a node.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Makes clients for the peers of one group.
#[derive(Clone)]
pub(super) struct Factory {
    pub(super) group: GroupId,
    pub(super) peers: Arc<dyn Peers>,
    pub(super) beats: Arc<HeartbeatBatcher>,
    pub(super) log: Arc<GroupLog>,
    /// The extended lease that this node has granted.
    pub(super) promised: Arc<Mutex<Promise>>,
    /// The length of openraft's lease.
    pub(super) lease: Duration,
}

/// A client for one peer of one group.
pub(super) struct Client {
    factory: Factory,
    target: NodeId,
    purpose: Purpose,
    failures: u32,
    /// Why the last snapshot failed. Raft repeats the attempt, and the log should not repeat it.
    snapshot_failure: Option<String>,
}

enum Purpose {
    Entries,
    Heartbeat(HeartbeatClient),
    Snapshot,
}

/// Whether a call failed while connecting, so that the peer cannot have received it.
pub fn is_connect_error(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(inner) = cause {
        if inner.is::<ConnectError>() {
            return true;
        }
        cause = inner.source();
    }
    false
}

type Refused = Unreachable<TypeConfig>;
type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;
type AppendResults<'a> = BoxStream<'a, AppendOutcome>;

fn read_append_reply(group: GroupId, reply: &peer::AppendReply) -> AppendOutcome {
    let result = wire::read_append_reply(reply).map_err(|e| unreachable(group, e))?;
    Ok(result.map_err(AppendError::from))
}

fn unreachable(group: GroupId, reason: impl std::fmt::Display) -> Refused {
    Unreachable::new(&AnyError::error(format!("{group}: {reason}")))
}

/// False if a body of one of the entries is damaged on this node.
fn is_complete(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let mut payloads = request.entries.iter().map(|entry| &entry.payload);
    !payloads.any(|payload| matches!(payload, EntryPayload::Normal(data) if !data.is_complete))
}

impl Client {
    fn peer(&self) -> Result<PeerClient<Channel>, Refused> {
        let peers = &self.factory.peers;
        let channel = match self.purpose {
            Purpose::Entries | Purpose::Heartbeat(_) => peers.channel(self.target),
            Purpose::Snapshot => peers.bulk(self.target),
        };
        let channel = channel.map_err(|reason| unreachable(self.factory.group, reason))?;
        Ok(PeerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES))
    }

    /// Counts consecutive failures, reconnects after too many, and converts the error.
    fn counted<T>(&mut self, result: Result<T, Status>) -> Result<T, Refused> {
        match result {
            Ok(reply) => {
                self.failures = 0;
                Ok(reply)
            }
            Err(status) => {
                // A peer that refuses entries for lack of space is reachable.
                self.failures += u32::from(status.code() != Code::ResourceExhausted);
                if self.failures >= RENEW_AFTER {
                    self.failures = 0;
                    self.factory.peers.renew(self.target);
                }
                Err(unreachable(self.factory.group, status.message()))
            }
        }
    }

    async fn call<T>(
        &mut self,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Refused> {
        let timeout = self.factory.peers.call_timeout(CALL_TIMEOUT);
        let result = match tokio::time::timeout(timeout, call).await {
            Ok(result) => result.map(tonic::Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("the request timed out")),
        };
        self.counted(result)
    }

    /// Whether the node answers a call.
    async fn answers(&mut self) -> bool {
        let Ok(mut peer) = self.peer() else { return false };
        self.call(peer.hello(peer::HelloRequest::default())).await.is_ok()
    }

    async fn until_it_answers(&mut self) {
        while !self.answers().await {
            tokio::time::sleep(BACKOFF_MAX).await;
        }
    }

    async fn ask_vote(
        &mut self,
        request: &VoteRequest<TypeConfig>,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        if !self.factory.may_campaign(request) {
            return Err(unreachable(self.factory.group, "this node may not campaign").into());
        }
        let mut peer = self.peer()?;
        let request = wire::vote_request(self.factory.group, request, pre_vote);
        let reply = self.call(peer.vote(request)).await?;
        wire::read_vote_reply(&reply).map_err(|e| unreachable(self.factory.group, e).into())
    }

    /// Sends append requests and receives their replies over one stream.
    async fn stream<S>(&mut self, mut input: S) -> Result<AppendResults<'_>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let group = self.factory.group;
        // The first request tells how much of the log the replica has.
        let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
        let has = first.prev_log_id.as_ref().map_or(0, |id| id.index());
        let mut behind = FollowerLag::new(has, self.factory.log.given_up());
        let is_cut = Arc::new(AtomicBool::new(false));
        let cut = Arc::clone(&is_cut);
        let input =
            stream::once(std::future::ready(first)).chain(input).take_while(move |request| {
                cut.store(!is_complete(request), Ordering::Release);
                std::future::ready(is_complete(request))
            });
        let input = commit_notify::throttle_commits(group, input);
        let mut peer = self.peer()?;
        let requests = input.map(move |request| wire::append_request(group, &request));
        let called = tokio::select! {
            called = peer.append(requests) => called,
            // This is not counted as a failure of the connection.
            () = behind.too_far() => return Err(unreachable(group, TOO_FAR_BEHIND).into()),
        };
        let replies = self.counted(called)?.into_inner();
        let results = replies.map(move |reply| -> AppendOutcome {
            let reply = reply.map_err(|status| unreachable(group, status.message()))?;
            read_append_reply(group, &reply)
        });
        // If the stream was cut at an entry with a damaged body, end it with an error, so that Raft
        // backs off before it reads that entry again.
        let held_back = stream::once(async move {
            is_cut.load(Ordering::Acquire).then(|| Err(unreachable(group, UNDER_REPAIR).into()))
        });
        let results = results.chain(held_back.filter_map(std::future::ready)).boxed();
        let results = stream::unfold(Some((results, behind)), move |state| async move {
            let (mut results, mut behind) = state?;
            let result: AppendOutcome = tokio::select! {
                biased;
                result = results.next() => result?,
                () = behind.too_far() => Err(unreachable(group, TOO_FAR_BEHIND).into()),
            };
            let Ok(Ok(upto)) = &result else { return Some((result, None)) };
            behind.has(upto.map_or(0, |upto| upto.index()));
            Some((result, Some((results, behind))))
        });
        Ok(results.boxed())
    }
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &BasicNode) -> Client {
        self.client(target, Purpose::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &BasicNode) -> Client {
        let heartbeats = HeartbeatClient::new(Arc::clone(&self.beats), NodeId(target), self.lease);
        self.client(target, Purpose::Heartbeat(heartbeats))
    }

    async fn new_snapshot_client(&mut self, target: u64, _node: &BasicNode) -> Client {
        self.client(target, Purpose::Snapshot)
    }
}

impl Factory {
    fn client(&self, target: u64, purpose: Purpose) -> Client {
        let (factory, target) = (self.clone(), NodeId(target));
        Client { factory, target, purpose, failures: 0, snapshot_failure: None }
    }

    /// False while the replica lacks entries that it has acknowledged, or its own vote would break
    /// an extended lease. openraft knows of neither.
    fn may_campaign(&self, request: &VoteRequest<TypeConfig>) -> bool {
        let me = NodeId(convert::vote(&request.vote).node_id);
        let is_transfer = request.leadership_transfer_from.is_some();
        self.log.is_whole() && (is_transfer || !self.promised.lock().forbids(me, monotonic()))
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> AppendOutcome {
        let group = self.factory.group;
        if !is_complete(&request) {
            return Err(unreachable(group, UNDER_REPAIR).into());
        }
        let mut request = wire::append_request(group, &request);
        let reply = if let Purpose::Heartbeat(heartbeats) = &self.purpose {
            request.everywhere = self.factory.log.replicated_to_all();
            let reply = heartbeats.send(request).await;
            self.counted(reply)?
        } else {
            let mut peer = self.peer()?;
            self.call(peer.append_one(request)).await?
        };
        read_append_reply(group, &reply)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        match self.purpose {
            Purpose::Heartbeat(_) => stream_append_sequential(self, input, option),
            Purpose::Entries | Purpose::Snapshot => self.stream(input).boxed(),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(&request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(&request, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let group = self.factory.group;
        let mut peer = self.peer()?;
        let mut cancel = std::pin::pin!(cancel);
        if !self.answers().await {
            // A snapshot keeps deleted data on the disk, so none is kept for a node that is down.
            drop(snapshot);
            self.snapshot_failure = None;
            return tokio::select! {
                () = self.until_it_answers() => Err(unreachable(group, "the node was down").into()),
                closed = &mut cancel => Err(closed.into()),
            };
        }
        let frames =
            snapshot_send::frames(group, &vote, snapshot).map_err(|e| unreachable(group, e))?;
        if self.snapshot_failure.is_none() {
            tracing::info!("{group}: sending a snapshot to {}", self.target);
        }
        let sending = peer.snapshot(frames);
        let sent = tokio::select! {
            sent = sending => sent.map(tonic::Response::into_inner),
            closed = cancel => return Err(closed.into()),
        };
        let failure = sent.as_ref().err().map(Status::message);
        if let Some(news) = snapshot_send::news(&mut self.snapshot_failure, failure) {
            tracing::info!("{group}: the snapshot for {} {news}", self.target);
        }
        let reply = self.counted(sent)?;
        let vote = reply.vote.as_ref().map(convert::raft_vote);
        let vote = vote.ok_or_else(|| unreachable(group, "a reply without a vote"))?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        use peer::transfer_leader_reply::Refused as Kind;
        let mut peer = self.peer()?;
        let wire = wire::transfer_request(self.factory.group, &request);
        let reply = self.call(peer.transfer_leader(wire)).await?;
        Ok(match reply.refused {
            None => Ok(()),
            Some(Kind::Vote(actual)) => Err(TransferLeaderError::VoteChanged {
                expected: *request.from_leader(),
                actual: convert::raft_vote(&actual),
            }),
            Some(Kind::Last(actual)) => Err(TransferLeaderError::LogNotFlushed {
                expected: request.last_log_id().copied(),
                actual: Some(raft_log_id(actual.into())),
            }),
        })
    }

    fn backoff(&self) -> Option<Backoff> {
        let pauses =
            std::iter::successors(Some(BACKOFF_MIN), |pause| Some((*pause * 2).min(BACKOFF_MAX)));
        Some(Backoff::new(pauses))
    }
}
