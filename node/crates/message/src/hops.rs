//! Counts the servers that a message has passed, to detect mail loops (RFC 5321 6.3).
//!
//! A server that removes or omits `Received` fields adds a [`FIELD`] with their number. The count
//! thus travels with the message, and names no host.

use crate::headers::Headers;

/// The field with a number of hops that have no `Received` field. Several such fields add up.
pub const FIELD: &str = "X-Hop-Count";

/// The number of hops, with or without a `Received` field.
#[must_use]
pub fn count(headers: &Headers<'_>) -> u64 {
    let unlisted = headers.all(FIELD).filter_map(|value| value.parse::<u32>().ok());
    headers.count("received") as u64 + unlisted.map(u64::from).sum::<u64>()
}

/// The field for this many hops, with its line ending. It is empty if there are none, or if
/// `removed`, the names in `remove-header`, includes the field itself.
#[must_use]
pub fn field(hops: usize, removed: &[String]) -> String {
    let is_wanted = hops > 0 && !removed.iter().any(|name| name.eq_ignore_ascii_case(FIELD));
    if is_wanted { format!("{FIELD}: {hops}\r\n") } else { String::new() }
}
