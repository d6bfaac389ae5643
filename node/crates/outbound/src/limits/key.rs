//! The definition of a limit: its name, its size, and the units in which it is divided between
//! nodes.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::QueueName;
use convoy_config::settings::Rate;

/// A rate limit (on recipients or bytes) allows a burst of 1/`BURST_DIVISOR` of its allowance per
/// period. The sustained rate is lowered to compensate, so that no period exceeds the allowance.
const BURST_DIVISOR: u64 = 50;
const SMOOTH_BURST_DIVISOR: u64 = 10_000;

/// The name of a cluster-wide limit: a directive and the object that it applies to. Nodes identify
/// limits to each other by this text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LimitKey(Arc<str>);

impl LimitKey {
    /// The key of a limit on one queue.
    #[must_use]
    pub fn of_queue(directive: &str, queue: &QueueName) -> Self {
        Self(format!("{directive} {queue}").into())
    }

    /// The key of a limit on one source address of one queue.
    #[must_use]
    pub fn of_source(directive: &str, queue: &QueueName, source: IpAddr) -> Self {
        Self(format!("{directive} {queue} {source}").into())
    }

    /// The key of a limit on one remote host and one source address, across all queues.
    #[must_use]
    pub fn of_host(directive: &str, host: &str, source: IpAddr) -> Self {
        Self(format!("{directive} {host}/* {source}").into())
    }

    /// The key of a limit across all queues of a virtual MTA.
    #[must_use]
    pub fn of_vmta(directive: &str, vmta: &str) -> Self {
        Self(format!("{directive} */{vmta}").into())
    }

    /// Creates a key from its text, as received from another node.
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        Self(text.into())
    }

    /// Whether several queues compete for the limit, which is so unless the key names one queue.
    pub fn spans_queues(&self) -> bool {
        self.0.split(' ').nth(1).is_none_or(|of| of.starts_with("*/") || of.ends_with("/*"))
    }

    /// Whether the limit is one on a remote host.
    pub fn is_of_host(&self) -> bool {
        self.0.split(' ').nth(1).is_some_and(|of| of.ends_with("/*"))
    }

    /// The key as text: the directive, followed by the object that it applies to.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LimitKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitKind {
    /// Concurrent connections.
    Places,
    /// Events per period, spaced evenly.
    Events {
        /// The burst size: how many events may happen at once.
        step: u64,
        /// The minimum time between bursts when one node has the whole limit.
        gap: Duration,
    },
}

/// A configured limit, expressed in units that can be divided between nodes.
///
/// A node with `n` units of a rate sends at most `n` events in any period, regardless of its
/// history, so the shares add up to the whole limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitSpec {
    /// The name of the limit.
    pub key: LimitKey,
    /// What the limit counts.
    pub measure: LimitKind,
    /// The total for the whole cluster; never 0.
    pub units: u64,
    /// The period of a rate limit; zero for a connection limit.
    pub period: Duration,
}

impl LimitSpec {
    /// A limit on connections.
    pub fn connections(key: LimitKey, limit: u32) -> Self {
        let units = u64::from(limit).max(1);
        Self { key, measure: LimitKind::Places, units, period: Duration::ZERO }
    }

    /// A limit on events per period.
    pub fn events(key: LimitKey, rate: Rate) -> Self {
        Self::with_burst(key, rate, BURST_DIVISOR)
    }

    /// Like [`Self::events`], with so small a burst that the sustained rate is nearly the limit.
    pub fn smooth(key: LimitKey, rate: Rate) -> Self {
        Self::with_burst(key, rate, SMOOTH_BURST_DIVISOR)
    }

    fn with_burst(key: LimitKey, rate: Rate, divisor: u64) -> Self {
        let units = rate.events.max(1);
        let step = (units / divisor).max(1);
        let gap = rate.period.mul_f64(to_f64(step) / to_f64(units));
        Self { key, measure: LimitKind::Events { step, gap }, units, period: rate.period }
    }

    /// Whether this limit is higher than another of the same kind.
    #[must_use]
    pub fn allows_more_than(&self, other: &Self) -> bool {
        let scaled = |units, period: Duration| u128::from(units) * period.as_millis().max(1);
        scaled(self.units, other.period) > scaled(other.units, self.period)
    }

    /// The burst size; unlimited for a connection limit.
    pub const fn burst(&self) -> u64 {
        match self.measure {
            LimitKind::Places => u64::MAX,
            LimitKind::Events { step, .. } => step,
        }
    }

    /// The minimum time between bursts; zero for a connection limit.
    #[must_use]
    pub const fn gap(&self) -> Duration {
        match self.measure {
            LimitKind::Places => Duration::ZERO,
            LimitKind::Events { gap, .. } => gap,
        }
    }

    /// The sustained rate of a node that has `share` units, or `None` if the share is too small for
    /// any event.
    pub fn sustained_rate(&self, share: u64) -> Option<Rate> {
        let LimitKind::Events { step, .. } = self.measure else { return None };
        let events = (share + 1).checked_sub(step).filter(|events| *events > 0)?;
        Some(Rate { events, period: self.period })
    }
}

/// Converts to `f64`, which is exact because limits are far below 2^53.
#[expect(clippy::cast_precision_loss, reason = "configured limits are far below 2^53")]
pub(crate) const fn to_f64(number: u64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_size_and_sustained_rate_add_up_to_the_share() {
        for events in [1, 3, 49, 50, 99, 1000, 100_000] {
            let rate = Rate { events, period: Duration::from_secs(3600) };
            let bound = LimitSpec::events(LimitKey::from_text("k"), rate);
            for share in 1..=events.min(2000) {
                let Some(pace) = bound.sustained_rate(share) else { continue };
                assert_eq!(pace.events + bound.burst() - 1, share);
            }
            assert!(bound.sustained_rate(events).is_some() && bound.sustained_rate(0).is_none());
        }
    }

    #[test]
    fn keys_name_the_directive_and_its_object() {
        let queue: QueueName = "x.example/v".parse().unwrap();
        assert_eq!(LimitKey::of_queue("max-msg-rate", &queue).as_str(), "max-msg-rate x.example/v");
        assert_eq!(LimitKey::of_vmta("max-smtp-out", "v").as_str(), "max-smtp-out */v");
        let key =
            LimitKey::of_host("mx-connection-limit", "mx.example", "10.0.0.1".parse().unwrap());
        assert_eq!(key.as_str(), "mx-connection-limit mx.example/* 10.0.0.1");
        let of_source = LimitKey::of_source("k", &queue, "10.0.0.1".parse().unwrap());
        let of_queue = LimitKey::of_queue("k", &queue);
        let keys =
            [key, LimitKey::of_vmta("k", "v"), LimitKey::from_text("k"), of_source, of_queue];
        assert_eq!(keys.map(|key| key.spans_queues()), [true, true, true, false, false]);
    }
}
