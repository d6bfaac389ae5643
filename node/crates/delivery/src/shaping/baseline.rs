//! Undoes rate cuts that do not help. Some receivers defer a fixed share of the mail at any rate,
//! and adaptive shaping would otherwise slow their mail down without end.
//!
//! If the deferred share stays the same over several cuts, the rate is restored and that share
//! becomes the *baseline*. The controller then reacts only to throttling that is clearly above it.
//! The baseline expires after a while, so that it is measured again.

use std::mem::take;
use std::time::Duration;

use super::controller::{Conditions, Controller, RatePhase, TOLERATED_SHARE};
use super::row::millis;
use super::window::{Window, per_hour};

/// The number of successive cuts that must have been futile, and the most that are remembered.
const FUTILE_CUTS: usize = 2;
const MAX_STAGES: usize = 8;
/// A real limit throttles next to nothing at up to this many times the rate that it has accepted.
const ACCEPTED_MARGIN: f64 = 1.05;
/// Cuts do not lower the rate that a real limit accepts to this part while it still throttles.
const FALLEN_TO: f64 = 0.25;
/// The recipients that must have been throttled after those cuts, and those that must have passed.
const MIN_THROTTLED: u64 = 10;
const MIN_PASSED: u64 = 10;
/// After this many successive cuts, a period lasts until `STAGE_THROTTLED` recipients have been
/// throttled, or half as many if none has passed. Ever smaller windows would show nothing.
const LONG_RUN: usize = 4;
const STAGE_THROTTLED: u64 = 10;
/// A period that is unclear ends after this many intervals.
const UNCLEAR_INTERVALS: u32 = 10;
/// Two shares are the same if they differ by at most this many standard deviations.
const SAME_DEVIATIONS: f64 = 2.5;
/// A share is clearly above or below the baseline if it differs by this many.
const CLEAR_DEVIATIONS: f64 = 3.8;
/// The baseline is refined until it rests on this many throttled recipients. After that it cannot
/// rise, or it would follow a controller that probes beyond a real limit.
const REFINED_THROTTLED: u64 = 100;
/// The baseline lapses after this many intervals, but not before the time that makes up for the
/// cuts that test it.
const LIFETIME_INTERVALS: u32 = 60;
const MIN_LIFETIME: Duration = Duration::from_secs(600);

/// The replies at one rate, and the controller before the cut that followed them.
#[derive(Clone, Copy)]
struct Stage {
    controller: Controller,
    replies: Window,
}

impl Stage {
    fn accepted(&self) -> f64 {
        per_hour(self.replies.passed, self.replies.elapsed)
    }
}

/// The share of throttled attempts that one controller has found not to depend on the rate.
#[derive(Clone, Default)]
pub(super) struct Baseline {
    /// The replies that define the share, and the time at which it lapses.
    level: Option<(Window, u64)>,
    /// Whether the next cut ignores the baseline. Had a real limit been mistaken for a baseline,
    /// the share would then fall, and the baseline with it.
    is_untested: bool,
    /// The latest successive cuts, oldest first.
    stages: Vec<Stage>,
    /// The replies since the last of them.
    since_cut: Window,
    /// Whether the last period was part of a pause. The next one shows only the room that the
    /// provider's window has gained in the meantime.
    follows_pause: bool,
}

/// The result of a control period.
pub(super) struct Step {
    pub(super) controller: Controller,
    /// The new baseline, if the period has shown that the cuts did not help.
    pub(super) futile_at: Option<f64>,
}

impl Baseline {
    /// Like `Controller::is_ready`. The period is extended while its meaning is unclear.
    pub(super) fn is_ready(
        &self,
        controller: &Controller,
        window: &Window,
        interval: Duration,
    ) -> bool {
        let above = self.discount(*window);
        let may_wait = window.refused == 0 && window.elapsed < interval * UNCLEAR_INTERVALS;
        let is_unclear = self.is_unclear(window, &above)
            || (window.elapsed < interval && self.may_end_cuts(*controller, *window));
        controller.is_ready(&above, interval) && !(may_wait && is_unclear && !above.has_stopped())
    }

    /// Whether a cut after `replies` would show that the cuts were futile. A few seconds cannot
    /// show that, since the provider may count the mail of a whole minute.
    fn may_end_cuts(&self, controller: Controller, replies: Window) -> bool {
        let stage = Stage { controller, replies: self.since_cut.plus(replies) };
        self.stages.len() >= FUTILE_CUTS && self.clone().on_cut(stage).is_some()
    }

    /// `above` is the window without the baseline.
    fn is_unclear(&self, window: &Window, above: &Window) -> bool {
        if above.throttled_share() > TOLERATED_SHARE {
            let needed = if window.passed > 0 { STAGE_THROTTLED } else { STAGE_THROTTLED / 2 };
            return self.stages.len() >= LONG_RUN && window.throttled < needed;
        }
        self.level.is_some_and(|(level, _)| {
            window.throttled > 0
                && (window.passed == 0 || deviations(window, &level) > SAME_DEVIATIONS)
        })
    }

    /// Like `Controller::step`.
    pub(super) fn step(&mut self, old: Controller, window: Window, at: &Conditions) -> Step {
        let controller = old.step(self.discount(window), at);
        self.refine(window, at.now_ms);
        let stage = Stage { controller: old, replies: take(&mut self.since_cut).plus(window) };
        let futile = if controller.pause.or(old.pause).is_some() {
            *self = Self { follows_pause: true, ..Self::default() };
            None
        } else if take(&mut self.follows_pause) {
            None
        } else if controller.is_slower_than(&old) {
            self.on_cut(stage)
        } else {
            self.on_no_cut(stage)
        };
        let Some((before, level)) = futile else { return Step { controller, futile_at: None } };
        let lifetime = (at.interval * LIFETIME_INTERVALS).max(MIN_LIFETIME);
        let until = at.now_ms.saturating_add(millis(lifetime));
        *self = Self { level: Some((level, until)), is_untested: true, ..Self::default() };
        let restored = Controller { phase: RatePhase::Searching, ..before };
        Step {
            controller: controller.with_rate_of(restored),
            futile_at: Some(level.throttled_share()),
        }
    }

    /// If the latest cuts were futile, returns the controller before them and the replies since.
    fn on_cut(&mut self, stage: Stage) -> Option<(Controller, Window)> {
        self.is_untested = false;
        self.stages.drain(..(self.stages.len() + 1).saturating_sub(MAX_STAGES));
        self.stages.push(stage);
        let pairs = self.stages.windows(2).rev();
        let count = match is_futile_run(&self.stages) {
            true => self.stages.len() - 1,
            false => pairs.take_while(|pair| is_futile(&pair[0], &pair[1])).count(),
        };
        let (first, later) = self.stages[self.stages.len() - count - 1..].split_first()?;
        let replies = sum(later);
        let is_measured = replies.throttled >= MIN_THROTTLED && replies.passed >= MIN_PASSED;
        (count >= FUTILE_CUTS && is_measured).then_some((first.controller, replies))
    }

    /// Like `on_cut`. A small share causes a cut only by chance, but keeps the rate from rising
    /// again, so one cut is futile if that share goes on.
    fn on_no_cut(&mut self, stage: Stage) -> Option<(Controller, Window)> {
        let (last, replies) = (*self.stages.last()?, stage.replies);
        let is_small = replies.throttled_share() <= TOLERATED_SHARE;
        if stage.controller.rate() * ACCEPTED_MARGIN > last.accepted()
            && (is_small || stage.controller.limits.per_hour.is_none())
        {
            self.stages.clear();
            return None;
        }
        self.since_cut = replies;
        let goes_on = is_small && replies.throttled >= MIN_THROTTLED && is_futile(&last, &stage);
        (goes_on && self.level.is_none()).then_some((last.controller, replies))
    }

    /// The window without the throttling that the baseline explains.
    fn discount(&self, window: Window) -> Window {
        let Some((level, _)) = self.level else { return window };
        let (share, attempts) = (level.throttled_share(), window.attempts());
        let excess = window.throttled as f64 - share * attempts as f64;
        let throttled = match deviations(&window, &level) > CLEAR_DEVIATIONS {
            true if self.is_untested => window.throttled,
            true => ((excess / (1.0 - share)).round() as u64).min(attempts),
            false => 0,
        };
        Window { passed: attempts - throttled, throttled, run: window.run.min(throttled), ..window }
    }

    fn refine(&mut self, window: Window, now_ms: u64) {
        if let Some((level, _)) = &mut self.level {
            let deviations = deviations(&window, level);
            if deviations < -CLEAR_DEVIATIONS {
                *level = window;
            } else if deviations <= SAME_DEVIATIONS && level.throttled < REFINED_THROTTLED {
                *level = level.plus(window);
            }
        }
        self.level.take_if(|(level, until)| now_ms >= *until || level.throttled == 0);
    }
}

/// Whether a cut has left the share as it was, although it was deep enough for a real limit.
fn is_futile(before: &Stage, after: &Stage) -> bool {
    after.controller.rate() <= before.accepted() * ACCEPTED_MARGIN
        && deviations(&after.replies, &before.replies).abs() <= SAME_DEVIATIONS
}

/// Whether a long run of cuts has lowered the accepted rate instead of the share, although its
/// windows may be too small to show that for each cut.
fn is_futile_run(stages: &[Stage]) -> bool {
    let [first, .., last] = stages else { return false };
    let all = sum(stages);
    stages.len() > LONG_RUN
        && last.accepted() <= first.accepted() * FALLEN_TO
        && stages.iter().all(|stage| deviations(&stage.replies, &all).abs() <= SAME_DEVIATIONS)
}

fn sum(stages: &[Stage]) -> Window {
    stages.iter().fold(Window::default(), |sum, stage| sum.plus(stage.replies))
}

/// By how many standard deviations the throttled share of `window` exceeds that of `other`. This is
/// the root of the likelihood-ratio statistic, which holds for small counts too.
fn deviations(window: &Window, other: &Window) -> f64 {
    let likelihood = |it: &Window| {
        let term =
            |count: u64| count as f64 * (count.max(1) as f64 / it.attempts().max(1) as f64).ln();
        term(it.throttled) + term(it.passed)
    };
    let ratio = likelihood(window) + likelihood(other) - likelihood(&window.plus(*other));
    (2.0 * ratio).max(0.0).sqrt().copysign(window.throttled_share() - other.throttled_share())
}

#[cfg(test)]
mod tests;
