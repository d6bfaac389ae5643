//! Test doubles for all dependencies of the admin service.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, NodeId, QueueName, Role};
use convoy_config::{ActiveConfigVersion, Bundle, Config};
use convoy_dns::{DnsError, Mx, Resolve};
use convoy_message::address::{Address, ReversePath};
use convoy_message::{
    Attempts, Envelope, Notify, Origin, Outcomes, RecentTlsStats, Recipient, Record, TlsStats,
};
use convoy_proto::admin as proto;
use convoy_proto::objects::TenantUsage;
use convoy_state::activity::Activity;
use convoy_state::api::{
    AuditError, AuditPartitions, AuditPoint, Inspect, Located, Meta, NoPeers, ReportError,
};
use convoy_state::meta::model::throttle::restrain;
use convoy_state::meta::model::tls::StsPolicy;
use convoy_state::meta::model::{
    BrokenHost, Change, ChangeOutcome, Cluster, ConfigVersionInfo, Configuration, MemberLifecycle,
    ReplicationFactor,
};
use convoy_state::meta::pause::{PauseChange, PauseOutcome};
use convoy_state::model::{
    Bounced, Oldest, OpenRecipient, Operation, OutboxPosition, PauseRules, Pressure, QueueStats,
    RaftGroupStatus, Stored, Target,
};
use convoy_state::partition::audit::PartitionAudit;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;

use crate::node::sampler::Monitor;
use crate::node::window::Tally;
use crate::ports::*;
use crate::tls::certificates::{CertificatePort, CertificateStatus};

/// The dependencies of a standalone node with no mail.
pub(crate) fn ports(runtime: Arc<Runtime>) -> Ports {
    Ports {
        queue: Arc::new(Store::default()),
        ingress: Arc::new(Ingress::default()),
        delivery: Arc::new(Delivery::default()),
        examine: Arc::new(Partitions::default()),
        cluster: Arc::new(FakeCluster::default()),
        accounting: Arc::new(Accounting::default()),
        runtime,
        certificates: Arc::new(Certificates),
        founding: Arc::new(FakeBootstrap),
        tls: Arc::new(NoTls),
        dns: Arc::new(Dns::default()),
        monitor: Arc::new(Monitor::default()),
        meta: Arc::new(MetaHandle { me: NodeId(1), board: Arc::default() }),
        peers: Arc::new(NoPeers),
    }
}

/// Message number `n`, received at `at_ms`, for a@yahoo.com, b@gmail.com and (via vm1) c@yahoo.com.
/// No delivery has been attempted.
pub(crate) fn stored(n: u64, at_ms: u64) -> Stored {
    let recipient = |address: &str, queue: &str| Recipient {
        address: Address::parse(address).unwrap(),
        notify: Notify::Unspecified,
        orcpt: None,
        priority: None,
        queue: queue.parse().unwrap(),
    };
    let at = Timestamp(at_ms);
    let sender = ReversePath::Address(Address::parse("sender@example.com").unwrap());
    let recipients = vec![
        recipient("a@yahoo.com", "yahoo.com"),
        recipient("b@gmail.com", "gmail.com"),
        recipient("c@yahoo.com", "yahoo.com/vm1"),
    ];
    let envelope = Envelope {
        size_bytes: 2048,
        envid: Some("env1".into()),
        job: Some("job1".into()),
        origin: Origin::Smtp {
            helo: "client.example".into(),
            client: IpAddr::V4(Ipv4Addr::LOCALHOST),
            local: IpAddr::V4(Ipv4Addr::LOCALHOST),
            user: None,
            tls: None,
        },
        ..Envelope::new(MessageId::new(at, n.into()), at, sender, recipients)
    };
    let waiting = |recipient| OpenRecipient {
        recipient,
        due: at,
        attempts: 0,
        first_attempt_at: None,
        last: None,
        held: false,
        unknown: None,
        priority: convoy_message::priority::DEFAULT,
    };
    Stored {
        locator: Locator { group: GroupId::partition(0), index: n, slot: 0 },
        envelope,
        waiting: (0..3).map(waiting).collect(),
    }
}

/// A queue in memory.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) messages: Mutex<BTreeMap<Locator, Stored>>,
    pub(crate) switches: Mutex<PauseRules>,
    pub(crate) operations: Mutex<Vec<Operation>>,
    pub(crate) refuses: Mutex<Option<ReportError>>,
    /// Why the mail of tenants cannot be counted.
    pub(crate) usage_problem: Option<String>,
}

impl Store {
    pub(crate) fn insert(&self, stored: Stored) {
        self.messages.lock().insert(stored.locator, stored);
    }

    /// The accounting records of all deletions so far.
    pub(crate) fn rows(&self) -> Vec<Record> {
        let rows = |operation: &Operation| match operation {
            Operation::Delete { targets } => {
                targets.iter().filter_map(|t| t.record.clone()).collect()
            }
            Operation::Schedule { .. } | Operation::Hold { .. } | Operation::SetPriority { .. } => {
                Vec::new()
            }
        };
        self.operations.lock().iter().flat_map(rows).collect()
    }

    fn apply(&self, operation: &Operation) -> u64 {
        let mut messages = self.messages.lock();
        let targets = match operation {
            Operation::Delete { targets }
            | Operation::Schedule { targets, .. }
            | Operation::SetPriority { targets, .. }
            | Operation::Hold { targets, .. } => targets,
        };
        for target in targets {
            let Some(stored) = messages.get_mut(&target.locator) else { continue };
            let number = target.recipient;
            match operation {
                Operation::Delete { .. } => stored.waiting.retain(|w| w.recipient != number),
                Operation::Schedule { at, .. } => {
                    stored.waiting.iter_mut().filter(|w| w.recipient == number).for_each(|w| {
                        w.due = *at;
                    });
                }
                Operation::SetPriority { priority, .. } => {
                    stored.waiting.iter_mut().filter(|w| w.recipient == number).for_each(|w| {
                        w.priority = *priority;
                    });
                }
                Operation::Hold { held, .. } => {
                    stored.waiting.iter_mut().filter(|w| w.recipient == number).for_each(|w| {
                        w.held = *held;
                    });
                }
            }
        }
        messages.retain(|_, stored| !stored.waiting.is_empty());
        targets.len() as u64
    }
}

impl Inspect for Store {
    fn queues(&self) -> Vec<(QueueName, QueueStats)> {
        // One entry per recipient, which the service must sum up.
        let mut figures = Vec::new();
        for stored in self.messages.lock().values() {
            for waiting in &stored.waiting {
                let recipient = &stored.envelope.recipients[usize::from(waiting.recipient)];
                let one = QueueStats {
                    recipients: 1,
                    bytes: stored.envelope.size_bytes,
                    next_due: Some(waiting.due),
                };
                figures.push((recipient.queue.clone(), one));
            }
        }
        figures
    }

    fn jobs(&self) -> Vec<(String, QueueStats)> {
        let messages = self.messages.lock();
        let job = |stored: &Stored| {
            let recipients = stored.waiting.len() as u64;
            let bytes = recipients * stored.envelope.size_bytes;
            let figures = QueueStats { recipients, bytes, next_due: None };
            Some((stored.envelope.job.clone()?, figures))
        };
        messages.values().filter_map(job).collect()
    }

    fn tenant_usage<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<TenantUsage, String>> {
        ready(self.usage_problem.clone().map_or(Ok(TenantUsage::default()), Err)).boxed()
    }

    fn oldest(&self, queue: QueueName) -> BoxFuture<'_, Option<Oldest>> {
        let messages = self.messages.lock();
        let is_there = |stored: &&Stored| {
            let recipients = &stored.envelope.recipients;
            let is_meant = |w: &OpenRecipient| recipients[usize::from(w.recipient)].queue == queue;
            stored.waiting.iter().any(|waiting| !waiting.held && is_meant(waiting))
        };
        let found = messages.values().filter(is_there).map(|stored| stored.envelope.received_at);
        let oldest = |received_at| Oldest { received_at, may_be_older: false };
        ready(found.min().map(oldest)).boxed()
    }

    fn oldest_of_all(&self) -> BoxFuture<'_, Option<Timestamp>> {
        let messages = self.messages.lock();
        ready(messages.values().map(|stored| stored.envelope.received_at).min()).boxed()
    }

    fn page(&self, after: Option<Locator>, limit: usize) -> BoxFuture<'_, Vec<Stored>> {
        let messages = self.messages.lock();
        let later = |locator: &Locator| after.is_none_or(|after| *locator > after);
        let page = messages.iter().filter(|(l, _)| later(l)).take(limit);
        ready(page.map(|(_, stored)| stored.clone()).collect()).boxed()
    }

    fn text(&self, _: Locator) -> BoxFuture<'_, Option<Bytes>> {
        let text = Bytes::from_static(b"X-Campaign: spring\r\n\r\ntext\r\n");
        ready(Some(text)).boxed()
    }

    fn find(&self, id: MessageId) -> BoxFuture<'_, Option<Located>> {
        let messages = self.messages.lock();
        let found = messages.values().find(|stored| stored.envelope.id == id);
        let located = |stored: &Stored| Located {
            locator: stored.locator,
            term: Some(3),
            stored: Some(stored.clone()),
        };
        ready(found.map(located)).boxed()
    }

    fn operate(&self, operation: Operation) -> BoxFuture<'_, Result<u64, ReportError>> {
        if let Some(refusal) = self.refuses.lock().clone() {
            return ready(Err(refusal)).boxed();
        }
        let changed = self.apply(&operation);
        self.operations.lock().push(operation);
        ready(Ok(changed)).boxed()
    }

    fn switches(&self) -> PauseRules {
        self.switches.lock().clone()
    }

    fn switch(&self, change: PauseChange) -> BoxFuture<'_, Result<PauseOutcome, ReportError>> {
        ready(Ok(change.apply(&mut self.switches.lock()))).boxed()
    }
}

/// Returns the audit results that a test has set.
#[derive(Default)]
pub(crate) struct Partitions {
    pub(crate) audited: Mutex<Vec<PartitionAudit>>,
}

impl AuditPartitions for Partitions {
    fn audit(&self, point: AuditPoint) -> BoxFuture<'_, Result<PartitionAudit, AuditError>> {
        let audited = self.audited.lock();
        let found = audited.iter().find(|one| one.group == point.group).cloned();
        ready(found.ok_or(AuditError::NotReached)).boxed()
    }
}

/// A fake cluster whose other members are set by the test.
#[derive(Default)]
pub(crate) struct FakeCluster {
    pub(crate) me: u64,
    pub(crate) cluster: Mutex<Arc<Cluster>>,
    pub(crate) others: Mutex<Vec<(NodeId, Result<Channel, String>)>>,
    pub(crate) groups: Mutex<Vec<RaftGroupStatus>>,
    pub(crate) done: Mutex<Vec<String>>,
}

impl ClusterPort for FakeCluster {
    fn me(&self) -> NodeId {
        NodeId(self.me)
    }

    fn cluster(&self) -> Arc<Cluster> {
        self.cluster.lock().clone()
    }

    fn others(&self) -> Vec<(NodeId, Result<Channel, String>)> {
        self.others.lock().clone()
    }

    fn groups(&self) -> Vec<RaftGroupStatus> {
        self.groups.lock().clone()
    }

    fn transfer(&self, group: GroupId, node: NodeId) -> BoxFuture<'_, Result<(), Refusal>> {
        self.done.lock().push(format!("transfer {group} {node}"));
        ready(Ok(())).boxed()
    }

    fn set_standing(
        &self,
        node: NodeId,
        standing: MemberLifecycle,
    ) -> BoxFuture<'_, Result<(), Refusal>> {
        self.done.lock().push(format!("{standing:?} {node}"));
        ready(Ok(())).boxed()
    }

    fn balance(&self) -> BoxFuture<'_, Result<u64, Refusal>> {
        ready(Ok(2)).boxed()
    }

    fn zone(&self) -> Option<String> {
        None
    }

    fn set_replication_factor(&self, to: ReplicationFactor) -> BoxFuture<'_, Result<(), Refusal>> {
        self.done.lock().push(format!("{to:?} replicas"));
        ready(Ok(())).boxed()
    }

    fn raise_level(&self, level: u32) -> BoxFuture<'_, Result<(), Refusal>> {
        self.done.lock().push(format!("level {level}"));
        ready(Ok(())).boxed()
    }
}

/// A fake ingress whose counters are set by the test.
#[derive(Default)]
pub(crate) struct Ingress {
    pub(crate) tally: Mutex<Tally>,
    pub(crate) connections: Mutex<ConnectionCounts>,
}

impl IngressPort for Ingress {
    fn accepted(&self) -> Tally {
        *self.tally.lock()
    }

    fn connections(&self) -> ConnectionCounts {
        *self.connections.lock()
    }

    fn tls_since_start(&self) -> TlsStats {
        TlsStats::default()
    }

    fn reset_top(&self) {
        let mut connections = self.connections.lock();
        connections.top = connections.current;
    }
}

/// A recorded reroute: the message, its recipients and the target virtual MTAs.
pub(crate) type Rerouted = (Locator, Vec<u16>, Vec<String>);

/// A fake delivery engine that sends nothing.
#[derive(Default)]
pub(crate) struct Delivery {
    pub(crate) connections: Mutex<ConnectionCounts>,
    pub(crate) activity: Mutex<HashMap<QueueName, Activity>>,
    pub(crate) lately: Mutex<Vec<(QueueName, Outcomes)>>,
    pub(crate) on_hold: Mutex<Vec<QueueName>>,
    pub(crate) woken: Mutex<Vec<QueueName>>,
    pub(crate) trace: Mutex<Option<mpsc::Receiver<(Timestamp, String)>>>,
    pub(crate) visits: Mutex<Vec<HostProbe>>,
    pub(crate) tls: Mutex<RecentTlsStats>,
    pub(crate) broken: Mutex<Vec<BrokenHost>>,
    pub(crate) rerouted: Mutex<Vec<Rerouted>>,
    /// The recipients that were bounced; `None` makes the port refuse to bounce.
    pub(crate) bounced: Mutex<Option<Vec<Target>>>,
}

impl DeliveryPort for Delivery {
    fn delivered(&self) -> Tally {
        Tally::default()
    }

    fn attempts(&self) -> Attempts {
        Attempts::default()
    }

    fn lately(&self) -> Vec<(QueueName, Outcomes)> {
        self.lately.lock().clone()
    }

    fn connections(&self) -> ConnectionCounts {
        *self.connections.lock()
    }

    fn reset_top(&self) {}

    fn activity(&self) -> HashMap<QueueName, Activity> {
        self.activity.lock().clone()
    }

    fn is_on_hold(&self, queue: &QueueName) -> bool {
        self.on_hold.lock().contains(queue)
    }

    fn trace(&self, queue: QueueName) -> Result<mpsc::Receiver<(Timestamp, String)>, Refusal> {
        let lines = self.trace.lock().take();
        lines.ok_or_else(|| Refusal::Unavailable(format!("{queue} is traced already")))
    }

    fn visit(&self, visit: HostProbe) -> mpsc::Receiver<proto::ResolveStep> {
        self.visits.lock().push(visit);
        let (steps, receiver) = mpsc::channel(4);
        let seen = [
            (proto::StepKind::Fact, "visited"),
            (proto::StepKind::Sent, "EHLO mx.example.com"),
            (proto::StepKind::Received, "250 x\u{7}"),
            (proto::StepKind::Problem, "nothing more"),
        ];
        for (kind, text) in seen {
            steps.try_send(proto::ResolveStep { kind: kind.into(), text: text.into() }).unwrap();
        }
        receiver
    }

    fn tls(&self) -> RecentTlsStats {
        self.tls.lock().clone()
    }

    fn tls_since_start(&self) -> TlsStats {
        let mut all = TlsStats::default();
        self.tls.lock().domains.values().for_each(|tally| all.merge(tally));
        all
    }

    fn signatures(&self) -> (u64, u64) {
        (18, 19)
    }

    fn broken_tls(&self) -> Vec<BrokenHost> {
        self.broken.lock().clone()
    }

    fn forget_broken_tls<'a>(&'a self, word: &'a str) -> BoxFuture<'a, u64> {
        let mut broken = self.broken.lock();
        let before = broken.len();
        broken.retain(|host| !host.is_meant_by(word));
        ready((before - broken.len()) as u64).boxed()
    }

    fn limits(&self) -> Vec<LimitUsage> {
        let limit = |queue: &str, source: &str| LimitUsage {
            name: "max-smtp-out".into(),
            queue: queue.parse().unwrap(),
            source: source.into(),
            limit: 20,
            period: Duration::ZERO,
            granted: 7,
            used: 2,
            wait: Duration::ZERO,
            coordinator: Some(NodeId(3)),
            state: proto::LimitState::Granted,
        };
        vec![limit("yahoo.com/vm1", ""), limit("gmail.com", "10.0.0.1"), limit("*/vm1", "")]
    }

    fn home(&self, queue: QueueName) -> BoxFuture<'_, QueueName> {
        let is_shared = queue.domain == "firm.example";
        let domain = if is_shared { "big.rollup".to_owned() } else { queue.domain };
        ready(QueueName { domain, vmta: queue.vmta }).boxed()
    }

    /// Message 0 is treated as always in flight, so it is never moved.
    fn reroute(&self, messages: Vec<(Locator, Vec<u16>)>, to: Vec<String>) -> BoxFuture<'_, u64> {
        let free = messages.into_iter().filter(|(at, _)| at.index > 0);
        let free: Vec<_> = free.map(|(at, recipients)| (at, recipients, to.clone())).collect();
        let moved: u64 = free.iter().map(|(_, recipients, _)| recipients.len() as u64).sum();
        self.rerouted.lock().extend(free);
        ready(moved).boxed()
    }

    /// Recipient 0 of message 0 is treated as always in flight.
    fn bounce(
        &self,
        targets: Vec<Target>,
        _: convoy_message::Outcome,
    ) -> Option<BoxFuture<'_, Result<Bounced, ReportError>>> {
        let is_in_flight = |one: &Target| (one.locator.index, one.recipient) == (0, 0);
        let (in_flight, free): (_, Vec<_>) = targets.into_iter().partition(is_in_flight);
        let recipients = free.len() as u64;
        self.bounced.lock().as_mut()?.extend(free);
        Some(ready(Ok(Bounced { recipients, notified: recipients, in_flight })).boxed())
    }

    fn wake(&self, queue: QueueName) {
        self.woken.lock().push(queue);
    }
}

/// A fake accounting service that writes nothing.
#[derive(Default)]
pub(crate) struct Accounting {
    /// The rows that a search of its files returns.
    pub(crate) rows: Mutex<HashMap<MessageId, Vec<proto::AcctRow>>>,
}

impl AccountingPort for Accounting {
    fn rotate(&self, file: Option<String>) -> BoxFuture<'_, Result<u64, Refusal>> {
        let result = match file.as_deref() {
            None => Ok(2),
            Some("acct.csv") => Ok(1),
            Some(other) => Err(Refusal::Refused(format!("no acct-file {other} is configured"))),
        };
        ready(result).boxed()
    }

    fn figures(&self) -> BoxFuture<'_, LocalAcctStatus> {
        let file = proto::AcctFile { target: "acct.csv".into(), rows: 7, ..Default::default() };
        let here = proto::AcctReplica {
            node: 1,
            collector: true,
            keeps: true,
            waiting_rows: 3,
            files: vec![file],
            ..Default::default()
        };
        ready(LocalAcctStatus { collector: Some(NodeId(1)), here }).boxed()
    }

    fn find(&self, id: MessageId) -> BoxFuture<'_, AcctRows> {
        let rows = self.rows.lock().get(&id).cloned().unwrap_or_default();
        ready(AcctRows { rows, ..AcctRows::default() }).boxed()
    }

    fn marks(&self) -> BTreeMap<GroupId, OutboxPosition> {
        BTreeMap::from([(GroupId::partition(0), OutboxPosition { index: 5, n: 0 })])
    }
}

/// A configuration diagnostic with the given severity.
pub(crate) fn diagnostic(severity: proto::Severity) -> proto::Diagnostic {
    proto::Diagnostic {
        severity: severity.into(),
        file: "/etc/convoy/config".into(),
        line: 11,
        column: 3,
        text: "argument missing".into(),
    }
}

/// The status of a running node.
pub(crate) fn node_figures() -> NodeSnapshot {
    NodeSnapshot {
        node: NodeId(1),
        host_name: "mx.example.com".into(),
        most_inbound: 1200,
        most_outbound: 2400,
        started: Timestamp(1000),
        state: RunState::Running,
        pressure: Pressure::Normal,
        free_bytes: 5_000_000_000,
        size_bytes: 9_000_000_000,
        memory_bytes: 600_000_000,
        most_memory_bytes: 2_000_000_000,
        partitions: vec![proto::Partition { name: "p0".into(), led: true, term: 3, leader: 1 }],
        tunnels: proto::Tunnels { open: 2, opened: 31, ..Default::default() },
        refusing: None,
        damage: Vec::new(),
    }
}

/// A fake runtime whose configuration is set by the test.
pub(crate) struct Runtime {
    pub(crate) config: Mutex<Arc<Config>>,
    pub(crate) findings: Mutex<Vec<proto::Diagnostic>>,
    /// The diagnostics returned for any shared configuration.
    pub(crate) verified: Mutex<Vec<proto::Diagnostic>>,
    pub(crate) in_force: watch::Sender<ActiveConfigVersion>,
    pub(crate) undrained: Mutex<u32>,
}

impl Runtime {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config: Mutex::new(Arc::new(config)),
            findings: Mutex::default(),
            verified: Mutex::default(),
            in_force: watch::Sender::new(ActiveConfigVersion::default()),
            undrained: Mutex::default(),
        }
    }
}

impl RuntimePort for Runtime {
    fn figures(&self) -> NodeSnapshot {
        node_figures()
    }

    fn config(&self) -> Arc<Config> {
        self.config.lock().clone()
    }

    fn settings(&self, domain: &str, vmta: &str) -> Result<proto::SettingsReply, Refusal> {
        let setting = |name: &str, value: &str| proto::Setting {
            name: name.into(),
            value: value.into(),
            origin: format!("{domain}/{vmta}"),
        };
        Ok(proto::SettingsReply {
            vmta: vec![setting("host-name", "vm.example.com")],
            queue: vec![
                setting("auth-password", "secret"),
                setting("max-smtp-out", "20"),
                setting("old-password", "\"\""),
            ],
            name: format!("{domain}/{vmta}"),
        })
    }

    fn reload(&self) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>> {
        ready(Ok(self.findings.lock().clone())).boxed()
    }

    fn check(&self, source: CheckSource) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>> {
        let result = match source {
            CheckSource::Running => Ok(Vec::new()),
            CheckSource::Text(_) => Ok(vec![diagnostic(proto::Severity::Error)]),
            CheckSource::File(path) => {
                Err(Refusal::Refused(format!("{}: no such file", path.display())))
            }
        };
        ready(result).boxed()
    }

    fn verify(&self, _: Bundle) -> BoxFuture<'_, Result<Vec<proto::Diagnostic>, Refusal>> {
        ready(Ok(self.verified.lock().clone())).boxed()
    }

    fn in_force(&self) -> watch::Receiver<ActiveConfigVersion> {
        self.in_force.subscribe()
    }

    fn rotate_log(&self) -> BoxFuture<'_, Result<(), Refusal>> {
        ready(Ok(())).boxed()
    }

    fn drain(&self) -> BoxFuture<'_, Result<proto::DrainReply, Refusal>> {
        ready(Ok(proto::DrainReply { handed_over: 0, kept: 1 })).boxed()
    }

    fn undrain(&self) {
        *self.undrained.lock() += 1;
    }
}

/// A fake that issues tokens and credentials to any caller, with the requested lifetime.
struct FakeBootstrap;

impl BootstrapPort for FakeBootstrap {
    fn init(&self, address: Option<String>) -> BoxFuture<'_, Result<BootstrappedCluster, Refusal>> {
        let address = address.unwrap_or_else(|| "mx1:2526".to_owned());
        ready(Ok(BootstrappedCluster { cluster: "c1".to_owned(), address })).boxed()
    }

    fn token(
        &self,
        ttl: Duration,
        _: Option<NodeId>,
    ) -> BoxFuture<'_, Result<IssuedCredential, Refusal>> {
        ready(Ok(IssuedCredential { text: "cj1-x".to_owned(), expires_at: Timestamp(0) + ttl }))
            .boxed()
    }

    fn operator(
        &self,
        name: &str,
        role: Role,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<IssuedCredential, Refusal>> {
        let pass =
            IssuedCredential { text: format!("{name} {role}"), expires_at: Timestamp(0) + ttl };
        ready(Ok(pass)).boxed()
    }

    fn revoke(&self, what: Revoke) -> BoxFuture<'_, Result<u64, Refusal>> {
        ready(Ok(u64::from(what == Revoke::Operator("anna".to_owned())))).boxed()
    }

    fn succession(&self, _: CaRotationStep) -> BoxFuture<'_, Result<(), Refusal>> {
        ready(Ok(())).boxed()
    }

    fn address(&self) -> String {
        "mx1:2526".to_owned()
    }
}

/// A fake with no MTA-STS policies and no TLS reports.
struct NoTls;

impl TlsPort for NoTls {
    fn refresh_policy(&self, _: String) -> BoxFuture<'_, Result<Option<StsPolicy>, Refusal>> {
        ready(Ok(None)).boxed()
    }

    fn preview_report(&self, _: u32, domain: String) -> BoxFuture<'_, Result<String, Refusal>> {
        ready(Err(Refusal::Refused(format!("nothing was counted for {domain}")))).boxed()
    }
}

/// A fake resolver. It knows yahoo.com with two MX hosts, one of which is this host, null.example
/// with a null MX, and policy.example with an SPF policy.
#[derive(Default)]
pub(crate) struct Dns {
    pub(crate) cleared: Mutex<bool>,
    /// The names that were removed from the cache individually.
    pub(crate) forgotten: Mutex<Vec<String>>,
}

impl Resolve for Dns {
    fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        let mx = |preference, host: &str| Mx { preference, host: host.into() };
        let found = match domain.as_str() {
            "yahoo.com" => Ok(vec![mx(20, "mx2.yahoo.com"), mx(10, "mx1.yahoo.com")]),
            "null.example" => Ok(vec![mx(0, "")]),
            "policy.example" => Ok(vec![mx(10, "mx1.yahoo.com")]),
            "plain.example" => Err(DnsError::NoRecords),
            _ => Err(DnsError::NoSuchDomain),
        };
        ready(found).boxed()
    }

    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        let found = match host.as_str() {
            "mx1.yahoo.com" => Ok(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]),
            _ => Err(DnsError::Temporary("time-out".into())),
        };
        ready(found).boxed()
    }

    fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        ready(Err(DnsError::NoRecords)).boxed()
    }

    fn texts(&self, name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        let found = match name.as_str() {
            "policy.example" => Ok(vec!["v=spf1 ip4:192.0.2.0/24 mx -all".to_owned()]),
            _ => Err(DnsError::NoRecords),
        };
        ready(found).boxed()
    }

    fn clear_cache(&self) {
        *self.cleared.lock() = true;
    }

    fn forget(&self, name: &str) {
        self.forgotten.lock().push(name.to_owned());
    }
}

/// A fake meta group state with the configuration versions, shared by several nodes.
#[derive(Default)]
pub(crate) struct FakeMetaGroup {
    cluster: watch::Sender<Arc<Cluster>>,
    versions: Mutex<Vec<Configuration>>,
    /// If set, the next push fails as if a concurrent push had been committed first.
    pub(crate) overtaken: Mutex<bool>,
    /// Makes the reply to the next push get lost, before the push is applied (`false`) or after
    /// (`true`).
    pub(crate) lost: Mutex<Option<bool>>,
}

impl FakeMetaGroup {
    /// Modifies the cluster state.
    pub(crate) fn edit(&self, edit: impl FnOnce(&mut Cluster)) {
        self.cluster.send_modify(|cluster| edit(Arc::make_mut(cluster)));
    }

    fn add(&self, configuration: Configuration) -> u64 {
        let version = self.versions.lock().len() as u64 + 1;
        let configuration = Configuration { version, ..configuration };
        self.versions.lock().push(configuration.clone());
        self.edit(|cluster| {
            cluster.history.push(ConfigVersionInfo {
                version,
                pushed_at: configuration.pushed_at,
                author: configuration.author.clone(),
                comment: configuration.comment.clone(),
            });
            cluster.configuration = Some(configuration);
        });
        version
    }

    fn change(&self, change: Change) -> ChangeOutcome {
        use convoy_proto::storage::cluster_change::Kind;
        let Some(Kind::Restrain(said)) = change.0.kind else { return self.configure(change) };
        let mut taken = 0;
        self.edit(|cluster| {
            cluster.index += 1;
            let restraints = Arc::make_mut(&mut cluster.restraints);
            taken = restrain(restraints, cluster.index, said, |_, _| {}).unwrap();
        });
        ChangeOutcome::Number(taken)
    }

    fn configure(&self, change: Change) -> ChangeOutcome {
        use convoy_proto::storage::cluster_change::Kind;
        let Some(Kind::Configure(configure)) = change.0.kind else { return ChangeOutcome::Refused };
        let configuration = Configuration::from(configure.configuration.unwrap());
        if std::mem::take(&mut *self.overtaken.lock()) {
            self.add(configuration.clone());
        }
        if configure.expected_version != self.versions.lock().len() as u64 {
            return ChangeOutcome::Refused;
        }
        ChangeOutcome::Number(self.add(configuration))
    }
}

/// One node's handle to the shared fake meta group.
pub(crate) struct MetaHandle {
    pub(crate) me: NodeId,
    pub(crate) board: Arc<FakeMetaGroup>,
}

impl Meta for MetaHandle {
    fn me(&self) -> NodeId {
        self.me
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.board.cluster.subscribe()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        match self.board.lost.lock().take() {
            Some(made) => {
                made.then(|| self.board.configure(change));
                ready(Err(ReportError::LostLeadership)).boxed()
            }
            None => ready(Ok(self.board.change(change))).boxed(),
        }
    }

    fn configuration(&self, version: u64) -> BoxFuture<'_, Option<Configuration>> {
        let versions = self.board.versions.lock();
        ready(versions.iter().find(|known| known.version == version).cloned()).boxed()
    }

    fn leader(&self, _: GroupId) -> Option<NodeId> {
        None
    }
}

/// A fake with one certificate, whose files fail to reload.
struct Certificates;

impl CertificatePort for Certificates {
    fn certificates(&self) -> CertificateStatus {
        let used = proto::Certificate {
            file: "/etc/convoy/mail.pem".into(),
            uses: vec!["smtp 0.0.0.0:25".into()],
            leaf: Some(proto::CertificateLink { until_ms: 5000, ..Default::default() }),
            ..Default::default()
        };
        CertificateStatus {
            certificates: vec![used],
            loaded_at: Timestamp(1000),
            refused: Some((Timestamp(2000), "damaged".into())),
        }
    }

    fn reload(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        ready(Err("damaged".to_owned())).boxed()
    }
}
