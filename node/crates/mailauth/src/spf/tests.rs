//! Tests of SPF evaluation against a fake DNS zone, based on the examples and rules of RFC 7208.

use std::collections::HashMap;

use convoy_message::address::ReversePath;

use super::*;

/// DNS records by type and name. The value `!` simulates a server failure.
struct Zone(HashMap<(&'static str, String), Vec<&'static str>>);

impl Zone {
    fn new(records: &[(&'static str, &str, &'static str)]) -> Self {
        let mut zone: HashMap<_, Vec<_>> = HashMap::new();
        for (kind, name, value) in records {
            zone.entry((*kind, (*name).to_owned())).or_default().push(*value);
        }
        Self(zone)
    }

    fn answer(&self, question: &SpfQuery) -> SpfAnswer {
        let (kind, name) = match question {
            SpfQuery::Texts(name) => ("TXT", name.clone()),
            SpfQuery::Addresses { host: name, .. } => ("A", name.clone()),
            SpfQuery::Exchangers(name) => ("MX", name.clone()),
            SpfQuery::Names(address) => ("PTR", address.to_string()),
        };
        let found = self.0.get(&(kind, name.to_ascii_lowercase()));
        match found.map(Vec::as_slice) {
            None => SpfAnswer::Nothing,
            Some(["!"]) => SpfAnswer::Failed("server failure".to_owned()),
            Some(found) if kind == "A" => {
                let found = found.iter().map(|text| text.parse().unwrap());
                SpfAnswer::Addresses(found.filter(|a| question.is_about(a)).collect())
            }
            Some(found) => SpfAnswer::Texts(found.iter().map(|text| (*text).to_owned()).collect()),
        }
    }

    /// Returns the result and the number of DNS queries made.
    fn check(&self, facts: SpfInput, max_voids: u32) -> (AuthCheckResult, usize) {
        let (mut check, mut step) = SpfCheck::begin(facts, max_voids);
        for asked in 0.. {
            match step {
                Step::Done(judgement) => return (judgement, asked),
                Step::Ask(question) => step = check.answer(self.answer(&question)),
            }
        }
        unreachable!("the check ends before the counter overflows")
    }
}

impl SpfQuery {
    fn is_about(&self, address: &IpAddr) -> bool {
        matches!(self, Self::Addresses { of_ipv6, .. } if *of_ipv6 == address.is_ipv6())
    }
}

fn facts(client: &str) -> SpfInput {
    let sender = ReversePath::parse("<strong-bad@email.example.com>").unwrap();
    SpfInput::new(client.parse().unwrap(), "mx.example.org", &sender)
}

/// Checks against the zone of RFC 7208 appendix A, with `policy` as the record of the sender's
/// domain.
fn check(client: &str, policy: &'static str) -> (AuthCheckResult, usize) {
    let zone = Zone::new(&[
        ("TXT", "email.example.com", "unrelated"),
        ("TXT", "email.example.com", policy),
        ("A", "email.example.com", "192.0.2.10"),
        ("A", "email.example.com", "192.0.2.11"),
        ("MX", "email.example.com", "mail-a.example.com"),
        ("MX", "email.example.com", "mail-b.example.com"),
        ("A", "mail-a.example.com", "192.0.2.129"),
        ("A", "mail-b.example.com", "192.0.2.130"),
        ("A", "mail-b.example.com", "2001:db8::130"),
        ("A", "amy.example.com", "192.0.2.65"),
        ("PTR", "192.0.2.65", "other.example.net"),
        ("PTR", "192.0.2.65", "amy.example.com"),
        ("PTR", "192.0.2.10", "example.com"),
        ("PTR", "192.0.2.12", "!"),
        ("TXT", "pass.example.com", "v=spf1 ip4:192.0.2.0/24 -all"),
        ("TXT", "fail.example.com", "v=spf1 -all"),
        ("TXT", "loop.example.com", "v=spf1 include:loop.example.com"),
        ("TXT", "bad.example.com", "v=spf1 nonsense"),
        ("TXT", "down.example.com", "!"),
        ("A", "down.example.com", "!"),
        ("A", "10.2.0.192.in-addr.list.example", "127.0.0.2"),
        ("A", "six.list.example", "2001:db8::1"),
    ]);
    zone.check(facts(client), 2)
}

#[test]
fn mechanisms_match_as_the_rfc_specifies() {
    use Verdict::{Fail, Neutral, Pass, PermError, SoftFail, TempError};
    for (client, policy, verdict) in [
        ("192.0.2.10", "v=spf1", Neutral),
        ("192.0.2.10", "v=spf1 +all", Pass),
        ("192.0.2.10", "V=SPF1 ?ALL", Neutral),
        ("192.0.2.10", "v=spf1 ~all ", SoftFail),
        ("192.0.2.10", "v=spf1 a -all", Pass),
        ("192.0.2.12", "v=spf1 a -all", Fail),
        ("192.0.2.12", "v=spf1 a/24 -all", Pass),
        ("192.0.2.65", "v=spf1 a:amy.example.com -all", Pass),
        ("192.0.2.65", "v=spf1 a:amy.example.com/32//64 -all", Pass),
        ("192.0.2.129", "v=spf1 mx -all", Pass),
        ("192.0.2.131", "v=spf1 mx -all", Fail),
        ("192.0.2.131", "v=spf1 mx/30 -all", Pass),
        ("2001:db8::130", "v=spf1 mx -all", Pass),
        ("2001:db8::131", "v=spf1 mx -all", Fail),
        ("2001:db8::131", "v=spf1 mx//64 -all", Pass),
        ("::ffff:192.0.2.10", "v=spf1 ip4:192.0.2.10 -all", Pass),
        ("192.0.2.10", "v=spf1 ip4:192.0.2.128/25 -all", Fail),
        ("192.0.2.10", "v=spf1 ip6:2001:db8::/32 -all", Fail),
        ("2001:db8::1", "v=spf1 ip6:2001:db8::/32 -all", Pass),
        ("192.0.2.65", "v=spf1 ptr:example.com -all", Pass),
        ("192.0.2.65", "v=spf1 ptr:example.net -all", Fail),
        ("192.0.2.10", "v=spf1 ptr:example.com -all", Fail),
        ("192.0.2.12", "v=spf1 ptr:example.com -all", Fail),
        ("192.0.2.10", "v=spf1 exists:%{ir}.%{v}.list.example -all", Pass),
        ("192.0.2.11", "v=spf1 exists:%{ir}.%{v}.list.example -all", Fail),
        ("192.0.2.10", "v=spf1 exists:six.list.example -all", Fail),
        ("192.0.2.10", "v=spf1 include:pass.example.com -all", Pass),
        ("192.0.2.10", "v=spf1 -include:pass.example.com ~all", Fail),
        ("192.0.2.10", "v=spf1 include:fail.example.com ~all", SoftFail),
        ("192.0.2.10", "v=spf1 include:none.example.com ~all", PermError),
        ("192.0.2.10", "v=spf1 include:bad.example.com ~all", PermError),
        ("192.0.2.10", "v=spf1 include:down.example.com ~all", TempError),
        ("192.0.2.10", "v=spf1 a:down.example.com ~all", TempError),
        ("192.0.2.10", "v=spf1 ip4:192.0.2.10 a:down.example.com ~all", Pass),
        ("192.0.2.10", "v=spf1 redirect=fail.example.com", Fail),
        ("192.0.2.10", "v=spf1 ?all redirect=fail.example.com", Neutral),
        ("192.0.2.10", "v=spf1 redirect=none.example.com", PermError),
        ("192.0.2.10", "v=spf1 future=%{d} exp=why.%{o} -all", Fail),
    ] {
        let (judgement, _) = check(client, policy);
        assert_eq!(judgement.verdict, verdict, "{client} {policy}: {}", judgement.reason);
    }
}

#[test]
fn a_syntax_error_anywhere_gives_permerror() {
    for term in [
        "all:x.example",
        "all/8",
        "a:",
        "a:example",
        "a:example.com/33",
        "a:example.com//129",
        "a:example.com/024",
        "a:example.123",
        "a:x.%{z}",
        "a:x.%{d0}",
        "a:x.%{d!}",
        "a:x.%d",
        "a:x.%{c}",
        "a:x.%{d",
        "a/x",
        "ip4:192.0.2.1/33",
        "ip4:192.0.2",
        "ip4:192.0.2.1/+8",
        "a:\u{fffd}x.example",
        "ip4",
        "ip6:192.0.2.1",
        "include",
        "include:",
        "exists",
        "ptr:",
        "redirect=",
        "redirect=a.example redirect=a.example",
        "exp=a.example exp=a.example",
        "-x=y",
        "=y",
        "moo",
        "+",
        "-all=x",
    ] {
        let policy: &'static str = format!("v=spf1 ip4:192.0.2.10 {term}").leak();
        let (judgement, _) = check("192.0.2.10", policy);
        assert_eq!(judgement.verdict, Verdict::PermError, "{policy}");
    }
    let (judgement, _) = check("192.0.2.10", "v=spf1 moo");
    assert_eq!(judgement.reason, "email.example.com: there is no sense in \"moo\"");
}

#[test]
fn non_spf_records_give_none_and_duplicates_give_permerror() {
    for text in ["v=spf10 -all", "v=spf1-all", "spf2.0/mfrom -all", "v=spf"] {
        assert_eq!(check("192.0.2.10", text).0.verdict, Verdict::None, "{text}");
    }
    let two = Zone::new(&[
        ("TXT", "email.example.com", "v=spf1 +all"),
        ("TXT", "email.example.com", "v=spf1 -all"),
    ]);
    assert_eq!(two.check(facts("192.0.2.1"), 2).0.verdict, Verdict::PermError);
}

#[test]
fn dns_lookup_limits_are_enforced() {
    let (judgement, asked) = check("192.0.2.10", "v=spf1 include:loop.example.com");
    assert_eq!((judgement.verdict, asked), (Verdict::PermError, 11));
    let ten = "v=spf1 a:amy.example.com a:amy.example.com a:amy.example.com a:amy.example.com \
        a:amy.example.com a:amy.example.com a:amy.example.com a:amy.example.com \
        a:amy.example.com a:amy.example.com";
    assert_eq!(check("192.0.2.10", ten).0.verdict, Verdict::Neutral);
    let eleven = format!("{ten} a:amy.example.com").leak();
    assert_eq!(check("192.0.2.10", eleven).0.verdict, Verdict::PermError);

    let voids = "v=spf1 a:n1.example a:n2.example a:n3.example ~all";
    let zone = Zone::new(&[("TXT", "email.example.com", voids)]);
    for (max, expected) in
        [(2, Verdict::PermError), (3, Verdict::SoftFail), (0, Verdict::PermError)]
    {
        assert_eq!(zone.check(facts("192.0.2.1"), max).0.verdict, expected, "{max}");
    }

    let hosts: Vec<String> = (0..11).map(|n| format!("h{n}.example")).collect();
    let mut records = vec![("TXT", "email.example.com", "v=spf1 mx ~all")];
    records.extend(hosts.iter().map(|host| ("MX", "email.example.com", &*host.clone().leak())));
    records.extend(hosts.iter().map(|host| ("A", host.as_str(), "192.0.2.1")));
    assert_eq!(Zone::new(&records).check(facts("192.0.2.9"), 2).0.verdict, Verdict::PermError);
}

#[test]
fn a_term_is_at_most_one_void_lookup() {
    for (terms, expected) in [
        // None of the three hosts has an IPv6 address.
        ("mx:four.example", Verdict::Pass),
        ("mx:four.example a:n1.example", Verdict::Pass),
        ("mx:four.example a:n1.example a:n2.example", Verdict::PermError),
        ("mx:mixed.example a:n1.example a:n2.example", Verdict::Pass),
        ("mx:n0.example a:n1.example a:n2.example", Verdict::PermError),
        ("ptr:four.example a:n1.example", Verdict::Pass),
    ] {
        let policy = format!("v=spf1 {terms} ip6:2001:db8::1 -all").leak();
        let mut records = vec![
            ("TXT", "email.example.com", &*policy),
            ("MX", "mixed.example", "six.example"),
            ("A", "six.example", "2001:db8::6"),
        ];
        for host in ["a.four.example", "b.four.example", "c.four.example"] {
            records.extend([("MX", "four.example", host), ("MX", "mixed.example", host)]);
            records.extend([("A", host, "192.0.2.1"), ("PTR", "2001:db8::1", host)]);
        }
        assert_eq!(
            Zone::new(&records).check(facts("2001:db8::1"), 2).0.verdict,
            expected,
            "{terms}"
        );
    }
}

#[test]
fn the_p_macro_is_the_closest_validated_name() {
    let (own, below, other) = ("email.example.com", "mx.email.example.com", "other.example");
    for (names, expected) in [
        (&[other, below, own][..], own),
        (&[other, below], below),
        (&["forged.email.example.com", other], other),
        (&["forged.email.example.com"], "unknown"),
        (&["!"], "unknown"),
        (&[], "unknown"),
    ] {
        for policy in ["v=spf1 exists:%{p}.list.example -all", "v=spf1 redirect=%{p}.list.example"]
        {
            let listed = format!("{expected}.list.example");
            let mut records = vec![("TXT", own, policy), ("TXT", &listed, "v=spf1 +all")];
            records.extend([own, below, other, &listed].map(|host| ("A", host, "192.0.2.1")));
            records.extend(names.iter().map(|name| ("PTR", "192.0.2.1", *name)));
            let (result, _) = Zone::new(&records).check(facts("192.0.2.1"), 0);
            assert_eq!(result.verdict, Verdict::Pass, "{names:?} {policy}");
        }
    }
}

#[test]
fn the_null_sender_is_checked_by_helo_name() {
    let zone = Zone::new(&[("TXT", "mx.example.org", "v=spf1 exists:%{l}.%{h} -all")]);
    let check = |helo: &str| {
        let facts = SpfInput::new([192, 0, 2, 1].into(), helo, &ReversePath::parse("<>").unwrap());
        zone.check(facts, 2)
    };
    assert_eq!(check("MX.example.org").0.verdict, Verdict::Fail);
    // A HELO name that is not a domain causes no DNS query.
    for helo in ["[192.0.2.1]", "localhost", "a..b", ""] {
        assert_eq!(check(helo), (Verdict::None.into(), 0), "{helo}");
    }
}

/// RFC 7208 7.4.
#[test]
fn macros_expand_as_in_the_rfc_examples() {
    for (text, expected) in [
        ("%{s}", "strong-bad@email.example.com"),
        ("%{o}", "email.example.com"),
        ("%{d}", "email.example.com"),
        ("%{d4}", "email.example.com"),
        ("%{d3}", "email.example.com"),
        ("%{d2}", "example.com"),
        ("%{d1}", "com"),
        ("%{dr}", "com.example.email"),
        ("%{d2r}", "example.email"),
        ("%{l}", "strong-bad"),
        ("%{l-}", "strong.bad"),
        ("%{lr}", "strong-bad"),
        ("%{lr-}", "bad.strong"),
        ("%{l1r-}", "strong"),
        ("%{ir}.%{v}._spf.%{d2}", "3.2.0.192.in-addr._spf.example.com"),
        ("%{lr-}.lp._spf.%{d2}", "bad.strong.lp._spf.example.com"),
        ("%{lr-}.lp.%{ir}.%{v}._spf.%{d2}", "bad.strong.lp.3.2.0.192.in-addr._spf.example.com"),
        ("%{S}.x.example.", "strong-bad%40email.example.com.x.example"),
        ("a%%b%_c%-.example", "a%b c%20.example"),
        ("%{h}", "mx.example.org"),
        ("%{p}", "p.example"),
    ] {
        let spec = DomainSpec::text(text).unwrap();
        assert_eq!(
            spec.expand(&facts("192.0.2.3"), "email.example.com", "p.example"),
            expected,
            "{text}"
        );
    }
    let six = DomainSpec::text("%{ir}.%{v}._spf.%{d2}").unwrap();
    assert_eq!(
        six.expand(&facts("2001:db8::cb01"), "email.example.com", ""),
        "1.0.b.c.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6._spf.example.com"
    );
    let long = DomainSpec::text(&"%{d}.".repeat(40)).unwrap();
    let name = long.expand(&facts("192.0.2.3"), "email.example.com", "");
    assert!(name.len() <= 253 && name.ends_with("email.example.com"), "{name}");
}
