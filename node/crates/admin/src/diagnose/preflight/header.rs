//! Checks the header against RFC 5322 3.6: the fields that must be present and well formed, and
//! those that may occur only once.

use std::sync::LazyLock;

use convoy_message::address::Address;
use convoy_message::headers::Headers;
use regex::Regex;

use super::findings::{Check, Finding, ONE_AUTHOR};

/// The fields that may occur only once.
const UNIQUE_FIELDS: [&str; 11] = [
    "Date",
    "From",
    "Sender",
    "Reply-To",
    "To",
    "Cc",
    "Bcc",
    "Message-ID",
    "In-Reply-To",
    "References",
    "Subject",
];
/// The names of the months, with their lengths in a leap year.
const MONTHS: [(&str, u32); 12] = [
    ("jan", 31),
    ("feb", 29),
    ("mar", 31),
    ("apr", 30),
    ("may", 31),
    ("jun", 30),
    ("jul", 31),
    ("aug", 31),
    ("sep", 30),
    ("oct", 31),
    ("nov", 30),
    ("dec", 31),
];
/// The characters that an atom cannot contain (RFC 5322 3.2.3), except for the dot.
const SPECIALS: &str = "()<>[]:;@\\,\"";

/// `date-time` in lower case, with the obsolete years and zones (RFC 5322 3.3, 4.3).
static DATE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = "^(?:(?:mon|tue|wed|thu|fri|sat|sun) *, *)?([0-9]{1,2}) +([a-z]{3}) +\
        ([0-9]{2,4}) +(?:[01][0-9]|2[0-3]):[0-5][0-9](?::(?:[0-5][0-9]|60))? +\
        (?:[+-][0-9]{2}[0-5][0-9]|[a-z]|ut|[a-z]{3,5})$";
    Regex::new(pattern).expect("the pattern is valid")
});

/// One finding for each fault, or else a pass.
pub(super) fn check(headers: &Headers<'_>) -> Vec<Finding> {
    let repeated = UNIQUE_FIELDS.into_iter().filter(|name| headers.count(name) > 1).map(|name| {
        let detail = format!("the message has {} {name} fields", headers.count(name));
        Check::Header.fail(detail, format!("write {name} once"))
    });
    let faults = [from_fault(headers), date_fault(headers), message_id_fault(headers)];
    let mut findings: Vec<_> = faults.into_iter().flatten().chain(repeated).collect();
    if findings.is_empty() {
        let detail = "From, Date and Message-ID are well formed, and no unique field is repeated";
        findings.push(Check::Header.pass(detail));
    }
    findings
}

fn from_fault(headers: &Headers<'_>) -> Option<Finding> {
    let Some(value) = headers.get("from") else {
        return Some(Check::Header.fail("the message has no From field", ONE_AUTHOR));
    };
    let fix = "write `From: \"NAME\" <LOCAL@DOMAIN>`, with the quotes";
    let text = structure(&value).unwrap_or_default();
    let mailboxes: Vec<_> = text.split(',').map(str::trim).filter(|one| !one.is_empty()).collect();
    let with_address = mailboxes.iter().filter(|one| one.contains('@')).count();
    if with_address > 1 || text.matches('<').count() > 1 {
        return Some(Check::Header.fail("From has several addresses", ONE_AUTHOR));
    }
    let only = mailboxes.first().filter(|_| mailboxes.len() == 1);
    match only.and_then(|mailbox| display_name(mailbox)) {
        None => Some(Check::Header.fail("From is not a well-formed address", fix)),
        Some(name) => name.contains(|c| SPECIALS.contains(c)).then(|| {
            Check::Header.warning("the name in From has special characters without quotes", fix)
        }),
    }
}

/// The display name of a mailbox, which may be empty; `None` if its address is malformed.
fn display_name(mailbox: &str) -> Option<&str> {
    let (name, address) = match mailbox.split_once('<') {
        Some((name, rest)) => (name, rest.strip_suffix('>')?.trim()),
        None => ("", mailbox),
    };
    Address::parse(address).is_ok_and(|address| !address.domain().is_empty()).then_some(name)
}

fn date_fault(headers: &Headers<'_>) -> Option<Finding> {
    let (detail, value) = match headers.get("date") {
        None => ("the message has no Date field", "yes"),
        Some(text) if structure(&text).is_some_and(|text| is_date(&text)) => return None,
        Some(_) => ("Date is not a date of RFC 5322", "override"),
    };
    let fix = format!(
        "write a field such as `Date: Mon, 5 Jan 2026 10:00:00 +0000`, or set `add-date-header \
         {value}` in <source>"
    );
    Some(Check::Header.fail(detail, fix))
}

fn is_date(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let Some(parts) = DATE.captures(&text) else { return false };
    let [day, year] = [1_usize, 3].map(|group| parts[group].parse::<u32>().unwrap_or_default());
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    MONTHS.iter().any(|(name, days)| {
        **name == parts[2] && (1..=days - u32::from(*name == "feb" && !is_leap)).contains(&day)
    })
}

fn message_id_fault(headers: &Headers<'_>) -> Option<Finding> {
    let write = "write `Message-ID: <UNIQUE@DOMAIN>`, with the angle brackets";
    match headers.get("message-id") {
        None => Some(Check::Header.fail(
            "the message has no Message-ID field",
            format!("{write}, or set `add-message-id-header yes` in <source>"),
        )),
        Some(text) if structure(&text).is_some_and(|text| is_message_id(&text)) => None,
        Some(_) => Some(Check::Header.fail("Message-ID is malformed", write)),
    }
}

/// RFC 5322 3.6.4.
fn is_message_id(text: &str) -> bool {
    let is_atom = |atom: &str| !atom.is_empty() && !atom.contains(|c| SPECIALS.contains(c));
    let is_dot_atom = |text: &str| text.split('.').all(is_atom);
    let is_literal = |text: &str| between(text, '[', ']').is_some_and(|it| !it.contains(']'));
    let has_space = text.contains(|c: char| c.is_whitespace() || c.is_control());
    let parts = between(text, '<', '>').and_then(|id| id.split_once('@')).filter(|_| !has_space);
    parts
        .is_some_and(|(left, right)| is_dot_atom(left) && (is_dot_atom(right) || is_literal(right)))
}

fn between(text: &str, open: char, close: char) -> Option<&str> {
    text.strip_prefix(open)?.strip_suffix(close)
}

/// A structured value with a space for each comment and tab, and an atom for each quoted string.
/// `None` if a comment or quoted string is not closed.
fn structure(value: &str) -> Option<String> {
    let (mut text, mut chars) = (String::new(), value.chars());
    let (mut is_quoted, mut comments) = (false, 0_usize);
    while let Some(c) = chars.next() {
        match c {
            '\\' if is_quoted || comments > 0 => _ = chars.next(),
            '"' if comments == 0 => {
                is_quoted = !is_quoted;
                text.push('_');
            }
            _ if is_quoted => {}
            '(' => comments += 1,
            ')' if comments > 0 => {
                comments -= 1;
                text.push(' ');
            }
            _ if comments > 0 => {}
            '\t' => text.push(' '),
            _ => text.push(c),
        }
    }
    (!is_quoted && comments == 0).then(|| text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::PreflightStatus;

    use super::*;

    const SOUND: [(&str, &str); 3] = [
        ("From", "News <n@a.example>"),
        ("Date", "Mon, 5 Jan 2026 10:00:00 +0000"),
        ("Message-ID", "<1@a.example>"),
    ];

    /// The worst status and the details for a sound header in which `name` has these values.
    fn judge(name: &str, values: &[&str]) -> (PreflightStatus, String) {
        let others = SOUND.into_iter().filter(|(own, _)| !own.eq_ignore_ascii_case(name));
        let fields = others.chain(values.iter().map(|value| (name, *value)));
        let lines: Vec<_> = fields.map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let findings = check(&Headers::parse(lines.concat().as_bytes()));
        let details: Vec<_> = findings.iter().map(|finding| finding.detail.as_str()).collect();
        (findings.iter().map(|finding| finding.status).max().unwrap(), details.join("; "))
    }

    fn assert_all(name: &str, values: &[&str], status: PreflightStatus, detail: &str) {
        for value in values {
            let found = judge(name, &[value]);
            assert!(found.0 == status && found.1.contains(detail), "{value}: {found:?}");
        }
    }

    #[test]
    fn three_fields_are_required_and_eleven_are_unique() {
        for (name, _) in SOUND {
            let expected = (PreflightStatus::Fail, format!("the message has no {name} field"));
            assert_eq!(judge(name, &[]), expected);
        }
        for name in UNIQUE_FIELDS {
            let value = SOUND.iter().find(|(own, _)| *own == name).map_or("x", |(_, value)| value);
            assert_eq!(judge(name, &[value]).0, PreflightStatus::Pass, "{name}");
            let expected = (PreflightStatus::Fail, format!("the message has 2 {name} fields"));
            assert_eq!(judge(&name.to_uppercase(), &[value, value]), expected);
        }
        for name in ["Received", "Comments", "Keywords", "Resent-To", "X-Tag"] {
            assert_eq!(judge(name, &["x", "x"]).0, PreflightStatus::Pass, "{name}");
        }
    }

    #[test]
    fn from_has_one_well_formed_address() {
        let sound = [
            "n@a.example",
            "<n@a.example>",
            "\"Shop, Inc. \\\" <x@b.example>\" <n@a.example>",
            "n@a.example (Shop, (of) x@b.example)",
            "J. M\u{fc}ller\r\n\t<\"j m\"@a.example>",
            "=?utf-8?q?Shop=2C?= <n@a.example>",
        ];
        assert_all("From", &sound, PreflightStatus::Pass, "well formed");
        let several = ["n@a.example, m@a.example", "N <n@a.example> M <m@b.example>"];
        assert_all("From", &several, PreflightStatus::Fail, "several addresses");
        let malformed = [
            "",
            "News",
            "<>",
            "News n@a.example",
            "n@a.example m@a.example",
            "Shop, Inc. <n@a.example>",
            "News <n@a.example",
            "<n@a.example> News",
            "\"News <n@a.example>",
            "all: n@a.example;",
        ];
        assert_all("From", &malformed, PreflightStatus::Fail, "not a well-formed address");
        let unquoted = ["n@a.example <n@a.example>", "Shop [News] <n@a.example>"];
        assert_all("From", &unquoted, PreflightStatus::Warning, "without quotes");
    }

    #[test]
    fn a_date_has_the_syntax_of_rfc_5322_and_exists() {
        let sound = [
            "5 Jan 2026 10:00 -0130",
            "Mon,05 JAN 2026\r\n\t23:59:60 +0000 (UTC)",
            "Tue, 29 Feb 2028 00:00:00 GMT",
            "Mon, 5 Jan 26 10:00:00 Z",
        ];
        assert_all("Date", &sound, PreflightStatus::Pass, "well formed");
        let malformed = [
            "",
            "yesterday",
            "2026-01-05T10:00:00Z",
            "Mon Jan  5 10:00:00 2026",
            "Mon, 5 Jan 2026 10:00:00",
            "Mon, 5 Jan 2026 10:00:00 PM",
            "Mon, 5 Jan 2026 10:00:00 +01:00",
            "Mon, 5 Jan 2026 24:00:00 +0000",
            "5 Okt 2026 10:00:00 +0000",
            "0 Jan 2026 10:00:00 +0000",
            "29 Feb 2026 10:00:00 +0000",
        ];
        assert_all("Date", &malformed, PreflightStatus::Fail, "not a date");
    }

    #[test]
    fn a_message_id_has_brackets_and_two_parts() {
        let sound = ["<a.b+c=d$@host>", "(new)\r\n <1@[IPv6:::1]> (id)"];
        assert_all("Message-ID", &sound, PreflightStatus::Pass, "well formed");
        let malformed = [
            "",
            "<>",
            "1@a.example",
            "<1>",
            "<@a.example>",
            "<1@>",
            "<1 2@a.example>",
            "<1@2@a.example>",
            "<<1@a.example>>",
            "<1@a.example><2@a.example>",
        ];
        assert_all("Message-ID", &malformed, PreflightStatus::Fail, "malformed");
    }
}
