//! The `acct status` and `rotate acct` commands.

mod contents;
pub(super) mod csv_reader;
pub(crate) mod find;
pub(crate) mod options;
pub(crate) mod replay;
pub(crate) mod stats;

use convoy_proto::admin::{
    AcctFile, AcctPipe, AcctReplica, AcctStatusReply, AcctStatusRequest, AcctWebhook,
    RotateAcctRequest,
};
use serde_json::{Value, json};

use super::CommandStatus;
use crate::client::Client;
use crate::format::{kbytes, time, time_zoned};
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Columns, Table};

pub(crate) async fn rotate(
    mut client: Client,
    output: &Output,
    file: Option<String>,
) -> CommandStatus {
    let request = RotateAcctRequest { file: file.unwrap_or_default() };
    let rotated = client.rotate_acct(request).await?.into_inner().rotated;
    let summary = match rotated {
        0 => "No accounting file to rotate.".to_owned(),
        1 => "Accounting file rotated.".to_owned(),
        n => format!("{n} accounting files rotated."),
    };
    Ok(output.answer(&CommandOutput {
        text: String::new(),
        data: json!({"rotated": rotated}),
        message: summary,
    })?)
}

pub(crate) async fn status(mut client: Client, output: &Output) -> CommandStatus {
    let reply = client.acct_status(AcctStatusRequest {}).await?.into_inner();
    Ok(output.answer(&render(&reply))?)
}

fn render(reply: &AcctStatusReply) -> CommandOutput {
    let collector = match (reply.collector, reply.here) {
        (0, _) => "no node is collecting rows, so they are kept waiting".to_owned(),
        (_, true) => "this node collects rows".to_owned(),
        (node, false) => format!("node n{node} collects rows"),
    };
    let text = format!(
        "{}\n{}{}{}{collector}; {} row(s) waiting.\n",
        replicas(&reply.replicas).text(),
        files(&reply.replicas).text(),
        webhooks(&reply.replicas),
        pipes(&reply.pipes),
        reply.waiting_rows
    );
    let data = json!({
        "collector": reply.collector,
        "here": reply.here,
        "waitingRows": reply.waiting_rows,
        "file": reply.files.iter().map(file_data).collect::<Vec<_>>(),
        "pipe": reply.pipes.iter().map(pipe_data).collect::<Vec<_>>(),
        "replica": reply.replicas.iter().map(replica_data).collect::<Vec<_>>(),
    });
    CommandOutput::data(text, data)
}

fn replicas(replicas: &[AcctReplica]) -> Columns<'_, AcctReplica> {
    Columns::of(replicas)
        .left("node", |replica| format!("n{}", replica.node))
        .left("role", |replica| match (replica.collector, replica.keeps) {
            (true, _) => "collector",
            (false, true) => "replica",
            (false, false) => "-",
        })
        .right("applied", |replica| replica.applied)
        .right("lag", |replica| {
            replica.lag_entries.map_or_else(|| "-".to_owned(), |lag| lag.to_string())
        })
        .right("waiting", |replica| replica.waiting_rows)
        .left("last entry", |replica| time(replica.applied_ms))
        .left("error", |replica| &replica.error)
}

fn files(replicas: &[AcctReplica]) -> Table {
    let mut table = Table::new(&[
        ("node", Align::Left),
        ("acct-file", Align::Left),
        ("rows", Align::Right),
        ("kbytes", Align::Right),
        ("last row", Align::Left),
        ("current", Align::Left),
        ("directory", Align::Left),
    ]);
    for replica in replicas.iter().filter(|replica| replica.keeps) {
        for file in &replica.files {
            let name = file.current.rsplit('/').next().unwrap_or_default();
            table.row([
                format!("n{}", replica.node),
                file.target.clone(),
                file.rows.to_string(),
                kbytes(file.bytes),
                time(file.last_written_ms),
                name.to_owned(),
                file.directory.clone(),
            ]);
        }
    }
    table
}

/// Renders the webhook table, or nothing if no webhook is configured. Webhooks get a table of their
/// own because only one node, the accounting collector, posts to them.
fn webhooks(replicas: &[AcctReplica]) -> String {
    let files = replicas.iter().flat_map(|r| r.files.iter().map(move |file| (r.node, file)));
    let hooks: Vec<_> = files
        .filter_map(|(node, file)| Some((node, &file.target, file.webhook.as_ref()?)))
        .collect();
    let table = Columns::of(&hooks)
        .left("node", |(node, _, _)| format!("n{node}"))
        .left("acct-file", |(_, target, _)| target)
        .left("posted to", |(_, _, webhook)| &webhook.url)
        .right("waiting", |(_, _, webhook)| webhook.waiting)
        .right("posted", |(_, _, webhook)| webhook.posted)
        .left("last post", |(_, _, webhook)| time(webhook.posted_ms))
        .left("failing since", |(_, _, webhook)| time(webhook.failing_ms))
        .left("error", |(_, _, webhook)| &webhook.error);
    if hooks.is_empty() { String::new() } else { format!("\n{}", table.text()) }
}

fn webhook_data(w: &AcctWebhook) -> Value {
    json!({"url": w.url, "waiting": w.waiting, "posted": w.posted,
           "lastPost": time_zoned(w.posted_ms), "failingSince": time_zoned(w.failing_ms),
           "error": w.error})
}

/// Renders the table of pipes, or nothing if there are none.
fn pipes(pipes: &[AcctPipe]) -> String {
    let table = Columns::of(pipes)
        .left("node", |pipe| format!("n{}", pipe.node))
        .left("piped to", |pipe| &pipe.command)
        .left("running", |pipe| match (pipe.is_removed, pipe.running) {
            (true, _) => "removed",
            (_, true) => "yes",
            _ => "no",
        })
        .right("waiting", |pipe| pipe.waiting_rows)
        .right("lost", |pipe| pipe.lost_rows)
        .right("failures", |pipe| pipe.failures)
        .left("last failure", |pipe| time(pipe.last_failure_ms))
        .left("error", |pipe| &pipe.last_error);
    if pipes.is_empty() { String::new() } else { format!("\n{}", table.text()) }
}

fn pipe_data(p: &AcctPipe) -> Value {
    json!({"node": p.node, "command": p.command, "running": p.running,
           "waitingRows": p.waiting_rows, "lostRows": p.lost_rows, "failures": p.failures,
           "lastFailure": time_zoned(p.last_failure_ms), "lastError": p.last_error})
}

fn file_data(f: &AcctFile) -> Value {
    json!({"target": f.target, "directory": f.directory, "current": f.current, "rows": f.rows,
           "bytes": f.bytes, "lastRow": time_zoned(f.last_written_ms), "lastError": f.last_error,
           "webhook": f.webhook.as_ref().map(webhook_data)})
}

fn replica_data(r: &AcctReplica) -> Value {
    json!({"node": r.node, "collector": r.collector, "keeps": r.keeps, "applied": r.applied,
           "lag": r.lag_entries, "lastEntry": time_zoned(r.applied_ms),
           "waitingRows": r.waiting_rows, "error": r.error,
           "file": r.files.iter().map(file_data).collect::<Vec<_>>()})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::to_text;

    #[test]
    fn status_shows_replicas_files_and_the_backlog() {
        let file = AcctFile {
            target: "acct.csv".into(),
            directory: "/var/log/convoy".into(),
            current: "/var/log/convoy/acct-2026-11-23-0000.csv".into(),
            rows: 7,
            bytes: 2048,
            ..AcctFile::default()
        };
        let leader = AcctReplica {
            node: 2,
            collector: true,
            keeps: true,
            applied: 90,
            lag_entries: Some(0),
            files: vec![file],
            waiting_rows: 3,
            ..AcctReplica::default()
        };
        let other = AcctReplica {
            node: 1,
            keeps: true,
            applied: 88,
            lag_entries: Some(2),
            error: "disk full".into(),
            ..AcctReplica::default()
        };
        let reply = AcctStatusReply {
            collector: 2,
            waiting_rows: 3,
            replicas: vec![other, leader, AcctReplica { node: 4, ..AcctReplica::default() }],
            ..AcctStatusReply::default()
        };
        let expected = "\
node  role       applied  lag  waiting  last entry  error
n1    replica         88    2        0              disk full
n2    collector       90    0        3
n4    -                0    -        0

node  acct-file  rows  kbytes  last row  current                   directory
n2    acct.csv      7     2.0            acct-2026-11-23-0000.csv  /var/log/convoy
node n2 collects rows; 3 row(s) waiting.
";
        assert_eq!(to_text(&render(&reply)), expected);
    }
}
