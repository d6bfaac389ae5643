//! The controller of one provider and one source address, sender domain or recipient domain: a pure
//! state machine that turns the replies of each control period into limits on the message rate and
//! on connections.
//!
//! A provider does not publish its limits, so the controller cuts to just below what the provider
//! has accepted, and then probes upwards. The steps are small near the last cut, and grow while no
//! throttling follows, so that a limit that has risen is found too. A limit rises only while it is
//! in use, since an unused limit has not been tested.
//!
//! A provider that counts mail per minute or hour accepts everything and then nothing, so the rate
//! before its refusals says little. The controller then pauses: it tries single recipients until
//! they pass again, and resumes at the average rate of the whole cycle of sending and pausing.

use std::time::Duration;

use super::window::{Window, per_hour};

/// The share of throttled attempts that causes no cut.
pub(super) const TOLERATED_SHARE: f64 = 0.02;
/// Fewer throttled recipients than this cause no cut unless the rate limit is in use.
const MIN_THROTTLED: u64 = 3;
/// The number of intervals for which the first cut waits for that many.
pub(super) const MAX_INTERVALS: u32 = 30;
/// A window ends early once it has this many throttled recipients, if they are more than
/// `EARLY_SHARE` of the attempts and it has lasted `1 / EARLY_DIVISOR` of the interval.
const EARLY_THROTTLED: u64 = 5;
const EARLY_SHARE: f64 = 0.05;
const EARLY_DIVISOR: u32 = 20;
/// Under a connection limit, a window ends early after this many refused connections, once it has
/// lasted `1 / REFUSED_DIVISOR` of the interval.
const EARLY_REFUSED: u64 = 2;
const REFUSED_DIVISOR: u32 = 4;
/// A cut sets the rate to this part of what the provider has accepted.
const CUT_TO: f64 = 0.9;
/// A cut keeps at least this part of an existing limit. A provider under pressure accepts less than
/// it would otherwise, so the accepted rate alone would cut too deep.
const DEEPEST_CUT: f64 = 0.5;
/// A rate limit is in use if the attempts reach this part of it.
const IN_USE: f64 = 0.7;
/// If probes have let this many times the limit pass, the rate rises from what has passed.
const EXCEEDED_BY: f64 = 1.2;
/// The increase of the rate, in percent, after each successive period without throttling. The last
/// value repeats.
const RATE_STEPS: &[u8] = &[1, 1, 1, 1, 2, 2, 3, 5, 8, 12, 15];
/// The increase, in percent, while the provider's limit has been measured only under heavy
/// pressure, or not at all.
const SEARCH_STEP: u8 = 50;
/// While a provider accepts nothing, the gap between two attempts is `1 / GAP_DIVISOR` of the time
/// for which that has lasted, from `MIN_GAP` up to `MAX_GAP_INTERVALS`.
const GAP_DIVISOR: u32 = 3;
const MIN_GAP: Duration = Duration::from_secs(2);
const MAX_GAP_INTERVALS: u32 = 3;
/// Each pass in a pause multiplies the rate by this. One pass does not end the pause, because a
/// sliding window may have had room for only one.
const RESUME_FACTOR: f64 = 4.0;
/// A period begins a new cycle if its rate is this many times the cycle's, and at least
/// `MIN_SURGE_PASSED` recipients passed. The quiet time before a mailing says nothing.
const SURGE_FACTOR: f64 = 2.0;
const MIN_SURGE_PASSED: u64 = 10;
/// The average rate before and during a block is trusted only if this many recipients passed.
const MIN_CYCLE_PASSED: u64 = 100;
/// The number of periods after a refused connection before another connection is tried.
const CONNECTION_HOLD: u32 = 10;
/// The share of refused connections that causes no cut if the provider has accepted as many
/// connections as the limit allows. It may not have noticed yet that one of them was closed.
pub(super) const TOLERATED_REFUSALS: f64 = 0.1;

/// The limits of a controller. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShapedLimits {
    pub(crate) per_hour: Option<u64>,
    pub(crate) connections: Option<u32>,
}

/// How the rate changes next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RatePhase {
    /// The provider's limit is not known well, so the rate rises in large steps.
    #[default]
    Searching,
    /// The rate is near the provider's limit. It has risen this many times since the last cut.
    Probing(u32),
    /// The provider has accepted nothing since this time, in milliseconds since 1970, and that has
    /// lasted at least an interval.
    Blocked(u64),
}

/// The time from when a provider stops accepting mail until sending resumes. Only the leader knows
/// of a pause, so the rest of the cluster reacts only once it has become a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pause {
    /// When it began or a recipient last passed, in milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// Whether the latest attempts have all passed.
    pub(crate) is_passing: bool,
    /// The limit on the rate before it.
    pub(crate) per_hour: Option<u64>,
    /// Whether there was such a limit, and the provider had accepted mail under it.
    pub(crate) was_tested: bool,
}

/// What a controller has learned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Controller {
    pub(crate) limits: ShapedLimits,
    pub(crate) phase: RatePhase,
    pub(crate) pause: Option<Pause>,
    /// The periods since the last refused connection in which all connections were in use.
    pub(crate) full_periods: u32,
    /// The recipients that have passed in the current cycle, and its time without the pause.
    pub(crate) cycle_passed: u64,
    pub(crate) cycle_time: Duration,
}

/// The inputs of a decision other than the replies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions {
    /// Milliseconds since 1970.
    pub(crate) now_ms: u64,
    pub(crate) interval: Duration,
    /// The configured limits, above which the controller does not probe.
    pub(crate) ceiling: ShapedLimits,
}

impl Controller {
    /// Whether to decide now. Heavy throttling does not wait for the end of the interval, and a
    /// trickle of throttled mail extends it until there is enough for a first cut.
    pub(crate) fn is_ready(&self, window: &Window, interval: Duration) -> bool {
        let (throttled, share) = (window.throttled, window.throttled_share());
        let is_trickle = throttled < MIN_THROTTLED && share > TOLERATED_SHARE;
        // A run of throttling may yet turn out to be a pause, for which a cut is of no use.
        let mixed = if window.passed > 0 { throttled - window.run } else { throttled };
        let length = if window.has_stopped() || (self.pause.is_some() && window.attempts() > 0) {
            Duration::ZERO
        } else if mixed >= EARLY_THROTTLED && share > EARLY_SHARE {
            interval / EARLY_DIVISOR
        } else if self.limits.connections.is_some() && window.refused >= EARLY_REFUSED {
            interval / REFUSED_DIVISOR
        } else if self.limits.per_hour.is_none() && is_trickle && window.refused == 0 {
            interval.saturating_mul(MAX_INTERVALS)
        } else {
            interval
        };
        window.elapsed >= length
    }

    pub(crate) const fn is_blocked(&self) -> bool {
        matches!(self.phase, RatePhase::Blocked(_))
    }

    pub(crate) fn is_slower_than(&self, other: &Self) -> bool {
        self.limits.per_hour.unwrap_or(u64::MAX) < other.limits.per_hour.unwrap_or(u64::MAX)
    }

    pub(crate) fn has_fewer_connections_than(&self, other: &Self) -> bool {
        self.limits.connections.unwrap_or(u32::MAX) < other.limits.connections.unwrap_or(u32::MAX)
    }

    /// Whether the step from `old` has cut the rate. The growing gaps of a pause are no cuts.
    pub(crate) fn is_cut_from(&self, old: &Self) -> bool {
        old.pause.is_none() && (self.pause.is_some() || self.is_slower_than(old))
    }

    /// The limit on the rate, if the attempts of `window` came near it.
    pub(crate) fn used_rate(&self, window: &Window) -> Option<f64> {
        let attempted = per_hour(window.attempts(), window.elapsed);
        self.limits.per_hour.map(|limit| limit as f64).filter(|limit| attempted >= limit * IN_USE)
    }

    /// This controller with what `other` knows about the rate.
    pub(crate) const fn with_rate_of(self, other: Self) -> Self {
        let limits = ShapedLimits { per_hour: other.limits.per_hour, ..self.limits };
        Self { limits, full_periods: self.full_periods, ..other }
    }

    /// The state after one control period.
    pub(crate) fn step(mut self, mut window: Window, conditions: &Conditions) -> Self {
        // One connection is the minimum, so further refusals can only be about the rate.
        if self.limits.connections == Some(1) && window.peak_connections == 0 {
            window.throttled += std::mem::take(&mut window.refused);
        }
        if self.pause.is_none() || window.refused > 0 {
            self.step_connections(&window, conditions.ceiling.connections);
        }
        if let Some(pause) = self.pause {
            self.step_pause(pause, &window, conditions);
        } else if window.attempts() > 0 {
            self.step_rate(&window, conditions);
        }
        self
    }

    fn step_connections(&mut self, window: &Window, ceiling: Option<u32>) {
        let (limit, peak) = (self.limits.connections, window.peak_connections);
        if window.refused > 0 {
            self.full_periods = 0;
            let share = window.refused_share();
            let cut = match limit {
                Some(limit) if peak >= limit => limit - u32::from(share > TOLERATED_REFUSALS),
                Some(_) | None => peak,
            };
            self.limits.connections = Some(cut.max(1));
        } else if let Some(limit) = limit.filter(|limit| peak >= *limit) {
            self.full_periods = self.full_periods.saturating_add(1);
            if let Some(successes) = self.full_periods.checked_sub(CONNECTION_HOLD) {
                let raised = limit.saturating_add(successes.min(limit / 4).max(1));
                self.limits.connections = Some(raised.min(ceiling.unwrap_or(u32::MAX)).max(limit));
            }
        }
    }

    fn step_rate(&mut self, window: &Window, conditions: &Conditions) {
        let attempted = per_hour(window.attempts(), window.elapsed);
        let used_limit = self.used_rate(window);
        let is_throttled = window.throttled_share() > TOLERATED_SHARE
            && (window.throttled >= MIN_THROTTLED || used_limit.is_some());
        let accepted = per_hour(window.passed, window.elapsed);
        if window.passed >= MIN_SURGE_PASSED && accepted > self.average() * SURGE_FACTOR {
            (self.cycle_passed, self.cycle_time) = (0, Duration::ZERO);
        }
        self.cycle_passed += window.passed;
        self.cycle_time += window.elapsed;
        if window.has_stopped() || (is_throttled && window.passed == 0) {
            let (since_ms, per_hour) = (conditions.now_ms, self.limits.per_hour);
            let was_tested =
                per_hour.is_some() && (window.passed > 0 || self.phase != RatePhase::Searching);
            self.pause = Some(Pause { since_ms, is_passing: false, per_hour, was_tested });
            self.phase = RatePhase::Searching;
            self.widen_gap(Duration::ZERO, conditions);
        } else if is_throttled {
            self.cut(window, attempted, conditions);
        } else if let Some(limit) = used_limit.filter(|_| window.throttled == 0) {
            self.probe(if accepted >= limit * EXCEEDED_BY { accepted } else { limit }, conditions);
        }
    }

    fn cut(&mut self, window: &Window, attempted: f64, conditions: &Conditions) {
        let accepted = per_hour(window.passed, window.elapsed);
        let is_heavy = accepted < attempted * DEEPEST_CUT;
        self.phase = if is_heavy { RatePhase::Searching } else { RatePhase::Probing(0) };
        let lowest = self.limits.per_hour.map_or(0.0, |limit| limit as f64 * DEEPEST_CUT);
        self.set_rate((accepted.min(self.rate()) * CUT_TO).max(lowest), conditions);
    }

    fn probe(&mut self, limit: f64, conditions: &Conditions) {
        let percent = match &mut self.phase {
            RatePhase::Probing(steps) => {
                let percent = RATE_STEPS[(*steps as usize).min(RATE_STEPS.len() - 1)];
                *steps = steps.saturating_add(1);
                percent
            }
            RatePhase::Searching | RatePhase::Blocked(_) => SEARCH_STEP,
        };
        self.set_rate((limit * (1.0 + f64::from(percent) / 100.0)).ceil(), conditions);
    }

    fn step_pause(&mut self, pause: Pause, window: &Window, conditions: &Conditions) {
        let lasted = Duration::from_millis(conditions.now_ms.saturating_sub(pause.since_ms));
        if window.passed > 0 {
            return self.on_pass(pause, lasted, window, conditions);
        }
        if window.throttled > 0 {
            self.pause = Some(Pause { is_passing: false, ..pause });
            self.widen_gap(lasted, conditions);
        } else if pause.is_passing {
            return self.resume(pause, conditions);
        }
        if lasted >= conditions.interval {
            self.phase = RatePhase::Blocked(pause.since_ms);
        }
    }

    /// Lowers the rate for a provider that has accepted nothing for `lasted`.
    fn widen_gap(&mut self, lasted: Duration, conditions: &Conditions) {
        let rate = per_hour(1, (lasted / GAP_DIVISOR).max(MIN_GAP));
        self.set_rate(rate.min(self.rate()), conditions);
    }

    /// Raises the rate of a pause towards the average of the cycle, to which `lasted` is added.
    fn on_pass(&mut self, pause: Pause, lasted: Duration, window: &Window, at: &Conditions) {
        let gap = Duration::from_secs_f64(3600.0 / self.rate().max(1.0));
        let is_widest = gap >= at.interval * MAX_GAP_INTERVALS;
        if self.cycle_passed == 0 && window.throttled == 0 && !is_widest {
            // The refusals began before any mail had passed, so they show no rate.
            (self.limits.per_hour, self.pause) = (pause.per_hour, None);
            (self.cycle_passed, self.cycle_time) = (window.passed, Duration::ZERO);
            self.phase = RatePhase::Searching;
            return;
        }
        if self.is_blocked() {
            let has_average =
                (pause.was_tested || is_widest) && self.cycle_passed >= MIN_CYCLE_PASSED;
            self.phase = if has_average { RatePhase::Probing(0) } else { RatePhase::Searching };
        }
        // Time that has not widened the gap had no mail to try, and is left out.
        self.cycle_time += if is_widest { lasted } else { lasted.min(gap * GAP_DIVISOR * 2) };
        self.cycle_passed += window.passed;
        self.shorten_cycle(at.interval);
        let is_passing = window.throttled == 0;
        self.pause = Some(Pause { since_ms: at.now_ms, is_passing, ..pause });
        let rate = if is_passing { self.rate() * RESUME_FACTOR } else { self.rate() };
        if rate >= self.average() { self.resume(pause, at) } else { self.set_rate(rate, at) }
    }

    /// Resumes at the average rate of the cycle, which is the provider's limit if it has a quota.
    /// It may have had an outage instead, so the rate then rises in large steps, unless the limit
    /// before the pause was similar.
    fn resume(&mut self, pause: Pause, conditions: &Conditions) {
        let (average, before) = (self.average(), pause.per_hour.map_or(f64::MAX, |it| it as f64));
        if pause.was_tested && average >= before * DEEPEST_CUT {
            self.phase = RatePhase::Probing(0);
        }
        self.pause = None;
        // The next cycle builds on this one, in case the pause has ended too soon.
        self.shorten_cycle(self.cycle_time / 2);
        let lowest = per_hour(1, conditions.interval);
        self.set_rate(average.min(before * CUT_TO).max(lowest), conditions);
    }

    /// Keeps the average of the cycle, with no more weight than that of `time`.
    fn shorten_cycle(&mut self, time: Duration) {
        if time < self.cycle_time {
            let passed = self.cycle_passed as f64 * time.div_duration_f64(self.cycle_time);
            (self.cycle_passed, self.cycle_time) = (passed.ceil() as u64, time);
        }
    }

    fn average(&self) -> f64 {
        per_hour(self.cycle_passed, self.cycle_time)
    }

    /// The limit in recipients per hour.
    pub(crate) fn rate(&self) -> f64 {
        self.limits.per_hour.map_or(f64::MAX, |limit| limit as f64)
    }

    fn set_rate(&mut self, rate: f64, conditions: &Conditions) {
        let floor = per_hour(1, conditions.interval * MAX_GAP_INTERVALS);
        let ceiling = conditions.ceiling.per_hour.unwrap_or(u64::MAX);
        self.limits.per_hour = Some((rate.max(floor) as u64).min(ceiling).max(1));
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
