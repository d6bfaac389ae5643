//! Transactions that have begun and are not reported yet, by group.
//!
//! A hand-over waits for them, since whoever leads next would send their messages once more. One
//! that has not come to its final dot can be called off: its server takes nothing then, and the
//! next leader sends the message.

use std::collections::HashMap;
use std::sync::Arc;

use convoy_base::id::GroupId;
use parking_lot::Mutex;

/// All transactions of a node; as many as there are sessions.
#[derive(Debug, Default)]
pub(crate) struct UnderWay {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    transactions: HashMap<u64, (GroupId, Stage)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Before its final dot.
    Begun,
    /// It must not send its final dot.
    CalledOff,
    /// Its end is waited for: from its final dot on, the server may have the message. Under
    /// `allow-cancel-during-transfer no` that holds from its beginning.
    Finishing,
}

/// A transaction; over when it is dropped.
#[derive(Debug)]
pub(crate) struct Transaction {
    all: Arc<UnderWay>,
    number: u64,
}

impl UnderWay {
    /// A transaction begins.
    pub(crate) fn begin(self: &Arc<Self>, group: GroupId) -> Transaction {
        let mut state = self.state.lock();
        let number = state.next;
        state.next += 1;
        state.transactions.insert(number, (group, Stage::Begun));
        Transaction { all: Arc::clone(self), number }
    }

    /// Is a transaction of this group under way?
    pub(crate) fn any_of(&self, group: GroupId) -> bool {
        self.state.lock().transactions.values().any(|(of, _)| *of == group)
    }

    /// Is there one whose end is waited for?
    pub(crate) fn any_finishing(&self, group: GroupId) -> bool {
        let finishing = (group, Stage::Finishing);
        self.state.lock().transactions.values().any(|one| *one == finishing)
    }

    /// Calls off the others; gives their number.
    pub(crate) fn call_off(&self, group: GroupId) -> usize {
        let mut state = self.state.lock();
        let begun = state.transactions.values_mut().filter(|one| **one == (group, Stage::Begun));
        begun.map(|one| one.1 = Stage::CalledOff).count()
    }
}

impl Transaction {
    /// Its end has to be waited for now. False when it was called off, and must not come to one.
    #[must_use]
    pub(crate) fn finish(&self) -> bool {
        let mut state = self.all.state.lock();
        match state.transactions.get_mut(&self.number) {
            Some((_, stage @ (Stage::Begun | Stage::Finishing))) => {
                *stage = Stage::Finishing;
                true
            }
            Some((_, Stage::CalledOff)) | None => false,
        }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.all.state.lock().transactions.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_before_its_final_dot_is_called_off_and_one_behind_it_is_waited_for() {
        let all = Arc::new(UnderWay::default());
        let (mine, other) = (GroupId(2), GroupId(3));
        let (early, late, elsewhere) = (all.begin(mine), all.begin(mine), all.begin(other));
        assert!(late.finish());
        assert_eq!(all.call_off(mine), 1);
        assert!(!early.finish(), "it may have been sent by another node meanwhile");
        assert!(late.finish() && elsewhere.finish());
        assert!(all.any_of(mine) && all.any_finishing(mine));
        drop(late);
        assert!(all.any_of(mine) && !all.any_finishing(mine));
        drop(early);
        assert!(!all.any_of(mine) && all.any_finishing(other));
        let again = all.begin(mine);
        assert!(again.finish(), "what begins later is not called off");
    }
}
