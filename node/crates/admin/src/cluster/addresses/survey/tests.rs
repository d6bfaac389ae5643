//! Tests of the ranges and findings that follow from a view.

use convoy_base::clock::Timestamp;
use convoy_proto::admin::HealthLevel;
use convoy_state::floating::AddressState::{Held, Moving, Static, Unowned};
use convoy_state::floating::NodeStatus;
use convoy_state::meta::model::{Member, ReplicationFactor};

use super::*;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);

pub(crate) fn address(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

pub(crate) fn cluster(nodes: u64) -> Cluster {
    let member = |n| (NodeId(n), Member { name: format!("mx{n}"), ..Member::default() });
    Cluster { members: (1..=nodes).map(member).collect(), level: 3, ..Cluster::default() }
}

/// A view with a node per character: `c` is a candidate, `o` has an obstacle for the group `out`,
/// `d` is drained and `x` is silent. An address with an empty group is a group of its own.
pub(crate) fn view(addresses: &[(u8, &str, AddressState)], nodes: &str) -> View {
    let status = |&(last, group, state): &(u8, &str, AddressState)| {
        let group = if group.is_empty() { address(last).to_string() } else { group.to_owned() };
        let (group, assigned, since) = (group.into(), state.node(), Timestamp(9));
        (address(last), AddressStatus { group, state, assigned, since })
    };
    let node = |(n, kind): (u64, char)| {
        let obstacle = (kind == 'o').then(|| ("out".into(), "no link".into()));
        let obstacles = obstacle.into_iter().collect();
        (NodeId(n), NodeStatus { is_leaving: kind == 'd', obstacles })
    };
    View {
        addresses: addresses.iter().map(status).collect(),
        nodes: (1..).zip(nodes.chars()).filter(|(_, kind)| *kind != 'x').map(node).collect(),
        ..View::default()
    }
}

/// A survey in which an operator has assigned the address `last` to n2.
fn survey(view: &View, cluster: &Cluster, last: u8, is_static: bool) -> Survey {
    let assignment = Assignment { node: N2, since: Timestamp(5), manual: true, is_static };
    let assignments = Arc::new([(address(last), assignment)].into());
    Survey { view: Arc::new(view.clone()), cluster: Arc::new(cluster.clone()), assignments }
}

fn details(view: &View, cluster: &Cluster) -> Vec<String> {
    survey(view, cluster, 0, false).findings().into_iter().map(|it| it.evidence).collect()
}

#[test]
fn only_consecutive_addresses_that_are_alike_share_a_range() {
    let (first, second) = (Held(N1), Held(N2));
    let addresses =
        [(1, "", first), (2, "", first), (3, "out", first), (5, "out", first), (6, "out", second)];
    let ranges = survey(&view(&addresses, "ccc"), &cluster(3), 6, false).ranges();
    let found = ranges.iter().map(|it| (it.addresses.len(), &*it.group, it.since_ms, it.manual));
    let expected =
        [(2, "", 9, false), (1, "out", 9, false), (1, "out", 9, false), (1, "out", 5, true)];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    assert!(ranges.iter().all(|range| range.problem.is_empty()));
}

#[test]
fn a_finding_names_the_cause_and_leaves_out_the_healthy_address() {
    let beyond = "no failover for 192.0.2.1: there is no candidate beyond";
    for (state, nodes, expected) in [
        (Held(N1), "ccx", String::new()),
        (Held(N1), "cocoo", format!("{beyond} n1 and n3 (n2 n4 n5: no link)")),
        (Held(N1), "ccooc", String::new()),
        (Static(N2), "ccc", "no failover for 192.0.2.1: static on n2".to_owned()),
        (Static(N1), "c", String::new()),
        (Moving, "ccc", "waiting for 192.0.2.1: a node is taking over".to_owned()),
        (Unowned, "ccc", "no node has 192.0.2.1: meta has not chosen an owner".to_owned()),
        (
            Unowned,
            "ooxd",
            "no node has 192.0.2.1: no node is a candidate (n1 n2: no link; n3: it does \
             not answer; n4: it is drained or stopping)"
                .to_owned(),
        ),
        (Held(N1), "coo", format!("{beyond} n1 (n2 n3: no link)")),
    ] {
        let view = view(&[(1, "out", state), (2, "", Held(N1))], nodes);
        let mut cluster = cluster(nodes.len() as u64);
        cluster.replication_factor = ReplicationFactor::Five;
        assert_eq!(details(&view, &cluster).concat(), expected, "{nodes}");
    }
}

#[test]
fn an_address_without_an_owner_comes_first_and_has_the_deepest_cause() {
    let addresses = [(1, "", Static(N1)), (2, "", Unowned)];
    let cluster = cluster(3);
    for (nodes, cause) in [
        ("cxc", "static on n2, so no other node may take over"),
        ("cxx", "no majority of the nodes answers"),
    ] {
        let findings = survey(&view(&addresses, nodes), &cluster, 2, true).findings();
        assert_eq!(findings[0].evidence, format!("no node has 192.0.2.2: {cause}"));
        let levels: Vec<_> = findings.iter().map(HealthFinding::level).collect();
        assert_eq!(levels, [HealthLevel::Critical, HealthLevel::Warning]);
    }
}

#[test]
fn candidates_in_one_zone_do_not_survive_its_loss() {
    let mut cluster = cluster(4);
    for (member, zone) in cluster.members.values_mut().zip(["a", "a", "b", "c"]) {
        member.zone = Some(zone.to_owned());
    }
    let addresses = [(1, "out", Held(N1))];
    assert!(details(&view(&addresses, "ccoo"), &cluster)[0].contains("beyond zone a (n3 n4: "));
    assert!(details(&view(&addresses, "coco"), &cluster).is_empty());
}

#[test]
fn a_list_of_addresses_is_bounded() {
    let addresses = [1, 2, 3, 5, 7, 9, 10].map(address);
    assert_eq!(listed(&addresses), "192.0.2.1-192.0.2.3, 192.0.2.5, 192.0.2.7 and 2 more");
    assert_eq!(listed(&addresses[..1]), "192.0.2.1");
}
