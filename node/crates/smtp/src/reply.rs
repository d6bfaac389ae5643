//! SMTP replies sent by the server (RFC 5321 4.2, with the enhanced status codes of RFC 2034).
//!
//! The encoder guarantees that no reply line contains a control character or exceeds the length
//! limit of RFC 5321 4.5.3.1.5, whatever text it is given.

use std::borrow::Cow;
use std::iter;

use bytes::{BufMut, BytesMut};

/// Maximum octets of a reply line, including the code and CRLF (RFC 5321 4.5.3.1.5).
const MAX_LINE_BYTES: usize = 512;
/// Maximum lines of a reply. Further lines are omitted.
const MAX_LINES: usize = 100;

/// An enhanced status code (RFC 3463).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Enhanced(pub u8, pub u16, pub u16);

/// What a client can do about a reply for a limit. It is not sent over SMTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The submission is larger than a limit itself.
    Split,
    /// Retry, after this many seconds if the limit suggests a time.
    Wait(Option<u16>),
}

/// One reply of one or more lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    code: u16,
    enhanced: Option<Enhanced>,
    text: Cow<'static, str>,
    more: Vec<Cow<'static, str>>,
    pub remedy: Option<Remedy>,
}

impl Reply {
    /// Creates a reply with an enhanced status code, whose class is taken from `code`.
    #[must_use]
    pub fn new(code: u16, subject: u16, detail: u16, text: impl Into<Cow<'static, str>>) -> Self {
        let class = u8::try_from(code / 100).unwrap_or(5);
        let enhanced = Some(Enhanced(class, subject, detail));
        Self { code, enhanced, text: text.into(), more: Vec::new(), remedy: None }
    }

    /// Creates a reply without an enhanced status code, for the greeting, EHLO and intermediate
    /// replies.
    #[must_use]
    pub fn plain(code: u16, text: impl Into<Cow<'static, str>>) -> Self {
        Self { code, enhanced: None, text: text.into(), more: Vec::new(), remedy: None }
    }

    /// Adds a line.
    #[must_use]
    pub fn line(mut self, text: impl Into<Cow<'static, str>>) -> Self {
        self.more.push(text.into());
        self
    }

    /// The three-digit code.
    #[must_use]
    pub const fn code(&self) -> u16 {
        self.code
    }

    /// Whether the code is `4xx`.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        self.code / 100 == 4
    }

    /// Appends the reply to `out` in wire format.
    pub fn write(&self, out: &mut BytesMut) {
        let last = self.more.len().min(MAX_LINES - 1);
        for (i, text) in iter::once(&self.text).chain(&self.more).take(MAX_LINES).enumerate() {
            let room = out.len() + MAX_LINE_BYTES - "\r\n".len();
            put_number(out, self.code);
            out.put_u8(if i == last { b' ' } else { b'-' });
            if let Some(Enhanced(class, subject, detail)) = self.enhanced {
                for (number, end) in [(class.into(), b'.'), (subject, b'.'), (detail, b' ')] {
                    put_number(out, number);
                    out.put_u8(end);
                }
            }
            put_visible(out, room, text);
            out.put_slice(b"\r\n");
        }
    }
}

fn put_number(out: &mut BytesMut, number: u16) {
    if number >= 10 {
        put_number(out, number / 10);
    }
    out.put_u8(b'0' + (number % 10) as u8);
}

/// Appends `text` with control characters replaced, truncating it so that `out` is at most `room`
/// bytes long.
fn put_visible(out: &mut BytesMut, room: usize, text: &str) {
    let fits = out.len() + text.len() <= room;
    if fits && text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return out.put_slice(text.as_bytes());
    }
    for c in text.chars() {
        let c = if c.is_control() { '?' } else { c };
        if out.len() + c.len_utf8() > room {
            return;
        }
        out.put_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(reply: &Reply, expected: &str) {
        let mut out = BytesMut::new();
        reply.write(&mut out);
        assert_eq!(std::str::from_utf8(&out).unwrap(), expected);
    }

    #[test]
    fn writes_codes_on_every_line() {
        check(&Reply::new(250, 2, 0, "ok"), "250 2.2.0 ok\r\n");
        check(&Reply::plain(354, "send message"), "354 send message\r\n");
        check(&Reply::plain(250, "a").line("b").line("c"), "250-a\r\n250-b\r\n250 c\r\n");
        check(&Reply::new(214, 0, 0, "a").line("b"), "214-2.0.0 a\r\n214 2.0.0 b\r\n");
    }

    #[test]
    fn text_is_sanitised_and_truncated_to_one_line() {
        check(&Reply::new(550, 7, 1, "a\r\n250 b\0"), "550 5.7.1 a??250 b?\r\n");
        let mut out = BytesMut::new();
        Reply::new(550, 7, 1, "ü".repeat(600)).write(&mut out);
        assert_eq!(out.len(), 512);
        assert!(std::str::from_utf8(&out).is_ok());
    }

    #[test]
    fn a_reply_has_at_most_a_hundred_lines() {
        let mut reply = Reply::plain(250, "first");
        for _ in 0..200 {
            reply = reply.line("x");
        }
        let mut out = BytesMut::new();
        reply.write(&mut out);
        let text = String::from_utf8(out.to_vec()).unwrap();
        assert_eq!(text.lines().count(), 100);
        assert!(text.ends_with("250 x\r\n"));
    }
}
