use std::path::Path;

use convoy_base::id::Locator;
use convoy_tls::cert::dkim_keys;
use convoy_tlsrpt::{Report, mail};

use super::testing::queue;
use super::*;
use crate::testing::{GROUP, Message};

/// A configuration with a new key for `mta.example`, and with `lines` applied to all domains.
fn config(directory: &Path, lines: &str) -> Arc<Config> {
    let path = directory.join("key.pem").display().to_string();
    let mut openssl = std::process::Command::new("openssl");
    let made = openssl.args(["genrsa", "-out", &path, "2048"]).output();
    assert!(made.expect("this test needs the openssl command").status.success());
    with_key(&path, lines)
}

/// A configuration with the existing key at `path`, and with `lines` applied to all domains.
fn with_key(path: &str, lines: &str) -> Arc<Config> {
    let text = format!("domain-key s1,mta.example,{path}\n<domain *>\n{lines}</domain>\n");
    let mut config = Config::from_text(&text).unwrap();
    let (keys, warnings) = dkim_keys::load(&config);
    assert!(warnings.is_empty(), "{warnings:?}");
    config.signing_keys = keys;
    Arc::new(config)
}

/// Signs a message stored at log position `index`.
fn sign(signer: &Signer, config: &Arc<Config>, index: u64, text: &[u8], at: u64) -> Signatures {
    sign_sent(signer, config, index, (text, None), at)
}

/// Signs a message that is sent with a rewritten header section.
fn sign_sent(
    signer: &Signer,
    config: &Arc<Config>,
    index: u64,
    (text, section): (&[u8], Option<&HeaderSection>),
    at: u64,
) -> Signatures {
    let locator = Locator { group: GROUP, index, slot: 0 };
    let stored = Message::default().stored(locator, Timestamp(at));
    let settings = (Arc::clone(config), config.queue("x.example", "v1"));
    let message = Bytes::copy_from_slice(text);
    let input = signer.input(settings, &queue(), &stored, &message, section);
    input.map(|input| signer.sign(&input, None, Timestamp(at))).unwrap_or_default()
}

fn tag(fields: &str, name: &str) -> Option<String> {
    let plain: String = fields.split_once(':')?.1.split_whitespace().collect();
    let value = |tag: &str| Some(tag.split_once('=').filter(|(n, _)| *n == name)?.1.to_owned());
    plain.split(';').find_map(value)
}

#[test]
fn a_signature_is_reused_until_its_key_or_a_signed_field_changes() {
    let directory = tempfile::tempdir().unwrap();
    let (first, signer) = (config(directory.path(), "dkim-sign yes\n"), Signer::default());
    let text = b"From: a@mta.example\r\n\r\nhello\r\n";
    let signed = sign(&signer, &first, 1, text, 5_000).fields;
    let message = Locator { group: GROUP, index: 1, slot: 0 };
    signer.keep_deferred(message);
    // The private-key operation is deterministic, so only a marked signature shows the reuse.
    signer.reuse.lock().overwrite_signatures(message, b"mark");
    assert_eq!(tag(&sign(&signer, &first, 1, text, 9_000).fields, "b").unwrap(), "bWFyaw==");
    assert_eq!(sign(&signer, &first, 2, text, 9_000).fields, signed);
    let changed = b"From: b@mta.example\r\n\r\nhello\r\n";
    let second = config(directory.path(), "dkim-sign yes\n");
    for (config, text) in [(&first, changed), (&second, text)] {
        let fresh = sign(&Signer::default(), config, 1, text, 0).fields;
        assert_eq!(sign(&signer, config, 1, text, 0).fields, fresh);
    }
}

#[test]
fn each_attempt_is_signed_with_its_time_but_the_body_is_hashed_once() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path(), "dkim-sign yes\ndkim-add-timestamp yes\n");
    let signer = Signer::default();
    let text = b"From: a@mta.example\r\n\r\nhello\r\n";
    let first = sign(&signer, &config, 1, text, 5_000).fields;
    // Stored bodies never change. Pass a different one here: an unchanged hash proves that the
    // cache was used.
    let other = b"From: a@mta.example\r\n\r\nolleh\r\n";
    let second = sign(&signer, &config, 1, other, 9_000).fields;
    let third = sign(&signer, &config, 2, other, 9_000).fields;
    let times = [&first, &second, &third].map(|fields| tag(fields, "t").unwrap());
    assert_eq!(times, ["5", "9", "9"]);
    let hashes = [&first, &second, &third].map(|fields| tag(fields, "bh").unwrap());
    assert!(hashes[0] == hashes[1] && hashes[1] != hashes[2], "{hashes:?}");
    assert_eq!(signer.counts(), (3, 0));
}

#[test]
fn the_signature_covers_the_rewritten_headers() {
    let directory = tempfile::tempdir().unwrap();
    let always = config(directory.path(), "dkim-sign yes\n");
    let key = directory.path().join("key.pem").display().to_string();
    let asked = with_key(&key, "dkim-sign if-x-dkim-options-present\n");
    let signer = Signer::default();
    let stored = b"X-DKIM-Options: s=s1\r\nFrom: a@b.example\r\nSubject: x\r\n\r\nhello\r\n";
    let sent = b"From: a@mta.example\r\n\r\nhello\r\n";
    let section = HeaderSection {
        text: Bytes::copy_from_slice(&sent[..sent.len() - 7]),
        rest: stored.len() - 7,
    };
    let signed = sign_sent(&signer, &asked, 1, (stored, Some(&section)), 0).fields;
    assert_eq!(signed, sign(&signer, &always, 2, sent, 0).fields);
    assert_eq!(tag(&signed, "d").as_deref(), Some("mta.example"));

    let broken = b"From: a@mta.example\r\nno field\r\n";
    let section = HeaderSection { text: Bytes::from_static(b"From: a@mta.example\r\n"), rest: 21 };
    let unsigned = sign_sent(&signer, &always, 3, (broken, Some(&section)), 0);
    assert_eq!(unsigned.fields, "", "{:?}", unsigned.lines());
}

#[test]
fn missing_signatures_are_counted_and_reported() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path(), "dkim-sign yes\n");
    let signer = Signer::default();
    for (text, reason) in [
        (&b"From: a@b.example\r\n\r\n"[..], "no domain-key matches b.example"),
        (b"From: nobody\r\n\r\n", "neither Sender nor From has an address with a domain"),
        (b"From: a@[192.0.2.1]\r\n\r\n", "neither Sender nor From has an address with a domain"),
        (b"Sender: a@mta.example\r\n\r\n", "the message has no From field"),
    ] {
        let signatures = sign(&signer, &config, 1, text, 0);
        assert_eq!(signatures.fields, "");
        assert_eq!(signatures.lines(), [format!("dkim:not signed: {reason}")]);
    }
    assert_eq!(signer.counts(), (0, 4));
    assert_eq!(signer.unsigned()[..3], [("no-key", 1, 0), ("no-from", 3, 0), ("bad-key", 0, 0)]);
}

#[test]
fn from_signs_before_sender_unless_the_identity_says_otherwise() {
    let directory = tempfile::tempdir().unwrap();
    config(directory.path(), "");
    let path = directory.path().join("key.pem").display().to_string();
    let (sender_first, fallback) =
        ("dkim-identity sender-or-from", "dkim-identity-fallback c@mta.example");
    for (line, from, sender, expected) in [
        ("", "mta", "x", Some("from@mta.example")),
        ("", "mta", "mta", Some("from@mta.example")),
        ("", "x", "mta", Some("sender@mta.example")),
        ("", "x", "y", None),
        (sender_first, "mta", "mta", Some("sender@mta.example")),
        (sender_first, "mta", "x", Some("from@mta.example")),
        ("dkim-identity c@mta.example", "mta", "mta", Some("c@mta.example")),
        (fallback, "x", "mta", Some("sender@mta.example")),
        (fallback, "x", "y", Some("c@mta.example")),
    ] {
        let config = with_key(&path, &format!("dkim-sign yes\n{line}\n"));
        let text = format!("Sender: sender@{sender}.example\r\nFrom: from@{from}.example\r\n\r\n");
        let signatures = sign(&Signer::default(), &config, 1, text.as_bytes(), 0);
        assert_eq!(tag(&signatures.fields, "i").as_deref(), expected, "{line} {text}");
    }
}

#[test]
fn a_named_key_and_an_explicit_fallback_put_sender_first() {
    let directory = tempfile::tempdir().unwrap();
    config(directory.path(), "");
    let path = directory.path().join("key.pem").display().to_string();
    let any = format!("dkim-sign yes\n</domain>\ndomain-key s2,*,{path}\n<domain y.example>");
    let fallback = |prefix: &str, order: &str| {
        format!(
            "{prefix}-sign yes\n{prefix}-identity c@x.example\n{prefix}-identity-fallback {order}"
        )
    };
    for (lines, from, sender, expected) in [
        (any.clone(), "x", "mta", "sender@mta.example"),
        (any.clone(), "mta", "x", "from@mta.example"),
        (any, "x", "y", "from@x.example"),
        (fallback("dkim", "sender-or-from"), "mta", "mta", "sender@mta.example"),
        (fallback("second-dkim", "sender-or-from"), "mta", "mta", "sender@mta.example"),
        (fallback("dkim", "from-or-sender"), "mta", "mta", "from@mta.example"),
    ] {
        let config = with_key(&path, &format!("dkim-sign no\n{lines}\n"));
        let text = format!("Sender: sender@{sender}.example\r\nFrom: from@{from}.example\r\n\r\n");
        let signatures = sign(&Signer::default(), &config, 1, text.as_bytes(), 0);
        assert_eq!(tag(&signatures.fields, "i").as_deref(), Some(expected), "{lines} {text}");
    }
}

#[test]
fn strict_from_requires_a_key_for_the_exact_from_domain() {
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path(), "dkim-sign yes\ndkim-identity strict-from\n");
    let signer = Signer::default();
    for (text, domain) in [
        (&b"Sender: a@x.example\r\nFrom: a@mta.example\r\n\r\n"[..], Some("mta.example")),
        (b"Sender: a@mta.example\r\nFrom: a@x.example\r\n\r\n", None),
        (b"From: a@news.mta.example\r\n\r\n", None),
    ] {
        let signatures = sign(&signer, &config, 1, text, 0);
        let signing = tag(&signatures.fields, "d");
        assert_eq!(signing.as_deref(), domain, "{:?}", signatures.lines());
    }
}

#[test]
fn tls_reports_are_always_signed_without_a_body_limit() {
    let report = Report { id: "1@mta.example".to_owned(), ..Report::default() };
    let text = mail::compose(&mail::Letter {
        report: &report,
        domain: "x.example",
        submitter: "mta.example",
        from: "postmaster@mta.example",
        to: "reports@x.example",
        date: "Thu, 1 Jan 2026 00:00:00 +0000",
        start: 0,
        end: 1,
    });
    let directory = tempfile::tempdir().unwrap();
    let config = config(directory.path(), "dkim-sign no\ndkim-add-body-limit yes\n");
    let signer = Signer::default();
    let signatures = sign(&signer, &config, 1, &text, 0);
    assert_eq!(tag(&signatures.fields, "d").as_deref(), Some("mta.example"));
    assert_eq!(tag(&signatures.fields, "l"), None);
    let covered = tag(&signatures.fields, "h").unwrap();
    for field in ["TLS-Report-Domain", "TLS-Report-Submitter", "From", "Subject"] {
        assert!(covered.split(':').any(|name| name == field), "{covered}");
    }
    let other = sign(&signer, &config, 2, b"From: a@mta.example\r\n\r\n", 0);
    assert_eq!(other.fields, "");
}

#[test]
fn only_mail_that_gets_a_signature_needs_a_worker() {
    let stored =
        Message::default().stored(Locator { group: GROUP, index: 1, slot: 0 }, Timestamp(0));
    for (line, field, expected) in [
        ("dkim-sign no", "X-DKIM-Options", false),
        ("dkim-sign yes", "Subject", true),
        ("dkim-sign if-x-dkim-options-present", "Subject", false),
        ("dkim-sign if-x-dkim-options-present", "X-DKIM-Options", true),
    ] {
        let config =
            Arc::new(Config::from_text(&format!("<domain *>\n{line}\n</domain>\n")).unwrap());
        let (settings, text) = (config.queue("x.example", "v1"), format!("{field}: s=1\r\n\r\n"));
        let input =
            Signer::default().input((config, settings), &queue(), &stored, &text.into(), None);
        assert_eq!(input.is_some(), expected, "{line}, {field}");
    }
}

#[test]
fn only_a_key_over_2048_bits_is_large() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("key.pem").display().to_string();
    for (bits, is_large) in [("2048", false), ("3072", true)] {
        let mut openssl = std::process::Command::new("openssl");
        assert!(openssl.args(["genrsa", "-out", &path, bits]).output().unwrap().status.success());
        let config = with_key(&path, "dkim-sign yes\n");
        let locator = Locator { group: GROUP, index: 1, slot: 0 };
        let stored = Message::default().stored(locator, Timestamp(0));
        let settings = (Arc::clone(&config), config.queue("x.example", "v1"));
        let message = Bytes::from_static(b"From: a@mta.example\r\n\r\nhello\r\n");
        let input = Signer::default().input(settings, &queue(), &stored, &message, None).unwrap();
        assert_eq!(Signer::default().has_large_key(&input), is_large, "{bits}");
    }
}
