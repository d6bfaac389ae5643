//! Draws a run from a seed: overlapping faults, planned maintenance, or ten days.

mod maintenance;
mod overlap;

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

pub use self::overlap::{Fault, Overlap};
use super::days::Days;
use super::holds::Incident;
use crate::chaos::{Maintenance, Scenario};

/// A run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The value of `worker-threads`.
    pub threads: u16,
    /// Messages per second.
    pub rate: u8,
    /// What happens.
    pub course: Course,
}

/// What happens in a run.
#[derive(Clone, Debug)]
pub enum Course {
    /// Faults that overlap.
    Overlap(Overlap),
    /// Planned work, with slow clients and receivers.
    Maintenance(Maintenance),
    /// Retries, expiry, warm-up and retention.
    Days(Days),
    /// This many nodes deliver to the benchmark's model of the Internet.
    Internet(u8),
    /// A group of mail starts to fail.
    Holds(Incident),
    /// The steps of a named scenario.
    Named(Scenario),
}

pub(super) fn one_of<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    *all.choose(rng).expect("there is a choice")
}

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn draw(seed: u32) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed.into());
        let (threads, rate) = (one_of(rng, &[1, 1, 3]), one_of(rng, &[1, 2, 2, 3, 5]));
        let course = match rng.random_range(0..100) {
            0 => Course::Days(Days::draw(rng)),
            1..4 => Course::Maintenance(maintenance::draw(rng)),
            _ => Course::Overlap(Overlap::draw(rng)),
        };
        Self { threads, rate, course }
    }

    /// The numbers of the faults and commands that can be left out.
    #[must_use]
    pub fn numbers(&self) -> Vec<usize> {
        match &self.course {
            Course::Overlap(overlap) => overlap.numbers(),
            Course::Days(days) => days.incidents.iter().map(|it| it.number).collect(),
            Course::Maintenance(_) | Course::Internet(_) | Course::Holds(_) | Course::Named(_) => {
                Vec::new()
            }
        }
    }

    pub(super) fn leave_out(&mut self, number: usize) {
        match &mut self.course {
            Course::Overlap(overlap) => overlap.leave_out(number),
            Course::Days(days) => days.incidents.retain(|it| it.number != number),
            Course::Maintenance(_) | Course::Internet(_) | Course::Holds(_) | Course::Named(_) => {}
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { threads, rate, course } = self;
        write!(f, "{threads} thread(s), ")?;
        match course {
            Course::Overlap(overlap) => write!(f, "{rate} messages/s, {overlap}"),
            Course::Maintenance(plan) => {
                write!(f, "{rate} messages/s, maintenance {:?}", plan.tasks)
            }
            Course::Days(days) => write!(f, "{days}"),
            Course::Internet(nodes) => write!(f, "the Internet from {nodes} node(s)"),
            Course::Holds(incident) => write!(f, "{incident}"),
            Course::Named(scenario) => write!(f, "{rate} messages/s, {}", scenario.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Job;

    #[test]
    fn the_seed_determines_the_plan() {
        let plans: Vec<String> = (0..1_000).map(|seed| Plan::draw(seed).to_string()).collect();
        assert_eq!(plans[7], Plan::draw(7).to_string());
        for word in ["maintenance", "ten days", "Middlebox", "ReplaceCa", "5 nodes"] {
            assert!(plans.iter().any(|plan| plan.contains(word)), "{word}");
        }
    }

    #[tokio::test]
    async fn a_failing_job_is_reduced_to_the_faults_that_it_needs() {
        let seed = (0..100).find(|seed| Plan::draw(*seed).numbers().len() == 3).unwrap();
        for needed in [&[][..], &[2], &[1, 3], &[1, 2, 3]] {
            let fails = async |job: Job| Ok(needed.iter().all(|it| !job.without.contains(it)));
            let reduced = Job { seed, ..Job::default() }.reduce(fails).await.unwrap();
            assert_eq!(reduced.plan().unwrap().numbers(), needed);
        }
    }

    #[test]
    fn a_number_that_the_plan_lacks_is_refused() {
        let error = Job { without: vec![9], ..Job::default() }.plan().unwrap_err();
        assert!(error.to_string().contains("has no number 9"), "{error}");
    }
}
