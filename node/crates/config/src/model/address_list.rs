//! A set of email addresses, given by domain, individually or by regular expression. Unnecessary
//! quotes around a local part are ignored in comparisons.

use std::collections::HashSet;

use convoy_message::address::{needs_no_quotes, unquoted};
use icu_normalizer::ComposingNormalizerBorrowed;

use crate::syntax::idn::{self, Spelling};
use crate::syntax::network::{DomainPattern, matches};

/// The maximum length of an address in octets (RFC 5321 4.5.3.1.3), excluding the angle brackets
/// and quotes that it may be sent with.
const MAX_ADDRESS_BYTES: usize = 252;

/// A set of email addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct AddressSet {
    /// Domains whose addresses are all in the set.
    pub(crate) domains: Vec<DomainPattern>,
    /// Like `domains`, for the exact names in a file, which may be many.
    pub(crate) whole_domains: HashSet<String>,
    /// Complete addresses, as [`address_key`] returns them.
    pub(crate) single: HashSet<String>,
    /// Local parts that match in any domain, as [`local_key`] returns them.
    pub(crate) locals: HashSet<String>,
    /// Regular expressions that are matched against the complete address.
    pub(crate) patterns: Vec<fancy_regex::Regex>,
}

impl AddressSet {
    /// Whether the set is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.domains.is_empty() && self.whole_domains.is_empty() && self.has_only_domains()
    }

    /// Whether a line names this domain (lower case, ASCII form) or one of its addresses.
    pub(crate) fn names_domain(&self, domain: &str) -> bool {
        self.whole_domains.contains(domain)
            || self
                .domains
                .iter()
                .any(|it| !matches!(it, DomainPattern::Any) && matches(it, domain))
            || self.single.iter().any(|address| address.rsplit('@').next() == Some(domain))
    }

    fn has_only_domains(&self) -> bool {
        self.single.is_empty() && self.locals.is_empty() && self.patterns.is_empty()
    }

    /// Whether the set contains the address, ignoring case, unnecessary quotes and the
    /// spelling of an international domain.
    pub(crate) fn contains(&self, local: &str, domain: &str) -> bool {
        let domain = idn::key(domain);
        if self.whole_domains.contains(&domain)
            || self.domains.iter().any(|pattern| matches(pattern, &domain))
        {
            return true;
        }
        if self.has_only_domains() {
            return false;
        }
        let local = local_key(local);
        let address = format!("{local}@{domain}");
        self.single.contains(&address) || self.locals.contains(&local) || self.has_match(&address)
    }

    fn has_match(&self, address: &str) -> bool {
        if self.patterns.is_empty() {
            return false;
        }
        let spellings = idn::spellings(address);
        self.patterns.iter().any(|regex| {
            let is_match = |text: &str| regex.is_match(text).unwrap_or(false);
            let Some(spellings) = &spellings else { return is_match(address) };
            let wanted = Spelling::of_pattern(regex.as_str());
            spellings.iter().any(|(spelling, text)| wanted.fits(*spelling) && is_match(text))
        })
    }
}

/// The form in which local parts are compared: without unnecessary quotes, in lower case, and with
/// composed accents (NFC).
pub(crate) fn local_key(local: &str) -> String {
    let lower = unquoted(local).to_lowercase();
    if lower.is_ascii() {
        return lower;
    }
    ComposingNormalizerBorrowed::new_nfc().normalize(&lower).into_owned()
}

/// The form in which addresses are compared: [`local_key`], and the domain in lower-case A-labels.
pub(crate) fn address_key(address: &str) -> String {
    match address.rsplit_once('@') {
        Some((local, domain)) => format!("{}@{}", local_key(local), idn::key(domain)),
        None => local_key(address),
    }
}

/// Whether the address has both a local part and a domain, and needs neither quotes nor brackets.
pub(crate) fn is_complete(address: &str) -> bool {
    let label = |text: &str| !text.starts_with(['-', '{', '[']) && !text.ends_with(['-', '}']);
    address.len() <= MAX_ADDRESS_BYTES
        && !address.contains(char::is_whitespace)
        && address
            .rsplit_once('@')
            .is_some_and(|(local, domain)| needs_no_quotes(local) && domain.split('.').all(label))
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
