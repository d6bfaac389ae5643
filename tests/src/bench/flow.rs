//! The throughput benchmark: sends mail through a system at maximum speed or at a fixed rate.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::task::spawn_blocking;

use super::campaign::Form;
use super::counters::RecipientCounters;
use super::counts::Counts;
use super::floor::floor;
use super::results::{Curve, Metric, Sample};
use super::serial::{self, NodeTimes};
use super::source::{Amount, Load, Sent, send};
use super::statistics::quantile;
use super::systems::{Running, System};
use super::target::Behaviour;
use super::testbed::Testbed;
use super::traffic::exchanged;
use super::usage::{CpuTimes, Switches, Usage, memory, peak_memory};

/// The mail that a run sends.
#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    /// What the messages contain.
    pub content: Content,
    /// Message sizes in bytes, chosen with equal probability.
    pub sizes: Vec<usize>,
    /// The number of recipient domains.
    pub domains: u32,
    /// The number of concurrent inbound sessions.
    pub sessions: u32,
    /// Messages per connection; `None` means no limit.
    pub per_connection: Option<u32>,
    /// Recipients per message.
    pub recipients: u32,
    /// Messages per second; `None` means as fast as possible.
    pub rate: Option<f64>,
    /// How much mail to send.
    pub amount: Amount,
    /// Whether to use implicit TLS instead of `STARTTLS`.
    pub implicit: bool,
    /// How the receiving server treats the mail.
    pub target: Behaviour,
    /// The round-trip time to the target. If it is set, the server delivers through a proxy.
    pub target_round_trip: Option<Duration>,
    /// Which hosts receive the mail.
    pub receivers: Receivers,
    /// Convoy's `max-msg-rate` for each domain, in messages per second.
    pub rate_limit: Option<u32>,
    /// Further lines for Convoy's configuration.
    pub lines: &'static str,
    /// Whether Convoy needs a sealing key and DNS records for replicated DKIM keys.
    pub has_tenant_keys: bool,
    /// Whether Convoy needs the listener, limits and dead domains for a noisy tenant.
    pub has_noisy_tenant: bool,
    /// The round-trip time between Convoy's nodes. If it is set, they connect through proxies.
    pub round_trip: Option<Duration>,
    /// The time that is added to each fsync of Convoy's nodes.
    pub sync_delay: Option<Duration>,
    /// Whether Convoy runs with the settings of `mtad init` and a source address.
    pub is_as_installed: bool,
    /// Whether Convoy needs an endpoint for a webhook.
    pub has_features: bool,
    /// Whether the costs of Convoy's serial parts are read from its metrics.
    pub reads_serial_parts: bool,
    /// The number of tenants whose outcomes are generated for reports.
    pub tenants: u32,
    /// The number of virtual MTAs that random mail uses round-robin; 0 for only the default one.
    pub virtual_mtas: u32,
}

/// What the messages of a workload contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Random text. The recipients of a message share one domain.
    Random,
    /// Random text. Each recipient of a message has a domain of its own.
    Scattered,
    /// A newsletter of the first of the workload's sizes, which the server must sign.
    Campaign(Form),
}

/// The hosts that receive the mail of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receivers {
    /// One host for all domains, with an ECDSA certificate.
    OneWithEcdsa,
    /// One host for all domains, with an RSA certificate.
    OneWithRsa,
    /// One host for each domain, with an RSA certificate.
    EachWithRsa,
}

/// The number of nodes of a cluster that store each message.
const REPLICAS: usize = 3;
/// How long the nodes take to notice another round-trip time.
const ADAPTATION_TIME: Duration = Duration::from_secs(3);
/// The metrics that say nothing about nodes on other machines.
const OF_THIS_MACHINE: &[Metric] = &[
    Metric::Others,
    Metric::Idle,
    Metric::Stolen,
    Metric::Written,
    Metric::WrittenPerReplica,
    Metric::Memory,
];
/// Bytes in a MiB.
pub(super) const MIB: f64 = (1 << 20) as f64;

/// Warms the system up, then sends the workload and measures it.
///
/// # Errors
///
/// Fails if the system rejects or loses a message.
pub async fn flow(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let load = stage.load(workload)?;
    stage.warm_up(&load).await?;
    measure(stage, load).await
}

/// Measures a campaign, and compares the system's CPU time with the floor, which is measured before
/// and after.
///
/// # Errors
///
/// As [`flow`].
pub async fn campaign(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let size = stage.load(workload)?.generator.size(0);
    let before = spawn_blocking(move || floor(size)).await??;
    let mut sample = flow(stage, workload).await?;
    let floor = before.midpoint(spawn_blocking(move || floor(size)).await??);
    if let Some(&cpu) = sample.metrics.get(&Metric::Cpu) {
        if stage.system != System::Remote {
            sample.metrics.extend([(Metric::Floor, floor), (Metric::CpuOverFloor, cpu / floor)]);
        }
        // A server that opens its connections during the warm-up has opened them all the same.
        sample.metrics.insert(Metric::Connections, f64::from(stage.target.connections()));
    }
    if stage.system.nodes() == Some(1) {
        let peak = peak_memory(&stage.running.processes);
        sample.metrics.insert(Metric::PeakMemory, peak as f64 / MIB);
    }
    let times =
        [Metric::AcceptP99, Metric::AcceptMedian].map(|at| sample.metrics.get(&at).copied());
    if let [Some(p99), Some(median)] = times {
        sample.metrics.insert(Metric::AcceptTail, p99 / median);
    }
    Ok(sample)
}

/// Measures the workload and compares it with mail for a single domain. The single-domain baseline
/// runs both before and after, so that a gradual slowdown of the machine or the server does not
/// bias the ratio.
///
/// # Errors
///
/// As [`flow`].
pub async fn domains(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let one = Workload { domains: 1, ..workload.clone() };
    let before = flow(stage, &one).await?;
    let earlier = stage.target.connections();
    let mut sample = flow(stage, workload).await?;
    // Most connections are opened during the warm-up.
    sample.metrics.insert(Metric::Connections, f64::from(stage.target.connections() - earlier));
    let after = flow(stage, &one).await?;
    for (figure, percent) in
        [(Metric::Rate, Metric::DomainsRate), (Metric::Cpu, Metric::DomainsCpu)]
    {
        let all = [&before, &sample, &after].map(|sample| sample.metrics.get(&figure).copied());
        if let [Some(before), Some(many), Some(after)] = all {
            sample.metrics.insert(percent, 100.0 * many / f64::midpoint(before, after));
        }
    }
    Ok(sample)
}

/// Measures the workload with its round-trip time between the nodes, and compares it with the same
/// nodes without a delay, before and after. All three runs pay for the proxies.
///
/// # Errors
///
/// As [`flow`].
pub async fn distance(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let round_trip = workload.round_trip.context("the workload has no round-trip time")?;
    let with = async |round_trip| {
        stage.running.set_round_trip(round_trip)?;
        tokio::time::sleep(ADAPTATION_TIME).await;
        flow(stage, workload).await
    };
    let before = with(Duration::ZERO).await?;
    let mut sample = with(round_trip).await?;
    let after = with(Duration::ZERO).await?;
    let rates = [&before, &sample, &after].map(|sample| sample.metrics.get(&Metric::Rate).copied());
    if let [Some(before), Some(delayed), Some(after)] = rates {
        sample.metrics.insert(Metric::BaselineRate, 100.0 * delayed / f64::midpoint(before, after));
    }
    Ok(sample)
}

/// Measures the workload with its number of sessions multiplied by the number of nodes. Each node
/// then has the same number of sessions, so Raft entries are batched equally well in large and
/// small clusters. Also extrapolates the rate that the nodes would reach on separate machines.
///
/// # Errors
///
/// As [`flow`].
pub async fn nodes(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let nodes = u32::from(stage.system.nodes().unwrap_or(1));
    let workload = Workload { sessions: workload.sessions * nodes, ..workload.clone() };
    let mut sample = flow(stage, &workload).await?;
    let found = [Metric::Rate, Metric::Cpu, Metric::BenchCpu].map(|f| sample.metrics.get(&f));
    if let [Some(rate), Some(cpu), Some(bench)] = found {
        // Assume that each node has all CPUs to itself and keeps them as busy as they were in this
        // run.
        let apart = f64::from(nodes) * rate * (cpu + bench) / cpu;
        sample.metrics.insert(Metric::ProjectedRate, apart);
    }
    Ok(sample)
}

/// The overload test: sends more message data concurrently than a server is allowed to hold in
/// memory. There is no warm-up.
///
/// # Errors
///
/// As [`flow`].
pub async fn crowd(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let mut sample = measure(stage, stage.load(workload)?).await?;
    let peak = peak_memory(&stage.running.processes);
    sample.metrics.insert(Metric::PeakMemory, peak as f64 / MIB);
    sample.metrics.entry(Metric::Deferred).or_default();
    Ok(sample)
}

/// Sends a load and collects the metrics.
///
/// # Errors
///
/// As [`flow`].
pub async fn measure(stage: &Testbed<'_>, load: Load) -> Result<Sample> {
    measure_settled(stage, load, Duration::ZERO).await
}

/// Like [`measure`], but the costs include this much time after the last delivery.
pub(super) async fn measure_settled(
    stage: &Testbed<'_>,
    load: Load,
    settling: Duration,
) -> Result<Sample> {
    let Testbed { running, counters: tally, .. } = stage;
    let earlier_pages = running.metrics().await?;
    let earlier = stage.node_times(&earlier_pages)?;
    let (traffic, connections) = (exchanged(&running.peers).await, stage.target.connections());
    let before = Costs::now(running);
    let sent = send(load, tally).await?;
    let memory = (!running.processes.is_empty()).then(|| memory(&running.processes));
    stage.wait_delivered().await?;
    tokio::time::sleep(settling).await;
    let costs = Costs::now(running);
    let pages = running.metrics().await?;
    let connections = stage.target.connections() - connections;
    let nodes = stage.node_times(&pages)?.into_iter().zip(&earlier);
    let nodes: Vec<NodeTimes> = nodes.map(|(now, earlier)| now.since(earlier)).collect();
    let mut sample = sample(&sent, tally, &costs.since(&before), memory);
    serial::record(&mut sample, &nodes, sent.messages, stage.workload.domains == 1);
    let replicas = pages.len().clamp(1, REPLICAS) as f64;
    if let Some((now, earlier)) = Counts::of(&pages).zip(Counts::of(&earlier_pages)) {
        now.per_message(earlier, sent.messages).record(&mut sample, replicas);
    }
    if stage.system.nodes().is_some() {
        costs.record_nodes(&before, &mut sample, sent.messages);
    }
    if let Some(&written) = sample.metrics.get(&Metric::Written) {
        sample.metrics.insert(Metric::Connections, f64::from(connections));
        sample.metrics.insert(Metric::WrittenPerReplica, written / replicas);
    }
    if let Some((before, after)) = traffic.zip(exchanged(&running.peers).await) {
        let per_byte = after.saturating_sub(before) as f64 / sent.bytes as f64;
        sample.metrics.insert(Metric::BetweenNodes, per_byte);
    }
    if stage.system == System::Remote {
        sample.metrics.retain(|metric, _| !OF_THIS_MACHINE.contains(metric));
        sample.metrics.insert(Metric::Cpu, serial::cpu(&nodes) * 1e6 / f64::from(sent.messages));
    }
    Ok(sample)
}

/// Resource usage of the system under test, the benchmark itself and the whole machine.
#[derive(Default)]
struct Costs {
    system: Usage,
    bench: Usage,
    processors: CpuTimes,
    /// The CPU time of each of the system's process trees.
    nodes: Vec<Duration>,
    switches: Switches,
}

impl Costs {
    fn now(running: &Running) -> Self {
        let system = Usage::of(&running.processes);
        // The processes of the system under test are children of this process, so its usage
        // includes theirs. Subtract it to get the benchmark's own usage.
        let bench = Usage::of(&[std::process::id()]).since(system);
        let nodes = running.processes.iter().map(|node| Usage::of(&[*node]).cpu).collect();
        let switches = Switches::of(&running.processes);
        Self { system, bench, processors: CpuTimes::now(), nodes, switches }
    }

    /// Adds the busiest node's CPU time and the context switches since `earlier` to a sample.
    fn record_nodes(&self, earlier: &Self, sample: &mut Sample, messages: u32) {
        let times =
            self.nodes.iter().zip(&earlier.nodes).map(|(now, then)| now.saturating_sub(*then));
        let busiest = times.max().unwrap_or_default().as_secs_f64() * 1e6;
        let switches = self.switches.since(&earlier.switches) as f64;
        let all = [(Metric::BusiestCpu, busiest), (Metric::Switches, switches)];
        sample.metrics.extend(all.map(|(metric, total)| (metric, total / f64::from(messages))));
    }

    fn since(&self, earlier: &Self) -> Self {
        Self {
            system: self.system.since(earlier.system),
            bench: self.bench.since(earlier.bench),
            processors: self.processors.since(earlier.processors),
            ..Self::default()
        }
    }
}

fn sample(sent: &Sent, tally: &RecipientCounters, costs: &Costs, memory: Option<u64>) -> Sample {
    let times = tally.times(sent.recipients.clone());
    let until = |end: u32| f64::from(end - tally.micros_since_start(sent.began)) / 1e6;
    let messages = f64::from(sent.messages);
    let each = |cpu: Duration| cpu.as_secs_f64() * 1e6 / messages;
    let mut sample = Sample::default();
    sample.metrics.extend([
        (Metric::Rate, messages / until(times.last_delivered)),
        (Metric::AcceptRate, messages / until(times.last_accepted)),
        (Metric::AcceptMedian, ms(&times.accept, 0.5)),
        (Metric::AcceptP99, ms(&times.accept, 0.99)),
        (Metric::BenchCpu, each(costs.bench.cpu)),
        (Metric::Others, costs.processors.others_percent(costs.system.cpu + costs.bench.cpu)),
        (Metric::Idle, costs.processors.idle_percent()),
        (Metric::Stolen, costs.processors.stolen_percent()),
    ]);
    if sent.deferred > 0 {
        sample.metrics.insert(Metric::Deferred, f64::from(sent.deferred));
    }
    sample.curves.insert(Curve::Accept, curve(&times.accept));
    // When the source sends directly to the target, there are no server processes and no second
    // hop.
    if let Some(memory) = memory {
        sample.metrics.extend([
            (Metric::DeliverMedian, ms(&times.deliver, 0.5)),
            (Metric::DeliverP99, ms(&times.deliver, 0.99)),
            (Metric::Cpu, each(costs.system.cpu)),
            (Metric::Written, costs.system.written as f64 / sent.bytes as f64),
            (Metric::Memory, memory as f64 / MIB),
        ]);
        sample.curves.insert(Curve::Deliver, curve(&times.deliver));
    }
    sample
}

/// The quantile `part` of sorted durations in microseconds, converted to milliseconds.
pub(super) fn ms(sorted: &[u32], part: f64) -> f64 {
    f64::from(quantile(sorted, part)) / 1e3
}

/// The points of a latency plot: selected percentiles of the sorted durations.
pub(super) fn curve(sorted: &[u32]) -> Vec<(f64, f64)> {
    let parts = (0..20).map(|n| f64::from(n) * 5.0).chain([96.0, 97.0, 98.0, 99.0, 99.5, 99.9]);
    parts.map(|percent| (percent, ms(sorted, percent / 100.0))).collect()
}
