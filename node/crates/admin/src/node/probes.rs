//! Health checks and metrics over HTTP (`health-listener`), for load balancers and monitoring.
//!
//! It serves three read-only paths. There is no authentication, so it reveals only totals about
//! mail, the names of the largest providers, virtual MTAs, tenants and senders, and the subjects of
//! findings.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::get;
use convoy_base::clock::Timestamp;
use convoy_base::descriptors::Consumer;
use convoy_base::id::{GroupId, QueueName};
use convoy_proto::admin::AcctReplica;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::QueueStats;
use hyper::StatusCode;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::breakdown::Breakdown;
use super::health;
use super::metrics::{self, MetricsSnapshot};
use super::process_metrics;
use super::queue_ages::{self, QueueAges};
use super::queue_states::{self, StateCache};
use crate::cluster::machines::own_refusal;
use crate::http::{Listener, PLAIN, Site, reply};
use crate::ports::{HealthPort, Ports};
use crate::queues::modes::Modes;

/// How long a scrape waits for the store: for the count of the queued recipients that follows a
/// startup, and for reads, which a stalled disk blocks. It then omits the values concerned,
/// except those of accounting.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// The running health listener. It stops when dropped.
pub struct Probes(Listener);

impl Probes {
    /// Listens on `address`. Must be called within the multi-thread runtime.
    ///
    /// # Errors
    ///
    /// When the socket cannot be opened.
    pub async fn start(
        address: SocketAddr,
        ports: Arc<Ports>,
        health: Arc<dyn HealthPort>,
    ) -> std::io::Result<Self> {
        let socket = TcpListener::bind(address).await?;
        let site = HealthSite::new(ports, health);
        Ok(Self(Listener::start(socket, Arc::new(site))?))
    }

    /// The local address of the listener.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.0.address()
    }
}

/// The text of `/metrics`, whether or not the node has a health listener.
pub(super) async fn metrics_page(ports: Arc<Ports>, health: Arc<dyn HealthPort>) -> String {
    HealthSite::new(ports, health).page().await
}

struct HealthSite {
    ports: Arc<Ports>,
    health: Arc<dyn HealthPort>,
    queue_ages: Mutex<QueueAges>,
    queue_states: StateCache,
    /// The latest status of accounting that arrived in time.
    accounting: Mutex<AcctReplica>,
}

impl Site for HealthSite {
    const NAME: &'static str = "health-listener";
    const CONSUMER: Consumer = Consumer::Health;

    fn routes(self: Arc<Self>) -> Router {
        let live = async || reply(StatusCode::OK, PLAIN, "live\n".into());
        let ready = async |site: State<Arc<Self>>| match site.checked_readiness() {
            Ok(()) => reply(StatusCode::OK, PLAIN, "ready\n".into()),
            Err(why) => {
                reply(StatusCode::SERVICE_UNAVAILABLE, PLAIN, format!("not ready: {why}\n"))
            }
        };
        let page = async |site: State<Arc<Self>>| {
            reply(StatusCode::OK, metrics::CONTENT_TYPE, Box::pin(site.page()).await)
        };
        let known = "not found; the paths are /health/live, /health/ready and /metrics\n";
        Router::new()
            .route("/health/live", get(live))
            .route("/health/ready", get(ready))
            .route("/metrics", get(page))
            .fallback(async move || reply(StatusCode::NOT_FOUND, PLAIN, known.into()))
            .with_state(self)
    }
}

impl HealthSite {
    fn new(ports: Arc<Ports>, health: Arc<dyn HealthPort>) -> Self {
        Self {
            ports,
            health,
            queue_ages: Mutex::default(),
            queue_states: StateCache::default(),
            accounting: Mutex::default(),
        }
    }

    async fn page(&self) -> String {
        let text = metrics::text(&self.snapshot().await);
        let process = tokio::task::spawn_blocking(process_metrics::metrics).await;
        let text = text + &metrics::senders::metrics(&self.ports).await;
        text + &process.unwrap_or_default()
    }

    fn checked_readiness(&self) -> Result<(), String> {
        self.readiness().inspect(|()| self.ports.meta.health().note_readiness_check())
    }

    fn readiness(&self) -> Result<(), String> {
        let (groups, leaving) = (self.health.groups(), self.health.leaving());
        let node = self.ports.runtime.figures();
        health::ready(&node, &groups, leaving).map_err(|reason| reason.to_string())?;
        own_refusal(&self.ports).map_or(Ok(()), |reason| Err(reason.to_string()))
    }

    /// The status of accounting. While the store does not answer, no row can be read for the
    /// collector either, so the result is the latest status with an error.
    async fn accounting(&self) -> AcctReplica {
        let status = timeout(STORE_TIMEOUT, self.ports.accounting.figures()).await;
        let mut latest = self.accounting.lock().await;
        match status {
            Ok(status) => *latest = status.here,
            Err(_) => "the store does not answer".clone_into(&mut latest.error),
        }
        latest.clone()
    }

    async fn snapshot(&self) -> MetricsSnapshot {
        let ports = &self.ports;
        let (counted, oldest, accounting) = tokio::join!(
            timeout(STORE_TIMEOUT, ports.queue.counted()),
            timeout(STORE_TIMEOUT, ports.queue.oldest_of_all()),
            self.accounting()
        );
        let queues = ports.queue.queues();
        let breakdown = Breakdown::new(
            ports.delivery.labelled_attempts(),
            &queues,
            &ports.delivery.connections_by_queue(),
            &ports.queue.queued_by_tenant(),
        );
        let largest = breakdown.largest_queues(queue_ages::QUEUES_MAX);
        let judged = breakdown.largest_queues(queue_states::QUEUES_MAX);
        let judged = judged.into_iter().map(ToString::to_string).collect();
        let (queue_ages, queue_states) = tokio::join!(
            async { self.queue_ages.lock().await.of(&*ports.queue, &largest).await },
            self.queue_states.of(ports, judged)
        );
        let files = accounting.files.into_iter();
        let listings = ports.monitor.listings.lock().clone();
        MetricsSnapshot {
            now: Timestamp::now(),
            version: convoy_base::version(),
            node: ports.runtime.figures(),
            machine: ports.meta.health().own(),
            floating: ports.meta.floating().view(),
            listings,
            findings: ports.monitor.findings.latest().all_findings.clone(),
            shaping: crate::queues::shaping::controllers(ports),
            readiness: self.readiness(),
            groups: self.health.groups(),
            step_downs: ports.meta.health().process().step_downs(),
            stalls: stalls(ports),
            certificates: self.health.certificates(),
            expiring: self.health.expiring_certificates(Timestamp::now()),
            unknown: self.health.marked_unknown(),
            is_counted: counted.is_ok(),
            queues: queues.len() as u64,
            recipients: queues.iter().map(|(_, figures)| figures.recipients).sum(),
            bytes: queues.iter().map(|(_, figures)| figures.bytes).sum(),
            oldest: oldest.ok().flatten(),
            held: held(ports, &queues),
            tripped: crate::queues::pause::list::tripped(ports),
            inbound: ports.ingress.connections().current,
            outbound: ports.delivery.connections().current,
            accepted: ports.ingress.accepted(),
            delivered: ports.delivery.delivered(),
            attempts: ports.delivery.attempts(),
            breakdown,
            causes: ports.delivery.failures_by_cause(),
            queue_ages,
            queue_states,
            waiting_rows: accounting.waiting_rows,
            accounting_fails: !accounting.error.is_empty(),
            webhooks: files.filter_map(|file| Some((file.target, file.webhook?))).collect(),
            event_webhooks: crate::webhooks::posted_here(ports),
            tls: ports.delivery.tls_since_start(),
            client_tls: ports.ingress.tls_since_start(),
            signatures: ports.delivery.signatures(),
            suppressed: ports.delivery.suppressed_recipients(),
            tenant_refusals: ports.ingress.tenant_refusals(),
            filter_verdicts: ports.ingress.filter_verdicts(),
            unsigned: ports.delivery.unsigned_messages(),
            alignment: ports.delivery.alignment_counts(),
            failed_logins: convoy_secret::login::counts(),
        }
    }
}

/// Whether each group's log is stalled. A group is omitted if this node is a follower in contact
/// with the leader, because such a follower cannot detect a stall.
fn stalls(ports: &Ports) -> Vec<(GroupId, bool)> {
    let (me, groups) = (ports.cluster.me(), ports.cluster.groups().into_iter());
    let known =
        groups.filter(|one| one.stalled || (one.leader == Some(me) && one.voters.contains(&me)));
    known.map(|one| (one.group, one.stalled)).collect()
}

/// Counts the recipients that are held back. Unlike the states of queues, this covers all mail.
fn held(ports: &Ports, queues: &[(QueueName, QueueStats)]) -> [(&'static str, u64); 5] {
    let (paused, modes) = (PauseMatcher::new(&ports.queue.pause_rules()), Modes::new(ports));
    let sum = |is_held: &dyn Fn(&QueueName) -> bool| {
        let held = queues.iter().filter(|(queue, _)| is_held(queue));
        held.map(|(_, figures)| figures.recipients).sum()
    };
    let tenants = ports.queue.queued_by_tenant().into_iter();
    let tenants = tenants.filter(|(tenant, _)| paused.is_tenant_held(tenant));
    let jobs = ports.queue.tenant_jobs().into_iter();
    let jobs = jobs.filter(|(job, _)| paused.is_tenant_job_paused(&job.tenant, &job.id));
    [
        ("pause", sum(&|queue| paused.paused_by(queue).is_some())),
        ("backoff", sum(&|queue| modes.backoff(queue).is_some())),
        ("tenant", tenants.map(|(_, recipients)| recipients).sum()),
        ("job", jobs.map(|(_, figures)| figures.recipients).sum()),
        ("hold", ports.queue.held_recipients()),
    ]
}
