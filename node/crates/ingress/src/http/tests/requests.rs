//! Tests of templates in requests, and of the forms that SparkPost's clients send.

use mail_parser::MessageParser;
use serde_json::{Value, json};

use super::*;
use crate::http::transmission::split;

fn only_message(request: &Value) -> String {
    sent("", &request.to_string()).remove(0).2
}

fn request(content: Value, data: Value) -> Value {
    let recipients = json!([{"address": "a@x.example"}]);
    json!({"recipients": recipients, "content": content, "substitution_data": data})
}

#[test]
fn braces_are_text_unless_the_request_has_data() {
    let content = json!({"from": "s@z.example", "subject": "{{email}}", "text": "{{email}}"});
    for (data, option, subject, text) in [
        (json!(null), json!(null), "{{email}}", "{{email}}"),
        (json!({}), json!(null), "a@x.example", "a@x.example"),
        (json!(null), json!(true), "a@x.example", "a@x.example"),
        (json!({}), json!(false), "a@x.example", "{{email}}"),
    ] {
        let mut request = request(content.clone(), data);
        request["options"]["perform_substitutions"] = option;
        let message = only_message(&request);
        assert_eq!(Headers::first(message.as_bytes(), "subject").unwrap(), subject);
        assert!(message.ends_with(&format!("\r\n\r\n{text}\r\n")), "{message}");
    }
}

#[test]
fn a_value_cannot_add_a_field_or_an_address() {
    let content = json!({
        "from": {"email": "{{user}}@z.example", "name": "{{v}}"}, "subject": "{{{v}}}", "text": "x",
        "reply_to": "{{v}} <r@z.example>",
        "headers": {"X-A": "{{v}}", "CC": "\"{{v}}\" <c@z.example>"},
    });
    let data = json!({"user": "s", "v": "Zoë\" <e@x.example>,\r\nBcc: e@x.example\r\n\r\n"});
    let (sender, _, text) = sent("", &request(content, data).to_string()).remove(0);
    let message = MessageParser::new().parse(&text).unwrap();
    assert_eq!((sender.as_str(), message.headers().len()), ("s@z.example", 9), "{text}");
    for (field, own) in [(message.from(), "s"), (message.reply_to(), "r"), (message.cc(), "c")] {
        let addresses: Vec<_> =
            field.unwrap().mailboxes().filter_map(|one| one.address()).collect();
        assert_eq!(addresses, [format!("{own}@z.example")], "{text}");
    }
}

#[test]
fn a_complete_message_is_substituted_in_its_header_and_its_text_parts() {
    let attachment = "--b\r\nContent-Type: text/plain\r\nContent-Disposition: attachment\r\n\r\n\
                      {{v}}\r\n--b--\r\n";
    let whole = format!(
        "From: S <s@z.example>\nTo: \"{{{{v}}}}\" <{{{{email}}}}>\nSubject: Hi\n {{{{v}}}}\n\
         Content-Type: multipart/mixed; boundary=b\n\n--b\n\n{{{{v}}}}\n\
         --b\nContent-Transfer-Encoding: quoted-printable\nContent-Type: text/html\nX-Kept: 1\n\n\
         <p a=3D1>{{{{=\nv}}}}\n{attachment}"
    );
    for (value, html) in [("<Zoë>", "&lt;Zoë&gt;"), ("a\r\n--b--\r\nc", "a\r\n--b--\r\nc")] {
        let request = request(json!({"email_rfc822": whole}), json!({"v": value}));
        let (sender, _, text) = sent("", &request.to_string()).remove(0);
        let message = MessageParser::new().parse(&text).unwrap();
        assert_eq!((sender.as_str(), message.parts().len()), ("s@z.example", 4), "{text}");
        assert_eq!(message.part(1).unwrap().text().as_deref(), Some(value), "{text}");
        assert_eq!(message.part(2).unwrap().text().unwrap(), format!("<p a=1>{html}"), "{text}");
        assert_eq!(message.subject().unwrap(), format!("Hi {}", value.replace("\r\n", "  ")));
        assert_eq!(message.to().unwrap().first().unwrap().address(), Some("a@x.example"));
        assert!(text.is_ascii() && text.ends_with(attachment) && text.contains("X-Kept"), "{text}");
    }
    let plain = json!({"email_rfc822": "From: s@z.example\n\n{{v}}\n"});
    let text = only_message(&request(plain, json!({"v": "Zoë"})));
    let message = MessageParser::new().parse(&text).unwrap();
    assert_eq!(message.body_text(0).unwrap().trim_end(), "Zoë", "{text}");
    assert!(text.starts_with("From: s@z.example\r\nMIME-Version: 1.0\r\nContent-Type"), "{text}");
}

#[test]
fn null_and_empty_fields_count_as_absent() {
    let plain = request(json!({"from": "s@z.example", "subject": "x", "text": "y"}), json!(null));
    let mut full = plain.clone();
    full["options"] = json!({"transactional": null, "open_tracking": null, "sandbox": false,
        "ip_pool": "", "start_time": "now", "smtputf8": null});
    full["recipients"][0] = json!({"address": {"email": "a@x.example", "name": null},
        "tags": [], "metadata": null, "substitution_data": {}});
    for name in ["html", "headers", "attachments", "inline_images", "template_id", "reply_to"] {
        full["content"][name] = Value::Null;
    }
    for name in ["campaign_id", "description", "metadata", "return_path"] {
        full[name] = Value::Null;
    }
    assert_eq!(only_message(&full), only_message(&plain));
    assert_eq!(read("", &full.to_string()).unwrap().warnings, []);
}

#[test]
fn what_has_no_effect_or_is_refused_is_named() {
    let mut request =
        request(json!({"from": "s@z.example", "subject": "x", "text": "y"}), json!({}));
    request["options"] = json!({"click_tracking": true});
    let warnings = read("", &request.to_string()).unwrap().warnings;
    assert!(warnings.len() == 1 && warnings[0].description.contains("options.click_tracking"));
    for (name, value, named) in [
        ("substitution_data", json!({"a": vec![json!({}); 250_000]}), "JSON values"),
        ("recipients", json!({"list_id": "a"}), "list_id"),
    ] {
        let mut request = request.clone();
        request[name] = value;
        assert!(read("", &request.to_string()).unwrap_err()[0].description.contains(named));
    }
}

#[test]
fn a_message_whose_recipients_have_different_annotations_can_be_split() {
    let content = json!({"email_rfc822": "From: s@z.example\nMessage-ID: <1@z.example>\n\n[x]"});
    let mut request = request(content, json!(null));
    request["metadata"] = json!({"a": 1});
    for (tags, differ) in [(json!(["t"]), false), (json!(["u"]), true)] {
        request["recipients"] = json!([
            {"address": "invalid", "tags": ["v"]},
            {"address": "a@x.example", "metadata": {"b": 2}, "tags": ["t"]},
            {"address": "b@x.example", "metadata": {"b": 2}, "tags": tags},
        ]);
        let transmission = read("", &request.to_string()).unwrap();
        let MessageOrBatch::Whole(one) = transmission.posting else { panic!("{request}") };
        let sent = messages(&MessageOrBatch::Each(split(*one).unwrap()));
        assert!(sent.len() == 2 && sent.iter().all(|it| it.2.ends_with("\r\n\r\n[x]\r\n")));
        let given = transmission.annotations.unwrap();
        assert_eq!(given.differ(), differ);
        assert_eq!([&given.metadata, &given.recipients[0].metadata], [r#"{"a":1}"#, r#"{"b":2}"#]);
        assert_eq!((json!(given.recipients[1].tags), transmission.warnings), (tags, vec![]));
    }
}

#[test]
fn metadata_and_tags_beyond_the_limits_are_left_out_with_a_warning() {
    let content = json!({"from": "s@z.example", "subject": "x", "text": "{{small}}"});
    let mut request = request(content, json!(null));
    request["metadata"] = json!({"small": "s", "large": "x".repeat(11_000)});
    let mut tags = vec![json!(1), json!([{"a": null}]), json!("x".repeat(256))];
    tags.extend((0..11).map(|n| json!(n.to_string())));
    request["recipients"][0] =
        json!({"address": "a@x.example", "metadata": {"b": 2}, "tags": tags});
    let transmission = read("", &request.to_string()).unwrap();
    assert!(messages(&transmission.posting)[0].2.ends_with("\r\n\r\ns\r\n"));
    let given = transmission.annotations.unwrap();
    assert_eq!([&given.metadata, &given.recipients[0].metadata], ["", r#"{"b":2}"#]);
    assert_eq!(given.recipients[0].tags.concat(), "0123456789");
    let [metadata, tags] = &transmission.warnings[..] else { panic!("expected two warnings") };
    assert!(metadata.description.contains("metadata") && tags.description.contains("tags"));
}
