//! Finds the words of a reply in the reason of an entry. Replicas must agree on the result, so a
//! change of these rules needs a new format.

use std::ops::RangeInclusive;

/// The lengths of a learned reason that was cut at a character boundary.
const CUT_BYTES: RangeInclusive<usize> = 197..=200;

/// The words of a text, in lower case. A status such as `5.1.1` is one word.
#[must_use]
pub fn words(text: &str) -> Vec<String> {
    let parts = text.split(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && c != '.');
    let words = parts.map(|part| part.trim_matches('.')).filter(|word| !word.is_empty());
    words.map(str::to_ascii_lowercase).collect()
}

/// Whether a reason has the words of `reply` in a row, or is what was stored of that whole reply.
pub(super) fn is_in(reply: &str, reason: &str) -> bool {
    let (wanted, stored) = (words(reply), words(reason));
    let is_start = CUT_BYTES.contains(&reason.len())
        && stored.len() > 1
        && wanted.starts_with(&stored[..stored.len() - 1]);
    is_start || (!wanted.is_empty() && stored.windows(wanted.len()).any(|run| *run == wanted[..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_matches_by_whole_words() {
        let reason = "smtp;550-5.1.10 The account  does not exist.";
        for reply in ["550 5.1.10", "ACCOUNT does not exist", "*5.1.10*", reason] {
            assert!(is_in(reply, reason), "{reply}");
        }
        for reply in ["5.1.1", "550 account", "*"] {
            assert!(!is_in(reply, reason), "{reply}");
        }
        let long = reason.repeat(9);
        assert!(is_in(&long, &long[..200]) && !is_in(&long, reason));
    }
}
