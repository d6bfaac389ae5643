//! How much of a limit three healthy nodes use, how long mail waits, and how many requests that
//! takes. Every step also checks that no limit is exceeded.

use std::time::Duration;

use super::traffic::MESSAGE_MS;
use super::{Kind, Simulation};

const SEEDS: u64 = 3;

const fn per(seconds: u64, events: u32) -> (Kind, u32) {
    (Kind::Rate { period: Duration::from_secs(seconds) }, events)
}

/// Three nodes on a fast network, which have been running for `seconds`.
fn cluster(seed: u64, limits: &[(Kind, u32)], step_ms: u64, seconds: u64) -> Simulation {
    let mut world = Simulation::new(seed, 3, limits);
    (world.step_ms, world.delay_ms) = (step_ms, 5);
    for line in world.nodes.iter_mut().flat_map(|node| &mut node.lines) {
        line.queued = Some(0);
    }
    world.run(seconds, 0);
    world
}

impl Simulation {
    fn queue(&mut self, node: usize, line: usize, messages: u64) {
        *self.nodes[node].lines[line].queued.get_or_insert(0) += messages;
    }

    /// Runs until all messages are sent, and returns how long that took.
    fn drain_ms(&mut self) -> u64 {
        let start = self.now_ms;
        while self.nodes.iter().flat_map(|node| &node.lines).any(|line| line.queued > Some(0)) {
            self.step();
            assert!(self.now_ms < start + 10_000_000, "stalled\n{}", self.describe(0));
        }
        self.now_ms - start
    }
}

/// The percentage of the limit that is used from the arrival of `backlog` until it is sent.
fn percent_used(seed: u64, limit: (Kind, u32), backlog: [u64; 3], prompts: bool) -> u64 {
    let period_ms = match limit.0 {
        Kind::Places => MESSAGE_MS,
        Kind::Rate { period } => period.as_millis() as u64,
    };
    let (step_ms, warm_up) = match period_ms {
        0..=1_000 => (5, 10),
        1_001..=60_000 => (50, 20),
        _ => (250, 400),
    };
    let mut world = cluster(seed, &[limit], step_ms, warm_up);
    world.prompts = prompts;
    for (node, messages) in backlog.into_iter().enumerate() {
        world.queue(node, 0, messages);
    }
    let ideal_ms = (backlog.iter().sum::<u64>() - 1) * period_ms / u64::from(limit.1);
    ideal_ms * 100 / world.drain_ms()
}

/// Checks each case, given as the limit, the backlog of each node and the least percentage used.
fn check(cases: &[((Kind, u32), [u64; 3], u64)], prompts: bool) {
    let mut missed = Vec::new();
    for (limit, backlog, least) in cases {
        let used = (0..SEEDS).map(|seed| percent_used(seed, *limit, *backlog, prompts)).min();
        println!("{limit:?} {backlog:?}: {used:?}");
        if used < Some(*least) {
            missed.push((limit, backlog, used));
        }
    }
    assert!(missed.is_empty(), "{missed:?}");
}

#[test]
fn undivided_rates_are_used_wherever_the_backlog_is() {
    let mut cases = Vec::new();
    for limit in [per(1, 1), per(1, 2), per(1, 5), per(1, 20), per(60, 20)] {
        let Kind::Rate { period } = limit.0 else { continue };
        // The number of messages that take ten seconds.
        let n = u64::from(limit.1) * 10 / period.as_secs();
        for backlog in [[2 * n; 3], [0, 3 * n, 0], [n / 2, n, n / 2]] {
            cases.push((limit, backlog, 95));
        }
    }
    cases.push((per(3600, 10), [1, 2, 1], 95));
    check(&cases, true);
}

/// A divided rate has a margin of two events per period, and of one burst per node.
#[test]
fn divided_rates_are_used_up_to_their_margin() {
    let cases = [
        (per(60, 30), [20, 20, 20], 92),
        (per(60, 30), [0, 60, 0], 92),
        (per(60, 30), [5, 15, 40], 92),
        (per(1, 40), [100, 200, 400], 90),
        (per(3600, 100), [0, 40, 0], 92),
        (per(3600, 100), [6, 14, 20], 92),
        (per(60, 600), [100, 200, 400], 92),
    ];
    check(&cases, true);
}

#[test]
fn small_connection_limits_are_used_wherever_the_backlog_is() {
    let (one, two) = ((Kind::Places, 1), (Kind::Places, 2));
    let backlogs = [[100, 100, 100], [0, 150, 0], [30, 30, 90]];
    let cases: Vec<_> = backlogs.iter().flat_map(|b| [(one, *b, 95), (two, *b, 95)]).collect();
    check(&cases, true);
}

/// Release 0.1.0 neither sends prompts nor acts on them.
#[test]
fn shares_change_hands_without_prompts() {
    check(&[(per(1, 5), [30, 30, 30], 90), ((Kind::Places, 1), [30, 30, 30], 85)], false);
}

#[test]
fn a_trickle_over_all_nodes_does_not_wait_for_turns() {
    for limit in [per(1, 5), per(1, 2), (Kind::Places, 1), (Kind::Places, 2)] {
        let mut world = cluster(1, &[limit], 5, 10);
        for message in 0..30 {
            world.queue(message % 3, 0, 1);
            let waited_ms = world.drain_ms();
            assert!(waited_ms <= 250, "{limit:?}: message {message} waited {waited_ms} ms");
            world.run(1, 0);
        }
    }
}

#[test]
fn a_node_with_little_mail_gets_its_turn_among_backlogs() {
    for limit in [per(1, 5), per(60, 30), (Kind::Places, 1), (Kind::Places, 2)] {
        let mut world = cluster(1, &[limit], 10, 10);
        world.queue(0, 0, 10_000);
        world.queue(1, 0, 10_000);
        world.run(5, 0);
        world.queue(2, 0, 1);
        world.run(31, 0);
        assert_eq!(world.nodes[2].lines[0].queued, Some(0), "{limit:?}");
    }
}

#[test]
fn a_low_rate_starts_one_gap_after_all_nodes_have_reported() {
    for seed in 0..SEEDS {
        let mut world = cluster(seed, &[per(1, 5)], 5, 0);
        world.queue(0, 0, 1);
        let waited_ms = world.drain_ms();
        assert!(waited_ms <= 1_500, "seed {seed}: {waited_ms} ms");
    }
}

/// The limit would be exceeded if a node's share went to others before its debt was paid off.
#[test]
fn a_node_without_a_backlog_pays_its_debt_with_its_own_share() {
    let mut world = cluster(1, &[per(60, 30)], 50, 20);
    world.queue(0, 0, 10_000);
    for round in 0..60 {
        world.queue(1 + round % 2, 0, 1);
        world.run(3, 0);
    }
    assert!(world.used[0] >= 24, "{}", world.used[0]);
}

#[test]
fn first_messages_to_many_domains_share_their_requests() {
    const DOMAINS: usize = 200;
    for (slots, most_requests, most_ms) in [(20, 3, 10), (1, 40, 400)] {
        let mut world = cluster(1, &[(Kind::Places, slots); DOMAINS], 10, 4);
        let before = world.requests;
        for line in 0..DOMAINS {
            world.queue(line % 3, line, 1);
        }
        let waited_ms = world.drain_ms();
        let requests = world.requests - before;
        assert!(requests <= most_requests && waited_ms <= most_ms, "{requests} in {waited_ms} ms");
    }
}
