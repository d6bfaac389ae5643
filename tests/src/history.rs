//! The externally observed history of a run with faults. It is plain data, collected by the load
//! generator, the receivers and the harness, and then checked against the invariants.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Time since the start of the run.
pub type At = Duration;

/// One recipient of one test message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Recipient {
    /// Number of the message.
    pub id: u32,
    /// Number of the recipient within the message.
    pub n: u16,
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id, self.n)
    }
}

/// The result of one attempt to submit a message to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubmitResult {
    /// The node replied `250` to the final dot.
    Accepted,
    /// The node rejected a command before the data, or replied `5xx` to the final dot. The message
    /// must not be delivered.
    Refused(u16),
    /// The node replied `4xx` to the final dot because it could not confirm the write in time. The
    /// message may or may not be stored.
    Deferred(u16),
    /// The connection broke after the final dot. The message may or may not be stored.
    Unknown,
    /// The connection failed or broke before the final dot.
    Unsent,
}

impl SubmitResult {
    /// Whether it is unknown if the message was stored.
    #[must_use]
    pub const fn is_in_doubt(self) -> bool {
        matches!(self, Self::Deferred(_) | Self::Unknown)
    }
}

/// One attempt to submit a message to a node.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// The node's number, starting at 0.
    pub node: u8,
    /// When the final dot was about to be sent.
    pub dot: Option<At>,
    /// When the reply arrived or the connection broke.
    pub ended: At,
    /// The result of the attempt.
    pub result: SubmitResult,
}

/// A message that the load generator sent.
#[derive(Clone, Debug)]
pub struct Sent {
    /// Number of the message.
    pub id: u32,
    /// How many recipients it has.
    pub recipients: u16,
    /// The recipients that must bounce: the receiver rejects them, or they are suppressed.
    pub refused: Vec<u16>,
    /// The submission attempts, oldest first.
    pub attempts: Vec<Attempt>,
}

impl Sent {
    /// Whether any attempt got a `250` reply.
    #[must_use]
    pub fn is_accepted(&self) -> bool {
        self.attempts.iter().any(|attempt| attempt.result == SubmitResult::Accepted)
    }

    /// The message's recipients.
    pub fn recipients(&self) -> impl Iterator<Item = Recipient> + '_ {
        (0..self.recipients).map(|n| Recipient { id: self.id, n })
    }
}

/// A connection as a receiver saw it.
#[derive(Clone, Copy, Debug)]
pub struct Connection {
    /// The receiver's number, starting at 0.
    pub receiver: u8,
    /// The node that opened the connection, if it could be identified.
    pub node: Option<u8>,
    /// Address of the client.
    pub source: IpAddr,
    /// When the connection was accepted.
    pub opened: At,
    /// When the client sent `QUIT` or the connection ended.
    pub ended: Option<At>,
    /// The number of `MAIL` commands received in plaintext.
    pub plaintext_mails: u32,
}

/// An SMTP transaction that a receiver saw through to the final dot.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// The receiver's number, starting at 0.
    pub receiver: u8,
    /// The number of its connection, which is unique among all receivers.
    pub connection: u32,
    /// The node that sent the message, if it could be identified.
    pub node: Option<u8>,
    /// Address of the client.
    pub source: IpAddr,
    /// The accepted recipients.
    pub recipients: Vec<Recipient>,
    /// Their number, including those that are not of the load.
    pub envelope_size: u64,
    /// When `MAIL` was received.
    pub began: At,
    /// When the final dot was received.
    pub dot: At,
    /// When the reply was written.
    pub replied: Option<At>,
    /// Whether the reply was, or would have been, `250`.
    pub accepted: bool,
    /// The final dot of the second following message on the same connection. A session has at most
    /// two uncommitted results, so by then it has committed this one or the one after it.
    pub recorded: Option<At>,
    /// Whether the body is the one that was sent, and for campaign mail, validly signed.
    pub intact: bool,
    /// Whether the message arrived over TLS.
    pub encrypted: bool,
}

/// A `RCPT` command that a receiver saw, regardless of the reply.
#[derive(Clone, Copy, Debug)]
pub struct RcptAttempt {
    /// The receiver's number, starting at 0.
    pub receiver: u8,
    /// Address of the client.
    pub source: IpAddr,
    /// When `RCPT` was received.
    pub at: At,
}

/// A negative reply that a receiver sent.
#[derive(Clone, Copy, Debug)]
pub struct Refusal {
    /// The receiver's number, starting at 0.
    pub receiver: u8,
    /// Address of the client.
    pub source: IpAddr,
    /// How many recipients it decides; 1 outside a transaction.
    pub recipients: u64,
    /// When it was sent.
    pub at: At,
    /// When the client showed that it had read the reply, by a final dot or by `QUIT`.
    pub read_by: Option<At>,
    /// When its transaction, or else its connection, ended.
    pub ended: Option<At>,
}

/// A time in which a fault can keep a receiver's reply from being counted exactly once.
#[derive(Clone, Copy, Debug)]
pub struct Interruption {
    /// What the fault does.
    pub kind: InterruptionKind,
    /// When it began.
    pub from: At,
    /// When it ended.
    pub until: At,
}

/// How a fault interferes with the counting of replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InterruptionKind {
    /// A node ends without sending what it has counted.
    Crash,
    /// A leader may not learn whether its results are committed, and may drop its connections.
    Quorum,
    /// A reply may not reach the node in time.
    Path,
}

/// A fault that the harness injected.
#[derive(Clone, Debug)]
pub struct Fault {
    /// A human-readable description.
    pub what: String,
    /// The affected node's number, starting at 0; `None` if all nodes may be affected.
    pub node: Option<u8>,
    /// When the fault began.
    pub from: At,
    /// When its effects on connections to receivers ended.
    pub until: At,
    /// Whether the node is paused with SIGSTOP. A paused node cannot close its connections, so they
    /// no longer count toward limits.
    pub frozen: bool,
}

/// An interval during which a node certainly had no quorum.
#[derive(Clone, Copy, Debug)]
pub struct Minority {
    /// The node's number, starting at 0.
    pub node: u8,
    /// When the node lost contact with the majority.
    pub from: At,
    /// When the partition was healed.
    pub until: At,
}

/// An interval during which a node could connect to receivers, but its large packets were lost.
#[derive(Clone, Copy, Debug)]
pub struct BlackHole {
    /// The node's number, starting at 0.
    pub node: u8,
    /// When the loss began.
    pub from: At,
    /// When the loss ended.
    pub until: At,
}

/// A cluster-wide limit on traffic to a receiver.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// The receiver's number, starting at 0.
    pub receiver: u8,
    /// If set, the limit applies only to this client address.
    pub source: Option<IpAddr>,
    /// The limited quantity and its maximum.
    pub rule: Rule,
}

/// A limited quantity and its maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// Concurrent connections.
    Connections(u32),
    /// Recipients attempted in any window of this length.
    Recipients(u32, Duration),
    /// Connections opened in any window of this length.
    Connects(u32, Duration),
}

/// The accounting files of one node, by name.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The node's number, starting at 0.
    pub node: u8,
    /// File names and contents, sorted by name.
    pub files: Vec<(String, Vec<u8>)>,
}

/// An accounting row with a final result: a delivery or a bounce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// The recipient that the row is about.
    pub recipient: Recipient,
    /// True for a delivery, false for a bounce.
    pub delivered: bool,
}

/// Everything that was observed during a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The messages that the load generator sent.
    pub sent: Vec<Sent>,
    /// Connections to receivers.
    pub connections: Vec<Connection>,
    /// The transactions that the receivers saw.
    pub transactions: Vec<Transaction>,
    /// The `RCPT` commands that the receivers saw.
    pub tried: Vec<RcptAttempt>,
    /// The negative replies that the receivers sent.
    pub refusals: Vec<Refusal>,
    /// The times in which faults interfered with counting.
    pub interruptions: Vec<Interruption>,
    /// The recipients whose data or final dot has met a middlebox's fault or a lost path, and when
    /// it first did.
    pub hit_in_data: HashMap<Recipient, At>,
    /// The injected faults.
    pub faults: Vec<Fault>,
    /// The intervals during which a node had no quorum.
    pub minorities: Vec<Minority>,
    /// The intervals during which a node's large packets to receivers were lost.
    pub black_holes: Vec<BlackHole>,
    /// Limits in force.
    pub limits: Vec<Limit>,
    /// The receivers that must not get anything in plaintext.
    pub encrypted_only: Vec<u8>,
    /// The number of recipients still queued at the end.
    pub queued: usize,
    /// The delivery and bounce rows of the accounting files.
    pub rows: Vec<Row>,
    /// The accounting files, node by node.
    pub replicas: Vec<Replica>,
    /// The delivery and bounce events, node by node.
    pub events: Vec<(u8, Vec<Row>)>,
    /// The recipients that are on a suppression list.
    pub suppressed: Vec<Recipient>,
}
