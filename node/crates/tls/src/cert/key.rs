//! Certificate files: chain and private key in one PEM file, in any order, or the key in a file of
//! its own.
//!
//! Keys may be PKCS#1, SEC1 or PKCS#8, in clear or encrypted in PKCS#8 or the older way of
//! RFC 1421. A decrypted key lives only inside the signing key; passwords and keys are never
//! printed.

mod diagnose;
mod dkim;
mod encoding;
mod legacy;

use std::collections::HashSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use convoy_config::settings::CertificateFile;
use pem::Pem;
use pkcs8::{EncryptedPrivateKeyInfoRef, PrivateKeyInfoRef};
use rustls::crypto::aws_lc_rs;
use rustls::sign::{CertifiedKey, SigningKey};
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};
use zeroize::Zeroizing;

pub use self::dkim::{mail_key, mail_key_in};
use self::encoding::parse;
use super::summary;
use crate::{TlsError, read};

/// Why a certificate file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFault {
    /// The framing of PEM is broken.
    #[error("not a PEM file: {0}")]
    NotPem(&'static str),
    /// It is of another form.
    #[error("this is {what}, not PEM; convert it with: {way}")]
    Foreign {
        /// Which form.
        what: &'static str,
        /// A command that makes PEM of it.
        way: &'static str,
    },
    /// There is no `BEGIN CERTIFICATE`.
    #[error("no certificate in this file")]
    NoCertificate,
    /// There is no private key.
    #[error("no private key in this file")]
    NoKey,
    /// Nor is there the right one in a file of its own.
    #[error("no private key in this file, and none of the key files belongs to its certificate")]
    KeyNotFound,
    /// There is more than one, and nothing tells which is meant.
    #[error("more than one private key in this file")]
    SeveralKeys,
    /// The key is encrypted, and no password is configured.
    #[error("the private key is encrypted: a password is needed")]
    PasswordNeeded,
    /// Decryption gives nonsense.
    #[error("wrong password or damaged private key")]
    WrongPassword,
    /// An encryption that is too old, or unknown.
    #[error(
        "the private key is encrypted with {0}, which is not supported; \
         convert it with: openssl pkcs8 -topk8 -in OLD -out NEW"
    )]
    UnsupportedEncryption(String),
    /// An RSA key below 2048 bits.
    #[error("the RSA key has {0} bits; at least 2048 are needed")]
    TooSmall(usize),
    /// A kind of key that cannot be used for TLS here.
    #[error("{0} keys are not supported; use RSA, P-256, P-384, P-521 or Ed25519")]
    UnsupportedKind(String),
    /// An EC key that describes its curve instead of naming it, or the certificate of such a one.
    #[error(
        "the curve of the EC key is spelled out (explicit parameters) where TLS needs its name; \
         convert the key with: openssl ec -in OLD -param_enc named_curve -out NEW; a certificate \
         with the same fault has to be issued anew"
    )]
    UnnamedCurve,
    /// An RSA key below 1024 bits.
    #[error("the RSA key has {0} bits; DKIM needs at least 1024")]
    TooSmallForMail(usize),
    /// A kind of key that has no place in DKIM.
    #[error("{0} keys cannot sign mail: DKIM knows RSA and Ed25519")]
    NotForMail(String),
    /// The key cannot be parsed.
    #[error("damaged private key")]
    DamagedKey,
    /// A certificate cannot be parsed.
    #[error("damaged certificate")]
    DamagedCertificate,
    /// No certificate of the file has the public key that belongs to the private key.
    #[error("the private key does not belong to the certificate")]
    Mismatch,
}

/// A certificate file ready for use.
#[derive(Debug)]
pub struct Loaded {
    /// Chain, the leaf first, and signing key.
    pub certified: Arc<CertifiedKey>,
    /// What the operator should know, each a phrase that names no file.
    pub warnings: Vec<String>,
}

/// Reads a certificate file that holds its key.
///
/// # Errors
/// Names the file and the cause.
pub fn load(file: &CertificateFile) -> Result<Loaded, TlsError> {
    load_with(file, &[])
}

/// Reads a certificate file. Without a key in it, the one that belongs to it is taken from
/// `key_files`.
///
/// # Errors
/// Names the file and the cause.
pub fn load_with(
    file: &CertificateFile,
    key_files: &[CertificateFile],
) -> Result<Loaded, TlsError> {
    let failed = |fault| TlsError::Key { path: file.path.clone(), fault };
    let content = parse(&read(&file.path)?).map_err(failed)?;
    if content.chain.is_empty() {
        let fault = if content.keys.is_empty() { KeyFault::NoKey } else { KeyFault::NoCertificate };
        return Err(failed(fault));
    }
    let (key, warning) = if content.keys.is_empty() && !key_files.is_empty() {
        let (key, path) = key_elsewhere(&content.chain, key_files)?
            .ok_or_else(|| failed(diagnose::mismatch(&content.chain, KeyFault::KeyNotFound)))?;
        let warning = mode_warning(path).map(|text| format!("{}: {text}", path.display()));
        (key, warning)
    } else {
        let key = key_of(&content.chain, content.keys, file).map_err(failed)?;
        let mismatch = || failed(diagnose::mismatch(&content.chain, KeyFault::Mismatch));
        (key.ok_or_else(mismatch)?, mode_warning(&file.path))
    };
    let mut loaded = certify(content.chain, key).map_err(failed)?;
    loaded.warnings.extend(warning);
    Ok(loaded)
}

/// A key, and the file that it was found in.
type Found<'a> = (Arc<dyn SigningKey>, &'a Path);

/// Reads key files until one has the key of a certificate in `chain`.
fn key_elsewhere<'a>(
    chain: &[CertificateDer<'_>],
    key_files: &'a [CertificateFile],
) -> Result<Option<Found<'a>>, TlsError> {
    for file in key_files {
        let failed = |fault| TlsError::Key { path: file.path.clone(), fault };
        let keys = parse(&read(&file.path)?).map_err(failed)?.keys;
        if let Some(key) = key_of(chain, keys, file).map_err(failed)? {
            return Ok(Some((key, &file.path)));
        }
    }
    Ok(None)
}

/// A private key is nobody's business beyond owner and group.
fn mode_warning(path: &Path) -> Option<String> {
    let mode = std::fs::metadata(path).ok()?.permissions().mode() & 0o777;
    let advice = "the private key can be read by others";
    (mode & !0o640 != 0)
        .then(|| format!("{advice}: its mode is {mode:04o}, should be 0640 or less"))
}

/// The key of a certificate in `chain`. Others may stand beside it: that of the certificate before,
/// or of another kind.
fn key_of(
    chain: &[CertificateDer<'_>],
    keys: Vec<Pem>,
    file: &CertificateFile,
) -> Result<Option<Arc<dyn SigningKey>>, KeyFault> {
    let mut unusable = keys.is_empty().then_some(KeyFault::NoKey);
    for key in keys {
        match unlock(key, file) {
            Ok(key) if certificate_of(chain, key.as_ref())?.is_some() => return Ok(Some(key)),
            Ok(_) => {}
            Err(fault) => unusable = unusable.or(Some(fault)),
        }
    }
    unusable.map_or(Ok(None), Err)
}

fn only_key(keys: &mut Vec<Pem>) -> Result<Pem, KeyFault> {
    let key = keys.pop().ok_or(KeyFault::NoKey)?;
    if keys.is_empty() { Ok(key) } else { Err(KeyFault::SeveralKeys) }
}

fn unlock(key: Pem, file: &CertificateFile) -> Result<Arc<dyn SigningKey>, KeyFault> {
    signing_key(private_key(key, file.password.as_deref())?)
}

/// The first certificate that has the public half of `key`; the first of all when the library
/// does not tell that half.
fn certificate_of(
    chain: &[CertificateDer<'_>],
    key: &dyn SigningKey,
) -> Result<Option<usize>, KeyFault> {
    let public = key.public_key();
    let mut found = None;
    for (index, der) in chain.iter().enumerate() {
        let parsed = summary::parse(der).ok_or(KeyFault::DamagedCertificate)?;
        if public.as_ref().is_none_or(|public| parsed.public_key().raw == public.as_ref()) {
            found = found.or(Some(index));
        }
    }
    Ok(found)
}

/// Puts the certificate of the key first and the others in order behind it.
fn certify(
    mut chain: Vec<CertificateDer<'static>>,
    key: Arc<dyn SigningKey>,
) -> Result<Loaded, KeyFault> {
    // Twice the same is no harm in a file, and of no use to clients.
    let mut seen = HashSet::new();
    chain.retain(|der| seen.insert(der.clone()));
    let before = chain.clone();
    let leaf = certificate_of(&chain, key.as_ref())?.ok_or(KeyFault::Mismatch)?;
    let leaf = chain.remove(leaf);
    chain.insert(0, leaf);
    let chain = summary::in_order(chain);
    let mut warnings = Vec::new();
    if chain != before {
        warnings.push("the certificates are not in order; sent in the right one".to_owned());
    }
    Ok(Loaded { certified: Arc::new(CertifiedKey::new(chain, key)), warnings })
}

/// Takes the key out of its block, decrypting it when needed.
fn private_key(block: Pem, password: Option<&str>) -> Result<PrivateKeyDer<'static>, KeyFault> {
    let tag = block.tag().to_owned();
    let der = match block.headers().get("Proc-Type") {
        Some(kind) if kind.contains("ENCRYPTED") => {
            let info = block.headers().get("DEK-Info").ok_or(KeyFault::DamagedKey)?.to_owned();
            let password = password.ok_or(KeyFault::PasswordNeeded)?;
            legacy::decrypt(&info, &Zeroizing::new(block.into_contents()), password.as_bytes())?
        }
        Some(_) | None => Zeroizing::new(block.into_contents()),
    };
    let plain = || der.to_vec();
    match tag.as_str() {
        "RSA PRIVATE KEY" => Ok(PrivatePkcs1KeyDer::from(plain()).into()),
        "EC PRIVATE KEY" => Ok(PrivateSec1KeyDer::from(plain()).into()),
        "PRIVATE KEY" => Ok(PrivatePkcs8KeyDer::from(plain()).into()),
        "ENCRYPTED PRIVATE KEY" => {
            let password = password.ok_or(KeyFault::PasswordNeeded)?;
            Ok(PrivatePkcs8KeyDer::from(decrypt_pkcs8(&der, password)?).into())
        }
        other => Err(KeyFault::UnsupportedKind(other.trim_end_matches(" PRIVATE KEY").to_owned())),
    }
}

fn decrypt_pkcs8(der: &[u8], password: &str) -> Result<Vec<u8>, KeyFault> {
    let info = EncryptedPrivateKeyInfoRef::try_from(der)
        .map_err(|_| diagnose::unsupported_encryption(der))?;
    let plain = info.decrypt(password).map_err(|error| match error {
        pkcs8::Error::EncryptedPrivateKey(pkcs8::pkcs5::Error::DecryptFailed)
        | pkcs8::Error::Asn1(_) => KeyFault::WrongPassword,
        _ => diagnose::unsupported_encryption(der),
    })?;
    // A wrong password passes the padding once in 256 times: what comes out must be a key.
    PrivateKeyInfoRef::try_from(plain.as_bytes()).map_err(|_| KeyFault::WrongPassword)?;
    Ok(plain.as_bytes().to_vec())
}

/// rustls wipes the bytes that it is given here. When it refuses a key it does not say why.
fn signing_key(key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, KeyFault> {
    let key = Zeroizing::new(key);
    aws_lc_rs::sign::any_supported_type(&key).map_err(|_| diagnose::of(&key))
}

#[cfg(test)]
mod tests;
