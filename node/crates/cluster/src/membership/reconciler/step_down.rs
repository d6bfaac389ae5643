//! The task that detects stalls on this node, and hands over the groups for which it is unfit.
//!
//! It reads only memory and never waits for a commit, so it keeps running while the disk hangs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::machine::Cause;
use convoy_state::health::{Fitness, MachineHealth};
use convoy_state::model::RaftGroupStatus;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use super::Reconciler;
use crate::membership::stall_detector::{Stall, Stalls};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a degraded node keeps its groups. If the other nodes have the same trouble, their
/// reports arrive within this time, and nothing moves.
const REPORT_DELAY: Duration = Duration::from_secs(2);

impl Reconciler {
    /// Runs until it is dropped.
    pub(super) async fn step_down_when_unfit(self: Arc<Self>) {
        let (me, health) = (self.meta.me(), self.meta.health());
        let (mut stalls, mut published) = (Stalls::new(monotonic()), None);
        let mut impaired_since: BTreeMap<GroupId, Instant> = BTreeMap::new();
        let mut transfers = JoinSet::new();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            while transfers.try_join_next().is_some() {}
            let groups = self.groups.figures();
            let stall = stalls.check(&groups, &health.watchdog().unfinished(), monotonic());
            publish(&health, stall, &mut published);
            let judgement = health.judgement(me);
            for &RaftGroupStatus { group, .. } in &groups {
                let own = judgement.fitness(me, group);
                if own == Fitness::Fit {
                    impaired_since.remove(&group);
                    continue;
                }
                let since = impaired_since.entry(group).or_insert_with(monotonic);
                // A link counts as cut only after the other nodes have had time to report theirs.
                let is_certain = matches!(own, Fitness::Stalled | Fitness::Cut(_));
                if (is_certain || since.elapsed() >= REPORT_DELAY)
                    && self.meta.leader(group) == Some(me)
                    && !self.handing.lock().contains(&group)
                {
                    transfers.spawn(hand_over(Arc::clone(&self), group, own));
                }
            }
        }
    }
}

/// Puts a change of the stall into the node's report and its log.
fn publish(health: &MachineHealth, stall: Option<Stall>, published: &mut Option<Stall>) {
    // A stalled disk explains the other stalls, and covers all groups.
    let has_cause = || health.own().impairments.iter().any(|it| it.cause() == Cause::StalledDisk);
    let stall = stall.filter(|_| !has_cause());
    if stall == *published {
        return;
    }
    if let Some(Stall { groups, detail }) = &stall {
        warn!("this node is stalled, and gives up the leaderships that this affects: {detail}");
        health.impair(Cause::StalledRole, groups, detail.clone());
    } else {
        if !has_cause() {
            info!("this node is no longer stalled");
        }
        health.recover(Cause::StalledRole);
    }
    *published = stall;
}

/// Hands a group to the first node that is fitter than `own` and takes it.
async fn hand_over(reconciler: Arc<Reconciler>, group: GroupId, own: Fitness) {
    let me = reconciler.meta.me();
    let judgement = reconciler.meta.health().judgement(me);
    let Some(reason) = judgement.unfitness(me, group) else { return };
    let is_fitter = |node: &NodeId| reconciler.fitness(*node, group) < own;
    for next in reconciler.candidates(group).into_iter().filter(is_fitter) {
        match reconciler.hand_over(group, next).await {
            Ok(()) => {
                reconciler.meta.health().process().note_step_down();
                return info!("{next} leads {group} instead of this node: {reason}");
            }
            Err(kept) => debug!("{kept}"),
        }
    }
}
