//! Parsing and matching of MTA-STS policies (RFC 8461), in which a domain lists its MX hosts and
//! requires TLS for them. No I/O.
//!
//! A policy has two parts: a TXT record that announces its id ([`record`]), and a policy file that
//! is fetched over HTTPS ([`Policy::parse`]). Fetching and caching are behind the [`StsPolicies`]
//! trait, which delivery queries.

pub mod record;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::policy::event::ResultType;

/// Maximum size of a policy file in bytes.
pub const POLICY_MAX_BYTES: usize = 64 << 10;
/// Maximum number of `mx` patterns. A policy with more is rejected.
const PATTERNS_MAX: usize = 200;
/// The upper limit of `max_age`, about one year (RFC 8461 3.2).
const MAX_AGE_MAX: Duration = Duration::from_secs(31_557_600);

/// What a sender must do if a server does not meet the policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// The domain has no policy, or is withdrawing its policy.
    None,
    /// Deliver anyway, and report the failure.
    Testing,
    /// Do not deliver to that server.
    Enforce,
}

/// Formats the mode as in policies and reports.
impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Testing => "testing",
            Self::Enforce => "enforce",
        })
    }
}

/// An `mx` pattern: a host name, or `*.` and a domain, where the wildcard matches exactly one
/// label.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pattern {
    wildcard: bool,
    /// The domain in lower case with A-labels, without the final dot.
    domain: String,
}

impl Pattern {
    /// Parses a pattern. Returns `None` if it is not a valid domain name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (wildcard, domain) = match text.strip_prefix("*.") {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        Some(Self { wildcard, domain: host_name(domain)? })
    }

    /// Whether the pattern matches this host.
    #[must_use]
    pub fn matches(&self, host: &str) -> bool {
        host_name(host).is_some_and(|host| self.covers(&host))
    }

    fn covers(&self, host: &str) -> bool {
        if !self.wildcard {
            return host == self.domain;
        }
        host.split_once('.').is_some_and(|(label, rest)| !label.is_empty() && rest == self.domain)
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.wildcard { "*." } else { "" }, self.domain)
    }
}

/// Normalises a host name to lower case with A-labels and no final dot. Returns `None` if it is
/// invalid.
fn host_name(text: &str) -> Option<String> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let ascii = if text.is_ascii() {
        text.to_ascii_lowercase()
    } else {
        idna::domain_to_ascii(text).ok()?
    };
    let label = |label: &str| {
        let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
        (1..=63).contains(&label.len()) && label.bytes().all(allowed)
    };
    (ascii.len() <= 253 && ascii.split('.').all(label)).then_some(ascii)
}

/// A domain's MTA-STS policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The policy id from the TXT record, or empty if it is not known yet.
    pub id: String,
    /// How to treat servers that do not meet the policy.
    pub mode: Mode,
    /// How long the policy may be cached.
    pub max_age: Duration,
    /// The patterns for the domain's MX hosts. Empty only with [`Mode::None`], and in
    /// [`StsAnswer::unknown`].
    pub mx: Vec<Pattern>,
}

/// An error from parsing a policy file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// The file exceeds the size limit.
    #[error("the policy is longer than {POLICY_MAX_BYTES} bytes")]
    TooLong,
    /// A line does not have the form `name: value`.
    #[error("line {0} of the policy is not \"name: value\"")]
    Line(usize),
    /// The version is missing or unsupported.
    #[error("the policy does not say \"version: STSv1\"")]
    Version,
    /// The mode is missing or unknown.
    #[error("the policy's mode is not one of none, testing, enforce")]
    Mode,
    /// `max_age` is missing or not a number.
    #[error("the policy's max_age is not a number of seconds")]
    MaxAge,
    /// An `mx` pattern is not a valid domain name.
    #[error("the policy's mx {0:?} is not a host name")]
    Mx(String),
    /// The policy has no `mx` patterns, or too many.
    #[error("the policy names {0} servers; 1 to {PATTERNS_MAX} are expected")]
    Count(usize),
}

/// The raw fields of a policy. Except for `mx`, only the first value of a field counts (RFC 8461
/// 3.2).
#[derive(Default)]
struct Fields<'a> {
    version: Option<&'a str>,
    mode: Option<&'a str>,
    max_age: Option<&'a str>,
    mx: Vec<&'a str>,
}

impl<'a> Fields<'a> {
    fn of(text: &'a str) -> Result<Self, PolicyError> {
        let mut fields = Self::default();
        for (number, line) in text.split('\n').enumerate() {
            let line = line.strip_suffix('\r').unwrap_or(line).trim_end_matches([' ', '\t']);
            if line.is_empty() {
                continue;
            }
            let bad = PolicyError::Line(number + 1);
            let Some((name, value)) = line.split_once(':') else { return Err(bad) };
            if !is_field_name(name) {
                return Err(bad);
            }
            fields.add(name, value.trim_matches([' ', '\t']));
        }
        Ok(fields)
    }

    fn add(&mut self, name: &str, value: &'a str) {
        match name {
            "version" => _ = self.version.get_or_insert(value),
            "mode" => _ = self.mode.get_or_insert(value),
            "max_age" => _ = self.max_age.get_or_insert(value),
            "mx" => self.mx.push(value),
            // Ignore unknown fields, which later revisions may define.
            _ => {}
        }
    }
}

fn is_field_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.');
    (1..=32).contains(&name.len())
        && name.bytes().all(allowed)
        && name.as_bytes()[0].is_ascii_alphanumeric()
}

impl Policy {
    /// Parses a policy file. The `id` is left empty, because the file does not contain it.
    ///
    /// # Errors
    ///
    /// Fails if the policy is invalid. The sender must then act as if it could not be fetched.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        if text.len() > POLICY_MAX_BYTES {
            return Err(PolicyError::TooLong);
        }
        let fields = Fields::of(text)?;
        if fields.version != Some("STSv1") {
            return Err(PolicyError::Version);
        }
        let mode = match fields.mode {
            Some("none") => Mode::None,
            Some("testing") => Mode::Testing,
            Some("enforce") => Mode::Enforce,
            Some(_) | None => return Err(PolicyError::Mode),
        };
        let max_age = fields.max_age.and_then(seconds).ok_or(PolicyError::MaxAge)?;
        let count = fields.mx.len();
        if count > PATTERNS_MAX || (count == 0 && mode != Mode::None) {
            return Err(PolicyError::Count(count));
        }
        let pattern = |text: &&str| {
            Pattern::parse(text).ok_or_else(|| PolicyError::Mx(text.chars().take(80).collect()))
        };
        let mx = fields.mx.iter().map(pattern).collect::<Result<_, _>>()?;
        Ok(Self { id: String::new(), mode, max_age, mx })
    }

    /// Sets the policy id from the TXT record.
    #[must_use]
    pub fn with_id(self, id: &str) -> Self {
        Self { id: id.to_owned(), ..self }
    }

    /// Whether the policy lists this host.
    #[must_use]
    pub fn matches(&self, host: &str) -> bool {
        self.covering(host).is_some()
    }

    /// The first pattern that matches this host.
    #[must_use]
    pub fn covering(&self, host: &str) -> Option<&Pattern> {
        let host = host_name(host)?;
        self.mx.iter().find(|pattern| pattern.covers(&host))
    }

    /// Formats the policy as the lines of a policy file, in a fixed order.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let head = [
            "version: STSv1".to_owned(),
            format!("mode: {}", self.mode),
            format!("max_age: {}", self.max_age.as_secs()),
        ];
        head.into_iter().chain(self.mx.iter().map(|mx| format!("mx: {mx}"))).collect()
    }
}

/// Parses a `max_age` of one to ten digits, capped at [`MAX_AGE_MAX`].
fn seconds(text: &str) -> Option<Duration> {
    let digits = (1..=10).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
    let seconds = if digits { text.parse().ok()? } else { return None };
    Some(Duration::from_secs(seconds).min(MAX_AGE_MAX))
}

/// The result of looking up a domain's MTA-STS policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StsAnswer {
    /// The domain publishes no policy.
    None,
    /// The policy in effect. Its mode may be [`Mode::None`].
    Policy(Arc<Policy>),
    /// The domain announces a policy, but it could not be fetched and none is cached. Mail is sent
    /// as if there were no policy, and the failure is reported.
    FetchFailed {
        /// The result type for TLS reports.
        result: ResultType,
        /// A description for logs and reports, without a full stop.
        detail: String,
    },
}

impl StsAnswer {
    /// The answer if the source of policies cannot be asked: an enforced policy that lists no host,
    /// so that mail is deferred. No domain can publish it, and it does not belong in a TLS report.
    #[must_use]
    pub fn unknown() -> Self {
        let (id, mx) = (String::new(), Vec::new());
        Self::Policy(Arc::new(Policy { id, mode: Mode::Enforce, max_age: Duration::ZERO, mx }))
    }

    /// Whether this is [`Self::unknown`].
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Policy(policy) if policy.mode == Mode::Enforce && policy.mx.is_empty())
    }
}

/// A source of MTA-STS policies.
pub trait StsPolicies: Send + Sync + 'static {
    /// Looks up the policy of a recipient domain (lower case, A-labels). A cached policy is
    /// returned immediately. A missing or expired one is fetched, which takes at most a minute.
    fn policy_for<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, StsAnswer>;
}

#[cfg(test)]
mod tests;
