use std::process::Command;

use super::*;
use crate::cert::roots;
use crate::testing::{Authority, Files, named};

fn chain(files: &Files, pems: &[&str]) -> Vec<CertificateDer<'static>> {
    roots::certificates(&files.write("chain.pem", &pems.concat())).unwrap()
}

fn found(chain: &[CertificateDer<'_>]) -> Vec<String> {
    chain_problems(chain, CertPurpose::Server, Timestamp::now(), |_| false)
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn each_link_of_a_chain_is_checked() {
    let files = Files::new();
    let root = Authority::new("root");
    let middle = root.under("middle");
    let impostor = root.under("middle");
    let other = Authority::new("other");
    let simple = root.with(named("middle", &[]));
    let leaf = named("mx", &["mx.example"]);
    let check = |pems: &[&str], expected: &[&str]| {
        assert_eq!(found(&chain(&files, pems)), expected);
    };
    let issued = middle.issue(&leaf);
    check(&[&issued, &middle.pem], &[]);
    check(&[&issued, &middle.pem, &root.pem], &[]);
    check(
        &[&issued],
        &["the certificate of its issuer /CN=middle is missing from the file: clients cannot \
             verify the chain"],
    );
    check(
        &[&issued, &impostor.pem],
        &["the signature on /CN=mx was not made by the key of /CN=middle, which follows it in \
             the chain"],
    );
    check(
        &[&issued, &middle.pem, &other.pem],
        &["/CN=other does not belong to the chain and is sent needlessly"],
    );
    check(
        &[&issued, &middle.pem, &middle.issue(&named("other", &[]))],
        &["/CN=other does not belong to the chain and is sent needlessly"],
    );
    // A second certificate for the same CA is an alternative verification path.
    check(&[&issued, &middle.pem, &impostor.pem, &root.pem], &[]);
    check(
        &[&simple.issue(&leaf), &simple.pem],
        &["/CN=middle signs the certificate before it, but is not a CA"],
    );
    let known = chain_problems(
        &chain(&files, &[&root.issue(&leaf)]),
        CertPurpose::Server,
        Timestamp::now(),
        |_| true,
    );
    assert_eq!(known, []);
    assert_eq!(found(&chain(&files, &[&root.pem])), [""; 0], "self-signed");
}

#[test]
fn extensions_must_allow_the_configured_purpose() {
    use rcgen::ExtendedKeyUsagePurpose::{Any, ClientAuth, EmailProtection, ServerAuth};
    let files = Files::new();
    let root = Authority::new("root");
    let found = |parameters: &rcgen::CertificateParams, used| {
        let chain = chain(&files, &[&root.issue(parameters)]);
        let flaws = chain_problems(&chain, used, Timestamp::now(), |_| true);
        flaws.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    };
    for (purposes, refused) in [
        (vec![], [false, false]),
        (vec![ServerAuth], [false, true]),
        (vec![ClientAuth], [true, false]),
        (vec![ServerAuth, ClientAuth], [false, false]),
        (vec![EmailProtection], [true, true]),
        (vec![Any], [false, false]),
    ] {
        let mut parameters = named("mx", &["mx.example"]);
        parameters.extended_key_usages = purposes.clone();
        for (used, word, refused) in [
            (CertPurpose::Server, "serverAuth", refused[0]),
            (CertPurpose::Client, "clientAuth", refused[1]),
        ] {
            let found = found(&parameters, used);
            assert_eq!(found.contains(word), refused, "{purposes:?} {used:?}: {found}");
            assert_eq!(found.is_empty(), !refused, "{purposes:?} {used:?}: {found}");
        }
        // A user certificate is only compared with the configured copy.
        assert_eq!(found(&parameters, CertPurpose::User), "");
    }
    let mut parameters = named("mx", &["mx.example"]);
    let mut unknown = rcgen::CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    unknown.set_criticality(true);
    parameters.custom_extensions = vec![unknown];
    assert!(found(&parameters, CertPurpose::Server).starts_with("some clients cannot use"));
    let staple = rcgen::CustomExtension::from_oid_content(
        &[1, 3, 6, 1, 5, 5, 7, 1, 24],
        vec![0x30, 3, 2, 1, 5],
    );
    parameters.custom_extensions = vec![staple];
    assert!(found(&parameters, CertPurpose::Server).contains("must-staple"));
    assert_eq!(found(&parameters, CertPurpose::Client), "");
}

#[test]
fn a_bad_signature_is_fatal_but_a_missing_issuer_is_not() {
    let files = Files::new();
    let root = Authority::new("root");
    let (one, two) = (root.under("middle"), root.under("middle"));
    let issued = one.issue(&named("mx", &[]));
    let fatal = |pems: &[&str]| {
        chain_problems(&chain(&files, pems), CertPurpose::Server, Timestamp::now(), |_| false)
            .iter()
            .any(ChainProblem::is_fatal)
    };
    assert!(fatal(&[&issued, &two.pem]));
    assert!(!fatal(&[&issued]));
}

#[test]
fn validity_dates_are_checked_for_every_certificate() {
    let files = Files::new();
    let root = Authority::new("root");
    let mut old = named("middle", &[]);
    old.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    old.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let middle = root.with(old);
    let mut young = named("mx", &[]);
    young.not_before = rcgen::date_time_ymd(2090, 1, 1);
    assert_eq!(
        found(&chain(&files, &[&middle.issue(&young), &middle.pem])),
        ["the certificate is not valid yet", "the certificate of /CN=middle has expired"]
    );
}

/// Signs a certificate with `openssl` and returns the problems found in the chain.
fn signed_by(files: &Files, key: &str, digest: &str) -> Vec<String> {
    let run = |line: &str| {
        let output = Command::new("openssl")
            .args(line.split(' '))
            .current_dir(files.path(""))
            .output()
            .expect("this test needs the program openssl");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    };
    run(&format!("genpkey {key} -out ca.key"));
    run("req -x509 -new -key ca.key -out ca.crt -days 30 -subj /CN=ca");
    run("genpkey -algorithm ED25519 -out leaf.key");
    run("req -new -key leaf.key -out leaf.csr -subj /CN=leaf");
    run(&format!(
        "x509 -req -in leaf.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 -out leaf.crt \
         {digest}"
    ));
    let read = |name: &str| std::fs::read_to_string(files.path(name)).unwrap();
    found(&chain(files, &[&read("leaf.crt"), &read("ca.crt")]))
}

#[test]
fn all_common_signature_algorithms_are_checked() {
    let files = Files::new();
    let check = |key: &str, digest: &str, expected: &[&str]| {
        assert_eq!(signed_by(&files, key, digest), expected, "{key} {digest}");
    };
    let rsa = "-algorithm RSA -pkeyopt rsa_keygen_bits:2048";
    check(rsa, "-sha256", &[]);
    check(rsa, "-sha512", &[]);
    let pss = "-sha384 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:";
    check(rsa, &format!("{pss}48"), &[]);
    check("-algorithm EC -pkeyopt ec_paramgen_curve:P-256", "-sha256", &[]);
    check("-algorithm EC -pkeyopt ec_paramgen_curve:P-384", "-sha384", &[]);
    check("-algorithm EC -pkeyopt ec_paramgen_curve:P-521", "-sha512", &[]);
    check("-algorithm ED25519", "-days 30", &[]);
    check(
        rsa,
        "-sha1",
        &["the signature on /CN=leaf uses an algorithm that clients do not accept \
             (1.2.840.113549.1.1.5)"],
    );
    check(
        rsa,
        &format!("{pss}20"),
        &["the signature on /CN=leaf uses an algorithm that clients do not accept \
             (1.2.840.113549.1.1.10)"],
    );
}
