//! What all actors and sessions of delivery share.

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
use convoy_dns::mx_cache::Exchangers;
use convoy_http::post::Posting;
use convoy_message::Outcome;
use convoy_state::api::{Doubts, Work};
use convoy_state::model::Switches;
use convoy_tls::connector::Connectors;
use convoy_tls::mta_sts::StsPolicies;
use convoy_tls::tlsrpt_event::TlsReports;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::backoff::Modes;
use crate::bulk::delay_dsn::Failures;
use crate::content::body_cache::Bodies;
use crate::content::dkim::Signer;
use crate::destination::claims::Claims;
use crate::limits::{Limits, Shared};
use crate::observe::status::Board;
use crate::observe::trace::Traces;
use crate::outcome::hold::UnknownAttempts;
use crate::outcome::in_flight::{Transaction, UnderWay};
use crate::route::egress::Egress;
use crate::route::proxies::Proxies;
use crate::scheduler::due_queues::Agenda;
use crate::scheduler::retry_on_new_mail::Eager;
use crate::scheduler::tls_blocked::HeldUp;
use crate::session::{LargeReports, Writers};
use crate::tls::broken_hosts::BrokenHosts;
use crate::tls::stats::TlsLog;

/// Queues remembered that wait for a source address; others wait for their time.
const STRANDED_MAX: usize = 10_000;

/// What delivery asks of the rest of the node.
pub struct Doors {
    /// The queue.
    pub work: Arc<dyn Work>,
    /// Told of every final dot.
    pub doubts: Arc<dyn Doubts>,
    /// Names and addresses.
    pub resolver: Arc<dyn Resolve>,
    /// Which queue follows from a domain's exchangers.
    pub exchangers: Arc<Exchangers>,
    /// The same, and what DNSSEC says of them.
    pub validator: Arc<dyn Validate>,
    /// MTA-STS policies.
    pub policies: Arc<dyn StsPolicies>,
    /// Told how connections were encrypted.
    pub reports: Arc<dyn TlsReports>,
    /// What part of each limit this node has.
    pub shared: Arc<dyn Shared>,
    /// Where source addresses are.
    pub egress: Arc<dyn Egress>,
}

/// What outlives every actor.
pub(crate) struct Environment {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) work: Arc<dyn Work>,
    /// Told of every final dot.
    pub(crate) doubts: Arc<dyn Doubts>,
    pub(crate) resolver: Arc<dyn Resolve>,
    pub(crate) exchangers: Arc<Exchangers>,
    pub(crate) validator: Arc<dyn Validate>,
    pub(crate) policies: Arc<dyn StsPolicies>,
    pub(crate) reports: Arc<dyn TlsReports>,
    pub(crate) egress: Arc<dyn Egress>,
    pub(crate) proxies: Proxies,
    pub(crate) stranded: Stranded,
    pub(crate) held_up: HeldUp,
    pub(crate) eager: Eager,
    pub(crate) failures: Failures,
    pub(crate) switches: watch::Receiver<Switches>,
    pub(crate) modes: Modes,
    pub(crate) agenda: Mutex<Agenda>,
    pub(crate) claims: Arc<Claims>,
    pub(crate) under_way: Arc<UnderWay>,
    pub(crate) bodies: Bodies,
    pub(crate) large_reports: LargeReports,
    pub(crate) unknown_attempts: UnknownAttempts,
    pub(crate) limits: Limits,
    pub(crate) connectors: Connectors,
    /// To web servers, for `type http-delivery`.
    pub(crate) posting: Posting,
    pub(crate) broken_tls: BrokenHosts,
    pub(crate) tls_log: TlsLog,
    pub(crate) signer: Signer,
    pub(crate) board: Arc<Board>,
    pub(crate) traces: Traces,
    /// Deliveries into files.
    pub(crate) writers: Writers,
    /// True once the node stops.
    pub(crate) stopping: watch::Sender<bool>,
    /// Held by every session; taken when no new ones may begin.
    pub(crate) sessions: Mutex<Option<mpsc::Sender<()>>>,
    arbiters: Vec<ArbiterHandle>,
    next_arbiter: AtomicUsize,
    next_connection: AtomicU64,
    /// Connections begun, by virtual MTA.
    turns: Mutex<HashMap<String, usize>>,
}

impl Environment {
    pub(crate) fn new(
        config: Arc<ArcSwap<Config>>,
        doors: Doors,
        arbiters: Vec<ArbiterHandle>,
        sessions: mpsc::Sender<()>,
    ) -> Self {
        let Doors { work, doubts, resolver, exchangers, validator, policies, .. } = doors;
        let Doors { reports, shared, egress, .. } = doors;
        Self {
            switches: work.switches(),
            modes: Modes::new(work.restraints()),
            agenda: Mutex::default(),
            claims: Arc::default(),
            under_way: Arc::default(),
            bodies: Bodies::new(config.load().server.max_bytes_in_delivery),
            large_reports: LargeReports::default(),
            unknown_attempts: UnknownAttempts::default(),
            limits: Limits::new(&config.load(), shared),
            connectors: Connectors::default(),
            posting: Posting::new(Arc::clone(&resolver)),
            broken_tls: BrokenHosts::default(),
            tls_log: TlsLog::default(),
            signer: Signer::default(),
            board: Arc::new(Board::new(Arc::clone(&config))),
            traces: Traces::default(),
            writers: Writers::default(),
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
            stranded: Stranded::default(),
            held_up: HeldUp::default(),
            eager: Eager::default(),
            failures: Failures::default(),
        }
    }

    /// Begins a transaction, unless this node must not. It is counted before it is asked about, so
    /// that a hand-over misses none.
    pub(crate) fn begin(&self, group: GroupId, term: u64) -> Option<Transaction> {
        let transaction = self.under_way.begin(group);
        self.work.may_begin(group, term).then_some(transaction)
    }

    /// The threads of delivery in turn.
    pub(crate) fn arbiter(&self) -> &ArbiterHandle {
        let turn = self.next_arbiter.fetch_add(1, Ordering::Relaxed);
        &self.arbiters[turn % self.arbiters.len()]
    }

    /// A number for a connection, for the log.
    pub(crate) fn connection_number(&self) -> u64 {
        self.next_connection.fetch_add(1, Ordering::Relaxed)
    }

    /// Which of its source addresses a virtual MTA that is configured uses next.
    pub(crate) fn turn(&self, vmta: &str) -> usize {
        let mut turns = self.turns.lock();
        let turn = turns.entry(vmta.to_owned()).or_default();
        *turn = turn.wrapping_add(1);
        *turn
    }

    /// Forgets virtual MTAs that are not configured any more.
    pub(crate) fn forget_turns(&self, config: &Config) {
        self.turns.lock().retain(|vmta, _| config.vmtas.contains_key(vmta));
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Resolves when the node stops.
    pub(crate) async fn stopped(&self) {
        let mut stopping = self.stopping.subscribe();
        // The sender lives as long as this.
        drop(stopping.wait_for(|stopping| *stopping).await);
    }
}

/// Queues that wait because no source address of theirs exists on a node that is up, or because all
/// of their proxies are down.
#[derive(Debug, Default)]
pub(crate) struct Stranded {
    queues: Mutex<HashMap<QueueName, Stuck>>,
}

#[derive(Debug)]
struct Stuck {
    /// Why.
    outcome: Outcome,
    /// A look at new work is about to begin.
    is_expected: bool,
    /// What was due until when has been told, in the term of each partition.
    told: HashMap<GroupId, (u64, Timestamp)>,
}

impl Stranded {
    pub(crate) fn put(&self, queue: &QueueName, outcome: &Outcome) {
        let mut queues = self.queues.lock();
        if let Some(stuck) = queues.get_mut(queue) {
            stuck.outcome.clone_from(outcome);
        } else if queues.len() < STRANDED_MAX {
            let (outcome, told) = (outcome.clone(), HashMap::new());
            queues.insert(queue.clone(), Stuck { outcome, is_expected: false, told });
        }
    }

    /// The queue can be worked on.
    pub(crate) fn free(&self, queue: &QueueName) {
        self.queues.lock().remove(queue);
    }

    /// All of them, to be tried again.
    pub(crate) fn take(&self) -> Vec<QueueName> {
        std::mem::take(&mut *self.queues.lock()).into_keys().collect()
    }

    /// Why a queue waits whose new work has to be looked at, unless somebody is about to.
    pub(crate) fn expect(&self, queue: &QueueName) -> Option<Outcome> {
        let mut queues = self.queues.lock();
        let stuck = queues.get_mut(queue).filter(|stuck| !stuck.is_expected)?;
        stuck.is_expected = true;
        Some(stuck.outcome.clone())
    }

    /// The look begins: what comes from now on needs another. False when the queue is free.
    pub(crate) fn look(&self, queue: &QueueName) -> bool {
        let mut queues = self.queues.lock();
        queues.get_mut(queue).is_some_and(|stuck| std::mem::take(&mut stuck.is_expected))
    }

    /// Until when what was due has been told.
    pub(crate) fn told(&self, queue: &QueueName, group: GroupId, term: u64) -> Timestamp {
        let queues = self.queues.lock();
        let told = queues.get(queue).and_then(|stuck| stuck.told.get(&group));
        told.filter(|(of, _)| *of == term).map_or(Timestamp(0), |(_, until)| *until)
    }

    pub(crate) fn set_told(&self, queue: &QueueName, group: GroupId, term: u64, until: Timestamp) {
        if let Some(stuck) = self.queues.lock().get_mut(queue) {
            stuck.told.insert(group, (term, until));
        }
    }

    /// Pools have changed, perhaps: there may be another way for what was told.
    pub(crate) fn look_again(&self) {
        self.queues.lock().values_mut().for_each(|stuck| stuck.told.clear());
    }
}
