//! Group commit delay for fsync: decides whether the next sync waits for the groups that had mail
//! in the previous one.
//!
//! A busy partition submits its next entry just after the previous one is committed. If any other
//! write starts a sync at that moment, even a few bytes from another group, the entry misses that
//! sync and has to wait for two. Two busy partitions would miss each other's syncs indefinitely. So
//! on a slow disk, other writes wait briefly for the busy groups.
//!
//! In a cluster the next entry arrives only after a second node's disk has synced too. The delay is
//! then mostly useless, and backs off exponentially.

use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::GroupId;

use crate::proposer::linger::LingerBackoff;

/// If syncs take less time than this, no delay is used: such a sync finishes before a busy group
/// could submit its next write.
const MIN_SYNC_TIME: Duration = Duration::from_micros(1500);
/// The upper limit of the delay, which is otherwise half the duration of a sync.
const MAX_DELAY: Duration = Duration::from_micros(1500);

/// Decides whether to delay a sync, by tracking the groups that are expected to write again soon.
#[derive(Debug, Default)]
pub(super) struct SyncLinger {
    /// The expected groups that have not written yet.
    expected: Vec<GroupId>,
    /// The deadline for the expected groups; `None` if there is to be no delay.
    until: Option<Instant>,
    is_waiting: bool,
    /// How long the last sync took.
    took: Duration,
    backoff: LingerBackoff,
}

impl SyncLinger {
    /// Records a sync that took `took` and stored mail of these groups.
    pub(super) fn synced(
        &mut self,
        now: Instant,
        took: Duration,
        groups: impl Iterator<Item = GroupId>,
    ) {
        match (std::mem::take(&mut self.is_waiting), self.expected.is_empty()) {
            (true, true) => self.backoff.record_hit(),
            (true, false) => self.backoff.record_miss(),
            (false, _) => {}
        }
        // Use the faster of the last two syncs, because a single slow sync does not predict the
        // next.
        let usual = took.min(std::mem::replace(&mut self.took, took));
        self.until = (usual >= MIN_SYNC_TIME).then(|| now + (usual / 2).min(MAX_DELAY));
        self.expected.clear();
        self.expected.extend(groups);
    }

    /// Records that a group has submitted a write.
    pub(super) fn record_write(&mut self, group: GroupId) {
        self.expected.retain(|away| *away != group);
    }

    /// How much longer the batch should wait, once it has collected all pending writes.
    pub(super) fn wait(&mut self, now: Instant) -> Option<Duration> {
        let until = self.until.filter(|until| now < *until && !self.expected.is_empty())?;
        self.is_waiting = self.is_waiting || self.backoff.allows();
        self.is_waiting.then(|| until - now)
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const BUSY: GroupId = GroupId(2);
    const OTHER: GroupId = GroupId(3);

    /// How long another group's write is delayed right after a sync that stored mail of the busy
    /// group.
    fn wait_after(regulars: &mut SyncLinger, took: Duration) -> Option<Duration> {
        let now = monotonic();
        regulars.synced(now, took, [BUSY].into_iter());
        regulars.record_write(OTHER);
        regulars.wait(now)
    }

    #[test]
    fn other_groups_wait_only_if_syncs_are_slow() {
        let mut regulars = SyncLinger::default();
        for (took, expected) in
            [(1, None), (900, None), (2, Some(MS)), (9, Some(MS)), (9, Some(MAX_DELAY)), (1, None)]
        {
            assert_eq!(wait_after(&mut regulars, took * MS), expected, "{took}");
            regulars.record_write(BUSY);
            assert_eq!(regulars.wait(monotonic()), None, "the busy group has returned");
        }
    }

    #[test]
    fn a_group_that_does_not_return_is_rarely_waited_for() {
        let mut regulars = SyncLinger::default();
        let waits = (0..2000).filter_map(|_| wait_after(&mut regulars, 5 * MS)).count();
        assert!((5..20).contains(&waits), "{waits}");
    }
}
