//! Finds messages with `TLS-Required: no` (RFC 8689 3) in queues that are blocked by the recipient
//! domain's TLS policy, since those messages need not wait.
//!
//! A queue is searched when it becomes blocked and again when new mail arrives; a new match
//! triggers an immediate retry. No message is examined twice, so a long queue costs little.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, QueueName};
use convoy_message::RequireTls;
use convoy_state::model::{Due, Wake};
use parking_lot::Mutex;

use super::Scheduler;
use crate::bulk::no_source_ip::{PAGE_ROWS, next_page};
use crate::context::Environment;
use crate::messages::RetryNow;

/// Maximum number of queues tracked. An evicted queue is searched from its beginning again.
const QUEUES_MAX: usize = 10_000;
/// Maximum pages read per partition in one search. The next search continues from there.
const PAGES_MAX: usize = 64;
/// A search returns as soon as it has found this many messages.
const FOUND_MAX: usize = 64;
/// Delay before a search, so that it covers a burst of new mail.
const SEARCH_DELAY: Duration = Duration::from_millis(500);

/// A message with `TLS-Required: no` that was found in a blocked queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TlsOptionalMessage {
    /// The Raft term in which this node leads the message's partition.
    pub(crate) term: u64,
    pub(crate) due: Timestamp,
    pub(crate) locator: Locator,
    /// Indexes of the recipients that are due.
    pub(crate) recipients: Vec<u16>,
}

/// The queues that are blocked by a TLS policy, with the progress of their searches.
#[derive(Debug, Default)]
pub(crate) struct TlsBlockedQueues {
    queues: Mutex<HashMap<QueueName, Search>>,
}

#[derive(Debug, Default)]
struct Search {
    /// Whether a search of new mail is already scheduled.
    is_scheduled: bool,
    positions: BTreeMap<GroupId, SearchPosition>,
}

/// How far a partition has been searched.
#[derive(Debug, Default)]
struct SearchPosition {
    term: u64,
    /// Rows due before this time have been searched.
    next: Timestamp,
    /// The earliest work added since the last page request. That page may not contain it.
    noted: Option<Timestamp>,
    /// The due time of the first message that was found but not sent. The next attempt resumes
    /// there.
    first_unsent: Option<Timestamp>,
}

fn earlier(known: Option<Timestamp>, due: Timestamp) -> Option<Timestamp> {
    Some(known.map_or(due, |known| known.min(due)))
}

impl SearchPosition {
    fn note(&mut self, due: Timestamp) {
        self.next = self.next.min(due);
        self.noted = earlier(self.noted, due);
    }
}

impl TlsBlockedQueues {
    /// Records a blocked attempt, and rewinds the search to the messages that were found but not
    /// sent.
    pub(crate) fn put(&self, queue: &QueueName) {
        let mut queues = self.queues.lock();
        if queues.len() >= QUEUES_MAX && !queues.contains_key(queue) {
            let any = queues.keys().next().cloned();
            if let Some(any) = any {
                queues.remove(&any);
            }
        }
        for place in queues.entry(queue.clone()).or_default().positions.values_mut() {
            if let Some(left) = place.first_unsent.take() {
                place.note(left);
            }
        }
    }

    /// Removes a queue that is no longer blocked by a TLS policy.
    pub(crate) fn remove(&self, queue: &QueueName) {
        self.queues.lock().remove(queue);
    }

    /// Records new work. Returns true if the caller must schedule a search.
    fn woken(&self, wake: &Wake, now: Timestamp) -> bool {
        let mut queues = self.queues.lock();
        let Some(search) = queues.get_mut(&wake.queue).filter(|_| wake.due <= now) else {
            return false;
        };
        search.positions.entry(wake.group).or_default().note(wake.due);
        !std::mem::replace(&mut search.is_scheduled, true)
    }

    /// Marks the scheduled search as started, so that later mail schedules another.
    fn begin(&self, queue: &QueueName) {
        if let Some(search) = self.queues.lock().get_mut(queue) {
            search.is_scheduled = false;
        }
    }

    /// The due time at which the next page starts, or `None` if the queue is not blocked.
    fn next(&self, queue: &QueueName, group: GroupId, term: u64) -> Option<Timestamp> {
        let mut queues = self.queues.lock();
        let place = queues.get_mut(queue)?.positions.entry(group).or_default();
        if place.term != term {
            *place = SearchPosition { term, ..SearchPosition::default() };
        }
        place.noted = None;
        Some(place.next)
    }

    /// Advances the search position after a page has been examined.
    fn advance(&self, queue: &QueueName, group: GroupId, to: Timestamp) {
        let mut queues = self.queues.lock();
        if let Some(place) = queues.get_mut(queue).and_then(|s| s.positions.get_mut(&group)) {
            place.next = place.noted.map_or(to, |noted| noted.min(to));
        }
    }

    /// Records that a message was found but not sent.
    pub(crate) fn mark_unsent(&self, queue: &QueueName, group: GroupId, due: Timestamp) {
        let mut queues = self.queues.lock();
        if let Some(place) = queues.get_mut(queue).and_then(|s| s.positions.get_mut(&group)) {
            place.first_unsent = earlier(place.first_unsent, due);
        }
    }
}

/// Continues from where the last search ended and returns the messages found. An empty result means
/// that there are no more for now.
pub(crate) async fn search(env: &Environment, queue: &QueueName) -> Vec<TlsOptionalMessage> {
    let mut found = Vec::new();
    for (group, term) in env.work.led() {
        let mut limit = PAGE_ROWS;
        for _ in 0..PAGES_MAX {
            let Some(from) = env.held_up.next(queue, group, term) else { return found };
            let now = Timestamp::now();
            let rows = env.work.due(group, queue.clone(), from, now, limit).await;
            let last = rows.last().filter(|_| rows.len() >= limit).map(|row| row.at);
            let (next, length) = last.map_or((now, limit), |last| next_page(from, last, limit));
            if length > limit {
                limit = length;
                continue;
            }
            limit = length;
            found.extend(tls_optional_in(env, term, &rows).await);
            env.held_up.advance(queue, group, next);
            if found.len() >= FOUND_MAX {
                return found;
            }
            if last.is_none() || env.is_stopping() {
                break;
            }
        }
    }
    found
}

/// The messages with `TLS-Required: no` among the rows of one page.
async fn tls_optional_in(env: &Environment, term: u64, rows: &[Due]) -> Vec<TlsOptionalMessage> {
    let mut found = Vec::new();
    for same in rows.chunk_by(|a, b| (a.locator, a.at) == (b.locator, b.at)) {
        let (locator, due) = (same[0].locator, same[0].at);
        let stored = env.work.load(locator).await;
        if stored.is_some_and(|s| s.envelope.require_tls == RequireTls::NotRequired) {
            let recipients = same.iter().map(|row| row.recipient).collect();
            found.push(TlsOptionalMessage { term, due, locator, recipients });
        }
    }
    found
}

/// Schedules a search of each blocked queue that has received new mail.
pub(crate) fn on_new_work(
    env: &Arc<Environment>,
    scheduler: &Arc<Mutex<Addr<Scheduler>>>,
    wakes: &[Wake],
) {
    let now = Timestamp::now();
    for wake in wakes.iter().filter(|wake| env.held_up.woken(wake, now)) {
        let looking = search_and_retry(Arc::clone(env), Arc::clone(scheduler), wake.queue.clone());
        // Spawning fails only if the arbiter has stopped, which means that the node is stopping.
        env.arbiter().spawn(looking);
    }
}

/// Searches the queue, and retries it immediately if it contains a message with `TLS-Required: no`.
async fn search_and_retry(
    env: Arc<Environment>,
    scheduler: Arc<Mutex<Addr<Scheduler>>>,
    queue: QueueName,
) {
    tokio::time::sleep(SEARCH_DELAY).await;
    env.held_up.begin(&queue);
    let found = search(&env, &queue).await;
    found.iter().for_each(|one| env.held_up.mark_unsent(&queue, one.locator.group, one.due));
    if !found.is_empty() {
        let scheduler = scheduler.lock().clone();
        // If the scheduler has died, its replacement rechecks every queue.
        let _gone = scheduler.send(RetryNow(queue)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(2);

    fn wake(queue: &QueueName, due: u64) -> Wake {
        let (queue, due) = (queue.clone(), Timestamp(due));
        Wake { group: GROUP, queue, due, is_new: true, arrivals: None }
    }

    #[test]
    fn the_search_neither_repeats_nor_misses_rows() {
        let (held_up, queue): (_, QueueName) =
            (TlsBlockedQueues::default(), "x.example".parse().unwrap());
        let next = |term| held_up.next(&queue, GROUP, term).map(|at| at.0);
        let advance = |to| held_up.advance(&queue, GROUP, Timestamp(to));
        assert!(!held_up.woken(&wake(&queue, 1), Timestamp(9)), "the queue is not blocked");
        assert_eq!(next(1), None);
        held_up.put(&queue);
        assert_eq!(next(1), Some(0));
        advance(100);
        assert_eq!(next(1), Some(100));
        // Work arrives during the page read, with a due time inside that page.
        assert!(held_up.woken(&wake(&queue, 150), Timestamp(200)));
        assert!(
            !held_up.woken(&wake(&queue, 160), Timestamp(200)),
            "a search is already scheduled"
        );
        assert!(!held_up.woken(&wake(&queue, 300), Timestamp(200)), "the message is not due yet");
        advance(200);
        held_up.begin(&queue);
        assert_eq!(next(1), Some(150));
        advance(200);
        assert!(held_up.woken(&wake(&queue, 120), Timestamp(200)));
        assert_eq!(next(1), Some(120));
        assert_eq!(next(2), Some(0), "a new term restarts the search");
        held_up.remove(&queue);
        assert_eq!(next(2), None);
    }

    #[test]
    fn unsent_messages_are_found_again_only_by_the_next_attempt() {
        let (held_up, queue): (_, QueueName) =
            (TlsBlockedQueues::default(), "x.example".parse().unwrap());
        held_up.put(&queue);
        held_up.next(&queue, GROUP, 1);
        held_up.advance(&queue, GROUP, Timestamp(200));
        held_up.mark_unsent(&queue, GROUP, Timestamp(70));
        held_up.mark_unsent(&queue, GROUP, Timestamp(90));
        assert_eq!(held_up.next(&queue, GROUP, 1), Some(Timestamp(200)));
        held_up.put(&queue);
        assert_eq!(held_up.next(&queue, GROUP, 1), Some(Timestamp(70)));
    }
}
