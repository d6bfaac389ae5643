//! Finds the first line ending in message data that needs attention. This is the only pass that the
//! SMTP server makes over well-formed data.

use memchr::memchr2;

/// The number of bytes that are checked together.
const BLOCK_BYTES: usize = 256;

/// How a dot at the start of a line is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeadingDots {
    /// It is dot-stuffing or the end of the data, so the scan stops at the CRLF before it.
    Stop,
    /// It is ordinary text, as in `BDAT`.
    Ignore,
}

/// The position of the first CR or LF that is not part of a CRLF, or of the first CRLF at which
/// `dots` stops the scan, or else the length of `text`.
pub(super) fn well_formed_end(text: &[u8], dots: LeadingDots) -> usize {
    // An LF after a CRLF stops the scan in any case.
    let stop = if dots == LeadingDots::Stop { b'.' } else { b'\n' };
    let mut from = 0;
    while let Some(run) = memchr2(b'\r', b'\n', &text[from..]) {
        let end = from + run;
        let has_dot = dots == LeadingDots::Stop && text.get(end + 2) == Some(&b'.');
        if has_dot || !text[end..].starts_with(b"\r\n") {
            return end;
        }
        // Blocks are tried once, after the first line. Text that stops the scan on every line thus
        // never pays for a block, and at most one block is searched line by line.
        from = if from == 0 { skip_clean_blocks(text, end + 1, stop) } else { end + 2 };
    }
    text.len()
}

/// Skips clean blocks from the LF at position `lf`. Returns a position after that LF which is not
/// within a CRLF.
fn skip_clean_blocks(text: &[u8], lf: usize, stop: u8) -> usize {
    let mut at = lf;
    while text[at..].first_chunk().is_some_and(|block| is_clean(block, stop)) {
        at += BLOCK_BYTES;
    }
    if at == lf { lf + 1 } else { at - usize::from(text[at - 1] == b'\r') }
}

/// Whether CR and LF occur only in pairs and `stop` follows no LF. The last byte belongs to the
/// next block and is examined only as a successor.
///
/// The loop has no branch, so that the compiler vectorises it. For lines of usual length it takes a
/// third of the time of one `memchr2` call per line. An iterator would be as fast in an optimised
/// build, but several times slower in a debug build.
const fn is_clean(block: &[u8; BLOCK_BYTES + 1], stop: u8) -> bool {
    let (mut at, mut faults) = (0, 0_u8);
    while at < BLOCK_BYTES {
        let (byte, next) = (block[at], block[at + 1]);
        let is_unpaired = (byte == b'\r') ^ (next == b'\n');
        faults |= (is_unpaired | ((byte == b'\n') & (next == stop))) as u8;
        at += 1;
    }
    faults == 0
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn naive_end(text: &[u8], dots: LeadingDots) -> usize {
        let mut at = 0;
        loop {
            at += match text[at..] {
                [b'\r', b'\n', b'.', ..] if dots == LeadingDots::Stop => return at,
                [b'\r', b'\n', ..] => 2,
                [] | [b'\r' | b'\n', ..] => return at,
                _ => 1,
            };
        }
    }

    fn check(text: &[u8]) {
        for dots in [LeadingDots::Stop, LeadingDots::Ignore] {
            let shown = text.escape_ascii();
            assert_eq!(well_formed_end(text, dots), naive_end(text, dots), "{dots:?} {shown}");
        }
    }

    #[test]
    fn every_short_sequence_is_judged_alike_at_every_block_boundary() {
        let boundaries = [0, BLOCK_BYTES, 2 * BLOCK_BYTES];
        for offset in boundaries.into_iter().flat_map(|at| at.saturating_sub(6)..at + 3) {
            for number in 0..4_usize.pow(5) {
                let sequence = [0, 2, 4, 6, 8].map(|shift| b"\r\n.a"[(number >> shift) & 3]);
                let start = [b"a\r\n".as_slice(), &vec![b'a'; offset], &sequence].concat();
                check(&start);
                check(&[start.as_slice(), &[b'a'; BLOCK_BYTES + 1]].concat());
            }
        }
    }

    proptest! {
        #[test]
        fn the_scan_agrees_with_a_naive_one(
            text in "(a[a.]{0,90}\r\n|\r\n){0,30}[\r\n.a]{0,4}(a[a.]{0,90}\r\n){0,10}",
        ) {
            check(text.as_bytes());
        }
    }
}
