//! The server side of the Raft RPCs, which dispatches peers' requests to this node's groups.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::counters::count_peer_call;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::peer;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{Stream, StreamExt as _};
use openraft::raft::{StreamAppendError, StreamAppendResult};
use openraft::storage::Snapshot;
use tonic::{Request, Response, Status, Streaming};

use super::convert::{self, RaftSnapshotMeta, raft_applied};
use super::group::Group;
use super::state_machine::SnapshotData;
use super::{TypeConfig, body_copies, lease, snapshot_recv, wire};
use crate::db::entry::LogId;
use crate::db::headroom;

/// A batch can hold several heartbeats of one group, if its sender is short of CPU time.
const MAX_BEATS_PER_GROUP: usize = 8;

/// Serves Raft RPCs for all groups of this node.
#[derive(Clone)]
pub(crate) struct RaftService {
    groups: Arc<BTreeMap<GroupId, Arc<Group>>>,
}

type AppendReplies = Pin<Box<dyn Stream<Item = Result<peer::AppendReply, Status>> + Send>>;

type BeatReplies = Pin<Box<dyn Stream<Item = Result<peer::BeatReply, Status>> + Send>>;

/// Records contact with the leader, unless its request was rejected for a stale term.
fn record_leader_contact(group: &Group, result: &StreamAppendResult<TypeConfig>) {
    match result {
        Ok(_) | Err(StreamAppendError::Conflict(_)) => group.record_leader_contact(),
        Err(StreamAppendError::HigherVote(_)) => {}
    }
}

fn unreadable(error: std::io::Error) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

impl RaftService {
    /// Creates the service for these groups.
    pub(crate) const fn new(groups: Arc<BTreeMap<GroupId, Arc<Group>>>) -> Self {
        Self { groups }
    }

    fn group(&self, number: u32) -> Result<&Arc<Group>, Status> {
        let group = GroupId(number);
        match self.groups.get(&group) {
            None => Err(Status::not_found(format!("no group {group} here"))),
            Some(here) if here.parts.log.is_rejoining() => {
                Err(Status::unavailable(format!("its replica of {group} is being rebuilt")))
            }
            Some(here) => Ok(here),
        }
    }

    /// Returns a body part to a node whose own copy is damaged.
    pub(crate) async fn fetch_body(
        &self,
        request: peer::FetchBodyRequest,
    ) -> Result<peer::FetchBodyReply, Status> {
        body_copies::serve(self.group(request.group)?, request).await
    }

    /// Returns the local vote and last log position to a node that has lost its own.
    pub(crate) fn position(
        &self,
        request: peer::PositionRequest,
    ) -> Result<peer::PositionReply, Status> {
        Ok(self.group(request.group)?.position())
    }

    pub(crate) async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<AppendReplies>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?;
        let first = first.ok_or_else(|| Status::invalid_argument("nothing to append"))?;
        let of = Arc::clone(self.group(first.group)?);
        if !first.entries.is_empty() && of.parts.applier.is_staging() {
            return Err(Status::unavailable("a snapshot is being received"));
        }
        let room = Arc::clone(&of.parts.database.headroom);
        if !room.admits(&first) {
            drop((first, requests));
            return Err(headroom::refusal().await);
        }
        let raft = of.raft();
        let group = first.group;
        let requests = requests.inspect(|_| count_peer_call("Peer/Append"));
        let rest = stream::once(std::future::ready(Ok(first))).chain(requests);
        // A broken stream ends the input; the requests read before that are still answered.
        let readable = rest.scan((), move |(), request| {
            let read = match request {
                Ok(request) if !room.admits(&request) => None,
                Ok(request) if request.group == group => wire::read_append_request(request).ok(),
                Ok(_) | Err(_) => None,
            };
            std::future::ready(read)
        });
        let replies = raft.stream_append(of.unless_staging(readable)).map(move |result| {
            let result = result.map_err(stopped)?.map_err(StreamAppendError::from);
            record_leader_contact(&of, &result);
            Ok(wire::append_reply(&result))
        });
        Ok(Response::new(Box::pin(replies)))
    }

    pub(crate) async fn append_one(
        &self,
        request: peer::AppendRequest,
    ) -> Result<peer::AppendReply, Status> {
        let group = self.group(request.group)?;
        if !group.parts.database.headroom.admits(&request) {
            return Err(headroom::refusal().await);
        }
        let everywhere = request.everywhere;
        let acknowledged = request.previous.map(LogId::from).filter(|_| request.entries.is_empty());
        let request = wire::read_append_request(request).map_err(unreadable)?;
        let one = group.unless_staging(stream::iter([request]));
        let mut replies = Box::pin(group.raft().stream_append(one));
        let unanswered = || stopped("the group has stopped, or is receiving a snapshot");
        let result = replies.next().await.ok_or_else(unanswered)?;
        let result = result.map_err(stopped)?.map_err(StreamAppendError::from);
        record_leader_contact(group, &result);
        // A heartbeat names the last entry that this node has acknowledged to its leader, so a
        // conflict means that the node has lost that entry.
        if let (Err(StreamAppendError::Conflict(_)), Some(acknowledged)) = (&result, acknowledged) {
            group.note_lost_entries(acknowledged).await.map_err(stopped)?;
        }
        if result.is_ok() {
            group.parts.log.set_replicated_to_all(everywhere);
        }
        Ok(wire::append_reply(&result))
    }

    /// Handles a batch of heartbeats; each reply is streamed as soon as its group has answered.
    pub(crate) fn beat(
        &self,
        request: Request<peer::BeatRequest>,
    ) -> Result<Response<BeatReplies>, Status> {
        let wanted = lease::read(request.metadata());
        let request = request.into_inner();
        if request.beats.len() > MAX_BEATS_PER_GROUP * self.groups.len() {
            return Err(Status::invalid_argument("more heartbeats than groups"));
        }
        let vote = request.beats.first().and_then(|beat| beat.vote.as_ref());
        if let Some((vote, group)) = vote.zip(self.groups.values().next()) {
            // The sender is a leader, so its vote carries its own node id.
            group.clocks().record(NodeId(vote.node_id), Timestamp(request.time_ms));
        }
        let granted = wanted.and_then(|wanted| self.grant_lease(&request.beats, wanted));
        let answers = (0..).zip(request.beats).map(|(index, beat)| {
            let service = self.clone();
            async move {
                let reply = service.append_one(beat).await.ok()?;
                let time_ms = Timestamp::now().0;
                Some(Ok(peer::BeatReply { index, reply: Some(reply), time_ms }))
            }
        });
        let answers: FuturesUnordered<_> = answers.collect();
        let replies: BeatReplies = Box::pin(answers.filter_map(std::future::ready));
        let mut response = Response::new(replies);
        if let Some(granted) = granted {
            lease::write(response.metadata_mut(), granted);
        }
        Ok(response)
    }

    /// Grants an extended lease to the sender of `beats`, and returns its length.
    fn grant_lease(&self, beats: &[peer::AppendRequest], wanted: Duration) -> Option<Duration> {
        let lease = self.groups.values().next()?.parts.beats.offer.length().min(wanted);
        for beat in beats {
            let group = self.groups.get(&GroupId(beat.group));
            let Some((group, leader)) = group.zip(beat.vote) else { continue };
            // Raft rejects a leader of an earlier term, which therefore gets no lease.
            if group.parts.log.vote().is_none_or(|own| own.term <= leader.term) {
                group.promise(Some(NodeId(leader.node_id)), lease);
            }
        }
        Some(lease)
    }

    /// Answers whether a group that this node leads no longer needs the caller's replica.
    pub(crate) async fn release(
        &self,
        request: peer::ReleaseRequest,
    ) -> Result<peer::ReleaseReply, Status> {
        let group = self.group(request.group)?;
        let released = group.releases(NodeId(request.node_id)).await;
        Ok(peer::ReleaseReply { released })
    }

    pub(crate) async fn vote(&self, request: peer::VoteRequest) -> Result<peer::VoteReply, Status> {
        let group = self.group(request.group)?;
        if request.last.map(LogId::from) < group.parts.log.left() {
            return Err(Status::failed_precondition(
                "the candidate's log lacks an entry that this node has acknowledged",
            ));
        }
        let read = wire::read_vote_request(&request, group.parts.log.vote()).map_err(unreadable)?;
        let candidate = NodeId(convert::vote(&read.vote).node_id);
        let check_promise = || {
            if !request.leadership_transfer && group.has_promised_against(candidate) {
                return Err(Status::unavailable("the lease of the last leader may not have ended"));
            }
            Ok(())
        };
        check_promise()?;
        let raft = group.raft();
        let reply =
            if request.pre_vote { raft.pre_vote(read).await } else { raft.vote(read).await };
        // A heartbeat may have overtaken the request.
        check_promise()?;
        reply.map(|reply| wire::vote_reply(&reply)).map_err(stopped)
    }

    pub(crate) async fn snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotFrame>>,
    ) -> Result<peer::SnapshotReply, Status> {
        let mut frames = request.into_inner();
        let head = snapshot_recv::head(&mut frames).await?;
        let group = self.group(head.group)?;
        if !group.parts.database.headroom.admits_snapshot(group.id()) {
            drop(frames);
            return Err(headroom::refusal().await);
        }
        let applied = head.applied.ok_or_else(|| Status::invalid_argument("no position"))?;
        let (last_log_id, last_membership) = raft_applied(Some(&applied)).map_err(unreadable)?;
        let vote = head.vote.as_ref().map(convert::raft_vote);
        let vote = vote.ok_or_else(|| Status::invalid_argument("no vote"))?;
        tracing::info!("{}: a snapshot arrives", group.id());
        let staged = group.stage(applied, frames).await?;
        tracing::info!("{}: a snapshot is received; installing it", group.id());
        let meta = RaftSnapshotMeta { last_log_id, last_membership };
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Staged(staged) };
        let reply = group.raft().install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        tracing::info!("{}: a snapshot is installed", group.id());
        Ok(peer::SnapshotReply { vote: Some(convert::vote(&reply.vote)) })
    }

    pub(crate) async fn transfer_leader(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> Result<peer::TransferLeaderReply, Status> {
        use openraft::raft::TransferLeaderError;
        use peer::transfer_leader_reply::Refused;
        let raft = self.group(request.group)?.raft();
        let read = wire::read_transfer_request(&request).map_err(unreadable)?;
        let refused = match raft.handle_transfer_leader(read).await.map_err(stopped)? {
            Ok(()) => None,
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                Some(Refused::Vote(convert::vote(&actual)))
            }
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                let last = actual.as_ref().map(|id| convert::log_id(id).into());
                Some(Refused::Last(last.unwrap_or_default()))
            }
        };
        Ok(peer::TransferLeaderReply { refused })
    }
}
