//! Tests that SparkPost's notations do not reach the reader, in any form of request.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mail_parser::MessageParser;
use serde_json::{Value, json};

use super::*;

const LINK: &str = "https://z.example/[[data-msys-clicktrack=\"0\"]]";

fn request(content: Value, data: Value) -> String {
    let recipients = json!([{"address": "a@x.example"}]);
    json!({"recipients": recipients, "content": content, "substitution_data": data}).to_string()
}

fn whole(message: &str, data: Value) -> String {
    request(json!({"email_rfc822": format!("From: s@z.example\r\n{message}")}), data)
}

fn only_message(request: &str) -> String {
    sent("", request).remove(0).2
}

/// The decoded text parts.
fn texts(message: &str) -> Vec<String> {
    let message = MessageParser::new().parse(message).unwrap();
    message.root().parts().filter_map(|part| Some(part.text()?.trim_end().to_owned())).collect()
}

#[test]
fn link_attributes_are_removed_with_a_warning_from_templates_and_other_content() {
    let html = "<a href=\"u\" data-msys-unsubscribe=\"1\">stop</a>";
    let fields = json!({"from": "s@z.example", "subject": "x", "text": LINK, "html": html});
    let complete = format!(
        "Content-Type: multipart/alternative; boundary=b\r\n\r\n--b\r\n\
         Content-Transfer-Encoding: base64\r\n\r\n{}\r\n--b\r\nContent-Type: text/html\r\n\
         Content-Transfer-Encoding: quoted-printable\r\n\r\n{}\r\n--b--\r\n",
        STANDARD.encode(LINK),
        html.replace('=', "=3D").replace("msys", "ms=\r\nys"),
    );
    for data in [json!(null), json!({})] {
        for request in [request(fields.clone(), data.clone()), whole(&complete, data)] {
            let expected = ["https://z.example/", "<a href=\"u\">stop</a>"];
            assert_eq!(texts(&only_message(&request)), expected, "{request}");
            let warnings = read("", &request).unwrap().warnings;
            assert!(warnings.len() == 1 && warnings[0].description.contains("data-msys-"));
        }
    }
}

#[test]
fn signed_and_attached_parts_keep_their_bytes() {
    let text = format!("{LINK} {{{{v}}}}");
    let signed = format!(
        "Content-Type: multipart/signed; boundary=s\r\n\r\n--s\r\n\
         Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\n{text}\r\n--b--\r\n--s--\r\n"
    );
    for message in [
        signed,
        format!("\r\n-----BEGIN PGP SIGNED MESSAGE-----\r\n\r\n{text}\r\n"),
        format!("Content-Disposition: attachment\r\n\r\n{text}\r\n"),
        format!("DKIM-Signature: v=1\r\n\r\n{LINK}\r\n"),
    ] {
        let request = whole(&message, json!({"v": 1}));
        assert_eq!(only_message(&request), format!("From: s@z.example\r\n{message}"));
        assert_eq!(read("", &request).unwrap().warnings, []);
    }
}

#[test]
fn a_part_with_an_unusual_structure_is_substituted_too() {
    let multipart = |n| format!("Content-Type: multipart/mixed; boundary=b{n}.\r\n\r\n--b{n}.\r\n");
    let closed: String = (0..100).rev().map(|n| format!("\r\n--b{n}.--")).collect();
    let nested: String = (0..100).map(multipart).collect();
    for message in [
        "Content-Transfer-Encoding: quoted-printable\r\n\r\n<a href=\"u\">{{v}}".to_owned(),
        multipart(0) + "\r\n{{v}}--b0.--\r\n",
        multipart(0) + &"A: b\r\n".repeat(200_000) + "\r\n{{v}}\r\n--b0.--\r\n",
        nested + "\r\n{{v}}" + &closed,
    ] {
        let parser = RequestParser { max_bytes: 2 << 20, ..parser("") };
        let read = parser.parse(whole(&message, json!({"v": "Zoe"})).as_bytes()).unwrap();
        let text = messages(&read.posting).remove(0).2;
        assert!(text.contains("Zoe") && !text.contains("{{v}}"), "{message:.200}");
    }
}

#[test]
fn amp_and_flowed_parts_are_substituted_and_keep_their_types() {
    let message = "Content-Type: multipart/alternative; boundary=b\r\n\r\n--b\r\n\
        Content-Type: text/plain; format=flowed; delsp=yes\r\n\r\n{{v}} \r\nc\r\n--b\r\n\
        Content-Type: text/x-amp-html\r\n\r\n\
        {{v}}<template type=\"amp-mustache\">{{v}}</template>\r\n--b--\r\n";
    let text = only_message(&whole(message, json!({"v": "a&b"})));
    let amp = "a&amp;b<template type=\"amp-mustache\">{{v}}</template>";
    assert_eq!(texts(&text), ["a&b \r\nc", amp], "{text}");
    let message = MessageParser::new().parse(&text).unwrap();
    let [plain, amp] = [1, 2].map(|number| message.part(number).unwrap().content_type().unwrap());
    assert_eq!([plain.attribute("format"), plain.attribute("delsp")], ["flowed", "yes"].map(Some));
    assert_eq!(amp.subtype(), Some("x-amp-html"));
}

#[test]
fn tags_in_encoded_words_are_substituted_in_every_field() {
    let word = |text: &str| format!("=?utf-8?B?{}?=", STANDARD.encode(text));
    let message = format!(
        "To: {}\r\n {} <a@x.example>\r\nSubject: {}\r\nX-Kept: {kept}\r\n\r\nx",
        word("Zoë \"Z\", {{ none or"),
        word(" \"x\" }} {{v}}"),
        word("für {{v}}"),
        kept = word("für alle"),
    );
    let text = only_message(&whole(&message, json!({"v": "<b>, \"c\""})));
    let message = MessageParser::new().parse(&text).unwrap();
    let to: Vec<_> =
        message.to().unwrap().mailboxes().map(|one| (one.name(), one.address())).collect();
    assert_eq!(to, [(Some("Zoë \"Z\", x <b>, \"c\""), Some("a@x.example"))], "{text}");
    assert_eq!(message.subject(), Some("für <b>, \"c\""));
    assert!(text.contains(&format!("X-Kept: {}\r\n", word("für alle"))), "{text}");
}

#[test]
fn a_template_in_a_charset_that_cannot_be_decoded_is_refused() {
    let part = "Content-Type: text/plain; charset=shift_jis\r\nContent-Transfer-Encoding: base64";
    for (source, is_refused) in [(&b"\x82\xa0{{v}}"[..], true), (&b"\x82\xa0"[..], false)] {
        let encoded = STANDARD.encode(source);
        let subject = format!("Subject: =?shift_jis?B?{encoded}?=\r\n\r\nx");
        for message in [subject, format!("{part}\r\n\r\n{encoded}")] {
            let faults = read("", &whole(&message, json!({}))).err().unwrap_or_default();
            let named = faults.iter().filter(|fault| fault.description.contains("charset"));
            assert_eq!([faults.len(), named.count()], [usize::from(is_refused); 2], "{message}");
        }
    }
}

#[test]
fn the_return_path_that_follows_from_a_template_is_substituted() {
    let content = json!({"from": "{{user}}@z.example", "subject": "x", "text": "{{env_from}}"});
    assert_eq!(texts(&only_message(&request(content, json!({"user": "s"})))), ["s@z.example"]);
}
