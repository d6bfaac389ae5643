//! The sessions of a queue: starts them, knows what each is doing, and closes the idle ones.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::Recipient;
use actix_rt::Arbiter;
use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::GroupId;
use convoy_dns::party;
use convoy_state::blocker::WaitFor;
use convoy_state::lane::Lane;
use convoy_state::model::DueCursor;
use tokio::sync::{mpsc, watch};

use super::hosts::Hosts;
use super::lanes::Lanes;
use crate::content::pacing::Ticket;
use crate::limits::Permit;
use crate::messages::{Batch, FromSession};
use crate::queue_context::QueueContext;
use crate::schedule::memory::RECONNECT_INTERVAL;
use crate::session::{self, MAX_IN_DOUBT, SessionContext};

/// How often to check for sessions that ended without notifying the destination.
const REAP_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum time that an idle session is kept open unless another queue needs its slot or its
/// connection. When mail is spread over many domains, each domain sees a message only occasionally.
const MIN_IDLE: Duration = Duration::from_secs(2);
/// How long an idle session is kept open for work that is only delayed by a rate limit.
const RATE_IDLE_MAX: Duration = Duration::from_secs(10);
/// How long a connection may be idle while its queue waits for its turn at a rate.
const STANDBY_IDLE_MAX: Duration = Duration::from_secs(45);
/// A queue that waits for its node's turn at a rate keeps a connection open if the rate allows
/// messages at least this often. At lower rates, the time to connect matters little.
const STANDBY_GAP_MAX: Duration = Duration::from_secs(1);
/// With a `max-smtp-out` below this, one node's idle connections can leave another with none.
const FEW_CONNECTIONS: u32 = 10;
/// Maximum batches assigned to one session: one that is finishing, one pipelined after it, and one
/// to start when the first has finished.
const MAX_ASSIGNED: usize = 3;
/// While a batch takes longer than this on average, a session gets one batch in advance instead of
/// two. Urgent mail must wait for those.
pub(super) const SLOW_BATCH: Duration = Duration::from_millis(400);
/// While it takes longer than this, a session gets none, since a round trip is then little gain.
const SLOWEST_BATCH: Duration = Duration::from_secs(3);
/// How long sessions get no batches in advance after one has returned a batch, usually because a
/// limit on bytes or one that other queues share has refused it.
const PREFETCH_PAUSE: Duration = Duration::from_secs(10);

/// A batch that has been assigned to a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AssignedBatch {
    pub(super) group: GroupId,
    lane: Lane,
    /// The position of its message in the lane.
    position: DueCursor,
    recipients: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// The session is connecting to the server.
    Opening,
    /// The session has had no work since this time.
    Idle(Instant),
    Busy,
    /// The session is closing and accepts no more batches.
    Leaving,
}

/// The destination's record of one session.
#[derive(Debug)]
struct PooledSession {
    number: u64,
    /// Sends batches to the session. Dropping it makes the session close.
    assign: Option<mpsc::Sender<Batch>>,
    /// The session's task holds the strong reference for as long as it runs.
    liveness: Weak<()>,
    state: State,
    /// Whether the session has connected to the server.
    is_open: bool,
    /// Counts the session as a new connection until then.
    ticket: Option<Ticket>,
    /// The batches assigned to the session, oldest first.
    tasks: VecDeque<AssignedBatch>,
    /// When the session began its oldest batch.
    began: Instant,
    /// How many batches the session has been given in total.
    given: u32,
    /// The session's source address, if limits depend on it.
    source: Option<IpAddr>,
    /// Recipient counts of the session's last messages, whose results may not be committed yet.
    recent_recipients: [usize; MAX_IN_DOUBT],
}

impl PooledSession {
    fn give(&mut self, batch: Batch) -> Result<(), Batch> {
        let task = AssignedBatch {
            group: batch.claim.locator.group,
            lane: batch.lane.clone(),
            position: DueCursor { at: batch.due, message: Some(batch.claim.locator) },
            recipients: batch.claim.recipients.len(),
        };
        let given = match &self.assign {
            Some(assign) => assign.try_send(batch).map_err(|error| error.into_inner()),
            None => Err(batch),
        };
        self.state = if given.is_ok() { State::Busy } else { State::Leaving };
        if given.is_ok() {
            if self.tasks.is_empty() {
                self.began = monotonic();
            }
            self.tasks.push_back(task);
            self.given = self.given.saturating_add(1);
        }
        given
    }

    /// Marks the session as idle, or as closing if it has been retired.
    fn set_idle(&mut self) {
        self.state = match self.assign.is_some() {
            true => State::Idle(monotonic()),
            false => State::Leaving,
        };
    }
}

/// All sessions of a queue.
#[derive(Debug, Default)]
pub(super) struct SessionPool {
    /// Sorted by session number. A `Vec` suits this, since every event scans all sessions.
    slots: Vec<PooledSession>,
    next: u64,
    /// The moving average of the time that a session takes for a batch.
    batch_time: Option<Duration>,
    prefetch_paused_until: Option<Instant>,
    /// Whether the queue reconnects often, and so keeps idle sessions longer.
    reconnects_often: bool,
    /// Tells the sessions whether more batches are coming, in which case they are not idle.
    has_backlog: watch::Sender<bool>,
    /// The number of idle connections whose slots are offered to other nodes.
    offered: u64,
    /// After its connection has gone to another queue, the destination runs until this time, so
    /// that the next message does not have to start it again.
    linger_until: Option<Instant>,
    /// The count of source address changes when the latest session started.
    address_changes: u64,
}

impl SessionPool {
    fn index_of(&self, number: u64) -> Option<usize> {
        self.slots.binary_search_by_key(&number, |slot| slot.number).ok()
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut PooledSession> {
        let place = self.index_of(number)?;
        self.slots.get_mut(place)
    }

    /// Starts a session that reports to `destination`, unless the node is stopping.
    pub(super) fn start(
        &mut self,
        queue: &Arc<QueueContext>,
        lanes: &Lanes,
        hosts: &mut Hosts,
        (permit, ticket): (Permit, Option<Ticket>),
        destination: Recipient<FromSession>,
    ) {
        let Some(alive) = queue.shared.runtime.session_token() else { return };
        let (is_first, is_for_probe) = (self.len() == 0, lanes.probes() > self.available());
        self.reconnects_often |= is_first && queue.memory(|it| it.reconnects(monotonic()));
        self.address_changes = queue.shared.routing.address_changes();
        let (assign, assignments) = mpsc::channel(MAX_ASSIGNED);
        let liveness = Arc::new(());
        self.next += 1;
        self.slots.push(PooledSession {
            number: self.next,
            assign: Some(assign),
            liveness: Arc::downgrade(&liveness),
            state: State::Opening,
            is_open: false,
            ticket,
            tasks: VecDeque::new(),
            began: monotonic(),
            given: 0,
            source: None,
            recent_recipients: [0; MAX_IN_DOUBT],
        });
        let session = SessionContext {
            context: Arc::clone(queue),
            is_rollup: queue.config.is_shared(&queue.name.domain, &queue.name.vmta),
            is_for_probe,
            is_first,
            queue: queue.name.clone(),
            number: self.next,
            destination,
            failures: hosts.failures(),
            skipped: hosts.skipped(),
            permit: Arc::new(permit),
            has_backlog: self.has_backlog.subscribe(),
            liveness,
            alive,
        };
        // Run a queue's only session on the destination's thread. Another thread would gain
        // nothing, and every actor message between the two would cost a thread wake-up.
        let arbiter =
            if is_first { Arbiter::current() } else { queue.shared.runtime.arbiter().clone() };
        let running = session::run(session, assignments);
        // Spawning fails only if the arbiter has stopped, which means that the node is stopping.
        arbiter.spawn(party::on_behalf_of(lanes.tenancy().party(), running));
    }

    /// Whether a source address has moved or recovered since the latest session started.
    pub(super) fn have_addresses_changed(&self, queue: &QueueContext) -> bool {
        self.address_changes != queue.shared.routing.address_changes()
    }

    pub(super) fn linger(&mut self) {
        self.linger_until = Some(monotonic() + MIN_IDLE);
    }

    pub(super) const fn lingers(&self) -> bool {
        self.linger_until.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The number of sessions that are idle or connecting, and so will take a batch soon.
    pub(super) fn available(&self) -> usize {
        let soon = |slot: &&PooledSession| matches!(slot.state, State::Opening | State::Idle(_));
        self.slots.iter().filter(soon).count()
    }

    /// The number of sessions that are connected and not closing.
    pub(super) fn working(&self) -> usize {
        let working = |slot: &&PooledSession| {
            slot.is_open && matches!(slot.state, State::Idle(_) | State::Busy)
        };
        self.slots.iter().filter(working).count()
    }

    /// The usual time for a batch, or more if all busy sessions have taken longer for theirs.
    pub(super) fn batch_time(&self, now: Instant) -> Duration {
        let busy = self.slots.iter().filter(|slot| !slot.tasks.is_empty());
        let current = busy.map(|slot| now.saturating_duration_since(slot.began)).min();
        self.batch_time.max(current).unwrap_or_default()
    }

    /// The number of recipients that sessions hold, including those whose results may not be
    /// committed yet.
    pub(super) fn recipients(&self) -> usize {
        let of_slot = |slot: &PooledSession| {
            let now: usize = slot.tasks.iter().map(|task| task.recipients).sum();
            now + slot.recent_recipients.iter().sum::<usize>()
        };
        self.slots.iter().map(of_slot).sum()
    }

    /// The idle sessions with their source addresses, most recently used first, since that
    /// connection is the least likely to have timed out.
    pub(super) fn idle(&self) -> Vec<(u64, Option<IpAddr>)> {
        let since = |slot: &PooledSession| match slot.state {
            State::Idle(since) => Some((since, slot.number, slot.source)),
            State::Opening | State::Busy | State::Leaving => None,
        };
        let mut idle: Vec<_> = self.slots.iter().filter_map(since).collect();
        idle.sort_unstable_by_key(|(since, number, _)| std::cmp::Reverse((*since, *number)));
        idle.into_iter().map(|(_, number, source)| (number, source)).collect()
    }

    /// The busy sessions that can take another batch in advance without exceeding `max_messages`
    /// per connection, each with its source address.
    pub(super) fn prefetchable(&self, max_messages: Option<u32>) -> Vec<(u64, Option<IpAddr>)> {
        let is_paused = self.prefetch_paused_until.is_some_and(|until| monotonic() < until);
        let most = match self.batch_time.unwrap_or_default() {
            time if time > SLOWEST_BATCH || is_paused => return Vec::new(),
            time if time > SLOW_BATCH => MAX_ASSIGNED - 1,
            _ => MAX_ASSIGNED,
        };
        let can = |slot: &PooledSession| {
            let allowed = max_messages.is_none_or(|max_messages| slot.given < max_messages);
            slot.is_open && slot.state == State::Busy && slot.tasks.len() < most && allowed
        };
        let able = self.slots.iter().filter(|slot| can(slot));
        able.map(|slot| (slot.number, slot.source)).collect()
    }

    pub(super) fn pause_prefetch(&mut self) {
        self.prefetch_paused_until = Some(monotonic() + PREFETCH_PAUSE);
    }

    /// Hands a batch to a session. Returns the batch as an error if the session is closing.
    pub(super) fn give(&mut self, number: u64, batch: Batch) -> Result<(), Batch> {
        match self.get_mut(number) {
            Some(slot) => slot.give(batch),
            None => Err(batch),
        }
    }

    /// Records that a session has connected. It may already have its first batch.
    pub(super) fn opened(&mut self, number: u64, source: Option<IpAddr>) {
        let Some(slot) = self.get_mut(number) else { return };
        (slot.source, slot.is_open, slot.ticket) = (source, true, None);
        if slot.tasks.is_empty() {
            slot.set_idle();
        }
    }

    /// Records that a session needs its first batch before it connects.
    pub(super) fn wants_first_batch(&mut self, number: u64) {
        if let Some(slot) = self.get_mut(number) {
            slot.set_idle();
        }
    }

    /// Records that a session has finished its oldest batch, and returns that batch.
    pub(super) fn ended(&mut self, number: u64, last: bool) -> Option<AssignedBatch> {
        let slot = self.get_mut(number)?;
        let task = slot.tasks.pop_front();
        if last {
            slot.state = State::Leaving;
        } else if slot.tasks.is_empty() {
            slot.set_idle();
        }
        slot.recent_recipients.rotate_right(1);
        slot.recent_recipients[0] = task.as_ref().map_or(0, |task| task.recipients);
        let now = monotonic();
        let time = now.saturating_duration_since(std::mem::replace(&mut slot.began, now));
        self.batch_time = Some(self.batch_time.map_or(time, |mean| (mean * 7 + time) / 8));
        task
    }

    /// Removes and returns the remaining batches of a closing session, whose claims have been
    /// released.
    pub(super) fn take_unfinished(&mut self, number: u64) -> VecDeque<AssignedBatch> {
        self.get_mut(number).map(|slot| std::mem::take(&mut slot.tasks)).unwrap_or_default()
    }

    /// Removes a session that has ended, and returns its unfinished batches.
    pub(super) fn remove(&mut self, number: u64) -> VecDeque<AssignedBatch> {
        let slot = self.index_of(number).map(|place| self.slots.remove(place));
        slot.map(|slot| slot.tasks).unwrap_or_default()
    }

    /// Removes sessions whose task ended without notifying the destination. Returns true if there
    /// were any.
    pub(super) fn reap(&mut self) -> bool {
        let before = self.slots.len();
        self.slots.retain(|slot| slot.liveness.strong_count() > 0);
        self.slots.len() < before
    }

    /// Closes the sessions that have been idle for `idle_timeout`.
    pub(super) fn close_idle(&mut self, idle_timeout: Duration) {
        let now = monotonic();
        for slot in &mut self.slots {
            if matches!(slot.state, State::Idle(since) if since + idle_timeout <= now) {
                slot.assign = None;
                slot.state = State::Leaving;
            }
        }
    }

    /// Makes every session close once it has finished its assigned batches. With a backlog, a
    /// session would otherwise never become idle.
    pub(super) fn retire(&mut self) {
        for slot in &mut self.slots {
            slot.assign = None;
            if matches!(slot.state, State::Idle(_)) {
                slot.state = State::Leaving;
            }
        }
    }

    /// Closes the sessions that have been idle too long, and tells the others and the cluster what
    /// to expect. The queue has `ready` batches, and `has_mail` if any due mail is not assigned.
    /// Returns when to do this again.
    pub(super) fn tidy(
        &mut self,
        queue: &QueueContext,
        waits_for: Option<WaitFor>,
        ready: usize,
        has_mail: bool,
    ) -> Option<Instant> {
        let least = if self.reconnects_often { RECONNECT_INTERVAL } else { MIN_IDLE };
        let usual = queue.settings.connection_idle_timeout.max(least);
        let timeout = match waits_for {
            Some(WaitFor::QueuePause | WaitFor::Shutdown) => Duration::ZERO,
            _ if is_on_standby(queue, ready) => usual.max(STANDBY_IDLE_MAX),
            _ if has_mail => usual.max(RATE_IDLE_MAX),
            _ => usual,
        };
        self.close_idle(timeout);
        let has_work = has_mail && !waits_for.is_some_and(WaitFor::stops_queue);
        self.has_backlog.send_if_modified(|old| {
            // A read continues a backlog but starts none, or each would wake all idle sessions.
            let has_backlog = has_work && (*old || ready > 0);
            std::mem::replace(old, has_backlog) != has_backlog
        });
        // Other nodes may have the slots of connections that cannot be used. The queue's own
        // `max-smtp-out` is the first of its connection limits.
        let is_offered = has_few_connections(queue) && (!has_mail || awaits_turn(queue, ready));
        let idle = if is_offered { self.idle().len() as u64 } else { 0 };
        if std::mem::replace(&mut self.offered, idle) != idle
            && let Some(bound) = queue.limits.connections.first()
        {
            queue.shared.limits.set_idle_connections(&bound.key, idle);
        }
        let now = monotonic();
        self.linger_until.take_if(|until| *until <= now);
        let next_check = |slot: &PooledSession| match slot.state {
            State::Idle(since) => (since + timeout).min(now + REAP_INTERVAL),
            State::Opening | State::Busy | State::Leaving => now + REAP_INTERVAL,
        };
        self.slots.iter().map(next_check).chain(self.linger_until).min()
    }
}

/// Schedules unfinished batches to be read again. The cursor moves back only as far as these
/// batches, because the earlier rows may mostly belong to a paused job and would be read for
/// nothing.
pub(super) fn read_again(lanes: &mut Lanes, left: impl IntoIterator<Item = AssignedBatch>) {
    left.into_iter().for_each(|it| lanes.add_lane_work(&it.lane, it.group, it.position));
}

/// Whether a queue with `ready` batches should keep a connection for its node's turn at a rate.
pub(super) fn is_on_standby(queue: &QueueContext, ready: usize) -> bool {
    awaits_turn(queue, ready)
        && !has_few_connections(queue)
        && queue.limits.messages.iter().all(|bound| bound.gap() <= STANDBY_GAP_MAX)
}

/// Whether mail is waiting because other nodes hold all of a message rate.
fn awaits_turn(queue: &QueueContext, ready: usize) -> bool {
    ready > 0 && queue.limits.messages.iter().any(|bound| queue.shared.limits.lacks_share(bound))
}

fn has_few_connections(queue: &QueueContext) -> bool {
    queue.settings.max_smtp_out.is_some_and(|max| max < FEW_CONNECTIONS)
}
