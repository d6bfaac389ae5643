//! The threads that sign and convert messages, so that this work does not delay replies to clients.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use convoy_base::fair_share::{Decision, Ledger, Party, Policy, Ticket};
use convoy_base::serial::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// Signing a message over this size is slow.
const LARGE_BYTES: usize = 1024 * 1024;
/// Folding or converting a message over this size is slow.
const LARGE_ADAPTED_BYTES: usize = 64 * 1024;

/// How long a job takes. Slow jobs have their own threads, so that others do not wait behind them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cost {
    Quick,
    /// An ordinary message with a key of more than 2048 bits. It runs with the slow jobs.
    LargeKey,
    Slow,
}

impl Cost {
    pub(crate) const fn of(size_bytes: usize, is_adapted: bool, has_large_key: bool) -> Self {
        let max_bytes = if is_adapted { LARGE_ADAPTED_BYTES } else { LARGE_BYTES };
        match (size_bytes > max_bytes, has_large_key) {
            (true, _) => Self::Slow,
            (false, true) => Self::LargeKey,
            (false, false) => Self::Quick,
        }
    }
}

/// The threads' nice value, relative to the process. It halves their scheduling weight, so that the
/// threads that accept mail come first when the CPUs are busy. A much higher value would nearly
/// stop delivery for as long as clients submit mail at full speed.
const NICENESS: i32 = 3;

/// Two pools with up to one thread per core each. Threads start on demand, and a free one serves
/// the tenant that occupies fewest. A session has one job at a time, so the number of sessions
/// bounds the number of jobs.
pub(crate) struct Workers {
    quick: Pool,
    slow: Pool,
}

impl Workers {
    pub(crate) fn new(threads: usize) -> Self {
        Self { quick: Pool::new("signer", threads), slow: Pool::new("signer-slow", threads) }
    }

    /// Starts a job. If it panics, the result is an error and the thread continues with the next.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        cost: Cost,
        party: &Party,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Job<T> {
        let pool = if cost == Cost::Quick { &self.quick } else { &self.slow };
        let (result, receiver) = oneshot::channel();
        let task = move || {
            if !result.is_closed() {
                drop(result.send(job()));
            }
        };
        pool.dispatcher.update(|line| {
            let ticket = line.ledger.request(party, 1);
            line.tasks.insert(ticket, Box::new(task));
        });
        receiver
    }
}

/// The future result of a job. Dropping it cancels the job, unless a thread has started it.
pub(crate) type Job<T> = oneshot::Receiver<T>;

/// The jobs that wait for a thread.
struct Line {
    ledger: Ledger,
    tasks: HashMap<Ticket, Box<dyn FnOnce() + Send>>,
}

/// Starts waiting jobs. A thread that ends a job starts the next, so no session has to be polled.
struct Dispatcher {
    threads: Handle,
    line: Mutex<Line>,
}

impl Dispatcher {
    fn update(self: &Arc<Self>, change: impl FnOnce(&mut Line)) {
        change(&mut self.line.lock());
        self.start_granted();
    }

    fn start_granted(self: &Arc<Self>) {
        while let Some((ticket, task)) = self.next_granted() {
            let this = Arc::clone(self);
            self.threads.spawn_blocking(move || {
                // A panic drops the job's sender, which reports it to the session.
                drop(catch_unwind(AssertUnwindSafe(task)));
                this.update(|line| line.ledger.release(ticket));
            });
        }
    }

    fn next_granted(&self) -> Option<(Ticket, Box<dyn FnOnce() + Send>)> {
        let mut line = self.line.lock();
        // The policy revokes nothing.
        let Decision::Granted(ticket) = line.ledger.poll()? else { return None };
        line.tasks.remove_entry(&ticket)
    }
}

struct Pool {
    /// A runtime of which only the blocking threads are used. It is taken on drop.
    runtime: Option<Runtime>,
    dispatcher: Arc<Dispatcher>,
}

impl Pool {
    fn new(name: &str, threads: usize) -> Self {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(threads)
            .thread_name(name)
            .on_thread_start(lower_priority)
            .build()
            .expect("a runtime without I/O needs no system resources");
        let ledger = Ledger::new(threads as u64, Policy::Turns);
        let line = Mutex::new(Line { ledger, tasks: HashMap::new() });
        let dispatcher = Arc::new(Dispatcher { threads: runtime.handle().clone(), line });
        Self { runtime: Some(runtime), dispatcher }
    }
}

impl Drop for Pool {
    /// Does not wait for the threads, because the pool is usually dropped by an async task.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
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
        let jobs =
            (0..100).map(|_| workers.run(Cost::Quick, &Party::Operator, || thread::current().id()));
        let threads: HashSet<_> = try_join_all(jobs).await.unwrap().into_iter().collect();
        assert!(threads.len() <= 2 && !threads.contains(&thread::current().id()), "{threads:?}");
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_job() {
        let workers = Workers::new(1);
        let (first, second) = (
            workers.run(Cost::Quick, &Party::Operator, || panic!("in a job")),
            workers.run(Cost::Quick, &Party::Operator, || 2),
        );
        assert!(first.await.is_err());
        assert_eq!(second.await.unwrap(), 2);
    }

    #[test]
    fn large_messages_conversions_and_keys_are_slow() {
        assert_eq!(Cost::of(LARGE_BYTES, false, false), Cost::Quick);
        assert_eq!(Cost::of(LARGE_ADAPTED_BYTES, true, false), Cost::Quick);
        assert_eq!(Cost::of(LARGE_BYTES + 1, false, false), Cost::Slow);
        assert_eq!(Cost::of(LARGE_ADAPTED_BYTES + 1, true, false), Cost::Slow);
        assert_eq!(Cost::of(1, false, true), Cost::LargeKey);
        assert_eq!(Cost::of(LARGE_BYTES + 1, false, true), Cost::Slow);
    }

    #[tokio::test]
    async fn a_quick_job_does_not_wait_for_a_slow_one() {
        let (workers, (release, released)) = (Workers::new(1), mpsc::channel());
        let wait = std::time::Duration::from_secs(5);
        let large = workers.run(Cost::Slow, &Party::Operator, move || released.recv_timeout(wait));
        workers
            .run(Cost::Quick, &Party::Operator, move || release.send(()))
            .await
            .unwrap()
            .unwrap();
        large.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_tenant_does_not_wait_for_the_backlog_of_another() {
        let (workers, (release, released)) = (Workers::new(1), mpsc::channel());
        let [a, b] = ["a", "b"].map(|name| Party::of(Some(name)));
        let _running = workers.run(Cost::Quick, &a, move || released.recv());
        let done = Arc::new(Mutex::new(String::new()));
        let run = |party, mark| {
            let done = Arc::clone(&done);
            workers.run(Cost::Quick, party, move || done.lock().push(mark))
        };
        let mut jobs: Vec<_> = (0..20).map(|_| run(&a, 'a')).collect();
        drop(run(&a, 'x'));
        jobs.push(run(&b, 'b'));
        release.send(()).unwrap();
        try_join_all(jobs).await.unwrap();
        run(&a, 'a').await.unwrap();
        let done = done.lock().clone();
        assert!(done[..2].contains('b') && !done.contains('x'), "{done}");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_the_workers_have_a_lower_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let (workers, before) = (Workers::new(1), niceness());
        assert_eq!(
            workers.run(Cost::Quick, &Party::Operator, niceness).await.unwrap(),
            (before + NICENESS).min(19)
        );
        assert_eq!(niceness(), before);
    }
}
