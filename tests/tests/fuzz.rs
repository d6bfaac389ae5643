//! Fuzz tests for the parsers of untrusted input. With nearly valid input, no parser may panic or
//! take disproportionately long, and whatever it accepts must be consistent.
//!
//! `make fuzz` runs them for longer.

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_config::settings::{CertificateFile, Config};
use convoy_dns::tlsa::Tlsa;
use convoy_ingress::filter::{self, FilterDecision, hook, milter};
use convoy_mailauth::dkim;
use convoy_mailauth::spf::{SpfAnswer, SpfCheck, SpfInput, SpfQuery, Step};
use convoy_message::Envelope;
use convoy_message::address::{Address, ReversePath, split_path};
use convoy_message::headers::Headers;
use convoy_message::report::{self, ParsedReport, RECIPIENTS_MAX};
use convoy_smtp::command::Command;
use convoy_smtp::merge::{Batch, ExpandOptions, MergeCommand, MergeRecipient};
use convoy_smtp::server::{Greeting, HEADROOM_BYTES};
use convoy_tests::fuzz::{Corpus, feed};
use convoy_tls::cert::key;
use convoy_tls::dane;
use convoy_tls::mta_sts::Policy;
use convoy_tls::mta_sts::record::{Announced, announced};
use convoy_tls::suite::cipher;
use convoy_tlsrpt::mail::{Letter, compose};
use convoy_tlsrpt::{Failure, PolicyReport, Report, address, carry};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

#[test]
fn fuzz_mta_sts_policies() {
    let good = [
        "version: STSv1\nmode: enforce\nmx: mail.example.com\nmx: *.example.net\nmax_age: 604800\n",
        "version: STSv1\r\nmode: testing\r\nmx: a.b\r\nmax_age: 1\r\nx-y: z\r\n",
        "version: STSv1\nmode: none\nmax_age: 86400",
    ];
    let good = good.map(|text| text.as_bytes().to_vec());
    let words = [
        "version:",
        "STSv1",
        "mode:",
        "enforce",
        "testing",
        "none",
        "mx: ",
        "*.",
        "max_age: ",
        "\n",
        "\r\n",
        "99999999999",
        "xn--",
        "\u{fc}",
        ".",
        ":",
        "\t ",
    ];
    feed("policies", Corpus { valid: &good, words: &words }, |input| {
        let text = String::from_utf8_lossy(input);
        let Ok(policy) = Policy::parse(&text) else { return };
        let written = policy.lines().join("\n");
        assert_eq!(Policy::parse(&written).as_ref(), Ok(&policy), "{written}");
        for pattern in &policy.mx {
            let host = pattern.to_string().replacen("*.", "host.", 1);
            // Replacing the wildcard with a label can make the name too long to be valid.
            assert!(policy.matches(&host) || host.len() > 253, "{host} in {written}");
            assert!(!pattern.matches(&format!("a.b.{host}")), "{host} in {written}");
        }
    });
}

#[test]
fn fuzz_addresses() {
    let good = [
        "<user@example.com>",
        "<\"a \\\" b\"@example.com>",
        "<u+x=y@[192.0.2.1]>",
        "<u@[IPv6:2001:db8::1]>",
        "<gr\u{fc}n@b\u{fc}cher.example>",
        "<@relay.example:user@example.com>",
        "<postmaster>",
        "user@example.com",
        "<.u..ser.@example.com>",
        "\"u..ser\"@example.com",
    ];
    let good = good.map(|text| text.as_bytes().to_vec());
    let words = ["@", "<", ">", "\"", "\\", ".", "\r\n", "\r", "\n", "\0", " ", "[", "]", "\u{85}"];
    feed("addresses", Corpus { valid: &good, words: &words }, |input| {
        let text = String::from_utf8_lossy(input);
        let read = [Address::parse_path(&text), Address::parse(&text)];
        for address in read.into_iter().filter_map(Result::ok) {
            let written = address.to_string();
            assert_eq!(Address::parse(&written).as_ref(), Ok(&address), "{written:?}");
            // The address is written into an SMTP command, so nothing in it may end the line or the
            // path.
            let sent = address.standard();
            assert!(!sent.contains(char::is_control), "{sent:?}");
            let path = format!("<{sent}> SIZE=1");
            assert_eq!(split_path(&path), Some((&path[..sent.len() + 2], " SIZE=1")));
            let has_odd_dots = format!(".{}.", address.standard_local()).contains("..");
            assert!(sent.starts_with('"') || !has_odd_dots, "{sent:?}");
            // The quoted and unquoted forms denote the same mailbox.
            for same in [sent, address.unquoted()] {
                let read = Address::parse(&same).map(|same| same.mailbox());
                assert_eq!(read, Ok(address.mailbox()), "{written:?}");
            }
        }
    });
}

/// The input is an `XDFN` line, followed by the template that its values are substituted into.
#[test]
fn fuzz_mail_merge() {
    let good = [
        "XDFN name=\"Ann van Dyk\" *parts=1 city=Delft\r\nTo: [*to]\r\n\r\nDear [name] [[]x]\r\n",
        "XDFN a=\"say \"\"hi\"\"\" b=\\\"x *from=<> *envid=7\r\n[a][B][*envid][c]\r\n",
    ];
    let good = good.map(|text| text.as_bytes().to_vec());
    let words =
        ["XDFN ", "\"", "\\", " ", "=", "[", "]", "[[]", "[a]", "*", "*parts=", "1-3", ",", "\r\n"];
    let config = Config::from_text("host-name mx.example\n").expect("the configuration is valid");
    let settings = config.source([192, 0, 2, 1].into(), None, None);
    let Ok(Command::Mail(mail)) = Command::parse(b"MAIL FROM:<a@b.example>") else { panic!() };
    let Ok(Command::Rcpt(rcpt)) = Command::parse(b"RCPT TO:<c@d.example>") else { panic!() };
    feed("mail merge", Corpus { valid: &good, words: &words }, |input| {
        let end = input.windows(2).position(|two| two == b"\r\n").unwrap_or(input.len());
        let (line, text) = (&input[..end], input.get(end + 2..).unwrap_or_default());
        let Some(Ok(MergeCommand::Define(variables))) = MergeCommand::parse(line) else { return };
        // The values are written into headers, so they must not contain line breaks.
        assert!(variables.iter().all(|(_, value)| !value.contains(char::is_control)));
        let one = MergeRecipient { rcpt: rcpt.clone(), sender: mail.path.clone(), variables };
        let batch = Batch {
            greeting: Greeting { name: "c".to_owned(), esmtp: true },
            settings: settings.clone(),
            tls: None,
            user: None,
            mail: mail.clone(),
            recipients: vec![one],
            parts: BTreeMap::from([(1, text.to_vec().into())]),
            has_names: true,
        };
        for expands_undefined in [true, false] {
            let terms = ExpandOptions { date: "today".to_owned(), expands_undefined };
            let one = &batch.recipients[0];
            let whole = batch.message(one, &terms, 0).body;
            let bytes = (whole.len() - HEADROOM_BYTES) as u64;
            // Only header lines that have become blank are missing.
            let may_drop = |part: &[u8]| {
                let mut starts = part.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_start);
                starts.any(|line| line.starts_with(b"["))
            };
            let expanded = batch.text_bytes(one, &terms);
            assert!(
                expanded == bytes
                    || expanded > bytes && batch.parts.values().any(|it| may_drop(it))
            );
            assert!(whole.starts_with(&batch.header(one, &terms).body));
            let lines = |text: &[u8]| text.iter().filter(|byte| **byte == b'\n').count();
            let copies = if batch.missing_part().is_some() { 0 } else { lines(text) };
            let dropped = usize::try_from(expanded - bytes).unwrap();
            assert!(lines(&whole) + dropped >= copies, "a line was lost");
        }
    });
}

#[test]
fn fuzz_mta_sts_and_tlsrpt_records() {
    let good = [
        "v=STSv1; id=20160831085700Z;",
        "v=TLSRPTv1;rua=mailto:reports@example.com,https://r.example.com:8443/v1?x=1",
        "v=TLSRPTv1; rua=mailto:a%2Cb@example.com?subject=x",
    ];
    let good = good.map(|text| text.as_bytes().to_vec());
    let words = [
        "v=STSv1;",
        "id=",
        ";",
        "v=TLSRPTv1",
        "rua=",
        "mailto:",
        "https://",
        "%",
        "%0d",
        "@",
        ",",
        "?",
        "#",
        "/",
        ":",
        "[",
        "\u{20ac}",
    ];
    feed("records", Corpus { valid: &good, words: &words }, |input| {
        let text = String::from_utf8_lossy(input);
        if let Announced::Version(id) = announced([&*text]) {
            assert!((1..=32).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_alphanumeric()));
        }
        for place in address::places([&*text]) {
            let written = place.to_string();
            assert!(!written.contains(['\r', '\n', ' ', '<', '>']), "{written:?}");
        }
    });
}

/// Every TXT query returns the fuzzed policy, so includes recurse, and every host exists.
#[test]
fn fuzz_spf_policies() {
    let good = [
        "v=spf1 ip4:192.0.2.0/24 ip6:2001:db8::/32 a mx/24//64 ptr ~all",
        "v=spf1 include:_spf.%{d2} exists:%{ir}.%{v}._spf.%{o} ?a:%{H}.example -all",
        "v=spf1 mx:x.example ptr:%{l1r-+}.example redirect=%{d} exp=why.%{d}",
    ];
    let good = good.map(|text| text.as_bytes().to_vec());
    let words = [
        "v=spf1 ",
        "include:",
        "redirect=",
        "exists:",
        "ptr",
        "a:",
        "mx",
        "ip4:",
        "ip6:",
        "all",
        "exp=",
        " ",
        "-",
        "~",
        "?",
        "+",
        "/",
        "//",
        "%{",
        "}",
        "%%",
        "%_",
        "%-",
        "%{s}",
        "%{i9r}",
        "0",
        "99999999999999999999999",
        ".",
        "\u{fc}",
        "=",
    ];
    let Ok(Command::Mail(mail)) = Command::parse(b"MAIL FROM:<a-b@c.example>") else { panic!() };
    feed("SPF", Corpus { valid: &good, words: &words }, |input| {
        let text = String::from_utf8_lossy(input).into_owned();
        let facts = SpfInput::new([192, 0, 2, 1].into(), "helo.example", &mail.path);
        let (mut check, mut step) = SpfCheck::begin(facts, 2);
        // The evaluation must end within SPF's query limit: ten terms with ten hosts each, plus the
        // query for the policy itself.
        for _ in 0..=120 {
            let answer = match step {
                Step::Done(_) => return,
                Step::Ask(SpfQuery::Texts(_)) => SpfAnswer::Texts(vec![text.clone()]),
                Step::Ask(SpfQuery::Addresses { host: name, .. }) => {
                    assert!(name.len() <= 253, "{name}");
                    SpfAnswer::Addresses(vec![[198, 51, 100, 1].into()])
                }
                Step::Ask(SpfQuery::Exchangers(_) | SpfQuery::Names(_)) => {
                    SpfAnswer::Texts(vec!["host.c.example".to_owned(); 10])
                }
            };
            step = check.answer(answer);
        }
        panic!("the SPF check exceeds its DNS query limit");
    });
}

/// The input is a message header, followed after the first blank line by the key's DNS record.
#[test]
fn fuzz_dkim_signatures() {
    let good = [
        "DKIM-Signature: v=1; a=rsa-sha256; c=relaxed/simple; d=a.example; s=x; i=@b.a.example;\r\n \
         t=1; x=9999999999; l=2; q=dns/txt; h=from : to : from; bh=AAAA;\r\n b=AAAA\r\n\
         From: a@a.example\r\nTo: b\r\n\r\nv=DKIM1; k=rsa; h=sha256; s=email; t=s; p=AAAA",
        "dkim-signature:v=1;a=ed25519-sha256;d=a.example;s=x;h=from;\r\n\tbh=47DEQpj8HBSa+/TImW+5\
         JCeuQeRkm5NMpJWZG3hSuFU=;b=\r\nfrom:a\r\n\r\np=11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=",
    ];
    let good = good.map(|text| text.as_bytes().to_vec());
    let words =
        ["DKIM-Signature:", ";", "=", "b=", "h=", ":", "from", "\r\n", "\r\n ", "l=0", "x="];
    feed("DKIM", Corpus { valid: &good, words: &words }, |input| {
        let headers = Headers::parse(input);
        let rest = &input[headers.body_offset()..];
        let keys = || Ok(vec![String::from_utf8_lossy(rest).into_owned()]);
        let found = dkim::signatures(&headers).into_iter().map(|one| (one, keys()));
        let found: Vec<_> = found.collect();
        for (signature, _) in &found {
            // The selector and domain are used in a DNS query and in a header.
            let name = signature.record_name().unwrap_or_default();
            assert!(name.bytes().all(|byte| byte.is_ascii_graphic()), "{name:?}");
        }
        assert_eq!(dkim::verify(&headers, rest, &found, Timestamp(0)).len(), found.len());
    });
}

fn report() -> Report {
    Report {
        organization: "Sender".to_owned(),
        start: "2026-11-24T00:00:00Z".to_owned(),
        end: "2026-11-24T23:59:59Z".to_owned(),
        contact: "tls@sender.test".to_owned(),
        id: "a@sender.test".to_owned(),
        policies: vec![PolicyReport {
            kind: "sts".to_owned(),
            strings: vec!["version: STSv1".to_owned()],
            domain: "receiver.test".to_owned(),
            mx_hosts: vec!["*.receiver.test".to_owned()],
            successful: 3,
            failed: 1,
            failures: vec![Failure {
                result: "certificate-expired".to_owned(),
                sending_ip: "192.0.2.1".to_owned(),
                count: 1,
                ..Failure::default()
            }],
        }],
    }
}

#[test]
fn fuzz_tls_reports() {
    let report = report();
    let letter = Letter {
        report: &report,
        domain: "receiver.test",
        submitter: "mx.sender.test",
        from: "tls@sender.test",
        to: "reports@receiver.test",
        date: "Wed, 25 Nov 2026 00:10:00 +0000",
        start: 1_795_478_400,
        end: 1_795_564_799,
    };
    let json = report.to_json().to_string().into_bytes();
    let good = [json, carry::pack(&report), compose(&letter)];
    let words = [
        "{",
        "}",
        "[",
        "]",
        "\"",
        ":",
        ",",
        "null",
        "-1",
        "1e999",
        "\"policies\":",
        "\\u0000",
        "\r\n",
        "\r\n\r\n",
        "--=_",
        "Content-Type: application/tlsrpt+gzip\r\n",
        "base64",
        "\x1f",
    ];
    feed("reports", Corpus { valid: &good, words: &words }, |input| {
        let Ok(read) = carry::open(input) else { return };
        assert_eq!(carry::open(&carry::pack(&read)).as_ref(), Ok(&read));
        assert_eq!(Report::from_json(&read.to_json()).as_ref(), Ok(&read));
    });
}

const FIXTURES_READABLE: &str = "the report fixtures are readable";

/// Sample bounces and complaints from other servers.
fn bounces_and_complaints() -> Vec<Vec<u8>> {
    let directory =
        convoy_tests::package_directory().join("../node/crates/message/src/report/fixtures");
    let mut files: Vec<_> = std::fs::read_dir(directory)
        .expect(FIXTURES_READABLE)
        .map(|file| file.expect(FIXTURES_READABLE))
        .collect();
    files.sort_by_key(std::fs::DirEntry::path);
    let text =
        |file: std::fs::DirEntry| std::fs::read_to_string(file.path()).expect(FIXTURES_READABLE);
    files.into_iter().map(|file| text(file).replace('\n', "\r\n").into_bytes()).collect()
}

#[test]
fn fuzz_bounces_and_complaints() {
    let good = bounces_and_complaints();
    assert!(good.len() > 15, "only {} reports were found", good.len());
    let words = [
        "\r\n",
        "\r\n\r\n",
        "\r\n--",
        "--\r\n",
        "Content-Type: multipart/report; boundary=\"b\"\r\n\r\n--b\r\n",
        "Content-Type: message/delivery-status\r\n\r\n",
        "Content-Type: message/feedback-report\r\n\r\n",
        "Content-Transfer-Encoding: base64\r\n",
        "Content-Transfer-Encoding: quoted-printable\r\n",
        "Final-Recipient: rfc822; ",
        "Original-Rcpt-To: ",
        "Action: ",
        "Status: 5.",
        "X-Failed-Recipients: ",
        "Hi. This is the ",
        "had permanent fatal errors -----",
        "(reason: ",
        "550 5.1.1 ",
        "<a@b.example>",
        ">:",
        "=",
        "\"",
        "\\",
        "\0",
        "\u{fc}",
    ];
    let is_fact = |text: &str| text.chars().count() <= 2100 && !text.contains(char::is_control);
    let is_address = |text: &str| text.is_empty() || Address::parse(text).is_ok();
    let names = ["Subject", "X-Campaign", "Received"].map(str::to_owned);
    feed("bounces and complaints", Corpus { valid: &good, words: &words }, |input| {
        let (recipients, original) = match report::read(input) {
            ParsedReport::Delivery(report) => {
                assert!(!report.recipients.is_empty());
                let facts = report.recipients.iter();
                for fact in
                    facts.flat_map(|one| [&one.diagnostic, &one.mta, &one.original_recipient])
                {
                    assert!(is_fact(fact), "{fact:?}");
                }
                assert!(is_fact(&report.envid) && is_fact(&report.reporting_mta));
                let recipients = report.recipients.into_iter().map(|one| one.recipient);
                (recipients.collect::<Vec<_>>(), report.original)
            }
            ParsedReport::Complaint(complaint) => {
                assert!(is_fact(&complaint.user_agent) && is_fact(&complaint.source_ip));
                assert!(is_address(&complaint.sender), "{}", complaint.sender);
                (complaint.recipients, complaint.original)
            }
            ParsedReport::Broken(..) | ParsedReport::Other => return,
        };
        assert!(recipients.len() <= RECIPIENTS_MAX);
        assert!(recipients.iter().all(|text| is_address(text)), "{recipients:?}");
        assert!(original.values(&names).iter().all(|(_, value)| is_fact(value)));
    });
}

#[test]
fn fuzz_cipher_lists() {
    let good = ["HIGH:!ADH:@STRENGTH", "ECDHE-RSA-AES128-GCM-SHA256:AESGCM+aECDSA:-AES256:+AES"];
    let good = good.map(|text| text.as_bytes().to_vec());
    let words = [
        ":",
        ",",
        ";",
        " ",
        "+",
        "-",
        "!",
        "@STRENGTH",
        "@SECLEVEL=2",
        "DEFAULT",
        "ALL",
        "AES256",
        "CHACHA20",
        "aRSA",
        "MEDIUM",
        "SUITEB128",
        "TLS_AES_128_GCM_SHA256",
    ];
    feed("ciphers", Corpus { valid: &good, words: &words }, |input| {
        let text = String::from_utf8_lossy(input);
        for selection in [cipher::select(&text), cipher::select_tls13(Some(&text))] {
            // A cipher list that selects nothing must be rejected, because an empty selection would
            // fall back to a wider set of ciphers.
            assert!(selection.is_err() || !selection.unwrap().suites.is_empty(), "{text:?}");
        }
    });
}

/// A certificate with its key: unencrypted, and in two encrypted formats with the password
/// `secret`.
const KEYS: &[&[u8]] = &[
    include_bytes!("../fuzz/plain.pem"),
    include_bytes!("../fuzz/pkcs8-encrypted.pem"),
    include_bytes!("../fuzz/rfc1421-encrypted.pem"),
];

#[test]
fn fuzz_keys() {
    let good: Vec<Vec<u8>> = KEYS.iter().map(|pem| pem.to_vec()).collect();
    let words = [
        "-----BEGIN ",
        "-----END ",
        "PRIVATE KEY-----\n",
        "CERTIFICATE-----\n",
        "RSA ",
        "EC ",
        "Proc-Type: 4,ENCRYPTED\n",
        "DEK-Info: ",
        "AES-256-CBC,",
        "DES-CBC,",
        "00",
        "\n",
        "MII",
    ];
    let directory = tempfile::tempdir().unwrap();
    let file = CertificateFile {
        path: directory.path().join("key.pem"),
        password: Some("secret".to_owned()),
    };
    for key in &good {
        std::fs::write(&file.path, key).unwrap();
        assert!(key::load(&file).is_ok());
    }
    feed("keys", Corpus { valid: &good, words: &words }, |input| {
        std::fs::write(&file.path, input).unwrap();
        if let Ok(loaded) = key::load(&file) {
            assert!(!loaded.certified.cert.is_empty());
        }
    });
}

#[test]
fn fuzz_tlsa_records() {
    let certificate = CertificateDer::from_pem_slice(KEYS[0]).unwrap();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02X}")).collect::<String>();
    let good = [
        format!("3 1 1 {}", "AB".repeat(32)),
        format!("2 0 2 {}", "00".repeat(64)),
        format!("3 0 0 {}", hex(&certificate)),
    ];
    let good = good.map(String::into_bytes);
    let words = ["3 ", "2 ", "1 ", "0 ", "255 ", "30", "82", "FF", " ", "\t", "256", "x"];
    feed("tlsa", Corpus { valid: &good, words: &words }, |input| {
        let text = String::from_utf8_lossy(input);
        let Ok(record) = text.parse::<Tlsa>() else { return };
        assert_eq!(record.to_string().parse(), Ok(record.clone()), "{text:?}");
        let selected = dane::select(std::slice::from_ref(&record));
        assert!(selected.len() == usize::from(dane::is_usable(&record)), "{text:?}");
        if record.matching == 0 && dane::matches_certificate(&record, &certificate) {
            let part = certificate.windows(record.data.len()).any(|part| part == record.data);
            assert!(part, "{text:?}");
        }
    });
}

/// Whatever a filter answers, its changes leave one well-formed header, and its reason is printable.
fn check_verdict(verdict: &FilterDecision) {
    if let FilterDecision::Accept(changes) | FilterDecision::Hold(changes, _) = verdict {
        let header = filter::header::edited(FILTERED_HEADER, &changes.headers);
        let parsed = Headers::parse(&header);
        assert_eq!(parsed.section(), &*header);
        assert!(parsed.fields().count() <= 2 + changes.headers.len());
    }
    if let FilterDecision::Hold(_, reason)
    | FilterDecision::Defer(reason)
    | FilterDecision::Reject(reason) = verdict
    {
        assert!(!reason.contains(char::is_control), "{reason:?}");
    }
}

const FILTERED_HEADER: &[u8] = b"Subject: a\r\nTo: b\r\n";

#[test]
fn fuzz_milter_replies() {
    let packet = |data: &[u8]| [&(data.len() as u32).to_be_bytes(), data].concat();
    let options = packet(b"O\0\0\0\x06\0\0\0\xff\0\x0f\xf0\x80");
    let answers: [&[&[u8]]; 3] = [
        &[b"hA\0b\n\tc\0", b"m\0\0\0\x01Subject\0d\0", b"i\0\0\0\0E\0f\0", b"a"],
        &[b"p", b"bnew body", b"qvirus\0", b"m\0\0\0\x01To\0\0", b"c"],
        &[b"y554-5.7.1 a\r\n554 5.7.1 b\0"],
    ];
    let good = answers
        .map(|all| options.iter().copied().chain(all.iter().flat_map(|one| packet(one))).collect());
    let envelope = &Envelope::new(MessageId(1), Timestamp(0), ReversePath::Null, Vec::new());
    let (header, body, name) = (FILTERED_HEADER, b"text\r\n", "a");
    let message =
        filter::Message { envelope, header, body, source: name, vmta: name, host_name: name };
    let words = ["\0", "\n", "\r", "\r\n", " ", ":", "\0\0\0\x01c", "\0\0\0\x01s", "%%"];
    feed("milter", Corpus { valid: &good, words: &words }, |input| {
        let mut session = milter::Session::new(message);
        session.receive(input);
        if let Ok(milter::Next::Done(verdict)) = session.poll(&mut Vec::new()) {
            check_verdict(&verdict);
        }
    });
}

#[test]
fn fuzz_hook_responses() {
    let good = [
        r#"{"action":"hold","reason":"a","vmta":"b","headers":[{"op":"set","name":"To","value":"c\n d"}]}"#,
        r#"{"action":"accept","headers":[{"op":"add","name":"A","value":"b"},{"op":"remove","name":"To"}]}"#,
        r#"{"action":"reject","reason":"spam"}"#,
    ];
    let good = good.map(|text| text.as_bytes().to_vec());
    let words = [r"\n", r"\r", r"\u0000", r"\t", " ", ":", "\"", "null", "[", "{", "\u{fc}"];
    feed("hook", Corpus { valid: &good, words: &words }, |input| {
        if let Ok(verdict) =
            hook::verdict(&hook::HookResponse { status: 200, body: input.to_vec() })
        {
            check_verdict(&verdict);
        }
    });
}
