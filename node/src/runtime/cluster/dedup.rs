//! Cross-node deduplication of submissions. Each node announces its submissions to the others,
//! because a client may retry at a different node.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::{MessageId, NodeId};
use convoy_ingress::{DedupPeers, DedupStatus, DedupUpdate, Ingress};
use convoy_proto::repeats as proto;
use convoy_proto::repeats::repeats_client::RepeatsClient;
use convoy_proto::repeats::repeats_server::{Repeats, RepeatsServer};
use convoy_state::api::{Meta, Peers};
use futures_util::future::join_all;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

/// Capacity of the queue of pending announcements. Any excess is dropped.
const MAX_PENDING: usize = 4096;
/// Maximum number of announcements per call.
const MAX_BATCH: usize = 256;
/// Timeout of a call. A node that does not respond in time misses the announcements.
const CALL_TIMEOUT: Duration = Duration::from_millis(500);

/// Queues announcements for the other nodes.
pub(crate) struct Announcer(mpsc::Sender<DedupUpdate>);

impl DedupPeers for Announcer {
    fn tell(&self, announcement: DedupUpdate) {
        // If the queue is full, drop the announcement: deduplication across nodes is best effort.
        let _ = self.0.try_send(announcement);
    }
}

/// Creates the announcer, and the receiver to pass to [`run`].
pub(crate) fn announcer() -> (Arc<Announcer>, mpsc::Receiver<DedupUpdate>) {
    let (tell, waiting) = mpsc::channel(MAX_PENDING);
    (Arc::new(Announcer(tell)), waiting)
}

/// Sends announcements to the other members until the task is aborted.
pub(crate) async fn run(
    mut waiting: mpsc::Receiver<DedupUpdate>,
    meta: Arc<dyn Meta>,
    peers: Arc<dyn Peers>,
) {
    let mut batch = Vec::new();
    while waiting.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let submissions: Vec<_> = batch.drain(..).map(to_proto).collect();
        let members: Vec<NodeId> = meta.cluster().borrow().members.keys().copied().collect();
        let others = members.into_iter().filter(|node| *node != meta.me());
        join_all(others.map(|node| tell(peers.as_ref(), node, submissions.clone()))).await;
    }
}

async fn tell(peers: &dyn Peers, node: NodeId, submissions: Vec<proto::Submission>) {
    let Ok(channel) = peers.channel(node) else { return };
    let mut client = RepeatsClient::new(channel);
    let announcement = client.tell(proto::TellRequest { submissions });
    // Ignore failures: an announcement matters only if the client retries at another node, and it
    // may retry at this node or not at all.
    let _ = tokio::time::timeout(peers.call_timeout(CALL_TIMEOUT), announcement).await;
}

fn to_proto(announcement: DedupUpdate) -> proto::Submission {
    let fate = match announcement.fate {
        DedupStatus::Stored => proto::Fate::Stored,
        DedupStatus::Forgotten => proto::Fate::Forgotten,
    };
    proto::Submission {
        fingerprint: announcement.fingerprint.to_vec().into(),
        message_id: announcement.id.0.to_be_bytes().to_vec().into(),
        fate: fate.into(),
    }
}

fn from_proto(submission: &proto::Submission) -> Option<DedupUpdate> {
    let fate = match submission.fate() {
        proto::Fate::Stored => DedupStatus::Stored,
        proto::Fate::Forgotten => DedupStatus::Forgotten,
        proto::Fate::Unspecified => return None,
    };
    let fingerprint = submission.fingerprint.as_ref().try_into().ok()?;
    let id = u128::from_be_bytes(submission.message_id.as_ref().try_into().ok()?);
    Some(DedupUpdate { fingerprint, id: MessageId(id), fate })
}

/// The gRPC service that receives announcements from other nodes.
pub(crate) struct RepeatsService(Arc<Ingress>);

impl RepeatsService {
    /// Creates the service, which passes announcements on to ingress.
    pub(crate) fn server(ingress: Arc<Ingress>) -> RepeatsServer<Self> {
        RepeatsServer::new(Self(ingress))
    }
}

#[tonic::async_trait]
impl Repeats for RepeatsService {
    async fn tell(
        &self,
        request: Request<proto::TellRequest>,
    ) -> Result<Response<proto::TellReply>, Status> {
        let submissions = request.into_inner().submissions;
        submissions
            .iter()
            .take(MAX_BATCH)
            .filter_map(from_proto)
            .for_each(|announcement| self.0.hear(announcement));
        Ok(Response::new(proto::TellReply {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcements_survive_a_protobuf_round_trip() {
        for fate in [DedupStatus::Stored, DedupStatus::Forgotten] {
            let announcement = DedupUpdate { fingerprint: [7; 32], id: MessageId(3 << 90), fate };
            assert_eq!(from_proto(&to_proto(announcement)), Some(announcement));
        }
        let whole = to_proto(DedupUpdate {
            fingerprint: [7; 32],
            id: MessageId(1),
            fate: DedupStatus::Stored,
        });
        let short = proto::Submission { fingerprint: vec![1].into(), ..whole.clone() };
        let unknown = proto::Submission { fate: 9, ..whole };
        assert_eq!((from_proto(&short), from_proto(&unknown)), (None, None));
    }
}
