//! The stall detector of the disk: reports how long the committer's writes take, and declares the
//! node unfit to lead while one of them hangs. On an idle node, a probe takes their place.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_proto::machine::Cause;
use convoy_state::health::MachineHealth;
use tokio::task::JoinHandle;

use crate::db::reader::Reader;
use crate::db::write_timer::WriteTimer;
use crate::queue::Queue;

/// The interval between checks.
const TICK: Duration = Duration::from_millis(250);
/// How long a write may take.
const STALL_AFTER: Duration = Duration::from_secs(3);
/// The interval between probes, which are made once the committer has been idle for `IDLE_AFTER`.
const PROBE_EVERY: Duration = Duration::from_secs(2);
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The write that was running at the last check, and for how long it has been seen. Ticks are
/// counted instead of time, so that a pause of the whole process is not taken for a stall.
#[derive(Default)]
struct Detector {
    write: Option<u64>,
    seen_for: Duration,
}

impl Detector {
    /// Returns the duration of the stall, if there is one.
    fn tick(&mut self, write: Option<u64>) -> Option<Duration> {
        let is_same = write.is_some() && write == self.write;
        self.seen_for = if is_same { self.seen_for + TICK } else { Duration::ZERO };
        self.write = write;
        (self.seen_for >= STALL_AFTER).then_some(self.seen_for)
    }
}

/// Spawns the task.
pub(crate) fn spawn(queue: &Queue) -> JoinHandle<()> {
    let writes = queue.database.upgrade().map(|database| Arc::clone(&database.write_timer));
    let health = Arc::clone(&queue.health);
    let (reader, cluster) = (queue.reader.clone(), queue.meta.cluster.clone());
    tokio::spawn(async move {
        let Some(writes) = writes else { return };
        let probes = Arc::<WriteTimer>::default();
        // A single node has no other node to hand over to.
        let is_wanted =
            || cluster.borrow().members.len() > 1 && writes.is_idle_since(monotonic() - IDLE_AFTER);
        tokio::join!(detect(&health, &writes, &probes), probe(&reader, &probes, is_wanted));
    })
}

/// Writes to the disk while nothing else does.
async fn probe(reader: &Reader, probes: &Arc<WriteTimer>, is_wanted: impl Fn() -> bool) {
    loop {
        tokio::time::sleep(PROBE_EVERY).await;
        if is_wanted() {
            let probes = Arc::clone(probes);
            // A failure is not a stall, and is left to the next write that matters.
            let _failed = reader.read(move |database| probes.time(|| database.probe_disk())).await;
        }
    }
}

async fn detect(health: &MachineHealth, writes: &WriteTimer, probes: &WriteTimer) {
    let (mut of_writes, mut of_probes) = (Detector::default(), Detector::default());
    let mut was_stalled = false;
    loop {
        tokio::time::sleep(TICK).await;
        let sync_us = u64::try_from(writes.median(monotonic()).as_micros()).unwrap_or(u64::MAX);
        health.update(|report| report.latency.get_or_insert_default().sync_us = sync_us);
        let stall = of_writes.tick(writes.running()).max(of_probes.tick(probes.running()));
        if let Some(stall) = stall {
            let detail = format!("a write to its disk has not finished for {} s", stall.as_secs());
            health.impair(Cause::StalledDisk, &[], detail);
        } else if was_stalled {
            health.recover(Cause::StalledDisk);
            tracing::info!("the disk of the store responds again");
        }
        if stall.is_some() && !was_stalled {
            tracing::warn!("the disk of the store does not respond: a write has not finished");
        }
        was_stalled = stall.is_some();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_long_write_is_a_stall() {
        let mut detector = Detector::default();
        assert!((0..99).all(|_| detector.tick(None).is_none()), "the disk is idle");
        assert!((0..99).all(|write| detector.tick(Some(write / 12)).is_none()), "it is slow");
        assert_eq!((0..13).filter_map(|_| detector.tick(Some(99))).next(), Some(STALL_AFTER));
        assert_eq!(detector.tick(None), None);
    }
}
