//! Splits the words of a header field that fit into no line. The pieces are encoded words
//! (RFC 2047), which a mail program joins without a space.

use std::borrow::Cow;

use encodify::{base64, qp};
use memchr::memmem;

use super::lines::{FOLD, HEADER_BLANKS_MAX, unfolded, unlabelled_charset};
use super::parameters;
use crate::headers::{MAX_LINE_BYTES, field_name_end};

/// The standard fields whose value is free text, so that any word may be encoded (RFC 2047 5).
const TEXT_FIELDS: [&str; 4] = ["subject", "comments", "content-description", "thread-topic"];
/// Maximum length of an encoded word (RFC 2047 2).
const ENCODED_WORD_BYTES: usize = 75;
/// The decoded length at which a piece ends, once its last character is complete.
const PIECE_BYTES: usize = 36;
/// Maximum length of the name of a character set (RFC 2978 2.3).
const CHARSET_BYTES_MAX: usize = 40;
/// The escape sequence that switches ISO-2022-JP to ASCII.
const SHIFT_TO_ASCII: &[u8] = b"\x1b(B";

/// Returns `field` with its long words split, as far as its syntax allows.
pub(super) fn split(field: &[u8]) -> Cow<'_, [u8]> {
    let Some(colon) = field_name_end(field) else { return field.into() };
    let (label, value) = field.split_at(colon + 1);
    let name = String::from_utf8_lossy(label[..colon].trim_ascii_end()).to_ascii_lowercase();
    let value: Cow<'_, [u8]> = match name.as_str() {
        "content-type" | "content-disposition" => parameters::split(value).into(),
        _ => value.into(),
    };
    // Programs read the lists and the JSON in extension fields without decoding them. Such a value
    // is folded after a comma.
    let may_encode = |word: &[u8]| {
        TEXT_FIELDS.contains(&name.as_str()) || (name.starts_with("x-") && !word.contains(&b','))
    };
    let mut out = label.to_vec();
    split_words(&value, label.len(), may_encode, &mut out);
    out.into()
}

/// Writes a field's value, which begins at `column`.
fn split_words(
    mut value: &[u8],
    mut column: usize,
    may_encode: impl Fn(&[u8]) -> bool,
    out: &mut Vec<u8>,
) {
    let mut follows_encoded = false;
    while !value.is_empty() {
        let [gap, word, rest] = next_word(value);
        let indent = gap.iter().rev().take_while(|byte| **byte != b'\n').count();
        let is_long = column + indent.min(HEADER_BLANKS_MAX) + word.len() > MAX_LINE_BYTES;
        let is_encoded = is_long && may_encode(word) && EncodedWord::find(word).is_none();
        out.extend_from_slice(gap);
        if is_encoded {
            // White space between two encoded words is not displayed, so it is encoded too.
            let [next_gap, next, _] = next_word(rest);
            let before = if follows_encoded { gap } else { &[] };
            let after = if EncodedWord::parse(next).is_some() { next_gap } else { &[] };
            let text = unfolded(&[before, word, after].concat());
            write_encoded(unlabelled_charset(&text).as_bytes(), &text, out);
        } else if is_long {
            split_encoded(word, out);
        } else {
            out.extend_from_slice(word);
        }
        (value, column, follows_encoded) = (rest, 0, is_encoded || word.ends_with(b"?="));
    }
}

/// Splits `text` into its leading white space, its first word and the rest.
fn next_word(text: &[u8]) -> [&[u8]; 3] {
    let is_space = |byte: &&u8| b" \t\r\n".contains(byte);
    let (gap, rest) = text.split_at(text.iter().take_while(is_space).count());
    let (word, rest) = rest.split_at(rest.iter().take_while(|byte| !is_space(byte)).count());
    [gap, word, rest]
}

/// Writes `text` with each overlong encoded word as several, and with a fold between adjacent ones.
fn split_encoded(mut text: &[u8], out: &mut Vec<u8>) {
    while let Some((start, word)) = EncodedWord::find(text) {
        let end = start + word.length;
        if word.length > ENCODED_WORD_BYTES {
            out.extend_from_slice(&text[..start]);
            write_encoded(word.charset, &word.decoded, out);
        } else {
            out.extend_from_slice(&text[..end]);
        }
        text = &text[end..];
        if EncodedWord::parse(text).is_some() {
            out.extend_from_slice(FOLD);
        }
    }
    out.extend_from_slice(text);
}

struct EncodedWord<'a> {
    charset: &'a [u8],
    decoded: Vec<u8>,
    /// The length as it is written, with the delimiters.
    length: usize,
}

impl<'a> EncodedWord<'a> {
    /// The first encoded word in `text`, and its offset.
    fn find(text: &'a [u8]) -> Option<(usize, Self)> {
        memmem::find_iter(text, b"=?").find_map(|at| Some((at, Self::parse(&text[at..])?)))
    }

    /// The encoded word that `text` starts with.
    fn parse(text: &'a [u8]) -> Option<Self> {
        let mut parts = text.strip_prefix(b"=?")?.splitn(4, |byte| *byte == b'?');
        let (charset, encoding, encoded) = (parts.next()?, parts.next()?, parts.next()?);
        let rest = parts.next()?.strip_prefix(b"=")?;
        let decoded = match encoding {
            _ if charset.len() > CHARSET_BYTES_MAX => return None,
            b"b" | b"B" => base64::LENIENT.decode(encoded).ok()?,
            b"q" | b"Q" => qp::Q_TEXT.decode(encoded).ok()?.into_owned(),
            _ => return None,
        };
        Some(Self { charset, decoded, length: text.len() - rest.len() })
    }
}

/// Writes `text` as encoded words, one to a line. Each can be decoded by itself (RFC 2047 5).
fn write_encoded(charset: &[u8], mut text: &[u8], out: &mut Vec<u8>) {
    let is_utf8 = str::from_utf8(text).is_ok();
    let mut shift: &[u8] = &[];
    loop {
        let mut piece = shift.to_vec();
        while piece.len() < PIECE_BYTES && !text.is_empty() {
            let unit;
            (unit, text) = text.split_at(unit_length(text, is_utf8, shift).min(text.len()));
            if matches!(unit, [0x1b, _, _]) {
                shift = if unit == SHIFT_TO_ASCII { &[] } else { unit };
            }
            piece.extend_from_slice(unit);
        }
        if !shift.is_empty() {
            piece.extend_from_slice(SHIFT_TO_ASCII);
        }
        let encoded = base64::STANDARD.encode(&piece);
        out.extend_from_slice(&[b"=?", charset, b"?B?", encoded.as_bytes(), b"?="].concat());
        if text.is_empty() {
            return;
        }
        out.extend_from_slice(FOLD);
    }
}

/// The length of the character or ISO-2022-JP escape sequence that `text` starts with. `shift` is
/// the escape sequence that is in effect. Outside UTF-8, an 8-bit byte is taken to begin a pair, as
/// in the East Asian character sets. That does no harm in a single-byte set.
fn unit_length(text: &[u8], is_utf8: bool, shift: &[u8]) -> usize {
    match *text {
        [0x1b, b'$' | b'(', b'@'..=b'Z', ..] => 3,
        [lead @ 0x80..=0xff, ..] if is_utf8 => lead.leading_ones() as usize,
        [0x80..=0xff, ..] => 2,
        _ if shift.starts_with(b"\x1b$") => 2,
        _ => 1,
    }
}
