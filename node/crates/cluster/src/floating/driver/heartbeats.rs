//! Sends this node's heartbeats to all members, and answers theirs.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{NodeId, Peer};
use convoy_proto::floating::floating_client::FloatingClient;
use convoy_proto::floating::floating_server::{Floating, FloatingServer};
use convoy_proto::floating::{Answer, Heartbeat};
use convoy_state::meta::floating::AppliedAssignments;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::super::protocol::{Addresses, Assigned, Claims};
use super::super::reports::Report;
use super::super::wire;
use super::{Driver, assigned_to, is_for};

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(1);

impl Driver {
    /// The gRPC service for the cluster listener.
    pub fn service(self: &Arc<Self>) -> FloatingServer<Self> {
        FloatingServer::from_arc(Arc::clone(self))
    }

    /// Sends a round. Each call has its own task, so that a silent node delays no other.
    pub(super) fn send(
        self: &Arc<Self>,
        claims: &Claims,
        report: &Report,
        calls: &mut JoinSet<()>,
    ) {
        while calls.try_join_next().is_some() {}
        let heartbeat = wire::encode(claims, report, self.state.lock().assigned.index);
        let cluster = Arc::clone(&self.cluster.borrow());
        for node in cluster.members.keys().filter(|node| **node != self.me.node) {
            calls.spawn(Arc::clone(self).call(*node, heartbeat.clone()));
        }
        let applied = self.assignments.borrow().clone();
        if let Some(granted) = self.judge(claims, &applied) {
            self.count(claims.round, self.me.node, granted);
        }
    }

    /// Failures are not logged here: the transport reports a lost connection, and the owner a
    /// missing majority.
    async fn call(self: Arc<Self>, node: NodeId, heartbeat: Heartbeat) {
        let Ok(channel) = self.deps.peers.channel(node) else { return };
        let (round, mut client) = (heartbeat.round, FloatingClient::new(channel));
        let Ok(Ok(answer)) = timeout(TIMEOUT, client.beat(heartbeat)).await else { return };
        let Answer { granted, assigned, meta_index } = answer.into_inner();
        if let Some(addresses) = assigned.map(wire::decode_addresses) {
            self.state.lock().assigned.update(Assigned { index: meta_index, addresses });
            self.wake.notify_one();
        }
        if let Some(granted) = granted {
            self.count(round, node, wire::decode_addresses(granted));
        }
    }

    fn count(&self, round: u64, witness: NodeId, granted: Addresses) {
        self.state.lock().owner.holder.answer(monotonic(), round, witness, granted);
        self.kernel_work.notify_one();
    }

    fn judge(&self, claims: &Claims, applied: &AppliedAssignments) -> Option<Addresses> {
        let mut witness = self.witness.lock();
        self.observe_voters(&mut witness);
        witness.judge(monotonic(), claims, |address| {
            applied.assignments.get(&address).is_some_and(|one| is_for(one, claims.claimant.node))
        })
    }
}

#[tonic::async_trait]
impl Floating for Driver {
    async fn beat(&self, request: Request<Heartbeat>) -> Result<Response<Answer>, Status> {
        let Some(&Peer::Node(node)) = request.extensions().get::<Peer>() else {
            return Err(Status::permission_denied("only cluster nodes may make this call"));
        };
        let heartbeat = request.into_inner();
        let applied = self.assignments.borrow().clone();
        let newer = (applied.index > heartbeat.meta_index).then(|| assigned_to(node, &applied));
        let (claims, report) = wire::decode(node, heartbeat);
        let granted = self.judge(&claims, &applied);
        let mut state = self.state.lock();
        if !state.is_idle()
            && state.reports.record(monotonic(), claims.claimant, claims.round, report)
        {
            self.wake.notify_one();
        }
        Ok(Response::new(Answer {
            granted: granted.as_ref().map(wire::encode_addresses),
            assigned: newer.map(|newer| wire::encode_addresses(&newer.addresses)),
            meta_index: applied.index,
        }))
    }
}
