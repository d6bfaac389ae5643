//! Marks recipients in their partitions as possibly delivered, when a transaction has sent its
//! final dot but its result was never committed, as after a crash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::{DeliverySource, InDoubtHandle, MarkUnknown};
use convoy_state::model::FinalDot;

use super::journal::Journal;
use super::peers::PeerTransactions;

/// Retry interval while a partition has no leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How often to check which partitions this node leads. The interval is short because a new leader
/// holds back its first delivery results until it has marked the transactions that earlier leaders
/// left open.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The task that marks this node's own in-doubt transactions.
pub(super) async fn run_own(journal: Arc<Journal>, mark: Arc<dyn MarkUnknown>, me: NodeId) {
    loop {
        if mark_own(&journal, mark.as_ref(), me).await {
            journal.doubted().await;
        } else {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Tries once to mark this node's in-doubt transactions. Returns true if none are left.
pub(super) async fn mark_own(journal: &Journal, mark: &dyn MarkUnknown, me: NodeId) -> bool {
    let mut groups: BTreeMap<GroupId, (Vec<InDoubtHandle>, Vec<FinalDot>)> = BTreeMap::new();
    for (ticket, dot) in journal.in_doubt() {
        let (tickets, dots) = groups.entry(dot.locator.group).or_default();
        tickets.push(ticket);
        dots.push(dot);
    }
    let mut all = true;
    for (group, (tickets, dots)) in groups {
        match mark.mark_unknown(me, group, dots).await {
            Ok(count) => {
                log_marked(count, me, group);
                // This task shares its thread with the heartbeats, so it must not write the file.
                for ticket in tickets {
                    journal.close(ticket);
                }
            }
            Err(_) => all = false,
        }
    }
    all
}

fn log_marked(count: u64, node: NodeId, group: GroupId) {
    if count > 0 {
        tracing::warn!(
            "{count} recipient(s) in {group} may have been sent by {node}, which did not record \
             the result; they may get the message twice: see mtactl list --unknown and mtactl \
             audit"
        );
    }
}

/// The task that marks the transactions left open by earlier leaders when this node takes over
/// their partitions.
pub(super) async fn run_takeovers(
    journal: Arc<Journal>,
    peer_state: Arc<PeerTransactions>,
    mark: Arc<dyn MarkUnknown>,
    work: Arc<dyn DeliverySource>,
) {
    let mut done: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        for (group, term) in work.led() {
            if done.get(&group) != Some(&term)
                && mark_orphaned(&peer_state, mark.as_ref(), group, term).await
            {
                done.insert(group, term);
                journal.took_over(group, term);
            }
        }
    }
}

/// Marks the transactions that other nodes left open in `group`. Returns true if that is done, or
/// if another node has become leader in the meantime.
async fn mark_orphaned(
    peer_state: &PeerTransactions,
    mark: &dyn MarkUnknown,
    group: GroupId,
    term: u64,
) -> bool {
    let mut all = true;
    for (node, dots) in peer_state.orphaned(group, term) {
        match mark.mark_unknown(node, group, dots).await {
            Ok(count) => {
                log_marked(count, node, group);
                peer_state.forget_marked(node, group, term);
            }
            Err(_) => all = false,
        }
    }
    all
}
