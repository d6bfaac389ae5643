//! Measures the serial parts of a node: the threads, tasks and locks that can use only one core
//! however many the machine has. The busiest of them limits the throughput.
//!
//! A step counts with the CPU time of its thread, so waiting and preemption do not. Reading that
//! clock is a system call, so a part with many short steps times only a random sample of them.

use std::any::type_name;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// One in this many steps of a frequent part is timed.
const FREQUENT_STRIDE: u32 = 16;
/// The same for locks, which are held for a fraction of a microsecond.
const LOCK_STRIDE: u32 = 128;

static TOTALS: parking_lot::Mutex<BTreeMap<Part, Duration>> =
    parking_lot::Mutex::new(BTreeMap::new());

/// What has one instance of a part. A node's total is the sum over its instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// One instance does the work of the whole cluster, although replicas may repeat it.
    Cluster,
    /// Each node has one.
    Node,
    /// A node has one for each other node.
    Peer,
    /// Each replica of a partition has one.
    Partition,
    /// A node has one for each queue that it sends.
    Queue,
}

impl Scope {
    /// The value of the label in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node => "node",
            Self::Peer => "peer",
            Self::Partition => "partition",
            Self::Queue => "queue",
        }
    }
}

/// A serial part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// The name of the thread or task, or of the type that the lock protects.
    pub name: &'static str,
    /// What has one instance of it.
    pub scope: Scope,
    /// `thread`, `task` or `lock`.
    pub kind: &'static str,
    stride: u32,
}

impl Part {
    /// A thread, whose steps are the passes of its loop.
    #[must_use]
    pub const fn thread(name: &'static str, scope: Scope) -> Self {
        Self { name, scope, kind: "thread", stride: 1 }
    }

    /// A task or an actor, whose steps are its polls or handlers.
    #[must_use]
    pub const fn task(name: &'static str, scope: Scope) -> Self {
        Self { name, scope, kind: "task", stride: 1 }
    }

    /// A lock of the node, whose steps are the times for which it is held.
    #[must_use]
    pub const fn lock(name: &'static str) -> Self {
        Self { name, scope: Scope::Node, kind: "lock", stride: 1 }
    }

    /// Marks a part that takes a step for every few messages.
    #[must_use]
    pub const fn frequent(self) -> Self {
        Self { stride: FREQUENT_STRIDE, ..self }
    }

    /// Begins a step, which ends when the result is dropped on the same thread.
    #[inline]
    pub fn step(self) -> Step {
        Step { _timer: is_sampled(self.stride).then(|| Timer::start(self)) }
    }

    /// Makes every poll of `future` a step.
    pub fn polls<F: Future>(self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let mut future = Box::pin(future);
        poll_fn(move |context| {
            let _step = self.step();
            future.as_mut().poll(context)
        })
    }
}

/// A step in progress.
#[must_use]
pub struct Step {
    _timer: Option<Box<Timer>>,
}

struct Timer {
    part: Part,
    cpu: Duration,
    /// Read through the C library, unlike the CPU time, so a simulation can replace this clock.
    wall: Instant,
}

impl Timer {
    #[cold]
    #[expect(
        clippy::disallowed_methods,
        reason = "a step takes real time while a test has paused it"
    )]
    fn start(part: Part) -> Box<Self> {
        // The allocation is not part of the step.
        let mut timer = Box::new(Self { part, cpu: cpu_time(), wall: Instant::now() });
        timer.wall = Instant::now();
        timer
    }
}

impl Drop for Timer {
    #[cold]
    fn drop(&mut self) {
        // The elapsed time leaves out the system calls, which take longer than a short step does.
        let took = self.wall.elapsed().min(cpu_time().saturating_sub(self.cpu));
        *TOTALS.lock().entry(self.part).or_default() += took * self.part.stride;
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// True for one call in `stride`, at random: a fixed period could always hit the same lock.
#[inline]
fn is_sampled(stride: u32) -> bool {
    thread_local!(static STATE: Cell<u32> = const { Cell::new(1) });
    // A linear congruential generator, whose high bits are the random ones.
    let state = STATE.get().wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
    STATE.set(state);
    (state >> 16).is_multiple_of(stride)
}

/// The CPU time of each part since the process started.
#[must_use]
pub fn totals() -> BTreeMap<Part, Duration> {
    TOTALS.lock().clone()
}

/// A mutex. All mutexes of one type count as one [`Part`].
#[derive(Debug, Default)]
pub struct Mutex<T>(parking_lot::Mutex<T>);

/// Holds a [`Mutex`] until it is dropped.
#[must_use]
pub struct MutexGuard<'a, T> {
    /// It ends first, because the release of a contended lock includes waking another thread.
    _step: Step,
    guard: parking_lot::MutexGuard<'a, T>,
}

impl<T> Mutex<T> {
    /// Creates an unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(parking_lot::Mutex::new(value))
    }

    /// Blocks until it has the lock.
    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        let part = Part { stride: LOCK_STRIDE, ..Part::lock(type_name::<T>()) };
        MutexGuard { guard: self.0.lock(), _step: part.step() }
    }
}

impl<T> From<T> for Mutex<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn work(time: Duration) {
        let until = cpu_time() + time;
        while cpu_time() < until {}
    }

    #[test]
    fn a_step_counts_its_work_and_not_its_waiting() {
        let part = Part::thread("worker", Scope::Node);
        let step = part.step();
        work(5 * MS);
        std::thread::sleep(200 * MS);
        drop(step);
        assert!((5 * MS..100 * MS).contains(&totals()[&part]), "{:?}", totals());
    }

    #[test]
    fn the_sample_of_a_lock_estimates_its_whole_time() {
        struct Guarded;
        let (lock, began) = (Mutex::new(Guarded), cpu_time());
        for _ in 0..100 * LOCK_STRIDE {
            let _guard = lock.lock();
            work(MS / 100);
        }
        let whole = cpu_time() - began;
        let (_, found) = totals().into_iter().find(|(it, _)| it.name.ends_with("Guarded")).unwrap();
        assert!(found > whole / 4 && found < whole * 8, "{found:?} of {whole:?}");
    }
}
