//! Pairs a leader's failed attempts with the deliveries that follow them. Performs no I/O.
//!
//! A failure counts against a node only if another node then delivers to the same domain or host,
//! and no other node has recently failed there.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_outbound::nodes::{NodePath, Observation};

/// How long a failure is remembered.
const MEMORY: Duration = Duration::from_secs(60);
/// How long a failure can still be paired after a delivery that does not count against its node.
/// The failed message may be in flight through another node.
const GRACE: Duration = Duration::from_secs(5);
const FAILURES_MAX: usize = 1024;
const ERROR_CHARS_MAX: usize = 300;

/// A delivery by a node, or its failure at something that another node has then delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Evidence {
    pub(super) at: Instant,
    /// Whether it concerns the node's lookups instead of its connections.
    pub(super) is_lookup: bool,
    pub(super) domain: String,
    /// The server that has accepted the mail.
    pub(super) host: SocketAddr,
    /// The configured source address of the node's attempt.
    pub(super) source: Option<IpAddr>,
    /// `None` for a delivery.
    pub(super) error: Option<String>,
}

impl Evidence {
    /// Receivers are distinct only if both their domains and their hosts differ.
    pub(super) fn has_receiver_of(&self, other: &Self) -> bool {
        self.host.ip() == other.host.ip() || self.domain == other.domain
    }
}

#[derive(Debug)]
struct Failure {
    at: Instant,
    pairs_until: Instant,
    domain: String,
    path: NodePath,
    error: String,
}

/// The recent failures of this leader's mail on any node, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Attempts(VecDeque<Failure>);

/// The node that has made the lookups of an attempt, or else its connection.
const fn node_of(path: &NodePath, is_lookup: bool) -> NodeId {
    if is_lookup { path.resolver } else { path.node }
}

/// Whether the lookups or else the connection explain why only one of two attempts has failed.
/// `None` if the difference points to no single node.
fn is_due_to_lookup(failed: &NodePath, delivered: &NodePath) -> Option<bool> {
    let has_other_resolver = failed.resolver != delivered.resolver;
    let Some(host) = failed.host else { return has_other_resolver.then_some(true) };
    let is_same_host = failed.host == delivered.host;
    if host.is_ipv6() != delivered.host?.is_ipv6() {
        None
    } else if failed.node == delivered.node {
        (has_other_resolver && !is_same_host).then_some(true)
    } else {
        (is_same_host || !has_other_resolver || failed.resolver == failed.node).then_some(false)
    }
}

impl Attempts {
    /// Records an attempt, and returns what it shows about each node.
    pub(super) fn observe(&mut self, seen: Observation, now: Instant) -> Vec<(NodeId, Evidence)> {
        while self.0.front().is_some_and(|oldest| oldest.at + MEMORY <= now) {
            self.0.pop_front();
        }
        let Observation { domain, is_from_dns, path, error } = seen;
        if let Some(error) = error {
            self.0.retain(|known| known.path != path || known.domain != domain);
            if self.0.len() == FAILURES_MAX {
                self.0.pop_front();
            }
            let error = error.chars().take(ERROR_CHARS_MAX).collect();
            self.0.push_back(Failure { at: now, pairs_until: now + MEMORY, domain, path, error });
            return Vec::new();
        }
        let Some(host) = path.host else { return Vec::new() };
        let delivery =
            Evidence { at: now, is_lookup: false, domain, host, source: path.source, error: None };
        let mut found = self.pair(&path, &delivery);
        if is_from_dns {
            found.push((path.resolver, Evidence { is_lookup: true, ..delivery.clone() }));
        }
        found.push((path.node, delivery));
        found
    }

    fn pair(&mut self, path: &NodePath, delivery: &Evidence) -> Vec<(NodeId, Evidence)> {
        let is_related = |it: &Failure| it.path.host == path.host || it.domain == delivery.domain;
        let related: Vec<&mut Failure> = self.0.iter_mut().filter(|it| is_related(it)).collect();
        let is_one_node = [false, true].map(|is_lookup| {
            let node = |it: &Failure| node_of(&it.path, is_lookup);
            related.windows(2).all(|two| node(&*two[0]) == node(&*two[1]))
        });
        let mut found = Vec::new();
        for failure in related.into_iter().filter(|it| delivery.at < it.pairs_until) {
            let Some(is_lookup) = is_due_to_lookup(&failure.path, path) else {
                failure.pairs_until = failure.pairs_until.min(delivery.at + GRACE);
                continue;
            };
            failure.pairs_until = delivery.at;
            if is_one_node[usize::from(is_lookup)] {
                let (at, source) = (failure.at, failure.path.source);
                let (domain, error) = (failure.domain.clone(), Some(failure.error.clone()));
                let evidence =
                    Evidence { at, is_lookup, domain, host: delivery.host, source, error };
                found.push((node_of(&failure.path, is_lookup), evidence));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    /// The resolver, the connecting node, and the host or 0.
    type Attempt = (u64, u64, u8);

    fn blamed(failed: &[Attempt], delivered: Attempt, after_s: u64) -> Vec<(u64, bool)> {
        let seen = |(resolver, node, host): Attempt, error: Option<&str>| Observation {
            domain: "a.example".to_owned(),
            is_from_dns: true,
            path: NodePath {
                resolver: NodeId(resolver),
                node: NodeId(node),
                source: None,
                host: (host > 0).then(|| SocketAddr::from(([192, 0, 2, host], 25))),
            },
            error: error.map(str::to_owned),
        };
        let (mut attempts, now) = (Attempts::default(), monotonic());
        for attempt in failed {
            assert!(attempts.observe(seen(*attempt, Some("refused")), now).is_empty());
        }
        let bystander = Observation { domain: "b.example".to_owned(), ..seen((3, 3, 9), None) };
        let later = now + Duration::from_secs(after_s);
        let deliveries = [bystander, seen(delivered, None), seen(delivered, None)];
        let found = deliveries.into_iter().flat_map(|it| attempts.observe(it, later));
        found.filter(|it| it.1.error.is_some()).map(|(node, it)| (node.0, it.is_lookup)).collect()
    }

    #[test]
    fn a_failure_counts_once_against_the_node_that_made_the_difference() {
        for (failed, delivered, expected) in [
            ((1, 1, 1), (2, 2, 1), Some((1, false))),
            ((1, 1, 1), (2, 2, 2), Some((1, false))),
            ((1, 3, 1), (2, 2, 1), Some((3, false))),
            ((1, 1, 0), (2, 1, 1), Some((1, true))),
            ((1, 3, 1), (2, 3, 2), Some((1, true))),
            ((1, 3, 1), (2, 2, 2), None),
            ((1, 1, 0), (1, 2, 1), None),
            ((1, 1, 1), (1, 1, 2), None),
        ] {
            assert_eq!(blamed(&[failed], delivered, 1), Vec::from_iter(expected), "{failed:?}");
            assert!(blamed(&[failed], delivered, 60).is_empty());
        }
    }

    #[test]
    fn a_receiver_that_has_failed_for_two_nodes_counts_against_neither() {
        for (node, host) in (1..=3).flat_map(|node| [(node, 0), (node, 1), (node, 2)]) {
            assert!(blamed(&[(1, 1, host), (2, 2, host)], (node, node, 1), 1).is_empty());
        }
    }
}
