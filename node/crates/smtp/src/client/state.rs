//! The state of an outbound SMTP session.

use std::collections::VecDeque;

use bytes::Bytes;
use convoy_base::clock::Instant;

use super::auth::{AuthExchange, AuthState};
use super::body::BodyWriter;
use super::event::{ClientTranscriptLine, Event};
use super::extension::Extensions;
use super::failure::Phase;
use super::limits::ServerLimits;
use super::options::SmtpClientOptions;
use super::reply_parser::{RemoteReply, ReplyParser};
use super::transaction::ActiveTransaction;

#[derive(Debug)]
pub(crate) enum State {
    Greeting,
    Hello {
        by_helo: bool,
    },
    /// The server has replied to EHLO, and the caller must decide whether to use TLS.
    AwaitTlsDecision,
    StartTls,
    Handshake,
    Login(AuthExchange),
    Ready,
    Envelope(Box<ActiveTransaction>),
    Body(Box<ActiveTransaction>, BodyWriter),
    /// Waiting for the caller's approval to send the end of the message.
    Finishing(Box<ActiveTransaction>, BodyWriter),
    /// The whole message has been output, and the client is waiting for the reply. The second field
    /// is the next transaction, if its first commands have already been pipelined.
    End(Box<ActiveTransaction>, Option<Box<ActiveTransaction>>),
    /// The server has refused the session. Only QUIT can still be sent.
    Refused,
    Quit,
    Closed,
}

/// One SMTP session with a remote server.
#[derive(Debug)]
pub struct Client {
    pub(super) options: SmtpClientOptions,
    pub(super) state: State,
    pub(super) in_tls: bool,
    pub(super) extensions: Extensions,
    pub(super) limits: ServerLimits,
    pub(super) skips_ehlo: bool,
    /// How many RCPT commands of the current transaction had been accepted when the session failed.
    pub(super) accepted_before_failure: usize,
    pub(super) needs_reset: bool,
    /// How many messages the server has accepted with BDAT.
    pub(super) accepted_by_bdat: u64,
    pub(super) reader: ReplyParser,
    pub(super) pix: Pix,
    pub(super) auth: AuthState,
    pub(super) out: VecDeque<Bytes>,
    pub(super) events: VecDeque<Event>,
    pub(super) transcript: VecDeque<ClientTranscriptLine>,
    pub(super) replies: VecDeque<(Phase, RemoteReply)>,
    pub(super) deadline: Option<Instant>,
}

/// State of the workaround for a Cisco PIX firewall in front of the server.
#[derive(Debug, Default)]
pub(super) struct Pix {
    pub(super) is_detected: bool,
    /// The end-of-data marker, held back until all earlier data has been written.
    pub(super) held: Option<Bytes>,
}

impl Pix {
    /// Whether the end-of-data marker is being held back for a separate packet.
    pub(super) const fn holds_end(&self) -> bool {
        self.held.is_some()
    }
}
