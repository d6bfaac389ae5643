//! The `list`, `reroute`, `set priority` and `delete` commands. Replies are streamed, and never
//! held in memory as a whole.

pub(crate) mod options;

use std::collections::HashMap;
use std::io::{self, IsTerminal, Write};

use convoy_proto::admin::list_item::Item;
use convoy_proto::admin::{
    DeleteProgress, DeleteRequest, Filter as Conditions, ListAction, ListDone, ListRequest, ListRow,
};
use convoy_proto::backlog::Cause;
use convoy_proto::format::{deletion, is_of_other_domain, other_domains};
use convoy_proto::powermta::tables;
use convoy_proto::tree;
use serde_json::json;

use self::options::{Delete, Filter, List, Reroute};
use crate::client::Client;
use crate::commands::{CommandStatus, truncated_reply};
use crate::error::Error;
use crate::format::{kbytes, time};
use crate::missing;
use crate::output::{CommandOutput, ListWriter, Output};
use crate::table::{Align, Columns, Table};

/// Rows per printed table. Column widths are computed separately for each table.
const ROWS_PER_TABLE: usize = 1000;
/// Maximum number of queues listed by `delete --dry-run`.
const QUEUES_SHOWN: usize = 20;

pub(crate) fn conditions(filter: Filter, unknown: bool) -> Conditions {
    let age_ms = filter.older_than.map_or(0, |age| age.as_millis());
    Conditions {
        queue: filter.queue.unwrap_or_default(),
        orig: filter.orig.unwrap_or_default(),
        rcpt: filter.rcpt.unwrap_or_default(),
        tenant: filter.tenant.unwrap_or_default(),
        user: filter.user.unwrap_or_default(),
        job_id: filter.jobid.unwrap_or_default(),
        env_id: filter.envid.unwrap_or_default(),
        older_than_ms: u64::try_from(age_ms).unwrap_or(u64::MAX),
        unknown,
        submitted: false,
        exact_job_id: String::new(),
        transmission_id: String::new(),
        ..Default::default()
    }
}

const fn action(options: &List) -> ListAction {
    match (options.hold, options.release, options.retry_now) {
        (true, _, _) => ListAction::Hold,
        (false, true, _) => ListAction::Release,
        (false, false, true) => ListAction::ScheduleNow,
        (false, false, false) => ListAction::Show,
    }
}

pub(crate) async fn list(client: Client, output: &Output, options: List) -> CommandStatus {
    let request = ListRequest {
        max_items: options.maxitems.unwrap_or(if action(&options) == ListAction::Show {
            100
        } else {
            0
        }),
        action: action(&options).into(),
        filter: Some(conditions(options.filter, options.unknown)),
        vmta: String::new(),
        priority: None,
        is_preview: false,
    };
    let rows = RowPrinter::new(output, options.unknown, options.priority);
    show_or_change(client, request, rows).await
}

pub(super) async fn set_priority(
    client: Client,
    output: &Output,
    priority: u32,
    filter: Filter,
) -> CommandStatus {
    let request = ListRequest {
        action: ListAction::SetPriority.into(),
        filter: Some(conditions(filter, false)),
        priority: Some(priority),
        ..ListRequest::default()
    };
    show_or_change(client, request, RowPrinter::new(output, false, false)).await
}

pub(crate) async fn reroute(client: Client, output: &Output, options: Reroute) -> CommandStatus {
    let request = ListRequest {
        max_items: 0,
        action: ListAction::Reroute.into(),
        filter: Some(conditions(options.filter, false)),
        vmta: options.to,
        priority: None,
        is_preview: false,
    };
    show_or_change(client, request, RowPrinter::new(output, false, false)).await
}

async fn show_or_change(
    mut client: Client,
    request: ListRequest,
    mut rows: RowPrinter<'_>,
) -> CommandStatus {
    let (action, output) = (request.action(), rows.output);
    let mut items = client.list(request).await?.into_inner();
    loop {
        let item = match items.message().await {
            Ok(item) => item.and_then(|item| item.item),
            Err(status) => return Err(output.fail_list(rows.items, status.into())),
        };
        output.check_names_if(matches!(&item, Some(Item::Done(done)) if done.recipients == 0));
        match item {
            Some(Item::Row(_)) if action != ListAction::Show => {
                return Err(Error::Local(
                    "nothing was done: the node's version does not support this action".into(),
                ));
            }
            Some(Item::Row(row)) => rows.add(row)?,
            Some(Item::Done(done)) if action == ListAction::Show => return rows.end(&done),
            Some(Item::Done(done)) if done.in_work > 0 && done.missing.is_empty() => {
                let answer = changed(action, &done);
                return Err(
                    output.fail_with(&answer, &format!("{} Repeat the command.", answer.message))
                );
            }
            Some(Item::Done(done)) => {
                return output.change(changed(action, &done), &done.missing);
            }
            Some(Item::Examined(_)) => {}
            None => return Err(truncated_reply()),
        }
    }
}

/// Prints rows as they arrive.
struct RowPrinter<'a> {
    output: &'a Output,
    /// Rows of the text table that is not yet printed.
    waiting: Vec<ListRow>,
    /// The writer for machine-readable output.
    items: ListWriter,
    /// Whether the rows are printed as the table of `list --unknown`, which shows delivery attempts
    /// whose result is unknown.
    unknown: bool,
    /// Whether the table has a column for the priority.
    priority: bool,
    /// Whether any rows have been printed.
    has_printed: bool,
}

impl<'a> RowPrinter<'a> {
    const fn new(output: &'a Output, unknown: bool, priority: bool) -> Self {
        let items = output.items("recipient");
        Self { output, waiting: Vec::new(), items, unknown, priority, has_printed: false }
    }

    fn add(&mut self, row: ListRow) -> io::Result<()> {
        if self.output.is_machine_readable() {
            return self.output.raw(&self.items.next(&tree::recipient(&row)));
        }
        self.waiting.push(row);
        if self.waiting.len() < ROWS_PER_TABLE { Ok(()) } else { self.print() }
    }

    fn print(&mut self) -> io::Result<()> {
        let rows = std::mem::take(&mut self.waiting);
        let continues = std::mem::replace(&mut self.has_printed, true);
        self.output.raw(&match (self.unknown, self.output.is_pmta()) {
            (true, _) => unknown_text(&rows),
            (false, is_pmta) if self.priority => priority_text(&rows, is_pmta, continues),
            (false, true) => pmta_text(&rows, continues),
            (false, false) => text(&rows),
        })
    }

    fn end(mut self, done: &ListDone) -> CommandStatus {
        if self.output.is_machine_readable() {
            let rest = json!({"shown": done.recipients, "more": done.more,
                              "missing": missing::data(&done.missing)});
            return Ok(self.output.raw(&self.items.end(&rest, None))?);
        }
        if done.recipients == 0 || !self.waiting.is_empty() {
            self.print()?;
        }
        if self.output.is_pmta() {
            return Ok(self
                .output
                .end_pmta_table(&format!("\n{}", footer(done)), &done.missing)?);
        }
        Ok(self.output.raw(&(footer(done) + &missing::text(&done.missing)))?)
    }
}

fn footer(done: &ListDone) -> String {
    let more = if done.more { "; there are more, see --maxitems" } else { "" };
    format!("{} recipient(s) shown{more}.\n", done.recipients)
}

fn changed(action: ListAction, done: &ListDone) -> CommandOutput {
    let what = match action {
        ListAction::Unspecified | ListAction::Show => "shown",
        ListAction::Hold => "held",
        ListAction::Release => "released",
        ListAction::ScheduleNow => "scheduled",
        ListAction::Reroute => "rerouted",
        ListAction::SetPriority if done.recipients == 0 => {
            "changed: none matches, or all have that priority already"
        }
        ListAction::SetPriority => "changed",
    };
    let more = match done.in_work {
        0 if done.more => "; there are more, see --maxitems".to_owned(),
        0 => String::new(),
        stay => format!("; {stay} skipped because they are in flight"),
    };
    CommandOutput {
        text: String::new(),
        data: json!({"recipients": done.recipients, "more": done.more, "inWork": done.in_work,
                     "missing": missing::data(&done.missing)}),
        message: format!("{} recipient(s) {what}{more}.", done.recipients),
    }
}

const COLUMNS: [(&str, Align); 10] = [
    ("message", Align::Left),
    ("rcpt", Align::Left),
    ("orig", Align::Left),
    ("queue", Align::Left),
    ("kbytes", Align::Right),
    ("tries", Align::Right),
    ("st", Align::Left),
    ("next", Align::Left),
    ("job-id", Align::Left),
    ("last error", Align::Left),
];

fn cells(rows: &[ListRow]) -> impl Iterator<Item = [String; 10]> {
    let now_ms = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0);
    rows.iter().map(move |row| {
        [
            row.message.clone(),
            row.rcpt.clone(),
            row.orig.clone(),
            row.queue.clone(),
            kbytes(row.bytes),
            row.attempts.to_string(),
            if row.held { "P".to_owned() } else { String::new() },
            next(row, now_ms),
            row.job_id.clone(),
            row.last_error.clone(),
        ]
    })
}

fn text(rows: &[ListRow]) -> String {
    let mut table = Table::new(&COLUMNS);
    cells(rows).for_each(|row| table.row(row));
    table.text()
}

/// Renders rows in PowerMTA's layout, without the headings if they continue a table.
fn pmta_text(rows: &[ListRow], continues: bool) -> String {
    let text = tables::table(COLUMNS.map(|(heading, _)| heading), cells(rows));
    text.split_inclusive('\n').skip(if continues { 2 } else { 0 }).collect()
}

/// Renders rows like [`text`] or [`pmta_text`], with the priority before the last column.
fn priority_text(rows: &[ListRow], is_pmta: bool, continues: bool) -> String {
    let columns = before_last(COLUMNS, ("priority", Align::Right));
    let priority =
        |row: &ListRow| row.priority.map(|number| number.to_string()).unwrap_or_default();
    let cells = cells(rows).zip(rows).map(|(cells, row)| before_last(cells, priority(row)));
    if is_pmta {
        let text = tables::table(columns.map(|(heading, _)| heading), cells);
        return text.split_inclusive('\n').skip(if continues { 2 } else { 0 }).collect();
    }
    let mut table = Table::new(&columns);
    cells.for_each(|row| table.row(row));
    table.text()
}

fn before_last<T>([a, b, c, d, e, f, g, h, i, last]: [T; 10], added: T) -> [T; 11] {
    [a, b, c, d, e, f, g, h, i, added, last]
}

/// Whether a recipient waits until someone releases or resumes it.
pub(super) fn is_stopped(row: &ListRow) -> bool {
    Cause::try_from(row.cause).is_ok_and(Cause::is_stopped)
}

/// Formats the time of a recipient's next attempt. A recipient that is already due has no time of
/// its own: it is sent when its queue is next tried. Nor has one that waits for an operator.
fn next(row: &ListRow, now_ms: u64) -> String {
    match row.due_ms {
        _ if row.held => "when released".to_owned(),
        _ if is_stopped(row) => "when resumed".to_owned(),
        due_ms if (1..=now_ms).contains(&due_ms) => "with its queue".to_owned(),
        due_ms => time(due_ms),
    }
}

/// Renders the table of attempts with an unknown result, and what each recipient is waiting for.
fn unknown_text(rows: &[ListRow]) -> String {
    let unknown = |row: &ListRow| row.unknown.unwrap_or_default();
    Columns::of(rows)
        .left("message", |row| &row.message)
        .left("rcpt", |row| &row.rcpt)
        .left("node", |row| format!("n{}", unknown(row).node))
        .right("term", |row| unknown(row).term)
        .left("when", |row| time(unknown(row).at_ms))
        .left("next", |row| if row.held { String::new() } else { time(row.due_ms) })
        .left("waits", |row| &row.next)
        .text()
}

pub(crate) async fn delete(mut client: Client, output: &Output, options: Delete) -> CommandStatus {
    let filter = conditions(options.filter, false);
    if options.dry_run {
        return would_delete(client, output, Conditions { submitted: options.dsn, ..filter }).await;
    }
    let request = DeleteRequest { filter: Some(filter), no_accounting: options.no_accounting };
    let mut items = match options.dsn {
        true => client.delete_with_dsn(request).await?.into_inner(),
        false => client.delete(request).await?.into_inner(),
    };
    let is_terminal = io::stderr().is_terminal();
    while let Some(progress) = items.message().await? {
        if is_terminal {
            let end = if progress.finished { "\n" } else { "" };
            let _closed = write!(
                io::stderr(),
                "\r{} message(s) examined, {} recipient(s) deleted{end}",
                progress.examined,
                progress.deleted
            );
        }
        if progress.finished {
            output.check_names_if(progress.deleted + progress.in_flight == 0);
            let answer = deleted(&progress, options.dsn);
            return output.change(answer, &progress.missing);
        }
    }
    Err(truncated_reply())
}

fn deleted(done: &DeleteProgress, with_dsn: bool) -> CommandOutput {
    let mut data = json!({"recipients": done.deleted, "missing": missing::data(&done.missing)});
    data["inWork"] = done.in_flight.into();
    if with_dsn {
        data["notified"] = done.notified.into();
        data["generated"] = done.generated.into();
    }
    CommandOutput { text: String::new(), data, message: deletion(done, with_dsn) }
}

/// Counts the recipients that `delete` would remove. It sends a `list` request, so that no node can
/// mistake it for a real deletion.
async fn would_delete(mut client: Client, output: &Output, filter: Conditions) -> CommandStatus {
    let (action, pattern, mut others) = (ListAction::Show.into(), filter.queue.clone(), 0);
    let request =
        ListRequest { action, filter: Some(filter), is_preview: true, ..Default::default() };
    let mut items = client.list(request).await?.into_inner();
    let mut queues: HashMap<String, u64> = HashMap::new();
    loop {
        match items.message().await?.and_then(|item| item.item) {
            Some(Item::Row(row)) => {
                others += u64::from(is_of_other_domain(&pattern, &row.rcpt));
                *queues.entry(row.queue).or_default() += 1;
            }
            Some(Item::Done(done)) => {
                output.check_names_if(queues.is_empty());
                let mut answer = render_dry_run(queues, &done);
                if others > 0 {
                    answer.text += &format!("{}\n", other_domains(others));
                }
                return Ok(output.answer(&answer)?);
            }
            Some(Item::Examined(_)) => {}
            None => return Err(truncated_reply()),
        }
    }
}

/// Renders the result of a dry run: the queues that would lose the most recipients, and the total.
fn render_dry_run(queues: HashMap<String, u64>, done: &ListDone) -> CommandOutput {
    let all = queues.len();
    let mut queues: Vec<(String, u64)> = queues.into_iter().collect();
    queues.sort_by(|(a, one), (b, two)| two.cmp(one).then_with(|| a.cmp(b)));
    queues.truncate(QUEUES_SHOWN);
    let mut table = Table::new(&[("queue", Align::Left), ("#rcpt", Align::Right)]);
    for (name, recipients) in &queues {
        table.row([name.clone(), recipients.to_string()]);
    }
    let queue = |(name, recipients): &(String, u64)| json!({"name": name, "rcp": recipients});
    CommandOutput {
        text: table.text() + &missing::text(&done.missing),
        data: json!({"queue": queues.iter().map(queue).collect::<Vec<_>>(), "queues": all,
                     "recipients": done.recipients, "missing": missing::data(&done.missing)}),
        message: format!(
            "{} recipient(s) of {all} queue(s) would be deleted. Nothing was done.",
            done.recipients
        ),
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::UnknownAttempt;
    use convoy_proto::backlog::Cause;

    use super::*;

    fn row() -> ListRow {
        ListRow {
            message: "01K4".into(),
            orig: "s@example.com".into(),
            rcpt: "a@yahoo.com".into(),
            queue: "yahoo.com/{default}".into(),
            job_id: "spring".into(),
            bytes: 1024,
            attempts: 2,
            held: true,
            last_error: "421 busy".into(),
            ..ListRow::default()
        }
    }

    #[test]
    fn recipients_are_shown_as_a_table() {
        let expected = "\
message  rcpt         orig           queue                kbytes  tries  st  next           job-id  last error
01K4     a@yahoo.com  s@example.com  yahoo.com/{default}     1.0      2  P   when released  spring  421 busy
";
        assert_eq!(text(&[row()]), expected);
        let due = ListRow { due_ms: 5000, held: false, ..row() };
        assert_eq!(
            [5000, 4999].map(|now_ms| next(&due, now_ms) == "with its queue"),
            [true, false]
        );
        let paused = ListRow { cause: Cause::JobPaused.into(), ..due };
        assert_eq!(next(&paused, 0), "when resumed");
        let done = |more| ListDone { recipients: 1, more, ..ListDone::default() };
        assert_eq!(footer(&done(false)), "1 recipient(s) shown.\n");
        assert_eq!(footer(&done(true)), "1 recipient(s) shown; there are more, see --maxitems.\n");
    }

    #[test]
    fn the_priority_has_a_column_on_request() {
        let text = priority_text(&[ListRow { priority: Some(75), ..row() }], false, false);
        assert!(text.contains("job-id  priority  last error\n"), "{text}");
        assert!(text.ends_with("spring        75  421 busy\n"), "{text}");
    }

    #[test]
    fn a_long_list_has_powermtas_headings_once() {
        let text = pmta_text(&[row()], false) + &pmta_text(&[row()], true);
        let starts: Vec<_> = text.lines().flat_map(|line| line.split(' ').next()).collect();
        assert_eq!(starts, ["message", "-------", "01K4", "01K4"]);
    }

    #[test]
    fn unknown_attempts_are_shown_with_the_sending_node() {
        let unknown = Some(UnknownAttempt { node: 2, term: 7, at_ms: 0 });
        let next = "for its next attempt".to_owned();
        let row = ListRow { unknown, next, ..row() };
        let expected = "\
message  rcpt         node  term  when  next  waits
01K4     a@yahoo.com  n2       7              for its next attempt
";
        assert_eq!(unknown_text(std::slice::from_ref(&row)), expected);
        assert_eq!(tree::recipient(&row)["unknown"]["node"], 2);
    }

    #[test]
    fn a_dry_run_counts_recipients_by_queue() {
        let queues = [("a.com/v", 1), ("b.com/v", 2)].map(|(name, count)| (name.to_owned(), count));
        let done = ListDone { recipients: 3, ..ListDone::default() };
        let answer = render_dry_run(HashMap::from(queues), &done);
        assert_eq!(answer.text, "queue    #rcpt\nb.com/v      2\na.com/v      1\n");
        let expected_message = "3 recipient(s) of 2 queue(s) would be deleted. Nothing was done.";
        assert_eq!(answer.message, expected_message);
        assert_eq!(answer.data["queue"][0]["rcp"], 2);
    }

    #[test]
    fn the_message_states_how_many_recipients_were_changed() {
        let done = ListDone { recipients: 5, more: true, ..ListDone::default() };
        let answer = changed(ListAction::Hold, &done);
        assert_eq!(answer.message, "5 recipient(s) held; there are more, see --maxitems.");
        let done = ListDone { recipients: 5, in_work: 2, ..ListDone::default() };
        let answer = changed(ListAction::Reroute, &done);
        let expected_message = "5 recipient(s) rerouted; 2 skipped because they are in flight.";
        assert_eq!(answer.message, expected_message);
    }
}
