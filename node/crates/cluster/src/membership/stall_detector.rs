//! Apply stall detection: notices when a group has committed entries but its applied index does not
//! advance.
//!
//! Two other nodes are enough to commit an entry. A leader whose own disk hangs therefore stays
//! leader but cannot apply anything, so its partition neither accepts nor sends mail.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::GroupId;
use convoy_state::model::RaftGroupStatus;

/// How long the applied index must stand still to count as a stall. A disk that is merely slow
/// makes progress within this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// For each group that had unapplied entries at the last check: its applied index, and since when
/// it has had that value.
#[derive(Debug, Default)]
pub(crate) struct StallDetector(BTreeMap<GroupId, (u64, Instant)>);

impl StallDetector {
    /// Checks a group. Returns true if it has been stalled for too long.
    pub(crate) fn is_stalled(&mut self, stats: &RaftGroupStatus, now: Instant) -> bool {
        let RaftGroupStatus { group, committed, applied, .. } = *stats;
        if committed <= applied {
            self.0.remove(&group);
            return false;
        }
        let (was_at, since) = self.0.entry(group).or_insert((applied, now));
        if *was_at != applied {
            (*was_at, *since) = (applied, now);
        }
        now.saturating_duration_since(*since) >= STALL_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn group_is_stalled_when_committed_entries_stay_unapplied() {
        let start = monotonic();
        // Each sample is the seconds since the start, the commit index and the applied index.
        for (looks, expected) in [
            (&[(0, 9, 8), (4, 9, 8), (5, 9, 8)][..], true),
            (&[(0, 9, 8), (4, 20, 12), (8, 20, 12)], false),
            (&[(0, 8, 8), (60, 9, 8)], false),
            (&[(0, 9, 8), (3, 9, 9), (60, 10, 9)], false),
            (&[(0, 9, 8), (60, 99, 8)], true),
        ] {
            let mut detector = StallDetector::default();
            let mut last = false;
            for (second, committed, applied) in looks {
                let (committed, applied) = (*committed, *applied);
                let stats = RaftGroupStatus { committed, applied, ..RaftGroupStatus::default() };
                last = detector.is_stalled(&stats, start + Duration::from_secs(*second));
            }
            assert_eq!(last, expected, "{looks:?}");
        }
    }
}
