//! The node's connections to each filter, within its limits, and the counters of its verdicts.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use convoy_base::clock::Timestamp;
use convoy_base::descriptors::{self, Consumer};
use convoy_base::fair_share::{Party, Policy, Pool};
use convoy_base::id::{DEFAULT_VMTA, MessageId, QueueName};
use convoy_base::serial::Mutex;
use convoy_config::model::content_filter::{ContentFilter, FilterServer};
use convoy_config::settings::Config;
use convoy_dns::Resolve;
use convoy_message::address::{Address, ReversePath};
use convoy_message::{Envelope, Notify, Recipient};
use convoy_state::dependencies::{Dependencies, Target, Trouble};
use tokio::time::timeout;

use super::failure::Failure;
use super::hook::{self, HookClient};
use super::milter;
use super::milter::client::Peer;
use super::verdict::{FilterDecision, Message};

/// The metric label of each result of a scan.
const LABELS: [&str; 7] = ["accept", "hold", "defer", "reject", "unavailable", "invalid", "busy"];
/// Where there are tenants, one party leaves an eighth of a filter's connections free, if the
/// filter has at least eight.
const HEADROOM: u64 = 7;
/// The source that a filter is told for a test message.
const CHECK_SOURCE: &str = "{check}";

/// Reaches the servers of all content filters.
pub(crate) struct FilterServers {
    resolver: Arc<dyn Resolve>,
    hooks: Option<Arc<dyn HookClient>>,
    /// By filter name: a pool of `max-connections`, and its policy.
    connections: Mutex<HashMap<String, (Pool, Policy)>>,
    counts: Mutex<HashMap<String, [u64; LABELS.len()]>>,
    /// Takes the results of scans. Unset in tests.
    pub(crate) dependencies: OnceLock<Arc<dyn Dependencies>>,
}

impl FilterServers {
    pub(crate) fn new(resolver: Arc<dyn Resolve>, hooks: Option<Arc<dyn HookClient>>) -> Self {
        let (connections, counts, dependencies) = Default::default();
        Self { resolver, hooks, connections, counts, dependencies }
    }

    /// Asks one filter about one message.
    pub(super) async fn ask(
        &self,
        filter: &ContentFilter,
        party: &Party,
        has_tenants: bool,
        message: Message<'_>,
        peer: Peer<'_>,
    ) -> Result<FilterDecision, Failure> {
        let pool = self.pool(filter, has_tenants);
        let waiting =
            async { (pool.acquire(party, 1).await, descriptors::lease(Consumer::Filter).await) };
        let _connection = timeout(filter.timeout, waiting).await.map_err(|_| Failure::Busy)?;
        let mut scan = Box::pin(self.scan(filter, message, peer));
        let Some(dependencies) = self.dependencies.get() else { return scan.await };
        // The message itself waits for its verdict. A comparison only steers other mail away.
        let trouble = Trouble::with(Target::Filter(filter.name.clone()));
        let result = match timeout(dependencies.patience(None, &trouble.target), &mut scan).await {
            Ok(result) => result,
            Err(_) => {
                drop(dependencies.compare(trouble.clone()));
                scan.await
            }
        };
        match &result {
            Err(failure @ (Failure::Unavailable(_) | Failure::TimedOut)) => {
                drop(dependencies.compare(Trouble { error: Some(failure.to_string()), ..trouble }));
            }
            Ok(_) => dependencies.worked(&trouble.target),
            Err(Failure::Invalid(_) | Failure::Busy) => {}
        }
        result
    }

    /// Has a filter scan a small test message. Any answer shows that it works.
    pub(crate) async fn check(&self, config: &Config, name: &str) -> Result<(), String> {
        let filter = config.content_filters.get(name).ok_or("the filter is not configured")?;
        let host_name = &config.server.host_name;
        let address = Address::parse(&format!("postmaster@{host_name}"));
        let address = address.map_err(|error| error.to_string())?;
        let header = format!("From: <{address}>\r\nSubject: Convoy filter check\r\n");
        let queue = QueueName { domain: host_name.clone(), vmta: DEFAULT_VMTA.to_owned() };
        let to = Recipient {
            address,
            notify: Notify::Unspecified,
            orcpt: None,
            priority: None,
            queue,
            is_archive: false,
        };
        let envelope =
            &Envelope::new(MessageId::generate(), Timestamp::now(), ReversePath::Null, vec![to]);
        let (header, body) = (header.as_bytes(), b"This message is neither stored nor sent.\r\n");
        let message =
            Message { envelope, header, body, source: CHECK_SOURCE, vmta: DEFAULT_VMTA, host_name };
        match Box::pin(self.scan(filter, message, Peer::default())).await {
            Ok(_) | Err(Failure::Invalid(_)) => Ok(()),
            Err(failure) => Err(failure.to_string()),
        }
    }

    async fn scan(
        &self,
        filter: &ContentFilter,
        message: Message<'_>,
        peer: Peer<'_>,
    ) -> Result<FilterDecision, Failure> {
        let asking = async {
            match &filter.server {
                FilterServer::Milter(address) => {
                    milter::connection::scan(address, &*self.resolver, message, peer).await
                }
                FilterServer::Hook(to) => {
                    let missing = || Failure::Unavailable("there is no HTTP client".to_owned());
                    let client = self.hooks.as_ref().ok_or_else(missing)?;
                    let response = client.post(to, message.envelope.id, hook::request(&message));
                    hook::verdict(&response.await.map_err(Failure::Unavailable)?)
                }
            }
        };
        timeout(filter.timeout, asking).await.unwrap_or(Err(Failure::TimedOut))
    }

    /// After a reload has changed the limit, scans in flight do not count against the new one.
    fn pool(&self, filter: &ContentFilter, has_tenants: bool) -> Pool {
        let (max, mut all) = (u64::from(filter.max_connections), self.connections.lock());
        let has_headroom = has_tenants && max > HEADROOM;
        let policy = if has_headroom { Policy::Headroom(HEADROOM) } else { Policy::Turns };
        if let Some((pool, known)) = all.get(&filter.name)
            && (pool.capacity(), *known) == (max, policy)
        {
            return pool.clone();
        }
        let pool = Pool::new(max, policy);
        all.insert(filter.name.clone(), (pool.clone(), policy));
        pool
    }

    pub(super) fn count(&self, filter: &ContentFilter, result: Result<&FilterDecision, &Failure>) {
        let label = match result {
            Ok(FilterDecision::Accept(_)) => 0,
            Ok(FilterDecision::Hold(..)) => 1,
            Ok(FilterDecision::Defer(_)) => 2,
            Ok(FilterDecision::Reject(_)) => 3,
            Err(Failure::Unavailable(_) | Failure::TimedOut) => 4,
            Err(Failure::Invalid(_)) => 5,
            Err(Failure::Busy) => 6,
        };
        self.counts.lock().entry(filter.name.clone()).or_default()[label] += 1;
    }

    /// For each configured filter and each result, the number of messages since startup.
    pub(crate) fn counts(&self, config: &Config) -> Vec<(String, &'static str, u64)> {
        let mut names: Vec<&String> = config.content_filters.keys().collect();
        names.sort_unstable();
        let counts = self.counts.lock();
        let rows = names.into_iter().flat_map(|name| {
            let own = counts.get(name).copied().unwrap_or_default();
            LABELS.into_iter().zip(own).map(|(label, count)| (name.clone(), label, count))
        });
        rows.collect()
    }
}
