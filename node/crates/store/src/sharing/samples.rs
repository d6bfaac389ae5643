//! Generated campaign mail for tests.

use std::fmt::Write as _;

use bytes::Bytes;

const WORDS: &str = "the of and to in is that for it with as on be at by this have from or one had \
    not but what all were when we there can an your which their said if do will each about how up \
    out them then many some so these would other into has more people shop price spring product \
    offer special simple place important develop company report support popular happy open paper";
const LINKS: usize = 24;

/// A deterministic source of numbers below a bound.
fn numbers(seed: u64) -> impl FnMut(usize) -> usize {
    let mut state = (seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    move |bound| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(state >> 33).unwrap() % bound
    }
}

/// Text that looks like base64.
pub(crate) fn noise(seed: u64, size: usize) -> Bytes {
    let letters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut next = numbers(seed);
    (0..size).map(|_| letters[next(64)]).collect()
}

/// An HTML message of about `size` bytes. All campaigns have the same repetitive markup, and the
/// headers and 24 links of varying length depend on the recipient.
pub(crate) fn newsletter(campaign: u64, recipient: u64, size: usize) -> Bytes {
    let words: Vec<_> = WORDS.split(' ').collect();
    let (mut next, mut own) = (numbers(campaign), numbers(recipient + 1000));
    let mut token = || {
        let bytes = noise(own(1 << 30) as u64, 30 + own(30));
        String::from_utf8(bytes.to_vec()).unwrap()
    };
    let mut text =
        format!("Message-ID: <{}@a.example>\r\nTo: {}@b.example\r\n\r\n", token(), token());
    for link in 0..LINKS {
        for _ in 0..size / LINKS / 400 {
            text += "<tr><td class=\"column\" align=\"left\" style=\"padding:12px 24px;font-family:\
                Helvetica,Arial,sans-serif;font-size:16px;color:#333333\"><p style=\"margin:0\">";
            (0..50).for_each(|_| write!(text, "{} ", words[next(words.len())]).unwrap());
            text += "</p></td></tr>";
        }
        let target = format!("https://click.a.example/{campaign}/{link}?u={}", token());
        write!(text, "\r\n<a href=\"{target}\" style=\"color:#0066cc\">Read more</a>").unwrap();
    }
    text.into()
}

/// Encodes text as quoted-printable, optionally after joining all its lines.
pub(crate) fn quoted(text: &[u8], is_one_line: bool) -> Bytes {
    let (mut out, mut column) = (Vec::new(), 0);
    for byte in text.iter().filter(|byte| !is_one_line || !matches!(byte, b'\r' | b'\n')) {
        let encoded = if *byte == b'=' { b"=3D" } else { std::slice::from_ref(byte) };
        if matches!(byte, b'\r' | b'\n') {
            column = 0;
        } else if column + encoded.len() > 75 {
            out.extend_from_slice(b"=\r\n");
            column = 0;
        }
        out.extend_from_slice(encoded);
        column += encoded.len();
    }
    out.into()
}
