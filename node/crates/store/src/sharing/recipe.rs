//! The stored form of a recipe, and its expansion.
//!
//! A recipe is one byte that says whether the rest is compressed with zstd, followed by steps. Each
//! step has a length and that many literal bytes, and then the length and position of a run to copy
//! from the base. The position is relative to the end of the previous run, in zigzag encoding. All
//! numbers are protobuf varints.

use std::cell::RefCell;

use bytes::Bytes;
use convoy_state::command::CHUNK_BYTES;
use convoy_state::sharing::{MergedBody, Segment};
use zstd::bulk::{Compressor, Decompressor};

const PLAIN: u8 = 0;
const COMPRESSED: u8 = 1;
/// The size limit of a recipe before compression. A recipe is never stored in chunks.
pub(super) const MAX_RECIPE_BYTES: usize = CHUNK_BYTES;
/// Shorter recipes are not compressed: they consist mostly of headers and random tokens.
const MIN_COMPRESS_BYTES: usize = 4 << 10;
/// A negative level omits the Huffman coding of literals, whose tables are costly for short input.
const COMPRESSION_LEVEL: i32 = -1;

thread_local! {
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> =
        RefCell::new(Compressor::new(COMPRESSION_LEVEL).ok());
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// A recipe that is being written.
pub(super) struct Steps {
    bytes: Vec<u8>,
    /// The position in the base at which the previous run ended.
    copied_to: usize,
}

impl Steps {
    pub(super) fn new() -> Self {
        let mut bytes = Vec::with_capacity(MIN_COMPRESS_BYTES);
        bytes.push(PLAIN);
        Self { bytes, copied_to: 0 }
    }

    /// The size of the steps so far.
    pub(super) const fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Adds a step: `literal`, followed by `length` bytes of the base from position `from`.
    pub(super) fn push(&mut self, literal: &[u8], from: usize, length: usize) {
        self.push_number(literal.len());
        self.bytes.extend_from_slice(literal);
        self.push_number(length);
        let distance = from.abs_diff(self.copied_to);
        self.push_number(2 * distance - usize::from(from < self.copied_to));
        self.copied_to = from + length;
    }

    fn push_number(&mut self, mut number: usize) {
        while number >= 0x80 {
            self.bytes.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.bytes.push(number.to_le_bytes()[0]);
    }

    /// Ends the uncompressed recipe with `literal`; `None` if the steps exceed `max_bytes`.
    pub(super) fn finish(mut self, literal: &[u8], max_bytes: usize) -> Option<Vec<u8>> {
        if self.bytes.len() + literal.len() > max_bytes {
            return None;
        }
        self.push(literal, self.copied_to, 0);
        (self.bytes.len() <= MAX_RECIPE_BYTES).then_some(self.bytes)
    }
}

/// The stored form of an uncompressed recipe.
pub(super) fn pack(recipe: &[u8]) -> Bytes {
    if recipe.len() >= MIN_COMPRESS_BYTES
        && let Some(packed) =
            COMPRESSOR.with_borrow_mut(|zstd| zstd.as_mut()?.compress(&recipe[1..]).ok())
        && packed.len() < recipe.len()
    {
        return [&[COMPRESSED], packed.as_slice()].concat().into();
    }
    // The copy has no spare capacity, which the caches would not account for.
    Bytes::copy_from_slice(recipe)
}

/// The recipe that builds a merged body from its template; `None` if it exceeds `max_bytes` or the
/// segments do not fit. The caller must verify the result.
pub(super) fn of_merge(merge: &MergedBody, body: &[u8], max_bytes: usize) -> Option<Vec<u8>> {
    let (mut steps, mut rest, mut own) = (Steps::new(), body, 0_usize);
    for segment in &merge.segments {
        match segment {
            Segment::Own(length) => own = own.checked_add(*length)?,
            Segment::Template(range) => {
                let length = merge.template.get(range.clone())?.len();
                if steps.size_bytes().saturating_add(own) > max_bytes {
                    return None;
                }
                let (literal, after) = rest.split_at_checked(own)?;
                steps.push(literal, range.start, length);
                (rest, own) = (after.get(length..)?, 0);
            }
        }
    }
    steps.finish(rest, max_bytes)
}

/// Whether `recipe` builds exactly `body`.
pub(super) fn builds(recipe: &[u8], base: &[u8], body: &[u8]) -> bool {
    let mut rest = body;
    let compare = |run: &[u8]| rest.strip_prefix(run).map(|after| rest = after);
    each_run(recipe, base, compare).is_some() && rest.is_empty()
}

/// Builds a body; `None` unless the result has this size and checksum.
pub(super) fn expand(recipe: &[u8], base: &[u8], size_bytes: u64, crc32: u32) -> Option<Bytes> {
    let size = usize::try_from(size_bytes).ok()?;
    let mut body = Vec::new();
    body.try_reserve_exact(size).ok()?;
    let append = |run: &[u8]| (run.len() <= size - body.len()).then(|| body.extend_from_slice(run));
    each_run(recipe, base, append)?;
    (body.len() == size && crc32fast::hash(&body) == crc32).then(|| body.into())
}

/// Visits the runs of bytes that make up a body, until `visit` returns `None`.
fn each_run(recipe: &[u8], base: &[u8], mut visit: impl FnMut(&[u8]) -> Option<()>) -> Option<()> {
    let unpacked;
    let mut steps = match recipe.split_first()? {
        (&PLAIN, steps) => steps,
        (&COMPRESSED, packed) => {
            let size = zstd::zstd_safe::get_frame_content_size(packed).ok()??;
            let size = usize::try_from(size).ok().filter(|size| *size <= MAX_RECIPE_BYTES)?;
            unpacked = DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress(packed, size)).ok()?;
            unpacked.as_slice()
        }
        _ => return None,
    };
    let mut copied_to = 0_usize;
    while !steps.is_empty() {
        let length = take_number(&mut steps)?;
        if length > 0 {
            visit(steps.split_off(..length)?)?;
        }
        let (length, zigzag) = (take_number(&mut steps)?, take_number(&mut steps)?);
        let from = match zigzag % 2 {
            0 => copied_to.checked_add(zigzag / 2)?,
            _ => copied_to.checked_sub(zigzag.div_ceil(2))?,
        };
        copied_to = from.checked_add(length)?;
        visit(base.get(from..copied_to)?)?;
    }
    Some(())
}

fn take_number(steps: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = *steps.split_off_first()?;
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_stored_form_is_stable_and_its_result_is_verified() {
        let (recipe, base) = (b"\0\x02Hi\x03\x0a\x01 \x05\x0f\x01!\0\0", b"there, A");
        let mut steps = Steps::new();
        steps.push(b"Hi", 5, 3);
        steps.push(b" ", 0, 5);
        assert_eq!(steps.finish(b"!", 99).unwrap(), &recipe[..]);
        let crc32 = crc32fast::hash(b"Hi, A there!");
        assert_eq!(expand(recipe, base, 12, crc32).unwrap(), "Hi, A there!");
        for (base, size) in [(&b"there, B"[..], 12), (b"there", 12), (base, 11), (base, 13)] {
            assert_eq!(expand(recipe, base, size, crc32), None);
        }
    }

    #[test]
    fn segments_that_do_not_describe_the_body_are_noticed() {
        let is_good = |segments: &[Segment], body: &[u8]| {
            let merge = MergedBody { template: "Dear [x].".into(), segments: segments.to_vec() };
            of_merge(&merge, body, 99).is_some_and(|recipe| builds(&recipe, &merge.template, body))
        };
        let segments = [Segment::Template(0..5), Segment::Own(3), Segment::Template(8..9)];
        assert!(is_good(&segments, b"Dear Ann."));
        assert!(!is_good(&segments, b"Dear Anne.") && !is_good(&segments, b"Dear Al."));
        assert!(!is_good(&[Segment::Template(0..10)], b"Dear [x].."));
        assert!(!is_good(&[Segment::Own(usize::MAX), Segment::Template(0..1)], b"D"));
    }

    proptest! {
        #[test]
        fn a_damaged_recipe_yields_no_body(recipe in prop::collection::vec(0..4u8, 0..40)) {
            assert_eq!(expand(&recipe, b"base", 4, crc32fast::hash(b"text")), None);
        }
    }
}
