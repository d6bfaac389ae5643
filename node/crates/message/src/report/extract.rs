//! Extraction of addresses, status codes, replies and host names from the free text of reports.

use std::net::IpAddr;
use std::ops::Range;

use crate::address::Address;
use crate::outcome::Status;

/// Maximum length of an extracted value, in characters.
const MAX_VALUE_CHARS: usize = 1000;
/// Maximum number of bytes to search on each side of an `@` for the rest of an address.
const MAX_ADDRESS_BYTES: usize = 256;

/// Normalises text to one line: collapses white space, removes control characters and limits the
/// length.
pub(super) fn line(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().filter(|c| !c.is_control()).take(MAX_VALUE_CHARS).collect()
}

/// Returns the `value` part of a DSN field of the form `type; value` (RFC 3464 2.1.2).
pub(super) fn value(typed: &str) -> &str {
    typed.split_once(';').map_or(typed, |(_, value)| value).trim()
}

/// Formats `type; value` for accounting, without the space after the semicolon.
pub(super) fn typed(text: &str) -> String {
    match text.split_once(';') {
        Some((kind, value)) => format!("{};{}", line(kind), line(value)),
        None => line(text),
    }
}

/// The mail address in `rfc822; user@host`, `<user@host>` or `Name <user@host>`. Returns `None` if
/// there is none, for example because it was redacted.
pub(super) fn address(text: &str) -> Option<String> {
    let text = value(text);
    let inner = text.split_once('<').and_then(|(_, rest)| rest.split_once('>'));
    let word = inner.map_or(text, |(inner, _)| inner).split_whitespace().next()?;
    normalize_address(word.trim_end_matches([',', ':', '.']))
}

/// The addresses in free text, each with its position.
pub(super) fn addresses(text: &str) -> impl Iterator<Item = (Range<usize>, String)> {
    // Each search stops at the neighbouring `@`, which keeps the cost linear.
    let pieces = text.split('@');
    let mut at = 0;
    pieces.clone().zip(pieces.skip(1)).filter_map(move |(left, right)| {
        at += left.len() + "@".len();
        let left = &left[left.floor_char_boundary(left.len().saturating_sub(MAX_ADDRESS_BYTES))..];
        let right = &right[..right.floor_char_boundary(MAX_ADDRESS_BYTES)];
        let (local, domain) = (local_part(left)?, domain(right)?);
        let span = at - "@".len() - local.len()..at + domain.len();
        Some((span.clone(), normalize_address(&text[span])?))
    })
}

/// Whether a character can be part of an address that has no brackets around it. Chinese and
/// Japanese text runs into an address without a space.
fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() && c < '\u{2e80}'
}

/// The local part with which `text` ends. `None` in a URL or a path.
fn local_part(text: &str) -> Option<&str> {
    if let Some(quoted) = text.strip_suffix('"') {
        return quoted.rfind('"').map(|start| &text[start..]);
    }
    let word = text.rsplit(char::is_whitespace).next()?;
    let bracketed = word.rsplit_once('<').map(|(_, inner)| inner);
    if let Some(inner) = bracketed.filter(|inner| !inner.contains(':')) {
        return Some(inner);
    }
    let before = word.trim_end_matches(|c| is_word_char(c) || "._-+=%'#&$!~*".contains(c));
    let local = word[before.len()..].trim_start_matches(['\'', '.', '*']);
    // Exchange writes X.400 addresses as `dda:SMTP=user@host`.
    (!before.contains('/')).then_some(local.strip_prefix("SMTP=").unwrap_or(local))
}

/// The domain name with which `text` begins.
fn domain(text: &str) -> Option<&str> {
    let is_label = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
    let mut name = text.split(|c| !is_label(c)).next()?;
    if !text[name.len()..].starts_with('>') {
        name = name.split(|c: char| c.is_alphanumeric() && !is_word_char(c)).next()?;
    }
    let name = name.split("..").next()?.trim_end_matches(['.', '-']);
    name.rsplit_once('.')?.1.starts_with(char::is_alphabetic).then_some(name)
}

/// Whether a provider has replaced the local part of an address with a placeholder or a hash.
pub(super) fn is_redacted(address: &str) -> bool {
    let local = address.rsplit_once('@').map_or(address, |(local, _)| local).to_ascii_lowercase();
    let is_hash = local.len() >= 32 && local.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_masked = local.contains('*') || local.bytes().all(|byte| byte == b'x');
    // RFC 6590 suggests a hash in base64.
    let is_encoded = local.ends_with('=');
    is_hash
        || is_masked
        || is_encoded
        || local.contains("redacted")
        || local.contains("undisclosed")
}

/// Parses an address that has a domain and removes the quotes that Convoy puts around unusual local
/// parts, so that all accounting rows spell the address the same way.
fn normalize_address(text: &str) -> Option<String> {
    let address = Address::parse(text).ok().filter(|address| !address.domain().is_empty())?;
    Some(address.unquoted().into_owned())
}

/// The first enhanced status code in a text.
pub(super) fn status(text: &str) -> Option<Status> {
    let between = |c: char| !(c.is_ascii_alphanumeric() || c == '.');
    text.split(between).find_map(|word| {
        let mut numbers = word.trim_end_matches('.').split('.');
        let (class, subject, detail) = (numbers.next()?, numbers.next()?, numbers.next()?);
        let is_number = |text: &str| text.len() <= 3 && text.bytes().all(|b| b.is_ascii_digit());
        let is_code = matches!(class, "2" | "4" | "5") && numbers.next().is_none();
        if !is_code || !is_number(subject) || !is_number(detail) {
            return None;
        }
        Some(Status(class.parse().ok()?, subject.parse().ok()?, detail.parse().ok()?))
    })
}

/// Finds the first 4xx or 5xx SMTP reply and returns the text from its code onward.
pub(super) fn reply(text: &str) -> Option<&str> {
    let bytes = text.as_bytes();
    let is_code = |at: usize| {
        let code = matches!(
            bytes.get(at..at + 3),
            Some([b'4', b'2'..=b'5' | b'7', b'0'..=b'9'])
                | Some([b'5', b'0' | b'2'..=b'5' | b'7', b'0'..=b'9'])
        );
        let begins =
            at == 0 || !(bytes[at - 1].is_ascii_alphanumeric() || b".=".contains(&bytes[at - 1]));
        code && begins && matches!(bytes.get(at + 3), None | Some(b' ' | b'-' | b'\r' | b'\n'))
    };
    (0..bytes.len()).find(|at| is_code(*at)).map(|at| &text[at..])
}

/// Finds the name and address of a server in text such as `host mx.example.com [192.0.2.1]`.
pub(super) fn host(text: &str) -> Option<String> {
    let mut before = "";
    for word in text.split_whitespace() {
        let bare = word.trim_matches(['[', ']', '(', ')', ':', ',', '.']);
        if let Ok(address) = bare.parse::<IpAddr>() {
            let is_named = before.contains('.') && word.starts_with(['[', '(']);
            return Some(match is_named {
                true => format!("{} ({address})", line(before.trim_end_matches('.'))),
                false => address.to_string(),
            });
        }
        before = word;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracted_values_are_single_lines_of_limited_length() {
        assert_eq!(line(" a\r\n\tb\u{7}  c "), "a b c");
        assert_eq!(line(&"\u{fc}".repeat(5000)).chars().count(), MAX_VALUE_CHARS);
        assert_eq!(typed("smtp; 550  no\r\n such user"), "smtp;550 no such user");
        assert_eq!(typed("plain"), "plain");
    }

    #[test]
    fn addresses_are_found_in_every_form() {
        for (text, expected) in [
            ("rfc822; user@x.example", Some("user@x.example")),
            ("RFC822;<user@x.example> (expanded from <a@b.example>)", Some("user@x.example")),
            ("User <user@x.example>", Some("user@x.example")),
            ("user@x.example:", Some("user@x.example")),
            ("rfc822; \u{fc}@x.example", Some("\u{fc}@x.example")),
            ("rfc822; a..b.@x.example", Some("a..b.@x.example")),
            ("<\"a..b.\"@x.example>:", Some("a..b.@x.example")),
            ("X400; /C=US/", None),
            ("redacted", None),
            ("postmaster", None),
            ("<>", None),
            ("", None),
        ] {
            assert_eq!(address(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn addresses_are_found_in_free_text() {
        for (text, expected) in [
            ("to a@x.example, 'o'b@x.example'.", &["a@x.example", "o'b@x.example"][..]),
            ("550 a@x.example... unknown", &["a@x.example"]),
            ("a@x.example<mailto:a@x.example>", &["a@x.example", "a@x.example"]),
            (
                "<\"a..b\"@x.example>: j\u{fc}rg@x.example",
                &["a..b@x.example", "j\u{fc}rg@x.example"],
            ),
            ("宛先a@x.exampleです <用户@例.example>", &["a@x.example", "用户@例.example"]),
            ("https://x.example/?to=a@x.example /var/mail/a@x.example", &[]),
            ("@x.example a@host a@1.2 a@@ @", &[]),
        ] {
            let found: Vec<_> = addresses(text).map(|(_, address)| address).collect();
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn status_and_reply_codes_are_distinguished_from_other_numbers() {
        for (text, expected) in [
            ("5.1.1", Some(Status(5, 1, 1))),
            ("5.7.1 (delivery not authorized)", Some(Status(5, 7, 1))),
            ("no mailbox here by that name. (#5.1.1)", Some(Status(5, 1, 1))),
            ("host 5.1.2.3 said 4.2.2.", Some(Status(4, 2, 2))),
            ("3.1.1 5.1 5.1.1111 v5.1.1x 5..", None),
            ("smtp;550-5.1.10 who?", Some(Status(5, 1, 10))),
        ] {
            assert_eq!(status(text), expected, "{text}");
        }
        for (text, expected) in [
            ("host mx [192.0.2.1]: 550 5.1.1 who?", Some("550 5.1.1 who?")),
            ("said:\r\n550-5.7.1 no", Some("550-5.7.1 no")),
            ("552", Some("552")),
            ("1550 x 192.0.2.550 250 ok 5501 400 seconds", None),
        ] {
            assert_eq!(reply(text), expected, "{text}");
        }
    }
    #[test]
    fn host_names_and_addresses_are_extracted() {
        for (text, expected) in [
            ("host mx.x.example [192.0.2.1]: 550 no", Some("mx.x.example (192.0.2.1)")),
            ("mx.x.example. (2001:db8::1, a server)", Some("mx.x.example (2001:db8::1)")),
            ("said 192.0.2.1 on 5.1.1", Some("192.0.2.1")),
            ("[192.0.2.1]", Some("192.0.2.1")),
            ("mx.x.example", None),
        ] {
            assert_eq!(host(text).as_deref(), expected, "{text}");
        }
    }
}
