//! Attempts of unknown result: what a former run left open is marked before anything is sent.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use convoy_cluster::in_doubt::{self, Foreign, Journal};
use convoy_store::Queue;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// How long a start waits for marks on what a former run left open.
const MARK_GRACE: Duration = Duration::from_secs(2);

/// What is in doubt, here and elsewhere.
pub(crate) struct Doubting {
    pub(crate) journal: Arc<Journal>,
    pub(crate) foreign: Arc<Foreign>,
    pub(crate) tasks: Vec<JoinHandle<()>>,
}

/// Opens the journal of what is in doubt, marks what a former run left open, and starts the tasks
/// that keep marks up. Must be done before anything is sent again.
///
/// # Errors
/// When the journal cannot be opened.
pub(crate) async fn keep_doubts(
    spool: &Path,
    queue: &Arc<Queue>,
    runtime: &Handle,
) -> Result<Doubting> {
    let path = spool.join("in-doubt");
    let journal = Journal::open_reporting(&path, queue.damage())
        .with_context(|| format!("cannot open {}", path.display()))?;
    let journal = Arc::new(journal);
    let (open, mark) = (Arc::clone(&journal), Arc::clone(queue));
    let marking = runtime.spawn(async move {
        let marked = in_doubt::mark_left_open(&open, mark.as_ref(), mark.as_ref());
        // Where no leader is known yet, the tasks go on.
        let _late = tokio::time::timeout(MARK_GRACE, marked).await;
    });
    marking.await.context("the runtime ended")?;
    let around = in_doubt::Surroundings {
        mark: queue.clone(),
        work: queue.clone(),
        meta: queue.clone(),
        peers: queue.peers(),
    };
    let foreign = Arc::new(Foreign::default());
    let _inside = runtime.enter();
    let tasks = in_doubt::start(&journal, &foreign, around);
    Ok(Doubting { journal, foreign, tasks })
}
