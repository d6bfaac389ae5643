//! Tests of the coordinator, with the reports of three nodes.

use convoy_base::clock::monotonic;
use convoy_proto::shaping::{self as proto, Sample, ScopedUpdate, Update};
use convoy_proto::shaping_text;

use super::expiry::RETENTION;
use super::*;

mod domains;
mod floods;

const SOURCE: [u8; 4] = [192, 0, 2, 1];
const SECOND: Duration = Duration::from_secs(1);

/// Applies decisions as the meta group would, and returns their actions with the evidence.
pub(in crate::shaping) fn store(
    stored: &mut Controllers,
    decisions: Decisions,
    time: Timestamp,
) -> Vec<String> {
    let mut actions = Vec::new();
    for ScopedUpdate { scoped, remove, action, evidence, .. } in decisions.scoped {
        let row = scoped.unwrap();
        actions.push(format!("{action}: {evidence}"));
        match remove {
            true => stored.remove_scoped(&row.state().provider, row.scope(), &row.key()),
            false => stored.insert_scoped(row),
        }
    }
    for Update { controller, remove, action, evidence, .. } in decisions.addresses {
        let row = proto::Controller { updated_at: time.0, ..controller.unwrap() };
        actions.push(format!("{action}: {evidence}"));
        match remove {
            true => stored.remove(&row.provider, row.source.parse().unwrap()),
            false => stored.insert(row.source.parse().unwrap(), row),
        }
    }
    actions.retain(|action| action != ": ");
    actions
}

fn expired(stored: &Controllers, time: Timestamp) -> Vec<Update> {
    expiry::expired(stored, time).addresses
}

struct World {
    coordinator: Coordinator,
    stored: Controllers,
    began: Instant,
    now: Instant,
}

impl World {
    fn new() -> Self {
        let (coordinator, stored, now) =
            (Coordinator::default(), Controllers::default(), monotonic());
        Self { coordinator, stored, began: now, now }
    }

    /// Lets each node report these counts for `seconds`, and returns the recorded actions.
    fn run(&mut self, seconds: u32, passed: u64, throttled: u64) -> Vec<String> {
        let mut actions = Vec::new();
        for _ in 0..seconds {
            self.now += SECOND;
            for node in 1..=3 {
                let sample = Sample {
                    provider: "a.example".into(),
                    source: "192.0.2.1".into(),
                    interval_ms: 60_000,
                    passed,
                    throttled,
                    reply: if throttled > 0 { "451 slow down".into() } else { String::new() },
                    ..Sample::default()
                };
                let report = ReportRequest { node, elapsed_ms: 1000, samples: vec![sample] };
                self.coordinator.report(report, &self.stored, self.now);
            }
            let decisions = self.coordinator.decide(
                &self.stored,
                self.now,
                Timestamp(1) + (self.now - self.began),
            );
            actions.extend(store(&mut self.stored, decisions, Timestamp(0)));
        }
        actions
    }

    fn row(&self) -> proto::Controller {
        self.stored.get("a.example", SOURCE.into()).unwrap().clone()
    }
}

#[test]
fn a_provider_that_never_throttles_gets_no_controller() {
    let mut world = World::new();
    assert_eq!(world.run(200, 10, 0), [""; 0]);
    assert_eq!(world.stored.all().count(), 0);
    world.coordinator.decide(&world.stored, world.now + SECOND * 60, Timestamp(1));
    world.coordinator.decide(&world.stored, world.now + SECOND * 700, Timestamp(1));
    assert!(world.coordinator.is_empty());
}

#[test]
fn one_cut_follows_from_the_sum_of_all_nodes_and_a_new_leader_continues() {
    let mut world = World::new();
    let cut = "cut a.example from 192.0.2.1 at 97200/h: \
               45 of 135 attempts throttled in 3.0 s: 451 slow down";
    assert_eq!(world.run(5, 10, 5), [cut]);
    world.coordinator = Coordinator::default();
    assert_eq!(world.run(60, 9, 0), [""; 0]);
    let row = world.row();
    assert_eq!(row.limits.unwrap().per_hour, Some(98_172));
    assert_eq!(row.adjustments[1].evidence, "0 of 1620 attempts throttled in 60.0 s");
}

#[test]
fn fixed_limits_stay_until_they_expire_and_unused_controllers_are_removed() {
    let mut world = World::new();
    world.run(5, 10, 5);
    let preset = proto::Controller { fixed_until: 5000, phase: None, ..world.row() };
    world.stored.insert(SOURCE.into(), preset.clone());
    assert_eq!(expired(&world.stored, Timestamp(4999)), []);
    assert!(expired(&world.stored, Timestamp(5000))[0].remove);
    let fixed = proto::Controller { phase: Some(proto::controller::Phase::Probes(0)), ..preset };
    world.stored.insert(SOURCE.into(), fixed.clone());
    assert_eq!(world.run(100, 1, 20), [""; 0]);
    assert_eq!((world.row(), expired(&world.stored, Timestamp(4999))), (fixed, vec![]));
    let ended = expired(&world.stored, Timestamp(5000)).remove(0);
    assert!(!ended.remove);
    world.stored.insert(SOURCE.into(), ended.controller.unwrap());
    assert_eq!(expired(&world.stored, Timestamp(6000)), []);
    assert!(expired(&world.stored, Timestamp(0) + RETENTION)[0].remove);
}

#[test]
fn a_trickle_of_throttled_mail_adds_up_to_a_cut() {
    let mut world = World::new();
    let mut actions = Vec::new();
    for _ in 0..3 {
        let (provider, source) = ("a.example".into(), "192.0.2.1".into());
        let sample =
            Sample { provider, source, interval_ms: 60_000, throttled: 1, ..Sample::default() };
        let report = ReportRequest { node: 1, elapsed_ms: 1000, samples: vec![sample] };
        world.coordinator.report(report, &world.stored, world.now);
        actions.push(world.run(100, 0, 0).len());
    }
    assert_eq!(actions, [0, 0, 2], "the cut, and the block a period later");
    assert_eq!(shaping_text::state(&world.row()), "blocked");
}

#[test]
fn the_cluster_learns_of_a_block_only_after_a_period_and_a_new_leader_ends_it() {
    let mut world = World::new();
    world.run(30, 10, 0);
    let cut = "cut a.example from 192.0.2.1 at 1800/h: \
               6 of 906 attempts throttled in 31.0 s: 451 slow down";
    assert_eq!(world.run(1, 0, 2), [cut]);
    assert_eq!(world.run(59, 0, 1), [""; 0]);
    let row = world.row();
    assert_eq!((shaping_text::state(&row), row.adjustments.len()), ("adapting", 1));
    let block = "cut a.example from 192.0.2.1 at 180/h (blocked): \
                 no attempt has passed for a whole period";
    assert_eq!(world.run(1, 0, 1), [block]);
    world.coordinator = Coordinator::default();
    let resumed = world.run(5, 1, 0);
    assert!(matches!(&resumed[..], [one] if one.starts_with("resume ")), "{resumed:?}");
    assert_eq!(shaping_text::state(&world.row()), "adapting");
}

/// The connection limit after a period whose last ten seconds have `later` connections, and whose
/// earlier ones have six. Each second has its opened and refused connections and their peak.
fn learned_connections(later: (u64, u64, u32)) -> Option<u32> {
    let mut world = World::new();
    for second in 1..=60 {
        let (opened, refused, peak_connections) = if second > 50 { later } else { (1, 0, 6) };
        let sample = Sample {
            provider: "a.example".into(),
            source: "192.0.2.1".into(),
            interval_ms: 60_000,
            opened,
            refused,
            peak_connections,
            ..Sample::default()
        };
        world.now += SECOND;
        let report = ReportRequest { node: 1, elapsed_ms: 1000, samples: vec![sample] };
        world.coordinator.report(report, &world.stored, world.now);
        let decisions = world.coordinator.decide(&world.stored, world.now, Timestamp(1));
        store(&mut world.stored, decisions, Timestamp(0));
    }
    world.row().limits?.connections
}

#[test]
fn a_connection_limit_that_is_lowered_within_a_period_is_learned_at_its_end() {
    assert_eq!(learned_connections((1, 1, 2)), Some(2));
    assert_eq!(learned_connections((9, 1, 5)), Some(6), "few refusals show no new limit");
}
