//! Loading of certificate files. The chain and private key may be in one PEM file, in any order, or
//! the key may be in a separate file.
//!
//! Keys may be PKCS#1, SEC1 or PKCS#8, either unencrypted or encrypted with PKCS#8 or legacy PEM
//! encryption (RFC 1421). A decrypted key is kept only inside the signing key. Passwords and keys
//! are never printed.

mod diagnose;
pub mod dkim;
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

use self::encoding::parse;
pub use super::error::KeyError;
use super::summary;
use crate::cert::error::{TlsError, read};

/// A loaded certificate chain with its key.
#[derive(Debug)]
pub struct LoadedCertificate {
    /// The chain, leaf first, and the signing key.
    pub certified: Arc<CertifiedKey>,
    /// Warnings for the operator. They do not name the certificate file.
    pub warnings: Vec<String>,
}

/// Loads a certificate file that also contains its key.
///
/// # Errors
///
/// Fails if the file is unusable. The error names the file and the cause.
pub fn load(file: &CertificateFile) -> Result<LoadedCertificate, TlsError> {
    load_with(file, &[])
}

/// Loads a certificate file. If it contains no key, the matching one is taken from `key_files`.
///
/// # Errors
///
/// Fails if a file is unusable. The error names the file and the cause.
pub fn load_with(
    file: &CertificateFile,
    key_files: &[CertificateFile],
) -> Result<LoadedCertificate, TlsError> {
    let failed = |fault| TlsError::Key { path: file.path.clone(), fault };
    let content = parse(&read(&file.path)?).map_err(failed)?;
    if content.chain.is_empty() {
        let fault = if content.keys.is_empty() { KeyError::NoKey } else { KeyError::NoCertificate };
        return Err(failed(fault));
    }
    let (key, warning) = if content.keys.is_empty() && !key_files.is_empty() {
        let (key, path) = find_in_key_files(&content.chain, key_files)?
            .ok_or_else(|| failed(diagnose::mismatch(&content.chain, KeyError::KeyNotFound)))?;
        let warning = mode_warning(path).map(|text| format!("{}: {text}", path.display()));
        (key, warning)
    } else {
        let key = key_of(&content.chain, content.keys, file).map_err(failed)?;
        let mismatch = || failed(diagnose::mismatch(&content.chain, KeyError::Mismatch));
        (key.ok_or_else(mismatch)?, mode_warning(&file.path))
    };
    let mut loaded = certify(content.chain, key).map_err(failed)?;
    loaded.warnings.extend(warning);
    Ok(loaded)
}

/// A key, and the file that it was found in.
type FoundKey<'a> = (Arc<dyn SigningKey>, &'a Path);

/// Searches the key files for the key of a certificate in `chain`.
fn find_in_key_files<'a>(
    chain: &[CertificateDer<'_>],
    key_files: &'a [CertificateFile],
) -> Result<Option<FoundKey<'a>>, TlsError> {
    for file in key_files {
        let failed = |fault| TlsError::Key { path: file.path.clone(), fault };
        let keys = parse(&read(&file.path)?).map_err(failed)?.keys;
        if let Some(key) = key_of(chain, keys, file).map_err(failed)? {
            return Ok(Some((key, &file.path)));
        }
    }
    Ok(None)
}

/// Warns if the permissions of a private key file are wider than 0640.
pub(super) fn mode_warning(path: &Path) -> Option<String> {
    let mode = std::fs::metadata(path).ok()?.permissions().mode() & 0o777;
    let advice = "the private key can be read by others";
    (mode & !0o640 != 0)
        .then(|| format!("{advice}: its mode is {mode:04o}, should be 0640 or less"))
}

/// Finds the key that matches a certificate in `chain`. The file may also hold other keys, such as
/// that of the previous certificate or one of another type.
fn key_of(
    chain: &[CertificateDer<'_>],
    keys: Vec<Pem>,
    file: &CertificateFile,
) -> Result<Option<Arc<dyn SigningKey>>, KeyError> {
    let mut unusable = keys.is_empty().then_some(KeyError::NoKey);
    for key in keys {
        match unlock(key, file) {
            Ok(key) if certificate_of(chain, key.as_ref())?.is_some() => return Ok(Some(key)),
            Ok(_) => {}
            Err(fault) => unusable = unusable.or(Some(fault)),
        }
    }
    unusable.map_or(Ok(None), Err)
}

fn only_key(keys: &mut Vec<Pem>) -> Result<Pem, KeyError> {
    let key = keys.pop().ok_or(KeyError::NoKey)?;
    if keys.is_empty() { Ok(key) } else { Err(KeyError::SeveralKeys) }
}

fn unlock(key: Pem, file: &CertificateFile) -> Result<Arc<dyn SigningKey>, KeyError> {
    signing_key(private_key(key, file.password.as_deref())?)
}

/// The index of the first certificate whose public key matches `key`. If the crypto library cannot
/// export the public key, the first certificate is assumed.
fn certificate_of(
    chain: &[CertificateDer<'_>],
    key: &dyn SigningKey,
) -> Result<Option<usize>, KeyError> {
    let public = key.public_key();
    let mut found = None;
    for (index, der) in chain.iter().enumerate() {
        let parsed = summary::parse(der).ok_or(KeyError::DamagedCertificate)?;
        if public.as_ref().is_none_or(|public| parsed.public_key().raw == public.as_ref()) {
            found = found.or(Some(index));
        }
    }
    Ok(found)
}

/// Sorts the chain so that the key's certificate comes first, followed by its issuers.
fn certify(
    mut chain: Vec<CertificateDer<'static>>,
    key: Arc<dyn SigningKey>,
) -> Result<LoadedCertificate, KeyError> {
    // Remove duplicates, which are harmless in the file but useless to clients.
    let mut seen = HashSet::new();
    chain.retain(|der| seen.insert(der.clone()));
    let before = chain.clone();
    let leaf = certificate_of(&chain, key.as_ref())?.ok_or(KeyError::Mismatch)?;
    let leaf = chain.remove(leaf);
    chain.insert(0, leaf);
    let chain = summary::sort_chain(chain);
    let mut warnings = Vec::new();
    if chain != before {
        warnings.push(
            "the certificates are not in order; they are sent in the correct order".to_owned(),
        );
    }
    Ok(LoadedCertificate { certified: Arc::new(CertifiedKey::new(chain, key)), warnings })
}

/// Extracts the key from a PEM block, decrypting it if necessary.
fn private_key(block: Pem, password: Option<&str>) -> Result<PrivateKeyDer<'static>, KeyError> {
    let tag = block.tag().to_owned();
    let der = match block.headers().get("Proc-Type") {
        Some(kind) if kind.contains("ENCRYPTED") => {
            let info = block.headers().get("DEK-Info").ok_or(KeyError::DamagedKey)?.to_owned();
            let password = password.ok_or(KeyError::PasswordNeeded)?;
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
            let password = password.ok_or(KeyError::PasswordNeeded)?;
            Ok(PrivatePkcs8KeyDer::from(decrypt_pkcs8(&der, password)?).into())
        }
        other => Err(KeyError::UnsupportedKind(other.trim_end_matches(" PRIVATE KEY").to_owned())),
    }
}

fn decrypt_pkcs8(der: &[u8], password: &str) -> Result<Vec<u8>, KeyError> {
    let info = EncryptedPrivateKeyInfoRef::try_from(der)
        .map_err(|_| diagnose::unsupported_encryption(der))?;
    let plain = info.decrypt(password).map_err(|error| match error {
        pkcs8::Error::EncryptedPrivateKey(pkcs8::pkcs5::Error::DecryptFailed)
        | pkcs8::Error::Asn1(_) => KeyError::WrongPassword,
        _ => diagnose::unsupported_encryption(der),
    })?;
    // A wrong password gives valid padding once in 256 tries, so also check that the result is a
    // key.
    PrivateKeyInfoRef::try_from(plain.as_bytes()).map_err(|_| KeyError::WrongPassword)?;
    Ok(plain.as_bytes().to_vec())
}

/// Converts the key for rustls and wipes its bytes. rustls does not say why it rejects a key, so
/// the cause is diagnosed here.
fn signing_key(key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, KeyError> {
    let key = Zeroizing::new(key);
    aws_lc_rs::sign::any_supported_type(&key).map_err(|_| diagnose::of(&key))
}

#[cfg(test)]
mod tests;
