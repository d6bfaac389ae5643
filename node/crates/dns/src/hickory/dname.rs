//! DNAME support under DNSSEC validation, for names below a signed DNAME record.
//!
//! A server answers for such a name with the DNAME record and a synthesized CNAME, which is
//! unsigned. Hickory takes that CNAME for a forgery and rejects the whole response. A rejected name
//! is therefore resolved again, one alias at a time, and CNAMEs that follow from a DNAME record are
//! synthesized locally, so the server's copy is not needed (RFC 6672 5.3.1).

use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::{DnsError as NetDnsError, NetError};
use hickory_resolver::proto::dnssec::Proof;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::rdata::CNAME;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use hickory_resolver::proto::serialize::binary::BinDecodable as _;

use super::SystemResolver;
use super::validating::ALIASES_MAX;

/// The maximum number of ancestors of a name that are queried for a DNAME record. Without a limit,
/// the owner of a zone that fails validation could trigger a hundred queries.
const ANCESTORS_MAX: usize = 8;

impl SystemResolver {
    /// Resolves a name that hickory rejected, one alias at a time. The result includes the aliases
    /// that were followed.
    pub(super) async fn alias_by_alias(
        &self,
        asked: Name,
        kind: RecordType,
    ) -> Result<Lookup, NetError> {
        let query = Query::query(asked.clone(), kind);
        let (mut name, mut answers) = (asked, Vec::new());
        for _ in 0..ALIASES_MAX {
            let Some(alias) = self.alias(&name).await else { break };
            name = alias.data.0.clone();
            answers.push(alias.into_record_of_rdata());
            if kind == RecordType::CNAME {
                return Ok(Lookup::new_with_max_ttl(query, answers));
            }
            match self.query(name.clone(), kind).await {
                // The target is itself an alias, so keep following.
                Err(NetError::Dns(NetDnsError::DnssecBogus)) => {}
                Err(other) => return Err(other),
                Ok(found) => {
                    answers.extend_from_slice(found.answers());
                    return Ok(Lookup::new_with_max_ttl(query, answers));
                }
            }
        }
        Err(NetError::Dns(NetDnsError::DnssecBogus))
    }

    /// The CNAME of a name: its own record, or one synthesized from a DNAME record above it.
    async fn alias(&self, name: &Name) -> Option<Record<CNAME>> {
        match self.query(name.clone(), RecordType::CNAME).await {
            Ok(found) => {
                let mut own = found.answers().iter().filter(|record| record.name == *name);
                own.find_map(|record| record.clone().map(cname))
            }
            Err(NetError::Dns(NetDnsError::DnssecBogus)) => self.redirected(name).await,
            Err(_) => None,
        }
    }

    /// Searches the name's ancestors for a DNAME record, and synthesizes the CNAME from it.
    async fn redirected(&self, name: &Name) -> Option<Record<CNAME>> {
        let mut above = name.base_name();
        for _ in 0..ANCESTORS_MAX {
            if above.is_root() {
                break;
            }
            match self.query(above.clone(), RecordType::DNAME).await {
                Ok(found) => return synthesize_cname(name, found.answers()),
                // This ancestor may itself be below the DNAME record.
                Err(NetError::Dns(NetDnsError::DnssecBogus)) => above = above.base_name(),
                // An ancestor that resolves normally cannot have a DNAME record above it.
                Err(_) => return None,
            }
        }
        None
    }
}

fn cname(data: RData) -> Option<CNAME> {
    match data {
        RData::CNAME(target) => Some(target),
        _ => None,
    }
}

/// Synthesizes the CNAME for `name` from a signed DNAME record in `records` that is above it (RFC
/// 6672 2.2).
fn synthesize_cname(name: &Name, records: &[Record]) -> Option<Record<CNAME>> {
    let covers = |record: &&Record| {
        record.record_type() == RecordType::DNAME
            && record.proof == Proof::Secure
            && record.name != *name
            && record.name.zone_of(name)
    };
    let dname = records.iter().find(covers)?;
    // Hickory does not know the DNAME type and leaves its data as raw bytes.
    let RData::Unknown { rdata, .. } = &dname.data else { return None };
    let end = Name::from_bytes(&rdata.anything).ok()?;
    let kept = name.iter().len() - dname.name.iter().len();
    let start = Name::from_labels(name.iter().take(kept)).ok()?;
    let target = start.append_domain(&end).ok()?;
    let mut alias = Record::from_rdata(name.clone(), dname.ttl, CNAME(target));
    alias.proof = dname.proof;
    Some(alias)
}

#[cfg(test)]
mod tests {
    use hickory_resolver::proto::rr::rdata::NULL;
    use hickory_resolver::proto::serialize::binary::BinEncodable as _;

    use super::*;

    fn name(text: &str) -> Name {
        Name::from_ascii(text).unwrap()
    }

    #[test]
    fn only_a_signed_dname_above_a_name_redirects_it() {
        let long = format!("{}.", vec!["x".repeat(49); 5].join("."));
        for (asked, target, proof, expected) in [
            ("x.old.test.", "new.test.", Proof::Secure, Some("x.new.test.")),
            ("a.b.OLD.test.", "new.test.", Proof::Secure, Some("a.b.new.test.")),
            ("x.old.test.", ".", Proof::Secure, Some("x.")),
            // A DNAME redirects neither its owner name nor a sibling.
            ("old.test.", "new.test.", Proof::Secure, None),
            ("x.older.test.", "new.test.", Proof::Secure, None),
            ("x.old.test.", "new.test.", Proof::Insecure, None),
            ("x.old.test.", "new.test.", Proof::Bogus, None),
            // The synthesized name would be too long.
            ("too.long.old.test.", long.as_str(), Proof::Secure, None),
        ] {
            let rdata = NULL::with(name(target).to_bytes().unwrap());
            let data = RData::Unknown { code: RecordType::DNAME, rdata };
            let mut record = Record::from_rdata(name("old.test."), 600, data);
            record.proof = proof;
            let alias = synthesize_cname(&name(asked), &[record]);
            let found = alias.map(|alias| (alias.name, alias.data.0, alias.proof));
            let expected = expected.map(|target| (name(asked), name(target), Proof::Secure));
            assert_eq!(found, expected, "{asked} {target} {proof}");
        }
    }
}
