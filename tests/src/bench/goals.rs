//! Convoy's performance goals on two CPUs, and their comparison with the measurements.

use std::fmt;

use Bound::{Least, Most};
use Measure::{Itself, PercentOfLimit, TimesPostfix};

use super::report::Report;
use super::results::Figure;
use super::statistics::Spread;
use super::systems::System::{self, Convoy, Convoy3};

/// A metric and the bound that it should meet.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    /// A description of the metric, with its unit.
    pub about: &'static str,
    /// The bound to meet.
    pub bound: Bound,
    /// The name of the scenario that measures it.
    pub scenario: &'static str,
    system: System,
    measure: Measure,
}

/// A bound on the median over all rounds.
#[derive(Clone, Copy, Debug)]
pub enum Bound {
    /// The median must be at least this value.
    Least(f64),
    /// The median must be at most this value.
    Most(f64),
}

#[derive(Clone, Copy, Debug)]
enum Measure {
    TimesPostfix,
    PercentOfLimit,
    Itself(Figure),
}

type Row = (&'static str, System, Measure, Bound);

/// The goals, grouped by scenario name.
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
            ("messages deferred", Convoy, Itself(Figure::PutOff), Most(0.0)),
            // `max-bytes-in-flight`, applied to the memory of the whole process.
            ("peak, MiB", Convoy, Itself(Figure::PeakMemory), Most(256.0)),
        ],
    ),
    ("backlog", BACKLOG),
    ("backlog-single", BACKLOG),
    // Twice `max-bytes-in-delivery`.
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

/// Returns each goal that was measured, with its measurement.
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
    /// The measurement for this goal; `None` if there is none or the workload differed from the
    /// scenario's default.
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
    /// Whether the median meets the bound.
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
    fn every_goal_is_measured_by_a_scenario() {
        for goal in all() {
            let scenario = scenarios().into_iter().find(|one| one.name == goal.scenario);
            assert!(scenario.is_some_and(|one| one.systems.contains(&goal.system)), "{goal:?}");
        }
    }
}
