//! Separates the text that a server wrote in a bounce from the message that it returns. The
//! returned message is the sender's own text, so nothing in it explains the failure.

use mail_parser::decoders::html::html_to_text;

use super::mime::Part;
use super::parsed::OriginalHeader;
use super::phrases::{self, any_in, any_starts};

/// Maximum number of lines of a server's text to read.
const LINES_MAX: usize = 10_000;
/// Maximum number of bytes to read of each line.
const MAX_LINE_BYTES: usize = 2_000;

/// Fields that occur in the complete header of a message, but not in a summary of it.
#[rustfmt::skip]
const TRACE_FIELDS: &[&str] = &[
    "received:", "return-path:", "dkim-signature:", "domainkey-signature:", "x-received:",
    "arc-seal:", "authentication-results:", "received-spf:", "x-originating-ip:",
];
/// Fields that a server may quote to identify the original message.
#[rustfmt::skip]
const SUMMARY_FIELDS: &[&str] = &[
    "from:", "to:", "cc:", "subject:", "date:", "sent:", "sender:", "reply-to:", "message-id:",
    "mime-version:", "in-reply-to:", "references:", "delivered-to:", "list-unsubscribe:",
    "the subject of the message is",
];

/// The human-readable part of a bounce.
pub(super) struct NoticeText {
    /// The server's own text. Quoted header fields are replaced by empty lines.
    pub(super) lines: Vec<String>,
    /// The same text as one line in lower case.
    pub(super) words: String,
    /// The returned message, whether it is attached or quoted.
    pub(super) returned: Vec<u8>,
    /// The header of the returned message.
    pub(super) original: OriginalHeader,
}

impl NoticeText {
    /// Reads the text parts that precede the returned message. `body` is read instead if the MIME
    /// structure is so broken that there are no parts.
    pub(super) fn of(parts: &[Part<'_>], body: &[u8]) -> Self {
        let text = if parts.is_empty() { decode(body) } else { leading_text(parts) };
        let all: Vec<&str> = text.lines().collect();
        let (own, quoted) = all.split_at(start_of_returned(&all));
        let lines: Vec<String> = own.iter().take(LINES_MAX).map(|line| own_line(line)).collect();
        let returned = match parts.iter().find(|part| part.is_message()) {
            Some(part) => part.content().into_owned(),
            None => unquoted(quoted).into_bytes(),
        };
        let (words, original) =
            (phrases::flattened(&lines.join("\n")), OriginalHeader::new(&returned));
        Self { lines, words, returned, original }
    }
}

/// The plain text parts before the returned message, or else the first HTML part as text.
fn leading_text(parts: &[Part<'_>]) -> String {
    let leading = || parts.iter().take_while(|part| !part.is_message());
    // A multipart is a leaf if it declares no boundary.
    let is_plain = |part: &&Part<'_>| {
        matches!(part.kind.as_str(), "" | "text" | "text/plain")
            || part.kind.starts_with("multipart/")
    };
    let plain: Vec<_> = leading().filter(is_plain).map(|part| decode(&part.content())).collect();
    let plain = plain.join("\r\n\r\n");
    match leading().find(|part| part.kind == "text/html") {
        Some(html) if plain.trim().is_empty() => html_to_text(&decode(&html.content())),
        Some(_) | None => plain,
    }
}

/// Reads text as UTF-8. The two-byte characters of ISO-2022-JP are dropped, because their bytes
/// look like ASCII and would be taken for addresses and reply codes.
fn decode(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut runs = text.split('\u{1b}');
    let mut decoded = runs.next().unwrap_or_default().to_owned();
    for run in runs {
        decoded.push(' ');
        if !run.starts_with('$') {
            decoded.push_str(run.get("(B".len()..).unwrap_or_default());
        }
    }
    decoded
}

fn shortened(line: &str) -> &str {
    &line[..line.floor_char_boundary(MAX_LINE_BYTES)]
}

fn own_line(line: &str) -> String {
    let lower = shortened(line).trim_start().to_ascii_lowercase();
    let is_quoted = lower.starts_with("> ") || is_field(&lower);
    if is_quoted { String::new() } else { shortened(line).trim_end().to_owned() }
}

fn is_field(lower: &str) -> bool {
    any_starts(lower, TRACE_FIELDS) || any_starts(lower, SUMMARY_FIELDS)
}

/// Whether a line consists only of decoration, such as hyphens.
pub(super) fn is_rule(line: &str) -> bool {
    !line.chars().any(char::is_alphanumeric)
}

/// The index of the line with which the returned message or its title begins.
fn start_of_returned(lines: &[&str]) -> usize {
    // The previous line with text, if it could be the title.
    let mut title = None;
    for (index, line) in lines.iter().enumerate().take(LINES_MAX) {
        if is_rule(line) {
            continue;
        }
        let lower = shortened(line).to_ascii_lowercase();
        let bare = lower.trim_start_matches(['>', ' ', '\t']);
        if let Some(title) = title.filter(|_| is_field(bare) || bare.starts_with("x-")) {
            return title;
        }
        // Indented trace fields belong to a summary, which the list of recipients may follow.
        let is_trace = any_starts(bare, TRACE_FIELDS) && !lower.starts_with([' ', '\t']);
        let is_title = any_in(bare, phrases::RETURNED) && !bare.contains("was received");
        let is_attachment = bare.starts_with("content-type:") && bare.contains("/rfc822");
        if is_trace || is_attachment || is_title && bare.starts_with(['-', '|', '=']) {
            return index;
        }
        title = is_title.then_some(index);
    }
    lines.len().min(LINES_MAX)
}

/// The quoted message from its first header field onward, without the indentation or quotation
/// marks of that field.
fn unquoted(lines: &[&str]) -> String {
    let bare =
        |line: &str| shortened(line).trim_start_matches(['>', ' ', '\t']).to_ascii_lowercase();
    let starts_header = |line: &&str| {
        let bare = bare(line);
        is_field(&bare) || bare.starts_with("x-") && bare.contains(':')
    };
    let Some(start) = lines.iter().position(starts_header) else { return String::new() };
    let first = lines[start];
    let prefix = &first[..first.len() - first.trim_start_matches(['>', ' ', '\t']).len()];
    lines[start..]
        .iter()
        .flat_map(|line| [line.strip_prefix(prefix).unwrap_or(line), "\r\n"])
        .collect()
}

/// The header of the original message that is quoted below a line of hyphens.
pub(super) fn quoted_original(text: &[u8]) -> OriginalHeader {
    let mut at = 0;
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        at += line.len();
        if line.trim_ascii_start().starts_with(b"--") {
            let original = OriginalHeader::new(&text[at..]);
            if !original.is_empty() {
                return original;
            }
        }
    }
    OriginalHeader::default()
}
