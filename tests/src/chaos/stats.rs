//! The targets that a cluster must meet in chaos runs, and whether it met them.

use std::time::Duration;

use serde_json::{Value, json};

use super::floating::Goal;
use super::report::{IdleUsage, Outcome, quantile};
use super::storage::Cell;
use crate::invariants::{CheckResult, Invariant, RunCounts};

/// The target for the median time from killing a leader until its mail is delivered again.
const TAKEOVER_P50: Duration = Duration::from_millis(1500);
const TAKEOVER_P99: Duration = Duration::from_secs(3);
/// The target for the duration of a drain. It applies only if no single SMTP transaction takes
/// longer than this.
const DRAIN: Duration = Duration::from_secs(5);
/// The target for the time from starting a node with a damaged store until the cluster is fully
/// redundant again.
const RECOVERY: Duration = Duration::from_secs(60);
const IDLE_CPU_PERCENT: f64 = 3.0;
const IDLE_RSS_MIB: f64 = 150.0;

/// A measured value and its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetCheck {
    /// The name of the measured quantity.
    pub name: &'static str,
    /// The target, formatted for display.
    pub target: String,
    /// The measured value, formatted for display.
    pub measured: String,
    /// Whether the target was met; `None` if no run measured it.
    pub met: Option<bool>,
}

impl TargetCheck {
    /// The entry for the JSON report.
    #[must_use]
    pub fn json(&self) -> Value {
        let Self { name, target, measured, met } = self;
        json!({"name": name, "target": target, "measured": measured, "met": met})
    }

    /// The line for the text report.
    #[must_use]
    pub fn line(&self) -> String {
        let Self { name, target, measured, met } = self;
        let verdict = match met {
            Some(true) => "met",
            Some(false) => "MISSED",
            None => "not measured",
        };
        format!("{name:42} {target:>12} {measured:>12}  {verdict}\n")
    }
}

fn time(name: &'static str, sorted: &[Duration], part: f64, most: Duration) -> TargetCheck {
    let ms = |time: Duration| format!("{} ms", time.as_millis());
    let value = quantile(sorted, part);
    let measured = !sorted.is_empty();
    TargetCheck {
        name,
        target: format!("<= {}", ms(most)),
        measured: if measured { ms(value) } else { "-".to_owned() },
        met: measured.then_some(value <= most),
    }
}

fn count(name: &'static str, judged: bool, value: usize, most: usize) -> TargetCheck {
    let (target, measured) = (format!("<= {most}"), value.to_string());
    TargetCheck { name, target, measured, met: judged.then_some(value <= most) }
}

fn share(name: &'static str, unit: &str, value: f64, most: f64) -> TargetCheck {
    let measured = value > 0.0;
    TargetCheck {
        name,
        target: format!("<= {most} {unit}"),
        measured: if measured { format!("{value:.1} {unit}") } else { "-".to_owned() },
        met: measured.then_some(value <= most),
    }
}

/// Evaluates all targets over these runs. `takeovers` and `drains` must be sorted.
pub(super) fn figures(
    outcomes: &[Outcome],
    takeovers: &[Duration],
    drains: &[Duration],
    idle: IdleUsage,
) -> Vec<TargetCheck> {
    let judged: Vec<&CheckResult> =
        outcomes.iter().filter_map(|outcome| outcome.check.as_ref().ok()).collect();
    let any = !judged.is_empty();
    let sum = |of: fn(&RunCounts) -> usize| judged.iter().map(|judged| of(&judged.counts)).sum();
    let broken = |law: Invariant| {
        let all = judged.iter().flat_map(|judged| &judged.violations);
        all.filter(|violation| violation.invariant == law).count()
    };
    let drained = !drains.is_empty();
    let recoveries = |of_backlog: bool| {
        let backlog = Cell::Backlog.name();
        let chosen = outcomes.iter().filter(|outcome| (outcome.name == backlog) == of_backlog);
        let mut times: Vec<_> = chosen.filter_map(|outcome| outcome.recovery).collect();
        times.sort();
        times
    };
    let moves = |name, goal: Goal| {
        let all = outcomes.iter().flat_map(|outcome| &outcome.address_moves);
        let mut times: Vec<_> = all.filter(|(of, _)| *of == goal).map(|(_, took)| *took).collect();
        times.sort();
        time(name, &times, 1.0, goal.time())
    };
    vec![
        time("takeover after a kill, p50", takeovers, 0.5, TAKEOVER_P50),
        time("takeover after a kill, p99", takeovers, 0.99, TAKEOVER_P99),
        time("drain under load", drains, 1.0, DRAIN),
        moves("failover of a floating address", Goal::Failover),
        moves("failover of 1,000 floating addresses", Goal::ManyFailover),
        moves("address moved by another program", Goal::OutsideMove),
        time("full redundancy after a storage fault", &recoveries(false), 1.0, RECOVERY),
        time("full redundancy, 100,000 queued messages", &recoveries(true), 1.0, RECOVERY),
        count("drains that refused mail beyond 421", drained, broken(Invariant::Drain), 0),
        count("accepted recipients lost", any, sum(|figures| figures.lost), 0),
        count(
            "duplicates, of transactions in flight",
            any,
            sum(|figures| figures.duplicates),
            sum(|figures| figures.in_flight),
        ),
        count("duplicates that no fault explains", any, broken(Invariant::NoDuplicates), 0),
        count("accounting rows missing", any, sum(|figures| figures.rows_missing), 0),
        count("accounting rows twice", any, sum(|figures| figures.rows_twice), 0),
        count("runs with changed bodies", any, broken(Invariant::BodiesIntact), 0),
        count("limits exceeded", any, broken(Invariant::Limits), 0),
        share("idle node, of one core", "%", idle.cpu_percent, IDLE_CPU_PERCENT),
        share("idle node, memory", "MiB", idle.rss_mib, IDLE_RSS_MIB),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_met_missed_or_not_measured() {
        let times = [1400, 1600].map(Duration::from_millis);
        let met = |sorted: &[Duration], part| time("t", sorted, part, TAKEOVER_P50).met;
        assert_eq!(
            (met(&times, 0.5), met(&times, 0.99), met(&[], 0.5)),
            (Some(true), Some(false), None)
        );
        assert_eq!(count("lost", true, 1, 0).met, Some(false));
        let none = figures(&[], &[], &[], IdleUsage::default());
        assert!(none.iter().all(|figure| figure.met.is_none()));
        assert!(none[0].line().ends_with("not measured\n"));
    }
}
