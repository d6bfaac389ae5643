//! A change to the cluster metadata. The module of each subject adds its constructors.

use convoy_proto::storage::ClusterChange;
use convoy_proto::storage::cluster_change::Kind;

/// A change to the cluster metadata that can be proposed to the meta group.
#[derive(Clone, Debug, PartialEq)]
pub struct Change(pub ClusterChange);

impl Change {
    pub(super) const fn of(kind: Kind) -> Self {
        Self(ClusterChange { kind: Some(kind) })
    }
}
