//! Changes of the operator's switches: paused queues and jobs. Pure.
//!
//! A change names one pattern or job and is applied to the switches as they are then, so that
//! operators at two nodes do not undo what the other did.

use super::queue_pattern::QueuePattern;
use crate::model::Switches;

/// Patterns kept per switch. They are replicated and looked through for each queue.
pub const MOST_PATTERNS: usize = 1000;

/// Which switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    /// Queues that are paused.
    PausedQueues,
    /// Jobs that are paused.
    PausedJobs,
}

/// What is done with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Adds a pattern or job.
    On,
    /// Takes away the patterns that a pattern covers, or a job.
    Off,
}

/// A change of one switch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchChange {
    /// Which switch.
    pub switch: Switch,
    /// On or off.
    pub turn: Turn,
    /// The pattern or job.
    pub what: String,
}

/// What a change did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switched {
    /// It changed something.
    Changed,
    /// It had been so already.
    Unchanged,
    /// [`MOST_PATTERNS`] are set already.
    TooMany,
}

impl SwitchChange {
    /// Applies it.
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

    /// Patterns that still hold some of the queues that were to be let go.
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
    fn letting_go_takes_what_is_covered_and_names_what_reaches_beyond() {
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
    fn holding_twice_changes_nothing() {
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
    fn a_job_goes_by_its_name_alone() {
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
