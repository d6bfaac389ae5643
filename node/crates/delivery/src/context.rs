//! The state and dependencies shared by all delivery actors and sessions.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, QueueName};
use convoy_config::Config;
use convoy_dns::Resolve;
use convoy_dns::dnssec::Validate;
use convoy_dns::mx_cache::MxCache;
use convoy_http::post::HttpPoster;
use convoy_message::Outcome;
use convoy_state::api::{DeliverySource, TrackInDoubt};
use convoy_state::model::PauseRules;
use convoy_tls::connector::Connectors;
use convoy_tls::mta_sts::StsPolicies;
use convoy_tls::tlsrpt_event::TlsReports;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::backoff::BackoffState;
use crate::bulk::delay_dsn::LastFailures;
use crate::content::body_cache::BodyCache;
use crate::content::dkim::Signer;
use crate::destination::claims::Claims;
use crate::limits::{LimitAllocator, Limits};
use crate::observe::status::StatusTable;
use crate::observe::trace::Traces;
use crate::outcome::hold::UnknownAttempts;
use crate::outcome::in_flight::{InFlight, InFlightGuard};
use crate::route::egress::Egress;
use crate::route::proxies::Proxies;
use crate::scheduler::due_queues::DueQueues;
use crate::scheduler::retry_on_new_mail::RetryOnNewMail;
use crate::scheduler::tls_blocked::TlsBlockedQueues;
use crate::session::{FileWriters, LargeReports};
use crate::tls::broken_hosts::BrokenHosts;
use crate::tls::stats::OutboundTlsStats;

/// Maximum number of queues tracked as waiting for a source address. Any others wait for their
/// normal retry time.
const NO_SOURCE_QUEUES_MAX: usize = 10_000;

/// The services that delivery needs from the rest of the node.
pub struct DeliveryDeps {
    /// The queue, which supplies mail and commits results.
    pub work: Arc<dyn DeliverySource>,
    /// Tracks in-doubt deliveries; notified before every final dot.
    pub doubts: Arc<dyn TrackInDoubt>,
    /// The DNS resolver.
    pub resolver: Arc<dyn Resolve>,
    /// Maps a domain to its queue, based on its MX records.
    pub exchangers: Arc<MxCache>,
    /// The DNSSEC-validating resolver.
    pub validator: Arc<dyn Validate>,
    /// MTA-STS policies.
    pub policies: Arc<dyn StsPolicies>,
    /// Collects the TLS result of each connection for TLS-RPT.
    pub reports: Arc<dyn TlsReports>,
    /// Allocates this node's share of each cluster-wide limit.
    pub shared: Arc<dyn LimitAllocator>,
    /// Locates source addresses and opens tunnels through other nodes.
    pub egress: Arc<dyn Egress>,
}

/// Shared delivery state, which outlives every actor.
pub(crate) struct Environment {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) work: Arc<dyn DeliverySource>,
    /// Tracks in-doubt deliveries; notified before every final dot.
    pub(crate) doubts: Arc<dyn TrackInDoubt>,
    pub(crate) resolver: Arc<dyn Resolve>,
    pub(crate) exchangers: Arc<MxCache>,
    pub(crate) validator: Arc<dyn Validate>,
    pub(crate) policies: Arc<dyn StsPolicies>,
    pub(crate) reports: Arc<dyn TlsReports>,
    pub(crate) egress: Arc<dyn Egress>,
    pub(crate) proxies: Proxies,
    pub(crate) stranded: NoSourceQueues,
    pub(crate) held_up: TlsBlockedQueues,
    pub(crate) eager: RetryOnNewMail,
    pub(crate) failures: LastFailures,
    pub(crate) switches: watch::Receiver<PauseRules>,
    pub(crate) modes: BackoffState,
    pub(crate) agenda: Mutex<DueQueues>,
    pub(crate) claims: Arc<Claims>,
    pub(crate) under_way: Arc<InFlight>,
    pub(crate) bodies: BodyCache,
    pub(crate) large_reports: LargeReports,
    pub(crate) unknown_attempts: UnknownAttempts,
    pub(crate) limits: Limits,
    pub(crate) connectors: Connectors,
    /// The HTTP client for `type http-delivery`.
    pub(crate) posting: HttpPoster,
    pub(crate) broken_tls: BrokenHosts,
    pub(crate) tls_log: OutboundTlsStats,
    pub(crate) signer: Signer,
    pub(crate) board: Arc<StatusTable>,
    pub(crate) traces: Traces,
    /// Limits concurrent deliveries to files.
    pub(crate) writers: FileWriters,
    /// Becomes true when the node starts to shut down.
    pub(crate) stopping: watch::Sender<bool>,
    /// Every session holds a clone of this sender. It is removed at shutdown, so that no new
    /// session can start.
    pub(crate) sessions: Mutex<Option<mpsc::Sender<()>>>,
    arbiters: Vec<ArbiterHandle>,
    next_arbiter: AtomicUsize,
    next_connection: AtomicU64,
    /// The round-robin counter of each virtual MTA: the number of connections it has started.
    turns: Mutex<HashMap<String, usize>>,
}

impl Environment {
    pub(crate) fn new(
        config: Arc<ArcSwap<Config>>,
        doors: DeliveryDeps,
        arbiters: Vec<ArbiterHandle>,
        sessions: mpsc::Sender<()>,
    ) -> Self {
        let DeliveryDeps { work, doubts, resolver, exchangers, validator, policies, .. } = doors;
        let DeliveryDeps { reports, shared, egress, .. } = doors;
        Self {
            switches: work.switches(),
            modes: BackoffState::new(work.restraints()),
            agenda: Mutex::default(),
            claims: Arc::default(),
            under_way: Arc::default(),
            bodies: BodyCache::new(config.load().server.max_bytes_in_delivery),
            large_reports: LargeReports::default(),
            unknown_attempts: UnknownAttempts::default(),
            limits: Limits::new(&config.load(), shared),
            connectors: Connectors::default(),
            posting: HttpPoster::new(Arc::clone(&resolver)),
            broken_tls: BrokenHosts::default(),
            tls_log: OutboundTlsStats::default(),
            signer: Signer::default(),
            board: Arc::new(StatusTable::new(Arc::clone(&config))),
            traces: Traces::default(),
            writers: FileWriters::default(),
            stopping: watch::Sender::new(false),
            sessions: Mutex::new(Some(sessions)),
            arbiters,
            next_arbiter: AtomicUsize::new(0),
            next_connection: AtomicU64::new(1),
            turns: Mutex::default(),
            config,
            work,
            doubts,
            resolver,
            exchangers,
            validator,
            policies,
            reports,
            egress,
            proxies: Proxies::default(),
            stranded: NoSourceQueues::default(),
            held_up: TlsBlockedQueues::default(),
            eager: RetryOnNewMail::default(),
            failures: LastFailures::default(),
        }
    }

    /// Begins a transaction, or returns `None` if this node may not. The transaction is registered
    /// before the check, so that a leadership transfer cannot miss it.
    pub(crate) fn begin(&self, group: GroupId, term: u64) -> Option<InFlightGuard> {
        let transaction = self.under_way.begin(group);
        self.work.may_begin(group, term).then_some(transaction)
    }

    /// Picks a delivery thread, round-robin.
    pub(crate) fn arbiter(&self) -> &ArbiterHandle {
        let turn = self.next_arbiter.fetch_add(1, Ordering::Relaxed);
        &self.arbiters[turn % self.arbiters.len()]
    }

    /// Allocates a connection number for use in the log.
    pub(crate) fn connection_number(&self) -> u64 {
        self.next_connection.fetch_add(1, Ordering::Relaxed)
    }

    /// Advances and returns the round-robin counter that selects a virtual MTA's next source
    /// address. `vmta` must be configured.
    pub(crate) fn turn(&self, vmta: &str) -> usize {
        let mut turns = self.turns.lock();
        let turn = turns.entry(vmta.to_owned()).or_default();
        *turn = turn.wrapping_add(1);
        *turn
    }

    /// Drops the round-robin counters of virtual MTAs that are no longer configured.
    pub(crate) fn forget_turns(&self, config: &Config) {
        self.turns.lock().retain(|vmta, _| config.vmtas.contains_key(vmta));
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Resolves when the node stops.
    pub(crate) async fn stopped(&self) {
        let mut stopping = self.stopping.subscribe();
        // Never fails: `self` owns the sender.
        drop(stopping.wait_for(|stopping| *stopping).await);
    }
}

/// Queues that are deferred because none of their source addresses is on a live node, or because
/// all of their proxies are down.
#[derive(Debug, Default)]
pub(crate) struct NoSourceQueues {
    queues: Mutex<HashMap<QueueName, NoSourceState>>,
}

#[derive(Debug)]
struct NoSourceState {
    /// The reason for the deferral.
    outcome: Outcome,
    /// Whether a scan for new mail is already scheduled.
    scan_scheduled: bool,
    /// For each partition, the Raft term and the due time up to which messages have been given the
    /// deferral reason.
    scanned_until: HashMap<GroupId, (u64, Timestamp)>,
}

impl NoSourceQueues {
    pub(crate) fn put(&self, queue: &QueueName, outcome: &Outcome) {
        let mut queues = self.queues.lock();
        if let Some(stuck) = queues.get_mut(queue) {
            stuck.outcome.clone_from(outcome);
        } else if queues.len() < NO_SOURCE_QUEUES_MAX {
            let (outcome, told) = (outcome.clone(), HashMap::new());
            queues.insert(
                queue.clone(),
                NoSourceState { outcome, scan_scheduled: false, scanned_until: told },
            );
        }
    }

    /// Removes a queue that can send again.
    pub(crate) fn remove(&self, queue: &QueueName) {
        self.queues.lock().remove(queue);
    }

    /// Removes and returns all queues, so that they can be retried.
    pub(crate) fn take(&self) -> Vec<QueueName> {
        std::mem::take(&mut *self.queues.lock()).into_keys().collect()
    }

    /// Marks a scan for new mail as scheduled and returns the deferral reason. Returns `None` if
    /// the queue is not listed or a scan is already scheduled.
    pub(crate) fn schedule_scan(&self, queue: &QueueName) -> Option<Outcome> {
        let mut queues = self.queues.lock();
        let stuck = queues.get_mut(queue).filter(|stuck| !stuck.scan_scheduled)?;
        stuck.scan_scheduled = true;
        Some(stuck.outcome.clone())
    }

    /// Marks the scheduled scan as started, so that later mail schedules another. Returns false if
    /// the queue is no longer listed.
    pub(crate) fn begin_scan(&self, queue: &QueueName) -> bool {
        let mut queues = self.queues.lock();
        queues.get_mut(queue).is_some_and(|stuck| std::mem::take(&mut stuck.scan_scheduled))
    }

    /// The due time up to which the queue's messages in `group` have been given the deferral reason
    /// in this term.
    pub(crate) fn scanned_until(&self, queue: &QueueName, group: GroupId, term: u64) -> Timestamp {
        let queues = self.queues.lock();
        let told = queues.get(queue).and_then(|stuck| stuck.scanned_until.get(&group));
        told.filter(|(of, _)| *of == term).map_or(Timestamp(0), |(_, until)| *until)
    }

    pub(crate) fn set_scanned_until(
        &self,
        queue: &QueueName,
        group: GroupId,
        term: u64,
        until: Timestamp,
    ) {
        if let Some(stuck) = self.queues.lock().get_mut(queue) {
            stuck.scanned_until.insert(group, (term, until));
        }
    }

    /// Makes the next scans start from the beginning, since changed pools may offer a new route for
    /// messages already scanned.
    pub(crate) fn reset_scans(&self) {
        self.queues.lock().values_mut().for_each(|stuck| stuck.scanned_until.clear());
    }
}
