//! Updates an active hold (a wave) from the results of its mail. The current time is an argument.
//!
//! Held mail produces no results, so single recipients are sent as probes to find out whether the
//! receiver has recovered. This module decides when the next probe is due, whether mail that has
//! not been tried yet must wait too, and when the hold ends.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::waves::{EndCause, Fault, Wave, WaveState};

/// After this many refused first attempts in a row on one node, the provider refuses all. One
/// that refuses half of the mail does not get there.
const REFUSED_RUN: u32 = 40;
/// After this many accepted retries in a row, the provider has recovered. A relapse costs little,
/// because the hold stays armed.
const ACCEPTED_RUN: u32 = 3;
/// With `hold-failing-mail`, the first probe is sent no later than this, since many faults are short.
pub(crate) const FIRST_PROBE: Duration = Duration::from_secs(30);
/// Probes are refused mail, so they must be rare. The longest interval is a usual retry time.
const MIN_INTERVAL_MS: u64 = 1000;
const MAX_INTERVAL_MS: u64 = 30 * 60 * 1000;
/// The acceptance of other mail brings the next probe forward to this, which also bounds their rate.
const EARLY_PROBE_MS: u64 = 3000;

/// What a node has seen of a wave and has not stored yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen {
    /// The time until the first probe, in a queue in which mail was held.
    interval: Option<Duration>,
    /// Whether one kind of mail has been both refused and accepted.
    has_accepted: bool,
    /// Whether a kind of mail was accepted that had not been.
    has_narrowed: bool,
    accepted_retries: u32,
    refused_retries: u32,
    refused_run: u32,
}

impl Seen {
    /// `passed` says whether this kind of mail was accepted the last time, if it was tried.
    pub(super) fn accepted(&mut self, is_retry: bool, passed: Option<bool>) {
        if is_retry || passed == Some(false) {
            (self.has_accepted, self.refused_run) = (true, 0);
        }
        self.has_narrowed |= passed != Some(true);
        self.accepted_retries += u32::from(is_retry);
    }

    /// Notes a delivery in a wave whose failures come later or earlier than the transaction.
    pub(super) fn accepted_for_now(&mut self, is_probe: bool, interval: Duration) {
        (self.interval, self.has_narrowed) = (Some(interval), true);
        self.accepted_retries += u32::from(is_probe);
    }

    pub(super) fn refused(&mut self, is_retry: bool, was_passing: bool, interval: Duration) {
        self.interval = Some(interval);
        self.has_accepted |= was_passing;
        self.refused_retries += u32::from(is_retry);
        self.refused_run += u32::from(!is_retry);
    }

    /// Whether the row should change without delay.
    pub(super) const fn changes(&self, wave: &Wave) -> bool {
        self.accepted_retries > 0
            || self.has_narrowed && wave.refuses_all
            || self.refuses_all(wave) != wave.refuses_all
    }

    const fn refuses_all(&self, wave: &Wave) -> bool {
        self.refused_run >= REFUSED_RUN || wave.refuses_all && !self.has_accepted
    }

    /// Takes everything but a run that is still too short.
    pub(super) fn take(&mut self) -> Self {
        let refused_run = if self.refused_run < REFUSED_RUN { self.refused_run } else { 0 };
        std::mem::replace(self, Self { refused_run, ..Self::default() })
    }

    /// Restores the counts that could not be stored.
    pub(super) fn restore(&mut self, earlier: Self) {
        if !self.has_accepted {
            self.refused_run = self.refused_run.max(earlier.refused_run);
        }
        self.interval = self.interval.or(earlier.interval);
        self.has_accepted |= earlier.has_accepted;
        self.has_narrowed |= earlier.has_narrowed;
        self.accepted_retries += earlier.accepted_retries;
        self.refused_retries += earlier.refused_retries;
    }
}

/// The row after what a node has seen, if that changes it.
pub(super) fn step(wave: &Wave, seen: Seen, now: Timestamp) -> Option<Wave> {
    if !wave.is_active(now.0) {
        return Some(expired(wave, Timestamp(wave.ends_at)));
    }
    if wave.fault() == Fault::Domain && seen.has_narrowed {
        return Some(wave.recovered(EndCause::Accepted, now.0));
    }
    let mut next = Wave { refuses_all: seen.refuses_all(wave), ..wave.clone() };
    if let Some(interval) = seen.interval.filter(|_| wave.next_retry_at == 0) {
        let interval_ms = (Timestamp(0) + interval).0.max(wave.retry_interval_ms);
        next.retry_interval_ms = interval_ms.clamp(MIN_INTERVAL_MS, MAX_INTERVAL_MS);
        next.next_retry_at = now.0 + next.retry_interval_ms;
    }
    if wave.fault() == Fault::ByMail {
        // The next probe keeps its time, so that a bounce can arrive first and reset the count.
        next.accepted_retries += seen.accepted_retries.min(1);
    } else if seen.accepted_retries > seen.refused_retries.saturating_mul(ACCEPTED_RUN) {
        // After `mtactl schedule`, the retries include some addresses that are really dead.
        next.accepted_retries += seen.accepted_retries;
        next.next_retry_at = now.0;
    } else if seen.refused_retries > 0 {
        next.accepted_retries = 0;
    } else if wave.refuses_all && seen.has_narrowed {
        next.next_retry_at = next.next_retry_at.clamp(1, now.0 + EARLY_PROBE_MS);
    }
    if next.accepted_retries >= ACCEPTED_RUN {
        return Some(next.recovered(EndCause::Accepted, now.0));
    }
    (next != *wave).then_some(next)
}

pub(super) fn expired(wave: &Wave, at: Timestamp) -> Wave {
    Wave { state: WaveState::Expired.into(), ended_at: at.0, refuses_all: false, ..wave.clone() }
}

/// Until when the replies of a wave that was confirmed or has expired begin no other.
pub(super) const fn forgotten_at(wave: &Wave) -> u64 {
    wave.end().saturating_add(wave.ends_at.saturating_sub(wave.started_at))
}

/// Whether a wave has mail to probe with. The queue of a missing domain retries by itself.
pub(crate) fn has_probes(wave: &Wave) -> bool {
    wave.origin().is_none() && wave.fault() != Fault::Domain
}

pub(crate) fn is_retry_due(wave: &Wave, now: Timestamp) -> bool {
    // The node that has held the first mail may have failed before it set the time.
    let at = Some(wave.next_retry_at).filter(|at| *at > 0);
    let first = if wave.fault() == Fault::ByMail {
        FIRST_PROBE.as_millis() as u64
    } else {
        MAX_INTERVAL_MS
    };
    wave.is_active(now.0) && has_probes(wave) && at.unwrap_or(wave.started_at + first) <= now.0
}

/// The row that a node stores before it retries a recipient, so that no other node does.
pub(crate) fn retrying(wave: &Wave, now: Timestamp) -> Wave {
    let retry_interval_ms = match (wave.retry_interval_ms, wave.accepted_retries) {
        (0, _) if wave.fault() == Fault::ByMail => FIRST_PROBE.as_millis() as u64,
        (0, _) => MAX_INTERVAL_MS,
        (interval, 0) => (interval * 2).min(MAX_INTERVAL_MS),
        (interval, _) => interval,
    };
    let (retries, next_retry_at) = (wave.retries + 1, now.0 + retry_interval_ms);
    Wave { next_retry_at, retry_interval_ms, retries, ..wave.clone() }
}

/// How long no node must have found a recipient to retry until the wave ends. An operator's hold
/// goes on waiting for its reply.
pub(crate) fn idle_limit(wave: &Wave) -> Option<Duration> {
    // A change of the route takes all mail out of its hold.
    let has_route = wave.scope.as_ref().is_some_and(|scope| !scope.route.is_empty());
    match wave.accepted_retries {
        0 if has_route => Some(Duration::from_secs(30)),
        0 => (!wave.is_manual()).then_some(Duration::from_secs(600)),
        _ => Some(Duration::from_secs(10)),
    }
}
