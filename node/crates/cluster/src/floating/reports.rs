//! What the nodes have said about themselves in their latest heartbeats.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;

use super::protocol::{Addresses, Claimant, SILENCE};

/// A longer time between two checks for silence means that this node was not running.
const PAUSE: Duration = Duration::from_secs(1);

/// The reason, by group, why a node is no candidate.
pub(super) type Obstacles = BTreeMap<Arc<str>, Arc<str>>;

/// A node's report. `floating.proto` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) held: Addresses,
    pub(super) leaving: Addresses,
    pub(super) in_command: Addresses,
    pub(super) statics: Arc<Addresses>,
    pub(super) candidate: Arc<Addresses>,
    pub(super) obstacles: Obstacles,
    pub(super) is_drained: bool,
    pub(super) is_stopping: bool,
    pub(super) is_isolated: bool,
    pub(super) config_digest: u32,
}

impl Report {
    /// Whether the node's kernel has `address`.
    pub(super) fn has(&self, address: IpAddr) -> bool {
        let sets = [&self.held, &self.leaving, &self.in_command, &*self.statics];
        sets.iter().any(|set| set.contains(&address))
    }
}

#[derive(Debug)]
struct Heard {
    at: Instant,
    from: Claimant,
    round: u64,
    report: Report,
}

/// The reports of the nodes that are not silent.
#[derive(Debug, Default)]
pub(super) struct Reports {
    heard: BTreeMap<NodeId, Heard>,
    checked: Option<Instant>,
}

impl Reports {
    /// Records a heartbeat. Returns whether it has changed anything but the time.
    pub(super) fn record(
        &mut self,
        now: Instant,
        from: Claimant,
        round: u64,
        report: Report,
    ) -> bool {
        let known = self.heard.get(&from.node);
        if known.is_some_and(|known| known.from == from && known.round > round) {
            return false;
        }
        let is_news = known.is_none_or(|known| known.report != report);
        self.heard.insert(from.node, Heard { at: now, from, round, report });
        is_news
    }

    /// Forgets the nodes that have been silent while this one was listening.
    pub(super) fn forget_silent(&mut self, now: Instant) {
        if self.checked.replace(now).is_some_and(|checked| now > checked + PAUSE) {
            self.heard.values_mut().for_each(|heard| heard.at = now);
        }
        self.heard.retain(|_, heard| now < heard.at + SILENCE);
    }

    pub(super) fn get(&self, node: NodeId) -> Option<&Report> {
        self.heard.get(&node).map(|heard| &heard.report)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.heard.iter().map(|(node, heard)| (*node, &heard.report))
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    const FROM: Claimant = Claimant { node: NodeId(2), incarnation: 1 };

    #[test]
    fn a_node_is_silent_only_if_this_one_was_listening() {
        let table: [(&[u64], bool); 4] = [
            (&[0, 1000, 1999], true),
            (&[0, 1000, 2000], false),
            (&[0, 5000, 6000], true),
            (&[0, 5000, 6000, 7000], false),
        ];
        for (checks_ms, is_known) in table {
            let (start, mut reports) = (monotonic(), Reports::default());
            reports.record(start, FROM, 1, Report::default());
            for at_ms in checks_ms {
                reports.forget_silent(start + Duration::from_millis(*at_ms));
            }
            assert_eq!(reports.get(FROM.node).is_some(), is_known, "{checks_ms:?}");
        }
    }

    #[test]
    fn a_late_heartbeat_is_ignored_but_not_the_first_of_a_new_run() {
        let (now, mut reports) = (monotonic(), Reports::default());
        let stopping = || Report { is_stopping: true, ..Report::default() };
        assert!(reports.record(now, FROM, 8, stopping()));
        assert!(!reports.record(now, FROM, 9, stopping()));
        assert!(!reports.record(now, FROM, 7, Report::default()));
        assert!(reports.record(now, Claimant { incarnation: 2, ..FROM }, 1, Report::default()));
    }
}
