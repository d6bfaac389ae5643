//! DKIM key records in the DNS (RFC 6376 3.6.1): generating them and checking published ones.

use base64::engine::general_purpose::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};

use super::key::{Algorithm, Key};

/// Upper bound on the size of the `SubjectPublicKeyInfo` wrapper around a bare RSA public key.
const SPKI_WRAPPER_BYTES: usize = 32;
/// The quotes and the escape character of a zone file, and the quotes of a word processor.
const ZONE_SYNTAX: [char; 4] = ['"', '\\', '\u{201c}', '\u{201d}'];

/// The decoder for the base64 of keys and signatures, in which padding is optional (RFC 6376 2.10).
pub(super) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The text of the DNS record to publish for a key.
#[must_use]
pub fn record(key: &Key) -> String {
    let public = STANDARD.encode(key.public().unwrap_or_default());
    format!("v=DKIM1; k={}; p={public}", kind(key))
}

const fn kind(key: &Key) -> &'static str {
    match key.algorithm() {
        Algorithm::RsaSha256 => "rsa",
        Algorithm::Ed25519Sha256 => "ed25519",
    }
}

/// Parses the tag list of a record or signature, removing white space from the values (RFC 6376
/// 3.2).
pub(super) fn tags(text: &str) -> Vec<(&str, String)> {
    let tags = text.split(';').filter_map(|tag| tag.split_once('='));
    tags.map(|(name, value)| (name.trim(), value.split_whitespace().collect())).collect()
}

/// Lists the problems that would stop receivers from verifying signatures of `key` with the
/// `published` records. A key that signs TLS reports may be restricted to that service (RFC 8460
/// 3).
#[must_use]
pub fn record_problems(key: &Key, published: &[String], signs_reports: bool) -> Vec<String> {
    published_problems(&record(key), published, signs_reports)
}

/// Like [`record_problems`], for a key of which only the [`record`] is known.
#[must_use]
pub fn published_problems(ours: &str, published: &[String], signs_reports: bool) -> Vec<String> {
    match published {
        [] => vec!["there is no such record".to_owned()],
        [record] if has_zone_syntax(record) => {
            let cause = "the published value contains the quotes or backslashes of a zone file, so \
                         receivers cannot read it: in a web form, enter it without them";
            let others = problems_of(ours, &without_zone_syntax(record), signs_reports);
            [cause.to_owned()].into_iter().chain(others).collect()
        }
        [record] => problems_of(ours, record, signs_reports),
        pieces if are_pieces(ours, pieces) => vec![format!(
            "the key is split over {} TXT records, which receivers do not join: publish its \
             strings as one record",
            pieces.len()
        )],
        more => {
            vec![format!("there are {} records, and receivers may use any of them", more.len())]
        }
    }
}

/// Whether a record has quotes or backslashes outside its note, as after pasting it into a form.
fn has_zone_syntax(record: &str) -> bool {
    let mut tags = record.split(';').filter(|tag| !tag.trim_start().starts_with("n="));
    tags.any(|tag| tag.contains(ZONE_SYNTAX))
}

fn without_zone_syntax(record: &str) -> String {
    record.replace(ZONE_SYNTAX, "").replace(['(', ')'], "")
}

/// Whether no record has our whole key, and one is a bare piece of it.
fn are_pieces(ours: &str, records: &[String]) -> bool {
    let key = ours.split_once("p=").map_or(ours, |(_, key)| key);
    let bare = |record: &String| without_zone_syntax(record).replace([' ', ';'], "");
    let mut texts = records.iter().map(bare);
    texts.clone().all(|text| !text.contains(key))
        && texts.any(|text| !text.is_empty() && key.contains(&text))
}

fn problems_of(ours: &str, record: &str, signs_reports: bool) -> Vec<String> {
    let ours = tags(ours);
    let own = |name| ours.iter().find(|(n, _)| *n == name).map_or("", |(_, value)| value.as_str());
    let tags = tags(record);
    let tag = |name: &'static str| {
        let found = tags.iter().find(|(n, _)| *n == name);
        found.map(|(_, value)| value.as_str())
    };
    let lists = |name: &'static str, wanted: &[&str]| {
        tag(name).is_none_or(|list| list.split(':').any(|item| wanted.contains(&item)))
    };
    let mut faults = Vec::new();
    let mut check = |good: bool, fault: &str| {
        if !good {
            faults.push(fault.to_owned());
        }
    };
    let value = tag("p");
    let public = BASE64.decode(own("p")).unwrap_or_default();
    // Some domains publish a bare RSA key without the `SubjectPublicKeyInfo` wrapper. Receivers
    // accept that, so it also counts as a match.
    let same = |found: Vec<u8>| {
        public.ends_with(&found) && found.len() + SPKI_WRAPPER_BYTES > public.len()
    };
    let is_ours = value.and_then(|text| BASE64.decode(text).ok()).is_some_and(same);
    check(
        tag("v").is_none_or(|version| version == "DKIM1"),
        "the record does not begin with v=DKIM1",
    );
    check(value != Some(""), "the key is revoked: p is empty");
    check(value == Some("") || is_ours, "the published key does not match the private key");
    check(tag("k").unwrap_or("rsa") == own("k"), "the k= tag names a different key type");
    check(lists("h", &["sha256"]), "the h= tag does not allow sha256");
    let allows_mail = lists("s", &["*", "email"]) || signs_reports && lists("s", &["tlsrpt"]);
    check(allows_mail, "the s= tag does not allow email");
    let is_test = tag("t").is_some_and(|flags| flags.split(':').any(|flag| flag == "y"));
    check(!is_test, "t=y marks the key as in testing, so receivers ignore valid signatures");
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_was_pasted_wrongly_is_not_taken_for_another_key() {
        let (start, end) =
            ("v=DKIM1; k=ed25519; p=11qYAYKxCrfVS/7TyWQH", "Og7hcvPapiMlrwIaaPcHURo=");
        let ours = format!("{start}{end}");
        for (published, expected) in [
            (vec![format!("{start} {end}; n=\"ours\"")], &[][..]),
            (vec![format!("\"{ours}\"")], &["quotes"]),
            (vec![format!("\"{ours};\"")], &["quotes"]),
            (vec![format!("{start}\" \"{end}")], &["quotes"]),
            (vec![format!("( \"{start}\" \"{end}\" )")], &["quotes"]),
            (vec![ours.replace(';', "\\;")], &["quotes"]),
            (vec![format!("\"{}\"", ours.replace("11q", "22q"))], &["quotes", "does not match"]),
            (vec![end.to_owned(), start.to_owned()], &["split over 2"]),
            (vec![ours.clone(), "v=DKIM1; p=".to_owned()], &["any of them"]),
        ] {
            let found = published_problems(&ours, &published, false);
            assert_eq!(found.len(), expected.len(), "{published:?}: {found:?}");
            assert!(found.iter().zip(expected).all(|(all, part)| all.contains(part)), "{found:?}");
        }
    }
}
