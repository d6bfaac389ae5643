//! Delivery's access to the replicated queue: it reads mail, tracks what is being sent, and
//! commits results.

pub(crate) mod claims;
pub(crate) mod commit;
pub(crate) mod hold;
mod large_reports;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator};
use convoy_config::model::circuit_breakers;
use convoy_config::{Config, DomainSettings};
use convoy_message::learning::LearningOptions;
use convoy_message::{Envelope, Origin};
use convoy_state::api::{DeliverySource, ReportError, TrackInDoubt};
use convoy_state::meta::directory::Directory;
use convoy_state::meta::model::Cluster;
use convoy_state::model::PauseRules;
use convoy_state::model::{Due, Excerpt};
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use self::claims::{Claim, Claims};
use self::large_reports::LargeReports;
use crate::observe::status::{Counters, StatusTable};
use crate::observe::watch::Watches;
use crate::outcome::attempt::{Attempt, DeliveryPath};
use crate::outcome::in_flight::{InFlight, InFlightGuard};
use crate::runtime::Runtime;

/// Delay between attempts to commit the same results.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The queue, with the state that this node keeps between reading a message and committing its
/// result.
pub(crate) struct QueueStore {
    /// The queue, which supplies mail and commits results.
    pub(crate) source: Arc<dyn DeliverySource>,
    pub(crate) pause_rules: watch::Receiver<PauseRules>,
    pub(crate) metadata: watch::Receiver<Arc<Cluster>>,
    pub(crate) directory: Directory,
    pub(crate) claims: Arc<Claims>,
    pub(crate) in_flight: Arc<InFlight>,
    /// Tracks in-doubt deliveries; notified before every final dot.
    pub(crate) in_doubt: Arc<dyn TrackInDoubt>,
    /// The messages that operators follow.
    pub(crate) watches: Watches,
    large_reports: LargeReports,
    status: Arc<StatusTable>,
    runtime: Arc<Runtime>,
}

impl QueueStore {
    pub(crate) fn new(
        source: Arc<dyn DeliverySource>,
        in_doubt: Arc<dyn TrackInDoubt>,
        status: Arc<StatusTable>,
        runtime: Arc<Runtime>,
    ) -> Self {
        let directory = source.restraints().borrow().directory.clone();
        Self {
            directory,
            pause_rules: source.watch_pause_rules(),
            metadata: source.restraints(),
            source,
            claims: Arc::default(),
            in_flight: Arc::default(),
            in_doubt,
            watches: Watches::default(),
            large_reports: LargeReports::default(),
            status,
            runtime,
        }
    }

    /// Begins a transaction, or returns `None` if this node may not. The transaction is registered
    /// before the check, so that a leadership transfer cannot miss it.
    pub(crate) fn begin(&self, group: GroupId, term: u64) -> Option<InFlightGuard> {
        let transaction = self.in_flight.begin(group);
        self.source.may_begin(group, term).then_some(transaction)
    }

    /// Claims and loads recipients of a message. `None` if others have claimed all, or it is gone.
    pub(crate) async fn claim(
        &self,
        at: Locator,
        recipients: Vec<u16>,
    ) -> Option<(Claim, Excerpt)> {
        let claim = self.claims.take(at, recipients)?;
        let stored = self.source.load_excerpt(at, &claim.recipients).await?;
        Some((claim, stored))
    }

    /// Like [`Self::claim`], for the rows of one message.
    pub(crate) async fn claim_rows(&self, rows: &[Due]) -> Option<(Claim, Excerpt)> {
        self.claim(rows[0].locator, rows.iter().map(|row| row.recipient).collect()).await
    }

    /// The context for results that neither breakers nor suppression lists learn from.
    pub(crate) fn attempt<'a>(
        &'a self,
        (config, settings): (&'a Config, &'a DomainSettings),
        (stored, body): (&'a Excerpt, &'a Bytes),
        path: &'a DeliveryPath,
    ) -> Attempt<'a> {
        Attempt {
            config,
            settings,
            directory: &self.directory,
            stored,
            body,
            path,
            now: Timestamp::now(),
            learns: false,
            needs_confirmation: false,
            keeps_history: self.source.keeps_history(),
            feeds_breakers: false,
            counts_deferrals: false,
        }
    }

    /// The options for learning that apply to a message.
    pub(crate) fn learning(&self, config: &Config, of: &Envelope) -> LearningOptions {
        match &of.tenant {
            None => config.learning.defaults,
            Some(name) => self.metadata.borrow().learning(config.learning.of_tenants, name),
        }
    }

    /// Whether circuit breakers may count the results of a message.
    pub(crate) fn feeds_breakers(&self, config: &Config, envelope: &Envelope) -> bool {
        circuit_breakers::may_count(&config.circuit_breakers, envelope)
            && envelope.origin != Origin::Internal
    }

    /// Whether a circuit breaker needs the signals of first attempts.
    pub(crate) fn counts_deferrals(&self, config: &Config) -> bool {
        circuit_breakers::counts_deferrals(&config.circuit_breakers)
    }

    /// The counters to which committed results are added.
    pub(crate) fn counters(&self) -> &Counters {
        &self.status.counters
    }

    /// Whether the node is shutting down, in which case scans and waits must end early.
    pub(crate) fn is_stopping(&self) -> bool {
        self.runtime.is_stopping()
    }
}

/// Retries `propose` while it fails for lack of a leader and this node is still responsible.
async fn retry_until_committed<'a>(
    store: &QueueStore,
    group: GroupId,
    term: u64,
    propose: impl Fn() -> BoxFuture<'a, Result<(), ReportError>>,
) -> Result<(), ReportError> {
    loop {
        match propose().await {
            Err(ReportError::LostLeadership) if store.source.is_responsible(group, term) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}
