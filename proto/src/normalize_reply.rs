//! Normalization of SMTP replies: masks the parts that vary between messages, so that replies can
//! be grouped and name no recipient.
//!
//! Every replica of the table of outcomes stores the result, so a change of it needs a new format.

mod names;

use std::net::IpAddr;

use self::names::Names;

/// The length at which [`normalize_reply`] cuts a reply short.
pub const MAX_BYTES: usize = 200;
/// A word that mixes letters and digits and has at least this length is masked: it is probably an
/// id, or the name of one host in a large pool.
const MIN_ID_WORD_LEN: usize = 10;
/// A number with at least this many digits is taken to be an id or a time.
const MIN_ID_DIGITS: usize = 5;
/// The same for hexadecimal digits, as in a short queue id.
const MIN_ID_HEX_DIGITS: usize = 8;

/// Replaces addresses, local parts and ids in an SMTP reply about `rcpt` with `*`, so that
/// equivalent replies become equal. The result has at most 200 bytes and no control character.
#[must_use]
pub fn normalize_reply(reply: &str, rcpt: &str) -> String {
    normalize(reply, rcpt, MAX_BYTES)
}

/// Like [`normalize_reply`], but keeps the whole reply, and masks the recipient's domain too.
#[must_use]
pub fn normalize_whole_reply(reply: &str, rcpt: &str) -> String {
    let domain = rcpt.rsplit_once('@').map_or("", |(_, domain)| domain);
    normalize(&mark(reply, domain), rcpt, usize::MAX)
}

fn normalize(reply: &str, rcpt: &str, max_bytes: usize) -> String {
    let mailbox = rcpt.rsplit_once('@').map_or(rcpt, |(mailbox, _)| mailbox).trim_matches('"');
    let reply = reply.strip_prefix("smtp;").unwrap_or(reply).replace("%40", "@");
    let mut reply = mark(&reply.replace(char::is_control, " "), mailbox);
    if let Some((untagged, _)) = mailbox.split_once('+') {
        reply = mark(&reply, untagged);
    }
    let (mut gist, names) = (String::new(), Names::of(mailbox));
    for piece in without_local_parts(&reply).split_inclusive(|c: char| !is_word_char(c)) {
        let word = piece.trim_end_matches(|c: char| !is_word_char(c) || ".:-".contains(c));
        gist.push_str(if is_variable(word, mailbox) || names.occur_in(word) { "*" } else { word });
        gist.push_str(&piece[word.len()..]);
        if gist.len() >= max_bytes {
            break;
        }
    }
    gist.truncate(gist.floor_char_boundary(max_bytes));
    gist
}

/// Replaces `mailbox` with `@`, which makes the word around it count as an address.
fn mark(reply: &str, mailbox: &str) -> String {
    // A short number also occurs inside status codes.
    if mailbox.len() <= 3 && !mailbox.contains(is_letter) {
        return reply.to_owned();
    }
    let joins = |c: char| c.is_ascii_alphanumeric();
    let (mut marked, mut copied) = (String::new(), 0);
    for (start, _) in reply.to_ascii_lowercase().match_indices(&mailbox.to_ascii_lowercase()) {
        let end = start + mailbox.len();
        if !reply[..start].ends_with(joins) && !reply[end..].starts_with(joins) {
            marked.extend([&reply[copied..start], "@"]);
            copied = end;
        }
    }
    marked + &reply[copied..]
}

/// Removes the quoted string or the atoms before each `@` (RFC 5321 4.1.2).
fn without_local_parts(mut reply: &str) -> String {
    let is_atom_char = |c: char| is_word_char(c) || "!#$%&'*/=?^`{|}~".contains(c);
    let mut kept = String::new();
    while let Some((before, after)) = reply.split_once('@') {
        kept.push_str(before);
        let quote = kept.strip_suffix('"').and_then(|quoted| quoted.rfind('"'));
        let start = quote.filter(|at| !kept[..*at].ends_with(is_word_char)).unwrap_or_else(|| {
            let atoms = &kept[kept.trim_end_matches(is_atom_char).len()..];
            kept.len() - atoms.trim_start_matches(['\'', '`']).len()
        });
        kept.truncate(start);
        kept.push('@');
        reply = after;
    }
    kept + reply
}

/// Unicode's tables of letters are not used, because they differ between compilers.
const fn is_letter(c: char) -> bool {
    c.is_ascii_alphabetic() || !c.is_ascii()
}

/// Whether the character can be part of an address or an id.
fn is_word_char(c: char) -> bool {
    is_letter(c) || c.is_ascii_digit() || "@.:-_+".contains(c)
}

/// Whether the word is likely to vary from message to message.
fn is_variable(word: &str, mailbox: &str) -> bool {
    let digits = word.bytes().filter(u8::is_ascii_digit).count();
    let is_status = word.len() <= "550-5.7.708".len() && word.matches('.').count() == 2;
    let is_id = match word.contains(|c: char| c.is_ascii_alphabetic()) {
        true if word.len() >= MIN_ID_WORD_LEN => digits > 0 || has_random_case(word),
        true => word.len() >= MIN_ID_HEX_DIGITS && word.bytes().all(|it| it.is_ascii_hexdigit()),
        false => digits >= MIN_ID_DIGITS && !is_status,
    };
    let is_mailbox = !word.is_empty() && word == mailbox;
    is_id || is_mailbox || word.contains('@') || word.parse::<IpAddr>().is_ok()
}

/// Whether a word of letters has more capitals than a name such as `RecipientNotFound`.
fn has_random_case(word: &str) -> bool {
    let is_rise = |pair: &&[u8]| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
    word.bytes().all(|it| it.is_ascii_alphabetic())
        && word.bytes().filter(u8::is_ascii_uppercase).count() * 3 >= word.len()
        && word.as_bytes().windows(2).filter(is_rise).count() >= 2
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
    fn short_ids_and_ids_without_digits_are_masked_but_codes_are_not() {
        let gist = |word: &str| normalize_reply(&format!("550 id={word} refused"), "");
        for id in ["4F3A2B1C", "9c0ffee12", "xKQzrLmNoPqRs"] {
            assert_eq!(gist(id), "550 id=* refused");
        }
        for code in ["BL000000", "RecipientNotFound", "SPFAuthFailed", "UNAVAILABLE", "deface"] {
            assert_eq!(gist(code), format!("550 id={code} refused"));
        }
    }

    #[test]
    fn no_form_of_a_local_part_remains() {
        for mailbox in ["q", "Jo", "1", "o'brien", "ann+shop", "a/b=c", "jürgen", "\"ann lee\""] {
            let rcpt = format!("{mailbox}@example.com");
            let bare = format!("550 5.1.1 user {} unknown", mailbox.trim_matches('"'));
            assert_eq!(normalize_reply(&bare, &rcpt), "550 5.1.1 user * unknown");
            for known in [rcpt.as_str(), "other@example.com"] {
                assert_eq!(normalize_reply(&format!("550 <{rcpt}>"), known), "550 <*>", "{rcpt}");
            }
        }
        for (reply, expected) in [
            ("550 <b-ann+shop=example.com@b.example> refused", "550 <*> refused"),
            ("550 'bob%40example.com'\tis ANN, not Anna", "550 '*' is *, not Anna"),
            ("550-5.7.708 at 12:30:59 from 192.0.2.1:25", "550-5.7.708 at * from *"),
        ] {
            assert_eq!(normalize_reply(reply, "ann+shop@example.com"), expected);
        }
    }

    #[test]
    fn no_spelling_of_the_words_of_a_local_part_remains() {
        let check = |mailbox: &str, name: &str| {
            let gist = normalize_reply(
                &format!("550 User {name} has left"),
                &format!("{mailbox}@x.example"),
            );
            assert_eq!(gist.replace("* *", "*"), "550 User * has left", "{mailbox} {name}");
        };
        for mailbox in ["zelda.smith", "Smith_Zelda7", "user-zelda-smith+shop"] {
            for name in ["Zelda Smith", "SMITH zelda", "ZeldaSmith", "zsmith", "“Zélda”", "smith-z"]
            {
                check(mailbox, name);
            }
        }
        check("zeldasmith", "Zelda Smith");
        check("annlee", "Ann Lee");
        check("juergen.weiss", "JÜRGEN Weiß");
        check("иван.петров", "Иван Петров");
    }

    #[test]
    fn a_whole_reply_keeps_its_end_and_loses_the_domain() {
        let words = "no ".repeat(MAX_BYTES);
        let reply = format!("550 {words}<ann@lee.example> at Lee.Example, ann");
        let expected = format!("550 {words}<*> at *, *");
        assert_eq!(normalize_whole_reply(&reply, "ann@lee.example"), expected);
    }

    #[test]
    fn long_replies_are_truncated_between_characters() {
        assert_eq!(normalize_reply(&"€".repeat(MAX_BYTES), ""), "€".repeat(MAX_BYTES / 3));
    }
}
