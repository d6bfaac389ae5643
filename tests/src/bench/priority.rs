//! The benchmark of fairness within a queue: how long a single message waits behind a million
//! newsletters for the same domain.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::sleep;

use super::flow::Workload;
use super::message::MessageGenerator;
use super::objects::{create_customer, node_directory};
use super::results::{Metric, Sample};
use super::source::{Amount, Generator, Load, send};
use super::testbed::Testbed;
use crate::node::{eventually, program};
use crate::objects::Objects;
use crate::programs::run;

/// The configuration that gives the header fields below their meaning.
pub(super) const LINES: &str = "<pattern-list urgent>\n header X-Stream /urgent/ \
    recipient-priority=90\n</pattern-list>\n\
    <source 127.0.0.0/8>\n process-x-job yes\n pattern-list urgent\n</source>";
const NEWSLETTER: &str = "X-Job: news\r\n";

/// The kinds of single message: the metric, the header fields, and whether a tenant sends it. Each
/// differs from the newsletter in one respect.
const KINDS: [(Metric, &str, bool); 3] = [
    (Metric::JobWait, "X-Job: reset\r\n", false),
    (Metric::TenantWait, NEWSLETTER, true),
    (Metric::PriorityWait, "X-Job: news\r\nX-Stream: urgent\r\n", false),
];
/// How many messages of each kind are sent.
const MESSAGES_PER_KIND: u32 = 20;
/// The time in which only the newsletter flows before each message, so that its lane is busy.
const GAP: Duration = Duration::from_millis(200);

/// Queues a newsletter that leaves under a rate limit, and measures the longest time from `250` to
/// delivery for each kind of single message. The rest of the newsletter is counted, not delivered.
pub(super) async fn priority(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let node = Objects::connect(node_directory(stage)?, Duration::from_secs(60)).await?;
    create_customer(&node, 0, true).await?;
    let load = |fields: &'static str| {
        let random = MessageGenerator::new(&workload.sizes, 1, stage.bench.seed);
        let generator = Generator::Random(Arc::new(random.with_fields(fields)));
        anyhow::Ok(Load { generator, ..stage.load(workload)? })
    };
    send(load(NEWSLETTER)?, &stage.counters).await?;

    let (mut sample, before) = (Sample::default(), stage.counters.delivered_count());
    for (metric, fields, has_tenant) in (0..MESSAGES_PER_KIND).flat_map(|_| KINDS) {
        sleep(GAP).await;
        let (amount, logins) = (Amount::Messages(1), has_tenant.then(Arc::default));
        let single = Load { amount, recipients: 1, sessions: 1, logins, ..load(fields)? };
        let waited_ms = wait_ms(stage, single).await.context(metric.title())?;
        let worst = sample.metrics.entry(metric).or_default();
        *worst = waited_ms.max(*worst);
    }
    let delivered = stage.counters.delivered_count() - before;
    ensure!(delivered > MESSAGES_PER_KIND * u32::try_from(KINDS.len())?, "the newsletter stalled");
    sample.metrics.insert(Metric::Queued, f64::from(leave_queued(stage).await?));
    Ok(sample)
}

/// Sends one message, and returns the milliseconds from its `250` to its delivery.
async fn wait_ms(stage: &Testbed<'_>, single: Load) -> Result<f64> {
    let sent = send(single, &stage.counters).await?;
    let arrived = eventually("the message to overtake the newsletter", async || {
        let times = stage.counters.times(sent.recipients.clone());
        times.deliver.last().copied().filter(|_| times.last_delivered > 0)
    });
    Ok(f64::from(arrived.await?) / 1000.0)
}

/// Pauses delivery, and returns the number of queued recipients once it accounts for all that have
/// not arrived.
async fn leave_queued(stage: &Testbed<'_>) -> Result<u32> {
    let [mtactl, socket] = [program("mtactl"), node_directory(stage)?.join("mtad.sock")]
        .map(|path| path.display().to_string());
    run(&mtactl, &["--socket", &socket, "pause", "queue", "*/*"]).await?;
    let counted = eventually("the queue to hold all undelivered mail", async || {
        let missing = stage.counters.allocated() - stage.counters.delivered_count();
        stage.running.queued().await.ok().filter(|queued| *queued == missing)
    });
    let queued = counted.await?;
    stage.counters.leave_queued(queued);
    Ok(queued)
}
