//! Accounting webhooks: the collector posts batches of records to web servers.
//!
//! Each batch is stored as a finished accounting file on every replica, so it survives the loss of
//! the collector. Once the web server has accepted a batch, an entry in the group's log removes the
//! file on all replicas. If the collector fails before that entry is committed, the next collector
//! posts the batch again. A slow web server delays only its own batches. The HTTP client is
//! implemented elsewhere.

mod backlog;
mod parts;
mod poster;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::serial::Mutex;
use convoy_state::watchdog::Affects;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub use self::poster::{Batch, WebhookClient, WebhookResponse, WebhookStats};
use self::poster::{Poster, TASK};
use crate::collector::status::{CollectorRequest, SharedState};
use crate::wire;

/// The running webhook tasks, keyed by configured path.
pub(crate) struct Webhooks {
    shared: Arc<SharedState>,
    requests: mpsc::Sender<CollectorRequest>,
    web: Arc<dyn WebhookClient>,
    running: Mutex<HashMap<String, Running>>,
}

struct Running {
    definition: wire::AcctFile,
    stats: Arc<Mutex<WebhookStats>>,
    task: JoinHandle<()>,
}

/// Aborts any request in flight; the batch will be posted again.
impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Webhooks {
    pub(crate) fn new(
        shared: Arc<SharedState>,
        requests: mpsc::Sender<CollectorRequest>,
        web: Arc<dyn WebhookClient>,
    ) -> Self {
        Self { shared, requests, web, running: Mutex::default() }
    }

    /// Starts the webhooks of the layout that are not running yet, and stops those that were
    /// removed or changed. Must be called inside the Tokio runtime.
    pub(crate) fn set(&self, layout: &wire::Layout) {
        let mut running = self.running.lock();
        running.retain(|_, one| layout.files.contains(&one.definition));
        for file in layout.files.iter().filter(|file| file.post_interval_s.is_some()) {
            running.entry(file.path.clone()).or_insert_with(|| self.start(file));
        }
    }

    fn start(&self, file: &wire::AcctFile) -> Running {
        let stats = Arc::<Mutex<WebhookStats>>::default();
        let poster = Poster {
            path: file.path.clone(),
            longest_pause: Duration::from_millis(file.retry_interval_ms),
            shared: Arc::clone(&self.shared),
            asks: self.requests.clone(),
            web: Arc::clone(&self.web),
            stats: Arc::clone(&stats),
        };
        let posting =
            self.shared.health().watchdog().watch(TASK, Affects::ACCOUNTING, poster.run());
        Running { definition: file.clone(), stats, task: tokio::spawn(posting) }
    }

    /// Webhook statistics by configured path. Empty if another node is the collector.
    pub(crate) fn stats(&self) -> HashMap<String, WebhookStats> {
        let running = self.running.lock();
        running.iter().map(|(path, one)| (path.clone(), one.stats.lock().clone())).collect()
    }
}
