//! Outbound handshake errors, worded for logs and delivery status.

use std::{fmt, io};

use convoy_message::TlsIncompatibility;
use rustls::Error;

use super::verify::VerifyResult;
use crate::cert::verify_error::CertError;
use crate::policy::Event;
use crate::suite::error_text;

/// A failed outbound handshake. Timeouts are handled by the caller.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The host name is not valid as a TLS server name.
    #[error("{0} is not a name that TLS can ask for")]
    InvalidName(String),
    /// The server aborted the handshake with this alert.
    #[error("the server ended the TLS handshake: {0}")]
    Alert(String),
    /// The server's certificate failed mandatory verification.
    #[error("{0}")]
    Certificate(CertError),
    /// The server's TLS is incompatible, or its response is not TLS.
    #[error("{0}")]
    Protocol(String),
    /// PKIX verification is required, but no CAs are available.
    #[error("no authorities are known to verify the server's certificate by")]
    NoAuthorities,
    /// The server closed the connection.
    #[error("the server closed the connection during the TLS handshake")]
    Closed,
    /// An I/O error occurred on the connection.
    #[error("the connection broke during the TLS handshake: {0}")]
    Io(io::Error),
}

impl HandshakeError {
    /// The event to pass to the TLS policy decision.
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

    /// Classifies an error from rustls, preferring the verifier's own, more precise result.
    pub(super) fn of(error: io::Error, finding: VerifyResult) -> Self {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
        match (inner, finding.fault) {
            (Some(Error::InvalidCertificate(_)), Some(fault)) => Self::Certificate(fault),
            (Some(Error::InvalidCertificate(other)), None) => {
                Self::Certificate(CertError::Other(error_text::certificate(other)))
            }
            (Some(alert @ Error::AlertReceived(_)), _) => Self::Alert(error_text::describe(alert)),
            (Some(Error::InvalidMessage(_)), _) => {
                Self::Protocol("the server's answer is not TLS".to_owned())
            }
            (Some(other), _) => Self::Protocol(error_text::describe(other)),
            (None, _) if error.kind() == io::ErrorKind::UnexpectedEof => Self::Closed,
            (None, _) => Self::Io(error),
        }
    }
}

/// A failed outbound handshake, and what it shows about the server.
#[derive(Debug)]
pub struct HandshakeFailure {
    /// The error.
    pub error: HandshakeError,
    /// Set if the handshake failed because the server's TLS is incompatible.
    pub incompatibility: Option<TlsIncompatibility>,
}

impl From<HandshakeError> for HandshakeFailure {
    fn from(error: HandshakeError) -> Self {
        Self { error, incompatibility: None }
    }
}

impl fmt::Display for HandshakeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.error, self.incompatibility) {
            // The name of an alert says little, while the other errors name their cause.
            (HandshakeError::Alert(_), Some(cause)) => {
                write!(f, "{} ({})", self.error, cause.label())
            }
            (error, _) => write!(f, "{error}"),
        }
    }
}
