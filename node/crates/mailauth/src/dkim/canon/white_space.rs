//! Reduces the white space of a body for `relaxed` canonicalisation (RFC 6376 3.4.4).
//!
//! HTML has white space to remove on almost every line, so a search for each run would cost about
//! as much as the hash. This module reduces 16 bytes at a time with vector instructions, at a cost
//! that does not depend on the text, and gathers the result in a buffer that stays in the cache.

use memchr::memchr2;
use wide::u8x16;

const VECTOR_BYTES: usize = 16;
/// A vector is packed in two halves, which keeps the tables small.
const HALF_BYTES: usize = VECTOR_BYTES / 2;
/// How much text is reduced before it is emitted.
pub(crate) const WINDOW_BYTES: usize = 256 * VECTOR_BYTES;

/// The bytes of a vector and the next two, which may be a line end.
type Block = [u8; VECTOR_BYTES + 2];
type Buffer = [u8; WINDOW_BYTES];

const SPACE: u8x16 = u8x16::from_array([b' '; VECTOR_BYTES]);
const TAB: u8x16 = u8x16::from_array([b'\t'; VECTOR_BYTES]);
const CR: u8x16 = u8x16::from_array([b'\r'; VECTOR_BYTES]);
const LF: u8x16 = u8x16::from_array([b'\n'; VECTOR_BYTES]);

/// For each half of a vector and each mask of the bytes to keep in it, the shuffle that moves those
/// bytes to the front of the vector.
static SHUFFLES: [[u8x16; 256]; 2] = [shuffles(0), shuffles(HALF_BYTES as u8)];

const fn shuffles(first: u8) -> [u8x16; 256] {
    let (mut table, mut mask) = ([SPACE; 256], 0);
    while mask < table.len() {
        let (mut indices, mut count, mut bits) = ([0; VECTOR_BYTES], 0, mask);
        while bits != 0 {
            indices[count] = first + bits.trailing_zeros() as u8;
            count += 1;
            bits &= bits - 1;
        }
        table[mask] = u8x16::from_array(indices);
        mask += 1;
    }
    table
}

/// Emits `text` with each run of white space reduced to one space, or removed at the end of a line.
/// `text` must not end in white space.
pub(super) fn collapse(mut text: &[u8], emit: &mut dyn FnMut(&[u8])) {
    let mut buffer = [0; WINDOW_BYTES];
    while !text.is_empty() {
        let (window, rest) = text.split_at(text.len().min(WINDOW_BYTES));
        // Base64 has no white space, so attachments are not copied.
        if memchr2(b' ', b'\t', window).is_none() {
            emit(window);
        } else {
            let length = reduce_window(text, &mut buffer);
            emit(&buffer[..length]);
        }
        text = rest;
    }
}

/// Reduces the first window of `text` into `buffer`, and returns the length of the result.
fn reduce_window(text: &[u8], buffer: &mut Buffer) -> usize {
    let (mut rest, mut length) = (&text[..text.len().min(WINDOW_BYTES + 2)], 0);
    while let Some(block) = rest.first_chunk() {
        length = reduce(block, buffer, length);
        rest = &rest[VECTOR_BYTES..];
    }
    // The end of the text is padded with zeros, which are kept and then cut off.
    let done = text.len().min(WINDOW_BYTES + 2) - rest.len();
    for start in (done..text.len().min(WINDOW_BYTES)).step_by(VECTOR_BYTES) {
        let (end, mut block) = (&text[start..], Block::default());
        block[..end.len()].copy_from_slice(end);
        length = reduce(&block, buffer, length) - VECTOR_BYTES.saturating_sub(end.len());
    }
    length
}

/// Appends the reduced form of one vector to the first `length` bytes of `buffer`, and returns the
/// new length. A space or tab is removed if another one or a line end follows it.
#[inline(always)]
fn reduce(block: &Block, buffer: &mut Buffer, length: usize) -> usize {
    let (bytes, next, after_next) = (load::<0>(block), load::<1>(block), load::<2>(block));
    let (is_blank, ends_line) = (blanks(bytes), next.simd_eq(CR) & after_next.simd_eq(LF));
    let kept = !(is_blank & (blanks(next) | ends_line)).to_bitmask();
    let bytes = is_blank.select(SPACE, bytes);
    let (low, high) = (kept as u8, (kept >> HALF_BYTES) as u8);
    let middle = low.count_ones() as usize;
    let out = &mut buffer[length..length + VECTOR_BYTES];
    // Each copy has a constant length, and the next one overwrites the excess.
    let packed = bytes.shuffle(SHUFFLES[0][usize::from(low)]).to_array();
    out.copy_from_slice(&packed);
    let packed = bytes.shuffle(SHUFFLES[1][usize::from(high)]).to_array();
    out[middle..middle + HALF_BYTES].copy_from_slice(&packed[..HALF_BYTES]);
    length + middle + high.count_ones() as usize
}

#[inline(always)]
fn load<const OFFSET: usize>(block: &Block) -> u8x16 {
    u8x16::from_array(*block[OFFSET..].first_chunk().expect("the offset is at most two"))
}

#[inline(always)]
fn blanks(bytes: u8x16) -> u8x16 {
    bytes.simd_eq(SPACE) | bytes.simd_eq(TAB)
}
