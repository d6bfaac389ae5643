//! Tests of milter sessions against scripted replies.

use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, QueueName};
use convoy_message::address::{Address, ReversePath};
use convoy_message::{Envelope, Notify, Recipient};

use super::*;
use crate::filter::header::edited;

const HEADER: &[u8] = b"Subject: a\r\n b\r\nX-Spam:\0no\r\n";
/// The milter replies only to the end of the message.
const NO_REPLIES: u32 = 0xf_f080;

fn packet(command: u8, data: &[u8]) -> Vec<u8> {
    [&(data.len() as u32 + 1).to_be_bytes()[..], &[command], data].concat()
}

fn options(version: u32, flags: u32) -> Vec<u8> {
    packet(b'O', &[version, 0xff, flags].map(u32::to_be_bytes).concat())
}

/// Runs a session whose replies arrive byte by byte. Returns the result and the packets sent.
fn run(body: &[u8], replies: &[Vec<u8>]) -> (Result<Verdict, Failure>, Vec<Vec<u8>>) {
    let recipient = |address| Recipient {
        address: Address::parse(address).unwrap(),
        notify: Notify::Unspecified,
        orcpt: None,
        priority: None,
        queue: QueueName { domain: String::new(), vmta: String::new() },
    };
    let recipients = ["a@x.example", "b@x.example"].map(recipient).into();
    let envelope = &Envelope::new(MessageId(1), Timestamp(0), ReversePath::Null, recipients);
    let (source, vmta, host_name) = ("s", "v", "mx.example");
    let mut session =
        Session::new(Message { envelope, header: HEADER, body, source, vmta, host_name });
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

fn at_the_end(replies: &[Vec<u8>]) -> Result<Verdict, Failure> {
    run(b"text\r\n", &[options(6, NO_REPLIES), replies.concat()]).0
}

#[test]
fn a_milter_gets_the_whole_transaction() {
    let body = vec![b'x'; CHUNK_BYTES + 1];
    let (result, sent) = run(&body, &[options(6, 0), packet(b'c', b"").repeat(12)]);
    assert_eq!(result, Ok(Verdict::Accept(Changes::default())));
    assert_eq!(commands(&sent), "ODCHDMRRTLLNBBEQ");
    assert_eq!(sent[2], b"C[127.0.0.1]\x004\x00\x00127.0.0.1\0");
    assert_eq!(sent[5..7], [b"M<>\0".to_vec(), b"R<a@x.example>\0".to_vec()]);
    assert_eq!(sent[9..11], [b"LSubject\0a\n b\0".to_vec(), b"LX-Spam\0 no\0".to_vec()]);
    assert_eq!([&sent[12][1..], &sent[13][1..]].concat(), body);
}

#[test]
fn the_milter_chooses_its_commands() {
    let (body, go_on) = (vec![b'x'; 3 * CHUNK_BYTES], packet(b'c', b""));
    for (replies, expected) in [
        (vec![options(6, 0x27f), go_on.clone()], "ODDEQ"),
        (vec![options(2, 0x7f), go_on.clone()], "ODDEQ"),
        (vec![options(6, 0x26f), packet(b's', b""), go_on.clone()], "ODDBEQ"),
        (vec![options(6, 0), go_on, packet(b'a', b"")], "ODCHQ"),
    ] {
        let (result, sent) = run(&body, &replies);
        assert_eq!((result.is_ok(), commands(&sent).as_str()), (true, expected));
    }
}

#[test]
fn refusals_keep_their_class_and_text() {
    for (command, data, expected) in [
        (b'r', "", Verdict::Reject(String::new())),
        (b't', "", Verdict::Defer(String::new())),
        (b'y', "421 4.7.0 100%% sure\0", Verdict::Defer("100% sure".to_owned())),
        (b'y', "554-5.7.1 a\r\n554 5.7.1 \x1bb\0", Verdict::Reject("a ?b".to_owned())),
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
        let Ok(Verdict::Accept(changes)) = run(b"", &replies).0 else { panic!("not accepted") };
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
        (packet(b'b', &vec![b'x'; 2 * MAX_ANSWER_BYTES]), "replace the body"),
        (packet(b'+', b"<c@x.example>\0"), "add a recipient"),
        (packet(b'-', b"<a@x.example>\0"), "remove a recipient"),
        (packet(b'e', b"<c@x.example>\0"), "change the sender"),
    ] {
        let verdict = at_the_end(&[reply, packet(b'a', b"")]);
        assert!(
            matches!(&verdict, Ok(Verdict::Hold(_, why)) if why.contains(expected)),
            "{verdict:?}"
        );
    }
    let rejected = at_the_end(&[packet(b'b', b"new"), packet(b'r', b"")]);
    assert_eq!(rejected, Ok(Verdict::Reject(String::new())));
}

#[test]
fn replies_beyond_the_protocol_or_the_limits_are_invalid() {
    let long = [&b"A\0"[..], &[b'x'; 1000], b"\0"].concat();
    for reply in [
        b"\xff\xff\xff\xffh".to_vec(),
        b"\0\0\0\0a".to_vec(),
        packet(b'h', &long).repeat(70),
        packet(b'h', b"A\0b\0").repeat(257),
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
