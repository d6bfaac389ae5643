//! `xtext`, the encoding of DSN parameter values (RFC 3461 4).

use std::fmt::Write;

use data_encoding::{HEXUPPER, HEXUPPER_PERMISSIVE};

/// The input is not valid xtext, or decodes to something that cannot be printed on one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("bad xtext")]
pub struct InvalidXtext;

/// Decodes `+XX` escapes (two upper-case hexadecimal digits).
///
/// # Errors
///
/// Rejects malformed escapes, a raw `=`, and raw characters outside `!`..`~`. Also rejects values
/// that decode to control characters or invalid UTF-8, because decoded values are written into
/// headers and accounting rows.
pub fn decode(text: &str) -> Result<String, InvalidXtext> {
    let mut bytes = text.bytes();
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'+' => {
                let digits = [bytes.next(), bytes.next()].map(Option::unwrap_or_default);
                let mut byte = [0];
                HEXUPPER.decode_mut(&digits, &mut byte).map_err(|_| InvalidXtext)?;
                byte[0]
            }
            b'!'..=b'~' if byte != b'=' => byte,
            _ => return Err(InvalidXtext),
        });
    }
    let value = String::from_utf8(decoded).map_err(|_| InvalidXtext)?;
    if value.chars().any(char::is_control) { Err(InvalidXtext) } else { Ok(value) }
}

/// Like [`decode`], but also accepts lower-case digits and characters that should have been
/// escaped. Text with a `+` that starts no escape is taken literally, since its sender does not
/// encode at all.
pub(crate) fn decode_lenient(text: &str) -> Result<String, InvalidXtext> {
    let decoded = || {
        let mut pieces = text.as_bytes().split(|byte| *byte == b'+');
        let mut bytes = pieces.next()?.to_vec();
        for piece in pieces {
            let (digits, rest) = piece.split_at_checked(2)?;
            bytes.extend(HEXUPPER_PERMISSIVE.decode(digits).ok()?);
            bytes.extend(rest);
        }
        String::from_utf8(bytes).ok()
    };
    let value = decoded().unwrap_or_else(|| text.to_owned());
    if value.chars().any(char::is_control) { Err(InvalidXtext) } else { Ok(value) }
}

/// Encodes the address of an `ORCPT` parameter. The type `utf-8` has its own escapes, `\x{HEX}`,
/// which are valid with and without SMTPUTF8 (RFC 6533 3).
#[must_use]
pub fn encode_orcpt(kind: &str, address: &str) -> String {
    if !kind.eq_ignore_ascii_case("utf-8") {
        return encode(address);
    }
    let mut text = String::with_capacity(address.len());
    for (at, c) in address.char_indices() {
        // An address that arrived with escapes is stored with them.
        let is_escape = address[at..].starts_with("\\x{");
        if is_escape || (c.is_ascii_graphic() && !matches!(c, '+' | '=' | '\\')) {
            text.push(c);
        } else {
            write!(text, "\\x{{{:X}}}", u32::from(c)).expect("writing to a string cannot fail");
        }
    }
    text
}

/// Encodes a value for use in an ESMTP parameter.
#[must_use]
pub fn encode(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for byte in value.bytes() {
        match byte {
            b'!'..=b'~' if byte != b'+' && byte != b'=' => text.push(char::from(byte)),
            _ => write!(text, "+{byte:02X}").expect("writing to a string cannot fail"),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decodes_valid_xtext_and_rejects_invalid_xtext() {
        fn check(text: &str, expected: Option<&str>) {
            assert_eq!(decode(text).ok().as_deref(), expected, "{text:?}");
        }
        check("QQ314159", Some("QQ314159"));
        check("a+2Bb+3Dc", Some("a+b=c"));
        check("a+20b", Some("a b"));
        check("gr+C3+BCn", Some("grün"));
        check("", Some(""));
        check("a+2", None);
        check("a+2b", None);
        check("a+", None);
        check("a=b", None);
        check("a b", None);
        check("a+0D+0Ab", None);
        check("+FF", None);
    }

    #[test]
    fn an_original_recipient_is_encoded_according_to_its_type() {
        assert_eq!(encode_orcpt("rfc822", "a+b@c.d"), "a+2Bb@c.d");
        assert_eq!(encode_orcpt("UTF-8", "zoë+b@c.d"), r"zo\x{EB}\x{2B}b@c.d");
        assert_eq!(encode_orcpt("utf-8", r"zo\x{EB}@c.d"), r"zo\x{EB}@c.d");
    }

    proptest! {
        #[test]
        fn encoding_round_trips(value in "\\PC{0,50}") {
            prop_assert_eq!(decode(&encode(&value)), Ok(value));
        }
    }
}
