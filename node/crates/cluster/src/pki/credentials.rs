//! The node's active credentials: its identity, and the TLS configurations for connections between
//! nodes.
//!
//! Only TLS 1.3 is used, and only the cluster's own CA is trusted. Session resumption is disabled,
//! so that every connection presents a current certificate. Renewed credentials apply to new
//! connections; existing connections stay open.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::serial::Mutex;
use convoy_state::damage::{DamageLog, FileKind};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;

use super::ca::{self, CaError, CertifiedKeyPem, NodeKey};
use super::subject::Validity;
use super::verifier::ClockTolerant;
use crate::pki::identity_files::{
    self, FileDamage, IdentityFiles, IdentityFilesError, Inspection, NodeIdentity,
};

/// The ALPN protocol that nodes and operators offer.
pub const PROTOCOL: &[u8] = b"h2";
/// The ALPN protocol that a joining node offers. Such a node has no certificate yet.
pub const JOIN_PROTOCOL: &[u8] = b"convoy-join/1";

/// The stored CA certificates begin with at most this many trust anchors. Any further certificate
/// is a cross-certificate between those CAs.
const MAX_TRUST_ANCHORS: usize = 2;
/// How often a running node verifies its identity files.
const SCRUB_INTERVAL: Duration = Duration::from_secs(10);

/// An error from loading or using credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The identity files cannot be read or written.
    #[error(transparent)]
    Files(#[from] IdentityFilesError),
    /// The certificate and key do not form a valid TLS configuration.
    #[error("the node's certificate cannot be used: {0}")]
    Unusable(String),
    /// A certificate cannot be issued.
    #[error(transparent)]
    Authority(#[from] CaError),
}

impl From<rustls::Error> for CredentialsError {
    fn from(error: rustls::Error) -> Self {
        Self::Unusable(error.to_string())
    }
}

/// An immutable snapshot of the node's credentials.
#[derive(Clone)]
pub struct LoadedCredentials {
    /// The node's identity.
    pub card: NodeIdentity,
    /// The SHA-256 fingerprint of the CA certificate.
    pub fingerprint: [u8; 32],
    /// The validity period of the node's certificate.
    pub validity: Validity,
    /// Whether the node's key is on P-256, as after a join, and is due for replacement.
    pub has_small_key: bool,
    /// The trusted CA certificates, in the same form as in the cluster's state.
    pub trusted_pem: String,
    /// The node's certificate, then the CA's, then those of the next or previous CA during a
    /// rotation.
    pub chain: Vec<CertificateDer<'static>>,
    /// Server configuration that requires a client certificate.
    pub server: Arc<ServerConfig>,
    /// Server configuration for joining nodes, without client authentication.
    pub joining: Arc<ServerConfig>,
    /// Client configuration for connections to other nodes.
    pub client: Arc<ClientConfig>,
}

/// The node's credentials, which can be replaced at run time.
pub struct Credentials {
    directory: PathBuf,
    loaded: watch::Sender<Option<Arc<LoadedCredentials>>>,
    /// The expected content of the files. The lock also serialises writes to them.
    writing: Mutex<Option<IdentityFiles>>,
    damage: DamageLog,
}

impl Credentials {
    /// Loads the credentials from `SPOOL/cluster`, which may still be empty.
    ///
    /// # Errors
    ///
    /// Fails if the files cannot be used.
    pub fn open(spool: &Path) -> Result<Self, CredentialsError> {
        Self::open_reporting(spool, DamageLog::default())
    }

    /// Like [`Self::open`], which restores damaged files from their second copy, but also reports
    /// those files to `damage`.
    ///
    /// # Errors
    ///
    /// Fails if both copies are damaged or their content cannot be used.
    pub fn open_reporting(spool: &Path, damage: DamageLog) -> Result<Self, CredentialsError> {
        let directory = spool.join("cluster");
        let inspection = identity_files::inspect(&directory, validate)?;
        let stored = inspection.as_ref().map(|inspection| inspection.kept.clone());
        let loaded = watch::Sender::new(stored.as_ref().map(load).transpose()?.map(Arc::new));
        let credentials = Self { directory, loaded, writing: Mutex::new(stored), damage };
        if let Some(inspection) = inspection {
            credentials.restore(&inspection);
        }
        Ok(credentials)
    }

    /// Reports damage if there are no identity files although the store belongs to a cluster. Only
    /// node 1 can start without them, and its first certificate renewal recreates them.
    pub fn report_if_missing(&self) {
        if self.loaded().is_none() {
            let path = self.directory.join(identity_files::IDENTITY);
            self.damage.found(FileKind::Identity, &path, "all identity files are missing");
        }
    }

    /// Verifies the files at intervals, for as long as the node runs.
    pub async fn keep_scrubbing(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SCRUB_INTERVAL).await;
            let credentials = Arc::clone(&self);
            if tokio::task::spawn_blocking(move || credentials.scrub()).await.is_err() {
                return;
            }
        }
    }

    /// Verifies the files and restores damaged ones, from memory if both copies are damaged.
    pub(crate) fn scrub(&self) {
        let writing = self.writing.lock();
        let Some(stored) = writing.clone() else { return };
        let from_memory = |problem: &str| {
            let fault = FileDamage { name: identity_files::IDENTITY, problem: problem.to_owned() };
            Inspection { kept: stored, faults: vec![fault], is_outdated: false }
        };
        let inspection = match identity_files::inspect(&self.directory, validate) {
            Ok(Some(inspection)) => inspection,
            Ok(None) => from_memory("all identity files are missing"),
            Err(IdentityFilesError::Damaged { .. }) => {
                from_memory("both copies of the identity are damaged")
            }
            Err(error) => return tracing::warn!("cannot verify the identity files: {error}"),
        };
        self.restore(&inspection);
    }

    /// Reports and rewrites damaged files. A failure is not fatal, because the node has a good copy
    /// and the next scrub retries.
    fn restore(&self, inspection: &Inspection) {
        for fault in &inspection.faults {
            self.damage.found(FileKind::Identity, &self.directory.join(fault.name), &fault.problem);
        }
        if (inspection.is_outdated || !inspection.faults.is_empty())
            && let Err(error) = self.write(&inspection.kept)
        {
            tracing::warn!("cannot rewrite the identity files: {error}");
        }
    }

    /// Writes all files, which repairs any that were damaged.
    fn write(&self, stored: &IdentityFiles) -> Result<(), IdentityFilesError> {
        identity_files::write(&self.directory, stored)?;
        let records = self.damage.records();
        let own = records.iter().filter(|damage| damage.kind == FileKind::Identity);
        own.for_each(|damage| self.damage.repaired(&damage.path));
        Ok(())
    }

    /// The current credentials, or `None` while the node belongs to no cluster.
    #[must_use]
    pub fn loaded(&self) -> Option<Arc<LoadedCredentials>> {
        self.loaded.borrow().clone()
    }

    /// Subscribes to the current credentials and their changes.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Option<Arc<LoadedCredentials>>> {
        self.loaded.subscribe()
    }

    /// The node's identity, or `None` while it belongs to no cluster.
    #[must_use]
    pub fn card(&self) -> Option<NodeIdentity> {
        self.loaded.borrow().as_ref().map(|loaded| loaded.card.clone())
    }

    /// Records that the node's queue has been created. Blocks on disk I/O.
    ///
    /// # Errors
    ///
    /// Fails if the files cannot be written.
    pub fn note_started(&self) -> Result<(), CredentialsError> {
        let mut writing = self.writing.lock();
        let loaded = self.loaded().filter(|loaded| !loaded.card.started);
        let (Some(loaded), Some(stored)) = (loaded, writing.clone()) else { return Ok(()) };
        let card = NodeIdentity { started: true, ..loaded.card.clone() };
        let stored = IdentityFiles { card: card.clone(), ..stored };
        self.write(&stored)?;
        *writing = Some(stored);
        self.loaded.send_replace(Some(Arc::new(LoadedCredentials {
            card,
            ..LoadedCredentials::clone(&loaded)
        })));
        Ok(())
    }

    /// The key with which this node joins. It stays the same until the join has succeeded, so that
    /// the cluster recognises a retry after an interruption. Blocks on disk I/O.
    ///
    /// # Errors
    ///
    /// Fails if the key cannot be generated or written.
    pub fn joining_key(&self) -> Result<NodeKey, CredentialsError> {
        let _one_at_a_time = self.writing.lock();
        let stored = identity_files::pending_key(&self.directory);
        if let Some(key) = stored.and_then(|pem| NodeKey::from_pem(&pem).ok()) {
            return Ok(key);
        }
        let key = NodeKey::for_joining()?;
        identity_files::store_pending_key(&self.directory, &key.pem())?;
        Ok(key)
    }

    /// Writes new credentials to disk and then activates them. Blocks on disk I/O.
    ///
    /// # Errors
    ///
    /// Fails if they are unusable or cannot be written; the old ones then stay in use.
    pub fn install(
        &self,
        card: NodeIdentity,
        authority_pem: &str,
        own: &CertifiedKeyPem,
    ) -> Result<(), CredentialsError> {
        let own_pem = format!("{}{}", own.certificate_pem, own.key_pem);
        let stored = IdentityFiles { card, authority_pem: authority_pem.to_owned(), own_pem };
        let loaded = load(&stored)?;
        let mut writing = self.writing.lock();
        self.write(&stored)?;
        *writing = Some(stored);
        self.loaded.send_replace(Some(Arc::new(loaded)));
        Ok(())
    }
}

/// Checks that the credentials load, and otherwise identifies the file at fault.
fn validate(stored: &IdentityFiles) -> Result<(), FileDamage> {
    let Err(error) = load(stored) else { return Ok(()) };
    let authority = CertificateDer::from_pem_slice(stored.authority_pem.as_bytes());
    let has_authority = authority.is_ok_and(|der| RootCertStore::empty().add(der).is_ok());
    let name = if has_authority { identity_files::NODE_PEM } else { identity_files::CA_PEM };
    Err(FileDamage { name, problem: error.to_string() })
}

fn load(stored: &IdentityFiles) -> Result<LoadedCredentials, CredentialsError> {
    let unusable =
        |error: rustls_pki_types::pem::Error| CredentialsError::Unusable(error.to_string());
    let certificate =
        CertificateDer::from_pem_slice(stored.own_pem.as_bytes()).map_err(unusable)?;
    let key = PrivateKeyDer::from_pem_slice(stored.own_pem.as_bytes()).map_err(unusable)?;
    let authorities = CertificateDer::pem_slice_iter(stored.authority_pem.as_bytes());
    let authorities: Vec<_> = authorities.collect::<Result<_, _>>().map_err(unusable)?;
    let none = || CredentialsError::Unusable("the CA certificate is missing".to_owned());
    let authority = authorities.first().ok_or_else(none)?;
    let validity = Validity::of(&certificate)
        .ok_or_else(|| CredentialsError::Unusable("it cannot be parsed".to_owned()))?;
    let fingerprint = ca::fingerprint(authority);
    let mut roots = RootCertStore::empty();
    for trusted in authorities.iter().take(MAX_TRUST_ANCHORS) {
        roots.add(trusted.clone())?;
    }
    let roots = Arc::new(roots);
    let own: Vec<_> = std::iter::once(certificate).chain(authorities).collect();
    Ok(LoadedCredentials {
        card: stored.card.clone(),
        fingerprint,
        validity,
        has_small_key: rcgen::KeyPair::try_from(&key)
            .is_ok_and(|it| it.algorithm() == &rcgen::PKCS_ECDSA_P256_SHA256),
        trusted_pem: stored.authority_pem.clone(),
        chain: own.clone(),
        server: Arc::new(server(&own, &key, Some(&roots), PROTOCOL)?),
        joining: Arc::new(server(&own, &key, None, JOIN_PROTOCOL)?),
        client: Arc::new(client(own, key, roots)?),
    })
}

/// Builds a server configuration. If `clients` is given, clients must present a certificate issued
/// by one of those CAs.
fn server(
    own: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'static>,
    clients: Option<&Arc<RootCertStore>>,
    protocol: &[u8],
) -> Result<ServerConfig, CredentialsError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?;
    let builder = match clients {
        Some(roots) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider)
                .build()
                .map_err(|error| CredentialsError::Unusable(error.to_string()))?;
            builder.with_client_cert_verifier(Arc::new(ClockTolerant(verifier)))
        }
        None => builder.with_no_client_auth(),
    };
    // The chain includes the CA certificate, because joining nodes know only its fingerprint.
    let mut config = builder.with_single_cert(own.to_vec(), key.clone_key())?;
    config.alpn_protocols = vec![protocol.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn client(
    own: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    roots: Arc<RootCertStore>,
) -> Result<ClientConfig, CredentialsError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider))
        .build()
        .map_err(|error| CredentialsError::Unusable(error.to_string()))?;
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ClockTolerant(verifier)))
        .with_client_auth_cert(own, key)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}
