//! Back-off state: which queues are in back-off mode, and which source addresses are disabled for
//! them.
//!
//! Sessions report matching replies to `BackoffState`, and `transition` decides whether the mode
//! changes. The node applies a change immediately, then replicates it through the meta group, where
//! it outlives this node. Expiry needs no coordination: each node evaluates the end time itself.

pub(crate) mod culprits;
mod moves;
pub(crate) mod notify;
mod pending;
pub(crate) mod reply_matcher;
mod restrictions;
pub(crate) mod sync;
mod transition;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;
use convoy_config::model::smtp_patterns::ActionDuration;
use convoy_config::{Config, DomainSettings};
use convoy_message::reply_urls::MAX_URL_BYTES;
use convoy_proto::text_codec::culprit_suffix;
use convoy_state::meta::model::Cluster;
use convoy_state::meta::throttle::{ThrottleExpiry, ThrottleSetting, ThrottleTarget, Throttles};
use tokio::sync::{Notify, watch};

use self::culprits::{Culprit, Culprits};
use self::pending::PendingChanges;
use self::restrictions::Restrictions;
pub(crate) use self::transition::ModeTrigger;
use self::transition::{Transition, transition};

/// Maximum length of a stored reason, in characters. It has room for the URLs of a quoted reply.
const REASON_MAX: usize = 500 + MAX_URL_BYTES;

/// This node's view of back-off modes and disabled source addresses.
pub(crate) struct BackoffState {
    pending: Mutex<PendingChanges>,
    culprits: Culprits,
    restrictions: Restrictions,
    cluster: watch::Receiver<Arc<Cluster>>,
    /// Notified when there are changes to propose.
    has_pending: Notify,
    /// The queues and source addresses whose state has changed, but whose queues have not been
    /// notified yet.
    changed: watch::Sender<BTreeSet<ThrottleTarget>>,
}

/// The settings that currently apply to a queue.
#[derive(Clone, Debug)]
pub(crate) struct EffectiveSettings {
    pub(crate) settings: Arc<DomainSettings>,
    /// Whether these are the back-off settings.
    pub(crate) in_backoff: bool,
    /// When back-off mode expires, if it has an end.
    pub(crate) until: Option<Timestamp>,
}

impl BackoffState {
    pub(crate) fn new(cluster: watch::Receiver<Arc<Cluster>>) -> Self {
        Self {
            pending: Mutex::default(),
            culprits: Culprits::default(),
            restrictions: Restrictions::default(),
            cluster,
            has_pending: Notify::new(),
            changed: watch::Sender::default(),
        }
    }

    /// The cluster state, without this node's pending changes.
    pub(crate) fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.cluster.borrow())
    }

    fn replicated(&self) -> Arc<Throttles> {
        Arc::clone(&self.cluster.borrow().restraints)
    }

    /// The settings of a queue in its current mode.
    pub(crate) fn effective_settings(
        &self,
        config: &Config,
        queue: &QueueName,
        now: Timestamp,
    ) -> EffectiveSettings {
        let settings = config.queue(&queue.domain, &queue.vmta);
        let after = settings.backoff.to_normal_after;
        let shown = self.replicated();
        let memory = self.pending.lock();
        let word = memory.latest(&shown, queue, None).filter(|word| word.holds_at(now, after));
        match word {
            Some(word) => EffectiveSettings {
                settings: Arc::new(settings.in_backoff()),
                in_backoff: true,
                until: word.ends(after),
            },
            None => EffectiveSettings { settings, in_backoff: false, until: None },
        }
    }

    /// Whether the queue is in back-off mode. `settings` may be its normal or its back-off
    /// settings.
    pub(crate) fn is_backoff(&self, queue: &QueueName, settings: &DomainSettings) -> bool {
        let after = settings.backoff.to_normal_after;
        let shown = self.replicated();
        let memory = self.pending.lock();
        let word = memory.latest(&shown, queue, None);
        word.is_some_and(|word| word.holds_at(Timestamp::now(), after))
    }

    /// Whether there might be a disabled source address for some queue. If this is false, there is
    /// none.
    pub(crate) fn has_disabled_sources(&self) -> bool {
        self.replicated().names_sources() || self.pending.lock().has_source_changes()
    }

    /// Whether `source` is disabled for the queue.
    pub(crate) fn is_disabled(&self, queue: &QueueName, source: IpAddr) -> bool {
        self.disabled_since(queue, source).is_some()
    }

    /// When `source` was disabled for the queue, or `None` if it is enabled.
    pub(crate) fn disabled_since(&self, queue: &QueueName, source: IpAddr) -> Option<Timestamp> {
        let shown = self.replicated();
        let memory = self.pending.lock();
        let word = memory.latest(&shown, queue, Some(source));
        word.filter(|word| word.holds_at(Timestamp::now(), None)).map(|word| word.since)
    }

    /// Handles an event that may change the queue's mode. `refused` is the source address whose
    /// refusal has caused it.
    pub(crate) fn on_trigger(
        &self,
        queue: &QueueName,
        settings: &DomainSettings,
        occasion: ModeTrigger,
        reason: &str,
        refused: Option<IpAddr>,
    ) {
        let now = Timestamp::now();
        let after = settings.backoff.to_normal_after;
        let shown = self.replicated();
        let mut memory = self.pending.lock();
        let last = memory.latest(&shown, queue, None);
        // Once the back-off period has expired, every node already treats the queue as being in
        // normal mode. Treat it as still in back-off mode here, so that the return to normal is
        // recorded.
        let is_over = occasion == ModeTrigger::Expired && last.is_some_and(|word| word.holds);
        let in_backoff = is_over || last.is_some_and(|word| word.holds_at(now, after));
        let word = match transition(in_backoff, occasion, &settings.backoff, now) {
            Some(Transition::Backoff(end)) => mode_change(true, end, now, reason),
            Some(Transition::Normal) => mode_change(false, ThrottleExpiry::Never, now, reason),
            None => return,
        };
        if let Some(address) = refused {
            self.restrictions.note((queue, None), &word, address);
        }
        memory.record(&shown, queue, None, word);
        drop(memory);
        self.notify(ThrottleTarget::of(queue, None));
    }

    /// Disables a source address for a queue, as requested by a reply pattern. `culprit` is the
    /// message that got the reply.
    ///
    /// # Errors
    ///
    /// Changes nothing if the message has disabled another address, and returns that address.
    pub(crate) fn disable(
        &self,
        queue: &QueueName,
        settings: &DomainSettings,
        (source, lasting): (IpAddr, ActionDuration),
        reason: &str,
        culprit: Option<Culprit<'_>>,
    ) -> Result<(), IpAddr> {
        if self.is_disabled(queue, source) {
            return Ok(());
        }
        let allowed = culprit.map(|it| self.culprits.address_of(it, source, &self.replicated()));
        if let Some(earlier) = allowed.filter(|allowed| *allowed != source) {
            return Err(earlier);
        }
        let suffix = culprit.map(|it| culprit_suffix(it.id)).unwrap_or_default();
        let reason = reason.chars().take(REASON_MAX - suffix.len()).chain(suffix.chars());
        let now = Timestamp::now();
        let end = lasting
            .end(now, settings.reenable_source_ip_after)
            .map_or(ThrottleExpiry::Never, ThrottleExpiry::At);
        let change = mode_change(true, end, now, &reason.collect::<String>());
        self.restrictions.note((queue, Some(source)), &change, source);
        self.record_change(queue, Some(source), change);
        Ok(())
    }

    fn record_change(&self, queue: &QueueName, source: Option<IpAddr>, word: ThrottleSetting) {
        self.pending.lock().record(&self.replicated(), queue, source, word);
        self.notify(ThrottleTarget::of(queue, source));
    }

    fn notify(&self, subject: ThrottleTarget) {
        self.has_pending.notify_one();
        self.changed.send_modify(|changed| _ = changed.insert(subject));
    }

    /// Waits until the back-off state of some queues changes, and returns which ones.
    pub(crate) async fn changed(&self) -> BTreeSet<ThrottleTarget> {
        let mut changed = self.changed.subscribe();
        // Never fails: `self` owns the sender.
        drop(changed.wait_for(|changed| !changed.is_empty()).await);
        self.changed.send_replace(BTreeSet::new())
    }
}

fn mode_change(
    holds: bool,
    end: ThrottleExpiry,
    since: Timestamp,
    reason: &str,
) -> ThrottleSetting {
    ThrottleSetting {
        holds,
        since,
        end,
        reason: reason.chars().take(REASON_MAX).collect(),
        index: 0,
    }
}
