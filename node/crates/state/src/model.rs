//! The queue's data model: the values that callers pass to and receive from its interface traits.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId, QueueName};

pub use crate::lane::DueCursor;
use crate::lane::Lane;
pub use crate::mail::{
    AttemptReport, BatchDelay, BounceResult, Composed, Excerpt, FinalDot, LoadedMessage,
    NEXT_ENTRY_WAIT, OpenRecipient, Operation, RecipientResult, Stored, Submission, Target,
    UnknownAttempt,
};
pub use crate::meta::pause::PauseRules;

/// The result of a successful submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// Position in the store.
    pub locator: Locator,
    /// True when the same message id had been accepted before and no second copy was made.
    pub repeated: bool,
}

/// Why a message was not accepted. All but `TooLarge` are temporary for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// There is no leader or no quorum; nothing was stored.
    #[error("no quorum")]
    NoQuorum,
    /// Too many commands are waiting to be committed.
    #[error("queue is busy")]
    Busy,
    /// The node is stopping.
    #[error("stopping")]
    Stopping,
    /// The commit timed out; the message may or may not be stored.
    #[error("no commit within the time allowed")]
    Unknown,
    /// The store failed; the node is about to stop.
    #[error("store failed: {0}")]
    Failed(String),
    /// The envelope and accounting rows do not fit into one entry; nothing was stored.
    #[error("recipients and accounting rows of the message are too large to store")]
    TooLarge,
}

/// The queue's backpressure state. Ingress replies `452` in any state but `Normal`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pressure {
    /// Messages are accepted.
    Normal,
    /// Free space on the spool's file system fell below the limit.
    DiskFull {
        /// Bytes free.
        free_bytes: u64,
    },
    /// The database delays or stops writes.
    Stalled,
    /// The number of queued recipients has reached `spool-max-recipients`.
    Crowded {
        /// The number of queued recipients.
        recipients: u64,
    },
    /// Other nodes, which must also store the mail accepted here, are out of disk space.
    OthersFull(FullNodes),
    /// The process exceeds its memory limit. Ingress detects this; the queue does not.
    LowMemory,
}

/// The nodes whose disks are full, when there are enough of them to put the quorum of a group at
/// risk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FullNodes(pub BTreeSet<NodeId>);

impl fmt::Display for FullNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<String> = self.0.iter().map(NodeId::to_string).collect();
        write!(f, "the disk is full on {}, so that a majority could be lost", nodes.join(", "))
    }
}

/// An entry of the due index: a recipient that is scheduled for an attempt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    /// The earliest time for the attempt.
    pub at: Timestamp,
    /// The recipient's message.
    pub locator: Locator,
    /// Number of the recipient in the envelope, from 0.
    pub recipient: u16,
    /// The recipient's lane.
    pub lane: Lane,
}

impl From<&Due> for DueCursor {
    fn from(row: &Due) -> Self {
        Self { at: row.at, message: Some(row.locator) }
    }
}

/// Why the body of a queued message cannot be read on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFault {
    /// The local copy is damaged, but another replica may still have an intact one.
    Unavailable,
    /// No intact copy exists.
    Lost,
}

/// Statistics of one queue in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueStats {
    /// Open recipients.
    pub recipients: u64,
    /// Bytes of their messages, counted once per recipient.
    pub bytes: u64,
    /// A lower bound for the earliest due time; `None` if the queue is empty or all recipients are
    /// held. It can be too early after recipients were finished or deferred.
    pub next_due: Option<Timestamp>,
}

/// The oldest message found in a queue by a possibly partial scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Oldest {
    /// When the message was received.
    pub received_at: Timestamp,
    /// Whether the scan was partial, so that an older message may exist.
    pub may_be_older: bool,
}

/// The status of a Raft group as seen by one of its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftGroupStatus {
    /// The group.
    pub group: GroupId,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
    /// The current Raft term.
    pub term: u64,
    /// The voting members.
    pub voters: BTreeSet<NodeId>,
    /// The non-voting replicas.
    pub learners: BTreeSet<NodeId>,
    /// The index of the first entry in the local log.
    pub first: u64,
    /// The index of the last entry in the local log.
    pub last: u64,
    /// Index up to which entries are known to be committed.
    pub committed: u64,
    /// Index up to which entries are applied here.
    pub applied: u64,
    /// On the leader: the index up to which each replica's log is known to match.
    pub matched: BTreeMap<NodeId, u64>,
    /// On the leader: the time since each replica last responded. On a follower: the time since it
    /// last heard from the leader.
    pub heard: BTreeMap<NodeId, Duration>,
    /// The old and new voter sets during joint consensus; empty otherwise. `voters` is their union.
    pub joint: Vec<BTreeSet<NodeId>>,
    /// On the leader: the replicas that keep up with its log.
    pub in_sync: Option<InSync>,
    /// Whether the group has been unable to commit for several seconds: either entries are waiting
    /// to be committed, or there is no quorum.
    pub stalled: bool,
}

/// The replicas that answer their leader and are at most a few seconds behind it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InSync {
    /// The index up to which a replica must have the log to count as in sync.
    pub index: u64,
    /// The replicas that are in sync, including the leader's own.
    pub nodes: BTreeSet<NodeId>,
}

impl RaftGroupStatus {
    /// A node that is silent for longer than this is considered down. If it was the leader, another
    /// has been elected by then, unless the quorum is lost.
    pub const SILENCE: Duration = Duration::from_secs(3);

    /// Whether `node` was heard from within `recently`.
    #[must_use]
    pub fn hears(&self, node: NodeId, recently: Duration) -> bool {
        self.heard.get(&node).is_some_and(|since| *since < recently)
    }

    /// Whether the local node `me` can get entries committed, as the leader or through the leader.
    /// If `me` is the leader, it must have heard from a quorum within `recently`.
    #[must_use]
    pub fn is_at_work(&self, me: NodeId, recently: Duration) -> bool {
        match self.leader {
            None => false,
            Some(leader) if leader != me => true,
            Some(_) => self.answering(me, recently) * 2 > self.voters.len(),
        }
    }

    /// Whether the group has a live leader with a quorum, as far as the local node `me` knows. The
    /// `leader` field is not enough, because Raft keeps reporting a dead leader until a new one is
    /// elected.
    #[must_use]
    pub fn is_led(&self, me: NodeId) -> bool {
        let hears = |leader: NodeId| leader == me || self.hears(leader, Self::SILENCE);
        self.leader.is_some_and(hears) && self.is_at_work(me, Self::SILENCE)
    }

    /// The sets of voters in each of which a majority is needed: two during joint consensus,
    /// otherwise one.
    #[must_use]
    pub fn voter_sets(&self) -> &[BTreeSet<NodeId>] {
        if self.joint.is_empty() { std::slice::from_ref(&self.voters) } else { &self.joint }
    }

    /// Whether the replica on `node` is in sync. Only the leader tracks this; on a follower it is
    /// always true.
    #[must_use]
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.in_sync.as_ref().is_none_or(|set| set.nodes.contains(&node))
    }

    /// How many in-sync voters the group can lose and keep its quorum, as seen by its leader `me`.
    /// `None` if the group has only one voter.
    #[must_use]
    pub fn spare(&self, me: NodeId, recently: Duration) -> Option<usize> {
        let counts = |node: &&NodeId| {
            (**node == me || self.hears(**node, recently)) && self.is_in_sync(**node)
        };
        let spare = |voters: &BTreeSet<NodeId>| {
            voters.iter().filter(counts).count().saturating_sub(voters.len() / 2 + 1)
        };
        self.voter_sets().iter().map(spare).min().filter(|_| self.voters.len() > 1)
    }

    fn answering(&self, me: NodeId, recently: Duration) -> usize {
        let hears = |node: &&NodeId| **node == me || self.hears(**node, recently);
        self.voters.iter().filter(hears).count()
    }
}

/// The progress of a group towards its target placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveProgress {
    /// The placement is reached.
    There,
    /// A membership change was made; the text describes it.
    Step(String),
    /// The next change has to wait; the text says what for.
    Waiting(String),
}

/// A notification that a queue has new work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wake {
    /// The partition.
    pub group: GroupId,
    /// The queue.
    pub queue: QueueName,
    /// The earliest due time of the new work.
    pub due: Timestamp,
    /// Whether the work includes recipients that were not in the queue before.
    pub is_new: bool,
    /// The complete list of new work, if it consists of only a few new recipients. With `None`,
    /// delivery must read the due recipients from the store.
    pub arrivals: Option<Arrivals>,
}

/// Recipients newly added to a queue, as entries of the due index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrivals {
    /// The term in which this node led their partition.
    pub term: u64,
    /// The recipients, in order of arrival.
    pub rows: Vec<Due>,
}

/// An accounting row in a partition's outbox, to be sent to the collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxRow {
    /// The log index of the entry that created the row.
    pub index: u64,
    /// The row's number within that entry.
    pub n: u16,
    /// The encoded accounting record.
    pub record: Bytes,
}

/// A position in a partition's outbox. It covers all rows up to and including that one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutboxPosition {
    /// The log index of the entry that created the row.
    pub index: u64,
    /// The row's number within that entry.
    pub n: u16,
}

/// The deduplication window: the minimum time for which a message id is remembered. It is also how
/// long a chunk of a large body is kept if no message refers to it.
pub const DEDUP_WINDOW: Duration = Duration::from_secs(720);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_beyond_a_majority_can_be_lost() {
        for (voters, silent, expected) in [
            (3, &[2][..], Some(0)),
            (3, &[], Some(1)),
            (2, &[], Some(0)),
            (1, &[], None),
            (3, &[2, 3], Some(0)),
            (5, &[2], Some(1)),
        ] {
            let voters: BTreeSet<NodeId> = (1..=voters).map(NodeId).collect();
            // The leader has no last-heard time for itself.
            let others = voters.iter().filter(|node| node.0 > 1);
            let since = |node: &NodeId| {
                let ago_s = if silent.contains(&node.0) { 4 } else { 1 };
                (*node, Duration::from_secs(ago_s))
            };
            let heard = others.map(since).collect();
            let figures = RaftGroupStatus { voters, heard, ..RaftGroupStatus::default() };
            assert_eq!(figures.spare(NodeId(1), RaftGroupStatus::SILENCE), expected, "{figures:?}");
        }
    }
}
