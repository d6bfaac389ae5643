//! The receive buffer for message data.
//!
//! The buffer allocates little more than has arrived, so that a limit on message bytes also limits
//! memory. Doubling the capacity would break that bound, because the allocator hands out previously
//! used pages, which count as resident memory even if the buffer never writes to them. A large
//! message is therefore kept in blocks, which are joined once its length is known.

use std::mem;

use bytes::BytesMut;

use crate::incoming::HEADROOM_BYTES;

/// The least space that is allocated for message data.
const MIN_BYTES: usize = 4096;

/// The size of one block. A message up to this size is stored contiguously. However large a size
/// the client announces, at most one block is allocated at first.
const BLOCK_BYTES: usize = 64 * 1024;

/// The buffer allocates the whole size that the client announced only once that size is at most
/// this factor times the bytes received so far. A client therefore cannot reserve much memory
/// without sending data.
const MAX_PREALLOCATION_FACTOR: usize = 4;

/// A buffer holding headroom followed by message data.
#[derive(Debug)]
pub(super) struct Buffer {
    /// The full blocks before `last`, and their total size.
    full: Vec<BytesMut>,
    full_bytes: usize,
    last: BytesMut,
    /// The expected size of headroom and data, according to the client's announcement.
    announced_bytes: usize,
}

impl Buffer {
    /// Creates a buffer for a message with an announced size of up to `text_bytes`, or 0 if no size
    /// was announced.
    pub(super) fn new(text_bytes: usize) -> Self {
        // A message that exceeds a block starts small, so that the buffer fills up early and little
        // data has to move when the announced size is allocated.
        let reserved = if text_bytes > BLOCK_BYTES { MIN_BYTES } else { text_bytes.max(MIN_BYTES) };
        let mut last = BytesMut::with_capacity(HEADROOM_BYTES + reserved);
        last.resize(HEADROOM_BYTES, 0);
        let announced_bytes = text_bytes.saturating_add(HEADROOM_BYTES);
        Self { full: Vec::new(), full_bytes: 0, last, announced_bytes }
    }

    /// The combined size of the headroom and the data.
    pub(super) fn len(&self) -> usize {
        self.full_bytes + self.last.len()
    }

    pub(super) fn push(&mut self, mut text: &[u8]) {
        if text.len() > self.last.capacity() - self.last.len() {
            text = self.make_room(text);
        }
        self.last.extend_from_slice(text);
    }

    /// Grows the buffer for data that does not fit, and returns the part that is still to be
    /// appended.
    fn make_room<'a>(&mut self, text: &'a [u8]) -> &'a [u8] {
        let grown = self.len() + text.len();
        if (grown..=grown.saturating_mul(MAX_PREALLOCATION_FACTOR)).contains(&self.announced_bytes)
        {
            self.join(self.announced_bytes);
        } else if self.last.capacity() >= BLOCK_BYTES {
            let (fits, rest) = text.split_at(self.last.capacity() - self.last.len());
            self.last.extend_from_slice(fits);
            self.full_bytes += self.last.len();
            let next = BytesMut::with_capacity(BLOCK_BYTES.max(rest.len()));
            self.full.push(mem::replace(&mut self.last, next));
            return rest;
        }
        text
    }

    fn join(&mut self, capacity: usize) {
        let last = mem::replace(&mut self.last, BytesMut::with_capacity(capacity));
        for block in mem::take(&mut self.full).into_iter().chain([last]) {
            self.last.extend_from_slice(&block);
        }
        self.full_bytes = 0;
    }

    /// Returns the headroom and data as one contiguous buffer.
    pub(super) fn into_whole(mut self) -> BytesMut {
        if !self.full.is_empty() {
            self.join(self.len());
        }
        self.last
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const READ: [u8; 16 * 1024] = [b'x'; 16 * 1024];

    fn allocated(buffer: &Buffer) -> usize {
        buffer.full.iter().chain([&buffer.last]).map(BytesMut::capacity).sum()
    }

    #[test]
    fn a_large_message_allocates_little_more_than_has_arrived() {
        // The announced size is absent, too small, or far too large.
        for announced in [0, 100_000, usize::MAX] {
            let mut buffer = Buffer::new(announced);
            for _ in 0..320 {
                buffer.push(&READ);
                assert!(allocated(&buffer) <= buffer.len() + 2 * BLOCK_BYTES, "{announced}");
            }
            assert_eq!(buffer.into_whole().capacity(), HEADROOM_BYTES + (5 << 20));
        }
    }

    #[test]
    fn most_of_a_message_with_an_announced_size_is_never_moved() {
        let mut buffer = Buffer::new(5 << 20);
        (0..90).for_each(|_| buffer.push(&READ));
        let place = buffer.last.as_ptr();
        (90..320).for_each(|_| buffer.push(&READ));
        assert_eq!(buffer.into_whole().as_ptr(), place);
    }

    #[test]
    fn a_message_a_little_larger_than_a_block_moves_at_most_its_first_read() {
        let mut buffer = Buffer::new(5 * READ.len());
        (0..2).for_each(|_| buffer.push(&READ));
        let place = buffer.last.as_ptr();
        (2..5).for_each(|_| buffer.push(&READ));
        assert_eq!(buffer.into_whole().as_ptr(), place);
    }

    proptest! {
        #[test]
        fn the_buffer_returns_exactly_what_was_pushed(
            announced in 0..600_000_usize,
            lengths in prop::collection::vec(0..150_000_usize, 0..8),
        ) {
            let (mut buffer, mut expected) = (Buffer::new(announced), vec![0; HEADROOM_BYTES]);
            for (byte, length) in (1..).zip(lengths) {
                let text = vec![byte; length];
                buffer.push(&text);
                expected.extend_from_slice(&text);
                prop_assert_eq!(buffer.len(), expected.len());
            }
            prop_assert!(buffer.into_whole() == expected);
        }
    }
}
