//! Tests of long lines and of the conversion to 7 bits. `mail-parser` decodes the results.

use encodify::{base64, qp};
use mail_parser::MessageParser;
use proptest::prelude::*;

use super::*;
use crate::headers::{Headers, MAX_LINE_BYTES};

#[track_caller]
fn adapted(message: &str, width: Width) -> String {
    let text = String::from_utf8(adapt(message.as_bytes(), width)).expect("whole characters");
    assert!(text.split("\r\n").all(|line| line.len() <= MAX_LINE_BYTES), "{text}");
    text
}

fn folded(message: &str) -> String {
    adapted(message, Width::EightBit)
}

/// The decoded content of each leaf part.
fn contents(message: &[u8]) -> Vec<Vec<u8>> {
    let message = MessageParser::new().parse(message).unwrap();
    let leaves = message.parts().filter(|part| !part.is_multipart() && !part.is_message());
    leaves
        .map(|it| it.text().map_or_else(|| it.decoded().into(), |it| it.as_bytes().into()))
        .collect()
}

fn multipart(subtype: &str, boundary: &str, parts: &[&str]) -> String {
    let parts: Vec<_> = parts.iter().map(|part| format!("--{boundary}\r\n{part}\r\n")).collect();
    format!(
        "Content-Type: multipart/{subtype};\r\n Boundary=\"{boundary}\"\r\n\r\n\
         {}--{boundary}--\r\n",
        parts.concat()
    )
}

#[test]
fn the_limit_is_998_bytes_without_the_line_end() {
    for before in ["", "a\r\n", &"ab\r\n".repeat(700)] {
        for after in ["", "\r\n", "\r\nb\r\n"] {
            let fits =
                |n| fits(format!("{before}{}{after}", "x".repeat(n)).as_bytes(), Width::EightBit);
            assert!(fits(998) && !fits(999) && !fits(5000));
        }
    }
}

#[test]
fn fields_with_spaces_only_gain_line_breaks() {
    let ids = " <1234567890@example.net>".repeat(100);
    let message = format!("References:{ids}\r\nSubject:{}\r\n\r\na\r\n", " word".repeat(400));
    let text = folded(&message);
    assert_eq!(text.replace("\r\n ", " "), message);
}

#[test]
fn structured_fields_without_spaces_break_at_separators_or_between_characters() {
    let link = format!("<https://a.example/{}>,", "u,".repeat(200));
    for (name, item) in [
        ("To", "someone@example.org,"),
        ("References", "<1234567890@example.net>"),
        ("List-Unsubscribe", &link),
        ("X-SMTPAPI", "\"someone@example.org\","),
    ] {
        let text = folded(&format!("{name}: {}\r\n\r\n", item.repeat(100)));
        assert_eq!(text.matches(item).count(), 100, "{text}");
    }
    for word in ["x", "\u{fc}", "\u{20ac}", "\u{1f600}", "."] {
        let message = format!("Message-ID: {}\r\n\r\n", word.repeat(3000));
        assert_eq!(folded(&message).replace("\r\n ", ""), message);
    }
}

#[test]
fn a_subject_without_spaces_reads_the_same() {
    let subject =
        |text: &str| MessageParser::new().parse(text).unwrap().subject().unwrap().to_owned();
    for word in ["x", "\u{fc}", "\u{6ce8}", "\u{1f600}", "a,"].map(|word| word.repeat(1000)) {
        for (value, expected) in [
            (word.clone(), word.clone()),
            (format!("a {word} b"), format!("a {word} b")),
            (format!("{word}\r\n {word}"), format!("{word} {word}")),
            (format!("=?utf-8?q?a?= {word} =?utf-8?q?b?="), format!("a {word} b")),
        ] {
            assert_eq!(subject(&folded(&format!("Subject: {value}\r\n\r\n"))), expected);
        }
    }
}

#[test]
fn each_piece_of_an_encoded_word_has_whole_characters() {
    let pieces = |charset: &str, text: &[u8]| -> Vec<Vec<u8>> {
        let start = format!("=?{charset}?B?");
        let field = folded(&format!("Subject:{start}{}?=\r\n", base64::STANDARD.encode(text)));
        let decode = |word: &str| base64::STANDARD.decode(word.split('?').next().unwrap()).unwrap();
        field.split(&start).skip(1).map(decode).collect()
    };
    let text = format!("a{}", "\u{6ce8}".repeat(400));
    let utf8 = pieces("utf-8", text.as_bytes());
    assert!(utf8.iter().all(|piece| str::from_utf8(piece).is_ok()));
    assert_eq!(utf8.concat(), text.as_bytes());
    let double = pieces("shift_jis", &[b"a".to_vec(), b"\x83\x41".repeat(500)].concat());
    assert!(double.len() > 1 && double.iter().all(|piece| piece.ends_with(b"\x83\x41")));
    let shifted = pieces("iso-2022-jp", format!("\x1b$B{}\x1b(B", "$\"".repeat(500)).as_bytes());
    assert!(shifted.len() > 1);
    for piece in shifted {
        assert!(piece.starts_with(b"\x1b$B$\"") && piece.ends_with(b"$\"\x1b(B"), "{piece:?}");
    }
}

#[test]
fn a_long_file_name_reads_the_same() {
    let name = "\u{6ce8}a".repeat(300);
    for parameter in [
        format!("filename=\"{name}\""),
        format!("filename*=utf-8''{}", "%E6%B3%A8a".repeat(300)),
        format!("filename=\"=?utf-8?B?{}?=\"", base64::STANDARD.encode(&name)),
    ] {
        let text = folded(&format!("Content-Disposition: attachment;{parameter}; a=b\r\n\r\nc"));
        let message = MessageParser::new().parse(&text).unwrap();
        assert_eq!(message.attachment_name(), Some(name.as_str()), "{text}");
        assert_eq!(message.content_disposition().unwrap().attribute("a"), Some("b"));
    }
}

#[test]
fn a_long_line_changes_the_content_of_no_media_type() {
    let link = format!("<a href=\"https://a.example/?t={}\">", "Ab3_".repeat(300));
    let lines = [link, "a, b c,".repeat(200) + " \r\n-- \r\n", "\u{6ce8}".repeat(400)];
    let bystander = "Content-Transfer-Encoding: 8bit\r\n\r\nK\u{f6}ln";
    for media_type in ["text/plain", "text/html", "text/csv", "text/calendar", "image/svg+xml"] {
        for line in &lines {
            let part = format!("Content-Type: {media_type}; charset=utf-8\r\n\r\n{line}");
            assert_eq!(contents(folded(&part).as_bytes()), [line.as_bytes()]);
            let text = folded(&multipart("mixed", "b", &[&part, bystander]));
            assert_eq!(contents(text.as_bytes())[0], line.as_bytes());
            assert!(text.contains(bystander));
        }
    }
}

#[test]
fn the_encoding_depends_on_the_content() {
    for (media_type, content, expected) in [
        ("text/plain", "K\u{f6}ln".repeat(300), "quoted-printable"),
        ("text/plain", "\u{6ce8}".repeat(400), "base64"),
        ("text/plain", "x".repeat(1000) + "\ny", "base64"),
        ("application/json", "x".repeat(1000), "base64"),
        ("multipart/mixed", "x".repeat(1000), "quoted-printable"),
    ] {
        let text = folded(&format!("Content-Type: {media_type}\r\n\r\n{content}"));
        let encoding = Headers::parse(text.as_bytes()).get("content-transfer-encoding");
        assert_eq!(encoding.as_deref(), Some(expected), "{text}");
    }
}

#[test]
fn encoding_makes_no_boundary_line() {
    for start in ["\r\n", "Content-Transfer-Encoding: quoted-printable\r\n\r\n"] {
        for length in 1000..1080 {
            let content = format!("{}--b\r\n{}b", "x".repeat(length), "-".repeat(length));
            let text = folded(&multipart("mixed", "b", &[&format!("{start}{content}")]));
            assert_eq!(text.matches("\r\n--").count(), 2, "{text}");
            let body = text.strip_suffix("\r\n--b--\r\n").unwrap().rsplit("\r\n\r\n").next();
            assert_eq!(*qp::BODY.decode(body.unwrap()).unwrap(), *content.as_bytes());
        }
    }
}

#[test]
fn signed_and_unparsable_parts_stay_as_they_are() {
    let part = format!("X-Long: {0}\r\n\r\n\u{fc}{0}", "x".repeat(1000));
    let signed = multipart("Signed", "s", &[&part, "\r\nsignature"]);
    for opaque in [
        format!("Content-Type: message/rfc822\r\n\r\nFrom a@b.example Mon\r\n{signed}"),
        signed,
        multipart("encrypted", "e", &["\r\nVersion: 1", &part]),
        format!("Content-Type: message/partial; id=a; number=1\r\n\r\n{part}"),
        format!("Content-Transfer-Encoding: uuencode\r\n\r\n{part}"),
        format!("Content-Transfer-Encoding: x-yenc\r\n\r\n{part}"),
        format!("Content-Type: multipart/mixed; boundary=other\r\n\r\n--c\r\n{part}"),
    ] {
        let label = "Content-Transfer-Encoding: 8bit\r\n";
        let message = label.to_owned() + &multipart("mixed", "b", &[&opaque, &part]);
        for width in [Width::EightBit, Width::SevenBit] {
            assert_eq!(adapt(opaque.as_bytes(), width), opaque.as_bytes());
            let text = String::from_utf8(adapt(message.as_bytes(), width)).unwrap();
            assert!(text.starts_with(label) && text.contains(&opaque), "{text}");
            assert!(fits(text.replace(&opaque, "").as_bytes(), width), "{text}");
        }
    }
}

#[test]
fn the_fields_of_a_report_are_folded() {
    let fields = format!("A: 1\r\n\r\nDiagnostic-Code: smtp;{}\r\n", " word".repeat(400));
    let message = format!("Content-Type: message/delivery-status\r\n\r\n{fields}");
    assert_eq!(folded(&message).replace("\r\n ", " "), message);
}

#[test]
fn an_internationalised_message_is_converted_as_a_whole() {
    let enclosed = "Subject: K\u{f6}ln\r\n\r\nK\u{f6}ln\r\n";
    let text = adapted(&format!("Content-Type: message/global\r\n\r\n{enclosed}"), Width::SevenBit);
    let body = &text[Headers::parse(text.as_bytes()).body_offset()..];
    assert!(text.is_ascii());
    assert_eq!(*qp::BODY.decode(body).unwrap(), *enclosed.as_bytes());
}

#[test]
fn a_long_preamble_or_padded_boundary_leaves_the_parts_alone() {
    let (words, blanks) = ("--b words ".repeat(200), " ".repeat(2000));
    let header = "Content-Type: multipart/mixed; boundary=--=_b\r\n\r\n";
    let part = "A: 1\r\n\r\ntext\r\n----=_b--\r\n";
    let text = folded(&format!("{header}{words}\r\n----=_b{blanks}\r\n{part}{words}\r\n"));
    assert!(text.contains(&format!("\r\n----=_b\r\n{part}")), "{text}");
}

#[test]
fn a_folded_header_has_no_empty_looking_line() {
    let blanks = " ".repeat(3000);
    let text = folded(&format!("A: 1{blanks}2{blanks}\r\nB: 3\r\n\r\n"));
    assert!(text.trim_end().split("\r\n").all(|line| !line.trim().is_empty()), "{text}");
    assert_eq!(Headers::parse(text.as_bytes()).get("b").as_deref(), Some("3"));
}

#[test]
fn a_long_encoded_word_is_split_into_words() {
    let subject = "Gr\u{fc}\u{df}e \u{20ac}\u{1f600}!".repeat(120);
    for word in [
        format!("=?UTF-8?B?{}?=", base64::STANDARD.encode(&subject)),
        format!("=?utf-8?q?{}?=", qp::Q_TEXT.encode(&subject)),
    ] {
        let text = folded(&format!("Subject: {word}\r\n\r\n"));
        assert_eq!(MessageParser::new().parse(&text).unwrap().subject(), Some(subject.as_str()));
    }
}

#[test]
fn encoded_and_binary_parts_decode_to_the_same_content() {
    let content = "Gr\u{fc}\u{df}e, a=b --b ".repeat(300) + "end";
    let utf8 = "Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding:";
    let parts = [
        format!("{utf8} BASE64\r\n\r\n{}", base64::STANDARD.encode(&content)),
        format!(
            "{utf8} quoted-printable\r\n\r\n{}",
            qp::BODY.encode(&content).replace("=\r\n", "")
        ),
        format!("{utf8} binary\r\n\r\n{content}"),
        format!("Content-Type: application/json\r\n\r\n{content}"),
    ];
    let text = folded(&multipart("mixed", "=_1", &parts.each_ref().map(String::as_str)));
    assert_eq!(contents(text.as_bytes()), [content.as_bytes(); 4]);
}

#[test]
fn text_in_a_multibyte_charset_is_encoded_instead_of_folded() {
    let header = b"Content-Type: text/plain; charset=Shift_JIS\r\n\r\n".as_slice();
    let body = b"\x82\xa0".repeat(900);
    let text = adapt(&[header, &body].concat(), Width::EightBit);
    assert_eq!(base64::MIME.decode(&text[Headers::parse(&text).body_offset()..]).unwrap(), body);
}

#[test]
fn nested_parts_are_converted_and_keep_their_content() {
    let plain =
        "Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\n";
    let (wide, ascii) = (format!("{plain}K\u{f6}ln \r\n=\r\n"), format!("{plain}ascii"));
    let enclosed = format!("Content-Type: message/rfc822\r\n\r\nSubject: x\r\n{wide}");
    let inner = multipart("alternative", "b1", &[&wide, &ascii]);
    let digest = multipart("digest", "d", &[&format!("\r\nSubject: y\r\n{wide}")]);
    let file = "Content-Type: image/png\r\nContent-Transfer-Encoding: binary\r\n\r\n\u{fc}\r\n";
    let message = "MIME-Version: 1.0\r\nContent-Transfer-Encoding: 8bit\r\n".to_owned()
        + &multipart("mixed", "b", &[&inner, &enclosed, &digest, file])
        + "\u{fc}\r\n";
    let text = adapted(&message, Width::SevenBit);
    assert!(text.is_ascii() && !text.contains("8bit") && !text.contains("binary"), "{text}");
    assert_eq!(contents(text.as_bytes()), contents(message.as_bytes()));
    assert_eq!(contents(text.as_bytes()).len(), 5);
}

#[test]
fn a_converted_message_without_mime_fields_gets_them() {
    let text = adapted("From: a@b.example\r\n\r\nK\u{f6}ln\r\n", Width::SevenBit);
    let message = MessageParser::new().parse(&text).unwrap();
    assert_eq!(message.body_text(0).as_deref(), Some("K\u{f6}ln\r\n"));
    assert_eq!(message.root_part().content_transfer_encoding(), Some("quoted-printable"));
    assert!(text.contains("\r\nMIME-Version: 1.0\r\n"), "{text}");
    let latin1 = String::from_utf8(adapt(b"A: 1\r\n\r\nK\xf6ln\r\n", Width::SevenBit)).unwrap();
    assert!(latin1.ends_with("charset=unknown-8bit\r\n\r\nK=F6ln\r\n"), "{latin1}");
}

#[test]
fn parts_below_the_depth_limit_stay_as_they_are() {
    let nested = |depth: usize| {
        let levels = "Content-Type: message/rfc822\r\n\r\n".repeat(depth);
        format!("{levels}\r\n{}\r\n", "\u{fc}".repeat(600))
    };
    assert!(adapted(&nested(mime::DEPTH_MAX), Width::SevenBit).is_ascii());
    for message in [nested(mime::DEPTH_MAX + 1), nested(100_000)] {
        assert!(adapt(message.as_bytes(), Width::SevenBit) == message.as_bytes());
    }
}

#[test]
fn only_utf8_in_the_header_makes_a_message_internationalised() {
    assert!(has_utf8_header("Subject: \u{fc}\r\n\r\n".as_bytes()));
    assert!(!has_utf8_header("Subject: u\r\n\r\n\u{fc}".as_bytes()));
    assert!(!has_utf8_header("\r\n\u{fc}\r\n\r\n".as_bytes()));
    assert!(!has_utf8_header(b"Subject: \xfc\r\n\r\n"));
}

proptest! {
    #[test]
    fn no_long_line_remains(
        pieces in prop::collection::vec((prop::sample::select(vec![
            "\r\n", "A:", " ", "x", "=", "=C3", "\u{20ac}", "><", ",", "--b", "\r\n--b\r\n",
            " =?a?b?", " =?a?q?", "?=", "Subject: ", "Content-Disposition: a;b=", "\"", "%E6",
            "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n",
            "Content-Transfer-Encoding: base64\r\n", "Content-Type: message/rfc822\r\n",
            "Content-Transfer-Encoding: quoted-printable\r\n",
        ]), prop::sample::select(vec![1, 1, 1, 2, 499, 997, 1200])), 0..12),
    ) {
        let message: String = pieces.iter().map(|(piece, count)| piece.repeat(*count)).collect();
        adapted(&message, Width::EightBit);
        adapted(&message, Width::SevenBit);
    }
}
