//! Changes to the pause rules, by which operators pause queues and jobs.
//!
//! A change names one pattern or job and is applied to the rules as they are at that point, so that
//! operators on two nodes do not undo each other's changes.

use super::queue_pattern::QueuePattern;
use crate::model::Switches;

/// The maximum number of paused patterns, and of paused jobs. They are replicated, and searched for
/// every queue.
pub const MOST_PATTERNS: usize = 1000;

/// The kind of a pause rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    /// Paused queues, by pattern.
    PausedQueues,
    /// Paused jobs, by name.
    PausedJobs,
}

/// Whether a change pauses or resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Pauses: adds a pattern or job.
    On,
    /// Resumes: removes a job, or all patterns that the given pattern covers.
    Off,
}

/// A change to the pause rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchChange {
    /// Whether the change concerns queues or jobs.
    pub switch: Switch,
    /// Whether to pause or resume.
    pub turn: Turn,
    /// The queue pattern or job name.
    pub what: String,
}

/// The outcome of a change to the pause rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switched {
    /// The rules were changed.
    Changed,
    /// The rules were already in the requested state.
    Unchanged,
    /// The maximum number of rules is already set.
    TooMany,
}

impl SwitchChange {
    /// Applies the change to the pause rules.
    pub fn apply(&self, switches: &mut Switches) -> Switched {
        let list = match self.switch {
            Switch::PausedQueues => &mut switches.paused_queues,
            Switch::PausedJobs => &mut switches.paused_jobs,
        };
        let before = list.len();
        match (self.turn, self.switch) {
            (Turn::On, _) => {
                if list.contains(&self.what) {
                    return Switched::Unchanged;
                }
                if before >= MOST_PATTERNS {
                    return Switched::TooMany;
                }
                list.push(self.what.clone());
            }
            (Turn::Off, Switch::PausedJobs) => list.retain(|held| *held != self.what),
            (Turn::Off, Switch::PausedQueues) => {
                let Ok(pattern) = QueuePattern::parse(&self.what) else {
                    return Switched::Unchanged;
                };
                let covered =
                    |held: &String| QueuePattern::parse(held).is_ok_and(|h| pattern.covers(&h));
                list.retain(|held| !covered(held));
            }
        }
        if list.len() == before { Switched::Unchanged } else { Switched::Changed }
    }

    /// After a resume, the patterns that still pause some of the queues that were to be resumed.
    #[must_use]
    pub fn still_held_by(&self, switches: &Switches) -> Vec<String> {
        let list = match (self.turn, self.switch) {
            (Turn::On, _) | (_, Switch::PausedJobs) => return Vec::new(),
            (Turn::Off, Switch::PausedQueues) => &switches.paused_queues,
        };
        let Ok(pattern) = QueuePattern::parse(&self.what) else { return Vec::new() };
        let still = |held: &&String| QueuePattern::parse(held).is_ok_and(|h| h.touches(&pattern));
        list.iter().filter(still).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(turn: Turn, what: &str) -> SwitchChange {
        SwitchChange { switch: Switch::PausedQueues, turn, what: what.to_owned() }
    }

    fn paused(patterns: &[&str]) -> Switches {
        let paused_queues = patterns.iter().map(|p| (*p).to_owned()).collect();
        Switches { paused_queues, ..Switches::default() }
    }

    #[test]
    fn resuming_removes_covered_patterns_and_reports_overlapping_ones() {
        use Switched::{Changed, Unchanged};
        for (held, resumed, left, switched, still) in [
            (&["a.com/x"][..], "a.com/x", &[][..], Changed, &[][..]),
            (&["a.com/x", "b.com/x"], "*/*", &[], Changed, &[]),
            (&["*/*"], "a.com/x", &["*/*"], Unchanged, &["*/*"]),
            (&["*/x", "a.com/x"], "a.com/*", &["*/x"], Changed, &["*/x"]),
            (&["b.com/x"], "a.com/*", &["b.com/x"], Unchanged, &[]),
        ] {
            let mut switches = paused(held);
            let off = change(Turn::Off, resumed);
            assert_eq!(off.apply(&mut switches), switched, "{resumed}");
            assert_eq!(switches, paused(left), "{resumed}");
            assert_eq!(off.still_held_by(&switches), still, "{resumed}");
        }
    }

    #[test]
    fn pausing_twice_changes_nothing() {
        let mut switches = Switches::default();
        let on = change(Turn::On, "a.com/x");
        assert_eq!(on.apply(&mut switches), Switched::Changed);
        assert_eq!(on.apply(&mut switches), Switched::Unchanged);
        assert_eq!(switches, paused(&["a.com/x"]));
    }

    #[test]
    fn the_number_of_patterns_is_bounded() {
        let paused_queues = (0..MOST_PATTERNS).map(|n| format!("d{n}/x")).collect();
        let mut switches = Switches { paused_queues, ..Switches::default() };
        assert_eq!(change(Turn::On, "a.com/x").apply(&mut switches), Switched::TooMany);
        assert_eq!(change(Turn::On, "d1/x").apply(&mut switches), Switched::Unchanged);
    }

    #[test]
    fn a_job_is_matched_by_its_exact_name() {
        let mut switches = Switches::default();
        let job = |turn, what: &str| SwitchChange {
            switch: Switch::PausedJobs,
            turn,
            what: what.to_owned(),
        };
        assert_eq!(job(Turn::On, "*").apply(&mut switches), Switched::Changed);
        assert_eq!(job(Turn::On, "spring").apply(&mut switches), Switched::Changed);
        assert_eq!(job(Turn::Off, "*").apply(&mut switches), Switched::Changed);
        assert_eq!(switches.paused_jobs, ["spring"]);
    }
}
