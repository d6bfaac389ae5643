//! Parser for SPF records (RFC 7208 4.5, 4.6.1, 5, 6, 12).

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::macros::DomainSpec;
use crate::auth_results::Verdict;

const VERSION: &str = "v=spf1";
/// Maximum number of characters of an invalid term to quote in an error message.
const SHOWN_CHARS: usize = 60;
/// Follows the domain in the reason of a result, if the domain has several SPF records.
pub const SEVERAL_POLICIES: &str = "there is more than one policy";

/// An error in a published SPF policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RecordError {
    /// The domain has more than one SPF record.
    #[error("{}", SEVERAL_POLICIES)]
    Several,
    /// A term has a syntax error.
    #[error("there is no sense in \"{0}\"")]
    Term(String),
}

/// A parsed SPF record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Policy {
    /// The directives in evaluation order. The first match decides.
    pub(super) directives: Vec<Directive>,
    /// The domain whose policy applies if nothing matches (`redirect=`).
    pub(super) redirect: Option<DomainSpec>,
    has_exp: bool,
}

/// A mechanism with its qualifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Directive {
    pub(super) qualifier: Qualifier,
    pub(super) mechanism: Mechanism,
}

/// The result that a matching mechanism gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Qualifier {
    /// `+`, or nothing.
    Pass,
    /// `-`
    Fail,
    /// `~`
    SoftFail,
    /// `?`
    Neutral,
}

impl Qualifier {
    pub(super) const fn verdict(self) -> Verdict {
        match self {
            Self::Pass => Verdict::Pass,
            Self::Fail => Verdict::Fail,
            Self::SoftFail => Verdict::SoftFail,
            Self::Neutral => Verdict::Neutral,
        }
    }
}

/// An SPF mechanism. If it names no domain, the domain of the current policy is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mechanism {
    /// `all`
    All,
    /// `ip4`, `ip6`
    Network(IpNet),
    /// `a`
    Addresses(Option<DomainSpec>, Prefixes),
    /// `mx`
    Exchangers(Option<DomainSpec>, Prefixes),
    /// `ptr`
    Names(Option<DomainSpec>),
    /// `exists`
    Exists(DomainSpec),
    /// `include`
    Include(DomainSpec),
}

impl Mechanism {
    /// The domain that the mechanism names, if any.
    pub(super) const fn domain(&self) -> Option<&DomainSpec> {
        match self {
            Self::All | Self::Network(_) => None,
            Self::Addresses(spec, _) | Self::Exchangers(spec, _) | Self::Names(spec) => {
                spec.as_ref()
            }
            Self::Exists(spec) | Self::Include(spec) => Some(spec),
        }
    }
}

/// CIDR prefix lengths for IPv4 and IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Prefixes {
    pub(super) v4: u8,
    pub(super) v6: u8,
}

impl Policy {
    /// Finds and parses the SPF record among a domain's TXT records, most of which have other
    /// purposes.
    ///
    /// # Errors
    ///
    /// Fails if there are several SPF records or the record has a syntax error.
    pub(super) fn from_txt_records(texts: &[String]) -> Result<Option<Self>, RecordError> {
        let mut policies = texts.iter().filter_map(|text| terms(text));
        match (policies.next(), policies.next()) {
            (None, _) => Ok(None),
            (Some(terms), None) => Self::read(terms).map(Some),
            (Some(_), Some(_)) => Err(RecordError::Several),
        }
    }

    fn read(terms: &str) -> Result<Self, RecordError> {
        let mut policy = Self::default();
        for term in terms.split(' ').filter(|term| !term.is_empty()) {
            let shown = || RecordError::Term(term.chars().take(SHOWN_CHARS).collect());
            policy.parse_term(term).ok_or_else(shown)?;
        }
        Ok(policy)
    }

    fn parse_term(&mut self, term: &str) -> Option<()> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let name_end = term.find(|c| !is_name(c)).unwrap_or(term.len());
        match term[name_end..].strip_prefix('=') {
            Some(value) => self.parse_modifier(&term[..name_end], value),
            None => {
                self.directives.push(Directive::read(term)?);
                Some(())
            }
        }
    }

    fn parse_modifier(&mut self, name: &str, value: &str) -> Option<()> {
        if !name.starts_with(|c: char| c.is_ascii_alphabetic()) {
            return None;
        }
        if name.eq_ignore_ascii_case("redirect") {
            let is_first = self.redirect.is_none();
            self.redirect = Some(DomainSpec::domain(value)?);
            is_first.then_some(())
        } else if name.eq_ignore_ascii_case("exp") {
            DomainSpec::domain(value)?;
            let is_first = !std::mem::replace(&mut self.has_exp, true);
            is_first.then_some(())
        } else {
            // Unknown modifiers are ignored, since later versions may define them.
            DomainSpec::text(value).map(drop)
        }
    }
}

/// The text after `v=spf1`, or `None` if this is not an SPF record.
fn terms(text: &str) -> Option<&str> {
    let (version, terms) = text.split_at_checked(VERSION.len())?;
    let is_policy = version.eq_ignore_ascii_case(VERSION);
    (is_policy && (terms.is_empty() || terms.starts_with(' '))).then_some(terms)
}

impl Directive {
    fn read(term: &str) -> Option<Self> {
        let (qualifier, term) = match term.as_bytes().first()? {
            b'+' => (Qualifier::Pass, &term[1..]),
            b'-' => (Qualifier::Fail, &term[1..]),
            b'~' => (Qualifier::SoftFail, &term[1..]),
            b'?' => (Qualifier::Neutral, &term[1..]),
            _ => (Qualifier::Pass, term),
        };
        let (name, argument) = term.split_at(term.find([':', '/']).unwrap_or(term.len()));
        let value = argument.strip_prefix(':');
        let mechanism = match name.to_ascii_lowercase().as_str() {
            "all" if argument.is_empty() => Mechanism::All,
            "ip4" => Mechanism::Network(IpNet::V4(network_v4(value?)?)),
            "ip6" => Mechanism::Network(IpNet::V6(network_v6(value?)?)),
            "a" => {
                let (spec, prefixes) = with_prefixes(argument)?;
                Mechanism::Addresses(spec, prefixes)
            }
            "mx" => {
                let (spec, prefixes) = with_prefixes(argument)?;
                Mechanism::Exchangers(spec, prefixes)
            }
            "ptr" if argument.is_empty() => Mechanism::Names(None),
            "ptr" => Mechanism::Names(Some(DomainSpec::domain(value?)?)),
            "exists" => Mechanism::Exists(DomainSpec::domain(value?)?),
            "include" => Mechanism::Include(DomainSpec::domain(value?)?),
            _ => return None,
        };
        Some(Self { qualifier, mechanism })
    }
}

/// Parses the argument of an `a` or `mx` mechanism, `[:DOMAIN][/N][//N]`: an optional domain and
/// optional IPv4 and IPv6 prefix lengths.
fn with_prefixes(argument: &str) -> Option<(Option<DomainSpec>, Prefixes)> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let (rest, v6) = match argument.rsplit_once("//") {
        Some((rest, bits)) if is_number(bits) => (rest, length(bits, 128)?),
        Some(_) | None => (argument, 128),
    };
    let (rest, v4) = match rest.rsplit_once('/') {
        Some((rest, bits)) if is_number(bits) => (rest, length(bits, 32)?),
        Some(_) | None => (rest, 32),
    };
    let spec = match rest {
        "" => None,
        rest => Some(DomainSpec::domain(rest.strip_prefix(':')?)?),
    };
    Some((spec, Prefixes { v4, v6 }))
}

fn length(bits: &str, max: u8) -> Option<u8> {
    let is_padded = bits.len() > 1 && bits.starts_with(['0', '+']);
    bits.parse().ok().filter(|n| *n <= max && !is_padded)
}

fn network_v4(value: &str) -> Option<Ipv4Net> {
    let (address, bits) = value.split_once('/').unwrap_or((value, "32"));
    Ipv4Net::new(address.parse::<Ipv4Addr>().ok()?, length(bits, 32)?).ok()
}

fn network_v6(value: &str) -> Option<Ipv6Net> {
    let (address, bits) = value.split_once('/').unwrap_or((value, "128"));
    Ipv6Net::new(address.parse::<Ipv6Addr>().ok()?, length(bits, 128)?).ok()
}
