//! The benchmarks of one message to many domains, and of a rate limit that nodes share.

use anyhow::{Context, Result};

use super::flow::{Workload, measure};
use super::results::{Metric, Sample};
use super::source::{Amount, Load, send};
use super::testbed::Testbed;
use super::usage::Usage;

/// How many small messages together have the recipients of the large one.
const SMALL_MESSAGES: u32 = 4;

/// Compares the CPU time for one message with that for the same number of recipients in several
/// smaller messages, sent one after another. The two are equal if the cost is linear.
///
/// # Errors
///
/// Fails if the system rejects or loses a message.
pub async fn fan_out(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let load = Load { amount: Amount::Messages(1), ..stage.load(workload)? };
    stage.warm_up(&load).await?;
    let cpu_per_recipient = async |messages: u32| {
        let recipients = load.recipients.div_ceil(messages);
        let before = Usage::of(&stage.running.processes);
        for _ in 0..messages {
            send(Load { recipients, ..load.clone() }, &stage.counters).await?;
            stage.counters.wait_delivered().await?;
        }
        let used = Usage::of(&stage.running.processes).since(before).cpu;
        anyhow::Ok(used.as_secs_f64() * 1e6 / f64::from(recipients * messages))
    };
    let (small, large) = (cpu_per_recipient(SMALL_MESSAGES).await?, cpu_per_recipient(1).await?);
    let mut sample = Sample::default();
    sample.metrics.insert(Metric::RecipientCpu, large);
    sample.metrics.extend((small > 0.0).then(|| (Metric::FanOutCpu, 100.0 * large / small)));
    Ok(sample)
}

/// Queues more mail than a rate limit lets through, and measures how much of the limit is used.
/// There is no warm-up.
///
/// # Errors
///
/// Fails if the system rejects or loses a message.
pub async fn rate_limit(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let limit = f64::from(workload.rate_limit.context("the workload has no rate limit")?);
    let mut sample = measure(stage, stage.load(workload)?).await?;
    sample.metrics.retain(|metric, _| *metric == Metric::Rate);
    let rate = sample.metrics.remove(&Metric::Rate).context("the run measured no rate")?;
    // The allowance of the first second is available at once, and so does not count.
    let messages = f64::from(stage.counters.allocated() / workload.recipients);
    let steady = rate * (messages - limit).max(0.0) / messages;
    sample.metrics.insert(Metric::LimitUsed, 100.0 * steady / limit);
    Ok(sample)
}
