//! Carries each node's counts to the leader of the meta group, commits the leader's decisions, and
//! applies the committed limits.
//!
//! A report that cannot be delivered is dropped. Without a leader, the last limits stay in force.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::GroupId;
use convoy_base::retry::Retry;
use convoy_proto::shaping::shaping_client::ShapingClient;
use convoy_proto::shaping::shaping_server::{self, ShapingServer};
use convoy_proto::shaping::{ReportReply, ReportRequest};
use convoy_state::api::{Meta, Peers, ReportError};
use convoy_state::meta::model::Change;
use convoy_state::meta::shaping::{Controllers, MAX_UPDATES};
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use super::Shaping;
use super::coordinator::{Coordinator, Decisions, expiry};
use super::row::millis;
use super::window::report_period;
use crate::limits::Limits;
use crate::runtime::Runtime;

/// How often the leader looks for complete windows while it has any.
const DECISION_PERIOD: Duration = Duration::from_millis(100);
/// Each look visits all watched addresses, so the period is at least this long for each of them.
const PERIOD_PER_ADDRESS: Duration = Duration::from_micros(500);
/// How often it looks for expired overrides and controllers.
const EXPIRY_PERIOD: Duration = Duration::from_secs(1);
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a report.
const MAX_REPORT_BYTES: usize = 16 << 20;

/// Runs adaptive shaping until the node stops.
pub(crate) async fn run(
    shaping: Arc<Shaping>,
    limits: Arc<Limits>,
    runtime: Arc<Runtime>,
    meta: Arc<dyn Meta>,
    peers: Arc<dyn Peers>,
) {
    tokio::select! {
        () = runtime.stopped() => {}
        () = send_reports(&shaping, &*meta, &*peers) => {}
        () = decide(&shaping, &*meta) => {}
        () = apply_limits(&shaping, &limits) => {}
    }
}

async fn send_reports(shaping: &Shaping, meta: &dyn Meta, peers: &dyn Peers) {
    // Only for its log: no report is repeated, and the next one has new replies.
    let mut retry = Retry::default();
    loop {
        shaping.meters.started.notified().await;
        let (mut since, mut period) = (monotonic(), DECISION_PERIOD);
        loop {
            sleep(period).await;
            let (samples, now) = (shaping.meters.take(), monotonic());
            let Some(shortest) = samples.iter().map(|sample| sample.interval_ms).min() else {
                break;
            };
            period = report_period(Duration::from_millis(shortest));
            let elapsed_ms = millis(now - std::mem::replace(&mut since, now));
            let report = ReportRequest { node: meta.me().0, elapsed_ms, samples };
            let sent = send(shaping, meta, peers, report).await;
            retry.note("report the replies for adaptive shaping", sent);
        }
    }
}

async fn send(
    shaping: &Shaping,
    meta: &dyn Meta,
    peers: &dyn Peers,
    report: ReportRequest,
) -> Result<(), String> {
    let leader = meta.leader(GroupId::META).ok_or("the meta group has no leader")?;
    if leader == meta.me() {
        shaping.receive(report);
        return Ok(());
    }
    let mut client = ShapingClient::new(peers.channel(leader)?);
    let sent = timeout(peers.call_timeout(REPORT_TIMEOUT), client.report(report)).await;
    sent.map_err(|late| late.to_string())?.map(drop).map_err(|status| status.to_string())
}

async fn decide(shaping: &Shaping, meta: &dyn Meta) {
    let mut expiry_at = monotonic();
    loop {
        let is_idle = shaping.coordinator.lock().is_empty();
        let period = PERIOD_PER_ADDRESS.mul_f64(shaping.coordinator.lock().watched as f64);
        sleep(if is_idle { EXPIRY_PERIOD } else { period.clamp(DECISION_PERIOD, EXPIRY_PERIOD) })
            .await;
        if meta.leader(GroupId::META) != Some(meta.me()) {
            *shaping.coordinator.lock() = Coordinator::default();
            continue;
        }
        let (stored, now) = (shaping.controllers(), monotonic());
        let decisions = shaping.coordinator.lock().decide(&stored, now, meta.now());
        commit(meta, &stored, decisions).await;
        if now >= expiry_at {
            let stored = shaping.controllers();
            commit(meta, &stored, expiry::expired(&stored, meta.now())).await;
            expiry_at = now + EXPIRY_PERIOD;
        }
    }
}

/// Commits the changes that the room for controllers allows. Scoped ones come
/// first, so that a domain is limited before the cuts of an address are undone.
async fn commit(meta: &dyn Meta, stored: &Controllers, decisions: Decisions) {
    let Decisions { mut addresses, mut scoped } = decisions;
    scoped.retain_mut(|update| {
        update.node = meta.me().0;
        update.scoped.as_ref().is_some_and(|row| {
            let has_room = || stored.has_room_for_scoped(&row.state().provider, row.scope());
            row.state().revision > 0 || has_room()
        })
    });
    addresses.retain_mut(|update| {
        update.node = meta.me().0;
        update.controller.as_ref().is_some_and(|row| row.revision > 0 || !stored.is_full())
    });
    for batch in scoped.chunks(MAX_UPDATES) {
        if is_committed(meta.shape_scoped(batch.to_vec())).await {
            batch.iter().for_each(|update| log(&update.action, &update.evidence));
        }
    }
    for batch in addresses.chunks(MAX_UPDATES) {
        if is_committed(meta.change(Change::shape(batch.to_vec()))).await {
            batch.iter().for_each(|update| log(&update.action, &update.evidence));
        }
    }
}

/// A decision that is lost is made again from the next window.
async fn is_committed<T>(proposal: impl Future<Output = Result<T, ReportError>>) -> bool {
    match timeout(PROPOSAL_TIMEOUT, proposal).await {
        Ok(Ok(_)) => return true,
        Ok(Err(error)) => tracing::warn!("adaptive shaping cannot store its limits: {error}"),
        Err(_) => tracing::warn!("adaptive shaping cannot store its limits: no reply in time"),
    }
    false
}

fn log(action: &str, evidence: &str) {
    if !action.is_empty() {
        tracing::info!("adaptive shaping: {action}: {evidence}");
    }
}

/// Applies changed connection limits to the open connections. Rates need nothing, because they are
/// looked up for each message, and at least once a second while mail waits for them.
async fn apply_limits(shaping: &Shaping, limits: &Limits) {
    let mut cluster = shaping.cluster.clone();
    let mut known = shaping.controllers();
    while cluster.changed().await.is_ok() {
        let current = shaping.controllers();
        if Arc::ptr_eq(&known, &current) {
            continue;
        }
        for (source, row) in known.all().chain(current.all()) {
            let [old, new] = [&known, &current]
                .map(|all| all.get(&row.provider, source).and_then(|row| row.limits?.connections));
            if old != new {
                limits.resize(&shaping.connections(&row.provider, source));
            }
        }
        known = current;
    }
}

impl Shaping {
    fn receive(&self, report: ReportRequest) {
        let stored = self.controllers();
        self.coordinator.lock().report(report, &stored, monotonic());
    }
}

/// The gRPC service that takes the reports of other nodes.
pub struct ShapingService(Arc<Shaping>);

impl ShapingService {
    pub(crate) fn server(shaping: Arc<Shaping>) -> ShapingServer<Self> {
        ShapingServer::new(Self(shaping)).max_decoding_message_size(MAX_REPORT_BYTES)
    }
}

#[tonic::async_trait]
impl shaping_server::Shaping for ShapingService {
    async fn report(
        &self,
        report: Request<ReportRequest>,
    ) -> Result<Response<ReportReply>, Status> {
        self.0.receive(report.into_inner());
        Ok(Response::new(ReportReply {}))
    }
}
