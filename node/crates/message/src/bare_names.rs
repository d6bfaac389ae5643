//! Completes the addresses without a domain in a message's header, such as cron's
//! `From: root (Cron Daemon)`. All other text is preserved.

use crate::address::needs_no_quotes;
use crate::headers::Headers;

const FIELDS: [&[u8]; 5] = [b"from", b"sender", b"reply-to", b"to", b"cc"];
/// The maximum number of names that are completed, which bounds the growth of a header.
const MAX_NAMES: usize = 1000;

/// The header section with `@domain` after each bare name. Returns `None` if there is no such name,
/// or if the change could break a signature.
#[must_use]
pub fn completed(headers: &Headers<'_>, domain: &str) -> Option<Vec<u8>> {
    let (mut section, mut count) = (Vec::new(), 0);
    for (field, name_end) in headers.fields() {
        let mut copied = 0;
        if FIELDS.iter().any(|name| field[..name_end].eq_ignore_ascii_case(name)) {
            for end in name_ends(field).into_iter().take(MAX_NAMES - count) {
                section.extend_from_slice(&field[copied..end]);
                section.push(b'@');
                section.extend_from_slice(domain.as_bytes());
                (copied, count) = (end, count + 1);
            }
        }
        section.extend_from_slice(&field[copied..]);
    }
    (count > 0 && headers.count("dkim-signature") == 0).then_some(section)
}

/// The offset after each bare name in a field.
fn name_ends(field: &[u8]) -> Vec<usize> {
    let text = masked(field).unwrap_or_default();
    let mut items = text.split_inclusive([',', ';', ':']).peekable();
    let (mut ends, mut start) = (Vec::new(), 0);
    while let Some(item) = items.next() {
        // The name of the field or of a group keeps its colon, and so is no local part.
        let mailbox = item.trim_end_matches([',', ';']).trim_end();
        let head = mailbox.strip_suffix('>').unwrap_or(mailbox).trim_end();
        let name = match head.rsplit_once('<') {
            Some((_, name)) => name.trim_start(),
            // `Doe, Ann <ann@example.org>` is one mailbox that lacks its quotes.
            None if items.peek().is_some_and(|next| has_unquoted_display_name(next)) => "",
            None => mailbox.trim_start(),
        };
        if needs_no_quotes(name) && !name.starts_with("=?") {
            ends.push(start + head.len());
        }
        start += item.len();
    }
    ends
}

fn has_unquoted_display_name(item: &str) -> bool {
    item.contains('<') && !item.trim_start().starts_with('<') && !item.contains('\\')
}

/// The field with a space for each byte of a comment, a backslash for each quoted byte, and NUL for
/// each other byte that is not ASCII. Returns `None` if a quote or comment does not end.
fn masked(field: &[u8]) -> Option<String> {
    let (mut is_quoted, mut is_escaped, mut comments) = (false, false, 0_usize);
    let mut text = String::with_capacity(field.len());
    for &byte in field {
        let was_comment = comments > 0;
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' if comments == 0 => is_quoted = !is_quoted,
            b'(' if !is_quoted => comments += 1,
            b')' if comments > 0 => comments -= 1,
            _ => {}
        }
        text.push(match byte {
            _ if was_comment || comments > 0 => ' ',
            _ if is_quoted => '\\',
            0x80.. => '\0',
            _ => char::from(byte),
        });
    }
    (!is_quoted && comments == 0).then_some(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn complete(header: &str) -> String {
        let section = completed(&Headers::parse(header.as_bytes()), "d.example");
        section.map_or_else(|| header.to_owned(), |bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn only_bare_names_are_completed() {
        // A `%` marks where the domain belongs.
        for header in [
            "From: root% (Cron Daemon)\r\nSubject: root\r\nTO:root%",
            "From: (a, (b@c)) \"Doe, <x>\" < www-data% >",
            "Reply-To: Jürgen <j.k%>",
            "To: a%,\r\n b@c.example, d%, <e%>, f%, \"G\" <g@h>",
            "Cc: team: a%, b%;",
            "To: undisclosed-recipients:;",
            "To: Doe, Ann <ann@example.org>, <@a,@b:c@d>, e@[IPv6:1::2]",
            "From: Cron Daemon\r\nSender: <>\r\nCc:\r\nTo: =?utf-8?q?x?=",
            "From: root (open",
            "DKIM-Signature: v=1\r\nTo: root",
        ] {
            let with = |domain: &str| format!("{}\r\n", header.replace('%', domain));
            assert_eq!(complete(&with("")), with("@d.example"));
        }
    }

    proptest! {
        #[test]
        fn nothing_but_the_domain_is_added_and_only_once(value in "[<>@a\"\\\\ ;,:()ä]{0,16}") {
            let header = format!("To: {value}\r\n");
            let once = complete(&header);
            prop_assert_eq!(once.replace("@d.example", ""), header);
            prop_assert_eq!(&complete(&once), &once);
        }
    }
}
