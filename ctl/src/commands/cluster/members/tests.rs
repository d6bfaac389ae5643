//! Tests for the output of `cluster status` and `cluster drain`.

use super::*;

fn no_machines() -> ListMachinesReply {
    ListMachinesReply::default()
}

fn reply() -> ClusterStatusReply {
    let member = |node: u64, reachable| ClusterMember {
        node,
        name: format!("mx{node}"),
        address: format!("mx{node}:2526"),
        standing: MemberStanding::MemberActive.into(),
        version: "0.2.0".into(),
        level: 1,
        reachable,
        unreachable: if reachable { String::new() } else { "timed out".into() },
        leads: u32::from(node == 1),
        replicas: 1,
        egress_addresses: vec!["192.0.2.1".into(); if node == 2 { 200 } else { 0 }],
        ..ClusterMember::default()
    };
    let replica = |node, reachable, lag| proto::GroupReplica {
        node,
        reachable,
        lag,
        ..proto::GroupReplica::default()
    };
    ClusterStatusReply {
        cluster: "c1".into(),
        me: 2,
        members: vec![member(1, true), member(2, true), member(3, false)],
        groups: vec![ClusterGroup {
            name: "p0".into(),
            leader: 1,
            term: 7,
            voters: vec![1, 2, 3],
            last: 100,
            applied: 99,
            replicas: vec![replica(1, true, 0), replica(2, true, 4), replica(3, false, 0)],
            ..ClusterGroup::default()
        }],
        replication_factor: 3,
        warnings: vec!["p0 is slow".into()],
        missing: vec![proto::Missing { node: 3, reason: "timed out".into() }],
        ..ClusterStatusReply::default()
    }
}

#[test]
fn members_and_groups_are_shown_as_tables() {
    let expected = "\
Cluster c1, asked n2

node  name  address   standing  version  level  leads  replicas  config  sources  reachable
n1    mx1   mx1:2526  active    0.2.0        1      1         1  0             0  yes
n2    mx2   mx2:2526  active    0.2.0        1      0         1  0           200  yes
n3    mx3   mx3:2526  active    0.2.0        1      0         1  0             0  no

group  leader  term  voters    learners  last  applied  lag
p0     n1         7  n1 n2 n3             100       99  n2:4 n3:?

Level: 1
Replication factor: 3
Can lose: no node
warning: p0 is slow
missing: n3: timed out
n3 is unreachable or down: timed out; next: start mtad on mx3, or allow connections to mx3:2526
";
    assert_eq!(text(&reply(), &no_machines(), &[]), expected);
    let json = data(&reply(), &no_machines());
    assert_eq!(json["group"][0]["replica"][1]["lag"], 4);
    assert_eq!(json["member"][2]["reachable"], false);
}

#[test]
fn a_node_that_is_down_is_shown_with_advice() {
    let mut reply = reply();
    let silences = [Silence { node: 3, since_ms: 86_400_000, is_exact: true, duration_s: 7200 }];
    let said = absences(&reply, &silences);
    assert!(said.starts_with("n3 has been unreachable or down since 1970-01-0"), "{said}");
    assert!(!said.contains("replace"), "without a meta leader no replacement can join");
    reply.groups[0].name = "meta".into();
    assert!(absences(&reply, &silences).ends_with("run `mtactl cluster replace n3`\n"));
    let json = data(&reply, &ListMachinesReply { silences: silences.into(), ..no_machines() });
    assert_eq!(json["member"][2]["downSince"], time_zoned(86_400_000));
    assert_eq!(json["member"][1]["downSince"], "");
    reply.members[2].set_standing(MemberStanding::MemberRemoving);
    assert!(!absences(&reply, &silences).contains("replace"));
}

#[test]
fn a_node_that_is_rebuilding_its_store_is_not_to_be_replaced() {
    let mut reply = reply();
    reply.groups[0].name = "meta".into();
    reply.members[2].unreachable = "it is still starting, or its version is too old".into();
    let expected =
        "n3 is running, and is starting or rebuilding its store; next: wait, and see its log\n";
    assert_eq!(absences(&reply, &[]), expected);
}

#[test]
fn fault_tolerance_is_shown_as_a_sentence() {
    for (any, single, expected) in [
        (0, vec![], "Can lose: no node"),
        (0, vec![2], "Can lose: only n2; not n1"),
        (0, vec![3], "Can lose: only n3; not n1 or n2"),
        (0, vec![2, 3], "Can lose: one of n2 n3; not n1"),
        (1, vec![1, 2], "Can lose: any one of n1 n2"),
        (2, vec![1, 2], "Can lose: any 2 of n1 n2"),
    ] {
        let reply = ClusterStatusReply { can_lose_any: any, can_lose: single, ..reply() };
        assert_eq!(fault_tolerance(&reply), expected);
    }
}

#[test]
fn a_node_that_drained_itself_is_distinguished_from_a_lost_one() {
    let mut reply = reply();
    for member in &mut reply.members {
        member.leaving = true;
    }
    let standings: Vec<&str> = reply.members.iter().map(member_state).collect();
    assert_eq!(standings, ["leaving", "leaving", "stopped"]);
    assert_eq!(removal_hint(&reply), "");
    reply.members[1].set_standing(MemberStanding::MemberRemoving);
    assert!(removal_hint(&reply).starts_with("n2, the connected node, is being removed."));
}

#[test]
fn an_unreachable_node_is_not_considered_drained() {
    let reply = reply();
    assert_eq!(DrainState::of(&reply, 1), DrainState::Leads(vec!["p0"]));
    assert_eq!(DrainState::of(&reply, 2), DrainState::Leads(vec![]));
    let silent = DrainState::of(&reply, 3);
    assert_eq!(silent, DrainState::Unreachable("timed out"));
    assert!(silent.timeout_message(3).starts_with("n3 does not answer: timed out. "), "{silent:?}");
    assert_eq!(silent.data(3)["reachable"], false);
    assert!(undrain_message(&silent, 3).contains("when it is back"));
    assert_eq!(
        undrain_message(&DrainState::of(&reply, 2), 2),
        "n2 accepts mail and leads groups again."
    );
}

#[test]
fn zones_get_a_column_and_a_line() {
    let mut reply = reply();
    for (member, zone) in reply.members.iter_mut().zip(["a", "b", "c"]) {
        member.zone = zone.into();
    }
    for (any, single, expected) in [
        (true, &["a", "b"][..], "any one zone"),
        (false, &["b"], "zone b; not a"),
        (false, &[], "no zone"),
    ] {
        reply.can_lose_any_zone = any;
        reply.can_lose_zones = single.iter().map(ToString::to_string).collect();
        let text = text(&reply, &no_machines(), &[]);
        assert!(text.contains(&format!("Can lose: no node\nCan lose: {expected}\n")), "{text}");
        assert!(text.contains("reachable  zone\n") && text.contains("yes        b\n"), "{text}");
        assert_eq!(data(&reply, &no_machines())["canLoseAnyZone"], any);
    }
}

#[test]
fn the_configured_replication_factor_is_shown_until_it_is_reached() {
    let reply = ClusterStatusReply { configured_replication_factor: 5, ..reply() };
    assert_eq!(replicas::line(&reply), "Replication factor: 3 (configured: 5)");
}
