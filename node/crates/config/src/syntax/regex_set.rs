//! An ordered set of regular expressions in which the first match wins.
//!
//! The expressions are compiled once per configuration. All that use neither look-around nor
//! backreferences are matched together in a single pass, so that a long list is cheap.

use std::collections::HashMap;

use fancy_regex::Regex;
use regex::{RegexSet, RegexSetBuilder};

use super::idn::{self, Spelling};
use super::{pcre, value};

/// Numbered patterns; the lowest number has the highest precedence.
#[derive(Clone, Debug)]
pub(crate) struct OrderedRegexSet {
    /// The patterns that are matched together in one pass.
    plain: RegexSet,
    /// The number of each pattern in `plain`.
    plain_numbers: Vec<usize>,
    /// The patterns that are matched one at a time, with their numbers.
    others: Vec<(usize, Regex)>,
    /// The spelling of international domains that each pattern is written for, by number.
    spellings: HashMap<usize, Spelling>,
}

impl OrderedRegexSet {
    /// Builds the set from valid patterns, which must be sorted by number.
    pub(crate) fn new<'a>(patterns: impl IntoIterator<Item = (usize, &'a str)>) -> Self {
        let patterns: Vec<_> = patterns.into_iter().collect();
        let spellings = patterns.iter().map(|(n, it)| (*n, Spelling::of_pattern(it))).collect();
        let is_plain = |(_, pattern): &(usize, &str)| set(&[*pattern]).is_some();
        let (plain, others): (Vec<_>, Vec<_>) = patterns.into_iter().partition(is_plain);
        let (plain_numbers, texts): (Vec<_>, Vec<_>) = plain.iter().copied().unzip();
        let mut others = compiled(&others);
        let Some(together) = set(&texts) else {
            // Each pattern fits within the regex size limit, but the combined set does not. Fall
            // back to matching all patterns one at a time.
            others.extend(compiled(&plain));
            others.sort_by_key(|(number, _)| *number);
            return Self { plain: RegexSet::empty(), plain_numbers: Vec::new(), others, spellings };
        };
        Self { plain: together, plain_numbers, others, spellings }
    }

    /// The number of the first pattern that matches.
    pub(crate) fn first(&self, text: &str) -> Option<usize> {
        self.first_of(text, |_| true)
    }

    /// Like [`Self::first`], for text with addresses. The result is the same for both spellings of
    /// an international domain.
    pub(crate) fn first_for_addresses(&self, text: &str) -> Option<usize> {
        if self.spellings.is_empty() {
            return None;
        }
        let Some(spellings) = idn::spellings(text) else { return self.first(text) };
        let first = |(spelling, text): &(Spelling, String)| {
            self.first_of(text, |number| self.spellings[&number].fits(*spelling))
        };
        spellings.iter().filter_map(first).min()
    }

    fn first_of(&self, text: &str, applies: impl Fn(usize) -> bool) -> Option<usize> {
        let matches = self.plain.matches(text);
        let plain = matches.iter().map(|n| self.plain_numbers[n]).find(|number| applies(*number));
        let before = |(number, _): &&(usize, Regex)| plain.is_none_or(|p| *number < p);
        // A pattern that exceeds its backtracking limit counts as not matching.
        let matching = |(number, regex): &&(usize, Regex)| {
            applies(*number) && regex.is_match(text).unwrap_or(false)
        };
        let other = self.others.iter().take_while(before).find(matching).map(|(number, _)| *number);
        other.or(plain)
    }
}

/// Compiles the patterns into one `RegexSet`. Returns `None` if they need a feature that a set
/// lacks.
fn set(patterns: &[&str]) -> Option<RegexSet> {
    let patterns = patterns.iter().map(|pattern| pcre::translated(pattern));
    RegexSetBuilder::new(patterns).case_insensitive(true).build().ok()
}

fn compiled(patterns: &[(usize, &str)]) -> Vec<(usize, Regex)> {
    let one = |(number, pattern): &(usize, &str)| Some((*number, value::compile(pattern).ok()?));
    patterns.iter().filter_map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(patterns: &[&str]) -> OrderedRegexSet {
        OrderedRegexSet::new(patterns.iter().copied().enumerate())
    }

    #[test]
    fn the_first_match_wins_across_plain_and_backtracking_patterns() {
        let patterns = numbered(&[
            "generating high volumes of.* complaints",
            "^421(?! 4\\.3)",
            "^421",
            "too many connections",
            "(?-i)TS03",
            "^4\\d\\d .*(later).*\\1",
            "rule \\x23CR",
            "\\<.+\\>[^[]*\\[gone",
        ]);
        for (text, found) in [
            ("421 4.7.0 too many connections", Some(1)),
            ("421 4.3.2 too many connections", Some(2)),
            ("452 Too Many Connections", Some(3)),
            ("553 [TS03] deferred", Some(4)),
            ("553 [ts03] deferred", None),
            ("450 later, much later", Some(5)),
            ("450 later", None),
            ("550 rule #CR-IN", Some(6)),
            ("550 <a@b.example> is [gone]", Some(7)),
            ("550 a@b.example is [gone]", None),
            ("421 generating high volumes of spam complaints", Some(0)),
            ("250 ok", None),
        ] {
            assert_eq!(patterns.first(text), found, "{text}");
        }
        assert_eq!(numbered(&[""]).first("220 ready"), Some(0), "the empty pattern matches all");
        assert_eq!(numbered(&[]).first("220 ready"), None);
    }

    #[test]
    fn first_returns_the_number_that_the_caller_assigned() {
        let patterns = OrderedRegexSet::new([(3, "a(?!b)"), (5, "b"), (9, "a")]);
        for (text, found) in [("ab", Some(5)), ("ac", Some(3)), ("c", None), ("acb", Some(3))] {
            assert_eq!(patterns.first(text), found, "{text}");
        }
    }

    #[test]
    fn patterns_that_are_too_large_together_still_match() {
        let large: Vec<String> = (0..6).map(|n| format!("{n}\\w{{50}}x")).collect();
        let mut patterns: Vec<&str> = large.iter().map(String::as_str).collect();
        assert!(set(&patterns[..1]).is_some() && set(&patterns).is_none());
        // This one is too large for a set even alone.
        patterns.push("\\w{400}x");
        patterns.extend(["^421", "^42"]);
        let all = numbered(&patterns);
        assert_eq!(all.first("421 no"), Some(7));
        assert_eq!(all.first(&format!("5{}x", "a".repeat(50))), Some(5));
    }
}
