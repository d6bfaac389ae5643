//! Tests of milter sessions against scripted replies.

use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, QueueName};
use convoy_message::address::{Address, ReversePath};
use convoy_message::{Envelope, Notify, Origin, Recipient, TlsInfo};

use super::client::SmtpDetails;
use super::*;
use crate::filter::header::edited;
use crate::policy::sender_checks::ClientName;

const HEADER: &[u8] = b"Subject: a\r\n b\r\nX-Spam:\0no\r\n";
/// The milter replies only to the end of the message.
const NO_REPLIES: u32 = 0xf_f080;

fn packet(command: u8, data: &[u8]) -> Vec<u8> {
    [&(data.len() as u32 + 1).to_be_bytes()[..], &[command], data].concat()
}

fn options(version: u32, flags: u32) -> Vec<u8> {
    packet(b'O', &[version, 0xff, flags].map(u32::to_be_bytes).concat())
}

fn envelope() -> Envelope {
    let recipient = |address| Recipient {
        address: Address::parse(address).unwrap(),
        notify: Notify::Unspecified,
        orcpt: None,
        is_archive: false,
        priority: None,
        queue: QueueName { domain: String::new(), vmta: String::new() },
    };
    let recipients = ["a@x.example", "b@x.example"].map(recipient).into();
    Envelope::new(MessageId(1), Timestamp(0), ReversePath::Null, recipients)
}

fn message<'a>(envelope: &'a Envelope, header: &'a [u8], body: &'a [u8]) -> Message<'a> {
    Message { envelope, header, body, source: "s", vmta: "v", host_name: "mx.example" }
}

/// The result of a session, and the packets sent.
type Outcome = (Result<FilterDecision, Failure>, Vec<Vec<u8>>);

/// Runs a session, and omits the macros from its packets.
fn run(body: &[u8], replies: &[Vec<u8>]) -> Outcome {
    let (result, mut sent) = drive(Session::new(message(&envelope(), HEADER, body)), replies);
    sent.retain(|packet| packet[0] != b'D');
    (result, sent)
}

/// Runs a session whose replies arrive byte by byte.
fn drive(mut session: Session<'_>, replies: &[Vec<u8>]) -> Outcome {
    let (mut replies, mut sent) = (replies.iter().flatten(), Vec::new());
    let result = loop {
        let mut output = Vec::new();
        let next = session.poll(&mut output);
        sent.extend(output);
        match next {
            Ok(Next::Poll) => {}
            Ok(Next::Read) => session.receive(&[*replies.next().expect("no reply is left")]),
            Ok(Next::Done(verdict)) => break Ok(verdict),
            Err(failure) => break Err(failure),
        }
    };
    let (mut packets, mut rest) = (Vec::new(), &sent[..]);
    while !rest.is_empty() {
        let length = rest.get_u32() as usize;
        packets.push(rest.copy_to_bytes(length).to_vec());
    }
    (result, packets)
}

fn commands(packets: &[Vec<u8>]) -> String {
    packets.iter().map(|packet| char::from(packet[0])).collect()
}

fn at_the_end(replies: &[Vec<u8>]) -> Result<FilterDecision, Failure> {
    run(b"text\r\n", &[options(6, NO_REPLIES), replies.concat()]).0
}

#[test]
fn a_milter_gets_the_whole_transaction() {
    let body = vec![b'x'; CHUNK_BYTES + 1];
    let (result, sent) = run(&body, &[options(6, 0), packet(b'c', b"").repeat(12)]);
    assert_eq!(result, Ok(FilterDecision::Accept(Changes::default())));
    assert_eq!(commands(&sent), "OCHMRRTLLNBBEQ");
    assert_eq!(sent[1], b"C[127.0.0.1]\x004\x00\x00127.0.0.1\0");
    assert_eq!(sent[3..5], [b"M<>\0".to_vec(), b"R<a@x.example>\0".to_vec()]);
    assert_eq!(sent[7..9], [b"LSubject\0a\n b\0".to_vec(), b"LX-Spam\0 no\0".to_vec()]);
    assert_eq!([&sent[10][1..], &sent[11][1..]].concat(), body);
}

#[test]
fn the_milter_chooses_its_commands() {
    let (body, go_on) = (vec![b'x'; 3 * CHUNK_BYTES], packet(b'c', b""));
    for (replies, expected) in [
        (vec![options(6, 0x27f), go_on.clone()], "OEQ"),
        (vec![options(2, 0x7f), go_on.clone()], "OEQ"),
        (vec![options(6, 0x26f), packet(b's', b""), go_on.clone()], "OBEQ"),
        (vec![options(6, 0), go_on, packet(b'a', b"")], "OCHQ"),
    ] {
        let (result, sent) = run(&body, &replies);
        assert_eq!((result.is_ok(), commands(&sent).as_str()), (true, expected));
    }
}

#[test]
fn refusals_keep_their_class_and_text() {
    for (command, data, expected) in [
        (b'r', "", FilterDecision::Reject(String::new())),
        (b't', "", FilterDecision::Defer(String::new())),
        (b'4', "", FilterDecision::Defer(String::new())),
        (b'y', "421 4.7.0 100%% sure\0", FilterDecision::Defer("100% sure".to_owned())),
        (b'y', "554-5.7.1 a\r\n554 5.7.1 \x1bb\0", FilterDecision::Reject("a ?b".to_owned())),
    ] {
        let reply = packet(command, data.as_bytes());
        assert_eq!(at_the_end(&[packet(PROGRESS, b""), reply.clone()]), Ok(expected.clone()));
        // The refusal of the first recipient applies to the message.
        assert_eq!(run(b"", &[options(6, 0x7), reply]).0, Ok(expected));
    }
}

#[test]
fn headers_are_changed_and_one_selects_the_virtual_mta() {
    for (flags, space) in [(NO_REPLIES, " "), (NO_REPLIES | HEADER_LEADING_SPACE, "")] {
        let replies = [
            options(6, flags),
            packet(b'h', b"A\0b\n\tc\0"),
            packet(b'i', b"\0\0\0\0B\0d\0"),
            packet(b'm', b"\0\0\0\x01subject\0e\0"),
            packet(b'm', b"\0\0\0\x01X-Spam\0\0"),
            packet(b'h', b"X-Virtual-MTA\0 slow\0"),
            packet(b'a', b""),
        ];
        let Ok(FilterDecision::Accept(changes)) = run(b"", &replies).0 else {
            panic!("not accepted")
        };
        let expected = format!("B:{space}d\r\nsubject:{space}e\r\nA:{space}b\r\n\tc\r\n");
        assert_eq!(edited(HEADER, &changes.headers), expected.as_bytes());
        assert_eq!(changes.vmta.as_deref(), Some("slow"));
    }
}

#[test]
fn quarantine_discard_and_unsupported_changes_hold_the_message() {
    for (reply, expected) in [
        (packet(b'q', b"virus\0"), "virus"),
        (packet(b'd', b""), "discard the message"),
        (packet(b'b', &vec![b'x'; MAX_REPLY_BYTES + 1]), "replace the body"),
        (packet(b'+', b"<c@x.example>\0"), "add a recipient"),
        (packet(b'-', b"<a@x.example>\0"), "remove a recipient"),
        (packet(b'e', b"<c@x.example>\0"), "change the sender"),
    ] {
        let verdict = at_the_end(&[reply, packet(b'a', b"")]);
        assert!(
            matches!(&verdict, Ok(FilterDecision::Hold(_, why)) if why.contains(expected)),
            "{verdict:?}"
        );
    }
    let early = [options(6, 0), packet(b'q', b"virus\0"), packet(b'a', b"")];
    assert_eq!(
        run(b"", &early).0,
        Ok(FilterDecision::Hold(Changes::default(), "virus".to_owned()))
    );
    let rejected = at_the_end(&[packet(b'b', b"new"), packet(b'r', b"")]);
    assert_eq!(rejected, Ok(FilterDecision::Reject(String::new())));
}

#[test]
fn replies_beyond_the_protocol_or_the_limits_are_invalid() {
    let long = [&b"A\0"[..], &[b'x'; 1000], b"\0"].concat();
    for reply in [
        b"\xff\xff\xff\xffh".to_vec(),
        b"\0\0\0\0a".to_vec(),
        packet(b'h', &long).repeat(1100),
        packet(b'h', b"A\0b\0").repeat(MAX_MILTER_EDITS + 1),
        packet(b'h', b"A\0b\nBcc: c\0"),
        packet(b'h', b"A\0b"),
        packet(b'm', b"\0"),
        packet(b'y', b"250 ok\0"),
        packet(b'?', b""),
    ] {
        assert!(matches!(at_the_end(&[reply]), Err(Failure::Invalid(_))));
    }
    let early_change = [options(6, 0), packet(b'h', b"A\0b\0")].concat();
    for start in [b"HTTP/1.1 400".to_vec(), options(7, 0), packet(b'a', b""), early_change] {
        assert!(matches!(run(b"", &[start]).0, Err(Failure::Invalid(_))));
    }
}

#[test]
fn a_milter_can_remove_many_fields_and_rewrite_a_long_one() {
    let long = [&b"\0\0\0\x01Subject\0"[..], &vec![b'x'; 100_000], b"\0"].concat();
    let removals = packet(b'm', b"\0\0\0\x01X-Spam\0\0").repeat(1000);
    let verdict = at_the_end(&[removals, packet(b'm', &long), packet(b'a', b"")]);
    assert!(
        matches!(verdict, Ok(FilterDecision::Accept(changes)) if changes.headers.len() == 1001)
    );
}

/// The macros that a milter gets for each command, if it declines all commands that it can.
fn macros(origin: Origin, peer: Peer<'_>, version: u32, lists: &[u8]) -> Vec<String> {
    let envelope = Envelope { origin, ..envelope() };
    let session = Session::for_peer(message(&envelope, HEADER, b"a"), peer, LongFields::Whole);
    let options = [&[version, 0x1ff, 0x27f].map(u32::to_be_bytes).concat()[..], lists].concat();
    let (_, sent) = drive(session, &[packet(b'O', &options), packet(b'c', b"")]);
    let text = |packet: &Vec<u8>| {
        text_of(&packet[1..]).replace('\0', " ").replace(&envelope.id.to_string(), "ID")
    };
    sent.iter().filter(|packet| packet[0] == b'D').map(text).collect()
}

fn smtp(user: Option<&str>) -> Origin {
    let (client, local) = ("2001:db8::1".parse().unwrap(), "2001:db8::25".parse().unwrap());
    let (helo, user) = ("client.example".to_owned(), user.map(str::to_owned));
    Origin::Smtp { helo, client, local, user, tls: None }
}

#[test]
fn the_macros_say_how_far_the_clients_name_is_confirmed() {
    let name = || "a.example".to_owned();
    let undecided = |pointer| ClientName::Undecided { pointer, why: String::new() };
    let forged = "a.example [2001:db8::1] (may be forged)";
    for (name, expected) in [
        (
            ClientName::Confirmed(name()),
            ["a.example [2001:db8::1]", "a.example", "a.example", "OK"],
        ),
        (ClientName::Unconfirmed(name()), [forged, "unknown", "a.example", "FORGED"]),
        (ClientName::Missing, ["unknown [2001:db8::1]", "unknown", "unknown", "FAIL"]),
        (undecided(None), ["unknown [2001:db8::1]", "unknown", "unknown", "TEMP"]),
        (undecided(Some(name())), [forged, "unknown", "a.example", "TEMP"]),
    ] {
        let sent = macros(smtp(None), Peer { name: Some(&name), session: None }, 6, b"");
        let [whole, name, pointer, status] = expected;
        let expected = format!(
            " _ {whole} {{client_addr}} IPv6:2001:db8::1 {{client_port}} 0 {{client_name}} {name} \
             {{client_ptr}} {pointer} {{client_resolve}} {status}"
        );
        assert!(sent[0].ends_with(&expected), "{sent:?}");
    }
}

#[test]
fn only_a_client_with_credentials_has_an_auth_type() {
    let session = |mechanism, author: &str| SmtpDetails {
        mechanism,
        mail_parameters: vec!["SIZE=1".to_owned(), format!("auth={author}")],
        ..SmtpDetails::default()
    };
    let here = [192, 0, 2, 1].into();
    let tls = TlsInfo { protocol: "TLSv1.3".to_owned(), cipher: "TLS_AES_128_GCM_SHA256".into() };
    let api = Origin::Api { client: here, local: here, tls: Some(tls), key: None };
    for (origin, session, expected) in [
        (
            smtp(Some("app")),
            Some(session(Some("LOGIN"), "a+2Bb@c.example")),
            "{auth_type} LOGIN {auth_authen} app {auth_author} a+b@c.example ",
        ),
        (
            smtp(Some("app")),
            Some(session(Some("PLAIN"), "<>")),
            "{auth_type} PLAIN {auth_authen} app ",
        ),
        (smtp(None), Some(session(None, "a@c.example")), ""),
        (api, None, "{auth_type} API {auth_authen} s "),
        (Origin::Pickup { host: String::new() }, None, ""),
    ] {
        let sent = macros(origin, Peer { name: None, session: session.as_ref() }, 6, b"");
        let rest = "{mail_addr}  {mail_host} mx.example {mail_mailer} smtp {vmta} v";
        assert_eq!(sent[2], format!("Mi ID {expected}{rest}"));
    }
}

#[test]
fn the_daemon_name_is_the_host_name() {
    let sent = macros(smtp(None), Peer::default(), 6, b"");
    assert!(sent[0].starts_with("Cj mx.example {daemon_name} mx.example {source} s "), "{sent:?}");
}

#[test]
fn a_milter_chooses_the_macros_of_a_stage() {
    let lists = b"\0\0\0\0j\0\0\0\0\x02\0\0\0\0\x03rcpt_addr,{nothing}\t{j}\0\0\0\0\x09i\0";
    let expected = [
        "Cj mx.example",
        "H",
        "Mi ID {mail_addr}  {mail_host} mx.example {mail_mailer} smtp {vmta} v",
        "Rrcpt_addr a@x.example {j} mx.example",
        "Rrcpt_addr b@x.example {j} mx.example",
        "Ti ID",
        "Ei ID",
    ];
    assert_eq!(macros(smtp(None), Peer::default(), 6, lists), expected);
    // Version 2 has no DATA command.
    assert!(!macros(smtp(None), Peer::default(), 2, b"").iter().any(|text| text.starts_with('T')));
    let unterminated = packet(b'O', b"\0\0\0\x06\0\0\x01\xff\0\0\0\0\0\0\0\0j");
    assert!(matches!(run(b"", &[unterminated]).0, Err(Failure::Invalid(_))));
}

fn with_long_field(long_fields: LongFields, replies: &[Vec<u8>]) -> Outcome {
    let header = format!("Subject: a\r\nCc:{}\r\n", " person@x.example,\r\n".repeat(4000) + " end");
    let envelope = envelope();
    let message = message(&envelope, header.as_bytes(), b"");
    drive(Session::for_peer(message, Peer::default(), long_fields), replies)
}

#[test]
fn a_split_field_is_scanned_whole_but_cannot_be_signed_or_changed() {
    let too_long = FilterDecision::Reject("the field CC is too long for the filter".to_owned());
    for (change, is_harmless) in [
        (packet(b'h', b"DKIM-Signature\0v=1; bh=Cc;\n\th=Subject:X-Cc; b=\0"), true),
        (packet(b'h', b"X-Report\0h=Cc\0"), true),
        (packet(b'm', b"\0\0\0\x01Subject\0b\0"), true),
        (packet(b'h', b"DKIM-Signature\0v=1; bh=a;\n\th = Subject:\n\t CC; b=\0"), false),
        (packet(b'i', b"\0\0\0\0ARC-Message-Signature\0i=1; h=CC:To\0"), false),
        (packet(b'm', b"\0\0\0\x02CC\0\0"), false),
    ] {
        let replies = [options(6, NO_REPLIES), change, packet(b'a', b"")];
        assert!(matches!(
            with_long_field(LongFields::Whole, &replies).0,
            Ok(FilterDecision::Accept(_))
        ));
        let (result, sent) = with_long_field(LongFields::Split, &replies);
        let verdict = result.unwrap();
        assert!(if is_harmless {
            matches!(verdict, FilterDecision::Accept(_))
        } else {
            verdict == too_long
        });
        assert!(sent.iter().all(|packet| packet.len() <= CHUNK_BYTES + 1));
        let pieces = sent.iter().filter(|packet| packet.starts_with(b"LCc\0"));
        let seen: String = pieces.map(|packet| text_of(packet)).collect();
        assert!(seen.matches("person@x.example,").count() == 4000 && seen.ends_with(" end"));
    }
}

#[test]
fn only_a_deferral_within_a_long_header_is_permanent() {
    let too_long = FilterDecision::Reject("the header is too long for the filter".to_owned());
    let deferred = FilterDecision::Defer(String::new());
    // The milter gets only the two fields and the end of the message.
    for (passed, expected) in [(0, &deferred), (1, &too_long), (2, &deferred)] {
        let replies = [options(6, 0x25f), packet(b'c', b"").repeat(passed), packet(b't', b"")];
        assert_eq!(with_long_field(LongFields::Whole, &replies).0.as_ref(), Ok(expected));
    }
    let explained = [options(6, 0x25f), packet(b'c', b""), packet(b'y', b"451 4.7.1 later\0")];
    let result = with_long_field(LongFields::Whole, &explained).0;
    assert_eq!(result, Ok(FilterDecision::Defer("later".to_owned())));
}
