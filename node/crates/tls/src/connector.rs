//! TLS towards other servers.

mod failure;
mod handshake;
mod session_cache;
pub mod verify;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use convoy_config::settings::ClientTls;
use convoy_message::TlsInfo;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::client::TlsStream;

pub use self::failure::HandshakeError;
pub use self::handshake::{Handshake, Offered};
use self::session_cache::{Keeper, Key, Sessions};
use self::verify::{Check, Fault, Verdict, Verifier};
use crate::TlsError;
use crate::cert::key;
use crate::cert::roots::Roots;
use crate::policy::Seen;
use crate::suite::provider::{protocol_versions, provider};

/// What a handshake with a server settled.
#[derive(Clone, Debug)]
pub struct Established {
    /// Protocol and cipher, as accounting prints them.
    pub info: TlsInfo,
    /// Bits of the symmetric key.
    pub bits: u16,
    /// Key exchange group.
    pub group: &'static str,
    /// What the certificate is worth.
    pub verdict: Verdict,
    /// Why it is not worth more.
    pub fault: Option<Fault>,
    /// For the decision.
    pub seen: Seen,
    /// The TLSA record that it matches by.
    pub record: Option<String>,
    /// For the log: `TLSv1.2 connected with 128-bit ECDHE-RSA-AES128-GCM-SHA256`.
    pub summary: String,
    /// For the log: `Cert: /CN=mx.example; issuer=/CN=Authority; verified=no`.
    pub certificate: String,
    /// An earlier session was resumed; verdict and fault are those of its full handshake.
    pub resumed: bool,
}

/// Makes TLS connections under one set of settings. Cheap to use from many tasks at once.
#[derive(Debug)]
pub struct Connector {
    base: ClientConfig,
    roots: Option<Arc<Roots>>,
    /// Tells its sessions from those of others.
    number: u64,
    sessions: Arc<Sessions>,
}

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

impl Connector {
    /// Reads the files of `tls`. Certificates are verified against its `ca_file`, else against
    /// `system`, the authorities that the system trusts.
    ///
    /// # Errors
    /// When a file or a cipher list cannot be used, or no version is left.
    pub fn new(tls: &ClientTls, system: Option<&Arc<Roots>>) -> Result<Self, TlsError> {
        let versions = protocol_versions(tls.versions)?;
        let provider =
            provider(tls.versions, &tls.ciphers, tls.ciphersuites.as_deref(), &tls.groups)?;
        let roots = tls.ca_file.as_deref().map(Roots::load).transpose()?.map(Arc::new);
        let roots = roots.or_else(|| system.cloned());
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier {
            roots: roots.clone(),
            check: Check::Record,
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
        // A resumed session is not verified again: see `sessions`.
        base.resumption = Resumption::disabled();
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        Ok(Self { base, roots, number, sessions: Arc::default() })
    }

    /// Makes a full handshake with `host`, the name of the host or address that was connected to, or
    /// that under which its TLSA records are. The deadline is the caller's.
    ///
    /// # Errors
    /// After one the connection must not be used again.
    pub async fn connect<S>(
        &self,
        stream: S,
        host: &str,
        check: &Check,
    ) -> Result<(TlsStream<S>, Established), HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.handshake(host, None, check)?.run(stream).await
    }

    /// Prepares a handshake with `host`, as [`Self::connect`] makes it. Where sessions with the
    /// server at `kept` are kept, it is offered that of an earlier connection that had to prove the
    /// same, if there is one. What TLSA records prove is proved each time, since they may be others
    /// now.
    ///
    /// # Errors
    /// When nobody can be asked for under that name, or proved to be who they are.
    pub fn handshake(
        &self,
        host: &str,
        kept: Option<SocketAddr>,
        check: &Check,
    ) -> Result<Handshake, HandshakeError> {
        let name = server_name(host)?;
        let pkix = match check {
            Check::Tlsa(_) => None,
            Check::Pkix => Some(true),
            Check::Record => Some(false),
        };
        let key = kept.zip(pkix).map(|(address, pkix)| Key {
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
                let keeper = Keeper::offering(sessions, key, taken);
                Handshake::keeping(self.base.clone(), name, keeper, Some(verified_at))
            }
            None => {
                let keeper = Keeper::new(sessions, key, Arc::new(self.verifier(check)?));
                Handshake::keeping(self.base.clone(), name, keeper, None)
            }
        })
    }

    /// A verifier for one connection, and for those that resume its session.
    fn verifier(&self, check: &Check) -> Result<Verifier, HandshakeError> {
        if self.roots.is_none() && matches!(check, Check::Pkix) {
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

/// The name to ask for and to verify. Address literals send no name (RFC 6066 3).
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

/// Distinct settings that [`Connectors`] remembers.
const CONNECTORS_MAX: usize = 256;

/// Connectors by settings. One per node; cleared by a reload, so that files are read again.
#[derive(Debug, Default)]
pub struct Connectors {
    known: Mutex<HashMap<ClientTls, Arc<Connector>>>,
    system: Mutex<Option<Arc<Roots>>>,
    sessions: Arc<Sessions>,
}

impl Connectors {
    /// The connector for these settings; reads files the first time.
    ///
    /// # Errors
    /// Those of [`Connector::new`]; they are not remembered.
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

    /// What the system trusts, read the first time that it is wanted.
    fn system(&self) -> Option<Arc<Roots>> {
        let mut system = self.system.lock();
        if system.is_none() {
            *system = Roots::system().map(Arc::new);
        }
        system.clone()
    }

    /// Forgets all: the configuration was loaded again.
    pub fn clear(&self) {
        self.known.lock().clear();
        *self.system.lock() = None;
        self.sessions.clear();
    }
}

#[cfg(test)]
mod tests;
