//! Classification of failed inbound TLS handshakes, for statistics.

use std::io;

use rustls::{Error, PeerIncompatible};

use crate::suite::error_text;

/// The failure kind for a client that did not complete the handshake in time.
pub const TIMED_OUT: &str = "timed out";

/// Classifies a handshake error as one of a few fixed failure kinds.
#[must_use]
pub fn kind(error: &io::Error) -> &'static str {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(Error::PeerIncompatible(why)) => incompatible(why),
        Some(Error::NoCertificatesPresented) => "client certificate missing",
        Some(Error::InvalidCertificate(_)) => "client certificate refused",
        Some(Error::AlertReceived(_)) => "refused by the client",
        Some(Error::NoApplicationProtocol) => "another application protocol",
        Some(Error::InvalidMessage(_)) => "not TLS",
        Some(_) => "protocol error",
        None if error.kind() == io::ErrorKind::TimedOut => TIMED_OUT,
        None => "connection closed",
    }
}

/// Describes a handshake error in more detail, as a phrase without a full stop.
#[must_use]
pub fn describe(error: &io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    inner.map_or_else(|| error.to_string(), error_text::describe)
}

fn incompatible(why: &PeerIncompatible) -> &'static str {
    match why {
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::SupportedVersionsExtensionRequired
        // TLS 1.1 clients do not send the `signature_algorithms` extension, so its absence
        // indicates an old protocol version.
        | PeerIncompatible::SignatureAlgorithmsExtensionRequired
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => "no common protocol version",
        PeerIncompatible::NoCipherSuitesInCommon
        | PeerIncompatible::NoKxGroupsInCommon
        | PeerIncompatible::NoSignatureSchemesInCommon => "no common cipher",
        _ => "protocol error",
    }
}
