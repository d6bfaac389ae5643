//! DMARC (RFC 9989): policy discovery by DNS tree walk, identifier alignment, and the result for a
//! message whose SPF and DKIM results are known. The caller supplies the DNS answers.

mod record;
mod tree_walk;

use convoy_message::headers::Headers;

pub use self::record::{Disposition, Mechanism, Mode, Record};
pub use self::tree_walk::{DmarcResolver, LookupError, TxtAnswer};
use self::tree_walk::{Walk, record_at};
use crate::auth_results::Verdict;
use crate::dkim;

/// Why a message has no author domain (RFC 9989 5.3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthorError {
    /// There is no `From` field, or it has no address with a domain name.
    #[error("the message has no From field with an address")]
    Missing,
    /// There are several `From` fields, or addresses in several domains.
    #[error("the message has several From fields, or From addresses in several domains")]
    Ambiguous,
}

/// The domain of the `From` field, in lower-case A-labels.
///
/// # Errors
///
/// Fails unless there is exactly one.
pub fn author_domain(headers: &Headers<'_>) -> Result<String, AuthorError> {
    let author = dkim::first_from_address(headers).filter(|author| author.literal().is_none());
    let domain = author.ok_or(AuthorError::Missing)?.domain_key();
    let is_only = headers.count("from") == 1
        && headers.all("from").all(|value| dkim::list_domains(&value).all(|other| other == domain));
    is_only.then_some(domain).ok_or(AuthorError::Ambiguous)
}

/// The DMARC record that applies to an author domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The domain that publishes the record.
    pub domain: String,
    /// The record.
    pub record: Record,
    /// What the record asks receivers to do with this author domain's failing mail. `None` if the
    /// record is invalid, so that DMARC does not apply.
    pub disposition: Option<Disposition>,
}

/// Finds the record of the author domain, or else of its organizational domain, or else of its
/// public suffix domain (RFC 9989 4.10.1).
///
/// # Errors
///
/// Fails if a lookup fails on which the result depends.
pub async fn discover(
    dns: &impl DmarcResolver,
    author: &str,
) -> Result<Option<Policy>, LookupError> {
    if let Some(record) = record_at(dns, author).await? {
        let disposition = record.for_own_domain();
        return Ok(Some(Policy { domain: author.to_owned(), record, disposition }));
    }
    let Some((domain, record)) = Walk::from(dns, author, None).await?.into_policy() else {
        return Ok(None);
    };
    // Only NXDOMAIN makes a domain non-existent (RFC 9989 3.2.13), so any query type will do.
    let exists = !record.depends_on_existence()
        || match dns.txt(author.to_owned()).await {
            TxtAnswer::Records(_) => true,
            TxtAnswer::NoSuchDomain => false,
            TxtAnswer::Failed(reason) => {
                return Err(LookupError { name: author.to_owned(), reason });
            }
        };
    let disposition = record.for_subdomain(exists);
    Ok(Some(Policy { domain: domain.to_owned(), record, disposition }))
}

/// The organizational domain of a domain (RFC 9989 4.10.2).
///
/// # Errors
///
/// Fails if a lookup fails.
pub async fn organizational_domain<'a>(
    dns: &impl DmarcResolver,
    domain: &'a str,
) -> Result<&'a str, LookupError> {
    let own = record_at(dns, domain).await?;
    Ok(Walk::from(dns, domain, own).await?.organizational_domain())
}

/// Whether an identifier is aligned with the author domain. Both are in lower-case A-labels.
///
/// # Errors
///
/// Fails if a lookup fails on which the result depends.
pub async fn is_aligned(
    dns: &impl DmarcResolver,
    author: &str,
    identifier: &str,
    mode: Mode,
) -> Result<bool, LookupError> {
    if author == identifier || mode == Mode::Strict {
        return Ok(author == identifier);
    }
    let organization = organizational_domain(dns, author).await?;
    // The name servers of an unrelated domain have no say, so they are not queried.
    let below = identifier.strip_suffix(organization);
    if !below.is_some_and(|labels| labels.is_empty() || labels.ends_with('.')) {
        return Ok(false);
    }
    Ok(organizational_domain(dns, identifier).await? == organization)
}

/// A domain and the result of its SPF or DKIM check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identifier {
    /// The check.
    pub mechanism: Mechanism,
    /// The domain, in lower-case A-labels.
    pub domain: String,
    /// The result of the check.
    pub verdict: Verdict,
}

/// The DMARC result of a message (RFC 9989 5.3.5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evaluation {
    /// This identifier is authenticated and aligned.
    Pass(Identifier),
    /// No identifier is both authenticated and aligned.
    Fail,
    /// The result depends on a check or lookup that has failed temporarily, as described.
    Unknown(String),
}

/// Evaluates a message under the record that applies to its author domain. The first identifier
/// that passes is reported.
pub async fn evaluate(
    dns: &impl DmarcResolver,
    author: &str,
    record: &Record,
    identifiers: &[Identifier],
) -> Evaluation {
    let mut result = Evaluation::Fail;
    for identifier in identifiers {
        let Identifier { mechanism, domain, verdict } = identifier;
        if !matches!(verdict, Verdict::Pass | Verdict::TempError) {
            continue;
        }
        match is_aligned(dns, author, domain, record.mode(*mechanism)).await {
            Ok(true) if *verdict == Verdict::Pass => return Evaluation::Pass(identifier.clone()),
            Ok(true) => {
                let name = mechanism.name();
                result = Evaluation::Unknown(format!("the {name} result of {domain} is unknown"));
            }
            Ok(false) => {}
            Err(error) => result = Evaluation::Unknown(error.to_string()),
        }
    }
    result
}

#[cfg(test)]
mod tests;
