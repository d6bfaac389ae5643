//! The actor of one queue (`domain/vmta`) while it has work.
//!
//! Owns alone: the queue's position in the store, its limits, which hosts are to be skipped, and
//! its sessions. Takes [`Kick`], [`FromSession`], [`Refresh`], [`TryNow`]; sends batches to
//! sessions and [`Idle`] to the scheduler. It reads from the queue no more than its sessions can
//! take soon. Every change ends in [`Destination::pump`], which decides what to do next.

mod bulk;
pub(crate) mod can_send;
pub(crate) mod claims;
pub(crate) mod cursor;
mod intake;
mod mode;
mod permits;
mod pool;
mod rate_budget;
mod rollup;
mod session_events;
mod skipped_hosts;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext as _, ActorFutureExt as _, Addr, AsyncContext as _, Context, Handler,
    SpawnHandle, WrapFuture as _,
};
use actix_rt::Arbiter;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_config::{Config, DomainSettings};
use tokio::sync::Notify;

use self::cursor::{Batch, Feed};
use self::pool::Slots;
use self::rollup::Home;
use self::skipped_hosts::Hosts;
use crate::context::Environment;
use crate::limits::{OfQueue, Permit};
use crate::messages::{FromSession, Idle, Kick, Refresh, SessionEvent, TryNow};
use crate::scheduler::Scheduler;
use crate::scheduler::due_queues::Rest;

/// Batches kept ready; a page is read when there are fewer.
const READY_LOW: usize = 16;
/// Further connections wait this long at most when one failed and others work.
const CONNECT_HOLD_MAX: Duration = Duration::from_secs(60);
/// After work was lost to another node, or a sweep could not bounce anything.
const PAUSE: Duration = Duration::from_secs(1);
/// How often sessions that ended without a word are looked for.
const HEARTBEAT: Duration = Duration::from_secs(30);
/// An idle session is kept this long at least: a queue at work may have its next message at any moment,
/// and a new connection, with its handshakes, would take longer.
const LULL: Duration = Duration::from_millis(300);
/// The same while there are places for all who want to connect: mail for a thousand domains comes back
/// to each of them once in a while.
const LULL_MAX: Duration = Duration::from_secs(2);
/// An idle session is kept this long for work that only a rate holds back.
const RATE_IDLE_MAX: Duration = Duration::from_secs(10);

/// Can the queue's hosts be reached?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    /// Not known: one connection finds out.
    Probing,
    /// Yes.
    Open,
    /// Not before this time.
    Waiting(Timestamp),
    /// Perhaps, but a reply asked to let the queue wait until then.
    Told(Timestamp),
}

impl Reach {
    /// Until when nothing is tried.
    const fn until(self) -> Option<Timestamp> {
        match self {
            Self::Waiting(until) | Self::Told(until) => Some(until),
            Self::Probing | Self::Open => None,
        }
    }
}

/// The actor.
pub(crate) struct Destination {
    env: Arc<Environment>,
    scheduler: Addr<Scheduler>,
    queue: QueueName,
    config: Arc<Config>,
    settings: Arc<DomainSettings>,
    /// The settings are those of back-off mode, until this time if there is one.
    in_backoff: bool,
    mode_until: Option<Timestamp>,
    /// Virtual MTAs by which its mail goes on; without any it is delivered from here.
    goals: Vec<String>,
    /// What waits for a later time has to move, too.
    must_move: bool,
    home: Home,
    feed: Feed,
    ready: VecDeque<Batch>,
    slots: Slots,
    hosts: Hosts,
    reach: Reach,
    failures: u32,
    set_aside: bool,
    paused: bool,
    kicks: u64,
    limits: OfQueue,
    /// No further connection before this.
    connect_hold: Option<Instant>,
    /// No page before this.
    read_hold: Option<Instant>,
    /// What others held when it was read is read again then.
    again_at: Option<Instant>,
    /// No message before this: the rate.
    message_hold: Option<Instant>,
    /// No look for messages that have waited too long before this.
    sweep_hold: Option<Instant>,
    reading: bool,
    sweeping: bool,
    acquiring: bool,
    /// Rung when it is to ask for a connection anew.
    changed: Arc<Notify>,
    resting: bool,
    /// When it rings.
    timer: Option<(Instant, SpawnHandle)>,
}

impl Destination {
    pub(crate) fn new(
        env: Arc<Environment>,
        scheduler: Addr<Scheduler>,
        queue: QueueName,
        rest: &Rest,
    ) -> Self {
        let config = env.config.load_full();
        let settings = config.queue(&queue.domain, &queue.vmta);
        let mut feed = Feed::new(Arc::clone(&env.claims));
        for (group, due) in &rest.due {
            feed.note(*group, *due);
        }
        let mut destination = Self {
            feed,
            scheduler,
            queue,
            config,
            settings,
            in_backoff: false,
            mode_until: None,
            goals: Vec::new(),
            must_move: false,
            home: Home::Here,
            ready: VecDeque::new(),
            slots: Slots::default(),
            hosts: Hosts::default(),
            reach: Reach::Probing,
            failures: rest.failures,
            set_aside: rest.set_aside,
            paused: false,
            kicks: 0,
            limits: OfQueue::default(),
            connect_hold: None,
            read_hold: None,
            again_at: None,
            message_hold: None,
            sweep_hold: rest.sweep_hold,
            reading: false,
            sweeping: false,
            acquiring: false,
            changed: Arc::default(),
            resting: false,
            timer: None,
            env,
        };
        destination.refresh();
        destination
    }

    /// Decides what to do next.
    fn pump(&mut self, ctx: &mut Context<Self>) {
        self.heed();
        self.reap();
        self.look_again();
        // Found out anew where it holds. A time that is over would ring again and again.
        self.message_hold = None;
        self.connect_hold = self.connect_hold.filter(|hold| *hold > monotonic());
        if self.reach.until().is_some_and(|until| until <= Timestamp::now()) {
            self.reach = Reach::Probing;
            self.hosts.clear();
        }
        if self.may_work() {
            self.read(ctx);
            if !self.goals.is_empty() {
                self.reroute(ctx);
            } else if self.is_home(ctx) {
                self.assign();
                self.open(ctx);
            }
        }
        self.release();
        self.rest(ctx);
        self.arm(ctx);
    }

    fn may_work(&self) -> bool {
        !self.paused && self.waits_until().is_none() && !self.sweeping && !self.env.is_stopping()
    }

    /// Until when nothing is tried. Mail that goes on elsewhere does not wait for this queue.
    fn waits_until(&self) -> Option<Timestamp> {
        self.reach.until().filter(|_| self.goals.is_empty())
    }

    /// Forgets sessions that ended without a word: their task panicked.
    fn reap(&mut self) {
        if self.slots.reap() {
            self.feed.rewind();
        }
    }

    /// Gives ready batches to idle sessions, as far as the rate allows, and with a backlog to busy
    /// ones: each knows its next message then before it is done with this one.
    fn assign(&mut self) {
        if self.ready.is_empty() {
            return;
        }
        self.assign_to(self.slots.idle());
        let is_backlog = self.ready.len() >= READY_LOW.max(self.slots.len());
        // Under a rate, what is counted now has to go now.
        if is_backlog && self.limits.messages.is_empty() && !self.limits.weighs {
            self.assign_to(self.slots.ahead(self.settings.max_msg_per_connection));
        }
    }

    fn assign_to(&mut self, sessions: Vec<(u64, Option<IpAddr>)>) {
        let now = monotonic();
        for (number, source) in sessions {
            let Some(mut batch) = self.ready.pop_front() else { return };
            if let Err(when) = self.may_send(&mut batch, source, now) {
                // A session with another address may be allowed what this one is not.
                self.message_hold = Some(self.message_hold.map_or(when, |hold| hold.min(when)));
                self.ready.push_front(batch);
                continue;
            }
            if let Err(mut batch) = self.slots.give(number, batch) {
                // The session is on its way out; another one takes the batch, and is counted then.
                batch.volumes.clear();
                self.ready.push_front(batch);
            }
        }
    }

    /// Opens connections while there are more batches than sessions to take them.
    fn open(&mut self, ctx: &mut Context<Self>) {
        let now = monotonic();
        let most = match self.reach {
            Reach::Probing => 1,
            Reach::Open => self.settings.max_smtp_out.map_or(usize::MAX, |most| most as usize),
            Reach::Waiting(_) | Reach::Told(_) => 0,
        };
        let enough = self.ready.len() <= self.slots.available() || self.slots.len() >= most;
        let held = [self.connect_hold, self.message_hold].into_iter().flatten().any(|h| h > now);
        if self.acquiring || enough || held || self.is_too_early(now) {
            return;
        }
        self.acquiring = true;
        let more = (self.ready.len() - self.slots.available()).min(most - self.slots.len()) as u64;
        let acquiring = self.place(more);
        ctx.spawn(acquiring.into_actor(self).map(|permit, this, ctx| {
            this.acquiring = false;
            if let Some(permit) = permit
                && this.may_work()
                && !this.ready.is_empty()
            {
                match this.env.limits.spend(&this.limits.counted_here, 1, monotonic()) {
                    Ok(()) => this.start_session(permit, ctx),
                    Err(when) => this.connect_hold = Some(when),
                }
            }
            this.pump(ctx);
        }));
    }

    fn start_session(&mut self, permit: Permit, ctx: &Context<Self>) {
        let Some(alive) = self.env.sessions.lock().clone() else { return };
        let (number, assignments, presence) = self.slots.add();
        let spec = crate::session::Spec {
            env: Arc::clone(&self.env),
            config: Arc::clone(&self.config),
            settings: Arc::clone(&self.settings),
            in_backoff: self.in_backoff,
            is_shared: self.config.is_shared(&self.queue.domain, &self.queue.vmta),
            queue: self.queue.clone(),
            number,
            destination: ctx.address(),
            failures: self.failures,
            skipped: self.hosts.skipped(monotonic()),
            connects: self.limits.connects.clone(),
            counted: self.limits.counted_here.clone(),
            permit,
            presence,
            alive,
        };
        // With one connection nothing goes on at the same time, and a word to another thread wakes it.
        let arbiter = match self.slots.len() {
            1 => Arbiter::current(),
            _ => self.env.arbiter().clone(),
        };
        // On failure the arbiter has stopped, and with it the node.
        arbiter.spawn(crate::session::run(spec, assignments));
    }

    /// Lets sessions go that have nothing to do, and work that cannot be done now.
    fn release(&mut self) {
        let stopping = self.paused || self.env.is_stopping();
        if !self.may_work() && !self.ready.is_empty() {
            self.ready.clear();
            self.feed.rewind();
        }
        let patience = if stopping { Duration::ZERO } else { self.patience() };
        self.slots.let_go(patience, monotonic());
    }

    /// How long a session may be without work.
    fn patience(&self) -> Duration {
        let lull = if self.env.limits.are_scarce() { LULL } else { LULL_MAX };
        let idle = self.settings.connection_idle_timeout.max(lull);
        let soon = self.reading || self.feed.next().is_some_and(|at| at <= Timestamp::now());
        if soon || !self.ready.is_empty() { idle.max(RATE_IDLE_MAX) } else { idle }
    }

    /// Tells the scheduler when there is nothing to do for now.
    fn rest(&mut self, ctx: &mut Context<Self>) {
        let active = self.reading || self.sweeping || self.acquiring || self.resting;
        let now = Timestamp::now();
        let soon = self.may_work() && self.feed.next().is_some_and(|at| at <= now);
        if active || soon || !self.ready.is_empty() || self.slots.len() > 0 {
            return;
        }
        // Others hold some of the mail, a session of an earlier life perhaps: it is looked at soon.
        if self.may_work() && self.feed.is_held_elsewhere() {
            return;
        }
        self.feed.look_again();
        self.resting = true;
        let rest = Rest {
            due: self.feed.rest(),
            not_before: self.waits_until().unwrap_or_default(),
            failures: self.failures,
            set_aside: self.set_aside,
            sweep_hold: self.sweep_hold,
        };
        let (queue, from) = (self.queue.clone(), ctx.address());
        let idle = Idle { queue, from, kicks: self.kicks, rest };
        let asking = self.scheduler.send(idle).into_actor(self);
        ctx.spawn(asking.map(|answer, this, ctx| {
            this.resting = false;
            // Without a scheduler the next one starts a new destination.
            if answer.unwrap_or(true) {
                ctx.stop();
            } else {
                this.pump(ctx);
            }
        }));
    }

    /// Sets the timer for what only waits for time.
    fn arm(&mut self, ctx: &mut Context<Self>) {
        let now = monotonic();
        let until = |at: Timestamp| now + at.since(Timestamp::now());
        let feed = self.feed.next().filter(|_| self.may_work() && !self.reading).map(until);
        let feed = feed.map(|at| self.read_hold.map_or(at, |hold| hold.max(at)));
        let full = self.ready.len() >= READY_LOW;
        let times = [
            feed.filter(|_| !full),
            self.again_at,
            self.reach.until().map(until),
            self.mode_until.map(until),
            self.connect_hold.filter(|_| !self.ready.is_empty()),
            self.message_hold,
            self.slots.next_expiry(self.patience()),
            (self.slots.len() > 0).then(|| now + HEARTBEAT),
        ];
        let first = times.into_iter().flatten().min();
        // One that rings too early does no harm, and each message puts the time off a little.
        if let (Some((rings, _)), Some(first)) = (&self.timer, first)
            && *rings <= first
        {
            return;
        }
        if let Some((_, timer)) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        if let Some(at) = first {
            let at = at.max(now + Duration::from_millis(5));
            let timer = ctx.run_later(at.saturating_duration_since(now), |this, ctx| {
                this.timer = None;
                this.pump(ctx);
            });
            self.timer = Some((at, timer));
        }
    }
}

impl Actor for Destination {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        // Two messages per session at most wait at a time; more senders wait their turn.
        ctx.set_mailbox_capacity(64);
        self.pump(ctx);
    }
}

impl Handler<Kick> for Destination {
    type Result = ();

    fn handle(&mut self, kick: Kick, ctx: &mut Self::Context) {
        let Kick { number, group, due, arrivals } = kick;
        self.kicks = number;
        if !arrivals.is_some_and(|arrivals| self.take_in(group, &arrivals)) {
            self.feed.note(group, due);
        }
        self.pump(ctx);
    }
}

impl Handler<Refresh> for Destination {
    type Result = ();

    fn handle(&mut self, _: Refresh, ctx: &mut Self::Context) {
        self.refresh();
        if std::mem::take(&mut self.set_aside) {
            self.feed.rewind();
        }
        self.pump(ctx);
    }
}

impl Handler<TryNow> for Destination {
    type Result = ();

    fn handle(&mut self, _: TryNow, ctx: &mut Self::Context) {
        if self.reach.until().is_some() {
            self.reach = Reach::Probing;
        }
        self.hosts.clear();
        self.connect_hold = None;
        self.pump(ctx);
    }
}

impl Handler<FromSession> for Destination {
    type Result = ();

    fn handle(&mut self, FromSession { session, what }: FromSession, ctx: &mut Self::Context) {
        // What a session tells may have changed the mode, and counts under the new one.
        self.heed();
        match what {
            SessionEvent::Willing => self.slots.willing(session),
            SessionEvent::Ready { unreachable, source } => {
                self.session_ready(session, &unreachable, source);
            }
            SessionEvent::Unreachable(hosts) => self.skip(&hosts),
            SessionEvent::Ended { result, last } => self.batch_ended(session, result, last),
            SessionEvent::Gone(end) => self.session_gone(session, end, ctx),
        }
        self.pump(ctx);
    }
}
