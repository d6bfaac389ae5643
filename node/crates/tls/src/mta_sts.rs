//! MTA-STS policies (RFC 8461): what a domain says of its own servers, read and matched. Pure.
//!
//! A policy comes in two parts: a TXT record that names its version ([`record`]), and a text that
//! is fetched over HTTPS ([`Policy::parse`]). How both are fetched and where policies are kept is
//! behind [`StsPolicies`]; a delivery only asks.

pub mod record;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::tlsrpt_event::ResultType;

/// A policy's text beyond this size is refused, in bytes.
pub const POLICY_MAX_BYTES: usize = 64 << 10;
/// Patterns of one policy; a policy with more is refused.
const PATTERNS_MAX: usize = 200;
/// A policy is believed no longer than about a year, whatever it says (RFC 8461 3.2).
const MAX_AGE_MAX: Duration = Duration::from_secs(31_557_600);

/// What a sender is to do when a server does not fit the policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// The domain has no policy, or takes back the one that it had.
    None,
    /// Deliver all the same, and report it.
    Testing,
    /// Do not deliver there.
    Enforce,
}

/// The word that the policy and reports use.
impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Testing => "testing",
            Self::Enforce => "enforce",
        })
    }
}

/// A server's name, or `*.` and a domain: exactly one label more.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pattern {
    wildcard: bool,
    /// Lower case, A-labels, without the final dot.
    domain: String,
}

impl Pattern {
    /// Reads a pattern; none when it is no domain name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (wildcard, domain) = match text.strip_prefix("*.") {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        Some(Self { wildcard, domain: host_name(domain)? })
    }

    /// Does it cover this host?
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

/// A name in lower case with A-labels and without the final dot; none when it cannot be one.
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

/// What a domain says of its servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The version that the TXT record named; empty while it is not known.
    pub id: String,
    /// What to do with servers that do not fit.
    pub mode: Mode,
    /// How long it may be believed without being fetched again.
    pub max_age: Duration,
    /// The domain's servers. Empty only with [`Mode::None`].
    pub mx: Vec<Pattern>,
}

/// Why a text is no policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyFault {
    /// It is too long to be one.
    #[error("the policy is longer than {POLICY_MAX_BYTES} bytes")]
    TooLong,
    /// A line is no `name: value`.
    #[error("line {0} of the policy is not \"name: value\"")]
    Line(usize),
    /// The version is missing or another one.
    #[error("the policy does not say \"version: STSv1\"")]
    Version,
    /// The mode is missing or unknown.
    #[error("the policy's mode is not one of none, testing, enforce")]
    Mode,
    /// The age is missing or no number.
    #[error("the policy's max_age is not a number of seconds")]
    MaxAge,
    /// A pattern is no domain name.
    #[error("the policy's mx {0:?} is not a host name")]
    Mx(String),
    /// It names no servers, or too many.
    #[error("the policy names {0} servers; 1 to {PATTERNS_MAX} are expected")]
    Count(usize),
}

/// The first value of each field; later ones do not count (RFC 8461 3.2).
#[derive(Default)]
struct Fields<'a> {
    version: Option<&'a str>,
    mode: Option<&'a str>,
    max_age: Option<&'a str>,
    mx: Vec<&'a str>,
}

impl<'a> Fields<'a> {
    fn of(text: &'a str) -> Result<Self, PolicyFault> {
        let mut fields = Self::default();
        for (number, line) in text.split('\n').enumerate() {
            let line = line.strip_suffix('\r').unwrap_or(line).trim_end_matches([' ', '\t']);
            if line.is_empty() {
                continue;
            }
            let bad = PolicyFault::Line(number + 1);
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
            // Fields of later revisions are not for us.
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
    /// Reads a policy's text. Its `id` is left empty: the text does not hold it.
    ///
    /// # Errors
    /// When the text is no policy: a sender must act as if it could not be fetched.
    pub fn parse(text: &str) -> Result<Self, PolicyFault> {
        if text.len() > POLICY_MAX_BYTES {
            return Err(PolicyFault::TooLong);
        }
        let fields = Fields::of(text)?;
        if fields.version != Some("STSv1") {
            return Err(PolicyFault::Version);
        }
        let mode = match fields.mode {
            Some("none") => Mode::None,
            Some("testing") => Mode::Testing,
            Some("enforce") => Mode::Enforce,
            Some(_) | None => return Err(PolicyFault::Mode),
        };
        let max_age = fields.max_age.and_then(seconds).ok_or(PolicyFault::MaxAge)?;
        let count = fields.mx.len();
        if count > PATTERNS_MAX || (count == 0 && mode != Mode::None) {
            return Err(PolicyFault::Count(count));
        }
        let pattern = |text: &&str| {
            Pattern::parse(text).ok_or_else(|| PolicyFault::Mx(text.chars().take(80).collect()))
        };
        let mx = fields.mx.iter().map(pattern).collect::<Result<_, _>>()?;
        Ok(Self { id: String::new(), mode, max_age, mx })
    }

    /// The same with the version that the TXT record named.
    #[must_use]
    pub fn with_id(self, id: &str) -> Self {
        Self { id: id.to_owned(), ..self }
    }

    /// Is this host one of the domain's servers?
    #[must_use]
    pub fn matches(&self, host: &str) -> bool {
        self.covering(host).is_some()
    }

    /// The first pattern that covers this host.
    #[must_use]
    pub fn covering(&self, host: &str) -> Option<&Pattern> {
        let host = host_name(host)?;
        self.mx.iter().find(|pattern| pattern.covers(&host))
    }

    /// The policy as the lines of its text, in a fixed order.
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

/// One to ten digits, at most [`MAX_AGE_MAX`].
fn seconds(text: &str) -> Option<Duration> {
    let digits = (1..=10).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
    let seconds = if digits { text.parse().ok()? } else { return None };
    Some(Duration::from_secs(seconds).min(MAX_AGE_MAX))
}

/// What is known of a domain's policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StsAnswer {
    /// The domain publishes none.
    None,
    /// This one holds. Its mode may be [`Mode::None`].
    Policy(Arc<Policy>),
    /// The domain says that it has one, but it could not be fetched and none is known from
    /// before: mail goes as if there were none, and the failure is reported.
    FetchFailed {
        /// For reports.
        result: ResultType,
        /// For logs and reports, a phrase without a full stop.
        detail: String,
    },
}

/// Where policies are asked for.
pub trait StsPolicies: Send + Sync + 'static {
    /// The policy of a recipient's domain (lower case, A-labels). Fetches it when it is not
    /// known or too old, which takes a minute at most; one that is known is given at once.
    fn policy_for<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, StsAnswer>;
}

#[cfg(test)]
mod tests;
