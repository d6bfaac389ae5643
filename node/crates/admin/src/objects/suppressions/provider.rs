//! Selects suppression entries by provider. An entry does not record its queue, so the current
//! configuration and MX records decide.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use convoy_base::id::DEFAULT_VMTA;
use convoy_config::model::rollups::is_rollup;
use convoy_dns::mx_cache::rollup_of;
use convoy_dns::{DnsError, Mx};
use convoy_proto::objects::SelectedEntry;
use convoy_state::meta::suppression::domain;
use futures_util::future::join_all;
use tokio::time::timeout;
use tonic::Status;

use crate::ports::Ports;

/// The number of entries that are examined at a time, each of which may need an MX lookup.
pub(super) const PAGE_ENTRIES: usize = 256;
const CONCURRENT_LOOKUPS: usize = 64;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The domain of a provider's queues.
pub(super) struct Provider(pub(super) String);

impl Provider {
    /// The provider of a normalised domain, or the rollup with this name.
    pub(super) async fn named(ports: &Ports, name: &str) -> Result<Self, Status> {
        queue_domain(ports, name, true).await.map(Self).ok_or_else(|| {
            Status::unavailable(format!(
                "the MX lookup of {name} failed: try again, or name its rollup"
            ))
        })
    }

    /// Keeps this provider's entries, and returns the number of those whose provider is unknown.
    pub(super) async fn retain(&self, ports: &Ports, entries: &mut Vec<SelectedEntry>) -> u64 {
        let domains: BTreeSet<String> = entries.iter().map(|it| domain_of(it).to_owned()).collect();
        let domains = Vec::from_iter(domains);
        let mut queues: HashMap<String, Option<String>> = HashMap::new();
        for some in domains.chunks(CONCURRENT_LOOKUPS) {
            let lookups =
                join_all(some.iter().map(|it| queue_domain(ports, it, is_rollup(&self.0))));
            let found = lookups.await;
            queues.extend(some.iter().cloned().zip(found));
        }
        let unknown = entries.iter().filter(|it| queues[domain_of(it)].is_none()).count();
        entries.retain(|it| queues[domain_of(it)].as_ref() == Some(&self.0));
        unknown as u64
    }
}

fn domain_of(selected: &SelectedEntry) -> &str {
    selected.entry.as_ref().map_or("", |entry| domain::bare(&entry.address))
}

/// The domain of the queues for a domain's mail; `None` if the MX lookup fails.
async fn queue_domain(ports: &Ports, name: &str, with_rollups: bool) -> Option<String> {
    let config = ports.runtime.config();
    let own = config.queue_domain(name, DEFAULT_VMTA);
    let may_roll_up = with_rollups
        && (config.may_roll_up(&own, DEFAULT_VMTA)
            || config.vmtas.keys().any(|vmta| config.may_roll_up(&own, vmta)));
    if !may_roll_up {
        return Some(own);
    }
    let hosts = match timeout(LOOKUP_TIMEOUT, ports.dns.mx(own.clone())).await.ok()? {
        Ok(hosts) => hosts,
        Err(DnsError::NoRecords) => vec![Mx { preference: 0, host: own.clone() }],
        Err(DnsError::NoSuchDomain) => Vec::new(),
        Err(DnsError::Temporary(_)) => return None,
    };
    Some(rollup_of(&config, &hosts).map_or(own, |rollup| rollup.name.clone()))
}
