//! The `report` command, which counts the outcomes of mail in a range of time.

mod options;
mod outcomes;
mod simple;

use std::time::Duration;

use convoy_presentation::outcome_report::Plan;
use convoy_presentation::report::{Question, all_outcomes_note};
use convoy_schema::lookups::Dimension;
use convoy_schema::lookups::lookups_client::LookupsClient;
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
    let client = LookupsClient::new(connection.clone()).max_decoding_message_size(MAX_REPLY_BYTES);
    let (mut question, now_ms) = (options.question(), millis_ago(Duration::ZERO));
    if let Some(question) = question.as_released(now_ms) {
        return show_simple(client, output, &question, is_csv).await;
    }
    if question.by.is_empty() {
        question.by.push("provider".to_owned());
    }
    let plan = question.plan(now_ms).map_err(Error::Local)?.with_checked_names().with_queued();
    show_outcomes(client, output, &plan, is_csv).await
}

async fn show_simple(
    mut client: LookupsClient<Connection>,
    output: &Output,
    question: &Question,
    is_csv: bool,
) -> CommandStatus {
    let request = question.request().map_err(Error::Local)?;
    let reply = client.report(request.clone()).await?.into_inner();
    let answer = question.answer(&request, &reply).map_err(Error::Local)?;
    if is_csv || request.by() == Dimension::Tenant {
        output.notes(all_outcomes_note(&reply, "--time-zone UTC"));
    }
    if is_csv {
        output.notes(answer.notes.iter().cloned());
        return Ok(output.raw(&answer.csv())?);
    }
    let has_rows = request.name.is_empty() || !reply.rows.is_empty();
    let tables = has_rows.then(|| simple::tables(&answer, &reply));
    print(output, &answer.notes, tables, simple::data(&answer, &reply))
}

async fn show_outcomes(
    mut client: LookupsClient<Connection>,
    output: &Output,
    plan: &Plan,
    is_csv: bool,
) -> CommandStatus {
    let reply = client.outcomes(plan.request.clone()).await?.into_inner();
    let previous = match &plan.previous {
        Some(request) => Some(client.outcomes(request.clone()).await?.into_inner()),
        None => None,
    };
    let answer = plan.answer(&reply, previous.as_ref());
    if is_csv {
        output.notes(answer.notes.iter().cloned());
        return Ok(output.raw(&plan.csv(&answer))?);
    }
    // A report can have very many lines, so only one of its forms is built.
    if output.is_machine_readable() {
        return print(output, &answer.notes, None, outcomes::data(plan, &answer));
    }
    let table = (!answer.lines.is_empty()).then(|| outcomes::table(plan, &answer));
    print(output, &answer.notes, table, Value::Null)
}

/// There are no `tables` if nothing matches: zeros under a mistyped name would look like a result.
fn print(output: &Output, notes: &[String], tables: Option<String>, data: Value) -> CommandStatus {
    let mut text: String = notes.iter().map(|note| plain(note) + "\n").collect();
    text.extend(tables.map(|tables| format!("\n{tables}")));
    Ok(output.answer(&CommandOutput::data(text, data))?)
}
