//! Turns the lines of a report into a table whose figures link to their messages.

use convoy_base::clock::Timestamp;
use convoy_presentation::outcome_report::{Line, Question};
use convoy_proto::format;
use convoy_proto::labels::{
    self, ACCEPTED, DEFERRED, DELETED, DELIVERED, OUTCOMES, POSTPONED, SUPPRESSED,
};
use convoy_proto::lookups::{Counts, Outcome, OutcomeGroup};
use convoy_proto::outcomes::Label;
use convoy_state::statistics::reports::description;
use tonic::Status;

use super::rates::RATES;
use super::selection::Selection;
use crate::context::Context;
use crate::figures::Figure as _;

/// The heading of each of [`OUTCOMES`].
pub(in crate::pages) const HEADINGS: [&str; OUTCOMES.len()] = [
    "Accepted",
    "Delivered",
    "Deferred",
    "Bounced",
    "Suppressed",
    "Deleted",
    "Remote bounces",
    "Complaints",
    "Unsubscribes",
    "Postponed",
];
const TIME_HEADINGS: [&str; 3] = ["Median time", "95% within", "99% within"];
pub(super) const OTHERS: &str = "All others";

/// The data of `outcome_table.html`.
pub(in crate::pages) struct Table {
    pub(in crate::pages) heading: String,
    /// The total comes first. Empty if nothing was counted.
    pub(in crate::pages) rows: Vec<Row>,
    pub(in crate::pages) omitted: usize,
}

pub(in crate::pages) struct Row {
    pub(in crate::pages) name: String,
    /// The report on the row's mail. Empty if no filter selects it.
    pub(in crate::pages) url: String,
    pub(in crate::pages) cells: Vec<Cell>,
}

pub(in crate::pages) struct Cell {
    pub(in crate::pages) label: &'static str,
    pub(in crate::pages) text: String,
    /// Its messages. Empty if it has none, or if no search selects them.
    pub(in crate::pages) url: String,
    /// Its share, and the figure of the previous period.
    pub(in crate::pages) remarks: Vec<String>,
    pub(in crate::pages) is_zero: bool,
    /// Whether its share, which is the first remark, is a rate that is too high.
    pub(in crate::pages) is_high: bool,
}

/// What the rows of a table have in common.
pub(in crate::pages) struct Layout<'a> {
    pub(in crate::pages) selection: &'a Selection,
    pub(in crate::pages) by: &'a [Label],
    /// An outcome has a column if it occurs here.
    pub(in crate::pages) total: &'a Line,
    /// The same lines for only the attempts that have no accounting record; see [`unrecorded`].
    pub(in crate::pages) unrecorded: &'a [Line],
    pub(in crate::pages) max_rows: usize,
}

/// The lines and the total of a report for only the attempts that have no accounting record.
pub(in crate::pages) async fn unrecorded(
    context: &Context,
    mut question: Question,
) -> Result<Vec<Line>, Status> {
    question.filters.push(labels::filter(Label::Attempted, &[labels::INCONCLUSIVE]));
    let question = Question { times: false, max_items: 0, ..question };
    let plan = question.plan(Timestamp::now().as_millis()).map_err(Status::invalid_argument)?;
    let (reply, previous) = context.outcomes(&plan).await?;
    let answer = plan.answer(&reply, previous.as_ref());
    Ok([answer.lines, vec![answer.total]].concat())
}

impl Layout<'_> {
    /// `time` names the period of a line, if the table is grouped by time.
    pub(in crate::pages) fn table(
        &self,
        lines: &[Line],
        time: impl Fn(&Line) -> Option<String>,
    ) -> Table {
        let row = |line: &Line| {
            let names = time(line).into_iter().chain(names(self.by, line));
            let own = self.narrow(line);
            let next = own.as_ref().filter(|_| !self.by.is_empty());
            Row {
                name: names.collect::<Vec<_>>().join(" / "),
                url: next.map(|it| it.with("by", "").url()).unwrap_or_default(),
                cells: self.cells(line, own.as_ref()),
            }
        };
        let cells = self.cells(self.total, Some(self.selection));
        let total = Row { name: "Total".to_owned(), url: String::new(), cells };
        let rows = std::iter::once(total).chain(lines.iter().take(self.max_rows).map(row));
        let headings = time(self.total).map(|_| "From").into_iter();
        let headings: Vec<_> = headings.chain(self.by.iter().copied().map(heading)).collect();
        Table {
            heading: headings.join(" / "),
            rows: rows.filter(|row| !row.cells.is_empty()).collect(),
            omitted: lines.len().saturating_sub(self.max_rows),
        }
    }

    /// The selection of a line's mail, if there is one.
    fn narrow(&self, line: &Line) -> Option<Selection> {
        let mut own = self.selection.clone();
        for (label, value) in self.by.iter().zip(&line.values) {
            own = own.only(*label, value.as_deref()?);
        }
        (!line.is_former_tenant).then_some(own)
    }

    fn cells(&self, line: &Line, own: Option<&Selection>) -> Vec<Cell> {
        let (from, until) = (line.since_ms.to_string(), line.until_ms.to_string());
        let search = |outcome: &str, slower: &str| {
            let own = own.filter(|_| outcome_named(outcome).is_some())?.clone();
            let more = [("slower", slower), ("from", from.as_str()), ("until", until.as_str())];
            own.only(Label::Outcome, outcome).search(&more)
        };
        let has_shares = self.selection.keeps_outcomes_together(self.by);
        let finished = line.counts.delivered + line.counts.bounced;
        // A failed connection has no tenant, job or sender, and so is in a row without deliveries.
        let is_remainder = line.counts.delivered == 0
            && line.values.first().is_some_and(|it| it.as_deref() == Some(""));
        let apart = self.unrecorded(line);
        let without = |at: usize, of: usize| if OUTCOMES[at] == DEFERRED { apart[of] } else { 0 };
        let count = |at: usize| {
            let outcome = OUTCOMES[at];
            let value = labels::numbers(&line.counts)[at].saturating_sub(without(at, 0));
            let has_share = has_shares
                && value.min(finished) > 0
                && ![ACCEPTED, DEFERRED, POSTPONED, SUPPRESSED, DELETED].contains(&outcome);
            let rate = RATES.iter().find(|rate| has_shares && rate.outcome == outcome);
            let share = match rate {
                Some(rate) => rate.text(&line.counts).filter(|_| value > 0),
                None => has_share.then(|| format!("{}%", format::percent(value, finished))),
            };
            let before = line.previous.map(|it| {
                let count = labels::numbers(&it)[at].saturating_sub(without(at, 1));
                let share = rate.and_then(|rate| rate.text(&it)).filter(|_| count > 0);
                let share = share.map(|text| format!(" ({text})")).unwrap_or_default();
                format!("was {}{share}", count.grouped())
            });
            Cell {
                label: HEADINGS[at],
                text: value.grouped(),
                url: search(outcome, "").filter(|_| value > 0).unwrap_or_default(),
                remarks: share.into_iter().chain(before).collect(),
                is_zero: !occurs(line, at),
                is_high: !is_remainder && rate.is_some_and(|rate| rate.is_high(&line.counts)),
            }
        };
        let time = |at: usize| {
            let ms = line.times_ms.map(|times| times[at]);
            // A percentile is accurate to a fifth.
            let url = ms.and_then(|ms| search(DELIVERED, &(ms - ms / 5).to_string()));
            Cell {
                label: TIME_HEADINGS[at],
                text: ms.map_or_else(|| "–".to_owned(), duration),
                url: url.unwrap_or_default(),
                remarks: Vec::new(),
                is_zero: ms.is_none(),
                is_high: false,
            }
        };
        let counts = (0..OUTCOMES.len()).filter(|at| occurs(self.total, *at)).map(count);
        let times = (0..TIME_HEADINGS.len()).filter(|_| self.total.times_ms.is_some()).map(time);
        let report = own.filter(|_| apart[0] > 0).map(|own| {
            own.clone().only(Label::Attempted, labels::INCONCLUSIVE).with("by", "reply").url()
        });
        let unrecorded = (self.unrecorded(self.total) != [0, 0]).then(|| Cell {
            label: "Attempts without a record",
            text: apart[0].grouped(),
            url: report.unwrap_or_default(),
            remarks: line.previous.iter().map(|_| format!("was {}", apart[1].grouped())).collect(),
            is_zero: apart == [0, 0],
            is_high: false,
        });
        counts.chain(unrecorded).chain(times).collect()
    }

    /// The attempts of a line that have no record, in its period and in the previous one.
    fn unrecorded(&self, line: &Line) -> [u64; 2] {
        let is_same = |it: &&Line| {
            it.values == line.values
                && (line.cells.is_empty() && !it.values.is_empty() || it.cells == line.cells)
        };
        let found = self.unrecorded.iter().find(is_same);
        found.map_or([0, 0], |it| [it.counts.deferred, it.previous.unwrap_or_default().deferred])
    }
}

/// Whether a line has the outcome at this position, in either period.
fn occurs(line: &Line, at: usize) -> bool {
    line.previous.iter().chain([&line.counts]).any(|counts| labels::numbers(counts)[at] > 0)
}

fn duration(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms}ms"),
        1000..10_000 => format!("{}.{}s", ms / 1000, ms % 1000 / 100),
        10_000..600_000 => format!("{}s", ms / 1000),
        _ => ms.period(),
    }
}

/// The outcome of this name, if the history can be searched by it.
pub(in crate::pages) fn outcome_named(name: &str) -> Option<Outcome> {
    match name {
        DELIVERED => Some(Outcome::Delivered),
        DEFERRED => Some(Outcome::Deferred),
        labels::BOUNCED => Some(Outcome::Bounced),
        labels::REMOTE_BOUNCE => Some(Outcome::RemoteBounce),
        labels::COMPLAINT => Some(Outcome::Complaint),
        _ => None,
    }
}

pub(super) const fn heading(label: Label) -> &'static str {
    match label {
        Label::Outcome => "Outcome",
        Label::Tenant => "Tenant",
        Label::Provider => "Provider",
        Label::Source => "Source address",
        Label::Vmta => "Virtual MTA",
        Label::Pool => "Pool",
        Label::Job => "Job",
        Label::Sender => "Sender",
        Label::EnvelopeSender => "Envelope sender",
        Label::Transactional => "Transactional",
        Label::Attempted => "Attempted",
        Label::Category => "Category",
        Label::Status => "Status",
        Label::Cause => "Cause",
        Label::Scope => "Scope",
        Label::Reply => "Reply",
    }
}

/// The text for each value of a line.
pub(super) fn names(by: &[Label], line: &Line) -> Vec<String> {
    let name = |(label, value): (&Label, &Option<String>)| match (*label, value.as_deref()) {
        (_, None) => OTHERS.to_owned(),
        (_, Some("")) => format!("No {}", labels::name(*label)),
        (Label::Tenant, Some(name)) if line.is_former_tenant => format!("{name} (former)"),
        (Label::Status, Some(code)) => format!("{code} {}", description(code).unwrap_or_default()),
        (_, Some(name)) => name.to_owned(),
    };
    by.iter().zip(&line.values).map(name).collect()
}

/// A line from the first to the last of `bounds_ms`.
pub(in crate::pages) fn line(
    values: Vec<Option<String>>,
    counts: Counts,
    bounds_ms: &[u64],
) -> Line {
    Line {
        values,
        since_ms: bounds_ms.first().copied().unwrap_or_default(),
        until_ms: bounds_ms.last().copied().unwrap_or_default(),
        counts,
        ..Line::default()
    }
}

/// The sum of a group's periods.
pub(in crate::pages) fn line_of(group: &OutcomeGroup, bounds_ms: &[u64]) -> Line {
    let values = group.values.iter().map(|value| value.name.clone()).collect();
    let counts = labels::sum(&group.periods).counts.unwrap_or_default();
    Line { is_former_tenant: group.is_former_tenant, ..line(values, counts, bounds_ms) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_links_to_exactly_its_messages() {
        let counts = Counts { accepted: 4, delivered: 3, bounced: 1, ..Counts::default() };
        let job = |name: Option<&str>| {
            line(vec![name.map(str::to_owned), Some(String::new())], counts, &[5, 9])
        };
        let former = Line { is_former_tenant: true, ..job(Some("a")) };
        let lines = [job(Some("a&b")), job(None), former, job(Some("cut"))];
        let total =
            Line { times_ms: Some([250, 1500, 90_000]), previous: Some(counts), ..job(None) };
        let (selection, by) = (Selection::default().with("by", "job"), [Label::Job, Label::Tenant]);
        let layout =
            Layout { selection: &selection, by: &by, total: &total, unrecorded: &[], max_rows: 3 };
        let Table { rows, omitted, .. } = layout.table(&lines, |_| None);

        let texts: Vec<_> = rows[0].cells.iter().map(|cell| cell.text.as_str()).collect();
        assert_eq!(texts, ["4", "3", "1", "250ms", "1.5s", "90s"]);
        assert_eq!(rows[0].cells[2].remarks, ["25.0%", "was 1 (25.0%)"]);
        assert_eq!((rows[1].name.as_str(), omitted), ("a&b / No tenant", 1));
        for (url, expected) in [
            (&rows[0].cells[3].url, "messages?outcome=delivered&slower=200&from=5&until=9"),
            (
                &rows[1].cells[2].url,
                "messages?outcome=bounced&job=a%26b&none=tenant&from=5&until=9",
            ),
            (&rows[1].url, "reports?none=tenant&job=a%26b"),
        ] {
            assert_eq!(*url, format!("/console/{expected}"));
        }
        assert!(rows[0].cells[0].url.is_empty());
        for row in &rows[2..] {
            assert!(row.url.is_empty() && row.cells.iter().all(|cell| cell.url.is_empty()));
        }
    }
}
