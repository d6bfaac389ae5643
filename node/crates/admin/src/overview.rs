//! The `Overview` call: the health of the cluster, its nodes, and the providers in trouble.
//!
//! Each node describes itself and a bounded number of its providers. The node that was asked merges
//! these reports with `cluster status` and the table of outcomes. It then asks the nodes that have
//! answered for a census of one queue of each provider. Nodes are asked concurrently, and the call
//! needs no quorum.

mod health;
mod node;
mod providers;
mod recent;
mod survey;
mod trouble;

use std::sync::Arc;
use std::time::Duration;

use convoy_message::attempt_stats::RECENT_WINDOW;
use convoy_schema::admin as proto;
use convoy_schema::finding::highest;

use self::recent::Recent;
use crate::cluster::{addresses, machines};
use crate::ports::Ports;
use crate::queues::state::{self, Circumstances};
use crate::queues::{pause, waves};
use crate::rpc::fan_out::{self, Scope};

/// How long a node waits for its queued recipients to be counted after startup or a snapshot.
const COUNT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a node waits for the survey of its queues. Together with [`COUNT_TIMEOUT`] it is below
/// [`fan_out::DEADLINE`], so that a slow node still reports its health.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(1400);

/// The overview of the nodes in `scope`.
pub(crate) async fn overview(ports: &Arc<Ports>, scope: Scope) -> proto::OverviewReply {
    if scope == Scope::Here {
        return here(ports).await;
    }
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        let mut report = peer.overview(proto::OverviewRequest {}).await?.into_inner();
        let findings = report.findings.iter_mut().chain(&mut report.external_findings);
        findings.for_each(proto::HealthFinding::complete);
        Ok(report)
    });
    let recent = Box::pin(Recent::read(ports));
    let (status, (others, _), own, recent) =
        tokio::join!(health::steady::status(ports, scope), others, here(ports), recent);
    let (pauses, window_ms) = (own.pauses, own.window_ms);
    let mut reports: health::Reports = others.into_iter().map(|(id, one)| (id.0, one)).collect();
    reports.insert(status.me, own);
    let providers = judged_providers(ports, &reports, &recent).await;
    proto::OverviewReply {
        queued_recipients: reports.values().map(|one| one.queued_recipients).sum(),
        connections: reports.values().map(|one| one.connections).sum(),
        pauses,
        window_ms,
        providers,
        waves: waves::active(ports),
        ..health::assess(&status, &machines::silences(ports), &reports, addresses::findings(ports))
    }
}

/// The providers in the nodes' reports, with the trouble that the state of each one's queue shows.
async fn judged_providers(
    ports: &Ports,
    reports: &health::Reports,
    recent: &Recent,
) -> Vec<proto::ProviderOverview> {
    let (rows, around) =
        (reports.values().flat_map(|one| &one.providers), Circumstances::new(ports));
    let merged = providers::merge(rows, recent, |provider| around.is_delayed(provider));
    let with_mail = merged.iter().filter(|provider| provider.queued_recipients > 0);
    let queues = with_mail.map(|provider| provider.queue.clone()).collect();
    let states = state::of_names(ports, |node| reports.contains_key(&node.0), queues).await;
    providers::judge(merged, &states)
}

/// This node's report. It lists the node as missing if its figures are incomplete.
async fn here(ports: &Arc<Ports>) -> proto::OverviewReply {
    let is_counted = tokio::time::timeout(COUNT_TIMEOUT, ports.queue.counted()).await.is_ok();
    // The survey is linear in the number of queues, which is too long for an async worker.
    let shared = Arc::clone(ports);
    let surveying = tokio::task::spawn_blocking(move || survey::survey(&shared));
    let survey = tokio::time::timeout(SURVEY_TIMEOUT, surveying).await.ok().and_then(Result::ok);
    let is_complete = is_counted && survey.is_some();
    let survey::Survey { queued_recipients, providers } = survey.unwrap_or_default();
    let (refusing, of_machine) = (machines::own_refusal(ports), machines::own_findings(ports));
    let (mut own, mut findings) =
        node::assess(ports.cluster.me(), &ports.runtime.figures(), refusing, of_machine);
    let external_findings = crate::external::findings(ports);
    findings.extend(external_findings.iter().cloned());
    own.queued_recipients = queued_recipients;
    own.connections = ports.delivery.connections().current;
    proto::OverviewReply {
        level: highest(&findings).into(),
        headline: format!("Only n{} was asked, so the health of the cluster is unknown.", own.id),
        findings,
        queued_recipients,
        connections: own.connections,
        pauses: pause::list::all(ports).len() as u64,
        window_ms: u64::try_from(RECENT_WINDOW.as_millis()).unwrap_or(u64::MAX),
        providers,
        missing: if is_complete { Vec::new() } else { vec![own.name.clone()] },
        nodes: vec![own],
        external_findings,
        waves: waves::active(ports),
    }
}
