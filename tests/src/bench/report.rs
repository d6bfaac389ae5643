//! The benchmark report: the results of all runs, as text tables and as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::goals::{self, Goal};
use super::rates::{self, Level, Levels};
use super::results::{Metric, Sample};
use super::scenarios::Scenario;
use super::serial::{self, Cost, Part};
use super::statistics::Spread;
use super::systems::System;

/// One run of one system in one scenario.
#[derive(Clone, Debug)]
pub struct Run {
    /// The name of the scenario.
    pub scenario: &'static str,
    /// The system under test.
    pub system: System,
    /// The round number. Ratios are computed between runs of the same round.
    pub round: u32,
    /// The results, or the error that made the run fail.
    pub result: Result<Sample, String>,
}

/// The results of all runs.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of CPUs.
    pub cores: usize,
    /// The other machines on which the nodes ran.
    pub hosts: Vec<String>,
    /// The delay that was added to each fsync.
    pub sync_delay: Option<Duration>,
    /// The scenarios, in the order in which they ran.
    pub scenarios: Vec<Scenario>,
    /// All runs.
    pub runs: Vec<Run>,
    /// The systems that could not be measured on this machine, with the reason.
    pub skipped: Vec<(System, String)>,
}

/// The server that the others are compared with.
const PEER: System = System::Postfix;
/// The baseline that gives the highest possible result on this machine: the source sending directly
/// to the target.
const LIMIT: System = System::Straight;
/// The report warns if CPU steal time reaches this percentage.
const STOLEN_PERCENT: f64 = 5.0;

impl Report {
    /// Records why a system is not measured, unless the report already says so.
    pub fn skip(&mut self, system: System, why: String) {
        let entry = (system, why);
        if !self.skipped.contains(&entry) {
            self.skipped.push(entry);
        }
    }

    fn of(&self, scenario: &str, system: System) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| run.scenario == scenario && run.system == system)
    }

    /// The systems that were measured in a scenario.
    #[must_use]
    pub fn systems(&self, scenario: &str) -> Vec<System> {
        let mut found: Vec<System> =
            self.runs.iter().filter(|run| run.scenario == scenario).map(|run| run.system).collect();
        found.sort();
        found.dedup();
        found
    }

    /// The median and range of a metric over all rounds.
    #[must_use]
    pub fn spread(&self, scenario: &str, system: System, figure: Metric) -> Option<Spread> {
        let runs = self.of(scenario, system).filter_map(|run| run.result.as_ref().ok());
        Spread::of(
            &runs.filter_map(|sample| sample.metrics.get(&figure).copied()).collect::<Vec<_>>(),
        )
    }

    /// The headline metric of `system` divided by that of `to`, computed within each round.
    #[must_use]
    pub fn ratio(&self, scenario: &Scenario, system: System, to: System) -> Option<Spread> {
        self.ratio_of(scenario.method.headline()?, scenario.name, system, to)
    }

    /// A metric of `system` divided by that of `to`, computed within each round.
    #[must_use]
    pub fn ratio_of(
        &self,
        figure: Metric,
        scenario: &str,
        system: System,
        to: System,
    ) -> Option<Spread> {
        let value = |run: &Run| run.result.as_ref().ok()?.metrics.get(&figure).copied();
        let pair = |run: &Run| {
            let other = self.of(scenario, to).find(|other| other.round == run.round)?;
            Some(value(run)? / value(other)?)
        };
        Spread::of(&self.of(scenario, system).filter_map(pair).collect::<Vec<_>>())
    }

    /// A metric as a multiple of that of as many nodes of the earlier release.
    fn to_release(&self, figure: Metric, scenario: &str, system: System) -> Option<Spread> {
        self.ratio_of(figure, scenario, system, system.in_release()?)
    }

    /// Whether every run produced a result.
    #[must_use]
    pub fn all_succeeded(&self) -> bool {
        self.runs.iter().all(|run| run.result.is_ok())
    }

    /// Describes the machine that the benchmark ran on.
    #[must_use]
    pub fn machine(&self) -> String {
        if !self.hosts.is_empty() {
            return format!("Nodes on {}; {} CPUs for the load", self.hosts.join(", "), self.cores);
        }
        let slowed = self.sync_delay.map(|delay| format!(", each fsync delayed by {delay:?}"));
        let samples = self.runs.iter().filter_map(|run| run.result.as_ref().ok());
        let stolen = samples.filter_map(|sample| sample.metrics.get(&Metric::Stolen).copied());
        let stolen = stolen.fold(0.0, f64::max);
        let shared = (stolen >= STOLEN_PERCENT).then(|| {
            format!("; CPU steal time reached {stolen:.0} %, which also distorts the ratios")
        });
        let (slowed, shared) = (slowed.unwrap_or_default(), shared.unwrap_or_default());
        format!("{} CPUs{slowed}{shared}", self.cores)
    }

    /// Renders the report as text tables.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text = format!("\n{}\n", self.machine());
        for scenario in &self.scenarios {
            let (name, about) = (scenario.name, scenario.description());
            text += &format!("\n{name}: {about}\n{}", aligned(&self.rows(scenario)));
            for run in self.runs.iter().filter(|run| run.scenario == name) {
                if let Err(why) = &run.result {
                    text += &format!("{}, round {}: {why}\n", run.system.name(), run.round);
                }
            }
            for (title, rows) in self.detail_tables(name) {
                text += &format!("\n{name}: {title}\n{}", aligned(&rows));
            }
        }
        for (system, why) in &self.skipped {
            text += &format!("\n{} was not measured: {why}\n", system.name());
        }
        if let Some(goals) = self.goals() {
            text +=
                &format!("\ngoals: Convoy's performance targets on two CPUs\n{}", aligned(&goals));
        }
        text
    }

    /// The table of goals, starting with its header row; `None` if no goal was measured.
    #[must_use]
    pub fn goals(&self) -> Option<Vec<Vec<String>>> {
        let row = |(Goal { scenario, about, bound, .. }, found): (Goal, Spread)| {
            let verdict = if bound.is_met(found) { "reached" } else { "MISSED" };
            let found = format_spread(Some(found), if found.median < 10.0 { 2 } else { 1 });
            vec![format!("{scenario}: {about}"), found, bound.to_string(), verdict.to_owned()]
        };
        let mut rows = vec![["", "measured", "goal", ""].map(str::to_owned).to_vec()];
        rows.extend(goals::measured(self).map(row));
        (rows.len() > 1).then_some(rows)
    }

    /// The table of a scenario, starting with its header row.
    #[must_use]
    pub fn rows(&self, scenario: &Scenario) -> Vec<Vec<String>> {
        let (name, systems) = (scenario.name, self.systems(scenario.name));
        let headline = scenario.method.headline();
        let has = |figure: &&Metric| {
            systems.iter().any(|system| self.spread(name, *system, **figure).is_some())
        };
        let columns: Vec<Metric> = Metric::ALL.iter().filter(has).copied().collect();
        let mut head = vec![String::new()];
        let has_ratios = headline.is_some() && self.hosts.is_empty();
        if has_ratios {
            head.extend(["x postfix", "% of limit"].map(str::to_owned));
        }
        let has_release = systems.iter().any(|system| system.is_release());
        if has_release {
            head.extend(["x release", "CPU x release"].map(str::to_owned));
        }
        head.extend(columns.iter().map(|figure| figure.title().to_owned()));
        let row = |system: &System| {
            let mut row = vec![system.name().to_owned()];
            if has_ratios {
                let percent = self.ratio(scenario, *system, LIMIT).map(|ratio| ratio.times(100.0));
                row.extend([
                    format_spread(self.ratio(scenario, *system, PEER), 1),
                    format_spread(percent, 0),
                ]);
            }
            if has_release {
                let ratio = |figure| format_spread(self.to_release(figure, name, *system), 2);
                row.extend([Metric::Rate, Metric::Cpu].map(ratio));
            }
            row.extend(columns.iter().map(|figure| {
                let spread = self.spread(name, *system, *figure);
                let whole = headline == Some(*figure);
                format_spread(
                    if whole { spread } else { spread.map(Spread::median_only) },
                    figure.digits(),
                )
            }));
            row
        };
        std::iter::once(head).chain(systems.iter().map(row)).collect()
    }

    fn serial_parts(&self, scenario: &str, system: System) -> Vec<(Part, Cost)> {
        let rounds = self.of(scenario, system).filter_map(|run| run.result.as_ref().ok());
        serial::busiest(&rounds.collect::<Vec<_>>())
    }

    fn levels(&self, scenario: &str, system: System) -> Levels {
        let rounds = self.of(scenario, system).filter_map(|run| run.result.as_ref().ok());
        rates::medians(&rounds.collect::<Vec<_>>())
    }

    /// The titles and the rows of the tables that follow the main table of a scenario.
    #[must_use]
    pub fn detail_tables(&self, scenario: &str) -> Vec<(String, Vec<Vec<String>>)> {
        [self.level_tables(scenario), self.serial_tables(scenario), self.kind_tables(scenario)]
            .concat()
    }

    fn kind_tables(&self, scenario: &str) -> Vec<(String, Vec<Vec<String>>)> {
        let table = |run: &Run| {
            let rows = run.result.as_ref().ok()?.internet.as_ref()?.rows();
            Some((format!("receivers of {}, round {}", run.system.name(), run.round), rows))
        };
        self.runs.iter().filter(|run| run.scenario == scenario).filter_map(table).collect()
    }

    fn level_tables(&self, scenario: &str) -> Vec<(String, Vec<Vec<String>>)> {
        let titles = rates::COLUMNS.iter().map(|figure| figure.title());
        let head: Vec<String> = std::iter::once("").chain(titles).map(str::to_owned).collect();
        let row = |(level, figures): (Level, BTreeMap<Metric, f64>)| {
            let cell = |figure: &Metric| {
                let shown = figures.get(figure).map(|it| format!("{it:.*}", figure.digits()));
                shown.unwrap_or_else(|| "-".to_owned())
            };
            let cells = rates::COLUMNS.iter().map(cell);
            std::iter::once(level.name().to_owned()).chain(cells).collect()
        };
        let table = |system: System| {
            let mut rows = vec![head.clone()];
            rows.extend(self.levels(scenario, system).into_iter().map(row));
            (rows.len() > 1).then(|| (format!("cost per message of {}", system.name()), rows))
        };
        self.systems(scenario).into_iter().filter_map(table).collect()
    }

    /// The title and the table of the serial parts of each system that reports any.
    fn serial_tables(&self, scenario: &str) -> Vec<(String, Vec<Vec<String>>)> {
        let head = ["part", "scope", "kind", "CPU us/message", "share %", "ceiling, cores"];
        let row = |(Part { name, scope, kind }, cost): (Part, Cost)| {
            let (micros, share) = (format!("{:.1}", cost.micros), format!("{:.2}", cost.share));
            let is_one_of_many = matches!(scope.as_str(), "partition" | "queue");
            let each = if is_one_of_many { format!(" per {scope}") } else { String::new() };
            vec![name, scope, kind, micros, share, format!("{:.0}{each}", cost.ceiling())]
        };
        let table = |system: System| {
            let mut rows = vec![head.map(str::to_owned).to_vec()];
            rows.extend(self.serial_parts(scenario, system).into_iter().map(row));
            (rows.len() > 1).then(|| (format!("serial parts of {}", system.name()), rows))
        };
        self.systems(scenario).into_iter().filter_map(table).collect()
    }

    /// The whole report as JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        let scenarios = self.scenarios.iter().map(|scenario| {
            let (name, about) = (scenario.name, scenario.description());
            let systems = self.systems(name).into_iter();
            let systems = systems.map(|system| self.system(scenario, system));
            json!({"name": name, "about": about, "systems": systems.collect::<Vec<_>>()})
        });
        let skipped =
            self.skipped.iter().map(|(system, why)| json!({"name": system.name(), "why": why}));
        let goals = goals::measured(self).map(|(goal, found)| {
            json!({
                "scenario": goal.scenario,
                "about": goal.about,
                "goal": goal.bound.to_string(),
                "median": found.median,
                "reached": goal.bound.is_met(found),
            })
        });
        json!({
            "cores": self.cores,
            "hosts": self.hosts,
            "sync_delay_ms": self.sync_delay.map(|delay| delay.as_secs_f64() * 1e3),
            "goals": goals.collect::<Vec<_>>(),
            "scenarios": scenarios.collect::<Vec<_>>(),
            "skipped": skipped.collect::<Vec<_>>(),
        })
    }

    fn system(&self, scenario: &Scenario, system: System) -> Value {
        let spread = |spread: Option<Spread>| {
            spread.map(|s| json!({"median": s.median, "least": s.min, "most": s.max}))
        };
        let figures: Map<String, Value> = Metric::ALL
            .iter()
            .filter_map(|figure| {
                let found = spread(self.spread(scenario.name, system, *figure))?;
                Some((figure.key().to_owned(), found))
            })
            .collect();
        let runs = self.of(scenario.name, system).map(|run| match &run.result {
            Ok(sample) => {
                let figures = sample
                    .metrics
                    .iter()
                    .map(|(figure, value)| (figure.key().to_owned(), Value::from(*value)));
                let curves = sample.curves.iter().map(|(curve, points)| {
                    (
                        curve.key().to_owned(),
                        Value::from_iter(points.iter().map(|(x, y)| json!([x, y]))),
                    )
                });
                json!({
                    "round": run.round,
                    "figures": figures.collect::<Map<_, _>>(),
                    "curves": curves.collect::<Map<_, _>>(),
                    "internet": sample.internet,
                })
            }
            Err(why) => json!({"round": run.round, "failed": why}),
        });
        let parts = self.serial_parts(scenario.name, system).into_iter().map(|(part, cost)| {
            json!({
                "part": part.name,
                "scope": part.scope,
                "kind": part.kind,
                "cpu_us_per_message": cost.micros,
                "share_percent": cost.share,
                "ceiling_cores": cost.ceiling(),
            })
        });
        let levels = self.levels(scenario.name, system).into_iter().map(|(level, figures)| {
            let figures = figures.iter().map(|(it, value)| (it.key().to_owned(), json!(value)));
            json!({"level": level.name(), "figures": figures.collect::<Map<_, _>>()})
        });
        json!({
            "name": system.name(),
            "ratio_to_postfix": spread(self.ratio(scenario, system, PEER)),
            "ratio_to_limit": spread(self.ratio(scenario, system, LIMIT)),
            "ratio_to_release": spread(self.to_release(Metric::Rate, scenario.name, system)),
            "cpu_to_release": spread(self.to_release(Metric::Cpu, scenario.name, system)),
            "levels": levels.collect::<Vec<_>>(),
            "figures": figures,
            "serial_parts": parts.collect::<Vec<_>>(),
            "runs": runs.collect::<Vec<_>>(),
        })
    }
}

fn format_spread(spread: Option<Spread>, digits: usize) -> String {
    spread.map_or_else(|| "-".to_owned(), |spread| format!("{spread:.digits$}"))
}

/// Aligns rows in columns: the first column to the left, the numbers to the right.
pub(crate) fn aligned(rows: &[Vec<String>]) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths).enumerate().map(|(n, (cell, &width))| {
            if n == 0 { format!("  {cell:width$}") } else { format!("{cell:>width$}") }
        });
        text += cells.collect::<Vec<_>>().join("  ").trim_end();
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::scenarios::scenarios;

    fn run(system: System, round: u32, rate: f64) -> Run {
        let figures = [(Metric::Rate, rate)].into();
        let result = Ok(Sample { metrics: figures, ..Sample::default() });
        Run { scenario: "flow", system, round, result }
    }

    #[test]
    fn ratios_are_computed_within_a_round() {
        let failed = Run {
            result: Err("lost 1, duplicated 0, corrupted 0: no result".to_owned()),
            ..run(System::Postfix, 3, 0.0)
        };
        let runs = vec![
            run(System::Convoy, 1, 1000.0),
            run(System::Postfix, 1, 100.0),
            run(System::Postfix, 2, 200.0),
            run(System::Convoy, 2, 1000.0),
            run(System::Convoy, 3, 9000.0),
            failed,
        ];
        let scenario = scenarios().into_iter().find(|scenario| scenario.name == "flow");
        let scenario = scenario.expect("the scenario exists");
        let scenarios = vec![scenario.clone()];
        let report = Report { scenarios, runs, ..Report::default() };
        let ratio = report
            .ratio(&scenario, System::Convoy, System::Postfix)
            .expect("two rounds have both results");
        assert_eq!((ratio.median, ratio.min, ratio.max), (7.5, 5.0, 10.0));
        assert!(!report.all_succeeded());
        let table = report.table();
        assert!(table.contains("7.5 (5.0-10.0)"), "{table}");
        assert!(table.contains("postfix, round 3: lost 1"), "{table}");
    }

    /// A report on one round of `flow`, with these CPU times per message.
    fn report_of_cpu(times: &[(System, f64)]) -> Report {
        let measured = |&(system, cpu): &(System, f64)| {
            let sample = Sample { metrics: [(Metric::Cpu, cpu)].into(), ..Sample::default() };
            Run { result: Ok(sample), ..run(system, 1, 0.0) }
        };
        let scenarios = scenarios().into_iter().filter(|one| one.name == "flow").collect();
        Report { scenarios, runs: times.iter().map(measured).collect(), ..Report::default() }
    }

    #[test]
    fn as_many_nodes_of_an_earlier_release_are_compared() {
        let times = [
            (System::Convoy, 400.0),
            (System::Convoy3, 900.0),
            (System::Release, 500.0),
            (System::Release3, 1500.0),
        ];
        let report = report_of_cpu(&times);
        let rows = report.rows(&report.scenarios[0]);
        let column: Vec<&str> = rows.iter().map(|row| row[4].as_str()).collect();
        assert_eq!(column, ["CPU x release", "0.80", "0.60", "-", "-"]);
        assert!(!report_of_cpu(&times[..2]).table().contains("x release"));
    }

    #[test]
    fn goals_compare_cpu_times() {
        let times = [(System::Convoy, 400.0), (System::Convoy3, 900.0), (System::Release, 500.0)];
        let expected = [["flow: three nodes, CPU x one node", "2.25", "<= 2.1", "MISSED"]];
        assert_eq!(report_of_cpu(&times).goals().expect("a goal was measured")[1..], expected);
    }

    #[test]
    fn high_cpu_steal_time_is_reported() {
        for (stolen, is_named) in [(1.0, false), (12.0, true)] {
            let figures = [(Metric::Stolen, stolen)].into();
            let result = Ok(Sample { metrics: figures, ..Sample::default() });
            let runs = vec![Run { result, ..run(System::Convoy, 1, 0.0) }];
            let report = Report { runs, ..Report::default() };
            assert_eq!(report.machine().contains("CPU steal time"), is_named, "{stolen}");
        }
    }

    #[test]
    fn goals_apply_only_to_their_default_workload() {
        let rates = [(System::Postfix, 100.0), (System::Convoy, 1100.0), (System::Convoy3, 600.0)];
        let runs = rates.map(|(system, rate)| run(system, 1, rate)).to_vec();
        let mut report = Report { scenarios: scenarios(), runs, ..Report::default() };
        let expected = [
            ["flow: one node, x postfix", "11.0", ">= 12", "MISSED"],
            ["flow: three nodes, x postfix", "6.00", ">= 6", "reached"],
        ];
        assert_eq!(report.goals().expect("two goals were measured")[1..], expected);
        report.scenarios.iter_mut().for_each(|scenario| scenario.workload.sessions = 200);
        assert_eq!(report.goals(), None);
    }
}
