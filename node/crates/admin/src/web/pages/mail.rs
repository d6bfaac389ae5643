//! Renders the pages of one job, of queued recipients and of a deletion. Performs no I/O.

use convoy_proto::admin as proto;
use convoy_proto::format::{kbytes, other_domains};

use super::parts::{Frame, command_button, command_form, missing};
use crate::queues::listed::Listed;
use crate::web::html::{Cell, Html};
use crate::web::request::{Link, Topic};

pub(super) fn job(html: &mut Html, listed: &Listed<proto::JobRow>, frame: &Frame<'_>) {
    missing(html, &listed.end.missing);
    let Some(row) = listed.rows.first() else {
        html.paragraph(match frame.nodes > 1 && !frame.ask.everywhere {
            true => "This job has no queued mail on this node: switch to all nodes.",
            false => "This job has no queued mail.",
        });
        return;
    };
    html.facts(&[
        ("Recipients", row.recipients.to_string()),
        ("Size", format!("{} kbytes", kbytes(row.bytes))),
        ("State", if row.paused { "paused" } else { "normal" }.to_owned()),
    ]);
    let link = Link::to(Topic::Recipients, frame.ask).with("jobid", &row.id);
    html.markup("<p>").link(&link, "List its recipients").markup("</p>");
}

pub(super) fn recipients(html: &mut Html, rows: &[proto::ListRow], done: &proto::ListDone) {
    let head = ["message", "recipient", "sender", "queue", "job", "received"].map(Cell::text);
    let numbers = ["kbytes", "attempts"].map(Cell::number);
    let state = ["waits", "last error"].map(Cell::text);
    let cells = |row: &proto::ListRow| {
        let names = [&row.message, &row.rcpt, &row.orig, &row.queue, &row.job_id].map(Cell::text);
        let rest = [
            Cell::time(row.received_ms),
            Cell::number(kbytes(row.bytes)),
            Cell::number(row.attempts),
            Cell::text(&row.next),
            Cell::text(&row.last_error),
        ];
        names.into_iter().chain(rest).collect()
    };
    html.table(&[&head[..], &numbers, &state].concat(), rows.iter().map(cells));
    let more = if done.more { "; there are more" } else { "" };
    html.paragraph(format_args!("{} recipient(s) shown{more}.", done.recipients));
    missing(html, &done.missing);
}

/// Says how much mail a deletion would remove, and offers the button that does it.
pub(super) fn deletion(html: &mut Html, counted: &proto::ListDone, others: u64, frame: &Frame<'_>) {
    let (queue, count) = (&frame.ask.queue, counted.recipients);
    let is_whole = !counted.more && counted.missing.is_empty();
    let amount = format!("{}{count} recipient(s)", if is_whole { "" } else { "at least " });
    missing(html, &counted.missing);
    if counted.more {
        html.warning("Counting took too long. For the full number, use mtactl delete --dry-run.");
    }
    html.paragraph(format_args!("The cluster has {amount} for {queue}."));
    if others > 0 {
        html.warning(other_domains(others));
    }
    let Some(token) = frame.token.filter(|_| count > 0 || !is_whole) else { return };
    html.paragraph(
        "A deletion cannot be undone, and sends no DSNs. It also removes matching mail that has \
         arrived since this count.",
    );
    command_form(html, token);
    command_button(html, "delete --queue=", queue, &format!("Delete {amount}"));
    html.markup("</form>");
}
