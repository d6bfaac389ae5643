//! Removes replicas from this node's disk that have moved to other nodes.
//!
//! Only partitions: every node keeps the meta group, and the files of accounting are the operator's.

use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::id::GroupId;
use convoy_proto::peer;
use convoy_proto::peer::peer_client::PeerClient;
use tokio::task::JoinHandle;

use crate::queue::Queue;

/// Between looks.
const EVERY: Duration = Duration::from_secs(5);
/// An answer that takes longer is not waited for.
const PATIENCE: Duration = Duration::from_secs(5);

/// Looks as long as the queue is there.
pub(crate) fn follow(queue: &Arc<Queue>) -> JoinHandle<()> {
    tokio::spawn(run(Arc::downgrade(queue)))
}

async fn run(queue: Weak<Queue>) {
    loop {
        tokio::time::sleep(EVERY).await;
        let Some(queue) = queue.upgrade() else { return };
        for group in queue.moved_away() {
            // Asked before anything is stopped, too: most often it is too early.
            if queue.is_released(group).await {
                queue.leave(group).await;
            }
        }
    }
}

impl Queue {
    /// Partitions that have reached other nodes, and of which something is here still.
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

    /// Says the group's leader that it can do without this node's replica for good?
    async fn is_released(&self, group: GroupId) -> bool {
        let leader = self.leader_of(group).filter(|leader| *leader != self.node);
        let channel = leader.and_then(|leader| self.peers.channel(leader).ok());
        let Some(channel) = channel else { return false };
        let request = peer::ReleaseRequest { group: group.0, node_id: self.node.0 };
        let mut client = PeerClient::new(channel);
        let asked = tokio::time::timeout(PATIENCE, client.release(request)).await;
        // A node of an earlier version does not know the question.
        matches!(asked, Ok(Ok(reply)) if reply.get_ref().released)
    }

    async fn leave(&self, group: GroupId) {
        let Some(here) = self.groups.get(&group) else { return };
        match here.leave(self.is_released(group)).await {
            Ok(true) => tracing::info!("{group} has moved to other nodes; its data here is gone"),
            Ok(false) => {}
            Err(reason) => self.fatal.report(&reason),
        }
    }
}
