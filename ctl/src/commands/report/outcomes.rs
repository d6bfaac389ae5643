//! The output of a report from the table of outcomes.

use convoy_presentation::outcome_report::{Answer, Line, Plan};
use convoy_proto::labels::{self, OUTCOMES, numbers};
use convoy_proto::lookups::Counts;
use convoy_proto::outcomes::Label;
use serde_json::{Map, Value, json};

use crate::format::{age, or_dash};
use crate::table::Columns;

/// The heading and the JSON key of each count, in the order of [`OUTCOMES`].
const COUNTS: [(&str, &str); OUTCOMES.len()] = [
    ("accepted", "accepted"),
    ("delivered", "delivered"),
    ("deferred", "deferred"),
    ("bounced", "bounced"),
    ("suppressed", "suppressed"),
    ("deleted", "deleted"),
    ("remote", "remoteBounces"),
    ("complaints", "complaints"),
    ("unsubscribes", "unsubscribes"),
    ("postponed", "postponed"),
];
/// The first counts have a column even if they are 0.
const USUAL_COUNTS: usize = 4;
/// Beside the changes of the rates, only the first counts are compared, so that a line stays short.
const VOLUME_COUNTS: usize = 2;

pub(super) fn table(plan: &Plan, answer: &Answer) -> String {
    let total = Line { cells: vec!["total".to_owned()], ..answer.total.clone() };
    let name =
        |at: usize, line: &Line| line.cells.get(at).map(|it| or_dash(it)).unwrap_or_default();
    let previous = |line: &Line| numbers(&line.previous.unwrap_or_default());
    // Replies are long, so their column comes last.
    let reply = answer.by.iter().position(|by| *by == labels::name(Label::Reply));
    let mut table = Columns::of(answer.lines.iter().chain([&total]));
    for (at, by) in answer.by.iter().enumerate().filter(|(at, _)| Some(*at) != reply) {
        table = table.left(by, |line| name(at, line));
    }
    let asked = plan.request.filters.iter().find(|filter| filter.label() == Label::Outcome);
    let is_shown = |at: &usize| match asked {
        Some(filter) => filter.values.iter().any(|value| value == OUTCOMES[*at]),
        None => *at < USUAL_COUNTS || numbers(&total.counts)[*at] > 0 || previous(&total)[*at] > 0,
    };
    for at in (0..COUNTS.len()).filter(is_shown) {
        table = table.right(COUNTS[at].0, |line| numbers(&line.counts)[at]);
        if total.previous.is_some() && (at < VOLUME_COUNTS || plan.rates().is_empty()) {
            table = table.right("previous", |line| previous(line)[at]);
        }
    }
    for rate in plan.rates() {
        table = table.right(rate.heading(), |line| rate.text(&line.counts));
        if total.previous.is_some() {
            let change =
                |line: &Line| rate.change(&line.counts, &line.previous.unwrap_or_default());
            table = table.right("change", change);
        }
    }
    if plan.request.with_queued || total.queued > Some(0) {
        let queued = |line: &Line| line.queued.map_or_else(|| "-".to_owned(), |it| it.to_string());
        table = table.right("queued", queued);
    }
    if plan.request.with_delays {
        for (at, heading) in ["median", "p95", "p99"].into_iter().enumerate() {
            table = table.right(heading, |line| delay(line.times_ms.map(|times| times[at])));
        }
    }
    if let Some(at) = reply {
        table = table.left(answer.by[at], |line| name(at, line));
    }
    table.text()
}

fn delay(time_ms: Option<u64>) -> String {
    match time_ms {
        None => "-".to_owned(),
        Some(ms @ 0..1000) => format!("{ms}ms"),
        Some(ms @ 1000..60_000) => format!("{}.{:02}s", ms / 1000, ms % 1000 / 10),
        Some(ms @ 60_000..3_600_000) => format!("{}m{}s", ms / 60_000, ms / 1000 % 60),
        Some(ms) => age(ms / 1000),
    }
}

pub(super) fn data(plan: &Plan, answer: &Answer) -> Value {
    let line = |line: &Line| line_data(plan, answer, line);
    json!({
        "title": "report",
        "by": answer.by.join(","),
        "row": answer.lines.iter().map(line).collect::<Vec<_>>(),
        "total": line(&answer.total),
        "cause": [],
        "note": answer.notes,
    })
}

fn counts_data(counts: &Counts) -> Value {
    COUNTS.map(|(_, key)| key).into_iter().zip(numbers(counts)).collect()
}

fn line_data(plan: &Plan, answer: &Answer, line: &Line) -> Value {
    let time = |at_ms| plan.time(at_ms, "%Y-%m-%d %H:%M:%S%z");
    let names = answer.labels.iter().map(|label| labels::name(*label).to_owned());
    let values: Map<String, Value> = names.zip(line.values.iter().map(|it| json!(it))).collect();
    let mut data = counts_data(&line.counts);
    data["name"] = json!(line.cells.first().map(|_| &line.name));
    data["tenant"] = answer.tenant(line).into();
    data["formerTenant"] = line.is_former_tenant.into();
    data["labels"] = values.into();
    data["since"] = time(line.since_ms).into();
    data["until"] = time(line.until_ms).into();
    data["queued"] = line.queued.into();
    data["previous"] = line.previous.as_ref().map(counts_data).into();
    for (at, key) in ["p50Ms", "p95Ms", "p99Ms"].into_iter().enumerate() {
        data[key] = line.times_ms.map(|times| times[at]).into();
    }
    data
}

#[cfg(test)]
mod tests {
    use convoy_presentation::outcome_report::Question;
    use convoy_proto::lookups::{LabelValue, OutcomeGroup, OutcomesReply, PeriodSum};

    use super::*;

    #[test]
    fn a_comparison_has_the_rates_and_their_changes() {
        let reply = |delivered, deferred, bounced, complaints| {
            let counts = Counts { delivered, deferred, bounced, complaints, ..Counts::default() };
            let group = OutcomeGroup {
                values: vec![LabelValue { name: Some("y.test".into()) }],
                is_former_tenant: false,
                periods: vec![PeriodSum { counts: Some(counts), ..PeriodSum::default() }],
            };
            OutcomesReply { groups: vec![group.clone()], total: Some(group), ..Default::default() }
        };
        let question = Question { compare: true, ..Question::default() };
        let plan = question.with_usual_rows(1 << 40).plan(1 << 40).unwrap();
        let answer = plan.answer(&reply(900, 3000, 100, 0), Some(&reply(1000, 250, 0, 3)));
        let text = table(&plan, &answer);
        let lines = text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
        let expected = [
            "provider accepted previous delivered previous deferred bounced complaints \
             defer% change bounce% change complaint% change",
            "y.test 0 0 900 1000 3000 100 0 75.0% +55.0 10.0% +10.0 0.00% -0.30",
        ];
        assert_eq!(Vec::from_iter(lines.take(2)), expected);
    }

    #[test]
    fn a_table_has_the_outcomes_that_were_asked_for_and_the_reply_last() {
        let question = Question {
            by: vec!["source".into(), "reply".into()],
            filters: vec![labels::filter(Label::Outcome, &["deferred"])],
            compare: true,
            ..Question::default()
        };
        let counts = Some(Counts { deferred: 3, ..Counts::default() });
        let group = OutcomeGroup {
            values: ["::1", "421 busy"].map(|it| LabelValue { name: Some(it.into()) }).into(),
            is_former_tenant: false,
            periods: vec![PeriodSum { counts, ..PeriodSum::default() }],
        };
        let groups = vec![group.clone()];
        let reply = OutcomesReply { groups, total: Some(group), ..OutcomesReply::default() };
        let plan = question.plan(1 << 40).unwrap();
        let answer = plan.answer(&reply, Some(&OutcomesReply::default()));
        let expected = "\
source  deferred  previous  reply
::1            3         0  421 busy
total          3         0
";
        assert_eq!(table(&plan, &answer), expected);
        let row = &data(&plan, &answer)["row"][0];
        assert_eq!(row["labels"], json!({"source": "::1", "reply": "421 busy"}));
        assert_eq!((&row["deferred"], &row["previous"]["deferred"]), (&json!(3), &json!(0)));
    }
}
