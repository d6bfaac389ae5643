//! How a node gives up its replica of a group that has moved to other nodes.
//!
//! What a member has acknowledged, others count on. So Raft is stopped here first; then the group's
//! leader is asked, who knows the members that a majority knows; and only then everything is
//! removed. Should the group come back to this node, it finds an empty replica, as on a new node.
//! But for one thing: the old one may have voted for members of long ago and its word for an entry
//! still count with them. That is why the position that it had is kept (`GroupLog::left`).

use std::sync::Arc;

use convoy_base::id::NodeId;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;

use super::group::{Core, Group};
use super::recovery;

impl Group {
    /// Is there anything of the group here?
    pub(crate) fn has_log(&self) -> bool {
        self.parts.log.extent().last.is_some()
    }

    /// As the leader: can the group do without the replica of `node` for good? It can when a
    /// majority knows its members, and the node is none of them.
    pub(crate) async fn releases(&self, node: NodeId) -> bool {
        let raft = self.raft();
        if raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_err() {
            return false;
        }
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let (now, committed) = (&metrics.membership_config, &metrics.committed_membership_config);
        let is_settled = now.log_id() == committed.log_id() && now.get_joint_config().len() == 1;
        is_settled && !now.nodes().any(|(id, _)| *id == node.0)
    }

    /// Removes this node's replica if `released` says so once nothing is acknowledged here any
    /// more. True when it is gone.
    pub(crate) async fn leave(
        self: &Arc<Self>,
        released: impl Future<Output = bool>,
    ) -> Result<bool, String> {
        let text = |e: &dyn std::fmt::Display| format!("group {}: {e}", self.id());
        self.end_core().await.map_err(|e| text(&e))?;
        let released = released.await;
        if released {
            self.parts.applier.clear().await.map_err(|e| text(&e))?;
        }
        drop(self.replace(Core::start(&self.parts).await?));
        recovery::watch(self);
        self.begin(false).await?;
        Ok(released)
    }
}
