//! The two forms in which header and body are signed (RFC 6376 3.4).

use aws_lc_rs::digest::{Context, SHA256};
use memchr::memchr2;

const LINE_END: &[u8] = b"\r\n";

/// How a part of the message is normalised before it is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Canon {
    /// As it stands, but for blank lines at the end of the body.
    Simple,
    /// Without regard to case of names, folding, and the amount of white space.
    Relaxed,
}

impl Canon {
    /// As signatures name it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Simple => "simple",
            Self::Relaxed => "relaxed",
        }
    }
}

/// What signatures need to know of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyHash {
    /// SHA-256 of the canonical form.
    pub hash: [u8; 32],
    /// Its length.
    pub length_bytes: u64,
}

impl BodyHash {
    /// Reads a body, which begins after the blank line that ends the header. Nothing is copied.
    #[must_use]
    pub fn of(canon: Canon, body: &[u8]) -> Self {
        let mut context = Context::new(&SHA256);
        let mut length_bytes = 0;
        canonical_body(canon, body, |piece| {
            context.update(piece);
            length_bytes += piece.len() as u64;
        });
        let mut hash = [0; 32];
        hash.copy_from_slice(context.finish().as_ref());
        Self { hash, length_bytes }
    }
}

/// Gives the canonical form of a body in pieces.
pub(super) fn canonical_body(canon: Canon, body: &[u8], mut give: impl FnMut(&[u8])) {
    match canon {
        Canon::Simple => {
            let mut text = body;
            while let Some(before) = text.strip_suffix(LINE_END) {
                text = before;
            }
            give(text);
            give(LINE_END);
        }
        Canon::Relaxed => {
            // Lines of white space alone are blank lines once it is gone, so what ends the body is
            // the last character that is neither.
            let last = body.iter().rposition(|byte| !is_blank(*byte) && !b"\r\n".contains(byte));
            if let Some(last) = last {
                with_single_blanks(&body[..=last], &mut give);
                give(LINE_END);
            }
        }
    }
}

/// Gives a text in which each run of white space is one blank, and none ends a line. It ends in
/// another character.
fn with_single_blanks(text: &[u8], give: &mut impl FnMut(&[u8])) {
    let (mut given, mut at) = (0, 0);
    while let Some(found) = memchr2(b' ', b'\t', &text[at..]) {
        let start = at + found;
        at = start + text[start..].iter().take_while(|byte| is_blank(**byte)).count();
        let ends_line = text[at..].starts_with(LINE_END);
        if !ends_line && text[start..at] == *b" " {
            // By far the most: it stays with the text around it.
            continue;
        }
        give(&text[given..start]);
        if !ends_line {
            give(b" ");
        }
        given = at;
    }
    give(&text[given..]);
}

/// Appends a field of the header without its line end. `whole` is the field as it stands; its name
/// ends before byte `colon`.
pub(super) fn push_field(canon: Canon, whole: &[u8], colon: usize, to: &mut Vec<u8>) {
    if canon == Canon::Simple {
        to.extend_from_slice(whole.strip_suffix(LINE_END).unwrap_or(whole));
        return;
    }
    let name = whole[..colon].iter().filter(|byte| !is_blank(**byte));
    to.extend(name.map(u8::to_ascii_lowercase));
    to.push(b':');
    let start = to.len();
    let mut after_blank = false;
    for byte in &whole[colon + 1..] {
        // Line ends stand before white space only: they fold the field.
        if is_blank(*byte) || b"\r\n".contains(byte) {
            after_blank = true;
            continue;
        }
        if std::mem::take(&mut after_blank) && to.len() > start {
            to.push(b' ');
        }
        to.push(*byte);
    }
}

const fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}
