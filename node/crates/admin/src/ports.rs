//! The admin service's dependencies on other modules, as traits (ports). The runtime implements
//! them by delegating to the owning modules; tests use doubles.

pub(crate) mod access_quota;
mod bootstrap;
pub(crate) mod call_quota;
mod certificates;
pub(crate) mod dkim_faults;
pub(crate) mod findings;
pub(crate) mod increases;
pub(crate) mod listings;
mod monitor;
mod recurrence;
mod refusal;
pub(crate) mod samples;
pub mod window;

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::expiry;
use convoy_base::id::{GroupId, Locator, MessageId, NodeId, QueueName};
use convoy_config::{ActiveConfigVersion, Bundle, Config};
use convoy_dns::Resolve;
use convoy_message::address::Address;
use convoy_message::attempt_stats::LabelledAttempts;
use convoy_message::{Attempts, Outcome, Outcomes, RecentTlsStats, TlsStats};
use convoy_proto::admin as proto;
use convoy_proto::deferrals::{self, CauseCount, ExplainReplyRequest, ReplyExplanation};
use convoy_proto::machine::RefusalReason;
use convoy_state::activity::Activity;
use convoy_state::api::{AuditPartitions, Inspect, Meta, Peers, ReportError, Withdrawal};
use convoy_state::damage::Damage;
use convoy_state::erasure::Person;
use convoy_state::meta::model::tls::StsPolicy;
use convoy_state::meta::model::{BrokenHost, Cluster, MemberLifecycle, ReplicationFactor};
use convoy_state::model::{
    BounceResult, Composed, OutboxPosition, Pressure, RaftGroupStatus, Target,
};
use convoy_state::preview::Preview;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;

pub use self::bootstrap::{
    BootstrapPort, BootstrappedCluster, CaRotationStep, IssuedCredential, Revoke,
};
pub use self::certificates::{CertificatePort, CertificateStatus};
pub use self::monitor::Monitor;
pub use self::refusal::Refusal;
use self::window::Tally;

/// All dependencies of the admin service.
pub struct Ports {
    /// Inspection of the queue, and operations on it.
    pub queue: Arc<dyn Inspect>,
    /// Statistics of inbound mail.
    pub ingress: Arc<dyn IngressPort>,
    /// Statistics and control of delivery.
    pub delivery: Arc<dyn DeliveryPort>,
    /// Audits of whole partitions and groups.
    pub examine: Arc<dyn AuditPartitions>,
    /// Cluster membership and leadership.
    pub cluster: Arc<dyn ClusterPort>,
    /// Accounting status and files.
    pub accounting: Arc<dyn AccountingPort>,
    /// The node's status, configuration and lifecycle.
    pub runtime: Arc<dyn RuntimePort>,
    /// The certificates in use.
    pub certificates: Arc<dyn CertificatePort>,
    /// Cluster bootstrap, join tokens and operator credentials.
    pub founding: Arc<dyn BootstrapPort>,
    /// MTA-STS policies and TLS reports for outbound mail.
    pub tls: Arc<dyn TlsPort>,
    /// The resolver that delivery uses.
    pub dns: Arc<dyn Resolve>,
    /// The traffic windows, updated by [`crate::node::sampler::run`].
    pub monitor: Arc<Monitor>,
    /// The meta group's state, such as the versions of the shared configuration.
    pub meta: Arc<dyn Meta>,
    /// Connections to the other nodes.
    pub peers: Arc<dyn Peers>,
}

/// Connection counts for one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// Connections that are open now.
    pub current: u64,
    /// The peak since startup or the last reset.
    pub top: u64,
}

/// Statistics of inbound mail.
pub trait IngressPort: Send + Sync + 'static {
    /// Mail accepted since startup. Never decreases.
    fn accepted(&self) -> Tally;

    /// Inbound connections.
    fn connections(&self) -> ConnectionCounts;

    /// Inbound TLS handshakes since startup. Never decreases.
    fn tls_since_start(&self) -> TlsStats;

    /// For each reason, how often the mail of tenants has been rejected since startup.
    fn tenant_refusals(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// For each content filter and verdict, the number of messages since startup.
    fn filter_verdicts(&self) -> Vec<(String, &'static str, u64)> {
        Vec::new()
    }

    /// Composes the message of a preflight check for one recipient, without storing it. The error
    /// says why the request is invalid or the message would be rejected.
    fn compose_message(
        &self,
        _request: &proto::PreflightRequest,
        _to: Address,
    ) -> Result<Composed, String> {
        Err("this node cannot preview messages".to_owned())
    }

    /// Queues a test message for `to` under `id`. The error says why the request is invalid or the
    /// message was not accepted.
    fn send_test(
        &self,
        _: proto::SendTestRequest,
        _to: Address,
        _id: MessageId,
    ) -> BoxFuture<'_, Result<proto::TestMessage, String>> {
        Box::pin(std::future::ready(Err("this node cannot send test messages".to_owned())))
    }

    /// Resets the peak connection count to the current count.
    fn reset_top(&self);
}

/// The state on this node of a cluster-wide limit that it uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitUsage {
    /// The directive that sets the limit.
    pub name: String,
    /// The queue that the limit applies to. `*/VMTA` stands for all queues of a virtual MTA, and
    /// `HOST/*` for all queues that send to that host.
    pub queue: QueueName,
    /// The source address, if the limit applies to one.
    pub source: String,
    /// The configured value for the whole cluster.
    pub limit: u64,
    /// The period of a rate limit; zero for a connection limit.
    pub period: Duration,
    /// This node's share of the limit.
    pub granted: u64,
    /// Connections that are open on this node.
    pub used: u64,
    /// Time until a rate limit allows the next event on this node.
    pub wait: Duration,
    /// The node that grants the shares.
    pub coordinator: Option<NodeId>,
    /// How this node obtained its share.
    pub state: proto::LimitState,
}

/// A request to probe one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostProbe {
    /// The queue whose settings apply.
    pub queue: QueueName,
    /// The host's name or IP address.
    pub host: String,
    /// The address to connect to.
    pub address: SocketAddr,
    /// The domain for which the host is an MX, if any.
    pub domain: Option<String>,
    /// Whether to connect to the host.
    pub connect: bool,
    /// Whether to check TLSA records even if the settings do not enable DANE.
    pub use_dane: bool,
    /// Whether to check the MTA-STS policy even if the settings do not enable it.
    pub use_mta_sts: bool,
}

/// A host that a queue would try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextHop {
    /// The host's name or IP address.
    pub host: String,
    /// The address to connect to.
    pub address: SocketAddr,
    /// The source address of the connection. `None` if the system has no route to the host.
    pub local: Option<IpAddr>,
}

/// Which node has a source address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourcePlace {
    /// This node.
    Here,
    /// Only another node.
    OtherNode,
    /// No node that is up.
    Nowhere,
}

/// Statistics and control of delivery.
pub trait DeliveryPort: Send + Sync + 'static {
    /// Mail delivered since startup. Never decreases.
    fn delivered(&self) -> Tally;

    /// Results of delivery attempts since startup. Never decreases.
    fn attempts(&self) -> Attempts;

    /// Results of delivery attempts by provider, virtual MTA and tenant. The number of series is
    /// bounded.
    fn labelled_attempts(&self) -> Vec<LabelledAttempts> {
        Vec::new()
    }

    /// The number of open connections of each queue that has any.
    fn connections_by_queue(&self) -> Vec<(QueueName, u64)> {
        Vec::new()
    }

    /// Delivery results per queue, counted in recipients, over the last
    /// [`convoy_message::attempt_stats::RECENT_WINDOW`]. If there are too many queues to track, the
    /// excess queues of each virtual MTA are combined under `*/VMTA`.
    fn lately(&self) -> Vec<(QueueName, Outcomes)>;

    /// The part of [`Self::lately`] that is for domains in shared queues, by queue and domain. If
    /// there are too many domains to track, the excess ones are combined under `*`.
    fn lately_in_shared_queues(&self) -> Vec<((QueueName, String), Outcomes)> {
        Vec::new()
    }

    /// Delivery results of the busiest providers by source address, over the same window as
    /// [`Self::lately`]. A connection that failed counts as one deferral.
    fn lately_by_source(&self) -> Vec<(String, IpAddr, Outcomes)> {
        Vec::new()
    }

    /// The last hour's results at the selected providers, by provider, sender domain, job and
    /// tenant. A name may have several rows.
    fn last_hour(&self, _is_selected: &dyn Fn(&str) -> bool) -> Vec<deferrals::Row> {
        Vec::new()
    }

    /// Deferrals and bounces since startup by provider, cause and scope. The number of providers is
    /// bounded.
    fn failures_by_cause(&self) -> Vec<(String, Vec<CauseCount>)> {
        Vec::new()
    }

    /// The activity of each queue that has a failure. `last_error` is the latest failure of any
    /// kind, and the events may be left out.
    fn failures(&self) -> Vec<(QueueName, Activity)> {
        self.activity().into_iter().filter(|(_, one)| one.last_error.is_some()).collect()
    }

    /// Outbound connections.
    fn connections(&self) -> ConnectionCounts;

    /// Resets the peak connection count to the current count.
    fn reset_top(&self);

    /// The delivery activity of each queue that has any.
    fn activity(&self) -> HashMap<QueueName, Activity>;

    /// The delivery activity of one queue. `next_due` may be left out.
    fn activity_of(&self, queue: &QueueName) -> Activity {
        self.activity().remove(queue).unwrap_or_default()
    }

    /// Erases a person from the memory of delivery, and returns the number of recent errors that
    /// had the address. This can block for a second.
    fn erase(&self, _person: &Person, _dry_run: bool) -> u64 {
        0
    }

    /// When the earliest recipient of an idle queue is due, if that is known.
    fn next_due(&self, _queue: &QueueName) -> Option<Timestamp> {
        None
    }

    /// Whether the queue has no recipient that is due now or scheduled for later. Any recipients in
    /// it are then on hold or belong to a paused job.
    fn is_on_hold(&self, queue: &QueueName) -> bool;

    /// The learned limit of a server on connections, if the queue has just had to wait for it.
    fn server_limit(&self, _queue: &QueueName) -> Option<u64> {
        None
    }

    /// Whether a large message of the queue has recently waited in vain for memory.
    fn lacks_memory(&self, _queue: &QueueName) -> bool {
        false
    }

    /// Streams the SMTP transcript of the queue's next connection, from start to end. The channel
    /// is bounded, and lines are dropped if the reader is too slow. Dropping the receiver ends the
    /// trace.
    fn trace(&self, queue: QueueName) -> Result<mpsc::Receiver<(Timestamp, String)>, Refusal>;

    /// Probes a host as a delivery would, without sending mail. Dropping the receiver ends the
    /// probe.
    fn visit(&self, visit: HostProbe) -> mpsc::Receiver<proto::ResolveStep>;

    /// Like [`Self::visit`], but only from `source` if that is given.
    fn visit_from(
        &self,
        visit: HostProbe,
        _source: Option<IpAddr>,
    ) -> mpsc::Receiver<proto::ResolveStep> {
        self.visit(visit)
    }

    /// The hosts that `queue` would try from `source`, in order, or why there are none.
    fn next_hops<'a>(
        &'a self,
        _queue: &'a QueueName,
        _source: Option<IpAddr>,
    ) -> BoxFuture<'a, Result<Vec<NextHop>, String>> {
        Box::pin(std::future::ready(Err("this node cannot plan routes".to_owned())))
    }

    /// Which node has a source address.
    fn locate(&self, _source: IpAddr) -> SourcePlace {
        SourcePlace::Here
    }

    /// Reports what happens to a message on this node, until the receiver is dropped. `domains`
    /// name the queues that may hold it. Returns `None` if no more messages can be watched.
    fn watch(
        &self,
        _id: MessageId,
        _domains: Vec<String>,
    ) -> Option<mpsc::Receiver<proto::WatchEvent>> {
        None
    }

    /// Recent outbound TLS statistics.
    fn tls(&self) -> RecentTlsStats;

    /// Outbound TLS counters since startup. They never decrease.
    fn tls_since_start(&self) -> TlsStats;

    /// DKIM signatures since startup: those made, and those requested but not made.
    fn signatures(&self) -> (u64, u64);

    /// For each cause of a missing DKIM signature: its name, and the numbers of messages sent
    /// without the signature and deferred since startup.
    fn unsigned_messages(&self) -> Vec<(&'static str, u64, u64)> {
        Vec::new()
    }

    /// A few of the reasons for missing signatures since the last reload.
    fn unsigned_reasons(&self) -> Vec<String> {
        Vec::new()
    }

    /// The DKIM keys that have signed since the previous call: `DOMAIN/SELECTOR` in lower case, and
    /// the DNS record that receivers need.
    fn take_used_keys(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// For each value of `dmarcAlignment`, the recipients of attempts since startup.
    fn alignment_counts(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Rewrites and signs a message as the queue would, without sending it. Returns `None` if that
    /// fails or is not supported.
    fn preview_message<'a>(
        &'a self,
        _message: Composed,
        _queue: &'a QueueName,
    ) -> BoxFuture<'a, Option<Preview>> {
        Box::pin(std::future::ready(None))
    }

    /// Recipients that the replicated suppression lists have bounced since startup.
    fn suppressed_recipients(&self) -> u64 {
        0
    }

    /// Hosts with broken TLS that only this node has recorded.
    fn broken_tls(&self) -> Vec<BrokenHost>;

    /// The queues whose last attempt to log in met an unverified host, with the host and the fault.
    fn unverified_logins(&self) -> Vec<(QueueName, String)> {
        Vec::new()
    }

    /// Clears the broken-TLS records for a host name or address, or all of them for `*`. Returns
    /// how many were cleared.
    fn forget_broken_tls<'a>(&'a self, word: &'a str) -> BoxFuture<'a, u64>;

    /// The cluster-wide limits in use on this node, by name.
    fn limits(&self) -> Vec<LimitUsage>;

    /// The queue that actually holds the mail for `queue`. Domains can share a queue, either
    /// through `queue-to` or because of their MX hosts. If DNS is unavailable, the result is based
    /// only on what is known without a lookup.
    fn home(&self, queue: QueueName) -> BoxFuture<'_, QueueName>;

    /// What would follow from these replies in the queues that they name. This blocks.
    fn explain_replies(&self, _replies: &[ExplainReplyRequest]) -> Vec<ReplyExplanation> {
        Vec::new()
    }

    /// Reroutes these recipients to the virtual MTAs in `to`, round-robin. Recipients in flight are
    /// skipped. Returns how many were rerouted.
    fn reroute(&self, messages: Vec<(Locator, Vec<u16>)>, to: Vec<String>) -> BoxFuture<'_, u64>;

    /// Stops the deliveries to recipients that are about to be removed, where that is possible.
    fn withdraw(&self, _targets: &[Target]) -> Withdrawal {
        Withdrawal::default()
    }

    /// Bounces these recipients with `outcome`, writes the accounting rows that they carry, and
    /// queues the DSNs. Recipients in flight are skipped. Returns `None` if this is not supported.
    fn bounce_targets(
        &self,
        _targets: Vec<Target>,
        _outcome: Outcome,
    ) -> Option<BoxFuture<'_, Result<BounceResult, ReportError>>> {
        None
    }

    /// Retries the queue now, whatever it is waiting for, unless it is paused.
    fn wake(&self, queue: QueueName);
}

/// Cluster membership and leadership.
pub trait ClusterPort: Send + Sync + 'static {
    /// This node's id.
    fn me(&self) -> NodeId;

    /// This node's copy of the cluster state. It has no members on a standalone node.
    fn cluster(&self) -> Arc<Cluster>;

    /// The other members, each with a channel for calls or the reason why there is none.
    fn others(&self) -> Vec<(NodeId, Result<Channel, String>)>;

    /// This node's view of all Raft groups.
    fn groups(&self) -> Vec<RaftGroupStatus>;

    /// Transfers the leadership of `group` from this node to `node`, after open sessions have
    /// finished. Resolves when `node` leads.
    fn transfer(&self, group: GroupId, node: NodeId) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Drains a member, returns it to service, or starts its removal.
    fn set_standing(
        &self,
        node: NodeId,
        standing: MemberLifecycle,
    ) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Transfers each group that this node leads to its preferred leader, if that is another node.
    /// Returns how many were transferred.
    fn balance(&self) -> BoxFuture<'_, Result<u64, Refusal>>;

    /// Makes the cluster write this format version from now on. This cannot be undone.
    fn raise_level(&self, level: u32) -> BoxFuture<'_, Result<(), Refusal>>;

    /// The `cluster-zone` in this node's configuration.
    fn zone(&self) -> Option<String> {
        None
    }

    /// Sets how many voters each group should have.
    fn set_replication_factor(&self, _to: ReplicationFactor) -> BoxFuture<'_, Result<(), Refusal>> {
        let refusal = Refusal::Refused("this node cannot set the replication factor".to_owned());
        Box::pin(std::future::ready(Err(refusal)))
    }
}

/// The lifecycle state of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// The node has only its local configuration, and is waiting for the shared one.
    Starting,
    /// The node accepts and sends mail.
    Running,
    /// The node has transferred its work to other nodes on request.
    Draining,
    /// The node is shutting down.
    Stopping,
}

/// A snapshot of the node's status.
#[derive(Clone, Debug)]
pub struct NodeSnapshot {
    /// The node's id.
    pub node: NodeId,
    /// The host name used in SMTP greetings.
    pub host_name: String,
    /// The inbound connection limit, `total-max-smtp-in`.
    pub most_inbound: u32,
    /// The outbound connection limit, `total-max-smtp-out`.
    pub most_outbound: u32,
    /// When the node was started.
    pub started: Timestamp,
    /// The lifecycle state.
    pub state: RunState,
    /// Backpressure from the store, which decides whether it accepts messages.
    pub pressure: Pressure,
    /// Free bytes on the spool's file system.
    pub free_bytes: u64,
    /// Size in bytes of the spool's file system.
    pub size_bytes: u64,
    /// Bytes of memory in use by the node.
    pub memory_bytes: u64,
    /// Bytes of memory available to the node.
    pub most_memory_bytes: u64,
    /// All Raft groups of this node.
    pub partitions: Vec<proto::Partition>,
    /// Counters of connections tunnelled via the node that owns their source address.
    pub tunnels: proto::Tunnels,
    /// Why the node is not accepting mail, if it is not.
    pub refusing: Option<RefusalReason>,
    /// The damaged files that the node has found.
    pub damage: Vec<Damage>,
}

/// The source of a configuration to check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckSource {
    /// The file that the node runs with.
    Running,
    /// Another file on the node.
    File(PathBuf),
    /// Configuration text supplied by the client.
    Text(String),
}

/// A configuration that has been loaded but not applied.
#[derive(Debug)]
pub struct Candidate {
    /// Its errors and warnings.
    pub diagnostics: Vec<proto::Diagnostic>,
    /// The settings, if it could be loaded.
    pub config: Option<Arc<Config>>,
}

/// The node's status, configuration and lifecycle.
pub trait RuntimePort: Send + Sync + 'static {
    /// A snapshot of the node's status.
    fn figures(&self) -> NodeSnapshot;

    /// The running configuration.
    fn config(&self) -> Arc<Config>;

    /// The directory of the store.
    fn spool(&self) -> PathBuf {
        self.config().server.spool.clone()
    }

    /// The absolute path of the node's own configuration file, if it is known.
    fn config_file(&self) -> Option<PathBuf> {
        None
    }

    /// A new resolver with an empty cache that ignores the hosts file, to see the records that
    /// receivers see.
    fn fresh_resolver(&self) -> Result<Arc<dyn Resolve>, Refusal> {
        Err(Refusal::Failed("this node cannot create a resolver".to_owned()))
    }

    /// Reads the hosts file and resolv.conf again, and warns of each that cannot be used.
    fn reload_resolvers(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// The resolver for records that prove control of a domain, if it is not that of delivery.
    fn proof_resolver(&self) -> BoxFuture<'_, Option<Arc<dyn Resolve>>> {
        Box::pin(std::future::ready(None))
    }

    /// If the connection limits exceed the budget of file descriptors: the problem, and what to do
    /// about it.
    fn descriptor_shortfall(&self) -> Option<(String, String)> {
        None
    }

    /// If the node is a cluster member but cannot record that outside its spool: the problem, and
    /// what to do about it.
    fn unrecorded_membership(&self) -> Option<(String, String)> {
        None
    }

    /// The effective settings of the queue `domain/vmta`.
    fn settings(&self, domain: &str, vmta: &str) -> Result<proto::SettingsReply, Refusal>;

    /// Reloads the configuration. If any diagnostic is an error, nothing changes.
    fn reload(&self) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>>;

    /// Checks a configuration without applying it.
    fn check(&self, source: CheckSource) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>>;

    /// Checks a proposed shared configuration together with the node's local file, without applying
    /// it.
    fn verify(&self, shared: Bundle) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>>;

    /// Loads what a push of `shared`, or else a reload, would apply. The default implementation
    /// only checks it.
    fn candidate(&self, shared: Option<Bundle>) -> BoxFuture<'_, Result<Candidate, Refusal>> {
        let checking = match shared {
            Some(shared) => self.verify(shared),
            None => self.check(CheckSource::Running),
        };
        Box::pin(async move { Ok(Candidate { diagnostics: checking.await?, config: None }) })
    }

    /// The version of the shared configuration that the node runs with.
    fn in_force(&self) -> watch::Receiver<ActiveConfigVersion>;

    /// The latest log lines other than transcripts, oldest first. They are not redacted.
    fn recent_log(&self) -> Vec<(Timestamp, tracing::Level, String)> {
        Vec::new()
    }

    /// The additional state that the metrics need.
    fn health(&self) -> Option<Arc<dyn HealthPort>> {
        None
    }

    /// Starts a new log file.
    fn rotate_log(&self) -> BoxFuture<'_, Result<(), Refusal>>;

    /// Stops accepting mail and transfers the leadership of all partitions. The node keeps running.
    fn drain(&self) -> BoxFuture<'_, Result<proto::DrainReply, Refusal>>;

    /// Ends a drain, if one was requested.
    fn undrain(&self);
}

/// MTA-STS policies and TLS reports for outbound mail.
pub trait TlsPort: Send + Sync + 'static {
    /// Fetches a domain's MTA-STS policy now. Returns `None` if the domain publishes none.
    fn refresh_policy(&self, domain: String) -> BoxFuture<'_, Result<Option<StsPolicy>, Refusal>>;

    /// The JSON of the TLS report for a UTC day (counted from 1970), as it would be sent now.
    fn preview_report(&self, day: u32, domain: String) -> BoxFuture<'_, Result<String, Refusal>>;
}

/// The leadership of a Raft group, for health checks and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The group's id.
    pub group: GroupId,
    /// The leader as known to this node. Also `None` while this node leads the group without a
    /// quorum.
    pub leader: Option<NodeId>,
    /// Whether this node leads the group.
    pub led: bool,
    /// On the leader, how many nodes the group can lose and still keep its quorum. `None` for a
    /// group on a single node.
    pub spare: Option<usize>,
}

/// The expiry of one of this node's certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// What the certificate is used for.
    pub name: String,
    /// When the certificate expires.
    pub expires_at: Timestamp,
}

/// Additional state that health checks and metrics need.
pub trait HealthPort: Send + Sync + 'static {
    /// The groups with a replica on this node, and other groups whose leader is known.
    fn groups(&self) -> Vec<Leadership>;

    /// Whether this node is being drained or removed from the cluster.
    fn leaving(&self) -> bool;

    /// The certificates that this node presents to its peers.
    fn certificates(&self) -> Vec<CertificateExpiry>;

    /// The names of the certificates that have expired or expire soon. The default does not know
    /// their lifetimes, and takes them to be long.
    fn expiring_certificates(&self, now: Timestamp) -> Vec<String> {
        let is_expiring = |one: &CertificateExpiry| now > one.expires_at - expiry::WARNING_MAX;
        self.certificates().into_iter().filter(is_expiring).map(|one| one.name).collect()
    }

    /// The number of recipients whose last delivery attempt this node has marked as having an
    /// unknown result, counted since startup.
    fn marked_unknown(&self) -> u64;
}

// The admin service's interface to accounting.

/// The accounting status of this node.
#[derive(Clone, Debug, Default)]
pub struct LocalAcctStatus {
    /// The node that collects rows, if one is known.
    pub collector: Option<NodeId>,
    /// The status of this node's replica. Its lag is left unset, because computing the lag needs
    /// the status of the other nodes.
    pub here: proto::AcctReplica,
}

/// The result of a search in the accounting files.
#[derive(Clone, Debug, Default)]
pub struct AcctRows {
    /// The matching rows, from the newest file first. Columns that a file lacks are empty.
    pub rows: Vec<proto::AcctRow>,
    /// Whether the search stopped before it had read the older files.
    pub cut: bool,
    /// Whether some file has no `messageId` column.
    pub unnamed: bool,
}

/// Accounting status and files.
pub trait AccountingPort: Send + Sync + 'static {
    /// Rotates the configured accounting file `file`, or all files. Returns how many were rotated.
    fn rotate(&self, file: Option<String>) -> BoxFuture<'_, Result<u64, Refusal>>;

    /// Returns the accounting status of this node.
    fn figures(&self) -> BoxFuture<'_, LocalAcctStatus>;

    /// The webhooks that this node posts to, by accounting file. Does not wait for the store.
    fn webhooks(&self) -> BTreeMap<String, proto::AcctWebhook> {
        BTreeMap::new()
    }

    /// Why this node cannot write its files. Does not wait for the store.
    fn write_error(&self) -> Option<String> {
        None
    }

    /// The pipes that this node feeds, or for which it has lost rows. `node` is not set.
    fn pipes(&self) -> Vec<proto::AcctPipe> {
        Vec::new()
    }

    /// Searches this node's files for a message's rows. The search is bounded.
    fn find(&self, id: MessageId) -> BoxFuture<'_, AcctRows>;

    /// Each partition's high-water mark: the position up to which the accounting group has its
    /// rows, as applied on this node.
    fn marks(&self) -> BTreeMap<GroupId, OutboxPosition>;
}
