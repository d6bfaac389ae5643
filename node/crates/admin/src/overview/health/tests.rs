//! Tests of the health that follows from a cluster status and the nodes' reports.

use convoy_proto::admin::HealthLevel::{Critical, Warning};
use convoy_proto::machine::RefusalReason;

use super::*;
use crate::overview::node;
use crate::ports::NodeSnapshot;
use crate::testing::node_figures;

const TAKEN_OVER: &str = "The others have taken over the mail, and nothing is lost.";
const NO_MAJORITY: (Kind, &str) = (Kind::NoMajority, "any words");

fn report(id: u64, refusing: Option<RefusalReason>) -> OverviewReply {
    let snapshot = NodeSnapshot { damage: Vec::new(), ..node_figures() };
    let (row, findings) = node::assess(NodeId(id), &snapshot, refusing, Vec::new());
    OverviewReply { nodes: vec![row], findings, ..OverviewReply::default() }
}

/// A cluster with a node per character: `u` is up, `x` down, `d` draining, `f` has a full disk, `s`
/// is starting, and `o` is too old to report. The first node leads all groups.
fn judge(nodes: &str, can_lose_any: u32, warnings: &[(Kind, &str)]) -> OverviewReply {
    judge_with_addresses(nodes, can_lose_any, warnings, Vec::new())
}

fn judge_with_addresses(
    nodes: &str,
    can_lose_any: u32,
    warnings: &[(Kind, &str)],
    of_addresses: Vec<HealthFinding>,
) -> OverviewReply {
    let nodes = || (1..).zip(nodes.chars());
    let member = |(node, kind): (u64, char)| ClusterMember {
        node,
        name: format!("mx{node}"),
        address: format!("mx{node}:2526"),
        reachable: !"xs".contains(kind),
        unreachable: if kind == 's' { "it is still starting" } else { "refused" }.to_owned(),
        ..ClusterMember::default()
    };
    let group = |name: &str| ClusterGroup { name: name.into(), leader: 1, ..Default::default() };
    let status = ClusterStatusReply {
        members: nodes().map(member).collect(),
        groups: ["meta", "accounting", "p0"].map(group).into(),
        can_lose_any,
        findings: warnings.iter().map(|(kind, text)| kind.of("", *text)).collect(),
        ..ClusterStatusReply::default()
    };
    let reports = nodes().filter_map(|(id, kind)| match kind {
        'u' => Some((id, report(id, None))),
        'd' => Some((id, report(id, Some(RefusalReason::Draining)))),
        'f' => Some((id, report(id, Some(RefusalReason::DiskFull)))),
        _ => None,
    });
    assess(&status, &[], &reports.collect(), of_addresses)
}

#[test]
fn the_level_and_headline_name_the_worst_problem() {
    use HealthLevel::Ok;
    let starting = "Needs attention: n3 is running, and is starting or rebuilding its store.";
    let lag = (Kind::ReplicaBehind, "n3 is catching up with p0");
    let stall = (Kind::LogStalled, "the log of p0 does not commit");
    let (no_leader, quoting) =
        ((Kind::NoLeader, "no leader yet for p0"), (Kind::ConfigurationRefused, stall.1));
    for (nodes, can_lose, warnings, level, headline) in [
        ("u", 0, &[][..], Ok, "The only node is up; its mail has no other replica."),
        ("uuu", 1, &[], Ok, "All 3 nodes are up; the cluster can lose any 1."),
        ("uu", 0, &[], Warning, "Needs attention: the cluster can lose no node."),
        ("uuuuu", 1, &[lag], Warning, "Needs attention: n3 is catching up with p0."),
        ("uud", 1, &[], Warning, "Needs attention: n3 accepts no mail: draining."),
        ("ddd", 1, &[], Critical, "Needs attention: no node that answers accepts mail."),
        ("duf", 1, &[], Critical, "Needs attention: n3 accepts no mail: disk full."),
        ("uuu", 1, &[lag, stall], Critical, "Needs attention: the log of p0 does not commit."),
        ("uuu", 1, &[quoting], Warning, "Needs attention: the log of p0 does not commit."),
        ("uuu", 0, &[no_leader], Critical, "Needs attention: no leader yet for p0."),
        ("uus", 0, &[], Warning, starting),
        ("uuuux", 1, &[], Critical, &*format!("1 of 5 nodes is down (n5). {TAKEN_OVER}")),
        ("uxx", 0, &[NO_MAJORITY], Critical, "Quorum is lost: 2 of 3 nodes are down (n2 n3)."),
    ] {
        let found = judge(nodes, can_lose, warnings);
        assert_eq!((found.level(), found.headline.as_str()), (level, headline), "{nodes}");
    }
}

#[test]
fn a_silenced_finding_is_the_headline_only_if_there_is_no_other() {
    let nodes = judge("uux", 0, &[]).nodes;
    let down = HealthFinding { silenced_until_ms: 1, ..Kind::NodeDown.of("n3", "n3 is down") };
    let all = [Kind::WebhookFailing.of("crm", "a webhook fails"), down];
    for (from, expected) in [
        (0, "Needs attention: a webhook fails."),
        (1, "All findings are silenced, such as: n3 is down."),
    ] {
        assert_eq!(headline(&ClusterStatusReply::default(), &nodes, &all[from..]), expected);
    }
}

#[test]
fn nodes_without_figures_are_missing_and_never_healthy() {
    let found = judge("uox", 0, &[]);
    let rows = found.nodes.iter().map(|one| (one.state.as_str(), one.level(), one.led_partitions));
    let expected = [("up", HealthLevel::Ok, 1), ("up", Warning, 0), ("down", Critical, 0)];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
    assert_eq!(found.missing, ["mx2", "mx3"]);
    let expected = [
        "n3 is unreachable or down: refused; next: start mtad on mx3, or allow connections to \
         mx3:2526",
        "n2 reports no figures: it is starting, busy or an older version",
        "the cluster can lose no node",
    ];
    assert_eq!(found.findings.iter().map(|one| &one.text).collect::<Vec<_>>(), expected);
}

#[test]
fn the_nodes_that_the_cluster_cannot_lose_are_named() {
    for (can_lose, expected) in [(vec![3], "n1 or n2"), (vec![2, 3], "n1")] {
        let member = |node| ClusterMember { node, reachable: node < 4, ..Default::default() };
        let members = (1..=4).map(member).collect();
        let status = ClusterStatusReply { members, can_lose, ..ClusterStatusReply::default() };
        assert_eq!(
            redundancy(&status).unwrap().text,
            format!("mail would wait if {expected} failed")
        );
    }
}

#[test]
fn an_address_without_an_owner_is_in_the_headline() {
    for (nodes, kind, headline) in [
        ("uuu", Kind::AddressUnowned, "Needs attention: the problem."),
        (
            "uux",
            Kind::AddressUnowned,
            "1 of 3 nodes is down (n3), and a floating address has no owner.",
        ),
        ("uux", Kind::AddressMoving, &*format!("1 of 3 nodes is down (n3). {TAKEN_OVER}")),
    ] {
        let of_addresses = vec![kind.of("192.0.2.1", "the problem")];
        let found = judge_with_addresses(nodes, 1, &[], of_addresses);
        assert_eq!((found.level(), found.headline.as_str()), (Critical, headline));
    }
}

#[test]
fn an_external_finding_appears_once_and_last_and_counts_against_no_node() {
    let external = Kind::DkimRecordWrong.of("", "a record is gone");
    let with_external = |id: u64, refusing: Option<RefusalReason>| {
        let mut reply = report(id, refusing);
        let mut external = external.clone();
        if id == 2 {
            // As an older node sends it.
            external.name.clear();
        }
        reply.findings.push(external.clone());
        reply.external_findings.push(external);
        (id, reply)
    };
    let member = |node| ClusterMember { node, reachable: true, ..ClusterMember::default() };
    let members = (1..=2).map(member).collect();
    let status = ClusterStatusReply { members, can_lose_any: 1, ..ClusterStatusReply::default() };
    let reports =
        Reports::from([with_external(1, None), with_external(2, Some(RefusalReason::Draining))]);
    let reply = assess(&status, &[], &reports, Vec::new());
    let texts: Vec<_> = reply.findings.iter().map(|one| one.text.as_str()).collect();
    assert_eq!(texts, ["n2 accepts no mail: draining", "a record is gone"]);
    assert_eq!((reply.level(), reply.nodes[0].level()), (Warning, HealthLevel::Ok));
}

#[test]
fn only_the_silent_one_of_two_members_with_one_name_is_missing() {
    let member =
        |node| ClusterMember { node, name: "mx".into(), reachable: true, ..Default::default() };
    let status = ClusterStatusReply { members: vec![member(1), member(2)], ..Default::default() };
    let found = assess(&status, &[], &Reports::from([(1, report(1, None))]), Vec::new());
    assert_eq!(found.missing, ["mx (n2)"]);
    assert_eq!(found.nodes[0].name, "mx (n1)");
}
