//! TLSA records (RFC 6698 2), as values and as text.

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXUPPER_PERMISSIVE;

/// Data of a record beyond this size is not looked at, in bytes: certificates are smaller.
pub const DATA_MAX_BYTES: usize = 16 << 10;
/// Records of one name that are looked at.
pub const RECORDS_MAX: usize = 64;

/// One record. The numbers are as published; what they mean and whether they can be used is
/// decided where they are matched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tlsa {
    /// Certificate usage: 2 names an authority, 3 the server's own certificate.
    pub usage: u8,
    /// 0 is the whole certificate, 1 its public key.
    pub selector: u8,
    /// 0 is the data itself, 1 its SHA-256, 2 its SHA-512.
    pub matching: u8,
    /// Certificate association data.
    pub data: Vec<u8>,
}

/// As in a zone file: `3 1 1 1F85…`, on one line.
impl fmt::Display for Tlsa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { usage, selector, matching, data } = self;
        write!(f, "{usage} {selector} {matching} {}", HEXUPPER_PERMISSIVE.encode(data))
    }
}

/// A text that is no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a TLSA record is three numbers from 0 to 255 and data in hexadecimal digits")]
pub struct NotTlsa;

impl FromStr for Tlsa {
    type Err = NotTlsa;

    /// Reads the data of a record as a zone file has it; the digits may be in groups.
    fn from_str(text: &str) -> Result<Self, NotTlsa> {
        let mut words = text.split_ascii_whitespace();
        let mut number = || -> Option<u8> {
            let word = words.next()?;
            let digits = word.bytes().all(|b| b.is_ascii_digit());
            if digits { word.parse().ok() } else { None }
        };
        let numbers = (number(), number(), number());
        let (Some(usage), Some(selector), Some(matching)) = numbers else { return Err(NotTlsa) };
        let digits: Vec<u8> = words.flat_map(str::bytes).collect();
        if digits.is_empty() || digits.len() > 2 * DATA_MAX_BYTES {
            return Err(NotTlsa);
        }
        let data = HEXUPPER_PERMISSIVE.decode(&digits).map_err(|_| NotTlsa)?;
        Ok(Self { usage, selector, matching, data })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_written_as_they_are_read() {
        for text in ["3 1 1 1F85", "0 0 0 00", "255 255 255 ABCDEF"] {
            assert_eq!(text.parse::<Tlsa>().unwrap().to_string(), text);
        }
        let grouped: Tlsa = " 2  0 1 ab CD\t01 ".parse().unwrap();
        assert_eq!(grouped.to_string(), "2 0 1 ABCD01");
    }

    proptest::proptest! {
        #[test]
        fn any_record_survives_its_text(
            usage: u8,
            selector: u8,
            matching: u8,
            data in proptest::collection::vec(proptest::num::u8::ANY, 1..200),
        ) {
            let record = Tlsa { usage, selector, matching, data };
            proptest::prop_assert_eq!(record.to_string().parse::<Tlsa>(), Ok(record));
        }

        #[test]
        fn no_text_is_too_odd(text in ".{0,60}", numbers in "[0-9 ]{0,12}[0-9a-fA-F ]{0,40}") {
            for text in [text, numbers] {
                if let Ok(record) = text.parse::<Tlsa>() {
                    proptest::prop_assert_eq!(record.to_string().parse::<Tlsa>(), Ok(record));
                }
            }
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "3", "3 1", "3 1 1", "3 1 1 1", "3 1 1 0g", "256 1 1 00", "+3 1 1 00", "é"]
        {
            assert_eq!(text.parse::<Tlsa>(), Err(NotTlsa), "{text}");
        }
        let long = format!("3 1 0 {}", "00".repeat(DATA_MAX_BYTES + 1));
        assert_eq!(long.parse::<Tlsa>(), Err(NotTlsa));
    }
}
