//! DNS records in the syntax of zone files (RFC 1035 5.1).

/// Maximum length in bytes of one string of a TXT record (RFC 1035 3.3.14).
const TEXT_MAX: usize = 255;

/// Formats a TXT record as a zone file line.
#[must_use]
pub fn zone_line(name: &str, record: &str) -> String {
    let texts = record.as_bytes().chunks(TEXT_MAX);
    let texts: Vec<_> =
        texts.map(|text| format!("\"{}\"", String::from_utf8_lossy(text))).collect();
    format!("{name}. IN TXT ( {} )", texts.join(" "))
}
