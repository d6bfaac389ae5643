//! Substitution in a complete message (`content.email_rfc822`): in its header fields, and in its
//! plain text, HTML and AMP parts. All other bytes, and signed parts, stay as they are.

use std::borrow::Cow;
use std::iter::successors;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_message::encoded_words;
use convoy_message::headers::Headers;
use convoy_smtp::server::HEADROOM_BYTES;
use mail_builder::mime::MimePart;
use mail_parser::{
    DecodeProblems, Encoding, Header, HeaderForm, Message, MessageParser, MessagePart, PartFlags,
    PartKind,
};
use memchr::{memchr_iter, memmem};

use super::lines::{ENCODED_LINE_BYTES, normalize_lines};
use super::mime_builder;
use super::response::ApiError;
use super::stable_lines::personal_part;
use super::template::{TemplateName, Templates, TextKind};

const WHAT: &str = "content.email_rfc822";
/// Limits on the structure of a message, which are checked before it is parsed.
const MAX_CONTENT_TYPES: usize = 200;
const MAX_DASHED_LINES: usize = 10_000;
const MAX_FIELDS: usize = 4_000_000;
/// The memory of a parsed header field or MIME parameter.
const FIELD_BYTES: u64 = 96;
/// The fields whose parsed values would take more memory than [`FIELD_BYTES`].
const UNPARSED_FIELDS: &str = "From To Cc Bcc Reply-To Sender Resent-To Resent-From Resent-Bcc \
    Resent-Cc Resent-Sender List-Archive List-Help List-ID List-Owner List-Post List-Subscribe \
    List-Unsubscribe Message-ID References In-Reply-To Return-Path Content-ID Resent-Message-ID \
    Keywords Content-Language Received";

/// A message, and the changes that make a recipient's copy of it. A `T` yields a new text.
#[derive(Debug)]
pub(super) struct WholeTemplate<T = TemplateName> {
    text: Vec<u8>,
    /// Ranges of `text` in ascending order, and what replaces each.
    edits: Edits<T>,
    boundaries: Vec<String>,
}

type Edits<T> = Vec<(Range<usize>, Edit<T>)>;

#[derive(Debug)]
enum Edit<T> {
    Remove,
    /// The reference to a long range that all copies have in common.
    Common(Vec<u8>),
    Field {
        name: String,
        value: T,
    },
    /// The fields that describe a part's content, the blank line and the content.
    Part {
        media_type: &'static str,
        content: T,
        adds_version: bool,
    },
}

impl WholeTemplate {
    /// Compiles the header fields of `text`, whose lines end in CRLF, and its parts if `in_bodies`.
    pub(super) fn compile(
        text: Vec<u8>,
        in_bodies: bool,
        templates: &mut Templates,
    ) -> Result<Self, ApiError> {
        templates.reserve(parsing_bytes(&text)?)?;
        let parsed = parse(&text);
        let mut edits = Vec::new();
        for header in parsed.headers() {
            edits.extend(field_edit(&header, templates)?);
        }
        for part in text_parts(&parsed).filter(|_| in_bodies) {
            let what = format!("{WHAT}, {}", part.media_type);
            if part.is_garbled() && part.source.contains("{{") {
                return Err(unknown_charset(&what));
            }
            if let Some(content) = templates.compile(&what, &part.source, part.kind)? {
                edits.extend(part.edits(content, text.len()));
            }
        }
        let boundaries = boundaries(&parsed);
        drop(parsed);
        edits.sort_by_key(|(range, _)| range.start);
        let (mut at, end) = (Headers::parse(&text).section().len() + "\r\n".len(), text.len());
        let ranges: Vec<_> = edits.iter().map(|(range, _)| range.clone()).collect();
        for next in ranges.into_iter().chain(std::iter::once(end..end)) {
            if let Some(lines) =
                text.get(at..next.start).filter(|it| templates.common.takes(it.len()))
            {
                edits.push((at..next.start, Edit::Common(templates.common.add_encoded(lines))));
            }
            at = at.max(next.end);
        }
        Ok(Self::new(text, edits, boundaries))
    }
}

/// Returns a message with the new texts that `change` returns for its parts, or `None` if there are
/// none. A message that its sender has signed, or that exceeds the limits, is not changed either.
pub(super) fn with_texts(
    message: &str,
    memory: &mut Templates,
    change: impl Fn(&str, TextKind) -> Option<String>,
) -> Result<Option<String>, ApiError> {
    let text = normalize_lines(message.as_bytes())[HEADROOM_BYTES..].to_vec();
    let Ok(bytes) = parsing_bytes(&text) else { return Ok(None) };
    memory.reserve(bytes)?;
    if Headers::first(&text, "dkim-signature").is_some() {
        return Ok(None);
    }
    let parsed = parse(&text);
    let mut edits = Vec::new();
    for part in text_parts(&parsed).filter(|part| !part.is_garbled()) {
        if let Some(content) = change(&part.source, part.kind) {
            edits.extend(part.edits(content, text.len()));
        }
    }
    if edits.is_empty() {
        return Ok(None);
    }
    let boundaries = boundaries(&parsed);
    drop(parsed);
    let copy = WholeTemplate::new(text, edits, boundaries).build(|content| Ok(content.clone()))?;
    Ok(String::from_utf8(copy).ok())
}

impl<T> WholeTemplate<T> {
    fn new(text: Vec<u8>, mut edits: Edits<T>, boundaries: Vec<String>) -> Self {
        edits.sort_by_key(|(range, _)| range.start);
        Self { text, edits, boundaries }
    }

    /// Builds a copy with the texts that `render` returns.
    pub(super) fn build(
        &self,
        mut render: impl FnMut(&T) -> Result<String, ApiError>,
    ) -> Result<Vec<u8>, ApiError> {
        let (mut copy, mut at) = (Vec::with_capacity(self.text.len()), 0);
        for (range, edit) in &self.edits {
            copy.extend_from_slice(self.text.get(at..range.start).unwrap_or_default());
            at = range.end;
            match edit {
                Edit::Remove => {}
                Edit::Common(reference) => copy.extend_from_slice(reference),
                Edit::Field { name, value } => {
                    mime_builder::write_checked_field(&mut copy, name, &render(value)?)?;
                }
                Edit::Part { media_type, content, adds_version } => {
                    if *adds_version {
                        copy.extend_from_slice(b"MIME-Version: 1.0\r\n");
                    }
                    self.write_part(&mut copy, media_type, &render(content)?);
                }
            }
        }
        copy.extend_from_slice(self.text.get(at..).unwrap_or_default());
        Ok(copy)
    }

    /// Writes a part, in base64 if a line of it could otherwise be taken for a boundary.
    fn write_part(&self, copy: &mut Vec<u8>, media_type: &str, content: &str) {
        let start = copy.len();
        personal_part(media_type, content).write_part(copy);
        let written = &copy[start..];
        let has_boundary = memmem::find_iter(written, "\n--").any(|at| {
            let line = &written[at + "\n--".len()..];
            self.boundaries.iter().any(|boundary| line.starts_with(boundary.as_bytes()))
        });
        if has_boundary {
            copy.truncate(start);
            let encoded = STANDARD.encode(content);
            let lines: Vec<&[u8]> = encoded.as_bytes().chunks(ENCODED_LINE_BYTES).collect();
            let lines = String::from_utf8_lossy(&lines.join(b"\r\n".as_slice())).into_owned();
            MimePart::new(media_type, lines).transfer_encoding("base64").write_part(copy);
        }
    }
}

/// Checks the limits on the structure, and returns the most memory that the parsed fields can take.
fn parsing_bytes(text: &[u8]) -> Result<u64, ApiError> {
    let lower = text.to_ascii_lowercase();
    let count = |word: &str| memmem::find_iter(&lower, word).count();
    if count("content-type") > MAX_CONTENT_TYPES || count("\n--") > MAX_DASHED_LINES {
        return Err(ApiError::template(format!(
            "{WHAT} has more than {MAX_CONTENT_TYPES} Content-Type fields or {MAX_DASHED_LINES} \
             boundary lines"
        )));
    }
    let count = |byte| memchr_iter(byte, text).count();
    let fields = count(b'\n').min(count(b':')) + count(b';').min(count(b'='));
    if fields > MAX_FIELDS {
        return Err(ApiError::template(format!(
            "{WHAT} may have more than {MAX_FIELDS} header fields and MIME parameters"
        )));
    }
    Ok(FIELD_BYTES * fields as u64)
}

/// Parses a message that has passed [`parsing_bytes`]. The parser's own limits are lower, and it
/// would skip what exceeds them.
fn parse(text: &[u8]) -> Message<'_> {
    let ignore = |parser: MessageParser, name| parser.header(name, HeaderForm::Ignore);
    let parser = UNPARSED_FIELDS.split(' ').fold(MessageParser::new(), ignore);
    let parser = parser
        .max_depth(MAX_CONTENT_TYPES + 1)
        .max_parts(MAX_DASHED_LINES + MAX_CONTENT_TYPES + 1)
        .max_encoded_nesting(0)
        .max_headers(usize::MAX)
        .max_header_size(usize::MAX)
        .max_header_values(usize::MAX);
    parser.parse(text).unwrap_or_default()
}

fn range_of(header: &Header<'_>) -> Range<usize> {
    header.offset_field() as usize..header.offset_end() as usize
}

fn boundaries(message: &Message<'_>) -> Vec<String> {
    let parts = message.root().parts();
    parts.filter_map(|part| parameter(part, "boundary")).map(str::to_owned).collect()
}

fn parameter<'a>(part: MessagePart<'a>, name: &str) -> Option<&'a str> {
    part.content_type()?.attribute(name)
}

fn subtype(part: MessagePart<'_>) -> Option<&str> {
    part.content_type()?.subtype()
}

/// Whether a text shows that its charset could not be decoded. ISO-2022 leaves escape characters.
fn is_garbled(text: &str) -> bool {
    text.contains([char::REPLACEMENT_CHARACTER, '\x1b'])
}

fn unknown_charset(what: &str) -> ApiError {
    ApiError::template(format!("{what}: a template in this charset is not supported; use UTF-8"))
}

/// Compiles a field of the message's header, unless it describes the MIME structure.
fn field_edit(
    header: &Header<'_>,
    templates: &mut Templates,
) -> Result<Edits<TemplateName>, ApiError> {
    let name = header.name();
    let name = name.as_str();
    if name.to_ascii_lowercase().starts_with("content-") {
        return Ok(Vec::new());
    }
    let raw = String::from_utf8_lossy(header.raw_value()).replace("\r\n", "");
    let (what, kind) = (format!("{WHAT}, field {name}"), mime_builder::kind_of_field(name));
    let write: fn(&mut String, &str) =
        if kind == TextKind::Addresses { push_name } else { String::push_str };
    let decoded = encoded_words::decode(raw.trim(), write);
    if is_garbled(&decoded) && decoded.contains("{{") && !raw.contains("{{") {
        return Err(unknown_charset(&what));
    }
    let source = if is_garbled(&decoded) { raw.trim() } else { decoded.as_str() };
    let edit = |value| (range_of(header), Edit::Field { name: name.to_owned(), value });
    Ok(templates.compile(&what, source, kind)?.map(edit).into_iter().collect())
}

/// Appends a decoded display name as a quoted string. Its tags stay as they are.
fn push_name(list: &mut String, name: &str) {
    let quote = (!list.ends_with('"')).then_some('"');
    list.extend(quote);
    let mut in_tag = false;
    for (at, c) in name.char_indices() {
        in_tag = name[at..].starts_with("{{") || (in_tag && !name[at..].starts_with("}}"));
        list.extend((!in_tag && matches!(c, '"' | '\\')).then_some('\\'));
        list.push(c);
    }
    list.extend(quote);
}

/// A part that the reader sees as the text of the message.
struct TextPart<'a> {
    part: MessagePart<'a>,
    /// The type with the parameters that a new encoding must keep.
    media_type: &'static str,
    kind: TextKind,
    source: Cow<'a, str>,
}

/// The plain text, HTML and AMP parts that are neither attached nor signed (RFC 1847).
fn text_parts<'a>(message: &'a Message<'_>) -> impl Iterator<Item = TextPart<'a>> {
    let is_signed = |part: &MessagePart<'_>| {
        let mut containers = successors(part.parent(), MessagePart::parent);
        containers.any(|it| matches!(subtype(it), Some("signed" | "encrypted")))
    };
    message.root().parts().filter(move |part| !is_signed(part)).filter_map(TextPart::of)
}

impl<'a> TextPart<'a> {
    fn of(part: MessagePart<'a>) -> Option<Self> {
        let is_attached = part.content_disposition().is_some_and(|kind| kind.is_attachment());
        // A boundary that lacks the line end before it still ends a part.
        let is_damaged = part.has_problems() && part.flags() != PartFlags::FALLBACK_DELIMITER;
        let (media_type, kind) = match (part.kind(), subtype(part)) {
            _ if is_attached || is_damaged => return None,
            (PartKind::Text, None | Some("plain")) => (plain_type(part), TextKind::Plain),
            (PartKind::Text, Some("x-amp-html")) => ("text/x-amp-html", TextKind::Amp),
            (PartKind::Html, _) => ("text/html", TextKind::Html),
            _ => return None,
        };
        let (source, problems) = part.text_checked()?;
        let is_signed = kind != TextKind::Html && source.contains("-----BEGIN PGP SIGNED MESSAGE");
        // A stray `=` in quoted-printable stays as it is, whereas stray bytes in base64 are lost.
        let is_malformed = part.encoding() == Encoding::Base64
            && problems.contains(DecodeProblems::MALFORMED_TRANSFER_ENCODING);
        (!is_signed && !is_malformed).then_some(Self { part, media_type, kind, source })
    }

    fn is_garbled(&self) -> bool {
        let is_other = |name: &str| !name.eq_ignore_ascii_case("utf-8");
        parameter(self.part, "charset").is_some_and(is_other) && is_garbled(&self.source)
    }

    /// The edits that give the part a new content.
    fn edits<T>(&self, content: T, message_bytes: usize) -> Edits<T> {
        let Self { part, media_type, .. } = *self;
        let (headers, is_root) = (part.headers(), part.parent().is_none());
        let replaced = headers.all("Content-Type").chain(headers.all("Content-Transfer-Encoding"));
        let mut edits: Vec<_> = replaced.map(|header| (range_of(&header), Edit::Remove)).collect();
        let start =
            headers.iter().next_back().map_or(part.offset_header(), |last| last.offset_end());
        let end = if is_root { message_bytes } else { part.offset_end() as usize };
        let adds_version = is_root && !headers.contains("MIME-Version");
        edits.push((start as usize..end, Edit::Part { media_type, content, adds_version }));
        edits
    }
}

/// The type of a plain text part, with the parameters that join its lines (RFC 3676).
fn plain_type(part: MessagePart<'_>) -> &'static str {
    let has = |name, value| parameter(part, name).is_some_and(|it| it.eq_ignore_ascii_case(value));
    match (has("format", "flowed"), has("delsp", "yes")) {
        (true, true) => "text/plain; format=flowed; delsp=yes",
        (true, false) => "text/plain; format=flowed",
        (false, _) => "text/plain",
    }
}

#[cfg(test)]
mod tests {
    use mail_parser::HeaderValue;

    use super::*;

    #[test]
    fn fields_with_large_values_are_not_parsed() {
        let text = "Received: from a.example by b.example; Fri, 8 Jan 2027 10:00:00 +0000\r\n\
            To: a@example.com, b@example.com\r\n\
            References: <1@example.com> <2@example.com>\r\n\
            Keywords: one, two\r\n\r\nbody";
        let parsed = parse(text.as_bytes());
        let values: Vec<_> = parsed.headers().into_iter().map(|header| header.value()).collect();
        assert_eq!(values, [HeaderValue::Empty; 4]);
    }
}
