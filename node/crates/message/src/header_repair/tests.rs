//! Tests of the repair of malformed headers.

use proptest::prelude::*;

use super::*;

fn repaired(message: &str) -> Option<String> {
    let Repair { text, rest } = repair(message.as_bytes())?;
    Some(String::from_utf8(text).unwrap() + &message[rest..])
}

/// Compares texts in which `|` stands for CRLF.
#[track_caller]
fn check(message: &str, expected: Option<&str>) {
    let found = repaired(&message.replace('|', "\r\n")).map(|text| text.replace("\r\n", "|"));
    assert_eq!(found.as_deref(), expected, "{message:?}");
}

#[test]
fn sound_headers_and_text_without_fields_are_left_alone() {
    for message in ["A: 1| 2||no field|", "A: 1|", "|From: a|", "", "hello|", "From me|to you|"] {
        check(message, None);
    }
    check(" indented|A: 1||", None);
}

#[test]
fn a_byte_order_mark_is_removed_from_the_header_only() {
    check("\u{feff}From: a||\u{feff}b|", Some("From: a||\u{feff}b|"));
    check("X-Job: j|\u{feff}From: a||b|", Some("X-Job: j|From: a||b|"));
    check("\u{feff}|From: a||b|", Some("From: a|||b|"));
}

#[test]
fn an_mbox_line_becomes_a_field() {
    let line = "From a@b.example Mon Jan  5 10:00:00 2026";
    for (start, kept) in [("", ""), (">", ">"), ("\u{feff}", "")] {
        let expected = format!("X-Mailbox-Line: {kept}{line}|From: a||b|");
        check(&format!("{start}{line}|From: a||b|"), Some(&expected));
    }
    check("From: a|From now on|Note: b|", Some("From: a||From now on|Note: b|"));
}

#[test]
fn white_space_before_a_colon_is_removed() {
    check("From : a|Subject\t : b :| c||d : e|", Some("From: a|Subject: b :| c||d : e|"));
}

#[test]
fn a_stray_line_begins_the_body() {
    check("From: a|hello|", Some("From: a||hello|"));
    check("From: a|no field|Note: 1||b|", Some("From: a||no field|Note: 1||b|"));
    check("From: a|-- forwarded --|From: b||c|", Some("From: a||-- forwarded --|From: b||c|"));
    check("From: a|Gr\u{fc}\u{df}e: b|", Some("From: a||Gr\u{fc}\u{df}e: b|"));
    let name = "n".repeat(MAX_LINE_BYTES);
    check(&format!("From: a|{name}: 1||"), Some(&format!("From: a||{name}: 1||")));
}

#[test]
fn essential_fields_after_a_stray_line_stay_in_the_header() {
    check("Subject: a|b|From: c|To: d||e|", Some("Subject: a|From: c|To: d||b|e|"));
    check(" folded|From: a||b|", Some("From: a|| folded|b|"));
    check("From: a|one|X-Job: j|two|Bcc: b||c|", Some("From: a|X-Job: j|Bcc: b||one|two|c|"));
    let text = "text|".repeat(STRAY_LINES_MAX + 1);
    check(&format!("To: a|{text}From: b||"), Some(&format!("To: a||{text}From: b||")));
}

#[test]
fn stray_lines_become_fields_where_they_would_corrupt_the_body() {
    for (field, is_moved) in [
        ("Content-Transfer-Encoding: BASE64", false),
        ("Content-Type: text/calendar", false),
        ("Content-Type: application/pkcs7-mime", false),
        ("Content-Type: Text/Plain; charset=utf-8", true),
        ("Content-Type: multipart/mixed; boundary=b", true),
    ] {
        let end = if is_moved { "|b|c|" } else { "X-Stray-Line: b|X-Stray-Line: c||" };
        let expected = format!("Subject: a|From: d|{field}|{end}ZQ==|");
        check(&format!("Subject: a|b|c|From: d|{field}||ZQ==|"), Some(&expected));
    }
}

proptest! {
    #[test]
    fn a_repaired_header_needs_no_further_repair(
        message in "((From|A|Bcc| |\u{feff}|>){0,2}( |:| :|x){0,2}(\r\n)?){0,8}",
    ) {
        if let Some(once) = repaired(&message) {
            prop_assert!(is_well_formed(once.as_bytes()), "{once:?}");
        }
    }
}

#[test]
fn the_first_field_may_follow_white_space_or_several_marks() {
    check(" From: a|To: b||c|", Some("From: a|To: b||c|"));
    check("\u{feff}\u{feff}From: a||c|", Some("From: a||c|"));
    check(" From: a| To: b||c|", None);
}

#[test]
fn a_secret_field_never_becomes_text() {
    let secrets = [
        "Bcc: SECRET@a.example\r\n",
        "resent-bcc : a@a.example,\r\nSECRET@a.example\r\n",
        "X-DKIM-Key: -----BEGIN PRIVATE KEY-----\r\nSECRET\r\nSECRET\r\n-----END PRIVATE KEY-----\r\n",
        "\u{feff}Bcc:\r\n SECRET@a.example\r\n",
    ];
    let starts = ["", "From: a@a.example\r\n", "Bcc: SECRET@a.example\r\n"];
    for (start, secret) in starts.iter().flat_map(|start| secrets.map(|secret| (start, secret))) {
        for (strays, end) in
            [0, 1, 10, 11, 500].into_iter().zip(["\r\ntext\r\n", ""].iter().cycle())
        {
            let stray = "stray line\r\n".repeat(strays);
            let message = format!("{start}{stray}{secret}Subject: x\r\n{secret}{end}").into_bytes();
            let repaired = repair(&message)
                .map_or_else(|| message.clone(), |it| [&it.text, &message[it.rest..]].concat());
            let headers = Headers::parse(&repaired);
            let sent = [&headers.without(&SECRET_FIELDS), &repaired[headers.section().len()..]];
            let sent = String::from_utf8(sent.concat()).unwrap();
            assert!(!sent.contains("SECRET"), "{sent}");
            assert_eq!(sent.matches("stray line\r\n").count(), strays, "{sent}");
            assert!(sent.contains("Subject: x\r\n") && sent.ends_with(end), "{sent}");
        }
    }
}
