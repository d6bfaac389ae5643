//! Judges from `cluster status` which failures the cluster survives. Performs no I/O.

use convoy_schema::admin::{ClusterStatusReply, DoctorFinding};

use super::findings::Check;
use crate::cluster::members::Outage;

pub(super) fn judge(status: &ClusterStatusReply) -> Vec<DoctorFinding> {
    let down = status.members.iter().filter(|member| !member.reachable).map(|member| {
        let (node, name) = (member.node, &member.name);
        Check::Redundancy.error(
            format!("n{node} ({name}) is down or unreachable: {}", member.unreachable),
            format!(
                "start mtad on {name}, and allow connections to {}; if the machine is lost, run \
                 `mtactl cluster replace n{node}`",
                member.address
            ),
        )
    });
    let warnings = status.warnings.iter().map(|text| match Outage::of(text) {
        Some(_) => Check::Redundancy.error(text, "bring a majority of the nodes back into contact"),
        None => Check::Redundancy.warning(text, "if this lasts, see `mtactl cluster status`"),
    });
    down.chain(warnings).chain([tolerance(status)]).collect()
}

fn tolerance(status: &ClusterStatusReply) -> DoctorFinding {
    let nodes = status.members.len();
    let init = if status.cluster.is_empty() { "`mtactl cluster init` and " } else { "" };
    match (nodes, status.can_lose_any) {
        (..=1, _) => Check::Redundancy.warning(
            "there is one node: mail stops while it is down, and its disk has the only copy",
            format!("add two nodes with {init}`mtactl cluster token`"),
        ),
        (2, _) => Check::Redundancy.warning(
            "a cluster of two nodes stops if either fails",
            "add a third node with `mtactl cluster token`",
        ),
        (_, 0) => Check::Redundancy.warning(
            format!("one more failure among the {nodes} nodes can stop mail"),
            "bring all nodes up, and wait until `mtactl cluster status` shows them in sync",
        ),
        (_, any) => {
            Check::Redundancy.ok(format!("the cluster can lose any {any} of {nodes} nodes"))
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_schema::admin::ClusterMember;
    use convoy_schema::admin::DoctorStatus::{Error, Ok, Warning};

    use super::*;

    #[test]
    fn only_a_cluster_that_can_lose_a_node_is_ok() {
        for (nodes, up, can_lose_any, warning, expected) in [
            (1, 1, 0, None, &[Warning][..]),
            (2, 2, 0, None, &[Warning]),
            (3, 3, 1, None, &[Ok]),
            (3, 3, 0, Some("n3 is catching up with p1"), &[Warning, Warning]),
            (3, 1, 0, Some("no majority answers for p1"), &[Error, Error, Error, Warning]),
        ] {
            let member = |node| ClusterMember { node, reachable: node <= up, ..Default::default() };
            let status = ClusterStatusReply {
                members: (1..=nodes).map(member).collect(),
                can_lose_any,
                warnings: Vec::from_iter(warning.map(str::to_owned)),
                ..ClusterStatusReply::default()
            };
            let found: Vec<_> = judge(&status).iter().map(DoctorFinding::status).collect();
            assert_eq!(found, expected, "{up} of {nodes}");
        }
    }
}
