//! Queues that wait because of what the recipients' domain asks of encryption, and what in them does
//! not have to: messages with `TLS-Required: no` (RFC 8689 3).
//!
//! A queue is searched for them when it begins to wait, and again when more comes into it: for one
//! that is new it is tried at once. No message is looked at twice, so that a long queue costs little.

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
use crate::messages::Hasten;

/// Queues remembered. One that is forgotten is searched from its start again.
const QUEUES_MAX: usize = 10_000;
/// Pages of a partition in one search; the next one goes on behind them.
const PAGES_MAX: usize = 64;
/// With more of them, a search is over for now.
const FOUND_MAX: usize = 64;
/// New work is gathered for so long.
const PAUSE: Duration = Duration::from_millis(500);

/// A message that does not have to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exempt {
    /// The term in which this node leads its partition.
    pub(crate) term: u64,
    pub(crate) due: Timestamp,
    pub(crate) locator: Locator,
    /// Numbers of the recipients that are due.
    pub(crate) recipients: Vec<u16>,
}

/// All queues that are held up, as far as they have been searched.
#[derive(Debug, Default)]
pub(crate) struct HeldUp {
    queues: Mutex<HashMap<QueueName, Search>>,
}

#[derive(Debug, Default)]
struct Search {
    /// A look at new work is about to begin.
    is_expected: bool,
    places: BTreeMap<GroupId, Place>,
}

/// How far a partition has been searched.
#[derive(Debug, Default)]
struct Place {
    term: u64,
    /// What was due before this is known.
    next: Timestamp,
    /// What has become known since the last page was asked for: the page says nothing of it.
    noted: Option<Timestamp>,
    /// The first that was found and not sent: the next attempt begins with it.
    left: Option<Timestamp>,
}

fn earlier(known: Option<Timestamp>, due: Timestamp) -> Option<Timestamp> {
    Some(known.map_or(due, |known| known.min(due)))
}

impl Place {
    fn note(&mut self, due: Timestamp) {
        self.next = self.next.min(due);
        self.noted = earlier(self.noted, due);
    }
}

impl HeldUp {
    /// An attempt has failed, and what was left over is to be found again.
    pub(crate) fn put(&self, queue: &QueueName) {
        let mut queues = self.queues.lock();
        if queues.len() >= QUEUES_MAX && !queues.contains_key(queue) {
            let any = queues.keys().next().cloned();
            if let Some(any) = any {
                queues.remove(&any);
            }
        }
        for place in queues.entry(queue.clone()).or_default().places.values_mut() {
            if let Some(left) = place.left.take() {
                place.note(left);
            }
        }
    }

    /// The queue is not held up, or not for this reason.
    pub(crate) fn free(&self, queue: &QueueName) {
        self.queues.lock().remove(queue);
    }

    /// There is new work. True when somebody has to look at it.
    fn woken(&self, wake: &Wake, now: Timestamp) -> bool {
        let mut queues = self.queues.lock();
        let Some(search) = queues.get_mut(&wake.queue).filter(|_| wake.due <= now) else {
            return false;
        };
        search.places.entry(wake.group).or_default().note(wake.due);
        !std::mem::replace(&mut search.is_expected, true)
    }

    /// The look begins: what comes from now on needs another.
    fn begin(&self, queue: &QueueName) {
        if let Some(search) = self.queues.lock().get_mut(queue) {
            search.is_expected = false;
        }
    }

    /// Where the next page begins; none when the queue is free.
    fn next(&self, queue: &QueueName, group: GroupId, term: u64) -> Option<Timestamp> {
        let mut queues = self.queues.lock();
        let place = queues.get_mut(queue)?.places.entry(group).or_default();
        if place.term != term {
            *place = Place { term, ..Place::default() };
        }
        place.noted = None;
        Some(place.next)
    }

    /// A page was looked at.
    fn advance(&self, queue: &QueueName, group: GroupId, to: Timestamp) {
        let mut queues = self.queues.lock();
        if let Some(place) = queues.get_mut(queue).and_then(|s| s.places.get_mut(&group)) {
            place.next = place.noted.map_or(to, |noted| noted.min(to));
        }
    }

    /// One was found and not sent.
    pub(crate) fn leave(&self, queue: &QueueName, group: GroupId, due: Timestamp) {
        let mut queues = self.queues.lock();
        if let Some(place) = queues.get_mut(queue).and_then(|s| s.places.get_mut(&group)) {
            place.left = earlier(place.left, due);
        }
    }
}

/// Goes on where the last search has ended. Gives what was found; nothing when there is no more for
/// now.
pub(crate) async fn search(env: &Environment, queue: &QueueName) -> Vec<Exempt> {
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
            found.extend(among(env, term, &rows).await);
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

/// Those of a page.
async fn among(env: &Environment, term: u64, rows: &[Due]) -> Vec<Exempt> {
    let mut found = Vec::new();
    for same in rows.chunk_by(|a, b| (a.locator, a.at) == (b.locator, b.at)) {
        let (locator, due) = (same[0].locator, same[0].at);
        let stored = env.work.load(locator).await;
        if stored.is_some_and(|s| s.envelope.require_tls == RequireTls::NotRequired) {
            let recipients = same.iter().map(|row| row.recipient).collect();
            found.push(Exempt { term, due, locator, recipients });
        }
    }
    found
}

/// Has new work looked at in queues that are held up.
pub(crate) fn follow(
    env: &Arc<Environment>,
    scheduler: &Arc<Mutex<Addr<Scheduler>>>,
    wakes: &[Wake],
) {
    let now = Timestamp::now();
    for wake in wakes.iter().filter(|wake| env.held_up.woken(wake, now)) {
        let looking = look(Arc::clone(env), Arc::clone(scheduler), wake.queue.clone());
        // On failure the arbiter has stopped, and with it the node.
        env.arbiter().spawn(looking);
    }
}

/// Tries the queue at once if there is something in it that does not have to wait.
async fn look(env: Arc<Environment>, scheduler: Arc<Mutex<Addr<Scheduler>>>, queue: QueueName) {
    tokio::time::sleep(PAUSE).await;
    env.held_up.begin(&queue);
    let found = search(&env, &queue).await;
    found.iter().for_each(|one| env.held_up.leave(&queue, one.locator.group, one.due));
    if !found.is_empty() {
        let scheduler = scheduler.lock().clone();
        // One that is gone is replaced by one that looks at everything.
        let _gone = scheduler.send(Hasten(queue)).await;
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
    fn nothing_is_looked_at_twice_and_nothing_is_missed() {
        let (held_up, queue): (_, QueueName) = (HeldUp::default(), "x.example".parse().unwrap());
        let next = |term| held_up.next(&queue, GROUP, term).map(|at| at.0);
        let advance = |to| held_up.advance(&queue, GROUP, Timestamp(to));
        assert!(!held_up.woken(&wake(&queue, 1), Timestamp(9)), "it is not held up");
        assert_eq!(next(1), None);
        held_up.put(&queue);
        assert_eq!(next(1), Some(0));
        advance(100);
        assert_eq!(next(1), Some(100));
        // It came while the page was read, and lies within it.
        assert!(held_up.woken(&wake(&queue, 150), Timestamp(200)));
        assert!(!held_up.woken(&wake(&queue, 160), Timestamp(200)), "a look is expected already");
        assert!(!held_up.woken(&wake(&queue, 300), Timestamp(200)), "it is not due yet");
        advance(200);
        held_up.begin(&queue);
        assert_eq!(next(1), Some(150));
        advance(200);
        assert!(held_up.woken(&wake(&queue, 120), Timestamp(200)));
        assert_eq!(next(1), Some(120));
        assert_eq!(next(2), Some(0), "another node may have led meanwhile");
        held_up.free(&queue);
        assert_eq!(next(2), None);
    }

    #[test]
    fn what_was_left_over_is_found_by_the_next_attempt_and_by_no_other_search() {
        let (held_up, queue): (_, QueueName) = (HeldUp::default(), "x.example".parse().unwrap());
        held_up.put(&queue);
        held_up.next(&queue, GROUP, 1);
        held_up.advance(&queue, GROUP, Timestamp(200));
        held_up.leave(&queue, GROUP, Timestamp(70));
        held_up.leave(&queue, GROUP, Timestamp(90));
        assert_eq!(held_up.next(&queue, GROUP, 1), Some(Timestamp(200)));
        held_up.put(&queue);
        assert_eq!(held_up.next(&queue, GROUP, 1), Some(Timestamp(70)));
    }
}
