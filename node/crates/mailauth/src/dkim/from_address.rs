//! Extraction of the `From` and `Sender` addresses from a message header.

use std::iter::from_fn;
use std::str::Chars;

use convoy_message::address::Address;
use convoy_message::headers::Headers;

/// The address responsible for the message: that of `Sender`, or else the first one in `From` (RFC
/// 5322 3.6.2). Returns `None` if neither field has an address.
#[must_use]
pub fn responsible_address(headers: &Headers<'_>) -> Option<Address> {
    let address = |name| headers.get(name).as_deref().and_then(first_address);
    address("sender").or_else(|| address("from"))
}

/// The first address in `From`, ignoring `Sender`.
#[must_use]
pub fn first_from_address(headers: &Headers<'_>) -> Option<Address> {
    headers.get("from").as_deref().and_then(first_address)
}

/// The domains of the well-formed addresses in a mailbox list.
pub(crate) fn list_domains(value: &str) -> impl Iterator<Item = String> {
    let mut rest = value.chars();
    let mailboxes = from_fn(move || (!rest.as_str().is_empty()).then(|| mailbox(&mut rest)));
    let addresses =
        mailboxes.filter_map(|(text, is_balanced)| address(&text).filter(|_| is_balanced));
    addresses.map(|address| address.domain_key()).filter(|domain| domain.contains('.'))
}

/// The first address in a mailbox list. Applications often leave a display name unquoted although
/// it contains a comma or another special character, so text that is not an address is skipped.
fn first_address(value: &str) -> Option<Address> {
    let (mut rest, mut doubtful) = (value.chars(), None);
    while !rest.as_str().is_empty() {
        let (text, is_balanced) = mailbox(&mut rest);
        let Some(address) = address(&text) else { continue };
        // In `Meet@Noon, Inc. <a@b.example>`, the start of the name is a valid address too.
        if is_balanced && address.domain().contains('.') {
            return Some(address);
        }
        doubtful.get_or_insert(address);
    }
    // An unbalanced quote or parenthesis hides the address, or it lacks its angle brackets.
    let bracketed = value.rsplit('<').find_map(|text| address(text.split_once('>')?.0));
    let is_delimiter = |c: char| c.is_whitespace() || "<>()\",;:".contains(c);
    bracketed.or(doubtful).or_else(|| value.rsplit(is_delimiter).find_map(address))
}

/// Parses an address that has a domain. A dot after the domain is ignored.
fn address(text: &str) -> Option<Address> {
    let text = text.trim();
    let address = Address::parse(text.strip_suffix('.').unwrap_or(text)).ok()?;
    (!address.domain().is_empty()).then_some(address)
}

/// Reads one mailbox (RFC 5322 3.4). Returns the text between its angle brackets, or else all its
/// text outside comments, and whether its quotes and comments are closed.
fn mailbox(rest: &mut Chars<'_>) -> (String, bool) {
    let mut text = String::new();
    let (mut bracketed, mut quoted, mut escaped) = (false, false, false);
    let mut comments = 0;
    for c in rest {
        let literal = std::mem::take(&mut escaped);
        if comments > 0 {
            match c {
                _ if literal => {}
                '\\' => escaped = true,
                '(' => comments += 1,
                ')' => comments -= 1,
                _ => {}
            }
            continue;
        }
        if quoted {
            escaped = c == '\\' && !literal;
            quoted = c != '"' || literal;
            text.push(c);
            continue;
        }
        match c {
            '(' => comments = 1,
            '<' => {
                bracketed = true;
                text.clear();
            }
            // Skip the display name of a group; its members follow the colon.
            ':' if !bracketed => text.clear(),
            '>' | ',' | ';' => break,
            _ => {
                quoted = c == '"';
                text.push(c);
            }
        }
    }
    (text, !quoted && comments == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_address_of_a_list_is_found() {
        for (value, expected) in [
            ("a@b.example", Some("a@b.example")),
            ("<a@b.example>", Some("a@b.example")),
            ("A B <a@b.example>", Some("a@b.example")),
            ("\"B, A <x@y.example>\" <a@b.example>, c@d.example", Some("a@b.example")),
            ("a@b.example, c@d.example", Some("a@b.example")),
            ("(<x@y.example> (and) \\) more) a@b.example (A)", Some("a@b.example")),
            ("\"a b\"@c.example", Some("\"a b\"@c.example")),
            ("\"a\\\"b\" <\"a\\\"b\"@c.example>", Some("\"a\\\"b\"@c.example")),
            ("friends: a@b.example, c@d.example;", Some("a@b.example")),
            ("=?utf-8?q?J=C3=B6rg?= <j@b.example>", Some("j@b.example")),
            ("j\u{f6}rg@b.example", Some("j\u{f6}rg@b.example")),
            ("undisclosed:;", None),
            ("A B", None),
            ("", None),
        ] {
            let found = first_address(value).map(|address| address.to_string());
            assert_eq!(found.as_deref(), expected, "{value}");
        }
    }

    #[test]
    fn a_malformed_display_name_does_not_hide_the_address() {
        for name in [
            "Example, Inc.",
            "Shop; Sales",
            "Example :(",
            "Example :)",
            "News -> You",
            "The 12\" Shop",
            "\"Back\\\"",
            "We <3 you",
            "<b>Shop</b>",
            "Postmaster, Example",
            "Meet@Noon, Inc.",
            "x@y.example (",
            "[Shop] Re: sale",
        ] {
            let found = first_address(&format!("{name} <a@b.example>"));
            assert_eq!(found.map(|a| a.to_string()).as_deref(), Some("a@b.example"), "{name}");
        }
        for value in [
            "Doe, Ann <a@b.example>, Roe, Bob <c@d.example>",
            "Example, Inc. a@b.example",
            "12\" Shop <a@b.example",
            "Shop < a@b.example. >",
            "<@c.example:a@b.example>",
        ] {
            let found = first_address(value).map(|address| address.to_string());
            assert_eq!(found.as_deref(), Some("a@b.example"), "{value}");
        }
    }

    #[test]
    fn sender_takes_precedence_over_from() {
        let author = |text: &str| {
            responsible_address(&Headers::parse(text.as_bytes())).map(|a| a.to_string())
        };
        let both = "From: a@x.example\r\nSender: S <s@y.example>\r\n\r\n";
        assert_eq!(author(both).as_deref(), Some("s@y.example"));
        let bad = "Sender: nobody\r\nFrom: a@x.example\r\n\r\n";
        assert_eq!(author(bad).as_deref(), Some("a@x.example"));
        assert_eq!(author("Subject: x\r\n\r\n"), None);
    }
}
