//! Reports: the outcomes of mail with any filters and grouping, as a chart and as tables.

mod rates;
pub(super) mod selection;
pub(super) mod table;
mod view;

use askama::Template;
use convoy_proto::labels::{self, LABELS, OUTCOMES};
use convoy_proto::outcomes::Label;

use self::selection::{GROUPINGS, Selection};
pub(super) use self::table::outcome_named;
use self::table::{HEADINGS, heading};
use self::view::Report;
use crate::context::Context;
use crate::frame::{Frame, MENU};
use crate::links::Choice;
use crate::notice::{Loaded, Notice};
use crate::response::{self, Response};
use crate::{assets, links};

/// The usual values of `since`, with their labels.
pub(super) const SPANS: [(&str, &str); 5] =
    [("1h", "Hour"), ("today", "Today"), ("24h", "24 hours"), ("7d", "7 days"), ("30d", "30 days")];

/// The parameter, the label and an example for each field of the form.
const FIELDS: [(&str, &str, &str); 4] = [
    ("since", "From", "tuesday, last-month"),
    ("until", "Until", "2026-01-31T14:00"),
    ("time_zone", "Time zone", "UTC"),
    ("by", "Group by", "hour,source"),
];

#[derive(Template)]
#[template(path = "reports.html")]
struct ReportsPage<'a> {
    frame: Frame,
    selection: &'a Selection,
    /// The parameters for which the form has no field.
    kept: Vec<(&'a str, &'a str)>,
    filter_labels: [(&'static str, &'static str); 16],
    /// Each link removes its filter.
    filters: Vec<Choice>,
    spans: Vec<Choice>,
    outcomes: Vec<Choice>,
    groupings: Vec<Choice>,
    options: Vec<Choice>,
    report: Loaded<Report>,
}

pub(crate) async fn page(context: &Context) -> Response {
    let selection = &Selection::parse(&context.parameters);
    let report = Box::pin(view::load(context, selection)).await;
    let choice = |label: &str, option: &'static str, value: &str, is_current: bool| {
        Choice::new(label, selection.with(option, value).url(), is_current)
    };
    let outcomes = OUTCOMES.into_iter().zip(HEADINGS);
    let outcomes = outcomes.filter(|_| selection.values(Label::Outcome).is_empty());
    let groupings = GROUPINGS.map(|label| (labels::name(label), heading(label)));
    let groupings = groupings.into_iter().chain([("hour", "Hour"), ("day", "Day")]);
    let (question, mut kept) = (selection.question(), selection.pairs());
    kept.retain(|pair| FIELDS.iter().all(|field| field.0 != pair.0));
    response::html(&ReportsPage {
        frame: Frame::new(context, "reports"),
        selection,
        kept,
        filter_labels: LABELS.map(|label| (labels::name(label), heading(label))),
        filters: selection.filters.iter().map(|filter| removal(selection, filter)).collect(),
        spans: spans(selection),
        outcomes: outcomes
            .map(|(key, label)| choice(label, "sort", key, selection.charted() == Some(key)))
            .collect(),
        groupings: groupings
            .map(|(key, label)| choice(label, "by", key, selection.by().contains(&key)))
            .collect(),
        options: vec![
            choice(
                "Previous period",
                "compare",
                if question.compare { "" } else { "true" },
                question.compare,
            ),
            choice(
                "Time to delivery",
                "times",
                if question.times { "false" } else { "" },
                question.times,
            ),
        ],
        report: report.map_err(Notice::from),
    })
}

fn spans(selection: &Selection) -> Vec<Choice> {
    let has_days = selection.by().iter().any(|unit| ["day", "week", "month"].contains(unit));
    let current = match (selection.get("since"), selection.get("until")) {
        ("", "") if has_days => "30d",
        ("", "") => "24h",
        (since, "") => since,
        _ => "",
    };
    let open = selection.with("until", "");
    SPANS
        .map(|(key, label)| Choice::new(label, open.with("since", key).url(), key == current))
        .into()
}

fn removal(selection: &Selection, filter: &(Label, String)) -> Choice {
    let mut rest = selection.clone();
    rest.filters.remove(filter);
    let value = if filter.1.is_empty() { "none" } else { &filter.1 };
    Choice::new(&format!("{}: {value}", heading(filter.0)), rest.url(), true)
}
