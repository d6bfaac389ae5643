use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

use super::*;
use crate::cert::summary;
use crate::testing::named;

const SHA: [&str; 3] = ["0", "1", "2"];

fn now() -> UnixTime {
    UnixTime::now()
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms
}

/// A chain of three certificates: server, intermediate and root.
struct Chain {
    all: Vec<CertificateDer<'static>>,
}

impl Chain {
    fn new(server: &CertificateParams) -> Self {
        let authority = |name: &str| {
            let mut parameters = named(name, &[]);
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            (parameters, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        };
        let (root, root_key) = authority("root");
        let root_der = root.self_signed(&root_key).unwrap().der().clone();
        let root = Issuer::new(root, root_key);
        let (middle, middle_key) = authority("middle");
        let middle_der = middle.signed_by(&middle_key, &root).unwrap().der().clone();
        let middle = Issuer::new(middle, middle_key);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let leaf = server.signed_by(&key, &middle).unwrap().der().clone();
        Self { all: vec![leaf, middle_der, root_der] }
    }

    fn record(&self, usage: u8, selector: u8, matching: u8, of: usize) -> Tlsa {
        let der = &self.all[of];
        let parsed = summary::parse(der).unwrap();
        let part =
            if selector == 0 { der.as_ref() } else { parsed.tbs_certificate.subject_pki.raw };
        let data = match matching {
            1 => Sha256::digest(part).to_vec(),
            2 => Sha512::digest(part).to_vec(),
            _ => part.to_vec(),
        };
        Tlsa { usage, selector, matching, data }
    }

    /// Verifies the first `sent` certificates of the chain against the records.
    fn passes(&self, records: &[Tlsa], sent: usize) -> Result<(), CertError> {
        let names = vec!["mx.host.example".to_owned(), "host.example".to_owned()];
        let check = Check::new(records, names).expect("usable records");
        check.verify(&self.all[0], &self.all[1..sent], now(), algorithms()).map(drop)
    }
}

fn good() -> CertificateParams {
    named("mx", &["mx.host.example"])
}

#[test]
fn dane_ee_matches_with_every_selector_and_digest() {
    let (ours, theirs) = (Chain::new(&good()), Chain::new(&good()));
    for selector in 0..2 {
        for matching in 0..SHA.len() as u8 {
            let record = |chain: &Chain| chain.record(3, selector, matching, 0);
            assert_eq!(ours.passes(&[record(&ours)], 3), Ok(()), "{selector} {matching}");
            assert_eq!(ours.passes(&[record(&theirs)], 3), Err(CertError::NoTlsaRecord));
            assert_eq!(ours.passes(&[record(&theirs), record(&ours)], 1), Ok(()));
        }
    }
}

#[test]
fn dane_ee_ignores_names_and_dates() {
    let mut expired = named("mx", &["other.example"]);
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let chain = Chain::new(&expired);
    assert_eq!(chain.passes(&[chain.record(3, 1, 1, 0)], 3), Ok(()));
    assert_eq!(chain.passes(&[chain.record(2, 1, 1, 1)], 3), Err(CertError::Expired));
}

#[test]
fn dane_ta_verifies_the_chain_below_the_anchor() {
    let chain = Chain::new(&good());
    for of in 1..3 {
        for selector in 0..2 {
            for matching in 0..3 {
                let record = chain.record(2, selector, matching, of);
                let sent = chain.passes(std::slice::from_ref(&record), 3);
                assert_eq!(sent, Ok(()), "{record}");
            }
        }
    }
    // The server's own certificate cannot be its trust anchor.
    for (selector, matching) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let own = chain.record(2, selector, matching, 0);
        assert_eq!(chain.passes(&[own], 3), Err(CertError::NoTlsaRecord));
    }
    // A digest cannot match a certificate that the server omits, but a full certificate or key can
    // serve as the anchor.
    assert_eq!(chain.passes(&[chain.record(2, 0, 1, 2)], 2), Err(CertError::NoTlsaRecord));
    assert_eq!(chain.passes(&[chain.record(2, 0, 0, 2)], 2), Ok(()));
    assert_eq!(chain.passes(&[chain.record(2, 1, 0, 2)], 2), Ok(()));
    assert_eq!(chain.passes(&[chain.record(2, 1, 0, 1)], 1), Ok(()));
}

#[test]
fn dane_ta_accepts_the_host_name_or_the_domain() {
    for (name, taken) in [
        ("mx.host.example", true),
        ("host.example", true),
        ("*.host.example", true),
        ("x.y", false),
    ] {
        let chain = Chain::new(&named("mx", &[name]));
        let result = chain.passes(&[chain.record(2, 1, 1, 1)], 3);
        assert_eq!(result.is_ok(), taken, "{name}: {result:?}");
        let wrong = matches!(result, Err(CertError::WrongName { .. }));
        assert_eq!(wrong, !taken);
    }
    // The common name is ignored.
    let chain = Chain::new(&named("mx.host.example", &[]));
    let result = chain.passes(&[chain.record(2, 1, 1, 1)], 3);
    assert!(matches!(result, Err(CertError::NoName { .. })), "{result:?}");
}

#[test]
fn unusable_records_are_ignored() {
    let chain = Chain::new(&good());
    let usable = chain.record(3, 1, 1, 0);
    assert!(is_usable(&usable));
    for record in [
        Tlsa { usage: 0, ..usable.clone() },
        Tlsa { usage: 1, ..usable.clone() },
        Tlsa { usage: 4, ..usable.clone() },
        Tlsa { selector: 2, ..usable.clone() },
        Tlsa { matching: 3, ..usable.clone() },
        Tlsa { matching: 2, ..usable.clone() },
        Tlsa { matching: 0, ..usable.clone() },
        Tlsa { data: vec![0; 31], ..usable.clone() },
        Tlsa { data: Vec::new(), ..usable },
    ] {
        assert!(!is_usable(&record), "{record}");
        assert_eq!(Check::new(&[record], Vec::new()), None);
    }
}

#[test]
fn only_the_strongest_digest_per_usage_and_selector_is_used() {
    let (ours, theirs) = (Chain::new(&good()), Chain::new(&good()));
    let weak = ours.record(3, 1, 1, 0);
    let strong_of_another = theirs.record(3, 1, 2, 0);
    let records = [weak.clone(), strong_of_another.clone()];
    assert_eq!(ours.passes(&records, 3), Err(CertError::NoTlsaRecord));
    assert_eq!(select(&records), std::slice::from_ref(&strong_of_another));
    // A weak digest is ignored only in favour of a stronger digest with the same usage and
    // selector. Records with another selector or usage, and full-match records, do not displace it.
    let other_selector = theirs.record(3, 0, 2, 0);
    assert_eq!(ours.passes(&[weak.clone(), other_selector], 3), Ok(()));
    assert_eq!(ours.passes(&[weak, theirs.record(2, 1, 2, 1)], 3), Ok(()));
    assert_eq!(ours.passes(&[ours.record(3, 1, 0, 0), strong_of_another], 3), Ok(()));
}
