//! MIME message builder: assembles a message from sender, subject, plain text, HTML and
//! attachments.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_mailauth::dkim::is_field_name;
use mail_builder::headers::address::Address;
use mail_builder::headers::content_type::ContentType;
use mail_builder::headers::raw::Raw;
use mail_builder::headers::text::Text;
use mail_builder::headers::{Header, HeaderType};
use mail_builder::mime::MimePart;

use super::request::{Content, File, Mailbox};
use super::response::ApiError;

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
/// Address header fields that must be ASCII. Their values are not parsed here, so a non-ASCII
/// display name could not be encoded without also encoding the addresses around it.
const ADDRESS_FIELDS: [&str; 2] = ["cc", "sender"];
/// Maximum octets of a line, excluding CRLF (RFC 5322 2.1.1).
const MAX_LINE_BYTES: usize = 998;
/// Octets per line of base64 (RFC 2045 6.8).
const ENCODED_LINE_BYTES: usize = 76;

/// Builds the message except for the `To` field, which differs per recipient. The MIME boundaries
/// are derived from `seed`, so the same request yields the same message and a duplicate submission
/// can be detected.
pub(super) fn build_message(content: &Content, seed: &str) -> Result<Vec<u8>, ApiError> {
    let from = content.from.as_ref().ok_or_else(|| ApiError::missing("content.from"))?;
    let subject = content.subject.as_deref().ok_or_else(|| ApiError::missing("content.subject"))?;
    let mut text = Vec::new();
    write_field(&mut text, "From", &address("content.from", from)?);
    write_field(&mut text, "Subject", &value(one_line("content.subject", subject)?));
    if let Some(to) = &content.reply_to {
        write_field(&mut text, "Reply-To", &address("content.reply_to", &Mailbox::parse(to))?);
    }
    for (name, line) in &content.headers {
        let what = format!("content.headers.{name}");
        let has_name = |names: &[&str]| names.iter().any(|own| own.eq_ignore_ascii_case(name));
        if !is_field_name(name) || has_name(&RESERVED_FIELDS) {
            return Err(ApiError::invalid(format!("{what} cannot be set")));
        }
        if has_name(&ADDRESS_FIELDS) && !line.is_ascii() {
            return Err(ApiError::invalid(format!(
                "{what} must be ASCII (RFC 2047 encodes names)"
            )));
        }
        write_field(&mut text, name, &value(one_line(&what, line)?));
    }
    text.extend_from_slice(b"MIME-Version: 1.0\r\n");
    body(content, seed)?.write_part(&mut text);
    // Only a header field can exceed the line limit: long body lines are encoded and wrapped, but a
    // long word in a header field cannot be folded.
    if text.split(|byte| *byte == b'\n').any(|line| line.len() > MAX_LINE_BYTES + "\r".len()) {
        return Err(ApiError::invalid(format!(
            "a header field contains a word of over {MAX_LINE_BYTES} bytes"
        )));
    }
    Ok(text)
}

/// The value of a recipient's `To` field, without the field name and the final CRLF.
pub(super) fn to_field(receiver: &Mailbox) -> Result<String, ApiError> {
    let what = "recipients[].address";
    let shown = receiver.header_to.as_deref().map(Mailbox::parse);
    let address = address(what, shown.as_ref().unwrap_or(receiver))?;
    let mut field = Vec::new();
    address.write_header(&mut field, "To: ".len());
    let field = String::from_utf8_lossy(&field);
    Ok(field.strip_suffix("\r\n").unwrap_or(&field).to_owned())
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

fn address<'a>(what: &str, mailbox: &'a Mailbox) -> Result<Address<'a>, ApiError> {
    let email = convoy_message::address::Address::parse(&mailbox.email)
        .map_err(|error| ApiError::invalid(format!("{what}: {error}")))?;
    let name = mailbox.name.as_deref().map(|name| one_line(what, name)).transpose()?;
    Ok(Address::new_address(name, email.standard().into_owned()))
}

/// Rejects control characters, to prevent header injection.
fn one_line<'a>(what: &str, text: &'a str) -> Result<&'a str, ApiError> {
    if text.chars().any(|c| c.is_control() && c != '\t') {
        return Err(ApiError::invalid(format!(
            "{what} contains a line break or another control character"
        )));
    }
    Ok(text)
}

fn body<'a>(content: &'a Content, seed: &str) -> Result<MimePart<'a>, ApiError> {
    let plain = content.text.as_deref().map(|text| MimePart::new("text/plain", text));
    let mut html = content.html.as_deref().map(|html| MimePart::new("text/html", html));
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
