//! The cluster-wide MTA-STS policy cache: discovers, fetches and stores the policies of recipient
//! domains.
//!
//! A cached policy applies until its `max_age` expires, regardless of what DNS and the web server
//! say in the meantime (RFC 8461 3.3); only a newer policy replaces it. The first node that needs a
//! policy fetches it. The leader of the meta group refreshes policies halfway through their
//! lifetime, so that an attacker cannot remove one by blocking a single fetch.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::descriptors::{self, Consumer};
use convoy_base::fair_share::{self, Permit, Pool};
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_dns::{Resolve, party};
use convoy_http::client::HttpsClient;
use convoy_http::mta_sts_fetch::{StsFetchError, fetch};
use convoy_state::api::Meta;
use convoy_state::meta::model::Change;
use convoy_state::meta::model::tls::StsPolicy;
use convoy_tls::mta_sts::record::{Announced, announced};
use convoy_tls::mta_sts::{Policy, StsAnswer, StsPolicies};
use convoy_tls::tlsrpt_event::ResultType;
use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::runtime::Handle;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{debug, info, warn};

/// Timeout for the DNS lookup of a domain's MTA-STS record.
const DNS_TIMEOUT: Duration = Duration::from_secs(10);
/// The shorter DNS timeout used when the domain has a cached policy. If the lookup times out, the
/// cached policy applies.
const DNS_TIMEOUT_CACHED: Duration = Duration::from_secs(2);
/// How long a failed fetch is cached before it is retried.
const FAILURE_TTL: Duration = Duration::from_secs(300);
/// Maximum number of cached failures. Fetches for further domains are retried without delay.
const FAILED_MAX: usize = 10_000;
/// Maximum number of concurrent fetches; further ones wait.
const MAX_CONCURRENT_FETCHES: u64 = 32;
/// One party may start seven eighths of them, so that others need not wait for its timeouts.
const FETCH_POLICY: fair_share::Policy = fair_share::Policy::Headroom(7);
/// Timeout for a proposed policy to appear in this node's replica.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to check for policies that are due for a refresh.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Retry interval after a failed refresh.
const REFRESH_RETRY: Duration = Duration::from_secs(3600);
/// Maximum number of concurrent refreshes.
const MAX_CONCURRENT_REFRESHES: usize = 8;

type Fetched = Result<Arc<Policy>, StsFetchError>;
type Fetching = Shared<BoxFuture<'static, Fetched>>;

/// The dependencies of the MTA-STS policy cache.
pub struct StsCacheDeps {
    /// The meta group, which stores the policies.
    pub meta: Arc<dyn Meta>,
    /// The DNS resolver.
    pub dns: Arc<dyn Resolve>,
    /// The HTTPS client.
    pub web: Arc<HttpsClient>,
    /// The running configuration.
    pub config: Arc<ArcSwap<Config>>,
    /// The runtime on which fetches run.
    pub runtime: Handle,
}

/// This node's view of the MTA-STS policy cache.
pub struct StsCache {
    deps: StsCacheDeps,
    fetching: Arc<Mutex<HashMap<String, Fetching>>>,
    failed: Mutex<HashMap<String, (Instant, StsFetchError)>>,
    permits: Pool,
}

impl StsCache {
    /// Creates the cache on top of the policies stored in the meta group.
    #[must_use]
    pub fn new(deps: StsCacheDeps) -> Arc<Self> {
        Arc::new(Self {
            deps,
            fetching: Arc::default(),
            failed: Mutex::default(),
            permits: Pool::new(MAX_CONCURRENT_FETCHES, FETCH_POLICY),
        })
    }

    /// The stored policy of a domain, even if it has expired.
    #[must_use]
    pub fn kept(&self, domain: &str) -> Option<StsPolicy> {
        self.deps.meta.cluster().borrow().sts_policies.get(domain).cloned()
    }

    fn cached(&self, domain: &str) -> Option<Arc<Policy>> {
        let kept = self.kept(domain).filter(|kept| kept.expires_at > Timestamp::now())?;
        match Policy::parse(&kept.text) {
            Ok(policy) => Some(Arc::new(policy.with_id(&kept.id))),
            Err(fault) => {
                warn!("cannot parse the cached MTA-STS policy of {domain}: {fault}");
                None
            }
        }
    }

    /// Looks up the domain's MTA-STS record. Returns `None` if DNS did not respond.
    async fn announced(&self, domain: &str, dns_timeout: Duration) -> Option<Announced> {
        use convoy_dns::DnsError;
        let asking = self.deps.dns.texts(format!("_mta-sts.{domain}"));
        match timeout(dns_timeout, asking).await {
            Ok(Ok(records)) => Some(announced(records.iter().map(String::as_str))),
            Ok(Err(DnsError::NoSuchDomain | DnsError::NoRecords)) => Some(Announced::Nothing),
            Ok(Err(DnsError::Temporary(_))) | Err(_) => None,
        }
    }

    async fn answer(&self, domain: &str) -> StsAnswer {
        if domain.starts_with('[') {
            return StsAnswer::None;
        }
        let known = self.cached(domain);
        let dns_timeout = if known.is_some() { DNS_TIMEOUT_CACHED } else { DNS_TIMEOUT };
        let announced = self.announced(domain, dns_timeout).await;
        // Check the cache again: a concurrent fetch may have finished in the meantime.
        match (announced, known.or_else(|| self.cached(domain))) {
            (Some(Announced::Version(id)), Some(known)) if known.id == id => {
                StsAnswer::Policy(known)
            }
            (Some(Announced::Version(id)), known) => {
                match (self.fetched(domain, id).await, known) {
                    (Ok(policy), _) | (Err(_), Some(policy)) => StsAnswer::Policy(policy),
                    (Err(StsFetchError { result, detail }), None) => {
                        StsAnswer::FetchFailed { result, detail }
                    }
                }
            }
            (Some(Announced::Nothing) | None, Some(known)) => StsAnswer::Policy(known),
            (Some(Announced::Nothing) | None, None) => StsAnswer::None,
        }
    }

    /// Fetches a policy version, unless that failed recently. Concurrent callers share one fetch.
    async fn fetched(&self, domain: &str, id: String) -> Fetched {
        if let Some((until, fault)) = self.failed.lock().get(domain)
            && monotonic() < *until
        {
            return Err(fault.clone());
        }
        let running = self.fetching.lock().get(domain).cloned();
        let fetching = match running {
            Some(fetching) => fetching,
            None => self.fetch_once(domain, id, party::acquire(&self.permits).await),
        };
        let fetched = fetching.await;
        // The fetch task normally removes its own entry; remove it here too, in case the task ended
        // abnormally.
        self.fetching.lock().remove(domain);
        self.record_outcome(domain, &fetched);
        fetched
    }

    fn record_outcome(&self, domain: &str, fetched: &Fetched) {
        let mut failed = self.failed.lock();
        let Err(fault) = fetched else {
            failed.remove(domain);
            return;
        };
        let now = monotonic();
        if failed.len() >= FAILED_MAX {
            failed.retain(|_, (until, _)| now < *until);
        }
        if failed.len() < FAILED_MAX {
            failed.insert(domain.to_owned(), (now + FAILURE_TTL, fault.clone()));
        }
    }

    fn fetch_once(&self, domain: &str, id: String, permit: Permit) -> Fetching {
        let mut fetching = self.fetching.lock();
        if let Some(known) = fetching.get(domain) {
            return known.clone();
        }
        let work = party::inherited(self.fetch_and_store(domain.to_owned(), id));
        let (all, name) = (Arc::clone(&self.fetching), domain.to_owned());
        // Run the fetch as its own task, so that it completes even if all callers go away.
        let task = self.deps.runtime.spawn(async move {
            let fetched = work.await;
            drop(permit);
            all.lock().remove(&name);
            fetched
        });
        let ended = || StsFetchError {
            result: ResultType::StsPolicyFetchError,
            detail: "the fetch of the MTA-STS policy was cancelled".to_owned(),
        };
        let shared = task.map(move |done| done.unwrap_or_else(|_| Err(ended()))).boxed().shared();
        fetching.insert(domain.to_owned(), shared.clone());
        shared
    }

    /// Fetches a policy and stores it in the meta group.
    fn fetch_and_store(&self, domain: String, id: String) -> impl Future<Output = Fetched> + use<> {
        let (web, meta) = (Arc::clone(&self.deps.web), Arc::clone(&self.deps.meta));
        let config = self.deps.config.load_full();
        async move {
            let _socket = descriptors::lease(Consumer::MtaSts).await;
            let server = &config.server;
            let ca_file = server.https_ca_file.clone();
            let fetched = fetch(&web, &domain, &id, server.mta_sts_port, ca_file).await;
            match fetched {
                Ok(policy) => {
                    store(meta.as_ref(), &domain, &policy).await;
                    let (mode, age) = (policy.mode, policy.max_age.as_secs());
                    info!("MTA-STS policy of {domain}: {mode}, id {id}, valid for {age} seconds");
                    Ok(Arc::new(policy))
                }
                Err(fault) => {
                    info!("{domain}: {fault}");
                    Err(fault)
                }
            }
        }
    }

    /// Fetches a domain's policy now, bypassing the cache. Returns `None` if the domain has no
    /// policy.
    ///
    /// # Errors
    ///
    /// Fails if the policy cannot be fetched.
    pub async fn refresh(&self, domain: &str) -> Result<Option<Arc<Policy>>, StsFetchError> {
        match self.announced(domain, DNS_TIMEOUT).await {
            Some(Announced::Version(id)) => {
                self.failed.lock().remove(domain);
                self.fetched(domain, id).await.map(Some)
            }
            Some(Announced::Nothing) => Ok(None),
            None => {
                let detail = format!("no DNS server answered the query for _mta-sts.{domain}");
                Err(StsFetchError { result: ResultType::StsPolicyFetchError, detail })
            }
        }
    }

    /// Refreshes cached policies whenever this node leads the meta group. Runs until aborted.
    pub async fn renew(self: Arc<Self>) {
        let mut tick = interval(REFRESH_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut tried = HashMap::new();
        loop {
            tick.tick().await;
            if self.deps.meta.leader(GroupId::META) == Some(self.deps.meta.me()) {
                self.renew_due(Timestamp::now(), &mut tried).await;
            }
        }
    }

    async fn renew_due(&self, now: Timestamp, tried: &mut HashMap<String, Instant>) {
        let known = Arc::clone(&self.deps.meta.cluster().borrow().sts_policies);
        let checked_at = monotonic();
        tried.retain(|domain, at| {
            known.contains_key(domain) && checked_at.duration_since(*at) < REFRESH_RETRY
        });
        let due = known.values().filter(|kept| is_half_over(kept, now));
        let due: Vec<String> = due.map(|kept| kept.domain.clone()).collect();
        let due: Vec<String> = due.into_iter().filter(|name| !tried.contains_key(name)).collect();
        tried.extend(due.iter().map(|domain| (domain.clone(), checked_at)));
        let refresh = |domain: String| async move {
            if let Err(fault) = self.refresh(&domain).await {
                debug!("{domain}: {fault}");
            }
        };
        stream::iter(due).for_each_concurrent(MAX_CONCURRENT_REFRESHES, refresh).await;
    }
}

fn is_half_over(kept: &StsPolicy, now: Timestamp) -> bool {
    kept.expires_at > now
        && kept.expires_at.since(now) <= kept.expires_at.since(kept.fetched_at) / 2
}

/// Converts a freshly fetched policy to its stored form.
#[must_use]
pub fn to_stored(domain: &str, policy: &Policy) -> StsPolicy {
    let now = Timestamp::now();
    StsPolicy {
        domain: domain.to_owned(),
        id: policy.id.clone(),
        text: policy.lines().join("\n"),
        fetched_at: now,
        expires_at: now + policy.max_age,
    }
}

/// Stores a policy in the meta group, and waits until this node's replica has it.
async fn store(meta: &dyn Meta, domain: &str, policy: &Policy) {
    let kept = to_stored(domain, policy);
    if policy.max_age.is_zero() {
        return;
    }
    let keeping = async {
        if let Err(error) = meta.change(Change::sts_policies(std::slice::from_ref(&kept))).await {
            debug!("cannot store the MTA-STS policy of {domain}: {error}");
            return;
        }
        let mut cluster = meta.cluster();
        let shown = cluster.wait_for(|cluster| {
            let here = cluster.sts_policies.get(domain);
            here.is_some_and(|here| here.fetched_at >= kept.fetched_at)
        });
        let _gone = shown.await;
    };
    if timeout(STORE_TIMEOUT, keeping).await.is_err() {
        debug!("timed out storing the MTA-STS policy of {domain}, it may not be cached");
    }
}

impl StsPolicies for StsCache {
    fn policy_for<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, StsAnswer> {
        self.answer(domain).boxed()
    }
}

#[cfg(test)]
mod tests;
