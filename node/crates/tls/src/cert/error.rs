//! The errors in the TLS settings, and the reading of the files that they name.

use std::io;
use std::path::{Path, PathBuf};

use super::chain::ChainProblem;
use crate::suite::cipher;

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
        fault: CaFileError,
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
pub(crate) fn read(path: &Path) -> Result<zeroize::Zeroizing<Vec<u8>>, TlsError> {
    let content = read_as_it_is(path)?;
    Ok(convoy_config::text::repaired_pem(&content).unwrap_or(content))
}

/// Like [`read`], without the repair of PEM.
pub(crate) fn read_as_it_is(path: &Path) -> Result<zeroize::Zeroizing<Vec<u8>>, TlsError> {
    use std::io::Read as _;
    let failed = |source| TlsError::Read { path: path.to_owned(), source };
    let (file, size) = convoy_config::source::open(path).map_err(failed)?;
    if size > FILE_MAX_BYTES {
        return Err(failed(io::Error::other("the file is too large for a certificate file")));
    }
    // Allocate the full capacity up front, so that reallocation leaves no copy of a key in memory.
    let capacity = usize::try_from(size).unwrap_or_default() + 1;
    let mut content = zeroize::Zeroizing::new(Vec::with_capacity(capacity));
    file.take(FILE_MAX_BYTES).read_to_end(&mut content).map_err(failed)?;
    Ok(content)
}

/// An error in a certificate or key file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The PEM framing is malformed.
    #[error("not a PEM file: {0}")]
    NotPem(&'static str),
    /// The file is in a recognized format other than PEM.
    #[error("this is {what}, not PEM; convert it with: {way}")]
    Foreign {
        /// The name of the format.
        what: &'static str,
        /// A command that converts it to PEM.
        way: &'static str,
    },
    /// There is no `BEGIN CERTIFICATE`.
    #[error("no certificate in this file")]
    NoCertificate,
    /// There is no private key.
    #[error("no private key in this file")]
    NoKey,
    /// Neither the certificate file nor any key file has the matching private key.
    #[error("no private key in this file, and none of the key files belongs to its certificate")]
    KeyNotFound,
    /// The file has several private keys, and it is ambiguous which one to use.
    #[error("more than one private key in this file")]
    SeveralKeys,
    /// The key is encrypted, and no password is configured.
    #[error("the private key is encrypted: a password is needed")]
    PasswordNeeded,
    /// Decryption did not produce a valid key.
    #[error("wrong password or damaged private key")]
    WrongPassword,
    /// The key's encryption scheme is obsolete or unknown.
    #[error(
        "the private key is encrypted with {0}, which is not supported; \
         convert it with: openssl pkcs8 -topk8 -in OLD -out NEW"
    )]
    UnsupportedEncryption(String),
    /// An RSA key below 2048 bits.
    #[error("the RSA key has {0} bits; at least 2048 are needed")]
    TooSmall(usize),
    /// The key type is not supported for TLS.
    #[error("{0} keys are not supported; use RSA, P-256, P-384, P-521 or Ed25519")]
    UnsupportedKind(String),
    /// An EC key or its certificate has explicit curve parameters instead of a named curve.
    #[error(
        "the EC key has explicit parameters, but TLS needs a named curve; convert the key with: \
         openssl ec -in OLD -param_enc named_curve -out NEW; a certificate with explicit \
         parameters must be reissued"
    )]
    UnnamedCurve,
    /// An RSA key below 1024 bits.
    #[error("the RSA key has {0} bits; DKIM needs at least 1024")]
    TooSmallForMail(usize),
    /// The key type is not supported for DKIM.
    #[error("{0} keys cannot sign mail: DKIM supports only RSA and Ed25519")]
    NotForMail(String),
    /// The key cannot be parsed.
    #[error("damaged private key")]
    DamagedKey,
    /// A certificate cannot be parsed.
    #[error("damaged certificate")]
    DamagedCertificate,
    /// No certificate in the file matches the private key.
    #[error("the private key does not belong to the certificate")]
    Mismatch,
}

/// An error in a CRL file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CrlError {
    /// There is no `BEGIN X509 CRL`.
    #[error("no revocation list in this file")]
    Empty,
    /// A version 1 CRL, the format from before 2002 that has no extensions. The value is the
    /// issuer's name.
    #[error(
        "the revocation list of {0} has version 1, which is not supported; openssl ca makes \
         version 2 with `crlnumber` in its configuration"
    )]
    FirstVersion(String),
    /// A PEM block is not a valid CRL.
    #[error("damaged revocation list{0}")]
    Damaged(String),
}

/// An error in a CA or certificate file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaFileError {
    /// There is no `BEGIN CERTIFICATE`.
    #[error("no certificate in this file")]
    Empty,
    /// A PEM block is not a valid certificate.
    #[error("damaged certificate: {0}")]
    Damaged(String),
}
