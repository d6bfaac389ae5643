//! Outbound: scheduler, destinations, sessions, limits and routes.
//!
//! The scheduler knows which queue has work when. It starts one destination per queue with work;
//! a destination reads the queue page by page, keeps to its limits, and gives batches to sessions.
//! A session is a task with one connection and one [`crate::smtp::client::Client`]; it reports
//! what it did to the queue. `message` lists what they say to each other.
//!
//! Refuses to send what another node is responsible for: every transaction asks
//! [`crate::queue::door::Work::may_send`] before its start and before its end.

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
use convoy_message::{TlsLately, TlsTally};
use convoy_state::activity::Activity;
use convoy_state::api::{Inbox, Meta};
use convoy_state::meta::model::BrokenHost;
use convoy_state::model::Wake;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::bulk::{manual_reroute, no_source_ip};
pub use self::context::Doors;
use self::context::Environment;
use self::destination::can_send;
use self::messages::{Changed, Hasten, NewWork, Restrained};
pub use self::observe::status::Counters;
pub use self::observe::trace::TraceLine;
use self::route::probe;
pub use self::route::probe::{Sight, Visit};
use self::scheduler::{Scheduler, retry_on_new_mail, tls_blocked};
use self::tls::broken_hosts;

/// Between looks at new work.
const GATHER: Duration = Duration::from_millis(2);
/// How often the scheduler is looked after.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a hand-over waits for transactions that have not come to their final dot.
const CALL_OFF_AFTER: Duration = Duration::from_secs(3);
/// How often a hand-over looks whether work on a group has ended.
const IDLE_POLL: Duration = Duration::from_millis(10);

/// Outbound delivery of this node.
pub struct Delivery {
    env: Arc<Environment>,
    scheduler: Arc<Mutex<Addr<Scheduler>>>,
    arbiter: ArbiterHandle,
    /// Ends when the last session has.
    sessions: tokio::sync::Mutex<mpsc::Receiver<()>>,
}

impl Delivery {
    /// Starts delivery on the threads of `arbiters`.
    ///
    /// # Panics
    ///
    /// When `arbiters` is empty.
    #[must_use]
    pub fn start(config: Arc<ArcSwap<Config>>, doors: Doors, arbiters: Vec<ArbiterHandle>) -> Self {
        let arbiter = arbiters.first().expect("delivery needs a thread").clone();
        let (alive, sessions) = mpsc::channel(1);
        let env = Arc::new(Environment::new(config, doors, arbiters, alive));
        let scheduler = Arc::new(Mutex::new(start_scheduler(&env, &arbiter)));
        arbiter.spawn(supervise(Arc::clone(&env), Arc::clone(&scheduler), arbiter.clone()));
        arbiter.spawn(keep_limits(Arc::clone(&env)));
        Self { env, scheduler, arbiter, sessions: tokio::sync::Mutex::new(sessions) }
    }

    /// Takes a new configuration to use: files of TLS are read again, limits and settings hold
    /// from the next connection or message on.
    pub fn config_changed(&self) {
        self.env.limits.reconfigure(&self.env.config.load());
        self.env.connectors.clear();
        self.env.broken_tls.clear();
        self.env.signer.config_changed();
        self.env.forget_turns(&self.env.config.load());
        self.env.stranded.look_again();
        self.tell(Changed);
    }

    /// Files that TLS towards servers uses have changed: they are read for the next connection.
    pub fn tls_files_changed(&self) {
        self.env.connectors.clear();
    }

    /// Figures of the node.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.env.board.counters
    }

    /// DKIM signatures made since the start, and those that were asked for and not made.
    #[must_use]
    pub fn signatures(&self) -> (u64, u64) {
        self.env.signer.counts()
    }

    /// What is known about queues: connections, last errors, recent events, when they go on.
    #[must_use]
    pub fn activity(&self) -> HashMap<QueueName, Activity> {
        let mut known = self.env.board.activity();
        let agenda = self.env.agenda.lock();
        for (queue, activity) in &mut known {
            activity.next_due = agenda.due(queue);
        }
        known
    }

    /// Is nothing of the queue due, now or later? Its recipients, if it has any, are held then, or their
    /// job is paused.
    #[must_use]
    pub fn is_on_hold(&self, queue: &QueueName) -> bool {
        self.env.agenda.lock().is_on_hold(queue)
    }

    /// The dialogue of the queue's next connection. The channel is bounded: a reader that is too
    /// slow misses lines. None when too many operators wait already.
    #[must_use]
    pub fn trace(&self, queue: QueueName) -> Option<mpsc::Receiver<TraceLine>> {
        self.env.traces.subscribe(queue)
    }

    /// Looks at a host as an operator asks for it. Dropping the receiver ends it.
    #[must_use]
    pub fn visit(&self, visit: Visit) -> mpsc::Receiver<Sight> {
        probe::begin(&self.env, visit)
    }

    /// Could mail of this queue be sent now, as far as operators and receivers have said? Nothing is
    /// tried to find out.
    #[must_use]
    pub fn is_free(&self, queue: &QueueName) -> bool {
        can_send::is_free(&self.env, queue)
    }

    /// Tries a queue now that waits because its hosts could not be reached.
    pub fn wake(&self, queue: QueueName) {
        self.tell(Hasten(queue));
    }

    /// Lets these recipients go on by other virtual MTAs, which take turns. Gives how many do: those that
    /// are being sent stay.
    pub async fn reroute(&self, messages: Vec<(Locator, Vec<u16>)>, to: &[String]) -> u64 {
        manual_reroute::reroute(&self.env, messages, to).await
    }

    /// Shares the memory of hosts whose TLS is broken with the other nodes, until delivery stops.
    pub fn share_broken_tls(&self, meta: Arc<dyn Meta>) -> impl Future<Output = ()> + use<> {
        broken_hosts::share(Arc::clone(&self.env), meta)
    }

    /// Shares back-off mode and disabled source addresses with the other nodes, and tells operators
    /// of them, until delivery stops.
    pub fn share_modes(
        &self,
        meta: Arc<dyn Meta>,
        inbox: Arc<dyn Inbox>,
    ) -> impl Future<Output = ()> + use<> {
        backoff::follow(Arc::clone(&self.env), meta, inbox)
    }

    /// Hosts whose TLS is broken that this node alone knows of.
    #[must_use]
    pub fn broken_tls(&self) -> Vec<BrokenHost> {
        self.env.broken_tls.own()
    }

    /// Forgets those of a name or address, `*` for all; gives how many.
    pub async fn forget_broken_tls(&self, word: &str) -> u64 {
        self.env.broken_tls.forget(word).await
    }

    /// What happened with TLS in the last hour.
    #[must_use]
    pub fn tls_lately(&self) -> TlsLately {
        self.env.tls_log.lately()
    }

    /// What happened with TLS since the start.
    #[must_use]
    pub fn tls_since_start(&self) -> TlsTally {
        self.env.tls_log.since_start()
    }

    /// Resolves when no transaction of `group` has an outcome that is not on record: those under
    /// way are finished, or called off before their final dot when they take long. New ones are
    /// the queue's to keep back.
    pub async fn idle(&self, group: GroupId) {
        let under_way = &self.env.under_way;
        let finished = async {
            while under_way.any_of(group) {
                tokio::time::sleep(IDLE_POLL).await;
            }
        };
        if tokio::time::timeout(CALL_OFF_AFTER, finished).await.is_ok() {
            return;
        }
        let called_off = under_way.call_off(group);
        if called_off > 0 {
            tracing::info!("{group}: {called_off} transactions are left to the next leader");
        }
        while under_way.any_finishing(group) {
            tokio::time::sleep(IDLE_POLL).await;
        }
    }

    /// Ends delivery in order: no new work, sessions finish their message and quit. Resolves when
    /// the last one has.
    pub async fn stop(&self) {
        self.env.stopping.send_replace(true);
        drop(self.env.sessions.lock().take());
        self.tell(Changed);
        let mut sessions = self.sessions.lock().await;
        while sessions.recv().await.is_some() {}
    }

    fn tell<M>(&self, message: M)
    where
        M: actix::Message<Result = ()> + Send + 'static,
        Scheduler: actix::Handler<M>,
    {
        let scheduler = self.scheduler.lock().clone();
        self.arbiter.spawn(async move {
            // A scheduler that is gone is replaced by one that looks at everything.
            let _gone = scheduler.send(message).await;
        });
    }
}

fn start_scheduler(env: &Arc<Environment>, arbiter: &ArbiterHandle) -> Addr<Scheduler> {
    let env = Arc::clone(env);
    Scheduler::start_in_arbiter(arbiter, move |_| Scheduler::new(env))
}

/// Brings new work and changed switches to the scheduler, and starts it again when it is gone.
async fn supervise(
    env: Arc<Environment>,
    scheduler: Arc<Mutex<Addr<Scheduler>>>,
    arbiter: ArbiterHandle,
) {
    let mut switches = env.switches.clone();
    let mut addresses = env.egress.changes();
    let mut proxies = env.proxies.returns();
    let mut stranded = Vec::new();
    let (mut undelivered, mut must_tell) = (Arc::<[Wake]>::default(), false);
    let mut restrained = BTreeSet::new();
    let mut next_look = tokio::time::Instant::now();
    loop {
        let address = scheduler.lock().clone();
        if !address.connected() {
            tracing::error!("the scheduler failed unexpectedly and is started again");
            *scheduler.lock() = start_scheduler(&env, &arbiter);
            continue;
        }
        if !undelivered.is_empty() {
            if address.send(NewWork(Arc::clone(&undelivered))).await.is_ok() {
                undelivered = Arc::default();
            }
            continue;
        }
        if must_tell {
            must_tell = address.send(Changed).await.is_err();
            continue;
        }
        if !restrained.is_empty() {
            // One that is gone is replaced by one whose queues find out by themselves.
            let _gone = address.send(Restrained(std::mem::take(&mut restrained))).await;
            continue;
        }
        if let Some(queue) = stranded.pop() {
            // A scheduler that is gone is replaced by one that looks at everything.
            let _gone = address.send(Hasten(queue)).await;
            continue;
        }
        tokio::select! {
            () = env.stopped() => return,
            // Under load, one look for all that comes within it: it goes through all actors.
            wakes = async {
                tokio::time::sleep_until(next_look).await;
                env.work.wakes().await
            } => {
                next_look = tokio::time::Instant::now() + GATHER;
                no_source_ip::follow(&env, &wakes);
                tls_blocked::follow(&env, &scheduler, &wakes);
                retry_on_new_mail::follow(&env, &scheduler, &wakes);
                undelivered = wakes.into();
            }
            changed = switches.changed() => match changed {
                Ok(()) => must_tell = true,
                Err(_) => return,
            },
            // The sender lives as long as the environment.
            Ok(()) = addresses.changed() => stranded = env.stranded.take(),
            Ok(()) = proxies.changed() => stranded = env.stranded.take(),
            changed = env.modes.changed() => {
                // An address that is enabled again may be what a queue waits for.
                if changed.iter().any(|subject| subject.source.is_some()) {
                    stranded = env.stranded.take();
                }
                restrained = changed;
            }
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
        }
    }
}

/// Lets connections begin or end when shares of limits change.
async fn keep_limits(env: Arc<Environment>) {
    let mut changed = env.limits.changed();
    loop {
        tokio::select! {
            () = env.stopped() => return,
            change = changed.changed() => if change.is_err() { return },
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
        }
        env.limits.settle();
    }
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
