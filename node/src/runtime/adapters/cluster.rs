//! Adapter that implements the admin service's cluster operations on top of the queue.

use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_admin::ports::{ClusterPort, Refusal};
use convoy_base::id::{GroupId, NodeId};
use convoy_cluster::membership::reconciler::Reconciler;
use convoy_config::Config;
use convoy_state::api::{Meta as _, RaftGroups as _};
use convoy_state::meta::model::{
    Change, ChangeOutcome, Cluster, MemberLifecycle, ReplicationFactor,
};
use convoy_state::model::RaftGroupStatus;
use convoy_store::Queue;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use tonic::transport::Channel;

use crate::runtime::cluster::bootstrap::{unavailable, wait_until_applied};

/// The admin service's view of the cluster.
pub(crate) struct ClusterAdapter {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) reconciler: Arc<Reconciler>,
}

impl ClusterPort for ClusterAdapter {
    fn me(&self) -> NodeId {
        self.queue.me()
    }

    fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.queue.cluster().borrow())
    }

    fn others(&self) -> Vec<(NodeId, Result<Channel, String>)> {
        let (me, cluster) = (self.me(), self.cluster());
        let others = cluster.members.keys().filter(|node| **node != me);
        let peers = self.queue.peers();
        others.map(|node| (*node, peers.channel(*node))).collect()
    }

    fn groups(&self) -> Vec<RaftGroupStatus> {
        self.queue.figures()
    }

    fn transfer(&self, group: GroupId, node: NodeId) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            let judgement = self.queue.health().judgement(self.me());
            if judgement.unfitness(self.me(), group).is_none()
                && let Some(reason) = judgement.unfitness(node, group)
            {
                let text = format!("{node} would give {group} up again: {reason}");
                return Err(Refusal::Refused(text));
            }
            let transferred = self.reconciler.hand_over(group, node).await;
            transferred.map_err(|error| Refusal::Unavailable(error.to_string()))
        }
        .boxed()
    }

    fn set_standing(
        &self,
        node: NodeId,
        lifecycle: MemberLifecycle,
    ) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            match self.queue.change(Change::set_standing(node, lifecycle)).await {
                Ok(ChangeOutcome::Done | ChangeOutcome::Number(_)) => {
                    let is_applied = |cluster: &Cluster| {
                        cluster.members.get(&node).is_none_or(|member| member.standing == lifecycle)
                    };
                    wait_until_applied(&self.queue, is_applied).await;
                    Ok(())
                }
                Ok(ChangeOutcome::Refused) => Err(Refusal::Refused(format!(
                    "cannot change the state of {node}: it is already being removed, or no node \
                     would be left to take its replicas"
                ))),
                Err(error) => Err(unavailable(error)),
            }
        }
        .boxed()
    }

    fn raise_level(&self, level: u32) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            match self.queue.change(Change::raise_level(level)).await {
                Ok(ChangeOutcome::Done | ChangeOutcome::Number(_)) => Ok(()),
                Ok(ChangeOutcome::Refused) => Err(Refusal::Unavailable(format!(
                    "the cluster is already at level {level}, or a member was downgraded to a \
                     version that is too old: try again"
                ))),
                Err(error) => Err(unavailable(error)),
            }
        }
        .boxed()
    }

    fn zone(&self) -> Option<String> {
        self.config.load().server.cluster_zone.clone()
    }

    fn set_replication_factor(&self, to: ReplicationFactor) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            let changed = self.queue.change(Change::set_replication_factor(to)).await;
            if changed.map_err(unavailable)? == ChangeOutcome::Refused {
                let text = "the cluster's level does not allow it: see mtactl cluster upgrade";
                return Err(Refusal::Refused(text.to_owned()));
            }
            wait_until_applied(&self.queue, |cluster| cluster.replication_factor == to).await;
            Ok(())
        }
        .boxed()
    }

    fn balance(&self) -> BoxFuture<'_, Result<u64, Refusal>> {
        async move {
            let (me, cluster) = (self.me(), self.cluster());
            let judgement = self.queue.health().judgement(me);
            let transfer = |led: RaftGroupStatus| {
                let preferred = *cluster.placement.get(&led.group)?.voters.first()?;
                let is_due = led.leader == Some(me) && preferred != me;
                // If the preferred node cannot take over now, leadership moves to it automatically
                // later.
                (is_due && judgement.unfitness(preferred, led.group).is_none())
                    .then(|| self.reconciler.hand_over(led.group, preferred))
            };
            // Each transfer may wait for a slow server.
            let results = join_all(self.groups().into_iter().filter_map(transfer)).await;
            let count = results.len() as u64;
            let failure = results.into_iter().find_map(Result::err);
            failure.map_or(Ok(count), |error| Err(Refusal::Unavailable(error.to_string())))
        }
        .boxed()
    }
}
