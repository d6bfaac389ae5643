//! Accounting pipes: external programs that receive rows on their standard input. They run only on
//! the collector, which reads their rows from replicated queues ([`convoy_state::pipes`]).
//!
//! A row leaves its queue once the program has handled it, so the program gets each row at least
//! once. A slow or failing program delays only its own rows.

mod feeder;
mod input;

use std::collections::BTreeMap;
use std::sync::Arc;

use convoy_base::serial::Mutex;
use convoy_proto::admin::{AcctPipe, Backlog};
use convoy_state::api::Propose;
use convoy_state::pipes::{self, Place, place};
use convoy_state::watchdog::Affects;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use self::feeder::{Feeder, Stats};
use crate::collector::status::SharedState;
use crate::wire;

/// The pipes of this node, by command.
pub(crate) struct Pipes {
    shared: Arc<SharedState>,
    propose: Arc<dyn Propose>,
    all: Mutex<BTreeMap<Vec<String>, Running>>,
}

struct Running {
    definition: wire::AcctFile,
    /// Dropping it closes the pipe.
    open: Option<oneshot::Receiver<()>>,
    task: JoinHandle<()>,
    stats: Arc<Mutex<Stats>>,
}

impl Pipes {
    pub(crate) fn new(shared: Arc<SharedState>, propose: Arc<dyn Propose>) -> Self {
        Self { shared, propose, all: Mutex::default() }
    }

    /// Closes the pipes that were removed or changed, and starts those of the layout that are not
    /// running. A changed pipe starts once its former program has ended. Must be called inside the
    /// Tokio runtime.
    pub(crate) fn set(&self, layout: &wire::Layout) {
        let mut all = self.all.lock();
        all.retain(|_, pipe| {
            pipe.open.take_if(|_| !layout.files.contains(&pipe.definition));
            !pipe.task.is_finished()
        });
        for file in layout.files.iter().filter(|file| !file.command.is_empty()) {
            all.entry(file.command.clone()).or_insert_with(|| self.start(file));
        }
    }

    fn start(&self, file: &wire::AcctFile) -> Running {
        let ((handle, open), stats) = (oneshot::channel(), Arc::default());
        let (shared, propose) = (Arc::clone(&self.shared), Arc::clone(&self.propose));
        let feeding = Feeder::run(file.clone(), shared, propose, Arc::clone(&stats), handle);
        let watchdog = self.shared.health().watchdog();
        let task = tokio::spawn(watchdog.watch("accounting pipe", Affects::ACCOUNTING, feeding));
        Running { definition: file.clone(), open: Some(open), task, stats }
    }

    /// Closes all pipes, and waits until their programs have ended and their positions are stored.
    pub(crate) async fn stop(&self) {
        let all = std::mem::take(&mut *self.all.lock());
        let tasks: Vec<_> = all.into_values().map(|pipe| pipe.task).collect();
        // The watchdog has reported any panic.
        futures_util::future::join_all(tasks).await;
    }

    /// The pipes that have a queue, if this node is the collector.
    pub(crate) fn status(&self) -> Vec<AcctPipe> {
        if self.propose.leads(convoy_base::id::GroupId::ACCOUNTING).is_none() {
            return Vec::new();
        }
        let (all, max_bytes) = (self.all.lock(), self.shared.pipe_max_bytes);
        let status = |queue: &wire::PipeQueue| {
            let stats = all.get(pipes::command(queue)).map(|pipe| pipe.stats.lock().clone());
            let stats = stats.unwrap_or_default();
            let is_stored = |at: &&Place| **at > place(queue.removed);
            let read_rows = stats.read.iter().filter(is_stored).count() as u64;
            AcctPipe {
                node: 0,
                command: public_name(pipes::command(queue)),
                running: stats.is_running,
                waiting_rows: queue.rows.saturating_sub(read_rows),
                lost_rows: queue.lost_rows,
                failures: stats.failures,
                last_failure_ms: stats.last_failure_ms,
                last_error: stats.last_error,
                last_loss_ms: queue.lost_ms,
                backlog: Some(Backlog { bytes: queue.bytes, max_bytes }),
                is_removed: queue.closed_ms > 0,
            }
        };
        let queues = self.shared.pipe_queues.borrow().clone();
        queues.iter().map(status).collect()
    }
}

/// The program and the paths that follow it, such as a script's. Other arguments may be secret.
fn public_name(command: &[String]) -> String {
    let is_path = |word: &&String| word.starts_with('/') && !word.contains(char::is_whitespace);
    let shown = 1 + command.iter().skip(1).take_while(is_path).count();
    command[..shown].join(" ") + if shown < command.len() { " ..." } else { "" }
}
