//! What goes into the queue and comes out of it: the values that the four doors exchange.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId, QueueName};
use convoy_message::{Class, Envelope, Outcome, Outcomes, Record};

/// A received message on its way in.
#[derive(Clone, Debug)]
pub struct Submission {
    /// Everything but the bytes.
    pub envelope: Envelope,
    /// The message as it will be sent: CRLF line ends, not dot-stuffed, trace headers included.
    pub body: Bytes,
    /// Accounting records of the reception (`r`), written with the message.
    pub records: Vec<Record>,
}

/// Where an accepted message stands.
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
    /// No leader, or no majority: nothing was stored.
    #[error("no quorum")]
    NoQuorum,
    /// Too much is waiting for commit.
    #[error("queue is busy")]
    Busy,
    /// The node is stopping.
    #[error("stopping")]
    Stopping,
    /// No answer within the time allowed; the message may or may not be stored.
    #[error("no commit within the time allowed")]
    Unknown,
    /// The store failed; the node is about to stop.
    #[error("store failed: {0}")]
    Failed(String),
    /// Its envelope and accounting rows do not fit into one entry; nothing was stored.
    #[error("recipients and accounting rows of the message are too large to store")]
    TooLarge,
}

/// How full the store is; ingress answers `452` on anything but `Normal`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pressure {
    /// Accepting.
    Normal,
    /// Free space on the spool's file system fell below the limit.
    DiskFull {
        /// Bytes free.
        free_bytes: u64,
    },
    /// The database delays or stops writes.
    Stalled,
    /// As many recipients wait here as may (`spool-max-recipients`).
    Crowded {
        /// How many.
        recipients: u64,
    },
    /// What is accepted here is written by other nodes, too, and these have no room.
    OthersFull(FullNodes),
    /// The process has more memory than it may. The queue does not know; ingress tells.
    LowMemory,
}

/// Nodes whose disks are full, so many that a majority could be lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FullNodes(pub BTreeSet<NodeId>);

impl fmt::Display for FullNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<String> = self.0.iter().map(NodeId::to_string).collect();
        write!(f, "the disk is full on {}, so that a majority could be lost", nodes.join(", "))
    }
}

/// A recipient that waits in a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    /// When it may be tried.
    pub at: Timestamp,
    /// Its message.
    pub locator: Locator,
    /// Number of the recipient in the envelope, from 0.
    pub recipient: u16,
}

/// Where reading what is due begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Start {
    /// What is due before this is left out.
    pub at: Timestamp,
    /// Of what is due then, the first message; without one all of it is read.
    pub message: Option<Locator>,
}

impl From<Timestamp> for Start {
    fn from(at: Timestamp) -> Self {
        Self { at, message: None }
    }
}

impl From<&Due> for Start {
    fn from(row: &Due) -> Self {
        Self { at: row.at, message: Some(row.locator) }
    }
}

/// The state of one recipient that is not finished yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// Number of the recipient in the envelope, from 0.
    pub recipient: u16,
    /// When it may be tried.
    pub due: Timestamp,
    /// Attempts so far.
    pub attempts: u32,
    /// When the first attempt was made.
    pub first_attempt_at: Option<Timestamp>,
    /// The result of the last attempt.
    pub last: Option<Outcome>,
    /// Held by an operator (`mtactl list --hold`).
    pub held: bool,
    /// An attempt whose result is not known; nothing was reported since.
    pub unknown: Option<UnknownAttempt>,
}

/// An attempt that may have been delivered: its sender ended between the final dot and the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownAttempt {
    /// The node that sent.
    pub node: NodeId,
    /// The term in which it led.
    pub term: u64,
    /// When it sent the final dot.
    pub at: Timestamp,
    /// How many such attempts the recipient has had; 0 at cluster level 1, which keeps no count.
    pub count: u32,
}

/// A transaction at its final dot: from here until the report is committed, only its sender knows
/// whether the server took the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalDot {
    /// The message.
    pub locator: Locator,
    /// The term in which the sender leads.
    pub term: u64,
    /// When.
    pub at: Timestamp,
    /// Numbers of the recipients, with the attempts that were made before.
    pub recipients: Vec<(u16, u32)>,
}

/// A message with its open recipients, as loaded for an attempt or for an operator.
#[derive(Clone, Debug)]
pub struct Stored {
    /// Position in the store.
    pub locator: Locator,
    /// Everything but the bytes.
    pub envelope: Envelope,
    /// The open recipients, by number.
    pub waiting: Vec<Waiting>,
}

/// A message as loaded for an attempt.
#[derive(Clone, Debug)]
pub struct Whole {
    /// Its envelope and open recipients.
    pub stored: Stored,
    /// Its bytes; none when they are more than were asked for, or have a [`BodyFault`].
    pub body: Option<Bytes>,
}

/// Why the body of a queued message cannot be read on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFault {
    /// The local copy is damaged, and another replica may still have a good one.
    Unavailable,
    /// No good copy exists.
    Lost,
}

/// What an attempt did to one message.
#[derive(Clone, Debug)]
pub struct Report {
    /// The message.
    pub locator: Locator,
    /// Recipients with their results. A recipient that is finished already is skipped, and with it
    /// its record: repeating a report changes nothing.
    pub results: Vec<RecipientResult>,
    /// A notice to the sender that these results cause. Stored in the same entry, unless every
    /// result was skipped.
    pub notice: Option<Submission>,
    /// A copy of what was delivered. It takes the place of the notice in the entry, and the notice is
    /// stored before: one that is stored twice is known by its id.
    pub copy: Option<Submission>,
}

impl Report {
    /// Results that cause no mail.
    #[must_use]
    pub const fn of(locator: Locator, results: Vec<RecipientResult>) -> Self {
        Self { locator, results, notice: None, copy: None }
    }

    /// What became of the recipients. Who was moved, or only has to wait longer, was not refused.
    #[must_use]
    pub fn outcomes(&self) -> Outcomes {
        self.results.iter().map(RecipientResult::outcomes).sum()
    }

    /// The mail that is stored with the results.
    #[must_use]
    pub fn with_results(&self) -> Option<&Submission> {
        self.copy.as_ref().or(self.notice.as_ref())
    }

    /// The mail that is stored before them.
    #[must_use]
    pub fn before_results(&self) -> Option<&Submission> {
        self.notice.as_ref().filter(|_| self.copy.is_some())
    }
}

/// The result for one recipient.
#[derive(Clone, Debug)]
pub struct RecipientResult {
    /// Number of the recipient in the envelope, from 0.
    pub recipient: u16,
    /// What happened. `Class::Deferred` keeps the recipient, the other classes finish it.
    pub outcome: Outcome,
    /// For a deferred recipient: when to try again.
    pub next_due: Timestamp,
    /// True when the attempt reached the recipient's own transaction, so that it counts.
    pub counts_as_attempt: bool,
    /// For a deferred recipient: the queue in which it waits from now on, if that is another one.
    pub moved_to: Option<QueueName>,
    /// The accounting row (`d`, `b`, `t`) as `codec` writes it, when some accounting file wants one.
    pub record: Option<Bytes>,
}

impl RecipientResult {
    /// What became of the recipient, as [`Report::outcomes`] counts it.
    #[must_use]
    pub fn outcomes(&self) -> Outcomes {
        match self.outcome.class {
            Class::Delivered => Outcomes { delivered: 1, ..Outcomes::default() },
            Class::Bounced => Outcomes { bounced: 1, ..Outcomes::default() },
            Class::Deferred => {
                Outcomes { deferred: u64::from(self.counts_as_attempt), ..Outcomes::default() }
            }
        }
    }
}

/// What an operator asks of the queue. Takes effect through the log, on all replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Finish recipients without delivery; rows of type `b` are made by the proposer.
    Delete {
        /// Which.
        targets: Vec<Target>,
    },
    /// Make recipients due at once.
    Schedule {
        /// Which.
        targets: Vec<Target>,
        /// The new due time.
        at: Timestamp,
    },
    /// Hold recipients or let them go.
    Hold {
        /// Which.
        targets: Vec<Target>,
        /// Hold or release.
        held: bool,
    },
}

/// One recipient named by an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The message.
    pub locator: Locator,
    /// Number of the recipient.
    pub recipient: u16,
    /// For a deletion: the accounting row.
    pub record: Option<Record>,
}

/// Switches of the cluster that an operator sets; kept in the `meta` group.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Switches {
    /// Queue patterns (`domain/vmta` with `*`) that are paused.
    pub paused_queues: Vec<String>,
    /// Jobs that are paused.
    pub paused_jobs: Vec<String>,
}

/// Figures of one queue in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueFigures {
    /// Open recipients.
    pub recipients: u64,
    /// Bytes of their messages, counted once per recipient.
    pub bytes: u64,
    /// No recipient is due before this; `None` when empty or all are held. After recipients were
    /// finished or deferred it may be earlier than the earliest due time.
    pub next_due: Option<Timestamp>,
}

/// The oldest message of a queue, as far as it was looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Oldest {
    /// When it was received.
    pub received_at: Timestamp,
    /// There may be an older one.
    pub may_be_older: bool,
}

/// How a group stands, as one of its replicas sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFigures {
    /// Which.
    pub group: GroupId,
    /// The node that leads it, as far as it is known.
    pub leader: Option<NodeId>,
    /// Raft's term.
    pub term: u64,
    /// Members that vote.
    pub voters: BTreeSet<NodeId>,
    /// Replicas that do not.
    pub learners: BTreeSet<NodeId>,
    /// Index of the first entry of the log here.
    pub first: u64,
    /// Index of the last entry of the log here.
    pub last: u64,
    /// Index up to which entries are known to be committed.
    pub committed: u64,
    /// Index up to which entries are applied here.
    pub applied: u64,
    /// On the leader: how far the log of each replica is known to be the same.
    pub matched: BTreeMap<NodeId, u64>,
    /// On the leader: how long ago each replica was heard of. On others: how long ago the leader was.
    pub heard: BTreeMap<NodeId, Duration>,
    /// The old and the new voters while they change; empty otherwise. `voters` is their union.
    pub joint: Vec<BTreeSet<NodeId>>,
    /// On the leader: the replicas that keep up with its log.
    pub in_sync: Option<InSync>,
    /// The log has not committed for several seconds, with entries pending or without a quorum.
    pub stalled: bool,
}

/// The replicas that answer their leader and are at most a few seconds behind it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InSync {
    /// A replica must have the log up to this index.
    pub index: u64,
    /// The replicas that do, including the leader's own.
    pub nodes: BTreeSet<NodeId>,
}

impl GroupFigures {
    /// A node that was not heard of for longer is gone: when it led, another one leads by then, unless no
    /// majority is left.
    pub const SILENCE: Duration = Duration::from_secs(3);

    /// Was this node heard of within `recently`?
    #[must_use]
    pub fn hears(&self, node: NodeId, recently: Duration) -> bool {
        self.heard.get(&node).is_some_and(|since| *since < recently)
    }

    /// Can `me`, which has these figures, have entries of the group committed, by itself or by its
    /// leader? A leader must have heard from a majority within `recently`.
    #[must_use]
    pub fn is_at_work(&self, me: NodeId, recently: Duration) -> bool {
        match self.leader {
            None => false,
            Some(leader) if leader != me => true,
            Some(_) => self.answering(me, recently) * 2 > self.voters.len(),
        }
    }

    /// Does somebody lead the group for whom a majority answers, as far as `me` knows? Raft knows the last
    /// leader until there is a new one.
    #[must_use]
    pub fn is_led(&self, me: NodeId) -> bool {
        let hears = |leader: NodeId| leader == me || self.hears(leader, Self::SILENCE);
        self.leader.is_some_and(hears) && self.is_at_work(me, Self::SILENCE)
    }

    /// The sets of voters that must each have a majority: two while the voters change.
    #[must_use]
    pub fn voter_sets(&self) -> &[BTreeSet<NodeId>] {
        if self.joint.is_empty() { std::slice::from_ref(&self.voters) } else { &self.joint }
    }

    /// False when these are a leader's figures and the replica on `node` does not keep up.
    #[must_use]
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.in_sync.as_ref().is_none_or(|set| set.nodes.contains(&node))
    }

    /// In-sync voters that `me`, which leads the group, can lose while a majority stays. None for a
    /// group that has no other.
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

/// How far a group is from where it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Moved {
    /// It is there.
    There,
    /// A step was made.
    Step(String),
    /// Something must happen first.
    Waiting(String),
}

/// Something changed in a queue: it has work that was not there before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wake {
    /// The partition.
    pub group: GroupId,
    /// The queue.
    pub queue: QueueName,
    /// Earliest due time of what is new.
    pub due: Timestamp,
    /// There is mail among it that was not in the queue before.
    pub is_new: bool,
    /// All that is new, if that is a few recipients.
    pub arrivals: Option<Arrivals>,
}

/// Recipients that have come into a queue, as they stand among those that wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrivals {
    /// The term in which this node led their partition.
    pub term: u64,
    /// In the order in which they came.
    pub rows: Vec<Due>,
}

/// A row of a partition's outbox on its way to the collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxRow {
    /// Log index of the entry that made it.
    pub index: u64,
    /// Number within the entry.
    pub n: u16,
    /// What happened: a record as `codec` writes it.
    pub record: Bytes,
}

/// A position in a partition's outbox: rows up to and including it are meant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutboxPosition {
    /// Log index.
    pub index: u64,
    /// Number within the entry.
    pub n: u16,
}

/// How long a message's id is remembered at least, so that it is not stored twice, and how long a piece
/// of a long body waits for the rest.
pub const REMEMBERED: Duration = Duration::from_secs(720);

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
            // Nobody hears himself.
            let others = voters.iter().filter(|node| node.0 > 1);
            let since = |node: &NodeId| {
                let ago_s = if silent.contains(&node.0) { 4 } else { 1 };
                (*node, Duration::from_secs(ago_s))
            };
            let heard = others.map(since).collect();
            let figures = GroupFigures { voters, heard, ..GroupFigures::default() };
            assert_eq!(figures.spare(NodeId(1), GroupFigures::SILENCE), expected, "{figures:?}");
        }
    }
}
