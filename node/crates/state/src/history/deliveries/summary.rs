//! The summaries of a segment, which say by their hashes which recipients have an outcome in it.

use std::collections::BTreeSet;

/// With two bytes for each hash, about one in 200 absent hashes passes a filter.
const HASHES_PER_WORD: usize = 4;
const BITS_PER_HASH: u64 = 5;

/// The outcomes in the first chunks of a segment.
#[derive(Default)]
pub(super) struct Partial {
    /// The number of those chunks.
    pub(super) chunks: u16,
    postings: BTreeSet<(u32, u16)>,
}

impl Partial {
    pub(super) fn add(&mut self, hash: u32, chunk: u16) {
        self.postings.insert((hash, chunk));
    }

    /// The chunks that have `hash`, in ascending order.
    pub(super) fn chunks_with(&self, hash: u32) -> Vec<u16> {
        self.postings.range((hash, 0)..=(hash, u16::MAX)).map(|(_, chunk)| *chunk).collect()
    }
}

/// A Bloom filter of the outcomes in a closed segment. All bits of a hash are in one word.
pub(super) struct Filter(Vec<u64>);

impl Filter {
    pub(super) fn of(whole: &Partial) -> Self {
        let mut filter = Self(vec![0; whole.postings.len() / HASHES_PER_WORD + 1]);
        for (hash, _) in &whole.postings {
            let (word, bits) = filter.place(*hash);
            filter.0[word] |= bits;
        }
        filter
    }

    pub(super) fn may_have(&self, hash: u32) -> bool {
        let (word, bits) = self.place(hash);
        self.0[word] & bits == bits
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(self.0.as_slice())
    }

    fn place(&self, hash: u32) -> (usize, u64) {
        // The multiplication makes the bits independent of the word.
        let mixed = u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let bits =
            (0..BITS_PER_HASH).fold(0, |bits, n| bits | (1_u64 << ((mixed >> (6 * n)) & 63)));
        (hash as usize % self.0.len(), bits)
    }
}
