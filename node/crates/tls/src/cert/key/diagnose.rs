//! Diagnosis of rejected private keys. The crypto library reports only "failed to parse", whatever
//! the cause.

use pkcs8::PrivateKeyInfoRef;
use pkcs8::der::asn1::{AnyRef, ObjectIdentifier, OctetStringRef, UintRef};
use pkcs8::der::{Decode as _, Reader as _, SliceReader, Tag, Tagged as _};
use pkcs8::spki::AlgorithmIdentifierRef;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::cert::error::KeyError;
use crate::cert::summary;

const RSA: &str = "1.2.840.113549.1.1.1";
const EC: &str = "1.2.840.10045.2.1";

/// Known but unsupported key types, by the OID of their algorithm or curve.
const KINDS: [(&str, &str); 9] = [
    ("1.2.840.113549.1.1.10", "RSA-PSS-only"),
    ("1.2.840.10040.4.1", "DSA"),
    ("1.3.101.113", "Ed448"),
    ("1.3.132.0.10", "secp256k1"),
    ("1.3.132.0.33", "P-224"),
    ("1.2.840.10045.3.1.1", "P-192"),
    ("1.3.36.3.3.2.8.1.1.7", "brainpoolP256r1"),
    ("1.3.36.3.3.2.8.1.1.11", "brainpoolP384r1"),
    ("1.3.36.3.3.2.8.1.1.13", "brainpoolP512r1"),
];

/// OIDs of the prime and binary field types, with which explicit curve parameters begin (RFC 3279
/// 2.3.5).
const FIELDS: [&str; 2] = ["1.2.840.10045.1.1", "1.2.840.10045.1.2"];

/// Encryption schemes of PKCS#8 that are not supported.
const SCHEMES: [(&str, &str); 10] = [
    ("1.2.840.113549.1.5.3", "PBE-MD5-DES"),
    ("1.2.840.113549.1.5.6", "PBE-MD5-RC2-64"),
    ("1.2.840.113549.1.5.10", "PBE-SHA1-DES"),
    ("1.2.840.113549.1.5.11", "PBE-SHA1-RC2-64"),
    ("1.2.840.113549.1.5.13", "an uncommon cipher"),
    ("1.2.840.113549.1.12.1.1", "PBE-SHA1-RC4-128"),
    ("1.2.840.113549.1.12.1.3", "PBE-SHA1-3DES"),
    ("1.2.840.113549.1.12.1.4", "PBE-SHA1-2DES"),
    ("1.2.840.113549.1.12.1.5", "PBE-SHA1-RC2-128"),
    ("1.2.840.113549.1.12.1.6", "PBE-SHA1-RC2-40"),
];

/// Determines why the crypto library rejected a key.
pub(super) fn of(key: &PrivateKeyDer<'_>) -> KeyError {
    match key {
        PrivateKeyDer::Pkcs1(der) => rsa(der.secret_pkcs1_der()),
        PrivateKeyDer::Sec1(der) => curve_inside(der.secret_sec1_der()),
        PrivateKeyDer::Pkcs8(der) => pkcs8(der.secret_pkcs8_der()),
        // The enum is non-exhaustive. The crypto library does not support any other variant either.
        _ => KeyError::DamagedKey,
    }
}

/// The error for a chain that matches none of the keys: explicit curve parameters if a certificate
/// has them, or else `otherwise`.
pub(super) fn mismatch(chain: &[CertificateDer<'_>], otherwise: KeyError) -> KeyError {
    let is_spelled_out = |der: &CertificateDer<'_>| {
        summary::parse(der).is_some_and(|parsed| has_explicit_curve(parsed.public_key().raw))
    };
    if chain.iter().any(is_spelled_out) { KeyError::UnnamedCurve } else { otherwise }
}

fn pkcs8(der: &[u8]) -> KeyError {
    let Ok(info) = PrivateKeyInfoRef::try_from(der) else { return KeyError::DamagedKey };
    let algorithm = info.algorithm.oid.to_string();
    match algorithm.as_str() {
        RSA => rsa(info.private_key.as_bytes()),
        EC => info
            .algorithm
            .parameters
            .and_then(|parameters| parameters.decode_as::<ObjectIdentifier>().ok())
            .map_or_else(|| curve_inside(der), |curve| kind(&curve.to_string())),
        other => kind(other),
    }
}

fn kind(identifier: &str) -> KeyError {
    if let Some((_, name)) = KINDS.iter().find(|(known, _)| *known == identifier) {
        return KeyError::UnsupportedKind((*name).to_owned());
    }
    const SUPPORTED: [&str; 4] =
        ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35", "1.3.101.112"];
    if SUPPORTED.contains(&identifier) {
        return KeyError::DamagedKey;
    }
    KeyError::UnsupportedKind(identifier.to_owned())
}

/// Diagnoses an `RSAPrivateKey` (RFC 8017 A.1.2), which starts with the version and the modulus.
fn rsa(der: &[u8]) -> KeyError {
    match modulus_bits(der) {
        Some(bits) if bits < 2048 => KeyError::TooSmall(bits),
        Some(_) | None => KeyError::DamagedKey,
    }
}

fn modulus_bits(der: &[u8]) -> Option<usize> {
    let sequence = AnyRef::from_der(der).ok().filter(|any| any.tag() == Tag::Sequence)?;
    let mut reader = SliceReader::new(sequence.value()).ok()?;
    let _version: UintRef<'_> = reader.decode().ok()?;
    let modulus: UintRef<'_> = reader.decode().ok()?;
    let bytes = modulus.as_bytes();
    let unused = bytes.first()?.leading_zeros() as usize;
    Some(bytes.len() * 8 - unused)
}

/// SEC1 keys have the curve after the secret value. This searches the bytes for its OID.
fn curve_inside(der: &[u8]) -> KeyError {
    if has_explicit_curve(der) {
        return KeyError::UnnamedCurve;
    }
    KINDS
        .iter()
        .find(|(identifier, _)| contains_oid(der, identifier))
        .map_or(KeyError::DamagedKey, |(_, name)| KeyError::UnsupportedKind((*name).to_owned()))
}

fn has_explicit_curve(der: &[u8]) -> bool {
    FIELDS.iter().any(|field| contains_oid(der, field))
}

fn contains_oid(der: &[u8], identifier: &str) -> bool {
    ObjectIdentifier::new(identifier)
        .is_ok_and(|oid| der.windows(oid.as_bytes().len()).any(|w| w == oid.as_bytes()))
}

/// Determines why the crypto library cannot decrypt an `EncryptedPrivateKeyInfo`.
pub(super) fn unsupported_encryption(der: &[u8]) -> KeyError {
    let Some(identifier) = scheme(der) else {
        return KeyError::DamagedKey;
    };
    let known = SCHEMES.iter().find(|(known, _)| *known == identifier);
    let name = known.map_or_else(|| format!("scheme {identifier}"), |(_, n)| (*n).to_owned());
    KeyError::UnsupportedEncryption(name)
}

fn scheme(der: &[u8]) -> Option<String> {
    let sequence = AnyRef::from_der(der).ok().filter(|any| any.tag() == Tag::Sequence)?;
    let mut reader = SliceReader::new(sequence.value()).ok()?;
    let algorithm: AlgorithmIdentifierRef<'_> = reader.decode().ok()?;
    let _body: &OctetStringRef = reader.decode().ok()?;
    Some(algorithm.oid.to_string())
}

/// Whether the bytes are exactly one DER sequence, with nothing after it.
pub(super) fn is_one_sequence(bytes: &[u8]) -> bool {
    AnyRef::from_der(bytes).is_ok_and(|any| any.tag() == Tag::Sequence)
}
