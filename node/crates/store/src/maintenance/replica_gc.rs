//! Garbage collection of replicas: deletes the local data of groups that have moved to other nodes.
//!
//! This applies only to partitions. Every node keeps the meta group, and the accounting files
//! belong to the operator.

use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::id::GroupId;
use convoy_proto::peer;
use convoy_proto::peer::peer_client::PeerClient;
use tokio::task::JoinHandle;

use crate::queue::Queue;

/// The interval between checks for moved replicas.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout of a release request to the leader.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Spawns the task that checks for moved replicas until the queue is dropped.
pub(crate) fn spawn(queue: &Arc<Queue>) -> JoinHandle<()> {
    tokio::spawn(run(Arc::downgrade(queue)))
}

async fn run(queue: Weak<Queue>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(queue) = queue.upgrade() else { return };
        for group in queue.moved_away() {
            // Ask the leader before stopping the replica: the leader has usually not released it
            // yet, and it would be stopped for nothing.
            if queue.is_released(group).await {
                queue.leave(group).await;
            }
        }
    }
}

impl Queue {
    /// Partitions that have finished moving to other nodes but still have data on this node.
    fn moved_away(&self) -> Vec<GroupId> {
        let cluster = Arc::clone(&self.meta.cluster.borrow());
        let elsewhere = |group: &GroupId| {
            let placement = cluster.placement.get(group);
            placement.is_some_and(|placement| placement.reached && !placement.names(self.node))
        };
        let partitions = self.groups.iter().filter(|(group, _)| group.is_partition());
        let here = partitions.filter(|(group, here)| elsewhere(group) && here.has_log());
        here.map(|(group, _)| *group).collect()
    }

    /// Whether the group's leader confirms that it will never need this node's replica again.
    async fn is_released(&self, group: GroupId) -> bool {
        let leader = self.leader_of(group).filter(|leader| *leader != self.node);
        let channel = leader.and_then(|leader| self.peers.channel(leader).ok());
        let Some(channel) = channel else { return false };
        let request = peer::ReleaseRequest { group: group.0, node_id: self.node.0 };
        let mut client = PeerClient::new(channel);
        let asked = tokio::time::timeout(RELEASE_TIMEOUT, client.release(request)).await;
        // An older version does not implement this request, which counts as not released.
        matches!(asked, Ok(Ok(reply)) if reply.get_ref().released)
    }

    async fn leave(&self, group: GroupId) {
        let Some(here) = self.groups.get(&group) else { return };
        match here.leave(self.is_released(group)).await {
            Ok(true) => {
                tracing::info!("{group} has moved to other nodes; its local data was deleted")
            }
            Ok(false) => {}
            Err(reason) => self.fatal.report(&reason),
        }
    }
}
