//! Outbound delivery: scheduler, destinations, sessions, limits and routing.
//!
//! The scheduler tracks when each queue has mail due and starts one destination actor per active
//! queue. A destination reads its queue page by page, enforces the queue's limits, and hands
//! batches to sessions. A session is a task with one connection and one
//! [`convoy_smtp::client::Client`]; it commits its delivery results to the queue. The module
//! `messages` defines the messages that they exchange.
//!
//! A node never sends mail for which another node is responsible: every transaction checks
//! [`convoy_state::api::DeliverySource::may_send`] before it starts and before it ends.
//!
//! The state that the scheduler, destinations and sessions share is divided into structs by
//! subject, each defined in the module for that subject. The module `context` lists these structs.
//!
//! Modules import each other in one direction only. The scheduler starts destinations and a
//! destination starts sessions; the replies go to a `Recipient`, which names no actor.

mod backoff;
mod bounded_map;
mod bulk;
mod content;
mod context;
mod destination;
mod limits;
mod messages;
mod observe;
mod outcome;
mod pool_routing;
mod probe;
mod queue_context;
mod queue_limits;
pub mod route;
mod runtime;
mod schedule;
mod scheduler;
mod session;
mod shaping;
mod smtp_connection;
mod store;
mod supervisor;
mod tls;
mod warm_up;
mod waves;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, NodeId, QueueName};
use convoy_config::Config;
use convoy_dns::mx_route::Candidate;
use convoy_message::{Envelope, RecentTlsStats, TlsStats};
use convoy_proto::admin::WatchEvent;
use convoy_proto::deferrals::{ExplainReplyRequest, ReplyExplanation};
use convoy_proto::shaping::shaping_server::ShapingServer;
use convoy_proto::waves::refusals_server::RefusalsServer;
use convoy_state::activity::Activity;
use convoy_state::api::{Inbox, Meta, PastDeliveries, Peers, ReportError, Withdrawal};
use convoy_state::dependencies::Dependencies;
use convoy_state::erasure::Person;
use convoy_state::meta::model::BrokenHost;
use convoy_state::model::{BounceResult, Composed, Target};
use convoy_state::preview::Preview;
use tokio::sync::mpsc;

pub use self::backoff::notify::operator_mails;
use self::backoff::sync::sync_with_cluster;
use self::bulk::{manual_bounce, manual_reroute};
pub use self::context::DeliveryDeps;
use self::context::SharedContext;
use self::destination::can_send;
use self::messages::{RetryNow, SettingsChanged};
pub use self::observe::status::Counters;
pub use self::observe::trace::TraceLine;
pub use self::outcome::in_flight::PendingSwitch;
use self::outcome::in_flight::Switch;
pub use self::probe::{ProbeEvent, ProbeOptions};
use self::route::egress::SourceLocation;
use self::runtime::Runtime;
use self::scheduler::Scheduler;
pub use self::shaping::driver::ShapingService;
use self::tls::broken_hosts;
pub use self::waves::judge::RefusalsService;

/// How long a leadership transfer waits before it cancels transactions that have not sent their
/// final dot.
const CANCEL_AFTER: Duration = Duration::from_secs(1);
/// How often a leadership transfer checks whether a group still has transactions in flight.
const IDLE_POLL: Duration = Duration::from_millis(10);

/// Outbound delivery of this node.
pub struct Delivery {
    shared: Arc<SharedContext>,
    scheduler: supervisor::SchedulerAddress,
    arbiter: ArbiterHandle,
    /// Closes when the last session has ended.
    sessions: tokio::sync::Mutex<mpsc::Receiver<()>>,
}

impl Delivery {
    /// Starts delivery on the threads of `arbiters`.
    ///
    /// # Panics
    ///
    /// Panics if `arbiters` is empty.
    #[must_use]
    pub fn start(
        config: Arc<ArcSwap<Config>>,
        deps: DeliveryDeps,
        arbiters: Vec<ArbiterHandle>,
    ) -> Self {
        let arbiter = arbiters.first().expect("delivery needs a thread").clone();
        let (alive, sessions) = mpsc::channel(1);
        let shared = Arc::new(SharedContext::new(config, deps, Runtime::new(arbiters, alive)));
        let scheduler = supervisor::start(&shared, &arbiter);
        Self { shared, scheduler, arbiter, sessions: tokio::sync::Mutex::new(sessions) }
    }

    /// Applies a reloaded configuration. TLS files are read again; limits and settings take effect
    /// from the next connection or message.
    pub fn config_changed(&self) {
        self.shared.limits.reconfigure(&self.shared.config.load());
        self.shared.tls.connectors.clear();
        self.shared.tls.broken_hosts.clear();
        self.shared.content.signer.config_changed();
        self.shared.routing.prune_rotations(&self.shared.config.load());
        self.shared.schedule.reset_scans();
        self.notify_scheduler(SettingsChanged);
    }

    /// Notifies delivery that its outbound TLS files have changed. They are read again for the next
    /// connection.
    pub fn tls_files_changed(&self) {
        self.shared.tls.connectors.clear();
    }

    /// The delivery counters of this node.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.shared.observer.status.counters
    }

    /// The sums of attempts that have yet to reach the table of outcomes.
    #[must_use]
    pub fn inconclusive(&self) -> &Arc<convoy_state::outcomes::inconclusive::Inconclusive> {
        &self.counters().inconclusive
    }

    /// The number of open connections of each queue that has any.
    #[must_use]
    pub fn connections_by_queue(&self) -> Vec<(QueueName, u64)> {
        self.shared.observer.status.connections()
    }

    /// The status of each queue that has a failure, without its events. `last_error` is the latest
    /// failure of the queue, of a connection or of a recipient.
    #[must_use]
    pub fn failures(&self) -> Vec<(QueueName, Activity)> {
        self.shared.observer.status.failures(Timestamp::now())
    }

    /// The number of DKIM signatures made since startup, and the number that were requested but
    /// could not be made.
    #[must_use]
    pub fn signatures(&self) -> (u64, u64) {
        self.shared.content.signer.counts()
    }

    /// For each cause of a missing DKIM signature: its name, and the numbers of messages sent
    /// without the signature and deferred since startup.
    #[must_use]
    pub fn unsigned_messages(&self) -> Vec<(&'static str, u64, u64)> {
        self.shared.content.signer.unsigned()
    }

    /// A few of the reasons for missing signatures since the last reload.
    #[must_use]
    pub fn unsigned_reasons(&self) -> Vec<String> {
        self.shared.content.signer.reasons()
    }

    /// The DKIM keys that have signed since the previous call: `DOMAIN/SELECTOR`, and the DNS
    /// record that receivers need.
    #[must_use]
    pub fn take_used_keys(&self) -> Vec<(String, String)> {
        self.shared.content.signer.take_used_keys()
    }

    /// For each value of `dmarcAlignment`, the recipients of attempts since startup. Empty if
    /// alignment is not tracked.
    #[must_use]
    pub fn alignment_counts(&self) -> Vec<(&'static str, u64)> {
        let is_tracked = self.shared.config.load().tracks_alignment();
        if is_tracked { self.shared.alignment.counts() } else { Vec::new() }
    }

    /// Rewrites and signs a message as `queue` would, without sending it. Returns `None` if that
    /// fails unexpectedly.
    pub async fn preview_message(&self, message: Composed, queue: &QueueName) -> Option<Preview> {
        session::preview(&self.shared, message, queue).await
    }

    /// What would follow from these replies in the queues that they name. This blocks.
    #[must_use]
    pub fn explain_replies(&self, replies: &[ExplainReplyRequest]) -> Vec<ReplyExplanation> {
        let cluster = Arc::clone(&self.shared.store.metadata.borrow());
        outcome::explain::all(&self.shared.config.load_full(), &cluster, replies)
    }

    /// The number of recipients that the replicated suppression lists have bounced since startup.
    #[must_use]
    pub fn suppressed_recipients(&self) -> u64 {
        self.shared.suppressed.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// The status of each queue: connections, last error, recent events and next due time.
    #[must_use]
    pub fn activity(&self) -> HashMap<QueueName, Activity> {
        let mut known = self.shared.observer.status.activity();
        let due_queues = self.shared.schedule.due_queues.lock();
        for (queue, activity) in &mut known {
            activity.next_due = due_queues.due(queue);
        }
        known
    }

    /// Erases a person from the recent errors of the queues, and returns their number. Also masks
    /// the address in the replies that wait to be stored as evidence.
    #[must_use]
    pub fn erase(&self, person: &Person, dry_run: bool) -> u64 {
        if !dry_run && !person.subject().by_tenant {
            self.shared.shaping.erase(person);
            self.shared.warm_up.erase(person);
            self.shared.observer.delays.erase(person);
        }
        self.shared.observer.status.erase(person, dry_run)
    }

    /// The status of one queue, without its next due time.
    #[must_use]
    pub fn activity_of(&self, queue: &QueueName) -> Activity {
        self.shared.observer.status.activity_of(queue)
    }

    /// When the earliest recipient of an idle queue is due. Unlike [`Self::activity`], this also
    /// knows queues that this node has taken over but not yet tried.
    #[must_use]
    pub fn next_due(&self, queue: &QueueName) -> Option<Timestamp> {
        self.shared.schedule.due_queues.lock().due(queue)
    }

    /// Whether the queue has nothing due, now or later. Any recipients in it are then on hold or
    /// belong to a paused job.
    #[must_use]
    pub fn is_on_hold(&self, queue: &QueueName) -> bool {
        self.shared.schedule.due_queues.lock().is_on_hold(queue)
    }

    /// The learned limit of a server, if the queue has just had to wait for it.
    #[must_use]
    pub fn server_limit(&self, queue: &QueueName) -> Option<u64> {
        let last = self.shared.schedule.memory(queue, |it| it.server_limit);
        last.filter(|(at, _)| at.elapsed().as_secs() < 5).map(|(_, limit)| limit)
    }

    /// Whether a large message of the queue has waited in vain for memory in the last minute. A
    /// session that goes on waiting gives up more often than that.
    #[must_use]
    pub fn lacks_memory(&self, queue: &QueueName) -> bool {
        let at = self.shared.schedule.memory(queue, |it| it.starved_at);
        at.is_some_and(|at| at.elapsed().as_secs() < 60)
    }

    /// Subscribes to the SMTP transcript of the queue's next connection. The channel is bounded, so
    /// a slow reader misses lines. Returns `None` if there are too many subscribers.
    #[must_use]
    pub fn trace(&self, queue: QueueName) -> Option<mpsc::Receiver<TraceLine>> {
        self.shared.observer.traces.subscribe(queue)
    }

    /// Probes a host on behalf of an operator. Dropping the receiver cancels the probe.
    #[must_use]
    pub fn visit(&self, options: ProbeOptions) -> mpsc::Receiver<ProbeEvent> {
        self.visit_from(options, None)
    }

    /// Like [`Self::visit`], but only from `source` if that is given.
    #[must_use]
    pub fn visit_from(
        &self,
        options: ProbeOptions,
        source: Option<IpAddr>,
    ) -> mpsc::Receiver<ProbeEvent> {
        probe::begin(&self.shared, options, source)
    }

    /// The hosts that `queue` would try from `source`, in order, each with the local address of the
    /// connection if the system has a route to it.
    ///
    /// # Errors
    ///
    /// Returns the reason if no host can be found.
    pub async fn next_hops(
        &self,
        queue: &QueueName,
        source: Option<IpAddr>,
    ) -> Result<Vec<(Candidate, Option<IpAddr>)>, String> {
        probe::next_hops(&self.shared, queue, source).await
    }

    /// Reports the results of connections and lookups to `dependencies`.
    pub fn report_to(&self, dependencies: Arc<dyn Dependencies>) {
        self.shared.routing.dependencies.get_or_init(|| dependencies);
    }

    /// Lets mail that fails on one of `nodes` be tried from another.
    pub fn use_nodes(&self, nodes: Arc<dyn route::nodes::Nodes>) {
        let routing = &self.shared.routing;
        let nodes = Arc::downgrade(routing.nodes.get_or_init(|| nodes));
        routing.mx_cache.set_second_resolver(Box::new(move || {
            let nodes = nodes.upgrade()?;
            let other = nodes.senders().into_iter().find(|node| *node != nodes.me())?;
            Some(nodes.lookups(other).resolver)
        }));
    }

    /// Resolves a queue's route and connects as its mail would, without sending any.
    ///
    /// # Errors
    ///
    /// Returns the reason if no connection can be made.
    pub async fn check_queue(&self, queue: &QueueName) -> Result<(), String> {
        Box::pin(probe::check_queue(&self.shared, queue)).await
    }

    /// Immediately retries the queues whose hosts were unreachable.
    pub fn wake_unreachable(&self) {
        // A queue with a connection that still hangs waits before it opens another.
        let connected = self.connections_by_queue().into_iter().map(|(queue, _)| queue);
        let unreachable = self.shared.schedule.select(|it| it.notified_at.is_some());
        let queues = unreachable.into_iter().chain(connected);
        queues.filter(|queue| self.is_free(queue)).for_each(|queue| self.wake(queue));
    }

    /// The nodes that have a source address.
    #[must_use]
    pub fn locate(&self, source: IpAddr) -> SourceLocation {
        self.shared.routing.egress.places(source)
    }

    /// Whether `source` is a floating address that a node holds or is about to hold.
    #[must_use]
    pub fn fails_over(&self, source: IpAddr) -> bool {
        self.shared.routing.egress.fails_over(source)
    }

    /// Reports what happens to a message on this node, until the receiver is dropped. `domains`
    /// name the queues that may hold it. Returns `None` if too many messages are watched.
    #[must_use]
    pub fn watch(&self, id: MessageId, domains: Vec<String>) -> Option<mpsc::Receiver<WatchEvent>> {
        self.shared.store.watches.subscribe(id, domains)
    }

    /// Whether the queue could send now, judging by pause rules, back-off mode and its source
    /// addresses. No connection is attempted.
    #[must_use]
    pub fn is_free(&self, queue: &QueueName) -> bool {
        can_send::can_send_now(&self.shared, queue)
    }

    /// The recipients of a new message that their pool diverts from a blocked member, by index,
    /// each with its new queue.
    #[must_use]
    pub fn divert_new(&self, config: &Config, envelope: &Envelope) -> Vec<(usize, QueueName)> {
        pool_routing::divert_new(&self.shared, config, envelope)
    }

    /// Decides the diversions of pools while this node leads the meta group, and moves the queued
    /// mail that they concern. Runs until delivery stops.
    pub fn route_around_blocks(&self, meta: Arc<dyn Meta>) -> impl Future<Output = ()> + use<> {
        let shared = Arc::clone(&self.shared);
        async move {
            tokio::select! {
                () = shared.runtime.stopped() => {}
                () = pool_routing::leader::run(&shared, meta.as_ref()) => {}
                () = pool_routing::mover::run(&shared) => {}
            }
        }
    }

    /// Immediately retries a queue that is waiting because its hosts were unreachable.
    pub fn wake(&self, queue: QueueName) {
        self.shared.routing.mx_cache.retry_failures();
        self.notify_scheduler(RetryNow(queue));
    }

    /// Moves the given recipients to the virtual MTAs `to`, round-robin, and returns how many were
    /// moved. Recipients in flight are not moved.
    pub async fn reroute(&self, messages: Vec<(Locator, Vec<u16>)>, to: &[String]) -> u64 {
        manual_reroute::reroute(&self.shared.store, &self.shared.config, messages, to).await
    }

    /// Stops the deliveries to recipients that are about to be removed, where that is possible.
    pub fn withdraw(&self, targets: &[Target]) -> Withdrawal {
        let keys = targets.iter().map(|target| (target.locator, target.recipient));
        self.shared.store.claims.withdraw(keys.collect())
    }

    /// Bounces the given recipients with `outcome`, and queues the DSNs for their senders.
    /// Recipients in flight are not bounced.
    ///
    /// # Errors
    ///
    /// Fails if a result was not committed. The recipients bounced so far have their DSNs.
    pub async fn bounce_targets(
        &self,
        targets: Vec<Target>,
        outcome: &convoy_message::Outcome,
    ) -> Result<BounceResult, ReportError> {
        let config = self.shared.config.load_full();
        manual_bounce::bounce(&self.shared.store, &config, targets, outcome).await
    }

    /// Shares the list of hosts with broken TLS with the other nodes. Runs until delivery stops.
    pub fn share_broken_tls(&self, meta: Arc<dyn Meta>) -> impl Future<Output = ()> + use<> {
        broken_hosts::share(
            Arc::clone(&self.shared.tls.broken_hosts),
            Arc::clone(&self.shared.runtime),
            meta,
        )
    }

    /// Shares back-off modes and disabled source addresses with the other nodes, and notifies
    /// operators of changes. Runs until delivery stops.
    pub fn share_modes(
        &self,
        meta: Arc<dyn Meta>,
        inbox: Arc<dyn Inbox>,
    ) -> impl Future<Output = ()> + use<> {
        let shared = Arc::clone(&self.shared);
        async move {
            let SharedContext { backoff, config, observer, runtime, .. } = &*shared;
            sync_with_cluster(backoff, config, &observer.status, runtime, meta, inbox).await;
        }
    }

    /// Lifts the restrictions that replies have caused for a floating address on a node, once
    /// `has_failed_on` says that it has left that node for its failures. Runs until delivery stops.
    pub fn follow_moves<F: Fn(IpAddr, NodeId) -> bool>(
        &self,
        meta: &dyn Meta,
        has_failed_on: F,
    ) -> impl Future<Output = ()> + use<F> {
        let (shared, floating) = (Arc::clone(&self.shared), meta.floating());
        async move {
            tokio::select! {
                () = shared.runtime.stopped() => {}
                () = shared.backoff.follow_moves(floating, has_failed_on) => {}
            }
        }
    }

    /// Runs this node's part of adaptive shaping until delivery stops.
    pub fn shape(
        &self,
        meta: Arc<dyn Meta>,
        peers: Arc<dyn Peers>,
    ) -> impl Future<Output = ()> + use<> {
        let SharedContext { shaping, limits, runtime, .. } = &*self.shared;
        let (shaping, limits) = (Arc::clone(shaping), Arc::clone(limits));
        shaping::driver::run(shaping, limits, Arc::clone(runtime), meta, peers)
    }

    /// Retries and releases the mail that waves of refusals hold, until delivery stops.
    pub fn follow_waves(
        &self,
        meta: Arc<dyn Meta>,
        peers: Arc<dyn Peers>,
        past: Arc<dyn PastDeliveries>,
    ) -> impl Future<Output = ()> + use<> {
        self.shared.waves.ports.get_or_init(|| waves::Ports { meta, peers, past });
        bulk::wave_mail::run(Arc::clone(&self.shared))
    }

    /// Counts a bounce that has arrived by mail, and whose row suppresses its recipient.
    pub fn count_bounce(&self, row: &convoy_message::Record) {
        let waves = &self.shared.waves;
        if let Some(sum) = waves::mail::bounce_by_mail(row, &self.shared.config.load()) {
            waves.add(sum);
        }
    }

    /// The gRPC service that counts refusals, for the cluster listener.
    #[must_use]
    pub fn refusals_service(&self) -> RefusalsServer<RefusalsService> {
        let (waves, config) = (Arc::clone(&self.shared.waves), Arc::clone(&self.shared.config));
        RefusalsServer::new(RefusalsService { waves, config })
    }

    /// Proposes the holds of warm-up quotas that this node's replies call for, until it is dropped.
    pub fn hold_warm_ups(&self, meta: Arc<dyn Meta>) -> impl Future<Output = ()> + use<> {
        let requests = Arc::clone(&self.shared.warm_up);
        async move { requests.run(&*meta).await }
    }

    /// The gRPC service of adaptive shaping, for the cluster listener.
    #[must_use]
    pub fn shaping_reports(&self) -> ShapingServer<ShapingService> {
        ShapingService::server(Arc::clone(&self.shared.shaping))
    }

    /// The hosts with broken TLS that this node has seen and that are not yet in the cluster state.
    #[must_use]
    pub fn broken_tls(&self) -> Vec<BrokenHost> {
        self.shared.tls.broken_hosts.own()
    }

    /// The queues whose last attempt to log in met an unverified host, with the host and the fault.
    #[must_use]
    pub fn unverified_logins(&self) -> Vec<(QueueName, String)> {
        let mut known = self.shared.tls.unverified_logins.lock();
        known.iter_mut().map(|(queue, text)| (queue.clone(), text.clone())).collect()
    }

    /// Removes this node's own broken-TLS entries for a host name or address (`*` for all). Returns
    /// how many were removed.
    pub async fn forget_broken_tls(&self, word: &str) -> u64 {
        self.shared.tls.broken_hosts.forget(word).await
    }

    /// Outbound TLS statistics for the last hour.
    #[must_use]
    pub fn tls_lately(&self) -> RecentTlsStats {
        self.shared.tls.stats.last_hour()
    }

    /// Outbound TLS statistics since startup.
    #[must_use]
    pub fn tls_since_start(&self) -> TlsStats {
        self.shared.tls.stats.since_start()
    }

    /// Announces that the leadership of `group` is about to move, or else that the node is about to
    /// stop. Until the result is dropped, servers that are slow for every message get no more.
    #[must_use]
    pub fn announce_switch(&self, group: Option<GroupId>) -> PendingSwitch {
        self.shared.store.in_flight.announce(group.map_or(Switch::Stop, Switch::Group))
    }

    /// How long each transaction of `group`, or of any group, has waited since its final dot.
    #[must_use]
    pub fn unanswered(&self, group: Option<GroupId>) -> Vec<Duration> {
        self.shared.store.in_flight.finishing(group).iter().map(|since| since.elapsed()).collect()
    }

    /// Resolves when no transaction of `group` has an uncommitted result. Transactions in flight
    /// may finish; slow ones are cancelled if they have not sent their final dot. The queue is
    /// responsible for preventing new transactions.
    pub async fn idle(&self, group: GroupId) {
        let in_flight = &self.shared.store.in_flight;
        let finished = async {
            while in_flight.any_of(group) {
                tokio::time::sleep(IDLE_POLL).await;
            }
        };
        if tokio::time::timeout(CANCEL_AFTER, finished).await.is_ok() {
            return;
        }
        let cancelled = in_flight.cancel(group);
        if cancelled > 0 {
            tracing::info!(
                "{group}: cancelled {cancelled} transactions, the next leader will send their \
                 messages"
            );
        }
        while !in_flight.finishing(Some(group)).is_empty() {
            tokio::time::sleep(IDLE_POLL).await;
        }
    }

    /// Stops delivery gracefully: no new work starts, and each session finishes its current message
    /// and quits. Resolves when the last session has ended.
    pub async fn stop(&self) {
        self.shared.runtime.stop();
        self.notify_scheduler(SettingsChanged);
        let mut sessions = self.sessions.lock().await;
        while sessions.recv().await.is_some() {}
    }

    fn notify_scheduler<M>(&self, message: M)
    where
        M: actix::Message<Result = ()> + Send + 'static,
        Scheduler: actix::Handler<M>,
    {
        let scheduler = self.scheduler.lock().clone();
        self.arbiter.spawn(async move {
            // If the scheduler has died, its replacement rechecks every queue.
            let _gone = scheduler.send(message).await;
        });
    }
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
