//! The shared state of the monitor that checks this node's network, resolver and content filters,
//! and the trait through which it asks other components to run a check.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{NodeId, QueueName};
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_dns::Resolve;
use convoy_proto::machine::{Dependency, Outage};
use convoy_state::api::Peers;
use convoy_state::dependencies::Target;
use convoy_state::health::MachineHealth;
use futures_util::future::{BoxFuture, Shared};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::time::sleep_until;

use super::path::Path;
use super::references::References;

/// How often a wait looks for news.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// The checks that need the other components of the node.
pub trait Components: Send + Sync + 'static {
    /// Has a content filter scan a test message.
    fn check_filter(&self, name: String) -> BoxFuture<'static, Result<(), String>>;

    /// Resolves a queue's route and connects as its mail would.
    fn check_queue(&self, queue: QueueName) -> BoxFuture<'static, Result<(), String>>;

    /// Retries the queues whose hosts were unreachable, because an outage has ended.
    fn retry_queues(&self);
}

/// The dependencies of the monitor.
pub struct MonitorDeps {
    /// This node.
    pub me: NodeId,
    /// Connections to the other nodes.
    pub peers: Arc<dyn Peers>,
    /// Takes this node's outages.
    pub health: Arc<MachineHealth>,
    /// The node's configuration.
    pub config: Arc<ArcSwap<Config>>,
    /// The resolver that delivery uses.
    pub resolver: Arc<dyn Resolve>,
    /// Runs the comparisons.
    pub runtime: Handle,
}

/// When a comparison ended, and its result.
pub(super) type Comparison = Shared<BoxFuture<'static, Option<(Instant, Diagnosis)>>>;

/// This node's record of its dependencies.
#[derive(Clone)]
pub struct Monitor(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub(super) deps: MonitorDeps,
    pub(super) components: OnceLock<Box<dyn Components>>,
    pub(super) references: Mutex<References>,
    pub(super) lookup_rounds: Rounds,
    pub(super) connection_rounds: Rounds,
    /// The domain whose route was resolved last.
    pub(super) resolved: Mutex<Option<String>>,
    /// When each filter last scanned a message.
    pub(super) filters: Mutex<HashMap<String, Instant>>,
    /// The running and recent comparisons, by the node that had the trouble.
    pub(super) comparisons: Mutex<HashMap<(NodeId, Target), Comparison>>,
    pub(super) permits: Semaphore,
    pub(super) recovered: Notify,
    /// The faults that are being followed.
    pub(super) cases: Mutex<HashMap<Subject, Case>>,
    /// Until when the failure of each smart host stands.
    pub(super) smart_hosts: Mutex<HashMap<String, Instant>>,
}

pub(super) fn outage(dependency: Dependency, subject: &str) -> Outage {
    Outage { dependency: dependency.into(), subject: subject.to_owned(), ..Outage::default() }
}

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Diagnosis {
    /// The target works on this witness, and still fails on the node that had the trouble.
    OwnFault(NodeId),
    /// It works on a witness, and again on that node.
    Recovered,
    /// Nothing points to that node.
    Inconclusive,
}

impl Diagnosis {
    pub(super) const fn witness(self) -> Option<NodeId> {
        match self {
            Self::OwnFault(witness) => Some(witness),
            Self::Recovered | Self::Inconclusive => None,
        }
    }
}

/// What one case is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Path(Path),
    Resolver,
    Filter(String),
    Queues,
}

/// A fault that is being followed.
#[derive(Debug)]
pub(crate) struct Case {
    pub(super) target: Target,
    pub(super) failed_at: Instant,
    pub(super) published: Option<Outage>,
}

/// A rate-limited check, whose result serves all callers that have asked before it began.
#[derive(Default)]
pub(super) struct Rounds(pub(super) tokio::sync::Mutex<History>);

#[derive(Default)]
pub(super) struct History {
    /// When the last round began, and its result.
    last: Option<(Instant, Option<String>)>,
    /// When a round last passed after one that had failed.
    pub(super) recovered: Option<Instant>,
}

impl Rounds {
    /// `check` yields the domain of a reference that works. A caller that has asked before a
    /// recovery gets none, because its own failure belongs to the outage.
    pub(super) async fn join(
        &self,
        interval: Duration,
        check: impl Future<Output = Option<String>>,
    ) -> Option<String> {
        let asked = monotonic();
        let mut history = self.0.lock().await;
        let earlier = history.last.clone();
        if earlier.as_ref().is_none_or(|(began, _)| *began <= asked) {
            if let Some((began, _)) = &earlier {
                sleep_until((*began + interval).into()).await;
            }
            history.last = Some((monotonic(), check.await));
            if matches!((earlier, &history.last), (Some((_, None)), Some((_, Some(_))))) {
                history.recovered = Some(monotonic());
            }
        }
        history.last.clone()?.1.filter(|_| history.recovered < Some(asked))
    }
}
