//! Cluster metadata and the control of Raft groups.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use futures_util::future::BoxFuture;

use super::ReportError;
use crate::meta::model::tls::TlsDay;
use crate::meta::model::warm_up::WarmUp;
use crate::meta::model::{Change, Changed, Cluster, Configuration, Placement};
use crate::model::{GroupFigures, Moved};

/// What the meta group knows, for everybody who needs to know of other nodes.
pub trait Meta: Send + Sync + 'static {
    /// This node.
    fn me(&self) -> NodeId;

    /// The cluster as it is applied here; refreshed when it changes.
    fn cluster(&self) -> tokio::sync::watch::Receiver<Arc<Cluster>>;

    /// Proposes a change, by way of the leader of the meta group wherever it is. Resolves when it
    /// is applied there; here a moment later.
    fn change(&self, change: Change) -> BoxFuture<'_, Result<Changed, ReportError>>;

    /// A version of the shared configuration with its text.
    fn configuration(&self, version: u64) -> BoxFuture<'_, Option<Configuration>>;

    /// What was counted for TLS reports, from a day and domain on, in their order; at most `limit`.
    /// A door behind which nothing is counted has none.
    fn tls_days(&self, _from: (u32, String), _limit: usize) -> BoxFuture<'_, Vec<TlsDay>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// How far cold virtual MTAs are with each domain. A door behind which nothing is counted has
    /// none.
    fn warm_ups(&self) -> BoxFuture<'_, Vec<WarmUp>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// The node that leads `group`, as far as it is known here.
    fn leader(&self, group: GroupId) -> Option<NodeId>;

    /// The time for what all nodes share: by the clocks of most of them, where that of this node is far
    /// off.
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

/// The Raft groups of this node, for the one who keeps them where they should be.
pub trait Groups: Send + Sync + 'static {
    /// How every group stands here.
    fn figures(&self) -> Vec<GroupFigures>;

    /// Voters that could lead `group` at once, if this node leads it: they have been heard of just
    /// now and have its log.
    fn successors(&self, group: GroupId) -> Vec<NodeId>;

    /// Makes one step towards `placement`, as the leader of `group`.
    fn move_to(&self, group: GroupId, placement: Placement)
    -> BoxFuture<'_, Result<Moved, String>>;

    /// Takes no new work from `group`: it is about to be handed over. False when none was taken yet:
    /// it is not led here, or was won a moment ago.
    fn retire(&self, group: GroupId) -> bool;

    /// Takes work from `group` again, if it is still led here.
    fn resume(&self, group: GroupId);

    /// Asks `to` to lead `group`. The answer is not waited for.
    fn transfer(&self, group: GroupId, to: NodeId) -> BoxFuture<'_, Result<(), String>>;
}
