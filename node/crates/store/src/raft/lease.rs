//! Extended leases: a follower's promise to elect no other leader for longer than openraft's lease.
//!
//! openraft's lease is fixed when a group starts, and is short so that failover is fast. A leader
//! whose heartbeats are answered slowly asks its followers for a longer one. Each follower grants
//! as much as its own configuration allows, and names the length in its reply.
//!
//! A leader never relies on a lease that a follower does not honour:
//!
//! - The leader relies only on lengths that followers have named, never on its own configuration,
//!   so it does not matter which nodes have applied a new configuration.
//! - The leader counts a lease from when it sent the heartbeat, the follower from when it arrived.
//! - The follower records the promise before Raft sees the heartbeat, and checks it again after
//!   Raft has granted a vote. So a heartbeat is either rejected for its term, or blocks the vote.
//! - A promise is never shortened. After a restart, the follower assumes that it has just made the
//!   longest promise that it can have made (see [`super::lease_offer`]).
//!
//! A leader waives the promise by transferring its leadership or by campaigning again.

use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use tonic::metadata::MetadataMap;

/// The gRPC metadata key of the lease that a batch of heartbeats asks for, and that its response
/// grants. Older versions ignore it.
const LEASE_KEY: &str = "convoy-lease-ms";

pub(super) fn write(metadata: &mut MetadataMap, lease: Duration) {
    metadata.insert(LEASE_KEY, u32::try_from(lease.as_millis()).unwrap_or(u32::MAX).into());
}

pub(super) fn read(metadata: &MetadataMap) -> Option<Duration> {
    let ms: u32 = metadata.get(LEASE_KEY)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(ms.into()))
}

/// What a follower has promised to the leader of one group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Promise {
    /// The leader that relies on the promise, if that is known.
    to: Option<NodeId>,
    until: Option<Instant>,
}

impl Promise {
    /// Promises to elect no node but `to` before `until`.
    pub(super) fn extend(&mut self, to: Option<NodeId>, until: Instant) {
        *self = Self { to, until: self.until.max(Some(until)) };
    }

    /// When the promise ends.
    pub(super) const fn until(self) -> Option<Instant> {
        self.until
    }

    /// Whether the promise forbids a vote for `candidate`, which may be this node.
    pub(super) fn forbids(self, candidate: NodeId, now: Instant) -> bool {
        self.to != Some(candidate) && self.until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_promise_binds_against_other_candidates_and_is_never_shortened() {
        let start = monotonic();
        let at = |ms| start + Duration::from_millis(ms);
        let mut promise = Promise::default();
        assert!(!promise.forbids(NodeId(2), start));
        promise.extend(Some(NodeId(1)), at(7000));
        promise.extend(Some(NodeId(1)), at(1200));
        for (candidate, ms, expected) in [(2, 6999, true), (2, 7000, false), (1, 0, false)] {
            assert_eq!(promise.forbids(NodeId(candidate), at(ms)), expected, "{candidate} {ms}");
        }
        promise.extend(None, at(0));
        assert!(promise.forbids(NodeId(1), at(6999)), "the leader is no longer known");
    }
}
