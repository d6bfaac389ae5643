//! Moves a pool's queued mail from a blocked virtual MTA to the member that substitutes for it, and
//! from a removed virtual MTA to the remaining members.
//!
//! Mail stays where it is if it was not submitted to the pool, or if its sender domain is
//! throttled. There may be a lot of such mail, and reading it again and again would be costly. A
//! queue is therefore scanned in full only when its diversions, the configuration, the pauses or
//! the partition's leader change, or a sender's throttling ends. Other scans begin at the earliest
//! recipient that has arrived since the last scan or was in flight during it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_config::Config;
use convoy_proto::shaping::Scope;
use convoy_state::activity::EventKind;
use convoy_state::model::{Due, OpenRecipient, Wake};
use futures_util::{StreamExt as _, stream};

use super::Router;
use crate::bulk::pages::{PAGE_ROWS, messages, next_page};
use crate::bulk::scan::{move_report, spread_index};
use crate::context::SharedContext;
use crate::store::claims::Claim;
use crate::store::commit::commit_reports;

/// The shortest pause between two rounds of scans. After a long round, the pause is as long as the
/// round took, up to the maximum.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// For how long rounds continue after the last sign of work. Each looks at all queues, and new work
/// reaches the scheduler's index a little later than the mover.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// How many messages are processed concurrently.
const CONCURRENCY: usize = 64;
/// A time after all due times.
const END: Timestamp = Timestamp(u64::MAX);

/// Notes new work in queues whose virtual MTA is blocked or removed.
pub(crate) fn on_new_work(shared: &SharedContext, wakes: &[Wake]) {
    let (cluster, config) = (shared.backoff.cluster(), shared.config.load());
    for Wake { queue, group, due, .. } in wakes {
        let is_blocked = !cluster.diversions.is_empty()
            && cluster
                .diversions
                .matching(&queue.domain)
                .any(|it| it.blocked.contains(&queue.vmta));
        if is_blocked || config.strands(queue) {
            let mut new_work = shared.schedule.diverted_work.lock();
            let earliest = new_work.entry((queue.clone(), *group)).or_insert(END);
            *earliest = (*earliest).min(*due);
        }
    }
}

/// How far a queue has been scanned in one partition.
struct Progress {
    term: u64,
    /// The versions of the diversions that applied.
    versions: Vec<u64>,
    /// The sender domains that were throttled.
    senders: BTreeSet<String>,
    /// The earliest due time that must be scanned again.
    from: Timestamp,
}

type ProgressTable = HashMap<(QueueName, GroupId), Progress>;

/// Moves diverted mail in the partitions that this node leads. Never returns.
pub(crate) async fn run(shared: &SharedContext) {
    let mut pauses = shared.store.pause_rules.clone();
    let (mut config, mut progress) = (shared.config.load_full(), ProgressTable::new());
    let mut active_at = monotonic();
    loop {
        let (began, current) = (monotonic(), shared.config.load_full());
        if pauses.has_changed().unwrap_or(false) || !Arc::ptr_eq(&config, &current) {
            pauses.mark_unchanged();
            progress.clear();
            active_at = began;
        }
        config = current;
        let has_new_work = !shared.schedule.diverted_work.lock().is_empty();
        if has_new_work || !progress.is_empty() || !shared.backoff.cluster().diversions.is_empty() {
            active_at = began;
        }
        if began - active_at < IDLE_AFTER {
            progress = round(shared, &config, progress).await;
        }
        tokio::time::sleep((monotonic() - began).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

/// Scans the diverted queues as far as needed, and returns the progress of each.
async fn round(shared: &SharedContext, config: &Config, mut old: ProgressTable) -> ProgressTable {
    let new_work = std::mem::take(&mut *shared.schedule.diverted_work.lock());
    let mut progress = ProgressTable::new();
    for (queue, versions) in diverted_queues(shared, config) {
        let senders = throttled_senders(shared, &queue.domain);
        for (group, term) in shared.store.source.led() {
            let key = (queue.clone(), group);
            let known = old.remove(&key).filter(|it| it.term == term && it.versions == versions);
            let known = known.filter(|it| it.senders.is_subset(&senders));
            let from = known.map_or(Timestamp(0), |known| known.from);
            let from = new_work.get(&key).map_or(from, |due| from.min(*due));
            let from = Scan { shared, queue: &queue, group, term }.run(from).await;
            let (versions, senders) = (versions.clone(), senders.clone());
            progress.insert(key, Progress { term, versions, senders, from });
        }
    }
    progress
}

fn throttled_senders(shared: &SharedContext, provider: &str) -> BTreeSet<String> {
    let controllers = shared.shaping.controllers();
    let rows = controllers.scoped_of(provider).filter(|row| row.scope() == Scope::SenderDomain);
    rows.map(|row| row.key().into_owned()).collect()
}

/// This node's queues whose pool mail must move, with the versions of their diversions.
fn diverted_queues(shared: &SharedContext, config: &Config) -> Vec<(QueueName, Vec<u64>)> {
    let cluster = shared.backoff.cluster();
    let diversions = Arc::clone(&cluster.diversions);
    let is_matched = |queue: &QueueName| {
        config.strands(queue) || diversions.matching(&queue.domain).next().is_some()
    };
    let queues = shared.schedule.due_queues.lock().find(is_matched);
    let router = Router::new(shared, config, cluster);
    let with_versions = |queue: QueueName| {
        let pools = diversions.matching(&queue.domain).map(|one| &one.pool);
        let leaving = pools.filter_map(|pool| router.routes().leaving(pool, &queue));
        let versions: Vec<u64> = leaving.map(|diversion| diversion.version).collect();
        let must_move = (!versions.is_empty() || config.strands(&queue))
            && router.pauses.paused_by(&queue).is_none();
        must_move.then_some((queue, versions))
    };
    queues.into_iter().filter_map(with_versions).collect()
}

/// One scan of a queue in one partition.
struct Scan<'a> {
    shared: &'a SharedContext,
    queue: &'a QueueName,
    group: GroupId,
    term: u64,
}

/// What a scan did with the recipients of one message.
struct MessageResult {
    moved: usize,
    /// The due time of recipients that were in flight or could not be moved, or else [`END`].
    again: Timestamp,
}

impl Scan<'_> {
    /// Moves the recipients that are due at or after `from`. Returns where the next scan must
    /// begin.
    async fn run(self, mut from: Timestamp) -> Timestamp {
        let Self { shared, queue, group, term } = self;
        let (mut limit, mut moved, mut again) = (PAGE_ROWS, 0, END);
        while from != END && shared.store.source.may_begin(group, term) {
            let page = shared.store.source.due(group, queue.clone(), from, END, limit).await;
            let results = self.page(&page).await;
            let of_page: usize = results.iter().map(|result| result.moved).sum();
            moved += of_page;
            again = results.iter().map(|result| result.again).fold(again, Timestamp::min);
            (from, limit) = match page.last().filter(|_| page.len() >= limit) {
                None => (END, limit),
                // Moved rows have left the queue, so the same due time yields further rows.
                Some(last) if of_page > 0 => (last.at, limit),
                Some(last) => next_page(from, last.at, limit),
            };
        }
        if moved > 0 {
            let text = format!("{moved} recipients diverted to another member of their pool");
            shared.observer.status.event(queue, EventKind::Mode, Timestamp::now(), &text);
        }
        again.min(from)
    }

    /// Each page is routed by the current state, so that a long scan ends with its diversion.
    async fn page(&self, page: &[Due]) -> Vec<MessageResult> {
        let config = self.shared.config.load_full();
        let router = Router::new(self.shared, &config, self.shared.backoff.cluster());
        let moving: Vec<_> = messages(page).map(|rows| self.message(&router, rows)).collect();
        stream::iter(moving).buffer_unordered(CONCURRENCY).collect().await
    }

    async fn message(&self, router: &Router<'_>, rows: &[Due]) -> MessageResult {
        let (store, Due { locator, at, .. }) = (&self.shared.store, &rows[0]);
        let failed = MessageResult { moved: 0, again: *at };
        let claim = store.claims.take(*locator, rows.iter().map(|row| row.recipient));
        let Some(claim) = claim else { return failed };
        let again = if claim.recipients.len() < rows.len() { *at } else { END };
        let unmoved = MessageResult { moved: 0, again };
        let stored = store.source.load_excerpt(*locator, &claim.recipients).await;
        let Some(stored) = stored else { return unmoved };
        let envelope = &stored.envelope;
        let pool = envelope.vmta_pool.as_ref().filter(|_| !router.pauses.holds(envelope));
        let Some(pool) = pool else { return unmoved };
        let is_removed = router.config.strands(self.queue);
        let with_target = |waiting: &OpenRecipient| {
            let recipient = stored.recipient(waiting.recipient);
            let is_here = recipient.queue == *self.queue && !waiting.held;
            let turn = spread_index(*locator, waiting.recipient);
            let target = match is_removed {
                true => router.replacement(envelope, recipient, turn),
                false => router.target(pool, recipient),
            };
            Some((waiting.recipient, target.filter(|_| is_here)?))
        };
        let targets: HashMap<_, _> = stored.waiting.iter().filter_map(with_target).collect();
        if targets.is_empty() || !is_removed && self.is_throttled(router, &claim).await {
            return unmoved;
        }
        // The retry delay came from the previous member. Only a schedule still applies.
        let next = |waiting: &OpenRecipient| {
            let due = if envelope.schedule.is_none() { router.now } else { waiting.due };
            (targets[&waiting.recipient].clone(), due)
        };
        let moving = stored.waiting.iter().filter(|one| targets.contains_key(&one.recipient));
        let report = move_report(self.queue, *locator, moving, next);
        match commit_reports(store, self.term, vec![report]).await {
            true => MessageResult { moved: targets.len(), again },
            false => failed,
        }
    }

    /// Whether the provider throttles the sender of a message, which could harm the substitute.
    async fn is_throttled(&self, router: &Router<'_>, claim: &Claim) -> bool {
        let (controllers, provider) = (&router.cluster.shaping, &self.queue.domain);
        if !controllers.has_scoped(provider, Scope::SenderDomain) {
            return false;
        }
        let SharedContext { content, store, .. } = self.shared;
        let read = content.senders.read(store, claim.locator, &claim.recipients).await;
        read.is_some_and(|(_, of)| controllers.narrow_for(provider, &of, "").next().is_some())
    }
}
