//! Estimates the memory that a request will take, before it is parsed. Performs no I/O.
//!
//! Templates can take more than the request shows; `template::memory` accounts for that.

use convoy_config::text::decode_message;
use memchr::memchr;

/// Maximum number of JSON values in a request. An object counts as several.
const MAX_VALUES: usize = 2_000_000;
const VALUES_PER_OBJECT: usize = 8;
/// A text is in memory as a parsed string, as a MIME part, and twice as a message.
const COPIES: u64 = 4;
/// The memory of a parsed value, with its name and without its text.
const VALUE_BYTES: u64 = 96;
/// The memory of a recipient's addresses and merge variables.
const RECIPIENT_BYTES: u64 = 2048;

/// The punctuation of JSON text outside its strings.
#[derive(Debug, Default, PartialEq, Eq)]
struct Marks {
    /// Commas and the starts of arrays.
    items: usize,
    objects: usize,
}

impl Marks {
    fn count(mut json: &[u8]) -> Self {
        let mut marks = Self::default();
        while let Some(byte) = json.split_off_first() {
            match byte {
                b',' | b'[' => marks.items += 1,
                b'{' => marks.objects += 1,
                b'"' => loop {
                    let Some(at) = memchr(b'"', json) else { return marks };
                    let escapes = json[..at].iter().rev().take_while(|it| **it == b'\\').count();
                    json = &json[at + 1..];
                    if escapes.is_multiple_of(2) {
                        break;
                    }
                },
                _ => {}
            }
        }
        marks
    }

    fn check(&self) -> Result<(), String> {
        if self.items + self.objects * VALUES_PER_OBJECT > MAX_VALUES {
            return Err(format!("the request has more than {MAX_VALUES} JSON values"));
        }
        Ok(())
    }
}

/// Rejects UTF-8 JSON text that has too many values.
pub(super) fn check_values(json: &[u8]) -> Result<(), String> {
    // Counting the marks in strings too is much faster, and nearly always enough.
    let count = |byte| memchr::memchr_iter(byte, json).count();
    let most = Marks { items: count(b',') + count(b'['), objects: count(b'{') };
    most.check().or_else(|_| Marks::count(json).check())
}

/// The least that a request body of this length takes.
pub(super) const fn of_text(length: u64) -> u64 {
    COPIES * length
}

pub(super) const fn of_recipients(count: usize) -> u64 {
    RECIPIENT_BYTES * count as u64
}

/// The memory for a complete request body, which may have `max_recipients`.
///
/// # Errors
///
/// Fails if the request cannot be valid.
pub(super) fn of_request(body: &[u8], max_recipients: usize) -> Result<u64, String> {
    let json = decode_message(body).map_err(|error| error.to_string())?;
    let marks = Marks::count(&json);
    marks.check()?;
    let text = of_text(json.len().max(body.len()) as u64);
    let values = VALUE_BYTES * (marks.items + marks.objects) as u64;
    // Any object may be a recipient.
    Ok(text + values + of_recipients(marks.objects.min(max_recipients)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_marks_outside_strings_count() {
        for (json, items, objects) in [
            (r#"{"a": [1, {}], "b": []}"#, 4, 2),
            (r#"["{[,\"{", "\\", {}]"#, 3, 1),
            (r#"["{,"#, 1, 0),
        ] {
            assert_eq!(Marks::count(json.as_bytes()), Marks { items, objects }, "{json}");
        }
    }

    #[test]
    fn small_values_cost_more_than_their_text_in_any_encoding() {
        let json = format!("[{}]", [r#"{"n":"Ģ"}"#; 1000].join(","));
        let utf16: Vec<u8> =
            format!("\u{feff}{json}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for body in [json.as_bytes(), &utf16] {
            let expected = of_text(body.len() as u64) + 2000 * VALUE_BYTES + of_recipients(10);
            assert_eq!(of_request(body, 10), Ok(expected));
        }
    }
}
