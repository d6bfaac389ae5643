//! The domains by which a receiver can tell the sender of a message.
//!
//! The customers of a service provider often share the envelope's domain and differ in the `From`
//! field, while other senders do the opposite. Both domains therefore count.

use crate::address::{self, Address, ReversePath};
use crate::from_field;
use crate::headers::Headers;

/// The sender domains of a message, in lower-case A-labels. A missing one is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SenderDomains {
    /// The domain of the first address in the `From` field.
    pub author: String,
    /// The domain of the envelope sender.
    pub envelope: String,
    /// The tenant, where its use of these domains is told from that of others.
    pub tenant: String,
}

impl SenderDomains {
    /// The domains of a message. `header` is the message or its header section.
    #[must_use]
    pub fn of(sender: &ReversePath, header: &[u8]) -> Self {
        Self {
            author: author_other_than("", header).unwrap_or_default(),
            envelope: sender.address().map(Address::domain_key).unwrap_or_default(),
            tenant: String::new(),
        }
    }

    /// The same domains, as `tenant` uses them.
    #[must_use]
    pub fn for_tenant(self, tenant: &str) -> Self {
        Self { tenant: tenant.to_owned(), ..self }
    }

    /// The domains that are present, each once, beginning with the author's.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        let envelope = if self.envelope == self.author { "" } else { self.envelope.as_str() };
        [self.author.as_str(), envelope].into_iter().filter(|domain| !domain.is_empty())
    }

    /// The domain that a reply names, if it names only one. Failing that, the one whose parent it
    /// names, since a DKIM signature is often that of a parent domain.
    #[must_use]
    pub fn named_in(&self, reply: &str) -> Option<&str> {
        let reply = reply.to_ascii_lowercase();
        let words = reply.split(|c: char| !(c.is_ascii_alphanumeric() || "-_.".contains(c)));
        let names: Vec<_> =
            words.map(|word| word.trim_matches('.')).filter(|word| word.contains('.')).collect();
        let is_below = |domain: &str, name: &str| {
            domain.strip_suffix(name).is_some_and(|rest| rest.ends_with('.'))
        };
        let mut named: Vec<_> = self.iter().filter(|domain| names.contains(domain)).collect();
        if named.is_empty() {
            named.extend(self.iter().filter(|it| names.iter().any(|name| is_below(it, name))));
        }
        (named.len() == 1).then(|| named[0])
    }
}

/// The domain of the first address in the `From` field, unless it is `known`.
#[must_use]
pub fn author_other_than(known: &str, header: &[u8]) -> Option<String> {
    let field = Headers::first(header, "From")?;
    let range = from_field::domains(field.as_bytes(), 0).into_iter().next()?;
    let domain = field.get(range)?.trim_end_matches('.');
    (domain != known && address::check_domain(domain).is_ok()).then(|| address::domain_key(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_up_to_two_sender_domains() {
        for (sender, header, expected) in [
            ("<b@ESP.example>", "From: A <a@A.Example>", &["a.example", "esp.example"][..]),
            ("<b@a.example>", "From: a@a.example, c@c.example", &["a.example"]),
            ("<>", "From: \"x@y.example\"\r\n <a@bücher.example>", &["xn--bcher-kva.example"]),
            ("<b@esp.example>", "From: undisclosed:;", &["esp.example"]),
            ("<>", "From: a@", &[]),
            ("<>", "Subject: x\r\n\r\nFrom: a@a.example", &[]),
        ] {
            let sender = ReversePath::parse(sender).unwrap();
            let domains = SenderDomains::of(&sender, format!("{header}\r\n\r\n").as_bytes());
            assert_eq!(domains.iter().collect::<Vec<_>>(), expected, "{header}");
        }
    }

    #[test]
    fn a_reply_names_a_domain_or_its_parent() {
        let (author, envelope) = ("news.a.example", "bounce.esp.example");
        let domains = SenderDomains {
            author: author.into(),
            envelope: envelope.into(),
            tenant: String::new(),
        };
        for (reply, expected) in [
            ("421 mail from your DKIM domain [NEWS.a.example 15].", Some(author)),
            ("421 mail from your SPF domain bounce.esp.example.", Some(envelope)),
            ("421 mail from esp.example", Some(envelope)),
            ("421 mail from news.a.example, see https://esp.example/", Some(author)),
            ("421 <b@bounce.esp.example> for news.a.example", None),
            ("421 mail from sp.example or example", None),
        ] {
            assert_eq!(domains.named_in(reply), expected, "{reply}");
        }
    }
}
