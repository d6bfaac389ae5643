//! The admin service's interface to accounting.

use std::collections::BTreeMap;

use convoy_base::id::{GroupId, MessageId, NodeId};
use convoy_proto::admin as proto;
use convoy_state::model::OutboxPosition;
use futures_util::future::BoxFuture;

use super::{AcctRows, Refusal};

/// The accounting status of this node.
#[derive(Clone, Debug, Default)]
pub struct LocalAcctStatus {
    /// The node that collects rows, if one is known.
    pub collector: Option<NodeId>,
    /// This node's replica. Its lag is not set, because that needs the other nodes' status.
    pub here: proto::AcctReplica,
}

/// Accounting status and files.
pub trait AccountingPort: Send + Sync + 'static {
    /// Rotates the configured accounting file `file`, or all files. Returns how many were rotated.
    fn rotate(&self, file: Option<String>) -> BoxFuture<'_, Result<u64, Refusal>>;

    /// Returns the accounting status of this node.
    fn figures(&self) -> BoxFuture<'_, LocalAcctStatus>;

    /// Searches this node's files for a message's rows. The search is bounded.
    fn find(&self, id: MessageId) -> BoxFuture<'_, AcctRows>;

    /// Each partition's high-water mark: the position up to which the accounting group has its
    /// rows, as applied on this node.
    fn marks(&self) -> BTreeMap<GroupId, OutboxPosition>;
}
