//! OpenSSL names of TLS versions, cipher suites and groups, as used in logs, trace headers and
//! accounting.

use convoy_message::TlsInfo;
use rustls::{CipherSuite, CommonState, NamedGroup, ProtocolVersion};

/// The names of a cipher suite that rustls supports.
#[derive(Debug, PartialEq, Eq)]
pub struct SuiteName {
    /// The rustls identifier.
    pub suite: CipherSuite,
    /// OpenSSL's name.
    pub name: &'static str,
    /// The name in IANA's registry.
    pub iana: &'static str,
    /// Size of the symmetric key in bits.
    pub bits: u16,
}

const fn row(suite: CipherSuite, name: &'static str, iana: &'static str, bits: u16) -> SuiteName {
    SuiteName { suite, name, iana, bits }
}

/// The TLS 1.2 suites, in the order of OpenSSL's built-in preference.
pub static TLS12: [SuiteName; 6] = [
    row(
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        "ECDHE-ECDSA-AES256-GCM-SHA384",
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        256,
    ),
    row(
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        "ECDHE-RSA-AES256-GCM-SHA384",
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        256,
    ),
    row(
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        "ECDHE-ECDSA-CHACHA20-POLY1305",
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        256,
    ),
    row(
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        "ECDHE-RSA-CHACHA20-POLY1305",
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        256,
    ),
    row(
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        "ECDHE-ECDSA-AES128-GCM-SHA256",
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        128,
    ),
    row(
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        "ECDHE-RSA-AES128-GCM-SHA256",
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        128,
    ),
];

/// The TLS 1.3 suites in order of preference. Browsers also prefer the first one: its handshake is
/// 10% faster, because CPUs have instructions for SHA-256.
pub static TLS13: [SuiteName; 3] = [
    row(
        CipherSuite::TLS13_AES_128_GCM_SHA256,
        "TLS_AES_128_GCM_SHA256",
        "TLS_AES_128_GCM_SHA256",
        128,
    ),
    row(
        CipherSuite::TLS13_AES_256_GCM_SHA384,
        "TLS_AES_256_GCM_SHA384",
        "TLS_AES_256_GCM_SHA384",
        256,
    ),
    row(
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
        "TLS_CHACHA20_POLY1305_SHA256",
        "TLS_CHACHA20_POLY1305_SHA256",
        256,
    ),
];

/// The parameters that a handshake negotiated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Negotiated {
    /// Protocol and cipher, as accounting prints them.
    pub info: TlsInfo,
    /// Size of the symmetric key in bits.
    pub bits: u16,
    /// Key exchange group; empty for a resumed TLS 1.2 session.
    pub group: &'static str,
}

impl Negotiated {
    /// Reads the parameters of a connection. Returns `None` before the handshake is complete.
    #[must_use]
    pub fn of(connection: &CommonState) -> Option<Self> {
        let protocol = protocol(connection.protocol_version()?)?;
        let suite = suite(connection.negotiated_cipher_suite()?.suite())?;
        let group = connection.negotiated_key_exchange_group().map_or("", |g| group(g.name()));
        Some(Self {
            info: TlsInfo { protocol: protocol.to_owned(), cipher: suite.name.to_owned() },
            bits: suite.bits,
            group,
        })
    }

    /// Formats the parameters for the log: `TLSv1.2 connected with 128-bit
    /// ECDHE-RSA-AES128-GCM-SHA256`.
    #[must_use]
    pub fn summary(&self) -> String {
        let TlsInfo { protocol, cipher } = &self.info;
        format!("{protocol} connected with {}-bit {cipher}", self.bits)
    }
}

/// Returns `TLSv1.2` or `TLSv1.3`, or `None` for a version that rustls never negotiates.
#[must_use]
pub fn protocol(version: ProtocolVersion) -> Option<&'static str> {
    if version == ProtocolVersion::TLSv1_2 {
        Some("TLSv1.2")
    } else if version == ProtocolVersion::TLSv1_3 {
        Some("TLSv1.3")
    } else {
        None
    }
}

/// The names of a suite, or `None` if rustls does not support it.
#[must_use]
pub fn suite(suite: CipherSuite) -> Option<&'static SuiteName> {
    TLS12.iter().chain(&TLS13).find(|row| row.suite == suite)
}

/// The conventional name of a key exchange group.
#[must_use]
pub fn group(group: NamedGroup) -> &'static str {
    const NAMES: [(NamedGroup, &str); 6] = [
        (NamedGroup::X25519, "X25519"),
        (NamedGroup::secp256r1, "P-256"),
        (NamedGroup::secp384r1, "P-384"),
        (NamedGroup::secp521r1, "P-521"),
        (NamedGroup::X25519MLKEM768, "X25519MLKEM768"),
        (NamedGroup::secp256r1MLKEM768, "SecP256r1MLKEM768"),
    ];
    NAMES.iter().find(|(g, _)| *g == group).map_or("", |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_suite_of_the_provider_has_a_name() {
        for known in rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES {
            let row = suite(known.suite()).expect("named");
            // rustls uses its own prefix for TLS 1.3 suites.
            let rustls_name = format!("{:?}", known.suite()).replace("TLS13_", "TLS_");
            assert_eq!(row.iana, rustls_name);
        }
        assert_eq!(TLS12.len() + TLS13.len(), rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES.len());
    }

    #[test]
    fn the_summary_has_the_powermta_format() {
        let negotiated = Negotiated {
            info: TlsInfo {
                protocol: "TLSv1.2".into(),
                cipher: "ECDHE-RSA-AES128-GCM-SHA256".into(),
            },
            bits: 128,
            group: "X25519",
        };
        assert_eq!(
            negotiated.summary(),
            "TLSv1.2 connected with 128-bit ECDHE-RSA-AES128-GCM-SHA256"
        );
    }
}
