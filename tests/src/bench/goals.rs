//! What Convoy is to reach on two processors, held against what was measured.

use std::fmt;

use Bound::{Least, Most};
use Measure::{Itself, PercentOfLimit, TimesPostfix};

use super::report::Report;
use super::results::Figure;
use super::statistics::Spread;
use super::systems::System::{self, Convoy, Convoy3};

/// A figure and how good it should be.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    /// What it is about, with the unit.
    pub about: &'static str,
    /// How good it should be.
    pub bound: Bound,
    /// The comparison that it belongs to.
    pub scenario: &'static str,
    system: System,
    measure: Measure,
}

/// What the median of all rounds has to be.
#[derive(Clone, Copy, Debug)]
pub enum Bound {
    /// This or more.
    Least(f64),
    /// This or less.
    Most(f64),
}

#[derive(Clone, Copy, Debug)]
enum Measure {
    TimesPostfix,
    PercentOfLimit,
    Itself(Figure),
}

type Row = (&'static str, System, Measure, Bound);

/// By the names of comparisons.
const GOALS: &[(&str, &[Row])] = &[
    (
        "flow",
        &[
            ("one node, x postfix", Convoy, TimesPostfix, Least(12.0)),
            ("one node, % of source to target", Convoy, PercentOfLimit, Least(15.0)),
            ("three nodes, x postfix", Convoy3, TimesPostfix, Least(5.0)),
            ("one node, written/byte", Convoy, Itself(Figure::Written), Most(1.5)),
            ("three nodes, written/byte", Convoy3, Itself(Figure::Written), Most(4.5)),
        ],
    ),
    (
        "latency",
        &[
            ("one node, p99 in fsyncs", Convoy, Itself(Figure::AcceptSyncs), Most(5.0)),
            ("three nodes, p99 in fsyncs", Convoy3, Itself(Figure::AcceptSyncs), Most(10.0)),
        ],
    ),
    ("handshakes", &[("% of a bare server", Convoy, PercentOfLimit, Least(70.0))]),
    (
        "domains-1000",
        &[
            ("rate, % of one domain", Convoy, Itself(Figure::DomainsRate), Least(80.0)),
            ("CPU, % of one domain", Convoy, Itself(Figure::DomainsCpu), Most(110.0)),
        ],
    ),
    (
        "crowd",
        &[
            ("messages put off", Convoy, Itself(Figure::PutOff), Most(0.0)),
            // `max-bytes-in-flight`, for the node as a whole.
            ("peak, MiB", Convoy, Itself(Figure::PeakMemory), Most(256.0)),
        ],
    ),
    ("backlog", BACKLOG),
    ("backlog-single", BACKLOG),
    // `max-bytes-in-delivery`, and as much again.
    ("backlog-5m", &[("draining, MiB", Convoy, Itself(Figure::DrainMemory), Most(512.0))]),
];

const BACKLOG: &[Row] = &[
    ("idle, MiB", Convoy, Itself(Figure::IdleMemory), Most(60.0)),
    ("queued, MiB", Convoy, Itself(Figure::BacklogMemory), Most(400.0)),
    ("draining, MiB", Convoy, Itself(Figure::DrainMemory), Most(400.0)),
    ("rate of the last tenth, % of the first", Convoy, Itself(Figure::Growth), Least(80.0)),
    ("CPU of the last tenth, % of the first", Convoy, Itself(Figure::GrowthCpu), Most(110.0)),
    ("accepting after a kill, s", Convoy, Itself(Figure::Recovered), Most(2.0)),
    ("accepting after a restart, s", Convoy, Itself(Figure::Ready), Most(2.0)),
    ("sending after a restart, s", Convoy, Itself(Figure::Sending), Most(5.0)),
];

/// The goals for which there are figures, and those figures.
pub fn measured(report: &Report) -> impl Iterator<Item = (Goal, Spread)> {
    all().filter_map(|goal| Some((goal, goal.figure(report)?)))
}

fn all() -> impl Iterator<Item = Goal> {
    GOALS.iter().flat_map(|&(scenario, rows)| {
        rows.iter().map(move |&(about, system, measure, bound)| Goal {
            about,
            bound,
            scenario,
            system,
            measure,
        })
    })
}

impl Goal {
    /// None also where other mail was sent than the goal is for.
    fn figure(&self, report: &Report) -> Option<Spread> {
        let scenario = report.scenarios.iter().find(|scenario| scenario.name == self.scenario);
        let scenario = scenario.filter(|scenario| scenario.is_as_listed())?;
        let ratio = |to| report.ratio(scenario, self.system, to);
        match self.measure {
            TimesPostfix => ratio(System::Postfix),
            PercentOfLimit => ratio(System::Straight).map(|ratio| ratio.times(100.0)),
            Itself(figure) => report.spread(self.scenario, self.system, figure),
        }
    }
}

impl Bound {
    /// Is the median good enough?
    #[must_use]
    pub fn is_met(self, by: Spread) -> bool {
        match self {
            Least(least) => by.median >= least,
            Most(most) => by.median <= most,
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Least(least) => write!(f, ">= {least}"),
            Most(most) => write!(f, "<= {most}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::scenarios::scenarios;

    #[test]
    fn every_goal_is_measured_by_some_comparison() {
        for goal in all() {
            let scenario = scenarios().into_iter().find(|one| one.name == goal.scenario);
            assert!(scenario.is_some_and(|one| one.systems.contains(&goal.system)), "{goal:?}");
        }
    }
}
