//! Follower lag: detects when a replica is too far behind to be sent log entries.
//!
//! openraft does not purge entries that may still be in flight to a follower. A replica that is
//! slower than the incoming mail, or whose disk hangs, would therefore pin everything that it lacks
//! on the leader's disk. So its replication stream is ended when it lacks entries that the log has
//! released for purging, and it gets a snapshot instead.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The grace period for a replica to receive released entries. Entries that were only just released
/// are usually already in flight.
const GRACE: Duration = Duration::from_secs(5);

/// Tracks how far a replica's log lags behind the entries released for purging.
pub(super) struct FollowerLag {
    /// The index up to which the replica has the log.
    upto: u64,
    /// The index up to which the log is no longer retained for any replica.
    given_up: watch::Receiver<u64>,
    /// If the replica lacks released entries: the index that it must reach, and the deadline for
    /// that.
    lacks: Option<(u64, Instant)>,
}

impl FollowerLag {
    /// Starts tracking a replica that has the log up to `upto`.
    pub(super) const fn new(upto: u64, given_up: watch::Receiver<u64>) -> Self {
        Self { upto, given_up, lacks: None }
    }

    /// Records that the replica has the log up to `upto`.
    pub(super) fn has(&mut self, upto: u64) {
        self.upto = self.upto.max(upto);
        self.lacks = self.lacks.filter(|(lacks, _)| *lacks > self.upto);
    }

    /// Resolves when the replica has lacked released entries for longer than the grace period.
    pub(super) async fn too_far(&mut self) {
        if self.lacks.is_none() {
            let upto = self.upto;
            let given_up = self.given_up.wait_for(|given_up| *given_up > upto).await.map(|to| *to);
            // If the log was dropped, it releases no more entries.
            let Ok(given_up) = given_up else { return std::future::pending().await };
            self.lacks = Some((given_up, Instant::now() + GRACE));
        }
        if let Some((_, until)) = self.lacks {
            sleep_until(until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_replica_has_a_grace_period_to_receive_released_entries() {
        let log = watch::Sender::new(5);
        let mut behind = FollowerLag::new(5, log.subscribe());
        assert!(behind.too_far().now_or_never().is_none() && behind.lacks.is_none());
        log.send_replace(9);
        assert!(behind.too_far().now_or_never().is_none());
        behind.has(8);
        let since = behind.lacks;
        assert!(since.is_some() && behind.too_far().now_or_never().is_none());
        assert_eq!(behind.lacks, since, "partial progress does not extend the deadline");
        behind.has(9);
        assert_eq!(behind.lacks, None);
        log.send_replace(10);
        assert!(behind.too_far().now_or_never().is_none());
        behind.lacks = behind.lacks.map(|(lacks, until)| (lacks, until - GRACE));
        behind.too_far().await;
    }
}
