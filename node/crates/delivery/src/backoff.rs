//! Back-off mode of queues, and source addresses that they must not use.
//!
//! Who hears a reply tells [`Modes`]; [`turn`] decides whether that changes anything. The node goes
//! by it at once, and `follow` shares it with the others by the state of the meta group, where it
//! outlives this node. When a restraint ends by time, every node knows by itself.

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

/// Characters of a reason that are kept.
const REASON_MAX: usize = 500;

/// What this node knows about restraints on queues.
pub(crate) struct Modes {
    memory: Mutex<Memory>,
    cluster: watch::Receiver<Arc<Cluster>>,
    /// There is something to propose.
    news: Notify,
    /// What has changed and was not told to the queues yet.
    changed: watch::Sender<BTreeSet<Subject>>,
}

/// The settings by which a queue goes at the moment.
#[derive(Clone, Debug)]
pub(crate) struct InForce {
    pub(crate) settings: Arc<DomainSettings>,
    /// They are those of back-off mode.
    pub(crate) in_backoff: bool,
    /// When they end by themselves.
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

    /// The settings of a queue as its mode has them now.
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

    /// Is the queue in back-off mode? `settings` are its own, of either mode.
    pub(crate) fn is_backoff(&self, queue: &QueueName, settings: &DomainSettings) -> bool {
        let after = settings.backoff.to_normal_after;
        let shown = self.shown();
        let memory = self.memory.lock();
        let word = memory.last_word(&shown, queue, None);
        word.is_some_and(|word| word.holds_at(Timestamp::now(), after))
    }

    /// Is any source address disabled for any queue?
    pub(crate) fn disables(&self) -> bool {
        self.shown().names_sources() || self.memory.lock().names_sources()
    }

    /// May the queue not use a source address?
    pub(crate) fn is_disabled(&self, queue: &QueueName, source: IpAddr) -> bool {
        self.disabled_since(queue, source).is_some()
    }

    /// Since when the queue may not use a source address; none if it may.
    pub(crate) fn disabled_since(&self, queue: &QueueName, source: IpAddr) -> Option<Timestamp> {
        let shown = self.shown();
        let memory = self.memory.lock();
        let word = memory.last_word(&shown, queue, Some(source));
        word.filter(|word| word.holds_at(Timestamp::now(), None)).map(|word| word.since)
    }

    /// Something has happened that may change the mode of a queue.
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
        // Time has ended it for all already, and only the word for it is missing.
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

    /// A reply asks that a queue does not use a source address any more.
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

    /// Resolves when something has changed about queues, and gives what.
    pub(crate) async fn changed(&self) -> BTreeSet<Subject> {
        let mut changed = self.changed.subscribe();
        // The sender lives as long as this.
        drop(changed.wait_for(|changed| !changed.is_empty()).await);
        self.changed.send_replace(BTreeSet::new())
    }
}

fn word(holds: bool, end: End, since: Timestamp, reason: &str) -> Word {
    Word { holds, since, end, reason: reason.chars().take(REASON_MAX).collect(), index: 0 }
}
