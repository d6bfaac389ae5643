//! The values from which the metrics are written.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, QueueName};
use convoy_message::TlsStats;
use convoy_message::attempt_stats::Attempts;
use convoy_proto::admin as proto;
use convoy_proto::deferrals::CauseCount;
use convoy_proto::machine::MachineReport;
use convoy_proto::webhooks::StoredWebhook;
use convoy_state::floating::View;
use convoy_state::meta::shaping::Controllers;

use crate::node::breakdown::Breakdown;
use crate::node::window::Tally;
use crate::ports::{CertificateExpiry, Leadership, NodeSnapshot};

/// A snapshot of all values that are exported.
pub(crate) struct MetricsSnapshot {
    pub(crate) now: Timestamp,
    pub(crate) version: &'static str,
    pub(crate) node: NodeSnapshot,
    pub(crate) machine: MachineReport,
    pub(crate) floating: Arc<View>,
    pub(crate) listings: crate::ports::listings::Listings,
    pub(crate) findings: Vec<proto::HealthFinding>,
    pub(crate) shaping: Arc<Controllers>,
    pub(crate) readiness: Result<(), String>,
    pub(crate) groups: Vec<Leadership>,
    pub(crate) step_downs: u64,
    /// Whether each group's log is stalled, for the groups where this node can tell.
    pub(crate) stalls: Vec<(GroupId, bool)>,
    pub(crate) certificates: Vec<CertificateExpiry>,
    /// The names of the certificates that have expired or expire soon.
    pub(crate) expiring: Vec<String>,
    /// Recipients whose last delivery attempt was marked as having an unknown result, counted since
    /// startup.
    pub(crate) unknown: u64,
    /// Whether `queues`, `recipients`, `bytes` and `held` are complete. If not, they are omitted.
    pub(crate) is_counted: bool,
    /// Non-empty queues in the partitions that this node leads. The next two fields are their
    /// totals.
    pub(crate) queues: u64,
    pub(crate) recipients: u64,
    pub(crate) bytes: u64,
    /// When the oldest message in these queues was received.
    pub(crate) oldest: Option<Timestamp>,
    /// Recipients that are held back, by cause.
    pub(crate) held: [(&'static str, u64); 5],
    /// Tripped circuit breakers in the cluster, by action.
    pub(crate) tripped: [(&'static str, u64); 2],
    pub(crate) inbound: u64,
    pub(crate) outbound: u64,
    pub(crate) accepted: Tally,
    pub(crate) delivered: Tally,
    pub(crate) attempts: Attempts,
    pub(crate) breakdown: Breakdown,
    /// Deferrals and bounces since startup, by provider.
    pub(crate) causes: Vec<(String, Vec<CauseCount>)>,
    /// The age of the oldest message in each of the largest queues.
    pub(crate) queue_ages: Vec<(QueueName, Duration)>,
    /// The states of the largest queues in the whole cluster.
    pub(crate) queue_states: Vec<convoy_proto::backlog::QueueState>,
    /// Accounting rows that the collector has not received yet.
    pub(crate) waiting_rows: u64,
    /// Whether rows cannot reach the collector, or accounting files cannot be written.
    pub(crate) accounting_fails: bool,
    /// The webhooks that this node posts to, by accounting file.
    pub(crate) webhooks: Vec<(String, proto::AcctWebhook)>,
    /// The replicated webhooks, if this node is the collector.
    pub(crate) event_webhooks: Vec<Arc<StoredWebhook>>,
    /// TLS counters of outbound sessions since startup.
    pub(crate) tls: TlsStats,
    /// TLS counters of inbound handshakes since startup.
    pub(crate) client_tls: TlsStats,
    /// DKIM signatures since startup: those made, and those requested but not made.
    pub(crate) signatures: (u64, u64),
    /// Recipients that the replicated suppression lists have bounced since startup.
    pub(crate) suppressed: u64,
    /// Rejections of tenants' mail since startup, by reason.
    pub(crate) tenant_refusals: Vec<(&'static str, u64)>,
    /// Scans since startup: the content filter, the verdict and their number.
    pub(crate) filter_verdicts: Vec<(String, &'static str, u64)>,
    /// Messages without a requested signature: the cause, those sent and those deferred.
    pub(crate) unsigned: Vec<(&'static str, u64, u64)>,
    /// Recipients of attempts, by DMARC alignment.
    pub(crate) alignment: Vec<(&'static str, u64)>,
    /// Failed logins since startup: the protocol, the reason and their number.
    pub(crate) failed_logins: Vec<(&'static str, &'static str, u64)>,
}
