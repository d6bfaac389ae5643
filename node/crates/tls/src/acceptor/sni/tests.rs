use std::process::Command;

use convoy_config::settings::CertificateFile;

use super::*;
use crate::testing::{Authority, Files, named, self_signed};

fn set(files: &Files, pems: &[(&str, String)]) -> ServerTls {
    let file = |(name, pem): &(&str, String)| files.certificate(&format!("{name}.pem"), pem);
    let mut certificates: Vec<CertificateFile> = pems.iter().map(file).collect();
    let certificate = certificates.remove(0);
    let further_certificates = certificates;
    ServerTls { certificate, further_certificates, ..files.server("") }
}

/// The name of the file whose certificate is chosen for a client.
fn chosen(set: &Certificates, name: Option<&str>, client: &ClientCapabilities<'_>) -> String {
    let certified = set.choose(name, client).expect("a certificate is always chosen");
    let member = set.members.iter().find(|m| Arc::ptr_eq(&m.certified, certified)).unwrap();
    member.path.file_stem().unwrap().to_string_lossy().into_owned()
}

const MODERN: &[CipherSuite] = &[CipherSuite::TLS13_AES_128_GCM_SHA256];
const ALL: &[SignatureScheme] = &[
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PKCS1_SHA256,
];

#[test]
fn sni_selects_the_certificate_and_unknown_names_get_the_first() {
    let files = Files::new();
    let pem = |names: &[&str]| self_signed(&named("x", names));
    let set = set(
        &files,
        &[
            ("first", pem(&["mx.example"])),
            ("second", pem(&["mail.other.example", "smtp.other.example"])),
            ("wild", pem(&["*.wild.example"])),
        ],
    );
    let set = Certificates::load(&set).unwrap();
    let client = ClientCapabilities { schemes: ALL, suites: MODERN };
    for (name, expected) in [
        (None, "first"),
        (Some("mx.example"), "first"),
        (Some("mail.other.example"), "second"),
        (Some("SMTP.Other.example"), "second"),
        (Some("a.wild.example"), "wild"),
        (Some("a.b.wild.example"), "first"),
        (Some("unknown.example"), "first"),
        (Some(""), "first"),
        (Some("not a name"), "first"),
    ] {
        assert_eq!(chosen(&set, name, &client), expected, "{name:?}");
    }
}

#[test]
fn a_client_gets_a_key_type_that_it_supports() {
    let files = Files::new();
    let ecdsa = self_signed(&named("x", &["mx.example"]));
    let made = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=x", "-days", "30"])
        .args(["-addext", "subjectAltName=DNS:mx.example", "-keyout", "-"])
        .output()
        .expect("this test needs the program openssl");
    let rsa = String::from_utf8(made.stdout).unwrap();
    let other = self_signed(&named("x", &["other.example"]));
    let set = set(&files, &[("ecdsa", ecdsa), ("rsa", rsa), ("other", other)]);
    let set = Certificates::load(&set).unwrap();
    let rsa_only = &[SignatureScheme::RSA_PSS_SHA256, SignatureScheme::RSA_PKCS1_SHA256];
    let old_rsa = &[CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256];
    let old_ecdsa = &[CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256];
    let check = |schemes, suites, name, expected: &str| {
        assert_eq!(chosen(&set, name, &ClientCapabilities { schemes, suites }), expected);
    };
    check(ALL, MODERN, Some("mx.example"), "ecdsa");
    check(rsa_only, MODERN, Some("mx.example"), "rsa");
    check(ALL, old_rsa, Some("mx.example"), "rsa");
    check(ALL, old_ecdsa, Some("mx.example"), "ecdsa");
    check(rsa_only, MODERN, None, "rsa");
    // A working handshake takes priority over a matching name.
    check(rsa_only, MODERN, Some("other.example"), "rsa");
    check(&[], MODERN, Some("other.example"), "other");
}

#[test]
fn one_bad_file_fails_the_whole_set() {
    let files = Files::new();
    let root = Authority::new("root");
    let (one, two) = (root.under("middle"), root.under("middle"));
    let good = self_signed(&named("x", &["mx.example"]));
    let check = |bad: String, expected: &str| {
        let text = Certificates::load(&set(&files, &[("good", good.clone()), ("bad", bad)]))
            .unwrap_err()
            .to_string();
        assert!(text.contains("bad.pem: ") && text.contains(expected), "{text}");
    };
    check(root.pem, "no private key");
    check(format!("{}{}", one.issue(&named("mx", &[])), two.pem), "was not made by the key of");
}
