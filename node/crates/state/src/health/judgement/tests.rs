//! Tests of the judgement. The nodes are numbered from 1, and node 1 judges.

use convoy_proto::machine::{Disk, Link};

use super::*;

const P0: GroupId = GroupId::partition(0);
const IPV4: Job = Job::Send { is_ipv6: false };

/// `unreached` has the ordered pairs in which the first node cannot call the second.
fn judge(mut all: Vec<MachineReport>, unreached: &[(u64, u64)]) -> Judgement {
    let nodes = 1..=all.len() as u64;
    for (node, report) in nodes.clone().zip(&mut all) {
        let linked = nodes.clone().filter(|to| *to != node && !unreached.contains(&(node, *to)));
        report.links = linked.map(|node| Link { node, round_trip_us: 1 }).collect();
    }
    let (silent, heard): (Vec<_>, Vec<_>) =
        nodes.zip(all).partition(|(node, _)| unreached.contains(&(1, *node)));
    let reports = Reports {
        me: NodeId(1),
        by_node: heard.into_iter().map(|(node, report)| (NodeId(node), Some(report))).collect(),
        silent: silent.into_iter().map(|(node, _)| NodeId(node)).collect(),
    };
    let cuts = reports.missing_links();
    Judgement::new(reports, cuts)
}

fn well() -> MachineReport {
    MachineReport::default()
}

fn lacking(dependency: Dependency, is_own: bool) -> MachineReport {
    let outage = Outage { dependency: dependency.into(), is_own, ..Outage::default() };
    MachineReport { outages: vec![outage], ..well() }
}

fn full() -> MachineReport {
    MachineReport { disk: Some(Disk::default()), ..well() }
}

fn fitness(judgement: &Judgement) -> [Fitness; 3] {
    [1, 2, 3].map(|node| judgement.fitness(NodeId(node), P0))
}

fn can_lose(judgement: &Judgement) -> Vec<u64> {
    let has_quorum =
        |counts: &dyn Fn(NodeId) -> bool| (1..=3).filter(|it| counts(NodeId(*it))).count() > 1;
    (1..=3).filter(|lost| judgement.survives(|node| node.0 != *lost, has_quorum)).collect()
}

#[test]
fn each_outage_costs_only_the_work_that_depends_on_it() {
    use Dependency::*;
    // Whether the node gives up partitions, listeners and IPv4 sources.
    for (dependency, expected) in [
        (Uplink, (true, false, true)),
        (Route, (false, false, true)),
        (Host, (false, false, false)),
        (Resolver, (true, false, false)),
        (SealingKey, (true, false, false)),
        (Configuration, (true, false, false)),
        (Queue, (true, false, false)),
        (Filter, (false, true, false)),
        (Memory, (false, true, false)),
        (OptionalFilter, (false, false, false)),
        (SmartHost, (false, false, false)),
    ] {
        for is_own in [true, false] {
            let judged = judge(vec![lacking(dependency, is_own), well(), well()], &[]);
            let loses = |job| judged.hindrance(NodeId(1), job).is_some();
            let found = (judged.gives_up(NodeId(1), P0), loses(Job::Accept), loses(IPV4));
            assert_eq!(
                found,
                if is_own { expected } else { (false, false, false) },
                "{dependency:?}"
            );
            assert_eq!(judged.refuses_alone(), found.1, "{dependency:?}");
            assert_eq!(loses(Job::Send { is_ipv6: true }), is_own && dependency == Uplink);
        }
    }
}

#[test]
fn nothing_moves_between_nodes_that_fail_alike() {
    let judged = judge(vec![lacking(Dependency::SealingKey, true); 3], &[]);
    assert!(!judged.gives_up(NodeId(1), P0));
    assert_eq!(can_lose(&judged), [1, 2, 3]);
    assert!(!judge(vec![full(); 3], &[]).refuses_alone());
    assert!(judge(vec![full(), full(), well()], &[]).refuses_alone());
}

#[test]
fn work_does_not_move_to_a_node_that_reports_the_same_fault() {
    for dependency in [Dependency::Uplink, Dependency::Resolver] {
        let judged =
            judge(vec![lacking(dependency, true), lacking(dependency, false), well()], &[]);
        let [blamed, failing, bystander] = fitness(&judged);
        assert_eq!((failing, bystander), (blamed, Fitness::Fit));
    }
}

#[test]
fn blamed_nodes_are_the_last_senders_and_older_ones_are_none() {
    use Dependency::{Host, Resolver, Route, Uplink};
    for (first, second, expected) in [
        (well(), well(), [1, 2, 3]),
        (lacking(Uplink, true), well(), [2, 3, 1]),
        (lacking(Resolver, true), lacking(Route, true), [3, 2, 1]),
        (lacking(Host, true), lacking(Uplink, false), [1, 3, 2]),
    ] {
        let serving =
            [first, second, well()].map(|it| MachineReport { serves_lookups: true, ..it });
        let judged = judge(serving.into_iter().chain([well()]).collect(), &[]);
        assert_eq!(judged.senders(), expected.map(NodeId));
    }
}

#[test]
fn a_cut_in_either_direction_counts_against_both_nodes() {
    use Fitness::{Cut, Fit};
    for unreached in [&[(1, 2), (2, 1)][..], &[(1, 2)], &[(2, 1)]] {
        let judged = judge(vec![well(); 3], unreached);
        assert_eq!(fitness(&judged), [Cut(1), Cut(1), Fit], "{unreached:?}");
        assert_eq!(can_lose(&judged), [1, 2], "{unreached:?}");
        assert_eq!(judged.hindrance(NodeId(1), IPV4), None, "the leader reaches the owner");
    }
    assert_eq!(fitness(&judge(vec![well(); 3], &[(2, 1), (3, 1)])), [Cut(2), Cut(1), Cut(1)]);
}

#[test]
fn a_dead_node_cuts_no_link() {
    let judged = judge(vec![well(); 3], &[(1, 3), (2, 3)]);
    assert_eq!(fitness(&judged), [Fitness::Fit; 3]);
    assert!(judged.hindrance(NodeId(3), Job::Accept).is_some());
}

#[test]
fn a_source_address_goes_to_the_node_that_both_leaders_reach() {
    let reports = vec![well(), well(), lacking(Dependency::Resolver, true)];
    let judged = judge(reports, &[(1, 2), (2, 1)]);
    assert_eq!(
        [1, 2, 3].map(|it| judged.hindrance(NodeId(it), IPV4).is_some()),
        [true, true, false]
    );
}

#[test]
fn the_last_node_with_an_ability_cannot_be_lost() {
    for dependency in [Dependency::Uplink, Dependency::Resolver, Dependency::Filter] {
        let broken = || lacking(dependency, true);
        assert_eq!(can_lose(&judge(vec![broken(), well(), well()], &[])), [1, 2, 3]);
        assert_eq!(can_lose(&judge(vec![broken(), broken(), well()], &[])), [1, 2]);
    }
}

#[test]
fn the_worst_fault_for_a_group_counts() {
    let impairment =
        |cause: Cause, groups| Impairment { cause: cause.into(), groups, ..Default::default() };
    let impairments = vec![
        impairment(Cause::WrongClock, Vec::new()),
        impairment(Cause::StalledRole, vec![GroupId::ACCOUNTING.0]),
    ];
    let judged =
        judge(vec![MachineReport { impairments, ..lacking(Dependency::Queue, true) }], &[]);
    let found = [GroupId::META, P0, GroupId::ACCOUNTING].map(|it| judged.fitness(NodeId(1), it));
    assert_eq!(found, [Fitness::Degraded, Fitness::Partial, Fitness::Stalled]);
}

#[test]
fn a_lost_link_costs_a_listener_only_if_its_other_end_is_to_lead() {
    let hindered = |third: MachineReport| {
        let judged = judge(vec![well(), well(), third], &[(1, 2), (2, 1)]);
        [1, 2, 3].map(|node| judged.hindrance(NodeId(node), Job::Accept).is_some())
    };
    assert_eq!(hindered(well()), [false; 3]);
    assert_eq!(hindered(lacking(Dependency::Resolver, true)), [true, true, false]);
}
