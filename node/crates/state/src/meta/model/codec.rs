//! Conversions between the cluster metadata types and their protobuf rows.

use std::collections::BTreeSet;
use std::net::IpAddr;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_proto::storage as proto;

use super::bad_row::BadRow;
use super::cluster::{
    BrokenHost, ConfigVersionInfo, Configuration, Identity, Member, MemberLifecycle,
    NodeDescription, Placement, TicketSecret,
};

pub(crate) fn octets(address: IpAddr) -> bytes::Bytes {
    match address {
        IpAddr::V4(address) => address.octets().to_vec().into(),
        IpAddr::V6(address) => address.octets().to_vec().into(),
    }
}

pub(crate) fn octets_of(addresses: &BTreeSet<IpAddr>) -> Vec<bytes::Bytes> {
    addresses.iter().map(|address| octets(*address)).collect()
}

fn addresses(octets: &[bytes::Bytes]) -> Result<BTreeSet<IpAddr>, BadRow> {
    octets.iter().map(|bytes| address(bytes).ok_or(BadRow("an address"))).collect()
}

pub(crate) fn address(octets: &[u8]) -> Option<IpAddr> {
    if let Ok(four) = <[u8; 4]>::try_from(octets) {
        return Some(four.into());
    }
    <[u8; 16]>::try_from(octets).ok().map(Into::into)
}

impl From<&Identity> for proto::ClusterIdentity {
    fn from(identity: &Identity) -> Self {
        Self {
            id: identity.id.clone(),
            authority_certificate_pem: identity.authority_certificate_pem.clone(),
            authority_key_pem: identity.authority_key_pem.clone(),
            founded_at: identity.founded_at.0,
            other: identity.other.as_ref().map(Into::into),
        }
    }
}

impl From<proto::ClusterIdentity> for Identity {
    fn from(row: proto::ClusterIdentity) -> Self {
        Self {
            id: row.id,
            authority_certificate_pem: row.authority_certificate_pem,
            authority_key_pem: row.authority_key_pem,
            founded_at: Timestamp(row.founded_at),
            other: row.other.map(Into::into),
        }
    }
}

impl From<MemberLifecycle> for proto::Standing {
    fn from(standing: MemberLifecycle) -> Self {
        match standing {
            MemberLifecycle::Active => Self::Active,
            MemberLifecycle::Draining => Self::Draining,
            MemberLifecycle::Removing => Self::Removing,
        }
    }
}

pub(crate) fn standing(number: i32) -> Option<MemberLifecycle> {
    match proto::Standing::try_from(number).ok()? {
        proto::Standing::Active => Some(MemberLifecycle::Active),
        proto::Standing::Draining => Some(MemberLifecycle::Draining),
        proto::Standing::Removing => Some(MemberLifecycle::Removing),
        proto::Standing::Unspecified => None,
    }
}

impl Placement {
    /// Whether `node` is a voter or learner in this placement.
    #[must_use]
    pub fn names(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }

    /// Whether both placements have the same nodes in the same order.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.voters == other.voters && self.learners == other.learners
    }
}

impl Member {
    /// The properties that the member last reported about itself.
    #[must_use]
    pub fn description(&self) -> NodeDescription {
        NodeDescription {
            address: self.address.clone(),
            name: self.name.clone(),
            level: self.level,
            version: self.version.clone(),
            egress_addresses: self.egress_addresses.clone(),
            configuration_refused: self.configuration_refused.clone(),
            configuration_version: self.configuration_version,
            leaving: self.leaving,
            trust: self.trust.clone(),
            disk_full: self.disk_full,
            zone: self.zone.clone(),
        }
    }

    /// Whether the member may lead groups and accept mail.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.standing == MemberLifecycle::Active && !self.leaving
    }

    pub(crate) fn row(&self, node: NodeId) -> proto::Member {
        proto::Member {
            node_id: node.0,
            address: self.address.clone(),
            name: self.name.clone(),
            standing: proto::Standing::from(self.standing).into(),
            level: self.level,
            version: self.version.clone(),
            egress_addresses: octets_of(&self.egress_addresses),
            configuration_refused: self.configuration_refused.clone(),
            configuration_version: self.configuration_version,
            admitted_at: self.admitted_at.0,
            replaces: self.replaces.map_or(0, |node| node.0),
            claim: self.claim.map(|claim| claim.to_vec().into()).unwrap_or_default(),
            leaving: self.leaving,
            trust: self.trust.clone(),
            disk_full: self.disk_full,
            zone: self.zone.clone().unwrap_or_default(),
        }
    }

    pub(crate) fn read(row: proto::Member) -> Result<Self, BadRow> {
        Ok(Self {
            address: row.address,
            name: row.name,
            standing: standing(row.standing).ok_or(BadRow("the state of a member"))?,
            level: row.level,
            version: row.version,
            egress_addresses: addresses(&row.egress_addresses)?,
            configuration_refused: row.configuration_refused,
            configuration_version: row.configuration_version,
            admitted_at: Timestamp(row.admitted_at),
            replaces: (row.replaces != 0).then_some(NodeId(row.replaces)),
            claim: row.claim.as_ref().try_into().ok(),
            leaving: row.leaving,
            trust: row.trust,
            disk_full: row.disk_full,
            zone: Some(row.zone).filter(|zone| !zone.is_empty()),
        })
    }
}

impl From<&Placement> for proto::Placement {
    fn from(placement: &Placement) -> Self {
        let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        Self {
            voters: numbers(&placement.voters),
            learners: numbers(&placement.learners),
            reached: placement.reached,
        }
    }
}

impl From<proto::Placement> for Placement {
    fn from(row: proto::Placement) -> Self {
        let nodes = |numbers: Vec<u64>| numbers.into_iter().map(NodeId).collect();
        let reached = row.reached;
        Self { voters: nodes(row.voters), learners: nodes(row.learners), reached }
    }
}

impl From<&Configuration> for proto::Configuration {
    fn from(configuration: &Configuration) -> Self {
        let file = |(name, text): &(String, String)| proto::ConfigurationFile {
            name: name.clone(),
            text: text.clone(),
        };
        Self {
            version: configuration.version,
            pushed_at: configuration.pushed_at.0,
            author: configuration.author.clone(),
            comment: configuration.comment.clone(),
            origin: configuration.origin.clone(),
            files: configuration.files.iter().map(file).collect(),
        }
    }
}

impl From<proto::Configuration> for Configuration {
    fn from(row: proto::Configuration) -> Self {
        Self {
            version: row.version,
            pushed_at: Timestamp(row.pushed_at),
            author: row.author,
            comment: row.comment,
            origin: row.origin,
            files: row.files.into_iter().map(|file| (file.name, file.text)).collect(),
        }
    }
}

impl Configuration {
    /// Returns this version's metadata, without its files.
    #[must_use]
    pub fn note(&self) -> ConfigVersionInfo {
        ConfigVersionInfo {
            version: self.version,
            pushed_at: self.pushed_at,
            author: self.author.clone(),
            comment: self.comment.clone(),
            origin: self.origin.clone(),
        }
    }
}

impl From<&TicketSecret> for proto::TicketSecret {
    fn from(secret: &TicketSecret) -> Self {
        Self { secret: secret.secret.to_vec().into(), from: secret.from.0 }
    }
}

impl TicketSecret {
    pub(crate) fn read(row: &proto::TicketSecret) -> Result<Self, BadRow> {
        let secret = row.secret.as_ref().try_into().map_err(|_| BadRow("a ticket secret"))?;
        Ok(Self { secret, from: Timestamp(row.from) })
    }
}

impl From<&BrokenHost> for proto::BrokenHost {
    fn from(host: &BrokenHost) -> Self {
        Self {
            host: host.host.to_string(),
            verifies: host.verifies,
            until: host.until.0,
            name: host.name.clone(),
            reason: host.reason.clone(),
            at: host.at.0,
        }
    }
}

impl BrokenHost {
    pub fn read(row: proto::BrokenHost) -> Result<Self, BadRow> {
        Ok(Self {
            host: row.host.parse().map_err(|_| BadRow("the address of a host"))?,
            verifies: row.verifies,
            until: Timestamp(row.until),
            name: row.name,
            reason: row.reason,
            at: Timestamp(row.at),
        })
    }
}
