//! References: a few hosts and domains that have accepted this node's mail. A node that suspects
//! its uplink or resolver asks them again. Performs no I/O.

use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_outbound::nodes::{NodePath, Observation};

use super::path::Path;

/// The number of domains, and of hosts on each path.
const KEPT: usize = 4;
/// The number of hosts on all paths, and of remembered failures.
const HOSTS_MAX: usize = 16;
/// This many domains must fail in a row before their path is suspected.
const FAILING_DOMAINS: usize = 3;

/// A host that has accepted mail.
#[derive(Clone, Debug)]
pub(super) struct Reference {
    pub(super) domain: String,
    pub(super) host: SocketAddr,
    pub(super) source: Option<IpAddr>,
    /// When it last did so; `None` if that was before the node started.
    pub(super) at: Option<Instant>,
}

/// What has worked, and what has failed since. Each list has the newest first.
#[derive(Debug, Default)]
pub(super) struct References {
    /// Those on one path are distinct receivers.
    hosts: VecDeque<Reference>,
    domains: VecDeque<String>,
    /// The failures since the last delivery on their path.
    failures: VecDeque<(SocketAddr, String)>,
}

impl References {
    /// Takes the result of an attempt by the node `me`, which may have left from another. Returns
    /// true if so much has failed here in a row that the cause may be common.
    pub(super) fn note(&mut self, seen: Observation, me: NodeId, now: Instant) -> bool {
        let Observation { domain, is_from_dns, path, has_failed } = seen;
        let NodePath { node, source, host: Some(host), .. } = path else { return false };
        if has_failed {
            return node == me && self.failed(host, &domain);
        }
        if is_from_dns {
            self.add_domain(domain.clone());
        }
        if node == me {
            self.forget_failures(Path::to(host));
            self.add_host(Reference { domain, host, source, at: Some(now) });
            return false;
        }
        // A node that has never delivered learns its references from those that it has missed.
        let missed = Reference { domain: domain.clone(), host, source: None, at: None };
        let is_new = self.has_failed(&missed) && self.hosts.iter().all(|it| it.host != host);
        if is_new {
            self.add_host(missed);
        }
        is_new && self.failed(host, &domain)
    }

    fn add_domain(&mut self, domain: String) {
        self.domains.retain(|known| *known != domain);
        self.domains.push_front(domain);
        self.domains.truncate(KEPT);
    }

    fn add_host(&mut self, new: Reference) {
        let (path, mut count) = (Path::to(new.host), 1);
        self.hosts.retain(|known| {
            let is_on_path = Path::to(known.host) == path;
            let is_distinct = known.host != new.host && known.domain != new.domain;
            count += usize::from(is_on_path && is_distinct);
            !is_on_path || (is_distinct && count <= KEPT)
        });
        self.hosts.push_front(new);
        self.hosts.truncate(HOSTS_MAX);
    }

    /// Records that a path works.
    pub(super) fn forget_failures(&mut self, path: Path) {
        self.failures.retain(|(host, _)| Path::to(*host) != path);
    }

    fn failed(&mut self, host: SocketAddr, domain: &str) -> bool {
        let path = Path::to(host);
        self.failures.retain(|known| Path::to(known.0) != path || known.1 != domain);
        self.failures.push_front((host, domain.to_owned()));
        self.failures.truncate(HOSTS_MAX);
        let lost = self.hosts.iter().filter(|it| Path::to(it.host) == path && self.has_failed(it));
        let failures = self.failures.iter().filter(|known| Path::to(known.0) == path);
        lost.count() > 1 || failures.count() >= FAILING_DOMAINS
    }

    fn has_failed(&self, reference: &Reference) -> bool {
        self.failures.iter().any(|(host, _)| *host == reference.host)
    }

    /// The hosts, with those that have just failed at the end.
    pub(super) fn hosts(&self) -> Vec<Reference> {
        let mut hosts: Vec<_> = self.hosts.iter().cloned().collect();
        hosts.sort_by_key(|it| self.has_failed(it));
        hosts
    }

    pub(super) fn domains(&self) -> Vec<String> {
        self.domains.iter().cloned().collect()
    }

    /// The lines of the file, which do not depend on the order of deliveries.
    pub(super) fn lines(&self) -> BTreeSet<String> {
        let hosts = self.hosts.iter().map(|Reference { domain, host, source, .. }| {
            let source = source.map_or_else(|| "default".to_owned(), |it| it.to_string());
            format!("host {domain} {host} {source}\n")
        });
        hosts.chain(self.domains.iter().map(|domain| format!("domain {domain}\n"))).collect()
    }

    /// The content of the file: a checksum, then the lines.
    pub(super) fn encode(lines: &BTreeSet<String>) -> String {
        let body: String = lines.iter().map(String::as_str).collect();
        format!("{}\n{body}", crc32fast::hash(body.as_bytes()))
    }

    /// Reads the content of the file; `None` if it is damaged.
    pub(super) fn decode(text: &str) -> Option<Self> {
        let (checksum, body) = text.split_once('\n')?;
        if checksum.parse::<u32>().ok()? != crc32fast::hash(body.as_bytes()) {
            return None;
        }
        let mut found = Self::default();
        for line in body.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["domain", domain] => found.add_domain(domain.to_owned()),
                ["host", domain, host, source] => found.add_host(Reference {
                    domain: domain.to_owned(),
                    host: host.parse().ok()?,
                    source: source.parse().ok(),
                    at: None,
                }),
                _ => {}
            }
        }
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(last: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, last], 25))
    }

    fn after(deliveries: impl Iterator<Item = (u8, u8)>) -> References {
        let mut references = References::default();
        for (domain, last) in deliveries {
            let (domain, source) = (format!("d{domain}"), (last > 1).then(|| host(200).ip()));
            references.add_domain(domain.clone());
            references.add_host(Reference { domain, host: host(last), source, at: None });
        }
        references
    }

    #[test]
    fn the_references_are_a_few_distinct_receivers() {
        let counts = |it: References| (it.domains().len(), it.hosts().len());
        assert_eq!(counts(after((1..50).map(|n| (n, n)))), (KEPT, KEPT));
        assert_eq!(counts(after((1..50).map(|n| (n, 1)))), (KEPT, 1));
        assert_eq!(counts(after((1..50).map(|n| (1, n)))), (1, 1));
    }

    #[test]
    fn two_references_or_three_domains_make_a_path_suspect() {
        for (failing, expected) in [([1, 1, 2], true), ([7, 8, 9], true), ([1, 7, 7], false)] {
            let mut references = after((1..4).map(|n| (n, n)));
            let found = failing.map(|n| references.failed(host(n), &format!("d{n}")));
            assert_eq!(found, [false, false, expected]);
        }
    }

    #[test]
    fn a_node_that_has_never_delivered_suspects_the_path_of_two_missed_hosts() {
        let mut references = References::default();
        let mut note = |node, last, has_failed| {
            let (node, host) = (NodeId(node), Some(host(last)));
            let path = NodePath { resolver: node, node, source: None, host };
            let seen =
                Observation { domain: format!("d{last}"), is_from_dns: true, path, has_failed };
            references.note(seen, NodeId(1), convoy_base::clock::monotonic())
        };
        let steps = [(1, 1, true), (2, 1, false), (2, 3, true), (1, 2, true), (2, 2, false)];
        assert_eq!(steps.map(|it| note(it.0, it.1, it.2)), [false, false, false, false, true]);
    }

    #[test]
    fn the_file_is_read_whole_or_not_at_all() {
        let lines = after((1..4).map(|n| (n, n))).lines();
        let text = References::encode(&lines);
        assert_eq!(References::decode(&text).unwrap().lines(), lines);
        assert!((0..text.len()).all(|end| References::decode(&text[..end]).is_none()));
    }
}
