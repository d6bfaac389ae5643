//! `xtext`, the encoding of DSN parameter values (RFC 3461 4).

use std::fmt::Write;

use data_encoding::HEXUPPER;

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

    proptest! {
        #[test]
        fn encoding_round_trips(value in "\\PC{0,50}") {
            prop_assert_eq!(decode(&encode(&value)), Ok(value));
        }
    }
}
