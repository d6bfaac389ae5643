//! Retention by time: how long a partition's log keeps the text of finished mail.
//!
//! A body stays on the disk as long as its entry is in the log, and limits on the size alone would
//! keep it forever on an idle node.

use std::collections::VecDeque;
use std::time::Duration;

use convoy_base::clock::Instant;

/// How long entries that all members have are kept, so that one purge covers many.
const REPLICATED: Duration = Duration::from_secs(10);
/// How long entries are kept for a member that lacks them, if a snapshot costs less than they do.
const REPLACEABLE: Duration = Duration::from_secs(20);
/// How long they are kept otherwise.
const LONGEST: Duration = Duration::from_secs(3600);
/// A snapshot of this size is cheap, however short the log is.
const SMALL_SNAPSHOT_BYTES: u64 = 16 << 20;
/// Entries that are applied within this time share one mark.
const RESOLUTION: Duration = Duration::from_secs(1);

/// The indexes of the entries that have finished mail and when they were applied, oldest first.
#[derive(Default)]
pub(super) struct Retention(VecDeque<(Instant, u64)>);

impl Retention {
    /// Records that the entry at `index` has finished some mail.
    pub(super) fn finished(&mut self, index: u64, now: Instant) {
        match self.0.back_mut() {
            Some((since, upto)) if now < *since + RESOLUTION => *upto = index,
            Some(_) | None => self.0.push_back((now, index)),
        }
    }

    /// Forgets the entries up to `upto`.
    pub(super) fn purge(&mut self, upto: u64) {
        self.0.retain(|(_, index)| *index > upto);
    }

    /// The index up to which the log is due to be purged. All members have it up to `everywhere`.
    pub(super) fn due(&self, now: Instant, everywhere: u64, is_replaceable: bool) -> Option<u64> {
        let for_lagging = self.older_than(if is_replaceable { REPLACEABLE } else { LONGEST }, now);
        // The purge includes the younger entries, or the next one would be due a second later.
        let newest = self.older_than(REPLICATED, now).and(self.0.back());
        newest.map(|(_, upto)| everywhere.min(*upto)).max(for_lagging)
    }

    /// Whether the result of [`Self::due`] depends on the size of a snapshot.
    pub(super) fn is_held_back(&self, now: Instant, everywhere: u64) -> bool {
        self.older_than(REPLACEABLE, now) > Some(everywhere)
    }

    fn older_than(&self, age: Duration, now: Instant) -> Option<u64> {
        let count = self.0.partition_point(|(since, _)| *since + age <= now);
        self.0.get(count.checked_sub(1)?).map(|(_, index)| *index)
    }
}

/// Whether a lagging member is served as well by a snapshot as by the log. The factor keeps a
/// member that is receiving a snapshot from needing another one right afterwards.
pub(super) fn is_replaceable(log_bytes: u64, snapshot_bytes: u64) -> bool {
    snapshot_bytes <= SMALL_SNAPSHOT_BYTES.max(log_bytes / 2)
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn finished_mail_is_kept_longer_for_a_member_that_would_need_a_large_snapshot() {
        let (mut retention, start) = (Retention::default(), monotonic());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (index, second) in [(4, 0), (5, 0), (9, 5)] {
            retention.finished(index, at(second));
        }
        for (second, everywhere, snapshot_mib, expected) in [
            (9, 9, 0, None),
            (10, 9, 0, Some(9)),
            (15, 7, 0, Some(7)),
            (19, 2, 0, Some(2)),
            (20, 2, 50, Some(5)),
            (20, 2, 51, Some(2)),
            (3605, 2, 51, Some(9)),
        ] {
            let is_replaceable = is_replaceable(100 << 20, snapshot_mib << 20);
            let found = retention.due(at(second), everywhere, is_replaceable);
            assert_eq!(found, expected, "{second} {everywhere} {snapshot_mib}");
        }
        retention.purge(9);
        assert_eq!(retention.due(at(9999), 9, true), None);
    }
}
