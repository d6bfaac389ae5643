//! How accounting stands.

use std::collections::BTreeMap;

use convoy_base::id::{GroupId, MessageId, NodeId};
use convoy_proto::admin as proto;
use convoy_state::model::OutboxPosition;
use futures_util::future::BoxFuture;

use super::{AcctRows, Refusal};

/// How accounting stands.
#[derive(Clone, Debug, Default)]
pub struct AcctFigures {
    /// The node that collects rows, when one is known.
    pub collector: Option<NodeId>,
    /// This node. It knows of no lag: that is seen beside others.
    pub here: proto::AcctReplica,
}

/// Accounting.
pub trait AccountingPort: Send + Sync + 'static {
    /// Begins new files: that of `file` as configured, or all. Gives their number.
    fn rotate(&self, file: Option<String>) -> BoxFuture<'_, Result<u64, Refusal>>;

    /// How it stands.
    fn figures(&self) -> BoxFuture<'_, AcctFigures>;

    /// Rows about a message in the files of this node, within bounds.
    fn find(&self, id: MessageId) -> BoxFuture<'_, AcctRows>;

    /// How far the accounting group has the rows of each partition, as it is applied here.
    fn marks(&self) -> BTreeMap<GroupId, OutboxPosition>;
}
