//! What happens, and what is to be done: the two sides of the decision.

use convoy_message::Status;

use super::{Clear, ResultType};

/// Why a certificate did not verify.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cause {
    /// It leads to no trusted authority.
    Untrusted,
    /// It is past its date, or before.
    Expired,
    /// It is for other names.
    WrongName,
    /// No TLSA record matches it.
    Tlsa,
    /// Its signature or something else in it.
    Other,
}

impl Cause {
    pub(super) const fn result(self) -> ResultType {
        match self {
            Self::Untrusted => ResultType::CertificateNotTrusted,
            Self::Expired => ResultType::CertificateExpired,
            Self::WrongName => ResultType::CertificateHostMismatch,
            Self::Tlsa => ResultType::TlsaInvalid,
            Self::Other => ResultType::ValidationFailure,
        }
    }
}

/// What a finished handshake is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Seen {
    /// A TLSA record matches.
    Matched,
    /// Chain and name are good.
    Verified,
    /// Neither; the connection is encrypted all the same.
    Unverified(Cause),
}

/// What happened, or is about to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The reply to EHLO lists STARTTLS.
    Offered,
    /// The reply to EHLO does not list STARTTLS, or EHLO was refused.
    NotOffered,
    /// STARTTLS was answered with 4xx or 5xx; the session goes on in clear.
    Refused,
    /// The handshake failed, bytes came between the 220 reply and the handshake, or STARTTLS was
    /// answered with nonsense.
    HandshakeFailed,
    /// The handshake was ended because the certificate did not verify.
    Unverified(Cause),
    /// The handshake is done.
    Secured(Seen),
}

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Send STARTTLS.
    StartTls,
    /// Go on in clear on this connection.
    ClearHere(Clear),
    /// Close, connect again, and speak in clear. The host is to be remembered as broken.
    ClearOnNewConnection(Clear),
    /// Go on inside TLS.
    GoOn,
    /// Nothing is said to this host; the next one is tried.
    Leave(Leave),
}

/// How a host is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Leave {
    /// When no host is left, the message bounces; else it waits.
    pub bounces: bool,
    /// Enhanced status.
    pub status: Status,
    /// What is wrong with it.
    pub reason: &'static str,
    /// Why the message does not go to it in clear.
    pub held: &'static str,
}

impl Leave {
    /// For logs and delivery status, a phrase without a full stop.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{}{}", self.reason, self.held)
    }

    pub(super) const fn held(self, held: &'static str) -> Self {
        Self { held, ..self }
    }
}

/// What the domain's owner is told (RFC 8460).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Told {
    /// Nothing: not decided yet, or encryption was not wanted here.
    Nothing,
    /// Encrypted as the policy asks.
    Success,
    /// Not so.
    Failure(ResultType),
}

/// The answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Decision {
    /// What to do.
    pub step: Step,
    /// What is reported of this connection.
    pub told: Told,
}

/// What the certificate has to prove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Demand {
    /// Nothing: anything found is only recorded.
    Nothing,
    /// Chain and name.
    Pkix,
    /// A TLSA record.
    Tlsa,
}

pub(super) const fn leave(leave: Leave, result: ResultType) -> Decision {
    Decision { step: Step::Leave(leave), told: Told::Failure(result) }
}

/// `4.7.detail`: 4 is "security features not supported", 5 "cryptographic failure" (RFC 3463 3.8).
pub(super) const fn wait(detail: u16, reason: &'static str) -> Leave {
    Leave { bounces: false, status: Status(4, 7, detail), reason, held: "" }
}

/// `5.7.10`: "encryption needed" (RFC 8689 4.2.1).
pub(super) const fn bounce(reason: &'static str) -> Leave {
    Leave { bounces: true, status: Status(5, 7, 10), reason, held: "" }
}
