//! The `Overview` call: the findings of the cluster, its nodes, and the providers in trouble.
//!
//! Each node describes itself and a bounded number of its providers. The node that was asked merges
//! these reports with `cluster status` and the table of outcomes. It then asks the nodes that have
//! answered for a census of those providers' queues. Nodes are asked concurrently, and the call
//! needs no quorum.

mod accounting;
mod counters;
mod health;
mod keys;
mod list;
mod node;
mod pauses;
mod providers;
mod receivers;
mod recent;
mod relevance;
mod sending;
mod stuck;
mod survey;
mod trouble;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_message::attempt_stats::RECENT_WINDOW;
use convoy_proto::admin as proto;
use convoy_proto::finding::{Area, Kind, highest};
use futures_util::future::BoxFuture;

use self::recent::Recent;
use self::relevance::Relevance;
use crate::cluster::{addresses, machines};
use crate::notifications;
use crate::objects::commit::directory;
use crate::objects::signing_keys::sealing;
use crate::ports::Ports;
use crate::queues::state::{self, Circumstances};
use crate::queues::{pause, shaping, waves};
use crate::rpc::fan_out::{self, Scope};

/// How long a node waits for its queued recipients to be counted after startup or a snapshot.
const COUNT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a node waits for the survey of its queues. Together with [`COUNT_TIMEOUT`] it is below
/// [`fan_out::DEADLINE`], so that a slow node still reports its health.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(1400);
/// How often a node renews its list of findings if no client asks for the overview.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);
/// The most findings from one source that a node reports.
const REPORTED_MAX: usize = 500;

/// Asks all nodes for their findings, and makes the result this node's latest list.
pub fn renew(ports: &Arc<Ports>) -> BoxFuture<'_, proto::OverviewReply> {
    Box::pin(overview(ports, Scope::Everywhere))
}

/// Keeps this node's list of findings current, until it is dropped.
pub async fn watch(ports: Arc<Ports>) {
    tokio::time::sleep(WATCH_INTERVAL).await;
    loop {
        let left = WATCH_INTERVAL.saturating_sub(ports.monitor.findings.age());
        if left.is_zero() {
            renew(&ports).await;
        } else {
            tokio::time::sleep(left).await;
        }
    }
}

/// The overview of the nodes in `scope`.
pub(crate) async fn overview(ports: &Arc<Ports>, scope: Scope) -> proto::OverviewReply {
    if scope == Scope::Here {
        return here(ports).await;
    }
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        Ok(peer.overview(proto::OverviewRequest {}).await?.into_inner())
    });
    let recent = Box::pin(Recent::read(ports));
    let (status, (others, _), own, recent) =
        tokio::join!(health::steady::status(ports, scope), others, here(ports), recent);
    let (pauses, window_ms) = (own.pauses, own.window_ms);
    let mut reports: health::Reports = others.into_iter().map(|(id, one)| (id.0, one)).collect();
    reports.insert(status.me, own);
    let providers = judged_providers(ports, &reports, &recent).await;
    let mut reply = proto::OverviewReply {
        queued_recipients: reports.values().map(|one| one.queued_recipients).sum(),
        connections: reports.values().map(|one| one.connections).sum(),
        pauses,
        window_ms,
        providers,
        waves: waves::active(ports),
        ..health::assess(&status, &machines::silences(ports), &reports, addresses::findings(ports))
    };
    let [listed, unlisted] = all_findings(ports, &reply, &reports);
    reply.all_findings = listed;
    notifications::silences::mark(ports, &mut reply.all_findings);
    reply.all_findings.sort_by_key(|one| one.silenced_until_ms > 0);
    reply.headline = health::headline(&status, &reply.nodes, &reply.all_findings);
    ports.monitor.findings.publish(&reply, unlisted);
    reply
}

/// The findings about health in `reply`, and the advisory ones: the list, and what it only counts.
fn all_findings(
    ports: &Ports,
    reply: &proto::OverviewReply,
    reports: &health::Reports,
) -> [Vec<proto::HealthFinding>; 2] {
    let of_nodes = reports.values().flat_map(|report| &report.all_findings);
    // The health names only a few external findings, so they are taken from the nodes' lists.
    let is_external = |one: &proto::HealthFinding| one.area() == Some(Area::External);
    let mut texts = HashSet::new();
    let external: Vec<_> = of_nodes
        .clone()
        .filter(|one| is_external(one) && texts.insert(one.text.clone()))
        .cloned()
        .collect();
    let mut found = reply.findings.clone();
    found.retain(|one| !is_external(one) && !texts.contains(&one.text));
    found.extend(external);
    found.extend(of_nodes.filter(|one| one.is_advisory).cloned());
    list::join_outages(&mut found);
    add_receiver_findings(ports, reply, &mut found, &listed_providers(ports, reports));
    found.extend(keys::different_keys(reports));
    // Several nodes report one listing, which must be weighed once.
    let mut found = list::merge(found);
    receivers::weigh_listings(&mut found, reports.values().flat_map(|report| &report.providers));
    let mut all = list::shorten(list::merge(found));
    // Another call may have published a list since this node made its report.
    let own = ports.monitor.findings.starts();
    let starts = reports.values().flat_map(|report| &report.starts).chain(&own);
    for part in &mut all {
        list::set_starts(part, starts.clone(), Timestamp::now().as_millis());
    }
    all
}

/// The providers that have a finding in the latest list of any node.
fn listed_providers(ports: &Ports, reports: &health::Reports) -> HashSet<String> {
    let (own, name) = (ports.monitor.findings.starts(), Kind::ProviderInTrouble.of("", "").name);
    let all = reports.values().flat_map(|report| &report.starts).chain(&own);
    all.filter(|it| it.name == name).map(|it| it.subject.clone()).collect()
}

fn add_receiver_findings(
    ports: &Ports,
    reply: &proto::OverviewReply,
    found: &mut Vec<proto::HealthFinding>,
    listed: &HashSet<String>,
) {
    let (config, waves) = (ports.runtime.config(), waves::rows(ports));
    let relevance = Relevance::new(&config, &waves, Timestamp::now());
    let current = reply
        .providers
        .iter()
        .map(|one| relevance.current(one, |queue| sending::is_stranded(ports, &config, queue)));
    let setting = receivers::Setting {
        config: &config,
        waves: &reply.waves,
        all_waves: &waves,
        controllers: &shaping::controllers(ports),
        is_in_use: &|at, ip| relevance.is_in_use(at, ip),
        is_listed: &|name| listed.contains(name),
        now_ms: Timestamp::now().as_millis(),
    };
    receivers::add(found, &current.collect::<Vec<_>>(), &setting);
}

/// This node's advisory findings. Other nodes may report the same ones.
fn shared_findings(ports: &Ports) -> Vec<proto::HealthFinding> {
    let of_listings = sending::listings(&ports.monitor.listings.lock());
    let sources = [
        of_listings,
        sending::stranded(ports),
        sending::unverified_logins(ports),
        crate::config::references::findings(&directory(ports), &ports.runtime.config()),
        sending::paused_by_breakers(ports),
        sending::reported_by_breakers(ports),
        pauses::forgotten(ports.queue.as_ref(), &pause::list::all(ports), Timestamp::now()),
        counters::findings(ports, monotonic()),
        crate::external::backlogs(&crate::webhooks::posted_here(ports), Timestamp::now()),
        accounting::findings(ports),
        keys::findings(ports),
        notifications::findings(ports),
    ];
    sources.into_iter().flat_map(|found| found.into_iter().take(REPORTED_MAX)).collect()
}

/// Runs work that is linear in the number of queues, which is too long for an async worker.
async fn in_time<T: Send + 'static>(ports: &Arc<Ports>, work: fn(&Ports) -> T) -> Option<T> {
    let ports = Arc::clone(ports);
    let working = tokio::task::spawn_blocking(move || work(&ports));
    tokio::time::timeout(SURVEY_TIMEOUT, working).await.ok()?.ok()
}

/// The providers in the nodes' reports, with the trouble that the state of each one's queue shows.
async fn judged_providers(
    ports: &Ports,
    reports: &health::Reports,
    recent: &Recent,
) -> Vec<proto::ProviderOverview> {
    let (rows, around) =
        (reports.values().flat_map(|one| &one.providers), Circumstances::new(ports));
    let listed = listed_providers(ports, reports);
    let is_delayed = |provider: &str| around.is_delayed(provider) || listed.contains(provider);
    let mut merged = providers::merge(rows, recent, is_delayed);
    let queues = stuck::queues(&merged);
    let states = state::of_names(ports, |node| reports.contains_key(&node.0), queues).await;
    stuck::mark(ports, &mut merged, &states, &|provider| listed.contains(provider)).await;
    providers::judge(merged, &states)
}

/// This node's report. It lists the node as missing if its figures are incomplete.
async fn here(ports: &Arc<Ports>) -> proto::OverviewReply {
    let is_counted = tokio::time::timeout(COUNT_TIMEOUT, ports.queue.counted()).await.is_ok();
    let (survey, shared, of_senders) = tokio::join!(
        in_time(ports, survey::survey),
        in_time(ports, shared_findings),
        sending::unusual_senders(ports)
    );
    let is_complete = is_counted && survey.is_some() && shared.is_some();
    let survey::Survey { queued_recipients, providers } = survey.unwrap_or_default();
    let (refusing, of_machine) = (machines::own_refusal(ports), machines::own_findings(ports));
    let (mut own, mut findings) =
        node::assess(ports.cluster.me(), &ports.runtime.figures(), refusing, of_machine);
    let external_findings = crate::external::findings(ports);
    let named = crate::external::named(ports, REPORTED_MAX);
    let mut all_findings =
        list::merge([findings.clone(), named, shared.unwrap_or_default(), of_senders].concat());
    findings.extend(external_findings.iter().cloned());
    let starts = ports.monitor.findings.starts();
    list::set_starts(&mut all_findings, starts.iter(), Timestamp::now().as_millis());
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
        all_findings,
        starts,
        sealing_key: Some(sealing::ids_here(ports).ids.into_iter().next().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;

    use super::*;
    use crate::ports::dkim_faults::DkimFault;
    use crate::testing;

    #[tokio::test]
    async fn the_list_names_more_wrong_records_than_the_health() {
        let runtime = testing::Runtime::new(Config::from_text("").unwrap());
        let ports = Arc::new(testing::ports(Arc::new(runtime)));
        let fault = |n: u32| DkimFault {
            name: format!("s{n}._domainkey.a.example"),
            domain: "a.example".into(),
            tenant: String::new(),
            problem: "no record".into(),
            was_published: true,
        };
        *ports.monitor.dkim_faults.lock() = (0..53).map(fault).collect();
        let report = here(&ports).await;
        let reports = health::Reports::from([(1, report.clone()), (2, report.clone())]);
        let [all, _] = all_findings(&ports, &report, &reports);
        for (findings, named, rest) in [(&report.findings, 3, "50 more DKIM"), (&all, 50, "3 more")]
        {
            let found: Vec<_> = findings.iter().filter(|it| it.is(Kind::DkimRecordWrong)).collect();
            assert_eq!(found.len(), named + 1);
            assert!(found[named].evidence.starts_with(rest), "{:?}", found[named]);
        }
    }
}
