//! The types exchanged between the server state machine and its driver.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::MessageId;
use convoy_config::settings::SourceSettings;
use convoy_message::address::{Address, ReversePath};

use crate::command::RcptTo;
use crate::incoming::{Identity, Incoming};
use crate::merge::Batch;
use crate::reply::Reply;
use crate::sasl::Credentials;

/// An action for the driver. Actions must be performed in the order in which they are returned.
#[derive(Debug)]
pub enum Action {
    /// Write these bytes to the client.
    Send(Bytes),
    /// Write this line to the log (`log-commands`).
    Log(LogLine),
    /// Perform the TLS handshake, then call [`super::Server::tls_started`]. Close the connection if
    /// it fails.
    StartTls,
    /// Verify these credentials, then call [`super::Server::authenticated`].
    Authenticate(Credentials),
    /// Run the sender checks, then call [`super::Server::checked`].
    Check(Box<SenderClaim>),
    /// Store this message, then call [`super::Server::submitted`].
    Submit(Box<Incoming>),
    /// Store all messages of this merge, then call [`super::Server::submitted`].
    SubmitMerge(Box<Batch>),
    /// Close the connection. No further actions follow.
    Close,
}

impl Action {
    /// The bytes of message data and recipients that this action carries.
    pub(super) fn held_bytes(&self) -> usize {
        match self {
            Self::Submit(incoming) => {
                let recipients = incoming.recipients.iter().map(RcptTo::held_bytes);
                incoming.body.len() + recipients.sum::<usize>()
            }
            Self::SubmitMerge(batch) => batch.held_bytes(),
            Self::Send(_)
            | Self::Log(_)
            | Self::StartTls
            | Self::Authenticate(_)
            | Self::Check(_)
            | Self::Close => 0,
        }
    }
}

/// A line of the SMTP transcript, with secrets masked and control characters replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogLine {
    /// A line received from the client.
    Received(String),
    /// A line sent to the client.
    Sent(String),
}

/// The identity that a client claims at the start of a message, as input to the sender checks.
#[derive(Clone, Debug)]
pub struct SenderClaim {
    /// The source settings that apply to the client.
    pub settings: Arc<SourceSettings>,
    /// The name from `HELO` or `EHLO`.
    pub greeting: String,
    /// The envelope sender.
    pub sender: ReversePath,
}

/// The result of [`Action::Authenticate`].
#[derive(Clone, Debug)]
pub enum AuthResult {
    /// The credentials are valid.
    Accepted(Identity),
    /// The credentials are invalid.
    Refused,
    /// The client is locked out after too many failures. The credentials were not checked.
    Locked,
    /// The server cannot decide at the moment, for example because too many logins are waiting.
    Unavailable,
}

/// The result of [`Action::Submit`] or [`Action::SubmitMerge`].
#[derive(Clone, Debug)]
pub enum SubmitResult {
    /// The message is stored. The reply gives this id, by which administrators can find it.
    Accepted(MessageId),
    /// The SMTP sink accepted and discarded the message.
    ThrownAway,
    /// The message was not accepted; send this reply.
    Refused(Reply),
}

/// Load conditions of the node, which may change between the commands of a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// New messages are deferred with `452`.
    pub overloaded: bool,
    /// The limit on concurrent TLS handshakes has been reached, so STARTTLS is deferred with `454`.
    pub handshakes_exhausted: bool,
}

/// Configuration lookups that go beyond the source settings.
pub trait Policy: Send + Sync {
    /// Whether a client without relay permission may send to this recipient.
    fn may_relay(&self, recipient: &Address, settings: &SourceSettings) -> bool;

    /// Whether the recipient's domain is a name of this host.
    fn is_local(&self, _: &Address) -> bool {
        false
    }

    /// The name of the source's suppression list that contains this recipient, if any.
    fn suppressed_by(&self, _: &Address, _: &SourceSettings) -> Option<String> {
        None
    }

    /// The domain for a trusted client's addresses that have none, if it is not the host name.
    fn origin_domain(&self) -> Option<&str> {
        None
    }

    /// Whether relaying is still being set up. If so, a denied recipient gets a temporary error
    /// instead of a permanent one.
    fn is_being_set_up(&self) -> bool {
        false
    }
}
