//! A mutation fuzzer for parsers of untrusted input: it generates thousands of nearly valid inputs.
//!
//! Each input depends only on a seed and its number, so the values that a failing test prints
//! reproduce it. By default a small, fixed set of inputs is used. `make fuzz` picks another seed
//! and sets `CONVOY_FUZZ_SECONDS`, to run as many inputs as fit into that time.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use convoy_base::clock::monotonic;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// The number of inputs per target if no duration is set.
const INPUTS: u64 = 3000;
/// The time limit per target if no duration is set, in case the machine is busy.
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(20);
/// The maximum number of mutations per input.
const MAX_MUTATIONS: usize = 8;
/// Inputs are truncated to this many bytes.
const MAX_INPUT_BYTES: usize = 128 << 10;
/// The time limit for one input. Exceeding it means that the cost is not bounded by the input's
/// length.
const MAX_TIME_PER_INPUT: Duration = Duration::from_secs(10);

/// The material from which inputs are generated.
#[derive(Clone, Copy, Debug)]
pub struct Corpus<'a> {
    /// Valid inputs to mutate; there must be at least one.
    pub valid: &'a [Vec<u8>],
    /// A dictionary of tokens of the input format, to insert.
    pub words: &'a [&'a str],
}

/// Fuzzes `target`, which must panic when it detects a bug. The duration and the seed come from the
/// environment.
///
/// # Panics
///
/// Panics if the target panics or an input takes too long, after printing the input.
pub fn feed(name: &str, feed: Corpus<'_>, mut target: impl FnMut(&[u8])) {
    let number = |name: &str| std::env::var_os(name)?.to_str()?.parse::<u64>().ok();
    let (seed, first) =
        (number("CONVOY_FUZZ_SEED").unwrap_or(1), number("CONVOY_FUZZ_FROM").unwrap_or(0));
    let seconds = number("CONVOY_FUZZ_SECONDS");
    let (most, time) = match seconds {
        Some(seconds) => (u64::MAX, Duration::from_secs(seconds)),
        None => (INPUTS, DEFAULT_TIME_LIMIT),
    };
    let began = monotonic();
    let mut fed = 0;
    while fed < most && began.elapsed() < time {
        let input = input(seed, first + fed, feed);
        let at = monotonic();
        let ran = catch_unwind(AssertUnwindSafe(|| target(&input)));
        if ran.is_err() || at.elapsed() > MAX_TIME_PER_INPUT {
            let number = first + fed;
            let shown = input.escape_ascii().to_string();
            eprintln!(
                "{name}: CONVOY_FUZZ_SEED={seed} CONVOY_FUZZ_FROM={number} generates\n{shown}"
            );
        }
        if let Err(panic) = ran {
            resume_unwind(panic);
        }
        assert!(
            at.elapsed() <= MAX_TIME_PER_INPUT,
            "{name}: {} bytes took {:?}",
            input.len(),
            at.elapsed()
        );
        fed += 1;
    }
    println!("{name}: {fed} inputs from seed {seed}");
}

/// Generates the input with this number.
fn input(seed: u64, number: u64, feed: Corpus<'_>) -> Vec<u8> {
    let mut random = StdRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ number);
    let mut bytes = one_of(&mut random, feed.valid).cloned().unwrap_or_default();
    for _ in 0..random.random_range(0..=MAX_MUTATIONS) {
        mutate(&mut random, &mut bytes, feed);
    }
    bytes.truncate(MAX_INPUT_BYTES);
    bytes
}

fn one_of<'a, T>(random: &mut StdRng, from: &'a [T]) -> Option<&'a T> {
    if from.is_empty() { None } else { from.get(random.random_range(0..from.len())) }
}

fn mutate(random: &mut StdRng, bytes: &mut Vec<u8>, feed: Corpus<'_>) {
    let at = random.random_range(0..=bytes.len());
    let end = random.random_range(at..=bytes.len());
    let short = end.min(at + 16);
    match random.random_range(0..10) {
        0 if at < bytes.len() => bytes[at] ^= 1 << random.random_range(0..8),
        1 if at < bytes.len() => bytes[at] = random.random(),
        2 => bytes.insert(at, random.random()),
        3 => drop(bytes.drain(at..short)),
        4 => drop(bytes.drain(at..end)),
        5 => bytes.truncate(at),
        6 => {
            // Repeat a short run of bytes, once or many times.
            let run = bytes[at..short].to_vec();
            let times = if random.random_bool(0.1) { 1000 } else { 1 };
            drop(bytes.splice(at..at, run.repeat(times)));
        }
        7 | 8 => {
            let word = one_of(random, feed.words).copied().unwrap_or_default();
            drop(bytes.splice(at..at, word.bytes()));
        }
        _ => {
            let other = one_of(random, feed.valid).cloned().unwrap_or_default();
            let from = random.random_range(0..=other.len());
            drop(bytes.splice(at..end, other[from..].iter().copied()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_are_determined_by_seed_and_number() {
        let good = [b"version: STSv1".to_vec(), b"mode: none".to_vec()];
        let feed = Corpus { valid: &good, words: &["mx:", "\n"] };
        let inputs: Vec<_> = (0..500).map(|number| input(1, number, feed)).collect();
        let again: Vec<_> = (0..500).map(|number| input(1, number, feed)).collect();
        assert_eq!(inputs, again);
        let different: std::collections::HashSet<_> = inputs.iter().collect();
        assert!(different.len() > 300, "{}", different.len());
        assert_ne!(input(2, 7, feed), input(1, 7, feed));
    }

    #[test]
    fn a_buggy_target_is_detected() {
        let good = [b"abcdef".to_vec()];
        let wrong = || {
            feed("wrong", Corpus { valid: &good, words: &["!"] }, |input| {
                assert!(!input.contains(&b'!'));
            });
        };
        assert!(catch_unwind(wrong).is_err());
    }
}
