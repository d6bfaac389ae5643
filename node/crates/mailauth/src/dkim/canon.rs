//! DKIM canonicalisation of header and body: the `simple` and `relaxed` algorithms (RFC 6376 3.4).

pub(super) mod white_space;

use aws_lc_rs::digest::{Context, SHA256};

const LINE_END: &[u8] = b"\r\n";

/// A canonicalisation algorithm: how the header or body is normalised before it is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Canon {
    /// Leaves the text unchanged, except that blank lines at the end of the body are ignored.
    Simple,
    /// Ignores the case of field names, folding, and the amount of white space.
    Relaxed,
}

impl Canon {
    /// The name used in the `c=` tag.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Simple => "simple",
            Self::Relaxed => "relaxed",
        }
    }
}

/// The hash and length of a canonicalised body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyHash {
    /// SHA-256 of the canonical form.
    pub hash: [u8; 32],
    /// Length of the canonical form.
    pub length_bytes: u64,
}

impl BodyHash {
    /// Hashes a body in one pass. `body` starts after the blank line that ends the header.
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

/// Passes the canonical form of a body to `emit`, in pieces.
pub(super) fn canonical_body(canon: Canon, body: &[u8], mut emit: impl FnMut(&[u8])) {
    match canon {
        Canon::Simple => {
            let mut text = body;
            while let Some(before) = text.strip_suffix(LINE_END) {
                text = before;
            }
            emit(text);
            emit(LINE_END);
        }
        Canon::Relaxed => {
            // Lines with only white space become empty, and trailing empty lines are dropped, so
            // the body ends at the last character that is neither white space nor a line break.
            let last = body.iter().rposition(|byte| !is_blank(*byte) && !b"\r\n".contains(byte));
            if let Some(last) = last {
                white_space::collapse(&body[..=last], &mut emit);
                emit(LINE_END);
            }
        }
    }
}

/// Appends a canonicalised header field without its final CRLF. `whole` is the raw field, and
/// `colon` is the offset at which its name ends.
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
        // A line break inside a field is a fold, so it counts as white space.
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
