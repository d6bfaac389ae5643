//! Inbound and outbound TLS on top of rustls: keys, cipher names, certificate verifiers, the
//! acceptor and the connector.
//!
//! This module covers everything from a directive that names a file or a cipher to a completed
//! handshake. It never falls back to weaker settings than were configured: a cipher string that
//! selects nothing, an unreadable file or an empty version list is an error, not a reason to use a
//! default.

pub mod acceptor;
pub mod cert;
pub mod clock;
pub mod config_check;
pub mod connector;
pub mod dane;
pub mod mta_sts;
pub mod policy;
mod provider;
pub mod suite;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tlsrpt_event;

pub use self::cert::chain::{CertPurpose, ChainProblem};
pub use self::cert::error::{CrlError, KeyError, TlsError};
pub use self::suite::error_text::describe_session_error;

#[cfg(test)]
mod tests;
