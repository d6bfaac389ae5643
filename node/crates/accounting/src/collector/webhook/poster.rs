//! The webhook sender: the task that posts the batches of one file sequentially.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::serial::Mutex;
use convoy_state::watchdog::Affects;
use convoy_state::webhook_policy::{Failure, Fault, classify};
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{error, info};

use super::backlog::{Backlog, may_overtake, pause};
use super::parts::{Capacity, Parts, Records};
use crate::collector::layout::max_backlog_bytes;
use crate::collector::status::{CollectorRequest, SharedState};
use crate::files::checkpoint::MISMATCH;
use crate::files::disk::{Disk as _, SystemDisk};
use crate::files::integrity;
use crate::files::webhook_batches::PendingBatches;
use crate::wire;

/// The task's name for the watchdog.
pub(super) const TASK: &str = "webhook poster";
/// How often to check for rejected batches that are due, and to repeat a failed step.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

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
    /// Their size, and the size at which the oldest are dropped.
    pub backlog: convoy_proto::admin::Backlog,
    /// When a batch was last dropped.
    pub dropped_at: Option<Timestamp>,
    /// Number of batches accepted since this node started posting.
    pub posted: u64,
    /// When the web server last accepted a batch.
    pub posted_at: Option<Timestamp>,
    /// If posts are failing: the time of the first failure, and the latest error.
    pub failing: Option<(Timestamp, String)>,
}

pub(super) struct Poster {
    /// The configured path of the file.
    pub path: String,
    pub longest_pause: Duration,
    pub shared: Arc<SharedState>,
    pub asks: mpsc::Sender<CollectorRequest>,
    pub web: Arc<dyn WebhookClient>,
    pub stats: Arc<Mutex<WebhookStats>>,
}

impl Poster {
    /// Runs until it is aborted.
    pub(super) async fn run(self) {
        let mut backlog = Backlog::default();
        let mut listed = None;
        let (mut failures, mut capacity) = (0, Capacity::default());
        let mut changes = self.shared.batches_changed.subscribe();
        loop {
            self.refresh_backlog(&mut listed, &mut backlog).await;
            let next = backlog.next(monotonic()).map(str::to_owned);
            let (Some(name), Some(pending)) = (next, &listed) else {
                let _unchanged = timeout(POLL_INTERVAL, changes.changed()).await;
                continue;
            };
            let answer = match self.read(pending, &name).await {
                Ok(Some(body)) if self.awaits_repair(pending, &name, &body) => {
                    let pause = backlog.defer(&name, monotonic(), self.longest_pause);
                    self.failed(
                        &format!("{name} is damaged"),
                        "the batch is waiting for repair",
                        pause,
                    );
                    continue;
                }
                Ok(Some(body)) if !body.is_empty() => {
                    let Some(parts) = backlog.parts(&name) else { continue };
                    Box::pin(self.post(&name, body, parts, &mut capacity)).await
                }
                Ok(_) => {
                    self.remove(&name, &mut backlog).await;
                    continue;
                }
                Err(why) => Err(Failure::unanswered(Fault::Unavailable, why)),
            };
            let Err(failure) = answer else {
                failures = 0;
                self.on_accepted(&name, &mut backlog).await;
                continue;
            };
            failures = if failure.fault == Fault::Refused { 0 } else { failures + 1 };
            if may_overtake(failures, &failure) {
                let pause = backlog.defer(&name, monotonic(), self.longest_pause);
                self.failed(&failure.text, &format!("{name} is deferred"), pause);
            } else {
                let pause = pause(failures, self.longest_pause, failure.retry_after);
                self.failed(&failure.text, &waiting(&backlog), pause);
                sleep(pause).await;
            }
        }
    }

    /// Reloads `backlog` from the directory if the range of pending batches differs from `listed`,
    /// the range at the previous listing.
    async fn refresh_backlog(&self, listed: &mut Option<PendingBatches>, backlog: &mut Backlog) {
        let pending = self.pending_batches();
        if pending != *listed && backlog.may_list(monotonic()) {
            match self.list(pending.clone()).await {
                Ok((names, max_bytes)) => {
                    backlog.replace(names, monotonic());
                    self.stats.lock().backlog.max_bytes = max_bytes;
                }
                Err(e) => return error!("cannot list the webhook batches of {}: {e}", self.path),
            }
            *listed = pending;
        }
        let max_bytes = self.stats.lock().backlog.max_bytes;
        while let Some(name) = backlog.excess(max_bytes) {
            error!("dropping {name}: more than {max_bytes} bytes wait for the webhook");
            self.forget(&name, backlog).await;
            self.stats.lock().dropped_at = Some(Timestamp::now());
        }
        let mut stats = self.stats.lock();
        (stats.waiting, stats.backlog.bytes) = (backlog.len(), backlog.bytes());
    }

    /// The batches with their sizes, and the size limit.
    async fn list(&self, pending: Option<PendingBatches>) -> io::Result<(Vec<(String, u64)>, u64)> {
        let Some(pending) = pending else { return Ok((Vec::new(), u64::MAX)) };
        self.on_disk(move || {
            let sized = |name: String| {
                let bytes = SystemDisk.length(&pending.directory().join(&name))?;
                Ok((name, bytes.unwrap_or(0)))
            };
            let names = pending.list(&SystemDisk)?.into_iter().map(sized);
            Ok((names.collect::<io::Result<_>>()?, max_backlog_bytes(pending.directory())))
        })
        .await
    }

    /// Runs file I/O on another thread. The watchdog lists it until the disk answers, even if this
    /// task is aborted meanwhile, so that the node does not become the collector again.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let watchdog = self.shared.health().watchdog().clone();
        let done = spawn_blocking(move || {
            let _step = watchdog.step(TASK, Affects::ACCOUNTING);
            work()
        });
        done.await.unwrap_or_else(|e| Err(io::Error::other(e)))
    }

    /// The range of pending batches according to the group's log.
    fn pending_batches(&self) -> Option<PendingBatches> {
        let files = self.shared.applied_state().files;
        files
            .into_iter()
            .find(|file| file.target == self.path)
            .and_then(|file| file.pending_batches)
    }

    /// Reads a batch. Returns `None` if `delete-after` or the operator has already removed it.
    async fn read(&self, pending: &PendingBatches, name: &str) -> Result<Option<Bytes>, String> {
        let path = pending.directory().join(name);
        match self.on_disk(move || std::fs::read(path)).await {
            Ok(body) => Ok(Some(body.into())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(format!("{name} cannot be read: {e}")),
        }
    }

    /// Verifies a batch, reports it if it is damaged, and returns whether it is waiting for repair.
    /// If no good copy is available, the batch is posted as it is, so that its intact records are
    /// not lost.
    fn awaits_repair(&self, pending: &PendingBatches, name: &str, body: &[u8]) -> bool {
        let integrity = &self.shared.integrity;
        let Some(file) = integrity.file(&pending.directory().join(name)) else {
            return false;
        };
        let rows = usize::try_from(file.length_bytes).ok().and_then(|length| body.get(..length));
        if file.checksum.is_none() || rows.map(|rows| integrity::extend(0, rows)) == file.checksum {
            return false;
        }
        integrity.report(&file, MISMATCH);
        integrity.is_being_repaired(&file.path)
    }

    /// Posts what is left of a batch. Returns the last failure, unless all of it is accepted.
    async fn post(
        &self,
        name: &str,
        body: Bytes,
        parts: &mut Parts,
        capacity: &mut Capacity,
    ) -> Result<(), Failure> {
        let log_id = self.shared.applied_state().log_id.unwrap_or_default();
        let series = crc32fast::hash(self.path.as_bytes());
        let records = Records::new(body, !is_json(name));
        let mut last = Failure::unanswered(Fault::Unavailable, format!("{name} is incomplete"));
        parts.begin(records.count());
        while let Some(part) = parts.next(capacity) {
            let (body, suffix) = records.request(&part);
            let key = format!("{log_id:016x}-{series:08x}-{name}{suffix}");
            let batch = Batch { key, name: name.to_owned(), media_type: media_type(name), body };
            let answer = self.web.attempt(&self.path, batch).await;
            let failure = answer.and_then(|it| classify(it.status, it.text, it.retry_after)).err();
            let goes_on = parts.note(failure.as_ref(), capacity);
            last = failure.unwrap_or(last);
            if !goes_on {
                break;
            }
        }
        if parts.is_done() { Ok(()) } else { Err(last) }
    }

    async fn on_accepted(&self, name: &str, backlog: &mut Backlog) {
        self.remove(name, backlog).await;
        let mut stats = self.stats.lock();
        stats.posted += 1;
        stats.posted_at = Some(Timestamp::now());
    }

    async fn remove(&self, name: &str, backlog: &mut Backlog) {
        self.forget(name, backlog).await;
        if !backlog.has_rejected() && self.stats.lock().failing.take().is_some() {
            info!("the webhook of {} is accepting all batches again", self.path);
        }
    }

    /// Removes a batch on all replicas by committing a log entry. This node does not post
    /// the batch again while it remains the collector.
    async fn forget(&self, name: &str, backlog: &mut Backlog) {
        loop {
            let posted = wire::Posted { path: self.path.clone(), name: name.to_owned() };
            let (answer, answered) = oneshot::channel();
            // Sending the request or awaiting its response fails only if this node has stopped
            // being the collector, in which case this task is aborted too.
            if self.asks.send(CollectorRequest::Posted(posted, answer)).await.is_ok()
                && matches!(answered.await, Ok(Ok(())))
            {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        backlog.remove(name);
    }

    fn failed(&self, why: &str, waits: &str, pause: Duration) {
        let seconds = pause.as_secs();
        error!("cannot post accounting records: {why}; {waits}, retrying in {seconds} s");
        let mut stats = self.stats.lock();
        let since = stats.failing.as_ref().map_or_else(Timestamp::now, |(since, _)| *since);
        stats.failing = Some((since, why.to_owned()));
    }
}

fn waiting(backlog: &Backlog) -> String {
    match backlog.len() {
        1 => "one batch is pending".to_owned(),
        n => format!("{n} batches are pending"),
    }
}

/// Files whose name ends in `.json` have one object per line.
fn is_json(name: &str) -> bool {
    name.ends_with(".json")
}

fn media_type(name: &str) -> &'static str {
    if is_json(name) { "application/x-ndjson" } else { "text/csv; charset=utf-8" }
}
