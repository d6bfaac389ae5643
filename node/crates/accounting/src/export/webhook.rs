//! Webhooks: batches of records are posted to web servers, by the collector only.
//!
//! A batch is a finished file on every replica, so it outlives the collector. When the web server
//! has taken it, an entry of the group's log removes it everywhere; a collector that dies before
//! that entry leaves the batch to the next one, which posts it again. Nobody waits for a web server
//! but its own batches. How to speak HTTP is not known here.

mod backlog;
mod poster;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use self::poster::Poster;
use crate::collector::status::Board;
use crate::collector::task::Ask;
use crate::wire;

/// The way to the web servers of accounting files.
pub trait WebServers: Send + Sync + 'static {
    /// Posts a batch to the web server of the file that is configured as `path`. An error, as a
    /// phrase with the server's address, means that it is not known to have the batch.
    fn post<'a>(&'a self, path: &'a str, batch: Batch) -> BoxFuture<'a, Result<Answer, String>>;
}

/// What is posted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The name of its file, for the log.
    pub name: String,
    /// The same for the same batch, whoever posts it how often, and never for another one.
    pub key: String,
    /// What kind of text it is.
    pub media_type: &'static str,
    /// The content of its file.
    pub body: Bytes,
}

/// What a web server answered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The answer as a phrase with the server's address.
    pub text: String,
    /// How long it wants to be left alone.
    pub retry_after: Option<Duration>,
}

/// How posting the records of one file goes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PostFigures {
    /// Finished batches that the web server does not have.
    pub waiting: u64,
    /// Batches that it took since this node began to post.
    pub posted: u64,
    /// When it took the last one.
    pub posted_at: Option<Timestamp>,
    /// Since when it does not take all, and the last reason.
    pub failing: Option<(Timestamp, String)>,
}

/// Who posts now, by configured path.
pub(crate) struct Webhooks {
    board: Arc<Board>,
    asks: mpsc::Sender<Ask>,
    web: Arc<dyn WebServers>,
    running: Mutex<HashMap<String, Running>>,
}

struct Running {
    definition: wire::AcctFile,
    figures: Arc<Mutex<PostFigures>>,
    task: JoinHandle<()>,
}

/// A post that is under way is given up: the web server gets the batch again.
impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Webhooks {
    pub(crate) fn new(
        board: Arc<Board>,
        asks: mpsc::Sender<Ask>,
        web: Arc<dyn WebServers>,
    ) -> Self {
        Self { board, asks, web, running: Mutex::default() }
    }

    /// Begins to post the webhooks of the layout, and ends with those that are not in it or have
    /// changed. Must be called on the runtime.
    pub(crate) fn set(&self, layout: &wire::Layout) {
        let mut running = self.running.lock();
        running.retain(|_, one| layout.files.contains(&one.definition));
        for file in layout.files.iter().filter(|file| file.post_interval_s.is_some()) {
            running.entry(file.path.clone()).or_insert_with(|| self.start(file));
        }
    }

    fn start(&self, file: &wire::AcctFile) -> Running {
        let figures = Arc::<Mutex<PostFigures>>::default();
        let poster = Poster {
            path: file.path.clone(),
            longest_pause: Duration::from_millis(file.retry_interval_ms),
            board: Arc::clone(&self.board),
            asks: self.asks.clone(),
            web: Arc::clone(&self.web),
            figures: Arc::clone(&figures),
        };
        Running { definition: file.clone(), figures, task: tokio::spawn(poster.run()) }
    }

    /// How posting goes, by configured path; empty where another node posts.
    pub(crate) fn figures(&self) -> HashMap<String, PostFigures> {
        let running = self.running.lock();
        running.iter().map(|(path, one)| (path.clone(), one.figures.lock().clone())).collect()
    }
}
