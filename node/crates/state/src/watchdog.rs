//! The watchdog of the tasks whose work the cluster waits for while this node leads a group.
//!
//! It lists the steps that are in progress. A step is work that depends only on this machine and
//! normally takes milliseconds: one poll of a task, or one read of a file. Waiting for a timer or a
//! remote party is no step. A step that panics stays in the list.

use std::future::poll_fn;
use std::sync::Arc;

use convoy_base::id::GroupId;
use convoy_base::serial::{Mutex, Part, Scope};

/// The groups that a node cannot lead without a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affects {
    /// One group.
    Group(GroupId),
    /// All partitions.
    Partitions,
    /// All groups.
    All,
}

impl Affects {
    /// The meta group.
    pub const META: Self = Self::Group(GroupId::META);
    /// The accounting group.
    pub const ACCOUNTING: Self = Self::Group(GroupId::ACCOUNTING);

    /// Whether `group` is one of the groups.
    #[must_use]
    pub fn includes(self, group: GroupId) -> bool {
        match self {
            Self::Group(one) => one == group,
            Self::Partitions => group.is_partition(),
            Self::All => true,
        }
    }
}

/// A step that has begun and not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Distinguishes the step from all others of this process.
    pub number: u64,
    /// The name of the task, for the operator: `webhook poster`.
    pub task: &'static str,
    /// The groups that need the task.
    pub affects: Affects,
    /// Whether the step has ended in a panic.
    pub has_panicked: bool,
}

#[derive(Debug, Default)]
struct Steps {
    begun: u64,
    unfinished: Vec<Step>,
}

/// A handle to the list of unfinished steps.
#[derive(Clone, Debug, Default)]
pub struct Watchdog(Arc<Mutex<Steps>>);

/// Ends a step when it is dropped.
#[must_use]
pub struct StepGuard<'a>(&'a Watchdog, u64);

impl Watchdog {
    /// Begins a step of `task`.
    pub fn step(&self, task: &'static str, affects: Affects) -> StepGuard<'_> {
        let mut steps = self.0.lock();
        steps.begun += 1;
        let number = steps.begun;
        steps.unfinished.push(Step { number, task, affects, has_panicked: false });
        StepGuard(self, number)
    }

    /// Makes every poll of `future` a step of `task`, and measures the task as a serial part.
    pub fn watch<F: Future>(
        &self,
        task: &'static str,
        affects: Affects,
        future: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let (watchdog, mut future) = (self.clone(), Box::pin(future));
        let part = match affects {
            Affects::Group(group) if group.is_partition() => {
                Part::task(task, Scope::Partition).frequent()
            }
            Affects::Group(_) => Part::task(task, Scope::Cluster),
            Affects::Partitions | Affects::All => Part::task(task, Scope::Node),
        };
        poll_fn(move |context| {
            let _steps = (watchdog.step(task, affects), part.step());
            future.as_mut().poll(context)
        })
    }

    /// The steps that are in progress or have panicked, oldest first.
    #[must_use]
    pub fn unfinished(&self) -> Vec<Step> {
        self.0.lock().unfinished.clone()
    }
}

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        let Self(watchdog, number) = self;
        watchdog.0.lock().unfinished.retain_mut(|step| {
            step.has_panicked |= step.number == *number && std::thread::panicking();
            step.number != *number || step.has_panicked
        });
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_task_is_in_a_step_while_it_runs_but_not_while_it_waits() {
        let watchdog = Watchdog::default();
        let running = watchdog.watch("running", Affects::All, async { watchdog.unfinished() });
        let mut waiting = Box::pin(watchdog.watch("waiting", Affects::All, async {
            std::future::pending::<()>().await;
        }));
        assert_eq!(waiting.as_mut().now_or_never(), None);
        let tasks: Vec<_> = running.now_or_never().unwrap().iter().map(|step| step.task).collect();
        assert_eq!(tasks, ["running"]);
        assert_eq!(watchdog.unfinished(), []);
    }

    #[test]
    fn a_panic_stays_listed_and_marks_no_other_step() {
        let watchdog = Watchdog::default();
        let other = watchdog.step("other", Affects::All);
        let failing = watchdog.watch("failing", Affects::META, async { panic!("on purpose") });
        assert!(catch_unwind(AssertUnwindSafe(|| failing.now_or_never())).is_err());
        drop(other);
        let left: Vec<_> = watchdog.unfinished().iter().map(|s| (s.task, s.has_panicked)).collect();
        assert_eq!(left, [("failing", true)]);
    }
}
