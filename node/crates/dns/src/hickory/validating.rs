//! DNSSEC validation for the hickory resolver: it requests signatures, validates them up to a trust
//! anchor, and reports the security status of each response.

use std::path::{Path, PathBuf};

use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::{DnsError as NetDnsError, NetError};
use hickory_resolver::proto::dnssec::{Proof, TrustAnchors};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use hickory_resolver::proto::serialize::txt::trust_anchor::{Entry, Parser};

use crate::DnsError;
use crate::dnssec::{Canonical, DnssecError, Security, Signed};

/// The maximum number of CNAMEs that are followed, the same as in hickory.
pub(super) const ALIASES_MAX: usize = 8;
/// Special-use top-level domains, which hickory answers itself without a query (RFC 6761, RFC
/// 7686).
pub(super) const RESERVED: [&str; 3] = ["localhost", "invalid", "onion"];

/// Why a file of trust anchors cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AnchorsError {
    /// The file cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file has no DNSKEY records, or cannot be parsed.
    #[error("{}: {fault}", path.display())]
    Content {
        /// The path of the file.
        path: PathBuf,
        /// A description of the problem.
        fault: String,
    },
}

/// The maximum size of a trust anchor file.
const ANCHORS_MAX_BYTES: u64 = 1 << 20;

/// Loads trust anchors from a file of DNSKEY records.
///
/// # Errors
/// Fails if the file cannot be read or has no valid DNSKEY records.
pub fn anchors(path: &Path) -> Result<TrustAnchors, AnchorsError> {
    read_anchors(path).map(|anchors| anchors.keys)
}

/// Trust anchors, with the zones that they belong to.
#[derive(Clone)]
pub(super) struct Anchors {
    pub(super) keys: TrustAnchors,
    pub(super) owners: Vec<Name>,
}

pub(super) fn read_anchors(path: &Path) -> Result<Anchors, AnchorsError> {
    let content = |fault: String| AnchorsError::Content { path: path.to_owned(), fault };
    let text = convoy_config::source::read_text(path, ANCHORS_MAX_BYTES)
        .map(|file| convoy_config::text::visible(&file).replace('\u{a0}', " "))
        .map_err(|source| AnchorsError::Read { path: path.to_owned(), source })?;
    let keys = text.lines().any(|line| {
        let line = line.split(';').next().unwrap_or_default();
        line.split_ascii_whitespace().any(|word| word.eq_ignore_ascii_case("DNSKEY"))
    });
    if !keys {
        return Err(content("no DNSKEY record in this file".to_owned()));
    }
    let keys = text.parse().map_err(|error| content(format!("{error}")))?;
    let entries = Parser::new(&text).parse().map_err(|error| content(format!("{error}")))?;
    let owners = entries.iter().filter_map(|entry| match entry {
        Entry::DNSKEY(record) => Some(record.name().clone()),
        _ => None,
    });
    Ok(Anchors { keys, owners: owners.collect() })
}

/// The result of a lookup, with its DNSSEC status.
pub(super) struct ValidatedLookup {
    pub(super) records: Vec<Record>,
    pub(super) kind: RecordType,
    pub(super) security: Security,
    /// For a negative response without a DNSSEC proof: the zones that it shows to be unsigned, and
    /// so to need no proof. Hickory accepts the response if it cites any such zone, but an on-path
    /// attacker could cite an unrelated one. The queried name must therefore be checked to lie
    /// within one of these zones.
    pub(super) unsigned: Vec<Name>,
}

impl ValidatedLookup {
    pub(super) fn of(found: Lookup, kind: RecordType) -> Self {
        let wanted = |record: &&Record| {
            record.record_type() == kind || record.record_type() == RecordType::CNAME
        };
        let records: Vec<_> = found.answers().iter().filter(wanted).cloned().collect();
        let security = weakest(&records);
        Self { records, kind, security, unsigned: Vec::new() }
    }

    /// A negative result, with the authority records that came with it.
    fn denied<'a>(security: Security, by: impl Iterator<Item = &'a Record>) -> Self {
        let zone = |record: &Record| match (record.proof, record.record_type()) {
            (Proof::Insecure, _) => Some(record.name.clone()),
            // A signed NSEC3 record that does not prove the denial also makes its zone count as
            // unsigned: the zone's NSEC3 hashes are too expensive to check, or it uses opt-out for
            // unsigned delegations.
            (Proof::Secure, RecordType::NSEC3) => Some(record.name.base_name()),
            _ => None,
        };
        let unsigned = by.filter_map(zone).collect();
        Self { records: Vec::new(), kind: RecordType::NULL, security, unsigned }
    }

    /// Converts a lookup error to a negative result, unless it is a failure or does not validate.
    pub(super) fn from_error(error: NetError) -> Result<Self, DnssecError> {
        match error {
            NetError::Dns(NetDnsError::DnssecBogus) => Err(DnssecError::Bogus),
            NetError::Dns(NetDnsError::Nsec { response, proof, .. }) => {
                let by = response.authorities.iter();
                match proof {
                    Proof::Insecure => Ok(Self::denied(Security::Insecure, by)),
                    Proof::Secure => Ok(Self::denied(Security::Secure, by)),
                    Proof::Bogus | Proof::Indeterminate => Err(DnssecError::Bogus),
                }
            }
            NetError::Dns(NetDnsError::NoRecordsFound(none))
                if matches!(none.response_code, ResponseCode::NoError | ResponseCode::NXDomain) =>
            {
                let by = || none.authorities.iter().flat_map(|records| records.iter());
                // If secure NSEC or NSEC3 records are present, hickory has verified that they prove
                // the denial.
                let is_proof = |record: &Record| {
                    record.proof == Proof::Secure
                        && matches!(record.record_type(), RecordType::NSEC | RecordType::NSEC3)
                };
                let is_proved = by().any(is_proof);
                let security = if is_proved { Security::Secure } else { Security::Insecure };
                Ok(Self::denied(security, by()))
            }
            other => match dns_error(other) {
                DnsError::Temporary(text) => Err(DnssecError::Failed(text)),
                DnsError::NoSuchDomain | DnsError::NoRecords => {
                    Ok(Self::denied(Security::Insecure, std::iter::empty()))
                }
            },
        }
    }

    fn has_records(&self) -> bool {
        self.records.iter().any(|record| record.record_type() == self.kind)
    }

    /// Whether the result has records, or is a trustworthy denial for this name.
    pub(super) fn is_trusted_for(&self, name: &Name) -> bool {
        self.has_records()
            || self.security == Security::Secure
            || self.unsigned.iter().any(|zone| zone.zone_of(name))
    }

    pub(super) fn map<T>(self, of: impl Fn(&RData) -> Option<T>) -> Signed<T> {
        let wanted = self.records.iter().filter(|record| record.record_type() == self.kind);
        let records = wanted.filter_map(|record| of(&record.data)).collect();
        Signed { records, security: self.security }
    }

    /// The end of the CNAME chain of `host`, if it is an alias.
    pub(super) fn canonical(&self, host: &Name) -> Option<Canonical> {
        let alias = |name: &Name| {
            self.records.iter().find_map(|record| match &record.data {
                RData::CNAME(target) if record.name == *name => Some((record, &target.0)),
                _ => None,
            })
        };
        let (record, mut name) = alias(host)?;
        let first = weakest(std::slice::from_ref(record));
        // The number of records bounds the iterations, so that a CNAME loop ends.
        for _ in 0..self.records.len() {
            let Some((_, next)) = alias(name) else { break };
            name = next;
        }
        Some(Canonical { name: host_text(name), first })
    }
}

/// The denial that a lookup error is, if it can be trusted without further lookups.
pub(super) fn trusted_denial(name: &Name, error: &NetError) -> Option<(DnsError, Security)> {
    let found = ValidatedLookup::from_error(error.clone()).ok()?;
    let reason = dns_error(error.clone());
    (found.is_trusted_for(name) && !matches!(reason, DnsError::Temporary(_)))
        .then_some((reason, found.security))
}

/// Whether the records belong to the queried name or to its CNAME chain. Hickory checks each record
/// only against its own zone, so an on-path attacker could otherwise answer with records of an
/// unsigned zone.
pub(super) fn is_answer(records: &[Record], name: &Name, kind: RecordType) -> bool {
    let names: Vec<&Name> = alias_chain(records, name).collect();
    let is_wanted = |record: &&Record| [kind, RecordType::CNAME].contains(&record.record_type());
    let mut wanted = records.iter().filter(is_wanted);
    wanted.all(|record| record.proof != Proof::Bogus && names.contains(&&record.name))
}

/// Drops the CNAME records that are not on the chain of `name`. When hickory follows an alias with
/// a second query, it caches the alias as part of the target's own answer.
pub(super) fn without_other_aliases(found: Lookup, name: &Name) -> Lookup {
    let records = found.answers();
    let belongs = |record: &&Record| {
        record.record_type() != RecordType::CNAME
            || alias_chain(records, name).any(|owner| *owner == record.name)
    };
    if records.iter().all(|record| belongs(&record)) {
        return found;
    }
    Lookup::new_with_max_ttl(found.query().clone(), records.iter().filter(belongs).cloned())
}

/// `name`, followed by the names that its CNAME records in `records` lead to.
pub(super) fn alias_chain<'a>(
    records: &'a [Record],
    name: &'a Name,
) -> impl Iterator<Item = &'a Name> {
    let alias = move |name: &&Name| {
        records.iter().find_map(|record| match &record.data {
            RData::CNAME(target) if record.name == **name => Some(&target.0),
            _ => None,
        })
    };
    // The number of records bounds the chain, so that a CNAME loop ends.
    std::iter::successors(Some(name), alias).take(records.len() + 1)
}

/// The weakest DNSSEC status among the records. An empty list is insecure.
fn weakest(records: &[Record]) -> Security {
    let secure = |record: &Record| record.proof == Proof::Secure;
    if !records.is_empty() && records.iter().all(secure) {
        Security::Secure
    } else {
        Security::Insecure
    }
}

pub(super) fn query_name(name: &str) -> Result<Name, DnssecError> {
    fully_qualified(name).map_err(|_| DnssecError::Failed(format!("{name} is not a domain name")))
}

/// Converts text to a fully qualified DNS name. Labels may contain any ASCII character, because SPF
/// macros put local parts into names (RFC 2181 11). A name with an empty or overlong label cannot
/// be queried, and is reported as a nonexistent domain.
pub(super) fn fully_qualified(text: &str) -> Result<Name, DnsError> {
    let ascii = if text.is_ascii() {
        text.to_owned()
    } else {
        idna::domain_to_ascii(text).map_err(|_| DnsError::NoSuchDomain)?
    };
    let labels = ascii.strip_suffix('.').unwrap_or(&ascii).split('.').map(str::as_bytes);
    Name::from_labels(labels).map_err(|_| DnsError::NoSuchDomain)
}

/// Formats a name in lower case without the final dot; empty for the root.
pub(super) fn host_text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

pub(super) fn dns_error(error: NetError) -> DnsError {
    let temporary = |text: String| DnsError::Temporary(text);
    match error {
        NetError::Dns(NetDnsError::NoRecordsFound(none)) => match none.response_code {
            ResponseCode::NXDomain => DnsError::NoSuchDomain,
            ResponseCode::NoError => DnsError::NoRecords,
            other => temporary(format!("DNS server answered {other}")),
        },
        NetError::Dns(NetDnsError::ResponseCode(code)) => {
            temporary(format!("DNS server answered {code}"))
        }
        // A negative response from an unsigned zone, which needs no proof.
        NetError::Dns(NetDnsError::Nsec { response, proof: Proof::Insecure, .. }) => {
            match response.response_code {
                ResponseCode::NXDomain => DnsError::NoSuchDomain,
                _ => DnsError::NoRecords,
            }
        }
        NetError::Dns(NetDnsError::DnssecBogus | NetDnsError::Nsec { .. }) => {
            temporary("the DNS answer does not validate".to_owned())
        }
        NetError::Timeout => temporary("DNS look-up timed out".to_owned()),
        other => temporary(format!("DNS look-up failed: {other}")),
    }
}

#[cfg(test)]
mod tests {
    use hickory_resolver::net::NoRecords;
    use hickory_resolver::proto::op::Query;
    use hickory_resolver::proto::rr::rdata::{CNAME, MX, SOA};

    use super::*;

    fn name(text: &str) -> Name {
        Name::from_ascii(text).unwrap()
    }

    fn record(owner: &str, data: RData, proof: Proof) -> Record {
        let mut record = Record::from_rdata(name(owner), 600, data);
        record.proof = proof;
        record
    }

    /// A NODATA response with the SOA records of these zones.
    fn denial(zones: &[(&str, Proof)]) -> NetError {
        let soa = SOA::new(name("ns.test."), name("root.test."), 1, 3600, 600, 86400, 600);
        let authority =
            |(zone, proof): &(&str, Proof)| record(zone, RData::SOA(soa.clone()), *proof);
        let query = Query::query(name("_25._tcp.mx.d.test."), RecordType::TLSA);
        let mut none = NoRecords::new(query, ResponseCode::NoError);
        none.authorities = Some(zones.iter().map(authority).collect());
        NetError::Dns(NetDnsError::NoRecordsFound(none))
    }

    #[test]
    fn only_an_unsigned_ancestor_zone_excuses_a_missing_proof() {
        let owner = name("_25._tcp.mx.d.test.");
        for (zones, holds) in [
            (&[("d.test.", Proof::Insecure)][..], true),
            (&[("_tcp.mx.d.test.", Proof::Insecure)], true),
            (&[("other.test.", Proof::Insecure)], false),
            (&[("other.test.", Proof::Insecure), ("d.test.", Proof::Secure)], false),
            (&[("d.test.", Proof::Bogus)], false),
            (&[], false),
        ] {
            let found = ValidatedLookup::from_error(denial(zones)).expect("a denial");
            assert_eq!(found.security, Security::Insecure, "{zones:?}");
            assert_eq!(found.is_trusted_for(&owner), holds, "{zones:?}");
        }
    }

    /// If records from an unsigned zone were accepted as the answer for a signed name, an on-path
    /// attacker could disable DANE.
    #[test]
    fn records_of_unrelated_names_are_rejected() {
        let mx_record = |owner: &str, proof| {
            record(owner, RData::MX(MX::new(10, name("mx.other.test."))), proof)
        };
        let alias = |owner: &str, target: &str| {
            record(owner, RData::CNAME(CNAME(name(target))), Proof::Secure)
        };
        let (insecure, secure) = (Proof::Insecure, Proof::Secure);
        let domain = name("d.test.");
        for (records, expected) in [
            (vec![mx_record("D.test.", secure)], true),
            (vec![mx_record("other.test.", insecure)], false),
            (vec![mx_record("d.test.", secure), mx_record("other.test.", insecure)], false),
            (vec![mx_record("d.test.", Proof::Bogus)], false),
            (vec![alias("d.test.", "e.test."), mx_record("e.test.", insecure)], true),
            (vec![alias("d.test.", "e.test."), mx_record("other.test.", insecure)], false),
            (vec![alias("d.test.", "e.test."), alias("e.test.", "d.test.")], true),
            (vec![], true),
        ] {
            assert_eq!(is_answer(&records, &domain, RecordType::MX), expected, "{records:?}");
        }
    }
}
