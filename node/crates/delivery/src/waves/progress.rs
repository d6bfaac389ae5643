//! The course of an active wave: whether first attempts wait, when a refused recipient is retried,
//! and when the wave ends. The time is an argument.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_schema::waves::{Wave, WaveState};

/// After this many refused first attempts in a row on one node, the provider refuses all.
const REFUSED_RUN: u32 = 40;
/// After this many accepted retries in a row, the provider has recovered.
const ACCEPTED_RUN: u32 = 3;
const MIN_INTERVAL_MS: u64 = 1000;
const MAX_INTERVAL_MS: u64 = 30 * 60 * 1000;

/// What a node has seen of a wave and has not stored yet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen {
    /// The first retry interval of a queue in which mail was held.
    interval: Option<Duration>,
    has_accepted: bool,
    accepted_retries: u32,
    refused_retries: u32,
    refused_run: u32,
}

impl Seen {
    pub(super) fn accepted(&mut self, is_retry: bool) {
        (self.has_accepted, self.refused_run) = (true, 0);
        self.accepted_retries += u32::from(is_retry);
    }

    pub(super) fn refused(&mut self, is_retry: bool, interval: Duration) {
        self.interval = Some(interval);
        self.refused_retries += u32::from(is_retry);
        self.refused_run += u32::from(!is_retry);
    }

    /// Whether the row should change without delay.
    pub(super) const fn changes(&self, wave: &Wave) -> bool {
        self.accepted_retries > 0 || self.refuses_all(wave) != wave.refuses_all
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
        self.accepted_retries += earlier.accepted_retries;
        self.refused_retries += earlier.refused_retries;
    }
}

/// The row after what a node has seen, if that changes it.
pub(super) fn step(wave: &Wave, seen: Seen, now: Timestamp) -> Option<Wave> {
    if !wave.is_active(now.0) {
        return Some(ended(wave, WaveState::Expired, Timestamp(wave.ends_at)));
    }
    let mut next = Wave { refuses_all: seen.refuses_all(wave), ..wave.clone() };
    if let Some(interval) = seen.interval.filter(|_| wave.next_retry_at == 0) {
        let interval_ms = (Timestamp(0) + interval).0.max(wave.retry_interval_ms);
        next.retry_interval_ms = interval_ms.clamp(MIN_INTERVAL_MS, MAX_INTERVAL_MS);
        next.next_retry_at = now.0 + next.retry_interval_ms;
    }
    // After `mtactl schedule`, the retries include some addresses that are really dead.
    if seen.accepted_retries > seen.refused_retries.saturating_mul(ACCEPTED_RUN) {
        next.accepted_retries += seen.accepted_retries;
        next.next_retry_at = now.0;
    } else if seen.refused_retries > 0 {
        next.accepted_retries = 0;
    } else if wave.refuses_all && !next.refuses_all && !wave.has_retried_early {
        (next.has_retried_early, next.next_retry_at) = (true, now.0);
    }
    if next.accepted_retries >= ACCEPTED_RUN {
        return Some(ended(&next, WaveState::Recovered, now));
    }
    (next != *wave).then_some(next)
}

pub(crate) fn ended(wave: &Wave, state: WaveState, at: Timestamp) -> Wave {
    Wave { state: state.into(), ended_at: at.0, refuses_all: false, ..wave.clone() }
}

pub(crate) fn is_retry_due(wave: &Wave, now: Timestamp) -> bool {
    // The node that has held the first mail may have failed before it set the time.
    let at = Some(wave.next_retry_at).filter(|at| *at > 0);
    wave.is_active(now.0) && at.unwrap_or(wave.started_at + MAX_INTERVAL_MS) <= now.0
}

/// The row that a node stores before it retries a recipient, so that no other node does.
pub(crate) fn retrying(wave: &Wave, now: Timestamp) -> Wave {
    let retry_interval_ms = match (wave.retry_interval_ms, wave.accepted_retries) {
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
    match wave.accepted_retries {
        0 => (!wave.is_manual()).then_some(Duration::from_secs(600)),
        _ => Some(Duration::from_secs(10)),
    }
}
