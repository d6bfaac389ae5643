//! The negative responses of a validating resolver, which hickory does not cache. Only a denial
//! that is proved, or that comes from a provably unsigned zone, is kept (RFC 2308 5).

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use hickory_resolver::net::{DnsError as NetDnsError, NetError};
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};

use super::validating::trusted_denial;
use crate::DnsError;
use crate::dnssec::Security;

/// The maximum number of cached responses. The least useful are evicted first.
pub(super) const CACHE_ENTRIES: u64 = 32_768;
/// The maximum TTL of negative responses, regardless of the zone's own: operators repair zones and
/// then expect mail to flow.
pub(super) const NEGATIVE_TTL_MAX: Duration = Duration::from_secs(15 * 60);

type Denial = (DnsError, Security);

#[derive(Default)]
pub(super) struct NegativeCache(Mutex<HashMap<(Name, RecordType), (Denial, Instant)>>);

impl NegativeCache {
    pub(super) fn get(&self, name: &Name, kind: RecordType) -> Option<Denial> {
        let (denial, until) = self.0.lock().get(&(name.clone(), kind)).cloned()?;
        (monotonic() < until).then_some(denial)
    }

    /// Keeps the result of a lookup if it is a trustworthy denial that has a TTL.
    pub(super) fn note(&self, name: Name, kind: RecordType, error: &NetError) {
        if let (Some(ttl), Some(denial)) = (ttl(error), trusted_denial(&name, error)) {
            let mut all = self.0.lock();
            if all.len() as u64 >= CACHE_ENTRIES {
                all.clear();
            }
            all.insert((name, kind), (denial, monotonic() + ttl));
        }
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Evicts a name, and its TLSA records for all ports.
    pub(super) fn forget(&self, name: &Name) {
        self.0.lock().retain(|(owner, kind), _| match kind {
            RecordType::TLSA => !name.zone_of(owner),
            _ => owner != name,
        });
    }
}

/// The SOA record's negative TTL, unless a record of the proof expires sooner.
fn ttl(error: &NetError) -> Option<Duration> {
    let records: &[Record] = match error {
        NetError::Dns(NetDnsError::NoRecordsFound(none)) => none.authorities.as_deref()?,
        NetError::Dns(NetDnsError::Nsec { response, .. }) => &response.authorities,
        _ => return None,
    };
    let minimum = records.iter().find_map(|record| match &record.data {
        RData::SOA(soa) => Some(soa.minimum),
        _ => None,
    })?;
    let seconds = records.iter().map(|record| record.ttl).fold(minimum, u32::min);
    Some(Duration::from_secs(seconds.into()).min(NEGATIVE_TTL_MAX))
}
