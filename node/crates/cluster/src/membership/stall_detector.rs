//! Notices that the state of a group does not go on, though there are entries for it.
//!
//! Two other nodes are enough to commit an entry. So a leader whose own disk does not answer any more
//! goes on leading, and can apply nothing: its partition takes no mail, and sends none.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::GroupId;
use convoy_state::model::GroupFigures;

/// A disk that is only slow lets a state go on within this time.
const PATIENCE: Duration = Duration::from_secs(5);

/// States that had something to apply when they were last looked at: how far they were, and since when.
#[derive(Debug, Default)]
pub(crate) struct Standstill(BTreeMap<GroupId, (u64, Instant)>);

impl Standstill {
    /// Looks at a group. True when it has stood still for too long.
    pub(crate) fn sees(&mut self, figures: &GroupFigures, now: Instant) -> bool {
        let GroupFigures { group, committed, applied, .. } = *figures;
        if committed <= applied {
            self.0.remove(&group);
            return false;
        }
        let (was_at, since) = self.0.entry(group).or_insert((applied, now));
        if *was_at != applied {
            (*was_at, *since) = (applied, now);
        }
        now.saturating_duration_since(*since) >= PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_state_stands_still_when_it_has_something_to_do_and_does_nothing() {
        let start = monotonic();
        // Seconds since the start, committed and applied.
        for (looks, expected) in [
            (&[(0, 9, 8), (4, 9, 8), (5, 9, 8)][..], true),
            (&[(0, 9, 8), (4, 20, 12), (8, 20, 12)], false),
            (&[(0, 8, 8), (60, 9, 8)], false),
            (&[(0, 9, 8), (3, 9, 9), (60, 10, 9)], false),
            (&[(0, 9, 8), (60, 99, 8)], true),
        ] {
            let mut standstill = Standstill::default();
            let mut last = false;
            for (second, committed, applied) in looks {
                let (committed, applied) = (*committed, *applied);
                let figures = GroupFigures { committed, applied, ..GroupFigures::default() };
                last = standstill.sees(&figures, start + Duration::from_secs(*second));
            }
            assert_eq!(last, expected, "{looks:?}");
        }
    }
}
