//! Outbound delivery: scheduler, destinations, sessions, limits and routing.
//!
//! The scheduler tracks when each queue has mail due and starts one destination actor per active
//! queue. A destination reads its queue page by page, enforces the queue's limits, and hands
//! batches to sessions. A session is a task with one connection and one
//! [`crate::smtp::client::Client`]; it commits its delivery results to the queue. The module
//! `messages` defines the messages that they exchange.
//!
//! A node never sends mail for which another node is responsible: every transaction checks
//! [`crate::queue::door::Work::may_send`] before it starts and before it ends.

mod backoff;
mod bulk;
mod content;
mod context;
mod destination;
pub mod limits;
mod messages;
mod observe;
mod outcome;
pub mod route;
mod scheduler;
mod session;
mod tls;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor as _, Addr};
use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_config::Config;
use convoy_message::{RecentTlsStats, TlsStats};
use convoy_state::activity::Activity;
use convoy_state::api::{Inbox, Meta};
use convoy_state::meta::model::BrokenHost;
use convoy_state::model::Wake;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::bulk::{manual_reroute, no_source_ip};
pub use self::context::DeliveryDeps;
use self::context::Environment;
use self::destination::can_send;
use self::messages::{BackoffChanged, NewWork, RetryNow, SettingsChanged};
pub use self::observe::status::Counters;
pub use self::observe::trace::TraceLine;
use self::route::probe;
pub use self::route::probe::{ProbeEvent, ProbeOptions};
use self::scheduler::{Scheduler, retry_on_new_mail, tls_blocked};
use self::tls::broken_hosts;

/// Minimum interval between polls for new work, so that wake-ups are batched.
const WAKE_BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// How often the supervisor checks that the scheduler is still running.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a leadership transfer waits before it cancels transactions that have not sent their
/// final dot.
const CANCEL_AFTER: Duration = Duration::from_secs(3);
/// How often a leadership transfer checks whether a group still has transactions in flight.
const IDLE_POLL: Duration = Duration::from_millis(10);

/// Outbound delivery of this node.
pub struct Delivery {
    env: Arc<Environment>,
    scheduler: Arc<Mutex<Addr<Scheduler>>>,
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
        doors: DeliveryDeps,
        arbiters: Vec<ArbiterHandle>,
    ) -> Self {
        let arbiter = arbiters.first().expect("delivery needs a thread").clone();
        let (alive, sessions) = mpsc::channel(1);
        let env = Arc::new(Environment::new(config, doors, arbiters, alive));
        let scheduler = Arc::new(Mutex::new(start_scheduler(&env, &arbiter)));
        arbiter.spawn(supervise(Arc::clone(&env), Arc::clone(&scheduler), arbiter.clone()));
        arbiter.spawn(enforce_limits(Arc::clone(&env)));
        Self { env, scheduler, arbiter, sessions: tokio::sync::Mutex::new(sessions) }
    }

    /// Applies a reloaded configuration. TLS files are read again; limits and settings take effect
    /// from the next connection or message.
    pub fn config_changed(&self) {
        self.env.limits.reconfigure(&self.env.config.load());
        self.env.connectors.clear();
        self.env.broken_tls.clear();
        self.env.signer.config_changed();
        self.env.forget_turns(&self.env.config.load());
        self.env.stranded.reset_scans();
        self.notify_scheduler(SettingsChanged);
    }

    /// Notifies delivery that its outbound TLS files have changed. They are read again for the next
    /// connection.
    pub fn tls_files_changed(&self) {
        self.env.connectors.clear();
    }

    /// The delivery counters of this node.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.env.board.counters
    }

    /// The number of DKIM signatures made since startup, and the number that were requested but
    /// could not be made.
    #[must_use]
    pub fn signatures(&self) -> (u64, u64) {
        self.env.signer.counts()
    }

    /// The status of each queue: connections, last error, recent events and next due time.
    #[must_use]
    pub fn activity(&self) -> HashMap<QueueName, Activity> {
        let mut known = self.env.board.activity();
        let agenda = self.env.agenda.lock();
        for (queue, activity) in &mut known {
            activity.next_due = agenda.due(queue);
        }
        known
    }

    /// Whether the queue has nothing due, now or later. Any recipients in it are then on hold or
    /// belong to a paused job.
    #[must_use]
    pub fn is_on_hold(&self, queue: &QueueName) -> bool {
        self.env.agenda.lock().is_on_hold(queue)
    }

    /// Subscribes to the SMTP transcript of the queue's next connection. The channel is bounded, so
    /// a slow reader misses lines. Returns `None` if there are too many subscribers.
    #[must_use]
    pub fn trace(&self, queue: QueueName) -> Option<mpsc::Receiver<TraceLine>> {
        self.env.traces.subscribe(queue)
    }

    /// Probes a host on behalf of an operator. Dropping the receiver cancels the probe.
    #[must_use]
    pub fn visit(&self, visit: ProbeOptions) -> mpsc::Receiver<ProbeEvent> {
        probe::begin(&self.env, visit)
    }

    /// Whether the queue could send now, judging by pause rules, back-off mode and its source
    /// addresses. No connection is attempted.
    #[must_use]
    pub fn is_free(&self, queue: &QueueName) -> bool {
        can_send::can_send_now(&self.env, queue)
    }

    /// Immediately retries a queue that is waiting because its hosts were unreachable.
    pub fn wake(&self, queue: QueueName) {
        self.notify_scheduler(RetryNow(queue));
    }

    /// Moves the given recipients to the virtual MTAs `to`, round-robin, and returns how many were
    /// moved. Recipients in flight are not moved.
    pub async fn reroute(&self, messages: Vec<(Locator, Vec<u16>)>, to: &[String]) -> u64 {
        manual_reroute::reroute(&self.env, messages, to).await
    }

    /// Shares the list of hosts with broken TLS with the other nodes. Runs until delivery stops.
    pub fn share_broken_tls(&self, meta: Arc<dyn Meta>) -> impl Future<Output = ()> + use<> {
        broken_hosts::share(Arc::clone(&self.env), meta)
    }

    /// Shares back-off modes and disabled source addresses with the other nodes, and notifies
    /// operators of changes. Runs until delivery stops.
    pub fn share_modes(
        &self,
        meta: Arc<dyn Meta>,
        inbox: Arc<dyn Inbox>,
    ) -> impl Future<Output = ()> + use<> {
        backoff::sync_with_cluster(Arc::clone(&self.env), meta, inbox)
    }

    /// The hosts with broken TLS that this node has seen and that are not yet in the cluster state.
    #[must_use]
    pub fn broken_tls(&self) -> Vec<BrokenHost> {
        self.env.broken_tls.own()
    }

    /// Removes this node's own broken-TLS entries for a host name or address (`*` for all). Returns
    /// how many were removed.
    pub async fn forget_broken_tls(&self, word: &str) -> u64 {
        self.env.broken_tls.forget(word).await
    }

    /// Outbound TLS statistics for the last hour.
    #[must_use]
    pub fn tls_lately(&self) -> RecentTlsStats {
        self.env.tls_log.last_hour()
    }

    /// Outbound TLS statistics since startup.
    #[must_use]
    pub fn tls_since_start(&self) -> TlsStats {
        self.env.tls_log.since_start()
    }

    /// Resolves when no transaction of `group` has an uncommitted result. Transactions in flight
    /// may finish; slow ones are cancelled if they have not sent their final dot. The queue is
    /// responsible for preventing new transactions.
    pub async fn idle(&self, group: GroupId) {
        let under_way = &self.env.under_way;
        let finished = async {
            while under_way.any_of(group) {
                tokio::time::sleep(IDLE_POLL).await;
            }
        };
        if tokio::time::timeout(CANCEL_AFTER, finished).await.is_ok() {
            return;
        }
        let called_off = under_way.cancel(group);
        if called_off > 0 {
            tracing::info!(
                "{group}: cancelled {called_off} transactions, the next leader will send their \
                 messages"
            );
        }
        while under_way.any_finishing(group) {
            tokio::time::sleep(IDLE_POLL).await;
        }
    }

    /// Stops delivery gracefully: no new work starts, and each session finishes its current message
    /// and quits. Resolves when the last session has ended.
    pub async fn stop(&self) {
        self.env.stopping.send_replace(true);
        drop(self.env.sessions.lock().take());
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

fn start_scheduler(env: &Arc<Environment>, arbiter: &ArbiterHandle) -> Addr<Scheduler> {
    let env = Arc::clone(env);
    Scheduler::start_in_arbiter(arbiter, move |_| Scheduler::new(env))
}

/// Forwards new work and changes of pause rules to the scheduler, and restarts the scheduler if it
/// dies.
async fn supervise(
    env: Arc<Environment>,
    scheduler: Arc<Mutex<Addr<Scheduler>>>,
    arbiter: ArbiterHandle,
) {
    let mut switches = env.switches.clone();
    let mut addresses = env.egress.changes();
    let mut proxies = env.proxies.recoveries();
    let mut stranded = Vec::new();
    let (mut undelivered, mut must_notify) = (Arc::<[Wake]>::default(), false);
    let mut backoff_changes = BTreeSet::new();
    let mut next_poll = tokio::time::Instant::now();
    loop {
        let address = scheduler.lock().clone();
        if !address.connected() {
            tracing::error!("the scheduler failed unexpectedly, restarting it");
            *scheduler.lock() = start_scheduler(&env, &arbiter);
            continue;
        }
        if !undelivered.is_empty() {
            if address.send(NewWork(Arc::clone(&undelivered))).await.is_ok() {
                undelivered = Arc::default();
            }
            continue;
        }
        if must_notify {
            must_notify = address.send(SettingsChanged).await.is_err();
            continue;
        }
        if !backoff_changes.is_empty() {
            // If the scheduler has died, the destinations of its replacement read the current mode
            // themselves.
            let _gone = address.send(BackoffChanged(std::mem::take(&mut backoff_changes))).await;
            continue;
        }
        if let Some(queue) = stranded.pop() {
            // If the scheduler has died, its replacement rechecks every queue.
            let _gone = address.send(RetryNow(queue)).await;
            continue;
        }
        tokio::select! {
            () = env.stopped() => return,
            // Under load, collect all wake-ups of one interval into one message, because it passes
            // through every actor.
            wakes = async {
                tokio::time::sleep_until(next_poll).await;
                env.work.wakes().await
            } => {
                next_poll = tokio::time::Instant::now() + WAKE_BATCH_INTERVAL;
                no_source_ip::on_new_work(&env, &wakes);
                tls_blocked::on_new_work(&env, &scheduler, &wakes);
                retry_on_new_mail::on_new_work(&env, &scheduler, &wakes);
                undelivered = wakes.into();
            }
            changed = switches.changed() => match changed {
                Ok(()) => must_notify = true,
                Err(_) => return,
            },
            // Never fails: the sender lives as long as the environment.
            Ok(()) = addresses.changed() => stranded = env.stranded.take(),
            Ok(()) = proxies.changed() => stranded = env.stranded.take(),
            changed = env.modes.changed() => {
                // A queue may be waiting for a source address that has just been re-enabled.
                if changed.iter().any(|subject| subject.source.is_some()) {
                    stranded = env.stranded.take();
                }
                backoff_changes = changed;
            }
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
        }
    }
}

/// Grants or revokes connection slots whenever this node's share of a limit changes.
async fn enforce_limits(env: Arc<Environment>) {
    let mut changed = env.limits.changed();
    loop {
        tokio::select! {
            () = env.stopped() => return,
            change = changed.changed() => if change.is_err() { return },
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
        }
        env.limits.rebalance();
    }
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
