//! The node's active credentials: its identity, and the TLS configurations for connections between
//! nodes.
//!
//! Only TLS 1.3 is used, and only the cluster's own CA is trusted. Session resumption is disabled,
//! so that every connection presents a current certificate. Renewed credentials apply to new
//! connections; existing connections stay open.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use convoy_state::damage::{DamageLog, FileKind};
use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;

use super::ca::{self, AuthorityError, NodeKey, Pair};
use super::subject::Validity;
use crate::membership::identity_files::{self, Card, Fault, FilesError, Inspection, Kept};

/// The ALPN protocol that nodes and operators offer.
pub const PROTOCOL: &[u8] = b"h2";
/// The ALPN protocol that a joining node offers. Such a node has no certificate yet.
pub const JOIN_PROTOCOL: &[u8] = b"convoy-join/1";

/// How many of the stored CA certificates, counted from the first, are trust anchors. Any further
/// one is a cross-certificate between them.
const TRUSTED: usize = 2;
/// How often a running node verifies its identity files.
const SCRUB_EVERY: Duration = Duration::from_secs(10);

/// An error from loading or using credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The identity files cannot be read or written.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// The certificate and key do not form a valid TLS configuration.
    #[error("the node's certificate cannot be used: {0}")]
    Unusable(String),
    /// A certificate cannot be issued.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
}

impl From<rustls::Error> for CredentialsError {
    fn from(error: rustls::Error) -> Self {
        Self::Unusable(error.to_string())
    }
}

/// An immutable snapshot of the node's credentials.
#[derive(Clone)]
pub struct Loaded {
    /// The node's identity.
    pub card: Card,
    /// The SHA-256 fingerprint of the CA certificate.
    pub fingerprint: [u8; 32],
    /// The validity period of the node's certificate.
    pub validity: Validity,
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
    loaded: watch::Sender<Option<Arc<Loaded>>>,
    /// The expected content of the files. The lock also serialises writes to them.
    writing: Mutex<Option<Kept>>,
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
        let found = identity_files::inspect(&directory, validate)?;
        let kept = found.as_ref().map(|found| found.kept.clone());
        let loaded = watch::Sender::new(kept.as_ref().map(load).transpose()?.map(Arc::new));
        let credentials = Self { directory, loaded, writing: Mutex::new(kept), damage };
        if let Some(found) = found {
            credentials.restore(&found);
        }
        Ok(credentials)
    }

    /// Reports that the store belongs to a cluster while there are no identity files. Only n1 gets
    /// this far without them, and its first renewal recreates them.
    pub fn report_if_missing(&self) {
        if self.loaded().is_none() {
            let path = self.directory.join(identity_files::IDENTITY);
            self.damage.found(FileKind::Identity, &path, "all identity files are missing");
        }
    }

    /// Verifies the files at intervals, for as long as the node runs.
    pub async fn keep_scrubbing(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SCRUB_EVERY).await;
            let credentials = Arc::clone(&self);
            if tokio::task::spawn_blocking(move || credentials.scrub()).await.is_err() {
                return;
            }
        }
    }

    /// Verifies the files and restores damaged ones, from memory if both copies are damaged.
    pub(crate) fn scrub(&self) {
        let writing = self.writing.lock();
        let Some(kept) = writing.clone() else { return };
        let from_memory = |problem: &str| {
            let fault = Fault { name: identity_files::IDENTITY, problem: problem.to_owned() };
            Inspection { kept, faults: vec![fault], is_outdated: false }
        };
        let found = match identity_files::inspect(&self.directory, validate) {
            Ok(Some(found)) => found,
            Ok(None) => from_memory("all identity files are missing"),
            Err(FilesError::Damaged { .. }) => {
                from_memory("both copies of the identity are damaged")
            }
            Err(error) => return tracing::warn!("cannot verify the identity files: {error}"),
        };
        self.restore(&found);
    }

    /// Reports and rewrites damaged files. A failure is not fatal, because the node has a good copy
    /// and the next scrub retries.
    fn restore(&self, found: &Inspection) {
        for fault in &found.faults {
            self.damage.found(FileKind::Identity, &self.directory.join(fault.name), &fault.problem);
        }
        if (found.is_outdated || !found.faults.is_empty())
            && let Err(error) = self.write(&found.kept)
        {
            tracing::warn!("cannot rewrite the identity files: {error}");
        }
    }

    /// Writes all files, which repairs any that were damaged.
    fn write(&self, kept: &Kept) -> Result<(), FilesError> {
        identity_files::write(&self.directory, kept)?;
        let records = self.damage.records();
        let own = records.iter().filter(|damage| damage.kind == FileKind::Identity);
        own.for_each(|damage| self.damage.repaired(&damage.path));
        Ok(())
    }

    /// The current credentials, or `None` while the node belongs to no cluster.
    #[must_use]
    pub fn loaded(&self) -> Option<Arc<Loaded>> {
        self.loaded.borrow().clone()
    }

    /// Subscribes to the current credentials and their changes.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Option<Arc<Loaded>>> {
        self.loaded.subscribe()
    }

    /// The node's identity, or `None` while it belongs to no cluster.
    #[must_use]
    pub fn card(&self) -> Option<Card> {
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
        let (Some(loaded), Some(kept)) = (loaded, writing.clone()) else { return Ok(()) };
        let card = Card { started: true, ..loaded.card.clone() };
        let kept = Kept { card: card.clone(), ..kept };
        self.write(&kept)?;
        *writing = Some(kept);
        self.loaded.send_replace(Some(Arc::new(Loaded { card, ..Loaded::clone(&loaded) })));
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
        let kept = identity_files::pending_key(&self.directory);
        if let Some(key) = kept.and_then(|pem| NodeKey::from_pem(&pem).ok()) {
            return Ok(key);
        }
        let key = NodeKey::generate()?;
        identity_files::keep_pending_key(&self.directory, &key.pem())?;
        Ok(key)
    }

    /// Writes new credentials to disk and then activates them. Blocks on disk I/O.
    ///
    /// # Errors
    ///
    /// Fails if they are unusable or cannot be written; the old ones then stay in use.
    pub fn install(
        &self,
        card: Card,
        authority_pem: &str,
        own: &Pair,
    ) -> Result<(), CredentialsError> {
        let own_pem = format!("{}{}", own.certificate_pem, own.key_pem);
        let kept = Kept { card, authority_pem: authority_pem.to_owned(), own_pem };
        let loaded = load(&kept)?;
        let mut writing = self.writing.lock();
        self.write(&kept)?;
        *writing = Some(kept);
        self.loaded.send_replace(Some(Arc::new(loaded)));
        Ok(())
    }
}

/// Checks that the credentials load, and otherwise identifies the file at fault.
fn validate(kept: &Kept) -> Result<(), Fault> {
    let Err(error) = load(kept) else { return Ok(()) };
    let authority = CertificateDer::from_pem_slice(kept.authority_pem.as_bytes());
    let has_authority = authority.is_ok_and(|der| RootCertStore::empty().add(der).is_ok());
    let name = if has_authority { identity_files::OWN } else { identity_files::AUTHORITY };
    Err(Fault { name, problem: error.to_string() })
}

fn load(kept: &Kept) -> Result<Loaded, CredentialsError> {
    let unusable =
        |error: rustls_pki_types::pem::Error| CredentialsError::Unusable(error.to_string());
    let certificate = CertificateDer::from_pem_slice(kept.own_pem.as_bytes()).map_err(unusable)?;
    let key = PrivateKeyDer::from_pem_slice(kept.own_pem.as_bytes()).map_err(unusable)?;
    let authorities = CertificateDer::pem_slice_iter(kept.authority_pem.as_bytes());
    let authorities: Vec<_> = authorities.collect::<Result<_, _>>().map_err(unusable)?;
    let none = || CredentialsError::Unusable("the CA certificate is missing".to_owned());
    let authority = authorities.first().ok_or_else(none)?;
    let validity = Validity::of(&certificate)
        .ok_or_else(|| CredentialsError::Unusable("it cannot be parsed".to_owned()))?;
    let fingerprint = ca::fingerprint(authority);
    let mut roots = RootCertStore::empty();
    for trusted in authorities.iter().take(TRUSTED) {
        roots.add(trusted.clone())?;
    }
    let roots = Arc::new(roots);
    let own: Vec<_> = std::iter::once(certificate).chain(authorities).collect();
    Ok(Loaded {
        card: kept.card.clone(),
        fingerprint,
        validity,
        trusted_pem: kept.authority_pem.clone(),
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
            builder.with_client_cert_verifier(verifier)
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
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(own, key)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}
