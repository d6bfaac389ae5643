//! Tests for merging the nodes' views into the cluster status.

use convoy_proto::machine::Cause;
use convoy_state::health::MachineHealth;
use convoy_state::meta::model::{Identity, Placement, ReplicationFactor};
use convoy_state::model::InSync;

use super::*;
use crate::cluster::wire::read_view;

fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
    nodes.iter().map(|n| NodeId(*n)).collect()
}

fn figures(group: u32, leads: bool, last: u64, voters: &[u64]) -> RaftGroupStatus {
    let leader = leads.then_some(NodeId(1));
    RaftGroupStatus {
        group: GroupId(group),
        term: 7,
        leader,
        voters: set(voters),
        last,
        applied: last,
        ..RaftGroupStatus::default()
    }
}

fn cluster(nodes: u64) -> Cluster {
    let identity = Identity { id: "c1".into(), ..Identity::default() };
    let members = (1..=nodes).map(|n| (NodeId(n), Member::default())).collect();
    Cluster { identity: Some(identity), members, ..Cluster::default() }
}

/// The status at n2, while all disks work.
fn status_of(
    cluster: &Cluster,
    views: &Views,
    missing: Vec<proto::Missing>,
) -> proto::ClusterStatusReply {
    overview(NodeId(2), cluster, views, missing, &MachineHealth::default().judgement(NodeId(2)))
}

/// Three nodes with two groups; n1 leads both, and n3 lags in one.
fn three() -> Views {
    let voters = &[1, 2, 3];
    Views::from([
        (NodeId(1), vec![figures(0, true, 9, voters), figures(2, true, 100, voters)]),
        (NodeId(2), vec![figures(0, false, 9, voters), figures(2, false, 100, voters)]),
        (NodeId(3), vec![figures(0, false, 9, voters), figures(2, false, 60, voters)]),
    ])
}

#[test]
fn groups_are_reported_with_leader_and_lag() {
    let reply = status_of(&cluster(3), &three(), Vec::new());
    assert_eq!((reply.cluster.as_str(), reply.me, reply.replication_factor), ("c1", 2, 3));
    let [meta, p0] = &reply.groups[..] else { panic!("{reply:?}") };
    assert_eq!((meta.name.as_str(), meta.leader, meta.term), ("meta", 1, 7));
    let lags: Vec<u64> = p0.replicas.iter().map(|replica| replica.lag).collect();
    assert_eq!(lags, [0, 0, 40]);
    assert_eq!((reply.can_lose_any, reply.can_lose), (1, vec![1, 2, 3]));
    assert_eq!((reply.members[0].leads, reply.members[2].replicas), (2, 2));
    assert_eq!(reply.warnings, Vec::<String>::new());
}

#[test]
fn problems_produce_warnings() {
    let mut views = three();
    views.remove(&NodeId(1));
    let gone = vec![proto::Missing { node: 1, reason: "connection refused".into() }];
    let mut cluster = cluster(3);
    cluster.placement.insert(
        GroupId(2),
        Placement { voters: vec![NodeId(2), NodeId(3)], ..Placement::default() },
    );
    let refusing = cluster.members.get_mut(&NodeId(3)).unwrap();
    refusing.configuration_refused = "line 4".into();
    let reply = status_of(&cluster, &views, gone);
    assert_eq!((reply.can_lose_any, reply.can_lose), (0, vec![]));
    assert!(!reply.members[0].reachable && reply.members[1].reachable);
    assert_eq!(reply.members[0].unreachable, "connection refused");
    for expected in
        ["no leader yet for meta p0", "replicas are moving to n2 n3: p0", "n3 does not run"]
    {
        assert!(reply.warnings.iter().any(|w| w.starts_with(expected)), "{:?}", reply.warnings);
    }
    views.remove(&NodeId(3));
    let reply = status_of(&cluster, &views, Vec::new());
    let expected = "no majority answers for meta p0: no mail is accepted or sent";
    assert!(reply.warnings[0].starts_with(expected), "{:?}", reply.warnings);
    assert!(reply.warnings[0].contains("(no answer from n1 n3)"), "{:?}", reply.warnings);
}

#[test]
fn a_lagging_replica_does_not_count_towards_fault_tolerance() {
    let mut views = three();
    views.insert(
        NodeId(1),
        vec![figures(0, true, 9, &[1, 2, 3]), figures(2, true, 5_000, &[1, 2, 3])],
    );
    views.insert(
        NodeId(2),
        vec![figures(0, false, 9, &[1, 2, 3]), figures(2, false, 4_990, &[1, 2, 3])],
    );
    let reply = status_of(&cluster(3), &views, Vec::new());
    assert_eq!((reply.can_lose_any, reply.can_lose), (0, vec![3]));
    assert_eq!(reply.warnings, ["n3 is catching up with p0"]);
}

#[test]
fn removal_is_blocked_when_it_risks_mail_or_a_quorum() {
    let check = |views: &Views, nodes: u64, node: u64, expected: &[&str]| {
        let objections = removal_blockers(&cluster(nodes), views, NodeId(node));
        let got: Vec<bool> =
            expected.iter().map(|e| objections.iter().any(|o| o.contains(e))).collect();
        assert!(got.iter().all(|found| *found), "{objections:?} for {expected:?}");
        assert_eq!(objections.is_empty(), expected.is_empty(), "{objections:?}");
    };
    let mut four = three();
    four.insert(NodeId(4), Vec::new());
    check(&four, 4, 3, &[]);
    check(&four, 4, 4, &[]);
    check(&three(), 3, 3, &["2 node(s) are left"]);
    four.remove(&NodeId(1));
    check(&four, 4, 2, &["without n2, no majority is left for meta p0"]);
    four.remove(&NodeId(3));
    check(&four, 4, 2, &["n2 has the last reachable replica of meta p0"]);
}

#[test]
fn views_round_trip_through_protobuf() {
    let mut one = figures(2, true, 9, &[1, 2]);
    one.learners = set(&[4]);
    one.leader = Some(NodeId(1));
    one.joint = vec![set(&[1]), set(&[1, 2])];
    one.in_sync = Some(InSync { index: 8, nodes: set(&[1, 4]) });
    one.stalled = true;
    assert_eq!(read_view(view(&one)), one);
}

/// The leader's view of p0.
fn p0(views: &mut Views) -> &mut RaftGroupStatus {
    &mut views.get_mut(&NodeId(1)).unwrap()[1]
}

#[test]
fn a_replica_with_a_small_lag_counts_only_while_it_is_in_sync() {
    // n3 has 60 of 100 entries. In the last case the leader wrongly believes that it has more.
    for (index, nodes, counts) in
        [(50, &[1, 2, 3][..], true), (100, &[1, 2], false), (100, &[1, 2, 3], false)]
    {
        let mut views = three();
        views.insert(NodeId(4), Vec::new());
        p0(&mut views).in_sync = Some(InSync { index, nodes: set(nodes) });
        let reply = status_of(&cluster(4), &views, Vec::new());
        assert_eq!(reply.groups[1].replicas[2].in_sync, counts);
        assert_eq!(reply.can_lose, if counts { vec![1, 2, 3, 4] } else { vec![3, 4] });
        assert_eq!(reply.warnings == ["n3 is not in sync in p0"], !counts);
        assert_eq!(removal_blockers(&cluster(4), &views, NodeId(2)).is_empty(), counts);
    }
}

#[test]
fn a_node_with_a_full_disk_is_not_said_to_lag() {
    let health = MachineHealth::default();
    health.impair(Cause::FullDisk, &[], String::new());
    let mut views = three();
    p0(&mut views).in_sync = Some(InSync { index: 100, nodes: set(&[1]) });
    let reply = overview(NodeId(2), &cluster(3), &views, Vec::new(), &health.judgement(NodeId(2)));
    assert_eq!(reply.warnings, ["n3 is not in sync in p0"]);
    assert!(!reply.groups[1].replicas[1].in_sync);
}

#[test]
fn a_log_that_does_not_commit_is_reported() {
    let mut views = three();
    p0(&mut views).stalled = true;
    let reply = status_of(&cluster(3), &views, Vec::new());
    assert_eq!(reply.warnings, ["the log of p0 does not commit"]);
    assert_eq!((reply.groups[0].stalled, reply.groups[1].stalled), (false, true));
}

#[test]
fn five_voters_tolerate_two_losses_once_the_change_is_complete() {
    let all = [1, 2, 3, 4, 5];
    let view =
        |node: u64| (NodeId(node), vec![figures(0, true, 9, &all), figures(2, true, 9, &all)]);
    let mut views: Views = all.into_iter().map(view).collect();
    let cluster = Cluster { replication_factor: ReplicationFactor::Five, ..cluster(5) };
    let reply = status_of(&cluster, &views, Vec::new());
    assert_eq!((reply.replication_factor, reply.can_lose_any), (5, 2));
    assert!(
        removal_blockers(&cluster, &views, NodeId(5))[0].ends_with("4 replica(s) instead of 5")
    );
    p0(&mut views).joint = vec![set(&[1, 2, 3]), set(&all)];
    let reply = status_of(&cluster, &views, Vec::new());
    assert_eq!((reply.replication_factor, reply.can_lose_any), (3, 1));
}
