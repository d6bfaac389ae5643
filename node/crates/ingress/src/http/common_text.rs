//! The long texts and files that all messages of a request have in common. Each is encoded once.
//!
//! A recipient's message is built as an *outline*, which has a reference in the place of each such
//! piece. So building and checking it costs only as much as its personal text, and the store learns
//! without a search what the messages share. A reference is a line that contains the hash of the
//! request, which no text of the request can contain.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use convoy_smtp::merge::CopiedText;
use memchr::memmem;

use super::stable_lines::{MIN_TEXT_BYTES, encode};

/// A shorter piece is hardly longer than its reference and its two soft line breaks.
const MIN_PIECE_BYTES: usize = 128;
/// The digits of a piece's number, which the limits on tags and files keep below a million.
const DIGITS: usize = 6;

#[derive(Debug, Default)]
pub(super) struct CommonText {
    /// The hash of the request, or nothing if there is only one recipient.
    seed: String,
    /// All pieces as they are sent: while they are added, and afterwards.
    added: BytesMut,
    pub(super) text: Bytes,
    pieces: Vec<Range<usize>>,
    pub(super) has_eight_bits: bool,
}

impl CommonText {
    pub(super) fn new(seed: &str) -> Self {
        Self { seed: seed.to_owned(), ..Self::default() }
    }

    /// Whether a text or file of this size is worth sharing.
    pub(super) const fn takes(&self, bytes: usize) -> bool {
        !self.seed.is_empty() && bytes >= MIN_TEXT_BYTES
    }

    /// Returns what stands for `text` in a part that is not encoded yet. The reference begins with
    /// a NUL, so the part gets quoted-printable, in which soft line breaks can join the pieces.
    pub(super) fn add_text(&mut self, text: &str) -> String {
        // White space stays in the outline, so that no CRLF is split.
        let (inner, end) = (text.trim_ascii(), text.trim_ascii_end().len());
        if inner.len() < MIN_PIECE_BYTES {
            return text.to_owned();
        }
        let name = self.add(&[b"=\r\n", encode(inner).as_bytes(), b"=\r\n"]);
        format!("{}\r\n\0{name}\r\n{}", &text[..end - inner.len()], &text[end..])
    }

    /// Returns what stands for `lines` in a message that is sent as it is.
    pub(super) fn add_encoded(&mut self, lines: &[u8]) -> Vec<u8> {
        self.has_eight_bits |= !lines.is_ascii();
        format!("\r\n=00{}\r\n", self.add(&[lines])).into_bytes()
    }

    fn add(&mut self, parts: &[&[u8]]) -> String {
        let start = self.added.len();
        parts.iter().for_each(|part| self.added.extend_from_slice(part));
        self.pieces.push(start..self.added.len());
        format!("{}{:0DIGITS$}", self.seed, self.pieces.len() - 1)
    }

    /// Ends the adding of pieces.
    pub(super) fn finish(&mut self) {
        self.text = std::mem::take(&mut self.added).freeze();
    }

    /// The references of an outline, each with its piece.
    fn references(&self, outline: &[u8]) -> Vec<(Range<usize>, Range<usize>)> {
        if self.pieces.is_empty() {
            return Vec::new();
        }
        let start = format!("\r\n=00{}", self.seed);
        let read = |at: usize| {
            let digits = outline.get(at + start.len()..)?.get(..DIGITS)?;
            let piece = self.pieces.get(str::from_utf8(digits).ok()?.parse::<usize>().ok()?)?;
            Some((at..at + start.len() + DIGITS + "\r\n".len(), piece.clone()))
        };
        memmem::find_iter(outline, &start).filter_map(read).collect()
    }

    /// The length of the message that an outline stands for.
    pub(super) fn length(&self, outline: &[u8]) -> usize {
        let references = self.references(outline).into_iter();
        references.fold(outline.len(), |sum, (own, piece)| sum + piece.len() - own.len())
    }

    /// The message that an outline stands for, and the pieces in it.
    pub(super) fn fill(&self, outline: BytesMut) -> (BytesMut, Vec<CopiedText>) {
        let references = self.references(&outline);
        if references.is_empty() {
            return (outline, Vec::new());
        }
        let (length, mut copied, mut at) = (self.length(&outline), Vec::new(), 0);
        let mut message = BytesMut::with_capacity(length);
        for (own, source) in references {
            message.extend_from_slice(&outline[at..own.start]);
            message.extend_from_slice(&self.text[source.clone()]);
            copied.push(CopiedText { source, bytes_after: length - message.len() });
            at = own.end;
        }
        message.extend_from_slice(&outline[at..]);
        (message, copied)
    }
}

#[cfg(test)]
mod tests {
    use mail_parser::MessageParser;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::super::stable_lines::personal_part;
    use super::*;

    #[test]
    fn any_pieces_and_values_decode_to_their_concatenation() {
        let words = ["a", "Größe", " ", "\t", "\r\n", "\r\n--", "=", "=00", ".", "<p class=\"x\">"];
        for seed in 0..200 {
            let (rng, mut common) = (&mut StdRng::seed_from_u64(seed), CommonText::new("5eed"));
            let (mut whole, mut outline) = (String::new(), String::new());
            for _ in 0..rng.random_range(1..8) {
                let count = *[0, 3, 200].choose(rng).unwrap();
                let text: String = (0..count).map(|_| *words.choose(rng).unwrap()).collect();
                outline += &if rng.random() { common.add_text(&text) } else { text.clone() };
                whole += &text;
            }
            common.finish();
            let mut part = Vec::new();
            personal_part("text/plain", &outline).write_part(&mut part);
            let (message, copied) = common.fill(part[..].into());
            assert_eq!(message.len(), common.length(&part), "{seed}");
            let read = MessageParser::new().parse(&message[..]).unwrap();
            assert_eq!(read.root_part().text().unwrap_or_default(), whole, "{seed}");
            let mut lines = message[..].split(|byte| *byte == b'\n');
            assert!(copied.is_empty() || lines.all(|it| it.len() <= 77 && !it.starts_with(b"--")));
            for CopiedText { source, bytes_after } in copied {
                assert!(message[..message.len() - bytes_after].ends_with(&common.text[source]));
            }
        }
    }
}
