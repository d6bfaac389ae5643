//! Tests of trial moves. The first node plans, and the others observe the mail.

use convoy_state::health::SourceResult;

use super::*;

/// Hosts are numbered, and those with the same tens digit serve the same domain.
struct Cluster {
    world: World,
    observers: [Planner; 2],
}

impl Cluster {
    /// A group of two addresses on n1, whose first has sent to `hosts`, and a bystander.
    fn new(hosts: &[u8]) -> Self {
        let world = check(&[(Configure("1-2 group=a prefer=n1; 3 prefer=n1"), "1 1 1")]);
        let mut cluster = Self { world, observers: [2, 3].map(|id| Planner::new(NodeId(id))) };
        cluster.send(1, hosts, None);
        cluster.run(3);
        cluster
    }

    fn send(&mut self, octet: u8, hosts: &[u8], error: Option<&str>) {
        for host in hosts {
            let result = SourceResult {
                at: self.world.now,
                node: self.world.assignments[&address(octet)].node,
                source: address(octet),
                host: ([198, 51, 100, *host], 25).into(),
                domain: Some(format!("{}.example", host / 10)),
                error: error.map(str::to_owned),
            };
            self.observers[usize::from(host % 2)].records.note(&self.world.config, result);
        }
    }

    fn fail(&mut self, hosts: &[u8]) {
        self.send(1, hosts, Some("timed out"));
    }

    /// Returns the layout after `seconds`.
    fn run(&mut self, seconds: u32) -> String {
        for _ in 0..seconds {
            self.world.now += Duration::from_secs(1);
            let World { now, config, nodes, assignments, planner, .. } = &mut self.world;
            let mut all: Vec<_> = self.observers.iter_mut().chain([&mut *planner]).collect();
            for from in 0..3 {
                let summary = all[from].summary(*now).unwrap();
                assert!(summary.records.len() <= 72 && summary.requested.len() <= 64);
                for to in [(from + 1) % 3, (from + 2) % 3] {
                    all[to].records.merge(*now, config, summary.clone());
                }
            }
            planner.advance_trials(*now, Inputs { config, nodes, assignments });
            self.world.plan();
        }
        self.world.layout()
    }
}

#[test]
fn a_group_moves_only_if_two_recent_receivers_or_the_only_one_fail_whichever_node_restarts() {
    let subset = |bits: usize| -> Vec<u8> {
        (0..4_usize).filter(|bit| (bits >> bit) & 1 == 1).map(|bit| [10, 11, 21, 30][bit]).collect()
    };
    let domains = |bits| subset(bits).iter().map(|host| host / 10).collect::<BTreeSet<u8>>().len();
    for draw in 0..256_usize {
        let (recent, failing) = (draw / 16, draw % 16);
        let mut cluster = Cluster::new(&subset(recent));
        match draw % 3 {
            2 => cluster.world.planner = Planner::new(NodeId(1)),
            index => cluster.observers[index] = Planner::new(NodeId(index as u64 + 2)),
        }
        cluster.run(1);
        cluster.fail(&subset(failing));
        let moves = domains(recent & failing) >= domains(recent).clamp(1, 2);
        assert_eq!(cluster.run(6), if moves { "2 2 1" } else { "1 1 1" }, "{draw:08b}");
    }
}

#[test]
fn a_group_stays_while_any_of_its_addresses_sends() {
    for (octet, expected) in [(1, "1 1 1"), (2, "1 1 1"), (3, "2 2 1")] {
        let mut cluster = Cluster::new(&[10, 20]);
        for _ in 0..4 {
            cluster.fail(&[10, 20]);
            cluster.send(octet, &[31], None);
            cluster.run(3);
        }
        assert_eq!(cluster.world.layout(), expected);
    }
}

#[test]
fn a_successful_trial_avoids_a_hindered_node_and_outlasts_a_restart_of_the_planner() {
    let mut cluster = Cluster::new(&[10]);
    cluster.world.step(Hindered(2, &[2]));
    cluster.fail(&[10]);
    assert_eq!(cluster.run(6), "3 3 1");
    assert!(cluster.observers[0].records.fails_on(cluster.world.now, "a", NodeId(1)));
    assert_eq!(
        Vec::from_iter(cluster.observers[0].records.trials()),
        [("a".to_owned(), NodeId(1))]
    );
    cluster.world.planner = Planner::new(NodeId(1));
    cluster.send(1, &[10], None);
    cluster.run(2);
    for (minutes, expected) in [(59, "3 3 1"), (1, "1 1 1")] {
        cluster.world.step(Minutes(minutes));
        assert_eq!(cluster.run(1), expected);
    }
}

#[test]
fn failed_trials_return_the_group_take_turns_among_the_nodes_and_back_off() {
    let mut cluster = Cluster::new(&[10]);
    cluster.world.step(Move(1, 1));
    for (expected, pause) in [("2 2 1", 1), ("3 3 1", 9), ("2 2 1", 4), ("3 3 1", 8)] {
        cluster.fail(&[10]);
        assert_eq!(cluster.run(6), expected);
        cluster.fail(&[10]);
        assert_eq!(cluster.run(18), "1m 1m 1");
        cluster.fail(&[10]);
        cluster.world.step(Minutes(pause - 1));
        assert_eq!(cluster.run(10), "1m 1m 1");
        cluster.world.step(Minutes(1));
    }
    let last = cluster.world.records.last().unwrap();
    assert!(last.ends_with("to n1: no mail has left during the trial on n3"), "{last}");
}

#[test]
fn with_more_groups_than_a_summary_holds_exactly_the_failing_ones_move() {
    let mut cluster = Cluster::new(&[]);
    cluster.world.step(Configure("1-200 prefer=n1"));
    (1..=200).for_each(|octet| cluster.send(octet, &[10], None));
    (1..=100).for_each(|octet| cluster.send(octet, &[21], None));
    (1..=200).for_each(|octet| cluster.send(octet, &[10], Some("timed out")));
    assert_eq!(cluster.run(40), [["1"; 100], ["2"; 100]].concat().join(" "));
}
