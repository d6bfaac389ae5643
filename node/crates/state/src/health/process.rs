//! Whether this node's process has completed its start, and whether it has seen two processes that
//! claim to be the same member of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_proto::machine::{Duplicate, ProcessReply};

/// How long a second process is reported after its last attempt.
const DUPLICATE_AGE: Duration = Duration::from_secs(600);

/// The state of this process. By default, it has completed its start.
#[derive(Debug, Default)]
pub struct Process(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    id: u64,
    is_starting: bool,
    may_be_duplicate: bool,
    vacant_address: Option<String>,
    duplicates: BTreeMap<NodeId, (String, Instant)>,
    step_downs: u64,
}

impl Process {
    /// Records that the process with this id is starting.
    pub fn begin(&self, id: u64) {
        *self.0.lock() =
            State { id, is_starting: true, may_be_duplicate: true, ..State::default() };
    }

    /// Records that the node has run long enough to become a voter.
    pub fn complete_start(&self) {
        self.0.lock().is_starting = false;
    }

    /// What the node tells the others.
    pub fn describe(&self) -> ProcessReply {
        let state = self.0.lock();
        ProcessReply { id: state.id, is_starting: state.is_starting }
    }

    /// Records that no other process answers under this node's id.
    pub fn confirm(&self) {
        self.0.lock().may_be_duplicate = false;
    }

    /// Whether [`Self::confirm`] is still to come. Until then, the node must not claim an address.
    pub fn may_be_duplicate(&self) -> bool {
        self.0.lock().may_be_duplicate
    }

    /// Records that a member looks for this node at `address`, where nothing answers.
    pub fn note_vacant_address(&self, address: String) {
        self.0.lock().vacant_address = Some(address);
    }

    /// Returns and forgets the address of [`Self::note_vacant_address`].
    pub fn take_vacant_address(&self) -> Option<String> {
        self.0.lock().vacant_address.take()
    }

    /// Records that a second process of the member `node` advertises `address`.
    pub fn note_duplicate(&self, node: NodeId, address: String, now: Instant) {
        self.0.lock().duplicates.insert(node, (address, now));
    }

    /// Records that the node has handed over a group because it was unfit to lead it.
    pub fn note_step_down(&self) {
        self.0.lock().step_downs += 1;
    }

    /// The number of calls of [`Self::note_step_down`].
    pub fn step_downs(&self) -> u64 {
        self.0.lock().step_downs
    }

    /// The second processes that were seen recently.
    pub(super) fn duplicates(&self, now: Instant) -> Vec<Duplicate> {
        let mut state = self.0.lock();
        state.duplicates.retain(|_, (_, seen)| now < *seen + DUPLICATE_AGE);
        let all = state.duplicates.iter();
        all.map(|(node, seen)| Duplicate { node: node.0, address: seen.0.clone() }).collect()
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn the_latest_duplicate_of_a_member_is_reported_for_ten_minutes() {
        let (process, now) = (Process::default(), monotonic());
        for address in ["a:1", "b:1"] {
            process.note_duplicate(NodeId(2), address.to_owned(), now);
        }
        assert_eq!(process.duplicates(now), [Duplicate { node: 2, address: "b:1".to_owned() }]);
        assert!(process.duplicates(now + DUPLICATE_AGE).is_empty());
    }
}
