//! The queue's part in comparing clocks: it collects the times in heartbeats, and proposes nothing
//! that was stamped before the node's time was confirmed.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::{self, Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;

use crate::queue::Queue;

/// The latest clock reading of each other node, and when it was received.
#[derive(Debug, Default)]
pub(crate) struct PeerClocks(Mutex<BTreeMap<NodeId, (Timestamp, Instant)>>);

impl PeerClocks {
    /// Records the time reported by a node. Older versions report none (zero).
    pub(crate) fn record(&self, node: NodeId, time: Timestamp) {
        if time != Timestamp::default() {
            self.0.lock().insert(node, (time, monotonic()));
        }
    }
}

impl Queue {
    /// The time in each node's latest heartbeat or reply to one, and when that arrived.
    #[must_use]
    pub fn heartbeat_times(&self) -> BTreeMap<NodeId, (Timestamp, Instant)> {
        let meta = self.groups.get(&GroupId::META);
        meta.map(|group| group.clocks().0.lock().clone()).unwrap_or_default()
    }

    /// Whether a command that was just built may be proposed. A joining node is exempt, because it
    /// may have to announce its address before it can compare clocks.
    pub(crate) async fn may_store_stamps(&self, timeout: Duration) -> bool {
        let is_member = || self.meta.cluster.borrow().members.contains_key(&self.node);
        clock::is_confirmed() || !is_member() || Box::pin(clock::confirms_stamps(timeout)).await
    }
}
