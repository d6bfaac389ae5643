//! Back-off state: which queues are in back-off mode, and which source addresses are disabled for
//! them.
//!
//! Sessions report matching replies to `BackoffState`, and `transition` decides whether the mode
//! changes. The node applies a change immediately, then replicates it through the meta group, where
//! it outlives this node. Expiry needs no coordination: each node evaluates the end time itself.

mod notify;
mod pending;
pub(crate) mod reply_matcher;
mod sync;
mod transition;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::model::smtp_patterns::Lasting;
use convoy_config::{Config, DomainSettings};
use convoy_state::meta::model::Cluster;
use convoy_state::meta::throttle::{End, Restraints, Subject, Word};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use self::pending::Memory;
pub(crate) use self::sync::follow;
pub(crate) use self::transition::Occasion;
use self::transition::{Turn, turn};

/// Maximum length of a stored reason, in characters.
const REASON_MAX: usize = 500;

/// This node's view of back-off modes and disabled source addresses.
pub(crate) struct Modes {
    memory: Mutex<Memory>,
    cluster: watch::Receiver<Arc<Cluster>>,
    /// Notified when there are changes to propose.
    news: Notify,
    /// The changes of which the affected queues have not yet been notified.
    changed: watch::Sender<BTreeSet<Subject>>,
}

/// The settings that currently apply to a queue.
#[derive(Clone, Debug)]
pub(crate) struct InForce {
    pub(crate) settings: Arc<DomainSettings>,
    /// Whether these are the back-off settings.
    pub(crate) in_backoff: bool,
    /// When back-off mode expires, if it has an end.
    pub(crate) until: Option<Timestamp>,
}

impl Modes {
    pub(crate) fn new(cluster: watch::Receiver<Arc<Cluster>>) -> Self {
        let (memory, news) = (Mutex::default(), Notify::new());
        Self { memory, cluster, news, changed: watch::Sender::default() }
    }

    fn shown(&self) -> Arc<Restraints> {
        Arc::clone(&self.cluster.borrow().restraints)
    }

    /// The settings of a queue in its current mode.
    pub(crate) fn in_force(&self, config: &Config, queue: &QueueName, now: Timestamp) -> InForce {
        let settings = config.queue(&queue.domain, &queue.vmta);
        let after = settings.backoff.to_normal_after;
        let shown = self.shown();
        let memory = self.memory.lock();
        let word = memory.last_word(&shown, queue, None).filter(|word| word.holds_at(now, after));
        match word {
            Some(word) => InForce {
                settings: Arc::new(settings.in_backoff()),
                in_backoff: true,
                until: word.ends(after),
            },
            None => InForce { settings, in_backoff: false, until: None },
        }
    }

    /// Whether the queue is in back-off mode. `settings` may be its normal or its back-off
    /// settings.
    pub(crate) fn is_backoff(&self, queue: &QueueName, settings: &DomainSettings) -> bool {
        let after = settings.backoff.to_normal_after;
        let shown = self.shown();
        let memory = self.memory.lock();
        let word = memory.last_word(&shown, queue, None);
        word.is_some_and(|word| word.holds_at(Timestamp::now(), after))
    }

    /// Whether any source address may be disabled for any queue.
    pub(crate) fn disables(&self) -> bool {
        self.shown().names_sources() || self.memory.lock().names_sources()
    }

    /// Whether `source` is disabled for the queue.
    pub(crate) fn is_disabled(&self, queue: &QueueName, source: IpAddr) -> bool {
        self.disabled_since(queue, source).is_some()
    }

    /// When `source` was disabled for the queue, or `None` if it is enabled.
    pub(crate) fn disabled_since(&self, queue: &QueueName, source: IpAddr) -> Option<Timestamp> {
        let shown = self.shown();
        let memory = self.memory.lock();
        let word = memory.last_word(&shown, queue, Some(source));
        word.filter(|word| word.holds_at(Timestamp::now(), None)).map(|word| word.since)
    }

    /// Handles an event that may change the queue's mode.
    pub(crate) fn note(
        &self,
        queue: &QueueName,
        settings: &DomainSettings,
        occasion: Occasion,
        reason: &str,
    ) {
        let now = Timestamp::now();
        let after = settings.backoff.to_normal_after;
        let shown = self.shown();
        let mut memory = self.memory.lock();
        let last = memory.last_word(&shown, queue, None);
        // On expiry every node already treats the mode as normal, but the change must still be
        // recorded.
        let is_over = occasion == Occasion::Time && last.is_some_and(|word| word.holds);
        let in_backoff = is_over || last.is_some_and(|word| word.holds_at(now, after));
        let word = match turn(in_backoff, occasion, &settings.backoff, now) {
            Some(Turn::Backoff(end)) => word(true, end, now, reason),
            Some(Turn::Normal) => word(false, End::Never, now, reason),
            None => return,
        };
        memory.say(&shown, queue, None, word);
        drop(memory);
        self.tell(Subject::of(queue, None));
    }

    /// Disables a source address for a queue, as requested by a reply pattern.
    pub(crate) fn disable(
        &self,
        queue: &QueueName,
        settings: &DomainSettings,
        source: IpAddr,
        lasting: Lasting,
        reason: &str,
    ) {
        if self.is_disabled(queue, source) {
            return;
        }
        let now = Timestamp::now();
        let end = lasting.end(now, settings.reenable_source_ip_after).map_or(End::Never, End::At);
        self.say(queue, Some(source), word(true, end, now, reason));
    }

    fn say(&self, queue: &QueueName, source: Option<IpAddr>, word: Word) {
        self.memory.lock().say(&self.shown(), queue, source, word);
        self.tell(Subject::of(queue, source));
    }

    fn tell(&self, subject: Subject) {
        self.news.notify_one();
        self.changed.send_modify(|changed| _ = changed.insert(subject));
    }

    /// Waits until the back-off state of some queues changes, and returns which ones.
    pub(crate) async fn changed(&self) -> BTreeSet<Subject> {
        let mut changed = self.changed.subscribe();
        // Never fails: `self` owns the sender.
        drop(changed.wait_for(|changed| !changed.is_empty()).await);
        self.changed.send_replace(BTreeSet::new())
    }
}

fn word(holds: bool, end: End, since: Timestamp, reason: &str) -> Word {
    Word { holds, since, end, reason: reason.chars().take(REASON_MAX).collect(), index: 0 }
}
