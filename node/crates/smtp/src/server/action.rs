//! What the machine exchanges with its driver.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use convoy_base::id::MessageId;
use convoy_config::settings::SourceSettings;
use convoy_message::address::{Address, ReversePath};

use crate::command::{MailFrom, RcptTo};
use crate::merge::Batch;
use crate::reply::Reply;
use crate::sasl::Credentials;

/// What the driver is to do, in this order.
#[derive(Debug)]
pub enum Action {
    /// Write to the client.
    Send(Bytes),
    /// Write to the log (`log-commands`).
    Log(LogLine),
    /// Do the TLS handshake, then call [`super::Server::tls_started`]; when it fails, close.
    StartTls,
    /// Check these, then call [`super::Server::authenticated`].
    Authenticate(Credentials),
    /// Look at who sends, then call [`super::Server::checked`].
    Check(Box<Claim>),
    /// Store this, then call [`super::Server::submitted`].
    Submit(Box<Incoming>),
    /// Store all messages of this, then call [`super::Server::submitted`].
    SubmitMerge(Box<Batch>),
    /// Close the connection. Nothing follows.
    Close,
}

impl Action {
    /// Bytes of message text and recipients that it gives away.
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

/// A line of the dialogue. Secrets are masked, control characters replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogLine {
    /// From the client.
    Received(String),
    /// To the client.
    Sent(String),
}

/// What a client says when it begins a message, where its source asks for checks of that.
#[derive(Clone, Debug)]
pub struct Claim {
    /// Settings that hold for the client.
    pub settings: Arc<SourceSettings>,
    /// The name that it gave itself.
    pub greeting: String,
    /// Who sends.
    pub sender: ReversePath,
}

/// A message that has been received completely.
#[derive(Debug)]
pub struct Incoming {
    /// How the client introduced itself.
    pub greeting: Greeting,
    /// Settings that held for the transaction.
    pub settings: Arc<SourceSettings>,
    /// The encryption under which it came.
    pub tls: Option<Tls>,
    /// Who sent it, after AUTH.
    pub user: Option<String>,
    /// Sender and parameters.
    pub mail: MailFrom,
    /// At least one.
    pub recipients: Vec<RcptTo>,
    /// What is settled before the header is asked.
    pub choices: Choices,
    /// [`super::HEADROOM_BYTES`] of room, then the text with CRLF line ends, not stuffed.
    pub body: BytesMut,
}

/// What is known of a message outside its text, most of it by the variables of a merge. It comes before
/// what the header says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choices {
    /// Virtual MTA or pool.
    pub vmta: Option<String>,
    /// Job.
    pub job: Option<String>,
    /// Envelope id.
    pub envid: Option<String>,
    /// When it may be sent, as in `x-schedule:`.
    pub schedule: Option<String>,
    /// The sender as the client gave it, where the return path names the recipient.
    pub sender: Option<ReversePath>,
    /// Nobody gets it but who gets copies of the recipients' mail (`bcc`).
    pub is_copy: bool,
}

/// `EHLO` or `HELO`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The name given.
    pub name: String,
    /// It was `EHLO`.
    pub esmtp: bool,
}

/// An encrypted connection.
#[derive(Clone, Debug)]
pub struct Tls {
    /// `TLSv1.2` or `TLSv1.3`.
    pub protocol: String,
    /// OpenSSL's name of the suite.
    pub cipher: String,
    /// A word about the certificate that the client showed, if it did.
    pub client_certificate: Option<String>,
    /// The `<smtp-user>` whose certificate it is.
    pub certificate_user: Option<Identity>,
}

/// A client that has shown who it is.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Name of the `<smtp-user>`.
    pub user: String,
    /// What it may do.
    pub settings: Arc<SourceSettings>,
}

/// The result of [`Action::Authenticate`].
#[derive(Clone, Debug)]
pub enum AuthResult {
    /// The proof holds.
    Accepted(Identity),
    /// It does not.
    Refused,
    /// This client has failed too often; the proof was not looked at.
    Locked,
}

/// The result of [`Action::Submit`] or [`Action::SubmitMerge`].
#[derive(Clone, Debug)]
pub enum SubmitResult {
    /// Stored: the client is told so, with the id under which administrators find it.
    Accepted(MessageId),
    /// Taken by the dummy service, which stores nothing.
    ThrownAway,
    /// Not stored.
    Refused(Reply),
}

/// What may change under a session from one command to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// No new message is taken now, with `452`.
    pub overloaded: bool,
    /// No TLS handshake can be done now, with `454`.
    pub handshakes_exhausted: bool,
}

/// Questions about the configuration beyond the settings of the source.
pub trait Policy: Send + Sync {
    /// May anybody send to this recipient through here?
    fn may_relay(&self, recipient: &Address, settings: &SourceSettings) -> bool;

    /// The suppression list of the source that has this recipient.
    fn suppressed_by(&self, _: &Address, _: &SourceSettings) -> Option<String> {
        None
    }

    /// Is relaying being set up? Then whoever may not send to a recipient may try again later.
    fn is_being_set_up(&self) -> bool {
        false
    }
}
