//! Command implementations. Each module declares the options of a group of commands, sends their
//! requests and renders the replies.

pub(crate) mod acct;
pub(crate) mod actions;
pub(crate) mod address;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod control;
pub(crate) mod credentials;
pub(crate) mod diagnose;
mod dkim_keys;
pub(crate) mod erase;
pub(crate) mod events;
pub(crate) mod history;
pub(crate) mod import_mail;
pub(crate) mod notify;
pub(crate) mod queues;
pub(crate) mod report;
pub(crate) mod senders;
pub(crate) mod status;
pub(crate) mod support_bundle;
pub(crate) mod suppress;
pub(crate) mod tenant;
pub(crate) mod tls;
pub(crate) mod top;
pub(crate) mod wave;
pub(crate) mod webhook;

use crate::error::Error;

pub(crate) type CommandStatus = Result<(), Error>;

/// Splits `DOMAIN[/VMTA]` into domain and virtual MTA. The latter is empty if omitted.
fn split_queue(queue: &str) -> (String, String) {
    let (domain, vmta) = queue.split_once('/').unwrap_or((queue, ""));
    (domain.to_owned(), vmta.to_owned())
}

/// The error for a streamed reply that ends before its final item.
fn truncated_reply() -> Error {
    Error::Local("the connection to mtad broke in the middle of the reply".to_owned())
}
