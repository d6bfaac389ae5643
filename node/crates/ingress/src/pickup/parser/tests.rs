use convoy_base::clock::monotonic;
use convoy_config::Config;
use convoy_smtp::merge::ExpandOptions;

use super::*;

fn reading(remove_dot: bool) -> PickupParser {
    let config = "<source {pickup}>\n max-rcpt-per-message 3\n</source>\n";
    let settings = crate::pickup::pickup_source_settings(&Config::from_text(config).unwrap());
    PickupParser {
        settings,
        host_name: "mx.example".to_owned(),
        remove_dot,
        max_bytes: 200,
        now: monotonic(),
    }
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
    let endless = format!("MAIL FROM:<a@b.c>{}\n", " x".repeat(2500));
    for (file, reason) in [
        ("", "neither x-sender"),
        ("Subject: s\n\nx-sender: a@b.c\n", "neither x-sender"),
        ("\u{1}\u{2}", "neither x-sender"),
        ("x-sender: a@b.c\nSubject: s\n", "no x-receiver"),
        ("x-receiver: a@b.c\nSubject: s\n", "no x-sender"),
        ("x-sender: a@b.c\nx-sender: a@b.c\nx-receiver: d@e.f\n", "several"),
        ("x-sender: a@b.c\nx-receiver:\n", "no x-receiver"),
        ("x-sender: a@b.c\nx-receiver: D <d@e.f> G <g@h.i>\n", "no valid recipient"),
        ("x-sender: a@b.c\nx-receiver: d@e..f\n", "no valid recipient: bad address <d@e..f>"),
        ("x-sender: Me <a@>\nx-receiver: d@e.f\n", "bad address in x-sender"),
        ("x-sender: a@b.c\nx-receiver: a@e.f,b@e.f,c@e.f,d@e.f\n", "more than 3"),
        ("x\0-\0s", "line 1 is not UTF-8: save the file as UTF-8"),
        (&long, "more than 200 bytes"),
        (&huge, "552 5.3.4"),
        (&endless, "500 5.5.6"),
        ("XMRG FROM:<a@b.c>\nRCPT TO:<d@e.f>\nXPRT 1\nhi\n.\n", "its end"),
        ("XMRG FROM:<a@b.c>\nXDFN *to=x\n", "line 2: 501 5.5.4 *to and *date cannot be set"),
        ("XACK OFF\nXMRG FROM:<a@b.c>\nRCPT TO:<d@@e>\nXPRT 1 LAST\nhi\n.\n", "bad address <d@@e>"),
        ("MAIL FROM:<a@b.c>\nRCPT TO:<d@e.f>\nDATA\nhi\n", "its end"),
        ("MAIL FROM:<a@b.c>\nRCPT TO:<d@e.f>\nQUIT\n", "its end"),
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
    let strictly = |file: &str| strict.parse(file.as_bytes()).map(|one| parts(&whole(one)).1);
    let both = strictly(&file("dü@e.f, d@bücher.example", "hi")).unwrap();
    assert_eq!(both, [r"d\u{fc}@e.f", "d@xn--bcher-kva.example"]);
    assert_eq!(strictly("x-sender: ü@b.c\nx-receiver: d@e.f\n"), Err(PickupParseError::NeedsUtf8));
}

/// The sender, recipient and content of each message. A malformed recipient starts with `!`.
fn deliveries(file: &[u8]) -> Vec<(String, String, Vec<u8>)> {
    let terms = ExpandOptions { date: String::new(), expands_undefined: true };
    let messages = match reading(false).parse(file) {
        Ok(MessageOrBatch::Whole(one)) => vec![*one],
        Ok(MessageOrBatch::Each(batch)) => {
            batch.recipients.iter().map(|one| batch.message(one, &terms, 0)).collect()
        }
        Err(error) => panic!("{error}: {:?}", String::from_utf8_lossy(file)),
    };
    let mut found = Vec::new();
    for message in messages {
        for to in &message.recipients {
            let mark = if to.address.is_malformed() { "!" } else { "" };
            let text = message.body[HEADROOM_BYTES..].to_vec();
            found.push((message.mail.path.to_string(), format!("{mark}{}", to.address), text));
        }
    }
    found
}

const PLAIN: &str =
    "x-sender: a@b.c\nx-receiver: d@e.f\nx-receiver: g@h.i\nx-job: j\nFrom: a@b.c\n\nGrüße\n";
const COMMANDS: &str = "MAIL FROM:<a@b.c>\nRCPT TO:<d@e.f>\nRCPT TO:<g@h.i>\nDATA\n\
    x-job: j\nFrom: a@b.c\n\nGrüße\n.\n";
const MERGE: &str = "XMRG FROM:<a@b.c>\nXDFN v=\"Grüße\"\nRCPT TO:<d@e.f>\nXDFN v=Grüße\n\
    RCPT TO:<g@h.i>\nXPRT 1 LAST\nx-job: j\nFrom: a@b.c\n\n[v]\n.\n";

#[test]
fn encoding_and_line_ends_do_not_change_the_result() {
    let expected = deliveries(PLAIN.as_bytes());
    assert_eq!(expected[1].2, "x-job: j\r\nFrom: a@b.c\r\n\r\nGrüße\r\n".as_bytes());
    for file in [PLAIN, COMMANDS, MERGE] {
        for ending in ["\n", "\r\n", "\r", "\r\r\n"] {
            let text = file.replace('\n', ending);
            let marked = format!("\u{feff}{text}");
            let forms: [Vec<u8>; 5] = [
                text.trim_end().into(),
                format!("{ending}{ending}{text}").into(),
                marked.clone().into(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ];
            for form in forms {
                assert_eq!(deliveries(&form), expected, "{:?}", String::from_utf8_lossy(&form));
            }
        }
    }
}

#[test]
fn spelling_order_and_spacing_do_not_change_the_result() {
    let expected = deliveries(PLAIN.as_bytes());
    for (file, from, to) in [
        (PLAIN, "x-sender: a@b.c", "X-Sender: \"A, B\" <a@b.c>"),
        (PLAIN, "d@e.f", "\"Doe, D\"\n\t<d@e.f.>"),
        (PLAIN, "d@e.f", "\u{a0}d\u{200b}@e.f\t"),
        (PLAIN, "d@e.f\nx-receiver:", "d@e.f;"),
        (PLAIN, "x-receiver: g", "\n \u{feff}x-receiver :g"),
        (PLAIN, "x-receiver: g", "  x-receiver: g"),
        (PLAIN, "x-receiver: g@h.i\nx-job: j\n", "x-job: j\nx-receiver: g@h.i\n"),
        (
            PLAIN,
            "x-receiver: g@h.i\nx-job: j\nFrom: a@b.c\n",
            "x-job: j\nFrom: a@b.c\nx-receiver: g@h.i\n",
        ),
        (PLAIN, "x-job", "\nx-job"),
        (PLAIN, "From: a@b.c\n", "From: a@b.c\nX-Receiver: d@e.f\n"),
        (COMMANDS, "RCPT TO:<g@h.i>", "\n \u{200b}rcpt\tto:\u{a0}G <g@h.i> \n"),
        (COMMANDS, "\n.\n", "\n. \nQUIT \n\u{1a}"),
        (MERGE, "XDFN v=G", "XDFN  \n\nXACK ON \nXDFN\t*from=<a@b.c>\tv=G"),
        (MERGE, "XPRT", &format!("{}XPRT", "XACK OFF\n".repeat(200))),
    ] {
        assert!(file.contains(from), "{from}");
        assert_eq!(deliveries(file.replacen(from, to, 1).as_bytes()), expected, "{to:?}");
    }
}

#[test]
fn envelope_lines_of_an_earlier_transmission_or_in_the_body_are_not_used() {
    for rest in [
        "Received: by x\nx-receiver: z@e.f\n\n",
        "From: a@b.c\n\nx-receiver: z@e.f\n",
        "Subject: folded\n x-receiver: z@e.f\n\n",
        "\nx-receiver: z@e.f\nhi\n",
        "X-Mailer: m\nX-Sender: z@b.c\n\n",
    ] {
        let file = format!("x-sender: a@b.c\nx-receiver: d@e.f\n{rest}");
        let (_, recipients, text) = parts(&read(&file).unwrap());
        assert_eq!((recipients, text), (vec!["d@e.f".to_owned()], rest.replace('\n', "\r\n")));
    }
}

#[test]
fn one_bad_address_does_not_stop_the_others() {
    let long = format!("{}@e.f", "d".repeat(300));
    let verp = MERGE.replace("<a@b.c>\n", "<a@b.c> VERP\nXACK OFF\n");
    for file in [PLAIN, COMMANDS, MERGE, &verp] {
        for bad in ["d@not..here", "d", "d@", "d d@e.f", "d@@e.f", "d\u{1}@e.f", "\"d@e.f", &long] {
            let found = deliveries(file.replace("d@e.f", bad).as_bytes());
            assert!(found.len() == 2 && found[0].1.starts_with('!'), "{bad}: {found:?}");
            assert_eq!(found[1], deliveries(file.as_bytes())[1], "{bad}");
        }
    }
    let found = deliveries(verp.replace("d@e.f", &long[55..]).as_bytes());
    assert_eq!(found[0].0, "a@b.c", "VERP is skipped if the return path would be too long");
}

#[test]
fn the_bytes_of_a_message_are_kept_and_those_of_its_envelope_must_be_utf8() {
    let merge = |charset: &str| {
        let start = b"XMRG FROM:<a@b.c>\nXDFN v=\"J\xfcrgen\"\nRCPT TO:<d@e.f>\nXPRT 1 LAST\n";
        [start, format!("Content-Type: text/plain; {charset}\n\n[v]\n.\n").as_bytes()].concat()
    };
    assert!(deliveries(&merge("charset=iso-8859-1"))[0].2.ends_with(b"\r\nJ\xfcrgen\r\n"));
    assert_eq!(
        deliveries(b"x-sender: root\nx-receiver: d@e.f\n\n\xfc\rb\n"),
        [("root@mx.example".to_owned(), "d@e.f".to_owned(), b"\r\n\xfc b\r\n".to_vec())]
    );
    for (file, reason) in [
        (&merge("Charset=\"UTF-8\"")[..], "a variable of <d@e.f> is not UTF-8"),
        (b"x-sender: a@b.c\nx-receiver: d@b\xfc.f\n\nhi\n", "line 2 is not UTF-8: save the file"),
        (b"MAIL FROM:<a@b.c>\nRCPT TO:<\xfc@e.f>\nDATA\nhi\n.\n", "line 2 is not UTF-8: save"),
    ] {
        let said = reading(false).parse(file).err().unwrap().to_string();
        assert!(said.contains(reason), "{said}");
    }
}
