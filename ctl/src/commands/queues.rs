//! The `show queues` and `show topqueues` commands.

pub(crate) mod content;
pub(crate) mod deferrals;
mod diversions;
pub(crate) mod jobs;
pub(crate) mod limits;
pub(crate) mod message;
pub(crate) mod options;
pub(crate) mod pause;
pub(crate) mod pauses;
pub(crate) mod rates;
pub(crate) mod recipients;
pub(crate) mod shaping;
mod shared_queue;
pub(crate) mod sources;
pub(crate) mod totals;
pub(crate) mod warm_up;
pub(crate) mod why;

use convoy_proto::admin::queue_item::Item;
use convoy_proto::admin::{EventKind, ListEnd, QueueEvent, QueueMode, QueueRow, QueuesRequest};
use convoy_proto::powermta::tables::{self, state};
use convoy_proto::text_codec::FailureEvent;
use convoy_proto::tree;

use self::options::{Mode, Queues, Sort, sort};
use super::{CommandStatus, truncated_reply};
use crate::client::Client;
use crate::error::Error;
use crate::format::{age, kbytes, plain, time};
use crate::missing;
use crate::output::{CommandOutput, Output};
use crate::table::Columns;

/// Number of rows shown without `--maxitems`.
pub(super) const DEFAULT_MAX_ROWS: u32 = 20;
/// Two events with matching text are treated as the same SMTP reply if they are less than this many
/// milliseconds apart.
const DUPLICATE_WINDOW_MS: u64 = 2000;
/// The default `queue-priority`, which is not printed.
const DEFAULT_PRIORITY: u32 = 50;

pub(crate) async fn queues(
    mut client: Client,
    output: &Output,
    options: Queues,
    default_sort: Option<Sort>,
) -> CommandStatus {
    let pattern = options.pattern.unwrap_or_default();
    let request = QueuesRequest {
        pattern: pattern.clone(),
        connected: options.connected == Some(true),
        unconnected: options.connected == Some(false),
        paused: options.paused == Some(true),
        running: options.paused == Some(false),
        mode: options.mode.map_or(QueueMode::Unspecified, mode).into(),
        errors: options.failing,
        sort: sort(options.sorted.sort, default_sort).into(),
        max_items: options.sorted.maxitems.unwrap_or(DEFAULT_MAX_ROWS),
        no_recipient_events: options.no_rcpt_events,
        mode_events: options.mode_events,
        unfiltered: false,
        ages: true,
        queued_replies: false,
    };
    let (rows, end) = fetch_queues(&mut client, request).await?;
    output.check_names_if(rows.is_empty());
    let events = options.errors || options.mode_events;
    let mut answer = render(&rows, &end);
    note_shared_queue(&mut answer, &pattern, rows.iter().map(|row| row.name.as_str()));
    Ok(output.table(&answer, &end.missing, || tables::queues(&rows, &end, events))?)
}

/// Adds a note if `pattern` names a domain and the names in `shown` include its shared queue.
fn note_shared_queue<'a>(
    answer: &mut CommandOutput,
    pattern: &str,
    shown: impl Iterator<Item = &'a str>,
) {
    if let Some(note) = convoy_proto::format::shared_queue(pattern, shown) {
        answer.text += &format!("{note}\n");
    }
}

/// Fetches the queues that match the request, and the trailer with their total number.
pub(crate) async fn fetch_queues(
    client: &mut Client,
    request: QueuesRequest,
) -> Result<(Vec<QueueRow>, ListEnd), Error> {
    let mut items = client.queues(request).await?.into_inner();
    let mut rows = Vec::new();
    loop {
        match items.message().await?.and_then(|item| item.item) {
            Some(Item::Row(row)) => rows.push(row),
            Some(Item::End(end)) => return Ok((rows, end)),
            None => return Err(truncated_reply()),
        }
    }
}

/// Converts a mode to its protobuf value.
pub(super) const fn mode(mode: Mode) -> QueueMode {
    match mode {
        Mode::Normal => QueueMode::Normal,
        Mode::Backoff => QueueMode::Backoff,
    }
}

fn render(rows: &[QueueRow], end: &ListEnd) -> CommandOutput {
    let footer = format!("{} of {} queues shown.\n", end.shown, end.total);
    CommandOutput::data(
        text(rows) + &footer + &missing::text(&end.missing),
        tree::queues(rows, end),
    )
}

/// Renders one line per queue, with its events indented below it.
fn text(rows: &[QueueRow]) -> String {
    let table = Columns::of(rows)
        .left("queue", |row| &row.name)
        .right("#rcpt", |row| row.recipients)
        .right("kbytes", |row| kbytes(row.bytes))
        .right("conn", |row| row.connections)
        .right("oldest", oldest)
        .left("st", state)
        .left("retry", |row| time(row.retry_ms))
        .left("last error", |row| &row.last_error);
    let mut text = String::new();
    let mut lines = table.lines().into_iter();
    text.push_str(&lines.next().unwrap_or_default());
    text.push('\n');
    for (line, row) in lines.zip(rows) {
        text.push_str(&line);
        text.push('\n');
        if let Some(level) = row.priority.filter(|level| *level != DEFAULT_PRIORITY) {
            text.push_str(&format!("    priority {level}\n"));
        }
        if !row.mode_reason.is_empty() {
            text.push_str(&format!("    {}\n", backoff(row)));
        }
        for event in distinct_events(row) {
            text.push_str(&format!("    {} {}\n", time(event.at_ms), plain(&event.text)));
        }
    }
    text
}

/// The queue's events without duplicates. One SMTP reply can appear at the same time as the queue's
/// last error, a connection event and a recipient event, and is shown only once.
pub(super) fn distinct_events(row: &QueueRow) -> Vec<&QueueEvent> {
    let mut seen = vec![(row.last_error_ms, row.last_error.as_str())];
    let mut news = Vec::new();
    for event in row.events.iter().rev() {
        let what = match event.kind() {
            EventKind::RecipientEvent => FailureEvent::of(event).map(|it| it.what),
            EventKind::Unspecified | EventKind::QueueEvent => None,
            // Mode changes are never dropped as duplicates, because they appear only on explicit
            // request.
            EventKind::ModeEvent => {
                news.push(event);
                continue;
            }
        };
        let what = what.unwrap_or(&event.text);
        let repeats = |(at_ms, known): &(u64, &str)| {
            let is_same = known.contains(what) || what.contains(known);
            is_same && !known.is_empty() && at_ms.abs_diff(event.at_ms) < DUPLICATE_WINDOW_MS
        };
        if !seen.iter().any(repeats) {
            news.push(event);
        }
        seen.push((event.at_ms, what));
    }
    news.reverse();
    news
}

/// Describes a queue's back-off mode: start, end and reason.
pub(super) fn backoff(row: &QueueRow) -> String {
    let until = match row.mode_until_ms {
        0 => String::new(),
        until => format!(" until {}", time(until)),
    };
    format!("backoff since {}{until}: {}", time(row.mode_since_ms), plain(&row.mode_reason))
}

/// The age of the oldest message, prefixed with `>` if it is only a lower bound.
fn oldest(row: &QueueRow) -> String {
    let more = if row.may_be_older { ">" } else { "" };
    row.oldest_s.map_or_else(String::new, |oldest_s| format!("{more}{}", age(oldest_s)))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::output::{to_json, to_text};

    fn rows() -> Vec<QueueRow> {
        vec![
            QueueRow {
                name: "yahoo.com/{default}".into(),
                recipients: 12_345,
                bytes: 51_200,
                connections: 2,
                priority: Some(50),
                oldest_s: Some(12_000),
                may_be_older: true,
                paused: true,
                mode: QueueMode::Backoff.into(),
                last_error: "421 4.7.0 \"busy\"\u{1b}[31m".into(),
                events: vec![QueueEvent {
                    kind: EventKind::QueueEvent.into(),
                    at_ms: 0,
                    text: "connect rate limit reached".into(),
                }],
                ..QueueRow::default()
            },
            QueueRow {
                name: "a.io/v1".into(),
                recipients: 1,
                oldest_s: Some(50),
                mode: QueueMode::Normal.into(),
                priority: Some(80),
                ..QueueRow::default()
            },
        ]
    }

    #[test]
    fn queues_are_shown_as_a_table_with_events_below() {
        let expected = "\
queue                #rcpt  kbytes  conn  oldest  st  retry  last error
yahoo.com/{default}  12345    50.0     2  >3h20m  PB         421 4.7.0 \"busy\"?[31m
     connect rate limit reached
a.io/v1                  1     0.0     0     50s
    priority 80
2 of 30 queues shown.
";
        let answer = render(&rows(), &ListEnd { shown: 2, total: 30, missing: vec![] });
        assert_eq!(to_text(&answer), expected);
    }

    #[test]
    fn one_smtp_reply_is_shown_once() {
        let event = |kind: EventKind, at_ms, text: &str| QueueEvent {
            kind: kind.into(),
            at_ms,
            text: text.into(),
        };
        let row = QueueRow {
            last_error: "421 busy".into(),
            last_error_ms: 9000,
            events: vec![
                event(EventKind::QueueEvent, 1000, "421 busy while connecting"),
                event(EventKind::QueueEvent, 5000, "\"452 full\" while sending"),
                event(EventKind::RecipientEvent, 5001, "a@b.c: 452 full"),
                event(EventKind::QueueEvent, 9000, "421 busy while connecting"),
                event(EventKind::RecipientEvent, 9100, "a@b.c: 421 busy"),
            ],
            ..QueueRow::default()
        };
        let seen: Vec<_> =
            distinct_events(&row).into_iter().map(|event| event.text.as_str()).collect();
        assert_eq!(seen, ["421 busy while connecting", "a@b.c: 452 full"]);
    }

    #[test]
    fn an_empty_list_still_has_a_header() {
        let answer = render(&[], &ListEnd::default());
        let expected = "queue  #rcpt  kbytes  conn  oldest  st  retry  last error\n\
                        0 of 0 queues shown.\n";
        assert_eq!(to_text(&answer), expected);
    }

    #[test]
    fn json_output_keeps_control_characters() {
        let answer = render(&rows(), &ListEnd { shown: 2, total: 30, missing: vec![] });
        let json: Value = serde_json::from_str(&to_json(&answer)).unwrap();
        let queue = &json["data"]["queue"][0];
        assert_eq!(queue["lastError"], "421 4.7.0 \"busy\"\u{1b}[31m");
        assert_eq!(queue["rcp"], 12_345);
        assert_eq!(queue["kb"], 50.0);
        assert_eq!(queue["mode"], "backoff");
        assert_eq!(queue["event"][0]["type"], "queue");
        assert_eq!(json["data"]["total"], 30);
    }
}
