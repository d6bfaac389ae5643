//! Keeps DNSSEC validation independent of the name servers of unsigned zones (RFC 4035 4.3).
//!
//! To prove that a record needs no signature, hickory searches for its zone with NS queries, from
//! the record's name upwards. Load balancers often fail or drop such queries. This module instead
//! follows the DS records from the root downwards, as unbound does, until a signed zone shows an
//! unsigned delegation. It answers hickory's NS queries from that result, so that hickory's next
//! query is for the DS records of that delegation.
//!
//! Nothing here is validated or trusted. Hickory still has to verify the signed proof that the
//! delegation is unsigned, so a wrong result can fail a lookup but cannot make a signed zone count
//! as unsigned.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use data_encoding::BASE32_DNSSEC;
use hickory_resolver::net::NetError;
use hickory_resolver::proto::dnssec::rdata::{DNSSECRData, NSEC3};
use hickory_resolver::proto::op::{Message, Query, ResponseCode};
use hickory_resolver::proto::rr::rdata::NS;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};

use super::name_servers::NameServers;
use super::validating::alias_chain;

/// How long the result of a DS query is remembered.
const REMEMBERED: Duration = Duration::from_secs(30);
/// The maximum number of remembered results.
const NAMES_MAX: usize = 10_000;
/// The maximum number of labels of an unsigned delegation. It limits the DS queries for one name.
const LABELS_MAX: usize = 10;
/// The maximum number of signers whose zones are checked for one response.
const SIGNERS_MAX: usize = 8;
/// The maximum number of NSEC3 iterations. Hickory rejects proofs with more.
const ITERATIONS_MAX: u16 = 500;

/// What the response to a DS query says about a name whose parent is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    /// The name is a signed zone, or is part of its parent's zone.
    Signed,
    /// The name is delegated without a usable DS record.
    Unsigned,
    /// The name does not exist, or the response has no proof.
    Unknown,
}

/// The unsigned delegations that were found recently.
pub(super) struct UnsignedZones {
    /// The owners of the trust anchors. Such a zone is signed whatever its parent says.
    anchors: Vec<Name>,
    links: Mutex<HashMap<Name, (Link, Instant)>>,
}

impl UnsignedZones {
    pub(super) fn new(anchors: Vec<Name>) -> Self {
        Self { anchors, links: Mutex::default() }
    }

    pub(super) fn clear(&self) {
        self.links.lock().clear();
    }

    pub(super) fn forget(&self, name: &Name) {
        self.links.lock().remove(name);
    }

    /// Gets the response to a query of the validator.
    pub(super) async fn ask(
        &self,
        servers: &NameServers,
        query: &Message,
    ) -> Result<Message, NetError> {
        let Some(question) = query.queries.first() else { return servers.ask(query).await };
        if question.query_type() == RecordType::NS
            && let Some(zone) = self.delegation(servers, query, question.name()).await
        {
            return Ok(zone_cut(query, question, &zone));
        }
        let mut response = servers.ask(query).await?;
        drop_unrelated(&mut response, question.name());
        // Signatures below an unsigned delegation prove nothing, and hickory would fail the lookup
        // if it could not get their keys.
        for name in signers(&response) {
            if self.delegation(servers, query, &name).await.is_some() {
                response.answers.retain(|record| signer(record) != Some(&name));
                response.authorities.retain(|record| signer(record) != Some(&name));
            }
        }
        Ok(response)
    }

    /// The highest unsigned delegation between `name` and its closest trust anchor. DS queries are
    /// sent with the options of `model`.
    async fn delegation(
        &self,
        servers: &NameServers,
        model: &Message,
        name: &Name,
    ) -> Option<Name> {
        let above = self.anchors.iter().filter(|anchor| anchor.zone_of(name));
        let anchor_labels = above.map(|anchor| anchor.iter().len()).max()?;
        for labels in anchor_labels + 1..=name.iter().len().min(LABELS_MAX) {
            let zone = name.trim_to(labels);
            match self.link(servers, model, &zone).await? {
                Link::Signed => {}
                Link::Unsigned => return Some(zone),
                Link::Unknown => break,
            }
        }
        None
    }

    /// Returns `None` if the DS query fails.
    async fn link(&self, servers: &NameServers, model: &Message, name: &Name) -> Option<Link> {
        let known = self.links.lock().get(name).copied();
        if let Some((link, _)) = known.filter(|(_, until)| monotonic() < *until) {
            return Some(link);
        }
        let mut query = model.clone();
        query.metadata.id = rand::random();
        query.queries = vec![Query::query(name.clone(), RecordType::DS)];
        let link = link_of(name, &servers.ask(&query).await.ok()?);
        let mut links = self.links.lock();
        if links.len() >= NAMES_MAX {
            links.clear();
        }
        links.insert(name.clone(), (link, monotonic() + REMEMBERED));
        Some(link)
    }
}

/// The response to an NS query at or below an unsigned delegation. Only the delegation itself has a
/// record, whose target is not used.
fn zone_cut(query: &Message, question: &Query, zone: &Name) -> Message {
    let mut response = Message::response(query.metadata.id, query.metadata.op_code);
    response.add_query(question.clone());
    if question.name() == zone {
        response.add_answer(Record::from_rdata(zone.clone(), 0, RData::NS(NS(zone.clone()))));
    }
    response
}

/// Drops the additional section, and answers that belong neither to `name` nor to its aliases, so
/// that they cannot fail the lookup.
fn drop_unrelated(response: &mut Message, name: &Name) {
    response.additionals.clear();
    let chain: Vec<Name> = alias_chain(&response.answers, name).cloned().collect();
    response.answers.retain(|record| {
        let kind = match &record.data {
            RData::DNSSEC(DNSSECRData::RRSIG(signature)) => signature.input().type_covered,
            other => other.record_type(),
        };
        let redirects = |name: &Name| kind == RecordType::DNAME && record.name.zone_of(name);
        chain.iter().any(|name| record.name == *name || redirects(name))
    });
}

fn signer(record: &Record) -> Option<&Name> {
    match &record.data {
        RData::DNSSEC(DNSSECRData::RRSIG(signature)) => Some(&signature.input().signer_name),
        _ => None,
    }
}

fn signers(response: &Message) -> Vec<Name> {
    let mut names = Vec::new();
    for name in response.all_sections().filter_map(signer) {
        if names.len() < SIGNERS_MAX && !names.contains(name) {
            names.push(name.clone());
        }
    }
    names
}

/// Interprets the response to a DS query for `name` (RFC 4035 5.2).
fn link_of(name: &Name, response: &Message) -> Link {
    if response.metadata.response_code != ResponseCode::NoError {
        return Link::Unknown;
    }
    if !response.answers.is_empty() {
        let own = response.answers.iter().filter(|record| record.name == *name);
        let supported = own.filter_map(|record| match &record.data {
            RData::DNSSEC(DNSSECRData::DS(ds)) => {
                Some(ds.algorithm().is_supported() && ds.digest_type().is_supported())
            }
            _ => None,
        });
        return if supported.max() == Some(false) { Link::Unsigned } else { Link::Signed };
    }
    let (mut link, mut hashed) = (Link::Unknown, Vec::new());
    for record in &response.authorities {
        match &record.data {
            RData::DNSSEC(DNSSECRData::NSEC(nsec)) if record.name == *name => {
                return link_with(nsec.type_bit_maps());
            }
            // The name has no records of its own, or matches a wildcard.
            RData::DNSSEC(DNSSECRData::NSEC(_)) => link = Link::Signed,
            RData::DNSSEC(DNSSECRData::NSEC3(nsec3)) => hashed.push((&record.name, nsec3)),
            _ => {}
        }
    }
    hashed_link(name, &hashed).unwrap_or(link)
}

/// Interprets the NSEC3 records that deny a DS record for `name` (RFC 5155 8.6).
fn hashed_link(name: &Name, records: &[(&Name, &NSEC3)]) -> Option<Link> {
    let (_, first) = records.first().filter(|(_, first)| first.iterations() <= ITERATIONS_MAX)?;
    let hash = first.hash_algorithm().hash(first.salt(), name, first.iterations()).ok()?;
    let label = BASE32_DNSSEC.encode(hash.as_ref());
    let is_own = |owner: &Name| {
        owner.iter().next().is_some_and(|own| own.eq_ignore_ascii_case(label.as_bytes()))
    };
    Some(match records.iter().find(|(owner, _)| is_own(owner)) {
        Some((_, own)) => link_with(own.type_bit_maps()),
        None if records.iter().any(|(_, nsec3)| nsec3.opt_out()) => Link::Unsigned,
        None => Link::Signed,
    })
}

/// The link of a name that has records of these types in its parent's zone.
fn link_with(types: impl Iterator<Item = RecordType>) -> Link {
    let types: Vec<_> = types.collect();
    let has = |kind| types.contains(&kind);
    let is_unsigned = has(RecordType::NS) && !has(RecordType::DS) && !has(RecordType::SOA);
    if is_unsigned { Link::Unsigned } else { Link::Signed }
}
