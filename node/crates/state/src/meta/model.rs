//! Cluster metadata held by the meta group: members, group placement, the shared configuration and
//! secrets. Every node has a replica of this group.
//!
//! Callers read a [`Cluster`] and propose a [`Change`]. The state machine refuses a change that is
//! invalid in the current state; such a change has no effect.

mod bad_row;
mod ca_rotation;
mod cluster;
mod codec;
mod member_names;
mod operator_certs;
pub mod throttle;
pub mod tls;
pub mod warm_up;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::{Kind, SetReplicationFactor};

pub(crate) use self::bad_row::BadRow;
pub use self::ca_rotation::trust_fingerprint;
pub use self::cluster::{
    BrokenHost, Cluster, ConfigVersionInfo, Configuration, DEFAULT_REPLICAS, Identity, InactiveCa,
    JoinTokenInfo, Member, MemberLifecycle, NodeDescription, Placement, ReplicationFactor,
    TicketSecret,
};
pub(crate) use self::codec::{address as address_of, octets, octets_of, standing};
pub use self::operator_certs::{InvalidSerial, OperatorCertRecord, Serial};
pub use self::throttle::ThrottleProposal;
pub(crate) use self::throttle::{read as read_word, restrain, row as word_row};
pub use super::change::Change;

/// The outcome of a proposed change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeOutcome {
    /// The change was applied.
    Done,
    /// The change was applied and produced a number, such as a new node id or configuration
    /// version.
    Number(u64),
    /// The change was invalid in the current state and had no effect.
    Refused,
}

impl Change {
    /// Bootstraps the cluster with its first member. Refused if a cluster already exists.
    #[must_use]
    pub fn found(identity: &Identity, node: NodeId, first: &NodeDescription) -> Self {
        let member = Member {
            address: first.address.clone(),
            name: first.name.clone(),
            level: first.level,
            version: first.version.clone(),
            egress_addresses: first.egress_addresses.clone(),
            admitted_at: identity.founded_at,
            ..Member::default()
        };
        Self::of(Kind::Found(proto::cluster_change::Found {
            identity: Some(identity.into()),
            member: Some(member.row(node)),
        }))
    }

    /// Adds a join token, identified by its SHA-256 hash.
    #[must_use]
    pub fn add_token(hash: [u8; 32], expires_at: Timestamp, replaces: Option<NodeId>) -> Self {
        Self::of(Kind::AddToken(proto::cluster_change::AddToken {
            hash: hash.to_vec().into(),
            expires_at: expires_at.0,
            replaces: replaces.map_or(0, |node| node.0),
        }))
    }

    /// Admits a node by consuming a join token, and yields the new node id. Refused if the token is
    /// unknown or expired. Because the reply can be lost, a retry with the same `claim`, which only
    /// the joining node can produce, yields the same id.
    #[must_use]
    pub fn admit(
        token_hash: [u8; 32],
        claim: [u8; 32],
        address: &str,
        name: &str,
        level: u32,
        version: &str,
    ) -> Self {
        Self::of(Kind::Admit(proto::cluster_change::Admit {
            token_hash: token_hash.to_vec().into(),
            address: address.to_owned(),
            name: name.to_owned(),
            level,
            version: version.to_owned(),
            claim: claim.to_vec().into(),
            zone: String::new(),
        }))
    }

    /// Updates the properties that a member reports about itself. Refused if the node is not a
    /// member or the address is empty.
    #[must_use]
    pub fn describe(node: NodeId, description: &NodeDescription) -> Self {
        Self::of(Kind::Describe(proto::cluster_change::Describe {
            node_id: node.0,
            address: description.address.clone(),
            name: description.name.clone(),
            level: description.level,
            version: description.version.clone(),
            egress_addresses: octets_of(&description.egress_addresses),
            configuration_refused: description.configuration_refused.clone(),
            configuration_version: description.configuration_version,
            leaving: description.leaving,
            trust: description.trust.clone(),
            disk_full: description.disk_full,
            zone: description.zone.clone().unwrap_or_default(),
        }))
    }

    /// Drains a member, makes it active again, or begins its removal.
    #[must_use]
    pub fn set_standing(node: NodeId, standing: MemberLifecycle) -> Self {
        let standing = i32::from(proto::Standing::from(standing));
        Self::of(Kind::SetStanding(proto::cluster_change::SetStanding {
            node_id: node.0,
            standing,
        }))
    }

    /// Completes the removal of a member. Refused while any placement includes it.
    #[must_use]
    pub fn forget(node: NodeId) -> Self {
        Self::of(Kind::Forget(proto::cluster_change::Forget { node_id: node.0 }))
    }

    /// Sets the target placement of a group. Refused if it includes a node that is not a member.
    #[must_use]
    pub fn place(group: GroupId, placement: &Placement) -> Self {
        Self::of(Kind::Place(proto::cluster_change::Place {
            group: group.0,
            placement: Some(placement.into()),
        }))
    }

    /// Records that a group has reached `placement`. Refused if the target has changed in the
    /// meantime.
    #[must_use]
    pub fn reached(group: GroupId, placement: &Placement) -> Self {
        Self::of(Kind::Reached(proto::cluster_change::Place {
            group: group.0,
            placement: Some(placement.into()),
        }))
    }

    /// Activates a new version of the shared configuration and yields its number;
    /// `configuration.version` is ignored. Refused unless the active version is `expected` (0 for
    /// none).
    #[must_use]
    pub fn configure(expected: u64, configuration: &Configuration) -> Self {
        Self::of(Kind::Configure(proto::cluster_change::Configure {
            expected_version: expected,
            configuration: Some(configuration.into()),
        }))
    }

    /// Adds a secret for session tickets.
    #[must_use]
    pub fn add_ticket_secret(secret: &TicketSecret) -> Self {
        Self::of(Kind::AddTicketSecret(proto::cluster_change::AddTicketSecret {
            secret: Some(secret.into()),
        }))
    }

    /// Records hosts whose TLS is broken.
    #[must_use]
    pub fn broken_tls(hosts: &[BrokenHost]) -> Self {
        Self::of(Kind::BrokenTls(proto::cluster_change::BrokenTls {
            hosts: hosts.iter().map(Into::into).collect(),
            forget: String::new(),
        }))
    }

    /// Clears the broken-TLS records of hosts with this name or address (`*` for all), and yields
    /// their number.
    #[must_use]
    pub fn forget_broken_tls(host: &str) -> Self {
        Self::of(Kind::BrokenTls(proto::cluster_change::BrokenTls {
            hosts: Vec::new(),
            forget: host.to_owned(),
        }))
    }

    /// Permanently raises the cluster format version. Refused if any member cannot read that
    /// format.
    #[must_use]
    pub fn raise_level(level: u32) -> Self {
        Self::of(Kind::RaiseLevel(proto::cluster_change::RaiseLevel { level }))
    }

    /// Sets the replication factor. Refused below cluster level 2.
    #[must_use]
    pub fn set_replication_factor(factor: ReplicationFactor) -> Self {
        Self::of(Kind::SetReplicationFactor(SetReplicationFactor {
            voters: factor.voters() as u64,
        }))
    }

    /// Adds the zone of the new member to a [`Change::admit`], so that the first placement of
    /// replicas already takes the zone into account and need not be revised.
    #[must_use]
    pub fn in_zone(mut self, zone: Option<String>) -> Self {
        if let Some(Kind::Admit(admit)) = &mut self.0.kind {
            admit.zone = zone.unwrap_or_default();
        }
        self
    }
}
