//! Inbound and outbound TLS on top of rustls: keys, cipher names, certificate verifiers, the
//! acceptor and the connector.
//!
//! This module covers everything from a directive that names a file or a cipher to a completed
//! handshake. It never falls back to weaker settings than were configured: a cipher string that
//! selects nothing, an unreadable file or an empty version list is an error, not a reason to use a
//! default.

pub mod acceptor;
pub mod cert;
pub mod clock;
pub mod config_check;
pub mod connector;
pub mod dane;
pub mod mta_sts;
pub mod policy;
pub mod suite;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tlsrpt_event;

use std::io;
use std::path::{Path, PathBuf};

pub use self::cert::chain::{CertPurpose, ChainProblem};
pub use self::cert::crl::CrlError;
pub use self::cert::key::KeyError;
use self::cert::roots;
use self::suite::cipher;
pub use self::suite::error_text::describe_session_error;

/// An error in the TLS settings. Every message names the file or the directive's value.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A certificate file holds no usable certificate and key.
    #[error("{}: {fault}", path.display())]
    Key {
        /// The file.
        path: PathBuf,
        /// The problem with the certificate or key.
        fault: KeyError,
    },
    /// A certificate chain that no client could verify.
    #[error("{}: {flaw}", path.display())]
    Chain {
        /// The file.
        path: PathBuf,
        /// The problem with the chain.
        flaw: ChainProblem,
    },
    /// A CRL file cannot be used.
    #[error("{}: {fault}", path.display())]
    Revocations {
        /// The file.
        path: PathBuf,
        /// The problem with the CRLs.
        fault: CrlError,
    },
    /// A CA file contains no usable certificate.
    #[error("{}: {fault}", path.display())]
    Roots {
        /// The file.
        path: PathBuf,
        /// The problem with the CA file.
        fault: roots::CaFileError,
    },
    /// A cipher list selects nothing or has a syntax error.
    #[error(transparent)]
    Cipher(#[from] cipher::CipherError),
    /// All TLS versions are disabled.
    #[error("no version of TLS is allowed: TLS 1.2 and TLS 1.3 are both switched off")]
    NoVersions,
    /// A client certificate setting needs a CA file, but none is configured.
    #[error("{0} a CA file (tls-ca-file or smtp-server-tls-ca-file)")]
    NoClientRoots(&'static str),
    /// rustls rejected the combination of settings.
    #[error("TLS cannot be set up: {0}")]
    Setup(String),
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::Setup(error.to_string())
    }
}

/// Maximum size of a certificate or CA file.
const FILE_MAX_BYTES: u64 = 8 << 20;

/// Reads a whole file, up to [`FILE_MAX_BYTES`], and repairs its PEM framing. The content may be a
/// private key.
fn read(path: &Path) -> Result<zeroize::Zeroizing<Vec<u8>>, TlsError> {
    use std::io::Read as _;
    let failed = |source| TlsError::Read { path: path.to_owned(), source };
    let file = std::fs::File::open(path).map_err(failed)?;
    let size = file.metadata().map_err(failed)?.len();
    if size > FILE_MAX_BYTES {
        return Err(failed(io::Error::other("the file is too large for a certificate file")));
    }
    // Allocate the full capacity up front, so that reallocation leaves no copy of a key in memory.
    let capacity = usize::try_from(size).unwrap_or_default() + 1;
    let mut content = zeroize::Zeroizing::new(Vec::with_capacity(capacity));
    file.take(FILE_MAX_BYTES).read_to_end(&mut content).map_err(failed)?;
    Ok(convoy_config::text::repaired_pem(&content).unwrap_or(content))
}

#[cfg(test)]
mod tests;
