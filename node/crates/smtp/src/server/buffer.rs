//! The memory of a text while it comes.
//!
//! It takes little more than has come, so that a limit on the bytes of texts is one on memory. A buffer
//! that doubles would not: the allocator hands out pages that were in use before, and those count whether
//! they are written to or not. So a long text is kept in blocks, and put together when its length is known.

use std::mem;

use bytes::BytesMut;

/// Room kept free before the text, so that trace fields go in front without copying the message.
pub const HEADROOM_BYTES: usize = 2048;

/// Up to here a text is in one piece, and so much is set aside at first because a client announced it.
const BLOCK_BYTES: usize = 64 * 1024;

/// Later all that was announced is set aside, but not more than so many times what has come.
const TRUST: usize = 4;

/// Headroom and text.
#[derive(Debug)]
pub(super) struct Buffer {
    /// What came before `last`, and how many bytes that is.
    full: Vec<BytesMut>,
    full_bytes: usize,
    last: BytesMut,
    /// How long headroom and text will be, as far as the client has said.
    announced_bytes: usize,
}

impl Buffer {
    /// For a text that is said to have up to so many bytes; 0 when nothing was said.
    pub(super) fn new(text_bytes: usize) -> Self {
        let reserved = text_bytes.clamp(4096, BLOCK_BYTES);
        let mut last = BytesMut::with_capacity(HEADROOM_BYTES + reserved);
        last.resize(HEADROOM_BYTES, 0);
        let announced_bytes = text_bytes.saturating_add(HEADROOM_BYTES);
        Self { full: Vec::new(), full_bytes: 0, last, announced_bytes }
    }

    /// Bytes of headroom and text.
    pub(super) fn len(&self) -> usize {
        self.full_bytes + self.last.len()
    }

    pub(super) fn push(&mut self, mut text: &[u8]) {
        if text.len() > self.last.capacity() - self.last.len() {
            text = self.make_room(text);
        }
        self.last.extend_from_slice(text);
    }

    /// Gives what is left of a text for which there was no room.
    fn make_room<'a>(&mut self, text: &'a [u8]) -> &'a [u8] {
        let grown = self.len() + text.len();
        if (grown..=grown.saturating_mul(TRUST)).contains(&self.announced_bytes) {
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

    /// Headroom and text in one piece.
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

    fn taken(buffer: &Buffer) -> usize {
        buffer.full.iter().chain([&buffer.last]).map(BytesMut::capacity).sum()
    }

    #[test]
    fn a_long_text_takes_what_has_come_and_a_block() {
        // Nothing is announced, too little, or far too much.
        for announced in [0, 100_000, usize::MAX] {
            let mut buffer = Buffer::new(announced);
            for _ in 0..320 {
                buffer.push(&READ);
                assert!(taken(&buffer) <= buffer.len() + 2 * BLOCK_BYTES, "{announced}");
            }
            assert_eq!(buffer.into_whole().capacity(), HEADROOM_BYTES + (5 << 20));
        }
    }

    #[test]
    fn most_of_a_text_that_was_announced_is_never_moved() {
        let mut buffer = Buffer::new(5 << 20);
        (0..90).for_each(|_| buffer.push(&READ));
        let place = buffer.last.as_ptr();
        (90..320).for_each(|_| buffer.push(&READ));
        assert_eq!(buffer.into_whole().as_ptr(), place);
    }

    proptest! {
        #[test]
        fn it_gives_what_came(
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
