//! Writes in ASCII the header fields, other than address lists, that a request gives in UTF-8.
//!
//! RFC 2047 5 allows encoded words only in phrases, comments and free text. Links and ids get
//! A-labels and percent-encoding instead (RFC 3987 3.1), and MIME parameters follow RFC 2231.

use std::fmt::Write as _;

use convoy_message::address::domain_key;
use mail_builder::headers::content_type::ContentType;

use super::address_list::{Item, display_name};
use super::field_tokens::{Kind, SPECIALS, Token, span, tokens};
use super::field_writer::FieldWriter;

/// Fields of links or message ids, besides those whose names begin with `List-`.
const LINK_FIELDS: [&str; 11] = [
    "archived-at",
    "content-base",
    "content-id",
    "content-location",
    "in-reply-to",
    "message-id",
    "original-message-id",
    "references",
    "resent-message-id",
    "return-path",
    "supersedes",
];
/// Other fields that can have phrases or comments.
const PHRASE_FIELDS: [&str; 6] =
    ["auto-submitted", "content-language", "date", "expires", "keywords", "resent-date"];

/// The folded value of the field `name`, without the final CRLF.
pub(super) fn ascii_value(name: &str, text: &str) -> String {
    let (mut writer, name) = (FieldWriter::new(name), name.to_ascii_lowercase());
    let has_links = name.starts_with("list-") || LINK_FIELDS.contains(&name.as_str());
    if name == "list-id" {
        write_list_id(&mut writer, text.trim());
    } else if has_links || PHRASE_FIELDS.contains(&name.as_str()) {
        write_tokens(&mut writer, text, has_links);
    } else {
        writer.text(text);
    }
    writer.finish()
}

/// Writes a phrase and an id that has the form of a domain (RFC 2919 3).
fn write_list_id(writer: &mut FieldWriter, text: &str) {
    let Item { name, address: id, .. } = Item::parse(text);
    if id == text {
        return writer.phrase(text);
    }
    if let Some(name) = name {
        writer.phrase(&name);
    }
    writer.word(&format!("<{}>", percent_encoded(&a_labels(id))));
}

/// Writes comments, commas and bracketed links, and the text between them as phrases. If a field of
/// links has no brackets, that text is a link.
fn write_tokens(writer: &mut FieldWriter, text: &str, has_links: bool) {
    let tokens = tokens(text);
    let is_bare_link = has_links && tokens.iter().all(|token| token.kind != Kind::Bracketed);
    if is_bare_link && !text.contains(' ') {
        return writer.word(&ascii_link(text));
    }
    let stands_alone =
        |it: &Token<'_>| matches!(it.kind, Kind::Bracketed | Kind::Comment) || it.text == ",";
    for run in tokens.chunk_by(|one, next| !stands_alone(one) && !stands_alone(next)) {
        match (run[0].kind, span(text, run)) {
            (_, "") => {}
            (_, ",") => writer.separator(","),
            (Kind::Bracketed, link) => {
                writer.word(&format!("<{}>", ascii_link(&link[1..link.len() - 1])));
            }
            (_, words) if words.is_ascii() => writer.words(words),
            (Kind::Comment, _) => writer.encoded_comment(&run[0].content()),
            (_, link) if is_bare_link => writer.words(&ascii_link(link)),
            (_, phrase) => writer.phrase(&display_name(phrase).0.unwrap_or_default()),
        }
    }
}

/// Converts a URL, a `mailto:` link or a message id.
fn ascii_link(link: &str) -> String {
    let after_scheme = link.find("://").map(|at| at + "://".len());
    let start = after_scheme.unwrap_or_default();
    let end = link[start..].find(['/', '?', '#']).map_or(link.len(), |at| start + at);
    let Some(host) = link[..end].rfind('@').map(|at| at + 1).max(after_scheme) else {
        return percent_encoded(link);
    };
    let end = link[host..end].find(':').map_or(end, |port| host + port);
    percent_encoded(&format!("{}{}{}", &link[..host], a_labels(&link[host..end]), &link[end..]))
}

fn a_labels(domain: &str) -> String {
    if domain.is_ascii() { domain.to_owned() } else { domain_key(domain) }
}

fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii() {
            encoded.push(byte.into());
        } else {
            // Writing to a string cannot fail.
            _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

/// The value of `Content-Type` or `Content-Disposition` (RFC 2045 5.1).
pub(super) struct MimeValue<'a> {
    text: &'a str,
    /// The part before the parameters.
    pub(super) kind: &'a str,
    parameters: Vec<(&'a str, String)>,
    is_well_formed: bool,
}

impl<'a> MimeValue<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let tokens = tokens(text);
        let mut parts = tokens.split(|token| token.text == ";").map(|part| {
            let end = part.iter().rposition(|token| !token.is_blank()).map_or(0, |last| last + 1);
            (span(text, &part[..end]), part[..end].last())
        });
        let kind = parts.next().map_or("", |(kind, _)| kind);
        let (mut parameters, mut is_well_formed) = (Vec::new(), text.is_ascii());
        for (part, last) in parts {
            let pair = part.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
            let Some((name, value)) = pair.filter(|(name, _)| is_token(name)) else {
                is_well_formed = false;
                continue;
            };
            let quoted = last.filter(|last| last.kind == Kind::Quoted && last.text == value);
            is_well_formed &= quoted.is_some() || is_token(value);
            parameters.push((name, quoted.map_or_else(|| value.to_owned(), Token::content)));
        }
        Self { text, kind, parameters, is_well_formed }
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.parameters.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// The value as it was given or, if that is not valid, with its parameters quoted or encoded.
    pub(super) fn to_header(&self) -> ContentType<'static> {
        if self.is_well_formed {
            return ContentType::new(self.text.trim().to_owned());
        }
        let start = ContentType::new(percent_encoded(self.kind));
        self.parameters.iter().fold(start, |header, (name, value)| {
            header.attribute((*name).to_owned(), value.clone())
        })
    }
}

/// Whether `text` is a token of RFC 2045 5.1.
pub(super) fn is_token(text: &str) -> bool {
    let is_allowed = |byte: u8| !SPECIALS.contains(&byte) && !b"/?=".contains(&byte);
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() && is_allowed(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_phrases_comments_and_free_text_get_encoded_words() {
        for (name, given, expected) in [
            ("List-Id", "ü, x <news.z.example>", "=?utf-8?B?w7wsIHg=?= <news.z.example>"),
            ("List-ID", "\"ü\" <a.bücher.example>", "=?utf-8?B?w7w=?= <a.xn--bcher-kva.example>"),
            (
                "List-Unsubscribe",
                "<https://bücher.example:8/ü?a=b,c>,<mailto:u@bücher.example?subject=ü> (ü)",
                "<https://xn--bcher-kva.example:8/%C3%BC?a=b,c>, \
                 <mailto:u@xn--bcher-kva.example?subject=%C3%BC> (=?utf-8?B?w7w=?=)",
            ),
            ("List-Post", "NO (ü)", "NO (=?utf-8?B?w7w=?=)"),
            ("References", "<1@Z.example> <ü@z.example>", "<1@Z.example> <%C3%BC@z.example>"),
            ("In-Reply-To", "ü <1@z.example>", "=?utf-8?B?w7w=?= <1@z.example>"),
            ("Content-Location", "https://z.example/(ü),a", "https://z.example/(%C3%BC),a"),
            ("Date", "1 Jan 2030 00:00 +0100 (ü)", "1 Jan 2030 00:00 +0100 (=?utf-8?B?w7w=?=)"),
            ("Keywords", "ü, b", "=?utf-8?B?w7w=?= , b"),
            ("X-Author", "ü <a@z.example>", "=?utf-8?B?w7w=?= <a@z.example>"),
            ("X-Note", "=?koi8-r?B?8A==?= ü", "=?koi8-r?B?8A==?= =?utf-8?B?IMO8?="),
        ] {
            assert_eq!(ascii_value(name, given).replace("\r\n", ""), expected, "{name}");
        }
    }
}
