//! Runs the controller, and the fixed back-off mode for comparison, against simulated receivers
//! whose limits are hidden and change. The sender always has mail.
//!
//! `cargo test -p convoy-delivery --lib simulation -- --nocapture` prints the table of
//! `docs/development/shaping.md`.

use super::*;
use crate::shaping::baseline::Baseline;

const INTERVAL_S: usize = 60;
const HOUR_S: usize = 3600;
/// The time for which a receiver keeps its limits.
const STAGE_S: usize = 4 * HOUR_S;
/// The factor of the receiver's limit in each stage.
const STAGES: [f64; 3] = [1.0, 0.25, 1.0];
const MAX_SMTP_OUT: u32 = 20;
/// Recipients per second on one connection.
const CONNECTION_SPEED: f64 = 5.0;
/// The delay between a decision and its effect, during which the coordinator counts nothing.
const DELAY_S: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    /// Refills `limit` tokens per second, and holds those of this many seconds.
    TokenBucket(f64),
    /// Accepts `limit` recipients per second on average, counted per clock hour.
    HourlyQuota,
    /// Accepts `limit` connections.
    ConnectionCap,
    /// A token bucket of ten seconds whose rate falls with the number of recent deferrals: those of
    /// one minute at `limit` halve it. It forgets half of them in five minutes.
    Penalty,
}

struct Receiver {
    kind: Kind,
    limit: f64,
    tokens: f64,
    pressure: f64,
}

impl Receiver {
    /// Recipients per second that a perfect sender would deliver.
    fn capacity(&self) -> f64 {
        if self.kind == Kind::ConnectionCap { self.limit * CONNECTION_SPEED } else { self.limit }
    }

    fn max_connections(&self) -> u32 {
        if self.kind == Kind::ConnectionCap { self.limit as u32 } else { u32::MAX }
    }

    /// How many of one second's attempts are accepted.
    fn accept(&mut self, second: usize, attempts: u64) -> u64 {
        self.tokens = match self.kind {
            Kind::TokenBucket(burst_s) => (self.tokens + self.limit).min(self.limit * burst_s),
            Kind::HourlyQuota if second.is_multiple_of(HOUR_S) => self.limit * HOUR_S as f64,
            Kind::HourlyQuota => self.tokens,
            Kind::ConnectionCap => f64::MAX,
            Kind::Penalty => {
                let rate = self.limit / (1.0 + self.pressure / (self.limit * 60.0));
                (self.tokens + rate).min(self.limit * 10.0)
            }
        };
        let accepted = attempts.min(self.tokens as u64);
        self.tokens -= accepted as f64;
        self.pressure = self.pressure * 0.5f64.powf(1.0 / 300.0) + (attempts - accepted) as f64;
        accepted
    }
}

trait Policy {
    /// Takes the replies of one second, and returns the limits for the next.
    fn observe(&mut self, second: usize, replies: Window) -> ShapedLimits;
}

#[derive(Default)]
struct Adaptive {
    controller: Controller,
    baseline: Baseline,
    in_force: ShapedLimits,
    window: Window,
    effective_at: usize,
}

impl Policy for Adaptive {
    fn observe(&mut self, second: usize, replies: Window) -> ShapedLimits {
        if second < self.effective_at {
            return self.in_force;
        }
        self.in_force = self.controller.limits;
        self.window = self.window.plus(replies);
        let interval = Duration::from_secs(INTERVAL_S as u64);
        if self.baseline.is_ready(&self.controller, &self.window, interval) {
            let ceiling = ShapedLimits { per_hour: None, connections: Some(MAX_SMTP_OUT) };
            let conditions = Conditions { now_ms: second as u64 * 1000, interval, ceiling };
            let window = std::mem::take(&mut self.window);
            self.controller = self.baseline.step(self.controller, window, &conditions).controller;
            self.effective_at = second + DELAY_S;
        }
        if second + 1 == self.effective_at { self.controller.limits } else { self.in_force }
    }
}

/// Back-off mode as in `deploy/sample/providers`: one connection and 10/m for an hour.
#[derive(Default)]
struct FixedBackoff {
    until: usize,
}

impl Policy for FixedBackoff {
    fn observe(&mut self, second: usize, replies: Window) -> ShapedLimits {
        if second >= self.until && replies.throttled + replies.refused > 0 {
            self.until = second + HOUR_S;
        }
        let backoff = ShapedLimits { per_hour: Some(600), connections: Some(1) };
        if second < self.until { backoff } else { ShapedLimits::default() }
    }
}

/// The totals of some seconds.
#[derive(Clone, Copy, Default)]
struct Totals {
    capacity: f64,
    delivered: f64,
    deferred: f64,
}

impl Totals {
    fn of(seconds: &[Self]) -> Self {
        seconds.iter().fold(Self::default(), |sum, one| Self {
            capacity: sum.capacity + one.capacity,
            delivered: sum.delivered + one.delivered,
            deferred: sum.deferred + one.deferred,
        })
    }

    fn used(&self) -> f64 {
        self.delivered / self.capacity
    }

    fn deferred_share(&self) -> f64 {
        self.deferred / (self.delivered + self.deferred).max(1.0)
    }

    fn meets_goal(&self) -> bool {
        self.used() >= 0.8 && self.deferred_share() <= 0.03
    }
}

/// The totals of each second.
fn run(kind: Kind, limit: f64, policy: &mut dyn Policy) -> Vec<Totals> {
    let mut receiver = Receiver { kind, limit, tokens: limit * 60.0, pressure: 0.0 };
    let (mut limits, mut allowance, mut connect_at) = (ShapedLimits::default(), 0.0, 0);
    let second = |second: usize| {
        receiver.limit = limit * STAGES[second / STAGE_S];
        let rate = limits.per_hour.map_or(f64::MAX, |rate| rate as f64 / HOUR_S as f64);
        let needed = (rate / CONNECTION_SPEED).ceil() as u32;
        let wanted = needed.min(limits.connections.unwrap_or(u32::MAX)).min(MAX_SMTP_OUT);
        let open = wanted.min(receiver.max_connections());
        let refused = u64::from(wanted > open && second >= connect_at);
        if refused > 0 {
            connect_at = second + INTERVAL_S / 4;
        }
        allowance += rate.min(f64::from(open) * CONNECTION_SPEED);
        let attempts = allowance as u64;
        allowance -= attempts as f64;
        let passed = receiver.accept(second, attempts);
        let replies = Window {
            elapsed: Duration::from_secs(1),
            passed,
            throttled: attempts - passed,
            run: if passed == 0 { attempts } else { 0 },
            // A connection carries 50 messages.
            opened: if second.is_multiple_of(10) { open.into() } else { 0 },
            refused,
            peak_connections: open,
        };
        limits = policy.observe(second, replies);
        let deferred = (replies.throttled + refused) as f64;
        Totals { capacity: receiver.capacity(), delivered: passed as f64, deferred }
    };
    (0..STAGE_S * STAGES.len()).map(second).collect()
}

/// The worst of the stages.
struct Score {
    /// After the first 20 intervals, or after the first hour of a quota.
    used: f64,
    deferred_share: f64,
    /// The number of intervals after which the goal is always met.
    settles: usize,
}

fn score(kind: Kind, seconds: &[Totals]) -> Score {
    let is_quota = kind == Kind::HourlyQuota;
    let mut score = Score { used: f64::MAX, deferred_share: 0.0, settles: 0 };
    for stage in seconds.chunks(STAGE_S) {
        let settled = Totals::of(&stage[if is_quota { HOUR_S } else { 20 * INTERVAL_S }..]);
        score.used = score.used.min(settled.used());
        score.deferred_share = score.deferred_share.max(settled.deferred_share());
        let from = |at| if is_quota { rest_of_hour(stage, at) } else { ten_intervals(stage, at) };
        let starts = (0..STAGE_S - 10 * INTERVAL_S).step_by(INTERVAL_S);
        let missed = starts.filter(|at| !from(*at).meets_goal()).max();
        score.settles = score.settles.max(missed.map_or(0, |at| at / INTERVAL_S + 1));
    }
    score
}

fn ten_intervals(stage: &[Totals], from: usize) -> Totals {
    Totals::of(&stage[from..from + 10 * INTERVAL_S])
}

/// The deliveries of a whole clock hour, with only the deferrals since `from`.
fn rest_of_hour(stage: &[Totals], from: usize) -> Totals {
    let hour = &stage[from - from % HOUR_S..][..HOUR_S];
    Totals { deferred: Totals::of(&hour[from % HOUR_S..]).deferred, ..Totals::of(hour) }
}

#[test]
fn the_controller_meets_its_goals_and_beats_fixed_backoff() {
    let mut missed = Vec::new();
    for (name, kind, limit) in [
        ("token bucket, 120/m, burst of 10 s", Kind::TokenBucket(10.0), 2.0),
        ("token bucket, 600/m, burst of 60 s", Kind::TokenBucket(60.0), 10.0),
        ("token bucket, 3,000/m, burst of 2 s", Kind::TokenBucket(2.0), 50.0),
        ("hourly quota of 7,200", Kind::HourlyQuota, 2.0),
        ("hourly quota of 72,000", Kind::HourlyQuota, 20.0),
        ("4 connections", Kind::ConnectionCap, 4.0),
        ("16 connections", Kind::ConnectionCap, 16.0),
        ("growing penalty, 600/m", Kind::Penalty, 10.0),
        ("growing penalty, 3,000/m", Kind::Penalty, 50.0),
    ] {
        let adaptive = score(kind, &run(kind, limit, &mut Adaptive::default()));
        let fixed = score(kind, &run(kind, limit, &mut FixedBackoff::default()));
        let cells = |score: &Score| {
            format!("{:.0} % | {:.1} %", score.used * 100.0, score.deferred_share * 100.0)
        };
        println!("| {name} | {} | {} | {} |", cells(&adaptive), adaptive.settles, cells(&fixed));
        let is_met = adaptive.used >= 0.8 && adaptive.deferred_share <= 0.03;
        // Back-off mode fills a quota too, but only by sending all of it in one burst.
        let is_better = kind == Kind::HourlyQuota || adaptive.used > fixed.used;
        if !(is_met && is_better && adaptive.settles <= 20) {
            missed.push(name);
        }
    }
    assert_eq!(missed, [""; 0]);
}
