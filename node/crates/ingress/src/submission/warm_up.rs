//! IP warm-up: the first messages of each day to a domain are sent through a cold virtual MTA,
//! whose source addresses receivers do not know yet. The rest use the regular (warm) virtual MTA.
//!
//! The decision is made once, on reception. The message then stays in the cold virtual MTA's queue
//! like any other: it is retried from the same address, as greylisting requires, and is not counted
//! again. Deciding at delivery time would require all nodes to agree before each attempt, and a
//! queue would no longer determine the source address.
//!
//! The meta group, the Raft group that holds cluster-wide state, counts the messages diverted each
//! day. [`DailyQuota`] holds the share of the quota that it has granted to this node.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;
use convoy_config::settings::Config;
use convoy_dns::mx_cache::MxCache;
use convoy_message::Recipient;
use convoy_state::api::Meta;
use convoy_state::meta::model::{Change, ChangeOutcome};
use convoy_state::model::Submission;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared, join_all};
use tracing::{debug, warn};

use crate::vmta::reassign;

/// Maximum time that a message waits for the meta group to grant warm-up quota.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// After a failed quota request, no further requests are made for this long.
const CLAIM_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum number of (domain, virtual MTA) pairs tracked per day. Mail for further pairs uses the
/// warm virtual MTA.
const MAX_PAIRS: usize = 100_000;

/// Reports whether a queue can send now, that is, neither operators nor receivers have stopped it.
pub type CanQueueSend = Arc<dyn Fn(&QueueName) -> bool + Send + Sync>;

/// The services from the rest of the node that warm-up depends on.
pub struct WarmUpDeps {
    /// The meta group, which keeps the cluster-wide counts.
    pub meta: Arc<dyn Meta>,
    /// Used to skip cold virtual MTAs that cannot send.
    pub is_free: CanQueueSend,
    /// The MX cache, used to group domains with common MX hosts into shared (rollup) queues.
    pub exchangers: Arc<MxCache>,
}

/// An in-flight quota request to the meta group, shared by all tasks that wait for it.
type PendingClaim = Shared<BoxFuture<'static, ()>>;

/// This node's remaining quota for one domain and one cold virtual MTA.
#[derive(Default)]
struct PairQuota {
    left: u64,
    /// Set when the meta group has no more quota to grant today. Holds the warm-up schedule that
    /// was in effect then, so that quota is requested again if the schedule changes.
    spent: Option<Arc<[u64]>>,
    /// The number of recipients waiting for a quota grant.
    waiting: u64,
    pending_claim: Option<PendingClaim>,
}

/// The warm-up quota granted to this node for one day. Each (domain, cold virtual MTA) pair is
/// keyed by its queue name.
#[derive(Default)]
struct DailyQuota {
    day: u32,
    pairs: HashMap<QueueName, PairQuota>,
    /// The round-robin position among the cold virtual MTAs, for each warm queue.
    round_robin: HashMap<QueueName, usize>,
    backoff_until: Option<Instant>,
    /// Whether the warning that the meta group refused to count a domain, which is then not warmed
    /// up, has been logged today.
    has_warned: bool,
    /// The last `set warm-up-day` that `pairs` reflects, as a log index.
    set_at: u64,
}

impl DailyQuota {
    /// Discards the remaining quota when the day changes.
    fn start_day(&mut self, day: u32) {
        if self.day != day {
            *self = Self { day, backoff_until: self.backoff_until, ..Self::default() };
        }
    }

    /// Forgets which quotas are exhausted if an operator has set the day of a warm-up since.
    fn follow_days(&mut self, set_at: u64) {
        if self.set_at < set_at {
            self.set_at = set_at;
            self.pairs.values_mut().for_each(|pair| pair.spent = None);
        }
    }

    /// Returns the entry for a pair, creating it if needed. Returns `None` if the table is full.
    fn pair(&mut self, name: &QueueName) -> Option<&mut PairQuota> {
        if self.pairs.len() >= MAX_PAIRS && !self.pairs.contains_key(name) {
            return None;
        }
        Some(self.pairs.entry(name.clone()).or_default())
    }

    fn take(&mut self, name: &QueueName, wanted: u64) -> u64 {
        let Some(pair) = self.pairs.get_mut(name) else { return 0 };
        let taken = pair.left.min(wanted);
        pair.left -= taken;
        taken
    }

    /// Whether today's quota is known to be exhausted under this schedule.
    fn is_spent(&self, name: &QueueName, schedule: &[u64]) -> bool {
        self.pairs.get(name).is_some_and(|pair| {
            pair.left == 0 && pair.spent.as_deref().is_some_and(|spent| spent == schedule)
        })
    }

    /// Records the meta group's response to a quota request for `day`. Granted quota is added to
    /// this node's remaining quota, from which each waiting task then takes what it needs.
    fn record_grant(
        &mut self,
        day: u32,
        name: &QueueName,
        schedule: &Arc<[u64]>,
        answer: Result<ChangeOutcome, String>,
        now: Instant,
    ) {
        if self.day != day {
            return;
        }
        let Some(pair) = self.pairs.get_mut(name) else { return };
        pair.pending_claim = None;
        match answer {
            Ok(ChangeOutcome::Number(given)) if given > 0 => pair.left += given,
            Ok(ChangeOutcome::Number(_) | ChangeOutcome::Done) => {
                pair.spent = Some(Arc::clone(schedule))
            }
            Ok(ChangeOutcome::Refused) => {
                pair.spent = Some(Arc::clone(schedule));
                if !std::mem::replace(&mut self.has_warned, true) {
                    warn!(
                        "{name} is not warmed up today: too many domains are being counted, or \
                         node clocks differ by a day"
                    );
                }
            }
            Err(reason) => {
                debug!(
                    "cannot get warm-up quota for {name}, using the warm virtual MTA for now: \
                     {reason}"
                );
                self.backoff_until = Some(now + CLAIM_BACKOFF);
            }
        }
    }

    /// Advances the round-robin position and returns the index of the cold virtual MTA to try
    /// first.
    fn next_cold_index(&mut self, queue: &QueueName, among: usize) -> usize {
        if among < 2
            || (self.round_robin.len() >= MAX_PAIRS && !self.round_robin.contains_key(queue))
        {
            return 0;
        }
        let turn = self.round_robin.entry(queue.clone()).or_default();
        let now = *turn % among;
        *turn = now + 1;
        now
    }
}

/// Decides which messages are diverted to cold virtual MTAs.
pub(crate) struct WarmUp {
    deps: WarmUpDeps,
    quota: Arc<Mutex<DailyQuota>>,
}

/// A guard that counts recipients as waiting for a quota grant until it is dropped.
struct WaitingGuard<'a> {
    quota: &'a Mutex<DailyQuota>,
    name: &'a QueueName,
    count: u64,
}

impl Drop for WaitingGuard<'_> {
    fn drop(&mut self) {
        if let Some(pair) = self.quota.lock().pairs.get_mut(self.name) {
            pair.waiting = pair.waiting.saturating_sub(self.count);
        }
    }
}

impl WarmUp {
    pub(crate) fn new(around: WarmUpDeps) -> Self {
        Self { deps: around, quota: Arc::default() }
    }

    /// Moves recipients to the queues of cold virtual MTAs while these have quota left today.
    pub(crate) async fn divert(&self, config: &Config, submission: &mut Submission) {
        let day = Timestamp::now().local_day();
        self.quota.lock().start_day(day);
        let set_at = last_set_at(&*self.deps.meta);
        self.quota.lock().follow_days(set_at);
        let recipients = &submission.envelope.recipients;
        let mut queues: BTreeMap<&QueueName, Vec<usize>> = BTreeMap::new();
        for (number, recipient) in recipients.iter().enumerate() {
            queues.entry(&recipient.queue).or_default().push(number);
        }
        let chosen = queues.into_iter().map(|(queue, numbers)| {
            let mx_cache = self.deps.exchangers.as_ref();
            let choice = DivertInput { config, mx_cache, recipients, queue, day };
            self.choose(choice, numbers)
        });
        let chosen: Vec<(usize, QueueName)> =
            join_all(chosen).await.into_iter().flatten().collect();
        reassign(submission, chosen);
    }

    /// Chooses which recipients of one queue to divert, and returns the index and new queue of
    /// each. All go to the same cold virtual MTA if its quota covers them; any that are left over
    /// are offered to the next one.
    async fn choose(
        &self,
        choice: DivertInput<'_>,
        mut numbers: Vec<usize>,
    ) -> Vec<(usize, QueueName)> {
        let mut chosen = Vec::new();
        let Some((cold, schedule)) = choice.config.warm_up_by(choice.queue) else { return chosen };
        // Do not divert until it is known whether the domain belongs to a rollup (a group of
        // domains that share a queue). Otherwise a domain in a rollup would get its own quota in
        // addition to the rollup's.
        let QueueName { domain, vmta } = choice.queue;
        if choice.config.names_rollups() && !choice.mx_cache.is_settled(choice.config, domain, vmta)
        {
            return chosen;
        }
        let first = self.quota.lock().next_cold_index(choice.queue, cold.len());
        for vmta in cold.iter().cycle().skip(first).take(cold.len()) {
            let Some(number) = numbers.first() else { break };
            let domain = choice.queue.domain.clone();
            let name = QueueName { domain, vmta: vmta.clone() };
            let is_spent = self.quota.lock().is_spent(&name, &schedule);
            if is_spent || !(self.deps.is_free)(&choice.queue_for(vmta, *number)) {
                continue;
            }
            let taken = self.take(choice.day, &name, &schedule, numbers.len() as u64).await;
            let taken = usize::try_from(taken).unwrap_or(usize::MAX).min(numbers.len());
            chosen.extend(
                numbers.drain(..taken).map(|number| (number, choice.queue_for(vmta, number))),
            );
        }
        chosen
    }

    /// Takes up to `wanted` units of quota, and requests more from the meta group if the local
    /// quota is insufficient.
    async fn take(&self, day: u32, name: &QueueName, schedule: &Arc<[u64]>, wanted: u64) -> u64 {
        let mut taken = self.quota.lock().take(name, wanted);
        while taken < wanted {
            let count = wanted - taken;
            let Some((asking, _waiting)) = self.request_quota(day, name, schedule, count) else {
                break;
            };
            asking.await;
            // Other tasks may have used up the grant first, in which case the loop requests more.
            taken += self.quota.lock().take(name, count);
        }
        taken
    }

    /// Starts or joins a quota request. Returns `None` if the quota is exhausted or the meta group
    /// cannot be asked.
    fn request_quota<'a>(
        &'a self,
        day: u32,
        name: &'a QueueName,
        schedule: &Arc<[u64]>,
        count: u64,
    ) -> Option<(PendingClaim, WaitingGuard<'a>)> {
        let mut purse = self.quota.lock();
        let is_silent = purse.backoff_until.is_some_and(|until| monotonic() < until);
        if is_silent || purse.day != day || purse.is_spent(name, schedule) {
            return None;
        }
        let pair = purse.pair(name)?;
        pair.waiting += count;
        let wanted = pair.waiting;
        let asking =
            pair.pending_claim.get_or_insert_with(|| self.claim(day, name, schedule, wanted));
        let asking = asking.clone();
        drop(purse);
        Some((asking, WaitingGuard { quota: &self.quota, name, count }))
    }

    /// Creates a quota request to the meta group. It is sent only when first awaited.
    fn claim(
        &self,
        day: u32,
        name: &QueueName,
        schedule: &Arc<[u64]>,
        wanted: u64,
    ) -> PendingClaim {
        let (meta, purse) = (Arc::clone(&self.deps.meta), Arc::clone(&self.quota));
        let (name, schedule) = (name.clone(), Arc::clone(schedule));
        let claim = Change::claim_warm_up((&name.domain, &name.vmta), day, &schedule, wanted);
        async move {
            let set_at = last_set_at(&*meta);
            let answer = match tokio::time::timeout(CLAIM_TIMEOUT, meta.change(claim)).await {
                Ok(answer) => answer.map_err(|error| error.to_string()),
                Err(_) => Err("the request timed out".to_owned()),
            };
            let mut purse = purse.lock();
            purse.record_grant(day, &name, &schedule, answer, monotonic());
            // The answer may be older than a day that was set meanwhile.
            purse.set_at = purse.set_at.min(set_at);
        }
        .boxed()
        .shared()
    }
}

fn last_set_at(meta: &dyn Meta) -> u64 {
    meta.cluster().borrow().directory.warm_up_set_at()
}

/// The inputs for diverting the recipients of one queue on one day.
#[derive(Clone, Copy)]
struct DivertInput<'a> {
    config: &'a Config,
    mx_cache: &'a MxCache,
    recipients: &'a [Recipient],
    queue: &'a QueueName,
    day: u32,
}

impl DivertInput<'_> {
    /// The queue of a recipient under another virtual MTA. Its domain may differ because of that
    /// virtual MTA's `queue-to` or a rollup.
    fn queue_for(&self, vmta: &str, number: usize) -> QueueName {
        let domain = self.recipients[number].address.domain_key();
        let domain = self.mx_cache.queue_domain(self.config, &domain, vmta);
        QueueName { domain, vmta: vmta.to_owned() }
    }
}

#[cfg(test)]
mod tests;
