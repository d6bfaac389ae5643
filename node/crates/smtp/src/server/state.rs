//! The states of an inbound SMTP session.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use convoy_base::clock::Instant;
use convoy_config::model::logins::PasswordForms;
use convoy_config::settings::SourceSettings;

use super::action::{Action, Conditions, LogLine, Policy};
use super::data_reader::{ChunkReader, DataError, DataReader};
use super::gate::Gate;
use super::limits::{self, AbuseCounters};
use super::xack::ReplySuppression;
use crate::command::{MailFrom, RcptTo};
use crate::incoming::{Greeting, Identity, Tls};
use crate::merge::{MergeRecipient, Variables};
use crate::reply::Reply;

/// The configuration of a session.
#[derive(Clone)]
pub struct Setup {
    /// This host's name, used in the greeting and the `EHLO` reply.
    pub host_name: String,
    /// The source settings that apply to the client until it authenticates.
    pub settings: Arc<SourceSettings>,
    /// Relay rules.
    pub policy: Arc<dyn Policy>,
    /// A hard limit on the message size, which overrides the source settings.
    pub max_body_bytes: u64,
    /// Whether a certificate is loaded, so that `STARTTLS` can be offered.
    pub has_certificate: bool,
    /// An unpredictable value for CRAM-MD5 challenges.
    pub challenge_seed: u64,
}

/// The kind of server that a session presents itself as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Persona {
    /// A real mail server.
    Server,
    /// The reader of a file of SMTP commands.
    File,
    /// The SMTP sink (dummy service), which discards all mail.
    Dummy { has_pipelining: bool, has_verp: bool },
}

/// The server side of one SMTP session.
pub struct Server {
    pub(super) setup: Setup,
    pub(super) persona: Persona,
    pub(super) session: Session,
    pub(super) state: State,
    pub(super) conditions: Conditions,
    /// Replies that the driver has not yet collected.
    pub(super) unsent: BytesMut,
    pub(super) log: VecDeque<LogLine>,
    /// The action to return after the pending replies.
    pub(super) next: Option<Action>,
    pub(super) draining: bool,
    /// Whether the session may begin no transaction after its first.
    pub(super) is_winding_down: bool,
    pub(super) has_had_mail: bool,
    pub(super) gate: Option<Arc<dyn Gate>>,
    pub(super) password_forms: PasswordForms,
}

/// State that lasts across transactions. `STARTTLS` resets it.
pub(super) struct Session {
    pub(super) tls: Option<Tls>,
    pub(super) login: Login,
    /// The mechanism of the latest AUTH exchange.
    pub(super) mechanism: &'static str,
    /// The `MAIL` or `XMRG` command that has opened the current transaction.
    pub(super) mail_line: Vec<u8>,
    pub(super) abuse_counters: AbuseCounters,
    pub(super) suppression: ReplySuppression,
    /// The number of AUTH exchanges so far, which makes each challenge unique.
    pub(super) exchanges: u32,
    /// When the server last started waiting for a command.
    pub(super) waiting_since: Instant,
    /// When the session started or last accepted a message.
    pub(super) mail_since: Instant,
    /// The size to allocate for a message that comes without `SIZE`. It is that of the previous
    /// message, because the messages of a campaign differ little in size.
    pub(super) expected_bytes: Option<u64>,
}

/// How the client has authenticated.
pub(super) enum Login {
    Anonymous,
    /// By its TLS certificate alone.
    Certificate(Identity),
    /// By the `AUTH` command.
    Auth(Identity),
}

/// What the state machine is waiting for.
pub(super) enum State {
    /// The greeting has not been sent yet.
    BeforeGreeting,
    /// Waiting for a command.
    Command(MailState),
    /// Discarding the rest of an overlong line.
    SkippingLine { dialogue: MailState, skipped_bytes: usize },
    /// Waiting for a response in an AUTH exchange.
    Sasl(Greeting, Exchange),
    /// Receiving message data after `DATA`.
    Data { transaction: Box<Transaction>, reader: DataReader, transfer: Transfer },
    /// Receiving a `BDAT` chunk.
    Chunk { target: ChunkTarget, left_bytes: u64, transfer: Transfer },
    /// Receiving a part of a merge.
    Part(Box<Part>),
    /// Waiting for the driver to perform the TLS handshake.
    AwaitTls,
    /// Waiting for the driver to verify credentials.
    AwaitAuth(Greeting),
    /// Waiting for the driver to run the sender checks. Holds the reply and the state to use if
    /// they pass.
    AwaitCheck(Reply, MailState),
    /// Waiting for the driver to store a message or a merge.
    AwaitSubmit(Greeting),
    /// The session has ended.
    Closed,
}

/// The mail transaction state that is carried from one command to the next.
pub(super) enum MailState {
    /// The client has not sent `HELO` or `EHLO` yet.
    Ungreeted,
    /// No transaction is open.
    Idle(Greeting),
    /// `MAIL` was accepted.
    Open(Box<Transaction>),
    /// At least one chunk was accepted.
    Chunked(Box<Transaction>, ChunkReader),
    /// `XMRG` was accepted, and the last part has not arrived yet.
    Merging(Box<Merge>),
}

/// A transaction whose message is not yet complete.
pub(super) struct Transaction {
    pub(super) greeting: Greeting,
    pub(super) mail: MailFrom,
    pub(super) recipients: Vec<RcptTo>,
    /// The memory used by `recipients`.
    pub(super) recipient_bytes: usize,
    /// Whether a recipient over the limit was dropped, so that the message must be rejected.
    pub(super) overflowed: bool,
    /// Whether the recipients were discarded for lack of memory, so that the message must be
    /// deferred.
    pub(super) is_out_of_memory: bool,
}

impl Transaction {
    pub(super) const fn new(greeting: Greeting, mail: MailFrom) -> Self {
        let recipients = Vec::new();
        let (recipient_bytes, overflowed, has_no_room) = (0, false, false);
        Self {
            greeting,
            mail,
            recipients,
            recipient_bytes,
            overflowed,
            is_out_of_memory: has_no_room,
        }
    }

    pub(super) fn add(&mut self, rcpt: RcptTo) {
        self.recipient_bytes += rcpt.held_bytes();
        self.recipients.push(rcpt);
    }

    /// Discards the recipients, to free memory.
    fn shed(&mut self) {
        self.recipients = Vec::new();
        self.recipient_bytes = 0;
        self.is_out_of_memory = true;
    }
}

/// What to do with a `BDAT` chunk.
pub(super) enum ChunkTarget {
    /// Append it to the message. `last` marks the final chunk.
    Message { transaction: Box<Transaction>, reader: ChunkReader, last: bool },
    /// Discard it, then send this reply.
    Discard { dialogue: MailState, reply: Reply },
}

/// The progress of a data transfer, used for timeouts.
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

    /// The time at which the transfer times out: when no input has arrived for `pause`, or when the
    /// average rate falls below `MIN_RATE_BYTES`. `MAX_TRANSFER` is an absolute limit on top of
    /// that, because the transfer holds memory that other clients need.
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
            mechanism: "",
            mail_line: Vec::new(),
            abuse_counters: AbuseCounters::default(),
            suppression: ReplySuppression::default(),
            exchanges: 0,
            waiting_since: now,
            mail_since: now,
            expected_bytes: None,
        }
    }

    /// The name of the authenticated user, if any.
    pub(super) fn user(&self) -> Option<&str> {
        match &self.login {
            Login::Anonymous => None,
            Login::Certificate(identity) | Login::Auth(identity) => Some(&identity.user),
        }
    }
}

impl MailState {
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

    /// Notifies an open merge that a line could not be parsed.
    pub(super) fn on_parse_error(&mut self, line: &[u8]) {
        if let Self::Merging(merge) = self {
            merge.on_parse_error(line);
        }
    }

    fn shed(&mut self) {
        match self {
            Self::Open(transaction) => transaction.shed(),
            Self::Chunked(transaction, reader) => {
                transaction.shed();
                reader.body.drop_for(DataError::OutOfMemory);
            }
            Self::Merging(merge) => merge.shed(),
            Self::Ungreeted | Self::Idle(_) => {}
        }
    }
}

impl State {
    /// The memory held for the message being received.
    pub(super) fn held_bytes(&self) -> usize {
        match self {
            Self::Data { transaction, reader, .. } => {
                transaction.recipient_bytes + reader.body.held_bytes()
            }
            Self::Chunk { target: ChunkTarget::Message { transaction, reader, .. }, .. } => {
                transaction.recipient_bytes + reader.body.held_bytes()
            }
            Self::Part(part) => part.held_bytes(),
            Self::Command(mail_state)
            | Self::SkippingLine { dialogue: mail_state, .. }
            | Self::Chunk { target: ChunkTarget::Discard { dialogue: mail_state, .. }, .. } => {
                mail_state.held_bytes()
            }
            Self::BeforeGreeting
            | Self::Sasl(..)
            | Self::AwaitTls
            | Self::AwaitAuth(_)
            | Self::AwaitCheck(..)
            | Self::AwaitSubmit(_)
            | Self::Closed => 0,
        }
    }

    /// Discards the message being received, to free memory.
    pub(super) fn shed(&mut self) {
        match self {
            Self::Data { transaction, reader, .. } => {
                transaction.shed();
                reader.body.drop_for(DataError::OutOfMemory);
            }
            Self::Chunk { target: ChunkTarget::Message { transaction, reader, .. }, .. } => {
                transaction.shed();
                reader.body.drop_for(DataError::OutOfMemory);
            }
            Self::Part(part) => part.shed(),
            Self::Command(mail_state)
            | Self::SkippingLine { dialogue: mail_state, .. }
            | Self::Chunk { target: ChunkTarget::Discard { dialogue: mail_state, .. }, .. } => {
                mail_state.shed()
            }
            Self::BeforeGreeting
            | Self::Sasl(..)
            | Self::AwaitTls
            | Self::AwaitAuth(_)
            | Self::AwaitCheck(..)
            | Self::AwaitSubmit(_)
            | Self::Closed => {}
        }
    }
}

/// The response that the server expects next in an AUTH exchange.
pub(super) enum Exchange {
    /// The PLAIN message.
    Plain,
    /// The user name for LOGIN.
    LoginUser,
    /// The password for LOGIN.
    LoginPassword { user: String },
    /// The response to this CRAM-MD5 challenge.
    CramMd5 { challenge: String },
    /// The authorization identity for EXTERNAL.
    External,
}

/// A merge whose last part has not yet arrived.
pub(super) struct Merge {
    pub(super) greeting: Greeting,
    pub(super) mail: MailFrom,
    pub(super) verp: bool,
    pub(super) next: NextVariables,
    /// The recipients and parts, or `None` if they were discarded for lack of memory.
    pub(super) content: Option<Content>,
}

/// The variables defined for the next recipient.
pub(super) enum NextVariables {
    Defined(Variables),
    /// An `XDFN` was rejected, so the next recipient must be rejected too. Otherwise it would get a
    /// message without the intended variables.
    Refused,
}

#[derive(Default)]
pub(super) struct Content {
    pub(super) recipients: Vec<MergeRecipient>,
    pub(super) parts: BTreeMap<u16, Bytes>,
    pub(super) held_bytes: usize,
}

/// A part that is being received.
pub(super) struct Part {
    pub(super) merge: Box<Merge>,
    pub(super) number: u16,
    pub(super) last: bool,
    pub(super) reader: DataReader,
    pub(super) transfer: Transfer,
}
