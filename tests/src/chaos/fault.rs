//! The faults that last for a while, and what a cluster must still do during each.

use std::time::Duration;

use crate::shim::{DAY_MS, Hang};

/// A fault that a scenario begins and ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// One receiver defers all recipients, so that mail waits in the queue.
    Deferrals,
    /// All links between nodes have this round-trip time in milliseconds.
    Distance(u64),
    /// All links between nodes delay data by 20 to 60 ms.
    Jitter,
    /// Every node is alternately stopped for 150 ms and runs for 50 ms.
    Throttling,
    /// Clients submit mail for a paused queue until the disks are full.
    Backlog,
    /// The same, and the node's disk is smaller than the others.
    SmallerDisk,
    /// The node is drained.
    Draining,
    /// The node is stopped with SIGTERM.
    Shutdown,
    /// The node's fsyncs fail until it has exited.
    SyncError,
    /// The node is down while the others deliver 150 MB of mail.
    Outage,
    /// The node's wall clock is off by this many milliseconds.
    Clock(i64),
    /// These calls block on the node's files whose path has this prefix.
    HungDisk(Hang, &'static str),
    /// Each of the node's fsyncs takes 150 ms longer.
    SlowDisk,
    /// Another program takes all free space on the node's disk. The node may exit.
    FilledDisk,
    /// All packets between the node and the others are dropped.
    Isolated,
    /// All packets between the node and one other are dropped; the third reaches both.
    Bridged,
    /// All packets from the node to the others are dropped, but not the reverse.
    Muted,
    /// The node alone is alternately stopped for 400 ms and runs for 50 ms.
    SlowNode,
    /// The node is stopped with SIGSTOP.
    Paused,
    /// The node is killed.
    Crash,
    /// The node is killed and loses the data that it had not synced.
    PowerLoss,
    /// The node is killed and its store loses a file, so that it must be rebuilt.
    DamagedStore,
    /// The node is killed and loses its spool, so it refuses to start. It rejoins in the end.
    LostSpool,
}

/// The prefix of the accounting files in a node's directory.
pub(super) const ACCOUNTING_FILES: &str = "acct";
/// How soon a faulty node must have given up its roles.
const HAND_OVER: Duration = Duration::from_secs(10);
/// The same for a slow node, which first has to be told apart from a busy one.
const SLOW_HAND_OVER: Duration = Duration::from_secs(30);

impl FaultKind {
    /// Whether the fault is the same for all nodes, and leaves each of them healthy.
    pub(super) const fn is_harmless(self) -> bool {
        matches!(self, Self::Deferrals | Self::Distance(_) | Self::Jitter | Self::Throttling)
    }

    /// Whether the fault fills the disks with queued mail.
    pub(super) const fn is_backlog(self) -> bool {
        matches!(self, Self::Backlog | Self::SmallerDisk)
    }

    /// How long the fault lasts at least before the cluster's reaction is judged.
    pub(super) const fn min_duration(self) -> Duration {
        let is_long = matches!(self, Self::Clock(_) | Self::Distance(_) | Self::Throttling);
        Duration::from_secs(if is_long { 8 } else { 3 })
    }

    /// The prefix of the names of the groups that the node must stop leading, and the time limit.
    pub(super) fn hand_over(self) -> Option<(&'static str, Duration)> {
        match self {
            Self::HungDisk(_, ACCOUNTING_FILES) => Some(("accounting", HAND_OVER)),
            Self::Clock(ms) => (ms.abs() >= DAY_MS).then_some(("", HAND_OVER)),
            Self::SlowNode => Some(("", SLOW_HAND_OVER)),
            Self::Shutdown
            | Self::SyncError
            | Self::Outage
            | Self::HungDisk(..)
            | Self::Isolated
            | Self::Muted
            | Self::Paused
            | Self::Crash
            | Self::PowerLoss
            | Self::DamagedStore
            | Self::LostSpool => Some(("", HAND_OVER)),
            Self::Deferrals
            | Self::Distance(_)
            | Self::Jitter
            | Self::Throttling
            | Self::Backlog
            | Self::SmallerDisk
            | Self::Draining
            | Self::SlowDisk
            | Self::FilledDisk
            | Self::Bridged => None,
        }
    }
}

/// The node at the other end of the cut link of [`FaultKind::Bridged`].
pub(super) fn bridged_from(node: u8, nodes: &[u8]) -> Option<u8> {
    nodes.iter().copied().find(|other| *other != node)
}

/// The nodes that have no fault of their own, if they are a majority.
pub(super) fn healthy_majority(faults: &[(FaultKind, u8)], nodes: &[u8]) -> Option<Vec<u8>> {
    let affects = |&(kind, at): &(FaultKind, u8), node: u8| {
        let is_far_end = kind == FaultKind::Bridged && bridged_from(at, nodes) == Some(node);
        !kind.is_harmless() && !kind.is_backlog() && (at == node || is_far_end)
    };
    let is_healthy = |node: &u8| !faults.iter().any(|fault| affects(fault, *node));
    let healthy: Vec<u8> = nodes.iter().copied().filter(is_healthy).collect();
    (2 * healthy.len() > nodes.len()).then_some(healthy)
}

#[cfg(test)]
mod tests {
    use super::FaultKind::*;
    use super::*;

    #[test]
    fn a_majority_is_healthy_unless_two_nodes_have_a_fault() {
        let healthy = |faults: &[(FaultKind, u8)]| healthy_majority(faults, &[0, 1, 2]);
        assert_eq!(healthy(&[(Throttling, 0), (Distance(150), 1)]), Some(vec![0, 1, 2]));
        assert_eq!(healthy(&[(Backlog, 0), (Crash, 1)]), Some(vec![0, 2]));
        assert_eq!(healthy(&[(Clock(DAY_MS), 2), (Crash, 2)]), Some(vec![0, 1]));
        assert_eq!(healthy(&[(Clock(DAY_MS), 2), (Crash, 1)]), None);
        assert_eq!(healthy(&[(Bridged, 1)]), None);
    }
}
