//! Failures of an outbound SMTP session, and per-recipient results.

use std::fmt;

use super::reply_parser::{RemoteReply, ReplyParseError};

/// What a session is waiting for or doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Waiting for the greeting.
    Greeting,
    /// Waiting for the reply to EHLO or HELO.
    Hello,
    /// Waiting for the reply to STARTTLS.
    StartTls,
    /// Waiting for a reply in the AUTH exchange.
    Login,
    /// Waiting for a message to send.
    Idle,
    /// Waiting for the reply to RSET.
    Reset,
    /// Waiting for the reply to MAIL.
    Mail,
    /// Waiting for replies to RCPT.
    Rcpt,
    /// Waiting for the reply to DATA.
    Data,
    /// Sending the message.
    Body,
    /// Waiting for the reply to the end of the message.
    End,
    /// Waiting for the reply to QUIT.
    Quit,
}

/// Formats the phase as a phrase that can follow "while".
impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Greeting => "waiting for the greeting",
            Self::Hello => "waiting for the answer to EHLO",
            Self::StartTls => "waiting for the answer to STARTTLS",
            Self::Login => "authenticating",
            Self::Idle => "idle",
            Self::Reset => "waiting for the answer to RSET",
            Self::Mail => "waiting for the answer to MAIL",
            Self::Rcpt => "waiting for the answer to RCPT",
            Self::Data => "waiting for the answer to DATA",
            Self::Body => "sending the message",
            Self::End => "waiting for the answer to the message",
            Self::Quit => "waiting for the answer to QUIT",
        })
    }
}

/// Why a session failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The greeting was not 220.
    Greeting(RemoteReply),
    /// The server rejected EHLO or HELO.
    Hello(RemoteReply),
    /// The server rejected AUTH.
    Login(RemoteReply),
    /// Credentials are configured, but the server offers no usable mechanism.
    NoMechanism {
        /// Whether the server offered mechanisms that were not used because they would send the
        /// password in plaintext.
        needs_tls: bool,
    },
    /// Data arrived between the STARTTLS reply and the handshake. An attacker may have injected it
    /// before encryption began (CVE-2021-38371).
    Injected,
    /// The server replied with 421, which it may do in any phase.
    ServiceClosed {
        /// The phase in which the reply arrived.
        phase: Phase,
        /// The 421 reply.
        answer: RemoteReply,
    },
    /// The connection was closed or failed.
    Closed {
        /// The phase in which the connection ended.
        phase: Phase,
        /// The system's error text, or empty if the server closed the connection in an orderly way.
        cause: String,
    },
    /// The server did not reply within the timeout.
    TimedOut(Phase),
    /// The server's output could not be parsed as an SMTP reply.
    Garbled {
        /// The phase in which the output arrived.
        phase: Phase,
        /// The parse error.
        cause: ReplyParseError,
    },
    /// The server sent a reply that is not valid at this point of the session.
    Unexpected {
        /// The phase in which the reply arrived.
        phase: Phase,
        /// The unexpected reply.
        answer: RemoteReply,
    },
}

impl Failure {
    /// The reply that caused the failure, if there was one.
    #[must_use]
    pub const fn answer(&self) -> Option<&RemoteReply> {
        match self {
            Self::Greeting(answer)
            | Self::Hello(answer)
            | Self::Login(answer)
            | Self::ServiceClosed { answer, .. }
            | Self::Unexpected { answer, .. } => Some(answer),
            Self::NoMechanism { .. }
            | Self::Injected
            | Self::Closed { .. }
            | Self::TimedOut(_)
            | Self::Garbled { .. } => None,
        }
    }
}

/// Formats the failure as a phrase for logs and DSNs.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Greeting(answer) => write!(f, "greeting was \"{answer}\""),
            Self::Hello(answer) => write!(f, "EHLO was refused: \"{answer}\""),
            Self::Login(answer) => write!(f, "authentication was refused: \"{answer}\""),
            Self::NoMechanism { needs_tls: true } => {
                f.write_str("the server's authentication would show the password in clear")
            }
            Self::NoMechanism { needs_tls: false } => {
                f.write_str("the server offers no authentication that is known here")
            }
            Self::Injected => f.write_str("the server sent data before the TLS handshake"),
            Self::ServiceClosed { phase, answer } => write!(f, "\"{answer}\" while {phase}"),
            Self::Closed { phase, cause } if cause.is_empty() => {
                write!(f, "connection closed by the server while {phase}")
            }
            Self::Closed { phase, cause } => write!(f, "{cause} while {phase}"),
            Self::TimedOut(phase) => write!(f, "timed out while {phase}"),
            Self::Garbled { phase, cause } => write!(f, "{cause} while {phase}"),
            Self::Unexpected { phase, answer } => {
                write!(f, "unexpected reply \"{answer}\" while {phase}")
            }
        }
    }
}

/// A capability that a message needs and the server lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingCapability {
    /// An address or header needs SMTPUTF8, which the server does not advertise.
    SmtpUtf8,
    /// The sender demands REQUIRETLS, which the server does not advertise.
    RequireTls,
    /// The message exceeds the server's SIZE limit.
    Size {
        /// The limit that the server advertised.
        limit_bytes: u64,
    },
}

/// The result of a transaction for one recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RcptResult {
    /// The server accepted responsibility for the message.
    Accepted(RemoteReply),
    /// The server rejected or deferred the recipient.
    Refused {
        /// The phase of the negative reply: `Mail`, `Rcpt`, `Data` or `End`.
        phase: Phase,
        /// The reply, 4xx or 5xx.
        answer: RemoteReply,
    },
    /// Nothing was sent, because the server lacks a capability that the message needs.
    Lacks(MissingCapability),
    /// The session failed before the server gave a result for this recipient.
    Broken(Failure),
}
