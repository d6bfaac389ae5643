//! The `report` command, which counts the outcomes of mail in a range of time.
//!
//! Every form of the report is read from the cluster's table of outcomes, so all cover the same
//! range.  A simple report on a range without figures is fetched with `Lookups.Report`.

mod options;
mod outcomes;
mod simple;

use std::time::Duration;

use convoy_presentation::outcome_report::Plan;
use convoy_presentation::report::{Answer, all_outcomes_note};
use convoy_proto::lookups::OutcomesReply;
use convoy_proto::lookups::lookups_client::LookupsClient;
use serde_json::Value;

pub(crate) use self::options::{EXAMPLES, Report};
use crate::client::Connection;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::format::plain;
use crate::moment::millis_ago;
use crate::output::{CommandOutput, Output};

/// Maximum size of a reply. All jobs of a month can exceed tonic's default.
const MAX_REPLY_BYTES: usize = 256 << 20;

pub(crate) async fn run(
    connection: &Connection,
    output: &Output,
    options: Report,
) -> CommandStatus {
    let is_csv = options.csv;
    if is_csv && output.is_machine_readable() {
        return Err(Error::Local("--csv cannot be used with --json, --xml or --dom".to_owned()));
    }
    let mut client =
        LookupsClient::new(connection.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
    let (mut question, now_ms) = (options.question(), millis_ago(Duration::ZERO));
    let (simple, is_text) = (question.as_simple(now_ms), !is_csv && !output.is_machine_readable());
    let Some(simple) = simple else {
        if !is_text && question.by.is_empty() {
            question.by.push("provider".to_owned());
        }
        let plan = question.with_usual_rows(now_ms).plan(now_ms).map_err(Error::Local)?;
        let plan = plan.with_checked_names().with_queued();
        let plan = if is_text { plan.with_supplement() } else { plan };
        let reply = client.outcomes(plan.request.clone()).await?.into_inner();
        return show_outcomes(client, output, (&plan, &reply), is_csv).await;
    };
    if let Ok(plan) = question.with_usual_rows(now_ms).plan(now_ms) {
        let plan = plan.with_checked_names().with_supplement();
        let plan = if is_text { plan.with_queued() } else { plan };
        match client.outcomes(plan.request.clone()).await {
            Ok(reply) if is_text => {
                return show_outcomes(client, output, (&plan, reply.get_ref()), false).await;
            }
            Ok(reply) => {
                if let Some(answer) = plan.simple(reply.into_inner()) {
                    output.notes(all_outcomes_note(&answer, "--time-zone UTC"));
                    return show_simple(output, &answer, true, is_csv);
                }
            }
            Err(status) => return Err(status.into()),
        }
    }
    let request = simple.request().map_err(Error::Local)?;
    let reply = client.report(request.clone()).await?.into_inner();
    let answer = simple.answer(&request, &reply).map_err(Error::Local)?;
    show_simple(output, &answer, request.name.is_empty() || !reply.rows.is_empty(), is_csv)
}

fn show_simple(output: &Output, answer: &Answer, has_rows: bool, is_csv: bool) -> CommandStatus {
    if is_csv {
        output.notes(answer.notes.iter().cloned());
        return Ok(output.raw(&answer.csv())?);
    }
    print(output, &answer.notes, has_rows.then(|| simple::tables(answer)), simple::data(answer))
}

async fn show_outcomes(
    mut client: LookupsClient<Connection>,
    output: &Output,
    (plan, reply): (&Plan, &OutcomesReply),
    is_csv: bool,
) -> CommandStatus {
    let previous = match &plan.previous {
        Some(request) => Some(client.outcomes(request.clone()).await?.into_inner()),
        None => None,
    };
    let answer = plan.answer(reply, previous.as_ref());
    if is_csv {
        output.notes(answer.notes.iter().cloned());
        return Ok(output.raw(&plan.csv(&answer))?);
    }
    // A report can have very many lines, so only one of its forms is built.
    if output.is_machine_readable() {
        return print(output, &answer.notes, None, outcomes::data(plan, &answer));
    }
    let causes = reply.supplement.as_ref().map(|it| simple::causes(&it.causes)).unwrap_or_default();
    let has_events = |it: &OutcomesReply| it.total.iter().any(|sum| !sum.periods.is_empty());
    let has_rows =
        has_events(reply) || previous.iter().any(has_events) || answer.total.queued > Some(0);
    let tables = has_rows.then(|| outcomes::table(plan, &answer) + &causes);
    print(output, &answer.notes, tables, Value::Null)
}

/// There are no `tables` if nothing matches: zeros under a mistyped name would look like a result.
fn print(output: &Output, notes: &[String], tables: Option<String>, data: Value) -> CommandStatus {
    let mut text: String = notes.iter().map(|note| plain(note) + "\n").collect();
    text.extend(tables.map(|tables| format!("\n{tables}")));
    Ok(output.answer(&CommandOutput::data(text, data))?)
}
