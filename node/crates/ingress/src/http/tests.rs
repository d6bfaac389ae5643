//! Tests that parse typical API requests and check the resulting messages.

mod clients;
mod notations;
mod read_back;
mod requests;

use convoy_base::id::MessageId;
use convoy_message::headers::Headers;
use convoy_smtp::merge::{self, MessageOrBatch};
use convoy_smtp::reply::{Remedy, Reply};
use convoy_smtp::server::{HEADROOM_BYTES, Incoming as Letter};
use hyper::StatusCode;

use super::response::ApiError;
use super::transmission::{RequestParser, Transmission};
use super::*;

/// Parses a request with `lines` as the content of `<source {transmissions-api}>`.
fn read(lines: &str, json: &str) -> Result<Transmission, Vec<ApiError>> {
    parser(lines).parse(json.as_bytes())
}

fn parser(lines: &str) -> RequestParser {
    let text = format!("host-name mx.example\n<source {{transmissions-api}}>\n{lines}</source>\n");
    let config = Config::from_text(&text).unwrap();
    let client = IpAddr::from([192, 0, 2, 1]);
    let terms = RequestParser::new(&config, api_source_settings(&config, client), client, None);
    RequestParser { max_bytes: 10_000, ..terms }
}

/// The sender, recipients and content of each message.
fn messages(posting: &MessageOrBatch) -> Vec<(String, Vec<String>, String)> {
    let shown = |incoming: &Letter| {
        let recipients = incoming.recipients.iter().map(|rcpt| rcpt.address.to_string()).collect();
        let text = String::from_utf8(incoming.body[HEADROOM_BYTES..].to_vec()).unwrap();
        (incoming.mail.path.to_string(), recipients, text)
    };
    match posting {
        MessageOrBatch::Whole(incoming) => vec![shown(incoming)],
        MessageOrBatch::Each(batch) => {
            let terms = merge::ExpandOptions { date: String::new(), expands_undefined: false };
            let message = |one| shown(&batch.message(one, &terms, 0));
            batch.recipients.iter().map(message).collect()
        }
    }
}

fn sent(lines: &str, json: &str) -> Vec<(String, Vec<String>, String)> {
    messages(&read(lines, json).unwrap().posting)
}

#[test]
fn a_raw_message_is_one_message_for_all_recipients() {
    let json = r#"{"recipients": [{"address": "a@x.example"}, {"address": {"email": "b@y.example"}}],
        "return_path": "s@z.example", "campaign_id": "spring", "options": {"smtputf8": false},
        "content": {"email_rfc822": "Subject: x\n\nhello [name]"}}"#;
    let transmission = read("", json).unwrap();
    let recipients = vec!["a@x.example".to_owned(), "b@y.example".to_owned()];
    let text = "Subject: x\r\n\r\nhello [name]\r\n".to_owned();
    let expected = [("s@z.example".to_owned(), recipients, text)];
    assert_eq!(messages(&transmission.posting), expected);
    let MessageOrBatch::Whole(incoming) = &transmission.posting else {
        panic!("expected a single message")
    };
    assert_eq!(incoming.choices.job.as_deref(), Some("spring"));
    assert_eq!((transmission.accepted, transmission.rejected.len()), (2, 0));
}

#[test]
fn recipients_can_have_their_own_return_paths() {
    let json = r#"{"recipients": [{"address": "a@x.example", "return_path": "one@z.example"},
        {"address": "b@x.example"}], "return_path": "s@z.example",
        "content": {"email_rfc822": "Subject: [x]\n\n"}}"#;
    let senders = |lines| sent(lines, json).into_iter().map(|(from, ..)| from).collect::<Vec<_>>();
    assert_eq!(senders(""), ["one@z.example", "s@z.example"]);
    assert_eq!(senders("verp-default yes\n"), ["one@z.example", "s-b=x.example@z.example"]);
    assert!(sent("", json).iter().all(|(.., text)| text == "Subject: [x]\r\n\r\n"));
}

/// A request with two recipients and every kind of content field.
const PIECES: &str = r#"{
    "recipients": [{"address": "a@x.example"}, {"address": {"email": "b@x.example", "name": "Bob"}}],
    "content": {"from": "Ann <ann@z.example>", "subject": "[sale] für alle", "reply_to": "r@z.example",
        "text": "Dear [to],\nhello", "html": "<p>Dear [name]</p><img src=\"cid:logo\">",
        "headers": {"Message-ID": "<1@z.example>", "X-Tag": "t"},
        "inline_images": [{"name": "logo", "type": "image/png", "data": "AAEC"}],
        "attachments": [{"name": "a.txt", "type": "text/plain", "data": "aGVsbG8K"}]}}"#;

#[test]
fn a_built_message_shows_each_recipient_only_its_own_address() {
    let messages = sent("", PIECES);
    assert_eq!(messages.len(), 2);
    for (own, other, (from, to, text)) in [
        ("<a@x.example>", "<b@x.example>", &messages[0]),
        ("<b@x.example>", "<a@x.example>", &messages[1]),
    ] {
        assert_eq!((from.as_str(), to.len()), ("ann@z.example", 1));
        assert!(text.starts_with("To: ") && text.contains(own) && !text.contains(other), "{text}");
        for part in [
            "<ann@z.example>\r\n",
            "\r\nSubject: =?utf-8?",
            "\r\nReply-To: <r@z.example>\r\n",
            "\r\nMessage-ID: <1@z.example>\r\n",
            "\r\nX-Tag: t\r\n",
            "\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed;",
            "Content-Type: multipart/alternative;",
            "Content-Type: multipart/related;",
            "Content-ID: <logo>\r\n",
            "Content-Transfer-Encoding: base64\r\n",
            "\r\n\r\nAAEC\r\n",
            "\r\n\r\naGVsbG8K\r\n",
            "Dear [to],\r\nhello",
            "<p>Dear [name]</p>",
            "filename=\"a.txt\"",
        ] {
            assert!(text.contains(part), "{part:?} is not in {text}");
        }
    }
    assert_eq!(
        messages,
        sent("", PIECES),
        "the output must be deterministic for duplicate detection"
    );
}

#[test]
fn invalid_recipients_are_skipped() {
    let json = |recipients| {
        format!(
            r#"{{"recipients": [{recipients}], "return_path": "s@z.example",
                "content": {{"email_rfc822": "A: b\n\n"}}}}"#
        )
    };
    let transmission = read("", &json(r#"{"address": "a@"}, {"address": "b@x.example"}"#)).unwrap();
    assert_eq!((transmission.accepted, transmission.rejected.len()), (1, 1));
    assert_eq!(messages(&transmission.posting)[0].1, ["b@x.example"]);
    for invalid in ["", r#"{"address": "a@"}"#] {
        let faults = read("", &json(invalid)).unwrap_err();
        assert_eq!(faults[0].code, 1400, "{faults:?}");
    }
    let faults = read("", &json(r#""a@x.example""#)).unwrap_err();
    assert!(faults[0].description.contains("expected an object with `address`"), "{faults:?}");
}

#[test]
fn unsupported_and_invalid_fields_are_rejected_by_name() {
    let whole = r#""email_rfc822": "A: b\n\n""#;
    let made = r#""from": "a@z.example", "subject": "x", "text": "y""#;
    for (outside, content, named) in [
        (r#""override": {"a": 1},"#, whole, "`override`"),
        (r#""options": {"start_time": "2930-01-01T00:00:00Z"},"#, whole, "start_time"),
        (r#""options": {"skip_suppression": true},"#, whole, "skip_suppression"),
        (r#""options": {"ip_pool": "p"},"#, whole, "process-x-virtual-mta"),
        ("", whole, "return_path"),
        ("", r#""template_id": "t""#, "template_id"),
        ("", r#""from": "a@z.example", "subject": "x""#, "content.text or content.html"),
        (
            "",
            r#""from": "a@z.example", "subject": "x\r\nBcc: b@x.example", "text": "y""#,
            "subject",
        ),
        ("", &format!(r#"{made}, {whole}"#), "email_rfc822"),
        ("", &format!(r#"{made}, "headers": {{"Bcc": "b@x.example"}}"#), "headers.Bcc"),
        ("", &format!(r#"{made}, "headers": {{"A: b\r\nC": "d"}}"#), "headers.A"),
        ("", &format!(r#"{made}, "headers": {{"A": "{}"}}"#, "x".repeat(999)), "over 998 bytes"),
        (
            "",
            &format!(r#"{made}, "attachments": [{{"name": "n", "type": "a/b", "data": "?"}}]"#),
            "attachments[].data",
        ),
        ("", &format!(r#"{made}, "html": "{}""#, "x".repeat(10_000)), "more than 10000 bytes"),
    ] {
        let recipients = r#"[{"address": "a@x.example"}]"#;
        let json = format!(r#"{{{outside} "recipients": {recipients}, "content": {{{content}}}}}"#);
        let faults = read("", &json).unwrap_err();
        assert!(faults[0].description.contains(named), "{named}: {faults:?}");
    }
}

#[test]
fn a_source_may_let_clients_choose_a_virtual_mta() {
    let json = r#"{"recipients": [{"address": "a@x.example"}], "options": {"ip_pool": "fast"},
        "content": {"from": "a@z.example", "subject": "x", "text": "y"}}"#;
    let transmission = read("process-x-virtual-mta yes\n", json).unwrap();
    let MessageOrBatch::Each(batch) = transmission.posting else {
        panic!("a message without Message-ID must become a batch")
    };
    let terms = merge::ExpandOptions { date: String::new(), expands_undefined: false };
    let incoming = batch.message(&batch.recipients[0], &terms, 0);
    assert_eq!(incoming.choices.vmta.as_deref(), Some("fast"));
}

#[test]
fn responses_use_the_sparkpost_format() {
    let id = MessageId(7);
    let fault = ApiError::missing("x");
    let stored = ApiResponse::stored(id, 2, std::slice::from_ref(&fault), &[]);
    let value: serde_json::Value = serde_json::from_str(&stored.text).unwrap();
    let results = &value["results"];
    assert_eq!(results["total_accepted_recipients"], 2);
    assert_eq!(results["id"], id.to_string());
    assert_eq!(results["rcpt_to_errors"][0]["code"], "1400");
    let refused = ApiResponse::from_reply(&Reply::new(452, 3, 1, "full"));
    assert_eq!(refused.status, StatusCode::SERVICE_UNAVAILABLE);
    let expected = r#"{"errors":[{"code":"452","description":"452 4.3.1 full","message":"not accepted now"}]}"#;
    assert_eq!(refused.text, expected);
    let limited = ApiResponse::from_reply(&Reply::new(450, 7, 1, "rate exceeded"));
    assert_eq!(limited.status, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(limited.into_http().headers()["retry-after"], "5");
}

#[test]
fn a_management_response_keeps_the_wait_of_its_quota() {
    for (wait, expected) in [(Some(54), "54"), (None, "5")] {
        let response = ApiResponse::new(StatusCode::SERVICE_UNAVAILABLE, String::new());
        assert_eq!(response.retry_after(wait).into_http().headers()["retry-after"], expected);
    }
}

#[test]
fn the_response_to_a_tenant_fits_its_limit() {
    let response = |remedy| {
        let mut reply = Reply::new(450, 7, 1, "any words");
        reply.remedy = Some(remedy);
        ApiResponse::from_reply(&reply)
    };
    assert_eq!(response(Remedy::Wait(Some(360))).into_http().headers()["retry-after"], "360");
    let large = response(Remedy::Split);
    assert_eq!(large.status, StatusCode::PAYLOAD_TOO_LARGE);
    assert!(large.text.contains(r#""code":"413""#), "{}", large.text);
}

#[test]
fn parsing_stops_at_a_list_that_is_too_long() {
    let one = r#"{"address": "a@x.example"}"#;
    let many = vec![one; request::MAX_ITEMS + 1].join(",");
    let json = format!(r#"{{"recipients": [{many}], "content": {{"email_rfc822": "A: b\n\n"}}}}"#);
    let faults = read("", &json).unwrap_err();
    assert!(faults[0].description.contains("a list of at most 10000"), "{faults:?}");
}

#[test]
fn addresses_in_the_header_may_need_smtputf8() {
    for (reply_to, needed) in
        [("r@z.example", false), ("Jürgen <r@z.example>", false), ("ü@z.example", true)]
    {
        let json = format!(
            r#"{{"recipients": [{{"address": "a@x.example"}}], "content": {{"from": "a@z.example",
                "subject": "ü", "text": "ü", "reply_to": "{reply_to}"}}}}"#
        );
        let posting = read("allow-smtputf8 yes\n", &json).unwrap().posting;
        let MessageOrBatch::Each(batch) = posting else {
            panic!("a message without Message-ID must become a batch")
        };
        assert_eq!(batch.mail.smtputf8, needed, "{reply_to}");
    }
}

#[test]
fn local_parts_with_stray_dots_are_quoted_in_the_header() {
    let json = r#"{"recipients": [{"address": "a..b@x.example"}],
        "content": {"from": "s@z.example", "subject": "x", "text": "x"}}"#;
    let (_, recipients, text) = sent("", json).remove(0);
    assert_eq!(recipients, ["a..b@x.example"]);
    assert!(text.starts_with("To: <\"a..b\"@x.example>\r\n"), "{text}");
}

#[test]
fn verp_is_skipped_when_the_return_path_would_be_too_long() {
    let long = format!("{}@x.example", "x".repeat(240));
    let json = format!(
        r#"{{"recipients": [{{"address": "{long}"}}, {{"address": "b@x.example"}}],
            "return_path": "s@z.example", "content": {{"email_rfc822": "A: b\n\n"}}}}"#
    );
    let senders: Vec<_> =
        sent("verp-default yes\n", &json).into_iter().map(|(from, ..)| from).collect();
    assert_eq!(senders, ["s@z.example", "s-b=x.example@z.example"]);
}

/// The unfolded value of a field in the message that Cleo gets from a request with these parts.
fn field_of_copy(header_to: &str, content: serde_json::Value, name: &str) -> Option<String> {
    let mut json = serde_json::json!({
        "recipients": [{"address": {"email": "cleo@x.example", "header_to": header_to}}],
        "content": content,
    });
    for (name, value) in [("from", "s@z.example"), ("subject", "s"), ("text", "t")] {
        json["content"][name] = value.into();
    }
    let (.., text) = sent("", &json.to_string()).remove(0);
    assert!(text.is_ascii(), "{text}");
    Headers::first(text.as_bytes(), name)
}

#[test]
fn header_to_is_a_list_of_addresses() {
    for (given, expected) in [
        ("a@x.example, b@x.example", "<a@x.example>, <b@x.example>"),
        (r#""A, Z" <a@x.example>,B <b@x.example>"#, r#""A, Z" <a@x.example>, "B" <b@x.example>"#),
        ("a@, b@bücher.example", "<b@xn--bcher-kva.example>"),
        ("undisclosed-recipients:;", r#""undisclosed-recipients":;"#),
        ("", "<cleo@x.example>"),
    ] {
        let to = field_of_copy(given, serde_json::json!({}), "to");
        assert_eq!(to.as_deref(), Some(expected), "{given}");
    }
}

#[test]
fn cc_and_reply_to_are_lists_of_addresses() {
    let long = (0..200).map(|n| format!("u{n}@x.example")).collect::<Vec<_>>().join(",");
    for (list, count) in [("\"Zoë\" <a@x.example>, b@x.example", 2), (&long, 200), ("", 0)] {
        for name in ["cc", "reply-to"] {
            let content = serde_json::json!({"reply_to": list, "headers": {"CC": list}});
            let field = field_of_copy("a@x.example", content, name).unwrap_or_default();
            assert_eq!(field.matches("@x.example>").count(), count, "{field}");
        }
    }
}

#[test]
fn a_list_in_place_of_one_recipient_is_reported() {
    let json = r#"{"recipients": [{"address": "A <a@x.example>, B <b@x.example>"}],
        "content": {"from": "s@z.example", "subject": "x", "text": "x"}}"#;
    assert!(read("", json).unwrap_err()[1].description.contains("bad path"));
}

#[test]
fn a_byte_order_mark_is_ignored() {
    let json = r#"{"recipients": [{"address": "a@x.example"}], "return_path": "s@z.example",
        "content": {"email_rfc822": "A: ü\n\n"}}"#;
    assert_eq!(sent("", &format!("\u{feff}{json}")), sent("", json));
}

#[test]
fn an_international_domain_needs_no_smtputf8() {
    let json = r#"{"recipients": [{"address": "a@bücher.example"}],
        "content": {"from": "s@bücher.example", "subject": "x", "text": "x"}}"#;
    let (from, to, text) = sent("allow-smtputf8 no\n", json).remove(0);
    assert_eq!([from.as_str(), &to[0]], ["s@xn--bcher-kva.example", "a@xn--bcher-kva.example"]);
    assert!(text.is_ascii() && sent("", json)[0].2.is_ascii(), "{text}");
}
