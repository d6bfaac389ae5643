//! Proposal forwarding: sends commands to a leader on another node, and serves the peer RPCs of
//! other nodes.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use convoy_base::id::{GroupId, Locator, NodeId};
use convoy_proto::peer::peer_client::PeerClient;
use convoy_proto::peer::peer_server::{Peer, PeerServer};
use convoy_proto::{peer, storage as proto};
use convoy_state::api::MESSAGE_BYTES;
use convoy_state::command::Draft;
use convoy_state::format::formats;
use convoy_state::machine::{BodyPart, CommandResult};
use futures_util::{Stream, stream};
use prost::Message as _;
use tonic::{Request, Response, Status, Streaming};

use super::leader_cache;
use crate::proposer::{AckWhen, ProposalFailure, ProposalReceipt, check_size};
use crate::queue::{LocalReplica, Queue};
use crate::raft::network::is_connect_error;
use crate::raft::service::RaftService;

/// The maximum number of body bytes in one gRPC message.
const PIECE_BYTES: usize = 1 << 20;
/// The maximum total size of the bodies of one forwarded command.
const MAX_BODIES_BYTES: u64 = 16 << 20;
/// The timeout for a forwarded command to be committed.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which an unanswered command checks whether its group has a new leader.
const LEADER_POLL: Duration = Duration::from_millis(100);
/// The interval at which a local command checks whether this node has given up the group.
const STEP_DOWN_POLL: Duration = Duration::from_millis(500);

impl Queue {
    /// Waits for the result of a command in this node's proposer. Gives up when this node is
    /// impaired and another leads the group, because a proposer on a hung disk never answers.
    pub(crate) async fn unless_stepped_down(
        &self,
        group: GroupId,
        result: impl Future<Output = Result<ProposalReceipt, ProposalFailure>> + Unpin,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        let stepped_down = async {
            loop {
                tokio::time::sleep(STEP_DOWN_POLL).await;
                if self.health.own_impairment(group).is_some()
                    && self.leader_of(group).is_some_and(|leader| leader != self.node)
                {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            result = result => result,
            () = stepped_down => Err(ProposalFailure::Unknown),
        }
    }

    /// Asks `node` to propose a command to a group that it leads.
    pub(crate) async fn propose_at(
        &self,
        node: NodeId,
        group: GroupId,
        draft: &Draft,
        when: AckWhen,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        check_size(draft)?;
        // No request was sent, so nothing is stored.
        let channel = self.peers.channel(node).map_err(|_| ProposalFailure::NotLeader)?;
        let mut client = PeerClient::new(channel).max_encoding_message_size(MESSAGE_BYTES);
        let asked = client.propose(stream::iter(requests(group, self.format(), draft, when)));
        let answered = tokio::select! {
            biased;
            answered = tokio::time::timeout(FORWARD_TIMEOUT, asked) => answered,
            // A node that hangs never answers, whereas its successor can resolve the doubt.
            () = self.replaced(node, group), if draft.is_repeatable() => {
                return Err(ProposalFailure::Unknown);
            }
        };
        match answered {
            Ok(Ok(reply)) => {
                self.note_overload(node, reply.metadata());
                read_reply(group, reply.get_ref())
            }
            Ok(Err(status)) => {
                tracing::debug!("cannot forward a command for {group} to {node}: {status}");
                Err(if is_connect_error(&status) {
                    ProposalFailure::NotLeader
                } else {
                    ProposalFailure::Unknown
                })
            }
            Err(_) => Err(ProposalFailure::Unknown),
        }
    }

    /// Waits until a node other than `node` is known to lead the group.
    async fn replaced(&self, node: NodeId, group: GroupId) {
        loop {
            tokio::time::sleep(LEADER_POLL).await;
            if self.leader_of(group).is_some_and(|leader| leader != node) {
                return;
            }
        }
    }

    /// The gRPC service for other nodes. It must be exposed only to members of the cluster.
    #[must_use]
    pub fn peer_service(self: &Arc<Self>) -> PeerServer<PeerService> {
        let service = PeerService {
            raft: RaftService::new(Arc::clone(&self.groups)),
            members: Arc::clone(&self.members),
            node: self.node,
            queue: Arc::downgrade(self),
        };
        PeerServer::new(service)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES)
    }
}

/// Splits a command into gRPC messages: a header, followed by the body data in pieces.
fn requests(
    group: GroupId,
    format: u32,
    draft: &Draft,
    when: AckWhen,
) -> impl Iterator<Item = peer::ProposeRequest> + Send + 'static {
    use peer::propose_request::{Head, Part};
    let (command, bodies) = draft.parts();
    let head = Head {
        group: group.0,
        command: command.encode_to_vec().into(),
        body_sizes: bodies.iter().map(|body| body.len() as u64).collect(),
        applied: when == AckWhen::Applied,
        term: draft.term.unwrap_or(0),
        rows: draft.rows as u64,
        format,
    };
    let bodies = bodies.to_vec();
    let runs = bodies.into_iter().flat_map(|body| {
        let starts = (0..body.len()).step_by(PIECE_BYTES);
        starts.map(move |start| body.slice(start..body.len().min(start + PIECE_BYTES)))
    });
    let parts = std::iter::once(Part::Head(head)).chain(runs.map(Part::Bytes));
    parts.map(|part| peer::ProposeRequest { part: Some(part) })
}

fn read_reply(
    group: GroupId,
    reply: &peer::ProposeReply,
) -> Result<ProposalReceipt, ProposalFailure> {
    use peer::propose_reply::Result as Kind;
    match &reply.result {
        Some(Kind::Told(told)) => {
            let slot = u16::try_from(told.slot).map_err(|_| ProposalFailure::Unknown)?;
            let at = Locator { group, index: told.index, slot };
            let answer = told.answer.as_ref().map(|answer| read_answer(group, answer));
            Ok(ProposalReceipt { at, answer: answer.transpose()? })
        }
        Some(Kind::Failure(number)) => Err(match peer::Failure::try_from(*number) {
            Ok(peer::Failure::Busy) => ProposalFailure::Busy,
            // If the other node is stopping, a new leader will be elected.
            Ok(peer::Failure::NotLeader | peer::Failure::Stopping) => ProposalFailure::NotLeader,
            Ok(peer::Failure::Unknown | peer::Failure::Unspecified) | Err(_) => {
                ProposalFailure::Unknown
            }
        }),
        None => Err(ProposalFailure::Unknown),
    }
}

fn read_answer(group: GroupId, answer: &peer::Answer) -> Result<CommandResult, ProposalFailure> {
    use peer::answer::Answer as Kind;
    let locator = |at: &proto::Position| {
        let slot = u16::try_from(at.slot).map_err(|_| ProposalFailure::Unknown)?;
        Ok(Locator { group, index: at.index, slot })
    };
    Ok(match answer.answer.as_ref().ok_or(ProposalFailure::Unknown)? {
        Kind::Done(_) => CommandResult::Done,
        Kind::Stored(at) => CommandResult::Stored(locator(at)?),
        Kind::RepeatedMessage(at) => CommandResult::Repeated(locator(at)?),
        Kind::Changed(count) => CommandResult::Changed(*count),
        Kind::Piece(piece) => {
            let part = u16::try_from(piece.part).map_err(|_| ProposalFailure::Unknown)?;
            CommandResult::Piece(BodyPart { index: piece.index, part })
        }
        Kind::Refused(_) => CommandResult::Refused,
        Kind::Number(number) => CommandResult::Number(*number),
    })
}

fn answer(answer: CommandResult) -> peer::Answer {
    use peer::answer::{Answer as Kind, Nothing, Piece};
    let position = |at: Locator| proto::Position { index: at.index, slot: at.slot.into() };
    let answer = match answer {
        CommandResult::Done => Kind::Done(Nothing {}),
        CommandResult::Stored(at) => Kind::Stored(position(at)),
        CommandResult::Repeated(at) => Kind::RepeatedMessage(position(at)),
        CommandResult::Changed(count) => Kind::Changed(count),
        CommandResult::Piece(part) => {
            Kind::Piece(Piece { index: part.index, part: part.part.into() })
        }
        CommandResult::Refused => Kind::Refused(Nothing {}),
        CommandResult::Number(number) => Kind::Number(number),
    };
    peer::Answer { answer: Some(answer) }
}

fn reply(told: Result<ProposalReceipt, ProposalFailure>) -> peer::ProposeReply {
    use peer::propose_reply::{Result as Kind, Told as WireTold};
    let result = match told {
        Ok(told) => Kind::Told(WireTold {
            index: told.at.index,
            slot: told.at.slot.into(),
            answer: told.answer.map(answer),
        }),
        Err(failure) => Kind::Failure(
            match failure {
                // Report an oversized command as `Busy`. Only older versions forward such a
                // command, and they do not know a `TooLarge` failure.
                ProposalFailure::Busy | ProposalFailure::TooLarge => peer::Failure::Busy,
                ProposalFailure::NotLeader => peer::Failure::NotLeader,
                ProposalFailure::Unknown => peer::Failure::Unknown,
                ProposalFailure::Stopping => peer::Failure::Stopping,
            }
            .into(),
        ),
    };
    peer::ProposeReply { result: Some(result) }
}

/// The gRPC service that a node offers to its peers.
#[derive(Clone)]
pub struct PeerService {
    raft: RaftService,
    members: Arc<BTreeMap<GroupId, LocalReplica>>,
    node: NodeId,
    queue: Weak<Queue>,
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn hello(
        &self,
        _: Request<peer::HelloRequest>,
    ) -> Result<Response<peer::HelloReply>, Status> {
        Ok(Response::new(peer::HelloReply {
            node_id: self.node.0,
            level: formats().newest,
            version: convoy_base::version().to_owned(),
        }))
    }

    type AppendStream = Pin<Box<dyn Stream<Item = Result<peer::AppendReply, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.raft.append(request).await
    }

    async fn append_one(
        &self,
        request: Request<peer::AppendRequest>,
    ) -> Result<Response<peer::AppendReply>, Status> {
        self.raft.append_one(request.into_inner()).await.map(Response::new)
    }

    type BeatStream = Pin<Box<dyn Stream<Item = Result<peer::BeatReply, Status>> + Send>>;

    async fn beat(
        &self,
        request: Request<peer::BeatRequest>,
    ) -> Result<Response<Self::BeatStream>, Status> {
        self.raft.beat(request)
    }

    async fn vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteReply>, Status> {
        self.raft.vote(request.into_inner()).await.map(Response::new)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotFrame>>,
    ) -> Result<Response<peer::SnapshotReply>, Status> {
        self.raft.snapshot(request).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderReply>, Status> {
        self.raft.transfer_leader(request.into_inner()).await.map(Response::new)
    }

    async fn leaders(
        &self,
        request: Request<peer::LeadersRequest>,
    ) -> Result<Response<peer::LeadersReply>, Status> {
        Ok(Response::new(leader_cache::answer(&self.members, &request.into_inner())))
    }

    async fn position(
        &self,
        request: Request<peer::PositionRequest>,
    ) -> Result<Response<peer::PositionReply>, Status> {
        self.raft.position(request.into_inner()).map(Response::new)
    }

    async fn fetch_body(
        &self,
        request: Request<peer::FetchBodyRequest>,
    ) -> Result<Response<peer::FetchBodyReply>, Status> {
        self.raft.fetch_body(request.into_inner()).await.map(Response::new)
    }

    async fn tenant_counters(
        &self,
        request: Request<peer::TenantCountersRequest>,
    ) -> Result<Response<peer::TenantCountersReply>, Status> {
        let queue = self.queue.upgrade().ok_or_else(|| Status::unavailable("the node stops"))?;
        Ok(Response::new(queue.answer_tenants(request.get_ref())))
    }

    async fn tenant_ledger(
        &self,
        request: Request<peer::TenantLedgerRequest>,
    ) -> Result<Response<peer::TenantLedgerReply>, Status> {
        let queue = self.queue.upgrade().ok_or_else(|| Status::unavailable("the node stops"))?;
        Ok(Response::new(queue.ledgers.answer(request.get_ref())))
    }

    async fn release(
        &self,
        request: Request<peer::ReleaseRequest>,
    ) -> Result<Response<peer::ReleaseReply>, Status> {
        self.raft.release(request.into_inner()).await.map(Response::new)
    }

    async fn propose(
        &self,
        request: Request<Streaming<peer::ProposeRequest>>,
    ) -> Result<Response<peer::ProposeReply>, Status> {
        let (group, draft, when) = read_command(request.into_inner()).await?;
        let member = self.members.get(&group);
        let member = member.ok_or_else(|| Status::not_found(format!("no group {group} here")))?;
        let is_submission = draft.is_submission();
        let queue = || self.queue.upgrade().filter(|_| is_submission);
        let is_new_mail = draft.term.is_none() && !draft.parts().1.is_empty();
        if member.group.leads_without_quorum()
            || (is_new_mail && self.queue.upgrade().is_some_and(|queue| queue.room.is_exhausted()))
            || queue().is_some_and(|queue| queue.tracked_figures(&member.group).stalled)
        {
            // The command would wait here, whereas another group may store it immediately.
            return Ok(Response::new(reply(Err(ProposalFailure::NotLeader))));
        }
        let told = match member.proposer.offer(draft, when) {
            Ok(answer) => answer.await.unwrap_or(Err(ProposalFailure::Unknown)),
            Err(failure) => Err(failure),
        };
        let mut response = Response::new(reply(told));
        if let Some(queue) = queue() {
            queue.report_overload(response.metadata_mut());
        }
        Ok(response)
    }
}

/// Reads a command and the bodies that come with it.
async fn read_command(
    mut requests: Streaming<peer::ProposeRequest>,
) -> Result<(GroupId, Draft, AckWhen), Status> {
    use peer::propose_request::Part;
    let wrong = |what: &str| Status::invalid_argument(format!("a command {what}"));
    let first = requests.message().await?.and_then(|request| request.part);
    let Some(Part::Head(head)) = first else { return Err(wrong("without a header")) };
    let total = head.body_sizes.iter().fold(0, |sum: u64, size| sum.saturating_add(*size));
    if total > MAX_BODIES_BYTES {
        return Err(wrong("with bodies that are too long"));
    }
    let total = usize::try_from(total).map_err(|_| wrong("that is too long"))?;
    let mut bytes = BytesMut::new();
    while bytes.len() < total {
        match requests.message().await?.and_then(|request| request.part) {
            Some(Part::Bytes(run)) => bytes.extend_from_slice(&run),
            Some(Part::Head(_)) | None => return Err(wrong("that was cut off")),
        }
    }
    if bytes.len() != total {
        return Err(wrong("with more bytes than it declared"));
    }
    let mut bytes = bytes.freeze();
    let split = |size: &u64| {
        let size = usize::try_from(*size).unwrap_or(usize::MAX).min(bytes.len());
        bytes.split_to(size)
    };
    let bodies: Vec<Bytes> = head.body_sizes.iter().map(split).collect();
    formats()
        .check(head.format, || "a command of another node".to_owned())
        .map_err(|error| Status::failed_precondition(error.to_string()))?;
    let command = proto::Command::decode(head.command).map_err(|_| wrong("that is unreadable"))?;
    if command.kind.is_none() {
        return Err(wrong("of a kind that this version does not know"));
    }
    let rows = usize::try_from(head.rows).map_err(|_| wrong("with too many rows"))?;
    let term = (head.term != 0).then_some(head.term);
    let when = if head.applied { AckWhen::Applied } else { AckWhen::Committed };
    let draft = Draft::from_parts(command, bodies, rows, term, head.format);
    Ok((GroupId(head.group), draft, when))
}
