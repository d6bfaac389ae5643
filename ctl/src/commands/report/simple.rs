//! Prints a simple report, which is about providers, source addresses, tenants or jobs alone. Its
//! text table is needed only for a cluster that is too old to have the table of outcomes.

use convoy_presentation::outcome_report::Rate;
use convoy_presentation::report::{Answer, Line, OTHERS, utc};
use convoy_proto::lookups::{CauseCount, Counts, Outcome};
use serde_json::{Value, json};

use crate::format::or_dash;
use crate::table::{Align, Columns, Table};

/// The most causes in the text. The other formats have all.
const SHOWN_CAUSES: usize = 5;

pub(super) fn tables(answer: &Answer) -> String {
    table(answer) + &causes(&answer.causes)
}

pub(super) fn data(answer: &Answer) -> Value {
    json!({
        "title": "report",
        "by": answer.by,
        "row": answer.lines.iter().map(line_data).collect::<Vec<_>>(),
        "total": line_data(&answer.total),
        "cause": answer.causes.iter().map(cause_data).collect::<Vec<_>>(),
        "note": answer.notes,
    })
}

fn table(answer: &Answer) -> String {
    let counts = ["delivered", "deferred", "bounced", "remote", "complaints"];
    let headings = counts.into_iter().chain(Rate::ALL.map(Rate::heading)).chain(["queued"]);
    let mut columns = vec![(answer.by, Align::Left)];
    columns.extend(headings.map(|heading| (heading, Align::Right)));
    let has_postponed = answer.total.figures.postponed > 0;
    columns.extend(has_postponed.then_some(("postponed", Align::Right)));
    let mut table = Table::new(&columns);
    let name = |line: &Line| match (line.name.as_deref(), line.tenant.as_str()) {
        (None, _) => OTHERS.to_owned(),
        (Some(name), "") => or_dash(name),
        (Some(name), tenant) => format!("{} ({tenant})", or_dash(name)),
    };
    let lines = answer.lines.iter().map(|line| (name(line), line));
    for (name, line) in lines.chain([("total".to_owned(), &answer.total)]) {
        let mut cells = vec![name];
        cells.extend(line.counts().map(|count| count.to_string()));
        let [delivered, deferred, bounced, _, complaints] = line.counts();
        let counts = Counts { delivered, deferred, bounced, complaints, ..Counts::default() };
        cells.extend(Rate::ALL.map(|rate| rate.text(&counts)));
        cells.push(line.queued.map_or_else(|| "-".to_owned(), |count| count.to_string()));
        cells.extend(has_postponed.then(|| line.figures.postponed.to_string()));
        table.cells(&cells);
    }
    table.text()
}

fn outcome(cause: &CauseCount) -> &'static str {
    match cause.outcome() {
        Outcome::Deferred => "deferred",
        Outcome::RemoteBounce => "remote",
        _ => "bounced",
    }
}

pub(super) fn causes(all: &[CauseCount]) -> String {
    if all.is_empty() {
        return String::new();
    }
    let table = Columns::of(all.iter().take(SHOWN_CAUSES))
        .left("top cause", |it| or_dash(&it.category))
        .left("status", |it| or_dash(&it.status))
        .left("outcome", outcome)
        .right("count", |it| it.count);
    format!("\n{}", table.text())
}

fn cause_data(it: &CauseCount) -> Value {
    json!({"outcome": outcome(it), "category": it.category, "status": it.status, "count": it.count})
}

fn line_data(line: &Line) -> Value {
    let [delivered, deferred, bounced, remote_bounces, complaints] = line.counts();
    let [since, until] = [line.since_ms, line.until_ms].map(|ms| utc(ms, "%Y-%m-%d %H:%M:%S%z"));
    json!({
        "name": line.name,
        "tenant": line.tenant,
        "since": since,
        "until": until,
        "delivered": delivered,
        "deferred": deferred,
        "bounced": bounced,
        "remoteBounces": remote_bounces,
        "complaints": complaints,
        "queued": line.queued,
        "postponed": line.figures.postponed,
    })
}
