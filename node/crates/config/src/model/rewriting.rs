//! `<rewrite-list>`: rewriting of envelope senders and of the domain in the `From` header.
//!
//! Addresses are plain strings here; the empty string is the null sender that DSNs use.

use convoy_message::address::{needs_no_quotes, unquoted};

use crate::syntax::idn;
use crate::syntax::network::{DomainPattern, matches, parse_host};

/// The wildcard for the local part or the domain of an address.
const ANY: &str = "*";

/// One side of a rule: the pattern to match, or its replacement. `None` stands for `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum AddressPattern {
    /// `<>`.
    Null,
    Address {
        local: Option<String>,
        domain: Option<String>,
    },
}

/// A `mail-from FROM TO` rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    from: AddressPattern,
    to: AddressPattern,
}

/// One `<rewrite-list>`. For each kind of rule, the first match applies.
#[derive(Clone, Debug, Default)]
pub struct RewriteList {
    /// `mail-from`.
    pub(crate) senders: Vec<Rule>,
    /// `from-domain`.
    pub(crate) from_domains: Vec<(DomainPattern, String)>,
}

impl AddressPattern {
    fn parse(text: &str) -> Result<Self, String> {
        if text == "<>" {
            return Ok(Self::Null);
        }
        let wrong = || format!("`{text}` is not one of USER@DOMAIN, *@DOMAIN, USER@*, *@* or <>");
        let (local, domain) = text.rsplit_once('@').ok_or_else(wrong)?;
        let side = |side: &str, is_valid: &dyn Fn(&str) -> bool| match side {
            ANY => Some(None),
            side => (!side.contains('*') && is_valid(side)).then(|| Some(side.to_owned())),
        };
        let local = side(local, &is_local).ok_or_else(wrong)?;
        let domain = side(domain, &is_domain).ok_or_else(wrong)?;
        Ok(Self::Address { local, domain })
    }

    /// Whether the address matches this pattern, ignoring case.
    fn matches_address(&self, address: &str) -> bool {
        match (self, address.rsplit_once('@')) {
            (Self::Null, _) => address.is_empty(),
            (Self::Address { local, domain }, Some(sides)) => {
                let is_same =
                    |wanted: &str| wanted.to_lowercase() == unquoted(sides.0).to_lowercase();
                local.as_deref().is_none_or(is_same)
                    && domain.as_deref().is_none_or(|wanted| idn::key(wanted) == idn::key(sides.1))
            }
            (Self::Address { .. }, None) => false,
        }
    }

    /// Builds the replacement address, taking the parts marked `*` from `address`.
    fn applied_to(&self, address: &str) -> String {
        let Self::Address { local, domain } = self else { return String::new() };
        let (own_local, own_domain) = address.rsplit_once('@').unwrap_or_default();
        let [local, domain] = [(local, own_local), (domain, own_domain)]
            .map(|(side, own)| side.as_deref().unwrap_or(own));
        format!("{local}@{domain}")
    }
}

fn is_local(text: &str) -> bool {
    needs_no_quotes(text) && !text.contains(char::is_whitespace)
}

fn is_domain(text: &str) -> bool {
    !text.starts_with('{') && parse_host(text).is_ok()
}

impl Rule {
    /// Parses both sides of a rule. An error includes the index of the invalid side.
    pub(crate) fn parse(from: &str, to: &str) -> Result<Self, (usize, String)> {
        let to = &idn::address(to);
        let rule = Self {
            from: AddressPattern::parse(from).map_err(|message| (0, message))?,
            to: AddressPattern::parse(to).map_err(|message| (1, message))?,
        };
        if !to.is_ascii() {
            return Err((
                1,
                format!("`{to}` contains non-ASCII characters, which not every server accepts"),
            ));
        }
        if rule.from == AddressPattern::Null && to.contains(ANY) {
            return Err((1, format!("`{to}`: <> has no local part or domain for `*` to keep")));
        }
        Ok(rule)
    }
}

/// Applies the first matching rule to an address. Returns `None` if the address is unchanged.
fn rewritten(rules: &[Rule], address: &str) -> Option<String> {
    let rule = rules.iter().find(|rule| rule.from.matches_address(address))?;
    Some(rule.to.applied_to(address)).filter(|new| new != address)
}

impl RewriteList {
    /// The rewritten envelope sender, or `None` if it is unchanged.
    #[must_use]
    pub fn sender(&self, sender: &str) -> Option<String> {
        rewritten(&self.senders, sender)
    }

    /// Whether a rule gives mail an envelope sender in this domain.
    #[must_use]
    pub fn has_return_path_in(&self, domain: &str) -> bool {
        self.senders.iter().any(|rule| match &rule.to {
            AddressPattern::Address { domain: Some(new), .. } => {
                new.trim_end_matches('.').eq_ignore_ascii_case(domain)
            }
            AddressPattern::Address { domain: None, .. } | AddressPattern::Null => false,
        })
    }

    /// The rewritten domain for the `From` header, or `None` if it is unchanged.
    #[must_use]
    pub fn author_domain(&self, domain: &str) -> Option<&str> {
        let domain = idn::key(domain);
        let fits = |(pattern, _): &&(DomainPattern, String)| matches(pattern, &domain);
        self.from_domains
            .iter()
            .find(fits)
            .map(|(_, new)| new.as_str())
            .filter(|new| *new != domain)
    }

    /// Whether the list has any `from-domain` rule.
    #[must_use]
    pub const fn has_authors(&self) -> bool {
        !self.from_domains.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(rules: &[(&str, &str)]) -> RewriteList {
        let senders = rules.iter().map(|(from, to)| Rule::parse(from, to).unwrap()).collect();
        RewriteList { senders, ..RewriteList::default() }
    }

    #[test]
    fn an_asterisk_keeps_the_matched_part() {
        for (from, to, sender, expected) in [
            ("*@a.example", "*@b.example", "x@A.example", Some("x@b.example")),
            ("*@a.example", "*@b.example", "x@sub.a.example", None),
            ("*@a.example", "*@b.example", "", None),
            ("foo@*", "*@b.example", "Foo@x.example", Some("Foo@b.example")),
            ("foo@*", "bar@*", "foo@x.example", Some("bar@x.example")),
            ("a@b.example", "c@d.example", "A@b.example", Some("c@d.example")),
            ("a..@b.example", "c..d@*", "\"a..\"@b.example", Some("c..d@b.example")),
            ("*@*", "news@b.example", "x@y.example", Some("news@b.example")),
            ("*@*", "<>", "x@y.example", Some("")),
            ("*@*", "news@b.example", "", None),
            ("<>", "news@b.example", "", Some("news@b.example")),
            ("<>", "news@b.example", "x@y.example", None),
            ("*@*", "*@*", "x@y.example", None),
            (
                "*@b\u{fc}cher.example",
                "*@b.example",
                "x@xn--bcher-kva.example",
                Some("x@b.example"),
            ),
            ("*@*", "*@b.example", "\"a@b\"@y.example", Some("\"a@b\"@b.example")),
        ] {
            let found = list(&[(from, to)]).sender(sender);
            assert_eq!(found.as_deref(), expected, "{from} {to}: {sender}");
        }
    }

    #[test]
    fn the_first_matching_rule_applies() {
        let list = list(&[
            ("boss@a.example", "boss@a.example"),
            ("*@a.example", "*@b.example"),
            ("*@*", "*@c.example"),
        ]);
        for (sender, expected) in [
            ("boss@a.example", None),
            ("x@a.example", Some("x@b.example")),
            ("x@z.example", Some("x@c.example")),
        ] {
            assert_eq!(list.sender(sender).as_deref(), expected, "{sender}");
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for (from, to) in [
            ("a", "b@c.example"),
            ("a@b.example", "c"),
            ("a*@b.example", "c@d.example"),
            ("*@*.b.example", "*@d.example"),
            ("a@b.example", "@d.example"),
            ("a b@c.example", "<>"),
            ("a@b..example", "<>"),
            ("", "<>"),
            ("<>", "*@b.example"),
            ("<>", "a@*"),
            ("a@b.example", "\u{fc}@b.example"),
        ] {
            assert!(Rule::parse(from, to).is_err(), "{from} {to}");
        }
    }
}
