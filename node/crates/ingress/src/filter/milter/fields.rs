//! The header fields as a milter gets them, including those that are too long for its packets.
//!
//! libmilter closes the connection on a packet of more than 65,535 bytes, whereas Rspamd reads any
//! size, and the options do not tell them apart. A long field is therefore first sent whole. For a
//! milter that hangs up, it is then split into several fields of the same name, so that every byte
//! is scanned. The stored message is not affected.

use convoy_message::headers::Headers;

/// The maximum size of a packet's data that every milter reads.
pub(super) const MAX_DATA_BYTES: usize = 65_535;
/// The maximum size of the value in one piece of a field. It is the length to which Postfix
/// truncates a field.
const PIECE_BYTES: usize = 60_000;
/// The maximum size of the name in one piece of a field.
const PIECE_NAME_BYTES: usize = 1000;
/// The fields that list the names of the fields that they sign in a tag `h=`.
const SIGNATURES: [&[u8]; 2] = [b"dkim-signature", b"arc-message-signature"];

/// How fields that exceed [`MAX_DATA_BYTES`] are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LongFields {
    Whole,
    Split,
}

/// A field or a piece of one. The value is what follows the colon, without the final CRLF.
#[derive(Clone, Copy)]
pub(super) struct SentField<'a> {
    pub(super) name: &'a [u8],
    pub(super) value: &'a [u8],
}

impl SentField<'_> {
    /// The maximum size of its packet's data.
    pub(super) const fn data_bytes(&self) -> usize {
        self.name.len() + self.value.len() + 2
    }
}

pub(super) struct Fields<'a> {
    pub(super) all: Vec<SentField<'a>>,
    /// The names of the fields that have been split.
    split: Vec<&'a [u8]>,
}

impl<'a> Fields<'a> {
    pub(super) fn new(header: &'a [u8], long_fields: LongFields) -> Self {
        let (mut all, mut split) = (Vec::new(), Vec::new());
        for (text, colon) in Headers::parse(header).fields() {
            let (name, value) = (text[..colon].trim_ascii_end(), &text[colon + 1..]);
            let field = SentField { name, value: value.strip_suffix(b"\r\n").unwrap_or(value) };
            if long_fields == LongFields::Split && field.data_bytes() > MAX_DATA_BYTES {
                split.push(name);
                let name = &name[..name.len().min(PIECE_NAME_BYTES)];
                all.extend(pieces(field.value).into_iter().map(|value| SentField { name, value }));
            } else {
                all.push(field);
            }
        }
        Self { all, split }
    }

    /// Whether a field of this name has been split.
    pub(super) fn is_split(&self, name: &[u8]) -> bool {
        self.split.iter().any(|split| split.eq_ignore_ascii_case(name))
    }

    /// If a new field is a signature over a field that has been split, returns that field's name.
    pub(super) fn split_and_signed<'s>(&self, name: &[u8], value: &'s [u8]) -> Option<&'s [u8]> {
        SIGNATURES.iter().find(|signature| signature.eq_ignore_ascii_case(name))?;
        let names = value.split(|byte| *byte == b';').find_map(|tag| {
            tag.trim_ascii_start().strip_prefix(b"h")?.trim_ascii_start().strip_prefix(b"=")
        })?;
        names.split(|byte| *byte == b':').map(<[u8]>::trim_ascii).find(|name| self.is_split(name))
    }
}

/// Divides a value at folds, or else at spaces, or else between characters.
fn pieces(mut value: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    while value.len() > PIECE_BYTES {
        // Only the second half is searched, so that the number of pieces stays small.
        let last = |is_start: fn(&[u8]) -> bool| {
            (PIECE_BYTES / 2..=PIECE_BYTES).rev().find(|at| is_start(&value[*at..]))
        };
        let end = last(|rest| rest.starts_with(b"\r\n"))
            .or_else(|| last(|rest| rest[0] == b' '))
            .or_else(|| last(|rest| rest[0] & 0xc0 != 0x80))
            .unwrap_or(PIECE_BYTES);
        let (piece, rest) = value.split_at(end);
        pieces.push(piece);
        value = rest.strip_prefix(b"\r\n").unwrap_or(rest);
    }
    pieces.push(value);
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_fit_and_divide_no_line_word_or_character_that_is_shorter() {
        for (unit, count) in [("a@b.example,\r\n ", 9000), ("word ", 30_000), ("€", 50_001)] {
            let value = format!("x{}", unit.repeat(count));
            let pieces = pieces(value.as_bytes());
            assert_eq!(pieces.len(), 3, "{unit}");
            assert!(pieces.iter().all(|piece| piece.len() <= PIECE_BYTES));
            let texts = pieces.iter().map(|piece| std::str::from_utf8(piece).unwrap());
            assert!(texts.clone().skip(1).all(|text| text.starts_with([' ', '€'])));
            let joined = texts.collect::<String>();
            assert!(joined.replace("\r\n", "") == value.replace("\r\n", ""), "{unit}");
        }
        assert_eq!(pieces(&vec![0x80; PIECE_BYTES + 1]).last(), Some(&&[0x80][..]));
    }

    #[test]
    fn only_a_field_that_exceeds_a_packet_is_split() {
        for (name_bytes, value_bytes, expected) in [(2, 65_531, 1), (2, 65_532, 2), (70_000, 1, 1)]
        {
            let header = format!("{}:{}\r\n", "n".repeat(name_bytes), "v".repeat(value_bytes));
            let fields = Fields::new(header.as_bytes(), LongFields::Split);
            assert!(fields.all.iter().all(|field| field.data_bytes() <= MAX_DATA_BYTES));
            assert_eq!(fields.all.len(), expected);
            assert_eq!(Fields::new(header.as_bytes(), LongFields::Whole).all.len(), 1);
        }
    }
}
