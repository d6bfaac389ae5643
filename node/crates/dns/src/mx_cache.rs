//! An MX cache for callers that cannot wait for DNS, and the rollup decision that depends on it:
//! mail for a domain whose MX hosts match an `<mx-rollup-list>` entry goes into that rollup's
//! queue.
//!
//! No lookups are made here unless a rollup list is configured or domain affinity asks for them.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_config::model::rollups::{Rollup, is_rollup};
use futures_util::future::{Either, select};
use futures_util::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::{DnsError, Mx, Resolve};

/// How long a cached result is fresh. The resolver has its own cache, which honours TTLs.
pub const MX_CACHE_TTL: Duration = Duration::from_secs(60);
/// The minimum interval between background lookups of the same domain.
const RELOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of cached domains.
const DOMAINS_MAX: usize = 50_000;
/// The number of domains that a full cache evicts at once, so that it is rarely scanned.
const EVICTED: usize = DOMAINS_MAX / 4;
/// The maximum number of domains waiting for a background lookup. For other domains, the queue is
/// determined when their mail is sent.
const PENDING_MAX: usize = 1024;
/// The maximum number of concurrent background lookups.
const CONCURRENCY: usize = 16;
/// How long a lookup may be unanswered before the second resolver is asked too.
const SECOND_RESOLVER_DELAY: Duration = Duration::from_secs(2);

type ChooseResolver = Box<dyn Fn() -> Option<Arc<dyn Resolve>> + Send + Sync>;

/// The result of looking up a domain's MX records.
pub type MxLookupResult = Result<Arc<[Mx]>, MxLookupFailure>;

/// A temporary failure of an MX lookup.
#[derive(Clone, Debug)]
pub struct MxLookupFailure {
    /// The error text.
    pub reason: String,
    /// The last successful result, if there was one.
    stale: Option<Arc<[Mx]>>,
}

/// Falls back to the stale result if the lookup failed.
fn or_stale(answer: MxLookupResult) -> Result<Arc<[Mx]>, String> {
    answer.or_else(|failure| failure.stale.ok_or(failure.reason))
}

/// The cache entry of a domain.
struct MxCacheEntry {
    /// The latest result; `None` until the first lookup completes.
    answer: Option<MxLookupResult>,
    fresh_until: Instant,
    /// Until this time a background lookup is queued or in flight, and no other is requested.
    pending_until: Instant,
}

impl MxCacheEntry {
    fn records(&self) -> Option<Arc<[Mx]>> {
        match self.answer.as_ref()? {
            Ok(hosts) => Some(Arc::clone(hosts)),
            Err(failure) => failure.stale.clone(),
        }
    }
}

/// A node's cache of MX records.
pub struct MxCache {
    resolver: Arc<dyn Resolve>,
    second: OnceLock<ChooseResolver>,
    entries: Mutex<HashMap<String, MxCacheEntry>>,
    /// A failure that is not fresh beyond this time precedes the last forced retry.
    failure_cutoff: Mutex<Instant>,
    requests: mpsc::Sender<String>,
}

impl MxCache {
    /// Creates an empty cache, and the task that performs its background lookups.
    pub fn new(resolver: Arc<dyn Resolve>) -> (Arc<Self>, impl Future<Output = ()> + use<>) {
        let (wanted, asked) = mpsc::channel(PENDING_MAX);
        let (second, entries) = (OnceLock::new(), Mutex::default());
        let failure_cutoff = Mutex::new(monotonic());
        let mx_cache =
            Arc::new(Self { resolver, second, entries, failure_cutoff, requests: wanted });
        let lookups = run_lookups(Arc::clone(&mx_cache), asked);
        (mx_cache, lookups)
    }

    /// Sets how to find the resolver that is asked when a lookup fails, is denied or is slow. Only
    /// the first call has an effect.
    pub fn set_second_resolver(&self, choose: ChooseResolver) {
        self.second.get_or_init(|| choose);
    }

    /// The queue domain for new mail, using only cached records. If the domain later turns out to
    /// belong to a rollup, its mail moves to the rollup's queue before it is sent.
    #[must_use]
    pub fn queue_domain(&self, config: &Config, domain: &str, vmta: &str) -> String {
        let own = config.queue_domain(domain, vmta);
        self.cached_rollup(config, &own, vmta).flatten().unwrap_or(own)
    }

    /// Like [`Self::rollup`], but `None` if the MX records are needed and not cached.
    fn cached_rollup(&self, config: &Config, domain: &str, vmta: &str) -> Option<Option<String>> {
        if !config.may_roll_up(domain, vmta) {
            return Some(None);
        }
        let records = self.cached_or_request(&config.mx_domain(domain, vmta))?;
        Some(moves_to(config, domain, vmta, &records))
    }

    /// Whether it is known that mail in this domain's queue will not move to a rollup.
    #[must_use]
    pub fn is_settled(&self, config: &Config, domain: &str, vmta: &str) -> bool {
        self.cached_rollup(config, domain, vmta) == Some(None)
    }

    /// The queue domain for new mail, looking up the MX records if necessary.
    ///
    /// # Errors
    /// Returns the error text of a temporary DNS failure.
    pub async fn home(&self, config: &Config, domain: &str, vmta: &str) -> Result<String, String> {
        let own = config.queue_domain(domain, vmta);
        if !config.may_roll_up(&own, vmta) {
            return Ok(own);
        }
        let records = self.of(&config.mx_domain(&own, vmta)).await?;
        Ok(moves_to(config, &own, vmta, &records).unwrap_or(own))
    }

    /// The name of the rollup that this queue's mail must move to, if any. If the cache holds only a
    /// failure, every call repeats the lookup. That is affordable because the caller waits only for
    /// its own domain and delays no other queue.
    ///
    /// # Errors
    /// As for [`Self::home`].
    pub async fn rollup(
        &self,
        config: &Config,
        domain: &str,
        vmta: &str,
    ) -> Result<Option<String>, String> {
        if !config.may_roll_up(domain, vmta) {
            return Ok(None);
        }
        let name = config.mx_domain(domain, vmta);
        let records = match self.fresh(&name).map(or_stale) {
            Some(Ok(records)) => records,
            Some(Err(_)) | None => or_stale(self.resolve(&name).await)?,
        };
        Ok(moves_to(config, domain, vmta, &records))
    }

    /// The MX records of a domain: the domain itself if it has none (implicit MX), and an empty
    /// list if it has a null MX or does not exist. If the lookup fails, a stale result is used.
    ///
    /// # Errors
    /// As for [`Self::home`].
    pub async fn of(&self, domain: &str) -> Result<Arc<[Mx]>, String> {
        or_stale(self.answer(domain).await)
    }

    /// The current lookup result, without falling back to stale records. Results are cached for a
    /// minute, including failures: a failure is slow to detect, and a queue that sends to many
    /// domains cannot wait for it with every message.
    ///
    /// # Errors
    /// Fails if the lookup failed temporarily.
    pub async fn answer(&self, domain: &str) -> MxLookupResult {
        match self.fresh(domain) {
            Some(answer) => answer,
            None => self.resolve(domain).await,
        }
    }

    fn fresh(&self, domain: &str) -> Option<MxLookupResult> {
        let cutoff = *self.failure_cutoff.lock();
        let known = self.entries.lock();
        let known = known.get(domain).filter(|known| monotonic() < known.fresh_until)?;
        known.answer.clone().filter(|answer| answer.is_ok() || known.fresh_until > cutoff)
    }

    /// The first records that either resolver finds, or else the better of their errors.
    async fn look_up(&self, domain: &str) -> Result<Vec<Mx>, DnsError> {
        let mut own = self.resolver.mx(domain.to_owned());
        let Some(choose) = self.second.get() else { return own.await };
        let early = timeout(SECOND_RESOLVER_DELAY, &mut own).await;
        match early {
            Ok(Ok(records)) => return Ok(records),
            Ok(Err(error)) => own = Box::pin(std::future::ready(Err(error))),
            Err(_) => {}
        }
        let Some(resolver) = choose() else { return own.await };
        match select(own, resolver.mx(domain.to_owned())).await {
            Either::Left((Ok(records), _)) | Either::Right((Ok(records), _)) => Ok(records),
            Either::Left((Err(own), second)) => second.await.map_err(|second| better(own, second)),
            Either::Right((Err(second), own)) => own.await.map_err(|own| better(own, second)),
        }
    }

    async fn resolve(&self, domain: &str) -> MxLookupResult {
        let answer: MxLookupResult = match self.look_up(domain).await {
            Ok(records) => Ok(records.into_iter().filter(|mx| !mx.host.is_empty()).collect()),
            Err(DnsError::NoRecords) => Ok([Mx { preference: 0, host: domain.to_owned() }].into()),
            Err(DnsError::NoSuchDomain) => Ok(Arc::default()),
            Err(DnsError::Temporary(reason)) => {
                let old = self.entries.lock().get(domain).and_then(MxCacheEntry::records);
                Err(MxLookupFailure { reason, stale: old })
            }
        };
        let (now, known) = (monotonic(), Some(answer.clone()));
        self.put(
            domain,
            MxCacheEntry { answer: known, fresh_until: now + MX_CACHE_TTL, pending_until: now },
        );
        answer
    }

    /// Makes the lookups that have failed so far be repeated when their result is next needed.
    pub fn retry_failures(&self) {
        *self.failure_cutoff.lock() = monotonic() + MX_CACHE_TTL;
    }

    /// Clears the cache.
    pub fn clear(&self) {
        self.entries.lock().clear();
    }

    /// Evicts one domain from the cache.
    pub fn forget(&self, domain: &str) {
        self.entries.lock().remove(domain);
    }

    /// The cached records, however stale. Requests a background lookup if they are missing or
    /// stale.
    pub fn cached_or_request(&self, domain: &str) -> Option<Arc<[Mx]>> {
        let now = monotonic();
        let mut all = self.entries.lock();
        let Some(known) = all.get_mut(domain) else {
            drop(all);
            if self.requests.try_send(domain.to_owned()).is_ok() {
                let asked_until = now + RELOOKUP_INTERVAL;
                self.put(
                    domain,
                    MxCacheEntry { answer: None, fresh_until: now, pending_until: asked_until },
                );
            }
            return None;
        };
        if now >= known.fresh_until
            && now >= known.pending_until
            && self.requests.try_send(domain.to_owned()).is_ok()
        {
            known.pending_until = now + RELOOKUP_INTERVAL;
        }
        known.records()
    }

    fn put(&self, domain: &str, new: MxCacheEntry) {
        let mut all = self.entries.lock();
        if all.len() >= DOMAINS_MAX && !all.contains_key(domain) {
            evict_oldest(&mut all);
        }
        match all.get_mut(domain) {
            // `new` is only a placeholder for a requested lookup. That lookup may already have
            // completed, so keep the existing result and update only `pending_until`.
            Some(known) if new.answer.is_none() => known.pending_until = new.pending_until,
            Some(known) => *known = new,
            None => _ = all.insert(domain.to_owned(), new),
        }
    }
}

/// Prefers an implicit MX to a domain that does not exist, and both to a failure.
fn better(own: DnsError, second: DnsError) -> DnsError {
    if own == DnsError::NoRecords || matches!(second, DnsError::Temporary(_)) {
        own
    } else {
        second
    }
}

/// Removes from a full cache the [`EVICTED`] entries that become stale first.
fn evict_oldest(all: &mut HashMap<String, MxCacheEntry>) {
    let mut times: Vec<Instant> = all.values().map(|known| known.fresh_until).collect();
    let last = *times.select_nth_unstable(EVICTED - 1).1;
    all.extract_if(|_, known| known.fresh_until <= last).take(EVICTED).for_each(drop);
}

/// The domain whose MX records route a message in a rollup queue: the recipient's domain, or the
/// domain that `queue-to` redirects it to.
#[must_use]
pub fn routed_by(config: &Config, domain: &str, vmta: &str) -> String {
    let own = config.queue_domain(domain, vmta);
    if is_rollup(&own) { domain.to_owned() } else { config.mx_domain(&own, vmta) }
}

/// The rollup to which a queue's mail must move, given its MX records.
fn moves_to(config: &Config, domain: &str, vmta: &str, hosts: &[Mx]) -> Option<String> {
    config.roll_up(domain, vmta, rollup_of(config, hosts)).map(|rollup| rollup.name.clone())
}

/// The rollup that these MX records match. Only the records with the lowest preference value are
/// considered.
#[must_use]
pub fn rollup_of<'a>(config: &'a Config, hosts: &[Mx]) -> Option<&'a Rollup> {
    let lowest = hosts.iter().map(|mx| mx.preference).min()?;
    let first = hosts.iter().filter(|mx| mx.preference == lowest);
    config.rollups.of(&first.map(|mx| mx.host.as_str()).collect::<Vec<_>>())
}

async fn run_lookups(mx_cache: Arc<MxCache>, mut asked: mpsc::Receiver<String>) {
    let asked = stream::poll_fn(|context| asked.poll_recv(context));
    let mx_cache = mx_cache.as_ref();
    // Errors are ignored: a later message requests the lookup again.
    let lookup = |domain: String| async move { drop(mx_cache.of(&domain).await) };
    asked.for_each_concurrent(CONCURRENCY, lookup).await;
}

#[cfg(test)]
mod tests;
