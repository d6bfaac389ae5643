//! Certificate revocation lists (CRLs): loading them and checking certificates against them.

use std::path::Path;

use convoy_base::clock::Timestamp;
use rustls::CertificateError;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use x509_parser::revocation_list::CertificateRevocationList;

use super::error::CrlError;
use super::summary::{self, one_line};
use crate::cert::error::{TlsError, read};

/// Loads the CRLs in a PEM file, skipping other blocks.
///
/// # Errors
///
/// Fails if the file cannot be read, contains no CRL, or contains an unusable one.
pub(crate) fn load(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let failed = |fault| TlsError::Revocations { path: path.to_owned(), fault };
    let lists = CertificateRevocationListDer::pem_slice_iter(&read(path)?)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| failed(CrlError::Damaged(format!(": {error}"))))?;
    if lists.is_empty() {
        return Err(failed(CrlError::Empty));
    }
    match lists.iter().find_map(crl_problem) {
        None => Ok(lists),
        Some(fault) => Err(failed(fault)),
    }
}

fn crl_problem(list: &CertificateRevocationListDer<'_>) -> Option<CrlError> {
    match parse(list) {
        None => Some(CrlError::Damaged(String::new())),
        Some(parsed) if parsed.version().is_none() => {
            Some(CrlError::FirstVersion(one_line(parsed.issuer())))
        }
        Some(_) => None,
    }
}

fn parse<'a>(list: &'a CertificateRevocationListDer<'_>) -> Option<CertificateRevocationList<'a>> {
    x509_parser::parse_x509_crl(list.as_ref()).ok().map(|(_, list)| list)
}

/// Checks the revocation status of a certificate that webpki cannot parse. The CRLs' signatures are
/// not verified, because the operator supplied the files.
pub(crate) fn check(
    lists: &[CertificateRevocationListDer<'_>],
    der: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    if lists.is_empty() {
        return Ok(());
    }
    let certificate = summary::parse(der).ok_or(CertificateError::BadEncoding)?;
    let issuer = certificate.issuer().as_raw();
    let mut own = lists.iter().filter_map(parse).filter(|list| list.issuer().as_raw() == issuer);
    let list = own.next().ok_or(CertificateError::UnknownRevocationStatus)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if list.next_update().is_none_or(|until| until.timestamp() < now) {
        return Err(CertificateError::ExpiredRevocationList);
    }
    let serial = &certificate.tbs_certificate.serial;
    match list.iter_revoked_certificates().any(|revoked| revoked.serial() == serial) {
        true => Err(CertificateError::Revoked),
        false => Ok(()),
    }
}

/// The issuers whose CRLs have expired. Certificates from those issuers fail verification.
pub(crate) fn expired_issuers(
    lists: &[CertificateRevocationListDer<'_>],
    now: Timestamp,
) -> Vec<String> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let late = |list: &CertificateRevocationList<'_>| {
        list.next_update().is_some_and(|until| until.timestamp() < now)
    };
    lists.iter().filter_map(parse).filter(late).map(|list| one_line(list.issuer())).collect()
}
