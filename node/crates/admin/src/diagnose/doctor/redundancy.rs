//! Judges from `cluster status` which failures the cluster survives. Performs no I/O.

use convoy_presentation::absence::Absence;
use convoy_proto::admin::{ClusterStatusReply, DoctorFinding, HealthLevel};
use convoy_proto::machine::Silence;

use super::findings::Check;

/// `steps` says how a single node gets two others.
pub(super) fn judge(
    status: &ClusterStatusReply,
    silences: &[Silence],
    steps: &str,
) -> Vec<DoctorFinding> {
    let absent = status.members.iter().filter_map(|member| Absence::of(member, status, silences));
    let absent: Vec<_> = absent.collect();
    // While a member is absent, the other findings follow from that, and have the same next step.
    let first_step = absent.first().map(|absence| absence.next_step.as_str());
    let down =
        absent.iter().map(|Absence { is_starting, statement, next_step }| match is_starting {
            true => Check::Redundancy.warning(statement, next_step),
            false => Check::Redundancy.error(statement, next_step),
        });
    let reconnect = first_step.unwrap_or("bring a majority of the nodes back into contact");
    let warnings = status.findings.iter().map(|one| match one.level() == HealthLevel::Critical {
        true => Check::Redundancy.of_health(one, reconnect),
        false => Check::Redundancy.of_health(one, "if this lasts, see `mtactl cluster status`"),
    });
    down.chain(warnings).chain([tolerance(status, steps, first_step)]).collect()
}

fn tolerance(status: &ClusterStatusReply, steps: &str, first_step: Option<&str>) -> DoctorFinding {
    let nodes = status.members.len();
    match (nodes, status.can_lose_any) {
        (..=1, _) => Check::Redundancy.warning(
            "there is one node: mail stops while it is down, and its disk has the only copy",
            format!("to add two nodes, {steps}"),
        ),
        (2, _) => Check::Redundancy.warning(
            "a cluster of two nodes stops if either fails",
            "add a third node with `mtactl cluster token`",
        ),
        (_, 0) => Check::Redundancy.warning(
            format!("one more failure among the {nodes} nodes can stop mail"),
            first_step.unwrap_or("wait until `mtactl cluster status` shows all nodes in sync"),
        ),
        (_, any) => {
            Check::Redundancy.ok(format!("the cluster can lose any {any} of {nodes} nodes"))
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::ClusterMember;
    use convoy_proto::admin::DoctorStatus::{Error, Ok, Warning};
    use convoy_proto::finding::Kind;

    use super::*;

    #[test]
    fn a_node_that_is_down_has_one_next_step() {
        let member = |node| ClusterMember { node, reachable: node < 3, ..Default::default() };
        let members = (1..=3).map(member).collect();
        let found =
            judge(&ClusterStatusReply { members, ..ClusterStatusReply::default() }, &[], "");
        let [down, tolerance] = &found[..] else { panic!("{found:?}") };
        assert!(down.fix.starts_with("start mtad") && down.fix == tolerance.fix, "{found:?}");
    }

    #[test]
    fn only_a_cluster_that_can_lose_a_node_is_ok() {
        for (nodes, up, can_lose_any, warning, expected) in [
            (1, 1, 0, None, &[Warning][..]),
            (2, 2, 0, None, &[Warning]),
            (3, 3, 1, None, &[Ok]),
            (3, 3, 0, Some(Kind::ReplicaBehind), &[Warning, Warning]),
            (3, 1, 0, Some(Kind::NoMajority), &[Error, Error, Error, Warning]),
        ] {
            let member = |node| ClusterMember { node, reachable: node <= up, ..Default::default() };
            let status = ClusterStatusReply {
                members: (1..=nodes).map(member).collect(),
                can_lose_any,
                findings: Vec::from_iter(warning.map(|kind: Kind| kind.of("p1", "why"))),
                ..ClusterStatusReply::default()
            };
            let found: Vec<_> = judge(&status, &[], "").iter().map(DoctorFinding::status).collect();
            assert_eq!(found, expected, "{up} of {nodes}");
        }
    }
}
