//! Decodes the encoded words (RFC 2047) in the value of a header field, and leaves its other text
//! as it is.

use encodify::{base64, qp};
use mail_parser::decoders::charsets;

/// Returns an unfolded value without encoded words. For each run of adjacent words, `write` gets
/// the result so far and the run's text. Bytes in an unknown charset become U+FFFD.
pub fn decode(value: &str, mut write: impl FnMut(&mut String, &str)) -> String {
    let (mut decoded, mut rest) = (String::new(), value);
    while let Some(start) = rest.find("=?") {
        decoded.push_str(&rest[..start]);
        let Some((mut run, after)) = word(&rest[start..]) else {
            decoded.push('=');
            rest = &rest[start + 1..];
            continue;
        };
        rest = after;
        // White space between two words is not part of the text (RFC 2047 6.2).
        while let Some((text, after)) = word(rest.trim_start()) {
            run.push_str(&text);
            rest = after;
        }
        write(&mut decoded, &run);
    }
    decoded + rest
}

/// Decodes the word at the start of `text`, and returns it with the text after it. Some clients do
/// not split long words, which `encodify::rfc2047` would refuse.
fn word(text: &str) -> Option<(String, &str)> {
    let mut fields = text.strip_prefix("=?")?.splitn(4, '?');
    let (label, encoding, payload) = (fields.next()?, fields.next()?, fields.next()?);
    let after = fields.next()?.strip_prefix('=')?;
    // A language may follow the charset (RFC 2231 5).
    let charset = label.split('*').next().filter(|charset| !charset.is_empty())?;
    let bytes = match encoding {
        "B" | "b" => base64::LENIENT.decode(payload).ok()?,
        "Q" | "q" => qp::Q_TEXT.decode(payload).ok()?.into_owned(),
        _ => return None,
    };
    Some((charsets::decode(charset.as_bytes(), &bytes).into_owned(), after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_words_are_one_run_and_other_text_stays() {
        for (value, expected) in [
            ("a =?utf-8?Q?Zo=C3=AB_?=  =?iso-8859-1?b?9g==?= <b>", "a [Zoë ö] <b>"),
            ("=?utf-8?q?a?=,=?utf-8?q?=3Cb?=", "[a],[<b]"),
            (&format!("=?utf-8?q?{}?=", "a".repeat(2000)), &format!("[{}]", "a".repeat(2000))),
            ("a=?b =?utf-8?x?c?= é=?", "a=?b =?utf-8?x?c?= é=?"),
        ] {
            assert_eq!(decode(value, |text, run| text.extend(["[", run, "]"])), expected);
        }
    }
}
