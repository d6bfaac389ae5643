//! A minimal MIME parser (RFC 2045, RFC 2046) for inbound reports. It lists the leaf parts, and does
//! not look into the returned message, whose structure any client can choose.

use std::borrow::Cow;

use encodify::hex;
use mail_parser::Encoding;
use memchr::{memchr, memmem};

use crate::headers::Headers;

/// Maximum number of MIME parts to parse.
const PARTS_MAX: usize = 50;
/// Maximum nesting depth of multiparts to parse.
const DEPTH_MAX: usize = 5;

/// A leaf MIME part. An embedded message counts as a leaf.
#[derive(Debug)]
pub(super) struct Part<'a> {
    /// The content type as `type/subtype` in lower case, or empty if the part declares none.
    pub(super) kind: String,
    encoding: String,
    text: &'a [u8],
}

impl Part<'_> {
    /// Whether the part holds a message or the header of one.
    pub(super) fn is_message(&self) -> bool {
        const KINDS: [&str; 6] = [
            "message/rfc822",
            "text/rfc822-headers",
            "message/global",
            "message/global-headers",
            "message/rfc822-headers",
            "text/rfc822",
        ];
        KINDS.contains(&self.kind.as_str())
    }

    /// The decoded content, with CRLF line endings.
    pub(super) fn content(&self) -> Cow<'_, [u8]> {
        match self.encoding.as_str() {
            "base64" => Cow::Owned(with_crlf(&from_base64(self.text))),
            "quoted-printable" => Cow::Owned(with_crlf(&from_quoted_printable(self.text))),
            _ => Cow::Borrowed(self.text),
        }
    }
}

/// The leaf parts of a message in order, or the message itself if it is not multipart.
pub(super) fn leaves(message: &[u8]) -> Vec<Part<'_>> {
    let mut found = Vec::new();
    collect_leaves(message, DEPTH_MAX, &mut found);
    found
}

fn collect_leaves<'a>(entity: &'a [u8], depth_left: usize, found: &mut Vec<Part<'a>>) {
    if found.len() >= PARTS_MAX {
        return;
    }
    let headers = Headers::parse(entity);
    let declared = headers.get("content-type").unwrap_or_default();
    let (kind, parameters) = declared.split_once(';').unwrap_or((&declared, ""));
    let kind = kind.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
    let text = &entity[headers.body_offset()..];
    let is_multipart = kind.starts_with("multipart/") && depth_left > 0;
    if let Some(boundary) = parameter(parameters, "boundary").filter(|_| is_multipart) {
        for part in split(text, &boundary) {
            collect_leaves(part, depth_left - 1, found);
        }
        return;
    }
    let encoding = headers.get("content-transfer-encoding").unwrap_or_default();
    found.push(Part { kind, encoding: encoding.to_ascii_lowercase(), text });
}

/// The value of a parameter, as in `report-type=delivery-status; boundary="=_1"`.
fn parameter(parameters: &str, name: &str) -> Option<String> {
    let mut rest = parameters;
    loop {
        let (key, after) = rest.split_once('=')?;
        let key = key.trim_matches(|c: char| c == ';' || c.is_whitespace());
        let (value, tail) = match after.trim_start().strip_prefix('"') {
            Some(quoted) => unquoted(quoted),
            None => {
                let (value, tail) = after.split_once(';').unwrap_or((after, ""));
                (value.trim().to_owned(), tail)
            }
        };
        if key.eq_ignore_ascii_case(name) {
            return Some(value).filter(|value| !value.is_empty());
        }
        rest = tail;
    }
}

/// Parses a quoted string up to its closing quote. Returns its value and the remaining text.
fn unquoted(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return (value, &text[at + 1..]),
            '\\' => value.extend(characters.next().map(|(_, escaped)| escaped)),
            plain => value.push(plain),
        }
    }
    (value, "")
}

/// Splits a multipart body at its boundary lines. The closing boundary may be missing if the
/// message was truncated.
fn split<'a>(text: &'a [u8], boundary: &str) -> Vec<&'a [u8]> {
    let mark = format!("--{boundary}");
    let mut parts = Vec::new();
    let mut start = None;
    let begins_line = |at: &usize| *at == 0 || text[at - 1] == b'\n';
    for at in memmem::find_iter(text, &mark).filter(begins_line) {
        let after = &text[at + mark.len()..];
        let line = &after[..memchr(b'\n', after).map_or(after.len(), |end| end + 1)];
        let is_last = line.starts_with(b"--");
        // Skip matches that are not a whole boundary line. In particular, this boundary may be a
        // prefix of a longer one.
        if !is_last && !line.trim_ascii().is_empty() {
            continue;
        }
        if let Some(part) = start.and_then(|start| text.get(start..at)) {
            parts.push(part.strip_suffix(b"\r\n").unwrap_or(part));
        }
        start = (!is_last).then_some(at + mark.len() + line.len());
        if is_last || parts.len() >= PARTS_MAX {
            return parts;
        }
    }
    parts.extend(start.map(|start| &text[start..]));
    parts
}

fn from_base64(text: &[u8]) -> Vec<u8> {
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let digits = text.iter().copied().take_while(|byte| *byte != b'=').filter(is_digit);
    Encoding::Base64.decode(&digits.collect::<Vec<u8>>()).into_owned()
}

fn from_quoted_printable(text: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = memchr(b'=', rest) {
        decoded.extend_from_slice(&rest[..at]);
        let after = &rest[at + 1..];
        rest = if let Some(next_line) = after.strip_prefix(b"\r\n") {
            next_line
        } else if let [high, low, after_escape @ ..] = after
            && let Some(byte) = hex::decode_pair(*high, *low)
        {
            decoded.push(byte);
            after_escape
        } else {
            decoded.push(b'=');
            after
        };
    }
    decoded.extend_from_slice(rest);
    decoded
}

fn with_crlf(text: &[u8]) -> Vec<u8> {
    let mut whole = Vec::with_capacity(text.len() + text.len() / 16);
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        let Some(line) = line.strip_suffix(b"\n") else {
            whole.extend_from_slice(line);
            break;
        };
        whole.extend_from_slice(line.strip_suffix(b"\r").unwrap_or(line));
        whole.extend_from_slice(b"\r\n");
    }
    whole
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(message: &str) -> Vec<(String, String)> {
        let text = |part: &Part<'_>| String::from_utf8_lossy(&part.content()).into_owned();
        leaves(message.as_bytes()).iter().map(|part| (part.kind.clone(), text(part))).collect()
    }

    fn check(message: &str, expected: &[(&str, &str)]) {
        let expected: Vec<_> =
            expected.iter().map(|(kind, text)| ((*kind).to_owned(), (*text).to_owned())).collect();
        assert_eq!(kinds(message), expected, "{message}");
    }

    #[test]
    fn a_non_multipart_message_is_a_single_part() {
        check("Subject: x\r\n\r\nhello\r\n", &[("", "hello\r\n")]);
        check("Content-Type: Text/Plain; charset=x\r\n\r\na", &[("text/plain", "a")]);
        check("", &[("", "")]);
        // Without a boundary there are no parts.
        check("Content-Type: multipart/mixed\r\n\r\n--\r\nx", &[("multipart/mixed", "--\r\nx")]);
    }

    #[test]
    fn nested_multiparts_are_parsed_but_embedded_messages_are_not() {
        let message = "Content-Type: multipart/mixed;\r\n\tx=1; boundary=\"a b\"\r\n\r\n\
            preamble\r\n--a b\r\n\r\nfirst\r\n--a b \r\n\
            Content-Type: multipart/alternative; boundary=in\r\n\r\n\
            --in\r\nContent-Type: text/html\r\n\r\n--inner\r\n--in--\r\n\r\n--a b\r\n\
            Content-Type: message/rfc822\r\n\r\n\
            Content-Type: multipart/mixed; boundary=c\r\n\r\n--c\r\n\r\nx\r\n--c--\r\n--a b--\r\n\
            --a b\r\n\r\nepilogue";
        check(
            message,
            &[
                ("", "first"),
                ("text/html", "--inner"),
                (
                    "message/rfc822",
                    "Content-Type: multipart/mixed; boundary=c\r\n\r\n--c\r\n\r\nx\r\n--c--",
                ),
            ],
        );
    }

    #[test]
    fn a_truncated_message_yields_the_parts_that_are_present() {
        let head = "Content-Type: multipart/mixed; boundary=b\r\n\r\n";
        check(&format!("{head}--b\r\n\r\none\r\n--b\r\n\r\ntwo"), &[("", "one"), ("", "two")]);
        check(&format!("{head}--b"), &[("", "")]);
        check(head, &[]);
    }

    #[test]
    fn contents_are_decoded() {
        let encoded = |how: &str, text: &str| {
            let message = format!("Content-Transfer-Encoding: {how}\r\n\r\n{text}");
            kinds(&message).remove(0).1
        };
        for (how, text, expected) in [
            ("base64", "QTogMQpCOiAyCg==\r\n", "A: 1\r\nB: 2\r\n"),
            ("BASE64", "QTog\r\nMQpC", "A: 1\r\nB"),
            ("base64", "QTogMQpCO", "A: 1\r\nB"),
            ("base64", "", ""),
            ("quoted-printable", "a=3D1=\r\n2=0A=zz=", "a=12\r\n=zz="),
            ("Quoted-Printable", "=+1=C3=BC\r\n", "=+1\u{fc}\r\n"),
            ("8bit", "a=3D\r\n", "a=3D\r\n"),
        ] {
            assert_eq!(encoded(how, text), expected, "{text}");
        }
    }

    #[test]
    fn the_number_and_depth_of_parts_are_limited() {
        let many = format!(
            "Content-Type: multipart/mixed; boundary=b\r\n\r\n{}",
            "--b\r\n\r\nx\r\n".repeat(10_000)
        );
        assert!(leaves(many.as_bytes()).len() <= PARTS_MAX);
        let deep: String = (0..1000)
            .map(|n| format!("Content-Type: multipart/mixed; boundary=b{n}\r\n\r\n--b{n}\r\n"))
            .collect();
        assert_eq!(leaves(deep.as_bytes()).len(), 1);
        let messages = "Content-Type: message/rfc822\r\n\r\n".repeat(100_000);
        assert_eq!(leaves(messages.as_bytes()).len(), 1);
    }
}
