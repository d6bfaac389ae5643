//! Runs one poster per webhook while this node is the collector, and replicates their progress.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::retry::Retry;
use convoy_proto::webhooks::{StoredWebhook, WebhookChange, webhook_change};
use convoy_state::meta::webhooks::{key_of, value, version};
use convoy_state::watchdog::Affects;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::backlog::Progress;
use super::context::{NodeContext, is_collector};
use super::pauses::{self, PauseEvents};
use super::poster::Poster;
use super::sender::Sender;
use crate::objects::commit::directory;
use crate::ports::Ports;

/// The pause between two steps, and the shortest between a poster's looks for new events.
const INTERVAL: Duration = Duration::from_millis(500);
/// What each webhook adds to a poster's pause, so that all together read 500 times a second.
const INTERVAL_PER_WEBHOOK: Duration = Duration::from_millis(2);
/// How often a position is replicated that has only passed the events of others.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// With full lists of skipped events, such a command has about 1 MiB.
const PROGRESS_PER_COMMAND: usize = 100;

/// A poster. It is aborted when this is dropped.
struct Running {
    /// The webhook as the meta group had it at the last step.
    stored: Arc<StoredWebhook>,
    progress: watch::Receiver<Progress>,
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Supervisor {
    ports: Arc<Ports>,
    sender: Arc<Sender>,
    /// The posters by the id and key of their webhooks. One restore gives many the same id.
    running: HashMap<(u64, String), Running>,
    interval: watch::Sender<Duration>,
    pauses: watch::Sender<PauseEvents>,
    idle_saved_at: Instant,
    saving: Retry,
}

/// Runs until it is dropped.
pub(super) async fn run(ports: Arc<Ports>, sender: Arc<Sender>) {
    let (running, interval) = (HashMap::new(), watch::Sender::new(INTERVAL));
    let (pauses, saving) = (watch::Sender::default(), Retry::default());
    let mut supervisor =
        Supervisor { ports, sender, running, interval, pauses, idle_saved_at: monotonic(), saving };
    loop {
        tokio::time::sleep(INTERVAL).await;
        supervisor.reconcile();
        Box::pin(supervisor.save()).await;
    }
}

impl Supervisor {
    /// Starts and stops posters. The poster of a new version continues where the old one was.
    fn reconcile(&mut self) {
        let mut before = std::mem::take(&mut self.running);
        if !is_collector(&self.ports) {
            return;
        }
        let webhooks = directory(&self.ports).all_webhooks();
        if !webhooks.is_empty() {
            self.pauses.send_replace(pauses::current(&self.ports));
        }
        for stored in webhooks {
            let key = (stored.id, key_of(&stored));
            let running = match before.remove(&key) {
                Some(mut old) if version(&old.stored) == version(&stored) => {
                    old.stored = stored;
                    old
                }
                old => self.start(stored, old.map(|old| old.progress.borrow().clone())),
            };
            self.running.insert(key, running);
        }
        let count = u32::try_from(self.running.len()).unwrap_or(u32::MAX);
        self.interval.send_replace(INTERVAL.max(INTERVAL_PER_WEBHOOK * count));
    }

    fn start(&self, stored: Arc<StoredWebhook>, latest: Option<Progress>) -> Running {
        let latest = latest.unwrap_or_else(|| saved(&stored));
        let (publisher, progress) = watch::channel(latest);
        let context = NodeContext {
            ports: Arc::clone(&self.ports),
            sender: Arc::clone(&self.sender),
            stored: Arc::clone(&stored),
            pauses: self.pauses.subscribe(),
        };
        let poster =
            Poster::new(context, Arc::clone(&stored), publisher, self.interval.subscribe());
        let health = self.ports.meta.health();
        let posting =
            health.watchdog().watch("poster of events", Affects::ACCOUNTING, poster.run());
        Running { stored, progress, task: tokio::spawn(posting) }
    }

    /// Proposes the progress that differs from the meta group's. So the next step repeats a command
    /// that fails, and corrects a late one from an earlier collector.
    async fn save(&mut self) {
        let is_idle_due = monotonic() >= self.idle_saved_at + IDLE_SAVE_INTERVAL;
        if is_idle_due {
            self.idle_saved_at = monotonic();
        }
        let unsaved = self.running.values().filter_map(|one| one.unsaved(is_idle_due));
        let unsaved: Vec<_> = unsaved.collect();
        for batch in unsaved.chunks(PROGRESS_PER_COMMAND) {
            let change = WebhookChange { edits: Vec::new(), progress: batch.to_vec() };
            if self.saving.is_due() {
                let saved = self.ports.meta.change_webhooks(change).await;
                self.saving.note("replicate the progress of webhooks", saved);
            }
        }
    }
}

fn saved(stored: &StoredWebhook) -> Progress {
    let status = value(stored).status.clone().unwrap_or_default();
    Progress { position: stored.position.clone(), status }
}

impl Running {
    /// The poster's progress, if it is to be replicated now.
    fn unsaved(&self, is_idle_due: bool) -> Option<webhook_change::Progress> {
        let (latest, saved) = (self.progress.borrow().clone(), saved(&self.stored));
        let has_moved = latest.position != saved.position;
        let is_due = has_moved && (is_idle_due || saved.position.is_empty());
        (is_due || latest.status != saved.status).then(|| webhook_change::Progress {
            tenant: value(&self.stored).tenant.clone(),
            name: value(&self.stored).name.clone(),
            id: self.stored.id,
            position: latest.position,
            status: Some(latest.status),
        })
    }
}
