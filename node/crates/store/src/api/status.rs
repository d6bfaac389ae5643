//! How the groups of this node stand, for operators.

use std::path::Path;
use std::sync::atomic::Ordering;

use convoy_base::id::GroupId;

use crate::maintenance::housekeeping;
use crate::queue::Queue;

impl Queue {
    /// All groups of this node, with the term in which it leads, if it does.
    #[must_use]
    pub fn groups(&self) -> Vec<(GroupId, Option<u64>)> {
        let led = self.index.led();
        let term = |group: GroupId| led.iter().find(|(g, _)| *g == group).map(|(_, term)| *term);
        self.members.keys().map(|&group| (group, term(group))).collect()
    }

    /// Recipients that this node has marked since its start, as nobody knows what came of their last
    /// attempt.
    #[must_use]
    pub fn marked_unknown(&self) -> u64 {
        self.index.unknown.load(Ordering::Relaxed)
    }
}

/// A file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Bytes that may still be written.
    pub free_bytes: u64,
    /// Bytes in all.
    pub size_bytes: u64,
}

/// The file system of `directory`; `None` when it cannot be asked.
#[must_use]
pub fn space(directory: &Path) -> Option<Space> {
    housekeeping::space(directory).ok()
}
