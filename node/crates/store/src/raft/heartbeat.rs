//! Heartbeat coalescing: the heartbeats of all groups to one node travel in a single RPC.
//!
//! All groups are triggered to send their heartbeats at the same moment. Those for the same node
//! are collected briefly and sent in one call. Each reply is returned as soon as its own group has
//! answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_schema::peer;
use convoy_schema::peer::peer_client::PeerClient;
use convoy_state::api::Peers;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::{Code, Status};

use super::clock_skew::PeerClocks;

/// How long the first heartbeat waits for those of other groups.
const BATCH_DELAY: Duration = Duration::from_millis(3);
/// The timeout of the combined call; Raft's own timeout is much shorter.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Collects outgoing heartbeats, at most one per group and node at a time.
pub(crate) struct HeartbeatBatcher {
    /// The clocks of other nodes. Both sides include their time in heartbeat messages.
    pub(super) clocks: PeerClocks,
    peers: Arc<dyn Peers>,
    waiting: Mutex<BTreeMap<NodeId, Vec<PendingHeartbeat>>>,
}

struct PendingHeartbeat {
    request: peer::AppendRequest,
    answer: oneshot::Sender<Result<peer::AppendReply, Status>>,
}

impl HeartbeatBatcher {
    /// Creates a batcher with no pending heartbeats.
    pub(crate) fn new(peers: Arc<dyn Peers>) -> Arc<Self> {
        Arc::new(Self { clocks: PeerClocks::default(), peers, waiting: Mutex::default() })
    }

    /// Sends a heartbeat together with those of other groups.
    pub(super) async fn send(
        self: &Arc<Self>,
        node: NodeId,
        request: peer::AppendRequest,
    ) -> Result<peer::AppendReply, Status> {
        let (answer, answered) = oneshot::channel();
        let is_first = {
            let mut waiting = self.waiting.lock();
            let beats = waiting.entry(node).or_default();
            beats.push(PendingHeartbeat { request, answer });
            beats.len() == 1
        };
        if is_first {
            let beats = Arc::clone(self);
            tokio::spawn(async move {
                tokio::time::sleep(BATCH_DELAY).await;
                let gathered = beats.waiting.lock().remove(&node).unwrap_or_default();
                let _late = tokio::time::timeout(CALL_TIMEOUT, beats.call(node, gathered)).await;
            });
        }
        answered.await.unwrap_or_else(|_| Err(Status::unavailable("no answer")))
    }

    /// Sends a batch in one RPC. For a heartbeat that gets no reply, the channel is dropped, which
    /// its sender sees as an error.
    async fn call(&self, node: NodeId, beats: Vec<PendingHeartbeat>) {
        let (requests, mut answers): (Vec<_>, Vec<_>) =
            beats.into_iter().map(|beat| (beat.request, Some(beat.answer))).unzip();
        let channel = match self.peers.channel(node) {
            Ok(channel) => channel,
            Err(reason) => return fail_all(&mut answers, &Status::unavailable(reason)),
        };
        let mut client = PeerClient::new(channel);
        let request = peer::BeatRequest { beats: requests.clone(), time_ms: Timestamp::now().0 };
        let mut replies = match client.beat(request).await {
            Ok(replies) => replies.into_inner(),
            // The peer runs an older version without batched heartbeats.
            Err(status) if status.code() == Code::Unimplemented => {
                return one_by_one(&client, requests, answers).await;
            }
            Err(status) => return fail_all(&mut answers, &status),
        };
        loop {
            match replies.message().await {
                Ok(Some(peer::BeatReply { index, reply: Some(reply), time_ms })) => {
                    self.clocks.record(node, Timestamp(time_ms));
                    let answer = answers.get_mut(index as usize).and_then(Option::take);
                    // The send fails if the caller has already timed out.
                    let _ = answer.map(|answer| answer.send(Ok(reply)));
                }
                Ok(Some(_)) => {}
                Ok(None) => return,
                Err(status) => return fail_all(&mut answers, &status),
            }
        }
    }
}

type ReplySenders = Vec<Option<oneshot::Sender<Result<peer::AppendReply, Status>>>>;

fn fail_all(answers: &mut ReplySenders, status: &Status) {
    for answer in answers.iter_mut().filter_map(Option::take) {
        let _ = answer.send(Err(status.clone()));
    }
}

async fn one_by_one(
    client: &PeerClient<tonic::transport::Channel>,
    requests: Vec<peer::AppendRequest>,
    answers: ReplySenders,
) {
    let calls = requests.into_iter().zip(answers).map(|(request, answer)| {
        let mut client = client.clone();
        async move {
            let reply = client.append_one(request).await.map(tonic::Response::into_inner);
            let _ = answer.map(|answer| answer.send(reply));
        }
    });
    join_all(calls).await;
}
