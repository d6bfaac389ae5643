//! DANE: matching of TLSA records against certificates (RFC 6698, RFC 7671, RFC 7672). No I/O.
//!
//! Usages 2 and 3 are supported, with both selectors and all three matching types. The PKIX usages
//! 0 and 1 are unusable for SMTP (RFC 7672 3.1.3). There are two deliberate differences from
//! OpenSSL: host names are matched only against subjectAltName, and a bare key with usage 2 (`2 1
//! 0`) is a trust anchor even if the server does not send its certificate.

pub mod lookup;

use convoy_dns::tlsa::Tlsa;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::server::ParsedCertificate;
use rustls::{Error, RootCertStore};
use rustls_pki_types::{CertificateDer, Der, ServerName, TrustAnchor, UnixTime};
use sha2::{Digest as _, Sha256, Sha512};

use crate::cert::summary;
use crate::cert::verify_error::CertError;

const DANE_TA: u8 = 2;
const DANE_EE: u8 = 3;
const SELECTOR_CERT: u8 = 0;
const SELECTOR_SPKI: u8 = 1;
const FULL: u8 = 0;
const SHA_256: u8 = 1;
const SHA_512: u8 = 2;

/// Whether a record is usable: its parameters are supported and its data is well-formed.
#[must_use]
pub fn is_usable(record: &Tlsa) -> bool {
    let kind = matches!(record.usage, DANE_TA | DANE_EE)
        && matches!(record.selector, SELECTOR_CERT | SELECTOR_SPKI);
    let data = match record.matching {
        FULL => has_valid_full_data(record),
        SHA_256 => record.data.len() == 32,
        SHA_512 => record.data.len() == 64,
        _ => false,
    };
    kind && data
}

/// Whether the data of a full-match record is the certificate or public key that its selector
/// announces.
fn has_valid_full_data(record: &Tlsa) -> bool {
    match record.selector {
        SELECTOR_CERT => summary::parse(&CertificateDer::from(record.data.as_slice())).is_some(),
        _ => summary::is_public_key(&record.data),
    }
}

/// Selects the records to verify against. Of the usable digest records for each usage and selector,
/// only those with the strongest digest are kept, so that a broken digest cannot be exploited (RFC
/// 7671 9).
#[must_use]
pub fn select(records: &[Tlsa]) -> Vec<Tlsa> {
    let usable: Vec<&Tlsa> = records.iter().filter(|record| is_usable(record)).collect();
    let is_superseded = |record: &Tlsa| {
        record.matching == SHA_256
            && usable.iter().any(|other| {
                (other.usage, other.selector, other.matching)
                    == (record.usage, record.selector, SHA_512)
            })
    };
    usable.iter().filter(|record| !is_superseded(record)).map(|record| (*record).clone()).collect()
}

/// Whether the record matches this certificate.
#[must_use]
pub fn matches_certificate(record: &Tlsa, der: &CertificateDer<'_>) -> bool {
    let Some(parsed) = summary::parse(der) else { return false };
    let part = match record.selector {
        SELECTOR_CERT => der.as_ref(),
        SELECTOR_SPKI => parsed.tbs_certificate.subject_pki.raw,
        _ => return false,
    };
    match record.matching {
        FULL => part == record.data,
        SHA_256 => Sha256::digest(part)[..] == record.data,
        SHA_512 => Sha512::digest(part)[..] == record.data,
        _ => false,
    }
}

/// The TLSA records and names that a server's certificate must match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    records: Vec<Tlsa>,
    names: Vec<String>,
}

impl Check {
    /// Creates a check from TLSA records. Records with usage 2 (DANE-TA) also require one of
    /// `names` in the certificate. Returns `None` if no record is usable.
    #[must_use]
    pub fn new(records: &[Tlsa], names: Vec<String>) -> Option<Self> {
        let records = select(records);
        (!records.is_empty()).then_some(Self { records, names })
    }

    /// The records selected for verification.
    #[must_use]
    pub fn records(&self) -> &[Tlsa] {
        &self.records
    }

    /// Verifies a server's chain and returns the record that it matches. The caller must check the
    /// handshake signature.
    ///
    /// # Errors
    ///
    /// Fails with the reason if no record matches.
    pub fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<&Tlsa, CertError> {
        let own = self.records.iter().filter(|record| record.usage == DANE_EE);
        // DANE-EE ignores names and validity dates (RFC 7672 3.1.1).
        if let Some(record) = own.into_iter().find(|record| matches_certificate(record, end_entity))
        {
            return Ok(record);
        }
        let mut fault = CertError::NoTlsaRecord;
        for record in self.records.iter().filter(|record| record.usage == DANE_TA) {
            match self.verify_dane_ta(record, end_entity, intermediates, now, algorithms) {
                Ok(()) => return Ok(record),
                Err(CertError::NoTlsaRecord) => {}
                Err(other) => fault = other,
            }
        }
        Err(fault)
    }

    fn verify_dane_ta(
        &self,
        record: &Tlsa,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<(), CertError> {
        let anchors = anchors(record, end_entity, intermediates, now)?;
        let failed = |error: &Error| CertError::of(error, end_entity);
        let parsed = ParsedCertificate::try_from(end_entity).map_err(|error| failed(&error))?;
        let store = RootCertStore { roots: anchors };
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &store,
            intermediates,
            now,
            algorithms.all,
        )
        .map_err(|error| failed(&error))?;
        let mut error = None;
        for name in &self.names {
            let Ok(name) = ServerName::try_from(name.as_str()) else { continue };
            match verify_server_name(&parsed, &name) {
                Ok(()) => return Ok(()),
                Err(wrong) => error = error.or(Some(wrong)),
            }
        }
        Err(error.map_or(CertError::NoTlsaRecord, |error| failed(&error)))
    }
}

/// The trust anchors that a usage 2 (DANE-TA) record designates. These are the issuer certificates
/// sent by the server that match the record. If none matches and the record holds a full
/// certificate or public key, that is the anchor; a bare key is treated as the issuer of the
/// topmost certificate of the chain.
fn anchors(
    record: &Tlsa,
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<Vec<TrustAnchor<'static>>, CertError> {
    let mut store = RootCertStore::empty();
    let sent: Vec<_> =
        intermediates.iter().filter(|der| matches_certificate(record, der)).collect();
    let from_record = CertificateDer::from(record.data.as_slice());
    let mut fault = CertError::NoTlsaRecord;
    for der in &sent {
        if let Err(out_of_date) = add(&mut store, der, now) {
            fault = out_of_date;
        }
    }
    if sent.is_empty() && record.matching == FULL {
        match record.selector {
            // The server's own certificate cannot be its own trust anchor. Its key can, but only if
            // the certificate is self-signed.
            SELECTOR_CERT if matches_certificate(record, end_entity) => {}
            SELECTOR_SPKI
                if matches_certificate(record, end_entity)
                    && !summary::issued(end_entity, end_entity) => {}
            SELECTOR_CERT => add(&mut store, &from_record, now)?,
            _ => store.roots.extend(bare_key(record, end_entity, intermediates)),
        }
    }
    if store.is_empty() { Err(fault) } else { Ok(store.roots) }
}

/// Adds a trust anchor. As in OpenSSL, a root must be within its validity period, while an
/// intermediate need not be; rustls checks neither. An unparsable certificate is skipped, since
/// another may still match.
fn add(
    store: &mut RootCertStore,
    der: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<(), CertError> {
    if summary::issued(der, der) && !summary::is_in_date(der, now) {
        return Err(CertError::Expired);
    }
    let _unreadable = store.add(der.clone().into_owned());
    Ok(())
}

/// Builds a trust anchor that treats the record's key as the issuer of the topmost certificate of
/// the chain.
fn bare_key(
    record: &Tlsa,
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Option<TrustAnchor<'static>> {
    let mut top = end_entity;
    for _ in intermediates {
        let issuer = |der: &&CertificateDer<'_>| summary::issued(der, top) && *der != top;
        let Some(next) = intermediates.iter().find(issuer) else { break };
        top = next;
    }
    let parsed = summary::parse(top)?;
    let subject = summary::sequence_contents(parsed.issuer().as_raw())?.to_vec();
    let key = summary::sequence_contents(&record.data)?.to_vec();
    Some(TrustAnchor {
        subject: Der::from(subject),
        subject_public_key_info: Der::from(key),
        name_constraints: None,
    })
}

#[cfg(test)]
mod tests;
