//! Gathers the output of the SMTP client, so that a typical message takes one write and no copy,
//! however many slices dot-stuffing has cut it into.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf as _, Bytes, BytesMut};

/// Output is gathered until it has reached this size.
const GATHER_BYTES: usize = 128 * 1024;
/// How much encrypted output a TLS connection may hold. It exceeds what is gathered, so that TLS
/// does not split a write.
pub(super) const TLS_BUFFER_BYTES: usize = 2 * GATHER_BYTES;
/// Slices below this size are copied, which costs less than an entry in a vectored write.
const SMALL_BYTES: usize = 1024;
/// Output up to this total size is copied, so that a small message needs no vectored write.
const COALESCE_BYTES: usize = 8 * 1024;
/// Maximum number of slices in one write.
pub(super) const SLICES_MAX: usize = 64;

/// Output that has yet to be written: the `parts`, followed by the `tail`.
#[derive(Default)]
pub(super) struct WriteBuffer {
    parts: VecDeque<Bytes>,
    /// Copies of the latest small slices.
    tail: BytesMut,
    length: usize,
}

impl WriteBuffer {
    pub(super) const fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Whether the next slice can be added, whatever its size.
    pub(super) const fn has_room(&self) -> bool {
        self.length < GATHER_BYTES
    }

    pub(super) fn push(&mut self, bytes: Bytes) {
        self.length += bytes.len();
        if bytes.len() < SMALL_BYTES || self.length <= COALESCE_BYTES {
            return self.tail.extend_from_slice(&bytes);
        }
        if !self.tail.is_empty() {
            self.parts.push_back(self.tail.split().freeze());
        }
        self.parts.push_back(bytes);
    }

    /// The whole output, if it is a single slice.
    pub(super) fn contiguous(&self) -> Option<&[u8]> {
        self.parts.is_empty().then_some(&self.tail)
    }

    /// Fills `slices` with the start of the output, and returns how many are used.
    pub(super) fn fill<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let tail = Some(&self.tail[..]).filter(|tail| !tail.is_empty());
        let mut count = 0;
        for (slice, part) in slices.iter_mut().zip(self.parts.iter().map(|p| &p[..]).chain(tail)) {
            *slice = IoSlice::new(part);
            count += 1;
        }
        count
    }

    /// Discards `count` bytes that have been written.
    pub(super) fn advance(&mut self, mut count: usize) {
        self.length -= count;
        while let Some(part) = self.parts.pop_front_if(|part| part.len() <= count) {
            count -= part.len();
        }
        match self.parts.front_mut() {
            Some(part) => part.advance(count),
            None => self.tail.advance(count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gathers and writes `input`, at most `most` bytes at a time. Returns the writes.
    fn writes(input: &[Bytes], most: usize) -> Vec<Vec<u8>> {
        let (mut unsent, mut input, mut writes) = (WriteBuffer::default(), input.iter(), vec![]);
        loop {
            while unsent.has_room()
                && let Some(bytes) = input.next()
            {
                unsent.push(bytes.clone());
            }
            if unsent.is_empty() {
                return writes;
            }
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = unsent.fill(&mut slices);
            let mut write = slices[..count].iter().map(|s| &s[..]).collect::<Vec<_>>().concat();
            assert!(unsent.contiguous().is_none_or(|all| all == write));
            write.truncate(most);
            unsent.advance(write.len());
            writes.push(write);
        }
    }

    fn slices(lengths: impl IntoIterator<Item = usize>) -> Vec<Bytes> {
        let slice = |(n, length)| (n..n + length).map(|at: usize| (at % 251) as u8).collect();
        lengths.into_iter().enumerate().map(slice).collect()
    }

    #[test]
    fn partial_writes_keep_the_order() {
        let lengths = [6, 20_000, 3, 0, 4, 65_536, 1023, 1024, 5, 65_536, 65_536, 3, 100];
        let input = slices(lengths.into_iter().chain([1024, 1].repeat(200)));
        for most in [999, 20_006, 20_009, 65_536, usize::MAX] {
            assert!(writes(&input, most).concat() == input.concat(), "{most} bytes at a time");
        }
    }

    #[test]
    fn a_dot_stuffed_newsletter_and_the_next_commands_take_one_write() {
        let input = slices([700].into_iter().chain([5000, 80, 1500].repeat(15)).chain([3, 90]));
        assert_eq!(writes(&input, usize::MAX).len(), 1);
    }

    #[test]
    fn message_data_is_not_copied_and_is_released_once_written() {
        let (mut unsent, input) = (WriteBuffer::default(), slices([700, 60_000, 3]));
        input.iter().for_each(|bytes| unsent.push(bytes.clone()));
        assert_eq!(unsent.parts[1].as_ptr(), input[1].as_ptr());
        unsent.advance(60_700);
        assert!(input[1].is_unique());
    }
}
