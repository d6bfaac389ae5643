//! Turns a node's replies to the queries of a report into a table, and writes that table as CSV.

use std::collections::BTreeMap;

use convoy_proto::labels::{self, numbers};
use convoy_proto::lookups::{Counts, OutcomeGroup, OutcomesReply, PeriodSum};
use convoy_proto::outcomes::Label;

use super::calendar::Unit;
use super::question::Plan;
use crate::report::{OTHERS, cell};

/// The names of the fields of [`Counts`], in order, without `postponed`.
pub const COUNT_NAMES: [&str; 9] = [
    "accepted",
    "delivered",
    "deferred",
    "bounced",
    "suppressed",
    "deleted",
    "remote_bounces",
    "complaints",
    "unsubscribes",
];

/// The figures of one group in one period.
#[derive(Clone, Debug, Default)]
pub struct Line {
    /// One for each label. Unset for the sum of the values that are not counted separately.
    pub values: Vec<Option<String>>,
    /// The period and the values as they are shown: one for each of [`Answer::by`].
    pub cells: Vec<String>,
    /// The cells in one text.
    pub name: String,
    /// The mail is that of a deleted tenant, whose name another has now.
    pub is_former_tenant: bool,
    pub since_ms: u64,
    pub until_ms: u64,
    pub counts: Counts,
    pub previous: Option<Counts>,
    /// The 50th, 95th and 99th percentile of the time to delivery.
    pub times_ms: Option<[u64; 3]>,
    /// The recipients that are queued now; see [`Plan::with_queued`] and [`Plan::with_supplement`].
    pub queued: Option<u64>,
}

/// A report as a table.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The names of the unit of time, if there is one, and of the labels.
    pub by: Vec<&'static str>,
    pub labels: Vec<Label>,
    /// By period, and then the groups with the most events first.
    pub lines: Vec<Line>,
    /// The sum of all groups, including those that have no line.
    pub total: Line,
    pub notes: Vec<String>,
}

impl Answer {
    /// The tenant of a line as it is shown, if the report is grouped by tenant.
    #[must_use]
    pub fn tenant<'a>(&self, line: &'a Line) -> &'a str {
        let at = self.by.iter().position(|by| *by == labels::name(Label::Tenant));
        at.and_then(|at| line.cells.get(at)).map_or("", String::as_str)
    }
}

/// The sums of the range that was asked for, and of the previous one.
type Sums<'a> = [&'a [PeriodSum]; 2];

fn key(group: &OutcomeGroup) -> (Vec<Option<&str>>, bool) {
    (group.values.iter().map(|value| value.name.as_deref()).collect(), group.is_former_tenant)
}

fn periods(group: Option<&OutcomeGroup>) -> &[PeriodSum] {
    group.map(|group| group.periods.as_slice()).unwrap_or_default()
}

/// Pairs each group with its previous figures, and appends the groups that have only those.
fn join<'a>(
    reply: &'a OutcomesReply,
    previous: Option<&'a OutcomesReply>,
) -> Vec<(&'a OutcomeGroup, Sums<'a>)> {
    let earlier = previous.map(|it| it.groups.as_slice()).unwrap_or_default();
    let mut unpaired: BTreeMap<_, _> = earlier.iter().map(|group| (key(group), group)).collect();
    let mut joined = Vec::new();
    for group in &reply.groups {
        joined.push((group, [Some(group), unpaired.remove(&key(group))].map(periods)));
    }
    // If groups were cut off, a missing one may have events.
    if reply.total_groups <= joined.len() as u64 {
        let ended = earlier.iter().filter(|group| unpaired.contains_key(&key(group)));
        joined.extend(ended.map(|group| (group, [None, Some(group)].map(periods))));
    }
    joined
}

impl Plan {
    /// Arranges the replies to [`Self::request`] and [`Self::previous`].
    #[must_use]
    pub fn answer(&self, reply: &OutcomesReply, previous: Option<&OutcomesReply>) -> Answer {
        let bounds = self.bounds(&self.request, reply);
        let mut notes = self.notes(reply, previous);
        let mut groups = join(reply, previous);
        let all = reply.total_groups.max(groups.len() as u64);
        if self.request.max_items > 0 {
            groups.truncate(self.request.max_items as usize);
        }
        if all > groups.len() as u64 {
            notes.push(format!("Only {} of {all} groups are shown.", groups.len()));
        }
        let figures = |sums: Sums<'_>, since_ms: u64, until_ms: u64| {
            let [now, before] = sums.map(labels::sum);
            let [p50, p95, p99] = [50, 95, 99].map(|it| labels::percentile(&now.delays, it));
            Line {
                since_ms,
                until_ms,
                counts: now.counts.unwrap_or_default(),
                previous: previous.and(before.counts),
                times_ms: p50.zip(p95).zip(p99).map(|((p50, p95), p99)| [p50, p95, p99]),
                ..Line::default()
            }
        };
        let mut lines = Vec::new();
        for ((period, group), sums) in self.by_period(&groups) {
            if let Some(&[since_ms, until_ms]) = bounds.get(period..period + 2)
                && since_ms < until_ms
            {
                let line = self.named(figures(sums, since_ms, until_ms), period, groups[group].0);
                let queued = reply.queued.get(&line.name).copied();
                lines.push(Line { queued, ..line });
            }
        }
        let totals = [Some(reply), previous].map(|it| periods(it.and_then(|it| it.total.as_ref())));
        let [since_ms, until_ms] = [bounds.first(), bounds.last()].map(|it| *it.unwrap_or(&0));
        let names = self.labels.iter().copied().map(labels::name);
        let queued = reply.supplement.as_ref().and_then(|it| it.queued);
        Answer {
            by: self.unit.map(Unit::name).into_iter().chain(names).collect(),
            labels: self.labels.clone(),
            lines,
            total: Line { queued, ..figures(totals, since_ms, until_ms) },
            notes,
        }
    }

    /// The sums by the positions of their period and group. Only a report without labels has
    /// periods without events.
    fn by_period<'a>(
        &self,
        groups: &[(&OutcomeGroup, Sums<'a>)],
    ) -> BTreeMap<(usize, usize), Sums<'a>> {
        let mut found: BTreeMap<(usize, usize), Sums<'a>> = BTreeMap::new();
        for (group, &(_, sums)) in groups.iter().enumerate() {
            if self.labels.is_empty() {
                let ends = 1..self.request.bounds_ms.len();
                found.extend(ends.map(|end| ((end - 1, group), Sums::default())));
            }
            for (range, sums) in sums.into_iter().enumerate() {
                for sum in sums {
                    let entry = found.entry((sum.period as usize, group)).or_default();
                    entry[range] = std::slice::from_ref(sum);
                }
            }
        }
        found
    }

    fn named(&self, line: Line, period: usize, group: &OutcomeGroup) -> Line {
        // A day keeps its date if its start has moved to midnight in UTC.
        let asked_ms = self.request.bounds_ms[period];
        let mut cells = Vec::from_iter(self.unit.map(|unit| match unit {
            Unit::Minute | Unit::Hour => {
                let start = self.time(line.since_ms, "%Y-%m-%d %H:%M");
                match self.longer_step(line.since_ms, line.until_ms) {
                    Some(step) => format!("{start} (whole {step})"),
                    None => start,
                }
            }
            Unit::Day | Unit::Week => self.time(asked_ms, "%Y-%m-%d"),
            Unit::Month => self.time(asked_ms, "%Y-%m"),
        }));
        for (label, value) in self.labels.iter().zip(&group.values) {
            let name = value.name.as_deref().unwrap_or(OTHERS);
            let is_former = *label == Label::Tenant && group.is_former_tenant;
            cells.push(if is_former { format!("{name} (former)") } else { name.to_owned() });
        }
        let named = cells.iter().rposition(|text| !text.is_empty()).map_or(0, |last| last + 1);
        let parts =
            cells[..named].iter().map(|text| if text.is_empty() { "-" } else { text.as_str() });
        let name = Vec::from_iter(parts).join(" / ");
        let values = group.values.iter().map(|value| value.name.clone()).collect();
        Line { values, cells, name, is_former_tenant: group.is_former_tenant, ..line }
    }

    /// The lines as CSV with a heading, without the total.
    #[must_use]
    pub fn csv(&self, answer: &Answer) -> String {
        let first_label = usize::from(self.unit.is_some());
        let mut heading = vec!["name".to_owned()];
        heading.extend(answer.by.iter().skip(first_label).map(|name| name.replace('-', "_")));
        heading.extend(["since", "until"].into_iter().chain(COUNT_NAMES).map(str::to_owned));
        if self.request.with_delays {
            heading.extend(["p50_ms", "p95_ms", "p99_ms"].map(str::to_owned));
        }
        if self.previous.is_some() {
            heading.extend(COUNT_NAMES.map(|name| format!("previous_{name}")));
        }
        heading.extend(self.request.with_queued.then(|| "queued".to_owned()));
        // These come last, so that the columns of release 0.5.0 keep their positions.
        heading.push("postponed".to_owned());
        heading.extend(self.previous.iter().map(|_| "previous_postponed".to_owned()));
        let named = |counts: &Counts| numbers(counts).into_iter().take(COUNT_NAMES.len());
        let text = |number: u64| number.to_string();
        let time = |at_ms| self.time(at_ms, "%Y-%m-%dT%H:%M:%S%:z").replace("+00:00", "Z");
        let mut rows = vec![heading.join(",")];
        for line in &answer.lines {
            let mut row = vec![cell(&line.name)];
            row.extend(line.cells.iter().skip(first_label).map(String::as_str).map(cell));
            row.extend([line.since_ms, line.until_ms].map(time));
            row.extend(named(&line.counts).map(text));
            if self.request.with_delays {
                row.extend(line.times_ms.map(|times| times.map(text)).unwrap_or_default());
            }
            row.extend(line.previous.iter().flat_map(named).map(text));
            row.extend(self.request.with_queued.then(|| line.queued.map(text).unwrap_or_default()));
            row.extend([line.counts].iter().chain(&line.previous).map(|it| text(it.postponed)));
            rows.push(row.join(","));
        }
        rows.join("\n") + "\n"
    }
}
