//! Walks the MIME structure of a message (RFC 2045, RFC 2046) and decides for each part, by its
//! type and transfer encoding, whether it is encoded, folded or left as it is.

use mail_parser::HeaderForm;

use super::lines::{CRLF, Width, fits, has_long_line, unfolded, unlabelled_charset};
use super::{encoding, fold};
use crate::headers::{Headers, line_end, lines};

/// How much of a `Content-Type` field is parsed, which limits the number of its parameters.
const CONTENT_TYPE_BYTES_MAX: usize = 4096;

/// Maximum nesting depth of multiparts and enclosed messages. Anything deeper is left as it is.
pub(super) const DEPTH_MAX: usize = 32;
/// Maximum size of the header of one part. A part with a larger header is left as it is.
const HEADER_BYTES_MAX: usize = 4 << 20;

const ENCODING_FIELD: &str = "Content-Transfer-Encoding";

/// The subtypes of `message` that consist of header fields. Their readers unfold lines, but many do
/// not expect a transfer encoding.
const FIELD_SUBTYPES: [&str; 8] = [
    "delivery-status",
    "disposition-notification",
    "external-body",
    "feedback-report",
    "global-delivery-status",
    "global-disposition-notification",
    "global-headers",
    "tracking-status",
];

/// The position of an entity, which determines its default type and whether it needs a
/// `MIME-Version` field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Message,
    Part,
    DigestPart,
}

/// What the body of an entity is, as far as that decides how it can be changed.
enum Content<'a> {
    /// Any change could break a signature, or alter content that cannot be parsed here.
    Opaque,
    /// Parts, separated by this boundary.
    Multipart(&'a [u8]),
    Message,
    Fields,
    Base64,
    QuotedPrintable,
    Unencoded,
}

/// A message or one of its parts.
struct Entity<'a> {
    place: Place,
    headers: Headers<'a>,
    /// The blank line after the header. Empty if it is missing.
    separator: &'a [u8],
    body: &'a [u8],
    /// The media type, in lower case like the next two fields.
    main_type: String,
    subtype: String,
    encoding: String,
    boundary: Option<String>,
}

impl<'a> Entity<'a> {
    fn parse(text: &'a [u8], place: Place) -> Option<Self> {
        let headers = Headers::within(text, HEADER_BYTES_MAX)?;
        let field = headers.text("content-type").unwrap_or_default();
        let field = unfolded(&field[..field.len().min(CONTENT_TYPE_BYTES_MAX)]);
        let parsed = HeaderForm::ContentType.parse(&field);
        let declared = parsed.value().as_content_type();
        let (main_type, subtype) = match declared.map(|one| (one.ctype(), one.subtype())) {
            Some((main_type, Some(subtype))) => (main_type, subtype),
            _ if place == Place::DigestPart => ("message", "rfc822"),
            _ => ("text", "plain"),
        };
        let boundary = declared.and_then(|declared| declared.attribute("boundary"));
        let encoding = headers.get(ENCODING_FIELD).unwrap_or_default().to_ascii_lowercase();
        let encoding = encoding.split([' ', '\t', '(', ';', '"']).find(|word| !word.is_empty());
        Some(Self {
            place,
            separator: &text[headers.section().len()..headers.body_offset()],
            body: &text[headers.body_offset()..],
            main_type: main_type.to_ascii_lowercase(),
            subtype: subtype.to_ascii_lowercase(),
            encoding: encoding.unwrap_or_default().to_owned(),
            boundary: boundary.map(|boundary| boundary.trim_end().to_owned()),
            headers,
        })
    }

    fn content(&self, width: Width) -> Content<'_> {
        // Folding removes no 8-bit bytes from the fields of an internationalised message or report.
        // Such a part is encoded as a whole (RFC 6532 3.7).
        let has_width = || width == Width::EightBit || self.body.is_ascii();
        let has_hyphen_line = || lines(self.body).any(|line| line.starts_with(b"--"));
        match (self.main_type.as_str(), self.subtype.as_str(), self.encoding.as_str()) {
            // RFC 1847 2.1.
            ("multipart", "signed" | "encrypted", _) => Content::Opaque,
            ("multipart", ..) if has_hyphen_line() => {
                self.used_boundary().map_or(Content::Opaque, Content::Multipart)
            }
            (.., "base64") => Content::Base64,
            (.., "quoted-printable") => Content::QuotedPrintable,
            (.., "uu" | "uue" | "uuencode") | ("message", "partial", _) => Content::Opaque,
            (.., private) if private.starts_with("x-") => Content::Opaque,
            ("message", "rfc822" | "news", _) => Content::Message,
            ("message", "global", _) if has_width() => Content::Message,
            ("message", subtype, _) if FIELD_SUBTYPES.contains(&subtype) && has_width() => {
                Content::Fields
            }
            _ => Content::Unencoded,
        }
    }

    /// The boundary, if the body has a line with it.
    fn used_boundary(&self) -> Option<&[u8]> {
        let boundary = self.boundary.as_deref()?.as_bytes();
        lines(self.body).any(|line| delimiter(line, boundary).is_some()).then_some(boundary)
    }

    /// The folded header and the blank line.
    fn header(&self) -> Vec<u8> {
        let mut header = Vec::new();
        fold::header(self.headers.section(), &mut header);
        header.extend_from_slice(self.separator);
        header
    }

    /// The folded header with another transfer encoding and `more` fields, and the blank line.
    fn relabelled(&self, encoding: &str, more: &str) -> Vec<u8> {
        let mut header = Vec::new();
        fold::header(&self.headers.without(&[ENCODING_FIELD]), &mut header);
        if !header.is_empty() && !header.ends_with(b"\n") {
            header.extend_from_slice(CRLF);
        }
        header.extend_from_slice(format!("{ENCODING_FIELD}: {encoding}\r\n{more}\r\n").as_bytes());
        header
    }

    /// The fields that the entity lacks and that a mail program needs to decode it.
    fn missing_fields(&self) -> String {
        let mut fields = String::new();
        if self.place == Place::Message && self.headers.count("mime-version") == 0 {
            fields += "MIME-Version: 1.0\r\n";
        }
        if self.headers.count("content-type") == 0 {
            let charset = unlabelled_charset(self.body);
            fields += &format!("Content-Type: text/plain; charset={charset}\r\n");
        }
        fields
    }
}

/// What a boundary line does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delimiter {
    Opens,
    Closes,
}

fn delimiter(line: &[u8], boundary: &[u8]) -> Option<Delimiter> {
    match line.strip_prefix(b"--")?.strip_prefix(boundary)?.trim_ascii_end() {
        b"" => Some(Delimiter::Opens),
        b"--" => Some(Delimiter::Closes),
        _ => None,
    }
}

/// See [`super::adapt`].
pub(super) fn adapt(message: &[u8], width: Width) -> Vec<u8> {
    let out = Vec::with_capacity(message.len() + message.len() / 16);
    let mut writer = Writer { message, width, out };
    writer.entity(message, Place::Message, 0);
    writer.out
}

struct Writer<'a> {
    message: &'a [u8],
    width: Width,
    out: Vec<u8>,
}

impl Writer<'_> {
    fn entity(&mut self, text: &[u8], place: Place, depth: usize) {
        // A conversion also visits the parts that fit, because they may be labelled `8bit`.
        let converts = self.width == Width::SevenBit;
        let is_visited = depth <= DEPTH_MAX && (converts || has_long_line(text));
        let Some(entity) = is_visited.then(|| Entity::parse(text, place)).flatten() else {
            return self.out.extend_from_slice(text);
        };
        // The body comes first, because the header describes the result.
        let start = self.out.len();
        let is_labelled_wide = matches!(entity.encoding.as_str(), "8bit" | "binary");
        let header = match self.body(&entity, depth) {
            Some(encoding) => entity.relabelled(encoding, &entity.missing_fields()),
            None if converts && is_labelled_wide && self.out[start..].is_ascii() => {
                entity.relabelled("7bit", "")
            }
            None => entity.header(),
        };
        self.out.splice(start..start, header);
    }

    /// Writes the body of an entity. Returns its transfer encoding, if it has got a new one.
    fn body(&mut self, entity: &Entity<'_>, depth: usize) -> Option<&'static str> {
        let body = entity.body;
        match entity.content(self.width) {
            Content::Multipart(boundary) => {
                let is_digest = entity.subtype == "digest";
                let place = if is_digest { Place::DigestPart } else { Place::Part };
                self.multipart(body, boundary, place, depth + 1);
            }
            Content::Message => self.enclosed_message(body, depth + 1),
            _ if fits(body, self.width) => self.out.extend_from_slice(body),
            Content::Opaque => self.out.extend_from_slice(body),
            Content::Fields => fold::header(body, &mut self.out),
            Content::Base64 => encoding::wrap_base64(body, &mut self.out),
            Content::QuotedPrintable => encoding::wrap_quoted_printable(body, &mut self.out),
            Content::Unencoded => {
                let is_text = matches!(entity.main_type.as_str(), "text" | "message" | "multipart");
                return Some(encoding::encode(body, is_text, &mut self.out));
            }
        }
        None
    }

    /// Writes an enclosed message. One that was taken from an mbox file begins with a separator.
    fn enclosed_message(&mut self, text: &[u8], depth: usize) {
        let start = if text.starts_with(b"From ") { line_end(text, 0) } else { 0 };
        fold::header(&text[..start], &mut self.out);
        self.entity(&text[start..], Place::Message, depth);
    }

    /// Writes the body of a multipart. Its closing boundary may be missing.
    fn multipart(&mut self, body: &[u8], boundary: &[u8], place: Place, depth: usize) {
        let (mut start, mut at, mut next) = (0, 0, None);
        for line in lines(body) {
            if let Some(delimiter) = delimiter(line, boundary) {
                self.terminated_section(&body[start..at], next, depth);
                fold::each_line(line, &mut self.out, fold::is_long, |padded, out| {
                    out.extend_from_slice(padded.trim_ascii_end());
                });
                (start, next) = (at + line.len(), (delimiter == Delimiter::Opens).then_some(place));
                if next.is_none() {
                    break;
                }
            }
            at += line.len();
        }
        if body.as_ptr_range().end == self.message.as_ptr_range().end {
            self.terminated_section(&body[start..], next, depth);
        } else {
            self.section(&body[start..], next, depth);
        }
    }

    /// Writes a section whose last line end is not content, because it belongs to the following
    /// boundary (RFC 2046 5.1.1) or ends the message.
    fn terminated_section(&mut self, text: &[u8], place: Option<Place>, depth: usize) {
        let content = text.strip_suffix(CRLF).unwrap_or(text);
        self.section(content, place, depth);
        self.out.extend_from_slice(&text[content.len()..]);
    }

    /// Writes a part or, if `place` is `None`, the preamble or epilogue. Those two cannot be
    /// encoded and are not displayed, so a conversion replaces their 8-bit bytes.
    fn section(&mut self, text: &[u8], place: Option<Place>, depth: usize) {
        if let Some(place) = place {
            return self.entity(text, place, depth);
        }
        let start = self.out.len();
        fold::preamble(text, &mut self.out);
        if self.width == Width::SevenBit {
            self.out[start..].iter_mut().filter(|byte| !byte.is_ascii()).for_each(|b| *b = b'?');
        }
    }
}
