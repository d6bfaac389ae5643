//! The threads that sign and convert messages, so that this work does not delay replies to clients.

use std::num::NonZero;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::thread::available_parallelism;

use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinError, JoinHandle};

/// Signing a message over this size is slow.
const LARGE_BYTES: usize = 1024 * 1024;
/// Folding or converting a message over this size is slow.
const LARGE_ADAPTED_BYTES: usize = 64 * 1024;

/// How long a job takes. Slow jobs have their own threads, so that others do not wait behind them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cost {
    Quick,
    Slow,
}

impl Cost {
    pub(crate) const fn of(size_bytes: usize, is_adapted: bool, has_large_key: bool) -> Self {
        let max_bytes = if is_adapted { LARGE_ADAPTED_BYTES } else { LARGE_BYTES };
        if has_large_key || size_bytes > max_bytes { Self::Slow } else { Self::Quick }
    }
}

/// The threads' nice value, relative to the process. It halves their scheduling weight, so that the
/// threads that accept mail come first when the CPUs are busy. A much higher value would nearly
/// stop delivery for as long as clients submit mail at full speed.
const NICENESS: i32 = 3;

/// Two pools with up to one thread per core each. Threads start on demand and take jobs in order.
/// A session has one job at a time, so the number of sessions bounds the number of jobs.
pub(crate) struct Workers {
    quick: Pool,
    slow: Pool,
}

impl Default for Workers {
    fn default() -> Self {
        Self::new(available_parallelism().map_or(1, NonZero::get))
    }
}

impl Workers {
    fn new(threads: usize) -> Self {
        Self { quick: Pool::new("signer", threads), slow: Pool::new("signer-slow", threads) }
    }

    /// Starts a job. If it panics, the result is an error and the thread continues with the next.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        cost: Cost,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Job<T> {
        let Pool(runtime) = if cost == Cost::Slow { &self.slow } else { &self.quick };
        Job(runtime.as_ref().expect("the runtime is taken only on drop").spawn_blocking(job))
    }
}

/// The future result of a job. Dropping it cancels the job, unless a thread has started it.
pub(crate) struct Job<T>(JoinHandle<T>);

impl<T> Future for Job<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> Drop for Job<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A runtime of which only the blocking threads are used.
struct Pool(Option<Runtime>);

impl Pool {
    fn new(name: &str, threads: usize) -> Self {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(threads)
            .thread_name(name)
            .on_thread_start(lower_priority)
            .build();
        Self(Some(runtime.expect("a runtime without I/O needs no system resources")))
    }
}

impl Drop for Pool {
    /// Does not wait for the threads, because the pool is usually dropped by an async task.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

fn lower_priority() {
    // On other systems, the nice value applies to the whole process.
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(NICENESS)
    {
        tracing::debug!("a signer thread keeps its priority: {error}");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::mpsc;
    use std::thread;

    use futures_util::future::try_join_all;

    use super::*;

    #[tokio::test]
    async fn jobs_run_on_a_bounded_number_of_other_threads() {
        let workers = Workers::new(2);
        let jobs = (0..100).map(|_| workers.run(Cost::Quick, || thread::current().id()));
        let threads: HashSet<_> = try_join_all(jobs).await.unwrap().into_iter().collect();
        assert!(threads.len() <= 2 && !threads.contains(&thread::current().id()), "{threads:?}");
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_job() {
        let workers = Workers::new(1);
        let (first, second) =
            (workers.run(Cost::Quick, || panic!("in a job")), workers.run(Cost::Quick, || 2));
        assert!(first.await.is_err());
        assert_eq!(second.await.unwrap(), 2);
    }

    #[test]
    fn large_messages_conversions_and_keys_are_slow() {
        assert_eq!(Cost::of(LARGE_BYTES, false, false), Cost::Quick);
        assert_eq!(Cost::of(LARGE_ADAPTED_BYTES, true, false), Cost::Quick);
        assert_eq!(Cost::of(LARGE_BYTES + 1, false, false), Cost::Slow);
        assert_eq!(Cost::of(LARGE_ADAPTED_BYTES + 1, true, false), Cost::Slow);
        assert_eq!(Cost::of(1, false, true), Cost::Slow);
    }

    #[tokio::test]
    async fn a_quick_job_does_not_wait_for_a_slow_one() {
        let (workers, (release, released)) = (Workers::new(1), mpsc::channel());
        let wait = std::time::Duration::from_secs(5);
        let large = workers.run(Cost::Slow, move || released.recv_timeout(wait));
        workers.run(Cost::Quick, move || release.send(())).await.unwrap().unwrap();
        large.await.unwrap().unwrap();
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_the_workers_have_a_lower_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let (workers, before) = (Workers::new(1), niceness());
        assert_eq!(workers.run(Cost::Quick, niceness).await.unwrap(), (before + NICENESS).min(19));
        assert_eq!(niceness(), before);
    }
}
