//! Mail addresses as they appear in SMTP paths (RFC 5321 4.1.2, RFC 6531).
//!
//! Parsing rejects control characters, unbalanced quotes, empty labels and paths over 256 octets
//! (RFC 5321 4.5.3.1.3), so an address can be written into a command, a header or an accounting row
//! without escaping.
//!
//! Two rules are relaxed. The 64-octet limit on local parts is not enforced, because VERP return
//! paths routinely exceed it. Leading, trailing and consecutive dots are allowed, because such
//! mailboxes exist; these local parts are quoted when sent to other servers.

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// Maximum octets of a domain (RFC 5321 4.5.3.1.2).
const MAX_DOMAIN_BYTES: usize = 255;
/// Maximum octets of a path, including its angle brackets (RFC 5321 4.5.3.1.3).
const MAX_PATH_BYTES: usize = 256;
/// Maximum octets of one label of a domain name (RFC 1035 2.3.4).
const MAX_LABEL_BYTES: usize = 63;

/// Why a string is not a valid address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The string is empty or has nothing before the `@`.
    #[error("empty local part")]
    EmptyLocal,
    /// The local part is neither dot-separated atoms nor a quoted string.
    #[error("bad local part")]
    BadLocal,
    /// The address has no domain and is not `postmaster`.
    #[error("domain missing")]
    NoDomain,
    /// The domain is over 255 octets, or a label over 63.
    #[error("domain too long")]
    DomainTooLong,
    /// The domain is neither a host name nor an address literal.
    #[error("bad domain")]
    BadDomain,
    /// The angle brackets or the source route are malformed.
    #[error("bad path")]
    BadPath,
    /// The path is over 256 octets.
    #[error("path too long")]
    PathTooLong,
}

/// A mailbox: local part and domain.
///
/// Addresses are validated on construction, so they never contain CR, LF, NUL or other control
/// characters, and their text form always parses back to the same value. Accounting rows and
/// replies show an address as it was given; other servers get its [`Self::standard`] form. A
/// [`Self::malformed`] address is only displayed and is never delivered to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    text: String,
    /// The length of the local part within `text`.
    local_bytes: usize,
}

impl Address {
    /// Parses `local@domain` without brackets, or a bare `postmaster` (RFC 5321 4.5.1).
    ///
    /// UTF-8 is accepted in both parts; check [`Self::is_ascii`] if the client did not request
    /// `SMTPUTF8`.
    ///
    /// # Errors
    ///
    /// The error says which part is invalid.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        if text.len() + "<>".len() > MAX_PATH_BYTES {
            return Err(AddressError::PathTooLong);
        }
        let at = local_end(text)?;
        let (local, rest) = text.split_at(at);
        check_local(local)?;
        // A local part with leading, trailing or consecutive dots is sent in quotes, and the two
        // quotes also count towards the length limit.
        if text.len() + "<\"\">".len() > MAX_PATH_BYTES && has_stray_dots(local) {
            return Err(AddressError::PathTooLong);
        }
        match rest.strip_prefix('@') {
            Some(domain) => {
                check_domain(domain)?;
                Ok(Self { text: text.to_owned(), local_bytes: at })
            }
            None if !rest.is_empty() => Err(AddressError::BadLocal),
            None if local.eq_ignore_ascii_case("postmaster") => {
                Ok(Self { text: text.to_owned(), local_bytes: at })
            }
            None => Err(AddressError::NoDomain),
        }
    }

    /// Parses a forward path. The angle brackets are optional, because many clients omit them. A
    /// source route is validated and then dropped, as RFC 5321 appendix C recommends.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::parse`], and also for malformed brackets or a malformed route.
    pub fn parse_path(text: &str) -> Result<Self, AddressError> {
        let Some(opened) = text.strip_prefix('<') else { return Self::parse(text) };
        let inner = opened.strip_suffix('>').ok_or(AddressError::BadPath)?;
        Self::parse(without_route(inner)?)
    }

    /// Wraps a recipient string that is not a valid address (`accept-invalid-recipients`). The
    /// whole string becomes the local part. Returns `None` if it is empty, too long or contains
    /// control characters.
    #[must_use]
    pub fn malformed(text: &str) -> Option<Self> {
        let is_fit = !text.is_empty()
            && text.len() + "<>".len() <= MAX_PATH_BYTES
            && !text.chars().any(char::is_control);
        is_fit.then(|| Self { text: text.to_owned(), local_bytes: text.len() })
    }

    /// Whether this is not a valid address. The only valid address without a domain is
    /// `postmaster`.
    #[must_use]
    pub fn is_malformed(&self) -> bool {
        self.local_bytes == self.text.len() && !self.text.eq_ignore_ascii_case("postmaster")
    }

    /// Local part as written, quotes included.
    #[must_use]
    pub fn local(&self) -> &str {
        &self.text[..self.local_bytes]
    }

    /// Domain as written, or an address literal with its brackets; empty for `<postmaster>`.
    #[must_use]
    pub fn domain(&self) -> &str {
        self.text.get(self.local_bytes + "@".len()..).unwrap_or_default()
    }

    /// The canonical form of the domain, used for routing and queue names: lower-case A-labels (RFC
    /// 5890), or the canonical text of an address literal. Empty for `<postmaster>`.
    #[must_use]
    pub fn domain_key(&self) -> String {
        domain_key(self.domain())
    }

    /// The address in strict RFC 5321 4.1.2 syntax, for commands and headers. A local part with
    /// leading, trailing or consecutive dots is quoted.
    #[must_use]
    pub fn standard(&self) -> Cow<'_, str> {
        match self.standard_local() {
            Cow::Borrowed(_) => self.text.as_str().into(),
            Cow::Owned(local) => (local + &self.text[self.local_bytes..]).into(),
        }
    }

    /// The local part of [`Self::standard`].
    #[must_use]
    pub fn standard_local(&self) -> Cow<'_, str> {
        let local = self.local();
        if has_stray_dots(local) { format!("\"{local}\"").into() } else { local.into() }
    }

    /// The address without unnecessary quotes, for display and case-sensitive comparison.
    #[must_use]
    pub fn unquoted(&self) -> Cow<'_, str> {
        unquoted(&self.text)
    }

    /// A normalised key that is equal for all spellings of the same mailbox. It ignores case, as
    /// nearly all servers do.
    #[must_use]
    pub fn mailbox(&self) -> String {
        // Nearly every address has neither quotes, an address literal nor a U-label.
        if self.is_ascii() && !self.text.contains(['"', '[']) && !self.domain().is_empty() {
            return self.text.to_ascii_lowercase();
        }
        format!("{}@{}", unquoted(self.local()).to_lowercase(), self.domain_key())
    }

    /// The address with its domain converted to A-labels, for servers without `SMTPUTF8`.
    #[must_use]
    pub fn with_a_labels(&self) -> Self {
        let text = format!("{}@{}", self.local(), self.domain_key());
        Self { text, local_bytes: self.local_bytes }
    }

    /// The IP address, if the domain is a literal such as `[192.0.2.1]` or `[IPv6:2001:db8::1]`.
    #[must_use]
    pub fn literal(&self) -> Option<IpAddr> {
        parse_literal(self.domain())
    }

    /// Whether the address can be sent without `SMTPUTF8`.
    #[must_use]
    pub fn is_ascii(&self) -> bool {
        self.text.is_ascii()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text)
    }
}

/// The argument of `MAIL FROM`: an address, or the null path used by DSNs and other mail that must
/// not bounce.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ReversePath {
    /// The null path, `<>`.
    Null,
    /// A sender address, `<address>`.
    Address(Address),
}

impl ReversePath {
    /// Parses a reverse path with brackets (`<>`, `<a@b>`, `<@route:a@b>`), or this type's display
    /// form: an address, or the empty string for the null path.
    ///
    /// # Errors
    ///
    /// See [`Address::parse_path`].
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        match text {
            "" | "<>" => Ok(Self::Null),
            path => Address::parse_path(path).map(Self::Address),
        }
    }

    /// The address, or `None` for the null path.
    #[must_use]
    pub const fn address(&self) -> Option<&Address> {
        match self {
            Self::Null => None,
            Self::Address(address) => Some(address),
        }
    }

    /// Like [`Address::standard`], but empty for the null path.
    #[must_use]
    pub fn standard(&self) -> Cow<'_, str> {
        self.address().map_or(Cow::Borrowed(""), Address::standard)
    }

    /// Whether the path can be sent without `SMTPUTF8`.
    #[must_use]
    pub fn is_ascii(&self) -> bool {
        self.address().is_none_or(Address::is_ascii)
    }
}

/// The address without angle brackets; empty for the null path.
impl fmt::Display for ReversePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => Ok(()),
            Self::Address(address) => address.fmt(f),
        }
    }
}

/// Splits a path off the front of a command's arguments. The path ends at its closing bracket, or
/// at a space if it has no brackets; quoted characters do not end it. Returns `None` if there is no
/// complete path.
#[must_use]
pub fn split_path(text: &str) -> Option<(&str, &str)> {
    match text.as_bytes().first()? {
        b'<' => path_end(text, b'>').map(|end| text.split_at(end + 1)),
        _ => Some(text.split_at(path_end(text, b' ').unwrap_or(text.len()))),
    }
}

/// The position of the first `end` byte outside quotes.
fn path_end(text: &str, end: u8) -> Option<usize> {
    let first = memchr::memchr2(end, b'"', text.as_bytes())?;
    if text.as_bytes()[first] == end {
        return Some(first);
    }
    let mut quoted = false;
    let mut escaped = false;
    for (i, byte) in text.bytes().enumerate().skip(first) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            _ if byte == end && !quoted => return Some(i),
            _ => {}
        }
    }
    None
}

/// The canonical form of a domain for routing: lower-case A-labels, or the canonical text of an
/// address literal.
#[must_use]
pub fn domain_key(domain: &str) -> String {
    match parse_literal(domain) {
        Some(IpAddr::V4(v4)) => format!("[{v4}]"),
        Some(IpAddr::V6(v6)) => format!("[ipv6:{v6}]"),
        None => to_a_labels(domain).unwrap_or_else(|| domain.to_ascii_lowercase()),
    }
}

/// As [`domain_key`] for a name that needs no mapping but that of ASCII case. It uses no Unicode
/// tables, which differ between builds, so replicas can store the result.
#[must_use]
pub fn stable_domain_key(domain: &str) -> String {
    let lower = domain.to_ascii_lowercase();
    if lower.is_ascii() || lower.len() > MAX_DOMAIN_BYTES {
        return lower;
    }
    let encode = |label: &str| match idna::punycode::encode_str(label) {
        Some(code) if !label.is_ascii() => format!("xn--{code}"),
        _ => label.to_owned(),
    };
    lower.split('.').map(encode).collect::<Vec<_>>().join(".")
}

/// Validates a host name or address literal, as used in `EHLO` and after `@`.
///
/// Underscores are allowed, because they occur in practice and do no harm.
///
/// # Errors
///
/// Fails if the domain is too long or malformed.
pub fn check_domain(domain: &str) -> Result<(), AddressError> {
    if domain.len() > MAX_DOMAIN_BYTES {
        return Err(AddressError::DomainTooLong);
    }
    if domain.starts_with('[') {
        return parse_literal(domain).map(|_| ()).ok_or(AddressError::BadDomain);
    }
    if domain.is_ascii() {
        return check_labels(domain);
    }
    if domain.chars().any(char::is_control) {
        return Err(AddressError::BadDomain);
    }
    let ascii = to_a_labels(domain).ok_or(AddressError::BadDomain)?;
    if ascii.len() > MAX_DOMAIN_BYTES {
        return Err(AddressError::DomainTooLong);
    }
    check_labels(&ascii)
}

fn check_labels(domain: &str) -> Result<(), AddressError> {
    for label in domain.split('.') {
        if label.len() > MAX_LABEL_BYTES {
            return Err(AddressError::DomainTooLong);
        }
        let well_formed = !label.is_empty()
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
            && !label.starts_with('-')
            && !label.ends_with('-');
        if !well_formed {
            return Err(AddressError::BadDomain);
        }
    }
    Ok(())
}

/// Converts a domain to lower-case A-labels. Returns `None` if IDNA conversion fails.
fn to_a_labels(domain: &str) -> Option<String> {
    if domain.is_ascii() {
        return Some(domain.to_ascii_lowercase());
    }
    idna::domain_to_ascii(domain).ok().filter(|ascii| !ascii.is_empty())
}

/// Parses `[192.0.2.1]` and `[IPv6:2001:db8::1]`. Other general address literals are rejected,
/// because they cannot be routed.
fn parse_literal(text: &str) -> Option<IpAddr> {
    let inner = text.strip_prefix('[')?.strip_suffix(']')?;
    match inner.get(..5) {
        Some(tag) if tag.eq_ignore_ascii_case("ipv6:") => {
            inner[5..].parse::<Ipv6Addr>().ok().map(IpAddr::V6)
        }
        _ => inner.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
    }
}

/// The position where the local part ends: the `@`, or the end of the string.
fn local_end(text: &str) -> Result<usize, AddressError> {
    if !text.starts_with('"') {
        return Ok(text.find('@').unwrap_or(text.len()));
    }
    let mut escaped = false;
    for (i, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return Ok(i + 1),
            _ => {}
        }
    }
    Err(AddressError::BadLocal)
}

fn check_local(local: &str) -> Result<(), AddressError> {
    if local.is_empty() {
        return Err(AddressError::EmptyLocal);
    }
    let well_formed = match local.strip_prefix('"') {
        // `local_end` has found the closing quote and balanced the escapes.
        Some(rest) => rest.strip_suffix('"').is_some_and(|inner| inner.chars().all(is_quotable)),
        None => {
            local.chars().all(|c| c == '.' || is_atext(c))
                && !local.trim_start_matches('.').is_empty()
        }
    };
    if well_formed { Ok(()) } else { Err(AddressError::BadLocal) }
}

/// Whether an unquoted local part has leading, trailing or consecutive dots, which RFC 5321 4.1.2
/// forbids.
fn has_stray_dots(local: &str) -> bool {
    match local.as_bytes() {
        [b'"', ..] => false,
        [b'.', ..] | [.., b'.'] => true,
        bytes => bytes.windows(2).any(|two| two == b".."),
    }
}

/// Whether a character may appear in a quoted string: `qtextSMTP`, `quoted-pairSMTP` (RFC 5321
/// 4.1.2) or UTF-8 (RFC 6531 3.3).
fn is_quotable(c: char) -> bool {
    matches!(c, ' '..='~') || is_utf8_text(c)
}

fn is_atext(c: char) -> bool {
    c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c) || is_utf8_text(c)
}

fn is_utf8_text(c: char) -> bool {
    !c.is_ascii() && !c.is_control()
}

/// Validates and strips a source route such as `@one,@two:` (`A-d-l` in RFC 5321 4.1.2).
fn without_route(path: &str) -> Result<&str, AddressError> {
    if !path.starts_with('@') {
        return Ok(path);
    }
    if path.len() + "<>".len() > MAX_PATH_BYTES {
        return Err(AddressError::PathTooLong);
    }
    let colon = route_end(path).ok_or(AddressError::BadPath)?;
    for hop in path[..colon].split(',') {
        let domain = hop.strip_prefix('@').ok_or(AddressError::BadPath)?;
        check_domain(domain).map_err(|_| AddressError::BadPath)?;
    }
    Ok(&path[colon + 1..])
}

/// The position of the colon that ends a source route, skipping colons inside IPv6 literals.
fn route_end(path: &str) -> Option<usize> {
    let mut in_literal = false;
    for (i, byte) in path.bytes().enumerate() {
        match byte {
            b'[' => in_literal = true,
            b']' => in_literal = false,
            b':' if !in_literal => return Some(i),
            _ => {}
        }
    }
    None
}

/// Normalizes an address or a bare local part for comparison: `"a..b"@x.example` and
/// `a..b@x.example` are the same mailbox. Necessary quotes are kept, so that a quoted `@` is never
/// mistaken for the domain separator.
pub fn unquoted(address: &str) -> Cow<'_, str> {
    let quoted = address.strip_prefix('"').and_then(|rest| rest.rsplit_once('"'));
    let Some((quoted, domain)) = quoted else { return address.into() };
    if !(domain.is_empty() || domain.starts_with('@')) {
        return address.into();
    }
    let mut local = String::with_capacity(address.len());
    let mut letters = quoted.chars();
    while let Some(letter) = letters.next() {
        // A backslash escapes the next character.
        local.extend(if letter == '\\' { letters.next() } else { Some(letter) });
    }
    if !needs_no_quotes(&local) {
        local = format!("\"{}\"", local.replace('\\', "\\\\").replace('"', "\\\""));
    }
    (local + domain).into()
}

/// Whether a local part consists only of atoms and dots. Dots are allowed in any position, because
/// old mailboxes at docomo.ne.jp and ezweb.ne.jp have them where RFC 5321 4.1.2 forbids them.
pub fn needs_no_quotes(local: &str) -> bool {
    let is_special = |c: char| " \"(),:;<>@[\\]".contains(c) || c.is_control();
    !local.trim_start_matches('.').is_empty() && !local.contains(is_special)
}

#[cfg(test)]
mod tests;
