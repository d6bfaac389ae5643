//! TLS of both directions over rustls: keys, cipher names, verifiers, acceptor and connector.
//!
//! Owns everything between a directive that names a file or a cipher and a finished handshake.
//! Refuses to widen what the configuration narrowed: a cipher string that selects nothing, a file
//! that cannot be read or a version list that is empty is an error, never a default.

pub mod acceptor;
pub mod cert;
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

pub use self::cert::chain::{Flaw, Use};
pub use self::cert::crl::CrlFault;
pub use self::cert::key::KeyFault;
use self::cert::roots;
use self::suite::cipher;
pub use self::suite::error_text::phrase;

/// Why TLS settings cannot be used. Every text names the file or the directive's value.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A certificate file holds no usable certificate and key.
    #[error("{}: {fault}", path.display())]
    Key {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        fault: KeyFault,
    },
    /// Clients that verify could not verify a certificate file.
    #[error("{}: {flaw}", path.display())]
    Chain {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        flaw: Flaw,
    },
    /// A file of revocation lists cannot be used.
    #[error("{}: {fault}", path.display())]
    Revocations {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        fault: CrlFault,
    },
    /// A file of authorities holds none.
    #[error("{}: {fault}", path.display())]
    Roots {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        fault: roots::RootsFault,
    },
    /// A list of ciphers selects nothing or cannot be read.
    #[error(transparent)]
    Cipher(#[from] cipher::CipherError),
    /// Every version of TLS is switched off.
    #[error("no version of TLS is allowed: TLS 1.2 and TLS 1.3 are both switched off")]
    NoVersions,
    /// Something is wanted of client certificates, and there is nothing to verify them against.
    #[error("{0} a file of authorities (tls-ca-file or smtp-server-tls-ca-file)")]
    NoClientRoots(&'static str),
    /// rustls refused the combination.
    #[error("TLS cannot be set up: {0}")]
    Setup(String),
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::Setup(error.to_string())
    }
}

/// Certificate and authority files beyond this size are refused.
const FILE_MAX_BYTES: u64 = 8 << 20;

/// Reads a whole file, up to [`FILE_MAX_BYTES`]. The content may be a private key.
fn read(path: &Path) -> Result<zeroize::Zeroizing<Vec<u8>>, TlsError> {
    use std::io::Read as _;
    let failed = |source| TlsError::Read { path: path.to_owned(), source };
    let file = std::fs::File::open(path).map_err(failed)?;
    let size = file.metadata().map_err(failed)?.len();
    if size > FILE_MAX_BYTES {
        return Err(failed(io::Error::other("file is too large for certificates")));
    }
    // The whole capacity at once, so that no copy of a key is left behind by growing.
    let capacity = usize::try_from(size).unwrap_or_default() + 1;
    let mut content = zeroize::Zeroizing::new(Vec::with_capacity(capacity));
    file.take(FILE_MAX_BYTES).read_to_end(&mut content).map_err(failed)?;
    Ok(content)
}

#[cfg(test)]
mod tests;
