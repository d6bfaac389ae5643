//! Splits a line into cells, and finds the address in a cell.

use std::borrow::Cow;

use convoy_proto::csv_cell;

/// The usual separators, in order of preference.
pub(super) const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// Characters that people and programs put around an address.
const QUOTES: [(&str, &str); 5] = [("'", "'"), ("\"", "\""), ("=\"", "\""), ("“", "”"), ("‘", "’")];
/// A longer text is not sent to the node. It leaves room for a domain that is shorter in A-labels.
const MAX_ADDRESS_BYTES: usize = 1000;

/// How a cell in double quotes ends.
enum Quoted<'a> {
    /// At a quote before a separator or the end of the line. Has the content, and the text after
    /// the separator.
    Closed(&'a str, Option<&'a str>),
    /// Not on this line.
    Open,
    /// At a quote before other text, as in `"Ann" <ann@example.com>`.
    Stray,
}

/// Finds the end of a quoted cell in the text after its opening quote.
fn quoted(text: &str, separator: char) -> Quoted<'_> {
    let mut from = 0;
    while let Some(at) = text[from..].find('"').map(|at| from + at) {
        if text[at + 1..].starts_with('"') {
            from = at + 2;
            continue;
        }
        let after = without_padding(&text[at + 1..], separator);
        return match after.strip_prefix(separator) {
            None if !after.is_empty() => Quoted::Stray,
            rest => Quoted::Closed(&text[..at], rest),
        };
    }
    Quoted::Open
}

fn without_padding(text: &str, separator: char) -> &str {
    text.trim_start_matches(|c: char| c != separator && c.is_whitespace())
}

/// Calls `visit` with each cell of a line, and whether it opens a quote that does not end.
fn each<'a>(line: &'a str, separator: char, mut visit: impl FnMut(Cow<'a, str>, bool)) {
    let mut rest = Some(line);
    while let Some(text) = rest {
        let inner = without_padding(text, separator).strip_prefix('"');
        let end = inner.map(|inner| quoted(inner, separator));
        if let Some(Quoted::Closed(cell, after)) = end {
            let cell = cell.trim();
            visit(
                if cell.contains('"') { cell.replace("\"\"", "\"").into() } else { cell.into() },
                false,
            );
            rest = after;
            continue;
        }
        let (cell, after) = text.split_once(separator).unzip();
        visit(cell.unwrap_or(text).trim().into(), matches!(end, Some(Quoted::Open)));
        rest = after;
    }
}

/// The cells of a line, trimmed and without their quotes. An unmatched quote is an ordinary
/// character.
pub(super) fn split(line: &str, separator: char) -> Vec<Cow<'_, str>> {
    let mut cells = Vec::new();
    each(line, separator, |cell, _| cells.push(cell));
    cells
}

/// Whether a line ends inside a quoted cell.
pub(super) fn ends_in_quotes(line: &str, separator: char) -> bool {
    let mut is_open = false;
    if line.contains('"') {
        each(line, separator, |_, opens| is_open |= opens);
    }
    is_open
}

/// The number of lines that belong to a quoted cell which the previous line has left open. It is 0
/// if the quote does not end, or if it would enclose a line that has a cell with an address.
pub(super) fn continuations(lines: &[&str], separator: char) -> usize {
    for (count, line) in (1..).zip(lines) {
        match quoted(line, separator) {
            Quoted::Closed(text, _) if !has_bare_address(text, separator) => return count,
            Quoted::Open if !has_bare_address(line, separator) => {}
            _ => break,
        }
    }
    0
}

fn has_bare_address(text: &str, separator: char) -> bool {
    text.split(separator).any(|cell| is_address(cell.trim()))
}

/// The address in a cell, which may also have a display name, quotes or `mailto:`. The node checks
/// the syntax of the result.
pub(super) fn address(cell: &str) -> Option<&str> {
    let cell = csv_cell::unescape(cell).trim_matches([',', ';', ' ']);
    let unquoted = |(open, close): &(&str, &str)| cell.strip_prefix(open)?.strip_suffix(close);
    let cell = QUOTES.iter().find_map(unquoted).unwrap_or(cell);
    let bracketed = cell.strip_suffix('>').and_then(|cell| cell.split_once('<'));
    let text = bracketed.map_or(cell, |(_, inner)| inner).trim();
    let text = match text.split_at_checked("mailto:".len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("mailto:") => rest,
        _ => text,
    };
    is_address(text).then_some(text)
}

/// The domain in a cell that has only `example.com` or `@example.com`.
pub(super) fn domain(cell: &str) -> Option<&str> {
    let cell = csv_cell::unescape(cell);
    let name = cell.strip_prefix('@').unwrap_or(cell).trim_end_matches('.');
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c) || !c.is_ascii();
    let (_, last) = name.rsplit_once('.')?;
    let is_name = name.chars().all(is_allowed) && last.starts_with(char::is_alphabetic);
    (is_name && name.len() <= MAX_ADDRESS_BYTES).then_some(name)
}

fn is_address(text: &str) -> bool {
    let Some((local, domain)) = text.rsplit_once('@') else { return false };
    let is_special = |c: char| c.is_whitespace() || matches!(c, '"' | ',' | ';' | '<' | '>' | '@');
    let is_quoted = local.len() > 1 && local.starts_with('"') && local.ends_with('"');
    !local.is_empty()
        && (is_quoted || !local.contains(is_special))
        && !domain.is_empty()
        && !domain.contains(|c| is_special(c) || c == '|')
        && text.len() <= MAX_ADDRESS_BYTES
}
