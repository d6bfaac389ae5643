//! Character encodings of submitted files and request bodies: byte order marks, UTF-16, UTF-32 and
//! Windows-1252.

use std::borrow::Cow;

use mail_parser::decoders::charsets;

/// The text starts as UTF-16 or UTF-32, but is not valid in that encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the text begins as {0} but is not valid {0}")]
pub struct InvalidEncoding(&'static str);

/// Removes a byte order mark and converts UTF-16 and UTF-32 to UTF-8. Any other text is returned
/// unchanged. Without a byte order mark, the encoding is recognised by the zero bytes of the first
/// two characters, which must be ASCII.
///
/// # Errors
///
/// Fails if the text is cut off within a character or has an unpaired surrogate.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, [u8]>, InvalidEncoding> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [1..=0x7f, 0, 0, 0, ..] => utf32(bytes, u32::from_le_bytes)?,
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=0x7f, ..] => utf32(bytes, u32::from_be_bytes)?,
        [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] => return Ok(rest.into()),
        _ => return Ok(bytes.into()),
    };
    Ok(text.trim_start_matches('\u{feff}').as_bytes().to_vec().into())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, InvalidEncoding> {
    let (units, rest) = bytes.as_chunks();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    text.ok().filter(|_| rest.is_empty()).ok_or(InvalidEncoding("UTF-16"))
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Result<String, InvalidEncoding> {
    let (units, rest) = bytes.as_chunks();
    let text: Option<String> = units.iter().copied().map(unit).map(char::from_u32).collect();
    text.filter(|_| rest.is_empty()).ok_or(InvalidEncoding("UTF-32"))
}

/// Reads text as UTF-8 if it is valid, and otherwise as Windows-1252, which includes Latin-1.
#[must_use]
pub fn utf8_or_latin1(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.into(),
        Err(_) => charsets::decode(b"windows-1252", bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicode_encodings_become_utf8() {
        for text in ["\u{feff}x: ü😀", "x: ü😀"] {
            let utf32 = || text.chars().map(u32::from);
            let forms: [Vec<u8>; 5] = [
                text.into(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                utf32().flat_map(u32::to_le_bytes).collect(),
                utf32().flat_map(u32::to_be_bytes).collect(),
            ];
            for form in forms {
                assert_eq!(decode(&form).unwrap(), "x: ü😀".as_bytes(), "{form:?}");
            }
        }
        assert_eq!(decode(b"\xff\xfex\0y"), Err(InvalidEncoding("UTF-16")));
        assert_eq!(decode(b"J\xfcrgen").unwrap(), &b"J\xfcrgen"[..]);
    }

    #[test]
    fn text_that_is_not_utf8_is_windows_1252() {
        assert_eq!(utf8_or_latin1(b"J\xfcrgen \x80"), "Jürgen €");
        assert_eq!(utf8_or_latin1("Jürgen".as_bytes()), "Jürgen");
    }
}
