//! The DNS tree walk (RFC 9989 4.10), which takes the place of a public suffix list.

use super::record::Record;

/// The number of labels in the longest parent that is queried. A walk thus has at most eight
/// queries.
const PARENT_LABELS_MAX: usize = 7;

/// The answer to a query for TXT records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxtAnswer {
    /// The records of a name that exists. There may be none.
    Records(Vec<String>),
    /// NXDOMAIN.
    NoSuchDomain,
    /// The lookup failed for the given reason.
    Failed(String),
}

/// A DNS resolver for DMARC.
pub trait DmarcResolver: Sync {
    /// Queries the TXT records of a name.
    fn txt(&self, name: String) -> impl Future<Output = TxtAnswer> + Send;
}

/// A failed DNS lookup. The message then neither passes nor fails (RFC 9989 5.3.6).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the lookup of {name} failed: {reason}")]
pub struct LookupError {
    /// The name that was queried.
    pub name: String,
    /// The resolver's error.
    pub reason: String,
}

/// The DMARC record of exactly this domain. Several records count as none.
pub(super) async fn record_at(
    dns: &impl DmarcResolver,
    domain: &str,
) -> Result<Option<Record>, LookupError> {
    let name = format!("_dmarc.{domain}");
    let texts = match dns.txt(name.clone()).await {
        TxtAnswer::Records(texts) => texts,
        TxtAnswer::NoSuchDomain => return Ok(None),
        TxtAnswer::Failed(reason) => return Err(LookupError { name, reason }),
    };
    let mut records = texts.iter().filter_map(|text| Record::parse(text));
    Ok(records.next().filter(|_| records.next().is_none()))
}

/// The records of a domain and its parents.
pub(super) struct Walk<'a> {
    start: &'a str,
    /// From the longest name to the shortest. Only the last can have `psd=y` or `psd=n`.
    found: Vec<(&'a str, Record)>,
}

impl<'a> Walk<'a> {
    /// Walks up from `start`, whose own record the caller has looked up.
    pub(super) async fn from(
        dns: &impl DmarcResolver,
        start: &'a str,
        own: Option<Record>,
    ) -> Result<Self, LookupError> {
        let mut found = Vec::from_iter(own.map(|record| (start, record)));
        let parents = label_count(start).saturating_sub(1).min(PARENT_LABELS_MAX);
        for labels in (1..=parents).rev() {
            if found.last().is_some_and(|(_, record)| record.ends_walk()) {
                break;
            }
            let parent = last_labels(start, labels);
            if let Some(record) = record_at(dns, parent).await? {
                found.push((parent, record));
            }
        }
        Ok(Self { start, found })
    }

    /// RFC 9989 4.10.2.
    pub(super) fn organizational_domain(&self) -> &'a str {
        match self.found.last() {
            Some((suffix, record)) if record.is_public_suffix() => {
                last_labels(self.start, label_count(suffix) + 1)
            }
            Some((shortest, _)) => shortest,
            None => self.start,
        }
    }

    /// The record of the organizational domain, or else that of the public suffix domain.
    pub(super) fn into_policy(mut self) -> Option<(&'a str, Record)> {
        let organization = self.organizational_domain();
        match self.found.iter().position(|(domain, _)| *domain == organization) {
            Some(at) => Some(self.found.swap_remove(at)),
            None => self.found.pop(),
        }
    }
}

fn label_count(domain: &str) -> usize {
    domain.split('.').count()
}

/// The last `count` labels of a domain, or all if it has fewer. `count` is at least 1.
fn last_labels(domain: &str, count: usize) -> &str {
    domain.rmatch_indices('.').nth(count - 1).map_or(domain, |(dot, _)| &domain[dot + 1..])
}
