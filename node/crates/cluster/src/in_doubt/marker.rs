//! The marker: records attempts with an unknown outcome in the partitions that hold their
//! recipients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::{Doubts as _, MarkUnknown, Ticket, Work};
use convoy_state::model::FinalDot;

use super::{Foreign, Journal};

/// Retry interval while a partition has no leader.
const AGAIN: Duration = Duration::from_millis(250);
/// How often to check which partitions this node leads. It is short because a new leader's first
/// results wait for its marks.
const LOOK: Duration = Duration::from_millis(20);

/// The task that marks this node's own in-doubt transactions.
pub(super) async fn own(journal: Arc<Journal>, mark: Arc<dyn MarkUnknown>, me: NodeId) {
    loop {
        if mark_own(&journal, mark.as_ref(), me).await {
            journal.doubted().await;
        } else {
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// Tries once to mark this node's in-doubt transactions. Returns true if none are left.
pub(super) async fn mark_own(journal: &Journal, mark: &dyn MarkUnknown, me: NodeId) -> bool {
    let mut groups: BTreeMap<GroupId, (Vec<Ticket>, Vec<FinalDot>)> = BTreeMap::new();
    for (ticket, dot) in journal.doubtful() {
        let (tickets, dots) = groups.entry(dot.locator.group).or_default();
        tickets.push(ticket);
        dots.push(dot);
    }
    let mut all = true;
    for (group, (tickets, dots)) in groups {
        match mark.mark_unknown(me, group, dots).await {
            Ok(count) => {
                told(count, me, group);
                for ticket in tickets {
                    journal.end(ticket, true);
                }
            }
            Err(_) => all = false,
        }
    }
    all
}

fn told(count: u64, node: NodeId, group: GroupId) {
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
pub(super) async fn taken_over(
    journal: Arc<Journal>,
    foreign: Arc<Foreign>,
    mark: Arc<dyn MarkUnknown>,
    work: Arc<dyn Work>,
) {
    let mut done: BTreeMap<GroupId, u64> = BTreeMap::new();
    let mut tick = tokio::time::interval(LOOK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        for (group, term) in work.led() {
            if done.get(&group) != Some(&term)
                && mark_left(&foreign, mark.as_ref(), group, term).await
            {
                done.insert(group, term);
                journal.took_over(group, term);
            }
        }
    }
}

/// Marks the transactions that other nodes left open in `group`. Returns true if that is done, or
/// if another node has become leader in the meantime.
async fn mark_left(foreign: &Foreign, mark: &dyn MarkUnknown, group: GroupId, term: u64) -> bool {
    let mut all = true;
    for (node, dots) in foreign.left_behind(group, term) {
        match mark.mark_unknown(node, group, dots).await {
            Ok(count) => {
                told(count, node, group);
                foreign.settled(node, group, term);
            }
            Err(_) => all = false,
        }
    }
    all
}
