//! The destination actor, which runs one queue (`domain/vmta`) while it has work.
//!
//! It owns the queue's lanes, its limits, its list of skipped hosts and its sessions. It handles
//! `WorkAvailable`, [`FromSession`], [`Refresh`] and [`TryNow`], sends batches to sessions, and
//! sends [`Idle`] to the scheduler. It reads only as much from the queue as its sessions can send
//! soon. Every handler ends by calling [`Destination::pump`], which decides what to do next.

mod applicant;
mod bulk;
pub(crate) mod can_send;
mod cursor;
mod delays;
mod lanes;
mod narrow;
mod pacer_request;
mod pacing;
mod permit;
mod pool;
mod probes;
mod ramp_up;
mod rate_budget;
mod reading;
mod rollup;
mod screening;
mod session_events;
mod shaping;
mod tenancy;
mod throttled;
mod turns;
mod waits;
mod waves;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context, Handler, Recipient,
    SpawnHandle, WrapFuture as _,
};
use actix_rt::Arbiter;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_config::settings::DeliveryType;
use convoy_config::{Config, DomainSettings};
use convoy_dns::party;
use convoy_state::meta::queue_pattern::PauseMatcher;
use tokio::sync::{Notify, watch};

use self::lanes::Lanes;
use self::pacer_request::Pacing;
use self::pool::SessionPool;
use self::ramp_up::{BACKLOG_BATCHES, RampUp};
use self::waits::ReportedDelays;
use crate::backoff::EffectiveSettings;
use crate::bulk::probe_search::Probing;
use crate::bulk::reroute::{RerouteTarget, resolve_reroute};
use crate::content::pacing::Ticket;
use crate::context::SharedContext;
use crate::limits::{Applicant, Owner, Permit};
use crate::messages::{FromSession, Idle, Refresh, SessionEvent, TryNow, WorkAvailable};
use crate::queue_limits::QueueLimits;
use crate::queue_limits::narrow::NarrowLimits;
use crate::route::skipped_hosts::SkippedHosts;
use crate::schedule::due_queues::QueueSchedule;
use crate::schedule::memory::RECONNECT_INTERVAL;

/// Maximum delay before opening another connection when one has failed but others are working.
const CONNECT_HOLD_MAX: Duration = Duration::from_secs(60);
/// Delay before reading again after work was lost to another node or a sweep made no progress.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a partition that is set aside is checked for a lease.
const LEASE_POLL: Duration = Duration::from_millis(200);
/// How often to check for sessions that ended without notifying the destination.
const REAP_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum time that an idle session is kept open unless another queue needs its slot or its
/// connection. When mail is spread over many domains, each domain sees a message only occasionally.
const MIN_IDLE: Duration = Duration::from_secs(2);
/// How long an idle session is kept open for work that is only delayed by a rate limit.
const RATE_IDLE_MAX: Duration = Duration::from_secs(10);
/// How long a connection may be idle while its queue waits for its turn at a rate.
const STANDBY_IDLE_MAX: Duration = Duration::from_secs(45);

/// Whether the queue's hosts are reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reachability {
    /// Unknown; a single connection is opened to find out.
    Probing,
    /// The hosts are reachable.
    Open,
    /// The hosts were unreachable; the next attempt is at this time.
    Waiting(Timestamp),
    /// A reply pattern deferred the queue until this time, although the hosts may be reachable.
    DeferredByPattern(Timestamp),
}

impl Reachability {
    /// The time before which no attempt is made, if the queue is deferred.
    const fn until(self) -> Option<Timestamp> {
        match self {
            Self::Waiting(until) | Self::DeferredByPattern(until) => Some(until),
            Self::Probing | Self::Open => None,
        }
    }
}

/// Whether the queue's mail is known to stay in this queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RollupStatus {
    /// The mail stays, regardless of the domain's MX records.
    Here,
    /// The mail stays; the MX records must be checked again after this time.
    HereUntil(Instant),
    Unknown,
    /// An MX lookup is in progress.
    Resolving,
}

/// The actor that delivers the mail of one queue.
pub(crate) struct Destination {
    shared: Arc<SharedContext>,
    scheduler: Recipient<Idle>,
    /// The number by which the scheduler knows this actor.
    number: u64,
    queue: QueueName,
    config: Arc<Config>,
    settings: Arc<DomainSettings>,
    /// Whether `settings` are the back-off settings. `mode_until` is when back-off mode ends, if it
    /// has an end.
    in_backoff: bool,
    mode_until: Option<Timestamp>,
    /// The virtual MTAs to which the queue's mail is rerouted. If empty, the mail is delivered from
    /// this queue.
    reroute_targets: Vec<String>,
    /// The targets if no queue were in back-off mode. They apply to a throttled sender's mail.
    permanent_targets: Vec<String>,
    /// Whether a reroute sweep is needed even with no batch ready, to move messages that are not
    /// yet due.
    must_move: bool,
    rollup: RollupStatus,
    lanes: Lanes,
    /// The store's count of priority changes when the ready batches were read.
    priority_changes: u64,
    sessions: SessionPool,
    skipped_hosts: SkippedHosts,
    delays: ReportedDelays,
    reachability: Reachability,
    failures: u32,
    /// Whether paused mail was skipped, so that a change of the pause rules requires a rewind.
    has_paused: bool,
    /// Whether each page is checked for paused mail before its batches become ready.
    is_screening: bool,
    paused: bool,
    last_wake: u64,
    /// The count of source address changes when the latest session started.
    address_changes: u64,
    limits: QueueLimits,
    /// The narrow limits under which pages are screened, if there are any.
    narrow: Option<NarrowLimits>,
    /// They admit no waiting batch before this time.
    narrow_hold: Option<Instant>,
    /// The number of screened recipients whose new due time or queue is being committed.
    rescheduling: usize,
    /// Whether pages are screened because a wave of refusals stops first attempts.
    is_refused: bool,
    probing: Probing,
    /// No further connection is opened before this time.
    connect_hold: Option<Instant>,
    /// Whether `connect_hold` ends with the last session.
    is_at_server_limit: bool,
    ramp_up: RampUp,
    /// The ready batches wait for the open connections until this time.
    ramp_hold: Option<Instant>,
    pacing: Pacing,
    /// Whether the next connection is held back because the signers have a backlog.
    awaits_signers: bool,
    /// The minimum idle timeout, which is longer if the queue reconnects often.
    min_idle: Duration,
    /// Tells the sessions whether more batches are coming, in which case they are not idle.
    has_backlog: watch::Sender<bool>,
    /// After its connection has gone to another queue, the actor runs until this time, so that the
    /// next message does not have to start it again.
    linger_until: Option<Instant>,
    /// No page is read before this time.
    read_hold: Option<Instant>,
    /// When to re-read the rows that were skipped because another task had claimed them.
    reread_at: Option<Instant>,
    /// A rate limit allows no message before this time.
    message_hold: Option<Instant>,
    /// The queue is not scanned for expired messages before this time.
    sweep_hold: Option<Instant>,
    /// The number of idle connections whose slots are offered to other nodes.
    offered: u64,
    reading: bool,
    sweeping: bool,
    acquiring: bool,
    /// The tenant of the latest request for a connection permit, and when to review that choice.
    owner: Owner,
    review_at: Instant,
    /// Notified when a pending request for a connection permit must be restarted with new limits,
    /// or is not needed.
    changed: Arc<Notify>,
    going_idle: bool,
    /// The pending timer and its deadline.
    timer: Option<(Instant, SpawnHandle)>,
}

impl Destination {
    pub(crate) fn new(
        shared: Arc<SharedContext>,
        scheduler: Recipient<Idle>,
        number: u64,
        queue: QueueName,
        rest: &QueueSchedule,
    ) -> Self {
        let config = shared.config.load_full();
        let settings = config.queue(&queue.domain, &queue.vmta);
        let directory = shared.store.source.restraints().borrow().directory.clone();
        let mut lanes = Lanes::new(Arc::clone(&shared.store.claims), directory);
        rest.due.iter().for_each(|(group, due)| lanes.add_work(*group, *due));
        let mut destination = Self {
            lanes,
            priority_changes: shared.store.source.priority_changes(&queue),
            scheduler,
            number,
            queue,
            config,
            settings,
            in_backoff: false,
            mode_until: None,
            reroute_targets: Vec::new(),
            permanent_targets: Vec::new(),
            must_move: false,
            rollup: RollupStatus::Here,
            sessions: SessionPool::default(),
            skipped_hosts: SkippedHosts::default(),
            delays: ReportedDelays::default(),
            reachability: Reachability::Probing,
            failures: rest.failures,
            has_paused: rest.has_paused,
            is_screening: rest.has_paused,
            paused: false,
            last_wake: 0,
            address_changes: 0,
            limits: QueueLimits::default(),
            narrow: None,
            narrow_hold: None,
            rescheduling: 0,
            is_refused: false,
            probing: Probing::default(),
            connect_hold: None,
            is_at_server_limit: false,
            ramp_up: RampUp::default(),
            ramp_hold: None,
            pacing: Pacing::default(),
            awaits_signers: false,
            min_idle: MIN_IDLE,
            has_backlog: watch::Sender::new(true),
            linger_until: None,
            read_hold: None,
            reread_at: None,
            message_hold: None,
            sweep_hold: rest.sweep_hold,
            offered: 0,
            reading: false,
            sweeping: false,
            acquiring: false,
            owner: Owner::default(),
            review_at: monotonic(),
            changed: Arc::default(),
            going_idle: false,
            timer: None,
            shared,
        };
        destination.refresh();
        destination
    }

    /// Advances the destination: reads pages, assigns batches, opens and closes sessions, and sets
    /// the timer.
    fn pump(&mut self, ctx: &mut Context<Self>) {
        self.lanes.set_time(Timestamp::now());
        self.sync_mode();
        self.reap();
        self.follow_priorities();
        self.follow_leases();
        self.follow_narrow_limits();
        self.follow_waves();
        self.reread_claimed();
        // Clear `message_hold`; it is recomputed below if a rate limit still applies. A deadline
        // left in the past would make the timer fire continuously.
        self.message_hold = None;
        self.narrow_hold = None;
        self.ramp_hold = None;
        self.awaits_signers = false;
        self.linger_until = self.linger_until.filter(|until| *until > monotonic());
        self.connect_hold = self.connect_hold.filter(|hold| *hold > monotonic());
        if self.reachability.until().is_some_and(|until| until <= Timestamp::now()) {
            self.reachability = Reachability::Probing;
            self.skipped_hosts.clear();
        }
        if self.may_work() {
            self.read(ctx);
            // Under narrow limits, screening moves the mail that is to be rerouted.
            if !self.reroute_targets.is_empty() && self.narrow.is_none() {
                self.reroute(ctx);
            } else if self.is_held_for_switch() {
                self.message_hold = Some(monotonic() + PAUSE);
            } else if self.reachability.until().is_none() && self.check_rollup(ctx) {
                self.assign();
                while self.admit_throttled() {
                    self.assign();
                }
                self.search_probes(ctx);
                // The turn may have passed to a lane that has no batch ready.
                self.read(ctx);
                self.open(ctx);
            }
        }
        self.release();
        self.review_request();
        self.offer_idle_connections();
        self.has_paused |= self.lanes.take_skipped();
        self.report_delays();
        self.report_idle(ctx);
        self.arm_timer(ctx);
    }

    /// Whether a transfer, a move or a stop waits for this queue's slow server.
    fn is_held_for_switch(&self) -> bool {
        let is_moving = |source| self.shared.routing.egress.is_about_to_move(source);
        self.shared.store.in_flight.holds(&self.queue, is_moving)
    }

    fn may_work(&self) -> bool {
        !self.paused
            && self.waits_until().is_none()
            && !self.sweeping
            && !self.shared.runtime.is_stopping()
    }

    /// The time before which no attempt is made. Mail that is being rerouted ignores this queue's
    /// retry delay.
    fn waits_until(&self) -> Option<Timestamp> {
        self.reachability.until().filter(|_| self.reroute_targets.is_empty())
    }

    /// Removes sessions whose task panicked, and re-reads their work.
    fn reap(&mut self) {
        if self.sessions.reap() {
            self.lanes.rewind();
        }
    }

    /// Hands ready batches to idle sessions as far as the rate limits allow. With a backlog, busy
    /// sessions get batches too, so that they can pipeline the next message.
    fn assign(&mut self) {
        self.drop_unsendable_batches();
        self.drop_oversized_batches();
        if self.lanes.ready() == 0 {
            return;
        }
        self.assign_to(self.sessions.idle());
        let is_backlog = self.lanes.ready() >= BACKLOG_BATCHES.max(self.sessions.len());
        // Do not assign batches in advance under a rate limit. A batch is charged to the limit when
        // it is assigned, so it must be sent at that moment.
        if is_backlog && self.limits.messages.is_empty() && !self.limits.needs_sizes {
            self.assign_to(self.sessions.prefetchable(self.settings.max_msg_per_connection));
        }
    }

    fn assign_to(&mut self, sessions: Vec<(u64, Option<IpAddr>)>) {
        let now = monotonic();
        for (number, source) in sessions {
            let Some(mut batch) = self.lanes.pop() else { return };
            if let Err(when) = self.may_send(&mut batch, source, now) {
                // A session with a different source address may still be within its limits.
                self.message_hold = Some(self.message_hold.map_or(when, |hold| hold.min(when)));
                self.lanes.put_back(batch);
                continue;
            }
            batch.admissions.clear();
            let (lane, recipients) = (batch.lane.clone(), batch.claim.recipients.len());
            let takes_turn = !batch.is_probe;
            if let Err(mut batch) = self.sessions.give(number, batch) {
                // The session is closing. Refund the batch's volume charges; it is charged again
                // when another session takes it.
                batch.volumes.clear();
                self.lanes.put_back(batch);
            } else if takes_turn {
                self.lanes.end_turn(&lane, recipients);
            }
        }
    }

    /// Opens connections while there are more batches than sessions to take them.
    fn open(&mut self, ctx: &mut Context<Self>) {
        let now = monotonic();
        let max_sessions = match self.reachability {
            Reachability::Probing => 1,
            Reachability::Open => {
                self.settings.max_smtp_out.map_or(usize::MAX, |max_sessions| max_sessions as usize)
            }
            Reachability::Waiting(_) | Reachability::DeferredByPattern(_) => 0,
        };
        let enough =
            self.lanes.ready() <= self.sessions.available() || self.sessions.len() >= max_sessions;
        let is_served = self.settings.delivery_type == DeliveryType::Smtp
            && self.lanes.ready() > 0
            && self.sessions.working() > 0;
        self.ramp_hold = self.ramp_up.hold(self.lanes.ready(), is_served, now).filter(|_| !enough);
        let message_hold = self.message_hold.filter(|_| !self.shapes_several_sources());
        let holds = [self.connect_hold, message_hold, self.ramp_hold];
        let held = holds.into_iter().flatten().any(|hold| hold > now);
        if self.acquiring || enough || held || self.is_rate_limited(now) {
            return;
        }
        if !self.is_admitted(ctx, now) {
            return;
        }
        let ticket = self.pacing.take_ticket();
        self.awaits_signers = false;
        self.acquiring = true;
        let more = (self.lanes.ready() - self.sessions.available())
            .min(max_sessions - self.sessions.len()) as u64;
        let applicant = self.applicant();
        let acquiring = self.acquire_permit(more, applicant);
        ctx.spawn(acquiring.into_actor(self).map(|permit, this, ctx| {
            this.acquiring = false;
            if let Some(permit) = permit
                && this.may_work()
                && this.lanes.ready() > 0
            {
                match this.shared.limits.spend(&this.limits.charged_upfront, 1, monotonic()) {
                    Ok(()) => this.start_session(permit, ticket, ctx),
                    Err(when) => this.connect_hold = Some(when),
                }
            }
            this.pump(ctx);
        }));
    }

    fn start_session(&mut self, permit: Permit, ticket: Option<Ticket>, ctx: &Context<Self>) {
        let Some(alive) = self.shared.runtime.session_token() else { return };
        let (schedule, now) = (&self.shared.schedule, monotonic());
        if self.sessions.len() == 0 && schedule.memory(&self.queue, |it| it.reconnects(now)) {
            self.min_idle = RECONNECT_INTERVAL;
        }
        self.address_changes = self.shared.routing.address_changes();
        let is_for_probe = self.lanes.probes() > self.sessions.available();
        let (number, assignments, presence) = self.sessions.add(ticket);
        let session = crate::session::SessionContext {
            shared: Arc::clone(&self.shared),
            config: Arc::clone(&self.config),
            settings: Arc::clone(&self.settings),
            in_backoff: self.in_backoff,
            is_rollup: self.config.is_shared(&self.queue.domain, &self.queue.vmta),
            is_for_probe,
            is_first: self.sessions.len() == 1,
            queue: self.queue.clone(),
            number,
            destination: ctx.address().recipient(),
            failures: self.failures,
            skipped: self.skipped_hosts.snapshot(monotonic()),
            connects: self.limits.connects.clone(),
            counted: self.limits.charged_upfront.clone(),
            permit: Arc::new(permit),
            has_backlog: self.has_backlog.subscribe(),
            liveness: presence,
            alive,
        };
        // Run a queue's only session on the destination's thread. Another thread would gain
        // nothing, and every actor message between the two would cost a thread wake-up.
        let arbiter = match self.sessions.len() {
            1 => Arbiter::current(),
            _ => self.shared.runtime.arbiter().clone(),
        };
        let running = crate::session::run(session, assignments);
        // Spawning fails only if the arbiter has stopped, which means that the node is stopping.
        arbiter.spawn(party::on_behalf_of(self.lanes.tenancy().party(), running));
    }

    /// Closes sessions that have been idle too long, and releases batches that cannot be sent now.
    fn release(&mut self) {
        let stopping = self.paused || self.shared.runtime.is_stopping();
        if !self.may_work() && self.lanes.has_batches() {
            self.lanes.restart(|_| false);
        }
        let idle_timeout = if stopping { Duration::ZERO } else { self.idle_timeout() };
        self.sessions.close_idle(idle_timeout, monotonic());
        let has_work = self.has_due_mail() && self.may_work();
        self.has_backlog.send_if_modified(|old| {
            // A read continues a backlog but starts none, or each would wake all idle sessions.
            let has_backlog = has_work && (*old || self.lanes.ready() > 0);
            std::mem::replace(old, has_backlog) != has_backlog
        });
        if self.acquiring && !has_work {
            // A request that stayed in line would evict a connection for nothing.
            self.changed.notify_waiters();
        }
    }

    /// How long a session may stay idle before it is closed.
    fn idle_timeout(&self) -> Duration {
        let idle = self.settings.connection_idle_timeout.max(self.min_idle);
        if self.is_on_standby() {
            return idle.max(STANDBY_IDLE_MAX);
        }
        if self.has_due_mail() { idle.max(RATE_IDLE_MAX) } else { idle }
    }

    /// Whether the queue has, or is about to read, due mail that is not assigned to a session.
    fn has_due_mail(&self) -> bool {
        self.reading || self.lanes.has_due_mail(Timestamp::now())
    }

    /// Notifies the scheduler when the destination has nothing to do, and stops the actor if the
    /// scheduler agrees.
    fn report_idle(&mut self, ctx: &mut Context<Self>) {
        let active = self.reading || self.sweeping || self.acquiring || self.going_idle;
        let now = Timestamp::now();
        let soon = self.may_work() && self.lanes.has_due_mail(now);
        let holds_mail = self.lanes.has_batches() || self.rescheduling > 0;
        if active || soon || holds_mail || self.sessions.len() > 0 {
            return;
        }
        // Another task, perhaps a session of this queue's previous destination actor, has claimed
        // some of the mail. Keep this actor running so that it re-reads those rows soon.
        if self.may_work() && self.lanes.has_foreign_claims() {
            return;
        }
        if self.may_work() && self.linger_until.is_some() {
            return;
        }
        self.lanes.reread_claimed();
        self.going_idle = true;
        let rest = QueueSchedule {
            due: self.lanes.due_times(),
            not_before: self.waits_until().unwrap_or_default(),
            failures: self.failures,
            has_paused: self.has_paused,
            sweep_hold: self.sweep_hold,
        };
        let (queue, from) = (self.queue.clone(), self.number);
        let idle = Idle { queue, from, last_wake: self.last_wake, schedule: rest };
        let asking = self.scheduler.send(idle).into_actor(self);
        ctx.spawn(asking.map(|answer, this, ctx| {
            this.going_idle = false;
            // If the scheduler has died, its replacement starts a new destination.
            if answer.unwrap_or(true) {
                ctx.stop();
            } else {
                this.pump(ctx);
            }
        }));
    }

    /// Sets the timer for the earliest pending deadline.
    fn arm_timer(&mut self, ctx: &mut Context<Self>) {
        let now = monotonic();
        let until = |at: Timestamp| now + at.since(Timestamp::now());
        let next_read =
            if self.may_work() && !self.reading { self.lanes.next_read() } else { None };
        let next_read =
            next_read.map(until).map(|at| self.read_hold.map_or(at, |hold| hold.max(at)));
        let times = [
            next_read,
            self.reread_at,
            self.lanes.has_set_aside().then(|| now + LEASE_POLL),
            self.reachability.until().map(until),
            self.mode_until.map(until),
            self.connect_hold.filter(|_| self.lanes.ready() > 0),
            self.message_hold,
            self.narrow_hold,
            self.ramp_hold,
            self.linger_until,
            (self.acquiring && self.lanes.tenancy().is_shared()).then_some(self.review_at),
            self.sessions.next_expiry(self.idle_timeout()),
            (self.sessions.len() > 0).then(|| now + REAP_INTERVAL),
        ];
        let first = times.into_iter().flatten().min();
        // Keep the existing timer if it fires no later than needed. Firing early is harmless, and
        // this avoids resetting the timer whenever a message postpones the deadline.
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
        // Each session has at most two messages pending; further senders wait for space in the
        // mailbox.
        ctx.set_mailbox_capacity(64);
        // A destination that starts without work is about to receive `WorkAvailable`.
        if !self.lanes.due_times().is_empty() {
            self.pump(ctx);
        }
    }
}

impl Handler<WorkAvailable> for Destination {
    type Result = ();

    fn handle(&mut self, message: WorkAvailable, ctx: &mut Self::Context) {
        let WorkAvailable { number, group, due, arrivals } = message;
        self.last_wake = number;
        match arrivals {
            Some(arrivals) => self.accept_arrivals(group, &arrivals),
            None => self.lanes.add_work(group, due),
        }
        self.pump(ctx);
    }
}

impl Handler<Refresh> for Destination {
    type Result = ();

    fn handle(&mut self, Refresh { number }: Refresh, ctx: &mut Self::Context) {
        self.last_wake = number;
        self.is_screening = false;
        self.refresh();
        if std::mem::take(&mut self.has_paused) {
            let led = self.shared.store.source.led();
            self.lanes.rewind_in(led.into_iter().map(|(group, _)| group));
        }
        self.pump(ctx);
    }
}

impl Handler<TryNow> for Destination {
    type Result = ();

    fn handle(&mut self, TryNow { number }: TryNow, ctx: &mut Self::Context) {
        self.last_wake = number;
        if self.reachability.until().is_some() {
            self.reachability = Reachability::Probing;
        }
        self.skipped_hosts.clear();
        self.connect_hold = None;
        self.pump(ctx);
    }
}

impl Handler<FromSession> for Destination {
    type Result = ();

    fn handle(&mut self, FromSession { session, what }: FromSession, ctx: &mut Self::Context) {
        // The session may have just changed the back-off mode, and its event must be handled under
        // the new mode.
        self.sync_mode();
        match what {
            SessionEvent::WantsFirstBatch => self.sessions.wants_first_batch(session),
            SessionEvent::Ready { unreachable, source } => {
                self.session_ready(session, &unreachable, source);
            }
            SessionEvent::Unreachable(hosts) => self.skip(&hosts),
            SessionEvent::Ended { result, last } => self.batch_ended(session, result, last),
            SessionEvent::Gone(end) => self.session_gone(session, end, ctx),
        }
        self.sweep_if_stalled(ctx);
        self.pump(ctx);
    }
}

// Acquires the permit that a destination needs to open another connection.

impl Destination {
    /// Waits for a connection permit. `more` is how many connections the queue could use. Returns
    /// `None` if the queue's priority, limits or tenant change meanwhile, in which case the caller
    /// must ask again, or if the queue runs out of mail.
    fn acquire_permit(
        &self,
        more: u64,
        applicant: Applicant,
    ) -> impl Future<Output = Option<Permit>> + use<> {
        let (shared, queue) = (Arc::clone(&self.shared), self.queue.clone());
        let places = self.limits.connections.clone();
        let (changed, rates) = (Arc::clone(&self.changed), self.limits.charged_upfront.clone());
        async move {
            let (limits, status) = (&shared.limits, &shared.observer.status);
            tokio::select! {
                biased;
                permit = permit::wait(limits, status, &queue, &places, more, &applicant) => {
                    permit::await_connect_shares(limits, &rates).await;
                    Some(permit)
                }
                () = changed.notified() => None,
            }
        }
    }
}

// Selects the settings that a queue currently uses: those of its normal or back-off mode, and its
// reroute targets.

impl Destination {
    /// Reloads the queue's settings, mode and pause state.
    fn refresh(&mut self) {
        let config = self.shared.config.load_full();
        if !Arc::ptr_eq(&config, &self.config) {
            // A session keeps the configuration with which it started, so retire the existing ones.
            self.sessions.retire();
        }
        self.config = config;
        let EffectiveSettings { settings, in_backoff, until } =
            self.shared.backoff.effective_settings(&self.config, &self.queue, Timestamp::now());
        if in_backoff && !self.in_backoff {
            // Close idle connections from normal mode, since back-off mode may allow fewer.
            self.sessions.close_idle(Duration::ZERO, monotonic());
        }
        if !in_backoff && self.in_backoff && self.reachability.until().is_some() {
            // The retry delay came from back-off mode and ends with it.
            self.reachability = Reachability::Probing;
            self.skipped_hosts.clear();
        }
        let priority = self.settings.priority;
        (self.settings, self.in_backoff, self.mode_until) = (settings, in_backoff, until);
        self.refresh_targets();
        let limits = QueueLimits::new(&self.config, &self.settings, &self.queue);
        if limits.needs_sizes && !self.limits.needs_sizes {
            self.reload_with_sizes();
        }
        let is_other =
            self.settings.priority != priority || limits.connections != self.limits.connections;
        if self.acquiring && is_other {
            self.changed.notify_one();
        }
        self.limits = limits;
        let held = PauseMatcher::new(&self.shared.store.pause_rules.borrow());
        self.paused = held.paused_by(&self.queue).is_some();
        let tenants = Arc::clone(&self.shared.store.pause_rules.borrow().held_tenants);
        self.lanes.set_held_tenants(tenants);
        let (domain, vmta) = (&self.queue.domain, &self.queue.vmta);
        let may_leave = self.config.may_roll_up(domain, vmta);
        self.rollup = if may_leave { RollupStatus::Unknown } else { RollupStatus::Here };
    }

    /// Refreshes the settings if the queue has entered or left back-off mode.
    fn sync_mode(&mut self) {
        if self.shared.backoff.is_backoff(&self.queue, &self.settings) != self.in_backoff {
            self.refresh();
        }
    }

    fn refresh_targets(&mut self) {
        let (config, now) = (&self.config, Timestamp::now());
        let (mut current, mut permanent) = (Vec::new(), Vec::new());
        if self.settings.reroute_to.is_some() {
            current = self.targets(|queue| {
                let in_force = self.shared.backoff.effective_settings(config, queue, now);
                in_force.settings.reroute_to.clone()
            });
            permanent = self.targets(|it| config.queue(&it.domain, &it.vmta).reroute_to.clone());
        }
        if self.narrow.is_some() && current != self.reroute_targets {
            // The batches were screened for other targets.
            self.lanes.release();
        }
        self.must_move = !current.is_empty();
        (self.reroute_targets, self.permanent_targets) = (current, permanent);
    }

    /// The virtual MTAs to which the queue's mail is rerouted if `next` names each queue's target.
    fn targets(&self, next: impl Fn(&QueueName) -> Option<String>) -> Vec<String> {
        match resolve_reroute(&self.config, &self.queue, next) {
            RerouteTarget::Stays => Vec::new(),
            RerouteTarget::MovesTo(vmtas) => vmtas,
            RerouteTarget::Loops => {
                tracing::error!(
                    "{}: the reroute settings form a loop, mail stays in this queue",
                    self.queue
                );
                Vec::new()
            }
        }
    }
}
