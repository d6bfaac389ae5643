//! What replication costs in log entries, syncs and calls, from the metrics of the nodes. These
//! counts vary far less between runs than times do.

use super::results::{Metric, Sample};

/// The calls that nodes make at fixed intervals, however many messages there are.
const PERIODIC_CALLS: &[&str] = &[
    "Peer/Beat",
    "Limits/Share",
    "Probe/Identify",
    "Probe/Process",
    "Probe/Report",
    "Admin/ClusterStatus",
    "Admin/Overview",
    "Lookups/Outcomes",
    "Refusals/Count",
    "Shaping/Report",
];

/// The counters of all nodes together.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    /// The entries that were appended, counted on each replica.
    pub entries: f64,
    /// The syncs of the write-ahead logs.
    pub syncs: f64,
    /// The calls between nodes, except for the periodic ones.
    pub calls: f64,
    /// The periodic calls.
    pub periodic_calls: f64,
    /// The bytes sent between nodes.
    pub bytes: f64,
    /// The messages that were forwarded.
    pub forwarded: f64,
}

impl Counts {
    /// Adds up the nodes' metrics in the Prometheus text format; `None` if they have no counters,
    /// as in releases up to 0.4.0.
    #[must_use]
    pub fn of(pages: &[String]) -> Option<Self> {
        let mut sum = None::<Self>;
        for line in pages.iter().flat_map(|page| page.lines()) {
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let mut counts = sum.unwrap_or_default();
            if let (Some(count), Ok(value)) = (counts.of_series(series), value.parse::<f64>()) {
                *count += value;
                sum = Some(counts);
            }
        }
        sum
    }

    fn of_series(&mut self, series: &str) -> Option<&mut f64> {
        if let Some(label) = series.strip_prefix("convoy_peer_calls_total{call=\"") {
            let is_periodic = PERIODIC_CALLS.contains(&label.strip_suffix("\"}")?);
            return Some(if is_periodic { &mut self.periodic_calls } else { &mut self.calls });
        }
        match series {
            "convoy_log_entries_total" => Some(&mut self.entries),
            "convoy_log_syncs_total" => Some(&mut self.syncs),
            "convoy_peer_bytes_total{direction=\"sent\"}" => Some(&mut self.bytes),
            "convoy_forwarded_messages_total" => Some(&mut self.forwarded),
            _ => None,
        }
    }

    /// The increase since `earlier`, divided by the number of `messages`.
    #[must_use]
    pub fn per_message(self, earlier: Self, messages: u32) -> Self {
        let each = |of: fn(&Self) -> f64| (of(&self) - of(&earlier)) / f64::from(messages);
        Self {
            entries: each(|it| it.entries),
            syncs: each(|it| it.syncs),
            calls: each(|it| it.calls),
            periodic_calls: each(|it| it.periodic_calls),
            bytes: each(|it| it.bytes),
            forwarded: each(|it| it.forwarded),
        }
    }

    /// Adds the counts per message to a sample. Each entry is stored on this many `replicas`.
    pub(super) fn record(self, sample: &mut Sample, replicas: f64) {
        sample.metrics.extend([
            (Metric::Entries, self.entries / replicas),
            (Metric::Syncs, self.syncs),
            (Metric::Calls, self.calls),
            (Metric::PeriodicCalls, self.periodic_calls),
            (Metric::PeerBytes, self.bytes),
            (Metric::Forwarded, self.forwarded),
        ]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_all_nodes_are_added_up() {
        let page = "# TYPE convoy_log_syncs_total counter\n\
                    convoy_log_syncs_total 8\n\
                    convoy_peer_calls_total{call=\"Peer/Append\"} 3\n\
                    convoy_peer_calls_total{call=\"Peer/Propose\"} 1\n\
                    convoy_peer_calls_total{call=\"Peer/Beat\"} 50\n\
                    convoy_peer_bytes_total{direction=\"sent\"} 700\n\
                    convoy_peer_bytes_total{direction=\"received\"} 900\n";
        let counts = Counts::of(&[page.to_owned(), page.to_owned()]).unwrap();
        let earlier = Counts { syncs: 4.0, ..Counts::default() };
        let Counts { syncs, calls, periodic_calls, bytes, .. } = counts.per_message(earlier, 4);
        assert_eq!([syncs, calls, periodic_calls, bytes], [3.0, 2.0, 25.0, 350.0]);
        assert_eq!(Counts::of(&["process_threads 30\n".to_owned()]), None);
    }
}
