//! A message that the server has received, and the session in which it came.

use std::sync::Arc;

use bytes::BytesMut;
use convoy_config::settings::SourceSettings;
use convoy_message::address::ReversePath;

use crate::command::{MailFrom, RcptTo};

/// Space kept free before the message data, so that trace fields can be prepended without copying
/// the message.
pub const HEADROOM_BYTES: usize = 2048;
/// Maximum octets of a message header. It is limited because a parsed header takes many times its
/// size in memory.
pub const MAX_HEADER_BYTES: usize = 1024 * 1024;

/// A message that has been received completely.
#[derive(Clone, Debug)]
pub struct Incoming {
    /// The client's `HELO` or `EHLO`.
    pub greeting: Greeting,
    /// The source settings that applied to the transaction.
    pub settings: Arc<SourceSettings>,
    /// The TLS details of the connection, if it was encrypted.
    pub tls: Option<Tls>,
    /// The authenticated user, if any.
    pub user: Option<String>,
    /// The envelope sender and the parameters of `MAIL FROM`.
    pub mail: MailFrom,
    /// The recipients. There is at least one.
    pub recipients: Vec<RcptTo>,
    /// Options that take precedence over the message's header fields.
    pub choices: MessageOverrides,
    /// [`super::HEADROOM_BYTES`] of headroom, followed by the message data with CRLF line endings
    /// and without dot-stuffing.
    pub body: BytesMut,
}

/// Per-message options given outside the message data, mostly through merge variables. They take
/// precedence over header fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageOverrides {
    /// The name of a virtual MTA or pool.
    pub vmta: Option<String>,
    /// The job id.
    pub job: Option<String>,
    /// The envelope id.
    pub envid: Option<String>,
    /// The sending schedule, in the format of `x-schedule:`.
    pub schedule: Option<String>,
    /// The priority of the recipients within their queues.
    pub priority: Option<u8>,
    /// The sender as the client gave it, if VERP has changed the return path.
    pub sender: Option<ReversePath>,
    /// Whether this is a separate `bcc` copy, which goes only to the `bcc` address.
    pub is_copy: bool,
    /// Whether a merged value has put a further address into a header field. The recipient bounces.
    pub adds_address: bool,
}

/// The client's `EHLO` or `HELO` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The name that the client gave.
    pub name: String,
    /// Whether the command was `EHLO`.
    pub esmtp: bool,
}

/// The TLS details of a connection.
#[derive(Clone, Debug)]
pub struct Tls {
    /// `TLSv1.2` or `TLSv1.3`.
    pub protocol: String,
    /// The OpenSSL name of the cipher suite.
    pub cipher: String,
    /// A short verification result for the client certificate, if one was presented.
    pub client_certificate: Option<String>,
    /// The `<smtp-user>` that the client certificate belongs to.
    pub certificate_user: Option<Identity>,
}

/// An authenticated client.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Name of the `<smtp-user>`.
    pub user: String,
    /// The source settings that apply to this user.
    pub settings: Arc<SourceSettings>,
}
