//! Rechecks a failed dependency until it works again, and meanwhile lists the outage in this node's
//! health report.
//!
//! A node that has handed its work to others sends no mail that could show its recovery, so it
//! repeats the check that failed. It connects only to hosts that have accepted mail before.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_config::model::content_filter::OnFailure;
use convoy_dns::hickory::system_name_servers;
use convoy_proto::machine::{Dependency, Outage};
use convoy_state::dependencies::{Target, Trouble};
use tokio::time::sleep;

use super::path::Path;
use super::state::{Case, Inner, Subject, TICK, outage};

/// The least time between two checks of a path that works.
const PATH_INTERVAL: Duration = Duration::from_secs(10);
/// Most outages end within this time, so it has more checks.
const YOUNG: Duration = Duration::from_secs(60);
/// How long an outage lasts after the last real failure, unless the node has given up its work.
const MEMORY: Duration = Duration::from_secs(60 * 60);
/// How long a node stays away from its partitions so that another can try a queue.
const QUEUE_HOLD: Duration = Duration::from_secs(60);

impl Subject {
    fn of(target: &Target) -> Self {
        match target {
            Target::Host(host) => Self::Path(Path::to(*host)),
            Target::Resolver => Self::Resolver,
            Target::Filter(name) => Self::Filter(name.clone()),
            Target::Queue(_) => Self::Queues,
        }
    }
}

impl Inner {
    /// Records a trouble of this node, and follows it if it may have a common cause.
    pub(super) fn note(self: &Arc<Self>, trouble: &Trouble) {
        let is_suspect = match &trouble.target {
            // Many servers reset connections, so only one that hangs is suspect.
            Target::Host(_) => trouble.was_connected && trouble.error.is_none(),
            Target::Filter(_) => trouble.error.is_some(),
            Target::Resolver | Target::Queue(_) => false,
        };
        if is_suspect && trouble.node.is_none() {
            self.follow(trouble.target.clone());
        }
    }

    /// Follows a target that works on another node, and publishes its outage at once.
    pub(super) fn follow_own(self: &Arc<Self>, target: &Target, error: &str) {
        self.follow(target.clone());
        self.update(&Subject::of(target), self.describe(target, error, true));
    }

    /// Opens a case, or adds to the open one.
    pub(super) fn follow(self: &Arc<Self>, target: Target) {
        let (mut cases, subject) = (self.cases.lock(), Subject::of(&target));
        if let Some(case) = cases.get_mut(&subject) {
            case.failed_at = monotonic();
            return;
        }
        cases.insert(subject.clone(), Case { target, failed_at: monotonic(), published: None });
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
        let (opened, mut since) = (monotonic(), monotonic());
        let state = || {
            let cases = self.cases.lock();
            cases.get(&subject).map(|it| (it.target.clone(), it.failed_at, it.published.clone()))
        };
        while let Some((target, failed_at, published)) = state() {
            let began = monotonic();
            let found = match &target {
                Target::Queue(_) if began < failed_at + QUEUE_HOLD => {
                    sleep(TICK).await;
                    continue;
                }
                Target::Queue(_) => None,
                Target::Host(host) => self.check_path(Path::to(*host), since).await,
                target => self.recheck(target, since).await,
            };
            let found = found.filter(|it| it.is_own || began < failed_at + MEMORY);
            self.update(&subject, found.clone());
            since = monotonic();
            if found.is_some() {
                sleep(if since - opened < YOUNG { 3 * TICK } else { PATH_INTERVAL }).await;
                continue;
            }
            if published.is_some() && matches!(subject, Subject::Path(_) | Subject::Resolver) {
                self.announce_recovery();
            }
            if !matches!(subject, Subject::Path(_)) {
                break;
            }
            // The case stays open, so that further failures share the next check.
            sleep(PATH_INTERVAL).await;
            let Some((_, failed_again, _)) = state().filter(|it| it.1 > since) else { break };
            since = failed_again;
        }
        self.update(&subject, None);
        self.cases.lock().remove(&subject);
    }

    /// The outage of the resolver or of a filter, if it still fails.
    async fn recheck(&self, target: &Target, since: Instant) -> Option<Outage> {
        let Err(mut error) = self.check(target, since).await else {
            let is_denied = *target == Target::Resolver && self.has_lost_all_names().await;
            return self
                .describe(target, "it denies names that have existed", false)
                .filter(|_| is_denied);
        };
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
}
