//! Lookup in the directive table by name and section.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::directive::{Directive, Scope, Support};
use super::directives::{INDIRECT, TABLES};

static BY_NAME: LazyLock<HashMap<&'static str, Vec<&'static Directive>>> = LazyLock::new(|| {
    let mut names: HashMap<_, Vec<_>> = HashMap::new();
    for row in all() {
        names.entry(row.name).or_default().push(row);
    }
    names
});

/// All rows, in the order of the manual.
pub(crate) fn all() -> impl Iterator<Item = &'static Directive> {
    TABLES.iter().flat_map(|table| table.iter())
}

/// The rows with this name, ignoring case.
pub(crate) fn named(name: &str) -> &'static [&'static Directive] {
    BY_NAME.get(name.to_ascii_lowercase().as_str()).map_or(&[], Vec::as_slice)
}

/// The row with this name in this section.
pub(crate) fn row(name: &str, scope: Scope) -> Option<&'static Directive> {
    named(name).iter().find(|row| row.scopes.contains(&scope)).copied()
}

/// Directives that name a file whose content is itself part of the configuration.
pub(crate) const FILE_DIRECTIVES: [&str; 5] = [
    "include",
    "address-file",
    "body-pattern-file",
    "include-headers-from",
    "precached-domains-file",
];

/// The legacy per-hour directives and the rate directives that replace them.
const PER_HOUR: &[(&str, &str)] =
    &[("max-msg-per-hour", "max-msg-rate"), ("backoff-max-msg-per-hour", "backoff-max-msg-rate")];

/// The rate directive that replaces a legacy per-hour directive.
pub(crate) fn rate_of(row: &Directive, scope: Scope) -> Option<&'static Directive> {
    let (_, rate) = PER_HOUR.iter().find(|(old, _)| *old == row.name)?;
    self::row(rate, scope)
}

/// Resolves an alias to its target row in this section. Returns `row` itself if it is not an alias.
pub(crate) fn resolved(row: &'static Directive, scope: Scope) -> &'static Directive {
    if let Some(rate) = rate_of(row, scope) {
        return rate;
    }
    match row.support {
        Support::Alias(target) => self::row(target, scope).unwrap_or(row),
        Support::Active | Support::Moot(_) => row,
    }
}

/// Whether this directive names the place of another directive's value.
pub(crate) fn is_indirect(name: &str) -> bool {
    INDIRECT.iter().any(|row| row.name.eq_ignore_ascii_case(name))
}
