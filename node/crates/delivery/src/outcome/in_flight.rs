//! Tracks transactions in flight (started but not yet committed), per Raft group.
//!
//! A leadership transfer waits for them, because the next leader would otherwise send their
//! messages again. A transaction that has not sent its final dot (the end-of-data marker) can be
//! cancelled: the server then accepts nothing, and the next leader sends the message.
//!
//! If a server is slow to answer every message, its queue always has a transaction in flight, and
//! the wait would never end. While a leadership transfer, a shutdown or the move of an address is
//! waiting, such a queue therefore sends no further final dot.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_base::serial::Mutex;
use convoy_state::planned::{MAX_WAIT, SLOW_SERVER};

/// A planned change that waits for transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Switch {
    /// The transfer of a group's leadership.
    Group(GroupId),
    /// The stop of this node.
    Stop,
    /// The move of a floating source address.
    Source(IpAddr),
}

/// All transactions in flight on this node. The number of sessions bounds their count.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    transactions: HashMap<u64, (GroupId, Stage)>,
    /// The switches that this node waits to make. The moves of addresses are not among them.
    pending: Vec<Switch>,
    /// The queues that have sent a dot during a switch that concerns them.
    watched: HashMap<QueueName, Watch>,
}

#[derive(Debug)]
struct Watch {
    switch: Switch,
    /// When the queue sent the first dot of its current test.
    since: Instant,
    test: SpeedTest,
}

/// The test of whether a queue's server is slow for every message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SpeedTest {
    First,
    /// A transaction was only a little slow, as one slow commit on this node can make it. The next
    /// dot begins the second test.
    Inconclusive,
    Second,
    /// The server has answered a dot promptly.
    Passed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The transaction has not sent its final dot.
    Begun,
    /// The transaction was cancelled and must not send its final dot.
    Cancelled,
    /// The transaction must be allowed to finish, because the server may have the message after the
    /// final dot. With `allow-cancel-during-transfer no`, this applies from its start.
    Finishing(Instant),
}

/// Registers a transaction as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct InFlightGuard {
    all: Arc<InFlight>,
    number: u64,
    /// The transaction's queue, if that is watched.
    watched: Mutex<Option<QueueName>>,
}

/// Announces a switch until it is dropped.
#[derive(Debug)]
pub struct PendingSwitch(Arc<InFlight>, Switch);

impl State {
    /// The switch for which `queue` is held. That of an address may be over.
    fn hold(&self, queue: &QueueName, now: Instant) -> Option<Switch> {
        let Watch { switch, since, test } = self.watched.get(queue)?;
        let is_testing = matches!(test, SpeedTest::First | SpeedTest::Second);
        (is_testing && (*since + SLOW_SERVER..*since + MAX_WAIT).contains(&now)).then_some(*switch)
    }
}

impl InFlight {
    /// Registers a new transaction.
    pub(crate) fn begin(self: &Arc<Self>, group: GroupId) -> InFlightGuard {
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;
        state.transactions.insert(number, (group, Stage::Begun));
        InFlightGuard { all: Arc::clone(self), number, watched: Mutex::default() }
    }

    pub(crate) fn announce(self: &Arc<Self>, switch: Switch) -> PendingSwitch {
        self.state.lock().pending.push(switch);
        PendingSwitch(Arc::clone(self), switch)
    }

    /// Whether `queue` must send no further message for now.
    pub(crate) fn holds(&self, queue: &QueueName, is_moving: impl Fn(IpAddr) -> bool) -> bool {
        let mut state = self.state.lock();
        match state.watched.get(queue).map(|watch| watch.switch) {
            None => return false,
            Some(Switch::Source(source)) if !is_moving(source) => drop(state.watched.remove(queue)),
            Some(_) => {}
        }
        state.hold(queue, monotonic()).is_some()
    }

    /// Whether `group` has a transaction in flight.
    pub(crate) fn any_of(&self, group: GroupId) -> bool {
        self.state.lock().transactions.values().any(|(of, _)| *of == group)
    }

    /// Since when each transaction of `group`, or of any group, can no longer be cancelled.
    pub(crate) fn finishing(&self, group: Option<GroupId>) -> Vec<Instant> {
        let since = |(of, stage): &(GroupId, Stage)| match stage {
            Stage::Finishing(since) if group.is_none_or(|group| group == *of) => Some(*since),
            Stage::Finishing(_) | Stage::Begun | Stage::Cancelled => None,
        };
        self.state.lock().transactions.values().filter_map(since).collect()
    }

    /// Cancels the group's transactions that can still be cancelled, and returns their number.
    pub(crate) fn cancel(&self, group: GroupId) -> usize {
        let mut state = self.state.lock();
        let begun = state.transactions.values_mut().filter(|one| **one == (group, Stage::Begun));
        begun.map(|one| one.1 = Stage::Cancelled).count()
    }
}

impl InFlightGuard {
    /// Makes the transaction uncancellable. Returns false if it was already cancelled, or if its
    /// queue is held, and it must not be completed. `moving` is its source address, if that is about
    /// to move.
    #[must_use]
    pub(crate) fn finish(&self, queue: &QueueName, moving: Option<IpAddr>) -> bool {
        let (mut state, now) = (self.all.state.lock(), monotonic());
        let group = match state.transactions.get(&self.number) {
            Some((group, Stage::Begun)) => *group,
            Some((_, Stage::Finishing(_))) => return true,
            Some((_, Stage::Cancelled)) | None => return false,
        };
        let concerns = |switch: &Switch| [Switch::Stop, Switch::Group(group)].contains(switch);
        let switch = state.pending.iter().copied().find(concerns).or(moving.map(Switch::Source));
        if let Some(switch) = switch {
            if state.hold(queue, now).is_some() {
                return false;
            }
            if state.watched.len() == state.watched.capacity() {
                state.watched.retain(|_, watch| now < watch.since + MAX_WAIT);
            }
            let begins = match state.watched.get(queue).filter(|old| now < old.since + MAX_WAIT) {
                None => Some(SpeedTest::First),
                Some(old) => (old.test == SpeedTest::Inconclusive).then_some(SpeedTest::Second),
            };
            if let Some(test) = begins {
                state.watched.insert(queue.clone(), Watch { switch, since: now, test });
            }
            *self.watched.lock() = Some(queue.clone());
        }
        state.transactions.insert(self.number, (group, Stage::Finishing(now)));
        true
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let mut state = self.all.state.lock();
        if let Some((_, Stage::Finishing(since))) = state.transactions.remove(&self.number)
            && let Some(queue) = &*self.watched.lock()
            && let Some(watch) = state.watched.get_mut(queue)
        {
            let took = monotonic().saturating_duration_since(since);
            if took < SLOW_SERVER {
                watch.test = SpeedTest::Passed;
            } else if took < 2 * SLOW_SERVER && watch.test == SpeedTest::First {
                watch.test = SpeedTest::Inconclusive;
            }
        }
    }
}

impl Drop for PendingSwitch {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if let Some(at) = state.pending.iter().position(|switch| *switch == self.1) {
            state.pending.swap_remove(at);
        }
        state.watched.retain(|_, watch| watch.switch != self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(domain: &str) -> QueueName {
        QueueName { domain: domain.to_owned(), vmta: "v".to_owned() }
    }

    #[test]
    fn only_transactions_before_their_final_dot_are_cancelled() {
        let all = Arc::new(InFlight::default());
        let finish = |one: &InFlightGuard| one.finish(&queue("a"), None);
        let (mine, other) = (GroupId(2), GroupId(3));
        let (early, late, elsewhere) = (all.begin(mine), all.begin(mine), all.begin(other));
        assert!(finish(&late));
        assert_eq!(all.cancel(mine), 1);
        assert!(!finish(&early), "another node may have sent the message meanwhile");
        assert!(finish(&late) && finish(&elsewhere));
        assert!(all.any_of(mine) && all.finishing(Some(mine)).len() == 1);
        drop(late);
        assert!(all.any_of(mine) && all.finishing(Some(mine)).is_empty());
        drop(early);
        assert!(!all.any_of(mine) && all.finishing(None).len() == 1);
        assert!(finish(&all.begin(mine)), "a transaction started later is not cancelled");
    }

    #[test]
    fn a_switch_holds_only_the_queues_that_are_slow_for_every_message() {
        let (all, group) = (Arc::new(InFlight::default()), GroupId(2));
        let dot =
            |group, domain| Some(all.begin(group)).filter(|it| it.finish(&queue(domain), None));
        let switch = all.announce(Switch::Group(group));
        let _unanswered = [dot(group, "slow"), dot(group, "mixed"), dot(GroupId(3), "elsewhere")];
        drop(dot(group, "mixed"));
        all.state.lock().watched.values_mut().for_each(|watch| watch.since -= SLOW_SERVER);
        let held = || ["slow", "mixed", "elsewhere"].map(|it| all.holds(&queue(it), |_| false));
        assert_eq!(held(), [true, false, false]);
        assert!(dot(group, "slow").is_none() && dot(group, "mixed").is_some());
        drop(switch);
        assert_eq!(held(), [false; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn one_slightly_slow_transaction_does_not_hold_its_queue() {
        for (seconds, is_held) in [(&[2, 1, 2][..], false), (&[2, 2], true), (&[4], true)] {
            let all = Arc::new(InFlight::default());
            let _switch = all.announce(Switch::Stop);
            for took in seconds {
                let transaction = all.begin(GroupId(2));
                assert!(transaction.finish(&queue("a"), None), "{seconds:?}");
                tokio::time::sleep(std::time::Duration::from_secs(*took)).await;
            }
            assert_eq!(all.holds(&queue("a"), |_| false), is_held, "{seconds:?}");
        }
    }
}
