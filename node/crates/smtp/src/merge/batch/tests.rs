//! Tests of the messages that a merge expands to.

use convoy_config::settings::Config;
use proptest::prelude::*;

use super::*;
use crate::command::Command;
use crate::merge::{MergeCommand, ScannedTemplate, SizeCheck};

fn mail(line: &str) -> MailFrom {
    match MergeCommand::parse(line.as_bytes()) {
        Some(Ok(MergeCommand::Begin(mail))) => mail,
        other => panic!("{other:?}"),
    }
}

fn rcpt(address: &str) -> RcptTo {
    match Command::parse(format!("RCPT TO:<{address}>").as_bytes()) {
        Ok(Command::Rcpt(rcpt)) => rcpt,
        other => panic!("{other:?}"),
    }
}

/// Builds a merge for the single recipient Ann, with these variables.
fn batch(begin: &str, variables: &str, parts: &[(u16, &str)]) -> Batch {
    let mail = mail(begin);
    let variables = match variables {
        "" => Variables::default(),
        text => Variables::parse(text).unwrap(),
    };
    let ann = MergeRecipient::new(&mail, mail.verp, rcpt("ann@c.example"), variables).unwrap();
    let config = Config::from_text("host-name mx.example\n").unwrap();
    let part = |(number, text): &(u16, &str)| (*number, Bytes::copy_from_slice(text.as_bytes()));
    Batch {
        greeting: Greeting { name: "client.example".to_owned(), esmtp: true },
        settings: config.source([192, 0, 2, 1].into(), None, None),
        tls: None,
        user: None,
        mail,
        recipients: vec![ann],
        parts: parts.iter().map(part).collect(),
        has_names: true,
    }
}

fn terms(expands_undefined: bool) -> ExpandOptions {
    ExpandOptions { date: "Thu, 1 Jan 1970 00:00:00 +0000".to_owned(), expands_undefined }
}

const BEGIN: &str = "XMRG FROM:<news@b.example> ENVID=e1";

#[test]
fn variables_are_expanded_once_and_not_recursively() {
    let check = |variables: &str, text: &str, expected: &str| {
        let batch = batch(BEGIN, variables, &[(1, text)]);
        let (ann, terms) = (&batch.recipients[0], terms(true));
        let bytes = batch.text_bytes(ann, &terms);
        let body = batch.message(ann, &terms, bytes).body;
        assert_eq!(String::from_utf8_lossy(&body[HEADROOM_BYTES..]), expected);
        assert_eq!(bytes, expected.len() as u64, "{text:?}");
        assert_eq!(SizeCheck::new(&batch, &terms, bytes).add(ann), Ok(bytes), "{text:?}");
    };
    check("Name=Ann", "Dear [NAME][what]!", "Dear Ann!");
    check("a=[b] b=x", "[a] [[]b]", "[b] [b]");
    check("", "[*to] [*from] [*envid] [*priority]", "ann@c.example news@b.example e1 50");
    check("", "[*date]|[*jobid]|[*what]|", "Thu, 1 Jan 1970 00:00:00 +0000|||");
    check("*envid=e2 *jobid=j *from=<>", "[*envid][*jobid][*from]", "e2j");
}

#[test]
fn undefined_variables_can_be_left_as_written() {
    let batch = batch(BEGIN, "a=1", &[(1, "[a] [Endif] [*vmta]")]);
    let (ann, terms) = (&batch.recipients[0], terms(false));
    let body = batch.message(ann, &terms, 0).body;
    assert_eq!(&body[HEADROOM_BYTES..], b"1 [Endif] ");
    assert_eq!(batch.text_bytes(ann, &terms), 10);
}

#[test]
fn recipients_get_their_selected_parts() {
    let parts = [(1, "A: [x]\r\n"), (2, "\r\ntwo\r\n"), (3, "B: b\r\n\r\nthree\r\n")];
    let check = |variables: &str, whole: &str, header: &str| {
        let batch = batch(BEGIN, variables, &parts);
        let (ann, terms) = (&batch.recipients[0], terms(true));
        let text = |incoming: Incoming| incoming.body[HEADROOM_BYTES..].to_vec();
        assert_eq!(text(batch.message(ann, &terms, 0)), whole.as_bytes());
        assert_eq!(text(batch.header(ann, &terms)), header.as_bytes());
        assert_eq!(batch.missing_part(), None);
    };
    check("x=1", "A: 1\r\n\r\ntwo\r\nB: b\r\n\r\nthree\r\n", "A: 1\r\n\r\n");
    check("*parts=1,3,2", "A: \r\nB: b\r\n\r\nthree\r\n\r\ntwo\r\n", "A: \r\nB: b\r\n\r\n");
    check("*parts=1", "A: \r\n", "A: \r\n");
    assert_eq!(batch(BEGIN, "*parts=1-4", &parts).missing_part(), Some(4));
}

#[test]
fn each_recipient_gets_its_own_envelope() {
    let check = |begin: &str, variables: &str, sender: &str| {
        let batch = batch(begin, variables, &[(1, "x\r\n")]);
        let incoming = batch.header(&batch.recipients[0], &terms(true));
        assert_eq!(incoming.mail.path.to_string(), sender);
        assert_eq!(incoming.recipients, [rcpt("ann@c.example")]);
        incoming.choices
    };
    assert_eq!(check(BEGIN, "", "news@b.example"), MessageOverrides::default());
    let verp = "XMRG FROM:<news@b.example> VERP";
    let choices = check(verp, "", "news-ann=c.example@b.example");
    assert_eq!(choices.sender.unwrap().to_string(), "news@b.example");
    check(verp, "*from=own@b.example", "own@b.example");
    check("XMRG FROM:<> VERP", "", "");
    let choices = check(BEGIN, "*vmta=v *jobid=j *priority=7 *envid=", "news@b.example");
    let expected = MessageOverrides {
        adds_address: false,
        vmta: Some("v".into()),
        job: Some("j".into()),
        priority: Some(7),
        ..MessageOverrides::default()
    };
    assert_eq!(choices, expected);
}

#[test]
fn a_verp_address_that_is_too_long_is_not_used() {
    let mail = mail("XMRG FROM:<news@b.example> VERP");
    let long = rcpt(&format!("{}@c.example", "x".repeat(240)));
    let personal = MergeRecipient::new(&mail, mail.verp, long, Variables::default()).unwrap();
    assert_eq!(personal.sender, mail.path);
}

/// The text of the reply that refuses the merge if Ann is its recipient `times` times.
fn refusal(batch: &Batch, max_bytes: u64, times: usize) -> Option<String> {
    let terms = terms(true);
    let mut check = SizeCheck::new(batch, &terms, max_bytes);
    let reply = (0..times).find_map(|_| check.add(&batch.recipients[0]).err())?;
    let mut text = BytesMut::new();
    reply.write(&mut text);
    Some(String::from_utf8_lossy(&text).into_owned())
}

#[test]
fn an_oversized_merge_is_refused_with_the_name_of_the_limit() {
    let repeated = format!("*parts={}1", "1,".repeat(999));
    let long = format!("a={}", "x".repeat(10_000));
    for (variables, part, times, named) in [
        (&repeated, "x".repeat(1 << 20), 1, "1048576000 bytes, and the limit is 50000000"),
        (&long, "[a]".repeat(5001), 1, "50010000 bytes"),
        (&long, "[b]".repeat(10_001), 1, "variables over 10000 times"),
        (&repeated, "[b]".repeat(11), 1, "variables over 10000 times"),
        (&long, "[a]".repeat(4000), 1000, "over 32 GiB"),
    ] {
        let text = refusal(&batch(BEGIN, variables, &[(1, &part)]), 50_000_000, times).unwrap();
        assert!(text.starts_with("552 5.3.4") && text.contains(named), "{text}");
    }
    assert_eq!(refusal(&batch(BEGIN, "a=1", &[(1, &"[a]".repeat(10_000))]), 10_000, 100), None);
}

#[test]
fn an_international_domain_does_not_make_a_header_or_return_path_utf8() {
    let mut batch = batch("XMRG FROM:<n@b.example> VERP", "", &[(1, "To: [*to]\r\n")]);
    let to = rcpt("ann@bücher.example");
    batch.recipients[0] = MergeRecipient::new(&batch.mail, true, to, Variables::default()).unwrap();
    let message = batch.message(&batch.recipients[0], &terms(true), 0);
    assert_eq!(message.mail.path.to_string(), "n-ann=xn--bcher-kva.example@b.example");
    assert_eq!(&message.body[HEADROOM_BYTES..], b"To: ann@xn--bcher-kva.example\r\n");
}

/// A pattern for parts with variables, escapes and stray brackets.
const PART: &str = r"(\[a\]|\[B\]|\[c\]|\[\*to\]|\[\[\]|[\[\]ax]|\r\n){0,20}";

proptest! {
    #[test]
    fn a_scanned_template_builds_the_same_message_and_locates_its_text(
        parts in prop::collection::vec(PART, 1..4),
        variables in r"a=[\[\]ax]{0,5} b=y( \*parts=1(,1)?)?",
        has_names: bool,
        expands_undefined: bool,
    ) {
        let parts: Vec<(u16, &str)> = (1..).zip(parts.iter().map(String::as_str)).collect();
        let batch = Batch { has_names, ..batch(BEGIN, &variables, &parts) };
        let (ann, terms) = (&batch.recipients[0], terms(expands_undefined));
        let template = ScannedTemplate::new(&batch).unwrap();
        let (message, copied) = template.message(ann, &terms, 0);
        prop_assert_eq!(&message.body, &batch.message(ann, &terms, 0).body);
        let bytes = (message.body.len() - HEADROOM_BYTES) as u64;
        let is_whole = bytes == batch.text_bytes(ann, &terms);
        // A header line that is dropped moves the pieces before it.
        for piece in copied.into_iter().filter(|_| is_whole) {
            let before = &message.body[..message.body.len() - piece.bytes_after];
            prop_assert!(before.ends_with(&template.text()[piece.source]));
        }
    }
}

#[test]
fn a_template_with_too_many_references_in_unselected_parts_is_not_scanned() {
    let unselected = "[a]".repeat(100_001);
    let batch = batch(BEGIN, "*parts=1", &[(1, "x\r\n"), (2, &unselected)]);
    assert_eq!(refusal(&batch, 100, 1), None);
    assert!(ScannedTemplate::new(&batch).is_none());
}

/// The template has 50 KB, with 24 references and 480 brackets that are literal text.
#[test]
fn building_a_message_does_not_scan_the_template() {
    let section = format!("{}[link]", format!("<!--[if mso]>{}\r\n", "x".repeat(89)).repeat(20));
    let batch = batch(
        BEGIN,
        "link=0123456789abcdef",
        &[(1, &format!("To: a\r\n\r\n{}", section.repeat(24)))],
    );
    let (ann, terms) = (&batch.recipients[0], terms(true));
    let (template, bytes) = (ScannedTemplate::new(&batch).unwrap(), batch.text_bytes(ann, &terms));
    convoy_base::testing::instruction_budget::check(
        concat!(module_path!(), "::building_a_message_does_not_scan_the_template"),
        85_000,
        || assert_eq!(template.message(ann, &terms, bytes).1.len(), 25),
    );
}

fn merged(variables: &str, template: &str) -> Incoming {
    let batch = batch("XMRG FROM:<a@b.example>", variables, &[(1, template)]);
    let terms = ExpandOptions { date: String::new(), expands_undefined: true };
    batch.message(&batch.recipients[0], &terms, 0)
}

#[test]
fn a_header_line_that_becomes_blank_is_dropped() {
    let template = "[a]\r\nTo: x\r\n [b]\r\n[a][c]\r\nBcc: y\r\n\r\n[a]\r\ntext\r\n";
    for (variables, expected) in [
        ("c=\" \"", "To: x\r\nBcc: y\r\n\r\n\r\ntext\r\n"),
        ("a=A:1 b=z", "A:1\r\nTo: x\r\n z\r\nA:1\r\nBcc: y\r\n\r\nA:1\r\ntext\r\n"),
    ] {
        assert_eq!(&merged(variables, template).body[HEADROOM_BYTES..], expected.as_bytes());
    }
}

#[test]
fn a_name_or_one_address_cannot_add_another() {
    let (quoted, bare) = ("To: \"[v]\" <[*to]>", "CC: a@a.example,\r\n [v] [w] <[*to]>");
    for (field, value, adds) in [
        (quoted, r#"Bob" <eve@x.example>, "Bob"#, true),
        (quoted, r#"" eve@x.example"#, true),
        (quoted, r#"Bob "Bobby" Lee, Jr."#, false),
        (quoted, "bob@work.example", false),
        (bare, "eve@x.example, Bob", true),
        (bare, "<eve@x>", true),
        (bare, "Ann@c.example", false),
        (bare, "Lee, Ann", false),
        (bare, "Deals @ Home", false),
        ("Resent-To: [*to] ([v])", "), eve@x.example (", true),
        ("Reply-To: <[v]>", "bob@x.example>, <eve@x.example", true),
        ("Reply-To: Help <[v]>", "help@x.example", false),
        ("Cc: [v], Ann <[*to]>", "a@x.example, B <b@x.example>", false),
        ("Subject: \"[v]\" <a>", r#"" <eve@x.example>"#, false),
    ] {
        let variables = format!("v=\"{}\"", value.replace('"', "\"\""));
        let incoming = merged(&variables, &format!("{field}\r\n\r\nTo: \"[v]\"\r\n"));
        assert_eq!(incoming.choices.adds_address, adds, "{field} {value}");
    }
}
