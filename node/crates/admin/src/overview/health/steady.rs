//! Keeps the health of the overview from changing with every brief fault of replication.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_proto::admin::{ClusterGroup, ClusterStatusReply};
use convoy_proto::finding::Kind;

use crate::cluster::members;
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;

/// How long a fault must last in order to be shown. A transfer of leadership is shorter.
const CONFIRMATION: Duration = Duration::from_millis(700);

const RECURRING: &str = "replicas keep falling out of sync: see mtactl cluster status";

/// The status of replication. A fault of replication among nodes that all answer counts only if a
/// second look confirms it, and one that keeps returning leaves a warning in between.
pub(crate) async fn status(ports: &Ports, scope: Scope) -> ClusterStatusReply {
    let mut status = members::replication_status(ports, scope).await;
    if is_unsettled(&status) {
        tokio::time::sleep(CONFIRMATION).await;
        status = members::replication_status(ports, scope).await;
    }
    if ports.monitor.replication.lock().observe(is_unsettled(&status), monotonic()) {
        status.warn([Kind::ReplicasFlapping.of("", RECURRING)]);
    }
    status
}

/// Whether all members answer, but a group has no leader or a voter that is not in sync.
fn is_unsettled(status: &ClusterStatusReply) -> bool {
    let has_fault = |group: &ClusterGroup| {
        let mut voters = group.replicas.iter().filter(|it| group.voters.contains(&it.node));
        group.leader == 0 || voters.any(|voter| !voter.in_sync)
    };
    status.members.len() > 1
        && status.members.iter().all(|member| member.reachable)
        && status.groups.iter().any(has_fault)
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::{ClusterMember, GroupReplica};

    use super::*;

    #[test]
    fn only_a_fault_among_answering_nodes_needs_a_second_look() {
        for (reachable, leader, lagging, expected) in [
            (true, 1, 0, false),
            (true, 0, 0, true),
            (true, 1, 2, true),
            (true, 1, 3, false),
            (false, 1, 2, false),
        ] {
            let replica =
                |node| GroupReplica { node, in_sync: node != lagging, ..Default::default() };
            let (voters, replicas) = (vec![1, 2], (1..=3).map(replica).collect());
            let status = ClusterStatusReply {
                members: vec![ClusterMember { reachable, ..ClusterMember::default() }; 3],
                groups: vec![ClusterGroup { leader, voters, replicas, ..ClusterGroup::default() }],
                ..ClusterStatusReply::default()
            };
            assert_eq!(is_unsettled(&status), expected, "{reachable} {leader} {lagging}");
        }
    }
}
