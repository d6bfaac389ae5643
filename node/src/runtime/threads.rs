//! The threads of a node: one multi-thread runtime for gRPC, Raft and timers, one current-thread
//! arbiter per core for SMTP sockets and delivery actors, and a pool for accounting rows.

use std::future::Future;
use std::time::Duration;

use actix_rt::{Arbiter, ArbiterHandle, System, SystemRunner};
use anyhow::{Context, Result};
use convoy_base::resources;
use convoy_base::serial::Mutex;
use tokio::runtime::{Handle, Runtime};

/// How long shutdown waits for tasks to reach a point where they can be dropped.
const TASKS_GRACE: Duration = Duration::from_secs(5);

/// Number of CPU cores for each worker thread of the multi-thread runtime. The runtime runs many
/// small tasks, so with one thread per core, most of its CPU time would go into threads waking each
/// other.
const CORES_PER_WORKER: usize = 2;

/// The most threads that decode, index and format accounting rows for the applier of that group.
/// With more, the applier's own work would take nearly all of the time.
const MAX_ROW_THREADS: usize = 8;

/// Period of a dummy timer on each arbiter, which saves system calls. Setting a timer that expires
/// before all others costs a system call to wake the thread, even if it is already awake. With this
/// short timer always pending, the timeouts of SMTP commands and messages are never the earliest,
/// so setting them avoids that call.
const TICK: Duration = Duration::from_millis(100);

/// All threads of the node except those of the store.
pub(super) struct Threads {
    system: Mutex<SystemRunner>,
    runtime: Runtime,
    arbiters: Vec<Arbiter>,
}

async fn tick() {
    loop {
        tokio::time::sleep(TICK).await;
    }
}

impl Threads {
    /// Starts the runtime and the arbiters.
    pub(super) fn start() -> Result<Self> {
        let cores = resources::cores();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(cores.div_ceil(CORES_PER_WORKER))
            .thread_name("runtime")
            .enable_all()
            .build()
            .context("cannot start the runtime")?;
        let pool = rayon::ThreadPoolBuilder::new().num_threads(cores.min(MAX_ROW_THREADS));
        // The pool belongs to the process, and exists already if that has run a node before.
        if let Err(error) = pool.thread_name(|number| format!("rows-{number}")).build_global() {
            tracing::debug!("no new threads for accounting rows: {error}");
        }
        let system = System::new();
        let arbiters: Vec<_> = (0..cores).map(|_| Arbiter::new()).collect();
        arbiters.iter().for_each(|arbiter| _ = arbiter.spawn(tick()));
        Ok(Self { system: Mutex::new(system), runtime, arbiters })
    }

    /// Runs a future on the main thread.
    pub(super) fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.system.lock().block_on(future)
    }

    /// The multi-thread runtime. Raft groups and gRPC are created on it, never on an arbiter.
    pub(super) fn runtime(&self) -> &Handle {
        self.runtime.handle()
    }

    /// One arbiter per core.
    pub(super) fn arbiters(&self) -> Vec<ArbiterHandle> {
        self.arbiters.iter().map(Arbiter::handle).collect()
    }

    /// Stops all threads. Remaining tasks are dropped, since all important work was stopped
    /// earlier. This waits for them to be dropped, because a task may hold the store, which must be
    /// closed before the process exits.
    pub(super) fn stop(self) {
        for arbiter in &self.arbiters {
            arbiter.stop();
        }
        for arbiter in self.arbiters {
            if arbiter.join().is_err() {
                tracing::error!("an arbiter thread panicked");
            }
        }
        self.runtime.shutdown_timeout(TASKS_GRACE);
    }
}
