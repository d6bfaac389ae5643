//! Tests of DMARC against a zone in memory.

use std::pin::pin;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use super::*;

/// Pairs of a name and a TXT record. Queries fail for a name whose record is `SERVFAIL`.
struct Zone {
    records: Vec<(&'static str, &'static str)>,
    asked: Mutex<Vec<String>>,
}

fn zone(records: &[(&'static str, &'static str)]) -> Zone {
    Zone { records: records.to_vec(), asked: Mutex::default() }
}

impl DmarcResolver for Zone {
    async fn txt(&self, name: String) -> TxtAnswer {
        let own = self.records.iter().filter(|(known, _)| *known == name);
        let texts: Vec<String> = own.map(|(_, text)| (*text).to_owned()).collect();
        self.asked.lock().unwrap().push(name);
        match texts.first().map(String::as_str) {
            None => TxtAnswer::NoSuchDomain,
            Some("SERVFAIL") => TxtAnswer::Failed("SERVFAIL".to_owned()),
            Some(_) => TxtAnswer::Records(texts),
        }
    }
}

fn run<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("the zone answers at once"),
    }
}

/// The domain of the record that applies and its disposition, or `-` for each that is missing.
fn policy(zone: &Zone, author: &str) -> String {
    run(discover(zone, author)).unwrap().map_or("-".to_owned(), |policy| {
        format!("{} {}", policy.domain, policy.disposition.map_or("-", Disposition::name))
    })
}

const NONE: &str = "v=DMARC1; p=none";

#[test]
fn a_walk_has_at_most_eight_queries() {
    let empty = zone(&[]);
    assert_eq!(policy(&empty, "a.b.c.d.e.f.g.h.i.j.mail.example.com"), "-");
    let expected = [
        "_dmarc.a.b.c.d.e.f.g.h.i.j.mail.example.com",
        "_dmarc.g.h.i.j.mail.example.com",
        "_dmarc.h.i.j.mail.example.com",
        "_dmarc.i.j.mail.example.com",
        "_dmarc.j.mail.example.com",
        "_dmarc.mail.example.com",
        "_dmarc.example.com",
        "_dmarc.com",
    ];
    assert_eq!(*empty.asked.lock().unwrap(), expected);
}

#[test]
fn the_organizational_domain_follows_the_psd_tag() {
    let (yes, no) = ("v=DMARC1; p=none; psd=y", "v=DMARC1; p=none; psd=n");
    for (records, expected) in [
        (&[][..], "a.mail.example.com"),
        (&[("_dmarc.mail.example.com", NONE), ("_dmarc.example.com", NONE)], "example.com"),
        (&[("_dmarc.mail.example.com", no), ("_dmarc.example.com", NONE)], "mail.example.com"),
        (&[("_dmarc.com", yes)], "example.com"),
        (&[("_dmarc.example.com", yes), ("_dmarc.com", "SERVFAIL")], "mail.example.com"),
        (&[("_dmarc.a.mail.example.com", yes), ("_dmarc.com", NONE)], "a.mail.example.com"),
    ] {
        let found = run(organizational_domain(&zone(records), "a.mail.example.com"));
        assert_eq!(found, Ok(expected), "{records:?}");
    }
}

#[test]
fn the_policy_comes_from_the_author_the_organization_or_the_public_suffix() {
    let zone = zone(&[
        ("_dmarc.bank", "v=DMARC1; p=reject; psd=y"),
        ("_dmarc.a.bank", "v=DMARC1; p=reject; sp=none; np=quarantine"),
        ("_dmarc.own.a.bank", "v=DMARC1; p=quarantine; sp=reject"),
        ("_dmarc.own.a.bank", "another record"),
        ("_dmarc.twice.a.bank", "v=DMARC1; p=reject"),
        ("_dmarc.twice.a.bank", NONE),
        ("twice.a.bank", ""),
        ("x.own.a.bank", ""),
    ]);
    for (author, expected) in [
        ("a.bank", "a.bank reject"),
        ("own.a.bank", "own.a.bank quarantine"),
        ("x.own.a.bank", "a.bank none"),
        ("twice.a.bank", "a.bank none"),
        ("missing.a.bank", "a.bank quarantine"),
        ("x.b.bank", "bank reject"),
        ("example.com", "-"),
    ] {
        assert_eq!(policy(&zone, author), expected, "{author}");
    }
}

#[test]
fn records_are_read_by_the_grammar() {
    for (text, expected) in [
        ("V = DMARC1 ;P = Reject; x=1; nonsense;", "a reject"),
        ("v=DMARC1; p=reject; t=y", "a quarantine"),
        ("v=DMARC1; p=quarantine; t=y", "a none"),
        ("v=DMARC1; p=reject; t=maybe; pct=0", "a reject"),
        ("v=DMARC1; p=block; rua=nothing, mailto:r@a", "a none"),
        ("v=DMARC1; p=reject; np=block; rua=r@a", "a -"),
        ("v=DMARC1", "a -"),
        ("v=dmarc1; p=reject", "-"),
        ("v=DMARC1 p=reject", "-"),
        ("p=reject; v=DMARC1", "-"),
    ] {
        assert_eq!(policy(&zone(&[("_dmarc.a", text)]), "a"), expected, "{text}");
    }
}

#[test]
fn a_failed_lookup_matters_only_if_the_policy_depends_on_it() {
    let zone = zone(&[
        ("_dmarc.com", "SERVFAIL"),
        ("_dmarc.a.com", NONE),
        ("_dmarc.a.org", "v=DMARC1; p=none; np=reject"),
        ("_dmarc.b.org", NONE),
        ("x.a.org", "SERVFAIL"),
        ("x.b.org", "SERVFAIL"),
    ]);
    assert_eq!(policy(&zone, "a.com"), "a.com none");
    assert_eq!(policy(&zone, "x.b.org"), "b.org none");
    assert_eq!(run(discover(&zone, "x.a.com")).unwrap_err().name, "_dmarc.com");
    assert_eq!(run(discover(&zone, "x.a.org")).unwrap_err().name, "x.a.org");
}

#[test]
fn a_message_passes_with_an_authenticated_and_aligned_identifier() {
    use Mechanism::{Dkim, Spf};
    use Verdict::{Fail, Pass, TempError};
    let zone = zone(&[
        ("_dmarc.a.com", NONE),
        ("_dmarc.apart.a.com", "v=DMARC1; p=none; psd=n"),
        ("_dmarc.broken.a.com", "SERVFAIL"),
        ("_dmarc.ba.com", "SERVFAIL"),
    ]);
    for (tags, identifiers, expected) in [
        ("", &[(Spf, "bounce.a.com", Pass)][..], "SPF"),
        ("aspf=s", &[(Spf, "bounce.a.com", Pass), (Dkim, "a.com", Pass)], "DKIM"),
        ("adkim=s", &[(Dkim, "a.com", Pass)], "fail"),
        ("adkim=s", &[(Dkim, "news.a.com", Pass)], "DKIM"),
        ("", &[(Dkim, "news.a.com", Fail), (Spf, "ba.com", Pass)], "fail"),
        ("", &[(Dkim, "x.apart.a.com", Pass)], "fail"),
        ("", &[(Dkim, "b.com", TempError)], "fail"),
        ("", &[(Dkim, "a.com", TempError)], "unknown"),
        ("", &[(Dkim, "broken.a.com", Pass)], "unknown"),
        ("", &[(Dkim, "broken.a.com", Pass), (Spf, "a.com", Pass)], "SPF"),
    ] {
        let record = Record::parse(&format!("{NONE}; {tags}")).unwrap();
        let identifier = |&(mechanism, domain, verdict): &(_, &str, _)| Identifier {
            mechanism,
            domain: domain.to_owned(),
            verdict,
        };
        let identifiers: Vec<_> = identifiers.iter().map(identifier).collect();
        let found = match run(evaluate(&zone, "news.a.com", &record, &identifiers)) {
            Evaluation::Pass(identifier) => identifier.mechanism.name(),
            Evaluation::Fail => "fail",
            Evaluation::Unknown(_) => "unknown",
        };
        assert_eq!(found, expected, "{tags} {identifiers:?}");
    }
}

#[test]
fn the_author_domain_must_be_unique() {
    for (header, expected) in [
        ("From: \"x@y.example, Inc.\" <a@B\u{fc}cher.Example>\r\n", Ok("xn--bcher-kva.example")),
        ("From: a@b.example, c@B.example\r\nSender: d@e.example\r\n", Ok("b.example")),
        ("From: a@b.example, c@d.example\r\n", Err(AuthorError::Ambiguous)),
        ("From: a@b.example\r\nFrom: a@b.example\r\n", Err(AuthorError::Ambiguous)),
        ("From: a@[192.0.2.1]\r\n", Err(AuthorError::Missing)),
        ("Sender: a@b.example\r\n", Err(AuthorError::Missing)),
    ] {
        let found = author_domain(&Headers::parse(header.as_bytes()));
        assert_eq!(found, expected.map(str::to_owned), "{header}");
    }
}
