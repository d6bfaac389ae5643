//! Interprets a tenant's lists of allowed domains and virtual MTAs.
//!
//! An empty list of sender domains or virtual MTAs allows all. A list that allows nothing has the
//! single item [`NONE`], so that older nodes and clients, too, treat it as a restriction.

/// The only item of a list that allows nothing.
pub const NONE: &str = "none";

/// Whether `list` is the one that allows nothing.
#[must_use]
pub fn is_none(list: &[String]) -> bool {
    matches!(list, [only] if only == NONE)
}

/// The only item of a list that allows everything, even what other tenants have. An empty list
/// allows only what no other tenant has.
pub const ALL: &str = "*";

/// Whether a list is [`ALL`].
#[must_use]
pub fn is_all(list: &[String]) -> bool {
    matches!(list, [only] if only == ALL)
}

/// Whether a list allows only the items that it names.
#[must_use]
pub fn is_closed(list: &[String]) -> bool {
    !list.is_empty() && !is_all(list)
}

/// Whether one of `patterns` matches `domain`, which is in lower-case ASCII. `*.example.com`
/// matches all subdomains.
#[must_use]
pub fn has_domain(patterns: &[String], domain: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let matches = |pattern: &String| match pattern.strip_prefix('*') {
        Some(suffix) => domain.ends_with(suffix) && domain.bytes().all(is_plain),
        None => pattern == domain,
    };
    !is_none(patterns) && !is_all(patterns) && patterns.iter().any(matches)
}
