//! Normalization of SMTP replies: masks the parts that vary between messages, so that replies can
//! be grouped. Performs no I/O.

use std::net::IpAddr;

/// Maximum number of characters kept of a reply.
const MAX_CHARS: usize = 200;
/// A word that mixes letters and digits and has at least this length is masked: it is probably an
/// id, or the name of one host in a large pool.
const MIN_ID_WORD_LEN: usize = 10;
/// A number with at least this many digits is taken to be an id. Status codes and the like are
/// shorter.
const MIN_ID_DIGITS: usize = 5;

/// Replaces addresses and ids in an SMTP reply about `rcpt` with `*`, so that equivalent replies
/// become equal.
pub(crate) fn normalize_reply(reply: &str, rcpt: &str) -> String {
    let mailbox = rcpt.rsplit_once('@').map_or(rcpt, |(mailbox, _)| mailbox);
    let mut gist = String::new();
    let reply = reply.strip_prefix("smtp;").unwrap_or(reply);
    for piece in reply.split_inclusive(|c: char| !is_word_char(c)) {
        let word = piece.trim_end_matches(|c: char| !is_word_char(c) || ".:-".contains(c));
        gist.push_str(if is_variable(word, mailbox) { "*" } else { word });
        gist.push_str(&piece[word.len()..]);
    }
    if let Some((end, _)) = gist.char_indices().nth(MAX_CHARS) {
        gist.truncate(end);
    }
    gist
}

/// Whether the character can be part of an address or an id.
fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || "@.:-_+".contains(c)
}

/// Whether the word is likely to vary from message to message.
fn is_variable(word: &str, mailbox: &str) -> bool {
    let has = |is: fn(&char) -> bool| word.chars().any(|c| is(&c));
    let is_number = !word.is_empty() && word.chars().all(|c| c.is_ascii_digit());
    let is_mixed = has(char::is_ascii_digit) && has(char::is_ascii_alphabetic);
    word.contains('@')
        || word.len() > 2 && word.eq_ignore_ascii_case(mailbox)
        || word.parse::<IpAddr>().is_ok()
        || is_number && word.len() >= MIN_ID_DIGITS
        || is_mixed && word.len() >= MIN_ID_WORD_LEN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_ids_in_replies_are_masked() {
        for (reply, expected) in [
            ("smtp;250 2.0.0 OK: queued as 4X1Yz25kQSz9rxj", "250 2.0.0 OK: queued as *"),
            ("smtp;550 5.1.1 <ann@example.com>: User ann unknown", "550 5.1.1 <*>: User * unknown"),
            (
                "smtp;421 4.7.0 [TSS04] Messages from 192.0.2.1 temporarily deferred",
                "421 4.7.0 [TSS04] Messages from * temporarily deferred",
            ),
            (
                "smtp;550-5.7.1 [2001:db8::7] Our system (S3140). 550 5.7.1 \
                 https://support.example/mail/?p=Unsolicited d9443c01a7336-1f4b2e.12 - gsmtp",
                "550-5.7.1 [*] Our system (S3140). 550 5.7.1 \
                 https://support.example/mail/?p=Unsolicited * - gsmtp",
            ),
            ("x-pmta;timed out while connecting", "x-pmta;timed out while connecting"),
            ("smtp;451 try again, session 1234567.", "451 try again, session *."),
            ("", ""),
        ] {
            assert_eq!(normalize_reply(reply, "Ann@example.com"), expected);
        }
    }

    #[test]
    fn long_replies_are_truncated() {
        assert_eq!(normalize_reply(&"ü ".repeat(MAX_CHARS), "").chars().count(), MAX_CHARS);
    }
}
