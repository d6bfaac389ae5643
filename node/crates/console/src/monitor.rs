//! The HTML of the web monitor, whose routes and data are in `convoy_admin::web`.

use std::borrow::Borrow;

use askama::Template;
use convoy_admin::web::Templates;
use convoy_admin::web::data::{Frame, MAX_ROWS, PageData};
use convoy_admin::web::request::{PageRequest, QueueStateFilter, Topic};
use convoy_proto::admin::{self as proto, ListEnd, QueueRow, TlsTally, Traffic, TrafficWindows};
use convoy_proto::{format, tree};

use crate::figures::Figure as _;
use crate::notice::Notice;
use crate::{assets, response};

/// Renders the web monitor's pages.
pub const TEMPLATES: Templates = Templates {
    page: |data, frame| response::html(&Page { data, frame, ask: frame.ask }),
    result: |status, text| response::with_status(status, response::html(&CommandResult { text })),
};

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
const FILTERS: [&str; 5] = ["All", "With errors", "In back-off mode", "Paused", "Connected"];
const PERIODS: [&str; 5] = ["Total", "Last hour", "Top hour", "Last minute", "Top minute"];

#[derive(Template)]
#[template(path = "monitor/result.html")]
struct CommandResult<'a> {
    text: &'a str,
}

#[derive(Template)]
#[template(path = "monitor/page.html")]
struct Page<'a> {
    data: &'a PageData,
    frame: &'a Frame<'a>,
    ask: &'a PageRequest,
}

impl Page<'_> {
    fn title(&self) -> &str {
        match self.ask.topic {
            Topic::Queue => &self.ask.queue,
            Topic::Job => &self.ask.mail.job_id,
            Topic::Recipients => "Queued recipients",
            Topic::Deletion => "Delete mail",
            topic => MENU.iter().find(|it| it.0 == topic).map_or("", |it| it.1),
        }
    }

    fn link(&self, topic: impl Borrow<Topic>, name: &str, value: &str) -> String {
        self.ask.link(*topic.borrow(), &[(name, value)])
    }

    fn with(&self, name: &str, value: &str) -> String {
        self.ask.again(&[(name, value)])
    }

    fn other_nodes(&self) -> String {
        PageRequest { everywhere: !self.ask.everywhere, ..self.ask.clone() }.again(&[])
    }

    fn more(&self, end: &ListEnd) -> Option<String> {
        let rows = (end.shown.max(1) * 10).min(MAX_ROWS.into());
        (end.shown < end.total.min(rows)).then(|| self.with("maxitems", &rows.to_string()))
    }

    fn shared_queue(&self, rows: &[QueueRow]) -> Option<String> {
        format::shared_queue(&self.ask.queue, rows.iter().map(|row| row.name.as_str()))
    }
}

/// The figures of each of [`PERIODS`], inbound and outbound.
fn traffic(reply: &proto::StatusReply) -> [[Traffic; 5]; 2] {
    let all = reply.traffic.unwrap_or_default();
    [all.inbound, all.outbound].map(|windows| {
        let TrafficWindows { total, last_hour, top_hour, last_minute, top_minute } =
            windows.unwrap_or_default();
        [total, last_hour, top_hour, last_minute, top_minute].map(Option::unwrap_or_default)
    })
}

fn state(row: &QueueRow) -> String {
    let all = [(row.paused, "paused"), (row.mode() == proto::QueueMode::Backoff, "back-off")];
    Vec::from_iter(all.into_iter().filter(|it| it.0).map(|it| it.1)).join(", ")
}

fn names(nodes: &[u64]) -> String {
    Vec::from_iter(nodes.iter().map(|node| format!("n{node}"))).join(" ")
}

fn lag(group: &proto::ClusterGroup) -> u64 {
    group.replicas.iter().map(|replica| replica.lag).max().unwrap_or_default()
}

fn tallies(reply: &proto::TlsReply) -> Vec<(&str, TlsTally)> {
    let domains = reply.domains.iter().map(|it| (&*it.domain, &it.tally));
    let all = domains.chain([("Others", &reply.others), ("All", &reply.total)]);
    all.map(|(name, tally)| (name, tally.clone().unwrap_or_default())).collect()
}

fn last_failure(tally: &TlsTally) -> &str {
    tally.failures.iter().max_by_key(|it| it.last_ms).map_or("", |it| &it.last_reason)
}

fn expiry(certificate: &proto::Certificate) -> u64 {
    certificate.leaf.as_ref().map_or(0, |leaf| leaf.until_ms)
}

#[cfg(test)]
mod tests;
