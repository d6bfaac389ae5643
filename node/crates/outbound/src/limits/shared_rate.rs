//! One node's use of a cluster-wide rate: paces events at the node's share, and reports its demand.
//!
//! This is a pure state machine. Each method takes `share`, which passes a report to the
//! [`LimitAllocator`](super::LimitAllocator) and returns the node's share.

use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_config::settings::Rate;

use super::allocator::{DEMAND_TTL, Share, Usage};
use super::key::{LimitSpec, to_f64};
use super::rate_limiter::RateLimiter;

/// The window over which events are counted to estimate a queue's demand.
const WINDOW: Duration = Duration::from_secs(4);
/// A caller without a share retries four times per gap between events, within these bounds, so that
/// it loses no event when the share arrives.
const NO_SHARE_RETRY_MIN: Duration = Duration::from_millis(25);
const NO_SHARE_RETRY_MAX: Duration = Duration::from_millis(200);
/// The longest wait of a caller that has part of a rate, because its share may grow meanwhile.
const PART_RETRY_MAX: Duration = Duration::from_secs(1);
/// How long the demand for part of a rate outlasts the last event, so that the share stays steady
/// under a flow of mail that does not build up a backlog.
const LINGER: Duration = Duration::from_millis(500);
/// How late a caller may be for the retry time that it was given.
const LATENESS: Duration = Duration::from_millis(50);
/// The state of a rate that has been unused for this long and has no debt can be dropped.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// Whether a caller has more events waiting after those that it charges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backlog {
    /// More events are waiting, so the node keeps its share.
    Remains,
    /// No event is known to be waiting, so other nodes may have the share.
    Empty,
}

/// The state of one rate limit on this node.
#[derive(Debug)]
pub struct SharedRate {
    bound: LimitSpec,
    limiter: RateLimiter,
    /// The node's share at the last report.
    units: u64,
    wanted: u64,
    wanted_until: Instant,
    /// When the callers that wait for the limiter will retry.
    retry_at: Option<Instant>,
    /// The number of events since `since`.
    events: u64,
    since: Instant,
    last_used: Instant,
}

impl SharedRate {
    /// Creates the state of a rate that has not been used recently.
    #[must_use]
    pub fn new(bound: &LimitSpec, now: Instant) -> Self {
        Self {
            bound: bound.clone(),
            limiter: RateLimiter::new(Rate { events: bound.units, period: bound.period }, now),
            units: 0,
            wanted: 0,
            wanted_until: now,
            retry_at: None,
            events: 0,
            since: now,
            last_used: now,
        }
    }

    /// Checks whether an event is allowed now. If so, the caller must follow with [`Self::charge`]
    /// or [`Self::report`]. If not, returns the time to try again.
    pub fn ready(
        &mut self,
        bound: &LimitSpec,
        now: Instant,
        share: &mut impl FnMut(&LimitSpec, Usage) -> Share,
    ) -> Result<(), Instant> {
        if self.bound != *bound {
            self.bound = bound.clone();
        }
        (self.wanted, self.wanted_until) = (self.demand(now), now + DEMAND_TTL);
        self.last_used = now;
        // Announce the event before it is charged, since the lease may be given up in between.
        let announced = self.limiter.ready(now).map_or_else(|next| next, |()| now + bound.gap());
        let given = share(bound, Usage { busy_until: Some(announced), ..self.usage() });
        self.apply(given, now);
        let retry = match self.limiter.ready(now) {
            _ if !self.has_share() => {
                now + (bound.gap() / 4).clamp(NO_SHARE_RETRY_MIN, NO_SHARE_RETRY_MAX)
            }
            Ok(()) => return Ok(()),
            Err(next) if self.has_all() => *self.retry_at.insert(next),
            Err(next) => *self.retry_at.insert(next.min(now + PART_RETRY_MAX)),
        };
        (self.wanted, self.wanted_until) = (bound.units, retry + DEMAND_TTL);
        self.report(share);
        Err(retry)
    }

    /// Charges `events`, which [`Self::ready`] has just allowed.
    pub fn charge(
        &mut self,
        events: u32,
        backlog: Backlog,
        now: Instant,
        share: &mut impl FnMut(&LimitSpec, Usage) -> Share,
    ) {
        self.limiter.charge(events, now);
        self.events += u64::from(events);
        self.wanted = self.demand(now);
        if backlog == Backlog::Empty {
            // Several queues may be subject to the limit, and another one may still be waiting.
            let retry = self.retry_at.filter(|at| *at > now).map_or(now, |at| at + LATENESS);
            self.wanted_until = if self.has_all() { retry } else { retry.max(now + LINGER) };
        }
        self.report(share);
    }

    /// Refunds `events` that were charged but did not happen.
    pub fn refund(&mut self, events: u32, share: &mut impl FnMut(&LimitSpec, Usage) -> Share) {
        self.limiter.refund(events);
        self.events = self.events.saturating_sub(u64::from(events));
        // Without the report, another node would wait until the original charge was paid off.
        self.report(share);
    }

    /// Applies a changed share to the outstanding debt, which would otherwise be paid off with
    /// units that have gone to another node. Call this whenever shares have changed.
    pub fn follow_share(
        &mut self,
        now: Instant,
        share: &mut impl FnMut(&LimitSpec, Usage) -> Share,
    ) {
        let next = self.limiter.next();
        if next > now && self.has_part() {
            let given = share(&self.bound, self.usage());
            self.apply(given, now);
            if self.limiter.next() != next {
                self.report(share);
            }
        }
    }

    /// Reports the current demand and debt.
    pub fn report(&self, share: &mut impl FnMut(&LimitSpec, Usage) -> Share) {
        share(&self.bound, self.usage());
    }

    /// Whether the node had a usable share at the last check.
    #[must_use]
    pub const fn has_share(&self) -> bool {
        self.units >= self.bound.burst()
    }

    /// Whether the state must be kept.
    #[must_use]
    pub fn is_in_use(&self, now: Instant) -> bool {
        self.limiter.next() > now || self.last_used + FORGET_AFTER > now
    }

    const fn has_all(&self) -> bool {
        self.units >= self.bound.units
    }

    const fn has_part(&self) -> bool {
        self.has_share() && !self.has_all()
    }

    fn apply(&mut self, share: Share, now: Instant) {
        self.units = share.units;
        let Some(rate) = self.bound.sustained_rate(share.units) else { return };
        self.limiter.set_rate(rate, now);
        if let Some(at) = share.ready_at {
            self.limiter.hold_until(at);
        }
    }

    /// A node with part of a rate needs its share until its debt is paid off. A node with all of it
    /// passes the debt on to the next node.
    fn usage(&self) -> Usage {
        let next = self.limiter.next();
        let until = if self.has_part() { self.wanted_until.max(next) } else { self.wanted_until };
        Usage { used: 0, wanted: self.wanted, wanted_until: Some(until), busy_until: Some(next) }
    }

    /// Estimated demand: the recent number of events per period, plus 25% and one burst.
    fn demand(&mut self, now: Instant) -> u64 {
        let watched = now.saturating_duration_since(self.since);
        let scale = self.bound.period.as_secs_f64() / watched.max(WINDOW).as_secs_f64();
        let need = to_f64(self.events) * scale * 1.25;
        if watched > WINDOW * 2 {
            (self.since, self.events) = (now.checked_sub(WINDOW).unwrap_or(now), self.events / 2);
        }
        let units = self.bound.units;
        to_u64(need.min(to_f64(units))).saturating_add(self.bound.burst()).min(units)
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is between zero and a configured limit"
)]
const fn to_u64(number: f64) -> u64 {
    number as u64
}
