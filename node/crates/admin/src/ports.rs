//! What administration asks of the other modules. The runtime implements these traits by asking
//! the owners; tests bring doubles.

mod accounting;
mod bootstrap;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId, QueueName};
use convoy_config::{Bundle, Config, InForce};
use convoy_dns::Resolve;
use convoy_message::{Attempts, Outcomes, TlsLately, TlsTally};
use convoy_proto::admin as proto;
use convoy_state::activity::Activity;
use convoy_state::api::{Examine, Inspect, Meta, Peers};
use convoy_state::damage::Damage;
use convoy_state::meta::model::tls::StsPolicy;
use convoy_state::meta::model::{BrokenHost, Cluster, ReplicationFactor, Standing};
use convoy_state::model::{GroupFigures, Pressure};
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;

pub use self::accounting::{AccountingPort, AcctFigures};
pub use self::bootstrap::{Founded, FoundingPort, Pass, Revoke, Succession};
pub use crate::accounting::rows::AcctRows;
use crate::node::health::Unready;
use crate::node::sampler::Monitor;
use crate::node::window::Tally;
use crate::tls::certificates::CertificatePort;

/// All that administration asks.
pub struct Ports {
    /// The queue.
    pub queue: Arc<dyn Inspect>,
    /// Reception.
    pub ingress: Arc<dyn IngressPort>,
    /// Delivery.
    pub delivery: Arc<dyn DeliveryPort>,
    /// Whole partitions and groups.
    pub examine: Arc<dyn Examine>,
    /// The cluster.
    pub cluster: Arc<dyn ClusterPort>,
    /// Accounting.
    pub accounting: Arc<dyn AccountingPort>,
    /// The runtime.
    pub runtime: Arc<dyn RuntimePort>,
    /// Certificates.
    pub certificates: Arc<dyn CertificatePort>,
    /// Making a cluster.
    pub founding: Arc<dyn FoundingPort>,
    /// Encryption towards other domains.
    pub tls: Arc<dyn TlsPort>,
    /// The resolver that delivery uses.
    pub dns: Arc<dyn Resolve>,
    /// Filled by [`super::monitor::run`].
    pub monitor: Arc<Monitor>,
    /// What the meta group knows: the versions of the shared configuration.
    pub meta: Arc<dyn Meta>,
    /// The way to other nodes.
    pub peers: Arc<dyn Peers>,
}

/// Why something was not done, in a sentence for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It cannot be done: the reason lies in the request or the configuration.
    #[error("{0}")]
    Refused(String),
    /// It can be done later, or on another node.
    #[error("{0}")]
    Unavailable(String),
    /// It was tried and failed.
    #[error("{0}")]
    Failed(String),
}

/// Connections of one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionFigures {
    /// Open now.
    pub current: u64,
    /// Most since the start or the last reset.
    pub top: u64,
}

/// Reception.
pub trait IngressPort: Send + Sync + 'static {
    /// Accepted since the start; only grows.
    fn accepted(&self) -> Tally;

    /// Connections from clients.
    fn connections(&self) -> ConnectionFigures;

    /// Handshakes with clients since the start; only grows.
    fn tls_since_start(&self) -> TlsTally;

    /// Lets `top` begin again at `current`.
    fn reset_top(&self);
}

/// A limit of the cluster that is in use here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitFigures {
    /// The directive.
    pub name: String,
    /// Which queue. Its domain is `*` for all queues of a virtual MTA; its virtual MTA is `*`, and its
    /// domain a host, for all queues that send there.
    pub queue: QueueName,
    /// The source address, if it is about one.
    pub source: String,
    /// As configured.
    pub limit: u64,
    /// Period of a rate; zero for connections.
    pub period: Duration,
    /// What this node may use of it.
    pub granted: u64,
    /// Connections that are open here.
    pub used: u64,
    /// How long it is until the next event of a rate may happen here.
    pub wait: Duration,
    /// The node that shares it out.
    pub coordinator: Option<NodeId>,
    /// How this node stands to it.
    pub state: proto::LimitState,
}

/// A host to look at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visit {
    /// Whose settings hold.
    pub queue: QueueName,
    /// Its name, or address.
    pub host: String,
    /// Where to connect.
    pub address: SocketAddr,
    /// The domain whose mail exchanger it is.
    pub domain: Option<String>,
    /// Connect to it.
    pub connect: bool,
    /// Look at TLSA records even if the settings do not.
    pub use_dane: bool,
    /// Look at the MTA-STS policy even if the settings do not.
    pub use_mta_sts: bool,
}

/// Delivery.
pub trait DeliveryPort: Send + Sync + 'static {
    /// Delivered since the start; only grows.
    fn delivered(&self) -> Tally;

    /// What came of attempts since the start; only grows.
    fn attempts(&self) -> Attempts;

    /// What became of recipients within [`LATELY`](crate::message::attempts::LATELY), by queue. Where
    /// there are too many queues, the rest of a virtual MTA is counted as `*/VMTA`.
    fn lately(&self) -> Vec<(QueueName, Outcomes)>;

    /// Connections to other servers.
    fn connections(&self) -> ConnectionFigures;

    /// Lets `top` begin again at `current`.
    fn reset_top(&self);

    /// Queues that delivery knows something about.
    fn activity(&self) -> HashMap<QueueName, Activity>;

    /// Is nothing of the queue due, now or later? Its recipients are held then, or their job is paused.
    fn is_on_hold(&self, queue: &QueueName) -> bool;

    /// Lines of the queue's next connection, from its start to its end; the channel is bounded,
    /// and lines that the reader is too slow for are dropped. Dropping the receiver ends it.
    fn trace(&self, queue: QueueName) -> Result<mpsc::Receiver<(Timestamp, String)>, Refusal>;

    /// Looks at a host as mail would find it, and sends nothing. Dropping the receiver ends it.
    fn visit(&self, visit: Visit) -> mpsc::Receiver<proto::ResolveStep>;

    /// What happened with TLS lately.
    fn tls(&self) -> TlsLately;

    /// What happened with TLS since the start; only grows.
    fn tls_since_start(&self) -> TlsTally;

    /// DKIM signatures made since the start, and those that were asked for and not made.
    fn signatures(&self) -> (u64, u64);

    /// Hosts whose TLS is broken that this node alone knows of.
    fn broken_tls(&self) -> Vec<BrokenHost>;

    /// Forgets those of a name or address, `*` for all; gives how many.
    fn forget_broken_tls<'a>(&'a self, word: &'a str) -> BoxFuture<'a, u64>;

    /// Limits of the cluster that are in use here, by name.
    fn limits(&self) -> Vec<LimitFigures>;

    /// The queue that has the mail of another one: many domains have one together by `queue-to` or by
    /// their exchangers. While name servers do not answer, it is what is known without them.
    fn home(&self, queue: QueueName) -> BoxFuture<'_, QueueName>;

    /// Lets these recipients go on by other virtual MTAs, which take turns. Gives how many do: those that
    /// are being sent stay.
    fn reroute(&self, messages: Vec<(Locator, Vec<u16>)>, to: Vec<String>) -> BoxFuture<'_, u64>;

    /// Tries the queue now, whatever it is waiting for but a pause.
    fn wake(&self, queue: QueueName);
}

/// The cluster.
pub trait ClusterPort: Send + Sync + 'static {
    /// This node.
    fn me(&self) -> NodeId;

    /// The cluster as it is known here. Without members while the node is alone.
    fn cluster(&self) -> Arc<Cluster>;

    /// The other members, with the connections for calls to them; or why there is none.
    fn others(&self) -> Vec<(NodeId, Result<Channel, String>)>;

    /// All groups as this node sees them.
    fn groups(&self) -> Vec<GroupFigures>;

    /// Hands the leadership of `group`, which this node leads, to `node`: sessions finish first.
    /// Resolves when the other node leads.
    fn transfer(&self, group: GroupId, node: NodeId) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Drains a member, takes it back, or begins its removal.
    fn set_standing(&self, node: NodeId, standing: Standing) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Hands the groups that this node leads, and that another one should lead, to that one; gives
    /// how many.
    fn balance(&self) -> BoxFuture<'_, Result<u64, Refusal>>;

    /// Lets the cluster write this format from now on, for good.
    fn raise_level(&self, level: u32) -> BoxFuture<'_, Result<(), Refusal>>;

    /// The `cluster-zone` in this node's configuration.
    fn zone(&self) -> Option<String>;

    /// Sets how many voters each group should have.
    fn set_replication_factor(&self, to: ReplicationFactor) -> BoxFuture<'_, Result<(), Refusal>>;
}

/// Where the node is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// It has no configuration yet but its own part of a cluster's.
    Starting,
    /// Accepting and sending.
    Running,
    /// Handed over to other nodes on request.
    Draining,
    /// On the way out.
    Stopping,
}

/// Facts about the node.
#[derive(Clone, Debug)]
pub struct NodeFigures {
    /// Which node.
    pub node: NodeId,
    /// Its name in greetings.
    pub host_name: String,
    /// `total-max-smtp-in`.
    pub most_inbound: u32,
    /// `total-max-smtp-out`.
    pub most_outbound: u32,
    /// When it was started.
    pub started: Timestamp,
    /// Where it is in its life.
    pub state: RunState,
    /// Does the store accept messages?
    pub pressure: Pressure,
    /// Free bytes on the spool's file system.
    pub free_bytes: u64,
    /// Bytes of that file system in all.
    pub size_bytes: u64,
    /// Bytes of memory that the node has.
    pub memory_bytes: u64,
    /// Bytes of memory that there are for it.
    pub most_memory_bytes: u64,
    /// All groups of this node.
    pub partitions: Vec<proto::Partition>,
    /// Connections by way of the node that has their source address.
    pub tunnels: proto::Tunnels,
    /// Why it takes no mail now.
    pub refusing: Option<Unready>,
    /// The damaged files that it has found.
    pub damage: Vec<Damage>,
}

/// What to check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckSource {
    /// The file that the node runs with.
    Running,
    /// Another file on the node.
    File(PathBuf),
    /// A text.
    Text(String),
}

/// The runtime.
pub trait RuntimePort: Send + Sync + 'static {
    /// Facts about the node.
    fn figures(&self) -> NodeFigures;

    /// The running configuration.
    fn config(&self) -> Arc<Config>;

    /// Settings in force for the queue `domain/vmta`.
    fn settings(&self, domain: &str, vmta: &str) -> Result<proto::SettingsReply, Refusal>;

    /// Reads the configuration again. With an error among the findings nothing changes.
    fn reload(&self) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>>;

    /// Reads a configuration without putting it to use.
    fn check(&self, source: CheckSource) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>>;

    /// Reads what is to be the shared configuration together with the node's own file, without
    /// putting it to use.
    fn verify(&self, shared: Bundle) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>>;

    /// The version of the shared configuration that the node runs with.
    fn in_force(&self) -> watch::Receiver<InForce>;

    /// Begins a new log file.
    fn rotate_log(&self) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Stops accepting and hands all partitions over; the node goes on running.
    fn drain(&self) -> BoxFuture<'_, Result<proto::DrainReply, Refusal>>;

    /// Takes that back, if it was asked for.
    fn undrain(&self);
}

/// What is known and reported of encryption towards other domains.
pub trait TlsPort: Send + Sync + 'static {
    /// Fetches the MTA-STS policy of a domain now; none when it announces none.
    fn refresh_policy(&self, domain: String) -> BoxFuture<'_, Result<Option<StsPolicy>, Refusal>>;

    /// The TLS report of a UTC day (since 1970) as it would be sent now, as JSON.
    fn preview_report(&self, day: u32, domain: String) -> BoxFuture<'_, Result<String, Refusal>>;
}

/// Who leads a Raft group, as probes see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Which.
    pub group: GroupId,
    /// The node that leads it, as far as it is known here; none also while this node leads it
    /// without a quorum.
    pub leader: Option<NodeId>,
    /// This node leads it.
    pub led: bool,
    /// On the leader: nodes that the group can lose and go on. None for a group on one node.
    pub spare: Option<usize>,
}

/// A certificate of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFigures {
    /// What it is for.
    pub name: String,
    /// The end of its validity.
    pub expires_at: Timestamp,
}

/// What probes ask besides.
pub trait HealthPort: Send + Sync + 'static {
    /// The groups that have a replica here, and others of which a leader is known.
    fn groups(&self) -> Vec<Leadership>;

    /// Has the cluster been told to do without this node?
    fn leaving(&self) -> bool;

    /// The certificates that this node shows to others.
    fn certificates(&self) -> Vec<CertificateFigures>;

    /// Recipients marked here since the start, as nobody knows what came of their last attempt.
    fn marked_unknown(&self) -> u64;
}
