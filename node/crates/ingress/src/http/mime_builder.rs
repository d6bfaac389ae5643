//! MIME message builder: assembles a message from sender, subject, plain text, HTML and
//! attachments.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_mailauth::dkim::is_field_name;
use mail_builder::headers::content_type::ContentType;
use mail_builder::headers::raw::Raw;
use mail_builder::headers::text::Text;
use mail_builder::headers::{Header, HeaderType};
use mail_builder::mime::MimePart;

use super::address_fields;
use super::request::{Content, File};
use super::response::ApiError;
use super::stable_lines::personal_part;
use super::template::TextKind;

/// Header fields that a request may not set directly, because they are generated from other request
/// fields or would reveal blind copy recipients.
const RESERVED_FIELDS: [&str; 9] = [
    "from",
    "to",
    "subject",
    "reply-to",
    "bcc",
    "resent-bcc",
    "mime-version",
    "content-type",
    "content-transfer-encoding",
];
/// Header fields that hold addresses. If such a field needs encoding or folding, it is parsed, so
/// that only its display names are encoded.
const ADDRESS_FIELDS: [&str; 13] = [
    "from",
    "to",
    "reply-to",
    "bcc",
    "cc",
    "sender",
    "resent-from",
    "resent-sender",
    "resent-to",
    "resent-cc",
    "disposition-notification-to",
    "mail-followup-to",
    "mail-reply-to",
];
/// Maximum octets of a line, excluding CRLF (RFC 5322 2.1.1).
const MAX_LINE_BYTES: usize = 998;
/// Octets per line of base64 (RFC 2045 6.8).
pub(super) const ENCODED_LINE_BYTES: usize = 76;

/// Builds the message except for the `To` field, which differs per recipient. The MIME boundaries
/// are derived from `seed`, so the same request yields the same message and a duplicate submission
/// can be detected. `is_personal` says whether the texts come from templates.
pub(super) fn build_message(
    content: &Content,
    seed: &str,
    is_personal: bool,
) -> Result<Vec<u8>, ApiError> {
    let from = content.from.as_ref().ok_or_else(|| ApiError::missing("content.from"))?;
    let subject = content.subject.as_deref().ok_or_else(|| ApiError::missing("content.subject"))?;
    let mut text = Vec::new();
    write_field(&mut text, "From", &address_fields::mailbox("content.from", from)?);
    write_field(&mut text, "Subject", &value(one_line("content.subject", subject)?));
    if let Some(to) = content.reply_to.as_deref().filter(|to| !to.trim().is_empty()) {
        write_field(&mut text, "Reply-To", &address_fields::list("content.reply_to", to)?);
    }
    for (name, line) in &content.headers {
        write_custom_field(&mut text, name, line)?;
    }
    text.extend_from_slice(b"MIME-Version: 1.0\r\n");
    body(content, seed, is_personal)?.write_part(&mut text);
    // Only a header field can exceed the line limit: long body lines are encoded and wrapped, but a
    // long word in a header field cannot be folded.
    check_lines(&text)?;
    Ok(text)
}

fn check_lines(text: &[u8]) -> Result<(), ApiError> {
    let mut start = 0;
    let mut ends = memchr::memchr_iter(b'\n', text).chain([text.len()]);
    if ends.any(|end| end - std::mem::replace(&mut start, end + 1) > MAX_LINE_BYTES + "\r".len()) {
        return Err(ApiError::invalid(format!(
            "a header field contains a word of over {MAX_LINE_BYTES} bytes"
        )));
    }
    Ok(())
}

/// The kind of text in the header field `name`.
pub(super) fn kind_of_field(name: &str) -> TextKind {
    let has_addresses = ADDRESS_FIELDS.iter().any(|own| own.eq_ignore_ascii_case(name));
    if has_addresses { TextKind::Addresses } else { TextKind::Field }
}

/// Writes any field, and checks that its lines are not too long.
pub(super) fn write_checked_field(
    text: &mut Vec<u8>,
    name: &str,
    line: &str,
) -> Result<(), ApiError> {
    let start = text.len();
    write_line(text, &format!("the field {name}"), name, line)?;
    check_lines(&text[start..])
}

/// Writes a field from `content.headers`.
fn write_custom_field(text: &mut Vec<u8>, name: &str, line: &str) -> Result<(), ApiError> {
    let what = format!("content.headers.{name}");
    if !is_field_name(name) || RESERVED_FIELDS.iter().any(|own| own.eq_ignore_ascii_case(name)) {
        return Err(ApiError::invalid(format!("{what} cannot be set")));
    }
    write_line(text, &what, name, line)
}

fn write_line(text: &mut Vec<u8>, what: &str, name: &str, line: &str) -> Result<(), ApiError> {
    let line = one_line(what, line)?;
    let can_stay = line.is_ascii() && name.len() + ": ".len() + line.len() <= MAX_LINE_BYTES;
    if kind_of_field(name) != TextKind::Addresses || (can_stay && !line.trim().is_empty()) {
        write_field(text, name, &value(line));
    } else if !line.trim().is_empty() {
        match address_fields::list(what, line) {
            Ok(list) => write_field(text, name, &list),
            Err(_) if line.is_ascii() => write_field(text, name, &value(line)),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn write_field(text: &mut Vec<u8>, name: &str, value: &impl Header) {
    text.extend_from_slice(name.as_bytes());
    text.extend_from_slice(b": ");
    value.write_header(text, name.len() + ": ".len());
}

/// Encodes a header value only if it is not ASCII, because RFC 2047 encoded words would break the
/// syntax of a structured field.
fn value(line: &str) -> HeaderType<'_> {
    if line.is_ascii() { Raw::new(line).into() } else { Text::new(line).into() }
}

/// Rejects control characters, to prevent header injection.
pub(super) fn one_line<'a>(what: &str, text: &'a str) -> Result<&'a str, ApiError> {
    if text.chars().any(|c| c.is_control() && c != '\t') {
        return Err(ApiError::invalid(format!(
            "{what} contains a line break or another control character"
        )));
    }
    Ok(text)
}

fn body<'a>(content: &'a Content, seed: &str, is_personal: bool) -> Result<MimePart<'a>, ApiError> {
    let part = |kind: &'a str, text: &'a str| {
        if is_personal { personal_part(kind, text) } else { MimePart::new(kind, text) }
    };
    let plain = content.text.as_deref().map(|text| part("text/plain", text));
    let mut html = content.html.as_deref().map(|html| part("text/html", html));
    if !content.inline_images.is_empty() {
        let text =
            html.take().ok_or_else(|| ApiError::missing("content.html with inline_images"))?;
        let mut parts = vec![text];
        for image in &content.inline_images {
            let what = "content.inline_images[].name";
            let name = one_line(what, &image.name)?;
            if !name.is_ascii() || name.contains(['<', '>']) {
                return Err(ApiError::invalid(format!("{what} must be ASCII without < and >")));
            }
            parts.push(file("content.inline_images[]", image)?.inline().cid(name));
        }
        html = Some(multipart("multipart/related", seed, parts));
    }
    let readable = match (plain, html) {
        (Some(plain), Some(html)) => multipart("multipart/alternative", seed, vec![plain, html]),
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => return Err(ApiError::missing("content.text or content.html")),
    };
    if content.attachments.is_empty() {
        return Ok(readable);
    }
    let mut parts = vec![readable];
    for attached in &content.attachments {
        parts.push(file("content.attachments[]", attached)?.attachment(attached.name.as_str()));
    }
    Ok(multipart("multipart/mixed", seed, parts))
}

/// Builds the MIME part for a file. It stays in base64 even if it is text, so that its line endings
/// are preserved.
fn file<'a>(what: &str, file: &'a File) -> Result<MimePart<'a>, ApiError> {
    if let Err(error) = STANDARD.decode(&file.data) {
        return Err(ApiError::invalid(format!("{what}.data: {error}")));
    }
    let kind = one_line(&format!("{what}.type"), &file.kind)?;
    if !kind.is_ascii() || !kind.contains('/') {
        return Err(ApiError::invalid(format!("{what}.type is not a media type")));
    }
    let lines: Vec<&[u8]> = file.data.as_bytes().chunks(ENCODED_LINE_BYTES).collect();
    Ok(MimePart::new(kind, lines.join(b"\r\n".as_slice())).transfer_encoding("base64"))
}

/// Builds a multipart. The boundary includes the subtype, so that nested multiparts have different
/// boundaries.
fn multipart<'a>(kind: &'static str, seed: &str, parts: Vec<MimePart<'a>>) -> MimePart<'a> {
    let (_, word) = kind.split_once('/').unwrap_or_default();
    let kind = ContentType::new(kind).attribute("boundary", format!("{seed}_{word}"));
    MimePart::new(kind, parts)
}
