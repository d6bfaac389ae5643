//! Builds the rustls crypto provider for a configuration: cipher suites, key exchange groups and
//! protocol versions.

use std::sync::Arc;

use convoy_config::model::tls_groups::KeyGroup;
use convoy_config::settings::TlsVersions;
use rustls::client::{KeyShareSelection, KeyShareSelector, PostQuantumAndClassical};
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::cert::error::TlsError;
use crate::suite::cipher::{self, Suite};
use crate::suite::p521::P521;

/// Builds the provider from a cipher string, a TLS 1.3 suite list and the enabled versions. The
/// list of a disabled version is ignored.
pub(crate) fn provider(
    versions: TlsVersions,
    ciphers: &str,
    ciphersuites: Option<&str>,
    groups: &[KeyGroup],
) -> Result<Arc<CryptoProvider>, TlsError> {
    let mut suites: Vec<Suite> = Vec::new();
    if versions.v1_3 {
        suites.extend(cipher::select_tls13(ciphersuites)?.suites);
    }
    if versions.v1_2 {
        suites.extend(cipher::select(ciphers)?.suites);
    }
    Ok(Arc::new(CryptoProvider {
        cipher_suites: suites.into_iter().filter_map(implementation).collect(),
        kx_groups: groups.iter().copied().map(key_exchange).collect(),
        ..aws_lc_rs::default_provider()
    }))
}

/// Sends a key share for the first group. If that is post-quantum, rustls adds a classical one.
#[derive(Debug)]
pub(crate) struct FirstGroup;

impl KeyShareSelector for FirstGroup {
    fn select_key_shares(
        &self,
        hint: Option<usize>,
        supported: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        let is_classical = supported.first().is_some_and(|it| !it.name().post_quantum_secure());
        PostQuantumAndClassical.select_key_shares(hint.or(is_classical.then_some(0)), supported)
    }
}

fn key_exchange(group: KeyGroup) -> &'static dyn SupportedKxGroup {
    match group {
        KeyGroup::X25519MlKem768 => kx_group::X25519MLKEM768,
        KeyGroup::Secp256r1MlKem768 => kx_group::SECP256R1MLKEM768,
        KeyGroup::X25519 => kx_group::X25519,
        KeyGroup::Secp256r1 => kx_group::SECP256R1,
        KeyGroup::Secp384r1 => kx_group::SECP384R1,
        KeyGroup::Secp521r1 => &P521,
    }
}

fn implementation(suite: Suite) -> Option<SupportedCipherSuite> {
    aws_lc_rs::ALL_CIPHER_SUITES.iter().find(|known| known.suite() == suite.suite).copied()
}

/// Converts the enabled versions to their rustls representation.
pub(crate) fn protocol_versions(
    versions: TlsVersions,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let switches =
        [(versions.v1_3, &rustls::version::TLS13), (versions.v1_2, &rustls::version::TLS12)];
    let on: Vec<_> = switches.into_iter().filter(|(on, _)| *on).map(|(_, v)| v).collect();
    if on.is_empty() { Err(TlsError::NoVersions) } else { Ok(on) }
}
