//! The causes for which a receiver's TLS and ours have nothing in common.

use crate::tls_stats::TlsStats;

/// Why a receiver's TLS is incompatible with ours, as far as its reply to the ClientHello shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TlsIncompatibility {
    /// The server supports only TLS 1.1 or older, or only a version that is disabled here.
    Version,
    /// The server accepts the version but none of the cipher suites or groups. TLS uses one alert
    /// for both.
    CipherOrGroup,
    /// The server chose a cipher suite that was not offered.
    Cipher,
    /// The server chose a key exchange group or a point format that was not offered.
    Group,
    /// The server signs with, or asks for, an algorithm that was not offered.
    Signature,
    /// The server calls the ClientHello malformed.
    HelloRejected,
    /// The server's handshake breaks a rule of TLS that rustls enforces.
    ProtocolViolation,
}

impl TlsIncompatibility {
    /// All causes.
    pub const ALL: [Self; 7] = [
        Self::Version,
        Self::CipherOrGroup,
        Self::Cipher,
        Self::Group,
        Self::Signature,
        Self::HelloRejected,
        Self::ProtocolViolation,
    ];

    /// The kind of failure in TLS statistics, and the label in metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Version => "no common protocol version",
            Self::CipherOrGroup => "no common cipher or group",
            Self::Cipher => "unsupported cipher",
            Self::Group => "unsupported group",
            Self::Signature => "unsupported signature algorithm",
            Self::HelloRejected => "ClientHello rejected",
            Self::ProtocolViolation => "protocol violation",
        }
    }

    /// The number of failures with this cause in `stats`.
    #[must_use]
    pub fn count_in(self, stats: &TlsStats) -> u64 {
        let found = stats.failures.iter().find(|(kind, _)| kind == self.label());
        found.map_or(0, |(_, failures)| failures.count)
    }
}
