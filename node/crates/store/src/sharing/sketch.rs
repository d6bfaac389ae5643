//! A cheap estimate of how similar two texts are.
//!
//! The features of a text are the hashes of the bytes that follow a fixed letter, so they do not
//! depend on their position. Only a few windows are examined, whatever the size of the text.

use memchr::memchr_iter;

use super::delta::hash_at;

const WINDOWS: usize = 4;
const WINDOW_BYTES: usize = 2048;
const FEATURES_PER_WINDOW: usize = 128;
/// The bytes at which features begin, in order of preference. About one byte in forty of prose,
/// HTML or base64 is a `p`, and text in other scripts still has lines.
const ANCHORS: [u8; 2] = *b"p\n";
const BITS: usize = 8192;
/// The size of each sample of features.
const PROBES: usize = 32;

/// The features of a text.
pub(super) struct Sketch {
    /// A Bloom filter of all features.
    filter: [u64; BITS / 64],
    /// A sample of all features, which recognises even very repetitive text, and a sample of the
    /// distinct ones, which tells campaigns with the same markup apart.
    probes: Vec<usize>,
}

impl Sketch {
    pub(super) fn of(text: &[u8]) -> Self {
        let mut features = Vec::with_capacity(WINDOWS * FEATURES_PER_WINDOW);
        for section in text.chunks(text.len().div_ceil(WINDOWS).max(WINDOW_BYTES)) {
            // Use the end of each section, which leaves out the headers of most messages.
            let window = &section[section.len().saturating_sub(WINDOW_BYTES)..];
            let before = features.len();
            for anchor in ANCHORS {
                let found = memchr_iter(anchor, window).take(FEATURES_PER_WINDOW);
                features.extend(found.filter_map(|at| Some(hash_at(window, at)? % BITS)));
                if features.len() >= before + PROBES / WINDOWS {
                    break;
                }
            }
        }
        let mut probes: Vec<_> = sample(&features).collect();
        let mut filter = [0; BITS / 64];
        features.retain(|bit| {
            let is_new = !has(&filter, *bit);
            filter[bit / 64] |= 1 << (bit % 64);
            is_new
        });
        probes.extend(sample(&features));
        Self { filter, probes }
    }

    /// How many of the sampled features `other` has too; `None` if they are too few to try it as a
    /// base.
    pub(super) fn score(&self, other: &Self) -> Option<usize> {
        let score = self.probes.iter().filter(|bit| has(&other.filter, **bit)).count();
        (score >= self.probes.len().max(PROBES) / 3).then_some(score)
    }
}

const fn has(filter: &[u64; BITS / 64], bit: usize) -> bool {
    (filter[bit / 64] >> (bit % 64)) & 1 == 1
}

/// Evenly spaced features.
fn sample(features: &[usize]) -> impl Iterator<Item = usize> {
    (0..PROBES).filter_map(|n| features.get(n * features.len() / PROBES).copied())
}
