//! Test doubles for a node's runtime, ingress, accounting and certificates.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, MessageId, NodeId};
use convoy_config::{ActiveConfigVersion, Bundle, Config};
use convoy_message::TlsStats;
use convoy_proto::admin as proto;
use convoy_state::model::{OutboxPosition, Pressure};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::node::window::Tally;
use crate::ports::*;
use crate::tls::certificates::{CertificatePort, CertificateStatus};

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

/// A fake accounting service that writes nothing.
#[derive(Default)]
pub(crate) struct Accounting {
    /// The rows that a search of its files returns.
    pub(crate) rows: Mutex<HashMap<MessageId, Vec<proto::AcctRow>>>,
    /// Whether no rows are waiting, instead of three.
    pub(crate) is_drained: bool,
    /// Whether the status never arrives, as with a stalled disk.
    pub(crate) hangs: AtomicBool,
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
        if self.hangs.load(Ordering::Relaxed) {
            return std::future::pending().boxed();
        }
        let file = proto::AcctFile { target: "acct.csv".into(), rows: 7, ..Default::default() };
        let here = proto::AcctReplica {
            node: 1,
            collector: true,
            keeps: true,
            waiting_rows: if self.is_drained { 0 } else { 3 },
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
    pub(crate) partitions: Mutex<Vec<proto::Partition>>,
}

impl Runtime {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config: Mutex::new(Arc::new(config)),
            findings: Mutex::default(),
            verified: Mutex::default(),
            in_force: watch::Sender::new(ActiveConfigVersion::default()),
            undrained: Mutex::default(),
            partitions: Mutex::new(node_figures().partitions),
        }
    }
}

impl RuntimePort for Runtime {
    fn fresh_resolver(&self) -> Result<Arc<dyn convoy_dns::Resolve>, Refusal> {
        Ok(Arc::new(super::Dns::default()))
    }

    fn figures(&self) -> NodeSnapshot {
        NodeSnapshot { partitions: self.partitions.lock().clone(), ..node_figures() }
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

/// A fake with one certificate, whose files fail to reload.
pub(super) struct Certificates;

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
