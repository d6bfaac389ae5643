//! TLSA records against certificates (RFC 6698, RFC 7671, RFC 7672). Pure.
//!
//! Usages 2 and 3 count, with both selectors and all three matching types; the PKIX usages 0 and 1
//! are unusable for SMTP (RFC 7672 3.1.3). Two things differ from OpenSSL, on purpose: host names
//! are looked for in subjectAltName only, and a bare key of usage 2 (`2 1 0`) is an authority even
//! when the server does not send its certificate.

pub mod lookup;

use convoy_dns::tlsa::Tlsa;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::server::ParsedCertificate;
use rustls::{Error, RootCertStore};
use rustls_pki_types::{CertificateDer, Der, ServerName, TrustAnchor, UnixTime};
use sha2::{Digest as _, Sha256, Sha512};

use crate::cert::summary;
use crate::connector::verify::Fault;

const DANE_TA: u8 = 2;
const DANE_EE: u8 = 3;
const WHOLE: u8 = 0;
const KEY: u8 = 1;
const FULL: u8 = 0;
const SHA_256: u8 = 1;
const SHA_512: u8 = 2;

/// Can anything be verified by this record? Of a kind that is known, with data of the right size.
#[must_use]
pub fn is_usable(record: &Tlsa) -> bool {
    let kind = matches!(record.usage, DANE_TA | DANE_EE) && matches!(record.selector, WHOLE | KEY);
    let data = match record.matching {
        FULL => is_whole(record),
        SHA_256 => record.data.len() == 32,
        SHA_512 => record.data.len() == 64,
        _ => false,
    };
    kind && data
}

/// Is the data of a full match what its selector says?
fn is_whole(record: &Tlsa) -> bool {
    match record.selector {
        WHOLE => summary::parse(&CertificateDer::from(record.data.as_slice())).is_some(),
        _ => summary::is_public_key(&record.data),
    }
}

/// The records to verify by: usable ones, and of the digests of one usage and selector the
/// strongest only, so that a broken one cannot stand in for it (RFC 7671 9).
#[must_use]
pub fn select(records: &[Tlsa]) -> Vec<Tlsa> {
    let usable: Vec<&Tlsa> = records.iter().filter(|record| is_usable(record)).collect();
    let outdone = |record: &Tlsa| {
        record.matching == SHA_256
            && usable.iter().any(|other| {
                (other.usage, other.selector, other.matching)
                    == (record.usage, record.selector, SHA_512)
            })
    };
    usable.iter().filter(|record| !outdone(record)).map(|record| (*record).clone()).collect()
}

/// Does the record name this certificate?
#[must_use]
pub fn names(record: &Tlsa, der: &CertificateDer<'_>) -> bool {
    let Some(parsed) = summary::parse(der) else { return false };
    let part = match record.selector {
        WHOLE => der.as_ref(),
        KEY => parsed.tbs_certificate.subject_pki.raw,
        _ => return false,
    };
    match record.matching {
        FULL => part == record.data,
        SHA_256 => Sha256::digest(part)[..] == record.data,
        SHA_512 => Sha512::digest(part)[..] == record.data,
        _ => false,
    }
}

/// What a server's certificate has to match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    records: Vec<Tlsa>,
    names: Vec<String>,
}

impl Check {
    /// By these records; an authority's (usage 2) also wants one of `names` in the certificate.
    /// None when no record can be used.
    #[must_use]
    pub fn new(records: &[Tlsa], names: Vec<String>) -> Option<Self> {
        let records = select(records);
        (!records.is_empty()).then_some(Self { records, names })
    }

    /// The records that count.
    #[must_use]
    pub fn records(&self) -> &[Tlsa] {
        &self.records
    }

    /// Does a server that presented this chain match? Gives the record that it matches by. The
    /// signature of the handshake is the caller's to check.
    ///
    /// # Errors
    /// Why no record matches.
    pub fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<&Tlsa, Fault> {
        let own = self.records.iter().filter(|record| record.usage == DANE_EE);
        // Neither names nor dates count (RFC 7672 3.1.1).
        if let Some(record) = own.into_iter().find(|record| names(record, end_entity)) {
            return Ok(record);
        }
        let mut fault = Fault::NoTlsaRecord;
        for record in self.records.iter().filter(|record| record.usage == DANE_TA) {
            match self.by_authority(record, end_entity, intermediates, now, algorithms) {
                Ok(()) => return Ok(record),
                Err(Fault::NoTlsaRecord) => {}
                Err(other) => fault = other,
            }
        }
        Err(fault)
    }

    fn by_authority(
        &self,
        record: &Tlsa,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<(), Fault> {
        let anchors = anchors(record, end_entity, intermediates, now)?;
        let failed = |error: &Error| Fault::of(error, end_entity);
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
        Err(error.map_or(Fault::NoTlsaRecord, |error| failed(&error)))
    }
}

/// The authorities that a record of usage 2 names: certificates that the server sent above its own,
/// one carried whole, or the issuer of the last one when the record is a bare key.
fn anchors(
    record: &Tlsa,
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<Vec<TrustAnchor<'static>>, Fault> {
    let mut store = RootCertStore::empty();
    let sent: Vec<_> = intermediates.iter().filter(|der| names(record, der)).collect();
    let carried = CertificateDer::from(record.data.as_slice());
    let mut fault = Fault::NoTlsaRecord;
    for der in &sent {
        if let Err(out_of_date) = add(&mut store, der, now) {
            fault = out_of_date;
        }
    }
    if sent.is_empty() && record.matching == FULL {
        match record.selector {
            // The server's own certificate is no authority over itself; but its key is one over
            // what it has signed, be that this certificate.
            WHOLE if names(record, end_entity) => {}
            KEY if names(record, end_entity) && !summary::issued(end_entity, end_entity) => {}
            WHOLE => add(&mut store, &carried, now)?,
            _ => store.roots.extend(bare_key(record, end_entity, intermediates)),
        }
    }
    if store.is_empty() { Err(fault) } else { Ok(store.roots) }
}

/// A root counts within its dates, and an authority below it at any time, as for OpenSSL; the
/// library does not look at them. One that cannot be read is none, but another may be.
fn add(store: &mut RootCertStore, der: &CertificateDer<'_>, now: UnixTime) -> Result<(), Fault> {
    if summary::issued(der, der) && !summary::is_in_date(der, now) {
        return Err(Fault::Expired);
    }
    let _unreadable = store.add(der.clone().into_owned());
    Ok(())
}

/// The key as the issuer of the topmost certificate of the chain.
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
    let subject = summary::content(parsed.issuer().as_raw())?.to_vec();
    let key = summary::content(&record.data)?.to_vec();
    Some(TrustAnchor {
        subject: Der::from(subject),
        subject_public_key_info: Der::from(key),
        name_constraints: None,
    })
}

#[cfg(test)]
mod tests;
