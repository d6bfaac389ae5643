//! Tests of the time keeper on simulated machines. Times are in seconds from the true time.

use ClockState::{Jumped, Right, Unconfirmed, Wrong};

use super::*;

const DAY: i64 = 86_400;
const HOUR: i64 = 3600;
/// The true time at boot, in seconds since 1970.
const BOOT: i64 = 1_800_000_000;
/// In place of a clock's error: the node is down.
const DOWN: i64 = i64::MAX;

struct Simulation {
    uptime: i64,
    keepers: Vec<Keeper>,
}

impl Simulation {
    /// Boots nodes that were shut down an hour ago, and whose clocks have these errors.
    fn boot(errors: &[i64]) -> Self {
        let mut simulation = Self { uptime: 0, keepers: Vec::new() };
        simulation.keepers = errors.iter().map(|error| simulation.booted(*error)).collect();
        simulation
    }

    /// Nodes that have run with right clocks for over an hour.
    fn running(nodes: usize) -> Self {
        let mut simulation = Self::boot(&vec![0; nodes]);
        simulation.run(HOUR + 2, &vec![0; nodes]);
        simulation
    }

    fn booted(&self, error: i64) -> Keeper {
        let before = Memory { time: self.clock(-HOUR), ..Memory::default() };
        Keeper::after_boot(before, self.steady(), self.clock(if error == DOWN { 0 } else { error }))
    }

    fn steady(&self) -> Duration {
        Duration::from_secs(self.uptime.unsigned_abs())
    }

    fn clock(&self, error: i64) -> Timestamp {
        Timestamp((BOOT + self.uptime + error).unsigned_abs() * 1000)
    }

    fn run(&mut self, seconds: i64, errors: &[i64]) {
        let up: Vec<usize> = (0..errors.len()).filter(|node| errors[*node] != DOWN).collect();
        for _ in 0..seconds {
            self.uptime += 1;
            let reading = |node: usize| {
                let mut keeper = self.keepers[node].clone();
                keeper.advance(self.steady());
                let is_confirmed = keeper.report().is_some_and(|it| it.state() != Unconfirmed);
                Reading { system: self.clock(errors[node]), used: keeper.now.time, is_confirmed }
            };
            let observation = |node: &usize| Observation {
                steady: self.steady(),
                system: self.clock(errors[*node]),
                members: errors.len(),
                others: up.iter().copied().filter(|other| other != node).map(reading).collect(),
                has_quorum: up.len() > errors.len() / 2,
            };
            let seen: Vec<_> = up.iter().map(observation).collect();
            up.iter().zip(seen).for_each(|(node, seen)| self.keepers[*node].observe(&seen));
        }
    }

    /// The error of a node's time, and its state.
    fn node(&self, node: usize) -> (i64, ClockState) {
        let keeper = &self.keepers[node];
        let error = keeper.reference().time.as_secs().cast_signed() - BOOT - self.uptime;
        (error, keeper.report().unwrap().state())
    }

    #[track_caller]
    fn check(&self, time: i64, states: &[ClockState]) {
        let found: Vec<_> = (0..states.len()).map(|node| self.node(node)).collect();
        assert_eq!(found, states.iter().map(|state| (time, *state)).collect::<Vec<_>>());
    }

    /// Checks that no node takes mail that was just stamped with `stamp` for older than it is.
    #[track_caller]
    fn check_is_young(&self, stamp: Timestamp) {
        for keeper in &self.keepers {
            let Reference { time, skipped, .. } = keeper.reference();
            assert!(stamp <= skipped.from + TOLERANCE, "{skipped:?}");
            assert!(time.agrees_with(stamp + skipped.length), "{skipped:?}");
        }
    }

    /// Corrects all clocks, which must not age the mail that the first node has just accepted.
    #[track_caller]
    fn correct(&mut self) {
        let (stamp, nodes) = (self.keepers[0].reference().time, self.keepers.len());
        self.run(10, &vec![0; nodes]);
        self.check(0, &vec![Right; nodes]);
        self.check_is_young(stamp);
    }

    fn skipped(&self, node: usize) -> i64 {
        self.keepers[node].reference().skipped.length.as_secs().cast_signed()
    }
}

#[test]
fn only_a_majority_steps_the_time_of_a_cluster() {
    let cases: &[(&[i64], i64, &[ClockState])] = &[
        (&[9 * DAY, 0, 0], 0, &[Wrong, Right, Right]),
        (&[-6 * DAY, 0, 0], 0, &[Wrong, Right, Right]),
        (&[61, 0, 0], 0, &[Wrong, Right, Right]),
        (&[60, 0, -60], 0, &[Right, Right, Right]),
        (&[DAY, 0, DOWN], 0, &[Jumped, Right]),
        (&[DAY, DOWN, DOWN], 0, &[Jumped]),
        (&[DAY, 2 * DAY, 0], 0, &[Jumped, Jumped, Right]),
        (&[DAY, 0], 0, &[Jumped, Right]),
        (&[DAY, DAY, 0, 0], 0, &[Jumped, Jumped, Right, Right]),
        (&[DAY, DAY, 0, 0, 0], 0, &[Wrong, Wrong, Right, Right, Right]),
        (&[DAY, DAY, 0, DOWN, DOWN], 0, &[Jumped, Jumped, Right]),
        (&[DAY, DAY, 0], DAY, &[Right, Right, Wrong]),
        (&[DAY, DAY], DAY, &[Right, Right]),
        (&[-DAY, -DAY, -DAY], -DAY, &[Right, Right, Right]),
    ];
    for (errors, time, states) in cases {
        let mut cluster = Simulation::running(errors.len());
        cluster.run(2 * HOUR, errors);
        cluster.check(*time, states);
        assert_eq!(cluster.skipped(0), 0, "{errors:?}");
        cluster.run(10, &vec![0; errors.len()]);
        cluster.check(0, &vec![Right; errors.len()]);
    }
}

#[test]
fn only_a_single_node_uses_a_clock_that_is_off_by_many_seconds() {
    let cases: &[(&[i64], bool)] = &[
        (&[2, 0, 0], true),
        (&[40, 0, 0], false),
        (&[-40, 0, 0], false),
        (&[40, 0, DOWN], false),
        (&[40, 40, 0], true),
        (&[40], true),
    ];
    for (errors, is_used) in cases {
        let mut cluster = Simulation::running(errors.len());
        cluster.run(10, errors);
        let Reference { time, max_offset, .. } = cluster.keepers[0].reference();
        let offset = Duration::from_millis(cluster.clock(errors[0]).0.abs_diff(time.0));
        assert_eq!((offset <= max_offset, cluster.node(0).1), (*is_used, Right), "{errors:?}");
    }
}

#[test]
fn a_majority_that_is_as_brief_as_a_reading_changes_nothing() {
    let mut cluster = Simulation::running(3);
    for _ in 0..3 {
        cluster.run(MAX_READING_AGE.as_secs().cast_signed() + 1, &[DAY, DAY, 0]);
        cluster.check(0, &[Jumped, Jumped, Right]);
        cluster.run(1, &[0, 0, 0]);
    }
}

#[test]
fn a_starting_node_takes_the_time_of_the_running_ones() {
    for (errors, state) in [
        ([9 * DAY, 0, 0], Wrong),
        ([-6 * DAY, 0, 0], Wrong),
        ([9 * DAY, 0, DOWN], Jumped),
        ([0, 9 * DAY, DOWN], Right),
    ] {
        let mut cluster = Simulation::running(3);
        cluster.keepers[0] = cluster.booted(errors[0]);
        assert!(!cluster.keepers[0].reference().is_confirmed);
        cluster.run(1, &errors);
        cluster.check(0, &[state]);
    }
}

#[test]
fn a_quorum_that_boots_without_agreement_takes_the_earliest_possible_time() {
    for errors in [[9 * DAY, 0, DOWN], [-6 * DAY, 0, DOWN], [9 * DAY, 0, -6 * DAY]] {
        let mut cluster = Simulation::boot(&errors);
        cluster.run(3, &errors);
        assert!(cluster.keepers.iter().all(|keeper| keeper.memory().is_none()));
        cluster.run(1, &errors);
        cluster.check(0, &[Jumped, Right]);
        cluster.run(10, &[0, 0, 0]);
        cluster.check(0, &[Right, Right, Right]);
    }
}

#[test]
fn a_member_that_boots_alone_never_confirms_its_clock() {
    let errors = [9 * DAY, DOWN, DOWN];
    let mut cluster = Simulation::boot(&errors);
    cluster.run(5, &errors);
    assert_eq!(cluster.keepers[0].report(), None);
    cluster.run(2 * HOUR, &errors);
    assert_eq!(cluster.node(0).1, Unconfirmed);
    assert!(!cluster.keepers[0].reference().is_confirmed);
}

#[test]
fn a_paused_machine_catches_up_at_once_or_reports_the_disagreement() {
    let mut cluster = Simulation::running(3);
    cluster.keepers[0].now.time = cluster.clock(-DAY);
    cluster.run(11, &[-DAY, 0, DOWN]);
    assert_eq!([cluster.node(0), cluster.node(1)], [(-DAY, Unconfirmed), (0, Unconfirmed)]);
    cluster.run(1, &[-DAY, 0, 0]);
    cluster.check(0, &[Wrong, Right, Right]);
}

#[test]
fn a_drifting_clock_is_named_and_moves_nobody() {
    for third in [0, DOWN] {
        let mut cluster = Simulation::running(3);
        for error in 0..200 {
            cluster.run(20, &[error, 0, third]);
            assert_eq!(cluster.node(1).0, 0);
        }
        assert_ne!(cluster.node(0).1, Right);
    }
    let mut cluster = Simulation::running(3);
    for (error, state) in [(60, Right), (61, Wrong), (59, Wrong), (30, Right)] {
        cluster.run(1, &[error, 0, 0]);
        cluster.check(0, &[state]);
    }
}

#[test]
fn a_single_node_accepts_a_jump_after_an_hour_and_does_not_age_mail_by_it() {
    for (error, skipped) in [(9 * DAY, 9 * DAY), (-6 * DAY, 0)] {
        let mut node = Simulation::running(1);
        node.run(HOUR, &[error]);
        node.check(0, &[Jumped]);
        assert_eq!(node.keepers[0].report().unwrap().hold_left_ms, 1000);
        node.run(1, &[error]);
        node.check(error, &[Right]);
        assert_eq!(node.skipped(0), skipped);
    }
}

#[test]
fn a_later_correction_does_not_age_mail_by_an_earlier_jump() {
    for correction in [120, -120] {
        let mut node = Simulation::running(1);
        node.run(HOUR + 1, &[6 * DAY]);
        node.run(HOUR + 1, &[6 * DAY + correction]);
        assert_eq!(node.skipped(0), 6 * DAY + correction);
    }
}

#[test]
fn a_late_member_does_not_age_the_mail_that_the_others_stamped_too_early() {
    let mut cluster = Simulation::boot(&[0, -1800, DOWN]);
    cluster.run(10, &[0, -1800, DOWN]);
    assert_eq!(cluster.node(0).0, -1800);
    cluster.keepers[2] = cluster.booted(0);
    cluster.run(10, &[0, -1800, 0]);
    cluster.check(0, &[Right, Wrong, Right]);
    assert_eq!([0, 1, 2].map(|node| cluster.skipped(node)), [1800; 3]);
}

#[test]
fn another_jump_restarts_the_hold() {
    for between in [0, 2 * DAY] {
        let mut node = Simulation::running(1);
        node.run(HOUR - 10, &[DAY]);
        node.run(1, &[between]);
        node.run(HOUR - 10, &[DAY]);
        node.check(0, &[Jumped]);
    }
}

#[test]
fn a_single_node_follows_a_slew_but_not_a_series_of_steps() {
    let mut node = Simulation::running(1);
    (1..=200).for_each(|error| node.run(12, &[error]));
    node.check(200, &[Right]);
    (1..=200).for_each(|steps| node.run(1, &[200 + 50 * steps]));
    node.check(200, &[Jumped]);
}

#[test]
fn a_single_node_notices_a_jump_across_a_restart_and_a_clock_that_boots_in_the_past() {
    let mut node = Simulation::running(1);
    node.uptime += DAY;
    node.keepers[0] = Keeper::after_restart(node.keepers[0].memory().unwrap(), node.steady());
    node.run(1, &[9 * DAY]);
    node.check(0, &[Jumped]);

    for (error, time, state) in [(-6 * DAY, -HOUR, Jumped), (9 * DAY, 9 * DAY, Right)] {
        let mut node = Simulation::boot(&[error]);
        node.run(1, &[error]);
        node.check(time, &[state]);
    }
}

#[test]
fn clocks_that_boot_before_the_saved_time_are_not_believed() {
    const RESET: i64 = -365 * DAY;
    for errors in [[RESET; 3], [RESET, RESET, 0], [RESET, RESET, 9 * DAY]] {
        let mut cluster = Simulation::boot(&errors);
        cluster.run(HOUR / 2, &errors);
        cluster.check(-HOUR, &[Jumped; 3]);
        assert!(cluster.keepers[0].report().unwrap().hold_left_ms > 0);
        let saved = cluster.keepers[0].memory().unwrap();
        cluster.keepers[0] = Keeper::after_restart(saved, cluster.steady());
        cluster.run(10, &errors);
        cluster.check(-HOUR, &[Jumped; 3]);
        cluster.correct();
    }
}

#[test]
fn members_with_reset_clocks_use_the_latest_saved_time() {
    let errors = [-365 * DAY; 3];
    let mut cluster = Simulation::boot(&errors);
    let before = Memory { time: cluster.clock(-9 * DAY), ..Memory::default() };
    cluster.keepers[0] = Keeper::after_boot(before, cluster.steady(), cluster.clock(errors[0]));
    cluster.run(3, &errors);
    cluster.check(-HOUR, &[Jumped; 3]);

    // The third clock has just been corrected, and is reported with its old offset.
    let reading = |system, used| Reading {
        system: cluster.clock(system),
        used: cluster.clock(used),
        is_confirmed: true,
    };
    let others = vec![reading(errors[1], -HOUR), reading(0, 365 * DAY - HOUR)];
    let (steady, system) = (cluster.steady(), cluster.clock(errors[0]));
    let seen = Observation { steady, system, members: 3, others, has_quorum: true };
    cluster.keepers[0].observe(&seen);
    cluster.check(-HOUR, &[Jumped; 3]);
}

#[test]
fn the_correction_of_clocks_that_were_believed_to_be_behind_ages_no_mail() {
    // They have stayed reset for over an hour.
    let errors = [-365 * DAY; 3];
    let mut cluster = Simulation::boot(&errors);
    cluster.run(3 * HOUR, &errors);
    cluster.check(errors[0], &[Right; 3]);
    cluster.correct();

    // One member has lost its saved time.
    let mut cluster = Simulation::boot(&errors);
    let system = cluster.clock(errors[0]);
    cluster.keepers[0] = Keeper::after_boot(Memory::default(), cluster.steady(), system);
    cluster.run(10, &errors);
    cluster.correct();

    // They have continued from the time of the power cut.
    let mut cluster = Simulation::boot(&[-HOUR; 3]);
    cluster.run(60, &[-HOUR; 3]);
    cluster.correct();

    // They were set back while the nodes ran.
    let mut cluster = Simulation::running(3);
    cluster.run(2 * HOUR, &errors);
    cluster.correct();
}
