//! Detects that this node is much slower than the others, so that it gives up its leaderships.
//!
//! Only a comparison counts: if all nodes are slow, moving a leadership gains nothing. A node that
//! is slow only while it leads is given its groups back after longer and longer pauses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_proto::machine::{Cause, MachineReport};
use convoy_state::health::MachineHealth;
use tracing::{info, warn};

/// The number of timers whose mean lateness is reported. They span about four seconds.
const SAMPLES: usize = 20;
/// Greater lateness counts as this much, so that one long pause does not make a node slow.
const MAX_LATENESS: Duration = Duration::from_millis(300);
/// A node is slow if a delay exceeds its floor and is this many times that of the others.
const FACTOR: u64 = 4;
/// How long a node must be slow before it is impaired.
const SLOW_AFTER: Duration = Duration::from_secs(5);
/// How long it must then be as fast as the others before it recovers.
const FIRST_HOLD: Duration = Duration::from_secs(15);
/// If it is slow again within this time, the next hold is [`HOLD_FACTOR`] times as long.
const RELAPSE_WITHIN: Duration = Duration::from_secs(60);
const HOLD_FACTOR: u32 = 4;
const MAX_HOLD: Duration = Duration::from_secs(3600);

/// A delay by which nodes are compared.
struct Delay {
    name: &'static str,
    /// A shorter delay does no harm, however fast the other nodes are.
    floor_us: u64,
    /// Reads it in microseconds; 0 means unknown.
    read: fn(&MachineReport) -> u64,
}

const DELAYS: [Delay; 3] = [
    Delay {
        name: "its wait for a CPU",
        floor_us: 25_000,
        read: |report| report.latency.as_ref().map_or(0, |latency| latency.scheduling_us),
    },
    Delay {
        name: "a sync of its disk",
        floor_us: 100_000,
        read: |report| report.latency.as_ref().map_or(0, |latency| latency.sync_us),
    },
    // The floor is above the round trips between regions, which are no fault.
    Delay {
        name: "a round trip to its nearest node",
        floor_us: 200_000,
        read: |report| report.links.iter().map(|link| link.round_trip_us).min().unwrap_or(0),
    },
];

impl Delay {
    /// The median of the other nodes, or the slower of two. An impaired node counts as infinitely
    /// slow, so that a majority never gives up its leaderships for slowness.
    fn of_others(&self, others: &[MachineReport]) -> Option<u64> {
        let read = |report: &MachineReport| {
            let is_impaired = report.impairments.iter().any(|one| one.groups.is_empty());
            if is_impaired { u64::MAX } else { (self.read)(report) }
        };
        let mut known: Vec<u64> = others.iter().map(read).filter(|us| *us > 0).collect();
        known.sort_unstable();
        known.get(known.len() / 2).copied()
    }
}

/// Says in which respect the node is slow. The thresholds are halved if it `was_slow`.
fn evidence(own: &MachineReport, others: &[MachineReport], was_slow: bool) -> Option<String> {
    DELAYS.iter().find_map(|delay| {
        let (own, others) = ((delay.read)(own), delay.of_others(others)?);
        let threshold = delay.floor_us.max(others.saturating_mul(FACTOR));
        let (name, own_ms, others_ms) = (delay.name, own / 1000, others / 1000);
        (own >= if was_slow { threshold / 2 } else { threshold })
            .then(|| format!("{name} takes {own_ms} ms, and {others_ms} ms on the other nodes"))
    })
}

/// Whether the node counts as slow, with hysteresis.
#[derive(Debug)]
struct Hysteresis {
    is_slow: bool,
    /// When the measurements last agreed with `is_slow`.
    confirmed: Instant,
    hold: Duration,
    recovered: Option<Instant>,
}

impl Hysteresis {
    const fn new(now: Instant) -> Self {
        Self { is_slow: false, confirmed: now, hold: FIRST_HOLD, recovered: None }
    }

    /// Takes a measurement. Returns true if it changes `is_slow`.
    fn observe(&mut self, seems_slow: bool, now: Instant) -> bool {
        if seems_slow == self.is_slow {
            self.confirmed = now;
        }
        let needed = if self.is_slow { self.hold } else { SLOW_AFTER };
        if now.saturating_duration_since(self.confirmed) < needed {
            return false;
        }
        (self.is_slow, self.confirmed) = (seems_slow, now);
        if seems_slow {
            let is_relapse = self.recovered.is_some_and(|at| now < at + RELAPSE_WITHIN);
            self.hold = if is_relapse { MAX_HOLD.min(self.hold * HOLD_FACTOR) } else { FIRST_HOLD };
        } else {
            self.recovered = Some(now);
        }
        true
    }
}

/// Measures how late timers fire, and compares this node with the others, until it is dropped.
pub async fn run(health: Arc<MachineHealth>) {
    let mut samples = VecDeque::from([Duration::ZERO; SAMPLES]);
    let mut state = Hysteresis::new(monotonic());
    loop {
        // A fixed interval could fall in step with the period of a CPU quota.
        let due = monotonic() + Duration::from_millis(rand::random_range(100..300));
        tokio::time::sleep_until(due.into()).await;
        samples.pop_front();
        samples.push_back(monotonic().saturating_duration_since(due).min(MAX_LATENESS));
        let mean = samples.iter().sum::<Duration>().as_micros() / SAMPLES as u128;
        let mean_us = u64::try_from(mean).unwrap_or(u64::MAX);
        health.update(|report| report.latency.get_or_insert_default().scheduling_us = mean_us);

        let others: Vec<_> = health.answers().into_values().filter_map(|it| it.report).collect();
        let evidence = evidence(&health.own(), &others, state.is_slow);
        if !state.observe(evidence.is_some(), monotonic()) {
            continue;
        }
        if let Some(detail) = evidence {
            warn!("this node is slow, and gives up its leaderships: {detail}");
            health.impair(Cause::Slow, &[], detail);
        } else {
            info!("this node is no longer slow");
            health.recover(Cause::Slow);
        }
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::machine::{Impairment, Latency, Link};

    use super::*;

    /// A report with these delays of CPU, disk and link, in milliseconds.
    fn report([cpu, disk, link]: [u64; 3]) -> MachineReport {
        let latency =
            Latency { scheduling_us: cpu * 1000, sync_us: disk * 1000, ..Latency::default() };
        let links = vec![Link { node: 9, round_trip_us: link * 1000 }];
        MachineReport { latency: Some(latency), links, ..MachineReport::default() }
    }

    #[test]
    fn a_node_is_slow_only_in_comparison_with_most_others() {
        const FAST: [u64; 3] = [1, 2, 1];
        for (own, others, was_slow, expected) in [
            ([60, 2, 1], &[FAST, FAST][..], false, Some("CPU")),
            ([1, 300, 1], &[FAST, FAST], false, Some("disk")),
            ([1, 2, 400], &[FAST, FAST], false, Some("round trip")),
            ([20, 80, 150], &[FAST, FAST], false, None),
            ([20, 2, 1], &[FAST, FAST], true, Some("CPU")),
            ([10, 2, 1], &[FAST, FAST], true, None),
            ([60, 300, 400], &[[40, 200, 300], [50, 100, 300]], false, None),
            ([60, 2, 1], &[[60, 2, 1], FAST], false, None),
            ([60, 2, 1], &[[60, 2, 1], FAST, FAST, FAST], false, Some("CPU")),
            ([1, 300, 1], &[[1, 0, 1], [1, 0, 1]], false, None),
            ([60, 300, 400], &[], false, None),
        ] {
            let reports: Vec<_> = others.iter().copied().map(report).collect();
            let found = evidence(&report(own), &reports, was_slow);
            let is_expected =
                found.as_ref().zip(expected).is_none_or(|(it, word)| it.contains(word));
            assert!(is_expected && found.is_some() == expected.is_some(), "{own:?}: {found:?}");
        }
        let impaired = MachineReport { impairments: vec![Impairment::default()], ..report(FAST) };
        assert_eq!(evidence(&report([60, 2, 1]), &[impaired, report(FAST)], false), None);
    }

    /// The seconds within `span_s` at which the state changes.
    fn changes(span_s: u64, seems_slow: impl Fn(u64, bool) -> bool) -> Vec<u64> {
        let start = monotonic();
        let mut state = Hysteresis::new(start);
        let changed = |second: &u64| {
            let seems_slow = seems_slow(*second, state.is_slow);
            state.observe(seems_slow, start + Duration::from_secs(*second))
        };
        (1..=span_s).filter(changed).collect()
    }

    #[test]
    fn short_bursts_change_nothing() {
        assert_eq!(changes(600, |second, _| second % 5 != 0), [0; 0]);
    }

    #[test]
    fn a_node_that_is_slow_only_while_it_leads_is_tried_less_and_less_often() {
        assert_eq!(changes(1000, |_, is_slow| !is_slow), [5, 20, 25, 85, 90, 330, 335]);
    }

    #[test]
    fn separate_episodes_have_the_same_hold() {
        assert_eq!(changes(399, |second, _| (1..=30).contains(&(second % 200))), [5, 45, 205, 245]);
    }
}
