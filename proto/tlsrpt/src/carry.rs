//! Encoding and decoding of TLS reports: gzip for sending, and mail, gzip or JSON for reading.

use std::io::{Read as _, Write as _};

use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::{Report, Unreadable, attachment};

/// Maximum size of an input file or message.
pub const PACKED_MAX: usize = 16 << 20;
/// Maximum size of a report's JSON after decompression. A few kilobytes of gzip can expand to
/// gigabytes.
const JSON_MAX: usize = 32 << 20;
/// The gzip magic number.
const GZIP: &[u8] = &[0x1f, 0x8b];

/// The report's JSON, compressed with gzip.
#[must_use]
pub fn pack(report: &Report) -> Vec<u8> {
    let json = report.to_json().to_string();
    let mut packer = GzEncoder::new(Vec::new(), Compression::default());
    // Writing to memory does not fail.
    let written = packer.write_all(json.as_bytes());
    debug_assert!(written.is_ok());
    packer.finish().unwrap_or_default()
}

/// Reads a report from a mail message, a gzip file or JSON, detecting the format.
///
/// # Errors
///
/// Fails if the input has none of these formats or contains no report.
pub fn open(bytes: &[u8]) -> Result<Report, Unreadable> {
    if bytes.len() > PACKED_MAX {
        return Err(Unreadable::TooLarge(PACKED_MAX));
    }
    if bytes.starts_with(GZIP) {
        return open_json(&unpack(bytes)?);
    }
    let text = bytes.trim_ascii_start();
    if text.starts_with(b"{") || text.starts_with(b"\xef\xbb\xbf{") {
        return open_json(text);
    }
    open_mail(bytes)
}

fn unpack(bytes: &[u8]) -> Result<Vec<u8>, Unreadable> {
    let mut json = Vec::new();
    let mut unpacker = MultiGzDecoder::new(bytes).take(JSON_MAX as u64 + 1);
    unpacker.read_to_end(&mut json).map_err(|error| Unreadable::Gzip(error.to_string()))?;
    if json.len() > JSON_MAX { Err(Unreadable::TooLarge(JSON_MAX)) } else { Ok(json) }
}

fn open_json(bytes: &[u8]) -> Result<Report, Unreadable> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    let value =
        serde_json::from_slice(bytes).map_err(|error| Unreadable::Json(error.to_string()))?;
    Report::from_json(&value)
}

fn open_mail(bytes: &[u8]) -> Result<Report, Unreadable> {
    let content = attachment::report_in(bytes)?;
    if content.starts_with(GZIP) { open_json(&unpack(&content)?) } else { open_json(&content) }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;
    use crate::mail::{Letter, compose};
    use crate::{Failure, PolicyReport};

    pub(crate) fn report() -> Report {
        Report {
            organization: "Sender".to_owned(),
            start: "2026-11-24T00:00:00Z".to_owned(),
            end: "2026-11-24T23:59:59Z".to_owned(),
            contact: "tls@sender.test".to_owned(),
            id: "a@sender.test".to_owned(),
            policies: vec![PolicyReport {
                kind: "sts".to_owned(),
                strings: vec!["version: STSv1".to_owned()],
                domain: "receiver.test".to_owned(),
                mx_hosts: vec!["*.receiver.test".to_owned()],
                successful: 3,
                failed: 1,
                failures: vec![Failure {
                    result: "certificate-expired".to_owned(),
                    count: 1,
                    ..Failure::default()
                }],
            }],
        }
    }

    fn mail() -> Vec<u8> {
        compose(&Letter {
            report: &report(),
            domain: "receiver.test",
            submitter: "mx.sender.test",
            from: "tls@sender.test",
            to: "reports@receiver.test",
            date: "Wed, 25 Nov 2026 00:10:00 +0000",
            start: 1_795_478_400,
            end: 1_795_564_799,
        })
    }

    #[test]
    fn mail_gzip_and_json_are_all_read() {
        let json = report().to_json().to_string();
        let with_mark = format!("\u{feff}{json}");
        let inner = mail();
        let forwarded = [
            b"Subject: Fwd\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nlook\r\n\
              --b\r\nContent-Type: message/rfc822\r\n\r\n",
            &inner[..],
            b"\r\n--b--\r\n",
        ]
        .concat();
        let forms =
            [json.as_bytes(), with_mark.as_bytes(), &pack(&report()), &inner, &forwarded[..]];
        for form in forms {
            assert_eq!(open(form).unwrap(), report());
        }
    }

    #[test]
    fn damaged_input_is_rejected() {
        let whole = pack(&report());
        assert!(matches!(open(&whole[..whole.len() / 2]), Err(Unreadable::Gzip(_))));
        assert!(matches!(open(b"{\"policies\": ["), Err(Unreadable::Json(_))));
        assert_eq!(open(b"From: a@b\r\n\r\nhello\r\n"), Err(Unreadable::NoPart));
        assert_eq!(open(b""), Err(Unreadable::NoPart));
        assert_eq!(open(&vec![b' '; PACKED_MAX + 1]), Err(Unreadable::TooLarge(PACKED_MAX)));
    }

    #[test]
    fn the_number_of_examined_parts_is_limited() {
        let messages = "Content-Type: message/rfc822\r\n\r\n".repeat(300_000);
        let multipart = "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n";
        for mail in [&messages, &multipart.repeat(300_000)] {
            assert_eq!(open(mail.as_bytes()), Err(Unreadable::TooManyParts(50)));
        }
        let head = "Content-Type: message/rfc822\r\nContent-Transfer-Encoding: base64\r\n\r\n";
        let encoded = format!("{head}{}", STANDARD.encode(&messages));
        assert_eq!(open(encoded.as_bytes()), Err(Unreadable::NoPart));
    }

    #[test]
    fn a_truncated_multipart_does_not_hide_later_parts() {
        let json = report().to_json().to_string();
        let mail = format!(
            "Content-Type: multipart/mixed; boundary=outer\n\n--outer\n\
             Content-Type: multipart/alternative; boundary=inner\n\n--inner\n\ntext\n--outer\n\
             Content-Type: application/tlsrpt+json\n\n{json}\n--outer--\n"
        );
        assert_eq!(open(mail.as_bytes()).unwrap(), report());
    }

    #[test]
    fn a_gzip_bomb_is_rejected() {
        let mut packer = GzEncoder::new(Vec::new(), Compression::best());
        packer.write_all(b"{").unwrap();
        for _ in 0..64 {
            packer.write_all(&vec![b' '; 1 << 20]).unwrap();
        }
        let bomb = packer.finish().unwrap();
        assert_eq!(open(&bomb), Err(Unreadable::TooLarge(JSON_MAX)));
    }
}
