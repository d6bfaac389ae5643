//! The task that compares the node's clock with those of the other members, and sets the time that
//! [`Timestamp::now`] returns. See `docs/explanation/time.md`.

mod keeper;
mod saved;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::{self, Instant, Timestamp, monotonic};
use convoy_base::id::NodeId;
use convoy_proto::machine::{Cause, Clock, ClockState};
use convoy_state::api::{Meta, RaftGroups};
use convoy_state::health::Answer;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use self::keeper::{Keeper, MAX_READING_AGE, Memory, Observation, Reading};

/// The interval between decisions.
const INTERVAL: Duration = Duration::from_millis(250);
/// The interval while the node waits for its first time, which delays its start.
const STARTING_INTERVAL: Duration = Duration::from_millis(20);
/// How often the time is saved if it has not been stepped.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The time in each node's latest heartbeat, and when that arrived.
pub type HeartbeatTimes = BTreeMap<NodeId, (Timestamp, Instant)>;

/// What the task observes.
pub struct ClockDeps {
    /// The members and their reports.
    pub meta: Arc<dyn Meta>,
    /// The source of the time of a node that has not answered a probe lately.
    pub heartbeat_times: Box<dyn Fn() -> HeartbeatTimes + Send + Sync>,
    /// The groups, which show whether there is a quorum.
    pub groups: Arc<dyn RaftGroups>,
}

/// Continues with the time that the node remembers. It must be called before the node first reads
/// the time. After a boot, the time is unconfirmed until [`start`] has decided on it.
pub fn restore(spool: &Path) {
    clock::set_reference(restored(&saved::path(spool), saved::uptime()).reference());
}

/// Like [`restore`], for a command that runs while the node is stopped. After a boot, nothing could
/// confirm the time, so the command uses the system clock.
pub fn restore_offline(spool: &Path) {
    let reference = restored(&saved::path(spool), saved::uptime()).reference();
    if reference.is_confirmed {
        clock::set_reference(reference);
    }
}

fn restored(path: &Path, uptime: Option<Duration>) -> Keeper {
    let (before, boot) = saved::read(path).unwrap_or_default();
    match uptime {
        Some(uptime) if saved::boot_id() == Some(boot) && uptime >= before.steady => {
            Keeper::after_restart(before, uptime)
        }
        Some(_) | None => {
            Keeper::after_boot(before, uptime.unwrap_or_default(), Timestamp::system())
        }
    }
}

/// Makes the first decision, and returns the task that makes all later ones until it is dropped.
pub fn start(spool: &Path, deps: ClockDeps) -> impl Future<Output = ()> + Send + use<> {
    let (path, uptime) = (saved::path(spool), saved::uptime());
    let mut driver = Driver {
        steady: (uptime.unwrap_or_default(), monotonic()),
        keeper: restored(&path, uptime),
        deps,
        path,
        logged: ClockState::Right,
        saving: None,
        save_fails: Arc::default(),
    };
    driver.decide();
    async move {
        loop {
            driver.save();
            let interval = if clock::is_confirmed() { INTERVAL } else { STARTING_INTERVAL };
            tokio::time::sleep(interval).await;
            driver.decide();
        }
    }
}

struct Driver {
    deps: ClockDeps,
    keeper: Keeper,
    /// The latest value of the steady clock, and when it was read.
    steady: (Duration, Instant),
    path: PathBuf,
    logged: ClockState,
    /// The latest write of the file.
    saving: Option<(Memory, JoinHandle<()>)>,
    /// Whether the latest finished write has failed.
    save_fails: Arc<AtomicBool>,
}

impl Driver {
    fn decide(&mut self) {
        let (uptime, now) = (saved::uptime().unwrap_or_default(), monotonic());
        let (before, elapsed) = (self.keeper.reference(), now - self.steady.1);
        // The uptime is coarse, but it is ahead after the machine was suspended.
        self.steady = (uptime.max(self.steady.0 + elapsed), now);
        let seen = self.observe();
        self.keeper.observe(&seen);
        let reference = self.keeper.reference();
        clock::set_reference(reference);
        let expected = before.time + elapsed;
        if before.is_confirmed && !reference.time.agrees_with(expected) {
            warn!("the time of this node has changed from {expected} to {}", reference.time);
        }
        self.publish();
    }

    fn observe(&self) -> Observation {
        let (system, meta) = (Timestamp::system(), &self.deps.meta);
        let cluster = Arc::clone(&meta.cluster().borrow());
        let (answers, beats) = (meta.health().answers(), (self.deps.heartbeat_times)());
        let nodes = || cluster.members.keys().filter(|node| **node != meta.me());
        let reading =
            |node: &NodeId| answers.get(node).and_then(probed).or_else(|| heard(*beats.get(node)?));
        let (members, others) = (nodes().count() + 1, nodes().filter_map(reading).collect());
        let has_quorum = !clock::is_confirmed()
            && self.deps.groups.figures().iter().any(|group| group.is_led(meta.me()));
        Observation { steady: self.steady.0, system, members, others, has_quorum }
    }

    fn publish(&mut self) {
        let (health, report) = (self.deps.meta.health(), self.keeper.report());
        health.update(|machine| machine.clock = report);
        let Some(report) = report else { return };
        match report.state() {
            ClockState::Wrong | ClockState::Jumped => {
                let detail = format!("its clock is {}", offset(report.offset_ms));
                health.impair(Cause::WrongClock, &[], detail);
            }
            ClockState::Right | ClockState::Unconfirmed => health.recover(Cause::WrongClock),
        }
        if std::mem::replace(&mut self.logged, report.state()) != report.state() {
            log(report, &self.path);
        }
    }

    /// Writes the file on another thread, so that a stalled disk does not delay the decisions.
    fn save(&mut self) {
        let Some(memory) = self.keeper.memory() else { return };
        let is_due = self.saving.as_ref().is_none_or(|(last, write)| {
            let age = memory.steady.saturating_sub(last.steady);
            let has_changed =
                memory.is_agreed != last.is_agreed || !memory.time.agrees_with(last.time + age);
            write.is_finished() && (has_changed || age >= SAVE_INTERVAL)
        });
        if is_due {
            let (path, fails) = (self.path.clone(), Arc::clone(&self.save_fails));
            let write = tokio::task::spawn_blocking(move || {
                let boot = saved::boot_id().unwrap_or_default();
                if let Some(error) = first_failure(&fails, saved::write(&path, memory, &boot)) {
                    warn!(
                        "cannot write {}: {error}; after a restart, the node may not notice that \
                         its clock has jumped",
                        path.display()
                    );
                }
            });
            self.saving = Some((memory, write));
        }
    }
}

/// The error of a write, unless the write before it has failed too.
fn first_failure<E>(fails: &AtomicBool, written: Result<(), E>) -> Option<E> {
    let has_failed = fails.swap(written.is_err(), Ordering::Relaxed);
    written.err().filter(|_| !has_failed)
}

/// The reading in a recent answer to a probe.
fn probed(answer: &Answer) -> Option<Reading> {
    let report = answer.report.as_ref()?;
    let age = monotonic().saturating_duration_since(answer.received) + answer.round_trip / 2;
    let system = Timestamp(report.system_time_ms) + age;
    let offset_ms = report.clock.map_or(0, |clock| clock.offset_ms);
    (age <= MAX_READING_AGE).then(|| Reading {
        system,
        used: Timestamp(system.0.saturating_add_signed(offset_ms.saturating_neg())),
        is_confirmed: report.clock.is_some_and(|clock| clock.state() != ClockState::Unconfirmed),
    })
}

/// The reading in a recent heartbeat.
fn heard((time, received): (Timestamp, Instant)) -> Option<Reading> {
    let age = monotonic().saturating_duration_since(received);
    let system = time + age;
    (age <= MAX_READING_AGE).then_some(Reading { system, used: system, is_confirmed: false })
}

fn log(report: Clock, path: &Path) {
    let offset = offset(report.offset_ms);
    match report.state() {
        ClockState::Right => info!("the clock of this node is right again"),
        ClockState::Wrong => warn!(
            "the clock of this node is wrong: it is {offset}, so the node uses the time of the \
             majority and gives up its leaderships"
        ),
        ClockState::Jumped if report.hold_left_ms > 0 => warn!(
            "the clock of this node has jumped: it is {offset}, and the node keeps its earlier \
             time for an hour; if the clock is right, you can stop the node, delete {} and start \
             it again",
            path.display()
        ),
        ClockState::Jumped => warn!(
            "the clock of this node has jumped: it is {offset}, and the node keeps its earlier \
             time until a majority agrees on another"
        ),
        ClockState::Unconfirmed => warn!("no majority of the nodes agrees on the time"),
    }
}

/// Describes an offset, rounded to the largest unit of which it has two: `9 days ahead`.
fn offset(offset_ms: i64) -> String {
    let ms = offset_ms.unsigned_abs();
    let units = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes")];
    let (size, unit) =
        units.into_iter().find(|(size, _)| ms >= 2 * size).unwrap_or((1000, "seconds"));
    let direction = if offset_ms < 0 { "behind" } else { "ahead" };
    format!("{} {unit} {direction}", (ms + size / 2) / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_rounded() {
        for (offset_ms, expected) in [
            (9 * 86_400_000 - 3, "9 days ahead"),
            (-86_400_000, "24 hours behind"),
            (600_000, "10 minutes ahead"),
            (-61_000, "61 seconds behind"),
        ] {
            assert_eq!(offset(offset_ms), expected);
        }
    }

    #[test]
    fn a_run_of_failed_writes_is_reported_once() {
        let fails = AtomicBool::new(false);
        let writes = [Ok(()), Err(1), Err(2), Ok(()), Err(3)].into_iter();
        let reported: Vec<_> = writes.filter_map(|it| first_failure(&fails, it)).collect();
        assert_eq!(reported, [1, 3]);
    }
}
