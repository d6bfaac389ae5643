//! The `show status`, `show version` and `reset counters` calls.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::clock::Timestamp;
use convoy_config::model::processors::ProcessorKind;
use convoy_config::settings::DeliveryType;
use convoy_proto::admin as proto;
use convoy_state::model::{Pressure, QueueStats};

use super::window::{Tally, Windows};
use crate::cluster::machines::own_refusal;
use crate::objects::signing_keys::sealing;
use crate::ports::{ConnectionCounts, NodeSnapshot, Ports, RunState};
use crate::rpc::fan_out::{self, Scope};

/// The versions of `mtad` and of the admin protocol.
pub(crate) fn version() -> proto::VersionReply {
    proto::VersionReply {
        api: proto::Api::Current as u32,
        version: convoy_base::version().to_owned(),
    }
}

/// Maximum number of domain hashes that a node sends so that distinct domains can be counted across
/// the cluster. If a node has more domains, the count is approximate.
const DOMAINS_MAX: usize = 1 << 18;

/// The status, summed over the nodes in `scope`.
pub(crate) async fn status(ports: &Ports, scope: Scope) -> proto::StatusReply {
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        Ok(peer.status(proto::StatusRequest {}).await?.into_inner())
    });
    let (others, missing) = others.await;
    ports.queue.counted().await;
    let mut own = here(ports);
    if others.is_empty() && missing.is_empty() {
        return match scope {
            Scope::Here => own,
            Scope::Everywhere => proto::StatusReply {
                smtp_domains: vec![],
                other_domains: vec![],
                queue_types: sum_types(std::slice::from_mut(&mut own)),
                ..own
            },
        };
    }
    let nodes = std::iter::once(own).chain(others.into_iter().map(|(_, reply)| reply)).collect();
    total(nodes, missing)
}

/// The status of this node.
fn here(ports: &Ports) -> proto::StatusReply {
    let node = ports.runtime.figures();
    let (inbound, outbound) = ports.monitor.windows();
    let QueueSums { smtp, other, smtp_domains, other_domains, types } = queue_totals(ports);
    let (smtp_queues, other_queues, refusing) = (smtp, other, refusing(ports, &node));
    let damage = damaged_files(&node);
    proto::StatusReply {
        version: convoy_base::version().to_owned(),
        host_name: node.host_name,
        node: node.node.0,
        time_now_ms: Timestamp::now().as_millis(),
        started_ms: node.started.as_millis(),
        state: run_state(node.state).into(),
        traffic: Some(proto::TrafficBoth {
            inbound: Some(windows(inbound)),
            outbound: Some(windows(outbound)),
        }),
        inbound: Some(connections(ports.ingress.connections(), node.most_inbound)),
        outbound: Some(connections(ports.delivery.connections(), node.most_outbound)),
        smtp_queues,
        other_queues,
        store: Some(proto::Store { free_bytes: node.free_bytes, refusing }),
        partitions: node.partitions,
        nodes: Vec::new(),
        missing: Vec::new(),
        smtp_domains,
        other_domains,
        tunnels: Some(node.tunnels),
        damage,
        queue_types: types,
        sealing_key: sealing::ids_here(ports).ids.into_iter().next().unwrap_or_default(),
        sealing_warnings: sealing::warnings_here(ports),
        level: ports.meta.cluster().borrow().level,
    }
}

fn damaged_files(node: &NodeSnapshot) -> Vec<proto::DamagedFile> {
    let files = node.damage.iter().map(|damage| proto::DamagedFile {
        node: node.node.0,
        kind: damage.kind.name().to_owned(),
        path: damage.path.display().to_string(),
        problem: damage.problem.clone(),
        repair: damage.repair.name().to_owned(),
    });
    files.collect()
}

/// Sums the nodes' status replies. The first reply must be this node's: the result takes its name
/// and its times from that reply.
fn total(mut nodes: Vec<proto::StatusReply>, missing: Vec<proto::Missing>) -> proto::StatusReply {
    let mut sum = nodes.first().cloned().unwrap_or_default();
    let (mut smtp, mut other) = (BTreeSet::new(), BTreeSet::new());
    for (n, node) in nodes.iter_mut().enumerate() {
        smtp.extend(std::mem::take(&mut node.smtp_domains));
        other.extend(std::mem::take(&mut node.other_domains));
        if n == 0 {
            continue;
        }
        sum.traffic = Some(both(sum.traffic, node.traffic));
        sum.inbound = Some(connections_sum(sum.inbound, node.inbound));
        sum.outbound = Some(connections_sum(sum.outbound, node.outbound));
        sum.smtp_queues = Some(queues_sum(sum.smtp_queues, node.smtp_queues));
        sum.other_queues = Some(queues_sum(sum.other_queues, node.other_queues));
        sum.tunnels = Some(tunnels_sum(sum.tunnels, node.tunnels));
        for theirs in &node.partitions {
            match sum.partitions.iter_mut().find(|ours| ours.name == theirs.name) {
                Some(ours) if theirs.leader > 0 && theirs.term > ours.term => {
                    ours.clone_from(theirs);
                }
                Some(_) => {}
                None => sum.partitions.push(theirs.clone()),
            }
        }
    }
    let mine = sum.node;
    for partition in &mut sum.partitions {
        partition.led = partition.leader == mine;
    }
    if let Some(queues) = &mut sum.smtp_queues {
        queues.domains = smtp.len() as u64;
    }
    if let Some(queues) = &mut sum.other_queues {
        queues.domains = other.len() as u64;
    }
    sum.queue_types = sum_types(&mut nodes);
    nodes.sort_by_key(|node| node.node);
    sum.damage = nodes.iter().flat_map(|node| node.damage.clone()).collect();
    sum.sealing_warnings = sealing::warnings_of(&nodes);
    proto::StatusReply { nodes, missing, smtp_domains: vec![], other_domains: vec![], ..sum }
}

/// Sums the nodes' totals by queue type, and removes the hashes of the domains from their replies.
fn sum_types(nodes: &mut [proto::StatusReply]) -> Vec<proto::QueueType> {
    let mut sums: BTreeMap<String, (proto::QueueTotals, BTreeSet<u64>)> = BTreeMap::new();
    for kind in nodes.iter_mut().flat_map(|node| &mut node.queue_types) {
        let (totals, domains) = sums.entry(kind.name.clone()).or_default();
        *totals = queues_sum(Some(*totals), kind.totals);
        domains.extend(std::mem::take(&mut kind.domains));
        totals.domains = domains.len() as u64;
    }
    let kind =
        |(name, (totals, _))| proto::QueueType { name, totals: Some(totals), domains: vec![] };
    sums.into_iter().map(kind).collect()
}

fn both(a: Option<proto::TrafficBoth>, b: Option<proto::TrafficBoth>) -> proto::TrafficBoth {
    let (a, b) = (a.unwrap_or_default(), b.unwrap_or_default());
    proto::TrafficBoth {
        inbound: Some(windows_sum(a.inbound, b.inbound)),
        outbound: Some(windows_sum(a.outbound, b.outbound)),
    }
}

/// Sums traffic windows. The nodes' peaks need not coincide, so their sum is an upper bound.
fn windows_sum(
    a: Option<proto::TrafficWindows>,
    b: Option<proto::TrafficWindows>,
) -> proto::TrafficWindows {
    let (a, b) = (a.unwrap_or_default(), b.unwrap_or_default());
    let sum = |a: Option<proto::Traffic>, b: Option<proto::Traffic>| {
        let (a, b) = (a.unwrap_or_default(), b.unwrap_or_default());
        Some(proto::Traffic {
            recipients: a.recipients + b.recipients,
            messages: a.messages + b.messages,
            bytes: a.bytes + b.bytes,
        })
    };
    proto::TrafficWindows {
        total: sum(a.total, b.total),
        last_hour: sum(a.last_hour, b.last_hour),
        top_hour: sum(a.top_hour, b.top_hour),
        last_minute: sum(a.last_minute, b.last_minute),
        top_minute: sum(a.top_minute, b.top_minute),
    }
}

fn connections_sum(
    a: Option<proto::Connections>,
    b: Option<proto::Connections>,
) -> proto::Connections {
    let (a, b) = (a.unwrap_or_default(), b.unwrap_or_default());
    proto::Connections {
        current: a.current + b.current,
        top: a.top + b.top,
        maximum: a.maximum + b.maximum,
    }
}

fn queues_sum(a: Option<proto::QueueTotals>, b: Option<proto::QueueTotals>) -> proto::QueueTotals {
    let (a, b) = (a.unwrap_or_default(), b.unwrap_or_default());
    proto::QueueTotals {
        recipients: a.recipients + b.recipients,
        domains: a.domains + b.domains,
        bytes: a.bytes + b.bytes,
    }
}

fn tunnels_sum(a: Option<proto::Tunnels>, b: Option<proto::Tunnels>) -> proto::Tunnels {
    let (a, b) = (a.unwrap_or_default(), b.unwrap_or_default());
    proto::Tunnels {
        open: a.open + b.open,
        opened: a.opened + b.opened,
        refused: a.refused + b.refused,
        bytes_to_servers: a.bytes_to_servers + b.bytes_to_servers,
        bytes_from_servers: a.bytes_from_servers + b.bytes_from_servers,
        through_open: a.through_open + b.through_open,
        through_opened: a.through_opened + b.through_opened,
        through_failed: a.through_failed + b.through_failed,
    }
}

/// Resets the traffic counters and the connection peaks on all nodes in `scope`.
pub(crate) async fn reset(ports: &Ports, scope: Scope) -> proto::ResetCountersReply {
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        peer.reset_counters(proto::ResetCountersRequest {}).await
    });
    reset_here(ports);
    let (_, missing) = others.await;
    proto::ResetCountersReply { missing }
}

fn reset_here(ports: &Ports) {
    ports.monitor.reset(ports.ingress.accepted(), ports.delivery.delivered());
    ports.ingress.reset_top();
    ports.delivery.reset_top();
    tracing::info!("traffic counters reset by administrator");
}

/// Totals of the SMTP queues, and of the queues with other delivery types.
fn queue_totals(ports: &Ports) -> QueueSums {
    let config = ports.runtime.config();
    let (mut smtp, mut other) = (QueueCount::default(), QueueCount::default());
    let mut types: BTreeMap<&str, QueueCount> = BTreeMap::new();
    for (name, figures) in ports.queue.queues() {
        let settings = config.queue(&name.domain, &name.vmta);
        if let Some(kind) = type_name(&name.domain, &settings.delivery_type) {
            types.entry(kind).or_default().add(name.domain.clone(), &figures);
        }
        let is_smtp = settings.delivery_type == DeliveryType::Smtp;
        let count = if is_smtp { &mut smtp } else { &mut other };
        count.add(name.domain, &figures);
    }
    let kind = |(name, count): (&str, QueueCount)| proto::QueueType {
        name: name.to_owned(),
        totals: Some(count.totals),
        domains: count.hashes(),
    };
    QueueSums {
        smtp: Some(smtp.totals),
        other: Some(other.totals),
        smtp_domains: smtp.hashes(),
        other_domains: other.hashes(),
        types: types.into_iter().map(kind).collect(),
    }
}

/// PowerMTA's name for the type of a queue that does not use SMTP, if it has one.
fn type_name(domain: &str, delivery_type: &DeliveryType) -> Option<&'static str> {
    match delivery_type {
        _ if domain == ProcessorKind::Bounces.queue_domain() => Some("bounceProcessor"),
        _ if domain == ProcessorKind::Complaints.queue_domain() => Some("feedbackLoopProcessor"),
        DeliveryType::Discard { .. } => Some("discard"),
        DeliveryType::File { .. } => Some("file"),
        DeliveryType::Pipe { .. } => Some("pipe"),
        DeliveryType::Smtp
        | DeliveryType::Http(_)
        | DeliveryType::Aside
        | DeliveryType::Unavailable(_) => None,
    }
}

/// The totals of some queues, with their domains.
#[derive(Default)]
struct QueueCount {
    totals: proto::QueueTotals,
    domains: BTreeSet<String>,
}

impl QueueCount {
    fn add(&mut self, domain: String, figures: &QueueStats) {
        self.domains.insert(domain);
        self.totals.domains = self.domains.len() as u64;
        self.totals.recipients += figures.recipients;
        self.totals.bytes += figures.bytes;
    }

    fn hashes(&self) -> Vec<u64> {
        self.domains.iter().take(DOMAINS_MAX).map(|domain| hash(domain)).collect()
    }
}

/// Queue totals with hashes of their domains, so that a domain on several nodes is counted once.
struct QueueSums {
    smtp: Option<proto::QueueTotals>,
    other: Option<proto::QueueTotals>,
    smtp_domains: Vec<u64>,
    other_domains: Vec<u64>,
    types: Vec<proto::QueueType>,
}

/// FNV-1a, which gives the same result on every node and in every version.
fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

const fn run_state(state: RunState) -> proto::RunState {
    match state {
        RunState::Starting => proto::RunState::Starting,
        RunState::Running => proto::RunState::Running,
        RunState::Draining => proto::RunState::Draining,
        RunState::Stopping => proto::RunState::Stopping,
    }
}

/// Why the node is not accepting mail. Empty if it is.
fn refusing(ports: &Ports, node: &NodeSnapshot) -> String {
    match &node.pressure {
        Pressure::Normal => own_refusal(ports).map(|why| why.to_string()).unwrap_or_default(),
        Pressure::DiskFull { free_bytes } => {
            format!("disk full: only {} MB are free", free_bytes / 1_000_000)
        }
        Pressure::OthersFull(nodes) => nodes.to_string(),
        Pressure::Stalled => "the database delays writes".to_owned(),
        Pressure::Crowded { recipients } => {
            format!("{recipients} recipients wait, and spool-max-recipients allows no more")
        }
        Pressure::LowMemory => {
            "mtad uses more memory than max-memory-usage-percent allows".to_owned()
        }
    }
}

fn connections(figures: ConnectionCounts, maximum: u32) -> proto::Connections {
    proto::Connections { current: figures.current, top: figures.top, maximum: maximum.into() }
}

const fn windows(windows: Windows) -> proto::TrafficWindows {
    proto::TrafficWindows {
        total: Some(traffic(windows.total)),
        last_hour: Some(traffic(windows.last_hour)),
        top_hour: Some(traffic(windows.top_hour)),
        last_minute: Some(traffic(windows.last_minute)),
        top_minute: Some(traffic(windows.top_minute)),
    }
}

const fn traffic(tally: Tally) -> proto::Traffic {
    proto::Traffic { recipients: tally.recipients, messages: tally.messages, bytes: tally.bytes }
}
