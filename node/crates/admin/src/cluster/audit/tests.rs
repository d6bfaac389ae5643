//! Tests for merging the audit results of a partition's replicas.

use super::*;

const GROUP: GroupId = GroupId(2);

fn one(node: u64, applied: u64, checksum: &str) -> (NodeId, Result<proto::AuditReply, Status>) {
    let partition = proto::AuditedPartition {
        name: "p0".into(),
        node,
        applied,
        checksum: checksum.into(),
        ..proto::AuditedPartition::default()
    };
    let reply = proto::AuditReply { partitions: vec![partition], ..Default::default() };
    (NodeId(node), Ok(reply))
}

#[test]
fn replicas_at_the_same_entry_must_have_the_same_state() {
    let results = vec![one(1, 9, "aa"), one(2, 9, "aa"), one(3, 9, "bb")];
    let sum = merge_results(GROUP, Some(NodeId(2)), results);
    assert_eq!((sum.node, sum.led, sum.agreeing), (2, true, vec![1]));
    assert_eq!(sum.findings.len(), 1);
    assert!(sum.findings[0].starts_with("the state of n3 differs from that of n2 at entry 9"));
    // Replicas at different indexes are not compared.
    let sum = merge_results(GROUP, Some(NodeId(2)), vec![one(1, 8, "aa"), one(2, 9, "bb")]);
    assert_eq!((sum.agreeing, sum.findings), (vec![], vec![]));
}

#[test]
fn a_replica_that_cannot_be_audited_and_a_missing_leader_are_findings() {
    let results = vec![one(1, 9, "aa"), (NodeId(2), Err(Status::internal("disk on fire")))];
    let sum = merge_results(GROUP, None, results);
    assert_eq!(
        sum.findings,
        [
            "it has no leader: the result may be out of date",
            "n2 could not be audited: disk on fire"
        ]
        .map(str::to_owned)
    );
    let sum = merge_results(GROUP, None, Vec::new());
    assert!(sum.unfinished && !sum.findings.is_empty());
}

#[test]
fn a_partition_is_audited_again_only_if_an_election_explains_the_result() {
    let mut cut = Status::unavailable("connection refused");
    cut.set_source(std::sync::Arc::new(std::fmt::Error));
    for (leader, failure, all_responded, expected) in [
        (Some(NodeId(1)), None, true, false),
        (None, None, true, true),
        (None, None, false, false),
        (Some(NodeId(1)), Some(Status::unavailable("any words")), false, true),
        (Some(NodeId(1)), Some(cut), false, false),
        (Some(NodeId(1)), Some(Status::internal("disk on fire")), true, false),
    ] {
        let mut results = vec![one(1, 9, "aa")];
        results.extend(failure.map(|status| (NodeId(2), Err(status))));
        assert_eq!(may_have_changed_leader(leader, &results, all_responded), expected);
    }
}

#[test]
fn the_accounting_group_must_have_all_acknowledged_rows() {
    let at = |index| OutboxPosition { index, n: 1 };
    for (acknowledged, known, good) in [(5, 5, true), (5, 6, true), (6, 5, false)] {
        let mut partition = proto::AuditedPartition {
            group: GROUP.0,
            acknowledged: Some(mark(GROUP, at(acknowledged))),
            ..proto::AuditedPartition::default()
        };
        check_marks(&mut partition, &BTreeMap::from([(GROUP, at(known))]));
        assert_eq!(partition.findings.is_empty(), good, "{acknowledged} {known}");
    }
}

#[test]
fn the_audit_index_is_based_on_the_newest_known_log_index() {
    let figures = |group, last| RaftGroupStatus { group, last, ..RaftGroupStatus::default() };
    let replicas = BTreeMap::from([(NodeId(2), figures(GROUP, 40))]);
    for (own, expected) in [
        (vec![], 40),
        (vec![figures(GROUP, 900)], 900),
        (vec![figures(GROUP, 39), figures(GroupId(3), 900)], 40),
    ] {
        assert_eq!(last_index(&own, GROUP, &replicas), expected);
    }
}

#[test]
fn the_figures_of_tenants_are_summed_over_the_partitions() {
    let figures = |name: &str, n: u64| {
        let audited = TenantAudit {
            accepted: 10 * n,
            delivered: 4 * n,
            bounced: 3 * n,
            deleted: 2 * n,
            queued_recipients: n,
            queued_bytes: 50 * n,
        };
        tenant((name.to_owned(), audited))
    };
    let mut sums = BTreeMap::new();
    add_tenants(&mut sums, vec![figures("b", 1)]);
    add_tenants(&mut sums, vec![figures("a", 5), figures("b", 2)]);
    assert_eq!(sums.into_values().collect::<Vec<_>>(), [figures("a", 5), figures("b", 3)]);
}
