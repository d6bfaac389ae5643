//! Tests of the coordinator while ever new providers are reported.

use convoy_proto::shaping::{Scope, ScopedController};

use super::*;

impl World {
    /// Reports one recipient at each of `count` providers whose names begin with `prefix`.
    fn flood(&mut self, prefix: &str, count: usize, throttled: u64) {
        let sample = |n| Sample {
            provider: format!("{prefix}{n}.example"),
            source: "192.0.2.1".into(),
            interval_ms: 60_000,
            passed: 1 - throttled,
            throttled,
            ..Sample::default()
        };
        let samples = (0..count).map(sample).collect();
        let report = ReportRequest { node: 1, elapsed_ms: 1000, samples };
        self.coordinator.report(report, &self.stored, self.now);
    }

    fn watches(&self, provider: &str) -> bool {
        self.coordinator.providers.contains_key(provider)
    }
}

#[test]
fn providers_without_throttling_take_turns_and_the_others_stay() {
    let mut world = World::new();
    // This is too little throttling for a controller.
    assert_eq!(world.run(1, 1000, 1), [""; 0]);
    for prefix in ["x", "y", "z"] {
        world.flood(prefix, 2 * CROWDED, 0);
        assert_eq!(world.coordinator.providers.len(), CROWDED);
        assert!(world.watches(&format!("{prefix}0.example")));
        world.now += SECOND * 60;
        world.coordinator.decide(&world.stored, world.now, Timestamp(1));
        assert_eq!(world.coordinator.providers.keys().collect::<Vec<_>>(), ["a.example"]);
    }
}

#[test]
fn throttling_causes_a_cut_during_a_flood() {
    let mut world = World::new();
    world.flood("x", 2 * CROWDED, 0);
    assert_eq!(world.run(5, 10, 5).len(), 1);
    assert_eq!(world.row().limits.unwrap().per_hour, Some(97_200));
}

#[test]
fn stored_controllers_get_their_replies_when_the_table_is_full() {
    let mut world = World::new();
    world.run(5, 10, 5);
    world.stored.insert_scoped(ScopedController::new("b0.example", Scope::Connection, ""));
    world.coordinator = Coordinator::default();
    world.flood("x", MAX_WATCHED + 10, 1);
    assert_eq!(world.coordinator.providers.len(), MAX_WATCHED);
    world.flood("b", 2, 0);
    assert!(world.watches("b0.example") && !world.watches("b1.example"));
    world.run(1, 9, 0);
    assert!(world.watches("a.example"));
    assert_eq!(world.row().limits.unwrap().per_hour, Some(97_200));
}
