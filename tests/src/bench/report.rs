//! What came out of all runs: tables for people, JSON for programs.

use std::path::Path;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::goals::{self, Goal};
use super::results::{Figure, Sample};
use super::scenarios::Scenario;
use super::statistics::Spread;
use super::systems::System;

/// One run.
#[derive(Clone, Debug)]
pub struct Run {
    /// Which comparison it belongs to.
    pub scenario: &'static str,
    /// What was measured.
    pub system: System,
    /// Runs of the same round are compared with each other.
    pub round: u32,
    /// The figures, or why there are none.
    pub result: Result<Sample, String>,
}

/// Everything that was measured.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Processors.
    pub cores: usize,
    /// How much longer each sync was made to take.
    pub sync_delay: Option<Duration>,
    /// The comparisons, in order.
    pub scenarios: Vec<Scenario>,
    /// All runs.
    pub runs: Vec<Run>,
    /// What could not be measured here, and why.
    pub skipped: Vec<(System, String)>,
}

/// The server that others are compared with.
const PEER: System = System::Postfix;
/// What the machine could do at most.
const LIMIT: System = System::Straight;
/// From so much time on that the host of a virtual machine keeps, the report says so.
const STOLEN_PERCENT: f64 = 5.0;

impl Report {
    /// Notes what is not installed.
    pub fn skip(&mut self, systems: &[System], peers: &Path) {
        for system in systems {
            let Some(file) = system.missing(peers) else { continue };
            if !self.skipped.iter().any(|(known, _)| known == system) {
                self.skipped.push((*system, format!("there is no {}", file.display())));
            }
        }
    }

    fn of(&self, scenario: &str, system: System) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| run.scenario == scenario && run.system == system)
    }

    /// What a comparison measured.
    #[must_use]
    pub fn systems(&self, scenario: &str) -> Vec<System> {
        let mut found: Vec<System> =
            self.runs.iter().filter(|run| run.scenario == scenario).map(|run| run.system).collect();
        found.sort();
        found.dedup();
        found
    }

    /// A figure over all rounds.
    #[must_use]
    pub fn spread(&self, scenario: &str, system: System, figure: Figure) -> Option<Spread> {
        let runs = self.of(scenario, system).filter_map(|run| run.result.as_ref().ok());
        Spread::of(
            &runs.filter_map(|sample| sample.figures.get(&figure).copied()).collect::<Vec<_>>(),
        )
    }

    /// What a comparison is about, divided by that of another system in the same round.
    #[must_use]
    pub fn ratio(&self, scenario: &Scenario, system: System, to: System) -> Option<Spread> {
        let figure = scenario.play.headline()?;
        let rate = |run: &Run| run.result.as_ref().ok()?.figures.get(&figure).copied();
        let pair = |run: &Run| {
            let other = self.of(scenario.name, to).find(|other| other.round == run.round)?;
            Some(rate(run)? / rate(other)?)
        };
        Spread::of(&self.of(scenario.name, system).filter_map(pair).collect::<Vec<_>>())
    }

    /// Did every run have a result?
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.runs.iter().all(|run| run.result.is_ok())
    }

    /// What all was measured on.
    #[must_use]
    pub fn machine(&self) -> String {
        let slowed = self.sync_delay.map(|delay| format!(", each sync held up for {delay:?}"));
        let samples = self.runs.iter().filter_map(|run| run.result.as_ref().ok());
        let stolen = samples.filter_map(|sample| sample.figures.get(&Figure::Stolen).copied());
        let stolen = stolen.fold(0.0, f64::max);
        let shared = (stolen >= STOLEN_PERCENT).then(|| {
            format!("; the host kept up to {stolen:.0} % of their time, which spoils ratios, too")
        });
        let (slowed, shared) = (slowed.unwrap_or_default(), shared.unwrap_or_default());
        format!("{} processors{slowed}{shared}", self.cores)
    }

    /// The tables.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text = format!("\n{}\n", self.machine());
        for scenario in &self.scenarios {
            let Scenario { name, about, .. } = scenario;
            text += &format!("\n{name}: {about}\n{}", aligned(&self.rows(scenario)));
            for run in self.runs.iter().filter(|run| run.scenario == *name) {
                if let Err(why) = &run.result {
                    text += &format!("{}, round {}: {why}\n", run.system.name(), run.round);
                }
            }
        }
        for (system, why) in &self.skipped {
            text += &format!("\n{} is not measured: {why}\n", system.name());
        }
        if let Some(goals) = self.goals() {
            text +=
                &format!("\ngoals: what Convoy is to reach on two processors\n{}", aligned(&goals));
        }
        text
    }

    /// The table of goals, its head first; none when none was measured.
    #[must_use]
    pub fn goals(&self) -> Option<Vec<Vec<String>>> {
        let row = |(Goal { scenario, about, bound, .. }, found): (Goal, Spread)| {
            let verdict = if bound.is_met(found) { "reached" } else { "MISSED" };
            let found = shown(Some(found), if found.median < 10.0 { 2 } else { 1 });
            vec![format!("{scenario}: {about}"), found, bound.to_string(), verdict.to_owned()]
        };
        let mut rows = vec![["", "measured", "goal", ""].map(str::to_owned).to_vec()];
        rows.extend(goals::measured(self).map(row));
        (rows.len() > 1).then_some(rows)
    }

    /// A table of a comparison, its head first.
    #[must_use]
    pub fn rows(&self, scenario: &Scenario) -> Vec<Vec<String>> {
        let (name, systems) = (scenario.name, self.systems(scenario.name));
        let headline = scenario.play.headline();
        let has = |figure: &&Figure| {
            systems.iter().any(|system| self.spread(name, *system, **figure).is_some())
        };
        let columns: Vec<Figure> = Figure::ALL.iter().filter(has).copied().collect();
        let mut head = vec![String::new()];
        if headline.is_some() {
            head.extend(["x postfix", "% of limit"].map(str::to_owned));
        }
        head.extend(columns.iter().map(|figure| figure.title().to_owned()));
        let row = |system: &System| {
            let mut row = vec![system.name().to_owned()];
            if headline.is_some() {
                let percent = self.ratio(scenario, *system, LIMIT).map(|ratio| ratio.times(100.0));
                row.extend([shown(self.ratio(scenario, *system, PEER), 1), shown(percent, 0)]);
            }
            row.extend(columns.iter().map(|figure| {
                let spread = self.spread(name, *system, *figure);
                let whole = headline == Some(*figure);
                shown(if whole { spread } else { spread.map(Spread::alone) }, figure.digits())
            }));
            row
        };
        std::iter::once(head).chain(systems.iter().map(row)).collect()
    }

    /// The whole as JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        let scenarios = self.scenarios.iter().map(|scenario| {
            let Scenario { name, about, .. } = scenario;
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
            "sync_delay_ms": self.sync_delay.map(|delay| delay.as_secs_f64() * 1e3),
            "goals": goals.collect::<Vec<_>>(),
            "scenarios": scenarios.collect::<Vec<_>>(),
            "skipped": skipped.collect::<Vec<_>>(),
        })
    }

    fn system(&self, scenario: &Scenario, system: System) -> Value {
        let spread = |spread: Option<Spread>| {
            spread.map(|s| json!({"median": s.median, "least": s.least, "most": s.most}))
        };
        let figures: Map<String, Value> = Figure::ALL
            .iter()
            .filter_map(|figure| {
                let found = spread(self.spread(scenario.name, system, *figure))?;
                Some((figure.key().to_owned(), found))
            })
            .collect();
        let runs = self.of(scenario.name, system).map(|run| match &run.result {
            Ok(sample) => {
                let figures = sample
                    .figures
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
                })
            }
            Err(why) => json!({"round": run.round, "failed": why}),
        });
        json!({
            "name": system.name(),
            "ratio_to_postfix": spread(self.ratio(scenario, system, PEER)),
            "ratio_to_limit": spread(self.ratio(scenario, system, LIMIT)),
            "figures": figures,
            "runs": runs.collect::<Vec<_>>(),
        })
    }
}

fn shown(spread: Option<Spread>, digits: usize) -> String {
    spread.map_or_else(|| "-".to_owned(), |spread| format!("{spread:.digits$}"))
}

/// Columns below each other: the first to the left, figures to the right.
fn aligned(rows: &[Vec<String>]) -> String {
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
        let figures = [(Figure::Rate, rate)].into();
        let result = Ok(Sample { figures, ..Sample::default() });
        Run { scenario: "flow", system, round, result }
    }

    #[test]
    fn ratios_are_made_within_a_round() {
        let failed = Run {
            result: Err("lost 1, repeated 0, not as sent 0: no result".to_owned()),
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
        let scenario = scenario.expect("there is one");
        let scenarios = vec![scenario.clone()];
        let report = Report { scenarios, runs, ..Report::default() };
        let ratio = report.ratio(&scenario, System::Convoy, System::Postfix).expect("two pairs");
        assert_eq!((ratio.median, ratio.least, ratio.most), (7.5, 5.0, 10.0));
        assert!(!report.is_good());
        let table = report.table();
        assert!(table.contains("7.5 (5.0-10.0)"), "{table}");
        assert!(table.contains("postfix, round 3: lost 1"), "{table}");
    }

    #[test]
    fn a_machine_that_others_use_much_is_named() {
        for (stolen, is_named) in [(1.0, false), (12.0, true)] {
            let figures = [(Figure::Stolen, stolen)].into();
            let result = Ok(Sample { figures, ..Sample::default() });
            let runs = vec![Run { result, ..run(System::Convoy, 1, 0.0) }];
            let report = Report { runs, ..Report::default() };
            assert_eq!(report.machine().contains("the host kept"), is_named, "{stolen}");
        }
    }

    #[test]
    fn goals_are_held_against_the_mail_that_they_are_for() {
        let rates = [(System::Postfix, 100.0), (System::Convoy, 1100.0), (System::Convoy3, 500.0)];
        let runs = rates.map(|(system, rate)| run(system, 1, rate)).to_vec();
        let mut report = Report { scenarios: scenarios(), runs, ..Report::default() };
        let expected = [
            ["flow: one node, x postfix", "11.0", ">= 12", "MISSED"],
            ["flow: three nodes, x postfix", "5.00", ">= 5", "reached"],
        ];
        assert_eq!(report.goals().expect("two were measured")[1..], expected);
        report.scenarios[0].workload.sessions = 200;
        assert_eq!(report.goals(), None);
    }
}
