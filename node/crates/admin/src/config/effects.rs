//! What another configuration changes for the mail in the partitions that this node leads. Each
//! node judges its own mail, because its local file is part of its configuration.

mod settings;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::model::pseudo_queues::PseudoQueue;
use convoy_proto::admin::{ConfigEffects, RemovedVmta};
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::sample::{SampleSize, Sampled};
use tokio::time::{Instant, timeout_at};

use crate::ports::{Ports, SourcePlace};
use crate::rpc::reply::off_thread;

/// The time for reading the store, well below the timeout of a member's check.
const READ_TIME: Duration = Duration::from_secs(3);
const SAMPLE: SampleSize = SampleSize { keys: 100_000, rows: 1000 };

/// The effects of `new`, or `None` if they are unknown. Only a preview compares the settings with
/// those in force.
pub(crate) async fn of(
    ports: &Ports,
    new: Option<Arc<Config>>,
    is_preview: bool,
) -> Option<ConfigEffects> {
    let (new, deadline) = (new?, Instant::now() + READ_TIME);
    timeout_at(deadline, ports.queue.counted()).await.ok()?;
    let mut sizes: BTreeMap<QueueName, u64> = BTreeMap::new();
    for (queue, part) in ports.queue.queues() {
        *sizes.entry(queue).or_default() += part.recipients;
    }
    let recipients = sizes.values().sum();
    let mut queues: Vec<_> = sizes.into_iter().filter(|(_, size)| *size > 0).collect();
    queues.sort_by_key(|(_, size)| Reverse(*size));
    let (stranded, others): (Vec<_>, Vec<_>) =
        queues.into_iter().partition(|(queue, _)| loses_vmta(&new, queue));
    let removed = removed(ports, &new, &stranded, deadline).await;
    let absent_sources = if is_preview { absent_sources(ports, &new) } else { Vec::new() };
    let old = ports.runtime.config();
    // A large configuration also takes too long to drop on an async worker.
    let compare = move || is_preview.then(|| settings::changes(&old, &new, &others));
    let (changes, is_incomplete) = off_thread(compare).await.ok()?.unwrap_or_default();
    Some(ConfigEffects { recipients, changes, is_incomplete, removed, absent_sources })
}

/// Whether the queue's mail needs a virtual MTA that `new` lacks, now or at its scheduled time.
fn loses_vmta(new: &Config, queue: &QueueName) -> bool {
    let is_scheduled = PseudoQueue::of(&queue.domain) == Some(PseudoQueue::Scheduled);
    new.strands(queue) || is_scheduled && !new.vmtas.contains_key(&queue.vmta)
}

/// The source addresses that this node cannot find. The nodes publish only the addresses that are
/// already configured, so a new one is missing only if every node reports it.
fn absent_sources(ports: &Ports, new: &Config) -> Vec<String> {
    let Ok(snapshots) = convoy_interfaces::watch() else { return Vec::new() };
    let machine = Arc::clone(&snapshots.borrow());
    let hosts = new.vmtas.values().flat_map(|vmta| &vmta.source_hosts);
    let direct = hosts.chain(&new.server.source_hosts).filter(|host| host.way.is_none());
    let mut all: BTreeSet<_> = direct.map(|host| host.address).collect();
    all.retain(|address| {
        !address.is_unspecified()
            && !address.is_loopback()
            && !machine.has(*address)
            && new.floating.group_of(*address).is_none()
            && ports.delivery.locate(*address) != SourcePlace::OtherNode
    });
    all.iter().map(ToString::to_string).collect()
}

/// Sums up, for each virtual MTA, what becomes of the mail in its `queues`.
async fn removed(
    ports: &Ports,
    new: &Config,
    queues: &[(QueueName, u64)],
    deadline: Instant,
) -> Vec<RemovedVmta> {
    let pauses = PauseMatcher::new(&ports.queue.pause_rules());
    let mut all: BTreeMap<&str, RemovedVmta> = BTreeMap::new();
    for (queue, size) in queues {
        let sum = all.entry(&queue.vmta).or_insert_with(|| RemovedVmta {
            vmta: queue.vmta.clone(),
            command: new.reroute_command(&queue.vmta),
            ..RemovedVmta::default()
        });
        if Instant::now() < deadline
            && let Ok(sample) =
                timeout_at(deadline, ports.queue.sample(queue, Timestamp::now(), SAMPLE)).await
        {
            add_sample(sum, new, &pauses, &sample);
            sum.unread += ports.queue.totals(queue).held;
        } else {
            sum.unread += size;
        }
    }
    all.into_values().collect()
}

fn add_sample(sum: &mut RemovedVmta, new: &Config, pauses: &PauseMatcher, sample: &[Sampled]) {
    let [mut moving, mut paused, mut stranded] = [0.0_f64; 3];
    for Sampled { message, weight } in sample {
        let members = new.pool_members(&message.envelope);
        for open in &message.waiting {
            if members.is_empty() {
                stranded += weight;
            } else if pauses.holds_recipient(&message.envelope, message.recipient(open.recipient)) {
                paused += weight;
            } else {
                moving += weight;
            }
        }
        sum.is_estimate |= *weight > 1.0;
        for member in members {
            if let Err(place) = sum.members.binary_search(member) {
                sum.members.insert(place, member.clone());
            }
        }
    }
    sum.moving += moving.round() as u64;
    sum.paused += paused.round() as u64;
    sum.stranded += stranded.round() as u64;
}
