//! Tests with what SparkPost's client libraries put into requests, and of the MIME built from it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mail_parser::MessageParser;
use serde_json::{Value, json};

use super::*;

/// A plain request in which the field at each dotted path has the given value.
fn request_with(changes: &Value) -> String {
    let mut request = json!({
        "recipients": [{"address": {"email": "a@x.example"}}],
        "content": {"from": {"email": "s@z.example"}, "subject": "x", "text": "y"},
    });
    for (path, value) in changes.as_object().unwrap() {
        let field = path.split('.').fold(&mut request, |at, key| match key {
            "0" => &mut at[0],
            _ => &mut at[key],
        });
        *field = value.clone();
    }
    request.to_string()
}

fn message_with(changes: &Value) -> String {
    sent("", &request_with(changes)).remove(0).2
}

#[test]
fn fields_that_cannot_change_the_mail_give_one_warning() {
    let plain = sent("", &request_with(&json!({})));
    for changes in [
        // Laravel, Mautic, and the libraries for C# and Elixir.
        json!({"endpoint": "https://z.example/api/v1", "guzzle": {"verify": true}}),
        json!({"inline_css": null, "tags": []}),
        json!({"inline_css": "true", "tags": "a,b", "open_tracking": true}),
        json!({"total_recipients": 0, "num_generated": 0, "num_invalid_recipients": 0}),
        json!({"id": null, "state": null, "rcpt_list_chunk_size": 9, "generation_start_time": "x"}),
        json!({"cc": [], "bcc": null, "override": {}, "transactional": false}),
        json!({"options.conversion_tracking": true, "recipients.0.type": "To"}),
        json!({"content.ab_test_id": "", "content.push": null, "content.from.reply_to": null}),
    ] {
        let transmission = read("", &request_with(&changes)).unwrap();
        assert_eq!(messages(&transmission.posting), plain, "{changes}");
        let [warning] = &transmission.warnings[..] else { panic!("{:?}", transmission.warnings) };
        for path in changes.as_object().unwrap().keys() {
            assert!(warning.description.contains(&path.replace(".0", "[]")), "{warning:?}");
        }
    }
}

#[test]
fn fields_that_could_change_the_mail_are_refused_by_name() {
    let paths = "cc bcc to Subject replyTo attachments transactional skip_suppression start_time \
                 template_id override substition_data options.send_at options.dryRun \
                 options.transactonal content.ab_test_id content.colour content.from.title \
                 recipients.0.multichannel_addresses recipients.0.address.display \
                 customHeaders inlineImages extraRecipients fileAttachments \
                 options.skipSuppression options.useTls";
    for path in paths.split(' ') {
        let faults = read("", &request_with(&json!({path: ["x"]}))).unwrap_err();
        let name = path.rsplit('.').next().unwrap();
        assert!(faults[0].description.contains(&format!("unknown field `{name}`")), "{faults:?}");
    }
    for changes in [
        json!({"options.transactional": "perhaps"}),
        json!({"options.start_time": "tomorrow"}),
        json!({"content.headers": ["X-A: b"]}),
        json!({"substitution_data": [1]}),
        json!({"content.reply_to": ["r@z.example"]}),
    ] {
        assert_eq!(read("", &request_with(&changes)).unwrap_err()[0].code, 1300, "{changes}");
    }
}

#[test]
fn every_spelling_of_an_absent_value_is_accepted() {
    let paths = "options metadata substitution_data campaign_id return_path content.headers \
                 content.attachments content.inline_images content.html content.reply_to \
                 content.email_rfc822 content.from.name recipients.0.metadata recipients.0.tags \
                 recipients.0.substitution_data recipients.0.address.header_to";
    let plain = sent("", &request_with(&json!({})));
    let empty = [json!(null), json!([]), json!({})];
    let changes = paths.split(' ').flat_map(|path| empty.iter().map(move |it| json!({path: it})));
    for changes in changes.chain([
        json!({"content.html": "", "content.email_rfc822": "", "content.headers": {"Bcc": ""}}),
        json!({"options": {"sandbox": 0, "skip_suppression": "", "inline_css": "false"}}),
        json!({"options.start_time": "2015-02-11T08:00:00-04:00", "campaign_id": 7}),
    ]) {
        let transmission = read("", &request_with(&changes)).unwrap();
        assert_eq!(messages(&transmission.posting), plain, "{changes}");
        assert_eq!(transmission.warnings, [], "{changes}");
    }
    let whole = json!({"email_rfc822": "From: s@z.example\n\ny", "text": "", "from": []});
    assert_eq!(message_with(&json!({"content": whole})), "From: s@z.example\r\n\r\ny\r\n");
    let html = message_with(&json!({"content.text": "", "content.html": "<p>"}));
    assert!(html.contains("text/html") && !html.contains("text/plain"), "{html}");
}

#[test]
fn headers_are_valid_however_the_client_has_written_them() {
    for (path, given, expected) in [
        ("recipients.0.header_to", json!("m@x.example"), "To: <m@x.example>"),
        ("content.from", json!(r#""A \"B\"" <s@z.example>"#), r#"From: "A \"B\"" <s@z.example>"#),
        ("content.from.name", json!("Ann "), r#"From: "Ann" <s@z.example>"#),
        (
            "content.from.name",
            json!("=?iso-2022-jp?B?GyRCRWw1fhsoQg==?= Inc"),
            r#"From: =?iso-2022-jp?B?GyRCRWw1fhsoQg==?= Inc <s@z.example>"#,
        ),
        ("content.reply_to", json!(" <r@z.example>"), "Reply-To: <r@z.example>"),
        ("content.headers.CC", json!("A (x) <a@x.example>"), "CC: A (x) <a@x.example>"),
        (
            "content.headers.CC",
            json!("Doe, A <a@x.example>; b@x.example"),
            r#"CC: "Doe, A" <a@x.example>, <b@x.example>"#,
        ),
        (
            "content.headers.Sender",
            json!("ü <s@z.example>"),
            "Sender: =?utf-8?B?w7w=?= <s@z.example>",
        ),
        ("content.headers.X-Priority", json!(1), "X-Priority: 1"),
        ("content.headers.References", json!("<1@z>\r\n <2@z>"), "References: <1@z> <2@z>"),
        (
            "content.headers.Content-Disposition",
            json!("inline; filename=\"ü\""),
            "Content-Disposition: inline; filename*=UTF-8''%C3%BC",
        ),
    ] {
        let message = message_with(&json!({path: given}));
        assert!(message.lines().any(|line| line == expected), "{expected}: {message}");
    }
}

#[test]
fn long_names_and_subjects_are_folded_without_a_change() {
    for text in ["東京".repeat(100), "x".repeat(1500), "Zoë  und Ann ".repeat(20) + "Lee"] {
        let built = message_with(&json!({"content.from.name": text, "content.subject": text}));
        let message = MessageParser::new().parse(&built).unwrap();
        assert_eq!(message.subject(), Some(text.as_str()));
        assert_eq!(message.from().unwrap().first().unwrap().name(), Some(text.as_str()), "{built}");
        assert!(built.is_ascii() && built.lines().all(|line| line.len() <= 76), "{built}");
    }
}

#[test]
fn a_file_gets_an_encoding_that_its_type_allows() {
    let (opaque, mixed) = ("application/octet-stream", "multipart/mixed; boundary=b");
    let long = format!("--b\r\n\r\n{}\r\n--b--\r\n", "x".repeat(999));
    let signed = format!("DKIM-Signature: v=1\r\n\r\n{}\r\n", "x".repeat(999));
    for (kind, data, sent_as, encoding) in [
        ("message/rfc822", signed.as_str(), opaque, "base64"),
        ("message/rfc822", "A: b\r\n\r\nc\r\n", "message/rfc822", "7bit"),
        ("Message/RFC822", "A: b\r\n\r\nü\r\n", "Message/RFC822", "8bit"),
        ("message/rfc822", "A: b\r\n\r\n\0", opaque, "base64"),
        ("message/delivery-status", "A: b\r\n", "message/delivery-status", "7bit"),
        ("message/partial; id=a; number=1", "ü", opaque, "base64"),
        ("message/global-headers", "A: ü\r\n", "message/global-headers", "base64"),
        (mixed, "--b\r\n\r\nx\r\n--b--\r\n", mixed, "7bit"),
        (mixed, long.as_str(), opaque, "base64"),
        ("multipart/related", "MIME-Version: 1.0\r\n", opaque, "base64"),
        ("", "a", opaque, "base64"),
        ("text/csv", "a\nb\r\n", "text/csv", "base64"),
        ("text/csv", "ü", "text/csv; charset=\"utf-8\"", "base64"),
        ("text/csv; charset=latin1", "ü", "text/csv; charset=latin1", "base64"),
        ("image/png;\r\n name=a b.png", "a", "image/png; name=\"a b.png\"", "base64"),
        ("image/png; name=\"ü\"", "a", "image/png; name*=UTF-8''%C3%BC", "base64"),
    ] {
        let encoded = STANDARD.encode(data);
        let file = json!({"name": "f", "type": kind, "data": format!("{encoded}\n")});
        let message = message_with(&json!({"content.attachments": [file]}));
        let header = format!(
            "\r\nContent-Type: {sent_as}\r\nContent-Transfer-Encoding: {encoding}\r\n\
             Content-Disposition: attachment; filename=\"f\"\r\n\r\n"
        );
        let (_, body) = message.split_once(&header).unwrap_or_else(|| panic!("{kind}: {message}"));
        let (body, _) = body.rsplit_once("\r\n--").unwrap();
        if encoding == "base64" {
            assert_eq!(body.replace("\r\n", ""), encoded, "{kind}");
        } else {
            assert_eq!(body, data, "{kind}");
        }
    }
    let file = json!({"name": "f", "type": "png", "data": ""});
    let faults = read("", &request_with(&json!({"content.attachments": [file]}))).unwrap_err();
    assert!(faults[0].description.contains("not a media type"), "{faults:?}");
}

#[test]
fn an_inline_image_arrives_with_or_without_html() {
    let image = json!({"name": "logo", "type": "image/png", "data": "AAEC"});
    for (html, subtype) in [(json!("<img src=cid:logo>"), "related"), (json!(null), "mixed")] {
        let changes =
            json!({"content.inline_images": [image], "content.html": html, "content.text": ""});
        let built = message_with(&changes);
        let message = MessageParser::new().parse(&built).unwrap();
        assert_eq!(message.content_type().unwrap().subtype(), Some(subtype));
        assert_eq!(message.part(2).unwrap().content_id(), Some("logo"));
    }
}
