//! Renders the web monitor's HTML pages from the collected data. Performs no I/O.

mod cluster;
mod mail;
mod parts;

use convoy_proto::admin as proto;
use convoy_proto::admin::{Connections, QueueTotals, Traffic, TrafficWindows};
use convoy_proto::format::{
    breaker_notes, damaged_file, kbytes, pause, percent, shared_queue, time, uptime,
};
use convoy_proto::tree::run_state;

pub(super) use self::parts::Frame;
use self::parts::{command_button, command_form, missing};
use super::data::{MAX_ROWS, PageData};
use super::html::{Cell, Html};
use super::request::{Link, PageRequest, QueueStateFilter, Topic};
use crate::queues::listed::Listed;

/// The navigation menu. The detail page of a queue is reached by links from the other pages.
const MENU: [(Topic, &str); 8] = [
    (Topic::Status, "Status"),
    (Topic::Queues, "Queues"),
    (Topic::Domains, "Domains"),
    (Topic::Vmtas, "Virtual MTAs"),
    (Topic::Jobs, "Jobs"),
    (Topic::Cluster, "Cluster"),
    (Topic::Tls, "TLS"),
    (Topic::Certificates, "Certificates"),
];

/// Renders a complete page.
pub(super) fn page(found: &PageData, frame: &Frame<'_>) -> String {
    let ask = frame.ask;
    let title = match ask.topic {
        Topic::Queue => ask.queue.as_str(),
        Topic::Job => ask.mail.job_id.as_str(),
        Topic::Recipients => "Queued recipients",
        Topic::Deletion => "Delete mail",
        topic => MENU.iter().find(|(of, _)| *of == topic).map_or("", |(_, title)| *title),
    };
    let mut html = Html::default();
    begin(&mut html);
    // A page that scans the store is too costly to reload unattended.
    let reloads = !ask.topic.scans();
    if reloads {
        html.markup("<meta http-equiv=\"refresh\" content=\"60\">");
    }
    body(&mut html, title, frame.host_name);
    header(&mut html, frame);
    html.markup("<main><h1>").text(title).markup("</h1>");
    content(&mut html, found, frame);
    html.markup("</main><footer>")
        .text(time(frame.now_ms))
        .markup(if reloads { ". This page reloads every minute." } else { "." })
        .markup("</footer></body></html>\n");
    html.into_text()
}

/// Renders the result of a command. This page does not refresh itself, because that would repeat
/// the command.
pub(super) fn command_result(host_name: &str, text: &str) -> String {
    let mut html = Html::default();
    begin(&mut html);
    body(&mut html, "Command", host_name);
    html.markup("<main><h1>Command</h1>").paragraph(text);
    html.markup("<p><a href=\"queues\">Queues</a></p></main></body></html>\n");
    html.into_text()
}

fn begin(html: &mut Html) {
    html.markup("<!doctype html><html lang=\"en\"><head><meta charset=\"utf-8\">")
        .markup("<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">");
}

fn body(html: &mut Html, title: &str, host_name: &str) {
    html.markup("<title>")
        .text(format_args!("{title} - {host_name}"))
        .markup("</title>")
        .style()
        .markup("</head><body>");
}

fn header(html: &mut Html, frame: &Frame<'_>) {
    let ask = frame.ask;
    html.markup("<header><strong>").text(frame.host_name).markup("</strong><span>");
    html.text(format_args!("n{}, Convoy {}", frame.node, convoy_base::version())).markup("</span>");
    // Some pages always cover all nodes, so they have no link to switch to this node.
    if frame.nodes > 1 && !matches!(ask.topic, Topic::Cluster | Topic::Deletion) {
        let other = Link::again(&PageRequest { everywhere: !ask.everywhere, ..ask.clone() });
        let (shown, label) = match ask.everywhere {
            true => (format!("all {} nodes", frame.nodes), "this node only"),
            false => ("this node only".to_owned(), "all nodes"),
        };
        html.markup("<span>Showing ").text(shown).markup("; ");
        html.link(&other, label).markup("</span>");
    }
    html.markup("</header><nav>");
    for (topic, title) in MENU {
        let link = Link::to(topic, ask);
        if topic == ask.topic {
            html.markup("<a aria-current=\"page\" href=\"").text(link.as_str()).markup("\">");
            html.text(title).markup("</a>");
        } else {
            html.link(&link, title);
        }
    }
    html.markup("<a href=\"../console/\">Console</a></nav>");
}

fn content(html: &mut Html, found: &PageData, frame: &Frame<'_>) {
    let ask = frame.ask;
    match found {
        PageData::Status(reply) => status(html, reply),
        PageData::Queues(listed) if ask.topic == Topic::Queue => {
            if let Some(token) = frame.token {
                commands(html, &ask.queue, token);
            }
            queue(html, listed, frame);
        }
        PageData::Queues(listed) => queues(html, listed, ask),
        PageData::Domains(listed) => domains(html, listed, ask),
        PageData::Vmtas(listed) => vmtas(html, listed, ask),
        PageData::Jobs(listed) if ask.topic == Topic::Job => mail::job(html, listed, frame),
        PageData::Jobs(listed) => jobs(html, listed, ask),
        PageData::Recipients(rows, done) => mail::recipients(html, rows, done),
        PageData::Deletion(counted, others) => mail::deletion(html, counted, *others, frame),
        PageData::Cluster(reply) => cluster::members(html, reply),
        PageData::Tls(reply) => cluster::tls(html, reply),
        PageData::Certificates(reply) => cluster::certificates(html, reply),
    }
}

type Pick = fn(&TrafficWindows) -> Option<Traffic>;

const WINDOWS: [(&str, Pick); 5] = [
    ("Total", |w| w.total),
    ("Last hour", |w| w.last_hour),
    ("Top hour", |w| w.top_hour),
    ("Last minute", |w| w.last_minute),
    ("Top minute", |w| w.top_minute),
];

fn status(html: &mut Html, reply: &proto::StatusReply) {
    let store = reply.store.clone().unwrap_or_default();
    missing(html, &reply.missing);
    if !store.refusing.is_empty() {
        html.warning(format_args!("No mail is accepted: {}", store.refusing));
    }
    for file in &reply.damage {
        html.warning(format_args!("{}", damaged_file(file)));
    }
    let traffic = reply.traffic.unwrap_or_default();
    let both = [traffic.inbound.unwrap_or_default(), traffic.outbound.unwrap_or_default()];
    let (inbound, outbound) = ("in: recipients", "out: recipients");
    let head = ["", inbound, "messages", "kbytes", outbound, "messages", "kbytes"];
    html.heading("Traffic").table(
        &head.map(Cell::number),
        WINDOWS.map(|(name, pick)| {
            let figures = both.iter().flat_map(|windows| {
                let Traffic { recipients, messages, bytes } = pick(windows).unwrap_or_default();
                [Cell::number(recipients), Cell::number(messages), Cell::number(kbytes(bytes))]
            });
            std::iter::once(Cell::text(name)).chain(figures).collect::<Vec<_>>()
        }),
    );
    let connections = |name: &str, figures: Option<Connections>| {
        let Connections { current, top, maximum } = figures.unwrap_or_default();
        vec![Cell::text(name), Cell::number(current), Cell::number(top), Cell::number(maximum)]
    };
    html.heading("Connections").table(
        &["", "active", "top", "maximum"].map(Cell::number),
        [connections("Inbound", reply.inbound), connections("Outbound", reply.outbound)],
    );
    let queues = |name: &str, totals: Option<QueueTotals>| {
        let QueueTotals { recipients, domains, bytes } = totals.unwrap_or_default();
        let bytes = Cell::number(kbytes(bytes));
        vec![Cell::text(name), Cell::number(recipients), Cell::number(domains), bytes]
    };
    html.heading("Queues").table(
        &["", "recipients", "domains", "kbytes"].map(Cell::number),
        [queues("SMTP", reply.smtp_queues), queues("Other", reply.other_queues)],
    );
    let seconds = reply.time_now_ms.saturating_sub(reply.started_ms) / 1000;
    html.heading("Node").facts(&[
        ("State", run_state(reply).to_owned()),
        ("Started", time(reply.started_ms)),
        ("Uptime", uptime(seconds).replace("  ", " days, ")),
        ("Free space for the spool", format!("{} MB", store.free_bytes >> 20)),
    ]);
    if !reply.nodes.is_empty() {
        cluster::nodes(html, &reply.nodes);
    }
}

/// Renders a list's footer: how many rows are shown, and a link to more.
fn end<R>(html: &mut Html, listed: &Listed<R>, ask: &PageRequest, what: &str) {
    let end = &listed.end;
    html.markup("<p>").text(format_args!(
        "{} of {} {what} shown, with {} recipients in all. ",
        end.shown, end.total, listed.recipients
    ));
    if end.shown < end.total && end.shown < u64::from(MAX_ROWS) {
        let more = (end.shown.max(1) * 10).min(MAX_ROWS.into()).to_string();
        let link = Link::again(ask).with("maxitems", &more);
        let link = match ask.sort_name() {
            Some(name) => link.with("sort", name),
            None => link,
        };
        html.link(&link, "More");
    }
    html.markup("</p>");
    missing(html, &end.missing);
}

/// Column headings that are links to sort by name, recipients or size.
fn sorting(ask: &PageRequest, name: &str) -> [Cell; 3] {
    let by = |order| Link::again(ask).with("sort", order);
    [
        Cell::Link(by("name"), name.to_owned()),
        Cell::Sort(by("rcpt"), "recipients".to_owned()),
        Cell::Sort(by("size"), "kbytes".to_owned()),
    ]
}

fn queues(html: &mut Html, listed: &Listed<proto::QueueRow>, ask: &PageRequest) {
    html.markup("<form action=\"queues\"><input name=\"queue\" aria-label=\"Queues\" ")
        .markup("placeholder=\"DOMAIN/VMTA, * for any\" value=\"")
        .text(&ask.queue)
        .markup("\"><button>Show</button>");
    if !ask.everywhere {
        html.markup("<input type=\"hidden\" name=\"nodes\" value=\"this\">");
    }
    html.markup("</form><nav>");
    for only in QueueStateFilter::ALL {
        let label = match only {
            QueueStateFilter::All => "All",
            QueueStateFilter::Errors => "With errors",
            QueueStateFilter::Backoff => "In back-off mode",
            QueueStateFilter::Paused => "Paused",
            QueueStateFilter::Connected => "Connected",
        };
        if only == ask.only {
            html.markup("<strong>").text(label).markup("</strong>");
        } else {
            html.link(&Link::again(&PageRequest { only, ..ask.clone() }), label);
        }
    }
    html.markup("</nav>");
    shared(html, listed, ask);
    let [name, recipients, size] = sorting(ask, "queue");
    let more = ["state", "retry", "last error"].map(Cell::text);
    let head = [name, recipients, size, Cell::number("connections")];
    let rows = listed.rows.iter().map(|row| {
        vec![
            Cell::Link(Link::to(Topic::Queue, ask).with("queue", &row.name), row.name.clone()),
            Cell::number(row.recipients),
            Cell::number(kbytes(row.bytes)),
            Cell::number(row.connections),
            Cell::text(state(row)),
            Cell::time(row.retry_ms),
            Cell::text(&row.last_error),
        ]
    });
    html.table(&head.into_iter().chain(more).collect::<Vec<_>>(), rows);
    end(html, listed, ask, "queues");
}

fn state(row: &proto::QueueRow) -> &'static str {
    match (row.paused, row.mode() == proto::QueueMode::Backoff) {
        (false, false) => "",
        (true, false) => "paused",
        (false, true) => "back-off",
        (true, true) => "paused, back-off",
    }
}

/// Adds a note if a domain was asked for and a shared queue is shown.
fn shared(html: &mut Html, listed: &Listed<proto::QueueRow>, ask: &PageRequest) {
    if let Some(note) = shared_queue(&ask.queue, listed.rows.iter().map(|row| row.name.as_str())) {
        html.paragraph(note);
    }
}

/// Renders the command buttons for a queue.
fn commands(html: &mut Html, queue: &str, token: &str) {
    command_form(html, token);
    command_button(html, "pause queue ", queue, "Pause");
    command_button(html, "resume queue ", queue, "Resume");
    command_button(html, "schedule --retry-recipients ", queue, "Retry now");
    html.markup("</form><form action=\"").markup(Topic::Deletion.path());
    html.markup("\"><button name=\"queue\" value=\"").text(queue);
    html.markup("\">Delete...</button></form>");
}

/// Renders the details of each queue that matches the pattern.
fn queue(html: &mut Html, listed: &Listed<proto::QueueRow>, frame: &Frame<'_>) {
    missing(html, &listed.end.missing);
    if listed.rows.is_empty() {
        html.paragraph(match frame.nodes > 1 && !frame.ask.everywhere {
            true => {
                "This queue is empty on this node. Other nodes may have mail in it: switch to \
                 all nodes."
            }
            false => "This queue is empty.",
        });
    }
    shared(html, listed, frame.ask);
    for row in &listed.rows {
        if row.name != frame.ask.queue {
            html.heading(&row.name);
        }
        let mut facts = vec![
            ("Recipients", row.recipients.to_string()),
            ("Size", format!("{} kbytes", kbytes(row.bytes))),
            ("Connections", row.connections.to_string()),
            ("State", if state(row).is_empty() { "normal" } else { state(row) }.to_owned()),
        ];
        let known = [
            ("Priority", row.priority.map(|level| level.to_string()).unwrap_or_default()),
            ("Next retry", time(row.retry_ms)),
            ("Recipients wait", row.waiting_for.clone()),
            ("Back-off mode since", time(row.mode_since_ms)),
            ("Back-off mode until", time(row.mode_until_ms)),
            ("Back-off reason", row.mode_reason.clone()),
            ("Last error", row.last_error.clone()),
            ("Last error at", time(row.last_error_ms)),
        ];
        facts.extend(known.into_iter().filter(|(_, value)| !value.is_empty()));
        for one in &row.pauses {
            facts.push(("Pause", pause(one)));
            facts.extend(breaker_notes(one).into_iter().map(|note| ("Note", note)));
        }
        html.facts(&facts);
        if !row.events.is_empty() {
            let events = row.events.iter().rev();
            html.heading("Events").table(
                &["time", "event"].map(Cell::text),
                events.map(|event| vec![Cell::time(event.at_ms), Cell::text(&event.text)]),
            );
        }
    }
}

fn domains(html: &mut Html, listed: &Listed<proto::DomainRow>, ask: &PageRequest) {
    let [name, recipients, size] = sorting(ask, "domain");
    let head = [name, recipients, size, Cell::number("connections"), Cell::text("last error")];
    let rows = listed.rows.iter().map(|row| {
        let queues = Link::to(Topic::Queues, ask).with("queue", &format!("{}/*", row.name));
        vec![
            Cell::Link(queues, row.name.clone()),
            Cell::number(row.recipients),
            Cell::number(kbytes(row.bytes)),
            Cell::number(row.connections),
            Cell::text(&row.last_error),
        ]
    });
    html.table(&head, rows);
    end(html, listed, ask, "domains");
}

fn vmtas(html: &mut Html, listed: &Listed<proto::VmtaRow>, ask: &PageRequest) {
    let [name, recipients, size] = sorting(ask, "virtual MTA");
    let more = ["% of all", "domains", "connections"].map(Cell::number);
    let rows = listed.rows.iter().map(|row| {
        let queues = Link::to(Topic::Queues, ask).with("queue", &format!("*/{}", row.name));
        vec![
            Cell::Link(queues, row.name.clone()),
            Cell::number(row.recipients),
            Cell::number(kbytes(row.bytes)),
            Cell::number(percent(row.recipients, row.all_recipients)),
            Cell::number(row.domains),
            Cell::number(row.connections),
        ]
    });
    let head = [name, recipients, size].into_iter().chain(more);
    html.table(&head.collect::<Vec<_>>(), rows);
    end(html, listed, ask, "virtual MTAs");
}

fn jobs(html: &mut Html, listed: &Listed<proto::JobRow>, ask: &PageRequest) {
    let [name, recipients, size] = sorting(ask, "job");
    let rows = listed.rows.iter().map(|row| {
        vec![
            Cell::text(&row.id),
            Cell::number(row.recipients),
            Cell::number(kbytes(row.bytes)),
            Cell::text(if row.paused { "paused" } else { "" }),
        ]
    });
    html.table(&[name, recipients, size, Cell::text("state")], rows);
    end(html, listed, ask, "jobs");
}

#[cfg(test)]
mod tests;
