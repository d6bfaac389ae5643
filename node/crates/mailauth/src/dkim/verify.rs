//! DKIM verification (RFC 6376 6), limited to the algorithms that are still considered secure (RFC
//! 8301, RFC 8463).

use std::collections::{HashMap, HashSet};

use aws_lc_rs::digest::{Context, SHA256, digest};
use aws_lc_rs::signature::{
    ED25519, RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY, UnparsedPublicKey,
};
use base64::Engine as _;
use convoy_base::clock::Timestamp;
use convoy_message::headers::Headers;

use super::canon::{Canon, canonical_body, push_field};
use super::field::is_field_name;
use super::key::Algorithm;
use super::record::{BASE64, tags};
use crate::auth_results::{AuthCheckResult, Verdict};

const NAME: &str = "DKIM-Signature";
/// Maximum number of signatures to verify per message. Even mail that has passed through mailing
/// lists and forwarders has only three or four.
const SIGNATURES_MAX: usize = 8;
/// Number of leading characters of `b=` that identify a signature in `header.b` (RFC 6008).
const HEADER_B_CHARS: usize = 8;

/// The TXT records found for a signature's key, or the result to report if the lookup failed.
pub type Keys = Result<Vec<String>, AuthCheckResult>;

/// A parsed `DKIM-Signature` field.
#[derive(Clone, Debug)]
pub struct Signature {
    /// Index of the field, counted from the top of the header.
    field_index: usize,
    /// Tag `d`: the signing domain. Empty if it is missing or invalid.
    pub domain: String,
    /// Tag `s`: the selector.
    pub selector: String,
    /// The first characters of tag `b`, which identify the signature in `Authentication-Results`.
    pub shown: String,
    /// The validated tags, or the reason why the signature is invalid regardless of the key.
    validated: Result<SignatureTags, AuthCheckResult>,
}

/// The validated tags of a signature.
#[derive(Clone, Debug)]
struct SignatureTags {
    algorithm: Algorithm,
    headers_canon: Canon,
    body_canon: Canon,
    /// Domain of tag `i`.
    identity: String,
    /// Names of the signed header fields, in lower case.
    fields: Vec<String>,
    body_hash: Vec<u8>,
    /// Tag `l`: the number of bytes of the canonical body that are signed. `None` means all.
    limit_bytes: Option<u64>,
    expires_at_s: Option<u64>,
    signature: Vec<u8>,
}

/// Maximum size of a signature field. Even the longest keys and field lists need only a few
/// thousand bytes.
const FIELD_MAX_BYTES: usize = 16 << 10;

/// Parses the signatures of a message, from the top of the header.
#[must_use]
pub fn signatures(headers: &Headers<'_>) -> Vec<Signature> {
    let is_signature = |whole: &[u8], colon: usize| {
        whole[..colon].trim_ascii_end().eq_ignore_ascii_case(NAME.as_bytes())
    };
    let fields = headers.fields().enumerate();
    let found = fields.filter(|(_, (whole, colon))| is_signature(whole, *colon));
    let read = |(at, (whole, colon)): (usize, (&[u8], usize))| {
        if whole.len() > FIELD_MAX_BYTES {
            return Signature::unreadable(at);
        }
        Signature::read(at, &String::from_utf8_lossy(&whole[colon + 1..]))
    };
    found.take(SIGNATURES_MAX).map(read).collect()
}

/// The `d=` tags of a message's signatures, in lower case. The signatures are not validated.
#[must_use]
pub fn signing_domains(headers: &Headers<'_>) -> Vec<String> {
    let domain = |value: String| {
        let mut tags = value.split(';').filter_map(|tag| tag.split_once('='));
        let domain = tags.find(|(name, _)| name.trim() == "d")?.1.trim();
        is_name(domain).then(|| domain.to_ascii_lowercase())
    };
    headers.all(NAME).take(SIGNATURES_MAX).filter_map(domain).collect()
}

/// The domains of the signatures that break if the message `before` is changed into `after`. No key
/// is looked up, so a signature counts as intact if its body hash is correct.
#[must_use]
pub fn broken_signatures(before: &[u8], after: &[u8]) -> Vec<String> {
    let (old, new) = (Headers::parse(before), Headers::parse(after));
    let (old_body, new_body) = (&before[old.body_offset()..], &after[new.body_offset()..]);
    let broken = signatures(&old).into_iter().zip(signatures(&new)).filter(|(was, is)| {
        let signed = was.signed_data(&old, old_body);
        signed.is_some() && signed != is.signed_data(&new, new_body)
    });
    broken.map(|(was, _)| was.domain).collect()
}

impl Signature {
    /// The data that the key signs. Returns `None` if the tags or the body hash are wrong.
    fn signed_data(&self, headers: &Headers<'_>, body: &[u8]) -> Option<Vec<u8>> {
        let tags = self.validated.as_ref().ok()?;
        let hash = body_hash(tags.body_canon, body, tags.limit_bytes)?;
        (hash == tags.body_hash).then(|| tags.signed_header(headers, self.field_index))
    }

    fn unreadable(at: usize) -> Self {
        let [domain, selector, shown] = Default::default();
        let claim = Err(AuthCheckResult::new(Verdict::Neutral, "it is too long"));
        Self { field_index: at, domain, selector, shown, validated: claim }
    }

    fn read(at: usize, text: &str) -> Self {
        let tags = tags(text);
        let value = |name: &str| tags.iter().find(|(n, _)| *n == name).map(|(_, v)| v.as_str());
        let own = |name: &str| value(name).filter(|v| is_name(v)).unwrap_or_default().to_owned();
        let shown = value("b").unwrap_or_default().chars().take(HEADER_B_CHARS).collect();
        let claim = SignatureTags::read(&tags);
        Self {
            field_index: at,
            domain: own("d").to_ascii_lowercase(),
            selector: own("s"),
            shown,
            validated: claim,
        }
    }

    /// Whether the signature covers a header field, whose name is given in lower case.
    #[must_use]
    pub fn covers(&self, field: &str) -> bool {
        self.validated.as_ref().is_ok_and(|tags| tags.fields.iter().any(|name| name == field))
    }

    /// The algorithm. Returns `None` if the signature is invalid regardless of the key.
    #[must_use]
    pub fn algorithm(&self) -> Option<Algorithm> {
        self.validated.as_ref().ok().map(|tags| tags.algorithm)
    }

    /// The DNS name of the key record. Returns `None` if the signature is invalid regardless of the
    /// key.
    #[must_use]
    pub fn record_name(&self) -> Option<String> {
        let is_readable = self.validated.is_ok();
        is_readable.then(|| format!("{}._domainkey.{}", self.selector, self.domain))
    }
}

impl SignatureTags {
    fn read(tags: &[(&str, String)]) -> Result<Self, AuthCheckResult> {
        let neutral = |why: &str| AuthCheckResult::new(Verdict::Neutral, why);
        let value = |name: &str| tags.iter().find(|(n, _)| *n == name).map(|(_, v)| v.as_str());
        let needed = |name: &str| value(name).ok_or_else(|| neutral(&format!("no tag {name}")));
        let bytes = |name: &str| {
            let decoded = BASE64.decode(needed(name)?);
            decoded.map_err(|_| neutral(&format!("tag {name} is no Base64")))
        };
        let number = |name: &str| {
            let number = value(name).map(str::parse::<u64>).transpose();
            number.map_err(|_| neutral(&format!("tag {name} is no number")))
        };
        // Reject duplicate tags: another verifier might use the other value.
        let mut names = HashSet::new();
        if !tags.iter().all(|(name, _)| names.insert(*name)) {
            return Err(neutral("a tag stands twice"));
        }
        if needed("v")? != "1" {
            return Err(neutral("unknown version"));
        }
        let algorithm = match needed("a")?.to_ascii_lowercase().as_str() {
            "rsa-sha256" => Algorithm::RsaSha256,
            "ed25519-sha256" => Algorithm::Ed25519Sha256,
            "rsa-sha1" => {
                return Err(AuthCheckResult::new(Verdict::Policy, "rsa-sha1 proves nothing"));
            }
            _ => return Err(neutral("unknown algorithm")),
        };
        let (domain, selector) = (needed("d")?.to_ascii_lowercase(), needed("s")?);
        if !is_name(&domain) || !is_name(selector) {
            return Err(neutral("bad domain or selector"));
        }
        let identity = value("i").and_then(|text| text.rsplit_once('@')).map(|(_, domain)| domain);
        let identity = identity.map_or_else(|| domain.clone(), str::to_ascii_lowercase);
        let above = identity.strip_suffix(domain.as_str());
        if above.is_none_or(|above| !above.is_empty() && !above.ends_with('.')) {
            return Err(AuthCheckResult::new(Verdict::PermError, "tag i is outside the domain"));
        }
        if value("q").is_some_and(|methods| !methods.split(':').any(|one| one == "dns/txt")) {
            return Err(neutral("unknown way to the key"));
        }
        let fields: Vec<String> =
            needed("h")?.split(':').map(|name| name.trim().to_ascii_lowercase()).collect();
        if !fields.iter().all(|name| is_field_name(name)) {
            return Err(neutral("bad list of fields"));
        }
        if !fields.iter().any(|name| name == "from") {
            return Err(AuthCheckResult::new(Verdict::PermError, "the author is not signed"));
        }
        let (headers_canon, body_canon) =
            canons(value("c")).ok_or_else(|| neutral("unknown canonical form"))?;
        Ok(Self {
            algorithm,
            headers_canon,
            body_canon,
            identity,
            fields,
            body_hash: bytes("bh")?,
            limit_bytes: number("l")?,
            expires_at_s: number("x")?,
            signature: bytes("b")?,
        })
    }

    /// Builds the signed header data: the covered fields, bottom-up for each name, then the
    /// signature field itself without the value of `b=` (RFC 6376 3.7, 5.4.2).
    fn signed_header(&self, headers: &Headers<'_>, own: usize) -> Vec<u8> {
        let mut places: HashMap<&str, Vec<(&[u8], usize)>> = HashMap::new();
        for name in &self.fields {
            places.entry(name.as_str()).or_default();
        }
        let (mut data, mut own_field) = (Vec::new(), None);
        for (at, (whole, colon)) in headers.fields().enumerate() {
            let name = String::from_utf8_lossy(whole[..colon].trim_ascii_end());
            if at == own {
                own_field = Some((without_signature(whole, colon), colon));
            } else if let Some(places) = places.get_mut(name.to_ascii_lowercase().as_str()) {
                places.push((whole, colon));
            }
        }
        for name in &self.fields {
            if let Some((whole, colon)) = places.get_mut(name.as_str()).and_then(Vec::pop) {
                push_field(self.headers_canon, whole, colon, &mut data);
                data.extend_from_slice(b"\r\n");
            }
        }
        if let Some((field, colon)) = own_field {
            push_field(self.headers_canon, &field, colon, &mut data);
        }
        data
    }
}

/// Verifies signatures and returns one result for each. `body` starts after the blank line.
#[must_use]
pub fn verify(
    headers: &Headers<'_>,
    body: &[u8],
    signatures: &[(Signature, Keys)],
    now: Timestamp,
) -> Vec<AuthCheckResult> {
    let mut hashes = Vec::new();
    let verdict = |(signature, keys): &(Signature, Keys)| {
        let result = verify_one(headers, body, signature, keys, now, &mut hashes);
        result.err().unwrap_or_else(|| Verdict::Pass.into())
    };
    signatures.iter().map(verdict).collect()
}

/// Cache of body hashes, keyed by canonicalisation and length limit. The hash is `None` if the body
/// is shorter than the limit.
type BodyHashCache = Vec<((Canon, Option<u64>), Option<Vec<u8>>)>;

fn verify_one(
    headers: &Headers<'_>,
    body: &[u8],
    signature: &Signature,
    keys: &Keys,
    now: Timestamp,
    hashes: &mut BodyHashCache,
) -> Result<(), AuthCheckResult> {
    let claim = signature.validated.as_ref().map_err(Clone::clone)?;
    let bad = |why: &str| AuthCheckResult::new(Verdict::Fail, why);
    // If the header is malformed, other software may see different fields from those that were
    // signed.
    if !headers.is_complete() {
        return Err(AuthCheckResult::new(Verdict::PermError, "the header is malformed"));
    }
    if claim.expires_at_s.is_some_and(|at| at < now.as_secs()) {
        return Err(bad("the signature has expired"));
    }
    let texts = keys.as_ref().map_err(Clone::clone)?;
    let key = public_key(texts, claim, &signature.domain)
        .map_err(|why| AuthCheckResult::new(Verdict::PermError, why))?;
    let of = (claim.body_canon, claim.limit_bytes);
    let known = hashes.iter().find(|(known, _)| *known == of).map(|(_, hash)| hash.clone());
    let hash = known.unwrap_or_else(|| {
        let hash = body_hash(of.0, body, of.1);
        hashes.push((of, hash.clone()));
        hash
    });
    if hash.as_ref() != Some(&claim.body_hash) {
        return Err(bad("the body was changed"));
    }
    let data = claim.signed_header(headers, signature.field_index);
    let verified = match claim.algorithm {
        Algorithm::RsaSha256 => {
            let algorithm = &RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY;
            UnparsedPublicKey::new(algorithm, key).verify(&data, &claim.signature)
        }
        Algorithm::Ed25519Sha256 => {
            let hash = digest(&SHA256, &data);
            UnparsedPublicKey::new(&ED25519, key).verify(hash.as_ref(), &claim.signature)
        }
    };
    verified.map_err(|_| bad("the signature does not fit header and key"))
}

/// SHA-256 of the canonical body, up to `limit_bytes`. Returns `None` if the body is shorter than
/// the limit.
fn body_hash(canon: Canon, body: &[u8], limit_bytes: Option<u64>) -> Option<Vec<u8>> {
    let mut context = Context::new(&SHA256);
    let mut left = limit_bytes.unwrap_or(u64::MAX);
    canonical_body(canon, body, |piece| {
        let end = usize::try_from(left).map_or(piece.len(), |left| left.min(piece.len()));
        context.update(&piece[..end]);
        left -= end as u64;
    });
    let is_whole = limit_bytes.is_none() || left == 0;
    is_whole.then(|| context.finish().as_ref().to_vec())
}

/// Extracts the public key from the first TXT record that has a `p=` tag (RFC 6376 3.6.1).
fn public_key(
    texts: &[String],
    claim: &SignatureTags,
    domain: &str,
) -> Result<Vec<u8>, &'static str> {
    let mut records = texts.iter().map(|text| tags(text));
    let tags = records.find(|tags| tags.iter().any(|tag| tag.0 == "p")).ok_or("there is no key")?;
    let value = |name: &str| tags.iter().find(|(n, _)| *n == name).map(|(_, v)| v.as_str());
    let lists = |name: &str, wanted: &[&str]| {
        value(name).is_none_or(|list| list.split(':').any(|item| wanted.contains(&item)))
    };
    let kind = match claim.algorithm {
        Algorithm::RsaSha256 => "rsa",
        Algorithm::Ed25519Sha256 => "ed25519",
    };
    let is_strict = value("t").is_some_and(|flags| flags.split(':').any(|flag| flag == "s"));
    if value("v").is_some_and(|version| version != "DKIM1") {
        Err("the record of the key has an unknown version")
    } else if value("p") == Some("") {
        Err("the key is revoked")
    } else if value("k").unwrap_or("rsa") != kind {
        Err("the key is of another kind")
    } else if !lists("h", &["sha256"]) {
        Err("the key does not allow sha256")
    } else if !lists("s", &["*", "email"]) {
        Err("the key is not for mail")
    } else if is_strict && claim.identity != domain {
        Err("the key is not for domains below its own")
    } else {
        BASE64.decode(value("p").unwrap_or_default()).map_err(|_| "the key is no Base64")
    }
}

/// Parses tag `c` into header and body canonicalisation. Both default to `simple`.
fn canons(tag: Option<&str>) -> Option<(Canon, Canon)> {
    let canon = |name: &str| match name {
        "simple" => Some(Canon::Simple),
        "relaxed" => Some(Canon::Relaxed),
        _ => None,
    };
    let (header, body) =
        tag.map_or(("simple", "simple"), |tag| tag.split_once('/').unwrap_or((tag, "simple")));
    Some((canon(header)?, canon(body)?))
}

/// Returns the field without the value of its `b=` tag and without its final CRLF.
fn without_signature(whole: &[u8], colon: usize) -> Vec<u8> {
    let whole = whole.strip_suffix(b"\r\n").unwrap_or(whole);
    let mut field = whole[..=colon].to_vec();
    for (n, tag) in whole[colon + 1..].split(|byte| *byte == b';').enumerate() {
        if n > 0 {
            field.push(b';');
        }
        let equals = tag.iter().position(|byte| *byte == b'=');
        let end = equals.filter(|at| tag[..*at].trim_ascii() == b"b").map(|at| at + 1);
        field.extend_from_slice(&tag[..end.unwrap_or(tag.len())]);
    }
    field
}

/// Whether a domain or selector is safe to use in a DNS query and in a header field.
fn is_name(text: &str) -> bool {
    let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && text.len() <= 253 && text.bytes().all(letter)
}
