use std::collections::HashMap;

use convoy_dns::{DnsError, Mx, Resolve};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::*;

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
const GOOD: &str = "3 1 1 0000000000000000000000000000000000000000000000000000000000000000";

/// The answers of a fake name server.
struct Zone {
    mx: Result<Signed<Mx>, DnssecError>,
    host: Result<SignedHost, DnssecError>,
    tlsa: HashMap<&'static str, Result<Signed<Tlsa>, DnssecError>>,
}

impl Zone {
    /// A fully signed zone without TLSA records.
    fn signed() -> Self {
        let mx = Mx { preference: 10, host: "mx.d.example".to_owned() };
        let host = SignedHost {
            addresses: Signed { records: vec![ADDRESS], security: Security::Secure },
            canonical: None,
        };
        Self {
            mx: Ok(Signed { records: vec![mx], security: Security::Secure }),
            host: Ok(host),
            tlsa: HashMap::new(),
        }
    }

    fn alias(mut self, security: Security, first: Security) -> Self {
        let host = self.host.as_mut().unwrap();
        host.addresses.security = security;
        host.canonical = Some(Canonical { name: "real.example".to_owned(), first });
        self
    }

    fn with(mut self, owner: &'static str, records: &[&str], security: Security) -> Self {
        let records = records.iter().map(|record| record.parse().unwrap()).collect();
        self.tlsa.insert(owner, Ok(Signed { records, security }));
        self
    }
}

impl Resolve for Zone {
    fn mx(&self, _: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        unreachable!("only DNSSEC queries are expected")
    }

    fn addresses(&self, _: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        unreachable!("only DNSSEC queries are expected")
    }

    fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        unreachable!("only DNSSEC queries are expected")
    }

    fn clear_cache(&self) {}
}

impl Validate for Zone {
    fn signed_mx(&self, domain: String) -> BoxFuture<'_, Result<Signed<Mx>, DnssecError>> {
        assert_eq!(domain, "d.example");
        std::future::ready(self.mx.clone()).boxed()
    }

    fn signed_host(
        &self,
        host: String,
        ipv6: bool,
    ) -> BoxFuture<'_, Result<SignedHost, DnssecError>> {
        assert_eq!((host.as_str(), ipv6), ("mx.d.example", false));
        std::future::ready(self.host.clone()).boxed()
    }

    fn signed_tlsa(&self, owner: String) -> BoxFuture<'_, Result<Signed<Tlsa>, DnssecError>> {
        let none = Ok(Signed { records: Vec::new(), security: Security::Secure });
        let found = self.tlsa.get(owner.as_str()).cloned().unwrap_or(none);
        std::future::ready(found).boxed()
    }
}

fn lookup(zone: &Zone, domain: Option<&str>) -> DaneLookup {
    let target = Target { domain, host: "mx.d.example", address: ADDRESS, port: 25 };
    find(zone, target).now_or_never().expect("the fake resolver answers immediately")
}

fn check(zone: &Zone, state: Dane, sound_route: bool) -> DaneLookup {
    let found = lookup(zone, Some("d.example"));
    assert_eq!((found.state, found.sound_route), (state, sound_route), "{:#?}", found.steps);
    found
}

const OWN: &str = "_25._tcp.mx.d.example";
const REAL: &str = "_25._tcp.real.example";

#[test]
fn signed_records_and_signed_denials_are_trusted() {
    check(&Zone::signed(), Dane::Absent, true);
    let found = check(&Zone::signed().with(OWN, &[GOOD], Security::Secure), Dane::Usable, true);
    assert_eq!((found.base.as_str(), found.records.len()), ("mx.d.example", 1));
    check(&Zone::signed().with(OWN, &[GOOD], Security::Insecure), Dane::Absent, true);
    let useless = ["1 1 1 00", "3 1 1 00", "3 2 1 00"];
    let found = check(&Zone::signed().with(OWN, &useless, Security::Secure), Dane::Unusable, true);
    assert_eq!((found.records.len(), found.check), (3, None));
}

#[test]
fn dane_does_not_apply_if_mx_or_address_records_are_unsigned() {
    let mut zone = Zone::signed().with(OWN, &[GOOD], Security::Secure);
    zone.mx.as_mut().unwrap().security = Security::Insecure;
    check(&zone, Dane::Absent, false);
    let mut zone = Zone::signed().with(OWN, &[GOOD], Security::Secure);
    zone.host.as_mut().unwrap().addresses.security = Security::Insecure;
    check(&zone, Dane::Absent, true);
}

#[test]
fn a_validation_failure_at_any_step_is_bogus() {
    for why in [DnssecError::Bogus, DnssecError::Failed("DNS server answered SERVFAIL".to_owned())]
    {
        let usable = || Zone::signed().with(OWN, &[GOOD], Security::Secure);
        let zones = [
            Zone { mx: Err(why.clone()), ..usable() },
            Zone { host: Err(why.clone()), ..usable() },
            Zone { tlsa: HashMap::from([(OWN, Err(why.clone()))]), ..usable() },
        ];
        for zone in zones {
            let found = lookup(&zone, Some("d.example"));
            assert_eq!(found.state, Dane::Bogus, "{:#?}", found.steps);
            assert!(found.steps.last().unwrap().ends_with(&why.to_string()));
        }
    }
}

#[test]
fn a_route_that_contradicts_the_dns_answers_is_bogus() {
    let mut zone = Zone::signed();
    zone.mx.as_mut().unwrap().records[0].host = "other.example".to_owned();
    assert_eq!(lookup(&zone, Some("d.example")).state, Dane::Bogus);
    let mut zone = Zone::signed();
    for security in [Security::Secure, Security::Insecure] {
        zone.host.as_mut().unwrap().addresses = Signed { records: Vec::new(), security };
        assert_eq!(lookup(&zone, Some("d.example")).state, Dane::Bogus, "{security}");
    }
}

/// A forged MX answer names an attacker's host, and a later unsigned answer says that there are no
/// MX records. The host must not count as authentic, or mail under `REQUIRETLS` would be sent to
/// it.
#[test]
fn an_unsigned_empty_mx_answer_does_not_authenticate_another_host() {
    let mut zone = Zone::signed();
    zone.mx = Ok(Signed { records: Vec::new(), security: Security::Insecure });
    check(&zone, Dane::Absent, false);
    // The domain itself needs no MX record.
    let target =
        Target { domain: Some("d.example"), host: "d.example", address: ADDRESS, port: 25 };
    let found = find(&zone, target).now_or_never().unwrap();
    assert_eq!((found.state, found.sound_route), (Dane::Absent, true));
}

#[test]
fn the_cname_target_is_tried_before_the_original_name() {
    use Security::{Insecure, Secure};
    let aliased = |security, first| Zone::signed().alias(security, first);
    let found = check(&aliased(Secure, Secure).with(REAL, &[GOOD], Secure), Dane::Usable, true);
    assert_eq!(found.base, "real.example");
    let both = aliased(Secure, Secure).with(REAL, &[GOOD], Secure).with(OWN, &[GOOD], Secure);
    assert_eq!(check(&both, Dane::Usable, true).base, "real.example");
    let found = check(&aliased(Secure, Secure).with(OWN, &[GOOD], Secure), Dane::Usable, true);
    assert_eq!(found.base, "mx.d.example");
    let found = check(&aliased(Insecure, Secure).with(OWN, &[GOOD], Secure), Dane::Usable, true);
    assert_eq!(found.base, "mx.d.example");
    check(&aliased(Insecure, Secure).with(REAL, &[GOOD], Secure), Dane::Absent, true);
    check(&aliased(Insecure, Insecure).with(OWN, &[GOOD], Secure), Dane::Absent, true);
    let mut bogus = aliased(Secure, Secure).with(OWN, &[GOOD], Secure);
    bogus.tlsa.insert(REAL, Err(DnssecError::Bogus));
    check(&bogus, Dane::Bogus, true);
}

#[test]
fn a_configured_host_needs_no_mx_and_an_ip_address_has_no_tlsa() {
    let found = lookup(&Zone::signed().with(OWN, &[GOOD], Security::Secure), None);
    assert_eq!((found.state, found.sound_route), (Dane::Usable, true));
    let target = Target { domain: None, host: "192.0.2.1", address: ADDRESS, port: 25 };
    let found = find(&Zone::signed(), target).now_or_never().unwrap();
    assert_eq!(found.state, Dane::NotAsked);
}
