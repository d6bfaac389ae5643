//! Tests of when the level may be raised, and of the reasons given when it may not.

use convoy_state::meta::model::Member;

use super::*;

/// Builds members n1, n2, … from the newest format that each reads. `None` is an unreachable node.
fn programs(newest: &[Option<u32>]) -> Vec<UpgradeMember> {
    let mut cluster = Cluster::default();
    let (mut programs, mut missing) = (Programs::new(), Vec::new());
    for (number, newest) in (1..).zip(newest) {
        let known = Member { version: "0.1".into(), level: 2, ..Member::default() };
        cluster.members.insert(NodeId(number), known);
        match newest {
            Some(newest) => {
                let version = format!("0.{newest}");
                let program = proto::Program { version, oldest_format: 1, newest_format: *newest };
                programs.insert(NodeId(number), program);
            }
            None => missing.push(proto::Missing { node: number, reason: "refused".into() }),
        }
    }
    members(&cluster, &programs, &missing)
}

#[test]
fn the_level_is_raised_when_all_members_read_it() {
    let too_old = "n2 is too old: 0.1 reads format 1, and not 2; upgrade it first";
    let unknown = "n3 is unreachable (refused): it may come back with an older version; start it or remove \
         it";
    // The cluster's level and the members' newest formats, then the expected target and blockers.
    type Case<'a> = (u32, &'a [Option<u32>], u32, &'a [&'a str]);
    let cases: [Case<'_>; 6] = [
        (1, &[Some(1), Some(1), Some(1)], 1, &[]),
        (1, &[Some(2), Some(1), Some(2)], 2, &[too_old]),
        (1, &[Some(2), Some(2), Some(2)], 2, &[]),
        (1, &[Some(2), Some(2), None], 2, &[unknown]),
        (2, &[Some(2), Some(2), None], 2, &[]),
        (1, &[Some(2), Some(1), None], 2, &[too_old, unknown]),
    ];
    for (level, newest, target, objections) in cases {
        let reply = plan(level, programs(newest));
        assert_eq!(reply.target, target, "{level} {newest:?}");
        assert_eq!(reply.objections, objections, "{level} {newest:?}");
    }
}

#[test]
fn a_node_that_reports_no_formats_is_assumed_to_read_format_1() {
    let cluster =
        Cluster { members: [(NodeId(1), Member::default())].into(), ..Cluster::default() };
    let silent = Programs::from([(NodeId(1), proto::Program::default())]);
    let [one] = &members(&cluster, &silent, &[])[..] else { panic!("expected exactly one member") };
    assert_eq!((one.oldest_format, one.newest_format, one.reachable), (1, 1, true));
}

#[test]
fn the_status_warns_about_different_versions() {
    let member = |node| proto::ClusterMember { node, ..Default::default() };
    let status = proto::ClusterStatusReply {
        members: vec![member(1), member(2), member(3)],
        ..Default::default()
    };
    let mut mixed = status.clone();
    show(&mut mixed, &programs(&[Some(2), Some(1), Some(2)]));
    assert_eq!(mixed.warnings, ["members run different versions: 0.1 on n2, 0.2 on n1 n3"]);
    assert_eq!((mixed.members[1].version.as_str(), mixed.members[1].level), ("0.1", 1));
    let mut same = status;
    show(&mut same, &programs(&[Some(2), Some(2), Some(2)]));
    assert!(same.warnings.is_empty(), "{:?}", same.warnings);
}
