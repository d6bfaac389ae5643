//! Zero-copy output of message data: yields slices of the stored message, with dot-stuffing for
//! DATA.

use std::sync::LazyLock;

use bytes::Bytes;
use memchr::memmem::Finder;

/// Maximum size of a slice of message data. The final part of a message, up to this size, is held
/// back until the caller approves the end of the message.
pub(super) const SLICE_BYTES: usize = 64 * 1024;

/// A dot at the start of a line other than the first.
const AT_LINE_START: &[u8] = b"\r\n.";
/// Built once, because quoted-printable text and style sheets need many searches.
static LEADING_DOT: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(AT_LINE_START));

/// Yields the data of an outgoing message, excluding the end-of-data marker.
#[derive(Debug)]
pub(super) struct BodyWriter {
    /// Complete header lines to send before the message, already in wire format.
    head: Bytes,
    body: Bytes,
    at: usize,
    dot_stuffed: bool,
    /// Whether the message begins with a dot that has yet to be doubled.
    doubles_first: bool,
}

impl BodyWriter {
    /// Creates a writer for DATA, which doubles the dot at the start of a line (RFC 5321 4.5.2).
    pub(super) fn dot_stuffed(head: Bytes, body: Bytes) -> Self {
        let doubles_first = body.starts_with(b".");
        Self { head: stuffed(head), body, at: 0, dot_stuffed: true, doubles_first }
    }

    /// Creates a writer for BDAT, which sends the data unchanged.
    pub(super) const fn plain(head: Bytes, body: Bytes) -> Self {
        Self { head, body, at: 0, dot_stuffed: false, doubles_first: false }
    }

    /// Whether only the final portion is left, which is held back until the end of the message is
    /// approved.
    pub(super) fn is_at_end(&self) -> bool {
        self.body.len() - self.at <= SLICE_BYTES
    }

    /// Returns the next slice, or `None` at the end of the message.
    pub(super) fn next(&mut self) -> Option<Bytes> {
        if !self.head.is_empty() {
            return Some(std::mem::take(&mut self.head));
        }
        if std::mem::take(&mut self.doubles_first) {
            return Some(self.body.slice(..1));
        }
        let rest = &self.body[self.at..];
        if rest.is_empty() {
            return None;
        }
        let limit = rest.len().min(SLICE_BYTES);
        // Search two bytes beyond the limit, to find a CRLF and dot that span the slice boundary.
        let searched = &rest[..rest.len().min(limit + 2)];
        let stuffed = if self.dot_stuffed { LEADING_DOT.find(searched) } else { None };
        let length = stuffed.map_or(limit, |at| at + 3);
        let slice = self.body.slice(self.at..self.at + length);
        // For dot-stuffing, advance one byte less: the dot that ends this slice then also starts
        // the next slice, so it is sent twice.
        self.at += length - usize::from(stuffed.is_some());
        Some(slice)
    }

    /// The end-of-data marker for a message sent with DATA.
    pub(super) fn terminator(&self) -> Bytes {
        if self.body.is_empty() || self.body.ends_with(b"\r\n") {
            Bytes::from_static(b".\r\n")
        } else {
            Bytes::from_static(b"\r\n.\r\n")
        }
    }
}

/// Dot-stuffs the prepended header fields. Normal fields do not begin with a dot, so this rarely
/// copies.
fn stuffed(head: Bytes) -> Bytes {
    if !head.starts_with(b".") && LEADING_DOT.find(&head).is_none() {
        return head;
    }
    let mut sent = Vec::with_capacity(head.len() + 16);
    if head.starts_with(b".") {
        sent.push(b'.');
    }
    let mut copied = 0;
    for at in LEADING_DOT.find_iter(&head) {
        sent.extend_from_slice(&head[copied..at + AT_LINE_START.len()]);
        sent.push(b'.');
        copied = at + AT_LINE_START.len();
    }
    sent.extend_from_slice(&head[copied..]);
    sent.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(body: &[u8]) -> Vec<u8> {
        let mut writer = BodyWriter::dot_stuffed(Bytes::new(), Bytes::copy_from_slice(body));
        let mut out = Vec::new();
        while let Some(slice) = writer.next() {
            assert!(slice.len() <= SLICE_BYTES + 2);
            out.extend_from_slice(&slice);
        }
        out.extend_from_slice(&writer.terminator());
        out
    }

    #[test]
    fn dots_at_line_starts_are_doubled() {
        fn check(body: &str, expected: &str) {
            assert_eq!(String::from_utf8_lossy(&sent(body.as_bytes())), expected);
        }
        check("", ".\r\n");
        check("a\r\n", "a\r\n.\r\n");
        check("a", "a\r\n.\r\n");
        check(".", "..\r\n.\r\n");
        check(".\r\n.\r\n..\r\n", "..\r\n..\r\n...\r\n.\r\n");
        check("a.b\r\n.c\r\n", "a.b\r\n..c\r\n.\r\n");
        check("a\n.b\r\n", "a\n.b\r\n.\r\n");
    }

    #[test]
    fn dot_stuffing_works_across_slice_boundaries() {
        for before in SLICE_BYTES - 4..SLICE_BYTES + 2 {
            let mut body = vec![b'x'; before];
            body.extend_from_slice(b"\r\n.y\r\n");
            let mut expected = vec![b'x'; before];
            expected.extend_from_slice(b"\r\n..y\r\n.\r\n");
            assert!(sent(&body) == expected, "{before}");
        }
    }

    #[test]
    fn bdat_data_is_not_dot_stuffed() {
        let body = Bytes::from_static(b".\r\n.\r\n");
        let mut writer = BodyWriter::plain(Bytes::new(), body.clone());
        assert!(writer.is_at_end());
        assert_eq!(writer.next(), Some(body));
        assert_eq!(writer.next(), None);
    }

    #[test]
    fn prepended_fields_are_sent_first() {
        let (head, body) = (Bytes::from_static(b"A: 1\r\n"), Bytes::from_static(b".x\r\n"));
        for (mut writer, expected) in [
            (BodyWriter::plain(head.clone(), body.clone()), "A: 1\r\n.x\r\n"),
            (BodyWriter::dot_stuffed(head, body), "A: 1\r\n..x\r\n"),
        ] {
            let slices = std::iter::from_fn(|| writer.next());
            let sent: Vec<u8> = slices.flatten().collect();
            assert_eq!(String::from_utf8(sent).unwrap(), expected);
        }
    }

    #[test]
    fn prepended_fields_are_dot_stuffed() {
        for (head, expected) in [
            (".A: 1\r\n.B: 2\r\n", "..A: 1\r\n..B: 2\r\n"),
            ("A: 1\r\n.\r\n.\r\n", "A: 1\r\n..\r\n..\r\n"),
            ("A: .\r\nB: 2.\r\n", "A: .\r\nB: 2.\r\n"),
        ] {
            let mut writer =
                BodyWriter::dot_stuffed(Bytes::from_static(head.as_bytes()), Bytes::new());
            assert_eq!(writer.next().as_deref(), Some(expected.as_bytes()));
        }
    }
}
