//! The queue's data model: the values that callers pass to and receive from its interface traits.

mod excerpt;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId, QueueName};
use convoy_message::annotation::Annotation;
use convoy_message::{Class, Envelope, Outcome, Outcomes, Record};

pub use self::excerpt::Excerpt;
use crate::lane::Lane;
use crate::meta::pause::{PauseNotes, TenantJobPauses};
use crate::meta::stopped_users::StoppedUsers;
#[doc(hidden)]
pub use crate::released::Bounced;

/// A received message to be stored.
#[derive(Clone, Debug)]
pub struct Submission {
    /// The envelope and other metadata.
    pub envelope: Envelope,
    /// The message as it will be sent: CRLF line ends, not dot-stuffed, trace headers included.
    pub body: Bytes,
    /// The receipt accounting records (type `r`), written with the message.
    pub records: Vec<Record>,
    /// What the submitter has attached for the message's events.
    pub annotation: Option<Box<Annotation>>,
}

impl Submission {
    /// A submission without accounting records and without an annotation.
    #[must_use]
    pub const fn new(envelope: Envelope, body: Bytes) -> Self {
        Self { envelope, body, records: Vec::new(), annotation: None }
    }

    /// Merges `annotation` into the one that the submission has, unless it is empty.
    pub fn annotate(&mut self, annotation: Annotation) {
        if annotation != Annotation::default() {
            self.annotation.get_or_insert_default().merge(annotation);
        }
    }
}

/// A message for one recipient, as ingress would store it, for a preflight check.
#[derive(Clone, Debug)]
pub struct Composed {
    /// The envelope.
    pub envelope: Envelope,
    /// The message.
    pub body: Bytes,
    /// The header field from which the envelope sender was taken, if none was given.
    pub sender_field: Option<&'static str>,
}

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

/// The position at which a read of the due index starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DueCursor {
    /// Recipients due before this time are skipped.
    pub at: Timestamp,
    /// The first message to read among those due exactly at `at`; `None` to read all of them.
    pub message: Option<Locator>,
}

impl From<Timestamp> for DueCursor {
    fn from(at: Timestamp) -> Self {
        Self { at, message: None }
    }
}

impl From<&Due> for DueCursor {
    fn from(row: &Due) -> Self {
        Self { at: row.at, message: Some(row.locator) }
    }
}

/// The state of one recipient that is not finished yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenRecipient {
    /// Number of the recipient in the envelope, from 0.
    pub recipient: u16,
    /// The earliest time for the next attempt.
    pub due: Timestamp,
    /// Attempts so far.
    pub attempts: u32,
    /// When the first attempt was made.
    pub first_attempt_at: Option<Timestamp>,
    /// The result of the last attempt.
    pub last: Option<Outcome>,
    /// What adaptive shaping has postponed the recipient for since `last`, such as `sender domain
    /// a.example`. If it is set, so is `last`.
    pub postponed_for: Option<String>,
    /// Held by an operator (`mtactl list --hold`).
    pub held: bool,
    /// An attempt with an unknown result, if no result has been recorded since.
    pub unknown: Option<UnknownAttempt>,
    /// The priority within its queue.
    pub priority: u8,
}

impl OpenRecipient {
    /// Whether `outcome` is the last thing that has happened to the recipient.
    #[must_use]
    pub fn is_last(&self, outcome: &Outcome) -> bool {
        self.postponed_for.is_none() && self.last.as_ref() == Some(outcome)
    }

    /// The last outcome as users see it: its reason also says what the recipient is postponed for.
    #[must_use]
    pub fn last_as_shown(&self) -> Option<Outcome> {
        let mut last = self.last.clone()?;
        if let Some(subject) = &self.postponed_for {
            let separator = if last.reason.is_empty() { "" } else { "; " };
            last.reason.extend([separator, "postponed by adaptive shaping of ", subject]);
        }
        Some(last)
    }
}

/// An attempt that may have succeeded: the sending node failed between the final dot and recording
/// the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownAttempt {
    /// The node that made the attempt.
    pub node: NodeId,
    /// The term in which that node was leader.
    pub term: u64,
    /// When the final dot was sent.
    pub at: Timestamp,
    /// How many attempts with an unknown result the recipient has had; always 0 at cluster format
    /// version 1, which keeps no count.
    pub count: u32,
}

/// An SMTP transaction whose final dot (the end of the message data) is being sent. From then until
/// the result is committed, only the sending node knows whether the server accepted the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalDot {
    /// The message.
    pub locator: Locator,
    /// The term in which the sending node is leader.
    pub term: u64,
    /// When the final dot was sent.
    pub at: Timestamp,
    /// The recipient numbers, each with its number of previous attempts.
    pub recipients: Vec<(u16, u32)>,
}

/// A message with its open recipients, as loaded for an attempt or for an operator.
#[derive(Clone, Debug)]
pub struct Stored {
    /// Position in the store.
    pub locator: Locator,
    /// The envelope and other metadata.
    pub envelope: Envelope,
    /// The open recipients, by number.
    pub waiting: Vec<OpenRecipient>,
}

/// A message with its body, as loaded for an attempt.
#[derive(Clone, Debug)]
pub struct LoadedMessage {
    /// The envelope and open recipients.
    pub stored: Stored,
    /// The body; `None` if it exceeds the requested size or has a [`BodyFault`].
    pub body: Option<Bytes>,
}

/// Why the body of a queued message cannot be read on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFault {
    /// The local copy is damaged, but another replica may still have an intact one.
    Unavailable,
    /// No intact copy exists.
    Lost,
}

/// The results of one delivery attempt for one message.
#[derive(Clone, Debug)]
pub struct AttemptReport {
    /// The message.
    pub locator: Locator,
    /// The result for each recipient. The result for a recipient that is already finished is
    /// skipped, together with its accounting record, so repeating a final result changes nothing.
    pub results: Vec<RecipientResult>,
    /// The DSN that these results cause. It is stored in the same entry, unless every result was
    /// skipped.
    pub notice: Option<Submission>,
    /// A copy of the delivered message. An entry stores only one message with the results, so if
    /// there is a copy, the DSN is submitted separately beforehand. A DSN that is submitted twice
    /// is deduplicated by its id.
    pub copy: Option<Submission>,
    /// Whether no connection waits for the commit, so that it can be delayed by a few milliseconds
    /// to share a log entry.
    pub can_wait: bool,
}

impl AttemptReport {
    /// Creates results without a DSN or copy.
    #[must_use]
    pub const fn of(locator: Locator, results: Vec<RecipientResult>) -> Self {
        Self { locator, results, notice: None, copy: None, can_wait: false }
    }

    /// Counts the recipients by outcome. A recipient that was only moved or rescheduled, without an
    /// attempt, does not count as deferred.
    #[must_use]
    pub fn outcomes(&self) -> Outcomes {
        self.results.iter().map(RecipientResult::outcomes).sum()
    }

    /// The mail (copy or DSN) that is stored in the same entry as the results.
    #[must_use]
    pub fn with_results(&self) -> Option<&Submission> {
        self.copy.as_ref().or(self.notice.as_ref())
    }

    /// The DSN that must be submitted separately before the results, because the entry with the
    /// results already stores a copy of the message.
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
    /// What happened. With `Class::Deferred` the recipient stays queued; the other classes finish
    /// it.
    pub outcome: Outcome,
    /// For a deferred recipient: when to retry.
    pub next_due: Timestamp,
    /// Whether the attempt got as far as this recipient's SMTP transaction, and so counts as an
    /// attempt.
    pub counts_as_attempt: bool,
    /// For a deferred recipient: the queue to move it to, if any.
    pub moved_to: Option<QueueName>,
    /// For a deferred recipient: its new [`OpenRecipient::postponed_for`].
    pub postponed_for: Option<String>,
    /// The encoded accounting row (type `d`, `b` or `t`), if any accounting file records that type.
    pub record: Option<Bytes>,
}

impl RecipientResult {
    /// The recipient's outcome as counters; a deferral counts only if it was an attempt.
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

/// An operator command on queued recipients. It is replicated through the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Finish recipients without delivery. The proposer supplies the accounting rows of type `b`.
    Delete {
        /// The recipients to delete.
        targets: Vec<Target>,
    },
    /// Reschedule recipients, usually to make them due immediately.
    Schedule {
        /// The recipients to reschedule.
        targets: Vec<Target>,
        /// The new due time.
        at: Timestamp,
    },
    /// Put recipients on hold, or release them.
    Hold {
        /// The recipients to hold or release.
        targets: Vec<Target>,
        /// True to hold, false to release.
        held: bool,
    },
    /// Change the priority of recipients. Needs format 2.
    SetPriority {
        /// The recipients to change.
        targets: Vec<Target>,
        /// The new priority.
        priority: u8,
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

/// The result of bouncing recipients for an operator.
#[derive(Clone, Debug, Default)]
pub struct BounceResult {
    /// The number of recipients that were bounced.
    pub recipients: u64,
    /// How many of them a DSN reports.
    pub notified: u64,
    /// The recipients that were not bounced because their delivery is in flight.
    pub in_flight: Vec<Target>,
}

/// The cluster-wide pause rules, kept in the meta group.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PauseRules {
    /// Queue patterns (`domain/vmta` with `*`) that are paused.
    pub paused_queues: Vec<String>,
    /// Patterns of the jobs that are paused.
    pub paused_jobs: Vec<String>,
    /// The notes of those rules that have one.
    pub notes: PauseNotes,
    /// The pauses of jobs that are confined to one tenant.
    pub tripped_jobs: Arc<TenantJobPauses>,
    /// Tenants that are suspended or paused. This is stored with each tenant, not with the rules.
    pub held_tenants: Arc<BTreeSet<String>>,
    /// The paused users, and the revoked users of the configuration.
    pub users: Arc<StoppedUsers>,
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
