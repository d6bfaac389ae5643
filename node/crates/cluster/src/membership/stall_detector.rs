//! Stall detection: notices when a group has committed entries but its applied index does not
//! advance, and when a step that the watchdog lists does not end.
//!
//! Two other nodes are enough to commit an entry. A leader whose own disk hangs therefore stays
//! leader but cannot apply anything, so its partition neither accepts nor sends mail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::GroupId;
use convoy_state::model::RaftGroupStatus;
use convoy_state::watchdog::Step;

/// How long the applied index or a step must stand still to count as a stall. A disk that is merely
/// slow makes progress within this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A longer time between two checks counts as this much, because the whole process was paused.
const MAX_GAP: Duration = Duration::from_secs(1);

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

/// What is stalled on a node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Stall {
    /// The groups that the node cannot lead; never empty.
    pub groups: Vec<GroupId>,
    /// The evidence, for the operator.
    pub detail: String,
}

/// Follows the progress of all replicas and watched tasks of a node.
#[derive(Debug)]
pub(crate) struct Stalls {
    checked: Instant,
    /// A clock that stands still while the process is paused.
    running: Instant,
    replicas: StallDetector,
    /// When each unfinished step was first seen.
    steps: BTreeMap<u64, Instant>,
}

impl Stalls {
    pub(crate) fn new(now: Instant) -> Self {
        let (replicas, steps) = Default::default();
        Self { checked: now, running: now, replicas, steps }
    }

    /// Takes the status of all groups and the watchdog's unfinished steps.
    pub(crate) fn check(
        &mut self,
        groups: &[RaftGroupStatus],
        steps: &[Step],
        now: Instant,
    ) -> Option<Stall> {
        self.running += now.saturating_duration_since(self.checked).min(MAX_GAP);
        self.checked = now;
        let (mut stalled, mut details) = (BTreeSet::new(), BTreeSet::new());
        for stats in groups.iter().filter(|stats| self.replicas.is_stalled(stats, self.running)) {
            stalled.insert(stats.group);
            details.insert(format!("its replica of {} applies no entries", stats.group));
        }
        self.steps.retain(|number, _| steps.iter().any(|step| step.number == *number));
        for &Step { number, task, affects, has_panicked } in steps {
            let since = *self.steps.entry(number).or_insert(self.running);
            if has_panicked {
                details.insert(format!("its {task} has panicked, so it needs a restart"));
            } else if self.running >= since + STALL_TIMEOUT {
                details.insert(format!("its {task} hangs"));
            } else {
                continue;
            }
            stalled.extend(groups.iter().map(|it| it.group).filter(|it| affects.includes(*it)));
        }
        let detail = Vec::from_iter(details).join("; ");
        (!stalled.is_empty()).then(|| Stall { groups: Vec::from_iter(stalled), detail })
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;
    use convoy_state::watchdog::Affects;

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

    /// The stall after checks at `seconds`, while accounting has `unapplied` entries.
    fn after(seconds: &[u64], unapplied: u64, step: impl Fn(u64) -> Step) -> Option<Stall> {
        let mut groups = [GroupId::META, GroupId::ACCOUNTING, GroupId::partition(0)]
            .map(|group| RaftGroupStatus { group, ..RaftGroupStatus::default() });
        groups[1].committed = unapplied;
        let start = monotonic();
        let (mut stalls, mut last) = (Stalls::new(start), None);
        for second in seconds {
            last = stalls.check(&groups, &[step(*second)], start + Duration::from_secs(*second));
        }
        last
    }

    #[test]
    fn a_stall_names_its_evidence_and_only_the_groups_that_it_affects() {
        const SIX: &[u64] = &[0, 1, 2, 3, 4, 5];
        let step =
            |number| Step { number, task: "task", affects: Affects::META, has_panicked: false };
        let stall = |groups: &[GroupId], detail: &str| {
            Some(Stall { groups: groups.to_vec(), detail: detail.to_owned() })
        };
        assert_eq!(after(SIX, 0, step), None, "every check sees another step");
        assert_eq!(after(&SIX[1..], 1, |_| step(1)), None, "too early");
        assert_eq!(after(&[0, 60], 1, |_| step(1)), None, "the process was paused");
        assert_eq!(after(SIX, 0, |_| step(1)), stall(&[GroupId::META], "its task hangs"));
        let both = "its replica of accounting applies no entries; its task hangs";
        assert_eq!(after(SIX, 1, |_| step(1)), stall(&[GroupId::META, GroupId::ACCOUNTING], both));
        let panic = Step { affects: Affects::Partitions, has_panicked: true, ..step(1) };
        let detail = "its task has panicked, so it needs a restart";
        assert_eq!(after(&[0], 0, |_| panic), stall(&[GroupId::partition(0)], detail));
    }
}
