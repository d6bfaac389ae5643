//! A set of email addresses, given by domain, individually or by regular expression. Unnecessary
//! quotes around a local part are ignored in comparisons.

use std::collections::HashSet;

use convoy_message::address::unquoted;

use crate::resolve::domain_precedence::matches;
use crate::syntax::network::{DomainPattern, domain_to_ascii};

/// A set of email addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct AddressSet {
    /// Domains whose addresses are all in the set.
    pub(crate) domains: Vec<DomainPattern>,
    /// Complete addresses, in lower case.
    pub(crate) single: HashSet<String>,
    /// Local parts that match in any domain, in lower case.
    pub(crate) locals: HashSet<String>,
    /// Regular expressions that are matched against the complete address.
    pub(crate) patterns: Vec<fancy_regex::Regex>,
}

impl AddressSet {
    /// Whether the set is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.domains.is_empty() && self.has_only_domains()
    }

    fn has_only_domains(&self) -> bool {
        self.single.is_empty() && self.locals.is_empty() && self.patterns.is_empty()
    }

    /// Whether the set contains the address, ignoring case and unnecessary quotes.
    pub(crate) fn contains(&self, local: &str, domain: &str) -> bool {
        let domain = domain_to_ascii(domain).unwrap_or_else(|| domain.to_lowercase());
        if self.domains.iter().any(|pattern| matches(pattern, &domain)) {
            return true;
        }
        if self.has_only_domains() {
            return false;
        }
        let local = unquoted(local).to_lowercase();
        let address = format!("{local}@{domain}");
        let matched = |regex: &fancy_regex::Regex| regex.is_match(&*address).unwrap_or(false);
        self.single.contains(&address)
            || self.locals.contains(&local)
            || self.patterns.iter().any(matched)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unquoted_removes_only_unnecessary_quotes() {
        for (address, expected) in [
            ("a.b@x.example", "a.b@x.example"),
            ("\"a.b\"@X.example", "a.b@X.example"),
            ("\"a..b\"@x.example", "a..b@x.example"),
            ("\".A.\"", ".A."),
            ("\"\\a\\.\\.b\"@x.example", "a..b@x.example"),
            // These local parts need their quotes.
            ("\"a@b\"@x.example", "\"a@b\"@x.example"),
            ("\"a\\ b\"@x.example", "\"a b\"@x.example"),
            ("\"a\\\"\\\\b\"@x.example", "\"a\\\"\\\\b\"@x.example"),
            ("\"\"@x.example", "\"\"@x.example"),
            ("\"..\"@x.example", "\"..\"@x.example"),
            // Invalid addresses are returned unchanged.
            ("\"a\"b@x.example", "\"a\"b@x.example"),
            ("\"", "\""),
            ("", ""),
        ] {
            assert_eq!(unquoted(address), expected);
        }
    }
}
