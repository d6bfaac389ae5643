//! Splits a line into cells, and finds the address in a cell.

use std::borrow::Cow;

use convoy_proto::csv_cell;

use crate::csv_file;

/// The number of characters of a skipped line that its report quotes.
const QUOTED_CHARS: usize = 60;

/// Characters that people and programs put around an address.
const QUOTES: [(&str, &str); 5] = [("'", "'"), ("\"", "\""), ("=\"", "\""), ("“", "”"), ("‘", "’")];
/// A longer text is not sent to the node. It leaves room for a domain that is shorter in A-labels.
const MAX_ADDRESS_BYTES: usize = 1000;

/// The cells of a line, trimmed and without their quotes. An unmatched quote is an ordinary
/// character.
pub(super) fn split(line: &str, separator: char) -> Vec<Cow<'_, str>> {
    if !line.contains(['"', separator]) {
        return vec![line.trim().into()];
    }
    let mut cells = csv::ByteRecord::with_capacity(line.len() + 1, 16);
    csv_file::split(line, separator, &mut cells);
    cells.iter().map(|cell| String::from_utf8_lossy(cell).trim().to_owned().into()).collect()
}

/// The start of a line or cell, in quotes, for a report.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", text.trim().chars().take(QUOTED_CHARS).collect::<String>())
}

pub(super) fn has_bare_address(text: &str, separator: char) -> bool {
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
