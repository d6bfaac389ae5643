//! Events that the SMTP client reports to its caller.

use super::failure::{Failure, RcptResult};
use super::reply_parser::RemoteReply;

/// An event that informs the caller or asks it for a decision.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// The server replied to EHLO. Call `Client::start_tls` or `Client::proceed`.
    Hello,
    /// The server rejected STARTTLS. The session is in the same state as after EHLO.
    TlsRefused(RemoteReply),
    /// Do the TLS handshake, then call `Client::tls_started`.
    StartTls,
    /// A message can be sent.
    Ready,
    /// Only the last part of the message is left. Call `Client::finish` to send it, or drop the
    /// connection to abort the message.
    Finishing,
    /// The transaction is over, with one result per recipient. [`Event::Ready`], [`Event::Next`] or
    /// [`Event::Failed`] follows.
    Done(Vec<RcptResult>),
    /// From now on, events refer to the transaction that was pipelined with `Client::follow`.
    Next,
    /// The session has failed. Call `Client::quit` if `Client::may_quit` allows it, then drop
    /// the connection.
    Failed(Failure),
    /// The session has ended cleanly after `Client::quit`.
    Closed,
}

/// A line of the SMTP transcript. Secrets are masked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientTranscriptLine {
    /// A line received from the server.
    Received(String),
    /// A line sent to the server.
    Sent(String),
}
