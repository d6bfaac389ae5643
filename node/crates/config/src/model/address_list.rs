//! A set of mail addresses: by domain, one by one, and by expression. Quotes that a local part can do
//! without do not make it another one.

use std::collections::HashSet;

use convoy_message::address::unquoted;

use crate::resolve::domains::matches;
use crate::syntax::network::{DomainPattern, domain_to_ascii};

/// The set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Addresses {
    /// Every address of these domains.
    pub(crate) domains: Vec<DomainPattern>,
    /// Whole addresses, lower case.
    pub(crate) single: HashSet<String>,
    /// Local parts, lower case, whatever the domain.
    pub(crate) locals: HashSet<String>,
    /// What is looked for in whole addresses.
    pub(crate) patterns: Vec<fancy_regex::Regex>,
}

impl Addresses {
    /// Is there none?
    pub(crate) fn is_empty(&self) -> bool {
        self.domains.is_empty() && self.names_no_user()
    }

    fn names_no_user(&self) -> bool {
        self.single.is_empty() && self.locals.is_empty() && self.patterns.is_empty()
    }

    /// Does the address belong to it? Case does not matter, nor do quotes that nothing needs.
    pub(crate) fn hold(&self, local: &str, domain: &str) -> bool {
        let domain = domain_to_ascii(domain).unwrap_or_else(|| domain.to_lowercase());
        if self.domains.iter().any(|pattern| matches(pattern, &domain)) {
            return true;
        }
        if self.names_no_user() {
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
    fn a_mailbox_is_compared_in_one_form() {
        for (address, expected) in [
            ("a.b@x.example", "a.b@x.example"),
            ("\"a.b\"@X.example", "a.b@X.example"),
            ("\"a..b\"@x.example", "a..b@x.example"),
            ("\".A.\"", ".A."),
            ("\"\\a\\.\\.b\"@x.example", "a..b@x.example"),
            // Without quotes these would be something else.
            ("\"a@b\"@x.example", "\"a@b\"@x.example"),
            ("\"a\\ b\"@x.example", "\"a b\"@x.example"),
            ("\"a\\\"\\\\b\"@x.example", "\"a\\\"\\\\b\"@x.example"),
            ("\"\"@x.example", "\"\"@x.example"),
            ("\"..\"@x.example", "\"..\"@x.example"),
            // These are no addresses.
            ("\"a\"b@x.example", "\"a\"b@x.example"),
            ("\"", "\""),
            ("", ""),
        ] {
            assert_eq!(unquoted(address), expected);
        }
    }
}
