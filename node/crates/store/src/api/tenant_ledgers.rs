//! The calls with which a node learns what other nodes have admitted for a tenant.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::NodeId;
use convoy_proto::peer::peer_client::PeerClient;
use convoy_proto::peer::{TenantLedgerReply, TenantLedgerRequest};
use convoy_state::api::MESSAGE_BYTES;
use futures_util::future::join_all;
use tonic::Status;

use crate::queue::Queue;

/// How long a submission waits for another node's ledger.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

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
