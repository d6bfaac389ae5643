//! The scheduler actor, one per node, which starts a destination for each queue that has work due.
//!
//! It owns the sets of active and paused queues. Due times are kept in `DueQueues`, which outlives
//! the actor. It handles [`NewWork`], [`Idle`], `SettingsChanged` and `RetryNow`, and sends
//! [`FromScheduler`] to destinations.

pub(crate) mod new_mail;

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr, AsyncContext as _, Context, Handler, SpawnHandle};
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_base::serial::{Part, Scope};
use convoy_state::meta::queue_pattern::{PauseMatcher, QueuePattern};
use convoy_state::meta::throttle::ThrottleTarget;
use convoy_state::model::Wake;

use crate::context::SharedContext;
use crate::destination::Destination;
use crate::messages::{BackoffChanged, FromScheduler, Idle, NewWork, RetryNow, SettingsChanged};
use crate::queue_context::QueueContext;
use crate::runtime::start_actor;
use crate::schedule::due_queues::QueueSchedule;

/// Maximum number of queues started in one pass.
const START_MAX: usize = 1000;
/// How often to check for destinations that have died.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Retry delay after a destination's mailbox was full.
const MAILBOX_RETRY: Duration = Duration::from_millis(200);

/// A running destination.
struct ActiveDestination {
    address: Addr<Destination>,
    /// Tells this destination from earlier ones of the same queue.
    number: u64,
    /// The number of messages sent to it.
    sent: u64,
}

impl ActiveDestination {
    /// Returns false if the destination's mailbox is full or it has stopped.
    fn send(&mut self, message: FromScheduler) -> bool {
        let is_sent = self.address.try_send(message).is_ok();
        self.sent += u64::from(is_sent);
        is_sent
    }

    /// Tells the destination that its settings have changed. Returns false if its mailbox is full.
    fn refresh(&mut self) -> bool {
        self.send(FromScheduler::Refresh) || !self.address.connected()
    }
}

/// The actor that starts and wakes the destinations of this node.
pub(crate) struct Scheduler {
    shared: Arc<SharedContext>,
    live: HashMap<QueueName, ActiveDestination>,
    /// The number of destinations started so far.
    started: u64,
    /// The queues that were paused when they came due. New mail can start such a queue before the
    /// scheduler learns of the resume, so the index cannot tell which they are.
    parked: HashSet<QueueName>,
    /// Whether some destination still has to be sent a `Refresh`.
    must_refresh: bool,
    /// When to next check for destinations that have died.
    next_watch: Instant,
    timer: Option<SpawnHandle>,
}

impl Scheduler {
    pub(crate) fn new(shared: Arc<SharedContext>) -> Self {
        let (live, parked, next_watch) = (HashMap::new(), HashSet::new(), monotonic());
        Self { shared, live, started: 0, parked, must_refresh: false, next_watch, timer: None }
    }

    /// Makes the queues due immediately, to be read from their beginning in all partitions that
    /// this node leads.
    fn retry_now(&self, queues: impl IntoIterator<Item = QueueName>) {
        let groups: Vec<_> = self.shared.store.source.led().iter().map(|it| it.0).collect();
        let mut due_queues = self.shared.schedule.due_queues.lock();
        for queue in queues {
            due_queues.retry_now(&queue, &groups);
        }
    }

    /// Starts or wakes the destinations of all queues that are due.
    fn run(&mut self, ctx: &mut Context<Self>) {
        let now = monotonic();
        // Check for dead destinations only once per `WATCH_INTERVAL`, because the check visits
        // every destination and there may be thousands.
        if self.next_watch <= now {
            self.next_watch = now + WATCH_INTERVAL;
            self.restart_dead();
        }
        if self.must_refresh {
            self.refresh();
        }
        let due = self.shared.schedule.due_queues.lock().take_due(Timestamp::now(), START_MAX);
        let held = PauseMatcher::new(&self.shared.store.pause_rules.borrow());
        let mut is_full = false;
        for (queue, rest) in due {
            let Some(live) = self.live.get_mut(&queue) else {
                match held.paused_with(&queue, &self.shared.config.load().shared_queues(&queue)) {
                    Some(_) => self.parked.extend([queue]),
                    None => self.start(&queue, rest, ctx),
                }
                continue;
            };
            for (group, due) in rest.due {
                if !live.send(FromScheduler::Work { group, due, arrivals: None }) {
                    self.shared.schedule.due_queues.lock().add_work(&queue, group, due);
                    // A failed send may mean that the destination has died, so check soon.
                    (is_full, self.next_watch) = (true, now);
                }
            }
        }
        let next = self.shared.schedule.due_queues.lock().next();
        self.arm_timer(next, is_full, ctx);
    }

    /// Forwards due work directly to a running destination. Returns false if the work must go
    /// through the due-time index instead.
    fn forward(&mut self, wake: &Wake, now: Timestamp) -> bool {
        let live = self.live.get_mut(&wake.queue).filter(|_| wake.due <= now);
        let Wake { group, due, ref arrivals, .. } = *wake;
        live.is_some_and(|it| {
            it.send(FromScheduler::Work { group, due, arrivals: arrivals.clone() })
        })
    }

    /// Starts the destinations of empty queues that have new mail, so that it can be forwarded to
    /// them and need not be read from the store. Most mail for small domains arrives this way.
    fn start_empty(&mut self, wakes: &[Wake], now: Timestamp, ctx: &Context<Self>) {
        let shared = Arc::clone(&self.shared);
        let held = LazyCell::new(|| PauseMatcher::new(&shared.store.pause_rules.borrow()));
        for Wake { queue, due, arrivals, .. } in wakes.iter().take(START_MAX) {
            if arrivals.is_some()
                && *due <= now
                && !self.live.contains_key(queue)
                && held.paused_by(queue).is_none()
                && shared.schedule.due_queues.lock().take_new(queue)
            {
                self.start(queue, QueueSchedule::default(), ctx);
            }
        }
    }

    fn start(&mut self, queue: &QueueName, rest: QueueSchedule, ctx: &Context<Self>) {
        if self.shared.runtime.is_stopping() {
            return;
        }
        self.started += 1;
        let (shared, name) = (Arc::clone(&self.shared), queue.clone());
        let (scheduler, number) = (ctx.address().recipient(), self.started);
        let part = Part::task("destination", Scope::Queue).frequent();
        let address = start_actor(self.shared.runtime.arbiter(), part, move || {
            Destination::new(QueueContext::load(shared, name), scheduler, number, &rest)
        });
        self.live.insert(queue.clone(), ActiveDestination { address, number, sent: 0 });
    }

    /// Finds destinations that have panicked and restarts their queues.
    fn restart_dead(&mut self) {
        let gone = |(_, live): &(&QueueName, &ActiveDestination)| !live.address.connected();
        let gone: Vec<_> = self.live.iter().filter(gone).map(|(q, _)| q.clone()).collect();
        for queue in &gone {
            tracing::error!("{queue}: delivery failed unexpectedly, restarting it");
            self.live.remove(queue);
        }
        self.retry_now(gone);
    }

    fn arm_timer(&mut self, next: Option<Timestamp>, full: bool, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let next = next.map_or(WATCH_INTERVAL, |next| next.since(Timestamp::now()));
        let least = if full { MAILBOX_RETRY } else { Duration::from_millis(1) };
        let watch = self.next_watch.saturating_duration_since(monotonic());
        let wait = next.min(watch).max(least);
        self.timer = Some(ctx.run_later(wait, |this, ctx| {
            this.timer = None;
            this.run(ctx);
        }));
    }

    /// Sends `Refresh` to all destinations.
    fn refresh(&mut self) {
        self.must_refresh = false;
        for live in self.live.values_mut() {
            self.must_refresh |= !live.refresh();
        }
    }
}

impl Actor for Scheduler {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(256);
        // After a restart, recheck the queues that the previous scheduler had taken.
        let taken = self.shared.schedule.due_queues.lock().taken();
        self.retry_now(taken);
        self.run(ctx);
    }
}

impl Handler<NewWork> for Scheduler {
    type Result = ();

    fn handle(&mut self, NewWork(wakes): NewWork, ctx: &mut Self::Context) {
        let now = Timestamp::now();
        self.start_empty(&wakes, now, ctx);
        let others: Vec<&Wake> = wakes.iter().filter(|wake| !self.forward(wake, now)).collect();
        if others.is_empty() && !self.must_refresh {
            return;
        }
        let mut due_queues = self.shared.schedule.due_queues.lock();
        for wake in others {
            due_queues.add_work(&wake.queue, wake.group, wake.due);
        }
        drop(due_queues);
        self.run(ctx);
    }
}

impl Handler<Idle> for Scheduler {
    type Result = bool;

    fn handle(&mut self, idle: Idle, ctx: &mut Self::Context) -> bool {
        let Idle { queue, from, received, schedule: rest } = idle;
        // A destination that stopped without its `Refresh` would leave resumed mail unread.
        if self.must_refresh {
            self.refresh();
        }
        match self.live.get(&queue) {
            Some(live) if live.number != from => return true,
            Some(live) if live.sent != received => return false,
            Some(_) | None => {}
        }
        self.live.remove(&queue);
        self.shared.schedule.due_queues.lock().check_in(&queue, rest);
        self.run(ctx);
        true
    }
}

impl Handler<SettingsChanged> for Scheduler {
    type Result = ();

    fn handle(&mut self, _: SettingsChanged, ctx: &mut Self::Context) {
        self.refresh();
        let with_paused = self.shared.schedule.due_queues.lock().with_paused_jobs();
        let parked = std::mem::take(&mut self.parked);
        self.retry_now(with_paused.into_iter().chain(parked));
        self.run(ctx);
    }
}

impl Handler<BackoffChanged> for Scheduler {
    type Result = ();

    fn handle(&mut self, BackoffChanged(subjects): BackoffChanged, ctx: &mut Self::Context) {
        let of_all = QueueMatcher::new(subjects.iter());
        let (config, now) = (self.shared.config.load_full(), Timestamp::now());
        let is_affected = |queue: &QueueName| {
            of_all.matches(queue) || config.shared_queues(queue).iter().any(|it| of_all.matches(it))
        };
        for (_, live) in self.live.iter_mut().filter(|(queue, _)| is_affected(queue)) {
            // If the mailbox is full, fall back to refreshing all destinations later.
            self.must_refresh |= !live.refresh();
        }
        // Retry queues that left back-off mode, since their delay ends with it, and queues whose
        // mail is now rerouted.
        let of_modes =
            QueueMatcher::new(subjects.iter().filter(|subject| subject.source.is_none()));
        let is_free = |queue: &QueueName| {
            let in_force = self.shared.backoff.effective_settings(&config, queue, now);
            !in_force.in_backoff || in_force.settings.reroute_to.is_some()
        };
        let waiting = |queue: &QueueName| {
            !self.live.contains_key(queue) && of_modes.matches(queue) && is_free(queue)
        };
        let free = self.shared.schedule.due_queues.lock().find(waiting);
        if !free.is_empty() {
            self.retry_now(free);
            self.run(ctx);
        }
    }
}

/// Matches the queues that a set of back-off changes applies to.
struct QueueMatcher<'a> {
    names: HashSet<&'a str>,
    patterns: Vec<QueuePattern>,
}

impl<'a> QueueMatcher<'a> {
    fn new(subjects: impl Iterator<Item = &'a ThrottleTarget>) -> Self {
        let (open, single): (Vec<_>, Vec<_>) =
            subjects.map(|subject| subject.queues.as_str()).partition(|name| name.contains('*'));
        let patterns = open.into_iter().flat_map(QueuePattern::parse).collect();
        Self { names: single.into_iter().collect(), patterns }
    }

    fn matches(&self, queue: &QueueName) -> bool {
        self.names.contains(ThrottleTarget::of(queue, None).queues.as_str())
            || self.patterns.iter().any(|pattern| pattern.matches(queue))
    }
}

impl Handler<RetryNow> for Scheduler {
    type Result = ();

    fn handle(&mut self, RetryNow(queue): RetryNow, ctx: &mut Self::Context) {
        match self.live.get_mut(&queue) {
            // A destination whose mailbox is full is busy, and has no retry delay.
            Some(live) => _ = live.send(FromScheduler::TryNow),
            None => self.retry_now([queue]),
        }
        self.run(ctx);
    }
}
