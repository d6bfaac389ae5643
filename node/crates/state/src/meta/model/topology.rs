//! Cluster topology: the zones and the replication factor that placement takes into account.

use convoy_proto::storage::cluster_change::{Kind, SetReplicationFactor};

use super::{Change, Cluster, DEFAULT_REPLICAS, change};

/// The first cluster format version that stores zones and the replication factor.
pub const TOPOLOGY_LEVEL: u32 = 2;

/// How many voters each group has, when there are enough nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicationFactor {
    /// Tolerates the loss of one node.
    #[default]
    Three,
    /// Tolerates the loss of two nodes.
    Five,
}

impl ReplicationFactor {
    /// The factor with this many voters, if it is supported.
    #[must_use]
    pub fn new(voters: u64) -> Option<Self> {
        [Self::Three, Self::Five].into_iter().find(|factor| factor.voters() as u64 == voters)
    }

    /// The number of voters.
    #[must_use]
    pub const fn voters(self) -> usize {
        match self {
            Self::Three => DEFAULT_REPLICAS,
            Self::Five => 5,
        }
    }
}

impl Cluster {
    /// Whether the cluster format version supports zones and a replication factor other than three.
    #[must_use]
    pub const fn supports_topology(&self) -> bool {
        self.level >= TOPOLOGY_LEVEL
    }

    /// The zone that the cluster stores for a node that is configured with `zone`.
    #[must_use]
    pub fn storable_zone(&self, zone: Option<String>) -> Option<String> {
        zone.filter(|zone| !zone.is_empty() && self.supports_topology())
    }
}

impl Change {
    /// Sets the replication factor. Refused below [`TOPOLOGY_LEVEL`].
    #[must_use]
    pub fn set_replication_factor(factor: ReplicationFactor) -> Self {
        change(Kind::SetReplicationFactor(SetReplicationFactor { voters: factor.voters() as u64 }))
    }

    /// Adds the zone of the new member to [`Change::admit`], so that its first placement is final.
    #[must_use]
    pub fn in_zone(mut self, zone: Option<String>) -> Self {
        if let Some(Kind::Admit(admit)) = &mut self.0.kind {
            admit.zone = zone.unwrap_or_default();
        }
        self
    }
}
