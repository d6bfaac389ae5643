//! Tests of DNSSEC validation against a signed root with the zones `signed` and `plain`, whose name
//! servers have quirks.

use convoy_base::clock::Timestamp;
use convoy_base::testing::time::fast_forward;
use data_encoding::BASE32_DNSSEC;
use hickory_resolver::proto::dnssec::crypto::Ed25519SigningKey;
use hickory_resolver::proto::dnssec::rdata::{
    DNSKEY, DNSSECRData, DS, NSEC, NSEC3, RRSIG, SigInput,
};
use hickory_resolver::proto::dnssec::{
    Algorithm, DigestType, Nsec3HashAlgorithm, SigningKey as _, TBS, TrustAnchors,
};
use hickory_resolver::proto::rr::rdata::NS;
use hickory_resolver::proto::rr::{DNSClass, SerialNumber};

use super::failover::Fault;
use super::*;
use crate::dnssec::{DnssecError, Security};

/// How the root proves that `plain` is unsigned.
#[derive(Clone, Copy, Debug)]
enum Denial {
    Nsec,
    Nsec3,
    OptOut,
}

/// How the name servers of both zones deviate from the standard.
#[derive(Clone, Copy, Debug)]
enum Quirk {
    None,
    /// Queries for anything but A, AAAA and MX records fail like this.
    OtherTypes(Fault),
    /// Records have signatures, but the query for their key fails.
    LostKey,
    /// Every answer includes a record of another zone.
    Unrelated,
    /// Records have no signatures, and the root's NSEC record for `signed` is forged to match.
    Stripped,
}

struct Zones {
    key: Ed25519SigningKey,
    denial: Denial,
    quirk: Quirk,
}

fn record(owner: &Name, data: RData) -> Record {
    Record::from_rdata(owner.clone(), 300, data)
}

fn soa(zone: &Name) -> Record {
    record(zone, RData::SOA(SOA::new(name("ns.test."), name("root.test."), 1, 9, 9, 9, 9)))
}

impl Zones {
    fn dnskey(&self) -> DNSKEY {
        DNSKEY::from_key(&self.key.to_public_key().unwrap())
    }

    /// The record and its signature. All zones use the same key.
    fn signed(&self, signer: &Name, data: Record) -> Vec<Record> {
        let now = u32::try_from(Timestamp::now().as_millis() / 1000).unwrap();
        let input = SigInput {
            type_covered: data.record_type(),
            algorithm: Algorithm::ED25519,
            num_labels: data.name.num_labels(),
            original_ttl: data.ttl,
            sig_expiration: SerialNumber::new(now + 3600),
            sig_inception: SerialNumber::new(now - 3600),
            key_tag: self.dnskey().calculate_key_tag().unwrap(),
            signer_name: signer.clone(),
        };
        let text = TBS::from_input(&data.name, DNSClass::IN, &input, [&data].into_iter()).unwrap();
        let signature = RRSIG::from_sig(input, self.key.sign(&text).unwrap());
        let signature = record(&data.name, RData::DNSSEC(DNSSECRData::RRSIG(signature)));
        vec![data, signature]
    }

    /// The root's only record in the chain of denials that concerns `zone`.
    fn no_ds(&self, zone: &Name) -> Record {
        let sha1 = Nsec3HashAlgorithm::SHA1;
        let (owner, types, opt_out) = match self.denial {
            Denial::Nsec => {
                let nsec = NSEC::new(name("zz."), [RecordType::NS]);
                return record(zone, RData::DNSSEC(DNSSECRData::NSEC(nsec)));
            }
            Denial::Nsec3 => (zone.clone(), vec![RecordType::NS], false),
            Denial::OptOut => (Name::root(), vec![RecordType::NS, RecordType::SOA], true),
        };
        let hash = sha1.hash(&[], &owner, 0).unwrap().as_ref().to_vec();
        let owner = name(&format!("{}.", BASE32_DNSSEC.encode(&hash)));
        let next = if opt_out { hash } else { vec![0xff; 20] };
        let nsec3 = NSEC3::try_new(sha1, opt_out, 0, Vec::new(), next, types).unwrap();
        record(&owner, RData::DNSSEC(DNSSECRData::NSEC3(nsec3)))
    }

    fn reply_of_root(&self, zone: &Name, reply: &mut Message) {
        let root = Name::root();
        if zone.is_root() {
            let key = RData::DNSSEC(DNSSECRData::DNSKEY(self.dnskey()));
            reply.add_answers(self.signed(&root, record(zone, key)));
        } else if *zone != name("signed.") {
            reply.add_authorities(self.signed(&root, soa(&root)));
            reply.add_authorities(self.signed(&root, self.no_ds(zone)));
        } else if matches!(self.quirk, Quirk::Stripped) {
            reply.add_authorities([soa(&root), self.no_ds(zone)]);
        } else {
            let ds = DS::from_key(&self.key.to_public_key().unwrap(), zone, DigestType::SHA256);
            let ds = RData::DNSSEC(DNSSECRData::DS(ds.unwrap()));
            reply.add_answers(self.signed(&root, record(zone, ds)));
        }
    }

    fn reply(&self, query: &Message) -> Option<Message> {
        let (asked, kind) = (query.queries[0].name(), query.queries[0].query_type());
        let zone = asked.trim_to(1);
        let mut reply = Message::response(query.metadata.id, query.metadata.op_code);
        reply.metadata.recursion_available = true;
        reply.queries.clone_from(&query.queries);
        if asked.is_root() || (*asked == zone && kind == RecordType::DS) {
            self.reply_of_root(asked, &mut reply);
            return Some(reply);
        }
        let is_signed = zone == name("signed.");
        let data = match (kind, self.quirk) {
            _ if *asked == name("alias.plain.") => RData::CNAME(CNAME(name("mx.signed."))),
            (RecordType::MX, _) if *asked == zone => RData::MX(MX::new(1, name("mx.plain."))),
            (RecordType::A, _) => RData::A(A::new(192, 0, 2, 1)),
            // The denials lack an SOA record.
            (RecordType::MX | RecordType::AAAA, _) => return Some(reply),
            (RecordType::DNSKEY, _) if is_signed => {
                RData::DNSSEC(DNSSECRData::DNSKEY(self.dnskey()))
            }
            (_, Quirk::OtherTypes(fault)) => return fault.reply(query),
            (RecordType::DNSKEY, _) => return Fault::Code(ResponseCode::ServFail).reply(query),
            (RecordType::NS, _) if *asked == zone => RData::NS(NS(name("ns.test."))),
            _ => return Some(reply),
        };
        let data = record(asked, data);
        match self.quirk {
            Quirk::Stripped => reply.add_answer(data),
            Quirk::LostKey => reply.add_answers(self.signed(&zone, data)),
            _ if is_signed => reply.add_answers(self.signed(&zone, data)),
            _ => reply.add_answer(data),
        };
        if matches!(self.quirk, Quirk::Unrelated) {
            reply.add_answer(record(&name("other.signed."), RData::A(A::new(192, 0, 2, 9))));
        }
        Some(reply)
    }
}

/// A validating resolver whose first name server refuses all queries. It trusts the key of the root
/// and of each zone in `anchors`.
async fn resolver(denial: Denial, quirk: Quirk, anchors: &[&str]) -> SystemResolver {
    let key = Ed25519SigningKey::from_pkcs8(&Ed25519SigningKey::generate_pkcs8().unwrap()).unwrap();
    let owners: Vec<Name> = anchors.iter().chain(&["."]).map(|zone| name(zone)).collect();
    let mut keys = TrustAnchors::empty();
    for owner in &owners {
        keys.insert_with_name(&key.to_public_key().unwrap(), owner.into());
    }
    let zones = Zones { key, denial, quirk };
    let refusing = Fault::Code(ResponseCode::Refused).server().await;
    let servers = [refusing.address, Server::with(move |query| zones.reply(query)).await.address];
    SystemResolver::build(&servers, None, Some(Anchors { keys, owners })).unwrap()
}

async fn host_security(resolver: &SystemResolver, host: &str) -> Result<Security, DnssecError> {
    let found = resolver.signed_host(host.to_owned(), false).await?.addresses;
    assert_eq!(found.records, [IpAddr::from([192, 0, 2, 1])]);
    Ok(found.security)
}

const QUIRKS: [Quirk; 7] = [
    Quirk::None,
    Quirk::OtherTypes(Fault::Code(ResponseCode::ServFail)),
    Quirk::OtherTypes(Fault::Code(ResponseCode::NotImp)),
    Quirk::OtherTypes(Fault::Code(ResponseCode::NXDomain)),
    Quirk::OtherTypes(Fault::Silent),
    Quirk::LostKey,
    Quirk::Unrelated,
];

#[tokio::test]
async fn quirks_below_an_unsigned_delegation_do_not_fail_validation() {
    for denial in [Denial::Nsec, Denial::Nsec3, Denial::OptOut] {
        for quirk in QUIRKS {
            let resolver = resolver(denial, quirk, &[]).await;
            let context = format!("{denial:?} {quirk:?}");
            for host in ["mx.plain", "a.b.mx.plain"] {
                let security = host_security(&resolver, host).await;
                assert_eq!(security, Ok(Security::Insecure), "{context}");
            }
            for (domain, hosts) in [("plain", 1), ("mx.plain", 0)] {
                let found = resolver.signed_mx(domain.to_owned()).await;
                let found = found.map(|found| (found.records.len(), found.security));
                assert_eq!(found, Ok((hosts, Security::Insecure)), "{context}");
            }
            let none = resolver.addresses_in("mx.plain", Family::V6).await;
            assert_eq!(none, Err(DnsError::NoRecords), "{context}");
        }
    }
}

#[tokio::test]
async fn a_signed_zone_with_the_same_quirks_stays_secure() {
    for quirk in QUIRKS.into_iter().filter(|q| !matches!(q, Quirk::OtherTypes(Fault::Silent))) {
        let resolver = resolver(Denial::Nsec, quirk, &[]).await;
        assert_eq!(host_security(&resolver, "mx.signed").await, Ok(Security::Secure), "{quirk:?}");
        // Neither a failure nor a denial without proof counts as the absence of records.
        let tlsa = resolver.signed_tlsa("_25._tcp.mx.signed".to_owned()).await;
        assert!(tlsa.is_err(), "{quirk:?}: {tlsa:?}");
        assert!(is_temporary(&resolver.mx("mx.signed").await), "{quirk:?}");
    }
}

#[tokio::test]
async fn a_forged_unsigned_delegation_does_not_downgrade_a_signed_zone() {
    for denial in [Denial::Nsec, Denial::Nsec3, Denial::OptOut] {
        let resolver = resolver(denial, Quirk::Stripped, &[]).await;
        let found = resolver.signed_host("mx.signed".to_owned(), false).await;
        assert_eq!(found, Err(DnssecError::Bogus), "{denial:?}");
        assert!(resolver.signed_tlsa("_25._tcp.mx.signed".to_owned()).await.is_err(), "{denial:?}");
    }
}

#[tokio::test]
async fn a_zone_with_its_own_trust_anchor_does_not_count_as_unsigned() {
    let resolver = resolver(Denial::Nsec, Quirk::LostKey, &["plain."]).await;
    let found = resolver.signed_host("mx.plain".to_owned(), false).await;
    assert_eq!(found, Err(DnssecError::Bogus));
}

#[tokio::test]
async fn an_unsigned_alias_does_not_affect_the_cached_answer_of_its_target() {
    let resolver = resolver(Denial::Nsec, Quirk::None, &[]).await;
    assert_eq!(host_security(&resolver, "alias.plain").await, Ok(Security::Insecure));
    assert_eq!(host_security(&resolver, "mx.signed").await, Ok(Security::Secure));
    assert_eq!(host_security(&resolver, "alias.plain").await, Ok(Security::Insecure));
}

/// A resolver whose server denies TLSA records with a TTL of 9 seconds. Only the denial for the
/// host `mx.signed` has a proof, and all others cite the unsigned zone.
async fn denying_resolver() -> (SystemResolver, Server) {
    let key = Ed25519SigningKey::from_pkcs8(&Ed25519SigningKey::generate_pkcs8().unwrap()).unwrap();
    let mut keys = TrustAnchors::empty();
    keys.insert_with_name(&key.to_public_key().unwrap(), (&Name::root()).into());
    let zones = Zones { key, denial: Denial::Nsec, quirk: Quirk::None };
    let server = Server::with(move |query| {
        let (mut reply, question) = (zones.reply(query)?, &query.queries[0]);
        let (asked, zone) = (question.name(), name("signed."));
        if question.query_type() == RecordType::TLSA && name("mx.signed.").zone_of(asked) {
            let nsec = NSEC::new(name("zz.signed."), [RecordType::TXT]);
            let nsec = record(asked, RData::DNSSEC(DNSSECRData::NSEC(nsec)));
            reply.add_authorities(zones.signed(&zone, soa(&zone)));
            reply.add_authorities(zones.signed(&zone, nsec));
        } else if question.query_type() == RecordType::TLSA {
            reply.add_authority(soa(&name("plain.")));
        }
        Some(reply)
    });
    let (server, anchors) = (server.await, Anchors { keys, owners: vec![Name::root()] });
    (SystemResolver::build(&[server.address], None, Some(anchors)).unwrap(), server)
}

#[tokio::test]
async fn only_trusted_denials_are_cached_until_their_ttl_ends_or_the_cache_is_cleared() {
    let (resolver, server) = denying_resolver().await;
    assert!(resolver.has_signed_root().await);
    // The status of a denial, and whether the server was asked.
    let tlsa = async |host: &str| {
        let before = server.queries.load(Ordering::SeqCst);
        let found = resolver.signed_tlsa(format!("_587._tcp.{host}")).await;
        (found.ok().map(|it| it.security), server.queries.load(Ordering::SeqCst) > before)
    };
    for (host, security) in [("mx.signed", Security::Secure), ("mx.plain", Security::Insecure)] {
        let (asked, cached) = ((Some(security), true), (Some(security), false));
        assert_eq!([tlsa(host).await, tlsa(host).await], [asked, cached]);
        resolver.clear_cache();
        assert_eq!([tlsa(host).await, tlsa(host).await], [asked, cached]);
        resolver.forget(host);
        assert_eq!([tlsa(host).await, tlsa(host).await], [asked, cached]);
        fast_forward(Duration::from_secs(10)).await;
        assert_eq!(tlsa(host).await, asked);
    }
    assert_eq!([tlsa("forged.signed").await, tlsa("forged.signed").await], [(None, true); 2]);
}
