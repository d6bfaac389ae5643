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
        (Some(6000), 0, 90, Some(1800), "one attempt in two seconds"),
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

/// Steps through periods that each end at a second and have passed and throttled recipients.
fn after(controller: Controller, periods: &[(u64, u64, u64)]) -> Controller {
    let mut previous = 0;
    periods.iter().fold(controller, |controller, &(second, passed, throttled)| {
        let elapsed = Duration::from_secs(second - std::mem::replace(&mut previous, second));
        let run = if passed == 0 { throttled } else { 0 };
        let window = Window { elapsed, passed, throttled, run, ..Window::default() };
        let ceiling = ShapedLimits::default();
        controller.step(window, &Conditions { now_ms: second * 1000, ceiling, ..CONDITIONS })
    })
}

#[test]
fn the_gap_grows_with_the_refusals_which_are_a_block_only_after_an_interval() {
    for (lasted_s, throttled, per_hour, is_blocked) in [
        (3, 1, 1800, false),
        (30, 1, 360, false),
        (60, 1, 180, true),
        (60, 0, 1800, true),
        (3600, 1, 20, true),
    ] {
        let last = after(Controller::default(), &[(3, 0, 9), (3 + lasted_s, 0, throttled)]);
        assert_eq!((last.limits.per_hour, last.is_blocked()), (Some(per_hour), is_blocked));
    }
}

#[test]
fn after_a_pause_the_rate_is_the_average_of_the_whole_cycle() {
    let hour = [(600, 5000, 0), (603, 0, 9), (3400, 0, 1), (3597, 1, 0)];
    let passes = [(3598, 1, 0), (3599, 1, 0), (3600, 1, 0)];
    let minute = [(37, 300, 0), (40, 0, 9), (55, 0, 1), (59, 1, 0), (60, 1, 0), (61, 1, 0)];
    let quiet = minute.map(|(second, passed, throttled)| (3600 + second, passed, throttled));
    for (periods, expected, why) in [
        ([&hour[..], &passes].concat(), 5000.0, "an hourly quota"),
        (minute.into(), 18_000.0, "a quota per minute"),
        ([&[(3600, 60, 0)], &quiet[..]].concat(), 18_000.0, "after a quiet hour"),
        ([&minute[..3], &passes[2..], &[(3700, 0, 0)]].concat(), 15_400.0, "no mail to try"),
    ] {
        let last = after(Controller::default(), &periods);
        assert!(last.pause.is_none() && !last.is_blocked(), "{why}: {last:?}");
        assert!((last.rate() / expected - 1.0).abs() < 0.05, "{why}: {last:?}");
    }
}

#[test]
fn short_refusals_before_any_delivery_leave_the_limit_as_it_was() {
    for limit in [None, Some(6000)] {
        let last = after(limited(limit, None), &[(3, 0, 9), (5, 0, 1), (7, 1, 0)]);
        assert_eq!((last.limits.per_hour, last.pause), (limit, None));
    }
}

#[test]
fn only_a_run_that_the_earlier_share_does_not_explain_ends_a_period_at_once() {
    for (passed, throttled, run, expected) in
        [(300, 5, 5, true), (300, 4, 4, false), (50, 55, 5, false), (300, 50, 1, false)]
    {
        let window = Window { passed, throttled, run, ..Window::default() };
        assert_eq!(Controller::default().is_ready(&window, MINUTE), expected, "{window:?}");
    }
}
