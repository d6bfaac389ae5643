//! Carries each node's counts to the leader of the meta group, commits the leader's decisions, and
//! applies the committed limits.
//!
//! A report that cannot be delivered is dropped. Without a leader, the last limits stay in force.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::GroupId;
use convoy_schema::shaping::shaping_client::ShapingClient;
use convoy_schema::shaping::shaping_server::{self, ShapingServer};
use convoy_schema::shaping::{ReportReply, ReportRequest, Update};
use convoy_state::api::{Meta, Peers};
use convoy_state::meta::model::Change;
use convoy_state::meta::shaping::MAX_UPDATES;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use super::Shaping;
use super::coordinator::{self, Coordinator};
use super::row::millis;
use crate::limits::Limits;
use crate::runtime::Runtime;

/// Nodes report this many times in the shortest control period, but at least once a second.
const REPORTS_PER_INTERVAL: u32 = 10;
const MAX_REPORT_PERIOD: Duration = Duration::from_secs(1);
/// How often the leader looks for complete windows while it has any.
const DECISION_PERIOD: Duration = Duration::from_millis(100);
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
    loop {
        shaping.meters.started.notified().await;
        let (mut since, mut period) = (monotonic(), DECISION_PERIOD);
        loop {
            sleep(period).await;
            let (samples, now) = (shaping.meters.take(), monotonic());
            let Some(shortest) = samples.iter().map(|sample| sample.interval_ms).min() else {
                break;
            };
            period =
                (Duration::from_millis(shortest) / REPORTS_PER_INTERVAL).min(MAX_REPORT_PERIOD);
            let elapsed_ms = millis(now - std::mem::replace(&mut since, now));
            let report = ReportRequest { node: meta.me().0, elapsed_ms, samples };
            if let Err(error) = send(shaping, meta, peers, report).await {
                tracing::debug!("cannot report the replies for adaptive shaping: {error}");
            }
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
        sleep(if is_idle { EXPIRY_PERIOD } else { DECISION_PERIOD }).await;
        if meta.leader(GroupId::META) != Some(meta.me()) {
            *shaping.coordinator.lock() = Coordinator::default();
            continue;
        }
        let (stored, now) = (shaping.controllers(), monotonic());
        let mut updates = shaping.coordinator.lock().decide(&stored, now, meta.now());
        if now >= expiry_at {
            updates.extend(coordinator::expired(&stored, meta.now()));
            expiry_at = now + EXPIRY_PERIOD;
        }
        let is_new = |update: &Update| update.controller.as_ref().is_some_and(|c| c.revision == 0);
        updates.retain(|update| !(stored.is_full() && is_new(update)));
        for batch in updates.chunks(MAX_UPDATES) {
            commit(meta, batch).await;
        }
    }
}

/// A decision that is lost is made again from the next window.
async fn commit(meta: &dyn Meta, batch: &[Update]) {
    let updates = batch.iter().map(|update| Update { node: meta.me().0, ..update.clone() });
    match timeout(PROPOSAL_TIMEOUT, meta.change(Change::shape(updates.collect()))).await {
        Ok(Ok(_)) => {
            for update in batch.iter().filter(|update| !update.action.is_empty()) {
                tracing::info!("adaptive shaping: {}: {}", update.action, update.evidence);
            }
        }
        Ok(Err(error)) => tracing::warn!("adaptive shaping cannot store its limits: {error}"),
        Err(_) => tracing::warn!("adaptive shaping cannot store its limits: no reply in time"),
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
