//! MIME message builder: assembles a message from sender, subject, plain text, HTML and
//! attachments.

use convoy_mailauth::dkim::is_field_name;
use mail_builder::headers::Header;
use mail_builder::headers::content_type::ContentType;
use mail_builder::headers::raw::Raw;
use mail_builder::headers::text::Text;
use mail_builder::mime::MimePart;

use super::address_fields::{self, checked};
use super::address_list::AddressList;
use super::attachments::{FilePart, file_part};
use super::lines::{one_line, unfolded};
use super::request::{Content, File};
use super::response::ApiError;
use super::stable_lines::{personal_part, text_part};
use super::structured_fields::{self, MimeValue};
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
/// Header fields that hold addresses. Unless such a field can be sent as it is, it is parsed and
/// written again.
const ADDRESS_FIELDS: [&str; 17] = [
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
    "errors-to",
    "return-receipt-to",
    "x-confirm-reading-to",
    "author",
];
/// Maximum octets of a line, excluding CRLF (RFC 5322 2.1.1).
const MAX_LINE_BYTES: usize = 998;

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
    write_folded(&mut text, "From", &address_fields::mailbox("content.from", "From", from)?);
    write_line(&mut text, "content.subject", "Subject", subject)?;
    if let Some(to) = content.reply_to.as_deref().filter(|to| !to.trim().is_empty()) {
        let list = address_fields::list("content.reply_to", "Reply-To", &unfolded(to))?;
        write_folded(&mut text, "Reply-To", &list);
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

fn check_lines(mut text: &[u8]) -> Result<(), ApiError> {
    while let Some(longest) = text.get(..MAX_LINE_BYTES + "\r\n".len()) {
        let Some(end) = memchr::memrchr(b'\n', longest) else {
            return Err(ApiError::invalid(format!(
                "a header field contains a word of over {MAX_LINE_BYTES} bytes"
            )));
        };
        text = &text[end + 1..];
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
    if is_field_name(name) && !RESERVED_FIELDS.iter().any(|own| own.eq_ignore_ascii_case(name)) {
        write_line(text, &what, name, &unfolded(line))
    } else if line.is_empty() {
        Ok(())
    } else {
        Err(ApiError::invalid(format!("{what} cannot be set")))
    }
}

/// Writes a field. An ASCII value is only folded, so a client may do the encoding itself.
fn write_line(text: &mut Vec<u8>, what: &str, name: &str, line: &str) -> Result<(), ApiError> {
    let line = one_line(what, line)?;
    let is = |other: &str| name.eq_ignore_ascii_case(other);
    let has_long_word = || line.split(' ').any(|word| !fits_line(name, word));
    if kind_of_field(name) == TextKind::Addresses {
        return write_addresses(text, what, name, line);
    }
    if is("subject") && (!line.is_ascii() || has_long_word()) {
        write_field(text, name, &Text::new(line));
    } else if line.is_ascii() {
        write_field(text, name, &Raw::new(line));
    } else if is("content-disposition") {
        write_field(text, name, &MimeValue::parse(checked(what, line)?).to_header());
    } else {
        write_folded(text, name, &structured_fields::ascii_value(name, checked(what, line)?));
    }
    Ok(())
}

/// Writes an address field, unless it is empty. ASCII text that is not a list stays as it is.
fn write_addresses(text: &mut Vec<u8>, what: &str, name: &str, line: &str) -> Result<(), ApiError> {
    if line.trim().is_empty() {
        return Ok(());
    }
    if line.is_ascii() && fits_line(name, line) && AddressList::parse(line).is_well_formed {
        write_field(text, name, &Raw::new(line));
        return Ok(());
    }
    match address_fields::list(what, name, line) {
        Ok(list) => write_folded(text, name, &list),
        Err(_) if line.is_ascii() => write_field(text, name, &Raw::new(line)),
        Err(error) => return Err(error),
    }
    Ok(())
}

const fn fits_line(name: &str, value: &str) -> bool {
    name.len() + ": ".len() + value.len() <= MAX_LINE_BYTES
}

fn write_field(text: &mut Vec<u8>, name: &str, value: &impl Header) {
    text.extend_from_slice(name.as_bytes());
    text.extend_from_slice(b": ");
    value.write_header(text, name.len() + ": ".len());
}

fn write_folded(text: &mut Vec<u8>, name: &str, value: &str) {
    [name, ": ", value, "\r\n"].iter().for_each(|part| text.extend_from_slice(part.as_bytes()));
}

/// The parts for files, and whether any of them is `8bit`.
#[derive(Default)]
struct Files<'a> {
    parts: Vec<MimePart<'a>>,
    is_eight_bit: bool,
}

impl<'a> Files<'a> {
    fn add_image(&mut self, image: &'a File) -> Result<(), ApiError> {
        let what = "content.inline_images[].name";
        let name = one_line(what, &image.name)?;
        if !name.is_ascii() || name.contains(['<', '>']) {
            return Err(ApiError::invalid(format!("{what} must be ASCII without < and >")));
        }
        let part = self.part("content.inline_images[]", image)?.inline();
        self.parts.push(if name.is_empty() { part } else { part.cid(name) });
        Ok(())
    }

    fn add_attachment(&mut self, file: &'a File) -> Result<(), ApiError> {
        let part = self.part("content.attachments[]", file)?;
        self.parts.push(match file.name.as_str() {
            "" => part.header("Content-Disposition", ContentType::new("attachment")),
            name => part.attachment(name),
        });
        Ok(())
    }

    fn part(&mut self, what: &str, file: &File) -> Result<MimePart<'a>, ApiError> {
        let FilePart { part, is_eight_bit } = file_part(what, file)?;
        self.is_eight_bit |= is_eight_bit;
        Ok(part)
    }

    /// Moves the parts into a multipart that begins with `first`. Without any, returns `first`.
    fn after(&mut self, first: MimePart<'a>, kind: ContentType<'a>, seed: &str) -> MimePart<'a> {
        if self.parts.is_empty() {
            return first;
        }
        let parts = std::iter::once(first).chain(self.parts.drain(..)).collect();
        self.multipart(kind, seed, parts)
    }

    /// Builds a multipart. The boundary includes the subtype, so that nested multiparts have
    /// different boundaries.
    fn multipart(
        &self,
        kind: ContentType<'a>,
        seed: &str,
        parts: Vec<MimePart<'a>>,
    ) -> MimePart<'a> {
        let boundary = format!("{seed}_{}", kind.c_type.trim_start_matches("multipart/"));
        let part = MimePart::new(kind.attribute("boundary", boundary), parts);
        if self.is_eight_bit { part.transfer_encoding("8bit") } else { part }
    }
}

/// The plain text and the HTML. An empty alternative is left out, because a reader might show it.
fn alternatives(content: &Content) -> (Option<&str>, Option<&str>) {
    match (content.text.as_deref(), content.html.as_deref()) {
        (Some(plain), Some("")) => (Some(plain), None),
        (Some(""), Some(html)) => (None, Some(html)),
        given => given,
    }
}

fn body<'a>(content: &'a Content, seed: &str, is_personal: bool) -> Result<MimePart<'a>, ApiError> {
    let part = |kind: &'a str, text: &'a str| {
        if is_personal { personal_part(kind, text) } else { text_part(kind, text) }
    };
    let (mut files, (plain, html)) = (Files::default(), alternatives(content));
    content.inline_images.iter().try_for_each(|image| files.add_image(image))?;
    // Without HTML, the images stay in `files` and go with the attachments.
    let related = ContentType::new("multipart/related").attribute("type", "text/html");
    let html = html.map(|html| files.after(part("text/html", html), related, seed));
    let readable = match (plain.map(|plain| part("text/plain", plain)), html) {
        (Some(plain), Some(html)) => {
            files.multipart("multipart/alternative".into(), seed, vec![plain, html])
        }
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => return Err(ApiError::missing("content.text or content.html")),
    };
    content.attachments.iter().try_for_each(|file| files.add_attachment(file))?;
    Ok(files.after(readable, "multipart/mixed".into(), seed))
}
