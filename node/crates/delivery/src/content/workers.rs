//! The threads that sign and convert messages, so that this work does not delay replies to clients.

use std::num::NonZero;
use std::thread::available_parallelism;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// Messages over this size have their own threads, so that smaller ones do not wait behind them.
const LARGE_BYTES: usize = 1024 * 1024;

/// The threads' nice value, relative to the process. It halves their scheduling weight, so that the
/// threads that accept mail come first when the CPUs are busy. A much higher value would nearly
/// stop delivery for as long as clients submit mail at full speed.
const NICENESS: i32 = 3;

/// Two pools with up to one thread per core each. Threads start on demand and take jobs in order.
/// A session waits for its job, so the number of sessions bounds the number of jobs.
pub(crate) struct Workers {
    small: Pool,
    large: Pool,
}

impl Default for Workers {
    fn default() -> Self {
        Self::new(available_parallelism().map_or(1, NonZero::get))
    }
}

impl Workers {
    fn new(threads: usize) -> Self {
        Self { small: Pool::new("signer", threads), large: Pool::new("signer-large", threads) }
    }

    /// Starts a job for a message of `size_bytes`. If the job panics, the result is an error and
    /// the thread continues with the next job.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        size_bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let Pool(runtime) = if size_bytes > LARGE_BYTES { &self.large } else { &self.small };
        runtime.as_ref().expect("the runtime is taken only on drop").spawn_blocking(job)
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
        let jobs = (0..100).map(|_| workers.run(0, || thread::current().id()));
        let threads: HashSet<_> = try_join_all(jobs).await.unwrap().into_iter().collect();
        assert!(threads.len() <= 2 && !threads.contains(&thread::current().id()), "{threads:?}");
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_job() {
        let workers = Workers::new(1);
        let (first, second) = (workers.run(0, || panic!("in a job")), workers.run(0, || 2));
        assert!(first.await.is_err());
        assert_eq!(second.await.unwrap(), 2);
    }

    #[tokio::test]
    async fn a_small_message_does_not_wait_for_a_large_one() {
        let (workers, (release, released)) = (Workers::new(1), mpsc::channel());
        let wait = std::time::Duration::from_secs(5);
        let large = workers.run(LARGE_BYTES + 1, move || released.recv_timeout(wait));
        workers.run(LARGE_BYTES, move || release.send(())).await.unwrap().unwrap();
        large.await.unwrap().unwrap();
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_the_workers_have_a_lower_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let (workers, before) = (Workers::new(1), niceness());
        assert_eq!(workers.run(0, niceness).await.unwrap(), (before + NICENESS).min(19));
        assert_eq!(niceness(), before);
    }
}
