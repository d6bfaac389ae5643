//! The outcome of a delivery attempt for one recipient. It is created where the attempt ends and
//! passed unchanged to the DSN, the log and the accounting row.

use std::fmt;

/// An enhanced status code (RFC 3463), for instance `5.1.1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Status(pub u8, pub u16, pub u16);

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// How an attempt ended for a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// The next hop took responsibility, or the message was written to a file or discarded as
    /// configured.
    Delivered,
    /// Failed permanently.
    Bounced,
    /// Failed temporarily.
    Deferred,
}

/// The result of an attempt for one recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Whether the recipient was delivered, bounced or deferred.
    pub class: Class,
    /// The enhanced status code, taken from the remote server's reply if it had one.
    pub status: Status,
    /// The deciding SMTP reply, starting with its code and with its lines joined by spaces. Empty
    /// if there was no reply.
    pub reply: String,
    /// Convoy's own explanation. Without a reply, it says what happened (`connection refused`).
    /// With a reply, it is empty or says how the reply was handled (`bounced by smtp-pattern-list
    /// full`).
    pub reason: String,
    /// The remote host as `name (address)`; empty when none was reached.
    pub mta: String,
}

impl Outcome {
    /// The `dsnDiag` accounting field: `smtp;` with the reply and any reason, or `x-pmta;` with the
    /// reason alone, or empty. PowerMTA's prefix is used because bounce category patterns and
    /// consumers of accounting rows expect it. DSNs use `X-Convoy` instead.
    #[must_use]
    pub fn diagnostic(&self) -> String {
        match (self.reply.is_empty(), self.reason.is_empty()) {
            (false, true) => format!("smtp;{}", self.reply),
            (false, false) => format!("smtp;{} ({})", self.reply, self.reason),
            (true, false) => format!("x-pmta;{}", self.reason),
            (true, true) => String::new(),
        }
    }
}
