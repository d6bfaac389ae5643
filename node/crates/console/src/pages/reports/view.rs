//! Turns a report into charts and tables whose figures link to their messages. Performs no I/O.

use convoy_schema::format;
use convoy_schema::lookups::{
    CauseCount, Dimension, Figures, Outcome, ReportReply, ReportRow, Subject,
};

use crate::figures::Figure as _;
use crate::links;

/// Each dimension with its value in a URL, which is also its parameter in a search, and its label.
pub(super) const DIMENSIONS: [(Dimension, &str, &str); 4] = [
    (Dimension::Provider, "provider", "Provider"),
    (Dimension::Source, "source", "Source address"),
    (Dimension::Tenant, "tenant", "Tenant"),
    (Dimension::Job, "job", "Job"),
];

/// Each outcome with its value in a URL and its label.
pub(super) const OUTCOMES: [(Outcome, &str, &str); 5] = [
    (Outcome::Delivered, "delivered", "Delivered"),
    (Outcome::Deferred, "deferred", "Deferred"),
    (Outcome::Bounced, "bounced", "Bounced"),
    (Outcome::RemoteBounce, "remote-bounce", "Remote bounces"),
    (Outcome::Complaint, "complaint", "Complaints"),
];

/// The percentiles of the time to delivery, with their labels.
const PERCENTILES: [(u64, &str); 2] = [(50, "Median time"), (95, "95th percentile")];
/// The height of a chart and the width of a step in it, in the units of its `viewBox`.
const HEIGHT: u64 = 100;
const STEP_WIDTH: usize = 10;

pub(in crate::pages) fn dimension_named(key: &str) -> Option<Dimension> {
    DIMENSIONS.into_iter().find(|it| it.1 == key).map(|it| it.0)
}

pub(in crate::pages) fn outcome_named(key: &str) -> Option<Outcome> {
    OUTCOMES.into_iter().find(|it| it.1 == key).map(|it| it.0)
}

/// The value in a URL and the label of a dimension.
fn names_of(by: Dimension) -> (&'static str, &'static str) {
    DIMENSIONS.into_iter().find(|it| it.0 == by).map(|it| (it.1, it.2)).unwrap_or_default()
}

fn name(by: Dimension, subject: &Subject) -> String {
    let none = format!("No {}", names_of(by).1.to_lowercase());
    let name = if subject.name.is_empty() { &none } else { &subject.name };
    if subject.tenant.is_empty() { name.clone() } else { format!("{name} ({})", subject.tenant) }
}

pub(super) fn title(by: Dimension, subject: &Subject) -> String {
    let name = name(by, subject);
    if subject.name.is_empty() { name } else { format!("{} {name}", names_of(by).1) }
}

/// The mail that a report or a part of it covers.
#[derive(Clone)]
pub(super) struct Selection {
    pub(super) by: Dimension,
    /// The span's value in a URL.
    pub(super) span: &'static str,
    /// The start and the end of a free range as in a URL, each empty if it is not given.
    pub(super) range: [String; 2],
    pub(super) subject: Option<Subject>,
}

impl Selection {
    /// The URL of the report.
    pub(super) fn url(&self, sort: &str) -> String {
        let mut parameters = vec![("by", names_of(self.by).0), ("span", self.span), ("sort", sort)];
        parameters.extend([("since", self.range[0].as_str()), ("until", self.range[1].as_str())]);
        if let Some(Subject { name, tenant }) = &self.subject {
            let none = if name.is_empty() { "1" } else { "" };
            parameters.extend([
                ("name", name.as_str()),
                ("tenant", tenant.as_str()),
                ("none", none),
            ]);
        }
        links::page("reports", &parameters)
    }

    /// The URL of the search for its messages in a period that also meet `more`.
    fn search(&self, (from_ms, until_ms): Period, more: &[(&str, &str)]) -> String {
        let mut own = Vec::new();
        if let Some(Subject { name, tenant }) = &self.subject {
            own.push((names_of(self.by).0, name.as_str()));
            own.extend((self.by == Dimension::Job).then_some(("tenant", tenant.as_str())));
        }
        let none: Vec<_> = own.iter().filter(|it| it.1.is_empty()).map(|it| it.0).collect();
        let (none, from) = (none.join(","), from_ms.to_string());
        let until = until_ms.map(|ms| ms.to_string()).unwrap_or_default();
        let rest = [("none", none.as_str()), ("from", from.as_str()), ("until", until.as_str())];
        links::page("messages", &[more, &own[..], &rest[..]].concat())
    }
}

/// A start, and an end unless that is the present.
type Period = (u64, Option<u64>);

/// A figure.
#[derive(Clone)]
pub(super) struct Cell {
    pub(super) label: &'static str,
    pub(super) text: String,
    /// Its messages. Empty if it has none, or if no search selects them.
    pub(super) url: String,
    /// Its share of the delivered and bounced recipients; empty if that says nothing.
    pub(super) share: String,
    /// What a chart shows for it.
    value: u64,
}

/// The figures of a subject or a step.
pub(super) struct Line {
    pub(super) name: String,
    /// The report on the subject, if it has one.
    pub(super) url: String,
    pub(super) cells: Vec<Cell>,
}

pub(super) struct CauseLine {
    /// The CSS class and the label of the outcome.
    pub(super) badge: (&'static str, &'static str),
    pub(super) category: String,
    pub(super) status: String,
    pub(super) count: Cell,
}

pub(super) struct Bar {
    pub(super) x: usize,
    pub(super) y: u64,
    pub(super) height: u64,
    pub(super) title: String,
    pub(super) url: String,
}

pub(super) struct Chart {
    /// Selects the colour.
    pub(super) key: &'static str,
    pub(super) total: Cell,
    /// The text of the highest bar; empty if there is none.
    pub(super) peak: String,
    pub(super) bars: Vec<Bar>,
}

pub(super) struct Report {
    pub(super) warning: String,
    /// What the report covers.
    pub(super) notes: Vec<String>,
    /// The width of the charts' `viewBox`, and the names of their first and last steps.
    pub(super) width: usize,
    pub(super) first: String,
    pub(super) last: String,
    /// `hour` or `day`.
    pub(super) step: &'static str,
    pub(super) charts: Vec<Chart>,
    pub(super) total: Vec<Cell>,
    pub(super) rows: Vec<Line>,
    /// The number of subjects that are not shown.
    pub(super) omitted_rows: u64,
    pub(super) causes: Vec<CauseLine>,
    /// The steps in which something happened, the newest first.
    pub(super) steps: Vec<Line>,
}

impl Report {
    pub(super) fn new(reply: &ReportReply, selection: &Selection) -> Self {
        let until_ms = (!selection.range[1].is_empty()).then_some(reply.end_ms);
        let (bounds, whole) = (reply.delay_bounds_ms.as_slice(), (reply.start_ms, until_ms));
        let is_hourly = reply.step_ms < 86_400_000;
        let step = |(number, figures): (u64, &Figures)| {
            let start_ms = reply.start_ms + number * reply.step_ms;
            let period = (start_ms, Some(start_ms + reply.step_ms));
            // A step starts at a whole hour or day in UTC, which need not be one in local time.
            let name = start_ms.time().get(..16).unwrap_or_default().to_owned();
            Line {
                name,
                url: String::new(),
                cells: cells(figures, bounds, Some(selection), period),
            }
        };
        let mut steps: Vec<Line> = (0..).zip(&reply.steps).map(step).collect();
        let all = reply.total.clone().unwrap_or_default();
        let is_own = selection.subject.is_none() || selection.by == Dimension::Provider;
        let total = cells(&all, bounds, Some(selection), whole);
        let total = with_queued(total, reply.queued.filter(|_| is_own));
        let keys = OUTCOMES.map(|it| it.1).into_iter().enumerate();
        let charts = keys.chain([(total.len() - 1, "time")]);
        let charts = charts.map(|(column, key)| chart(key, column, &total, &steps)).collect();
        let name = |line: Option<&Line>| line.map(|line| line.name.clone()).unwrap_or_default();
        let (first, last) = (name(steps.first()), name(steps.last()));
        steps.retain(|line| line.cells.iter().any(|cell| cell.value > 0));
        steps.reverse();
        Self {
            warning: reply.warning.clone(),
            notes: Vec::new(),
            width: reply.steps.len() * STEP_WIDTH,
            first,
            last,
            step: if is_hourly { "hour" } else { "day" },
            charts,
            total,
            rows: reply.rows.iter().map(|row| line(row, bounds, selection, whole)).collect(),
            omitted_rows: reply.total_rows.saturating_sub(reply.rows.len() as u64),
            causes: reply.causes.iter().map(|it| cause(it, &all, selection, whole)).collect(),
            steps,
        }
    }
}

const fn count_of(figures: &Figures, outcome: Outcome) -> u64 {
    match outcome {
        Outcome::Unspecified => 0,
        Outcome::Delivered => figures.delivered,
        Outcome::Deferred => figures.deferred,
        Outcome::Bounced => figures.bounced,
        Outcome::RemoteBounce => figures.remote_bounces,
        Outcome::Complaint => figures.complaints,
    }
}

/// The outcomes, and then the percentiles. Without a selection, they have no links.
fn cells(
    figures: &Figures,
    bounds_ms: &[u64],
    selection: Option<&Selection>,
    period: Period,
) -> Vec<Cell> {
    let search = |more: &[(&str, &str)]| selection.map(|it| it.search(period, more));
    let counts = OUTCOMES.map(|(outcome, key, label)| {
        let (value, finished) = (count_of(figures, outcome), figures.delivered + figures.bounced);
        let has_share = value > 0 && finished > 0 && outcome != Outcome::Deferred;
        Cell {
            label,
            text: value.grouped(),
            url: search(&[("outcome", key)]).filter(|_| value > 0).unwrap_or_default(),
            share: if has_share { percent(value, finished) } else { String::new() },
            value,
        }
    });
    let times = PERCENTILES.map(|(percentile, label)| {
        let none =
            Cell { label, text: "–".into(), url: String::new(), share: String::new(), value: 0 };
        let Some(bucket) = bucket_of(&figures.delays, percentile) else { return none };
        let lower_ms = bucket.checked_sub(1).and_then(|at| bounds_ms.get(at)).copied();
        let (text, value) = match (bounds_ms.get(bucket), lower_ms.unwrap_or_default()) {
            (Some(upper_ms), _) => (format!("≤ {}", upper_ms.period()), *upper_ms),
            (None, lower_ms) => (format!("> {}", lower_ms.period()), 2 * lower_ms),
        };
        let slower = lower_ms.map(|ms| ms.to_string()).unwrap_or_default();
        let url = search(&[("outcome", "delivered"), ("slower", slower.as_str())]);
        Cell { text, url: url.unwrap_or_default(), value, ..none }
    });
    counts.into_iter().chain(times).collect()
}

/// Puts the number of queued recipients beside the share of deliveries, which leaves them out.
fn with_queued(mut cells: Vec<Cell>, queued: Option<u64>) -> Vec<Cell> {
    if let Some(count) = queued.filter(|count| *count > 0) {
        let share = &mut cells[0].share;
        let comma = if share.is_empty() { "" } else { ", " };
        *share = format!("{share}{comma}{} still queued", count.grouped());
    }
    cells
}

fn percent(part: u64, whole: u64) -> String {
    format!("{}%", format::percent(part, whole))
}

/// The bucket that has the delivery at a percentile, unless there are no deliveries.
fn bucket_of(delays: &[u64], percentile: u64) -> Option<usize> {
    let (rank, mut seen) = ((delays.iter().sum::<u64>() * percentile).div_ceil(100).max(1), 0_u64);
    delays.iter().position(|count| {
        seen += count;
        seen >= rank
    })
}

fn chart(key: &'static str, column: usize, total: &[Cell], steps: &[Line]) -> Chart {
    let used = steps.iter().enumerate().map(|(number, line)| (number, line, &line.cells[column]));
    let used: Vec<_> = used.filter(|(.., cell)| cell.value > 0).collect();
    let peak = used.iter().map(|(.., cell)| *cell).max_by_key(|cell| cell.value);
    let bar = |(number, line, cell): (usize, &Line, &Cell)| {
        // A small value stays visible beside a large one.
        let height = (cell.value * HEIGHT / peak.map_or(1, |peak| peak.value)).max(2);
        let (title, url) = (format!("{}: {}", line.name, cell.text), cell.url.clone());
        Bar { x: number * STEP_WIDTH + 1, y: HEIGHT - height, height, title, url }
    };
    Chart {
        key,
        total: total[column].clone(),
        peak: peak.map(|cell| cell.text.clone()).unwrap_or_default(),
        bars: used.into_iter().map(bar).collect(),
    }
}

fn line(row: &ReportRow, bounds_ms: &[u64], all: &Selection, period: Period) -> Line {
    let own =
        row.subject.is_some().then(|| Selection { subject: row.subject.clone(), ..all.clone() });
    let figures = row.figures.clone().unwrap_or_default();
    Line {
        name: row.subject.as_ref().map_or_else(|| "All others".into(), |it| name(all.by, it)),
        url: own.as_ref().map(|own| own.url("")).unwrap_or_default(),
        cells: with_queued(cells(&figures, bounds_ms, own.as_ref(), period), row.queued),
    }
}

fn cause(cause: &CauseCount, all: &Figures, selection: &Selection, period: Period) -> CauseLine {
    let CauseCount { category, status, description, count, .. } = cause;
    let key = OUTCOMES.into_iter().find(|it| it.0 == cause.outcome()).map_or("", |it| it.1);
    let badge = match cause.outcome() {
        Outcome::Deferred => ("warning", "Deferred"),
        Outcome::RemoteBounce => ("critical", "Remote bounce"),
        _ => ("critical", "Bounced"),
    };
    let is_rest = category.is_empty() && status.is_empty();
    let more = [("outcome", key), ("category", category.as_str()), ("status", status.as_str())];
    CauseLine {
        badge,
        category: if is_rest { "All others".to_owned() } else { category.clone() },
        status: format!("{status} {description}").trim().to_owned(),
        count: Cell {
            label: "Count",
            text: count.grouped(),
            url: if is_rest { String::new() } else { selection.search(period, &more) },
            share: percent(*count, count_of(all, cause.outcome())),
            value: *count,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_in_the_bucket_that_reaches_it() {
        for (delays, expected) in [
            (&[][..], [None, None]),
            (&[0, 1], [Some(1), Some(1)]),
            (&[50, 45, 5], [Some(0), Some(1)]),
            (&[49, 45, 0, 6], [Some(1), Some(3)]),
        ] {
            assert_eq!([50, 95].map(|percentile| bucket_of(delays, percentile)), expected);
        }
    }

    #[test]
    fn a_figure_links_to_exactly_its_messages() {
        let figures =
            Figures { delivered: 3, bounced: 1, delays: vec![2, 0, 1], ..Figures::default() };
        let row =
            |subject| ReportRow { subject, figures: Some(figures.clone()), queued: Some(400) };
        let job = Subject { name: "a&b".into(), tenant: String::new() };
        let reply = ReportReply {
            start_ms: 3_600_000,
            step_ms: 3_600_000,
            steps: vec![figures.clone(), Figures::default()],
            total: Some(figures.clone()),
            rows: vec![row(Some(job)), row(None)],
            delay_bounds_ms: vec![1000, 2000],
            ..ReportReply::default()
        };
        let range = Default::default();
        let all = Selection { by: Dimension::Job, span: "", range, subject: None };
        let report = Report::new(&reply, &all);
        assert_eq!(report.rows[0].cells[0].share, "75.0%, 400 still queued");
        let texts: Vec<_> = report.total.iter().map(|cell| cell.text.as_str()).collect();
        assert_eq!(texts, ["3", "0", "1", "0", "0", "≤ 1s", "> 2s"]);
        assert_eq!((report.total[2].share.as_str(), report.steps.len()), ("25.0%", 1));
        for (url, expected) in [
            (&report.total[6].url, "outcome=delivered&slower=2000&from=3600000"),
            (&report.rows[0].cells[2].url, "outcome=bounced&job=a%26b&none=tenant&from=3600000"),
            (&report.charts[0].bars[0].url, "outcome=delivered&from=3600000&until=7200000"),
        ] {
            assert_eq!(*url, format!("/console/messages?{expected}"));
        }
        assert_eq!(report.rows[0].url, "/console/reports?by=job&name=a%26b");
        assert!(report.total[1].url.is_empty());
        assert!(report.rows[1].cells.iter().all(|cell| cell.url.is_empty()));
    }
}
