//! Groups SMTP replies that differ only in addresses, ids and numbers. Performs no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

const MAX_GROUPS: usize = 10;

/// Replies of one kind.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ReplyGroup {
    /// The first of them. Empty for the recipients that have had no reply.
    pub(super) example: String,
    pub(super) count: u64,
}

/// The largest groups, in descending order of size.
pub(super) fn group<'a>(replies: impl Iterator<Item = &'a str>) -> Vec<ReplyGroup> {
    let mut groups = BTreeMap::new();
    for reply in replies {
        let new = || ReplyGroup { example: reply.to_owned(), count: 0 };
        groups.entry(constant_words(reply)).or_insert_with(new).count += 1;
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.count));
    groups.truncate(MAX_GROUPS);
    groups
}

/// Whether two replies belong to the same group.
pub(super) fn are_alike(one: &str, other: &str) -> bool {
    constant_words(one) == constant_words(other)
}

/// Whether two texts report the same reply, whatever else they say before or after it.
pub(super) fn quote_same_reply(one: &str, other: &str) -> bool {
    let (first, second) = (quoted_reply(one), quoted_reply(other));
    match first.is_empty() || second.is_empty() {
        true => are_alike(one, other),
        false => first.starts_with(&second) || second.starts_with(&first),
    }
}

/// The constant words from the first reply code up to a closing quote.
fn quoted_reply(text: &str) -> Vec<&str> {
    let mut replies = text.split('"').map(|piece| {
        constant_words(piece).into_iter().skip_while(|word| !is_code(word)).collect::<Vec<_>>()
    });
    replies.find(|words| !words.is_empty()).unwrap_or_default()
}

/// The words of a reply that do not vary between recipients.
pub(super) fn constant_words(reply: &str) -> Vec<&str> {
    let varies = |word: &str| word.contains(|c: char| c == '@' || c.is_ascii_digit());
    reply.split_whitespace().filter(|word| is_code(word) || !varies(word)).collect()
}

/// Whether `word` is the reply code or the enhanced status code of a failure.
fn is_code(word: &str) -> bool {
    let is_number = |part: &str| part.len() <= 3 && part.parse::<u16>().is_ok();
    let parts: Vec<_> = word.trim_matches(['(', ')', ':', ',']).split(['.', '-']).collect();
    let has_form = match parts[..] {
        [code] | [code, _, _, _] => code.len() == 3,
        [class, _, _] => class.len() == 1,
        _ => false,
    };
    has_form && parts[0].starts_with(['4', '5']) && parts.into_iter().all(is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_ids_are_ignored_but_codes_are_not() {
        let replies = [
            "450 4.2.1 <ann@a.test> is busy",
            "450 4.2.2 <ann@a.test> is busy x17",
            "450 4.2.2 <bob@a.test> is busy q9z [192.0.2.1]",
            "451 4.2.2 <bob@a.test> is busy",
            "",
        ];
        let groups = group(replies.into_iter());
        assert_eq!(groups[0], ReplyGroup { example: replies[1].to_owned(), count: 2 });
        assert_eq!(groups.len(), 4);
    }

    #[test]
    fn a_reply_is_recognised_within_other_text() {
        let reply = "450 4.7.0 not now x17";
        for (other, is_same) in [
            ("\"450 4.7.0 not now y2\" from mx.test matches /now/", true),
            ("deferred: 450 4.7.0 not now (after RCPT)", true),
            ("450 4.7.0 not today", false),
            ("connection refused", false),
        ] {
            assert_eq!(quote_same_reply(reply, other), is_same, "{other}");
        }
    }

    #[test]
    fn the_number_of_groups_is_bounded() {
        let replies: Vec<_> = (1..30).map(|length| "x".repeat(length)).collect();
        assert_eq!(group(replies.iter().map(String::as_str)).len(), MAX_GROUPS);
    }
}
