//! The `show message` command.

use convoy_proto::admin::{AcctRow, MessageReply, MessageRequest, RecipientState, UnknownAttempt};
use serde_json::{Value, json};

use crate::client::Client;
use crate::commands::{CommandStatus, events};
use crate::format::{kbytes, plain, time, time_zoned};
use crate::missing;
use crate::output::{CommandOutput, Output};

pub(crate) async fn message(mut client: Client, output: &Output, id: String) -> CommandStatus {
    let response = client.message(MessageRequest { id, in_files: false }).await?;
    events::warn(&response);
    let reply = response.into_inner();
    Ok(output.answer(&CommandOutput::data(text(&reply), data(&reply)))?)
}

fn text(reply: &MessageReply) -> String {
    let mut text = format!("Message {} ({})\n", reply.id, reply.locator);
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<9} {}\n", plain(value)));
        }
    };
    if !reply.finished.is_empty() {
        line("state", &reply.finished);
        line("held by", &location(reply));
        text.extend(reply.outcomes.iter().map(outcome_text));
        return text + &missing::text(&reply.missing);
    }
    line("from", &format!("<{}>", reply.orig));
    line("received", &time(reply.received_ms));
    line("by", &reply.origin);
    line("size", &format!("{} kbytes", kbytes(reply.bytes)));
    line("tenant", &reply.tenant);
    line("job", &reply.job_id);
    line("envid", &reply.env_id);
    line("pool", &reply.vmta_pool);
    line("held by", &location(reply));
    for recipient in &reply.recipients {
        text.push_str(&recipient_text(recipient, &rows(reply, &recipient.rcpt)));
    }
    if reply.cut {
        text.push_str("Older accounting files were not read.\n");
    }
    text + &missing::text(&reply.missing)
}

/// The accounting rows of a recipient, in chronological order.
fn rows<'a>(reply: &'a MessageReply, rcpt: &str) -> Vec<&'a AcctRow> {
    let mut rows: Vec<&AcctRow> = reply.outcomes.iter().filter(|row| row.rcpt == rcpt).collect();
    rows.sort_by(|a, b| a.logged.cmp(&b.logged));
    rows
}

/// Formats an accounting row under a heading with its recipient.
fn outcome_text(row: &AcctRow) -> String {
    format!("Recipient <{}>\n{}", plain(&row.rcpt), outcome_lines(row))
}

fn outcome_lines(row: &AcctRow) -> String {
    let what = match row.kind.as_str() {
        "d" => "delivered",
        "b" => "bounced",
        "t" => "deferred",
        "r" => "received",
        other => other,
    };
    let mut text = String::new();
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<9} {}\n", plain(value)));
        }
    };
    line(what, &row.logged);
    line("status", &row.status);
    line("reply", &row.diag);
    line("at", &row.mta);
    line("file", &row.file);
    text
}

/// Describes where the message is stored: `p3, led by n2 in term 7; replicas on n1 n2 n3`.
fn location(reply: &MessageReply) -> String {
    if reply.partition.is_empty() {
        return String::new();
    }
    let leader = match reply.leader {
        0 => "without a leader".to_owned(),
        node => format!("led by n{node} in term {}", reply.term),
    };
    let replicas: Vec<String> = reply.replicas.iter().map(|node| format!("n{node}")).collect();
    let replicas = match replicas.is_empty() {
        true => String::new(),
        false => format!("; replicas on {}", replicas.join(" ")),
    };
    format!("{}, {leader}{replicas}", reply.partition)
}

fn unknown_text(unknown: &UnknownAttempt) -> String {
    format!(
        "the result of the attempt of n{} in term {} at {}: it may have been delivered",
        unknown.node,
        unknown.term,
        time(unknown.at_ms)
    )
}

/// Maximum number of failed attempts listed for a recipient. The latest ones are shown.
const MAX_ATTEMPTS_SHOWN: usize = 10;

fn recipient_text(recipient: &RecipientState, rows: &[&AcctRow]) -> String {
    let mut text =
        format!("Recipient <{}> in {}\n", plain(&recipient.rcpt), plain(&recipient.queue));
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<9} {}\n", plain(value)));
        }
    };
    if recipient.finished {
        let Some(end) = rows.iter().rfind(|row| matches!(row.kind.as_str(), "d" | "b")) else {
            line("state", "finished: see the accounting files");
            return text;
        };
        return text + &outcome_lines(end);
    }
    line("attempts", &recipient.attempts.to_string());
    line("first", &time(recipient.first_attempt_ms));
    line("last", &recipient.last_reply);
    line("at", &recipient.last_mta);
    line("unknown", &recipient.unknown.as_ref().map(unknown_text).unwrap_or_default());
    if !recipient.held && !recipient.paused {
        line("next", &time(recipient.due_ms));
    }
    line("waits", &recipient.waiting_for);
    let tried: Vec<&&AcctRow> = rows.iter().filter(|row| row.kind == "t").collect();
    for row in tried.iter().skip(tried.len().saturating_sub(MAX_ATTEMPTS_SHOWN)) {
        line("tried", &format!("{}: {}", row.logged, row.diag));
    }
    text
}

fn data(reply: &MessageReply) -> Value {
    let recipient = |r: &RecipientState| {
        json!({
            "rcpt": r.rcpt,
            "queue": r.queue,
            "finished": r.finished,
            "attempts": r.attempts,
            "firstAttempt": time_zoned(r.first_attempt_ms),
            "nextAttempt": time_zoned(r.due_ms),
            "paused": r.held,
            "lastStatus": r.last_status,
            "lastReply": r.last_reply,
            "lastMta": r.last_mta,
            "waitingFor": r.waiting_for,
            "unknown": r.unknown.map(|u| json!({"node": u.node, "term": u.term,
                                                "time": time_zoned(u.at_ms)})),
        })
    };
    let outcome = |row: &AcctRow| {
        json!({
            "type": row.kind,
            "timeLogged": row.logged,
            "rcpt": row.rcpt,
            "dsnStatus": row.status,
            "dsnDiag": row.diag,
            "dsnMta": row.mta,
            "file": row.file,
        })
    };
    json!({
        "id": reply.id,
        "locator": reply.locator,
        "orig": reply.orig,
        "received": time_zoned(reply.received_ms),
        "source": reply.origin,
        "bytes": reply.bytes,
        "tenant": reply.tenant,
        "jobId": reply.job_id,
        "envId": reply.env_id,
        "vmtaPool": reply.vmta_pool,
        "partition": reply.partition,
        "leader": reply.leader,
        "term": reply.term,
        "replica": reply.replicas,
        "finished": reply.finished,
        "missing": missing::data(&reply.missing),
        "outcome": reply.outcomes.iter().map(outcome).collect::<Vec<_>>(),
        "recipient": reply.recipients.iter().map(recipient).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(kind: &str, logged: &str, rcpt: &str, diag: &str) -> AcctRow {
        let [kind, logged, rcpt, diag] = [kind, logged, rcpt, diag].map(str::to_owned);
        let file = "acct-2026-01-10-0000.csv".into();
        AcctRow { kind, logged, rcpt, diag, file, ..AcctRow::default() }
    }

    #[test]
    fn a_message_is_shown_with_its_recipients_and_attempts() {
        let reply = MessageReply {
            id: "01K4Z3X5J8Q6W2E9R7T0YBVCNM".into(),
            locator: "p0:17.0".into(),
            orig: "a@example.com".into(),
            bytes: 2048,
            job_id: "spring".into(),
            partition: "p0".into(),
            leader: 2,
            term: 7,
            replicas: vec![1, 2, 3],
            origin: "smtp from client (192.0.2.1)".into(),
            recipients: vec![
                RecipientState {
                    rcpt: "x@yahoo.com".into(),
                    queue: "yahoo.com/v1".into(),
                    attempts: 2,
                    last_reply: "421 busy".into(),
                    last_mta: "mx1 (192.0.2.9)".into(),
                    unknown: Some(UnknownAttempt { node: 1, term: 6, at_ms: 0 }),
                    waiting_for: "for its next attempt".into(),
                    ..RecipientState::default()
                },
                RecipientState {
                    rcpt: "y@b.com".into(),
                    queue: "b.com/v1".into(),
                    finished: true,
                    ..RecipientState::default()
                },
            ],
            outcomes: vec![
                row("t", "2026-01-10 12:05:00+0000", "x@yahoo.com", "smtp;421 busy"),
                row("d", "2026-01-10 12:00:02+0000", "y@b.com", "smtp;250 ok"),
                row("t", "2026-01-10 12:00:00+0000", "x@yahoo.com", "smtp;421 slow down"),
            ],
            ..MessageReply::default()
        };
        let expected = "\
Message 01K4Z3X5J8Q6W2E9R7T0YBVCNM (p0:17.0)
  from      <a@example.com>
  by        smtp from client (192.0.2.1)
  size      2.0 kbytes
  job       spring
  held by   p0, led by n2 in term 7; replicas on n1 n2 n3
Recipient <x@yahoo.com> in yahoo.com/v1
  attempts  2
  last      421 busy
  at        mx1 (192.0.2.9)
  unknown   the result of the attempt of n1 in term 6 at : it may have been delivered
  waits     for its next attempt
  tried     2026-01-10 12:00:00+0000: smtp;421 slow down
  tried     2026-01-10 12:05:00+0000: smtp;421 busy
Recipient <y@b.com> in b.com/v1
  delivered 2026-01-10 12:00:02+0000
  reply     smtp;250 ok
  file      acct-2026-01-10-0000.csv
";
        assert_eq!(text(&reply), expected);
        let unnamed = MessageReply { outcomes: Vec::new(), ..reply.clone() };
        let end = "b.com/v1\n  state     finished: see the accounting files\n";
        assert!(text(&unnamed).ends_with(end), "{}", text(&unnamed));
        let finished = MessageReply {
            id: reply.id.clone(),
            locator: reply.locator.clone(),
            finished: "all its recipients are finished".into(),
            outcomes: vec![row("d", "2026-01-10 12:00:00+0000", "x@yahoo.com", "smtp;250 ok")],
            ..MessageReply::default()
        };
        let expected = "\
Message 01K4Z3X5J8Q6W2E9R7T0YBVCNM (p0:17.0)
  state     all its recipients are finished
Recipient <x@yahoo.com>
  delivered 2026-01-10 12:00:00+0000
  reply     smtp;250 ok
  file      acct-2026-01-10-0000.csv
";
        assert_eq!(text(&finished), expected);
        assert_eq!(data(&finished)["outcome"][0]["type"], "d");
        assert_eq!(data(&reply)["recipient"][0]["lastReply"], "421 busy");
    }
}
