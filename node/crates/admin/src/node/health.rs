//! Readiness check: whether this node can accept mail, as load balancers and orchestrators need to
//! know.

use convoy_proto::machine::RefusalReason;
use convoy_state::model::Pressure;

use crate::ports::{Leadership, NodeSnapshot, RunState};

/// Checks whether the node would accept a message. `leaving` means that the node is being drained
/// or removed from the cluster.
///
/// # Errors
///
/// The reason why it would not. Of several reasons, the longest-lasting one is returned.
pub fn ready(
    node: &NodeSnapshot,
    groups: &[Leadership],
    leaving: bool,
) -> Result<(), RefusalReason> {
    match node.state {
        RunState::Running => {}
        RunState::Starting => return Err(RefusalReason::Starting),
        RunState::Draining => return Err(RefusalReason::Draining),
        RunState::Stopping => return Err(RefusalReason::Stopping),
    }
    if leaving {
        return Err(RefusalReason::Draining);
    }
    match node.pressure {
        Pressure::Normal => {}
        Pressure::DiskFull { .. } => return Err(RefusalReason::DiskFull),
        Pressure::OthersFull(_) => return Err(RefusalReason::OthersFull),
        Pressure::Stalled => return Err(RefusalReason::Stalled),
        Pressure::Crowded { .. } => return Err(RefusalReason::Crowded),
        Pressure::LowMemory => return Err(RefusalReason::LowMemory),
    }
    if has_leader(groups) { Ok(()) } else { Err(RefusalReason::NoLeader) }
}

/// Whether any partition has a leader that could store a message.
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

    fn node(state: RunState, pressure: Pressure) -> NodeSnapshot {
        NodeSnapshot { state, pressure, ..node_figures() }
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
            (Running, Pressure::Normal, &leaderless, false, Err(RefusalReason::NoLeader)),
            (Running, Pressure::Normal, &[], false, Err(RefusalReason::NoLeader)),
            (Running, Pressure::Normal, &led, true, Err(RefusalReason::Draining)),
            (Running, full.clone(), &led, false, Err(RefusalReason::DiskFull)),
            (Running, others_full, &led, false, Err(RefusalReason::OthersFull)),
            (Running, Pressure::Stalled, &led, false, Err(RefusalReason::Stalled)),
            (
                Running,
                Pressure::Crowded { recipients: 9 },
                &led,
                false,
                Err(RefusalReason::Crowded),
            ),
            (Running, Pressure::LowMemory, &led, false, Err(RefusalReason::LowMemory)),
            (Starting, Pressure::Normal, &led, false, Err(RefusalReason::Starting)),
            (Draining, Pressure::Normal, &led, false, Err(RefusalReason::Draining)),
            (Stopping, full, &leaderless, false, Err(RefusalReason::Stopping)),
        ] {
            assert_eq!(ready(&node(state, pressure), groups, leaving), expected);
        }
    }
}
