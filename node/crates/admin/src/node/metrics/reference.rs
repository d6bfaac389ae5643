//! Generates `docs/reference/metrics.md` from an exposition that has a sample of every metric.

use convoy_base::clock::Timestamp;
use convoy_base::serial::{Part, Scope};
use convoy_base::testing::reference::{Page, check, code, codes, text};
use convoy_state::damage::{Damage, FileKind, Repair};

use crate::node::process_metrics;
use crate::ports::dkim_faults::DkimFault;

/// The source files that export metrics.
const SOURCES: [&str; 13] = [
    include_str!("../metrics.rs"),
    include_str!("addresses.rs"),
    include_str!("blocklists.rs"),
    include_str!("causes.rs"),
    include_str!("dkim_records.rs"),
    include_str!("findings.rs"),
    include_str!("labelled.rs"),
    include_str!("machine.rs"),
    include_str!("queue_states.rs"),
    include_str!("senders.rs"),
    include_str!("shaping.rs"),
    include_str!("webhooks.rs"),
    include_str!("../process_metrics.rs"),
];

/// The labels for which every possible value is always exported, so that the reference page can
/// list the values.
const FIXED_LABELS: &[&str] = &[
    "about",
    "action",
    "by",
    "consumer",
    "direction",
    "le",
    "outcome",
    "protocol",
    "result",
    "side",
    "verdict",
];

#[test]
fn metrics_reference_is_current() {
    let mut page = Page::new(
        "Metrics",
        "This page lists the Prometheus metrics that a node serves at `/metrics` on its \
         `health-listener`.",
        "the exporters in `node/crates/admin/src/node`",
    );
    page.paragraph(
        "Each node exports its own values. A label is shown with its values if they are always \
         the same. See [monitoring](../how-to/monitoring.md) for how to use the metrics.",
    );
    drop(Part::thread("committer", Scope::Node).step());
    convoy_base::counters::count_peer_call("Peer/Append");
    for (title, exposition) in [("Node", node_metrics()), ("Process", process_metrics::metrics())] {
        page.heading(2, title);
        let families = exposition.split("# HELP ").skip(1);
        page.table(["Metric", "Type", "Labels", "Meaning"], families.map(row));
    }
    describe_labels(&mut page);
    for name in SOURCES.into_iter().flat_map(names_in) {
        assert!(page.markdown().contains(&code(name)), "{name} is missing from the exposition");
    }
    check("metrics.md", page.markdown());
}

fn describe_labels(page: &mut Page) {
    page.heading(2, "Providers, virtual MTAs and tenants");
    page.paragraph(
        "`provider` is the domain of a queue: a recipient domain, or an [MX \
         rollup](../how-to/rate-limits.md#group-the-domains-of-a-provider) such as \
         `google.rollup`. `vmta` is the queue's virtual \
         MTA. `tenant` is empty for mail without a tenant. Each node names only the largest of \
         each, and reports the rest as `other`, together with anything that is called `other`.",
    );
    page.table(
        ["Limit per node", "Counters and histogram", "Gauges"],
        [
            [
                "Named values",
                "50 rollups, 50 domains, 50 virtual MTAs and 50 tenants, by recent results",
                "Those of the counters, and 50 more of each by queued recipients",
            ],
            [
                "Combinations of labels",
                "500; further ones have `other` as `vmta` and `tenant`",
                "500; further ones have `other` as `vmta`",
            ],
        ]
        .map(|row| row.map(str::to_owned)),
    );
    page.list(LABEL_NOTES.map(str::to_owned));
}

const LABEL_NOTES: [&str; 8] = [
    "The counters name the first values that they see. After that, a value replaces the smallest \
     one when it has twice as many results plus 20. For this comparison, results lose half their \
     weight every hour.",
    "Counts never move between series. When a value loses its name, its series end, and only its \
     later results count as `other`. A series that returns continues from its last value, or from \
     zero if the node has since reached 2,000 series and dropped the ended ones. Apply `rate` \
     before `sum`, and use the metrics without these labels for totals since startup.",
    "A provider that cannot be reached, or that refuses connections, defers no recipients: its \
     queue waits as a whole. It shows in the queued recipients and their age.",
    "Connections and ages have no `tenant`, because the tenants of a queue share them. Queued \
     recipients are counted by queue and by tenant, but not by both.",
    "The age is exported for the 100 largest queues that have a series of their own, and never \
     for `other`. It covers the next 1,000 recipients that are due in each partition, and no held \
     ones. A scrape reads the ages that are more than 30 seconds old again, and starts no further \
     read after 100 ms.",
    "Delivery problems, waiting and expiring recipients and the time to drain come from the [state \
     of a queue](../explanation/queue-state.md). A node exports them for the 50 largest of its \
     queues that have a series of their own, and derives them again after 10 seconds. They cover \
     the whole cluster, so combine the nodes with `max`.",
    "The metrics `convoy_shaping_*` name 50 providers: first those with blocked controllers, then \
     those with the most controllers.",
    "A gauge's series is absent while it has neither queued mail nor a connection.",
];

fn node_metrics() -> String {
    let mut figures = super::labelled::tests::figures();
    figures.node.damage.push(Damage {
        kind: FileKind::Table,
        path: "000001.sst".into(),
        problem: String::new(),
        repair: Repair::Pending,
        changed_at: Timestamp(0),
    });
    let senders = super::senders::text(&[super::senders::tests::sender()]);
    [super::text(&figures), senders, super::dkim_records::text(&[DkimFault::default()])].concat()
}

/// The table row of a metric, from its lines in the exposition without the leading `# HELP`.
fn row(family: &str) -> [String; 4] {
    let lines: Vec<_> = family.lines().collect();
    let [help, kind, samples @ ..] = lines.as_slice() else { panic!("no TYPE line in {family}") };
    let (name, help) = help.split_once(' ').expect("a metric has a help text");
    let (_, kind) = kind.rsplit_once(' ').expect("a metric has a type");
    assert!(!samples.is_empty(), "{name} needs a sample, so that its labels are known");
    [code(name), kind.to_owned(), labels(samples), text(help)]
}

fn labels(samples: &[&str]) -> String {
    let pairs: Vec<_> = samples.iter().copied().flat_map(label_pairs).collect();
    let describe = |name: &str| {
        let values = pairs.iter().filter(|(label, _)| *label == name).map(|(_, value)| *value);
        if FIXED_LABELS.contains(&name) {
            format!("{} ({})", code(name), codes(distinct(values)))
        } else {
            code(name)
        }
    };
    let names = distinct(pairs.iter().map(|(name, _)| *name));
    names.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// The names and values of the labels in a sample line.
fn label_pairs(sample: &str) -> Vec<(&str, &str)> {
    let inside = sample.split_once('{').and_then(|(_, rest)| rest.rsplit_once("\"}"));
    let inside = inside.map_or("", |(inside, _)| inside);
    inside.split("\",").filter_map(|pair| pair.split_once("=\"")).collect()
}

fn distinct<'a>(words: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = Vec::new();
    for word in words {
        if !seen.contains(&word) {
            seen.push(word);
        }
    }
    seen
}

/// The string literals in a source file, up to its tests, that are names of metrics.
fn names_in(source: &str) -> Vec<&str> {
    let code = source.split("mod tests {").next().unwrap_or_default();
    let is_name = |word: &&str| {
        (word.starts_with("convoy_") || word.starts_with("process_"))
            && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let names: Vec<_> = code.split('"').filter(is_name).collect();
    assert!(!names.is_empty(), "a file in SOURCES names no metric");
    names
}
