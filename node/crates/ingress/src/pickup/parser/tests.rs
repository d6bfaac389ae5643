use convoy_base::clock::monotonic;
use convoy_config::Config;

use super::*;

fn reading(remove_dot: bool) -> PickupParser {
    let config = "<source {pickup}>\n max-rcpt-per-message 3\n</source>\n";
    let settings = crate::pickup::pickup_source_settings(&Config::from_text(config).unwrap());
    PickupParser { settings, remove_dot, max_bytes: 200, now: monotonic() }
}

fn read(file: &str) -> Result<Incoming, PickupParseError> {
    reading(false).parse(file.as_bytes()).map(whole)
}

fn whole(posting: MessageOrBatch) -> Incoming {
    match posting {
        MessageOrBatch::Whole(incoming) => *incoming,
        MessageOrBatch::Each(batch) => panic!("unexpected merge: {batch:?}"),
    }
}

/// The sender, recipients and content of a message.
fn parts(incoming: &Incoming) -> (String, Vec<String>, String) {
    let recipients = incoming.recipients.iter().map(|to| to.address.to_string()).collect();
    let text = String::from_utf8(incoming.body[HEADROOM_BYTES..].to_vec()).unwrap();
    (incoming.mail.path.to_string(), recipients, text)
}

#[test]
fn leading_envelope_lines_are_not_part_of_the_message() {
    for (file, sender, recipients, text) in [
        (
            "x-sender: a@b.c\nx-receiver: d@e.f\nx-receiver: g@h.i\nSubject: s\n\nhi\n",
            "a@b.c",
            &["d@e.f", "g@h.i"][..],
            "Subject: s\r\n\r\nhi\r\n",
        ),
        // Windows line endings, any case and order, angle brackets, and no final line ending.
        ("X-Receiver : <d@e.f>\r\nX-SENDER:<>\r\n\r\n.\r\nhi", "", &["d@e.f"], "\r\n.\r\nhi\r\n"),
        ("x-sender: a.@b.c\nx-receiver: d..@e.f\n\n", "a.@b.c", &["d..@e.f"], "\r\n"),
        // `x-job` stays in the header, and so does an `x-sender` that follows other header fields.
        (
            "x-sender: a@b.c\nx-job: j\nx-receiver: d@e.f\nSubject: s\nx-sender: z@b.c\n",
            "a@b.c",
            &["d@e.f"],
            "x-job: j\r\nSubject: s\r\nx-sender: z@b.c\r\n",
        ),
        (
            "x-receiver: d@e.f\nSubject: s\nx-sender-override: o@b.c\n\n",
            "o@b.c",
            &["d@e.f"],
            "Subject: s\r\nx-sender-override: o@b.c\r\n\r\n",
        ),
    ] {
        let found = parts(&read(file).unwrap());
        let recipients: Vec<String> = recipients.iter().map(|&to| to.to_owned()).collect();
        assert_eq!(found, (sender.to_owned(), recipients, text.to_owned()), "{file}");
    }
}

#[test]
fn smtp_commands_are_processed_as_on_a_connection() {
    let message = "Subject: s\n\n..dot\n.\n";
    for before in ["", "HELO client\n", "EHLO client\r\n"] {
        for after in ["", "QUIT\n", "\n\r\nquit\r\n"] {
            let commands = "MAIL FROM:<a@b.c> BODY=8BITMIME\nRCPT TO:d@e.f\nDATA\n";
            let incoming = read(&format!("{before}{commands}{message}{after}")).unwrap();
            let text = "Subject: s\r\n\r\n.dot\r\n".to_owned();
            assert_eq!(parts(&incoming), ("a@b.c".to_owned(), vec!["d@e.f".to_owned()], text));
            assert_eq!(incoming.mail.body, BodyType::EightBitMime);
        }
    }
}

#[test]
fn a_merge_yields_one_message_per_recipient() {
    let begin = "XMRG FROM:<a@b.c>\nXDFN name=Ann\nRCPT TO:<d@e.f>\n";
    let rest = "XDFN name=Bob\nRCPT TO:<g@h.i>\nXPRT 1 LAST\nSubject: [name]\n\n..hi\n.\nQUIT\n";
    for before in ["", "HELO client\n", "XACK OFF\n"] {
        let file = format!("{before}{begin}{rest}");
        let posting = reading(false).parse(file.as_bytes()).unwrap();
        let MessageOrBatch::Each(batch) = posting else { panic!("{posting:?}") };
        let recipients = batch.recipients.iter().map(|to| to.rcpt.address.to_string());
        assert_eq!(recipients.collect::<Vec<_>>(), ["d@e.f", "g@h.i"], "{before}");
        assert_eq!(batch.parts[&1], "Subject: [name]\r\n\r\n.hi\r\n");
    }
}

#[test]
fn invalid_files_are_rejected_with_a_reason() {
    let long = format!("x-sender: a@b.c\nx-receiver: d@e.f\n\n{}", "x".repeat(200));
    let huge = format!("MAIL FROM:<a@b.c>\nRCPT TO:<d@e.f>\nDATA\n{}\n.\n", "x".repeat(200));
    let endless = format!("MAIL FROM:<a@b.c>{}\n", " ".repeat(5000));
    for (file, reason) in [
        ("", "neither x-sender"),
        ("Subject: s\n\nx-sender: a@b.c\n", "neither x-sender"),
        ("\0\u{1}\u{2}", "neither x-sender"),
        ("x-sender: a@b.c\nSubject: s\n", "no x-receiver"),
        ("x-receiver: a@b.c\nSubject: s\n", "no x-sender"),
        ("x-sender: a@b.c\nx-sender: a@b.c\nx-receiver: d@e.f\n", "several"),
        ("x-sender: a@b.c\nx-receiver: d@e.f, g@h.i\n", "bad address in x-receiver"),
        ("x-sender: Me <a@b.c>\nx-receiver: d@e.f\n", "bad address in x-sender"),
        ("x-sender: a@b.c\nx-receiver: d@e.f\n g@h.i\n", "folded"),
        ("x-sender: a@b.c\nx-receiver: d@e.f\n\na\rb\n", "bare CR"),
        (&long, "more than 200 bytes"),
        (&huge, "552 5.3.4"),
        (&endless, "500 5.5.6"),
        ("XMRG FROM:<a@b.c>\nRCPT TO:<d@e.f>\nXPRT 1\nhi\n.\n", "its end"),
        ("XMRG FROM:<a@b.c>\nXDFN *to=x\n", "*to and *date cannot be set"),
        ("XACK OFF\nXMRG FROM:<a@b.c>\nRCPT TO:<d@@e>\nXPRT 1 LAST\nhi\n.\n", "5.1.3"),
        ("MAIL FROM:<a@b.c>\nRCPT TO:<d@e.f>\nDATA\nhi\n", "its end"),
        ("MAIL FROM:<a@b.c>\nRCPT TO:<d@e.f>\nQUIT\n", "its end"),
        ("MAIL FROM:<a@b.c>\nRCPT TO:<d@@e>\nRCPT TO:<d@e.f>\nDATA\nhi\n.\n", "501 5.1.3"),
        ("MAIL FROM:<a@b.c>\nDATA\nhi\n.\n", "554 5.5.1"),
        ("MAIL FROM:<a@b.c>\nAUTH PLAIN AGEAYg==\n", "5"),
        (
            "MAIL FROM:<a@b.c>\nRCPT TO:<d@e.f>\nDATA\nhi\n.\nMAIL FROM:<a@b.c>\n",
            "more data follows",
        ),
    ] {
        let fault = read(file).expect_err(file).to_string();
        assert!(fault.contains(reason), "{file}\n{fault}");
    }
    let receivers = |n| format!("x-sender: a@b.c\n{}", "x-receiver: d@e.f\n".repeat(n));
    assert!(read(&receivers(3)).is_ok());
    assert_eq!(read(&receivers(4)).unwrap_err(), PickupParseError::ManyReceivers(3));
}

#[test]
fn remove_dot_strips_one_of_two_leading_dots() {
    let file = b"x-sender: a@b.c\nx-receiver: d@e.f\n\n..a\n.b\n.\n...\nc..\n";
    for (remove_dot, text) in [
        (false, "\r\n..a\r\n.b\r\n.\r\n...\r\nc..\r\n"),
        (true, "\r\n.a\r\n.b\r\n.\r\n..\r\nc..\r\n"),
    ] {
        assert_eq!(parts(&whole(reading(remove_dot).parse(file).unwrap())).2, text);
    }
}

#[test]
fn need_for_8bitmime_and_smtputf8_is_detected() {
    let file = |to: &str, text: &str| format!("x-sender: a@b.c\nx-receiver: {to}\n\n{text}\n");
    let plain = read(&file("d@e.f", "hi")).unwrap().mail;
    assert_eq!((plain.body, plain.smtputf8), (BodyType::SevenBit, false));
    let other = read(&file("dü@e.f", "hü")).unwrap().mail;
    assert_eq!((other.body, other.smtputf8), (BodyType::EightBitMime, true));
    let mut strict = reading(false);
    Arc::make_mut(&mut strict.settings).allow_smtputf8 = false;
    assert_eq!(
        strict.parse(file("dü@e.f", "hi").as_bytes()).unwrap_err(),
        PickupParseError::NeedsUtf8
    );
}
