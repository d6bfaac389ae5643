//! The controller of one provider and one source address, sender domain or recipient domain: a pure
//! state machine that turns the replies of each control period into limits on the message rate and
//! on connections.
//!
//! A provider does not publish its limits, so the controller cuts to just below what the provider
//! has accepted, and then probes upwards. The steps are small near the last cut, and grow while no
//! throttling follows, so that a limit that has risen is found too. A limit rises only while it is
//! in use, since an unused limit has not been tested.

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
/// The increase of the rate, in percent, after each successive period without throttling. The last
/// value repeats.
const RATE_STEPS: &[u8] = &[1, 1, 1, 1, 2, 2, 3, 5, 8, 12, 15];
/// The increase, in percent, while the provider's limit has been measured only under heavy
/// pressure, or not at all.
const SEARCH_STEP: u8 = 50;
/// While a provider accepts nothing, one recipient is tried in this many intervals.
const BLOCKED_PROBE_INTERVALS: u32 = 3;
/// The average rate before and during a block is trusted if at least this many recipients passed.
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

impl ShapedLimits {
    /// Whether either limit is lower than that of `other`.
    pub(crate) fn is_below(self, other: Self) -> bool {
        self.per_hour.unwrap_or(u64::MAX) < other.per_hour.unwrap_or(u64::MAX)
            || self.connections.unwrap_or(u32::MAX) < other.connections.unwrap_or(u32::MAX)
    }
}

/// How the rate changes next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RatePhase {
    /// The provider's limit is not known well, so the rate rises in large steps.
    #[default]
    Searching,
    /// The rate is near the provider's limit. It has risen this many times since the last cut.
    Probing(u32),
    /// The provider has accepted nothing since this time, in milliseconds since 1970.
    Blocked(u64),
}

/// What a controller has learned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Controller {
    pub(crate) limits: ShapedLimits,
    pub(crate) phase: RatePhase,
    /// The periods since the last refused connection in which all connections were in use.
    pub(crate) full_periods: u32,
    /// The recipients that have passed since the last block ended, and the time spent sending them.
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
        let length = if throttled >= EARLY_THROTTLED && share > EARLY_SHARE {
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
        self.step_connections(&window, conditions.ceiling.connections);
        if window.attempts() > 0 {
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
        if let RatePhase::Blocked(since_ms) = self.phase {
            if window.passed > 0 {
                self.end_block(since_ms, conditions);
            }
            return;
        }
        self.cycle_passed += window.passed;
        self.cycle_time += window.elapsed;
        if is_throttled && window.passed == 0 {
            self.phase = RatePhase::Blocked(conditions.now_ms);
            self.set_rate(0.0, conditions);
        } else if is_throttled {
            self.cut(window, attempted, conditions);
        } else if let Some(limit) = used_limit.filter(|_| window.throttled == 0) {
            self.probe(limit, conditions);
        }
    }

    fn cut(&mut self, window: &Window, attempted: f64, conditions: &Conditions) {
        let accepted = per_hour(window.passed, window.elapsed);
        let Some(limit) = self.limits.per_hour.map(|limit| limit as f64) else {
            let is_heavy = accepted < attempted * DEEPEST_CUT;
            self.phase = if is_heavy { RatePhase::Searching } else { RatePhase::Probing(0) };
            return self.set_rate(accepted * CUT_TO, conditions);
        };
        self.phase = RatePhase::Probing(0);
        self.set_rate((accepted.min(limit) * CUT_TO).max(limit * DEEPEST_CUT), conditions);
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

    /// Resumes at the average rate of the last cycle of sending and being blocked. If the provider
    /// has a quota per hour or day, that is the quota.
    fn end_block(&mut self, since_ms: u64, conditions: &Conditions) {
        let blocked = Duration::from_millis(conditions.now_ms.saturating_sub(since_ms));
        let has_average = self.cycle_passed >= MIN_CYCLE_PASSED;
        let average = per_hour(self.cycle_passed, self.cycle_time + blocked);
        self.phase = if has_average { RatePhase::Probing(0) } else { RatePhase::Searching };
        (self.cycle_passed, self.cycle_time) = (0, Duration::ZERO);
        self.set_rate((average * CUT_TO).max(per_hour(1, conditions.interval)), conditions);
    }

    fn set_rate(&mut self, rate: f64, conditions: &Conditions) {
        let floor = per_hour(1, conditions.interval * BLOCKED_PROBE_INTERVALS);
        let ceiling = conditions.ceiling.per_hour.unwrap_or(u64::MAX);
        self.limits.per_hour = Some((rate.max(floor) as u64).min(ceiling).max(1));
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
