//! Tests of canonicalisation against the examples in RFC 6376, and of signatures against those in
//! RFC 8463.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_base::clock::Timestamp;
use convoy_message::headers::Headers;
use proptest::prelude::*;
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer};

use super::canon::white_space::WINDOW_BYTES;
use super::canon::{canonical_body, push_field};
use super::*;
use crate::auth_results::Verdict;

fn body(canon: Canon, text: &str) -> String {
    let mut out = Vec::new();
    canonical_body(canon, text.as_bytes(), |piece| out.extend_from_slice(piece));
    String::from_utf8(out).unwrap()
}

#[test]
fn simple_and_relaxed_body_canonicalisation() {
    for (text, simple, relaxed) in [
        // RFC 6376 3.4.5.
        (" C \r\nD \t E \r\n\r\n\r\n", " C \r\nD \t E \r\n", " C\r\nD E\r\n"),
        ("", "\r\n", ""),
        ("\r\n", "\r\n", ""),
        ("\r\n\r\n\r\n", "\r\n", ""),
        ("x", "x\r\n", "x\r\n"),
        ("x\r\n", "x\r\n", "x\r\n"),
        ("x \t", "x \t\r\n", "x\r\n"),
        (" \r\n", " \r\n", ""),
        ("x\r\n \r\n\t\r\n", "x\r\n \r\n\t\r\n", "x\r\n"),
        ("x\r\n \r\n\r\n", "x\r\n \r\n", "x\r\n"),
        ("\r\n\r\nx\r\n", "\r\n\r\nx\r\n", "\r\n\r\nx\r\n"),
        (" \r\n\r\nx", " \r\n\r\nx\r\n", "\r\n\r\nx\r\n"),
        ("a  b\t\tc \td\r\n", "a  b\t\tc \td\r\n", "a b c d\r\n"),
        ("\ta\r\n  b \r\n", "\ta\r\n  b \r\n", " a\r\n b\r\n"),
        (".\r\n..\r\n", ".\r\n..\r\n", ".\r\n..\r\n"),
        ("gr\u{fc}n  \r\n", "gr\u{fc}n  \r\n", "gr\u{fc}n\r\n"),
    ] {
        assert_eq!(body(Canon::Simple, text), simple, "{text:?}");
        assert_eq!(body(Canon::Relaxed, text), relaxed, "{text:?}");
    }
}

#[test]
fn empty_body_hashes_match_the_rfc() {
    for (canon, hash, length_bytes) in [
        (Canon::Simple, "frcCV1k9oG9oKj3dpUqdJg1PxRT2RSN/XKdLCPjaYaY=", 2),
        (Canon::Relaxed, "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=", 0),
    ] {
        let found = BodyHash::of(canon, b"");
        assert_eq!(
            (STANDARD.encode(found.hash).as_str(), found.length_bytes),
            (hash, length_bytes)
        );
    }
}

/// Reference implementation of relaxed body canonicalisation, line by line as the RFC describes it.
fn relaxed_by_lines(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for line in text.split("\r\n") {
        let mut clean = String::new();
        for c in line.replace('\t', " ").chars() {
            if c != ' ' || !clean.ends_with(' ') {
                clean.push(c);
            }
        }
        lines.push(clean.trim_end_matches(' ').to_owned());
    }
    while lines.last().is_some_and(String::is_empty) {
        lines.pop();
    }
    lines.iter().map(|line| format!("{line}\r\n")).collect()
}

proptest! {
    #[test]
    fn relaxed_bodies_match_the_reference_implementation(parts in prop::collection::vec(
        prop::sample::select(vec![" ", "  ", "\t", "a", "bc", ".", "\r\n", "\r\n\r\n"]), 0..40)) {
        let text = parts.concat();
        prop_assert_eq!(body(Canon::Relaxed, &text), relaxed_by_lines(&text));
    }

    #[test]
    fn long_relaxed_bodies_match_the_reference_implementation(parts in prop::collection::vec(
        (prop::sample::select(vec![" ", "\t", "a", "\0", "\u{a0}", "\r", "\n", "\r\n", " \r\n"]),
        prop_oneof![60 => 1..3usize, 20 => 1..40usize, 1 => 4000..4200usize]), 0..120)) {
        let text: String = parts.iter().map(|(part, count)| part.repeat(*count)).collect();
        let text = text + "x";
        prop_assert_eq!(body(Canon::Relaxed, &text), relaxed_by_lines(&text));
    }
}

#[test]
fn white_space_is_reduced_across_the_end_of_a_window() {
    for before in WINDOW_BYTES - 20..WINDOW_BYTES + 3 {
        for end in ["", "x", " x", "\t \tx", " \r\nx", "  \rx", " \t\r\n \r\n  0123456789abcdef"] {
            for start in ["x", "\t"] {
                let text = format!("{start}{}{end}", "x".repeat(before - 1));
                assert!(body(Canon::Relaxed, &text) == relaxed_by_lines(&text), "{before} {end:?}");
            }
        }
    }
}

const INDENTED_HTML: &str =
    "      <td class=\"a\">  Some words of a newsletter.</td> \r\n\t\t<tr>\r\n";

#[test]
fn indented_html_reaches_the_hash_in_large_pieces() {
    let (text, mut pieces) = (INDENTED_HTML.repeat(1000), 0);
    canonical_body(Canon::Relaxed, text.as_bytes(), |_| pieces += 1);
    assert_eq!(pieces, text.len().div_ceil(WINDOW_BYTES) + 1);
}

#[test]
fn relaxed_canonicalisation_stays_within_its_instruction_budget() {
    let text = INDENTED_HTML.repeat(128);
    convoy_base::testing::instruction_budget::check(
        concat!(module_path!(), "::relaxed_canonicalisation_stays_within_its_instruction_budget"),
        900_000,
        || canonical_body(Canon::Relaxed, text.as_bytes(), |_| {}),
    );
}

#[test]
fn simple_and_relaxed_header_canonicalisation() {
    for (field, relaxed) in [
        // RFC 6376 3.4.5.
        ("A: X\r\n", "a:X"),
        ("B : Y\t\r\n\tZ  \r\n", "b:Y Z"),
        ("Subject:\r\n folded  at once\r\n", "subject:folded at once"),
        ("SUBJECT: \t\r\n", "subject:"),
        ("X:a:b", "x:a:b"),
    ] {
        let colon = field.find(':').unwrap();
        let form = |canon| {
            let mut out = Vec::new();
            push_field(canon, field.as_bytes(), colon, &mut out);
            String::from_utf8(out).unwrap()
        };
        assert_eq!(form(Canon::Simple), field.trim_end_matches("\r\n"));
        assert_eq!(form(Canon::Relaxed), relaxed);
    }
}

const RSA_KEY: &str = "-----BEGIN RSA PRIVATE KEY-----
MIICXQIBAAKBgQDkHlOQoBTzWRiGs5V6NpP3idY6Wk08a5qhdR6wy5bdOKb2jLQi
Y/J16JYi0Qvx/byYzCNb3W91y3FutACDfzwQ/BC/e/8uBsCR+yz1Lxj+PL6lHvqM
KrM3rG4hstT5QjvHO9PzoxZyVYLzBfO2EeC3Ip3G+2kryOTIKT+l/K4w3QIDAQAB
AoGAH0cxOhFZDgzXWhDhnAJDw5s4roOXN4OhjiXa8W7Y3rhX3FJqmJSPuC8N9vQm
6SVbaLAE4SG5mLMueHlh4KXffEpuLEiNp9Ss3O4YfLiQpbRqE7Tm5SxKjvvQoZZe
zHorimOaChRL2it47iuWxzxSiRMv4c+j70GiWdxXnxe4UoECQQDzJB/0U58W7RZy
6enGVj2kWF732CoWFZWzi1FicudrBFoy63QwcowpoCazKtvZGMNlPWnC7x/6o8Gc
uSe0ga2xAkEA8C7PipPm1/1fTRQvj1o/dDmZp243044ZNyxjg+/OPN0oWCbXIGxy
WvmZbXriOWoSALJTjExEgraHEgnXssuk7QJBALl5ICsYMu6hMxO73gnfNayNgPxd
WFV6Z7ULnKyV7HSVYF0hgYOHjeYe9gaMtiJYoo0zGN+L3AAtNP9huqkWlzECQE1a
licIeVlo1e+qJ6Mgqr0Q7Aa7falZ448ccbSFYEPD6oFxiOl9Y9se9iYHZKKfIcst
o7DUw1/hz2Ck4N5JrgUCQQCyKveNvjzkkd8HjYs0SwM0fPjK16//5qDZ2UiDGnOe
uEzxBDAr518Z8VFbR41in3W4Y3yCDgQlLlcETrS+zYcL
-----END RSA PRIVATE KEY-----
";
const RSA_PUBLIC: &str = "MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDkHlOQoBTzWRiGs5V6NpP3idY6Wk08a5\
    qhdR6wy5bdOKb2jLQiY/J16JYi0Qvx/byYzCNb3W91y3FutACDfzwQ/BC/e/8uBsCR+yz1Lxj+PL6lHvqMKrM3rG4h\
    stT5QjvHO9PzoxZyVYLzBfO2EeC3Ip3G+2kryOTIKT+l/K4w3QIDAQAB";
const ED25519_SEED: &str = "nWGxne/9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A=";
const ED25519_PUBLIC: &str = "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=";

fn rsa_key() -> Key {
    let der = pem::parse(RSA_KEY).unwrap().into_contents();
    Key::new(&PrivateKeyDer::from(PrivatePkcs1KeyDer::from(der))).unwrap()
}

fn ed25519_key() -> Key {
    // The PKCS#8 prefix for a 32-byte Ed25519 key (RFC 8410 7).
    let mut der = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20".to_vec();
    der.extend(STANDARD.decode(ED25519_SEED).unwrap());
    Key::new(&PrivateKeyDer::from(PrivatePkcs8KeyDer::from(der))).unwrap()
}

const MESSAGE: &str = "From: Joe SixPack <joe@football.example.com>\r\n\
    To: Suzie Q <suzie@shopping.example.net>\r\n\
    Subject: Is dinner ready?\r\n\
    Date: Fri, 11 Jul 2003 21:00:37 -0700 (PDT)\r\n\
    Message-ID: <20030712040037.46341.5F8J@football.example.com>\r\n\r\n\
    Hi.\r\n\r\nWe lost the game.  Are you hungry yet?\r\n\r\nJoe.\r\n";

/// Test vectors from RFC 8463 A.3: the signature fields without the value of `b=`, the keys, and
/// the expected values.
#[test]
fn signing_reproduces_the_rfc_test_vectors() {
    let ed25519 = "DKIM-Signature: v=1; a=ed25519-sha256; c=relaxed/relaxed;\r\n \
        d=football.example.com; i=@football.example.com;\r\n \
        q=dns/txt; s=brisbane; t=1528637909; h=from : to :\r\n \
        subject : date : message-id : from : subject : date;\r\n \
        bh=2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=;\r\n b=";
    let rsa = "DKIM-Signature: v=1; a=rsa-sha256; c=relaxed/relaxed;\r\n \
        d=football.example.com; i=@football.example.com;\r\n \
        q=dns/txt; s=test; t=1528637909; h=from : to : subject :\r\n \
        date : message-id : from : subject : date;\r\n \
        bh=2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=;\r\n b=";
    let headers = Headers::parse(MESSAGE.as_bytes());
    let body = BodyHash::of(Canon::Relaxed, &MESSAGE.as_bytes()[headers.body_offset()..]);
    assert_eq!(STANDARD.encode(body.hash), "2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=");
    for (field, key, public, signature) in [
        (
            ed25519,
            ed25519_key(),
            ED25519_PUBLIC,
            "/gCrinpcQOoIfuHNQIbq4pgh9kyIK3AQUdt9OdqQehSwhEIug4D11Bus\
             Fa3bT3FY5OsU7ZbnKELq+eXdp1Q1Dw==",
        ),
        (
            rsa,
            rsa_key(),
            RSA_PUBLIC,
            "F45dVWDfMbQDGHJFlXUNB2HKfbCeLRyhDXgFpEL8GwpsRe0IeIixNTe3\
             DhCVlUrSjV4BwcVcOF6+FF3Zo9Rpo1tFOeS9mPYQTnGdaSGsgeefOsk2Jz\
             dA+L10TeYt9BgDfQNZtKdN1WO//KgIqXP7OdEFE4LjFYNcUxZQ4FADY+8=",
        ),
    ] {
        let mut data = Vec::new();
        for (whole, colon) in headers.fields() {
            push_field(Canon::Relaxed, whole, colon, &mut data);
            data.extend_from_slice(b"\r\n");
        }
        push_field(Canon::Relaxed, field.as_bytes(), "DKIM-Signature".len(), &mut data);
        assert_eq!(STANDARD.encode(key.sign(&data).unwrap()), signature);
        assert_eq!(STANDARD.encode(key.public().unwrap()), public);
    }
}

#[test]
fn unsupported_keys_are_rejected() {
    let short = pem::parse(RSA_KEY).unwrap().into_contents();
    let cut = PrivatePkcs1KeyDer::from(short[..short.len() - 9].to_vec());
    assert_eq!(Key::new(&PrivateKeyDer::from(cut)).unwrap_err(), UnsupportedKey);
    let curve =
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der();
    let curve = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(curve));
    assert_eq!(Key::new(&curve).unwrap_err(), UnsupportedKey);
    assert_eq!(format!("{:?}", rsa_key()), "Key(rsa-sha256, 1024 bits)");
}

fn options<'a>(further: &'a [String], closed: &'a [String]) -> SignatureOptions<'a> {
    SignatureOptions {
        algorithm: Algorithm::RsaSha256,
        headers_canon: Canon::Relaxed,
        body_canon: Canon::Simple,
        domain: "example.com",
        selector: "s1",
        identity: None,
        query_method: None,
        at: None,
        expires_at: None,
        limits_body: false,
        further_fields: further,
        closed_fields: closed,
    }
}

/// The value of a signature tag, with white space removed.
fn tag(field: &str, name: &str) -> Option<String> {
    let plain: String = field.split_once(':').unwrap().1.split_whitespace().collect();
    let value = |tag: &str| Some(tag.split_once('=').filter(|(n, _)| *n == name)?.1.to_owned());
    plain.split(';').find_map(value)
}

fn signed(terms: &SignatureOptions<'_>, message: &str) -> Result<String, SignError> {
    let headers = Headers::parse(message.as_bytes());
    let body = &message.as_bytes()[headers.body_offset()..];
    draft(terms, &BodyHash::of(terms.body_canon, body), &headers)?.sign(&rsa_key())
}

#[test]
fn fields_are_listed_once_per_occurrence_and_once_more_if_oversigned() {
    let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    let message = "Received: x\r\nX-A: 1\r\nTo: a\r\nFrom: b@c.example\r\nTo: d\r\nX-B: 2\r\n\r\n";
    for (further, closed, names) in [
        (list(&[]), list(&[]), "To:From:To"),
        (list(&["x-a", "X-Absent"]), list(&[]), "To:From:To:X-A"),
        (list(&[]), list(&["Subject", "To", "x-b"]), "X-B:To:From:To:Subject:To:x-b"),
    ] {
        let field = signed(&options(&further, &closed), message).unwrap();
        assert_eq!(tag(&field, "h").unwrap(), names);
    }
}

#[test]
fn tags_reflect_the_options() {
    let message = "From: b@c.example\r\n\r\nabc\r\n\r\n";
    let plain = signed(&options(&[], &[]), message).unwrap();
    for (name, value) in [
        ("v", "1"),
        ("a", "rsa-sha256"),
        ("c", "relaxed/simple"),
        ("d", "example.com"),
        ("s", "s1"),
        ("h", "From"),
    ] {
        assert_eq!(tag(&plain, name).as_deref(), Some(value), "{plain}");
    }
    for name in ["i", "q", "t", "x", "l"] {
        assert_eq!(tag(&plain, name), None, "{plain}");
    }
    let full = SignatureOptions {
        identity: Some("a=b;\u{e9}@example.com"),
        query_method: Some("dns/txt"),
        at: Some(Timestamp(1_528_637_909_123)),
        expires_at: Some(Timestamp(1_528_637_910_123)),
        limits_body: true,
        ..options(&[], &[])
    };
    let full = signed(&full, message).unwrap();
    for (name, value) in [
        ("i", "a=3Db=3B=C3=A9@example.com"),
        ("q", "dns/txt"),
        ("t", "1528637909"),
        ("x", "1528637910"),
        ("l", "5"),
    ] {
        assert_eq!(tag(&full, name).as_deref(), Some(value), "{full}");
    }
}

#[test]
fn lines_are_short_and_folded() {
    let further: Vec<String> = (0..40).map(|n| format!("X-Header-Number-{n}")).collect();
    let fields: String = further.iter().map(|name| format!("{name}: x\r\n")).collect();
    let field = signed(&options(&further, &[]), &format!("{fields}From: a@b.c\r\n\r\n")).unwrap();
    let mut lines = field.strip_suffix("\r\n").unwrap().split("\r\n");
    assert!(lines.next().unwrap().starts_with("DKIM-Signature: v=1;"));
    for line in lines {
        assert!(line.starts_with(' ') && line.len() <= 76 && !line.trim().is_empty(), "{line:?}");
    }
    assert_eq!(tag(&field, "b").unwrap().len(), 172);
}

#[test]
fn messages_that_verifiers_would_reject_are_not_signed() {
    for (message, expected) in [
        ("Subject: x\r\n\r\n", SignError::NoFrom),
        ("no header\r\n", SignError::NoFrom),
        ("From: a@b.c\r\nno field\r\n\r\nx\r\n", SignError::Malformed),
    ] {
        assert_eq!(signed(&options(&[], &[]), message).unwrap_err(), expected, "{message:?}");
    }
    assert!(signed(&options(&[], &[]), "From: a@b.c\r\n").is_ok());
}

#[test]
fn problems_in_key_records_are_detected() {
    let key = ed25519_key();
    let good = record(&key);
    assert_eq!(good, format!("v=DKIM1; k=ed25519; p={ED25519_PUBLIC}"));
    let rsa = format!("p={}", &RSA_PUBLIC[..100]) + " " + &RSA_PUBLIC[100..];
    assert!(record_problems(&rsa_key(), &[rsa], false).is_empty());
    let bare = STANDARD.encode(&STANDARD.decode(RSA_PUBLIC).unwrap()[22..]);
    assert!(record_problems(&rsa_key(), &[format!("v=DKIM1; p={bare}")], false).is_empty());
    for (records, expected) in [
        (vec![good.clone()], &[][..]),
        (vec![], &["there is no such record"]),
        (
            vec![good.clone(), good.clone()],
            &["there are 2 records, and receivers may use any of them"],
        ),
        (vec!["v=DKIM1; k=ed25519; p=".to_owned()], &["the key is revoked: p is empty"]),
        (
            vec![record(&rsa_key())],
            &[
                "the published key does not match the private key",
                "the k= tag names a different key type",
            ],
        ),
        (
            vec![good.replace("DKIM1;", "DKIM2; h=sha1; s=tlsrpt; t=s:y;")],
            &[
                "the record does not begin with v=DKIM1",
                "the h= tag does not allow sha256",
                "the s= tag does not allow email",
                "t=y marks the key as in testing, so receivers ignore valid signatures",
            ],
        ),
    ] {
        assert_eq!(record_problems(&key, &records, false), expected, "{records:?}");
    }
    let reports = [good.replace("DKIM1;", "DKIM1; s=tlsrpt;")];
    assert_eq!(record_problems(&key, &reports, false), ["the s= tag does not allow email"]);
    assert!(record_problems(&key, &reports, true).is_empty());
}

/// The message of RFC 8463 A.3 with both of its signatures.
fn doubly_signed() -> String {
    let field = |algorithm: &str, selector: &str, value: &str| {
        format!(
            "DKIM-Signature: v=1; a={algorithm}; c=relaxed/relaxed;\r\n \
             d=football.example.com; i=@football.example.com;\r\n \
             q=dns/txt; s={selector}; t=1528637909; h=from : to : subject :\r\n \
             date : message-id : from : subject : date;\r\n \
             bh=2jUSOH9NhtVGCQWNr9BrIAPreKQjO6Sn7XIkfJVOzv8=;\r\n b={value}\r\n"
        )
    };
    let ed25519 = "/gCrinpcQOoIfuHNQIbq4pgh9kyIK3AQUdt9OdqQehSwhEIug4D11Bus\r\n \
        Fa3bT3FY5OsU7ZbnKELq+eXdp1Q1Dw==";
    let rsa = "F45dVWDfMbQDGHJFlXUNB2HKfbCeLRyhDXgFpEL8GwpsRe0IeIixNTe3\r\n \
        DhCVlUrSjV4BwcVcOF6+FF3Zo9Rpo1tFOeS9mPYQTnGdaSGsgeefOsk2Jz\r\n \
        dA+L10TeYt9BgDfQNZtKdN1WO//KgIqXP7OdEFE4LjFYNcUxZQ4FADY+8=";
    field("ed25519-sha256", "brisbane", ed25519) + &field("rsa-sha256", "test", rsa) + MESSAGE
}

/// Verifies each signature against the RFC's keys, or against the key record `other` if one is
/// given.
fn verify_message(message: &str, other: Option<&str>) -> Vec<(Verdict, String)> {
    let headers = Headers::parse(message.as_bytes());
    let keys = |signature: Signature| {
        let own = match signature.selector.as_str() {
            "brisbane" => record(&ed25519_key()),
            _ => record(&rsa_key()),
        };
        let texts = vec!["unrelated".to_owned(), other.map_or(own, str::to_owned)];
        (signature, Ok(texts))
    };
    let signatures: Vec<_> = signatures(&headers).into_iter().map(keys).collect();
    let body = &message.as_bytes()[headers.body_offset()..];
    let judgements = verify(&headers, body, &signatures, Timestamp(1_528_637_910_000));
    judgements.into_iter().map(|judged| (judged.verdict, judged.reason)).collect()
}

#[test]
fn the_rfc_test_vectors_verify() {
    let message = doubly_signed();
    let headers = Headers::parse(message.as_bytes());
    let found = signatures(&headers);
    let names: Vec<_> = found.iter().map(|one| one.record_name().unwrap()).collect();
    assert_eq!(
        names,
        ["brisbane._domainkey.football.example.com", "test._domainkey.football.example.com"]
    );
    assert_eq!(found[0].domain, "football.example.com");
    assert_eq!(found[0].shown, "/gCrinpc");
    assert_eq!(verify_message(&message, None), vec![(Verdict::Pass, String::new()); 2]);
    assert!(verify_message(MESSAGE, None).is_empty());
}

#[test]
fn keys_and_signatures_need_no_base64_padding() {
    let message = doubly_signed().replace("Dw==", "Dw").replace("+8=", "+8");
    assert_eq!(verify_message(&message, None), vec![(Verdict::Pass, String::new()); 2]);
    let unpadded = format!("v=DKIM1; k=ed25519; p={}", ED25519_PUBLIC.trim_end_matches('='));
    assert_eq!(verify_message(&message, Some(&unpadded))[0], (Verdict::Pass, String::new()));
    assert_eq!(record_problems(&ed25519_key(), &[unpadded], false), [""; 0]);
}

#[test]
fn modified_messages_and_unsuitable_keys_fail_verification() {
    let message = doubly_signed();
    let header = "the signature does not fit header and key";
    for (old, new, verdict, reason) in [
        ("hungry yet", "thirsty yet", Verdict::Fail, "the body was changed"),
        ("dinner ready", "lunch ready", Verdict::Fail, header),
        ("Suzie Q <", "Suzie <", Verdict::Fail, header),
        // `Subject` is oversigned, so adding another one breaks the signature.
        ("To: ", "Subject: x\r\nTo: ", Verdict::Fail, header),
        (
            "t=1528637909;",
            "t=1528637909; x=1528637909;",
            Verdict::Fail,
            "the signature has expired",
        ),
        ("q=dns/txt;", "q=dns/txt; l=9999;", Verdict::Fail, "the body was changed"),
        ("i=@football", "i=@x.football", Verdict::Fail, header),
        ("i=@football", "i=@badfootball", Verdict::PermError, "tag i is outside the domain"),
        ("from :", "x :", Verdict::PermError, "the author is not signed"),
        ("v=1", "v=2", Verdict::Neutral, "unknown version"),
        ("a=rsa-sha256", "a=rsa-sha1", Verdict::Policy, "rsa-sha1 proves nothing"),
        ("bh=2jUS", "bh=?", Verdict::Neutral, "tag bh is no Base64"),
        ("v=1;", "v=1; d=a.example;", Verdict::Neutral, "a tag stands twice"),
        ("s=test;", "s=te/st;", Verdict::Neutral, "bad domain or selector"),
        ("\r\n\r\nHi.", "\r\nno field\r\n\r\nHi.", Verdict::PermError, "the header is malformed"),
    ] {
        let changed = message.replace(old, new);
        assert_ne!(changed, message);
        assert_eq!(
            verify_message(&changed, None)[1],
            (verdict, reason.to_owned()),
            "{old} -> {new}"
        );
    }
    let good = record(&rsa_key());
    for (found, reason) in [
        ("v=spf1 -all", "there is no key"),
        ("v=DKIM1; p=", "the key is revoked"),
        ("v=DKIM1; k=ed25519; p=AAAA", "the key is of another kind"),
        ("v=DKIM1; h=sha1; p=AAAA", "the key does not allow sha256"),
        ("v=DKIM1; s=tlsrpt; p=AAAA", "the key is not for mail"),
        ("v=DKIM2; p=AAAA", "the record of the key has an unknown version"),
        ("p=A", "the key is no Base64"),
    ] {
        let expected = (Verdict::PermError, reason.to_owned());
        assert_eq!(verify_message(&message, Some(found))[1], expected, "{found}");
    }
    let strict = good.replace("v=DKIM1;", "v=DKIM1; t=s;");
    assert_eq!(verify_message(&message, Some(&strict))[1].0, Verdict::Pass);
    let below = message.replace("i=@football", "i=@x.football");
    let expected = (Verdict::PermError, "the key is not for domains below its own".to_owned());
    assert_eq!(verify_message(&below, Some(&strict))[1], expected);
    assert_eq!(verify_message(&message, Some("p=AAAA"))[1].0, Verdict::Fail);
}

#[test]
fn an_oversized_signature_field_is_not_parsed() {
    let tags: String = (0..5_000).map(|n| format!("t{n}=;")).collect();
    let message = format!("DKIM-Signature: {tags}\r\nFrom: a@b.example\r\n\r\nx\r\n");
    assert_eq!(verify_message(&message, None), [(Verdict::Neutral, "it is too long".to_owned())]);
}

#[test]
fn signed_messages_pass_verification() {
    let message = "To: a\r\nFrom:  b@c.example\r\nto: \r\n d\r\n\r\nx  y \r\n\r\n \r\n";
    for canon in [Canon::Simple, Canon::Relaxed] {
        for limits_body in [false, true] {
            let closed = ["Subject".to_owned()];
            let terms = SignatureOptions {
                headers_canon: canon,
                body_canon: canon,
                limits_body,
                ..options(&[], &closed)
            };
            let whole = signed(&terms, message).unwrap() + message;
            assert_eq!(verify_message(&whole, None), [(Verdict::Pass, String::new())], "{whole}");
            let longer = whole.clone() + "more\r\n";
            let expected = if limits_body { Verdict::Pass } else { Verdict::Fail };
            assert_eq!(verify_message(&longer, None)[0].0, expected, "{longer}");
            let titled = whole.replace("To: a", "Subject: z\r\nTo: a");
            assert_eq!(verify_message(&titled, None)[0].0, Verdict::Fail, "{titled}");
        }
    }
}

#[test]
fn the_number_of_verified_signatures_is_limited() {
    let message = "DKIM-Signature: v=1\r\n".repeat(50) + MESSAGE;
    let found = verify_message(&message, None);
    assert_eq!(found, vec![(Verdict::Neutral, "no tag a".to_owned()); 8]);
}
