//! Clocks of other nodes, as heartbeats tell them.
//!
//! What the meta group knows begins and ends for all nodes at once, at the times of its entries. Were a
//! leader's clock a year ahead, credentials that were taken back would be forgotten as long as they
//! still open a door, and what is counted by days or replaced weekly would stand still for a year. So such
//! a leader goes by the clocks of most nodes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::NodeId;
use parking_lot::Mutex;

/// Clocks that differ by no more are good enough.
const APART: Duration = Duration::from_secs(300);
/// A clock that was told of longer ago does not count.
const RECENT: Duration = Duration::from_secs(60);

/// What the clocks of other nodes said last, and when that was.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    told: Mutex<BTreeMap<NodeId, (Timestamp, Instant)>>,
    /// The log has been told that the clock of this node is wrong.
    is_wrong: AtomicBool,
}

impl Clocks {
    /// A node has told its time. Earlier versions tell none.
    pub(crate) fn hear(&self, node: NodeId, time: Timestamp) {
        if time != Timestamp::default() {
            self.told.lock().insert(node, (time, monotonic()));
        }
    }

    /// The time by the clock of this node, or by those of most nodes if that is far off.
    pub(crate) fn now(&self) -> Timestamp {
        let own = Timestamp::now();
        let most = self.most(own, monotonic());
        let is_wrong = most.since(own).max(own.since(most)) > APART;
        if self.is_wrong.swap(is_wrong, Ordering::Relaxed) != is_wrong {
            if is_wrong {
                tracing::warn!("the clock of this node is wrong: for most others it is {most}");
            } else {
                tracing::info!("the clock of this node is right again");
            }
        }
        if is_wrong { most } else { own }
    }

    /// What most clocks say, this node's among them. Where they are divided it is right.
    fn most(&self, own: Timestamp, now: Instant) -> Timestamp {
        let told = self.told.lock();
        let ago = told.values().map(|(time, at)| (*time, now.saturating_duration_since(*at)));
        let others = ago.filter(|(_, ago)| *ago < RECENT).map(|(time, ago)| time + ago);
        let mut all: Vec<Timestamp> = others.chain([own]).collect();
        all.sort_unstable();
        own.clamp(all[(all.len() - 1) / 2], all[all.len() / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_clocks_are_right_and_in_doubt_the_own_one() {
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
            let clocks = Clocks::default();
            for (node, time) in (2..).zip(others) {
                clocks.told.lock().insert(NodeId(node), (Timestamp(*time), now));
            }
            assert_eq!(clocks.most(Timestamp(own), now), Timestamp(expected), "{own} {others:?}");
            let later = clocks.most(Timestamp(own), now + RECENT);
            assert_eq!(later, Timestamp(own), "nobody was heard lately");
        }
    }
}
