//! Commits the decisions of pool routing while this node leads the meta group.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_proto::format::plain;
use convoy_proto::objects::DiversionChange;
use convoy_state::api::Meta;
use convoy_state::meta::diversions::MAX_DIVERSIONS;
use convoy_state::meta::model::{Change, ChangeOutcome, Cluster};
use tokio::time::{sleep, timeout};

use super::decision::{self, AUTHOR, Members};
use super::routes::Routes;
use crate::context::SharedContext;
use crate::destination::can_send::can_send_now;
use crate::route::plan;

/// How often the diversions are reviewed while the cluster state does not change.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a review is this many times as long as the review took.
const PAUSE_FACTOR: u32 = 20;
/// The maximum number of changes in one proposal.
const BATCH: usize = 256;
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

impl Members for SharedContext {
    fn is_up(&self, vmta: &str) -> bool {
        plan::can_send(&self.config.load(), vmta, self.routing.egress.as_ref())
    }

    fn is_free(&self, queue: &QueueName) -> bool {
        can_send_now(self, queue)
    }
}

/// Keeps the diversions up to date. Never returns while the meta group is running.
pub(crate) async fn run(shared: &SharedContext, meta: &dyn Meta) {
    let mut watched = meta.cluster();
    let mut warned = None;
    loop {
        let cluster = Arc::clone(&watched.borrow_and_update());
        let problem = problem(shared, &cluster);
        if let Some(text) = problem.as_ref().filter(|_| problem != warned) {
            tracing::warn!("route-around-blocks {text}");
        }
        warned = problem;
        if meta.leader(GroupId::META) == Some(meta.me()) {
            let began = monotonic();
            let changes = review(shared, &cluster);
            let pause = (monotonic() - began) * PAUSE_FACTOR;
            commit(meta, changes).await;
            sleep(pause).await;
        }
        if let Ok(Err(_closed)) = timeout(REVIEW_INTERVAL, watched.changed()).await {
            return;
        }
    }
}

/// Why `route-around-blocks` does not take effect, if it is set.
fn problem(shared: &SharedContext, cluster: &Cluster) -> Option<String> {
    shared.config.load().pools.values().find(|pool| pool.routes_around_blocks)?;
    let is_full = cluster.diversions.all().count() >= MAX_DIVERSIONS;
    is_full.then(|| format!("starts no further diversions: there are {MAX_DIVERSIONS}"))
}

fn review(shared: &SharedContext, cluster: &Cluster) -> Vec<DiversionChange> {
    let config = shared.config.load_full();
    let routes = Routes::new(&config, cluster, Timestamp::now());
    decision::changes(routes, shared).take(BATCH).collect()
}

/// Proposes the changes once. If they are not committed, the next review finds them again.
async fn commit(meta: &dyn Meta, mut changes: Vec<DiversionChange>) {
    if changes.is_empty() {
        return;
    }
    let mut lines = Vec::new();
    for action in changes.iter_mut().filter_map(|change| change.action.as_mut()) {
        action.node = meta.me().0;
        lines.push(plain(&format!("{}: {}", action.command, action.result)));
    }
    let outcome = timeout(PROPOSAL_TIMEOUT, meta.change(Change::divert(changes))).await;
    if matches!(outcome, Ok(Ok(ChangeOutcome::Done))) {
        lines.iter().for_each(|line| tracing::info!("{AUTHOR}: {line}"));
    }
}
