//! Whether the next sync waits for the groups whose mail was in the last one.
//!
//! A busy partition brings its next entry a moment after the last one is committed. If anything else is
//! to be written just then, be it a few bytes of another group, the entry misses that sync and waits for
//! two. Two busy partitions would miss each other's for ever. So on a slow disk the others wait for that
//! moment.
//!
//! In a cluster the next entry comes only when a second disk has answered, too. There this is mostly in
//! vain, and is tried less and less.

use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::GroupId;

use crate::proposer::linger_backoff::Distrust;

/// A quicker sync is over before a group could be back.
const WORTH: Duration = Duration::from_micros(1500);
/// Groups are waited for half as long as a sync takes, but no longer than this.
const LONGEST: Duration = Duration::from_micros(1500);

/// The groups that are expected back.
#[derive(Debug, Default)]
pub(super) struct Regulars {
    /// Those that are not back yet.
    away: Vec<GroupId>,
    /// When they are given up; none while nobody is waited for.
    until: Option<Instant>,
    is_waiting: bool,
    /// How long the last sync took.
    took: Duration,
    distrust: Distrust,
}

impl Regulars {
    /// A sync that `took` so long has stored mail of these groups.
    pub(super) fn synced(
        &mut self,
        now: Instant,
        took: Duration,
        groups: impl Iterator<Item = GroupId>,
    ) {
        match (std::mem::take(&mut self.is_waiting), self.away.is_empty()) {
            (true, true) => self.distrust.paid(),
            (true, false) => self.distrust.in_vain(),
            (false, _) => {}
        }
        // One slow sync says nothing of the next one.
        let usual = took.min(std::mem::replace(&mut self.took, took));
        self.until = (usual >= WORTH).then(|| now + (usual / 2).min(LONGEST));
        self.away.clear();
        self.away.extend(groups);
    }

    /// A group has brought something to be written.
    pub(super) fn came(&mut self, group: GroupId) {
        self.away.retain(|away| *away != group);
    }

    /// How long the batch waits for more, now that it has all that has come.
    pub(super) fn wait(&mut self, now: Instant) -> Option<Duration> {
        let until = self.until.filter(|until| now < *until && !self.away.is_empty())?;
        self.is_waiting = self.is_waiting || self.distrust.allows();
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

    /// How long a write of another group waits, right after a sync with mail of the busy one.
    fn wait_after(regulars: &mut Regulars, took: Duration) -> Option<Duration> {
        let now = monotonic();
        regulars.synced(now, took, [BUSY].into_iter());
        regulars.came(OTHER);
        regulars.wait(now)
    }

    #[test]
    fn others_wait_only_where_syncs_are_slow() {
        let mut regulars = Regulars::default();
        for (took, expected) in
            [(1, None), (900, None), (2, Some(MS)), (9, Some(MS)), (9, Some(LONGEST)), (1, None)]
        {
            assert_eq!(wait_after(&mut regulars, took * MS), expected, "{took}");
            regulars.came(BUSY);
            assert_eq!(regulars.wait(monotonic()), None, "it is back");
        }
    }

    #[test]
    fn a_group_that_does_not_come_back_is_hardly_waited_for() {
        let mut regulars = Regulars::default();
        let waits = (0..2000).filter_map(|_| wait_after(&mut regulars, 5 * MS)).count();
        assert!((5..20).contains(&waits), "{waits}");
    }
}
