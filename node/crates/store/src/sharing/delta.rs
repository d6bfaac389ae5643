//! Finding the runs that a body has in common with a base.
//!
//! Two messages of a campaign have long equal runs in the same order. The encoder compares them
//! directly, and uses its index only to find its place in the base after a difference. The cost
//! therefore depends mostly on the number of bytes that differ.

use super::recipe::Steps;

/// The number of bytes that an index entry covers.
const WINDOW: usize = 16;
/// The distance between the indexed positions of a base.
const STRIDE: usize = 8;
/// The length of a quoted-printable soft line break, `=` CRLF.
const SOFT_BREAK: usize = 3;
/// The search moves faster after each run of this many positions without a match.
const ACCELERATION: usize = 64;

/// Positions in a base, by the hash of the text there. It is at most as large as the base.
pub(super) struct BaseIndex(Vec<u32>);

/// A position in the body, and the corresponding one in the base.
#[derive(Clone, Copy)]
struct Pair {
    body: usize,
    base: usize,
}

/// The hash of the `WINDOW` bytes at a position, if there are that many.
pub(super) fn hash_at(text: &[u8], at: usize) -> Option<usize> {
    let mixed = word(text, at)?.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    usize::try_from((mixed ^ word(text, at + 8)?).wrapping_mul(0xc2b2_ae3d_27d4_eb4f) >> 40).ok()
}

fn word(text: &[u8], at: usize) -> Option<u64> {
    text.get(at..)?.first_chunk().copied().map(u64::from_le_bytes)
}

impl BaseIndex {
    pub(super) fn new(base: &[u8]) -> Self {
        let mut slots = vec![0; (base.len() / STRIDE).next_power_of_two()];
        let mask = slots.len() - 1;
        // Index backwards, so that the first occurrence of repeated text wins.
        for at in (0..base.len()).step_by(STRIDE).rev() {
            if let (Some(hash), Ok(at)) = (hash_at(base, at), u32::try_from(at)) {
                slots[hash & mask] = at;
            }
        }
        Self(slots)
    }

    /// Encodes `body` against the indexed `base`; `None` if the steps would exceed `max_bytes`.
    pub(super) fn encode(&self, base: &[u8], body: &[u8], max_bytes: usize) -> Option<Vec<u8>> {
        let (mut steps, mut done) = (Steps::new(), Pair { body: 0, base: 0 });
        loop {
            let room = max_bytes.checked_sub(steps.size_bytes())?;
            let found = after_soft_break(base, body, done);
            let Some(mut run) = found.or_else(|| self.search(base, body, done, room)) else {
                return steps.finish(&body[done.body..], max_bytes);
            };
            while run.body > done.body && run.base > 0 && body[run.body - 1] == base[run.base - 1] {
                run = Pair { body: run.body - 1, base: run.base - 1 };
            }
            let length = common_prefix(&body[run.body..], &base[run.base..]);
            steps.push(&body[done.body..run.body], run.base, length);
            done = Pair { body: run.body + length, base: run.base + length };
        }
    }

    /// Finds a common run within `room` bytes after `done`.
    fn search(&self, base: &[u8], body: &[u8], done: Pair, room: usize) -> Option<Pair> {
        let (mut skipped, mut tries) = (0, 0);
        while skipped <= room {
            let at = done.body + skipped;
            let hash = hash_at(body, at)?;
            let indexed = self.0[hash & (self.0.len() - 1)] as usize;
            // A value of the same length as in the base needs no index.
            for candidate in [done.base + skipped, indexed] {
                if word(base, candidate) == word(body, at)
                    && word(base, candidate + 8) == word(body, at + WINDOW / 2)
                {
                    return Some(Pair { body: at, base: candidate });
                }
            }
            tries += 1;
            // An odd step reaches every alignment of the indexed positions.
            skipped += 1 + 2 * (tries / ACCELERATION);
        }
        None
    }
}

/// Continues after a soft line break that only one side has. In quoted-printable text, a value of
/// another length moves all later breaks of its line.
fn after_soft_break(base: &[u8], body: &[u8], done: Pair) -> Option<Pair> {
    let in_body = Pair { body: done.body + SOFT_BREAK, ..done };
    let in_base = Pair { base: done.base + SOFT_BREAK, ..done };
    [in_body, in_base]
        .into_iter()
        .find(|at| word(body, at.body).is_some_and(|next| word(base, at.base) == Some(next)))
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    const BLOCK: usize = 256;
    // Most runs of quoted-printable text end within a line, too soon for a comparison in blocks.
    let head = common_words(&a[..a.len().min(BLOCK / 2)], b);
    if head < BLOCK / 2 {
        return head;
    }
    let blocks = a[head..].as_chunks::<BLOCK>().0.iter().zip(b[head..].as_chunks::<BLOCK>().0);
    let length = head + BLOCK * blocks.take_while(|(x, y)| x == y).count();
    length + common_words(&a[length..], &b[length..])
}

/// The length of the common prefix, compared eight bytes at a time.
fn common_words(a: &[u8], b: &[u8]) -> usize {
    let mut length = 0;
    for (x, y) in a.as_chunks().0.iter().zip(b.as_chunks().0) {
        let difference = u64::from_le_bytes(*x) ^ u64::from_le_bytes(*y);
        if difference != 0 {
            return length + difference.trailing_zeros() as usize / 8;
        }
        length += 8;
    }
    length + a[length..].iter().zip(&b[length..]).take_while(|(x, y)| x == y).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::sharing::{recipe, samples};

    fn recipe_bytes(base: &[u8], body: &[u8]) -> usize {
        let recipe = recipe::pack(&BaseIndex::new(base).encode(base, body, usize::MAX).unwrap());
        let expanded = recipe::expand(&recipe, base, body.len() as u64, crc32fast::hash(body));
        assert!(expanded.unwrap() == body && recipe::builds(&recipe, base, body));
        recipe.len()
    }

    #[test]
    fn the_recipe_of_a_newsletter_is_small_at_every_size() {
        for size in [60_000, 600_000] {
            let text = |recipient| samples::newsletter(1, recipient, size);
            let bytes = recipe_bytes(&text(1), &text(2));
            assert!(bytes < 2500, "{size}: {bytes}");
        }
        let attachment = samples::noise(1, 3 << 20);
        let text = |n| [&samples::newsletter(1, n, 60_000), &attachment[..]].concat();
        assert!(recipe_bytes(&text(1), &text(2)) < 2500);
    }

    #[test]
    fn moved_soft_line_breaks_cost_little() {
        for is_one_line in [false, true] {
            let text = |n| samples::quoted(&samples::newsletter(1, n, 60_000), is_one_line);
            for recipient in 2..10 {
                let bytes = recipe_bytes(&text(1), &text(recipient));
                assert!(bytes < 5000, "{is_one_line}: {bytes}");
            }
        }
    }

    #[test]
    fn unrelated_text_has_no_recipe() {
        let (base, body) = (samples::noise(1, 60_000), samples::noise(2, 60_000));
        assert_eq!(BaseIndex::new(&base).encode(&base, &body, 30_000), None);
    }

    proptest! {
        #[test]
        fn any_edit_round_trips(
            base in prop::collection::vec(0..3u8, 0..2000),
            edits in prop::collection::vec((0..2000usize, 0..40usize, "[ab\0]{0,9}"), 0..9),
        ) {
            let mut body = base.clone();
            for (at, length, text) in edits {
                body.splice(at.min(body.len())..(at + length).min(body.len()), text.bytes());
            }
            recipe_bytes(&base, &body);
        }
    }
}
