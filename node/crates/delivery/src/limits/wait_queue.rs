//! Who has a place of a limit on connections, who waits for one, and who gives way to whom.
//!
//! A free place goes to the highest priority, and among equals to who waits longest. Somebody who
//! waits makes one of those end that have a lower priority and may be interrupted.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::sync::Arc;

use convoy_base::clock::Instant;
use convoy_config::settings::{Interruption, Priority};
use tokio::sync::oneshot;

use super::preempt::{Recall, Stage};

/// Who gives its place up first: those that may be interrupted, of these the lowest priority, and
/// of equals who came last.
type Leaving = (bool, u8, Reverse<u64>);
/// Who gets a place first.
type Entering = (Reverse<u8>, u64);

fn leaving(number: u64, priority: Priority) -> Leaving {
    (priority.interruption == Interruption::Never, priority.level, Reverse(number))
}

const fn entering(number: u64, priority: Priority) -> Entering {
    (Reverse(priority.level), number)
}

#[derive(Debug)]
struct Waiter {
    recall: Arc<Recall>,
    turn: oneshot::Sender<()>,
    since: Instant,
}

impl Waiter {
    /// How many are to make room: another one for each second in which nobody did. The first may
    /// have a long message, or a server that does not answer.
    fn asks(&self, now: Instant) -> usize {
        let waited_s = now.saturating_duration_since(self.since).as_secs();
        usize::try_from(waited_s).unwrap_or(usize::MAX).saturating_add(1)
    }
}

/// All connections under one limit. Each has a number that grows in the order of their coming.
#[derive(Debug, Default)]
pub(super) struct Line {
    taken: BTreeMap<Leaving, Arc<Recall>>,
    waiting: BTreeMap<Entering, Waiter>,
}

impl Line {
    /// How many have a place.
    pub(super) fn taken(&self) -> u64 {
        self.taken.len() as u64
    }

    /// How many wait for one.
    pub(super) fn waiting(&self) -> u64 {
        self.waiting.len() as u64
    }

    /// Takes a place, which must be free.
    pub(super) fn enter(&mut self, number: u64, recall: &Arc<Recall>) {
        self.taken.insert(leaving(number, recall.priority), Arc::clone(recall));
    }

    /// Waits for a place. What is given resolves once it is taken.
    pub(super) fn wait(
        &mut self,
        number: u64,
        recall: &Arc<Recall>,
        now: Instant,
    ) -> oneshot::Receiver<()> {
        let (turn, told) = oneshot::channel();
        let waiter = Waiter { recall: Arc::clone(recall), turn, since: now };
        self.waiting.insert(entering(number, recall.priority), waiter);
        told
    }

    /// Gives a place back, or does not wait for one any more.
    pub(super) fn leave(&mut self, number: u64, priority: Priority) {
        if self.taken.remove(&leaving(number, priority)).is_none() {
            self.waiting.remove(&entering(number, priority));
        }
    }

    /// Gives free places away, and asks for others back: what is beyond `units` after the current
    /// message, what is beyond `held` at once. True when somebody has got a place.
    pub(super) fn settle(&mut self, units: u64, held: u64, now: Instant) -> bool {
        let surplus = self.beyond(units);
        for (count, stage) in [(surplus, Stage::Finish), (self.beyond(held), Stage::Stop)] {
            self.taken.values().take(count).for_each(|recall| recall.raise(stage));
        }
        let was_given = self.give(units);
        self.press(surplus, now);
        was_given
    }

    fn beyond(&self, limit: u64) -> usize {
        usize::try_from(self.taken().saturating_sub(limit)).unwrap_or(usize::MAX)
    }

    fn give(&mut self, units: u64) -> bool {
        let before = self.taken();
        while self.taken() < units
            && let Some(((_, number), Waiter { recall, turn, .. })) = self.waiting.pop_first()
        {
            // Who does not listen any more is about to leave.
            if turn.send(()).is_ok() {
                self.enter(number, &recall);
            }
        }
        self.taken() > before
    }

    /// Has connections end for those that wait with a higher priority. Who has been asked already is
    /// asked again first, so that no more end than are needed. The first `surplus` make no room.
    fn press(&self, surplus: usize, now: Instant) {
        let wanted = self.waiting.iter();
        let wanted = wanted.flat_map(|((level, _), waiter)| repeat_n(level.0, waiter.asks(now)));
        let holders = self.taken.iter().skip(surplus);
        for (level, ((is_firm, own, _), recall)) in wanted.zip(holders) {
            if *is_firm || *own >= level {
                break;
            }
            recall.raise(match recall.priority.interruption {
                Interruption::AtOnce => Stage::Stop,
                Interruption::AfterMessage | Interruption::Never => Stage::Finish,
            });
        }
    }
}

#[cfg(test)]
mod tests;
