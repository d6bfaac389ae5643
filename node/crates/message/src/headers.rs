//! A byte-level parser for the header section (RFC 5322 2.2). It finds, counts and removes fields
//! without altering the others.

use std::ops::Range;

/// Initial capacity of the field list, enough for most messages.
const USUAL_FIELDS: usize = 16;

/// Maximum total size of the header values in one accounting row.
pub const MAX_LOGGED_BYTES: usize = 1 << 20;
/// Maximum length of a line, without its CRLF.
pub const MAX_LINE_BYTES: usize = 998;

/// Truncates the header values of an accounting row to a total of [`MAX_LOGGED_BYTES`]. If the
/// total exceeds the limit, each value is cut to an equal share of the limit, so that a long value
/// does not displace short ones.
pub fn limit_logged(values: &mut [(String, String)]) {
    if values.iter().map(|(_, value)| value.len()).sum::<usize>() <= MAX_LOGGED_BYTES {
        return;
    }
    let share = MAX_LOGGED_BYTES / values.len();
    for (_, value) in values {
        value.truncate(value.floor_char_boundary(share));
    }
}

/// The position of one header field in the message.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Field {
    /// The name.
    name: Range<usize>,
    /// The whole field with folded lines and final CRLF.
    whole: Range<usize>,
}

/// The header fields of a message, in order.
///
/// A line that belongs to no field (as in a message without headers, or one that starts with a
/// continuation line) ends the header section and starts the body.
#[derive(Clone, Debug)]
pub struct Headers<'a> {
    message: &'a [u8],
    fields: Vec<Field>,
    end: usize,
    body: usize,
}

impl<'a> Headers<'a> {
    /// Finds the header section at the start of `message`. Lines end with CRLF.
    #[must_use]
    pub fn parse(message: &'a [u8]) -> Self {
        let mut found = Fields { message, at: 0 };
        let mut fields = Vec::with_capacity(USUAL_FIELDS);
        fields.extend(found.by_ref());
        let end = found.at;
        let has_blank_line = message[end..].starts_with(b"\r\n");
        let body = if has_blank_line { end + b"\r\n".len() } else { end };
        Self { message, fields, end, body }
    }

    /// Like `parse`, but returns `None` if the header section is longer than `max_bytes`. This
    /// bounds memory use, because the parsed fields can take many times as much memory as their
    /// text.
    #[must_use]
    pub fn within(message: &'a [u8], max_bytes: usize) -> Option<Self> {
        let is_short = message.len() <= max_bytes
            || Fields { message, at: 0 }.all(|field| field.whole.end <= max_bytes);
        is_short.then(|| Self::parse(message))
    }

    /// Like [`Self::get`], but parsing stops at the first matching field.
    pub(crate) fn find(message: &[u8], name: &str) -> Option<String> {
        let mut fields = Fields { message, at: 0 };
        fields.find(|field| field.has_name(message, name)).map(|field| field.value(message))
    }

    /// Where the body starts: after the blank line.
    #[must_use]
    pub const fn body_offset(&self) -> usize {
        self.body
    }

    /// The raw header section, without the blank line.
    #[must_use]
    pub fn section(&self) -> &'a [u8] {
        &self.message[..self.end]
    }

    /// Whether the last field is followed directly by the blank line or the end of the message.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.body > self.end || self.end == self.message.len()
    }

    /// Each raw field, with its folds and final CRLF, and the offset at which its name ends.
    pub fn fields(&self) -> impl DoubleEndedIterator<Item = (&'a [u8], usize)> {
        self.fields
            .iter()
            .map(|field| (&self.message[field.whole.clone()], field.name.end - field.whole.start))
    }

    /// The value of the first field with this name: unfolded, trimmed, invalid UTF-8 replaced.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<String> {
        self.named(name).next().map(|field| field.value(self.message))
    }

    /// The raw text after the colon of the first field with this name, including white space and
    /// folds but not the final CRLF.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&'a [u8]> {
        let field = self.named(name).next()?;
        let text = &self.message[field.name.end + 1..field.whole.end];
        Some(text.strip_suffix(b"\r\n").unwrap_or(text))
    }

    /// The values of all fields with this name.
    pub fn all<'s>(&'s self, name: &'s str) -> impl Iterator<Item = String> + 's {
        self.named(name).map(|field| field.value(self.message))
    }

    /// The names and values of those of `names` that are present, truncated to a total of
    /// [`MAX_LOGGED_BYTES`].
    #[must_use]
    pub fn values(&self, names: &[String]) -> Vec<(String, String)> {
        let value = |name: &String| Some((name.clone(), self.get(name)?));
        let mut values: Vec<_> = names.iter().filter_map(value).collect();
        limit_logged(&mut values);
        values
    }

    /// How many fields have this name.
    #[must_use]
    pub fn count(&self, name: &str) -> usize {
        self.named(name).count()
    }

    /// The header section without the named fields; the blank line is not included.
    #[must_use]
    pub fn without(&self, names: &[&str]) -> Vec<u8> {
        let mut kept = Vec::with_capacity(self.end);
        for field in &self.fields {
            let name = &self.message[field.name.clone()];
            if !names.iter().any(|n| n.as_bytes().eq_ignore_ascii_case(trim_end(name))) {
                kept.extend_from_slice(&self.message[field.whole.clone()]);
            }
        }
        kept
    }

    fn named<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s Field> + 's {
        self.fields.iter().filter(move |field| field.has_name(self.message, name))
    }
}

/// An iterator over the header fields, which stops at the first line that is not a field.
struct Fields<'a> {
    message: &'a [u8],
    at: usize,
}

impl Iterator for Fields<'_> {
    type Item = Field;

    fn next(&mut self) -> Option<Field> {
        let (message, start) = (self.message, self.at);
        let mut end = line_end(message, start);
        let colon = field_name_end(&message[start..end])?;
        while matches!(message.get(end), Some(b' ' | b'\t')) {
            end = line_end(message, end);
        }
        self.at = end;
        Some(Field { name: start..start + colon, whole: start..end })
    }
}

impl Field {
    fn has_name(&self, message: &[u8], name: &str) -> bool {
        trim_end(&message[self.name.clone()]).eq_ignore_ascii_case(name.as_bytes())
    }

    /// The field's value, unfolded and trimmed, with invalid UTF-8 replaced.
    fn value(&self, message: &[u8]) -> String {
        let value = String::from_utf8_lossy(&message[self.name.end + 1..self.whole.end]);
        let value = value.trim();
        if value.contains('\n') { value.replace("\r\n", "") } else { value.to_owned() }
    }
}

/// Whether the header consists of fields in the current syntax, followed by the blank line or the
/// end of the message.
pub(crate) fn is_well_formed(message: &[u8]) -> bool {
    let mut fields = Fields { message, at: 0 };
    let is_sound = |Field { name, .. }| {
        name.len() < MAX_LINE_BYTES && !matches!(message[name.end - 1], b' ' | b'\t')
    };
    fields.all(is_sound) && matches!(message[fields.at..], [] | [b'\r', b'\n', ..])
}

/// The lines of `text`, each with its line end.
pub(crate) fn lines(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let line;
        (line, text) = text.split_at(line_end(text, 0));
        (!line.is_empty()).then_some(line)
    })
}

/// The offset after the line that starts at `at`.
pub(crate) fn line_end(message: &[u8], at: usize) -> usize {
    memchr::memchr(b'\n', &message[at..]).map_or(message.len(), |n| at + n + 1)
}

/// The length of the field name if the line starts a field: printable ASCII without spaces, then a
/// colon. White space before the colon is obsolete syntax (RFC 5322 4.5) but is accepted.
pub(crate) fn field_name_end(line: &[u8]) -> Option<usize> {
    let colon = memchr::memchr(b':', line)?;
    let name = trim_end(&line[..colon]);
    let valid = !name.is_empty() && name.iter().all(|b| (33..=126).contains(b));
    valid.then_some(colon)
}

fn trim_end(name: &[u8]) -> &[u8] {
    let end = name.iter().rposition(|b| !matches!(b, b' ' | b'\t')).map_or(0, |n| n + 1);
    &name[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_values_are_truncated_only_over_the_limit_and_short_ones_are_kept() {
        let names = ["To", "to", "X-Id"].map(str::to_owned);
        let lengths = |chars: usize| {
            let message = format!("To: {}\r\nX-Id: 7\r\n\r\n", "ä".repeat(chars));
            let values = Headers::parse(message.as_bytes()).values(&names);
            values.iter().map(|(_, value)| value.len()).collect::<Vec<_>>()
        };
        assert_eq!(lengths(200_000), [400_000, 400_000, 1]);
        assert_eq!(lengths(400_000), [349_524, 349_524, 1]);
    }

    const MESSAGE: &[u8] = b"Received: from a\r\n\tby b\r\nX-Job: spring \r\nSubject : hi\r\n\
        x-job: second\r\n\r\nbody: not a header\r\n";

    #[test]
    fn fields_are_unfolded_and_matched_case_insensitively() {
        let headers = Headers::parse(MESSAGE);
        assert_eq!(headers.get("received").as_deref(), Some("from a\tby b"));
        assert_eq!(headers.get("X-JOB").as_deref(), Some("spring"));
        assert_eq!(headers.get("subject").as_deref(), Some("hi"));
        assert_eq!(headers.get("body"), None);
        assert_eq!(headers.count("x-job"), 2);
        assert_eq!(headers.all("x-job").collect::<Vec<_>>(), ["spring", "second"]);
        assert_eq!(&MESSAGE[headers.body_offset()..], b"body: not a header\r\n");
    }

    #[test]
    fn first_agrees_with_a_full_parse() {
        let folded = b"A: message-id: 1\r\n message-id: 2\r\nMESSAGE-ID :\r\n <3@b>\r\n\r\n";
        let only_in_body = b"A: 1\r\n\r\nMessage-ID: <4@b>\r\n";
        let after_no_field = b"A: 1\r\nno field\r\nMessage-ID: <5@b>\r\n\r\n";
        let cases: [(&[u8], _); 5] = [
            (folded, Some("<3@b>")),
            (b"Message-ID:\r\nMessage-ID: <6@b>\r\n\r\n", Some("")),
            (only_in_body, None),
            (after_no_field, None),
            (b"", None),
        ];
        for (message, expected) in cases {
            assert_eq!(Headers::first(message, "message-id").as_deref(), expected);
            assert_eq!(Headers::parse(message).get("message-id").as_deref(), expected);
        }
    }

    #[test]
    fn first_finds_a_field_after_a_byte_order_mark_or_an_mbox_line() {
        for start in ["\u{feff}", "From a@b.example\r\n"] {
            let message = format!("{start}Message-ID: <1@b>\r\n\r\n");
            assert_eq!(Headers::first(message.as_bytes(), "message-id").as_deref(), Some("<1@b>"));
        }
    }

    #[test]
    fn text_returns_the_raw_field_value() {
        let headers = Headers::parse(MESSAGE);
        assert_eq!(headers.text("received"), Some(&b" from a\r\n\tby b"[..]));
        assert_eq!(headers.text("x-job"), Some(&b" spring "[..]));
        assert_eq!(headers.text("x-other"), None);
        assert_eq!(Headers::parse(b"A:").text("a"), Some(&b""[..]));
    }

    #[test]
    fn without_removes_every_field_of_a_name_with_its_folds() {
        let headers = Headers::parse(MESSAGE);
        assert_eq!(headers.without(&["x-job", "RECEIVED"]), b"Subject : hi\r\n");
        assert_eq!(headers.without(&[]), headers.section());
    }

    #[test]
    fn a_message_without_headers_is_all_body() {
        for text in [&b"no header here\r\n"[..], b" folded first\r\n", b"", b"\r\n"] {
            let headers = Headers::parse(text);
            assert!(headers.section().is_empty(), "{text:?}");
            assert_eq!(headers.count("no header here"), 0);
        }
        assert_eq!(Headers::parse(b"\r\nx").body_offset(), 2);
    }

    #[test]
    fn the_size_limit_applies_only_to_the_header() {
        let long = "A: 1\r\n".repeat(10);
        for (message, is_accepted) in [
            (format!("{}\r\n{long}", &long[..18]), true),
            (format!("no field\r\n{long}"), true),
            (long, false),
            (format!("A: {}", "x".repeat(20)), false),
        ] {
            assert_eq!(Headers::within(message.as_bytes(), 18).is_some(), is_accepted, "{message}");
            assert!(Headers::within(message.as_bytes(), message.len()).is_some());
        }
    }

    #[test]
    fn a_line_that_is_not_a_field_ends_the_section() {
        let headers = Headers::parse(b"A: 1\r\nnot a field\r\nB: 2\r\n");
        assert_eq!(headers.section(), b"A: 1\r\n");
        assert_eq!(headers.body_offset(), 6);
    }
}
