//! Convoy's performance goals on two CPUs, and their comparison with the measurements.

use std::fmt;

use Bound::{AtLeast, AtMost};
use Measure::{Absolute, CpuOver, PercentOfLimit, TimesPostfix, TimesRelease};

use super::report::Report;
use super::results::Metric;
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
    AtLeast(f64),
    /// The median must be at most this value.
    AtMost(f64),
}

#[derive(Clone, Copy, Debug)]
enum Measure {
    TimesPostfix,
    TimesRelease,
    PercentOfLimit,
    /// The CPU time per message as a multiple of that of another system.
    CpuOver(System),
    Absolute(Metric),
}

type Row = (&'static str, System, Measure, Bound);

/// The goals, grouped by scenario name.
const GOALS: &[(&str, &[Row])] = &[
    ("campaign", CAMPAIGN),
    ("campaign", SERIAL),
    ("serial", SERIAL),
    ("serial-provider", SERIAL),
    ("serial-features", SERIAL),
    (
        "distance-30ms",
        &[(
            "% of the rate without a delay",
            Convoy3,
            Absolute(Metric::BaselineRate),
            AtLeast(70.0),
        )],
    ),
    ("distant", &[("% of the bare rate", Convoy, Absolute(Metric::BaselineRate), AtLeast(95.0))]),
    (
        "flow",
        &[
            ("one node, x postfix", Convoy, TimesPostfix, AtLeast(12.0)),
            ("one node, % of source to target", Convoy, PercentOfLimit, AtLeast(15.0)),
            ("three nodes, x postfix", Convoy3, TimesPostfix, AtLeast(6.0)),
            ("one node, written/byte", Convoy, Absolute(Metric::Written), AtMost(1.5)),
            ("three nodes, written/byte", Convoy3, Absolute(Metric::Written), AtMost(4.5)),
            ("three nodes, x release", Convoy3, TimesRelease, AtLeast(1.3)),
            ("three nodes, CPU x one node", Convoy3, CpuOver(Convoy), AtMost(2.1)),
        ],
    ),
    ("handshakes", &[("% of a bare server", Convoy, PercentOfLimit, AtLeast(70.0))]),
    (
        "domains-1000",
        &[
            ("one node, % of one domain", Convoy, Absolute(Metric::DomainsRate), AtLeast(90.0)),
            ("three nodes, % of one domain", Convoy3, Absolute(Metric::DomainsRate), AtLeast(90.0)),
            ("three nodes, connections", Convoy3, Absolute(Metric::Connections), AtMost(300.0)),
        ],
    ),
    ("domains-1000-hops", DOMAINS),
    // A quadratic cost would give 400.
    (
        "fan-out",
        &[("CPU, % of smaller messages", Convoy, Absolute(Metric::FanOutCpu), AtMost(150.0))],
    ),
    ("rate-limit", &[("% of the limit used", Convoy3, Absolute(Metric::LimitUsed), AtLeast(95.0))]),
    (
        "crowd",
        &[
            ("messages deferred", Convoy, Absolute(Metric::Deferred), AtMost(0.0)),
            // The bound is the value of `max-bytes-in-flight`, but the goal applies it to the
            // memory of the whole process.
            ("peak, MiB", Convoy, Absolute(Metric::PeakMemory), AtMost(256.0)),
        ],
    ),
    (
        "tenants",
        &[("% of the rate without tenants", Convoy, Absolute(Metric::BaselineRate), AtLeast(90.0))],
    ),
    (
        "tenants-signed",
        &[("% of the rate without tenants", Convoy, Absolute(Metric::BaselineRate), AtLeast(90.0))],
    ),
    (
        "vmtas-2000",
        &[("CPU, % of one virtual MTA", Convoy, Absolute(Metric::SpreadCpu), AtMost(130.0))],
    ),
    (
        "suppression",
        &[
            ("import of 10 million, s", Convoy3, Absolute(Metric::LoadTime), AtMost(180.0)),
            ("more memory per node, MiB", Convoy3, Absolute(Metric::ExtraMemory), AtMost(100.0)),
            (
                "% of the rate without a list",
                Convoy3,
                Absolute(Metric::BaselineRate),
                AtLeast(95.0),
            ),
        ],
    ),
    (
        "priority",
        &[
            ("another job, worst ms", Convoy, Absolute(Metric::JobWait), AtMost(1000.0)),
            ("another tenant, worst ms", Convoy, Absolute(Metric::TenantWait), AtMost(1000.0)),
            ("higher priority, worst ms", Convoy, Absolute(Metric::PriorityWait), AtMost(1000.0)),
        ],
    ),
    (
        "noisy-tenant",
        &[
            (
                "others, % of their quiet rate",
                Convoy,
                Absolute(Metric::BaselineRate),
                AtLeast(90.0),
            ),
            ("others, x their quiet p99", Convoy, Absolute(Metric::P99OverQuiet), AtMost(2.0)),
        ],
    ),
    (
        "history",
        &[
            ("one node, % without history", Convoy, Absolute(Metric::BaselineRate), AtLeast(90.0)),
            ("three nodes, the same", Convoy3, Absolute(Metric::BaselineRate), AtLeast(90.0)),
        ],
    ),
    ("history-10m", LOOKUP),
    ("list-10m", LOOKUP),
    (
        "reports",
        &[
            ("slowest report, ms", Convoy, Absolute(Metric::Report), AtMost(1000.0)),
            ("full scan, ms", Convoy, Absolute(Metric::FullScan), AtMost(1000.0)),
        ],
    ),
    (
        "reports-10x",
        &[
            ("slowest report, ms", Convoy, Absolute(Metric::Report), AtMost(10_000.0)),
            ("full scan, ms", Convoy, Absolute(Metric::FullScan), AtMost(10_000.0)),
        ],
    ),
    ("backlog", BACKLOG),
    ("backlog-single", BACKLOG),
    // The bound is twice the value of `max-bytes-in-delivery`.
    ("backlog-5m", &[("draining, MiB", Convoy, Absolute(Metric::DrainMemory), AtMost(512.0))]),
    (
        "restart-10m",
        &[
            ("accepting after a kill, s", Convoy, Absolute(Metric::Recovered), AtMost(2.0)),
            ("peak after the kill, MiB", Convoy, Absolute(Metric::PeakMemory), AtMost(366.0)),
        ],
    ),
];

const LOOKUP: &[Row] = &[("slowest lookup, ms", Convoy, Absolute(Metric::Lookup), AtMost(1000.0))];

const CAMPAIGN: &[Row] = &[
    ("one node, x postfix", Convoy, TimesPostfix, AtLeast(6.5)),
    ("one node, CPU x floor", Convoy, Absolute(Metric::CpuOverFloor), AtMost(1.45)),
    ("one node, x release", Convoy, TimesRelease, AtLeast(1.0)),
    ("three nodes, x release", Convoy3, TimesRelease, AtLeast(1.2)),
    ("three nodes, CPU x one node", Convoy3, CpuOver(Convoy), AtMost(1.25)),
    ("three nodes, context switches", Convoy3, Absolute(Metric::Switches), AtMost(8.0)),
    ("three nodes, x postfix", Convoy3, TimesPostfix, AtLeast(4.8)),
    ("one node, written/byte", Convoy, Absolute(Metric::WrittenPerReplica), AtMost(0.25)),
    (
        "three nodes, written/byte per replica",
        Convoy3,
        Absolute(Metric::WrittenPerReplica),
        AtMost(0.25),
    ),
    // The leader sends each of two followers what that follower writes.
    ("three nodes, between nodes/byte", Convoy3, Absolute(Metric::BetweenNodes), AtMost(0.5)),
    ("one node, 250 p99/p50", Convoy, Absolute(Metric::AcceptTail), AtMost(3.0)),
    ("one node, connections", Convoy, Absolute(Metric::Connections), AtMost(150.0)),
    ("three nodes, connections", Convoy3, Absolute(Metric::Connections), AtMost(200.0)),
    ("one node, peak MiB", Convoy, Absolute(Metric::PeakMemory), AtMost(220.0)),
];

/// These shares leave room for 40 cores in a node, and for 140 in a cluster.
const SERIAL: &[Row] = &[
    ("one node, node's busiest part %", Convoy, Absolute(Metric::NodePart), AtMost(2.5)),
    ("three nodes, node's busiest part %", Convoy3, Absolute(Metric::NodePart), AtMost(2.5)),
    ("three nodes, cluster's busiest part %", Convoy3, Absolute(Metric::ClusterPart), AtMost(0.7)),
];

const DOMAINS: &[Row] = &[
    ("one node, % of one domain", Convoy, Absolute(Metric::DomainsRate), AtLeast(70.0)),
    ("three nodes, % of one domain", Convoy3, Absolute(Metric::DomainsRate), AtLeast(70.0)),
];

const BACKLOG: &[Row] = &[
    ("idle, MiB", Convoy, Absolute(Metric::IdleMemory), AtMost(60.0)),
    ("queued, MiB", Convoy, Absolute(Metric::BacklogMemory), AtMost(400.0)),
    ("draining, MiB", Convoy, Absolute(Metric::DrainMemory), AtMost(400.0)),
    ("rate of the last tenth, % of the first", Convoy, Absolute(Metric::Growth), AtLeast(80.0)),
    ("CPU of the last tenth, % of the first", Convoy, Absolute(Metric::GrowthCpu), AtMost(110.0)),
    ("accepting after a kill, s", Convoy, Absolute(Metric::Recovered), AtMost(2.0)),
    ("accepting after a restart, s", Convoy, Absolute(Metric::Ready), AtMost(2.0)),
    ("sending after a restart, s", Convoy, Absolute(Metric::Sending), AtMost(5.0)),
];

/// Returns each goal that was measured, with its measurement.
pub fn measured(report: &Report) -> impl Iterator<Item = (Goal, Spread)> {
    all().filter_map(|goal| Some((goal, goal.measurement(report)?)))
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
    fn measurement(&self, report: &Report) -> Option<Spread> {
        let scenario = report.scenarios.iter().find(|scenario| scenario.name == self.scenario);
        let scenario = scenario.filter(|scenario| scenario.has_default_workload())?;
        let ratio = |to| report.ratio(scenario, self.system, to);
        match self.measure {
            TimesPostfix => ratio(System::Postfix),
            TimesRelease => ratio(self.system.in_release()?),
            PercentOfLimit => ratio(System::Straight).map(|ratio| ratio.times(100.0)),
            CpuOver(to) => report.ratio_of(Metric::Cpu, self.scenario, self.system, to),
            Absolute(figure) => report.spread(self.scenario, self.system, figure),
        }
    }
}

impl Bound {
    /// Whether the median meets the bound.
    #[must_use]
    pub fn is_met(self, by: Spread) -> bool {
        match self {
            AtLeast(least) => by.median >= least,
            AtMost(most) => by.median <= most,
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AtLeast(least) => write!(f, ">= {least}"),
            AtMost(most) => write!(f, "<= {most}"),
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
