//! Extraction of the `From` and `Sender` addresses from a message header.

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

/// The first address in a mailbox list: the text between angle brackets, or else all text outside
/// comments (RFC 5322 3.4).
fn first_address(value: &str) -> Option<Address> {
    let mut text = String::new();
    let (mut bracketed, mut quoted, mut escaped) = (false, false, false);
    let mut comments = 0;
    for c in value.chars() {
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
    Address::parse(text.trim()).ok()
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
