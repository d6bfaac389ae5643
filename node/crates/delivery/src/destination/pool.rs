//! The sessions of a queue, as their destination sees them.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::GroupId;
use tokio::sync::mpsc;

use super::claims::Key;
use super::cursor::Batch;
use crate::session::IN_DOUBT;

/// Batches that a session has at most: one that ends, one that begins behind it, and one for when the
/// first has ended.
const AHEAD: usize = 3;

/// What a session has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Task {
    pub(super) group: GroupId,
    pub(super) due: Timestamp,
    pub(super) recipients: Vec<Key>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// On its way to the server.
    Opening,
    /// Since then without work.
    Idle(Instant),
    Busy,
    /// It takes no more.
    Leaving,
}

/// One session.
#[derive(Debug)]
pub(super) struct Slot {
    number: u64,
    /// Dropped to let the session go.
    assign: Option<mpsc::Sender<Batch>>,
    /// The session's task holds the other end as long as it lives.
    presence: Weak<()>,
    state: State,
    /// It has reached the server.
    is_open: bool,
    /// What it has, in order.
    tasks: VecDeque<Task>,
    /// How many it was given.
    given: u32,
    /// Its local address, where limits depend on it.
    source: Option<IpAddr>,
    /// Recipients of its last messages, whose results may be on their way to the record.
    past: [usize; IN_DOUBT],
}

impl Slot {
    fn give(&mut self, batch: Batch) -> Result<(), Batch> {
        let task = Task {
            group: batch.claim.locator.group,
            due: batch.due,
            recipients: batch.claim.recipients.iter().map(|r| (batch.claim.locator, *r)).collect(),
        };
        let given = match &self.assign {
            Some(assign) => assign.try_send(batch).map_err(|error| error.into_inner()),
            None => Err(batch),
        };
        self.state = if given.is_ok() { State::Busy } else { State::Leaving };
        if given.is_ok() {
            self.tasks.push_back(task);
            self.given = self.given.saturating_add(1);
        }
        given
    }

    /// It has nothing to do now.
    fn rest(&mut self) {
        self.state = match self.assign.is_some() {
            true => State::Idle(monotonic()),
            false => State::Leaving,
        };
    }
}

/// All sessions of a queue.
#[derive(Debug, Default)]
pub(super) struct Slots {
    /// In the order of their numbers. All of them are looked at whenever something happens.
    slots: Vec<Slot>,
    next: u64,
}

impl Slots {
    fn place(&self, number: u64) -> Option<usize> {
        self.slots.binary_search_by_key(&number, |slot| slot.number).ok()
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut Slot> {
        let place = self.place(number)?;
        self.slots.get_mut(place)
    }

    /// A new session: its number, where it gets its batches, and what it holds while it lives.
    pub(super) fn add(&mut self) -> (u64, mpsc::Receiver<Batch>, Arc<()>) {
        let (assign, assignments) = mpsc::channel(AHEAD);
        let presence = Arc::new(());
        self.next += 1;
        self.slots.push(Slot {
            number: self.next,
            assign: Some(assign),
            presence: Arc::downgrade(&presence),
            state: State::Opening,
            is_open: false,
            tasks: VecDeque::new(),
            given: 0,
            source: None,
            past: [0; IN_DOUBT],
        });
        (self.next, assignments, presence)
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Sessions that will take a batch soon.
    pub(super) fn available(&self) -> usize {
        let soon = |slot: &&Slot| matches!(slot.state, State::Opening | State::Idle(_));
        self.slots.iter().filter(soon).count()
    }

    /// Sessions that have reached the server.
    pub(super) fn working(&self) -> usize {
        let working =
            |slot: &&Slot| slot.is_open && matches!(slot.state, State::Idle(_) | State::Busy);
        self.slots.iter().filter(working).count()
    }

    /// Recipients in the sessions' hands, or no longer than a moment ago.
    pub(super) fn recipients(&self) -> usize {
        let of_slot = |slot: &Slot| {
            let now: usize = slot.tasks.iter().map(|task| task.recipients.len()).sum();
            now + slot.past.iter().sum::<usize>()
        };
        self.slots.iter().map(of_slot).sum()
    }

    /// Idle sessions with their local addresses; first the one that has been idle for the
    /// shortest time: its connection is the safest.
    pub(super) fn idle(&self) -> Vec<(u64, Option<IpAddr>)> {
        let since = |slot: &Slot| match slot.state {
            State::Idle(since) => Some((since, slot.number, slot.source)),
            State::Opening | State::Busy | State::Leaving => None,
        };
        let mut idle: Vec<_> = self.slots.iter().filter_map(since).collect();
        idle.sort_unstable_by_key(|(since, number, _)| std::cmp::Reverse((*since, *number)));
        idle.into_iter().map(|(_, number, source)| (number, source)).collect()
    }

    /// Sessions that can have another batch while they are busy, of `most` in all. Those whose address
    /// has limits of its own cannot: these are counted when a batch is given.
    pub(super) fn ahead(&self, most: Option<u32>) -> Vec<(u64, Option<IpAddr>)> {
        let can = |slot: &Slot| {
            let allowed = most.is_none_or(|most| slot.given < most);
            let is_free = slot.source.is_none() && slot.tasks.len() < AHEAD;
            slot.is_open && slot.state == State::Busy && is_free && allowed
        };
        let able = self.slots.iter().filter(|slot| can(slot));
        able.map(|slot| (slot.number, slot.source)).collect()
    }

    /// Hands a batch to a session. It comes back when the session is on its way out.
    pub(super) fn give(&mut self, number: u64, batch: Batch) -> Result<(), Batch> {
        match self.get_mut(number) {
            Some(slot) => slot.give(batch),
            None => Err(batch),
        }
    }

    /// A session has reached the server. It may have its first message already.
    pub(super) fn opened(&mut self, number: u64, source: Option<IpAddr>) {
        let Some(slot) = self.get_mut(number) else { return };
        (slot.source, slot.is_open) = (source, true);
        if slot.tasks.is_empty() {
            slot.rest();
        }
    }

    /// A session wants its first message before it connects.
    pub(super) fn willing(&mut self, number: u64) {
        if let Some(slot) = self.get_mut(number) {
            slot.rest();
        }
    }

    /// A session is done with its batch: gives what that was.
    pub(super) fn ended(&mut self, number: u64, last: bool) -> Option<Task> {
        let slot = self.get_mut(number)?;
        let task = slot.tasks.pop_front();
        if last {
            slot.state = State::Leaving;
        } else if slot.tasks.is_empty() {
            slot.rest();
        }
        slot.past.rotate_right(1);
        slot.past[0] = task.as_ref().map_or(0, |task| task.recipients.len());
        task
    }

    /// A session takes no more. Gives what else it had, which is free again.
    pub(super) fn gave_back(&mut self, number: u64) -> VecDeque<Task> {
        self.get_mut(number).map(|slot| std::mem::take(&mut slot.tasks)).unwrap_or_default()
    }

    /// A session is gone. Gives what it still had.
    pub(super) fn remove(&mut self, number: u64) -> VecDeque<Task> {
        let slot = self.place(number).map(|place| self.slots.remove(place));
        slot.map(|slot| slot.tasks).unwrap_or_default()
    }

    /// Drops sessions whose task ended without a message. True when there were any.
    pub(super) fn reap(&mut self) -> bool {
        let before = self.slots.len();
        self.slots.retain(|slot| slot.presence.strong_count() > 0);
        self.slots.len() < before
    }

    /// Lets sessions go that have been idle for `patience`.
    pub(super) fn let_go(&mut self, patience: Duration, now: Instant) {
        for slot in &mut self.slots {
            if matches!(slot.state, State::Idle(since) if since + patience <= now) {
                slot.assign = None;
                slot.state = State::Leaving;
            }
        }
    }

    /// Lets all sessions go once they have done what they were given. One with a backlog would never be
    /// idle.
    pub(super) fn retire(&mut self) {
        for slot in &mut self.slots {
            slot.assign = None;
            if matches!(slot.state, State::Idle(_)) {
                slot.state = State::Leaving;
            }
        }
    }

    /// When the first idle session has been so for `patience`.
    pub(super) fn next_expiry(&self, patience: Duration) -> Option<Instant> {
        let expiry = |slot: &Slot| match slot.state {
            State::Idle(since) => Some(since + patience),
            State::Opening | State::Busy | State::Leaving => None,
        };
        self.slots.iter().filter_map(expiry).min()
    }
}
