//! Changes to the pause rules, by which operators pause queues and jobs.
//!
//! A change names one pattern or job and is applied to the rules as they are at that point, so that
//! operators on two nodes do not undo each other's changes.

use super::queue_pattern::QueuePattern;
use crate::model::PauseRules;

/// The maximum number of paused patterns, and of paused jobs. The rules are limited because they
/// are replicated, and searched for every queue.
pub const MAX_PAUSE_RULES: usize = 1000;

/// The kind of a pause rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseKind {
    /// Paused queues, by pattern.
    PausedQueues,
    /// Paused jobs, by name.
    PausedJobs,
}

/// Whether a change pauses or resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseAction {
    /// Pauses: adds a pattern or job.
    On,
    /// Resumes: removes a job, or all patterns that the given pattern covers.
    Off,
}

/// A change to the pause rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PauseChange {
    /// Whether the change concerns queues or jobs.
    pub switch: PauseKind,
    /// Whether to pause or resume.
    pub turn: PauseAction,
    /// The queue pattern or job name.
    pub what: String,
}

/// The outcome of a change to the pause rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseOutcome {
    /// The rules were changed.
    Changed,
    /// The rules were already in the requested state.
    Unchanged,
    /// The maximum number of rules is already set.
    TooMany,
}

impl PauseChange {
    /// Applies the change to the pause rules.
    pub fn apply(&self, switches: &mut PauseRules) -> PauseOutcome {
        let list = match self.switch {
            PauseKind::PausedQueues => &mut switches.paused_queues,
            PauseKind::PausedJobs => &mut switches.paused_jobs,
        };
        let before = list.len();
        match (self.turn, self.switch) {
            (PauseAction::On, _) => {
                if list.contains(&self.what) {
                    return PauseOutcome::Unchanged;
                }
                if before >= MAX_PAUSE_RULES {
                    return PauseOutcome::TooMany;
                }
                list.push(self.what.clone());
            }
            (PauseAction::Off, PauseKind::PausedJobs) => list.retain(|held| *held != self.what),
            (PauseAction::Off, PauseKind::PausedQueues) => {
                let Ok(pattern) = QueuePattern::parse(&self.what) else {
                    return PauseOutcome::Unchanged;
                };
                let covered =
                    |held: &String| QueuePattern::parse(held).is_ok_and(|h| pattern.covers(&h));
                list.retain(|held| !covered(held));
            }
        }
        if list.len() == before { PauseOutcome::Unchanged } else { PauseOutcome::Changed }
    }

    /// If this change is a resume: returns the remaining patterns that still pause some of the
    /// queues that the operator wanted to resume.
    #[must_use]
    pub fn still_held_by(&self, switches: &PauseRules) -> Vec<String> {
        let list = match (self.turn, self.switch) {
            (PauseAction::On, _) | (_, PauseKind::PausedJobs) => return Vec::new(),
            (PauseAction::Off, PauseKind::PausedQueues) => &switches.paused_queues,
        };
        let Ok(pattern) = QueuePattern::parse(&self.what) else { return Vec::new() };
        let still = |held: &&String| QueuePattern::parse(held).is_ok_and(|h| h.touches(&pattern));
        list.iter().filter(still).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(turn: PauseAction, what: &str) -> PauseChange {
        PauseChange { switch: PauseKind::PausedQueues, turn, what: what.to_owned() }
    }

    fn paused(patterns: &[&str]) -> PauseRules {
        let paused_queues = patterns.iter().map(|p| (*p).to_owned()).collect();
        PauseRules { paused_queues, ..PauseRules::default() }
    }

    #[test]
    fn resuming_removes_covered_patterns_and_reports_overlapping_ones() {
        use PauseOutcome::{Changed, Unchanged};
        for (held, resumed, left, switched, still) in [
            (&["a.com/x"][..], "a.com/x", &[][..], Changed, &[][..]),
            (&["a.com/x", "b.com/x"], "*/*", &[], Changed, &[]),
            (&["*/*"], "a.com/x", &["*/*"], Unchanged, &["*/*"]),
            (&["*/x", "a.com/x"], "a.com/*", &["*/x"], Changed, &["*/x"]),
            (&["b.com/x"], "a.com/*", &["b.com/x"], Unchanged, &[]),
        ] {
            let mut switches = paused(held);
            let off = change(PauseAction::Off, resumed);
            assert_eq!(off.apply(&mut switches), switched, "{resumed}");
            assert_eq!(switches, paused(left), "{resumed}");
            assert_eq!(off.still_held_by(&switches), still, "{resumed}");
        }
    }

    #[test]
    fn pausing_twice_changes_nothing() {
        let mut switches = PauseRules::default();
        let on = change(PauseAction::On, "a.com/x");
        assert_eq!(on.apply(&mut switches), PauseOutcome::Changed);
        assert_eq!(on.apply(&mut switches), PauseOutcome::Unchanged);
        assert_eq!(switches, paused(&["a.com/x"]));
    }

    #[test]
    fn the_number_of_patterns_is_bounded() {
        let paused_queues = (0..MAX_PAUSE_RULES).map(|n| format!("d{n}/x")).collect();
        let mut switches = PauseRules { paused_queues, ..PauseRules::default() };
        assert_eq!(change(PauseAction::On, "a.com/x").apply(&mut switches), PauseOutcome::TooMany);
        assert_eq!(change(PauseAction::On, "d1/x").apply(&mut switches), PauseOutcome::Unchanged);
    }

    #[test]
    fn a_job_is_matched_by_its_exact_name() {
        let mut switches = PauseRules::default();
        let job = |turn, what: &str| PauseChange {
            switch: PauseKind::PausedJobs,
            turn,
            what: what.to_owned(),
        };
        assert_eq!(job(PauseAction::On, "*").apply(&mut switches), PauseOutcome::Changed);
        assert_eq!(job(PauseAction::On, "spring").apply(&mut switches), PauseOutcome::Changed);
        assert_eq!(job(PauseAction::Off, "*").apply(&mut switches), PauseOutcome::Changed);
        assert_eq!(switches.paused_jobs, ["spring"]);
    }
}
