//! The settings for certificates that the cluster orders by ACME (RFC 8555).

use std::net::SocketAddr;
use std::path::PathBuf;

/// The `acme-…` directives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acme {
    /// `acme-host-name`, in lower-case A-labels, sorted and without duplicates.
    pub names: Vec<String>,
    /// `acme-directory`.
    pub directory: String,
    /// `acme-profile`.
    pub profile: Option<String>,
    /// `acme-contact`, sorted and without duplicates.
    pub contacts: Vec<String>,
    /// `acme-ca-file`.
    pub ca_file: Option<PathBuf>,
    /// `acme-listener`.
    pub listeners: Vec<SocketAddr>,
}

impl Acme {
    /// Whether the cluster orders a certificate.
    #[must_use]
    pub const fn is_on(&self) -> bool {
        !self.names.is_empty()
    }
}
