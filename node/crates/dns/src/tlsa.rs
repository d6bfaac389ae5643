//! TLSA records (RFC 6698 2), as values and as text.

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXUPPER_PERMISSIVE;

/// The maximum size of a record's data, in bytes. Larger records are ignored, since real
/// certificates are smaller.
pub const DATA_MAX_BYTES: usize = 16 << 10;
/// The maximum number of records per name that are considered.
pub const RECORDS_MAX: usize = 64;

/// One TLSA record. The numbers are as published; the code that matches certificates interprets
/// them and decides whether the record is usable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tlsa {
    /// The certificate usage: 2 (DANE-TA) is a CA, 3 (DANE-EE) is the server's own certificate.
    pub usage: u8,
    /// The selector: 0 is the whole certificate, 1 is its public key.
    pub selector: u8,
    /// The matching type: 0 is the data itself, 1 is its SHA-256, 2 is its SHA-512.
    pub matching: u8,
    /// Certificate association data.
    pub data: Vec<u8>,
}

/// Formats the record on one line, as in a zone file: `3 1 1 1F85…`.
impl fmt::Display for Tlsa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { usage, selector, matching, data } = self;
        write!(f, "{usage} {selector} {matching} {}", HEXUPPER_PERMISSIVE.encode(data))
    }
}

/// The text is not a valid TLSA record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a TLSA record is three numbers from 0 to 255 and data in hexadecimal digits")]
pub struct ParseTlsaError;

impl FromStr for Tlsa {
    type Err = ParseTlsaError;

    /// Parses a record in zone file format. The hexadecimal digits may be split into groups.
    fn from_str(text: &str) -> Result<Self, ParseTlsaError> {
        let mut words = text.split_ascii_whitespace();
        let mut number = || -> Option<u8> {
            let word = words.next()?;
            let digits = word.bytes().all(|b| b.is_ascii_digit());
            if digits { word.parse().ok() } else { None }
        };
        let numbers = (number(), number(), number());
        let (Some(usage), Some(selector), Some(matching)) = numbers else {
            return Err(ParseTlsaError);
        };
        let digits: Vec<u8> = words.flat_map(str::bytes).collect();
        if digits.is_empty() || digits.len() > 2 * DATA_MAX_BYTES {
            return Err(ParseTlsaError);
        }
        let data = HEXUPPER_PERMISSIVE.decode(&digits).map_err(|_| ParseTlsaError)?;
        Ok(Self { usage, selector, matching, data })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_through_text() {
        for text in ["3 1 1 1F85", "0 0 0 00", "255 255 255 ABCDEF"] {
            assert_eq!(text.parse::<Tlsa>().unwrap().to_string(), text);
        }
        let grouped: Tlsa = " 2  0 1 ab CD\t01 ".parse().unwrap();
        assert_eq!(grouped.to_string(), "2 0 1 ABCD01");
    }

    proptest::proptest! {
        #[test]
        fn any_record_round_trips_through_text(
            usage: u8,
            selector: u8,
            matching: u8,
            data in proptest::collection::vec(proptest::num::u8::ANY, 1..200),
        ) {
            let record = Tlsa { usage, selector, matching, data };
            proptest::prop_assert_eq!(record.to_string().parse::<Tlsa>(), Ok(record));
        }

        #[test]
        fn any_text_is_rejected_or_round_trips(text in ".{0,60}", numbers in "[0-9 ]{0,12}[0-9a-fA-F ]{0,40}") {
            for text in [text, numbers] {
                if let Ok(record) = text.parse::<Tlsa>() {
                    proptest::prop_assert_eq!(record.to_string().parse::<Tlsa>(), Ok(record));
                }
            }
        }
    }

    #[test]
    fn malformed_text_is_rejected() {
        for text in ["", "3", "3 1", "3 1 1", "3 1 1 1", "3 1 1 0g", "256 1 1 00", "+3 1 1 00", "é"]
        {
            assert_eq!(text.parse::<Tlsa>(), Err(ParseTlsaError), "{text}");
        }
        let long = format!("3 1 0 {}", "00".repeat(DATA_MAX_BYTES + 1));
        assert_eq!(long.parse::<Tlsa>(), Err(ParseTlsaError));
    }
}
