//! Collector step-down for programs that run accounting without the cluster's reconciler. A replica
//! that cannot write its files must not remain the collector, because the rows of all nodes would
//! wait for it.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::RaftGroups;
use convoy_state::model::RaftGroupStatus;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

use super::status::SharedState;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long writes may fail before leadership is transferred, and the interval between transfer
/// attempts.
const STEP_DOWN_AFTER: Duration = Duration::from_secs(5);

/// The task that transfers leadership of the accounting group when this node cannot write its
/// files.
pub(crate) struct StepDown {
    pub shared: Arc<SharedState>,
    pub groups: Arc<dyn RaftGroups>,
    pub me: NodeId,
    /// Becomes true when the node stops.
    pub stopping: watch::Receiver<bool>,
}

impl StepDown {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut tick = interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut since: Option<Instant> = None;
        loop {
            tokio::select! {
                _ = tick.tick() => {}
                _ = self.stopping.wait_for(|stopping| *stopping) => return,
            }
            if self.shared.error().is_none() {
                since = None;
            } else if since.get_or_insert_with(monotonic).elapsed() >= STEP_DOWN_AFTER {
                since = Some(monotonic());
                self.transfer_if_leader().await;
            }
        }
    }

    async fn transfer_if_leader(&self) {
        let group = GroupId::ACCOUNTING;
        let stats = self.groups.figures();
        let of_group = |f: &&RaftGroupStatus| f.group == group;
        // Read the leader from Raft's own status, because the view that other components use omits
        // a leader that cannot apply entries.
        if stats.iter().find(of_group).and_then(|f| f.leader) != Some(self.me) {
            return;
        }
        let Some(next) = self.groups.successors(group).first().copied() else {
            return warn!(
                "cannot write accounting files, and no other node can take over as collector"
            );
        };
        match self.groups.transfer(group, next).await {
            Ok(()) => {
                info!("cannot write accounting files, transferring the collector role to {next}")
            }
            Err(reason) => {
                warn!("cannot transfer the accounting collector role to {next}: {reason}")
            }
        }
    }
}
