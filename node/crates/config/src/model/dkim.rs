//! Settings for DKIM signatures.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use convoy_mailauth::dkim::{Canon, Key};

/// One DKIM signature of outgoing mail: the directives that begin with `dkim-` or `second-dkim-`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignatureSettings {
    pub sign: Sign,
    pub headers_canon: Canon,
    pub body_canon: Canon,
    pub headers: Vec<String>,
    /// `dkim-disallow-adding-headers`.
    pub closed_headers: Vec<String>,
    pub identity: Identity,
    pub identity_fallback: Option<Identity>,
    pub add_body_limit: bool,
    pub add_timestamp: bool,
    /// `None` means never.
    pub expire_after: Option<Duration>,
    pub query_method: Option<String>,
}

/// A `domain-key` that can sign for a domain.
#[derive(Clone, Debug)]
pub struct SigningKey {
    pub selector: String,
    /// The signing domain: the domain that was looked up, or one of its parents.
    pub domain: String,
    pub file: PathBuf,
    pub key: Arc<Key>,
    /// Whether the key signs this server's TLS reports.
    pub signs_reports: bool,
}

/// `dkim-sign`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign {
    Never,
    Always,
    /// `if-x-dkim-options-present`.
    WhenAsked,
    /// The directive is not set, so the lack of a key is no fault.
    IfKeyMatches,
}

/// `dkim-identity`: on whose behalf mail is signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// `from-or-sender` or `sender-or-from`: the first of these headers for which a key matches.
    Author,
    /// `strict-from`: the address in `From`, signed only with a key of exactly that domain.
    StrictFrom,
    /// A fixed address, or a domain with an empty local part.
    Fixed { local: String, domain: String },
}
