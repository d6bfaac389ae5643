//! What is done when the core of a group ends without being told to.
//!
//! A core that has panicked is made again from what the store has, a few times; then the node
//! stops, as it does at once when the store itself has failed.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;

use super::TypeConfig;
use super::group::{Core, Group};
use crate::db::StoreError;

/// Cores made anew within [`PERIOD`] before the node gives up.
const TRIES: usize = 3;
/// Failures that are older do not count.
const PERIOD: Duration = Duration::from_secs(600);

/// Looks after the core of a group as long as the group lives.
pub(super) fn watch(group: &Arc<Group>) {
    tokio::spawn(run(Arc::downgrade(group)));
}

async fn run(group: Weak<Group>) {
    let mut failures: Vec<Instant> = Vec::new();
    loop {
        let Some(error) = ended(&group).await else { return };
        let Some(group) = group.upgrade() else { return };
        let what = format!("group {}: {error}", group.id());
        let now = monotonic();
        failures.retain(|at| *at + PERIOD > now);
        failures.push(now);
        if matches!(error, Fatal::StorageError(_)) || failures.len() > TRIES {
            return group.parts.fatal.report(&what);
        }
        tracing::error!("{what}; the group is started again from the store");
        if let Err(reason) = rebuild(&group).await {
            return group.parts.fatal.report(&reason);
        }
    }
}

/// Waits until the core ends by itself; `None` when it was told to.
async fn ended(group: &Weak<Group>) -> Option<Fatal<TypeConfig>> {
    let raft = group.upgrade()?.raft();
    // What changes with elections and members alone: other figures change with each entry.
    let (mut seldom, figures) = (raft.server_metrics(), raft.metrics());
    drop(raft);
    // Until the core is gone.
    while seldom.changed().await.is_ok() {}
    let state = figures.borrow_watched().running_state.clone();
    match state {
        Err(Fatal::Stopped) => None,
        Err(error) => Some(error),
        // Without a word: only a panic does that.
        Ok(()) => {
            let stopping = group.upgrade()?.stopping.load(Ordering::Acquire);
            (!stopping).then_some(Fatal::Panicked)
        }
    }
}

/// Starts Raft again on the same log and state.
async fn rebuild(group: &Arc<Group>) -> Result<(), String> {
    group.end_core().await.map_err(|e| format!("group {}: {e}", group.id()))?;
    let core = Core::start(&group.parts).await?;
    drop(group.replace(core));
    group.begin(false).await.map(drop)
}

impl Group {
    /// Ends the core, which may have ended by itself already, and waits for what belonged to it:
    /// all that it had under way is in the store then, and nobody writes there.
    pub(super) async fn end_core(&self) -> Result<(), StoreError> {
        self.parts.index.lost(self.parts.group);
        if let Some(mut watch) = self.take_watch() {
            watch.close().await;
        }
        let _ = self.raft().shutdown().await;
        self.parts.log.settled().await?;
        self.parts.applier.apply(Vec::new()).await
    }
}
