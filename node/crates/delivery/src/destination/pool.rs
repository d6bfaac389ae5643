//! The session pool of a queue: the destination's view of its sessions.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::GroupId;
use convoy_state::lane::Lane;
use tokio::sync::mpsc;

use crate::content::pacing::Ticket;
use crate::messages::Batch;
use crate::session::MAX_IN_DOUBT;
use crate::store::claims::Key;

/// Maximum batches assigned to one session: one that is finishing, one pipelined after it, and one
/// to start when the first has finished.
const MAX_ASSIGNED: usize = 3;
/// Sessions get no batches in advance while a batch takes longer than this on average. Urgent mail
/// thus waits less than a second for the two batches that a session may hold in advance.
const SLOW_BATCH: Duration = Duration::from_millis(400);

/// A batch that has been assigned to a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AssignedBatch {
    pub(super) group: GroupId,
    pub(super) lane: Lane,
    pub(super) due: Timestamp,
    pub(super) recipients: Vec<Key>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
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
pub(super) struct PooledSession {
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
            due: batch.due,
            recipients: batch.claim.recipients.iter().map(|r| (batch.claim.locator, *r)).collect(),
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
}

impl SessionPool {
    fn index_of(&self, number: u64) -> Option<usize> {
        self.slots.binary_search_by_key(&number, |slot| slot.number).ok()
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut PooledSession> {
        let place = self.index_of(number)?;
        self.slots.get_mut(place)
    }

    /// Adds a session. Returns its number, the receiver for its batches, and a liveness token that
    /// its task must hold.
    pub(super) fn add(&mut self, ticket: Option<Ticket>) -> (u64, mpsc::Receiver<Batch>, Arc<()>) {
        let (assign, assignments) = mpsc::channel(MAX_ASSIGNED);
        let presence = Arc::new(());
        self.next += 1;
        self.slots.push(PooledSession {
            number: self.next,
            assign: Some(assign),
            liveness: Arc::downgrade(&presence),
            state: State::Opening,
            is_open: false,
            ticket,
            tasks: VecDeque::new(),
            began: monotonic(),
            given: 0,
            source: None,
            recent_recipients: [0; MAX_IN_DOUBT],
        });
        (self.next, assignments, presence)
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
            let now: usize = slot.tasks.iter().map(|task| task.recipients.len()).sum();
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
    /// per connection. Sessions whose source address has its own limits are excluded: a batch is
    /// charged to those limits when it is assigned, so it must not be sent later.
    pub(super) fn prefetchable(&self, max_messages: Option<u32>) -> Vec<(u64, Option<IpAddr>)> {
        if self.batch_time.is_some_and(|time| time > SLOW_BATCH) {
            return Vec::new();
        }
        let can = |slot: &PooledSession| {
            let allowed = max_messages.is_none_or(|max_messages| slot.given < max_messages);
            let is_free = slot.source.is_none() && slot.tasks.len() < MAX_ASSIGNED;
            slot.is_open && slot.state == State::Busy && is_free && allowed
        };
        let able = self.slots.iter().filter(|slot| can(slot));
        able.map(|slot| (slot.number, slot.source)).collect()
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
        slot.recent_recipients[0] = task.as_ref().map_or(0, |task| task.recipients.len());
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
    pub(super) fn close_idle(&mut self, idle_timeout: Duration, now: Instant) {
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

    /// When the first idle session will reach `idle_timeout`.
    pub(super) fn next_expiry(&self, idle_timeout: Duration) -> Option<Instant> {
        let expiry = |slot: &PooledSession| match slot.state {
            State::Idle(since) => Some(since + idle_timeout),
            State::Opening | State::Busy | State::Leaving => None,
        };
        self.slots.iter().filter_map(expiry).min()
    }
}
