//! Tests of the planner. A scenario is a list of steps, each with the layout that must follow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock;
use convoy_config::Config;
use convoy_config::settings::floating::Floating;
use convoy_state::health::Hindrance;
use convoy_state::meta::floating::Assignments;

use self::Step::{Able, Configure, Forget, Hindered, Is, Minutes, Move, Rebalance, Static};
use super::inputs::Condition::{Drained, Healthy, Removing, Silent, Stopping};
use super::*;

/// Addresses are given by their last octets, and nodes by their numbers.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The arguments of `floating-address` after `192.0.2.`, separated by semicolons. Every node
    /// becomes a candidate for all addresses.
    Configure(&'static str),
    Is(u64, Condition),
    /// The node is a candidate for exactly these addresses.
    Able(u64, &'static [u8]),
    /// The node has exactly these addresses statically.
    Static(u64, &'static [u8]),
    /// The node cannot do the work of exactly these addresses.
    Hindered(u64, &'static [u8]),
    Forget(u64),
    Minutes(u64),
    Move(u8, u64),
    Rebalance,
}

fn address(octet: u8) -> IpAddr {
    [192, 0, 2, octet].into()
}

fn addresses(octets: &[u8]) -> Arc<BTreeSet<IpAddr>> {
    Arc::new(octets.iter().copied().map(address).collect())
}

/// Three nodes, named mx1 to mx3.
struct World {
    now: Instant,
    config: Arc<Floating>,
    nodes: BTreeMap<NodeId, Node>,
    assignments: Assignments,
    planner: Planner,
    records: Vec<String>,
}

impl World {
    fn new() -> Self {
        let node = |number| Node {
            name: format!("mx{number}"),
            condition: Healthy,
            is_current: true,
            candidate_for: Arc::default(),
            static_addresses: Arc::default(),
            hindered: BTreeMap::new(),
        };
        Self {
            now: clock::monotonic(),
            config: Arc::default(),
            nodes: (1..=3_u64).map(|number| (NodeId(number), node(number))).collect(),
            assignments: Assignments::new(),
            planner: Planner::new(NodeId(1)),
            records: Vec::new(),
        }
    }

    fn inputs(&self) -> Inputs<'_> {
        Inputs { config: &self.config, nodes: &self.nodes, assignments: &self.assignments }
    }

    fn node(&mut self, number: u64) -> &mut Node {
        self.nodes.get_mut(&NodeId(number)).unwrap()
    }

    fn configure(&mut self, text: &str) {
        self.config = Config::from_text(text).unwrap().floating;
        let all: Arc<BTreeSet<_>> = Arc::new(self.config.addresses.keys().copied().collect());
        self.nodes.values_mut().for_each(|node| node.candidate_for = Arc::clone(&all));
    }

    fn move_group(&self, octet: u8, node: u64) -> Result<Batch, String> {
        move_group(self.inputs(), self.config.group_of(address(octet)).unwrap(), NodeId(node))
    }

    fn step(&mut self, step: Step) {
        match step {
            Configure(lines) => {
                let line = |line: &str| format!("floating-address 192.0.2.{}\n", line.trim());
                self.configure(&lines.split_terminator(';').map(line).collect::<String>());
            }
            Is(node, condition) => self.node(node).condition = condition,
            Able(node, octets) => self.node(node).candidate_for = addresses(octets),
            Static(node, octets) => self.node(node).static_addresses = addresses(octets),
            Hindered(node, octets) => {
                let reason = "has a full disk".to_owned();
                let why = Hindrance { is_total: true, is_compared: false, reason };
                let hindered = octets.iter().map(|octet| (address(*octet), why.clone()));
                self.node(node).hindered = hindered.collect();
            }
            Forget(node) => drop(self.nodes.remove(&NodeId(node))),
            Minutes(minutes) => self.now += Duration::from_secs(60 * minutes),
            Move(octet, node) => self.store(self.move_group(octet, node).unwrap()),
            Rebalance => self.store(rebalance(self.inputs())),
        }
        self.plan();
    }

    /// Plans once, and checks that this leaves nothing to do.
    fn plan(&mut self) {
        let Self { now, config, nodes, assignments, planner, .. } = self;
        planner.observe(*now, Inputs { config, nodes, assignments });
        if let Some(batch) = self.planner.plan(self.now, self.inputs()) {
            self.store(batch);
        }
        assert_eq!(self.planner.plan(self.now, self.inputs()), None);
    }

    fn store(&mut self, batch: Batch) {
        for change in batch.changes {
            let previous = match change.next {
                Some(next) => self.assignments.insert(change.address, next),
                None => self.assignments.remove(&change.address),
            };
            assert_eq!(previous, change.previous);
        }
        let actions = batch.actions.into_iter();
        self.records.extend(actions.map(|one| format!("{}: {}", one.command, one.result)));
    }

    /// The node of each assigned address in order, with `m` for manual and `s` for static.
    fn layout(&self) -> String {
        let show = |one: &Assignment| {
            let (manual, fixed) = (usize::from(one.manual), usize::from(one.is_static));
            format!("{}{}{}", one.node.0, "m".repeat(manual), "s".repeat(fixed))
        };
        self.assignments.values().map(show).collect::<Vec<_>>().join(" ")
    }
}

#[track_caller]
fn check(steps: &[(Step, &str)]) -> World {
    let mut world = World::new();
    for (number, (step, expected)) in steps.iter().enumerate() {
        world.step(*step);
        assert_eq!(world.layout(), *expected, "step {number}: {step:?}");
    }
    world
}

#[test]
fn groups_are_spread_by_their_number_and_only_those_of_a_failed_node_move() {
    let world = check(&[
        (Configure("1-4 group=a; 5-9"), "1 1 1 1 1 2 2 3 3"),
        (Is(1, Silent), "2 2 2 2 3 2 2 3 3"),
        (Is(1, Healthy), "2 2 2 2 3 2 2 3 3"),
        (Minutes(9), "2 2 2 2 3 2 2 3 3"),
        (Minutes(1), "2 2 2 2 3 2 1 3 1"),
    ]);
    let expected = [
        "assign 192.0.2.1-192.0.2.4 to n2: n1 does not answer",
        "assign 192.0.2.5 to n3: n1 does not answer",
        "assign 192.0.2.7, 192.0.2.9 to n1: the groups are spread evenly",
    ];
    assert_eq!(world.records[3..], expected);
}

#[test]
fn a_group_goes_to_its_first_available_preferred_node() {
    check(&[
        (Configure("1; 2-3 prefer=mx3,n9,n1"), "1 3 3"),
        (Is(3, Silent), "1 1 1"),
        (Minutes(10), "2 1 1"),
        (Is(3, Healthy), "2 1 1"),
        (Minutes(10), "2 3 3"),
        (Is(1, Silent), "2 3 3"),
        (Able(3, &[1, 2]), "2 3 2"),
    ]);
}

#[test]
fn a_node_that_leaves_gives_up_its_groups_to_a_healthy_candidate() {
    for condition in [Drained, Stopping, Removing, Silent] {
        check(&[
            (Configure("1-3"), "1 2 3"),
            (Able(2, &[2]), "1 2 3"),
            (Able(3, &[3]), "1 2 3"),
            (Is(1, condition), "1 2 3"),
            (Able(3, &[1, 3]), "3 2 3"),
        ]);
    }
}

#[test]
fn a_drained_node_is_the_last_resort() {
    check(&[
        (Configure("1"), "1"),
        (Is(2, Drained), "1"),
        (Is(3, Stopping), "1"),
        (Is(1, Silent), "2"),
        (Is(3, Healthy), "3"),
    ]);
}

#[test]
fn a_forgotten_member_keeps_no_assignment() {
    let world = check(&[
        (Configure("1-4"), "1 1 2 3"),
        (Able(2, &[1, 3]), "1 1 2 3"),
        (Able(3, &[4]), "1 1 2 3"),
        (Forget(1), "2 2 3"),
    ]);
    assert_eq!(world.records[3], "unassign 192.0.2.2: n1 has left the cluster");
}

#[test]
fn a_flapping_node_gets_nothing_back() {
    let by_silence = (Is(1, Silent), Is(1, Healthy));
    let by_link = (Able(1, &[]), Able(1, &[1]));
    for (down, up) in [by_silence, by_link] {
        let flap = [(down, "2"), (up, "2"), (Minutes(9), "2")];
        let start = [(Configure("1 prefer=n1"), "1")];
        // Three failures make the wait 40 minutes. Not even a failover uses the node before that.
        let end = [(Is(2, Silent), "3"), (Minutes(30), "3"), (Minutes(1), "1")];
        check(&[&start[..], &flap, &flap, &flap, &end].concat());
    }
}

#[test]
fn failures_are_forgotten_and_an_orderly_stop_is_none() {
    let start = [(Configure("1 prefer=n1"), "1")];
    let crash = [(Is(1, Silent), "2"), (Is(1, Healthy), "2"), (Minutes(10), "1")];
    let restart = [&[(Is(1, Stopping), "2")][..], &crash].concat();
    let day = [(Minutes(24 * 60), "1")];
    check(&[&start[..], &crash, &restart, &restart, &day, &crash].concat());
}

#[test]
fn a_static_address_stays_until_it_is_handed_over() {
    let world = check(&[
        (Static(3, &[1]), ""),
        (Configure("1-2 group=a; 3"), "3s 3 1"),
        (Is(3, Silent), "3s 2 1"),
        (Is(3, Healthy), "3s 2 1"),
        (Minutes(10), "3s 3 1"),
        (Static(3, &[]), "3 3 1"),
        (Is(3, Silent), "2 2 1"),
    ]);
    let handed_over = "assign 192.0.2.1 to n3: no longer a static address of n3";
    assert!(world.records.iter().any(|record| record == handed_over), "{:?}", world.records);
}

#[test]
fn a_static_address_follows_the_tool_that_moves_it() {
    check(&[
        (Configure("1"), "1"),
        (Static(3, &[1]), "3s"),
        (Static(2, &[1]), "3s"),
        (Is(3, Silent), "2s"),
    ]);
}

#[test]
fn a_manual_move_lasts_until_a_failure_or_a_rebalance() {
    check(&[
        (Configure("1 prefer=n1; 2-3"), "1 2 3"),
        (Move(1, 3), "3m 2 3"),
        (Move(3, 3), "3m 2 3m"),
        (Minutes(60), "3m 2 3m"),
        (Rebalance, "1 2 3"),
        (Move(1, 2), "2m 1 3"),
        (Is(2, Silent), "1 1 3"),
        (Is(2, Healthy), "1 1 3"),
        (Rebalance, "1 2 3"),
    ]);
}

#[test]
fn an_impossible_manual_move_is_refused_with_the_reason() {
    for (step, node, expected) in [
        (Minutes(0), 4, "n4 is not a member"),
        (Is(2, Drained), 2, "n2 is drained"),
        (Able(2, &[1]), 2, "n2 is not a candidate for a"),
        (Static(1, &[2]), 2, "192.0.2.2 is a static address of n1; remove it from"),
    ] {
        let mut world = check(&[(Configure("1-2 group=a"), "1 1")]);
        world.step(step);
        let refusal = world.move_group(1, node).unwrap_err();
        assert!(refusal.starts_with(expected), "{refusal}");
    }
}

#[test]
fn a_new_configuration_moves_only_what_it_must() {
    check(&[
        (Configure("1-6"), "1 1 2 2 3 3"),
        (Configure("1; 2-4 group=a; 5-6"), "1 2 2 2 3 3"),
        (Configure("1; 2-4 group=a; 5-6; 7 group=a"), "1 2 2 2 3 3 2"),
        (Move(1, 1), "1m 2 2 2 3 3 2"),
        (Configure("1-3 group=b; 4-6"), "1m 1m 1m 2 3 3"),
        (Configure(""), ""),
    ]);
}

#[test]
fn a_leader_with_an_older_configuration_removes_no_address_that_is_in_use() {
    let mut world = check(&[(Configure("1-2"), "1 2")]);
    world.config = Config::from_text("floating-address 192.0.2.1\n").unwrap().floating;
    world.plan();
    assert_eq!(world.layout(), "1 2");
    world.step(Is(2, Silent));
    assert_eq!(world.layout(), "1");
}

#[test]
fn planning_waits_two_seconds_for_the_reports_about_a_configuration() {
    for (does_report, expected) in [(true, "1 2 3"), (false, "1 1 2")] {
        let mut world = World::new();
        world.configure("floating-address 192.0.2.1-3\n");
        let report = world.node(3).clone();
        (world.node(3).is_current, world.node(3).candidate_for) = (false, Arc::default());
        world.plan();
        world.now += Duration::from_millis(1_999);
        world.plan();
        assert_eq!(world.layout(), "");
        match does_report {
            true => *world.node(3) = report,
            false => world.now += Duration::from_millis(1),
        }
        world.plan();
        assert_eq!(world.layout(), expected);
    }
}

#[test]
fn the_largest_configuration_is_spread_evenly_with_few_short_records() {
    let mut world = World::new();
    world.configure("floating-address 10.0.0.0-10.0.15.255\n");
    for (step, loads, records) in [
        (Minutes(0), [1366, 1365, 1365], 3),
        (Is(1, Silent), [0, 2048, 2048], 5),
        (Is(1, Healthy), [0, 2048, 2048], 5),
        (Minutes(10), [1365, 1366, 1365], 6),
    ] {
        world.step(step);
        let load = |node| world.assignments.values().filter(|one| one.node.0 == node).count();
        assert_eq!(([1, 2, 3].map(load), world.records.len()), (loads, records), "{step:?}");
    }
    assert_eq!(world.records[0], "assign 10.0.0.0-10.0.5.85 to n1: no node was assigned");
}

#[test]
fn a_record_lists_a_bounded_number_of_ranges() {
    let lines = "1; 3; 5; 7; 9; 11; 13; 15-16; 18-19; 21";
    let mut world = check(&[(Forget(2), ""), (Forget(3), "")]);
    world.step(Configure(lines));
    let end = "192.0.2.13, 192.0.2.15-192.0.2.16 and 3 more to n1: no node was assigned";
    assert!(world.records[0].ends_with(end), "{:?}", world.records);
}

#[test]
fn a_group_leaves_a_hindered_node_only_for_a_better_one() {
    let mut world = World::new();
    let mut owner_after = |steps: &[Step]| {
        steps.iter().for_each(|step| world.step(*step));
        world.assignments[&address(1)].node.0
    };
    assert_eq!(owner_after(&[Configure("1 prefer=n1")]), 1);
    assert_eq!(owner_after(&[Hindered(1, &[1])]), 1, "the others may report the same");
    assert_eq!(owner_after(&[Hindered(2, &[1]), Hindered(3, &[1]), Minutes(1)]), 1);
    assert_eq!(owner_after(&[Hindered(3, &[])]), 3);
    assert_eq!(owner_after(&[Hindered(1, &[]), Minutes(9)]), 3);
    assert_eq!(owner_after(&[Minutes(1)]), 1);
    assert!(world.records.iter().any(|record| record.contains("n1 has a full disk")));
    assert_eq!(world.move_group(1, 2).unwrap_err(), "n2 has a full disk");
}

#[test]
fn a_group_leaves_the_nodes_on_which_it_is_held_but_not_the_last() {
    let mut world = check(&[(Configure("1-2 group=a prefer=n1,n2; 3 prefer=n1"), "1 1 1")]);
    // Each hold is a node, and whether the hold is active instead of armed.
    for (holds, expected) in [
        (&[(1, true)][..], "2 2 1"),
        (&[(1, true), (2, true)], "3 3 1"),
        (&[(1, false), (2, false)], "3 3 1"),
        (&[(2, false), (1, false), (3, true)], "1 1 1"),
        (&[(2, true), (3, true), (1, true)], "1 1 1"),
    ] {
        let held = |&(node, is_active): &(u64, bool)| Held {
            address: address(1),
            node: NodeId(node),
            is_active,
            is_trial: false,
        };
        world.planner.held = holds.iter().map(held).collect();
        world.step(Minutes(20));
        assert_eq!(world.layout(), expected, "{holds:?}");
    }
    assert!(world.records.iter().any(|it| it.ends_with("no mail leaves from it on n1")));
}
