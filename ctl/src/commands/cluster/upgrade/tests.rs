//! Tests for the output of `cluster upgrade` and the level line of `cluster status`.

use super::*;

fn member(node: u64, newest: u32) -> UpgradeMember {
    UpgradeMember {
        node,
        name: format!("mx{node}"),
        version: format!("0.{newest}.0"),
        oldest_format: 1,
        newest_format: newest,
        reachable: true,
        ..UpgradeMember::default()
    }
}

fn reply(newest: &[u32], objections: &[&str]) -> ClusterUpgradeReply {
    ClusterUpgradeReply {
        level: 1,
        target: newest.iter().copied().max().unwrap_or(1),
        members: (1..).zip(newest).map(|(node, newest)| member(node, *newest)).collect(),
        objections: objections.iter().map(ToString::to_string).collect(),
        raised: false,
    }
}

#[test]
fn versions_and_formats_are_shown_as_a_table() {
    let expected = "\
node  name  version  formats  reachable
n1    mx1   0.2.0    1 to 2   yes
n2    mx2   0.1.0    1        no: refused
";
    let mut reply = reply(&[2, 1], &["n2 is too old"]);
    reply.members[1].reachable = false;
    reply.members[1].unreachable = "refused".into();
    assert_eq!(members(&reply.members), expected);
    let json = data(&reply);
    assert_eq!((&json["level"], &json["target"]), (&json!(1), &json!(2)));
    assert_eq!(json["member"][1]["newestFormat"], 1);
    assert_eq!(json["objections"][0], "n2 is too old");
}

#[test]
fn the_summary_names_the_next_step() {
    for (reply, expected) in [
        (reply(&[1, 1], &[]), "Level: 1, the newest that any member supports."),
        (reply(&[2, 1], &["n2 is"]), "Level: 1. It cannot be raised to 2 yet:\nn2 is"),
        (reply(&[2, 2], &[]), "Level: 1. All members read format 2: `mtactl cluster upgrade --fi"),
    ] {
        assert!(progress_summary(&reply).starts_with(expected), "{}", progress_summary(&reply));
    }
}

#[test]
fn the_finish_message_states_the_outcome() {
    let mut raised = reply(&[2, 2], &[]);
    (raised.level, raised.raised) = (2, true);
    for (reply, dry_run, expected) in [
        (reply(&[1, 1], &[]), false, "Nothing to do: the level is 1"),
        (reply(&[2, 2], &[]), true, "The level would be raised from 1 to 2. Nothing was done."),
        (raised, false, "The level is 2 now."),
    ] {
        let said = finish_message(&reply, dry_run);
        assert!(said.starts_with(expected), "{said}");
    }
}

#[test]
fn cluster_status_has_a_line_for_the_level() {
    let status = |level, newest: &[u32]| {
        let member = |(node, level): (u64, &u32)| proto::ClusterMember {
            node,
            level: *level,
            ..proto::ClusterMember::default()
        };
        let members = (1..).zip(newest).map(member).collect();
        line(&ClusterStatusReply { level, members, ..ClusterStatusReply::default() })
    };
    assert_eq!(status(0, &[1, 1]), "Level: 1");
    assert_eq!(status(2, &[2, 2]), "Level: 2");
    assert_eq!(status(1, &[2, 1, 1]), "Level: 1; an upgrade to 2 is in progress, not yet on n2 n3");
    assert_eq!(status(1, &[2, 2]), "Level: 1; all members read 2: see mtactl cluster upgrade");
}
