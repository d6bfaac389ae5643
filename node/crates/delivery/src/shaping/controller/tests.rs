//! Tests of single decisions. `simulation` tests the closed loop.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);
const CONDITIONS: Conditions = Conditions {
    now_ms: 3_600_000,
    interval: MINUTE,
    ceiling: ShapedLimits { per_hour: Some(6030), connections: Some(8) },
};

fn limited(per_hour: Option<u64>, connections: Option<u32>) -> Controller {
    let limits = ShapedLimits { per_hour, connections };
    Controller { limits, phase: RatePhase::Probing(0), ..Controller::default() }
}

#[test]
fn the_rate_follows_the_evidence_up_to_the_configured_limit() {
    for (limit, passed, throttled, expected, why) in [
        (None, 100, 0, None, "no throttling"),
        (None, 0, 2, None, "too little evidence"),
        (None, 1000, 10, None, "a tolerated share"),
        (None, 100, 50, Some(5400), "just below what was accepted"),
        (Some(6000), 10, 90, Some(3000), "at most halved"),
        (Some(6000), 0, 90, Some(20), "blocked"),
        (Some(3000), 50, 0, Some(3030), "in use"),
        (Some(6000), 100, 0, Some(6030), "the configured limit"),
        (Some(6000), 10, 0, Some(6000), "not in use"),
        (Some(6000), 99, 1, Some(6000), "at the provider's limit"),
    ] {
        let window = Window { elapsed: MINUTE, passed, throttled, ..Window::default() };
        let next = limited(limit, None).step(window, &CONDITIONS);
        assert_eq!(next.limits.per_hour, expected, "{why}");
    }
}

#[test]
fn connections_are_cut_to_what_was_accepted_and_rise_only_while_in_use() {
    let window = |peak_connections, refused| Window {
        elapsed: MINUTE,
        opened: 50,
        refused,
        peak_connections,
        ..Window::default()
    };
    for (limit, window, periods, expected) in [
        (None, window(4, 1), 1, 4),
        (Some(4), window(4, 1), 1, 4),
        (Some(4), window(4, 20), 1, 3),
        (Some(4), window(0, 1), 1, 1),
        (Some(4), window(4, 0), 4, 4),
        (Some(4), window(4, 0), 50, 5),
        (Some(4), window(8, 0), 50, 8),
    ] {
        let step = |controller: Controller, _| controller.step(window, &CONDITIONS);
        let last = (0..periods).fold(limited(None, limit), step);
        assert_eq!(last.limits.connections, Some(expected), "{limit:?} {window:?}");
    }
}

#[test]
fn after_a_block_the_rate_is_the_average_of_the_whole_cycle() {
    let blocked = Controller {
        phase: RatePhase::Blocked(600_000),
        cycle_passed: 5000,
        cycle_time: MINUTE * 10,
        ..limited(Some(20), None)
    };
    let probe =
        |passed| Window { elapsed: MINUTE, passed, throttled: 1 - passed, ..Window::default() };
    assert_eq!(blocked.step(probe(0), &CONDITIONS), blocked);
    assert_eq!(blocked.step(probe(1), &CONDITIONS), limited(Some(4500), None));
}
