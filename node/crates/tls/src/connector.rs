//! Client-side TLS: outbound handshakes with certificate verification and session resumption.

mod failure;
mod handshake;
mod incompatibility;
mod session_cache;
pub mod verify;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use convoy_base::serial::Mutex;
use convoy_config::settings::ClientTls;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::client::TlsStream;

pub use self::failure::{HandshakeError, HandshakeFailure};
pub use self::handshake::{Established, Handshake, OfferedSession};
pub use self::incompatibility::WatchedStream;
use self::session_cache::{ConnectionSessionStore, SessionCache, SessionKey};
use self::verify::{Verifier, VerifyMode};
use crate::cert::error::TlsError;
use crate::cert::key;
use crate::cert::roots::Roots;
use crate::provider::{protocol_versions, provider};

/// Makes outbound TLS connections with one set of settings. It is cheap to share between many
/// tasks.
#[derive(Debug)]
pub struct Connector {
    base: ClientConfig,
    roots: Option<Arc<Roots>>,
    /// A unique id that separates this connector's cached sessions from those of others.
    number: u64,
    sessions: Arc<SessionCache>,
}

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

impl Connector {
    /// Loads the files named in `tls`. Certificates are verified against its `ca_file` or, if it
    /// has none, against the system's CAs in `system`.
    ///
    /// # Errors
    ///
    /// Fails if a file or cipher list is unusable, or all versions are disabled.
    pub fn new(tls: &ClientTls, system: Option<&Arc<Roots>>) -> Result<Self, TlsError> {
        let versions = protocol_versions(tls.versions)?;
        let provider =
            provider(tls.versions, &tls.ciphers, tls.ciphersuites.as_deref(), &tls.groups)?;
        let roots = tls.ca_file.as_deref().map(Roots::load).transpose()?.map(Arc::new);
        let roots = roots.or_else(|| system.cloned());
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier {
            roots: roots.clone(),
            check: VerifyMode::Record,
            algorithms,
            finding: Arc::default(),
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut base = match &tls.certificate {
            Some(file) => {
                let certified = key::load(file)?.certified;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
            }
            None => builder.with_no_client_auth(),
        };
        // Disable rustls's own resumption, because a resumed session is not verified again. Each
        // handshake enables resumption for itself through the session cache, which keeps the
        // original verification result.
        base.resumption = Resumption::disabled();
        base.kx_selector = &crate::provider::FirstGroup;
        base.time_provider = crate::clock::time_provider();
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        Ok(Self { base, roots, number, sessions: Arc::default() })
    }

    /// Performs a full handshake. `host` is the name or address that was connected to, or the TLSA
    /// base domain. The caller must enforce a timeout.
    ///
    /// # Errors
    ///
    /// Fails if the handshake does. The connection must not be used afterwards.
    pub async fn connect<S>(
        &self,
        stream: S,
        host: &str,
        check: &VerifyMode,
    ) -> Result<(TlsStream<S>, Established), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.handshake(host, None, check)?.run(stream).await
    }

    /// Prepares a handshake with `host`, like the one that [`Self::connect`] performs. If
    /// `cache_address` is given, sessions with that server are cached, and one that passed the same
    /// checks is offered for resumption. DANE connections are never resumed, because the TLSA
    /// records may have changed.
    ///
    /// # Errors
    ///
    /// Fails if `host` is not a valid server name, or if PKIX verification is required and no CAs
    /// are available.
    pub fn handshake(
        &self,
        host: &str,
        cache_address: Option<SocketAddr>,
        check: &VerifyMode,
    ) -> Result<Handshake, HandshakeError> {
        let name = server_name(host)?;
        let pkix = match check {
            VerifyMode::Tlsa(_) => None,
            VerifyMode::Pkix => Some(true),
            VerifyMode::Record => Some(false),
        };
        let key = cache_address.zip(pkix).map(|(address, pkix)| SessionKey {
            connector: self.number,
            pkix,
            name: name.clone(),
            address,
        });
        let Some(key) = key else {
            let verifier = Arc::new(self.verifier(check)?);
            return Ok(Handshake::new(self.base.clone(), name, verifier));
        };
        let sessions = Arc::clone(&self.sessions);
        Ok(match self.sessions.take(&key) {
            Some(taken) => {
                let verified_at = taken.full_at;
                let store = ConnectionSessionStore::offering(sessions, key, taken);
                Handshake::with_cache(self.base.clone(), name, store, Some(verified_at))
            }
            None => {
                let store =
                    ConnectionSessionStore::new(sessions, key, Arc::new(self.verifier(check)?));
                Handshake::with_cache(self.base.clone(), name, store, None)
            }
        })
    }

    /// Creates the verifier for one connection and for those that later resume its session.
    fn verifier(&self, check: &VerifyMode) -> Result<Verifier, HandshakeError> {
        if self.roots.is_none() && matches!(check, VerifyMode::Pkix) {
            return Err(HandshakeError::NoAuthorities);
        }
        Ok(Verifier {
            roots: self.roots.clone(),
            check: check.clone(),
            algorithms: self.base.crypto_provider().signature_verification_algorithms,
            finding: Arc::default(),
        })
    }
}

/// The name to send in SNI and to verify. No SNI is sent for address literals (RFC 6066 3).
fn server_name(host: &str) -> Result<ServerName<'static>, HandshakeError> {
    let invalid = || HandshakeError::InvalidName(host.to_owned());
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let bare = bare.strip_prefix("IPv6:").unwrap_or(bare).trim_end_matches('.');
    if let Ok(address) = bare.parse::<std::net::IpAddr>() {
        return Ok(ServerName::IpAddress(address.into()));
    }
    let ascii = if bare.is_ascii() {
        bare.to_ascii_lowercase()
    } else {
        idna::domain_to_ascii(bare).map_err(|_| invalid())?
    };
    ServerName::try_from(ascii).map_err(|_| invalid())
}

/// Maximum number of distinct settings that [`Connectors`] caches.
const CONNECTORS_MAX: usize = 256;

/// A per-node cache of connectors, keyed by their settings. A reload clears it, so that the files
/// are read again.
#[derive(Debug, Default)]
pub struct Connectors {
    known: Mutex<HashMap<ClientTls, Arc<Connector>>>,
    system: Mutex<Option<Arc<Roots>>>,
    sessions: Arc<SessionCache>,
}

impl Connectors {
    /// Returns the connector for these settings, reading its files on first use.
    ///
    /// # Errors
    ///
    /// Fails like [`Connector::new`]. Errors are not cached.
    pub fn get(&self, tls: &ClientTls) -> Result<Arc<Connector>, TlsError> {
        if let Some(connector) = self.known.lock().get(tls) {
            return Ok(Arc::clone(connector));
        }
        let system = tls.ca_file.is_none().then(|| self.system()).flatten();
        let connector = Connector::new(tls, system.as_ref())?;
        let sessions = Arc::clone(&self.sessions);
        let connector = Arc::new(Connector { sessions, ..connector });
        let mut known = self.known.lock();
        if known.len() >= CONNECTORS_MAX {
            known.clear();
        }
        known.insert(tls.clone(), Arc::clone(&connector));
        Ok(connector)
    }

    /// The system's trusted CAs, loaded on first use.
    fn system(&self) -> Option<Arc<Roots>> {
        let mut system = self.system.lock();
        if system.is_none() {
            *system = Roots::system().map(Arc::new);
        }
        system.clone()
    }

    /// Clears the cached connectors, CAs and sessions after a configuration reload.
    pub fn clear(&self) {
        self.known.lock().clear();
        *self.system.lock() = None;
        self.sessions.clear();
    }
}

#[cfg(test)]
mod tests;
