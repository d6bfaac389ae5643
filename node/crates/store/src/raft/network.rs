//! The Raft network layer: RPC clients for the other members of a group.
//!
//! Log entries are pipelined over one stream per group and node. The heartbeats of all groups share
//! a separate call, so that no batch of entries delays them. Snapshots use the bulk connection. A
//! failed call is reported as `Unreachable`, so that Raft backs off and retries.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_schema::peer;
use convoy_schema::peer::peer_client::PeerClient;
use convoy_state::api::{MESSAGE_BYTES, Peers};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryFutureExt as _};
use openraft::alias::SnapshotOf;
use openraft::base::BoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::{BasicNode, EntryPayload};
use openraft::network::{
    Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    StreamAppendResult, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend};
use tonic::transport::Channel;
use tonic::{ConnectError, Status};

use super::convert::{self, RaftVote, raft_log_id};
use super::heartbeat::HeartbeatBatcher;
use super::lag::FollowerLag;
use super::state_machine::SnapshotData;
use super::stream_guard::guarded;
use super::{TypeConfig, commit_notify, snapshot_send, wire};
use crate::db::log::GroupLog;

/// The number of consecutive failed calls after which the connections to a node are re-established.
const RENEW_AFTER: u32 = 8;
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
}

/// A client for one peer of one group.
pub(super) struct Client {
    factory: Factory,
    target: NodeId,
    purpose: Purpose,
    failures: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Entries,
    Heartbeat,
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
type AppendResult = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;
type AppendResults<'a> = BoxStream<'a, AppendResult>;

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
            Purpose::Entries | Purpose::Heartbeat => peers.channel(self.target),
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
                self.failures += 1;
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
        option: &RPCOption,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Refused> {
        let result = match tokio::time::timeout(option.soft_ttl(), call).await {
            Ok(result) => result.map(tonic::Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("the request timed out")),
        };
        self.counted(result)
    }

    async fn ask_vote(
        &mut self,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut peer = self.peer()?;
        let request = wire::vote_request(self.factory.group, request, pre_vote);
        let reply = self.call(option, peer.vote(request)).await?;
        wire::read_vote_reply(&reply).map_err(|e| unreachable(self.factory.group, e).into())
    }

    /// Sends append requests and receives their replies over one stream.
    async fn stream<S>(&mut self, mut input: S) -> Result<AppendResults<'_>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let group = self.factory.group;
        // Raft applies its back-off when the first request is polled. If connecting fails, the
        // transport never polls the request stream, so poll it here; otherwise a node that is down
        // would be retried without a pause.
        let Some(first) = input.next().await else {
            return Err(unreachable(group, "nothing to append").into());
        };
        let has = first.prev_log_id.as_ref().map_or(0, |id| id.index());
        let mut behind = FollowerLag::new(has, self.factory.log.given_up());
        let (input, tie) = guarded(input);
        let is_cut = Arc::new(AtomicBool::new(false));
        let cut = Arc::clone(&is_cut);
        let input =
            stream::once(std::future::ready(first)).chain(input).take_while(move |request| {
                cut.store(!is_complete(request), Ordering::Release);
                std::future::ready(is_complete(request))
            });
        let input = commit_notify::throttle_commits(input);
        let mut peer = self.peer()?;
        let requests = input.map(move |request| wire::append_request(group, &request));
        let called = tokio::select! {
            called = peer.append(requests) => called,
            // This is not counted as a failure of the connection.
            () = behind.too_far() => return Err(unreachable(group, TOO_FAR_BEHIND).into()),
        };
        let replies = self.counted(called)?.into_inner();
        let results = replies.map(move |reply| -> AppendResult {
            let reply = reply.map_err(|status| unreachable(group, status.message()))?;
            wire::read_append_reply(&reply).map_err(|e| unreachable(group, e).into())
        });
        // If the stream was cut at an entry with a damaged body, end it with an error, so that Raft
        // backs off before it reads that entry again.
        let held_back = stream::once(async move {
            is_cut.load(Ordering::Acquire).then(|| Err(unreachable(group, UNDER_REPAIR).into()))
        });
        let results = results.chain(held_back.filter_map(std::future::ready)).boxed();
        let results = stream::unfold(Some((results, behind, tie)), move |state| async move {
            let (mut results, mut behind, tie) = state?;
            let result: AppendResult = tokio::select! {
                biased;
                result = results.next() => result?,
                () = behind.too_far() => Err(unreachable(group, TOO_FAR_BEHIND).into()),
            };
            // On the first failure Raft ends the replication session and may purge the entries that
            // its requests would read. So drop the request stream before Raft sees the failure.
            let Ok(Ok(upto)) = &result else { return Some((result, None)) };
            behind.has(upto.map_or(0, |upto| upto.index()));
            Some((result, Some((results, behind, tie))))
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
        self.client(target, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, _node: &BasicNode) -> Client {
        self.client(target, Purpose::Snapshot)
    }
}

impl Factory {
    fn client(&self, target: u64, purpose: Purpose) -> Client {
        Client { factory: self.clone(), target: NodeId(target), purpose, failures: 0 }
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let group = self.factory.group;
        if !is_complete(&request) {
            return Err(unreachable(group, UNDER_REPAIR).into());
        }
        let mut request = wire::append_request(group, &request);
        let reply = if self.purpose == Purpose::Heartbeat {
            request.everywhere = self.factory.log.replicated_to_all();
            let beats = Arc::clone(&self.factory.beats);
            let beat = beats.send(self.target, request).map_ok(tonic::Response::new);
            self.call(&option, beat).await?
        } else {
            let mut peer = self.peer()?;
            self.call(&option, peer.append_one(request)).await?
        };
        let result = wire::read_append_reply(&reply).map_err(|e| unreachable(group, e))?;
        Ok(match result {
            Ok(upto) => AppendEntriesResponse::PartialSuccess(upto),
            Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
            Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
        })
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
            Purpose::Heartbeat => stream_append_sequential(self, input, option),
            Purpose::Entries | Purpose::Snapshot => self.stream(input).boxed(),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(&request, &option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(&request, &option, true).await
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
        let frames =
            snapshot_send::frames(group, &vote, snapshot).map_err(|e| unreachable(group, e))?;
        tracing::info!("{group}: sending a snapshot to {}", self.target);
        let sending = peer.snapshot(frames);
        let sent = tokio::select! {
            sent = sending => sent.map(tonic::Response::into_inner),
            closed = cancel => return Err(closed.into()),
        };
        let reply = self.counted(sent)?;
        let vote = reply.vote.as_ref().map(convert::raft_vote);
        let vote = vote.ok_or_else(|| unreachable(group, "a reply without a vote"))?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        use peer::transfer_leader_reply::Refused as Kind;
        let mut peer = self.peer()?;
        let wire = wire::transfer_request(self.factory.group, &request);
        let reply = self.call(&option, peer.transfer_leader(wire)).await?;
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
