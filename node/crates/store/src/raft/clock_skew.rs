//! Clock skew detection, from the timestamps in heartbeats.
//!
//! The timestamps of the meta group's entries determine, for all nodes, when shared state takes
//! effect and expires. If a leader's clock were a year ahead, revocations would be deleted while
//! the revoked certificates were still valid, and daily counters and weekly rotations would stall
//! for a year. A leader with such a clock therefore uses the time of the majority of nodes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::NodeId;
use parking_lot::Mutex;

/// The largest clock skew that is tolerated.
const MAX_SKEW: Duration = Duration::from_secs(300);
/// A peer's clock reading older than this is ignored.
const MAX_READING_AGE: Duration = Duration::from_secs(60);

/// The latest clock reading of each other node, and when it was received.
#[derive(Debug, Default)]
pub(crate) struct PeerClocks {
    readings: Mutex<BTreeMap<NodeId, (Timestamp, Instant)>>,
    /// Whether this node's clock is currently considered wrong, so that only changes are logged.
    is_wrong: AtomicBool,
}

impl PeerClocks {
    /// Records the time reported by a node. Older versions report none (zero).
    pub(crate) fn record(&self, node: NodeId, time: Timestamp) {
        if time != Timestamp::default() {
            self.readings.lock().insert(node, (time, monotonic()));
        }
    }

    /// The current time by this node's clock, or by the majority's if the local clock is far off.
    pub(crate) fn now(&self) -> Timestamp {
        let own = Timestamp::now();
        let most = self.median(own, monotonic());
        let is_wrong = most.since(own).max(own.since(most)) > MAX_SKEW;
        if self.is_wrong.swap(is_wrong, Ordering::Relaxed) != is_wrong {
            if is_wrong {
                tracing::warn!(
                    "the clock of this node is wrong: the time on most other nodes is {most}"
                );
            } else {
                tracing::info!("the clock of this node is right again");
            }
        }
        if is_wrong { most } else { own }
    }

    /// The median of all clocks, including the local one. With an even split, the value closest to
    /// the local clock wins.
    fn median(&self, own: Timestamp, now: Instant) -> Timestamp {
        let told = self.readings.lock();
        let ago = told.values().map(|(time, at)| (*time, now.saturating_duration_since(*at)));
        let others = ago.filter(|(_, ago)| *ago < MAX_READING_AGE).map(|(time, ago)| time + ago);
        let mut all: Vec<Timestamp> = others.chain([own]).collect();
        all.sort_unstable();
        own.clamp(all[(all.len() - 1) / 2], all[all.len() / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_clock_wins_and_a_tie_favours_the_local_one() {
        let now = monotonic();
        for (own, others, expected) in [
            (900, &[][..], 900),
            (900, &[10], 900),
            (900, &[10, 11], 11),
            (10, &[900, 11], 11),
            (900, &[10, 900], 900),
            (900, &[10, 11, 899], 899),
            (900, &[10, 11, 12], 12),
            (1, &[10, 11, 12], 10),
        ] {
            let clocks = PeerClocks::default();
            for (node, time) in (2..).zip(others) {
                clocks.readings.lock().insert(NodeId(node), (Timestamp(*time), now));
            }
            assert_eq!(clocks.median(Timestamp(own), now), Timestamp(expected), "{own} {others:?}");
            let later = clocks.median(Timestamp(own), now + MAX_READING_AGE);
            assert_eq!(later, Timestamp(own), "all readings are stale");
        }
    }
}
