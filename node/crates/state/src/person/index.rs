//! Finds the spellings of many addresses in one pass over a text. The search starts at each byte
//! that can end a local part, and compares outwards. It ignores ASCII case.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A local part, and the rest of the address, which begins with `@`, `=` or `%`.
pub(super) type Spelling = (String, String);

/// The spellings by their reversed local parts, sorted.
pub(super) struct Index(Vec<(Vec<u8>, Rests)>);

/// What can follow a local part, sorted, each with the number of its address.
type Rests = Vec<(Vec<u8>, usize)>;

impl Index {
    /// Takes the spellings of each address.
    pub(super) fn new(addresses: impl Iterator<Item = Vec<Spelling>>) -> Self {
        let mut all: BTreeMap<Vec<u8>, Rests> = BTreeMap::new();
        for (number, mut spellings) in addresses.enumerate() {
            // Most spellings of an address have the same local part, which is looked up once.
            spellings.sort_unstable();
            for same in spellings.chunk_by(|one, next| one.0 == next.0) {
                let mut key = same[0].0.as_bytes().to_ascii_lowercase();
                key.reverse();
                let rests = same.iter().map(|it| (it.1.as_bytes().to_ascii_lowercase(), number));
                all.entry(key).or_default().extend(rests);
            }
        }
        for rests in all.values_mut() {
            rests.sort_unstable();
            rests.dedup();
        }
        Self(Vec::from_iter(all))
    }

    /// Where the text has a spelling. The ranges can overlap.
    pub(super) fn find<'a>(&'a self, text: &'a [u8]) -> impl Iterator<Item = Range<usize>> {
        self.locals(text).flat_map(move |(end, (local, rests))| {
            let found = prefixes(rests, text[end..].iter()).into_iter();
            found.map(move |(rest, _)| end - local.len()..end + rest.len())
        })
    }

    /// The local parts in the text, each with its end.
    pub(super) fn locals<'a>(
        &'a self,
        text: &'a [u8],
    ) -> impl Iterator<Item = (usize, &'a (Vec<u8>, Rests))> {
        let ends = (0..text.len()).filter(move |at| matches!(text[*at], b'@' | b'=' | b'%'));
        ends.flat_map(move |end| {
            prefixes(&self.0, text[..end].iter().rev()).into_iter().map(move |it| (end, it))
        })
    }

    /// The numbers of the addresses that may be in the text. An international domain or an address
    /// literal has too many spellings, so the local part before it is enough.
    pub(super) fn candidates(&self, text: &[u8]) -> BTreeSet<usize> {
        let (mut found, mut unclear) = (BTreeSet::new(), BTreeMap::new());
        let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b".-_".contains(byte);
        for (end, (local, rests)) in self.locals(text) {
            found.extend(prefixes(rests, text[end..].iter()).into_iter().map(|it| it.1));
            let next = text[end + 1..].iter().find(|it| !is_in_name(it));
            if next.is_some_and(|it| !it.is_ascii() || *it == b'[') {
                unclear.insert(local, rests);
            }
        }
        found.extend(unclear.into_values().flatten().map(|it| it.1));
        found
    }
}

/// The entries with whose keys the text begins.
fn prefixes<'a, T>(
    mut sorted: &'a [(Vec<u8>, T)],
    text: impl Iterator<Item = &'a u8>,
) -> Vec<&'a (Vec<u8>, T)> {
    let mut found = Vec::new();
    for (depth, byte) in text.map(u8::to_ascii_lowercase).enumerate() {
        sorted = &sorted[sorted.partition_point(|(key, _)| key.get(depth) < Some(&byte))..];
        sorted = &sorted[..sorted.partition_point(|(key, _)| key.get(depth) == Some(&byte))];
        let Some(first) = sorted.first() else { break };
        found.extend((first.0.len() == depth + 1).then_some(first));
    }
    found
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_finds_what_a_search_for_each_spelling_finds(
            spellings in vec(("[ab=]{1,3}", "[@=%][ab@]{1,2}"), 0..30),
            text in "[abAB@=%]{0,80}",
        ) {
            let (lower, mut expected) = (text.to_ascii_lowercase(), BTreeSet::new());
            for whole in spellings.iter().map(|(local, rest)| format!("{local}{rest}")) {
                let starts = (0..lower.len()).filter(|at| lower[*at..].starts_with(&whole));
                expected.extend(starts.map(|at| (at, at + whole.len())));
            }
            let index = Index::new(spellings.into_iter().map(|it| vec![it]));
            let found = index.find(text.as_bytes()).map(|it| (it.start, it.end));
            prop_assert_eq!(BTreeSet::from_iter(found), expected);
        }
    }
}
