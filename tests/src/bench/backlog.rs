//! The backlog benchmark: the memory use of a large queue that cannot be delivered for a while, the
//! restart time with that queue, and the rate at which it drains.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::{Instant, sleep};

use super::counters::RecipientCounters;
use super::flow::{MIB, Workload};
use super::results::{Curve, Metric, Sample};
use super::source::{Amount, Load, Sent, connect, send};
use super::systems::Shutdown;
use super::testbed::Testbed;
use super::usage::{Usage, memory, peak_memory};
use crate::node::eventually;

/// The interval between samples of memory use and backlog size.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between checks for the first delivery after a restart.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Fills the queue while the target is closed, restarts the server twice, and lets the queue drain.
///
/// # Errors
///
/// Fails if a message is rejected or lost, or the server does not restart.
pub async fn backlog(stage: &mut Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let load = stage.load(workload)?;
    let idle = memory(&stage.running.processes) as f64 / MIB;
    stage.warm_up(&load).await?;

    stage.target.set_closed(true);
    let watch = Sampler::start(stage);
    let empty = stage.counters.allocated();
    fill(stage, &load, 90).await?;
    let mut sample = last_tenth(stage, workload).await?;
    let [full, mut filling] = watch.end().await;

    let began = stage.running.restart(Shutdown::Killed).await?;
    connect(&load, load.to[0]).await?;
    let recovered = began.elapsed().as_secs_f64();

    let (began, before) =
        (stage.running.restart(Shutdown::Graceful).await?, stage.counters.delivered_count());
    // Open the target only after the restart, or deliveries by the old process would be credited to
    // the new one.
    stage.target.set_closed(false);
    connect(&load, load.to[0]).await?;
    let ready = began.elapsed().as_secs_f64();
    while stage.counters.delivered_count() == before {
        anyhow::ensure!(
            began.elapsed() < Duration::from_secs(120),
            "nothing was delivered after the restart"
        );
        sleep(POLL_INTERVAL).await;
    }
    let (sending, at) = (began.elapsed().as_secs_f64(), Instant::now());
    let watch = Sampler::start(stage);
    stage.counters.wait_delivered().await?;
    let rate = f64::from(stage.counters.allocated() - before) / at.elapsed().as_secs_f64();
    let [drain, mut draining] = watch.end().await;

    sample.metrics.extend([
        (Metric::Queued, f64::from(stage.counters.allocated() - empty)),
        (Metric::IdleMemory, idle),
        (Metric::BacklogMemory, max_value(&full)),
        (Metric::DrainMemory, max_value(&drain)),
        (Metric::Recovered, recovered),
        (Metric::Ready, ready),
        (Metric::Sending, sending),
        (Metric::DrainRate, rate),
    ]);
    filling.append(&mut draining);
    sample.curves.insert(Curve::Memory, [full, drain].concat());
    sample.curves.insert(Curve::Backlog, filling);
    Ok(sample)
}

/// Fills the queue while the target is closed, kills the server, and measures the time from its
/// start until it has accepted a message. The queue is counted instead of delivered.
///
/// # Errors
///
/// Fails if a message is rejected or lost, or the server does not restart.
pub async fn restart(stage: &mut Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let load = stage.load(workload)?;
    stage.target.set_closed(true);
    let watch = Sampler::start(stage);
    send(load.clone(), &stage.counters).await?;
    let [full, _] = watch.end().await;

    let began = stage.running.restart(Shutdown::Killed).await?;
    let one = Load { amount: Amount::Messages(1), recipients: 1, sessions: 1, ..load };
    send(one, &stage.counters).await?;
    let recovered = began.elapsed().as_secs_f64();

    let (all, mut found) = (stage.counters.allocated(), None);
    let counted = eventually("the queue to be counted", async || {
        found = stage.running.queued().await.ok();
        found.filter(|found| *found == all)
    });
    let counted = counted.await;
    stage.counters.leave_queued(counted.with_context(|| format!("{found:?} of {all} are queued"))?);
    let metrics = [
        (Metric::Queued, f64::from(all - 1)),
        (Metric::BacklogMemory, max_value(&full)),
        (Metric::PeakMemory, peak_memory(&stage.running.processes) as f64 / MIB),
        (Metric::Recovered, recovered),
    ];
    let curves = [(Curve::Memory, full)].into();
    Ok(Sample { metrics: metrics.into(), curves, ..Sample::default() })
}

/// Measures how much a large backlog slows the server down. Sends the last tenth of the backlog to
/// `full`, in alternation with the same amount of mail to a second, empty server, and compares the
/// two. The original first tenth is not used as the baseline, because it was sent minutes ago, when
/// the machine's speed may have been different.
async fn last_tenth(full: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let play = async |empty: &mut Testbed<'_>| {
        let stages = [&*empty, full];
        let loads = [empty.load(workload)?, full.load(workload)?];
        empty.warm_up(&loads[0]).await?;
        empty.target.set_closed(true);
        // Measure CPU time across all rounds rather than per round. This includes the background
        // work that one server does while the other is receiving mail.
        let before = stages.map(|stage| Usage::of(&stage.running.processes));
        let (mut times, mut messages) = ([Duration::ZERO; 2], [0.0; 2]);
        for at in [0, 1, 1, 0].into_iter().cycle().take(20) {
            let sent = fill(stages[at], &loads[at], 1).await?;
            times[at] += sent.began.elapsed();
            messages[at] += f64::from(sent.messages);
        }
        let rate = [0, 1].map(|at| messages[at] / times[at].as_secs_f64());
        let cpu = [0, 1].map(|at| {
            let used = Usage::of(&stages[at].running.processes).since(before[at]);
            used.cpu.as_secs_f64() / messages[at]
        });
        empty.target.set_closed(false);
        empty.counters.wait_delivered().await?;
        let percent = |[first, last]: [f64; 2]| 100.0 * last / first;
        let figures = [(Metric::Growth, percent(rate)), (Metric::GrowthCpu, percent(cpu))].into();
        Ok(Sample { metrics: figures, ..Sample::default() })
    };
    full.run_second_instance(workload, play).await
}

/// Sends `percent` percent of a load.
async fn fill(stage: &Testbed<'_>, load: &Load, percent: u32) -> Result<Sent> {
    let amount = match load.amount {
        Amount::Messages(count) => Amount::Messages(count.div_ceil(100) * percent),
        Amount::Time(time) => Amount::Time(time / 100 * percent),
    };
    send(Load { amount, ..load.clone() }, &stage.counters).await
}

type Points = Vec<(f64, f64)>;

fn max_value(points: &[(f64, f64)]) -> f64 {
    points.iter().map(|(_, y)| *y).fold(0.0, f64::max)
}

/// A background task that periodically samples memory use and backlog size.
struct Sampler {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<[Points; 2]>,
}

impl Sampler {
    fn start(stage: &Testbed<'_>) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let (tally, processes) = (Arc::clone(&stage.counters), stage.running.processes.clone());
        let seen = tokio::spawn(sample_periodically(Arc::clone(&over), tally, processes));
        Self { stop: over, task: seen }
    }

    /// Stops sampling and returns two series: memory use, and queued recipients.
    async fn end(self) -> [Points; 2] {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap_or_default()
    }
}

async fn sample_periodically(
    over: Arc<AtomicBool>,
    tally: Arc<RecipientCounters>,
    processes: Vec<u32>,
) -> [Points; 2] {
    let mut seen = [Points::new(), Points::new()];
    loop {
        let at = f64::from(tally.micros_since_start(Instant::now())) / 1e6;
        seen[0].push((at, memory(&processes) as f64 / MIB));
        seen[1].push((at, f64::from(tally.allocated() - tally.delivered_count())));
        if over.load(Ordering::Relaxed) {
            return seen;
        }
        sleep(SAMPLE_INTERVAL).await;
    }
}
