//! Is this node fit to be sent mail? The verdict that load balancers and orchestrators ask for.

use convoy_state::model::Pressure;

use crate::ports::{Leadership, NodeFigures, RunState};

/// Why no mail should be sent here now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unready {
    /// What the nodes of a cluster share is not there yet: clients would be refused for good.
    #[error("no configuration yet: mtactl config push gives it, or this node has to join")]
    Starting,
    /// Its work has been handed over to other nodes.
    #[error("draining")]
    Draining,
    /// On the way out.
    #[error("stopping")]
    Stopping,
    /// No room for messages.
    #[error("disk full")]
    DiskFull,
    /// Too many other nodes have no room for them.
    #[error("the disks of other nodes are full")]
    OthersFull,
    /// The database cannot follow.
    #[error("the database delays writes")]
    Stalled,
    /// `spool-max-recipients`.
    #[error("too many recipients wait")]
    Crowded,
    /// `max-memory-usage-percent`.
    #[error("too little memory")]
    LowMemory,
    /// No partition has a leader that this node knows of, so no message could be stored.
    #[error("no partition has a leader")]
    NoLeader,
    /// The node has just started and does not greet clients yet.
    #[error("catching up with the cluster")]
    CatchingUp,
}

/// Would a message be accepted? `leaving` says that the cluster was told to do without this node.
///
/// # Errors
///
/// The reason when it would not; the one that lasts longest comes first.
pub fn ready(node: &NodeFigures, groups: &[Leadership], leaving: bool) -> Result<(), Unready> {
    match node.state {
        RunState::Running => {}
        RunState::Starting => return Err(Unready::Starting),
        RunState::Draining => return Err(Unready::Draining),
        RunState::Stopping => return Err(Unready::Stopping),
    }
    if leaving {
        return Err(Unready::Draining);
    }
    match node.pressure {
        Pressure::Normal => {}
        Pressure::DiskFull { .. } => return Err(Unready::DiskFull),
        Pressure::OthersFull(_) => return Err(Unready::OthersFull),
        Pressure::Stalled => return Err(Unready::Stalled),
        Pressure::Crowded { .. } => return Err(Unready::Crowded),
        Pressure::LowMemory => return Err(Unready::LowMemory),
    }
    if has_leader(groups) { Ok(()) } else { Err(Unready::NoLeader) }
}

/// Has any partition a leader that could store a message?
#[must_use]
pub fn has_leader(groups: &[Leadership]) -> bool {
    groups.iter().any(|figures| figures.group.is_partition() && figures.leader.is_some())
}

#[cfg(test)]
mod tests {
    use convoy_base::id::{GroupId, NodeId};
    use convoy_state::model::FullNodes;

    use super::*;
    use crate::testing::node_figures;

    fn node(state: RunState, pressure: Pressure) -> NodeFigures {
        NodeFigures { state, pressure, ..node_figures() }
    }

    fn group(group: GroupId, leader: Option<u64>) -> Leadership {
        Leadership { group, leader: leader.map(NodeId), led: leader == Some(1), spare: None }
    }

    #[test]
    fn a_node_is_ready_when_a_message_would_be_accepted() {
        use RunState::{Draining, Running, Starting, Stopping};
        let led = [group(GroupId::META, None), group(GroupId(2), None), group(GroupId(3), Some(1))];
        let elsewhere = [group(GroupId(2), Some(2))];
        let leaderless = [group(GroupId::META, Some(1)), group(GroupId(2), None)];
        let full = Pressure::DiskFull { free_bytes: 0 };
        let others_full = Pressure::OthersFull(FullNodes::default());
        for (state, pressure, groups, leaving, expected) in [
            (Running, Pressure::Normal, &led[..], false, Ok(())),
            (Running, Pressure::Normal, &elsewhere, false, Ok(())),
            (Running, Pressure::Normal, &leaderless, false, Err(Unready::NoLeader)),
            (Running, Pressure::Normal, &[], false, Err(Unready::NoLeader)),
            (Running, Pressure::Normal, &led, true, Err(Unready::Draining)),
            (Running, full.clone(), &led, false, Err(Unready::DiskFull)),
            (Running, others_full, &led, false, Err(Unready::OthersFull)),
            (Running, Pressure::Stalled, &led, false, Err(Unready::Stalled)),
            (Running, Pressure::Crowded { recipients: 9 }, &led, false, Err(Unready::Crowded)),
            (Running, Pressure::LowMemory, &led, false, Err(Unready::LowMemory)),
            (Starting, Pressure::Normal, &led, false, Err(Unready::Starting)),
            (Draining, Pressure::Normal, &led, false, Err(Unready::Draining)),
            (Stopping, full, &leaderless, false, Err(Unready::Stopping)),
        ] {
            assert_eq!(ready(&node(state, pressure), groups, leaving), expected);
        }
    }
}
