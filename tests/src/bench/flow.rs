//! One run: mail through a system as fast as it goes, or at a given rate.

use std::time::Duration;

use anyhow::Result;

use super::counters::Tally;
use super::results::{Curve, Figure, Sample};
use super::source::{Amount, Load, Sent, send};
use super::stage::Stage;
use super::statistics::quantile;
use super::systems::Running;
use super::target::Behaviour;
use super::usage::{Processors, Usage, memory, peak_memory};

/// The mail of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    /// Sizes of messages in bytes, each as likely as the others.
    pub sizes: Vec<usize>,
    /// Recipient domains.
    pub domains: u32,
    /// Inbound sessions at a time.
    pub sessions: u32,
    /// Messages over one connection; none is no limit.
    pub per_connection: Option<u32>,
    /// Recipients of a message.
    pub recipients: u32,
    /// Messages a second; none is as many as possible.
    pub rate: Option<f64>,
    /// How much is sent.
    pub amount: Amount,
    /// TLS from the first byte instead of `STARTTLS`.
    pub implicit: bool,
    /// How the target treats it.
    pub target: Behaviour,
}

/// Bytes in a MiB.
pub(super) const MIB: f64 = (1 << 20) as f64;

/// Sends mail as the workload says, after some that does not count.
///
/// # Errors
///
/// When the system refuses a message or loses it.
pub async fn flow(stage: &Stage<'_>, workload: &Workload) -> Result<Sample> {
    let load = stage.load(workload)?;
    stage.warm_up(&load).await?;
    measure(stage, load).await
}

/// The same, and compares it with mail for one domain: before and after it, so that a machine or a
/// server that gets slower favours neither.
///
/// # Errors
///
/// As [`flow`].
pub async fn domains(stage: &Stage<'_>, workload: &Workload) -> Result<Sample> {
    let one = Workload { domains: 1, ..workload.clone() };
    let before = flow(stage, &one).await?;
    let mut sample = flow(stage, workload).await?;
    let after = flow(stage, &one).await?;
    for (figure, percent) in
        [(Figure::Rate, Figure::DomainsRate), (Figure::Cpu, Figure::DomainsCpu)]
    {
        let all = [&before, &sample, &after].map(|sample| sample.figures.get(&figure).copied());
        if let [Some(before), Some(many), Some(after)] = all {
            sample.figures.insert(percent, 100.0 * many / f64::midpoint(before, after));
        }
    }
    Ok(sample)
}

/// The same with so many sessions for each node, so that entries are as full in a large cluster as in a
/// small one; and what follows from it for nodes on machines of their own.
///
/// # Errors
///
/// As [`flow`].
pub async fn nodes(stage: &Stage<'_>, workload: &Workload) -> Result<Sample> {
    let nodes = u32::from(stage.system.nodes().unwrap_or(1));
    let workload = Workload { sessions: workload.sessions * nodes, ..workload.clone() };
    let mut sample = flow(stage, &workload).await?;
    let found = [Figure::Rate, Figure::Cpu, Figure::BenchCpu].map(|f| sample.figures.get(&f));
    if let [Some(rate), Some(cpu), Some(bench)] = found {
        // Each node has all processors to itself, and keeps them as busy as they were here.
        let apart = f64::from(nodes) * rate * (cpu + bench) / cpu;
        sample.figures.insert(Figure::RateApart, apart);
    }
    Ok(sample)
}

/// Sends more at once than a server may hold in memory, from its first message on.
///
/// # Errors
///
/// As [`flow`].
pub async fn crowd(stage: &Stage<'_>, workload: &Workload) -> Result<Sample> {
    let mut sample = measure(stage, stage.load(workload)?).await?;
    let peak = peak_memory(&stage.running.processes);
    sample.figures.insert(Figure::PeakMemory, peak as f64 / MIB);
    sample.figures.entry(Figure::PutOff).or_default();
    Ok(sample)
}

/// Sends a load and takes the figures.
///
/// # Errors
///
/// As [`flow`].
pub async fn measure(stage: &Stage<'_>, load: Load) -> Result<Sample> {
    let Stage { running, tally, .. } = stage;
    let before = Costs::now(running);
    let sent = send(load, tally).await?;
    let memory = memory(&running.processes);
    tally.settle().await?;
    let costs = Costs::now(running);
    Ok(sample(&sent, tally, &costs.since(&before), memory))
}

/// What the system and the bench itself cost.
struct Costs {
    system: Usage,
    bench: Usage,
    processors: Processors,
}

impl Costs {
    fn now(running: &Running) -> Self {
        let system = Usage::of(&running.processes);
        // The system's processes are children of this one.
        let bench = Usage::of(&[std::process::id()]).since(system);
        Self { system, bench, processors: Processors::now() }
    }

    fn since(&self, earlier: &Self) -> Self {
        Self {
            system: self.system.since(earlier.system),
            bench: self.bench.since(earlier.bench),
            processors: self.processors.since(earlier.processors),
        }
    }
}

fn sample(sent: &Sent, tally: &Tally, costs: &Costs, memory: u64) -> Sample {
    let times = tally.times(sent.recipients.clone());
    let until = |end: u32| f64::from(end - tally.moment(sent.began)) / 1e6;
    let messages = f64::from(sent.messages);
    let each = |cpu: Duration| cpu.as_secs_f64() * 1e6 / messages;
    let mut sample = Sample::default();
    sample.figures.extend([
        (Figure::Rate, messages / until(times.last_delivered)),
        (Figure::AcceptRate, messages / until(times.last_accepted)),
        (Figure::AcceptMedian, ms(&times.accept, 0.5)),
        (Figure::AcceptMost, ms(&times.accept, 0.99)),
        (Figure::BenchCpu, each(costs.bench.cpu)),
        (Figure::Others, costs.processors.others_percent(costs.system.cpu + costs.bench.cpu)),
        (Figure::Idle, costs.processors.idle_percent()),
        (Figure::Stolen, costs.processors.stolen_percent()),
    ]);
    if sent.put_off > 0 {
        sample.figures.insert(Figure::PutOff, f64::from(sent.put_off));
    }
    sample.curves.insert(Curve::Accept, curve(&times.accept));
    // The source that talks to the target itself has neither processes nor a second hop.
    if memory > 0 {
        sample.figures.extend([
            (Figure::DeliverMedian, ms(&times.deliver, 0.5)),
            (Figure::DeliverMost, ms(&times.deliver, 0.99)),
            (Figure::Cpu, each(costs.system.cpu)),
            (Figure::Written, costs.system.written as f64 / sent.bytes as f64),
            (Figure::Memory, memory as f64 / MIB),
        ]);
        sample.curves.insert(Curve::Deliver, curve(&times.deliver));
    }
    sample
}

/// Milliseconds that this part of the sorted microseconds does not exceed.
pub(super) fn ms(sorted: &[u32], part: f64) -> f64 {
    f64::from(quantile(sorted, part)) / 1e3
}

/// What plots show of a distribution.
pub(super) fn curve(sorted: &[u32]) -> Vec<(f64, f64)> {
    let parts = (0..20).map(|n| f64::from(n) * 5.0).chain([96.0, 97.0, 98.0, 99.0, 99.5, 99.9]);
    parts.map(|percent| (percent, ms(sorted, percent / 100.0))).collect()
}
