//! The calls with which a node learns what other nodes have admitted for a tenant.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_schema::peer::peer_client::PeerClient;
use convoy_schema::peer::{TenantLedgerReply, TenantLedgerRequest};
use convoy_state::api::{MESSAGE_BYTES, TenantLedger};
use futures_util::future::join_all;
use tonic::Status;

use crate::queue::Queue;

/// How long a submission waits for another node's ledger.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node is not asked after a timeout, so that it does not delay every submission.
const SKIP_PERIOD: Duration = Duration::from_secs(5);
/// The minimum time between two warnings about the same node.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// This node's ledger, and the nodes whose ledgers do not answer.
#[derive(Default)]
pub(crate) struct Ledgers {
    local: Mutex<Option<Arc<dyn TenantLedger>>>,
    skipped_until: Mutex<HashMap<NodeId, Instant>>,
    warned_at: Mutex<HashMap<NodeId, Instant>>,
}

impl Ledgers {
    pub(super) fn serve(&self, ledger: Arc<dyn TenantLedger>) {
        *self.local.lock() = Some(ledger);
    }

    /// Answers another node. Until ingress has started, nothing is admitted.
    pub(crate) fn answer(&self, request: &TenantLedgerRequest) -> TenantLedgerReply {
        let local = self.local.lock().clone();
        local.map(|ledger| ledger.answer(request)).unwrap_or_default()
    }

    /// Whether to call a node. After a timeout, only one call per period finds out whether the node
    /// is back.
    fn should_call(&self, node: NodeId, now: Instant) -> bool {
        let mut skipped_until = self.skipped_until.lock();
        let Some(until) = skipped_until.get_mut(&node) else { return true };
        let is_due = *until <= now;
        if is_due {
            *until = now + SKIP_PERIOD;
        }
        is_due
    }

    fn is_warning_due(&self, node: NodeId, now: Instant) -> bool {
        let mut warned_at = self.warned_at.lock();
        let is_due = warned_at.get(&node).is_none_or(|at| *at + WARNING_INTERVAL <= now);
        if is_due {
            warned_at.insert(node, now);
        }
        is_due
    }

    fn record(&self, node: NodeId, timed_out: bool) {
        let mut skipped_until = self.skipped_until.lock();
        if timed_out {
            skipped_until.insert(node, monotonic() + SKIP_PERIOD);
        } else {
            skipped_until.remove(&node);
        }
    }
}

impl Queue {
    /// Queries all other nodes. One that does not answer is left out, because mail must be accepted
    /// while a minority is down.
    pub(super) async fn query_ledgers(
        &self,
        request: TenantLedgerRequest,
    ) -> Vec<TenantLedgerReply> {
        let cluster = Arc::clone(&self.meta.cluster.borrow());
        let others = cluster.members.keys().filter(|node| **node != self.node);
        let calls = others.map(|node| self.query_ledger(*node, request.clone()));
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn query_ledger(
        &self,
        node: NodeId,
        request: TenantLedgerRequest,
    ) -> Option<TenantLedgerReply> {
        if !self.ledgers.should_call(node, monotonic()) {
            return None;
        }
        let reply = self.call_ledger(node, request).await;
        if let Err(status) = &reply
            && self.ledgers.is_warning_due(node, monotonic())
        {
            let why = status.message();
            tracing::warn!("tenant limits are checked without {node} and may be exceeded: {why}");
        }
        reply.ok()
    }

    async fn call_ledger(
        &self,
        node: NodeId,
        request: TenantLedgerRequest,
    ) -> Result<TenantLedgerReply, Status> {
        let channel = self.peers.channel(node).map_err(Status::unavailable)?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
        let timeout = self.peers.call_timeout(QUERY_TIMEOUT);
        let reply = tokio::time::timeout(timeout, client.tenant_ledger(request)).await;
        self.ledgers.record(node, reply.is_err());
        Ok(reply.map_err(|_| Status::deadline_exceeded("it does not answer"))??.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_timed_out_is_called_once_per_period_until_it_answers() {
        let (ledgers, node, now) = (Ledgers::default(), NodeId(2), monotonic());
        ledgers.record(node, true);
        assert_eq!([node, NodeId(3)].map(|node| ledgers.should_call(node, now)), [false, true]);
        let later = monotonic() + SKIP_PERIOD;
        assert_eq!([node; 2].map(|node| ledgers.should_call(node, later)), [true, false]);
        ledgers.record(node, false);
        assert!(ledgers.should_call(node, later));
    }

    #[test]
    fn each_silent_node_gets_one_warning_per_interval() {
        let (ledgers, now) = (Ledgers::default(), monotonic());
        let due = [(2, now), (2, now + SKIP_PERIOD), (3, now), (2, now + WARNING_INTERVAL)]
            .map(|(node, at)| ledgers.is_warning_due(NodeId(node), at));
        assert_eq!(due, [true, false, true, true]);
    }
}
