//! Generation of the `DKIM-Signature` header field, including the choice of fields to sign.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use convoy_base::clock::Timestamp;
use convoy_message::headers::Headers;

use super::canon::{BodyHash, Canon, push_field};
use super::key::{Algorithm, Key};

const NAME: &str = "DKIM-Signature";
/// Maximum line length in characters, unless a single word is longer.
const LINE_MAX: usize = 76;

/// Fields that are always signed if present: those that RFC 6376 5.4.1 recommends, the MIME fields
/// that describe the body, and those that receivers act on only if they are signed (RFC 8058 4, RFC
/// 8460 5.3).
const ALWAYS_SIGNED: &[&str] = &[
    "from",
    "sender",
    "reply-to",
    "to",
    "cc",
    "subject",
    "date",
    "message-id",
    "in-reply-to",
    "references",
    "mime-version",
    "content-type",
    "content-transfer-encoding",
    "resent-from",
    "resent-sender",
    "resent-to",
    "resent-cc",
    "resent-date",
    "resent-message-id",
    "list-id",
    "list-help",
    "list-unsubscribe",
    "list-unsubscribe-post",
    "list-subscribe",
    "list-post",
    "list-owner",
    "list-archive",
    "feedback-id",
    "tls-report-domain",
    "tls-report-submitter",
];

/// Why a message cannot be signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// Verifiers reject signatures that do not cover the `From` field (RFC 6376 5.4).
    #[error("the message has no From field")]
    NoFrom,
    /// The header is malformed, so receivers could disagree about where the body begins.
    #[error("the header section of the message is malformed")]
    Malformed,
    /// The private-key operation failed.
    #[error("the key failed to sign")]
    Failed,
}

/// The tags of a signature, and the header fields that it covers.
#[derive(Clone, Copy, Debug)]
pub struct SignatureOptions<'a> {
    /// Tag `a`: the signing algorithm.
    pub algorithm: Algorithm,
    /// Header canonicalisation.
    pub headers_canon: Canon,
    /// Body canonicalisation.
    pub body_canon: Canon,
    /// Tag `d`: the signing domain.
    pub domain: &'a str,
    /// Tag `s`: the selector, which identifies one of the domain's keys.
    pub selector: &'a str,
    /// Tag `i`: the identity on whose behalf the message is signed, as `local@domain` or `@domain`.
    pub identity: Option<&'a str>,
    /// Tag `q`: the method for looking up the public key.
    pub query_method: Option<&'a str>,
    /// Tag `t`: the signing time.
    pub at: Option<Timestamp>,
    /// Tag `x`: the expiry time.
    pub expires_at: Option<Timestamp>,
    /// Whether to add tag `l`, the body length, which allows text to be appended to the body.
    pub limits_body: bool,
    /// Fields to sign in addition to the default ones.
    pub further_fields: &'a [String],
    /// Fields to oversign, so that adding another field of the same name breaks the signature.
    pub closed_fields: &'a [String],
}

/// A signature field that still lacks the value of `b=`.
#[derive(Clone, Debug)]
pub struct Draft {
    field: FoldedField,
    /// The data to sign: the covered fields, followed by the signature field itself.
    data: Vec<u8>,
}

/// Writes a signature field up to the value of `b=`.
///
/// # Errors
///
/// Fails if the message has no `From` field or a malformed header, since no signature could be
/// valid.
pub fn draft(
    options: &SignatureOptions<'_>,
    body: &BodyHash,
    headers: &Headers<'_>,
) -> Result<Draft, SignError> {
    if headers.count("from") == 0 {
        return Err(SignError::NoFrom);
    }
    if !headers.is_complete() {
        return Err(SignError::Malformed);
    }
    let lists = [options.further_fields, options.closed_fields];
    let covered = |name: &str| {
        let same = |known: &str| known.eq_ignore_ascii_case(name);
        ALWAYS_SIGNED.iter().any(|known| same(known))
            || lists.into_iter().flatten().any(|n| same(n))
    };
    let (mut names, mut data) = (Vec::new(), Vec::new());
    // Verifiers process fields of the same name from the bottom up (RFC 6376 5.4.2).
    for (whole, colon) in headers.fields().rev() {
        let name = str::from_utf8(&whole[..colon]).unwrap_or_default().trim_end();
        if covered(name) {
            names.push(name);
            push_field(options.headers_canon, whole, colon, &mut data);
            data.extend_from_slice(b"\r\n");
        }
    }
    // Oversigning: a name is listed in `h=` once more than the field occurs, so that adding another
    // field with that name breaks the signature.
    names.extend(options.closed_fields.iter().map(String::as_str));
    let field = text(options, body, &names);
    push_field(options.headers_canon, field.text.as_bytes(), NAME.len(), &mut data);
    Ok(Draft { field, data })
}

impl Draft {
    /// Signs the draft and returns the complete field with its final CRLF.
    ///
    /// # Errors
    ///
    /// Fails if the private-key operation fails.
    pub fn sign(self, key: &Key) -> Result<String, SignError> {
        let signature = self.signature(key)?;
        Ok(self.complete(&signature))
    }

    /// SHA-256 of the data to sign. With the same key, the same digest has the same signature.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        let digest = digest(&SHA256, &self.data);
        std::array::from_fn(|at| digest.as_ref()[at])
    }

    /// The value of `b=`, before Base64 encoding.
    ///
    /// # Errors
    ///
    /// Fails if the private-key operation fails.
    pub fn signature(&self, key: &Key) -> Result<Vec<u8>, SignError> {
        key.sign(&self.data).ok_or(SignError::Failed)
    }

    /// Adds the [signature](Self::signature), and returns the field with its final CRLF.
    #[must_use]
    pub fn complete(self, signature: &[u8]) -> String {
        let mut field = self.field;
        field.fill(&STANDARD.encode(signature));
        field.text + "\r\n"
    }
}

fn text(options: &SignatureOptions<'_>, body: &BodyHash, names: &[&str]) -> FoldedField {
    let mut field = FoldedField { text: format!("{NAME}:"), column: NAME.len() + 1 };
    let canons = format!("{}/{}", options.headers_canon.name(), options.body_canon.name());
    let time = |at: Option<Timestamp>| at.map(|at| at.as_secs().to_string());
    let tags = [
        ("v", Some("1".to_owned())),
        ("a", Some(options.algorithm.name().to_owned())),
        ("c", Some(canons)),
        ("d", Some(options.domain.to_owned())),
        ("s", Some(options.selector.to_owned())),
        ("i", options.identity.map(quoted_printable)),
        ("q", options.query_method.map(quoted_printable)),
        ("t", time(options.at)),
        ("x", time(options.expires_at)),
        ("l", options.limits_body.then(|| body.length_bytes.to_string())),
    ];
    for (tag, value) in tags {
        if let Some(value) = value {
            field.put(" ", &format!("{tag}={value};"));
        }
    }
    for (n, name) in names.iter().enumerate() {
        let end = if n + 1 == names.len() { ";" } else { ":" };
        let (separator, tag) = if n == 0 { (" ", "h=") } else { ("", "") };
        field.put(separator, &format!("{tag}{name}{end}"));
    }
    field.put(" ", &format!("bh={};", STANDARD.encode(body.hash)));
    field.put(" ", "b=");
    field
}

/// A header field under construction, folded whenever a line would become too long.
#[derive(Clone, Debug)]
struct FoldedField {
    text: String,
    column: usize,
}

impl FoldedField {
    /// Appends a word after `separator`, or on a new line if it does not fit.
    fn put(&mut self, separator: &str, word: &str) {
        if self.column + separator.len() + word.len() > LINE_MAX {
            self.fold();
        } else {
            self.text.push_str(separator);
            self.column += separator.len();
        }
        self.text.push_str(word);
        self.column += word.len();
    }

    fn fold(&mut self) {
        self.text.push_str("\r\n ");
        self.column = 1;
    }

    /// Appends ASCII text that may be folded at any position.
    fn fill(&mut self, mut text: &str) {
        // Put at least one character on the current line, because some verifiers reject a fold
        // directly after the tag name.
        let mut room = LINE_MAX.saturating_sub(self.column).max(1);
        while text.len() > room {
            let (line, rest) = text.split_at(room);
            self.text.push_str(line);
            self.fold();
            (text, room) = (rest, LINE_MAX - 1);
        }
        self.text.push_str(text);
    }
}

/// DKIM quoted-printable (RFC 6376 2.11): hex-encodes tag list delimiters and all bytes that are
/// not printable ASCII.
fn quoted_printable(text: &str) -> String {
    let plain = |byte: u8| matches!(byte, b'!'..=b'~') && !matches!(byte, b';' | b'=');
    let encode = |byte: u8| match plain(byte) {
        true => char::from(byte).to_string(),
        false => format!("={byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

/// Whether `text` is valid as a field name in the `h=` tag.
#[must_use]
pub fn is_field_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| matches!(b, b'!'..=b'~') && !matches!(b, b':' | b';'))
}
