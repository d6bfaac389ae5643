//! MTA-STS policies of the domains that mail goes to: found, fetched, kept by all nodes together.
//!
//! A policy that is kept holds until its `max_age` is over, whatever DNS and the web server say in
//! the meantime (RFC 8461 3.3): only a newer policy takes its place. Whichever node needs one first
//! fetches it; the leader of the meta group fetches those anew whose time is half over, so that
//! nobody who can block a fetch once gets rid of a policy.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::descriptors::{self, Consumer};
use convoy_base::id::GroupId;
use convoy_config::Config;
use convoy_dns::Resolve;
use convoy_http::client::Web;
use convoy_http::mta_sts_fetch::{FetchFault, fetch};
use convoy_state::api::Meta;
use convoy_state::meta::model::Change;
use convoy_state::meta::model::tls::StsPolicy;
use convoy_tls::mta_sts::record::{Announced, announced};
use convoy_tls::mta_sts::{Policy, StsAnswer, StsPolicies};
use convoy_tls::tlsrpt_event::ResultType;
use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{debug, info, warn};

/// Until DNS has said whether there is a policy.
const RECORD_MAX: Duration = Duration::from_secs(10);
/// The same where a policy is known, which holds then.
const RECORD_KNOWN_MAX: Duration = Duration::from_secs(2);
/// A fetch that failed is not repeated before.
const FAILED_FOR: Duration = Duration::from_secs(300);
/// Domains whose fetches failed that are remembered; for more, fetches are repeated.
const FAILED_MAX: usize = 10_000;
/// Fetches at the same time; whoever comes then waits.
const FETCHES: usize = 32;
/// Domains that are being fetched or wait for it; for more there is no answer now.
const FETCHING_MAX: usize = 4096;
/// Until what was proposed is seen here.
const KEPT_MAX: Duration = Duration::from_secs(5);
/// Between looks for policies to be fetched anew.
const RENEW_EVERY: Duration = Duration::from_secs(60);
/// A policy that could not be fetched anew is tried again after this time.
const RENEW_AGAIN: Duration = Duration::from_secs(3600);
/// Policies fetched anew at the same time.
const RENEWALS: usize = 8;

type Fetched = Result<Arc<Policy>, FetchFault>;
type Fetching = Shared<BoxFuture<'static, Fetched>>;

/// What it is given.
pub struct Surroundings {
    /// Where policies are kept.
    pub meta: Arc<dyn Meta>,
    /// The resolver.
    pub dns: Arc<dyn Resolve>,
    /// Asks web servers.
    pub web: Arc<Web>,
    /// The running configuration.
    pub config: Arc<ArcSwap<Config>>,
    /// Where fetches run.
    pub runtime: Handle,
}

/// The policies as this node sees them.
pub struct Policies {
    around: Surroundings,
    fetching: Arc<Mutex<HashMap<String, Fetching>>>,
    failed: Mutex<HashMap<String, (Instant, FetchFault)>>,
    permits: Arc<Semaphore>,
}

impl Policies {
    /// Knows what the meta group knows.
    #[must_use]
    pub fn new(around: Surroundings) -> Arc<Self> {
        Arc::new(Self {
            around,
            fetching: Arc::default(),
            failed: Mutex::default(),
            permits: Arc::new(Semaphore::new(FETCHES)),
        })
    }

    /// What is kept of a domain.
    #[must_use]
    pub fn kept(&self, domain: &str) -> Option<StsPolicy> {
        self.around.meta.cluster().borrow().sts_policies.get(domain).cloned()
    }

    fn known(&self, domain: &str) -> Option<Arc<Policy>> {
        let kept = self.kept(domain).filter(|kept| kept.expires_at > Timestamp::now())?;
        match Policy::parse(&kept.text) {
            Ok(policy) => Some(Arc::new(policy.with_id(&kept.id))),
            Err(fault) => {
                warn!("the MTA-STS policy kept for {domain} cannot be read: {fault}");
                None
            }
        }
    }

    /// What DNS announces; none when it did not answer.
    async fn announced(&self, domain: &str, most: Duration) -> Option<Announced> {
        use convoy_dns::DnsError;
        let asking = self.around.dns.texts(format!("_mta-sts.{domain}"));
        match timeout(most, asking).await {
            Ok(Ok(records)) => Some(announced(records.iter().map(String::as_str))),
            Ok(Err(DnsError::NoSuchDomain | DnsError::NoRecords)) => Some(Announced::Nothing),
            Ok(Err(DnsError::Temporary(_))) | Err(_) => None,
        }
    }

    async fn answer(&self, domain: &str) -> StsAnswer {
        if domain.starts_with('[') {
            return StsAnswer::None;
        }
        let known = self.known(domain);
        let most = if known.is_some() { RECORD_KNOWN_MAX } else { RECORD_MAX };
        let announced = self.announced(domain, most).await;
        // Somebody else's fetch may have ended meanwhile.
        match (announced, known.or_else(|| self.known(domain))) {
            (Some(Announced::Version(id)), Some(known)) if known.id == id => {
                StsAnswer::Policy(known)
            }
            (Some(Announced::Version(id)), known) => {
                match (self.fetched(domain, id).await, known) {
                    (Ok(policy), _) | (Err(_), Some(policy)) => StsAnswer::Policy(policy),
                    (Err(FetchFault { result, detail }), None) => {
                        StsAnswer::FetchFailed { result, detail }
                    }
                }
            }
            (Some(Announced::Nothing) | None, Some(known)) => StsAnswer::Policy(known),
            (Some(Announced::Nothing) | None, None) => StsAnswer::None,
        }
    }

    /// Fetches a version, unless that failed lately; one fetch serves all who wait for it.
    async fn fetched(&self, domain: &str, id: String) -> Fetched {
        if let Some((until, fault)) = self.failed.lock().get(domain)
            && monotonic() < *until
        {
            return Err(fault.clone());
        }
        let Some(fetching) = self.fetch_once(domain, id) else {
            let detail = "too many MTA-STS policies are being fetched".to_owned();
            return Err(FetchFault { result: ResultType::StsPolicyFetchError, detail });
        };
        let fetched = fetching.await;
        // A fetch that ended abnormally is still there.
        self.fetching.lock().remove(domain);
        self.note(domain, &fetched);
        fetched
    }

    fn note(&self, domain: &str, fetched: &Fetched) {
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
            failed.insert(domain.to_owned(), (now + FAILED_FOR, fault.clone()));
        }
    }

    fn fetch_once(&self, domain: &str, id: String) -> Option<Fetching> {
        let mut fetching = self.fetching.lock();
        if let Some(known) = fetching.get(domain) {
            return Some(known.clone());
        }
        if fetching.len() >= FETCHING_MAX {
            return None;
        }
        let work = self.work(domain.to_owned(), id);
        let (all, name) = (Arc::clone(&self.fetching), domain.to_owned());
        // On its own: whoever asked may go away, the last one, too.
        let task = self.around.runtime.spawn(async move {
            let fetched = work.await;
            all.lock().remove(&name);
            fetched
        });
        let ended = || FetchFault {
            result: ResultType::StsPolicyFetchError,
            detail: "the fetch of the MTA-STS policy was given up".to_owned(),
        };
        let shared = task.map(move |done| done.unwrap_or_else(|_| Err(ended()))).boxed().shared();
        fetching.insert(domain.to_owned(), shared.clone());
        Some(shared)
    }

    /// Fetches and keeps.
    fn work(&self, domain: String, id: String) -> impl Future<Output = Fetched> + use<> {
        let (web, meta) = (Arc::clone(&self.around.web), Arc::clone(&self.around.meta));
        let (config, permits) = (self.around.config.load_full(), Arc::clone(&self.permits));
        async move {
            let _permit = permits.acquire().await;
            let _socket = descriptors::lease(Consumer::MtaSts).await;
            let server = &config.server;
            let authorities = server.https_ca_file.clone();
            let fetched = fetch(&web, &domain, &id, server.mta_sts_port, authorities).await;
            match fetched {
                Ok(policy) => {
                    keep(meta.as_ref(), &domain, &policy).await;
                    let (mode, age) = (policy.mode, policy.max_age.as_secs());
                    info!("MTA-STS policy of {domain}: {mode}, id {id}, good for {age} seconds");
                    Ok(Arc::new(policy))
                }
                Err(fault) => {
                    info!("{domain}: {fault}");
                    Err(fault)
                }
            }
        }
    }

    /// Fetches the policy of a domain now, whatever is known of it. None when it has none.
    ///
    /// # Errors
    /// When it cannot be fetched.
    pub async fn refresh(&self, domain: &str) -> Result<Option<Arc<Policy>>, FetchFault> {
        match self.announced(domain, RECORD_MAX).await {
            Some(Announced::Version(id)) => {
                self.failed.lock().remove(domain);
                self.fetched(domain, id).await.map(Some)
            }
            Some(Announced::Nothing) => Ok(None),
            None => {
                let detail = format!("no DNS server answers about _mta-sts.{domain}");
                Err(FetchFault { result: ResultType::StsPolicyFetchError, detail })
            }
        }
    }

    /// Fetches policies anew as long as this node leads the meta group. Runs until aborted.
    pub async fn renew(self: Arc<Self>) {
        let mut tick = interval(RENEW_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut tried = HashMap::new();
        loop {
            tick.tick().await;
            if self.around.meta.leader(GroupId::META) == Some(self.around.meta.me()) {
                self.renew_due(Timestamp::now(), &mut tried).await;
            }
        }
    }

    async fn renew_due(&self, now: Timestamp, tried: &mut HashMap<String, Instant>) {
        let known = Arc::clone(&self.around.meta.cluster().borrow().sts_policies);
        let lately = monotonic();
        tried.retain(|domain, at| {
            known.contains_key(domain) && lately.duration_since(*at) < RENEW_AGAIN
        });
        let due = known.values().filter(|kept| is_half_over(kept, now));
        let due: Vec<String> = due.map(|kept| kept.domain.clone()).collect();
        let due: Vec<String> = due.into_iter().filter(|name| !tried.contains_key(name)).collect();
        tried.extend(due.iter().map(|domain| (domain.clone(), lately)));
        let refresh = |domain: String| async move {
            if let Err(fault) = self.refresh(&domain).await {
                debug!("{domain}: {fault}");
            }
        };
        stream::iter(due).for_each_concurrent(RENEWALS, refresh).await;
    }
}

fn is_half_over(kept: &StsPolicy, now: Timestamp) -> bool {
    kept.expires_at > now
        && kept.expires_at.since(now) <= kept.expires_at.since(kept.fetched_at) / 2
}

/// A policy that was fetched just now, as it is kept.
#[must_use]
pub fn as_kept(domain: &str, policy: &Policy) -> StsPolicy {
    let now = Timestamp::now();
    StsPolicy {
        domain: domain.to_owned(),
        id: policy.id.clone(),
        text: policy.lines().join("\n"),
        fetched_at: now,
        expires_at: now + policy.max_age,
    }
}

/// Lets all nodes know, and waits until this one does.
async fn keep(meta: &dyn Meta, domain: &str, policy: &Policy) {
    let kept = as_kept(domain, policy);
    if policy.max_age.is_zero() {
        return;
    }
    let keeping = async {
        if let Err(error) = meta.change(Change::sts_policies(std::slice::from_ref(&kept))).await {
            debug!("the MTA-STS policy of {domain} is not kept: {error}");
            return;
        }
        let mut cluster = meta.cluster();
        let shown = cluster.wait_for(|cluster| {
            let here = cluster.sts_policies.get(domain);
            here.is_some_and(|here| here.fetched_at >= kept.fetched_at)
        });
        let _gone = shown.await;
    };
    if timeout(KEPT_MAX, keeping).await.is_err() {
        debug!("the MTA-STS policy of {domain} may not be kept");
    }
}

impl StsPolicies for Policies {
    fn policy_for<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, StsAnswer> {
        self.answer(domain).boxed()
    }
}

#[cfg(test)]
mod tests;
