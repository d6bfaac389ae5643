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

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_state::watchdog::Affects;
use convoy_state::webhook_policy::{Failure, Fault};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use self::poster::{Poster, TASK};
use crate::collector::status::SharedState;
use crate::collector::task::CollectorRequest;
use crate::wire;

/// The HTTP client that posts to the webhooks of accounting files.
pub trait WebhookClient: Send + Sync + 'static {
    /// Posts a batch to the webhook of the file configured as `path`. An error means that the
    /// server is not known to have received the batch; its text includes the server's address.
    fn post<'a>(
        &'a self,
        path: &'a str,
        batch: Batch,
    ) -> BoxFuture<'a, Result<WebhookResponse, String>>;

    /// Like [`Self::post`], with the kind of error. By default, the server counts as unavailable.
    fn attempt<'a>(
        &'a self,
        path: &'a str,
        batch: Batch,
    ) -> BoxFuture<'a, Result<WebhookResponse, Failure>> {
        let posting = self.post(path, batch);
        Box::pin(async move {
            posting.await.map_err(|text| Failure::unanswered(Fault::Unavailable, text))
        })
    }
}

/// A batch of records to post.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The name of the batch's file, for log messages.
    pub name: String,
    /// The idempotency key: unique to this body, and the same on every node and for every retry.
    pub key: String,
    /// The media type of the body.
    pub media_type: &'static str,
    /// The content of the batch's file, or a part of it.
    pub body: Bytes,
}

/// The HTTP response of a web server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebhookResponse {
    /// The HTTP status code.
    pub status: u16,
    /// A description of the response that includes the server's address.
    pub text: String,
    /// The delay that the server requested with `Retry-After`.
    pub retry_after: Option<Duration>,
}

/// Statistics of one file's webhook.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebhookStats {
    /// Number of finished batches that have not been posted yet.
    pub waiting: u64,
    /// Number of batches accepted since this node started posting.
    pub posted: u64,
    /// When the web server last accepted a batch.
    pub posted_at: Option<Timestamp>,
    /// If posts are failing: the time of the first failure, and the latest error.
    pub failing: Option<(Timestamp, String)>,
}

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
