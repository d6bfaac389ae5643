//! What the heartbeats tell about the links to the other nodes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;

/// The number of recent calls whose minimum is a link's round-trip time. The minimum tells distance
/// from load, which delays only some calls.
const SAMPLES: usize = 16;
/// How long the delay of a reply is remembered.
const DELAY_WINDOW: Duration = Duration::from_secs(5);
/// Replies that arrive within this time count as one, because one pause has delayed them all.
const BURST: Duration = Duration::from_millis(100);
/// This many of the longest delays are ignored, so that a single pause does not slow a failover.
const OUTLIERS: usize = 2;
/// A heartbeat that is answered later than this leaves too little of openraft's lease.
const SLOW_REPLY: Duration = Duration::from_millis(100);

/// The recent delays of the heartbeats to each node.
#[derive(Debug, Default)]
pub(super) struct Links(BTreeMap<NodeId, Link>);

#[derive(Debug, Default)]
struct Link {
    round_trips: VecDeque<Duration>,
    /// When each burst of replies began and its longest delay, oldest first.
    delays: VecDeque<(Instant, Duration)>,
}

impl Links {
    /// Records how long `node` took to accept a call, which does not involve its disk.
    pub(super) fn record_round_trip(&mut self, node: NodeId, took: Duration) {
        let round_trips = &mut self.0.entry(node).or_default().round_trips;
        round_trips.push_front(took);
        round_trips.truncate(SAMPLES);
    }

    /// Records that `node` has answered a heartbeat.
    pub(super) fn record_reply(&mut self, node: NodeId, sent: Instant, now: Instant) {
        let delays = &mut self.0.entry(node).or_default().delays;
        let delay = now.saturating_duration_since(sent);
        match delays.back_mut() {
            Some((began, longest)) if now < *began + BURST => *longest = delay.max(*longest),
            _ => {
                delays.retain(|(at, _)| now < *at + DELAY_WINDOW);
                delays.push_back((now, delay));
            }
        }
    }

    /// By how much the lease of `node` must be extended, if it keeps answering slowly.
    pub(super) fn needed_extension(&self, node: NodeId, now: Instant) -> Option<Duration> {
        let recent = self.0.get(&node)?.delays.iter().filter(|(at, _)| now < *at + DELAY_WINDOW);
        let mut slow: Vec<Duration> =
            recent.map(|(_, delay)| *delay).filter(|delay| *delay > SLOW_REPLY).collect();
        slow.sort_unstable();
        // The extension must last until the reply to the next heartbeat has arrived.
        slow.into_iter().nth_back(OUTLIERS).map(|delay| delay * 2 + SLOW_REPLY)
    }

    /// The round-trip time to the nearest majority of a group whose other voters are `others`.
    pub(super) fn to_quorum(&self, others: &[NodeId]) -> Duration {
        let of = |node: &NodeId| self.0.get(node)?.round_trips.iter().min().copied();
        let mut known: Vec<Duration> = others.iter().filter_map(of).collect();
        known.sort_unstable();
        known.into_iter().take(others.len().div_ceil(2)).next_back().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn the_quorum_is_as_far_as_the_last_follower_that_it_needs() {
        let mut links = Links::default();
        for (node, ms) in [(2, 80), (3, 1), (3, 400), (4, 30), (5, 150)] {
            links.record_round_trip(NodeId(node), Duration::from_millis(ms));
        }
        for (others, expected_ms) in
            [(&[][..], 0), (&[2], 80), (&[2, 3], 1), (&[2, 9], 80), (&[2, 3, 4, 5], 30)]
        {
            let others: Vec<NodeId> = others.iter().copied().map(NodeId).collect();
            assert_eq!(links.to_quorum(&others).as_millis(), expected_ms, "{others:?}");
        }
    }

    #[test]
    fn only_repeatedly_slow_replies_need_an_extension_and_only_for_a_while() {
        let start = monotonic();
        let at = |ms| start + Duration::from_millis(ms);
        // Each reply has the time of its heartbeat and its own.
        for (replies, expected_ms) in [
            (&[(0, 5), (200, 205), (400, 405)][..], None),
            (&[(0, 1000), (200, 1000), (400, 1001), (600, 1001), (1200, 1205)], None),
            (&[(0, 150), (200, 350), (400, 550)], Some(400)),
            (&[(0, 900), (1000, 1300), (1400, 1405), (1600, 2000)], Some(700)),
        ] {
            let mut links = Links::default();
            for (sent, received) in replies {
                links.record_reply(NodeId(2), at(*sent), at(*received));
            }
            let expected = expected_ms.map(Duration::from_millis);
            assert_eq!(links.needed_extension(NodeId(2), at(2000)), expected, "{replies:?}");
            assert_eq!(links.needed_extension(NodeId(3), at(2000)), None);
            assert_eq!(links.needed_extension(NodeId(2), at(2000) + DELAY_WINDOW), None);
        }
    }
}
