//! Where a session stands, and what it has established.

use std::time::Duration;

use convoy_base::clock::Instant;

use super::action::{Greeting, Identity, Tls};
use super::auth::Exchange;
use super::data_reader::{ChunkReader, DataReader, Fault};
use super::limits::{self, Tally};
use super::merge::{Merge, Part};
use super::xack::Silence;
use crate::command::{MailFrom, RcptTo};
use crate::reply::Reply;

/// What a session has established. `STARTTLS` makes a new one.
pub(super) struct Session {
    pub(super) tls: Option<Tls>,
    pub(super) login: Login,
    pub(super) tally: Tally,
    pub(super) silence: Silence,
    /// AUTH exchanges so far; makes each challenge different.
    pub(super) exchanges: u32,
    /// When the machine last came to wait for a command.
    pub(super) waiting_since: Instant,
    /// Start, or the last message.
    pub(super) mail_since: Instant,
}

/// Who the client is.
pub(super) enum Login {
    Anonymous,
    /// Shown by the TLS certificate alone.
    Certificate(Identity),
    /// By `AUTH`.
    Auth(Identity),
}

/// Where the session stands.
pub(super) enum State {
    /// The banner has not been sent.
    Silent,
    /// A command is next.
    Command(Dialogue),
    /// A line that was too long is thrown away up to its end.
    SkippingLine { dialogue: Dialogue, skipped_bytes: usize },
    /// A response in an AUTH exchange is next.
    Sasl(Greeting, Exchange),
    /// Text after `DATA` is next.
    Data { transaction: Box<Transaction>, reader: DataReader, transfer: Transfer },
    /// Octets of a chunk are next.
    Chunk { target: ChunkTarget, left_bytes: u64, transfer: Transfer },
    /// Text of a part of a merge is next.
    Part(Box<Part>),
    /// The driver does a handshake.
    AwaitTls,
    /// The driver checks credentials.
    AwaitAuth(Greeting),
    /// The driver looks at who sends. If nothing is wrong, the reply comes, and the dialogue.
    AwaitCheck(Reply, Dialogue),
    /// The driver stores a message, or those of a merge.
    AwaitSubmit(Greeting),
    /// Over.
    Closed,
}

/// What has been agreed on between commands.
pub(super) enum Dialogue {
    /// No `EHLO` yet.
    Ungreeted,
    /// No transaction.
    Idle(Greeting),
    /// `MAIL` was accepted.
    Open(Box<Transaction>),
    /// At least one chunk was accepted.
    Chunked(Box<Transaction>, ChunkReader),
    /// `XMRG` was accepted, and the last part has not come.
    Merging(Box<Merge>),
}

/// A transaction before its message is complete.
pub(super) struct Transaction {
    pub(super) greeting: Greeting,
    pub(super) mail: MailFrom,
    pub(super) recipients: Vec<RcptTo>,
    /// Memory that they take.
    pub(super) recipient_bytes: usize,
    /// A recipient over the limit was passed over, and the message has to fail for it.
    pub(super) overflowed: bool,
    /// There was no memory for its recipients: they are gone, and the message fails.
    pub(super) has_no_room: bool,
}

impl Transaction {
    pub(super) const fn new(greeting: Greeting, mail: MailFrom) -> Self {
        let recipients = Vec::new();
        let (recipient_bytes, overflowed, has_no_room) = (0, false, false);
        Self { greeting, mail, recipients, recipient_bytes, overflowed, has_no_room }
    }

    pub(super) fn add(&mut self, rcpt: RcptTo) {
        self.recipient_bytes += rcpt.held_bytes();
        self.recipients.push(rcpt);
    }

    /// Lets go of the recipients.
    fn shed(&mut self) {
        self.recipients = Vec::new();
        self.recipient_bytes = 0;
        self.has_no_room = true;
    }
}

/// What becomes of a chunk.
pub(super) enum ChunkTarget {
    /// It belongs to the message, whose last it may be.
    Message { transaction: Box<Transaction>, reader: ChunkReader, last: bool },
    /// It is thrown away and this is the answer.
    Nothing { dialogue: Dialogue, reply: Reply },
}

/// The pace of message text.
#[derive(Clone, Copy)]
pub(super) struct Transfer {
    pub(super) started: Instant,
    pub(super) last_input: Instant,
    pub(super) octets: u64,
}

impl Transfer {
    pub(super) const fn start(now: Instant) -> Self {
        Self { started: now, last_input: now, octets: 0 }
    }

    pub(super) fn add(&mut self, now: Instant, octets: usize) {
        self.last_input = now;
        self.octets = self.octets.saturating_add(octets as u64);
    }

    /// When it is too slow: nothing came for `pause`, or less than the minimum on average. In the
    /// end it has had its time, since others have no room for what it holds.
    pub(super) fn deadline(self, pause: Duration) -> Instant {
        let earned = Duration::from_secs(self.octets / limits::MIN_RATE_BYTES);
        let slow = (self.last_input + pause).min(self.started + pause + earned);
        slow.min(self.started + limits::MAX_TRANSFER)
    }
}

impl Session {
    pub(super) fn new(now: Instant, tls: Option<Tls>) -> Self {
        Self {
            tls,
            login: Login::Anonymous,
            tally: Tally::default(),
            silence: Silence::default(),
            exchanges: 0,
            waiting_since: now,
            mail_since: now,
        }
    }

    /// Name of the user, after authentication.
    pub(super) fn user(&self) -> Option<&str> {
        match &self.login {
            Login::Anonymous => None,
            Login::Certificate(identity) | Login::Auth(identity) => Some(&identity.user),
        }
    }
}

impl Dialogue {
    fn held_bytes(&self) -> usize {
        match self {
            Self::Open(transaction) => transaction.recipient_bytes,
            Self::Chunked(transaction, reader) => {
                transaction.recipient_bytes + reader.body.held_bytes()
            }
            Self::Merging(merge) => merge.held_bytes(),
            Self::Ungreeted | Self::Idle(_) => 0,
        }
    }

    /// A line could not be read.
    pub(super) fn misread(&mut self, line: &[u8]) {
        if let Self::Merging(merge) = self {
            merge.misread(line);
        }
    }

    fn shed(&mut self) {
        match self {
            Self::Open(transaction) => transaction.shed(),
            Self::Chunked(transaction, reader) => {
                transaction.shed();
                reader.body.drop_for(Fault::NoRoom);
            }
            Self::Merging(merge) => merge.shed(),
            Self::Ungreeted | Self::Idle(_) => {}
        }
    }
}

impl State {
    /// Bytes of the message being received.
    pub(super) fn held_bytes(&self) -> usize {
        match self {
            Self::Data { transaction, reader, .. } => {
                transaction.recipient_bytes + reader.body.held_bytes()
            }
            Self::Chunk { target: ChunkTarget::Message { transaction, reader, .. }, .. } => {
                transaction.recipient_bytes + reader.body.held_bytes()
            }
            Self::Part(part) => part.held_bytes(),
            Self::Command(dialogue)
            | Self::SkippingLine { dialogue, .. }
            | Self::Chunk { target: ChunkTarget::Nothing { dialogue, .. }, .. } => {
                dialogue.held_bytes()
            }
            Self::Silent
            | Self::Sasl(..)
            | Self::AwaitTls
            | Self::AwaitAuth(_)
            | Self::AwaitCheck(..)
            | Self::AwaitSubmit(_)
            | Self::Closed => 0,
        }
    }

    /// Lets go of the message being received.
    pub(super) fn shed(&mut self) {
        match self {
            Self::Data { transaction, reader, .. } => {
                transaction.shed();
                reader.body.drop_for(Fault::NoRoom);
            }
            Self::Chunk { target: ChunkTarget::Message { transaction, reader, .. }, .. } => {
                transaction.shed();
                reader.body.drop_for(Fault::NoRoom);
            }
            Self::Part(part) => part.shed(),
            Self::Command(dialogue)
            | Self::SkippingLine { dialogue, .. }
            | Self::Chunk { target: ChunkTarget::Nothing { dialogue, .. }, .. } => dialogue.shed(),
            Self::Silent
            | Self::Sasl(..)
            | Self::AwaitTls
            | Self::AwaitAuth(_)
            | Self::AwaitCheck(..)
            | Self::AwaitSubmit(_)
            | Self::Closed => {}
        }
    }
}
