//! Startup of in-doubt delivery tracking. Attempts that the previous run left without a result are
//! marked before any mail is sent.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use convoy_cluster::in_doubt::{self, Journal, PeerTransactions};
use convoy_store::Queue;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// How long startup waits for the previous run's unfinished attempts to be marked.
const MARK_GRACE: Duration = Duration::from_secs(2);

/// The state of in-doubt deliveries, both local and reported by other nodes.
pub(crate) struct InDoubtTracking {
    pub(crate) journal: Arc<Journal>,
    pub(crate) peer_transactions: Arc<PeerTransactions>,
    pub(crate) tasks: Vec<JoinHandle<()>>,
}

/// Opens the in-doubt journal, marks the attempts that the previous run left unfinished, and starts
/// the tasks that maintain the marks. Must be called before any mail is sent.
///
/// # Errors
///
/// Fails if the journal cannot be opened.
pub(crate) async fn start_in_doubt_tracking(
    spool: &Path,
    queue: &Arc<Queue>,
    runtime: &Handle,
) -> Result<InDoubtTracking> {
    let path = spool.join("in-doubt");
    let journal = Journal::open_reporting(&path, queue.damage())
        .with_context(|| format!("cannot open {}", path.display()))?;
    let journal = Arc::new(journal);
    let (open, mark) = (Arc::clone(&journal), Arc::clone(queue));
    let marking = runtime.spawn(async move {
        let marked = in_doubt::mark_left_open(&open, mark.as_ref(), mark.as_ref());
        // If no leader is known yet, the background tasks finish the marking.
        let _timed_out = tokio::time::timeout(MARK_GRACE, marked).await;
    });
    marking.await.context("the async runtime has shut down")?;
    let deps = in_doubt::InDoubtDeps {
        mark: queue.clone(),
        work: queue.clone(),
        meta: queue.clone(),
        peers: queue.peers(),
    };
    let peer_transactions = Arc::new(PeerTransactions::default());
    let _inside = runtime.enter();
    let tasks = in_doubt::start(&journal, &peer_transactions, deps);
    Ok(InDoubtTracking { journal, peer_transactions, tasks })
}
