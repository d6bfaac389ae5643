//! The cluster metadata as a node has applied it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_message::Envelope;
use convoy_message::learning::LearningOptions;
use convoy_proto::objects::Tenant;
use convoy_proto::storage as proto;
use convoy_proto::waves::Wave;

use super::operator_certs::{OperatorCertRecord, Serial};
use super::tls::{ReportState, StsPolicy};
use crate::legacy::Feature;
use crate::meta::acme::StoredAcme;
use crate::meta::breakers::Breakers;
use crate::meta::directory::Directory;
use crate::meta::diversions::Diversions;
use crate::meta::learning::RecipientSecrets;
use crate::meta::shaping::Controllers;
use crate::meta::throttle::Throttles;

/// The default replication factor. [`Cluster::replication_factor`] is the one in effect.
pub const DEFAULT_REPLICAS: usize = 3;

/// The cluster metadata as applied on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster's id and CA; `None` on a standalone node, before a cluster is bootstrapped.
    pub identity: Option<Identity>,
    /// The members, by node id.
    pub members: BTreeMap<NodeId, Member>,
    /// The node id of the next member. Smaller ids have been assigned and are never reused.
    pub next_node: u64,
    /// Unused join tokens, by their SHA-256 hash.
    pub tokens: BTreeMap<[u8; 32], JoinTokenInfo>,
    /// The target placement of each group. Groups without an entry are not moved.
    pub placement: BTreeMap<GroupId, Placement>,
    /// How many voters each group should have.
    pub replication_factor: ReplicationFactor,
    /// The configuration that all nodes share, if one was pushed. One of more than 2 MiB or 1,000
    /// files has no files here: `Meta::configuration` reads them.
    pub configuration: Option<Configuration>,
    /// The versions of the shared configuration, oldest first and without their files; the last one
    /// is active.
    pub history: Vec<ConfigVersionInfo>,
    /// Secrets for TLS session tickets, newest last.
    pub ticket_secrets: Vec<TicketSecret>,
    /// Secrets for the tokens in unsubscribe links and `X-Convoy-Ref`.
    pub recipient_secrets: RecipientSecrets,
    /// The account, certificate and order of ACME.
    pub acme: StoredAcme,
    /// The recent trips of circuit breakers, and the ends of pauses.
    pub breakers: Arc<Breakers>,
    /// Hosts whose TLS is broken, keyed by address and by whether certificate verification was
    /// required.
    pub broken_tls: BTreeMap<(SocketAddr, bool), BrokenHost>,
    /// Unexpired operator certificates, by serial number.
    pub passes: BTreeMap<Serial, OperatorCertRecord>,
    /// MTA-STS policies by domain.
    pub sts_policies: Arc<BTreeMap<String, StsPolicy>>,
    /// The state of each TLS report, by day (since 1970) and domain.
    pub tls_days: Arc<BTreeMap<(u32, String), ReportState>>,
    /// Back-off mode of queues, and source addresses that they must not use.
    pub restraints: Arc<Throttles>,
    /// How pools route around the members that a provider blocks.
    pub diversions: Arc<Diversions>,
    /// The controllers of adaptive shaping.
    pub shaping: Arc<Controllers>,
    /// Tenants, credentials and DKIM keys. They change without a new `Cluster` being published.
    pub directory: Directory,
    /// The cluster format version: the newest format that may be proposed. Every member can read
    /// it.
    pub level: u32,
    /// Log index of the last change.
    pub index: u64,
}

/// The id and CA of a cluster.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// A random id, which is included in the cluster's certificates.
    pub id: String,
    /// The CA certificate.
    pub authority_certificate_pem: String,
    /// The CA's private key.
    pub authority_key_pem: String,
    /// When the cluster was bootstrapped.
    pub founded_at: Timestamp,
    /// The next or previous CA, during a CA rotation.
    pub other: Option<InactiveCa>,
}

/// Never prints the key.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The lifecycle state of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberLifecycle {
    /// The member accepts mail, leads groups and delivers.
    #[default]
    Active,
    /// The member leads no group and accepts no mail, but keeps its replicas.
    Draining,
    /// The member's replicas are being moved to other nodes; it is then removed from the cluster.
    Removing,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// `HOST:PORT` of the member's cluster listener.
    pub address: String,
    /// The member's host name.
    pub name: String,
    /// The member's lifecycle state.
    pub standing: MemberLifecycle,
    /// The newest format version that the member can read.
    pub level: u32,
    /// The member's software version.
    pub version: String,
    /// The source addresses that exist on the member.
    pub egress_addresses: BTreeSet<IpAddr>,
    /// Why the member rejected the active configuration; empty if it is using it.
    pub configuration_refused: String,
    /// The configuration version that the member is using.
    pub configuration_version: u64,
    /// When the member was admitted to the cluster.
    pub admitted_at: Timestamp,
    /// The member that this one replaces.
    pub replaces: Option<NodeId>,
    /// A value that only the joining node could produce, by which a repeated join request is
    /// recognised; `None` for the first node.
    pub claim: Option<[u8; 32]>,
    /// Whether the member is shutting down. It leads no group until it restarts.
    pub leaving: bool,
    /// A fingerprint of the CA certificates that the member trusts.
    pub trust: String,
    /// Whether the member's disk is too full to accept mail.
    pub disk_full: bool,
    /// The member's `cluster-zone`.
    pub zone: Option<String>,
}

/// A join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinTokenInfo {
    /// When the token expires.
    pub expires_at: Timestamp,
    /// The member that the joining node replaces.
    pub replaces: Option<NodeId>,
}

/// The target placement of a Raft group: the nodes that should hold its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The voting replicas; the first one is the preferred leader.
    pub voters: Vec<NodeId>,
    /// Replicas that do not vote.
    pub learners: Vec<NodeId>,
    /// Whether the group's actual membership matches this placement.
    pub reached: bool,
}

/// A version of the shared configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    /// The version number, starting at 1.
    pub version: u64,
    /// When this version was pushed.
    pub pushed_at: Timestamp,
    /// The operator that pushed this version.
    pub author: String,
    /// The comment given with the push.
    pub comment: String,
    /// The host and path of the pushed file, or the command that has made this version.
    pub origin: String,
    /// The name and text of the main file, followed by those of the included files.
    pub files: Vec<(String, String)>,
}

/// The metadata of a configuration version, without its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigVersionInfo {
    /// The version number, starting at 1.
    pub version: u64,
    /// When this version was pushed.
    pub pushed_at: Timestamp,
    /// The operator that pushed this version.
    pub author: String,
    /// The comment given with the push.
    pub comment: String,
    /// The host and path of the pushed file, or the command that has made this version.
    pub origin: String,
}

/// A secret from which TLS session ticket keys are derived.
#[derive(Clone, PartialEq, Eq)]
pub struct TicketSecret {
    /// The secret.
    pub secret: [u8; 32],
    /// When the secret comes into use.
    pub from: Timestamp,
}

/// Never prints the secret.
impl fmt::Debug for TicketSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TicketSecret").field("from", &self.from).finish_non_exhaustive()
    }
}

/// A host whose TLS failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenHost {
    /// The host's IP address and port.
    pub host: SocketAddr,
    /// Whether the failure occurred with certificate verification required.
    pub verifies: bool,
    /// When this record expires.
    pub until: Timestamp,
    /// The host name.
    pub name: String,
    /// Why TLS failed.
    pub reason: String,
    /// When TLS failed.
    pub at: Timestamp,
}

impl BrokenHost {
    /// Whether an operator's argument matches this host: its name, its address, or `*`.
    #[must_use]
    pub fn is_meant_by(&self, word: &str) -> bool {
        let word = word.trim_end_matches('.');
        let bare = word.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(word);
        word == "*"
            || self.name.trim_end_matches('.').eq_ignore_ascii_case(word)
            || self.host.to_string() == word
            || bare.parse() == Ok(self.host.ip())
    }
}

impl Cluster {
    /// The waves of refusals, in the order of their ids. Each change makes a new `Arc`.
    #[must_use]
    pub fn waves(&self) -> &Arc<Vec<Wave>> {
        &self.breakers.waves
    }

    /// Replaces the waves in this copy of the metadata.
    pub fn set_waves(&mut self, waves: Vec<Wave>) {
        Arc::make_mut(&mut self.breakers).waves = Arc::new(waves);
    }

    /// The members that may lead groups and accept mail.
    pub fn active(&self) -> impl Iterator<Item = NodeId> + '_ {
        let active = |(id, member): (&NodeId, &Member)| member.is_active().then_some(*id);
        self.members.iter().filter_map(active)
    }

    /// Whether `node` is being removed and no longer holds any replica.
    #[must_use]
    pub fn may_forget(&self, node: NodeId) -> bool {
        let gone = |placement: &Placement| placement.reached && !placement.names(node);
        self.members.get(&node).is_some_and(|member| member.standing == MemberLifecycle::Removing)
            && self.placement.values().all(gone)
    }

    /// Whether `node` is the only replica of every group.
    #[must_use]
    pub fn has_all_alone(&self, node: NodeId) -> bool {
        let alone = |placement: &Placement| {
            placement.reached && placement.voters == [node] && placement.learners.is_empty()
        };
        !self.placement.is_empty() && self.placement.values().all(alone)
    }

    /// Returns pairs of a replaced member and its replacement, where the removal of the replaced
    /// member has not begun yet.
    pub fn replaced(&self) -> impl Iterator<Item = (NodeId, NodeId)> + '_ {
        let stays = |node: &NodeId| {
            self.members
                .get(node)
                .is_some_and(|member| member.standing != MemberLifecycle::Removing)
        };
        let new = self.members.iter().filter(|(_, m)| m.standing != MemberLifecycle::Removing);
        new.filter_map(move |(id, member)| Some((member.replaces.filter(stays)?, *id)))
    }

    /// The members that have this source address, except those that are being removed.
    pub fn owners(&self, address: IpAddr) -> impl Iterator<Item = NodeId> + '_ {
        let owns = move |(_, member): &(&NodeId, &Member)| {
            member.egress_addresses.contains(&address)
                && member.standing != MemberLifecycle::Removing
        };
        self.members.iter().filter(owns).map(|(id, _)| *id)
    }

    /// The zone that the cluster stores for a node that is configured with `zone`; `None` if `zone`
    /// is empty or the cluster format version does not support zones.
    #[must_use]
    pub fn storable_zone(&self, zone: Option<String>) -> Option<String> {
        zone.filter(|zone| !zone.is_empty() && Feature::Topology.is_enabled_at(self.level))
    }

    /// Whether the certificate with this serial number is revoked. Expired certificates are not
    /// tracked.
    #[must_use]
    pub fn is_revoked(&self, serial: &Serial) -> bool {
        self.passes.get(serial).is_some_and(|pass| pass.revoked_at.is_some())
    }

    /// The options for a tenant's mail, or for mail without a tenant if the name is empty.
    #[must_use]
    pub fn learning(&self, defaults: LearningOptions, tenant: &str) -> LearningOptions {
        if tenant.is_empty() {
            return defaults;
        }
        let Some(entry) = self.directory.get::<Tenant>(tenant) else { return defaults };
        LearningOptions {
            hard_bounces: entry.value.suppress_hard_bounces.unwrap_or(defaults.hard_bounces),
            complaints: entry.value.suppress_complaints.unwrap_or(defaults.complaints),
            one_click: entry.value.one_click_unsubscribe.unwrap_or(defaults.one_click),
        }
    }

    /// The tenant for which the sender domains of a message are shaped; empty if there is none.
    #[must_use]
    pub fn shaped_tenant<'a>(&self, envelope: &'a Envelope) -> &'a str {
        envelope.tenant.as_deref().unwrap_or_default()
    }
}

/// The properties that a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDescription {
    /// `HOST:PORT` of the node's cluster listener.
    pub address: String,
    /// The node's host name.
    pub name: String,
    /// The newest format version that the node can read.
    pub level: u32,
    /// The node's software version.
    pub version: String,
    /// The source addresses that exist on the node.
    pub egress_addresses: BTreeSet<IpAddr>,
    /// Why the node rejected the active configuration; empty if it is using it.
    pub configuration_refused: String,
    /// The configuration version that the node is using.
    pub configuration_version: u64,
    /// Whether the node is shutting down. It leads no group until it restarts.
    pub leaving: bool,
    /// A fingerprint of the CA certificates that the node trusts.
    pub trust: String,
    /// Whether the node's disk is too full to accept mail.
    pub disk_full: bool,
    /// The node's `cluster-zone`.
    pub zone: Option<String>,
}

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

/// The inactive CA during a rotation: the next CA before the switch, the previous one after it.
#[derive(Clone, PartialEq, Eq)]
pub struct InactiveCa {
    /// The CA certificate.
    pub certificate_pem: String,
    /// The private key of the next CA; `None` for the previous CA.
    pub key_pem: Option<String>,
    /// The newer CA's certificate cross-signed by the older CA, for peers that trust only the older
    /// one.
    pub bridge_pem: String,
    /// When the next CA was created, or when the previous CA was replaced.
    pub since: Timestamp,
}

/// Never prints the key.
impl fmt::Debug for InactiveCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherAuthority").field("since", &self.since).finish_non_exhaustive()
    }
}

impl From<proto::OtherAuthority> for InactiveCa {
    fn from(row: proto::OtherAuthority) -> Self {
        Self {
            certificate_pem: row.certificate_pem,
            key_pem: Some(row.key_pem).filter(|key| !key.is_empty()),
            bridge_pem: row.bridge_pem,
            since: Timestamp(row.since),
        }
    }
}
