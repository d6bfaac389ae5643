//! The serial parts of Convoy: threads, tasks and locks that exist once per cluster, node,
//! partition or queue. Each can use only one core, so its share of the CPU time limits the number
//! of cores that mail can keep busy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use anyhow::{Context, Result};
use regex::Regex;

use super::results::{Metric, Sample};
use super::statistics::Spread;

const PROCESS_SERIES: &str = "process_cpu_seconds_total ";
const SERIAL_SERIES: &str = "convoy_serial_seconds_total{";
/// The report leaves out the parts with a smaller share, in percent.
const MIN_SHARE: f64 = 0.05;
/// The most parts that the report shows.
const MAX_PARTS: usize = 20;

/// A serial part, as the labels of its series describe it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// Its name. That of a lock is the name of a Rust type.
    pub name: String,
    /// What has one of it: `cluster`, `node`, `partition`, `queue` or `peer`.
    pub scope: String,
    /// `thread`, `task` or `lock`.
    pub kind: String,
}

/// The time that a part took during a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Cost {
    /// Microseconds per message.
    pub micros: f64,
    /// The percentage of the CPU time of all nodes.
    pub share: f64,
}

impl Cost {
    /// The number of busy cores at which the part needs a whole core.
    #[must_use]
    pub fn ceiling(self) -> f64 {
        100.0 / self.share
    }
}

/// The seconds that one node has spent, in all and in each part.
#[derive(Debug)]
pub(super) struct NodeTimes {
    cpu: f64,
    parts: BTreeMap<Part, f64>,
}

impl NodeTimes {
    /// Reads a node's metrics in the Prometheus text format.
    pub(super) fn parse(page: &str) -> Result<Self> {
        let cpu = page.lines().find_map(|line| line.strip_prefix(PROCESS_SERIES));
        let cpu: f64 = cpu.context("the node's metrics have no CPU time")?.trim().parse()?;
        let mut parts: BTreeMap<Part, f64> = BTreeMap::new();
        for line in page.lines().filter(|line| line.starts_with(SERIAL_SERIES)) {
            let (part, seconds) = series(line).with_context(|| format!("cannot read {line}"))?;
            *parts.entry(part).or_default() += seconds;
        }
        Ok(Self { cpu, parts })
    }

    /// The increase since `earlier`, which lacks the parts that had not been used yet.
    pub(super) fn since(mut self, earlier: &Self) -> Self {
        self.cpu -= earlier.cpu;
        for (part, seconds) in &mut self.parts {
            *seconds -= earlier.parts.get(part).copied().unwrap_or_default();
        }
        self
    }
}

fn series(line: &str) -> Option<(Part, f64)> {
    static LABEL: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"([a-z_]+)="((?:[^"\\]|\\.)*)""#).expect("the pattern is valid")
    });
    let (labels, value) = line.rsplit_once('}')?;
    let label = |name: &str| {
        let found = LABEL.captures_iter(labels).find(|label| &label[1] == name)?;
        Some(found[2].replace("\\\"", "\"").replace("\\\\", "\\"))
    };
    let part = Part { name: label("part")?, scope: label("scope")?, kind: label("kind")? };
    Some((part, value.trim().parse().ok()?))
}

/// The CPU time of all nodes, in seconds.
pub(super) fn cpu(nodes: &[NodeTimes]) -> f64 {
    nodes.iter().map(|node| node.cpu).sum()
}

/// Adds to a sample what the parts took for `messages` messages, and the largest shares.
/// If all mail went through one queue, the parts of a queue count as the node's.
pub(super) fn record(sample: &mut Sample, nodes: &[NodeTimes], messages: u32, is_one_queue: bool) {
    let total = cpu(nodes);
    if total <= 0.0 {
        return;
    }
    let mut all: BTreeMap<&Part, f64> = BTreeMap::new();
    for (part, seconds) in nodes.iter().flat_map(|node| &node.parts) {
        // A node reports the sum over its connections, which run in parallel.
        let instances = if part.scope == "peer" { nodes.len().max(2) - 1 } else { 1 };
        let seconds = seconds / instances as f64;
        let so_far = all.entry(part).or_default();
        // Replicas may repeat the work of a cluster's part, but they do so in parallel.
        *so_far =
            if part.scope == "cluster" { f64::max(*so_far, seconds) } else { *so_far + seconds };
    }
    for (part, seconds) in all {
        let (micros, share) = (seconds * 1e6 / f64::from(messages), 100.0 * seconds / total);
        sample.parts.insert(part.clone(), Cost { micros, share });
        let metric = match part.scope.as_str() {
            "node" | "peer" => Metric::NodePart,
            "queue" if is_one_queue => Metric::NodePart,
            "cluster" => Metric::ClusterPart,
            "partition" => Metric::PartitionPart,
            _ => continue,
        };
        let largest = sample.metrics.entry(metric).or_default();
        *largest = f64::max(*largest, share);
    }
}

/// The parts for the report, with their median cost over these rounds, largest first.
pub(super) fn busiest(rounds: &[&Sample]) -> Vec<(Part, Cost)> {
    let median = |values: &[f64]| Spread::of(values).map_or(0.0, |spread| spread.median);
    let parts: BTreeSet<&Part> = rounds.iter().flat_map(|round| round.parts.keys()).collect();
    let mut found = Vec::new();
    for part in parts {
        let costs = rounds.iter().map(|round| round.parts.get(part).copied().unwrap_or_default());
        let (times, shares): (Vec<f64>, Vec<f64>) = costs.map(|it| (it.micros, it.share)).unzip();
        let (micros, share) = (median(&times), median(&shares));
        if share >= MIN_SHARE {
            found.push((part.clone(), Cost { micros, share }));
        }
    }
    found.sort_by(|(_, one), (_, other)| other.share.total_cmp(&one.share));
    found.truncate(MAX_PARTS);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times of a node with these threads, each given by its name, scope and seconds.
    fn node(cpu: f64, threads: &[(&str, &str, f64)]) -> NodeTimes {
        let mut page = format!("{PROCESS_SERIES}{cpu}\n");
        for (name, scope, seconds) in threads {
            let labels = format!("part=\"{name}\",scope=\"{scope}\",kind=\"thread\"");
            page += &format!("{SERIAL_SERIES}{labels}}} {seconds}\n");
        }
        NodeTimes::parse(&page).unwrap()
    }

    fn sample(nodes: &[NodeTimes], is_one_queue: bool) -> Sample {
        let mut sample = Sample::default();
        record(&mut sample, nodes, 1000, is_one_queue);
        sample
    }

    #[test]
    fn a_label_may_contain_any_character() {
        let page = r#"# TYPE convoy_serial_seconds_total counter
convoy_serial_seconds_total{kind="lock",part="Map<A, {b} \"C\">",scope="node"} 1.5
process_cpu_seconds_total 2.25
"#;
        let times = NodeTimes::parse(page).unwrap();
        let [name, scope, kind] = ["Map<A, {b} \"C\">", "node", "lock"].map(str::to_owned);
        assert_eq!(times.cpu, 2.25);
        assert_eq!(times.parts, BTreeMap::from([(Part { name, scope, kind }, 1.5)]));
        assert!(NodeTimes::parse(&page.replace("scope", "range")).is_err());
        assert!(NodeTimes::parse("HTTP/1.1 404 Not Found").is_err());
    }

    #[test]
    fn a_part_may_be_missing_from_the_first_scrape() {
        let later = node(12.0, &[("new", "node", 1.0), ("old", "node", 3.0)]);
        let spent = later.since(&node(2.0, &[("old", "node", 1.0)]));
        assert_eq!(spent.cpu, 10.0);
        assert_eq!(spent.parts.into_values().collect::<Vec<_>>(), [1.0, 2.0]);
    }

    #[test]
    fn a_clusters_part_counts_on_its_busiest_node_and_others_on_all() {
        let nodes = [(1.0, 2.0), (0.5, 1.0)].map(|(collector, committer)| {
            let others = [("raft", "partition", 2.0), ("destination", "queue", 4.0)];
            let own = [("collector", "cluster", collector), ("committer", "node", committer)];
            node(50.0, &[own, others].concat())
        });
        let many_queues = sample(&nodes, false);
        let metrics = [Metric::ClusterPart, Metric::NodePart, Metric::PartitionPart];
        assert_eq!(metrics.map(|metric| many_queues.metrics[&metric]), [1.0, 3.0, 4.0]);
        assert_eq!(sample(&nodes, true).metrics[&Metric::NodePart], 8.0);
        let (part, cost) = busiest(&[&many_queues]).remove(0);
        assert_eq!(
            (part.name.as_str(), cost.micros, cost.ceiling()),
            ("destination", 8000.0, 12.5)
        );
    }

    #[test]
    fn the_time_of_a_nodes_connections_is_divided_among_its_peers() {
        let nodes = [6.0; 3].map(|seconds| node(100.0, &[("link", "peer", seconds)]));
        assert_eq!(sample(&nodes, false).metrics[&Metric::NodePart], 3.0);
    }

    #[test]
    fn the_report_has_the_median_of_the_parts_that_matter() {
        let round = |seconds: f64| {
            sample(&[node(100.0, &[("large", "node", seconds), ("tiny", "node", 0.01)])], false)
        };
        let found = busiest(&[&round(9.0), &round(1.0), &round(2.0)]);
        assert_eq!(found.len(), 1);
        assert_eq!((found[0].0.name.as_str(), found[0].1.share), ("large", 2.0));
    }
}
