//! Recipient redaction in accounting rows and the history (`privacy-policy`). If local parts are
//! replaced by hashes, all rows for the same recipient get the same hash.
//!
//! Redaction depends only on the stored policy and the record, so every replica writes the same
//! bytes.

use std::borrow::Cow;
use std::fmt;

use convoy_message::address::unquoted;
use convoy_message::{Record, verp};
use convoy_proto::accounting as wire;
use convoy_proto::accounting::privacy::Method;
use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use siphasher::sip::SipHasher24;

/// Minimum length of a local part for it to be redacted where it appears as a bare word in a
/// diagnostic.
const MIN_WORD_BYTES: usize = 3;

/// Columns in which every address is that of a recipient, though not necessarily this row's
/// recipient.
const RECIPIENT_COLUMNS: &[&str] = &[
    "header_To",
    "header_Cc",
    "header_Delivered-To",
    "header_X-Original-To",
    "arf_Original-Rcpt-To",
    "arf_Removal-Recipient",
];

/// Columns that hold the return path of the message that a report is about.
const RETURN_PATH_COLUMNS: &[&str] = &["orig", "header_Return-Path", "arf_Original-Mail-From"];

/// A redaction method.
pub struct Privacy(Method);

/// Never prints a key.
impl fmt::Debug for Privacy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Privacy")
    }
}

/// Redacts the values of one row.
pub struct Redactor<'a> {
    privacy: &'a Privacy,
    /// The lower-case local part and domain of each address of the recipient (`rcpt` and `orcpt`).
    names: Vec<(String, String)>,
}

impl Privacy {
    /// Applies a stored policy.
    #[must_use]
    pub fn new(policy: &wire::Privacy) -> Self {
        // If this version does not know the method, it still redacts, using a fixed text.
        Self(policy.method.clone().unwrap_or_else(|| Method::Text("redacted".to_owned())))
    }

    /// Whether different recipients can still be told apart.
    pub(crate) const fn is_hash(&self) -> bool {
        !matches!(self.0, Method::Text(_))
    }

    /// Creates the redactor for this record's row.
    pub fn redactor(&self, record: &Record) -> Redactor<'_> {
        let original = record.orcpt.split_once(';').map_or("", |(_, address)| address);
        let name = |address: &str| {
            let (local, domain) = address.rsplit_once('@').unwrap_or((address, ""));
            (local.to_ascii_lowercase(), domain.to_ascii_lowercase())
        };
        let own = [record.rcpt.as_str(), original].map(|address| name(&unquoted(address)));
        let mut names: Vec<_> = own.into();
        names.dedup();
        names.retain(|(local, _)| !local.is_empty());
        Redactor { privacy: self, names }
    }

    /// The replacement for a local part. Case is ignored, as nearly all servers ignore it, and so
    /// are unnecessary quotes.
    fn replacement(&self, local: &str) -> String {
        let local = unquoted(local).to_ascii_lowercase();
        match &self.0 {
            Method::Text(text) => text.clone(),
            Method::SiphashKey(key) => {
                let mut whole = [0; 16];
                whole.iter_mut().zip(key.iter()).for_each(|(to, from)| *to = *from);
                format!("{:016x}", SipHasher24::new_with_key(&whole).hash(local.as_bytes()))
            }
            Method::HmacSha256Key(key) => {
                let mut mac =
                    Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
                mac.update(local.as_bytes());
                HEXLOWER.encode(&mac.finalize().into_bytes())
            }
        }
    }

    pub(crate) fn address(&self, address: &str) -> String {
        match address.rsplit_once('@') {
            Some((local, domain)) => format!("{}@{domain}", self.replacement(local)),
            None => self.replacement(address),
        }
    }

    /// Redacts every address in the text.
    pub(crate) fn addresses(&self, text: &str) -> String {
        let mut redacted = String::with_capacity(text.len());
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('@') {
            let local = local_part(before);
            redacted += &before[..before.len() - local.len()];
            if !local.is_empty() {
                redacted += &self.replacement(local);
            }
            redacted.push('@');
            rest = after;
        }
        redacted + rest
    }
}

impl Redactor<'_> {
    /// Redacts the value of one column.
    pub fn redact<'v>(&self, column: &str, value: Cow<'v, str>) -> Cow<'v, str> {
        if value.is_empty() {
            return value;
        }
        Cow::Owned(match column {
            "rcpt" => self.privacy.address(&value),
            "orcpt" => match value.split_once(';') {
                Some((kind, address)) => format!("{kind};{}", self.privacy.address(address)),
                None => self.privacy.address(&value),
            },
            "dsnDiag" => self.diagnostic(&value),
            _ if RECIPIENT_COLUMNS.iter().any(|name| name.eq_ignore_ascii_case(column)) => {
                self.privacy.addresses(&value)
            }
            // A report names no one if its return path has several readings.
            _ if self.names.is_empty()
                && RETURN_PATH_COLUMNS.iter().any(|name| name.eq_ignore_ascii_case(column)) =>
            {
                let widest = verp::widest_recipient(&value).unwrap_or_default();
                let Some((local, _)) = widest.rsplit_once('@') else { return value };
                self.replace(&value, &local.to_ascii_lowercase(), |_, after| after.starts_with('='))
            }
            _ => {
                let hide = |text: String, (local, domain): &(String, String)| {
                    self.replace(&text, local, |before, after| {
                        is_followed_by_domain(before, after, domain)
                    })
                };
                self.names.iter().fold(value.into_owned(), hide)
            }
        })
    }

    /// Redacts an SMTP diagnostic. Servers echo the address they reject, or the one they forwarded
    /// to. Some give only the local part, so the text after the reply code is also searched for
    /// that.
    fn diagnostic(&self, text: &str) -> String {
        let redacted = self.privacy.addresses(text);
        let reply = redacted.find(';').map_or(redacted.as_str(), |end| &redacted[end + 1..]);
        let words = reply.trim_start_matches(|c: char| c.is_ascii_digit());
        let code = &redacted[..redacted.len() - words.len()];
        let long = self.names.iter().filter(|(local, _)| local.len() >= MIN_WORD_BYTES);
        let hide =
            |text: String, (local, _): &(String, String)| self.replace(&text, local, is_word);
        format!("{code}{}", long.fold(words.to_owned(), hide))
    }

    /// Redacts occurrences of the local part `local` in `text`. For each occurrence, `fits`
    /// receives the lower-case text before and after it, and decides whether to redact it.
    fn replace(&self, text: &str, local: &str, fits: impl Fn(&str, &str) -> bool) -> String {
        let lower = text.to_ascii_lowercase();
        let (mut redacted, mut done) = (String::with_capacity(text.len()), 0);
        for (at, _) in lower.match_indices(local) {
            let end = at + local.len();
            if fits(&lower[..at], &lower[end..]) {
                redacted += &text[done..at];
                redacted += &self.privacy.replacement(local);
                done = end;
            }
        }
        redacted + &text[done..]
    }
}

/// Whether the local part is followed by the domain, either as an address (`local@domain`) or in a
/// VERP return path (`prefix-local=domain`).
fn is_followed_by_domain(before: &str, after: &str, domain: &str) -> bool {
    let follows =
        |sign: char| after.strip_prefix(sign).is_some_and(|rest| rest.starts_with(domain));
    (at_word_start(before) && follows('@')) || (!domain.is_empty() && follows('='))
}

/// Whether the match is a whole word. It may be followed by a full stop.
fn is_word(before: &str, after: &str) -> bool {
    at_word_start(before) && !after.strip_prefix('.').unwrap_or(after).starts_with(is_word_char)
}

fn at_word_start(before: &str) -> bool {
    !before.ends_with(|c: char| is_word_char(c) || c == '.')
}

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Extracts the local part from the end of the text before an `@`. Apostrophes inside it are kept;
/// leading ones are treated as quotation marks.
fn local_part(before: &str) -> &str {
    if let Some(quoted) = before.strip_suffix('"') {
        return &before[quoted.rfind('"').unwrap_or(0)..];
    }
    let start = before.trim_end_matches(is_in_local_part).len();
    before[start..].trim_start_matches('\'')
}

fn is_in_local_part(c: char) -> bool {
    !c.is_whitespace() && !"<>()[]{}:;,\"`".contains(c)
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::Timestamp;
    use convoy_message::RecordType;

    use super::*;

    #[test]
    fn hashes_match_the_published_test_vectors() {
        // SipHash-2-4 of the bytes 0 to 7 under the key 0 to 15, from its authors' test vectors.
        let key: [u8; 16] = std::array::from_fn(|n| u8::try_from(n).unwrap());
        let input: String = (0..8u8).map(char::from).collect();
        assert_eq!(
            Privacy(Method::SiphashKey(key.to_vec().into())).replacement(&input),
            "93f5f5799a932462"
        );
        // RFC 4231, test case 2, whose input is all lower case.
        let hmac = Privacy(Method::HmacSha256Key(b"Jefe".to_vec().into()));
        assert_eq!(
            hmac.replacement("what do ya want for nothing?"),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
        assert_eq!(hmac.replacement("Ann"), hmac.replacement("ann"));
        assert_eq!(hmac.replacement("\"a..b\""), hmac.replacement("a..b"));
    }

    #[test]
    fn quoted_local_parts_are_redacted_with_their_quotes() {
        let privacy = Privacy(Method::Text("X".to_owned()));
        for rcpt in ["ann..lee@b.example", "\"ann..lee\"@b.example"] {
            let record =
                Record { rcpt: rcpt.into(), ..Record::new(RecordType::Bounce, Timestamp(0)) };
            for (column, value, expected) in [
                ("rcpt", rcpt, "X@b.example"),
                ("orig", "news-ann..lee=b.example@a.example", "news-X=b.example@a.example"),
                (
                    "dsnDiag",
                    "smtp;550 <\"Ann..Lee\"@b.example>: no ann..lee here",
                    "smtp;550 <X@b.example>: no X here",
                ),
            ] {
                let redacted = privacy.redactor(&record).redact(column, Cow::Borrowed(value));
                assert_eq!(redacted, expected, "{column} {value}");
            }
        }
    }

    #[test]
    fn a_report_that_names_nobody_hides_every_reading_of_its_return_path() {
        let privacy = Privacy(Method::Text("X".to_owned()));
        let record = Record::new(RecordType::FeedbackLoop, Timestamp(0));
        for (value, expected) in [
            ("no-reply-Ann=b.example@a.example", "no-X=b.example@a.example"),
            ("no-reply@a.example", "no-reply@a.example"),
        ] {
            assert_eq!(privacy.redactor(&record).redact("orig", Cow::Borrowed(value)), expected);
        }
    }

    #[test]
    fn rows_do_not_reveal_the_recipient() {
        let privacy = Privacy(Method::Text("X".to_owned()));
        let record = Record {
            rcpt: "Ann.Lee@b.example".into(),
            orcpt: "rfc822;info@shop.example".into(),
            ..Record::new(RecordType::Bounce, Timestamp(0))
        };
        for (column, value, expected) in [
            ("rcpt", "Ann.Lee@b.example", "X@b.example"),
            ("rcpt", "", ""),
            ("rcpt", "root", "X"),
            ("orcpt", "rfc822;info@shop.example", "rfc822;X@shop.example"),
            ("orig", "news-ann.lee=b.example@a.example", "news-X=b.example@a.example"),
            ("orig", "news_ann.lee=b.example@a.example", "news_X=b.example@a.example"),
            ("orig", "news@a.example", "news@a.example"),
            ("orig", "joann.lee@b.example", "joann.lee@b.example"),
            ("header_To", "\"Lee\" <ANN.LEE@B.example>", "\"Lee\" <X@B.example>"),
            ("header_to", "o'neil@c.example, \"a b\"@c.example", "X@c.example, X@c.example"),
            ("envId", "info", "info"),
            (
                "dsnDiag",
                "smtp;550 5.1.1 <ann.lee@b.example>: no Ann.Lee, try a@c.example",
                "smtp;550 5.1.1 <X@b.example>: no X, try X@c.example",
            ),
            ("dsnDiag", "smtp;550 unknown user ann.lee.", "smtp;550 unknown user X."),
            ("dsnDiag", "smtp;550-ann.lee is 'bob@b.example'", "smtp;550-X is 'X@b.example'"),
            ("dsnDiag", "x-pmta;ann.lee is late", "x-pmta;X is late"),
            ("dsnDiag", "smtp;550 see information", "smtp;550 see information"),
        ] {
            let redacted = privacy.redactor(&record).redact(column, Cow::Borrowed(value));
            assert_eq!(redacted, expected, "{column} {value}");
        }
    }
}
