//! The task that measures the disk, and derives from it the backpressure state, the budgets for
//! writes and the node's report to the others.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_proto::machine::{Cause, Disk, StoreSpace};
use convoy_state::health::Answer;
use convoy_state::meta::model::Cluster;
use convoy_state::model::Pressure;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::disk_trend::{Sample, Trend};
use crate::db::StoreError;
use crate::db::database::Database;
use crate::db::headroom::Headroom;
use crate::db::reserve::{Usage, unit};
use crate::queue::Queue;
use crate::queue::disk_space::{OVERDRAFT_BYTES, QuorumRoom, quorum_room};

/// The interval between measurements while the store writes much.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
/// The interval while it writes less than [`BUSY_BYTES`].
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const BUSY_BYTES: u64 = 256 << 10;
/// The room that a full disk must regain before it accepts mail again.
const RESUME_BYTES: u64 = 4 << 20;

/// What a reader thread finds out about the store.
struct Measurement {
    /// The bytes written since it was opened.
    written: u64,
    /// Whether the committer is in a write.
    is_writing: bool,
    usage: Usage,
    parts: StoreSpace,
    /// Whether RocksDB delays writes.
    is_stalled: bool,
    headroom: Arc<Headroom>,
}

struct Monitor {
    pressure: watch::Sender<Pressure>,
    trend: Trend,
    /// The time of the last measurement, and the bytes written until then.
    last: (Instant, u64),
}

/// Measures once, and spawns the task that keeps measuring.
pub(crate) async fn spawn(queue: &Arc<Queue>, pressure: watch::Sender<Pressure>) -> JoinHandle<()> {
    let mut monitor = Monitor { pressure, trend: Trend::default(), last: (monotonic(), 0) };
    monitor.measure(queue).await;
    tokio::spawn(monitor.run(Arc::downgrade(queue)))
}

impl Monitor {
    async fn run(mut self, queue: Weak<Queue>) {
        loop {
            tokio::time::sleep(BUSY_INTERVAL).await;
            let Some(queue) = queue.upgrade() else { return };
            let Some(written) = queue.database.upgrade().map(|db| db.written_bytes()) else {
                return;
            };
            if monotonic() >= self.last.0 + IDLE_INTERVAL || written >= self.last.1 + BUSY_BYTES {
                self.measure(&queue).await;
            }
        }
    }

    async fn measure(&mut self, queue: &Queue) {
        let read = |database: &Arc<Database>| {
            let written = database.written_bytes();
            let is_writing = database.write_timer.running().is_some();
            let usage = database.measure()?;
            Ok::<_, StoreError>(Measurement {
                written,
                is_writing,
                usage,
                parts: database.parts(&usage)?,
                is_stalled: database.stalled(),
                headroom: Arc::clone(&database.headroom),
            })
        };
        self.last.0 = monotonic();
        match queue.reader.read(read).await {
            Ok(measurement) => self.update(queue, measurement),
            Err(StoreError::Closed) => {}
            Err(error) => {
                tracing::warn!("cannot determine the free space of the queue's disk: {error}");
            }
        }
    }

    fn update(&mut self, queue: &Queue, measurement: Measurement) {
        let Measurement { written, is_writing, usage, parts, is_stalled, headroom } = measurement;
        let progress = written - std::mem::replace(&mut self.last.1, written);
        let recipients = queue.index.recipients();
        let room = usage.for_clients(recipients, queue.room.min_free_bytes);
        let was_full = matches!(*self.pressure.borrow(), Pressure::DiskFull { .. });
        let usable = if was_full && room < RESUME_BYTES { 0 } else { room };
        let at = self.last.0;
        self.trend.add(Sample { at, level: room + usage.unwritten + usage.ballast, written });
        let QuorumRoom { share, full } = self.quorum_room(queue, usable);
        queue.room.measured(usable, share);
        let sharers = most_voters(&queue.meta.cluster.borrow());
        queue.room.set_scarcity(sharers, parts.mail_bytes + parts.log_bytes, unit(usage.total));
        headroom.measured(usage, is_writing.then_some(progress), !full.0.is_empty());
        self.report(queue, &usage, parts, usable);
        let has_peers = queue.meta.cluster.borrow().members.len() > 1;
        report_exhaustion(queue, has_peers && headroom.is_exhausted());
        self.publish(if usable == 0 {
            Pressure::DiskFull { free_bytes: usage.free }
        } else if is_stalled {
            Pressure::Stalled
        } else if queue.room.is_crowded(recipients) {
            Pressure::Crowded { recipients }
        } else if full.0.is_empty() {
            Pressure::Normal
        } else {
            Pressure::OthersFull(full)
        });
    }

    /// The room on a quorum, of which this node gets no more than its own disk has room for.
    fn quorum_room(&self, queue: &Queue, usable: u64) -> QuorumRoom {
        let (cluster, answers) = (Arc::clone(&queue.meta.cluster.borrow()), queue.health.answers());
        let own = with_overdraft(usable);
        let room = |node: NodeId| {
            if node == queue.node {
                return Some(own);
            }
            self.room_of(node, &cluster, &answers, queue.peers.is_lost(node))
        };
        let QuorumRoom { share, full } = quorum_room(&cluster, room);
        QuorumRoom { share: share.min(own / most_voters(&cluster)), full }
    }

    /// The room on another node; `None` if it stores nothing for a reason other than a full disk.
    fn room_of(
        &self,
        node: NodeId,
        cluster: &Cluster,
        answers: &BTreeMap<NodeId, Answer>,
        is_lost: bool,
    ) -> Option<u64> {
        let answer = answers.get(&node).filter(|_| !is_lost);
        let report = answer.and_then(|answer| answer.report.as_ref());
        let (Some(answer), Some(disk)) = (answer, report.and_then(|report| report.disk)) else {
            // Older versions say only whether their disk is full.
            let is_full = cluster.members.get(&node).is_some_and(|member| member.disk_full);
            return if is_full { Some(0) } else { answer.map(|_| u64::MAX) };
        };
        if disk.usable_bytes == 0 {
            return Some(0);
        }
        // Since the node measured its disk, it has stored about as much as this one, twice over.
        let age = monotonic().saturating_duration_since(answer.received) + answer.round_trip;
        let since = 2 * self.trend.written_within(age + BUSY_INTERVAL);
        let is_stalled = report?.impairments.iter().any(|one| one.cause() == Cause::StalledDisk);
        (!is_stalled).then(|| with_overdraft(disk.usable_bytes).saturating_sub(since).max(1))
    }

    fn report(&mut self, queue: &Queue, usage: &Usage, parts: StoreSpace, usable: u64) {
        let full_in = self.trend.forecast(usable, 2 * unit(usage.total)).filter(|_| usable > 0);
        let disk = Disk {
            total_bytes: usage.total,
            free_bytes: usage.free,
            used_bytes: usage.used,
            usable_bytes: usable,
            full_in_s: full_in.map(|left| left.as_secs()),
        };
        queue.health.update(|report| (report.disk, report.store_space) = (Some(disk), Some(parts)));
    }

    fn publish(&self, now: Pressure) {
        self.pressure.send_if_modified(|shown| {
            let changed = *shown != now;
            if std::mem::discriminant(shown) != std::mem::discriminant(&now) {
                log_pressure(&now);
            }
            *shown = now;
            changed
        });
    }
}

fn most_voters(cluster: &Cluster) -> u64 {
    let voters = cluster.placement.values().map(|placement| placement.voters.len());
    voters.max().unwrap_or(1).max(1) as u64
}

const fn with_overdraft(usable: u64) -> u64 {
    if usable == 0 { 0 } else { usable.saturating_add(OVERDRAFT_BYTES) }
}

/// A leader cannot refuse its own entries, so a node without room for replicated mail must not
/// lead.
fn report_exhaustion(queue: &Queue, is_exhausted: bool) {
    if queue.room.set_exhausted(is_exhausted) == is_exhausted {
        return;
    }
    if is_exhausted {
        tracing::warn!("the disk is too full to store the mail of other nodes");
        let detail = "its disk is too full to store replicated mail".to_owned();
        queue.health.impair(Cause::FullDisk, &[], detail);
    } else {
        tracing::info!("the disk has room for the mail of other nodes again");
        queue.health.recover(Cause::FullDisk);
    }
}

fn log_pressure(pressure: &Pressure) {
    match pressure {
        Pressure::Normal => tracing::info!("the queue accepts messages again"),
        Pressure::DiskFull { free_bytes } => {
            let free = free_bytes >> 20;
            tracing::warn!(
                "the queue accepts no messages: only {free} MB are free on its disk, too little \
                 for min-free-space or for the store's reserve"
            );
        }
        Pressure::Stalled => {
            tracing::warn!("the queue accepts no messages: the disk is too slow");
        }
        Pressure::Crowded { recipients } => {
            tracing::warn!(
                "the queue accepts no messages: {recipients} recipients are queued, and \
                 spool-max-recipients allows no more"
            );
        }
        Pressure::OthersFull(nodes) => {
            tracing::warn!("the queue accepts no messages: {nodes}");
        }
        Pressure::LowMemory => {
            tracing::warn!("the queue accepts no messages: memory is low");
        }
    }
}
