//! The heartbeats of one leader to one follower, on links of any length.
//!
//! To openraft, an acknowledged heartbeat means that the follower elects no other leader for one
//! lease from the moment of sending. While an [extended lease](super::lease) already guarantees
//! that, the heartbeat is acknowledged at once, and its reply only renews the extended lease. The
//! leader's lease is then as fresh on a slow link as on a fast one.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_proto::peer;
use convoy_proto::peer::append_reply::{Result as Kind, Upto};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;
use tonic::Status;

use super::heartbeat::HeartbeatBatcher;

/// openraft sends no heartbeat while one is unanswered. It is repeated at this interval, so that a
/// follower whose reply is slow still hears from its leader.
const REPEAT_EVERY: Duration = Duration::from_millis(200);

/// Sends the heartbeats of one leadership term to one follower.
#[derive(Clone)]
pub(super) struct HeartbeatClient {
    beats: Arc<HeartbeatBatcher>,
    target: NodeId,
    /// The length of openraft's lease.
    lease: Duration,
    /// When the extended lease that the follower has granted ends.
    extended_until: Arc<Mutex<Option<Instant>>>,
}

impl HeartbeatClient {
    pub(super) fn new(beats: Arc<HeartbeatBatcher>, target: NodeId, lease: Duration) -> Self {
        Self { beats, target, lease, extended_until: Arc::default() }
    }

    /// Sends a heartbeat and returns its reply.
    pub(super) async fn send(
        &self,
        request: peer::AppendRequest,
    ) -> Result<peer::AppendReply, Status> {
        let is_covered = *self.extended_until.lock() >= Some(monotonic() + self.lease);
        if is_covered {
            let result = Some(Kind::Upto(Upto { id: request.previous }));
            tokio::spawn(self.clone().exchange(request));
            return Ok(peer::AppendReply { result });
        }
        let mut calls = FuturesUnordered::new();
        loop {
            calls.push(self.clone().exchange(request.clone()));
            // The call's own timeout ends this loop.
            if let Ok(Some(reply)) = timeout(REPEAT_EVERY, calls.next()).await {
                return reply;
            }
        }
    }

    /// Sends a heartbeat once. Any reply but an acknowledgement discards the extended lease, so
    /// that openraft gets the follower's own reply to the next heartbeat.
    async fn exchange(self, request: peer::AppendRequest) -> Result<peer::AppendReply, Status> {
        let answer = self.beats.send(self.target, request).await;
        let acknowledged = answer
            .as_ref()
            .ok()
            .filter(|answer| matches!(answer.reply.result, Some(Kind::Upto(_))));
        let mut until = self.extended_until.lock();
        *until = acknowledged.and_then(|answer| answer.extended_until.max(*until));
        answer.map(|answer| answer.reply)
    }
}
