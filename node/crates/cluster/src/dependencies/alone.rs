//! Tells a receiver's failure from this node's own, also when there is no other node.
//!
//! The node tries its *references*, a few hosts and domains that have accepted its mail before. If
//! they fail too, the fault is probably in its own network or resolver. The references are saved in
//! a file, so that they survive a restart.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_dns::evict::evict_domain;
use convoy_proto::machine::{Dependency, Outage};
use convoy_state::dependencies::Target;
use convoy_state::durable;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::path::Path;
use super::references::{Reference, References};
use super::state::{Inner, TICK, outage};

/// The least time between two rounds of lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);
/// The least time between two rounds of connections.
const CONNECTION_INTERVAL: Duration = Duration::from_secs(5);
/// How long a reference may take to greet.
const GREETING_TIME: Duration = Duration::from_secs(5);
/// The least time between two writes of the file, unless it gains lines.
const SAVE_INTERVAL: Duration = Duration::from_secs(10 * 60);

impl Inner {
    pub(super) fn is_alone(&self) -> bool {
        self.deps.peers.known().iter().all(|node| *node == self.deps.me)
    }

    /// Whether another domain resolves after `domain` has failed, or none is known.
    pub(super) async fn confirms_lookup(self: &Arc<Self>, domain: &str) -> bool {
        let mut others = self.references.lock().domains();
        others.retain(|other| other != domain);
        if others.is_empty() {
            return true;
        }
        let check = async move {
            for other in others {
                if self.resolves(&other).await {
                    return Some(other);
                }
            }
            None
        };
        let works = self.lookup_rounds.join(LOOKUP_INTERVAL, Box::pin(check)).await;
        let is_confirmed = works.is_some_and(|other| other != domain);
        if !is_confirmed {
            // A cached denial would be confirmed as soon as the resolver has recovered.
            evict_domain(&*self.deps.resolver, domain).await;
            self.follow(Target::Resolver);
        }
        is_confirmed
    }

    /// Whether a single node knows several domains that have accepted its mail, and resolves none.
    pub(super) async fn has_lost_all_names(&self) -> bool {
        let domains = self.references.lock().domains();
        self.is_alone()
            && domains.len() > 1
            && !join_all(domains.iter().map(|it| self.resolves(it))).await.contains(&true)
    }

    fn has_path_outage(&self, host: IpAddr) -> bool {
        self.deps
            .health
            .own()
            .outages
            .iter()
            .any(|it| it.dependency() == Dependency::Uplink && it.is_ipv6 == host.is_ipv6())
    }

    /// Whether another receiver works after `host` has failed, or none is known.
    pub(super) async fn confirms_host(&self, domain: &str, host: IpAddr) -> bool {
        let others = || {
            let mut all = self.references.lock().hosts();
            all.retain(|it| it.host.ip() != host && it.domain != domain);
            all
        };
        // Only a delivery during the round follows the failures of all its callers.
        let check = async {
            let began = monotonic();
            sleep(TICK).await;
            self.first_working(others(), began).await.ok()
        };
        others().is_empty()
            || !self.has_path_outage(host)
                && self.connection_rounds.join(CONNECTION_INTERVAL, Box::pin(check)).await.is_some()
    }

    /// The domain of one of `hosts` that has accepted mail after `since`, or that greets now. If
    /// the first one greets, the others get no connection.
    async fn first_working(&self, hosts: Vec<Reference>, since: Instant) -> Result<String, String> {
        if let Some(used) = hosts.iter().find(|it| it.at > Some(since)) {
            return Ok(used.domain.clone());
        }
        let greet = |it: Reference| async move {
            let greeted = self.greets(it.host, it.source, GREETING_TIME).await;
            greeted.map_err(|error| format!("{}: {error}", it.host.ip()))?;
            Ok::<String, String>(it.domain)
        };
        let mut hosts = hosts.into_iter();
        let first = greet(hosts.next().ok_or_else(String::new)?).await;
        if first.is_ok() {
            return first;
        }
        join_all(hosts.map(greet)).await.into_iter().find(Result::is_ok).unwrap_or(first)
    }

    /// The outage of a path on which all references have stopped working. It is the node's own if
    /// one of them greets another node.
    pub(super) async fn check_path(&self, path: Path, since: Instant) -> Option<Outage> {
        let split = || -> (Vec<Reference>, Vec<Reference>) {
            self.references.lock().hosts().into_iter().partition(|it| Path::to(it.host) == path)
        };
        // On a busy node, the next delivery makes the check unnecessary.
        sleep(TICK).await;
        let (on_path, others) = split();
        // A single reference may be down itself, which is worth at most a single node's warning.
        let is_broad = on_path.len() > 1;
        if on_path.is_empty() || !(is_broad || self.is_alone()) {
            return None;
        }
        let hosts: Vec<_> = on_path.iter().take(2).map(|it| Target::Host(it.host)).collect();
        let Err(error) = self.first_working(on_path, since).await else {
            self.references.lock().forget_failures(path);
            return None;
        };
        let is_total = is_broad && self.first_working(others, since).await.is_err();
        let mut is_own = false;
        for host in &hosts {
            is_own = is_own || self.find_witness(self.deps.me, host).await.is_some();
        }
        // An outage of all nodes may have ended between the checks.
        let has_returned = |it: &Reference| self.greets(it.host, it.source, 2 * TICK);
        let on_path = split().0;
        if on_path.iter().any(|it| it.at > Some(since))
            || is_own && join_all(on_path.iter().map(has_returned)).await.iter().any(Result::is_ok)
        {
            return None;
        }
        // Many nodes lack IPv6 and deliver nearly all mail.
        let is_total = is_total && !(is_own && path.is_ipv6);
        let dependency = if is_total { Dependency::Uplink } else { Dependency::Route };
        let detail = format!("cannot connect to mail servers on {path}, such as {error}");
        Some(Outage {
            detail,
            is_own,
            is_ipv6: path.is_ipv6,
            ..outage(dependency, &path.to_string())
        })
    }
}

/// Writes the references to `file` until the monitor is dropped.
pub(super) async fn keep_saving(monitor: Weak<Inner>, file: PathBuf) {
    let current = || Some(monitor.upgrade()?.references.lock().lines());
    let mut saved = current().unwrap_or_default();
    let (mut longest, mut due) = (saved.len(), monotonic());
    while let Some(lines) = current() {
        if lines != saved && (lines.len() > longest || due <= monotonic()) {
            (longest, due) = (longest.max(lines.len()), monotonic() + SAVE_INTERVAL);
            let (path, text) = (file.clone(), References::encode(&lines));
            let write = move || durable::replace(&path, 0o600, &[text.as_bytes()]);
            match tokio::task::spawn_blocking(write).await {
                Ok(Ok(())) => saved = lines,
                Ok(Err(error)) => tracing::warn!("cannot write {}: {error}", file.display()),
                Err(_stopping) => return,
            }
        }
        sleep(TICK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dependencies::state::Rounds;

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_round_but_never_one_that_began_before_they_asked() {
        let (rounds, began) = (Rounds::default(), monotonic());
        let ask = |n: u8| rounds.join(TICK, std::future::ready(Some(n.to_string())));
        assert_eq!(ask(0).await.unwrap(), "0");
        assert_eq!(join_all((1..9).map(ask)).await, vec![Some("1".to_owned()); 8]);
        assert!(monotonic() >= began + TICK);
    }

    #[tokio::test(start_paused = true)]
    async fn a_recovery_confirms_no_failure_from_before_it() {
        let rounds = Rounds::default();
        let ask = |works: bool| rounds.join(TICK, std::future::ready(works.then(String::new)));
        assert_eq!(ask(false).await, None);
        assert_eq!(join_all([true; 3].map(ask)).await, [None, None, None]);
        sleep(TICK).await;
        assert!(ask(true).await.is_some());
    }
}
