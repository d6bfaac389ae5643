//! The timing of the cluster: how slow the links between its nodes may be.

use std::time::Duration;

/// The round-trip time that each second of the election timeout allows for.
const ROUND_TRIP_PER_SECOND: Duration = Duration::from_millis(150);
/// The longest round trip that the fixed leases of the cluster-wide limits allow for.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

/// The settings that adapt a cluster to the links between its nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterTiming {
    /// How long a leader may be silent before it is replaced.
    pub election_timeout: Duration,
}

impl ClusterTiming {
    /// The longest round trip between two nodes that the timeouts allow for.
    #[must_use]
    pub fn max_round_trip(self) -> Duration {
        let seconds = u32::try_from(self.election_timeout.as_secs()).unwrap_or(u32::MAX);
        ROUND_TRIP_PER_SECOND.saturating_mul(seconds).min(MAX_ROUND_TRIP)
    }
}
