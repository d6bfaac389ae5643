//! Finds out whether a failure of the network, the DNS resolver or a content filter is confined to
//! one node. Only then does it help to move that node's work to the others.
//!
//! To check the resolver, a filter or a queue's route, another node (the *witness*) tries the same
//! thing. The fault is the first node's own only if the witness succeeds and the first node then
//! fails again. A failed delivery may be the receiver's fault, so the uplink is compared in this way
//! only when all of a few hosts that used to accept mail fail. The result for a single mail host
//! only decides what happens to one connection.
//!
//! Faults that only real mail shows are left to the holds of `convoy-delivery`.

mod alone;
mod checks;
mod follow;
mod nodes;
mod path;
mod references;
mod state;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_proto::machine::{Dependency, Outage};
use convoy_state::dependencies::{Dependencies, Target, Trouble};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, Semaphore};
use tracing::{info, warn};

use self::references::References;
use self::state::{Comparison, Diagnosis, Inner, Rounds, outage};
pub use self::state::{Components, Monitor, MonitorDeps};

/// The file in the spool that has the references.
const REFERENCES_FILE: &str = "references";
/// How long a connection attempt may be unanswered. TCP has sent three SYN segments by then.
const HOST_PATIENCE: Duration = Duration::from_millis(3200);
/// How long a lookup or a scan may be unanswered.
const PATIENCE: Duration = Duration::from_secs(2);
/// The same for a target that is known to fail on the node.
const SHORT_PATIENCE: Duration = Duration::from_millis(500);
/// How long the result of a comparison is reused.
const REUSE: Duration = Duration::from_secs(5);
/// The number of comparisons that a node makes at a time. Further ones wait.
const COMPARISONS_MAX: usize = 32;
/// The number of comparisons that may run, wait or be remembered. Further troubles get none.
const REMEMBERED_MAX: usize = 4096;

/// The result of a comparison that is finished.
fn result_of(comparison: &Comparison) -> Option<(Instant, Diagnosis)> {
    comparison.clone().now_or_never().flatten()
}

fn is_current(comparison: &Comparison, now: Instant) -> bool {
    result_of(comparison).is_none_or(|(ended, _)| now < ended + REUSE)
}

impl Monitor {
    /// Reads the stored references and starts the monitor, whose tasks end when it is dropped.
    #[must_use]
    pub fn new(deps: MonitorDeps) -> Self {
        let file = deps.config.load().server.spool.join(REFERENCES_FILE);
        let stored = std::fs::read_to_string(&file).unwrap_or_default();
        let references = References::decode(&stored).unwrap_or_default();
        let inner = Arc::new(Inner {
            deps,
            components: OnceLock::new(),
            resolved: Mutex::new(references.domains().pop()),
            references: Mutex::new(references),
            lookup_rounds: Rounds::default(),
            connection_rounds: Rounds::default(),
            filters: Mutex::default(),
            comparisons: Mutex::default(),
            permits: Semaphore::new(COMPARISONS_MAX),
            recovered: Notify::new(),
            cases: Mutex::default(),
            smart_hosts: Mutex::default(),
        });
        inner.deps.runtime.spawn(alone::keep_saving(Arc::downgrade(&inner), file));
        Self(inner)
    }

    /// Supplies the components, which are started after the monitor.
    pub fn set_components(&self, components: Box<dyn Components>) {
        self.0.components.get_or_init(|| components);
    }

    /// Declares or withdraws an outage that every node notices without a comparison.
    pub fn declare(&self, dependency: Dependency, detail: Option<String>) {
        let outage = |detail| Outage { detail, is_own: true, ..outage(dependency, "") };
        self.0.publish((dependency, ""), detail.map(outage));
    }
}

impl Inner {
    /// Puts an outage into the node's report, or withdraws it, and logs the change.
    fn publish(&self, (kind, subject): (Dependency, &str), outage: Option<Outage>) {
        let earlier = self.deps.health.set_outage(kind, subject, outage.clone());
        match (earlier, outage) {
            (None, Some(new)) => warn!("this node {}", new.detail),
            (Some(old), Some(new)) if old.is_own != new.is_own => warn!("this node {}", new.detail),
            (Some(old), None) => info!("this fault has ended: this node {}", old.detail),
            (Some(_), Some(_)) | (None, None) => {}
        }
    }

    /// Wakes the mail that has waited for the end of an outage.
    fn announce_recovery(&self) {
        self.recovered.notify_waiters();
        if let Some(components) = self.components.get() {
            components.retry_queues();
        }
    }

    /// The running or recent comparison for a trouble, or else a new one.
    fn comparison(self: &Arc<Self>, trouble: &Trouble) -> Option<Comparison> {
        let key = (trouble.node.unwrap_or(self.deps.me), trouble.target.clone());
        let (mut comparisons, now) = (self.comparisons.lock(), monotonic());
        if let Some(known) = comparisons.get(&key).filter(|known| is_current(known, now)) {
            return Some(known.clone());
        }
        if comparisons.len() == comparisons.capacity() || comparisons.len() >= REMEMBERED_MAX {
            comparisons.retain(|_, known| is_current(known, now));
        }
        if comparisons.len() >= REMEMBERED_MAX {
            return None;
        }
        let (this, trouble) = (Arc::clone(self), trouble.clone());
        let task = self.deps.runtime.spawn(async move {
            // Dead domains must not delay the comparison of the resolver or of a filter.
            let is_remote = matches!(trouble.target, Target::Host(_) | Target::Queue(_));
            let _permit = if is_remote { this.permits.acquire().await.ok() } else { None };
            let verdict = Box::pin(this.examine(trouble)).await;
            (monotonic(), verdict.unwrap_or(Diagnosis::Inconclusive))
        });
        let comparison = task.map(Result::ok).boxed().shared();
        comparisons.insert(key, comparison.clone());
        Some(comparison)
    }

    /// The result of a comparison that has just ended, for `node` or else for this node.
    fn recent_verdict(&self, node: Option<NodeId>, target: &Target) -> Option<Diagnosis> {
        let key = (node.unwrap_or(self.deps.me), target.clone());
        let (ended, verdict) = self.comparisons.lock().get(&key).and_then(result_of)?;
        (monotonic() < ended + REUSE).then_some(verdict)
    }
}

impl Dependencies for Monitor {
    fn worked(&self, target: &Target) {
        // The cache answers while the name servers are down, so a lookup proves nothing.
        if let Target::Filter(name) = target {
            self.0.filters.lock().insert(name.clone(), monotonic());
        }
    }

    fn compare(&self, trouble: Trouble) -> BoxFuture<'static, Option<NodeId>> {
        let has_witnesses = !self.0.witnesses(trouble.node.unwrap_or(self.0.deps.me)).is_empty();
        self.0.note(&trouble);
        let needs_check = trouble.target == Target::Resolver;
        let comparison = (has_witnesses || needs_check).then(|| self.0.comparison(&trouble));
        let awaited = comparison.flatten().filter(|_| has_witnesses);
        Box::pin(async move { awaited?.await?.1.witness() })
    }

    fn has_recovered(&self, node: Option<NodeId>, target: &Target) -> bool {
        self.0.recent_verdict(node, target) == Some(Diagnosis::Recovered)
    }

    fn patience(&self, node: Option<NodeId>, target: &Target) -> Duration {
        match (self.0.recent_verdict(node, target), target) {
            (Some(Diagnosis::OwnFault(_)), _) => SHORT_PATIENCE,
            (_, Target::Host(_)) => HOST_PATIENCE,
            (_, Target::Resolver | Target::Filter(_) | Target::Queue(_)) => PATIENCE,
        }
    }

    fn recovery(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.recovered.notified())
    }

    fn smart_host(&self, name: &str, failure: Option<(&str, Duration)>) {
        let key = (Dependency::SmartHost, name);
        let Some((error, stands_for)) = failure else {
            if self.0.smart_hosts.lock().remove(name).is_some() {
                self.0.publish(key, None);
            }
            return;
        };
        let detail = format!("cannot open a session with the smart host {name}: {error}");
        self.0.publish(key, Some(Outage { detail, ..outage(Dependency::SmartHost, name) }));
        if self.0.smart_hosts.lock().insert(name.to_owned(), monotonic() + stands_for).is_some() {
            return;
        }
        let (this, name) = (self.clone(), name.to_owned());
        self.0.deps.runtime.spawn(async move {
            let until = || this.0.smart_hosts.lock().get(&name).copied();
            while until().is_some_and(|until| until > monotonic()) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            this.smart_host(&name, None);
        });
    }
}
