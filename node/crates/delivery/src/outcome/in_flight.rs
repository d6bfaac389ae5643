//! Tracks transactions in flight (started but not yet committed), per Raft group.
//!
//! A leadership transfer waits for them, because the next leader would otherwise send their
//! messages again. A transaction that has not sent its final dot (the end-of-data marker) can be
//! cancelled: the server then accepts nothing, and the next leader sends the message.

use std::collections::HashMap;
use std::sync::Arc;

use convoy_base::id::GroupId;
use parking_lot::Mutex;

/// All transactions in flight on this node. The number of sessions bounds their count.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    transactions: HashMap<u64, (GroupId, Stage)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The transaction has not sent its final dot.
    Begun,
    /// The transaction was cancelled and must not send its final dot.
    Cancelled,
    /// The transaction must be allowed to finish, because the server may have the message after the
    /// final dot. With `allow-cancel-during-transfer no`, this applies from its start.
    Finishing,
}

/// Registers a transaction as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct InFlightGuard {
    all: Arc<InFlight>,
    number: u64,
}

impl InFlight {
    /// Registers a new transaction.
    pub(crate) fn begin(self: &Arc<Self>, group: GroupId) -> InFlightGuard {
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;
        state.transactions.insert(number, (group, Stage::Begun));
        InFlightGuard { all: Arc::clone(self), number }
    }

    /// Whether `group` has a transaction in flight.
    pub(crate) fn any_of(&self, group: GroupId) -> bool {
        self.state.lock().transactions.values().any(|(of, _)| *of == group)
    }

    /// Whether `group` has a transaction that can no longer be cancelled.
    pub(crate) fn any_finishing(&self, group: GroupId) -> bool {
        let finishing = (group, Stage::Finishing);
        self.state.lock().transactions.values().any(|one| *one == finishing)
    }

    /// Cancels the group's transactions that can still be cancelled, and returns their number.
    pub(crate) fn cancel(&self, group: GroupId) -> usize {
        let mut state = self.state.lock();
        let begun = state.transactions.values_mut().filter(|one| **one == (group, Stage::Begun));
        begun.map(|one| one.1 = Stage::Cancelled).count()
    }
}

impl InFlightGuard {
    /// Makes the transaction uncancellable. Returns false if it was already cancelled and must not
    /// be completed.
    #[must_use]
    pub(crate) fn finish(&self) -> bool {
        let mut state = self.all.state.lock();
        match state.transactions.get_mut(&self.number) {
            Some((_, stage @ (Stage::Begun | Stage::Finishing))) => {
                *stage = Stage::Finishing;
                true
            }
            Some((_, Stage::Cancelled)) | None => false,
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.all.state.lock().transactions.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transactions_before_their_final_dot_are_cancelled() {
        let all = Arc::new(InFlight::default());
        let (mine, other) = (GroupId(2), GroupId(3));
        let (early, late, elsewhere) = (all.begin(mine), all.begin(mine), all.begin(other));
        assert!(late.finish());
        assert_eq!(all.cancel(mine), 1);
        assert!(!early.finish(), "another node may have sent the message meanwhile");
        assert!(late.finish() && elsewhere.finish());
        assert!(all.any_of(mine) && all.any_finishing(mine));
        drop(late);
        assert!(all.any_of(mine) && !all.any_finishing(mine));
        drop(early);
        assert!(!all.any_of(mine) && all.any_finishing(other));
        let again = all.begin(mine);
        assert!(again.finish(), "a transaction started later is not cancelled");
    }
}
