//! Support for legacy client certificates that rustls cannot parse or whose keys it cannot check.
//!
//! `openssl x509 -req` without an extensions file creates X.509 version 1 certificates. People
//! often issue these to their own servers, and they bind a key to a subject and an issuer just as
//! later versions do.

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::{CertificateError, DigitallySignedStruct};
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use crate::cert::chain::{contains_near_start, is_signed_by};
use crate::cert::summary::{self, parse};

/// Minimum size of an RSA key whose signatures are checked.
const RSA_BITS_MIN: usize = 2048;

/// Whether the certificate is X.509 version 1.
pub(super) fn is_x509_v1(der: &CertificateDer<'_>) -> bool {
    parse(der).is_some_and(|certificate| certificate.version() == X509Version::V1)
}

/// Whether the key's type and size allow checking that the client holds the private key.
pub(super) fn has_supported_key(
    der: &CertificateDer<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let Some(certificate) = parse(der) else { return false };
    let key = certificate.public_key();
    let strong = match key.parsed() {
        Ok(PublicKey::RSA(key)) => key.key_size() >= RSA_BITS_MIN,
        Ok(_) => true,
        Err(_) => false,
    };
    let known = |id: &[u8]| contains_near_start(key.raw, id, 8);
    strong && algorithms.all.iter().any(|one| known(one.public_key_alg_id().as_ref()))
}

/// Whether the handshake signature was made with the certificate's key.
pub(super) fn has_signed(
    der: &CertificateDer<'_>,
    message: &[u8],
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let Some(certificate) = parse(der) else { return false };
    let key = certificate.public_key();
    let public = &key.subject_public_key.data;
    let matching = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    matching.flat_map(|(_, all)| all.iter()).any(|one| {
        contains_near_start(key.raw, one.public_key_alg_id().as_ref(), 8)
            && one.verify_signature(public, message, signed.signature()).is_ok()
    })
}

/// Verifies that one of the given CAs issued the certificate directly and that it is within its
/// validity period.
pub(super) fn verify<'a>(
    der: &CertificateDer<'_>,
    cas: impl Iterator<Item = &'a CertificateDer<'static>>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let certificate = parse(der).ok_or(CertificateError::BadEncoding)?;
    let issued = cas.filter_map(parse).any(|ca| {
        ca.subject().as_raw() == certificate.issuer().as_raw()
            && is_signed_by(&certificate, &ca) == Some(true)
    });
    let (from, until) = summary::dates(der).ok_or(CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    match issued {
        false => Err(CertificateError::UnknownIssuer),
        true if now > until => Err(CertificateError::Expired),
        true if now < from => Err(CertificateError::NotValidYet),
        true => Ok(()),
    }
}
