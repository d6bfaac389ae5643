//! DNSSEC validation for the hickory resolver: it requests signatures, validates them up to a trust
//! anchor, and reports the security status of each response.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::{DnsError as NetDnsError, NetError};
use hickory_resolver::proto::dnssec::{Proof, TrustAnchors};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use hickory_resolver::proto::serialize::txt::trust_anchor::{Entry, Parser};

use super::{ResolverError, SystemResolver, fully_qualified, host_text};
use crate::dnssec::{Canonical, DnssecError, Security, Signed, SignedHost, Validate};
use crate::tlsa::{DATA_MAX_BYTES, RECORDS_MAX, Tlsa};
use crate::{DnsError, Mx};

/// The maximum number of CNAMEs that are followed, the same as in hickory.
pub(super) const ALIASES_MAX: usize = 8;
/// Special-use top-level domains, which hickory answers itself without a query (RFC 6761, RFC
/// 7686).
const RESERVED: [&str; 3] = ["localhost", "invalid", "onion"];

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

fn read_anchors(path: &Path) -> Result<Anchors, AnchorsError> {
    let content = |fault: String| AnchorsError::Content { path: path.to_owned(), fault };
    let text = convoy_config::text::read_file(path, ANCHORS_MAX_BYTES)
        .map(|file| convoy_config::text::visible(&file.text).replace('\u{a0}', " "))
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

impl SystemResolver {
    /// Like [`Self::new`], but validates responses against the keys in `anchors`, or against the
    /// root zone's keys by default.
    ///
    /// # Errors
    /// Fails if no name server is known, or if the trust anchor file cannot be used.
    pub fn validating(
        name_servers: &[SocketAddr],
        udp_bytes: Option<u16>,
        anchors: Option<&Path>,
    ) -> Result<Self, ResolverError> {
        let root = || Anchors { keys: TrustAnchors::default(), owners: vec![Name::root()] };
        let anchors = anchors.map(read_anchors).transpose()?.unwrap_or_else(root);
        Self::build(name_servers, udp_bytes, Some(anchors))
    }

    /// Whether the root zone's keys validate. They do not if the name servers strip signatures or
    /// cannot reach the root.
    #[doc(hidden)]
    pub async fn has_signed_root(&self) -> bool {
        let keys = self.signed(Name::root(), RecordType::DNSKEY).await;
        keys.is_ok_and(|keys| keys.security == Security::Secure)
    }

    async fn signed(&self, name: Name, kind: RecordType) -> Result<ValidatedLookup, DnssecError> {
        if let Some((_, security)) = self.state.load().denials.get(&name, kind) {
            return Ok(ValidatedLookup {
                records: Vec::new(),
                kind,
                security,
                unsigned: vec![name],
            });
        }
        match self.raw(name, kind).await {
            Ok(found) => Ok(ValidatedLookup::of(found, kind)),
            Err(error) => ValidatedLookup::from_error(error),
        }
    }

    pub(super) fn validates(&self) -> bool {
        self.state.load().resolver.options().validate
    }

    /// Converts a failed lookup to a `DnsError`. When validating, an unproven denial becomes a
    /// temporary error, because an attacker who could deny an existing name could make mail bounce.
    pub(super) async fn classify_failure(&self, name: &Name, error: NetError) -> DnsError {
        let reason = super::error(error.clone());
        if !self.validates() || matches!(reason, DnsError::Temporary(_)) {
            return reason;
        }
        let proved = match ValidatedLookup::from_error(error) {
            Ok(denial) => self.verify_denial(name, &denial).await,
            Err(unanswered) => Err(unanswered),
        };
        proved.map_or_else(|unanswered| DnsError::Temporary(unanswered.to_string()), |()| reason)
    }

    /// Checks that a denial of existence is authenticated, or that the zone is provably unsigned.
    async fn verify_denial(&self, name: &Name, found: &ValidatedLookup) -> Result<(), DnssecError> {
        let mut end = name.clone();
        for _ in 0..ALIASES_MAX {
            // The name servers of an unsigned zone may fail a CNAME query, so it comes last.
            if found.is_trusted_for(&end) || self.is_unsigned(end.clone()).await == Ok(true) {
                return Ok(());
            }
            let alias = self.signed(end.clone(), RecordType::CNAME).await?.canonical(&end);
            let Some(next) = alias else { break };
            end = query_name(&next.name)?;
        }
        Err(DnssecError::Bogus)
    }

    /// Whether the name is in an unsigned zone.
    async fn is_unsigned(&self, name: Name) -> Result<bool, DnssecError> {
        if host_text(&name).rsplit('.').next().is_some_and(|last| RESERVED.contains(&last)) {
            return Ok(true);
        }
        let mut owner = name;
        while !owner.is_root() {
            let servers = self.signed(owner.clone(), RecordType::NS).await?;
            // The NS records behind an alias belong to another zone.
            if servers.is_trusted_for(&owner) && servers.canonical(&owner).is_none() {
                return Ok(servers.security == Security::Insecure);
            }
            owner = owner.base_name();
        }
        Ok(false)
    }

    async fn mx_with_proof(&self, domain: String) -> Result<Signed<Mx>, DnssecError> {
        let name = query_name(&domain)?;
        let found = self.signed(name.clone(), RecordType::MX).await?;
        self.verify_denial(&name, &found).await?;
        Ok(found.map(|data| match data {
            RData::MX(mx) => Some(Mx { preference: mx.preference, host: host_text(&mx.exchange) }),
            _ => None,
        }))
    }

    async fn host_with_proof(&self, host: String, ipv6: bool) -> Result<SignedHost, DnssecError> {
        let name = query_name(&host)?;
        let unsigned = |records| SignedHost {
            addresses: Signed { records, security: Security::Insecure },
            canonical: None,
        };
        if let Some(mut known) = self.static_addresses(&name) {
            known.retain(|address| address.is_ipv6() == ipv6);
            return Ok(unsigned(known));
        }
        let kind = if ipv6 { RecordType::AAAA } else { RecordType::A };
        let found = self.signed(name.clone(), kind).await?;
        let canonical = found.canonical(&name);
        Ok(SignedHost { addresses: found.map(RData::ip_addr), canonical })
    }

    async fn tlsa_with_proof(&self, owner: String) -> Result<Signed<Tlsa>, DnssecError> {
        let name = query_name(&owner)?;
        let found = self.signed(name.clone(), RecordType::TLSA).await?;
        self.verify_denial(&name, &found).await?;
        let mut signed = found.map(|data| match data {
            RData::TLSA(tlsa) if tlsa.cert_data.len() <= DATA_MAX_BYTES => Some(Tlsa {
                usage: tlsa.cert_usage.into(),
                selector: tlsa.selector.into(),
                matching: tlsa.matching.into(),
                data: tlsa.cert_data.clone(),
            }),
            _ => None,
        });
        signed.records.sort();
        signed.records.truncate(RECORDS_MAX);
        Ok(signed)
    }
}

impl Validate for SystemResolver {
    fn signed_mx(&self, domain: String) -> BoxFuture<'_, Result<Signed<Mx>, DnssecError>> {
        self.mx_with_proof(domain).boxed()
    }

    fn signed_host(
        &self,
        host: String,
        ipv6: bool,
    ) -> BoxFuture<'_, Result<SignedHost, DnssecError>> {
        self.host_with_proof(host, ipv6).boxed()
    }

    fn signed_tlsa(&self, owner: String) -> BoxFuture<'_, Result<Signed<Tlsa>, DnssecError>> {
        self.tlsa_with_proof(owner).boxed()
    }
}

/// The result of a lookup, with its DNSSEC status.
struct ValidatedLookup {
    records: Vec<Record>,
    kind: RecordType,
    security: Security,
    /// For a negative response without a DNSSEC proof: the zones that it shows to be unsigned, and
    /// so to need no proof. Hickory accepts the response if it cites any such zone, but an on-path
    /// attacker could cite an unrelated one. The queried name must therefore be checked to lie
    /// within one of these zones.
    unsigned: Vec<Name>,
}

impl ValidatedLookup {
    fn of(found: Lookup, kind: RecordType) -> Self {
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
    fn from_error(error: NetError) -> Result<Self, DnssecError> {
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
            other => match super::error(other) {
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
    fn is_trusted_for(&self, name: &Name) -> bool {
        self.has_records()
            || self.security == Security::Secure
            || self.unsigned.iter().any(|zone| zone.zone_of(name))
    }

    fn map<T>(self, of: impl Fn(&RData) -> Option<T>) -> Signed<T> {
        let wanted = self.records.iter().filter(|record| record.record_type() == self.kind);
        let records = wanted.filter_map(|record| of(&record.data)).collect();
        Signed { records, security: self.security }
    }

    /// The end of the CNAME chain of `host`, if it is an alias.
    fn canonical(&self, host: &Name) -> Option<Canonical> {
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
    let reason = super::error(error.clone());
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

fn query_name(name: &str) -> Result<Name, DnssecError> {
    fully_qualified(name).map_err(|_| DnssecError::Failed(format!("{name} is not a domain name")))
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
