//! Receivers that accept everything and then nothing: those that count an address's mail in a
//! sliding or fixed window, and those with an outage. Their limits and the load are drawn.

use std::ops::Range;

use super::world::Of::Address;
use super::world::{Limit, Scenario, Stream, Totals, random, run};
use super::{GOOD, HOSTED};

/// The number of receivers that are drawn for each row of a table.
const DRAWS: usize = 8;
/// The least share of the allowance that is used, and the greatest share of deferred attempts.
const GOAL: (f64, f64) = (0.8, 0.05);

/// A number in `range` whose logarithm is evenly distributed.
fn draw(seed: &mut u64, range: Range<f64>) -> f64 {
    range.start * (range.end / range.start).powf(random(seed))
}

/// A mailing that begins in period `begins`. Most of it is for one domain, which is the first to be
/// suspected.
fn mailing(per_s: f64, begins: u32) -> Vec<Stream> {
    let hosted = Stream::new(GOOD, per_s * 0.25).to(HOSTED);
    [Stream::new(GOOD, per_s * 0.75), hosted].map(|stream| stream.after(begins)).into()
}

fn window(per_s: f64, is_sliding: bool, seconds: f64) -> Limit {
    let limit = Limit::bucket(Address, per_s);
    if is_sliding { limit.sliding_s(seconds) } else { limit.quota_s(seconds) }
}

fn count(seconds: &[f64], span: Range<f64>) -> f64 {
    seconds.iter().filter(|second| span.contains(second)).count() as f64
}

fn has_logged(totals: &Totals, text: &str) -> bool {
    totals.actions.iter().any(|(_, action)| action.contains(text))
}

fn has_wrong_conclusion(totals: &Totals) -> bool {
    !totals.blamed.is_empty() || has_logged(totals, "restore")
}

/// Draws a receiver and a mailing, and returns the shares of the allowance that is used and of the
/// attempts that are deferred. Every other mailing follows a trickle of other mail.
fn try_window(seed: &mut u64, number: usize, is_sliding: bool, window_s: f64) -> (f64, f64) {
    let per_s = draw(seed, if window_s < 600.0 { 1.0..10.0 } else { 0.3..2.0 });
    let (load, begins) = (draw(seed, 1.3..6.0), if number.is_multiple_of(2) { 0 } else { 7 });
    let mut streams = mailing(per_s * load, begins);
    streams.extend((begins > 0).then(|| Stream::new("fine.example", per_s * 0.05)));
    let limit = window(per_s, is_sliding, window_s);
    let limit = if number % 4 < 2 { limit } else { limit.named() };
    let scenario = Scenario::new("", streams, vec![limit]).at_least_s(window_s * 4.0);
    let (totals, end) = (run(&scenario), scenario.length().as_secs_f64());
    let start = f64::from(begins * 60);
    let [delivered, deferred] =
        [&totals.delivered, &totals.deferred].map(|it| count(it, start..end));
    assert!(!has_wrong_conclusion(&totals), "{:#?}", totals.actions);
    (delivered / (per_s * (end - start)), deferred / (delivered + deferred))
}

/// Prints a row for each length of window, and fails if a receiver misses `GOAL`, or for a window of
/// five minutes `slow_goal`. The rate then rises for several periods before the receiver objects.
fn check_windows(kind: &str, is_sliding: bool, slow_goal: (f64, f64)) {
    let (mut seed, mut missed) = (1, Vec::new());
    for window_s in [10, 30, 60, 300, 3600] {
        let goal = if window_s == 300 { slow_goal } else { GOAL };
        let one = |number| try_window(&mut seed, number, is_sliding, window_s.into());
        let (used, deferred): (Vec<_>, Vec<_>) = (0..DRAWS).map(one).unzip();
        let mean = |all: &[f64]| all.iter().sum::<f64>() / DRAWS as f64;
        let least_used = used.iter().copied().fold(f64::MAX, f64::min);
        let most_deferred = deferred.iter().copied().fold(0.0, f64::max);
        let used = [mean(&used), least_used].map(|it| format!("{:.0} %", it * 100.0));
        let deferred = [mean(&deferred), most_deferred].map(|it| format!("{:.1} %", it * 100.0));
        println!("| {kind}, {window_s} s | {} | {} |", used.join(" | "), deferred.join(" | "));
        if least_used < goal.0 || most_deferred > goal.1 {
            missed.push(window_s);
        }
    }
    assert_eq!(missed, [0; 0]);
}

#[test]
fn the_allowance_of_a_sliding_window_is_used() {
    check_windows("sliding", true, (0.65, 0.08));
}

#[test]
fn the_allowance_of_a_fixed_window_is_used() {
    check_windows("fixed", false, (0.75, 0.05));
}

#[test]
fn the_first_minutes_at_a_limit_per_minute_cost_few_deferrals() {
    let mut seed = 2;
    for number in 0..DRAWS * 2 {
        let (per_s, load) = (draw(&mut seed, 0.5..10.0), draw(&mut seed, 1.2..3.0));
        let limit = window(per_s, number.is_multiple_of(2), 60.0).named();
        let totals = run(&Scenario::new("", mailing(per_s * load, 0), vec![limit]));
        let used = count(&totals.delivered, 0.0..180.0) / (per_s * 180.0);
        let deferred = count(&totals.deferred, 0.0..180.0);
        // Single attempts during the pauses, and the mail of a few seconds before each cut.
        let allowed = 25.0 + 4.0 * per_s * load;
        assert!(used >= 0.8 && deferred <= allowed, "{used} {deferred} {:#?}", totals.actions);
    }
}

#[test]
fn sending_resumes_soon_after_an_outage() {
    let mut seed = 3;
    for number in 0..DRAWS * 3 {
        let (per_s, length_s) = (draw(&mut seed, 2.0..20.0), draw(&mut seed, 4.0..300.0));
        let from_s = if number.is_multiple_of(3) { 0.0 } else { draw(&mut seed, 10.0..1000.0) };
        let until_s = from_s + length_s;
        let totals =
            run(&Scenario::new("", mailing(per_s, 0), vec![Limit::outage(from_s, until_s)]));
        let case = format!("{per_s}/s, {from_s} to {until_s}: {:#?}", totals.actions);
        let resumed_s = totals.delivered.iter().find(|at| **at >= until_s).unwrap() - until_s;
        assert!(resumed_s <= 4.0 + length_s / 3.0, "resumed after {resumed_s} s: {case}");
        // The outage looks like a quota, so the rate starts at the average and rises by 50 %.
        let steps =
            if from_s > 0.0 { (1.0 + length_s / from_s).log(1.5).ceil() + 1.0 } else { 0.0 };
        let start = until_s + resumed_s + 10.0 + steps * 60.0;
        assert!(count(&totals.delivered, start..start + 120.0) >= per_s * 120.0 * 0.9, "{case}");
        assert!(totals.deferred.len() as f64 <= 25.0 + 4.0 * per_s, "{case}");
        if !(60.0..100.0).contains(&length_s) {
            assert_eq!(has_logged(&totals, "(blocked)"), length_s > 60.0, "{case}");
        }
        assert!(!has_wrong_conclusion(&totals), "{case}");
    }
}

#[test]
fn a_receiver_whose_limit_is_not_reached_causes_no_action_and_chance_no_pause() {
    let mut seed = 4;
    for _ in 0..DRAWS {
        let (per_s, window_s) = (draw(&mut seed, 2.0..20.0), draw(&mut seed, 10.0..3600.0));
        let totals = |limit| run(&Scenario::new("", mailing(per_s, 0), vec![limit]));
        assert_eq!(totals(window(per_s * 1.5, true, window_s)).actions, [], "{per_s}/s");
        let noisy = totals(Limit::random(0.01));
        assert!(!has_logged(&noisy, "resume"), "{per_s}/s: {:#?}", noisy.actions);
    }
}
