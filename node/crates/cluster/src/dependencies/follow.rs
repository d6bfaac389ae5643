//! Follows a fault until it ends, and keeps its outage in the node's report.
//!
//! A node that has given up its work has no real results, so it repeats the check that failed. Only
//! hosts that mail has gone to, or is due to go to, are tried.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_config::model::content_filter::OnFailure;
use convoy_dns::hickory::system_name_servers;
use convoy_schema::machine::{Dependency, Outage};
use convoy_state::dependencies::{Target, Trouble};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::checks::Witness;
use super::results::{self, Path};
use super::{Inner, outage};

/// The interval between checks during the first minute of a fault.
const FIRST_INTERVAL: Duration = Duration::from_secs(3);
/// The interval after that, and for a fault that concerns one host.
const LATER_INTERVAL: Duration = Duration::from_secs(10);
/// How long an outage lasts after the last real failure, unless the node has given up its work.
const MEMORY: Duration = Duration::from_secs(60 * 60);
/// How long a node stays away from its partitions so that another can try a queue.
const QUEUE_HOLD: Duration = Duration::from_secs(60);
/// How long a witness's success stands while this node goes on failing. The witness may be using
/// all the connections that the host allows, and each check adds one.
const WITNESS_REUSE: Duration = Duration::from_secs(60);

/// A host that a witness has reached.
struct Reached {
    host: SocketAddr,
    witness: Witness,
    at: Instant,
}

/// What one case is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Subject {
    Path(Path),
    Resolver,
    Filter(String),
    Queues,
}

/// A reason to follow a fault.
#[derive(Clone, Debug)]
pub(super) struct Evidence {
    pub(super) target: Target,
    pub(super) is_floating: bool,
    /// Whether the target works on another node.
    pub(super) is_own: bool,
}

impl Evidence {
    fn subject(&self) -> Subject {
        match &self.target {
            Target::Host(host) => Subject::Path(Path::to(*host)),
            Target::Resolver => Subject::Resolver,
            Target::Filter(name) => Subject::Filter(name.clone()),
            Target::Queue(_) => Subject::Queues,
        }
    }
}

/// A fault that is being followed.
#[derive(Debug)]
pub(super) struct Case {
    evidence: Evidence,
    failed_at: Instant,
    published: Option<Outage>,
}

impl Inner {
    /// Records a trouble of this node, and follows it if it may have a common cause.
    pub(super) fn note(self: &Arc<Self>, trouble: &Trouble) {
        let is_suspect = match (&trouble.target, &trouble.domain) {
            _ if trouble.node.is_some() => false,
            // Many servers reset connections, so only one that hangs is suspect.
            _ if trouble.was_connected => trouble.error.is_none(),
            (Target::Host(host), Some(domain)) => {
                let is_refused = trouble.error.as_ref().is_some_and(|it| it.contains("refused"));
                self.results.lock().failed(*host, domain, is_refused)
            }
            (Target::Filter(_), _) => trouble.error.is_some(),
            (Target::Host(_) | Target::Resolver | Target::Queue(_), _) => false,
        };
        if is_suspect {
            let target = trouble.target.clone();
            self.follow(Evidence { target, is_floating: false, is_own: false });
        }
    }

    /// Like [`Self::follow`], but publishes at once what needs no further check.
    pub(super) fn follow_from(self: &Arc<Self>, evidence: Evidence, error: &str) {
        let (subject, target) = (evidence.subject(), evidence.target.clone());
        self.follow(evidence);
        if !matches!(target, Target::Host(_)) {
            self.update(&subject, self.describe(&target, error, true));
        }
    }

    /// Opens a case, or adds to the open one.
    pub(super) fn follow(self: &Arc<Self>, evidence: Evidence) {
        let (mut cases, subject) = (self.cases.lock(), evidence.subject());
        if let Some(case) = cases.get_mut(&subject) {
            case.failed_at = monotonic();
            if (evidence.is_own, evidence.is_floating)
                >= (case.evidence.is_own, case.evidence.is_floating)
            {
                case.evidence = evidence;
            }
            return;
        }
        cases.insert(subject.clone(), Case { evidence, failed_at: monotonic(), published: None });
        self.deps.runtime.spawn(Arc::clone(self).run_case(subject));
    }

    /// Replaces the published outage of a case.
    fn update(&self, subject: &Subject, new: Option<Outage>) {
        let mut cases = self.cases.lock();
        let Some(case) = cases.get_mut(subject) else { return };
        // The text stays as it is, although later checks may try other hosts.
        let kind = |it: &Outage| (it.dependency, it.is_own);
        if matches!(subject, Subject::Path(_))
            && case.published.as_ref().map(kind) == new.as_ref().map(kind)
        {
            return;
        }
        let old = std::mem::replace(&mut case.published, new.clone());
        if let Some(new) = &new {
            self.publish((new.dependency(), &new.subject), Some(new.clone()));
        }
        let is_replaced =
            |old: &Outage| new.as_ref().is_some_and(|it| it.dependency == old.dependency);
        if let Some(old) = old.filter(|old| !is_replaced(old)) {
            self.publish((old.dependency(), &old.subject), None);
        }
    }

    async fn run_case(self: Arc<Self>, subject: Subject) {
        let (opened, mut since, mut elsewhere) = (monotonic(), monotonic(), None);
        let state = || {
            let cases = self.cases.lock();
            cases.get(&subject).map(|it| (it.evidence.clone(), it.failed_at, it.published.clone()))
        };
        while let Some((evidence, failed_at, published)) = state() {
            let began = monotonic();
            let found = match &evidence.target {
                Target::Queue(_) if began < failed_at + QUEUE_HOLD => {
                    sleep(FIRST_INTERVAL).await;
                    continue;
                }
                Target::Queue(_) => None,
                Target::Host(host) => self.survey(*host, &evidence, since, &mut elsewhere).await,
                target => self.recheck(target, since).await,
            };
            let has_no_work = |it: &Outage| {
                it.is_own && !matches!(it.dependency(), Dependency::Route | Dependency::Host)
            };
            let found = found.filter(|it| has_no_work(it) || began < failed_at + MEMORY);
            self.update(&subject, found.clone());
            let Some(found) = found else {
                let stopped_mail = |it: Outage| {
                    matches!(
                        it.dependency(),
                        Dependency::Uplink | Dependency::Route | Dependency::Resolver
                    )
                };
                if let Some(components) = self.components.get()
                    && published.is_some_and(stopped_mail)
                {
                    self.recovered.notify_waiters();
                    components.retry_queues();
                }
                break;
            };
            since = monotonic();
            let is_early =
                opened.elapsed().as_secs() < 60 && found.dependency() != Dependency::Host;
            sleep(if is_early { FIRST_INTERVAL } else { LATER_INTERVAL }).await;
        }
        self.update(&subject, None);
        self.cases.lock().remove(&subject);
    }

    /// The outage of the resolver or of a filter, if it still fails.
    async fn recheck(&self, target: &Target, since: Instant) -> Option<Outage> {
        let mut error = self.check(target, since).await.err()?;
        let is_own = self.find_witness(self.deps.me, target).await.is_some();
        if is_own {
            // A shared server may have returned between the two checks.
            error = self.check(target, since).await.err()?;
        }
        self.describe(target, &error, is_own)
    }

    fn describe(&self, target: &Target, error: &str, is_own: bool) -> Option<Outage> {
        let config = self.deps.config.load();
        let (dependency, subject, detail) = match target {
            Target::Resolver => {
                let configured = config.server.name_servers.clone();
                let servers =
                    if configured.is_empty() { system_name_servers() } else { configured };
                let servers: Vec<_> = servers.iter().map(ToString::to_string).collect();
                let detail =
                    format!("cannot resolve names with its resolver {}", servers.join(", "));
                (Dependency::Resolver, "", detail)
            }
            Target::Filter(name) => {
                let filter = config.content_filters.get(name)?;
                let dependency = match filter.on_failure {
                    OnFailure::Defer => Dependency::Filter,
                    OnFailure::Hold | OnFailure::Accept => Dependency::OptionalFilter,
                };
                let detail = format!("cannot use the content filter {name} at {}", filter.server);
                (dependency, name.as_str(), detail)
            }
            Target::Queue(queue) => {
                (Dependency::Queue, "", format!("cannot deliver the expiring mail of {queue}"))
            }
            Target::Host(_) => return None,
        };
        Some(Outage { detail: format!("{detail}: {error}"), is_own, ..outage(dependency, subject) })
    }

    async fn first_reached(&self, host: SocketAddr, other: Option<SocketAddr>) -> Option<Reached> {
        for host in [host].into_iter().chain(other) {
            if let Some(witness) = self.find_witness(self.deps.me, &Target::Host(host)).await {
                return Some(Reached { host, witness, at: monotonic() });
            }
        }
        None
    }

    /// Finds out how far the failure of `host` reaches. One host is worth an outage only if the
    /// connection cannot be made through another node.
    async fn survey(
        &self,
        host: SocketAddr,
        evidence: &Evidence,
        since: Instant,
        elsewhere: &mut Option<Reached>,
    ) -> Option<Outage> {
        let reached = || self.results.lock().reached_since(since);
        let is_one_host =
            |reached: &[SocketAddr]| results::extent(host, reached) == Dependency::Host;
        if is_one_host(&reached()) && !evidence.is_floating {
            return None;
        }
        let mut references = self.results.lock().references();
        if elsewhere.as_ref().is_none_or(|it| it.at + WITNESS_REUSE < monotonic()) {
            // The failed host may have gone down for all nodes, while the fault lasts.
            let other = references.iter().copied().find(|it| *it != host && is_one_host(&[*it]));
            *elsewhere = self.first_reached(host, other).await;
        }
        let (tried, witness) =
            elsewhere.as_ref().map_or((host, None), |it| (it.host, Some(&it.witness)));
        references.extend(witness.iter().flat_map(|witness| &witness.references));
        let hosts: Vec<_> =
            [tried].into_iter().chain(results::controls(tried, &references)).collect();
        let check = |host: &SocketAddr| {
            let target = Target::Host(*host);
            async move { self.check(&target, since).await }
        };
        let mut checked = join_all(hosts.iter().map(check)).await.into_iter();
        let error = checked.next()?.err()?;
        let mut works = reached();
        works.extend(hosts[1..].iter().zip(checked).filter(|it| it.1.is_ok()).map(|it| *it.0));
        let (extent, path, is_own) =
            (results::extent(tried, &works), Path::to(tried), witness.is_some());
        let detail = match extent {
            Dependency::Host if !is_own || !evidence.is_floating => return None,
            Dependency::Host => format!("cannot connect to {tried}: {error}"),
            _ => {
                format!("cannot connect to mail servers on {path}, such as {}: {error}", tried.ip())
            }
        };
        Some(Outage { detail, is_own, is_ipv6: path.is_ipv6, ..outage(extent, &path.to_string()) })
    }
}
