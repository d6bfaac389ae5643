//! Why a handshake failed, in words for logs and delivery status.

use std::io;

use rustls::Error;

use super::verify::{Fault, Finding};
use crate::policy::Event;
use crate::suite::error_text;

/// A handshake that failed. A time-out is the caller's to notice.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The host's name can stand in no certificate.
    #[error("{0} is not a name that TLS can ask for")]
    InvalidName(String),
    /// The server ended it with this alert.
    #[error("the server ended the TLS handshake: {0}")]
    Alert(String),
    /// The server's certificate did not verify, and it had to.
    #[error("{0}")]
    Certificate(Fault),
    /// The server speaks TLS that cannot be spoken here, or none.
    #[error("{0}")]
    Protocol(String),
    /// Proof by an authority is wanted, and none is known.
    #[error("no authorities are known to verify the server's certificate by")]
    NoAuthorities,
    /// The server closed the connection.
    #[error("the server closed the connection during the TLS handshake")]
    Closed,
    /// The connection broke.
    #[error("the connection broke during the TLS handshake: {0}")]
    Io(io::Error),
}

impl HandshakeError {
    /// What this means for [`crate::tls::policy::Situation::decide`].
    #[must_use]
    pub const fn event(&self) -> Event {
        match self {
            Self::Certificate(fault) => Event::Unverified(fault.cause()),
            Self::InvalidName(_)
            | Self::NoAuthorities
            | Self::Alert(_)
            | Self::Protocol(_)
            | Self::Closed
            | Self::Io(_) => Event::HandshakeFailed,
        }
    }

    /// Sorts what the library reports; the verifier's own finding is more precise.
    pub(super) fn of(error: io::Error, finding: Finding) -> Self {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
        match (inner, finding.fault) {
            (Some(Error::InvalidCertificate(_)), Some(fault)) => Self::Certificate(fault),
            (Some(Error::InvalidCertificate(other)), None) => {
                Self::Certificate(Fault::Other(error_text::certificate(other)))
            }
            (Some(alert @ Error::AlertReceived(_)), _) => Self::Alert(error_text::words(alert)),
            (Some(Error::InvalidMessage(_)), _) => {
                Self::Protocol("the server's answer is not TLS".to_owned())
            }
            (Some(other), _) => Self::Protocol(error_text::words(other)),
            (None, _) if error.kind() == io::ErrorKind::UnexpectedEof => Self::Closed,
            (None, _) => Self::Io(error),
        }
    }
}
