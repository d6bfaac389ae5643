//! Handles the messages of a queue with no usable source address, because its addresses are on no
//! live node or its proxies are down. Each message gets one accounting record and a replicated
//! deferral reason.
//!
//! Some messages also move to another queue at once, unless the only problem is that the proxies
//! are down. A message submitted to a pool moves to another pool member that can send. A message in
//! the queue of a cold virtual MTA (one that is still being warmed up) moves to a virtual MTA that
//! warms it up. In a queue that lacks the address family of its hosts, the scan only moves mail.
//!
//! A long queue is scanned in full only once. Later scans cover only newly due messages, until an
//! address returns or the configuration changes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, QueueName};
use convoy_config::model::reply_table::Echoes;
use convoy_config::{Config, DomainSettings};
use convoy_message::{Class, Envelope, Outcome};
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::{BatchDelay, Due, Excerpt, OpenRecipient};
use futures_util::{StreamExt as _, stream};

use super::other_family;
use super::pages::{Pages, messages};
use super::scan::{drop_paused_domains, spread_index};
use crate::content::rewrite;
use crate::context::SharedContext;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify;
use crate::outcome::judge::Verdict;
use crate::outcome::record::needs_headers;
use crate::outcome::results::{AttemptResults, Pending};
use crate::route::plan;
use crate::schedule::memory::NoSource;
use crate::store::commit::commit_results;

/// The maximum time between a row's due time and the moment when a scan can see the row. The lag
/// arises because the row must first be committed and applied.
const VISIBILITY_LAG_MS: u64 = 30_000;
/// Delay before a scan, so that it covers a burst of new mail.
const SCAN_DELAY: Duration = Duration::from_secs(1);
/// How many messages are processed concurrently.
const CONCURRENCY: usize = 16;

/// A scan of a queue that has no usable source address.
pub(crate) struct NoSourceScan {
    shared: Arc<SharedContext>,
    config: Arc<Config>,
    settings: Arc<DomainSettings>,
    queue: QueueName,
    /// The reason why the queue is deferred.
    outcome: Outcome,
    lacks_family: bool,
}

impl NoSourceScan {
    pub(crate) fn new(shared: &Arc<SharedContext>, queue: &QueueName, outcome: Outcome) -> Self {
        let config = shared.config.load_full();
        let settings = config.queue(&queue.domain, &queue.vmta);
        let lacks_family = progress(shared, queue, |it| it.lacks_family) == Some(true);
        let queue = queue.clone();
        Self { shared: Arc::clone(shared), config, settings, queue, outcome, lacks_family }
    }

    /// Waits briefly for further mail, then scans the new messages.
    pub(crate) async fn run_after_delay(self) {
        tokio::time::sleep(SCAN_DELAY).await;
        let is_paused = PauseMatcher::new(&self.shared.store.pause_rules.borrow())
            .paused_by(&self.queue)
            .is_some();
        let is_cut_off = self.lacks_proxy() || !self.can_send(&self.queue.vmta);
        let is_needed = !is_paused && (is_cut_off || self.lacks_family);
        // Later mail schedules another scan.
        let begin = |it: &mut NoSource| std::mem::take(&mut it.is_scheduled);
        if progress(&self.shared, &self.queue, begin) == Some(true) && is_needed {
            self.run().await;
        }
    }

    fn can_send(&self, vmta: &str) -> bool {
        let queue = QueueName { domain: self.queue.domain.clone(), vmta: vmta.to_owned() };
        plan::can_send(&self.config, vmta, self.shared.routing.egress.as_ref())
            && !self.shared.schedule.memory(&queue, |it| it.is_cut_off())
    }

    /// Whether the queue uses proxies and all of them are down.
    fn lacks_proxy(&self) -> bool {
        let sources = plan::sources(&self.config, &self.queue.vmta).unwrap_or_default();
        let is_down = |way| self.shared.routing.proxies.is_down(way);
        !sources.is_empty() && sources.iter().all(|s| s.way.as_ref().is_some_and(is_down))
    }

    /// Scans the queue in the partitions that this node leads.
    pub(crate) async fn run(self) {
        for (group, term) in self.shared.store.source.led() {
            self.group(group, term).await;
        }
    }

    async fn group(&self, group: GroupId, term: u64) {
        let began = Timestamp::now();
        let changes = self.shared.routing.egress.changes();
        let scanned =
            progress(&self.shared, &self.queue, |it| it.scanned_until.get(&group).copied());
        let from = scanned.flatten().filter(|(of, _)| *of == term).map_or(Timestamp(0), |it| it.1);
        let mut pages = Pages::new(&self.queue, group, from, began);
        while pages.from.is_some() {
            let Some(page) = pages.next(&self.shared.store).await else { return };
            // If an address is available again, the scan stops and lets the queue be retried.
            if !self.page(term, &page).await || changes.has_changed().unwrap_or(true) {
                return;
            }
        }
        let until = Timestamp(began.0.saturating_sub(VISIBILITY_LAG_MS));
        progress(&self.shared, &self.queue, |it| it.scanned_until.insert(group, (term, until)));
    }

    /// Processes one page of rows. Returns false if results can no longer be committed.
    async fn page(&self, term: u64, due: &[Due]) -> bool {
        let commits: Vec<_> = messages(due).map(|rows| self.message(term, rows)).collect();
        let commits: Vec<bool> =
            stream::iter(commits).buffer_unordered(CONCURRENCY).collect().await;
        commits.into_iter().all(|recorded| recorded)
    }

    async fn message(&self, term: u64, rows: &[Due]) -> bool {
        let store = &self.shared.store;
        let Some((_claim, mut stored)) = store.claim_rows(rows).await else { return true };
        rewrite::rewrite_sender(&self.config, &self.queue.vmta, &mut stored.envelope);
        let held = PauseMatcher::new(&self.shared.store.pause_rules.borrow());
        drop_paused_domains(&mut stored, &held);
        if stored.waiting.is_empty() || held.holds(&stored.envelope) {
            return true;
        }
        if self.lacks_family {
            let moving =
                other_family::move_mail(&self.shared, &self.queue, term, &stored, &stored.waiting);
            return moving.await != Some(false);
        }
        // If the body is damaged, the accounting records lack their header fields. A session
        // handles the damage later.
        let body = match needs_headers(&self.config) {
            true => store.source.body(stored.locator).await.unwrap_or_default(),
            false => Bytes::new(),
        };
        let path = DeliveryPath { dlv_type: "smtp", ..DeliveryPath::default() };
        let attempt = store.attempt((&self.config, &self.settings), (&stored, &body), &path);
        let pending = stored.waiting.iter().filter_map(|it| self.result(&stored, it)).collect();
        commit_results(store, term, None, AttemptResults::new(&attempt, pending), BatchDelay::No)
            .await
    }

    /// The result for one recipient, or `None` if it already has this outcome and cannot be moved.
    fn result<'a>(&self, stored: &Excerpt, waiting: &'a OpenRecipient) -> Option<Pending<'a>> {
        let moved_to = self.other_queue(stored, waiting.recipient);
        let outcome = match &moved_to {
            Some(queue) => {
                let from = if stored.envelope.vmta_pool.is_some() { " of its pool" } else { "" };
                let reason = format!("{}; {}{from} takes over", self.outcome.reason, queue.vmta);
                classify::local_outcome(Class::Deferred, self.outcome.status, reason)
            }
            None if waiting.is_last(&self.outcome) => return None,
            None => self.outcome.clone(),
        };
        let verdict = Verdict::recalled(&self.config, outcome, &Echoes::default());
        // The recipient stays due; only the queue is deferred.
        let mut pending = Pending::new(waiting, verdict, waiting.due);
        pending.result.moved_to = moved_to;
        Some(pending)
    }

    /// The failover queue for a recipient that was submitted to a pool or waits for a cold virtual
    /// MTA. The virtual MTAs that can send are used round-robin.
    fn other_queue(&self, stored: &Excerpt, recipient: u16) -> Option<QueueName> {
        let Envelope { vmta_pool, .. } = &stored.envelope;
        let others = match vmta_pool {
            Some(pool) => self.config.pools.get(pool)?.members.iter().collect(),
            None => self.config.warmer_than(&self.queue.vmta),
        };
        if self.can_send(&self.queue.vmta) {
            // No failover is needed: the queue's own virtual MTA can send to other hosts, or has
            // recovered.
            return None;
        }
        let able: Vec<&String> = others.into_iter().filter(|name| self.can_send(name)).collect();
        let vmta = able.get(spread_index(stored.locator, recipient) % able.len().max(1))?;
        let address = &stored.recipient(recipient).address;
        let domain = self.config.queue_domain(&address.domain_key(), vmta);
        Some(QueueName { domain, vmta: (*vmta).clone() })
    }
}

/// Uses the state of the queue's scans. Returns `None` if the queue no longer lacks an address.
fn progress<T>(
    shared: &SharedContext,
    queue: &QueueName,
    access: impl FnOnce(&mut NoSource) -> T,
) -> Option<T> {
    shared.schedule.memory(queue, |it| it.no_source.as_mut().map(access))
}
