//! The admin service's interface to the node's certificates.

use convoy_base::clock::Timestamp;
use convoy_proto::admin as proto;
use futures_util::future::BoxFuture;

/// The certificates in use on a node.
#[derive(Clone, Debug, Default)]
pub struct CertificateStatus {
    /// One entry for each distinct certificate.
    pub certificates: Vec<proto::Certificate>,
    /// When the files were last loaded.
    pub loaded_at: Timestamp,
    /// If the files have changed since `loaded_at` and the new ones were rejected: when, and why.
    pub refused: Option<(Timestamp, String)>,
}

/// Access to the node's certificates.
pub trait CertificatePort: Send + Sync + 'static {
    /// Returns the certificates in use.
    fn certificates(&self) -> CertificateStatus;

    /// The state of ACME, or `None` if it is off, as in the default implementation.
    fn acme(&self) -> Option<proto::AcmeStatus> {
        None
    }

    /// Reloads all certificate files atomically. Returns the warnings, or the reason why none of
    /// the files was applied.
    fn reload(&self) -> BoxFuture<'_, Result<Vec<String>, String>>;
}
