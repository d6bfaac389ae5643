//! The parts of the overview as plain text, for both the screen and the snapshot. All text from the
//! node is free of control characters afterwards.

use std::time::Duration;

use convoy_proto::admin::{
    HealthLevel, NodeOverview, OverviewReply, ProviderOverview, TrafficSpan, TrafficStep,
};
use convoy_proto::waves::Wave;

use crate::format::{duration, plain};
use crate::table::{Align, Columns, Table};

/// The name of a traffic series, and its count in a step.
pub(super) type Series = (&'static str, fn(&TrafficStep) -> u64);

pub(super) const SERIES: [Series; 4] = [
    ("accepted", |step| step.accepted),
    ("delivered", |step| step.delivered),
    ("deferred", |step| step.deferred),
    ("bounced", |step| step.bounced),
];

pub(super) const fn span_name(span: TrafficSpan) -> &'static str {
    match span {
        TrafficSpan::Hour => "hour",
        TrafficSpan::Day => "day",
    }
}

/// A level that this version does not know counts as critical.
pub(super) fn level(number: i32) -> HealthLevel {
    HealthLevel::try_from(number).unwrap_or(HealthLevel::Critical)
}

pub(super) fn level_name(number: i32) -> &'static str {
    match level(number) {
        HealthLevel::Ok => "OK",
        HealthLevel::Warning => "WARNING",
        HealthLevel::Critical => "CRITICAL",
    }
}

pub(super) fn headline(reply: &OverviewReply) -> String {
    format!("{}: {}", level_name(reply.level), plain(&reply.headline))
}

/// The latest waves of refusals, and the number of the others.
pub(super) fn waves(reply: &OverviewReply) -> Vec<String> {
    const SHOWN: usize = 3;
    let others = reply.waves.len().saturating_sub(SHOWN);
    let more = (others > 0).then(|| format!("{others} more wave(s): mtactl wave list"));
    reply.waves.iter().take(SHOWN).flat_map(Wave::lines).chain(more).collect()
}

pub(super) fn totals(reply: &OverviewReply) -> String {
    let OverviewReply { queued_recipients, connections, pauses, .. } = reply;
    let without = match reply.missing.len() {
        0 => String::new(),
        count => format!("; {count} node(s) not counted"),
    };
    format!("{queued_recipients} queued, {connections} connection(s), {pauses} pause(s){without}")
}

/// The heading and one line per node.
pub(super) fn nodes(nodes: &[NodeOverview], missing: &[String]) -> Vec<String> {
    let figure = |node: &NodeOverview, count: u64| match count == 0 && missing.contains(&node.name)
    {
        true => "-".to_owned(),
        false => count.to_string(),
    };
    Columns::of(nodes)
        .left("node", |node| format!("n{}", node.id))
        .left("health", |node| level_name(node.level))
        .left("state", |node| &node.state)
        .right("partitions", |node| node.led_partitions)
        .right("queued", |node| figure(node, node.queued_recipients))
        .right("connections", |node| figure(node, node.connections))
        .left("name", |node| &node.name)
        .lines()
}

/// The main queue of each provider in trouble.
pub(super) fn troubled_queues(reply: &OverviewReply) -> Vec<String> {
    let named =
        reply.providers.iter().filter(|one| !one.trouble.is_empty() && !one.queue.is_empty());
    named.map(|one| one.queue.clone()).collect()
}

/// The heading and one line per provider in trouble, or one sentence if there is none. For a
/// `narrow` screen, long names are cut and the outcomes are left out.
pub(super) fn providers(reply: &OverviewReply, narrow: bool) -> Vec<String> {
    let in_trouble: Vec<_> = reply.providers.iter().filter(|one| !one.trouble.is_empty()).collect();
    if in_trouble.is_empty() {
        let scope = if reply.missing.is_empty() { "" } else { " on the nodes that are counted" };
        return vec![format!("No provider is in trouble{scope}.")];
    }
    let delivered = format!("in {}: delivered", duration(Duration::from_millis(reply.window_ms)));
    let mut columns = vec![("provider in trouble", Align::Left), ("queued", Align::Right)];
    if !narrow {
        columns.extend([&delivered, "deferred", "bounced"].map(|name| (name, Align::Right)));
    }
    columns.extend([("trouble", Align::Left), ("reply or error", Align::Left)]);
    let mut table = Table::new(&columns);
    for provider in in_trouble {
        table.cells(&provider_cells(provider, narrow));
    }
    table.lines()
}

/// The number of characters of a provider's name that a narrow screen shows.
const NARROW_NAME: usize = 28;

fn provider_cells(provider: &ProviderOverview, narrow: bool) -> Vec<String> {
    let mut name = provider.name.clone();
    if narrow && name.chars().count() > NARROW_NAME {
        name = name.chars().take(NARROW_NAME - 1).chain(['…']).collect();
    }
    let mut cells = vec![name, provider.queued_recipients.to_string()];
    if !narrow {
        let outcomes = [provider.delivered, provider.deferred, provider.bounced];
        cells.extend(outcomes.map(|count| count.to_string()));
    }
    cells.extend([provider.trouble.clone(), provider.last_error.clone()]);
    cells
}
