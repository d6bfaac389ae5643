//! Heartbeat coalescing: the heartbeats of all groups to one node travel in a single RPC.
//!
//! All groups are triggered to send their heartbeats at the same moment. Those for the same node
//! are collected briefly and sent in one call. Each reply is returned as soon as its own group has
//! answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_proto::peer;
use convoy_proto::peer::peer_client::PeerClient;
use convoy_state::api::{DEFAULT_ELECTION_TIMEOUT, Peers};
use tokio::sync::oneshot;
use tonic::{Request, Status};

use super::clock_skew::PeerClocks;
use super::lease_offer::LeaseOffer;
use super::links::Links;
use super::{Timing, lease};

/// How long the first heartbeat waits for those of other groups.
const BATCH_DELAY: Duration = Duration::from_millis(3);
/// The timeout of the combined call. A late reply still shows that the follower is alive.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Collects outgoing heartbeats.
pub(crate) struct HeartbeatBatcher {
    /// The clocks of other nodes. Both sides include their time in heartbeat messages.
    pub(super) clocks: PeerClocks,
    /// The extended leases that this node grants as a follower.
    pub(super) offer: LeaseOffer,
    pub(super) links: Mutex<Links>,
    peers: Arc<dyn Peers>,
    waiting: Mutex<BTreeMap<NodeId, Vec<PendingHeartbeat>>>,
}

struct PendingHeartbeat {
    request: peer::AppendRequest,
    answer: oneshot::Sender<Result<Answer, Status>>,
}

/// A follower's answer to a heartbeat.
pub(super) struct Answer {
    pub(super) reply: peer::AppendReply,
    /// When the extended lease ends, if the follower grants one with an acknowledgement.
    pub(super) extended_until: Option<Instant>,
}

impl HeartbeatBatcher {
    /// Creates a batcher with no pending heartbeats.
    pub(crate) fn new(peers: Arc<dyn Peers>) -> Arc<Self> {
        Arc::new(Self {
            clocks: PeerClocks::default(),
            offer: LeaseOffer::default(),
            links: Mutex::default(),
            peers,
            waiting: Mutex::default(),
        })
    }

    /// Sends a heartbeat together with those of other groups.
    pub(super) async fn send(
        self: &Arc<Self>,
        node: NodeId,
        request: peer::AppendRequest,
    ) -> Result<Answer, Status> {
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
                let timeout = beats.peers.call_timeout(CALL_TIMEOUT);
                let _late = tokio::time::timeout(timeout, beats.call(node, gathered)).await;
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
        let request = peer::BeatRequest { beats: requests, time_ms: Timestamp::now().0 };
        let (mut request, sent) = (Request::new(request), monotonic());
        if let Some(wanted) = self.wanted_lease(node, sent) {
            lease::write(request.metadata_mut(), wanted);
        }
        let response = match client.beat(request).await {
            Ok(response) => response,
            Err(status) => return fail_all(&mut answers, &status),
        };
        self.links.lock().record_round_trip(node, monotonic().saturating_duration_since(sent));
        let extended_until = lease::read(response.metadata()).map(|lease| sent + lease);
        let mut replies = response.into_inner();
        loop {
            match replies.message().await {
                Ok(Some(peer::BeatReply { index, reply: Some(reply), time_ms })) => {
                    self.clocks.record(node, Timestamp(time_ms));
                    self.links.lock().record_reply(node, sent, monotonic());
                    let answer = answers.get_mut(index as usize).and_then(Option::take);
                    // The send fails if the caller has already timed out.
                    let _ = answer.map(|answer| answer.send(Ok(Answer { reply, extended_until })));
                }
                Ok(Some(_)) => {}
                Ok(None) => return,
                Err(status) => return fail_all(&mut answers, &status),
            }
        }
    }

    /// An extended lease delays the failover after a crash, so by default a node is asked for one
    /// only while it answers slowly.
    fn wanted_lease(&self, node: NodeId, now: Instant) -> Option<Duration> {
        let configured = Some(self.peers.election_timeout());
        let usual = Duration::from_millis(Timing::default().election_max_ms);
        let needed = self.links.lock().needed_extension(node, now).map(|more| usual + more);
        needed.max(configured.filter(|timeout| *timeout > DEFAULT_ELECTION_TIMEOUT))
    }
}

type ReplySenders = Vec<Option<oneshot::Sender<Result<Answer, Status>>>>;

fn fail_all(answers: &mut ReplySenders, status: &Status) {
    for answer in answers.iter_mut().filter_map(Option::take) {
        let _ = answer.send(Err(status.clone()));
    }
}
