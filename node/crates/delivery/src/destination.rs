//! The destination actor, which runs one queue (`domain/vmta`) while it has work.
//!
//! Its state is divided among parts, each of which owns one subject and knows nothing of the actor.
//! The actor passes events to them, runs the futures that they return, and sets the timer. Every
//! event ends with [`Destination::pump`], which does what [`blocker`] allows:
//!
//! 1. `reader` reads pages from the store, but only as much as the sessions can send soon.
//! 2. `screen` takes out the mail that must wait, and `lanes` keeps the rest in order.
//! 3. `assignment` charges batches to the rates, and gives them to the sessions in `pool`.
//! 4. `connector` opens another connection if batches are left and `hosts` allows it.
//! 5. `sweeper` bounces or moves the mail that no session will get.
//! 6. `delays` tells the message history what the mail has waited for.
//!
//! It handles [`FromScheduler`] and [`FromSession`], and sends [`Idle`] to the scheduler.

mod assignment;
pub(crate) mod can_send;
mod connector;
mod cursor;
mod delays;
mod hosts;
mod lanes;
mod narrow;
mod pool;
mod probes;
mod ramp_up;
mod reader;
mod refusals;
mod rollup;
mod screen;
mod sweeper;
mod tenancy;
mod throttled;
mod turns;
mod waves;

use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler, Recipient,
    SpawnHandle, WrapFuture as _,
};
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_state::blocker::{Blocker, QueueFacts, WaitFor, blocker};

use self::connector::{Connector, Pacing};
use self::delays::Delays;
use self::hosts::Hosts;
use self::lanes::Lanes;
use self::pool::SessionPool;
use self::probes::Probes;
use self::reader::Reader;
use self::refusals::Refusals;
use self::rollup::{Found, Rollup};
use self::screen::Screen;
use self::sweeper::Sweeper;
use crate::content::pacing::Ticket;
use crate::messages::{
    Batch, BatchEnd, FromScheduler, FromSession, Idle, SessionEnd, SessionEvent,
};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::queue_context::QueueContext;
use crate::schedule::due_queues::QueueSchedule;

/// How often a queue checks whether a handover still waits for its slow server.
const HANDOVER_POLL: Duration = Duration::from_secs(1);

/// The actor that delivers the mail of one queue.
pub(crate) struct Destination {
    queue: Arc<QueueContext>,
    lanes: Lanes,
    reader: Reader,
    screen: Screen,
    probes: Probes,
    rollup: Rollup,
    sweeper: Sweeper,
    hosts: Hosts,
    connector: Connector,
    sessions: SessionPool,
    delays: Delays,
    /// What the limits have answered in the latest round.
    refusals: Refusals,
    scheduler: Recipient<Idle>,
    /// The number by which the scheduler knows this actor.
    number: u64,
    /// How many messages the scheduler has sent to it.
    received: u64,
    is_going_idle: bool,
    /// The pending timer and its deadline.
    timer: Option<(Instant, SpawnHandle)>,
}

impl Destination {
    pub(crate) fn new(
        queue: Arc<QueueContext>,
        scheduler: Recipient<Idle>,
        number: u64,
        rest: &QueueSchedule,
    ) -> Self {
        let store = &queue.shared.store;
        let mut lanes = Lanes::new(Arc::clone(&store.claims), store.directory.clone());
        rest.due.iter().for_each(|(group, due)| lanes.add_work(*group, *due));
        lanes.set_held_tenants(Arc::clone(&store.pause_rules.borrow().held_tenants));
        Self {
            lanes,
            reader: Reader::new(&queue),
            screen: Screen::new(rest.has_paused),
            probes: Probes::default(),
            rollup: Rollup::new(&queue),
            sweeper: Sweeper::new(rest.sweep_hold),
            hosts: Hosts::new(rest.failures),
            connector: Connector::default(),
            sessions: SessionPool::default(),
            delays: Delays::default(),
            refusals: Refusals::default(),
            queue,
            scheduler,
            number,
            received: 0,
            is_going_idle: false,
            timer: None,
        }
    }

    /// What the queue's due mail waits for.
    fn blocker(&self) -> Option<Blocker> {
        let retry_at = self.hosts.retry_at();
        // Under narrow limits, throttled mail stays, and is sent from here unless the hosts fail.
        let keeps_mail = self.screen.narrow().is_some() && retry_at.is_none();
        let facts = QueueFacts {
            paused_by: self.queue.paused_by.as_deref(),
            is_stopping: self.queue.shared.runtime.is_stopping(),
            is_sweeping: self.sweeper.is_running(),
            is_rerouted: self.queue.is_rerouted() && !keeps_mail,
            // Only a session finds that out, and then defers the queue.
            lacks_source: false,
            retry_at,
            refusal: self.refusals.first,
        };
        blocker(None, &facts)
    }

    fn may_work(&self) -> bool {
        self.blocker().is_none_or(|it| !it.waits_for.stops_queue())
    }

    /// Runs one round: follows changes, moves mail as far as it may go, and sets the timer.
    fn pump(&mut self, ctx: &mut Context<Self>) {
        self.follow_changes();
        self.refusals = Refusals::default();
        self.read(ctx);
        match self.blocker().map(|it| it.waits_for) {
            None => self.dispatch(ctx),
            // Under narrow limits, screening moves the mail that is to be rerouted.
            Some(WaitFor::Reroute)
                if self.screen.narrow().is_none() && self.sweeper.must_move(&self.lanes) =>
            {
                self.move_all(None, ctx);
            }
            Some(_) => {}
        }
        let may_work = self.may_work();
        if !may_work && self.lanes.has_batches() {
            self.lanes.restart(|_| false);
        }
        // A read continues a wait, but starts none.
        let is_delayed = self.lanes.ready() > 0 || (self.reader.is_busy() && self.delays.is_open());
        if is_delayed && self.refusals.first.is_none() {
            self.refusals.add(self.connector.waits_for(&self.queue, &self.sessions), None);
        }
        let (queue, blocker) = (&self.queue, self.blocker());
        let waits_for = blocker.as_ref().map(|it| it.waits_for);
        self.delays.report_limit(queue, waits_for.filter(|it| is_delayed && it.is_limit()));
        self.delays.report_modes(queue, self.hosts.retry_at(), self.screen.narrow().is_some());
        let has_mail = self.reader.has_due_mail(&self.lanes);
        let until = |at: Timestamp| monotonic() + at.since(Timestamp::now());
        let times = [
            blocker.and_then(|it| it.until).map(until),
            self.refusals.retry_at,
            queue.mode_until.map(until),
            self.reader.next_round(&mut self.lanes, may_work),
            self.sessions.tidy(queue, waits_for, self.lanes.ready(), has_mail),
            self.connector.review(queue, &self.lanes, &self.sessions, has_mail && may_work),
        ];
        self.report_idle(may_work, ctx);
        self.arm_timer(times.into_iter().flatten().min(), ctx);
    }

    fn follow_changes(&mut self) {
        self.lanes.set_time(Timestamp::now());
        self.follow_mode();
        // The work of a session whose task has panicked must be read again.
        if self.sessions.reap() {
            self.lanes.rewind();
        }
        self.reader.follow(&self.queue, &mut self.lanes);
        if !self.reader.is_busy() && self.screen.follow(&self.queue, &mut self.lanes) {
            self.sweeper.move_again();
        }
        if self.hosts.retry_at().is_some_and(|until| until <= Timestamp::now()) {
            self.hosts.retry_now();
        }
    }

    /// Refreshes the settings if the queue has entered or left back-off mode.
    fn follow_mode(&mut self) {
        let QueueContext { shared, name, settings, in_backoff, .. } = &*self.queue;
        if shared.backoff.is_backoff(name, settings) != *in_backoff {
            self.refresh();
        }
    }

    /// Reloads the queue's settings, mode and pause, and tells the parts what has changed.
    fn refresh(&mut self) {
        let new = QueueContext::load(Arc::clone(&self.queue.shared), self.queue.name.clone());
        let old = std::mem::replace(&mut self.queue, Arc::clone(&new));
        if !Arc::ptr_eq(&new.config, &old.config)
            || (old.in_backoff && !new.in_backoff)
            || new.shared_queues != old.shared_queues
        {
            // A session keeps the configuration and the rates with which it started.
            self.sessions.retire();
        }
        if new.in_backoff && !old.in_backoff {
            // Back-off mode may allow fewer connections.
            self.sessions.close_idle(Duration::ZERO);
        }
        if old.in_backoff && !new.in_backoff && self.hosts.retry_at().is_some() {
            // The retry delay came from back-off mode and ends with it.
            self.hosts.retry_now();
        }
        // The batches were screened for other targets, or lack the sizes for a new limit.
        if (self.screen.narrow().is_some() && new.reroute_targets != old.reroute_targets)
            || (new.limits.needs_sizes && !old.limits.needs_sizes)
        {
            self.lanes.release();
        }
        if new.settings.priority != old.settings.priority
            || new.limits.connections != old.limits.connections
        {
            self.connector.ask_again();
        }
        let held_tenants = Arc::clone(&new.shared.store.pause_rules.borrow().held_tenants);
        self.lanes.set_held_tenants(held_tenants);
        self.sweeper.move_again();
        self.rollup = Rollup::new(&new);
    }

    /// Runs `work`, and then passes its result to `then` and runs a round.
    fn spawn<T: 'static>(
        &self,
        ctx: &mut Context<Self>,
        work: impl Future<Output = T> + 'static,
        then: impl FnOnce(&mut Self, T, &mut Context<Self>) + 'static,
    ) {
        ctx.spawn(work.into_actor(self).map(move |result, this, ctx| {
            then(this, result, ctx);
            this.pump(ctx);
        }));
    }

    /// Searches for lanes if there is new work, and reads pages if few batches are ready.
    fn read(&mut self, ctx: &mut Context<Self>) {
        if !self.may_work() {
            return;
        }
        let Some(searching) = self.reader.search(&self.queue, &mut self.lanes) else {
            return self.read_pages(ctx);
        };
        self.spawn(ctx, searching, |this, found, ctx| {
            this.reader.end_search(&this.queue, &mut this.lanes, found);
            // Read before the next search, so that a stream of new work cannot prevent reads.
            if this.may_work() {
                this.read_pages(ctx);
            }
        });
    }

    fn read_pages(&mut self, ctx: &mut Context<Self>) {
        let Some(reading) = self.reader.read(&self.queue, &mut self.lanes, &self.sessions) else {
            return;
        };
        ctx.spawn(reading.into_actor(self).map(|(pages, version), this, ctx| {
            let batches = this.lanes.take(&pages, this.queue.batch_max());
            if batches.is_empty() || !this.screen.applies(&this.queue) {
                return this.end_read(batches, version, ctx);
            }
            let loading = this.screen.load(Arc::clone(&this.queue), batches).into_actor(this);
            ctx.spawn(loading.map(move |loaded, this, ctx| {
                let sorted = this.screen.sort(&this.queue, &mut this.lanes, loaded);
                if !sorted.rescheduled.is_empty() {
                    let queue = Arc::clone(&this.queue);
                    let commit = this.screen.reschedule(queue, &mut this.lanes, sorted.rescheduled);
                    this.spawn(ctx, commit, |it, done, _| {
                        it.screen.rescheduled(&mut it.lanes, done)
                    });
                }
                this.end_read(sorted.ready, version, ctx);
            }));
        }));
    }

    /// `version` is the count of priority changes when the read began.
    fn end_read(&mut self, batches: Vec<Batch>, version: u64, ctx: &mut Context<Self>) {
        self.reader.end_read(&self.queue, &mut self.lanes, batches);
        self.pump(ctx);
        // The pages may predate a change. Sessions get the first batches even so, or a long
        // `set priority` would stop the queue; the next event gives up the others.
        self.reader.set_priority_changes(version);
    }

    /// Hands the ready batches to sessions and opens a connection, as far as the limits allow.
    fn dispatch(&mut self, ctx: &mut Context<Self>) {
        let QueueContext { shared, name, .. } = &*self.queue;
        let is_moving = |source| shared.routing.egress.is_about_to_move(source);
        if shared.store.in_flight.holds(name, is_moving) {
            return self.refusals.add(WaitFor::Handover, Some(monotonic() + HANDOVER_POLL));
        }
        if let Some(lookup) = self.rollup.look_up(&self.queue, &self.lanes) {
            self.spawn(ctx, lookup, |this, lookup, ctx| {
                match this.rollup.found(&this.queue, lookup, this.sessions.working() > 0) {
                    Found::Nothing if this.queue.has_other_shared_queues() => this.refresh(),
                    Found::Nothing => {}
                    Found::Rollup(rollup) => {
                        this.sessions.close_idle(Duration::ZERO);
                        this.move_all(Some(rollup), ctx);
                    }
                    Found::Failure(failure, path) => this.failed(&failure, path, ctx),
                }
            });
        }
        if self.rollup.is_resolving() {
            return self.refusals.add(WaitFor::MxLookup, None);
        }
        let Self { queue, lanes, reader, screen, sessions, refusals, .. } = self;
        assignment::assign(queue, (lanes, reader), sessions, screen.narrow().is_some(), refusals);
        while screen.narrow().is_some_and(|limits| narrow::admit(queue, lanes, limits)) {
            assignment::assign(queue, (lanes, reader), sessions, true, refusals);
        }
        refusals.retry(lanes.throttled().retry_at());
        if let Some(searching) = self.probes.search(&self.queue, &self.lanes) {
            self.spawn(ctx, searching, |it, found, _| {
                it.probes.add(&it.queue, &mut it.lanes, found)
            });
        }
        // The turn may have passed to a lane that has no batch ready.
        self.read(ctx);
        self.open(ctx);
    }

    /// Asks for a connection if there are more batches than sessions to take them.
    fn open(&mut self, ctx: &mut Context<Self>) {
        let Self { queue, lanes, hosts, connector, sessions, refusals, .. } = self;
        let room = hosts.max_sessions(queue).saturating_sub(sessions.len());
        let more = lanes.ready().saturating_sub(sessions.available()).min(room);
        if !connector.may_ask(queue, sessions, (lanes.ready(), more), refusals) {
            return;
        }
        match connector.pace(queue, lanes, sessions, refusals) {
            Pacing::Waiting => {}
            Pacing::Queued(admission) => {
                ctx.spawn(admission.into_actor(self).map(|_, this, ctx| {
                    this.pump(ctx);
                    // The queue may not need the connection any more.
                    this.connector.take_ticket();
                }));
            }
            Pacing::Admitted(ticket) => self.connect(ticket, more, ctx),
        }
    }

    fn connect(&mut self, ticket: Option<Ticket>, more: usize, ctx: &mut Context<Self>) {
        let queue = Arc::clone(&self.queue);
        let acquiring = self.connector.acquire(queue, &mut self.lanes, self.number, more);
        self.spawn(ctx, acquiring, move |this, permit, ctx| {
            let permit = permit.filter(|_| this.may_work() && this.lanes.ready() > 0);
            if let Some(permit) = this.connector.acquired(&this.queue, permit) {
                let Self { queue, lanes, hosts, sessions, .. } = this;
                sessions.start(queue, lanes, hosts, (permit, ticket), ctx.address().recipient());
            }
        });
    }

    fn batch_ended(&mut self, number: u64, result: BatchEnd, is_last: bool) {
        let batch = self.sessions.ended(number, is_last);
        if result == BatchEnd::NotTried && !is_last {
            self.sessions.pause_prefetch();
        }
        if is_last {
            pool::read_again(&mut self.lanes, self.sessions.take_unfinished(number));
        }
        // Recipients that were in flight during the last reroute sweep still have to be moved.
        self.sweeper.move_again();
        match (result, batch) {
            (BatchEnd::Reported { later: Some(later) }, Some(batch)) => {
                self.lanes.add_work(batch.group, later);
            }
            (BatchEnd::Reported { .. }, _) => {}
            (BatchEnd::Paused, batch) => {
                self.screen.expect_paused(&mut self.lanes);
                pool::read_again(&mut self.lanes, batch);
            }
            (BatchEnd::NotTried, batch) => pool::read_again(&mut self.lanes, batch),
            (BatchEnd::Lost, batch) => {
                self.lanes.rewind();
                // A partition without a lease is not read again, so the others need not wait.
                if batch.is_none_or(|it| reader::has_lease(&self.queue, it.group) == Some(true)) {
                    self.reader.pause();
                }
            }
        }
    }

    fn session_gone(&mut self, number: u64, end: SessionEnd, ctx: &mut Context<Self>) {
        // The session reported no result for these batches.
        let left = self.sessions.remove(number);
        let was_idle = left.is_empty()
            && (self.lanes.ready() == 0
                || matches!(self.refusals.first, Some(WaitFor::Handover | WaitFor::Rate)));
        pool::read_again(&mut self.lanes, left);
        let queue = Arc::clone(&self.queue);
        match end {
            SessionEnd::Finished => {}
            SessionEnd::PassedOn => self.sessions.linger(),
            // Not a failure: the server timed out a connection while there was nothing to send.
            SessionEnd::Unused { .. } if was_idle => {}
            // The address may have arrived since, and its wake-up may have preceded this event.
            SessionEnd::Throttled { .. }
            | SessionEnd::Failed {
                failure: QueueFailure { kind: FailureKind::NoSource, .. },
                ..
            } if self.sessions.have_addresses_changed(&queue) => {}
            SessionEnd::Throttled { until } => self.connector.hold(Some(until)),
            SessionEnd::Failed { failure, path, .. }
            | SessionEnd::Unused { failure, path, skip: None } => self.failed(&failure, path, ctx),
            SessionEnd::HostUnavailable { host, failure, path }
            | SessionEnd::Unused { failure, path, skip: host @ Some(_) } => {
                let verdict = failure.while_waiting();
                hosts::record(&queue, &self.lanes, &verdict, &path);
                if let Some(host) = host {
                    self.hosts.skip(&queue, host, Some(verdict));
                }
            }
        }
        if self.sessions.len() == 0 {
            self.connector.last_session_ended();
            self.hosts.last_session_ended();
        }
    }

    /// Handles a failed connection attempt.
    fn failed(&mut self, failure: &QueueFailure, path: Box<DeliveryPath>, ctx: &mut Context<Self>) {
        let Self { queue, lanes, sweeper, hosts, connector, sessions, .. } = self;
        let (bounces_all, is_ordered) = (failure.bounces_all(), failure.is_from_pattern());
        // If the queue is already deferred, another connection has reported the same failure.
        if hosts.retry_at().is_some() && (!bounces_all || !is_ordered || sweeper.is_running()) {
            return;
        }
        if path.is_extra {
            connector.reach_server_limit();
        }
        if (sessions.working() > 0 || path.is_extra) && !is_ordered {
            return connector.hold(Some(hosts.refused_one(queue, lanes, failure, &path)));
        }
        let wait = hosts.defer(queue, lanes, failure, &path);
        let sweep = sweeper.after_failure(queue, lanes, (failure, path), wait);
        self.spawn(ctx, sweep, move |this, swept, _| {
            this.sweeper.ended(swept);
            if bounces_all && (swept.done > 0 || is_ordered) {
                this.hosts.start_over();
            }
        });
    }

    fn move_all(&mut self, rollup: Option<String>, ctx: &mut Context<Self>) {
        let sweep = self.sweeper.move_all(Arc::clone(&self.queue), &mut self.lanes, rollup);
        self.spawn(ctx, sweep, |this, swept, _| {
            this.sweeper.ended(swept);
            if swept.done == 0 {
                this.reader.pause();
            }
        });
    }

    /// Notifies the scheduler when the destination has nothing to do, and stops the actor if the
    /// scheduler agrees.
    fn report_idle(&mut self, may_work: bool, ctx: &mut Context<Self>) {
        let is_busy = self.sessions.len() > 0
            || self.lanes.has_batches()
            || self.reader.is_busy()
            || self.screen.is_rescheduling()
            || self.sweeper.is_running()
            || self.connector.is_acquiring();
        // Another task, perhaps a session of this queue's previous destination, may have claimed
        // some of the mail. This actor then keeps running, so that it reads those rows again soon.
        let expects_mail = || {
            self.reader.has_due_mail(&self.lanes)
                || self.lanes.has_foreign_claims()
                || self.sessions.lingers()
        };
        if is_busy || self.is_going_idle || (may_work && expects_mail()) {
            return;
        }
        self.lanes.reread_claimed();
        self.is_going_idle = true;
        // Mail that is being rerouted ignores this queue's retry time.
        let not_before = self.hosts.retry_at().filter(|_| !self.queue.is_rerouted());
        let schedule = QueueSchedule {
            due: self.lanes.due_times(),
            not_before: not_before.unwrap_or_default(),
            failures: self.hosts.failures(),
            has_paused: self.screen.has_paused(&mut self.lanes),
            sweep_hold: self.sweeper.hold(),
        };
        let (queue, from, received) = (self.queue.name.clone(), self.number, self.received);
        let asking = self.scheduler.send(Idle { queue, from, received, schedule });
        ctx.spawn(asking.into_actor(self).map(|answer, this, ctx| {
            this.is_going_idle = false;
            // If the scheduler has died, its replacement starts a new destination.
            if answer.unwrap_or(true) { ctx.stop() } else { this.pump(ctx) }
        }));
    }

    /// Makes sure that the next round is at `first` or earlier. Firing early is harmless, and
    /// avoids resetting the timer whenever a message postpones the deadline.
    fn arm_timer(&mut self, first: Option<Instant>, ctx: &mut Context<Self>) {
        if self.timer.zip(first).is_some_and(|((rings, _), first)| rings <= first) {
            return;
        }
        if let Some((_, timer)) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let (Some(first), now) = (first, monotonic()) else { return };
        let at = first.max(now + Duration::from_millis(5));
        let timer = ctx.run_later(at.saturating_duration_since(now), |this, ctx| {
            this.timer = None;
            this.pump(ctx);
        });
        self.timer = Some((at, timer));
    }
}

impl Actor for Destination {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        // Each session has at most two messages pending; further senders wait for space in the
        // mailbox.
        ctx.set_mailbox_capacity(64);
        // A destination that starts without work is about to receive some.
        if !self.lanes.due_times().is_empty() {
            self.pump(ctx);
        }
    }
}

impl Handler<FromScheduler> for Destination {
    type Result = ();

    fn handle(&mut self, message: FromScheduler, ctx: &mut Self::Context) {
        self.received += 1;
        match message {
            FromScheduler::Work { group, arrivals: Some(arrivals), .. } => {
                // New recipients become ready without a read, unless they must be screened.
                let queue = &self.queue;
                let is_free =
                    self.may_work() && !queue.is_rerouted() && !self.screen.applies(queue);
                self.lanes.set_time(Timestamp::now());
                self.lanes.add_arrivals(group, &arrivals, is_free.then(|| queue.batch_max()));
            }
            FromScheduler::Work { group, due, arrivals: None } => self.lanes.add_work(group, due),
            FromScheduler::Refresh => {
                // Lanes that the new rules make it skip must stay noted for the next change.
                let had_paused = self.screen.take_paused(&mut self.lanes);
                self.refresh();
                if had_paused {
                    let led = self.queue.shared.store.source.led();
                    self.lanes.rewind_in(led.into_iter().map(|(group, _)| group));
                }
            }
            FromScheduler::TryNow => {
                self.hosts.retry_now();
                self.connector.hold(None);
            }
        }
        self.pump(ctx);
    }
}

impl Handler<FromSession> for Destination {
    type Result = ();

    fn handle(&mut self, FromSession { session, what }: FromSession, ctx: &mut Self::Context) {
        // The session may have just changed the back-off mode, and its event must be handled under
        // the new mode.
        self.follow_mode();
        match what {
            SessionEvent::WantsFirstBatch => self.sessions.wants_first_batch(session),
            SessionEvent::Ready { unreachable, source } => {
                unreachable.into_iter().for_each(|host| self.hosts.skip(&self.queue, host, None));
                self.hosts.reached(&self.queue);
                self.sessions.opened(session, source);
            }
            SessionEvent::Unreachable(hosts) => {
                hosts.into_iter().for_each(|host| self.hosts.skip(&self.queue, host, None));
            }
            SessionEvent::Ended { result, last } => self.batch_ended(session, result, last),
            SessionEvent::Gone(end) => self.session_gone(session, end, ctx),
        }
        if self.may_work()
            && let Some(sweep) = self.sweeper.after_stall(&self.queue, &mut self.lanes)
        {
            self.spawn(ctx, sweep, |this, swept, _| this.sweeper.ended(swept));
        }
        self.pump(ctx);
    }
}
