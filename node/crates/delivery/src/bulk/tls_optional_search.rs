//! Finds messages with `TLS-Required: no` (RFC 8689 3) in queues that are blocked by the recipient
//! domain's TLS policy, since those messages need not wait.
//!
//! A queue is searched when it becomes blocked and again when new mail arrives; a new match
//! triggers an immediate retry. No message is examined twice, so a long queue costs little.

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, QueueName};
use convoy_message::RequireTls;
use convoy_state::model::Due;

use super::pages::Pages;
use crate::context::SharedContext;
use crate::schedule::tls_search::TlsSearch;
use crate::store::QueueStore;

/// Maximum pages read per partition in one search. The next search continues from there.
const PAGES_MAX: usize = 64;
/// A search returns as soon as it has found this many messages.
const FOUND_MAX: usize = 64;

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

/// Continues from where the last search ended and returns the messages found. An empty result means
/// that there are no more for now.
pub(crate) async fn search(shared: &SharedContext, queue: &QueueName) -> Vec<TlsOptionalMessage> {
    let store = &shared.store;
    let mut found = Vec::new();
    for (group, term) in store.source.led() {
        for _ in 0..PAGES_MAX {
            let Some(from) = progress(shared, queue, |it| it.next(group, term)) else {
                return found;
            };
            let now = Timestamp::now();
            let mut pages = Pages::new(queue, group, from, now);
            let Some(rows) = pages.next(store).await else { return found };
            found.extend(tls_optional_in(store, term, &rows).await);
            progress(shared, queue, |it| it.advance(group, pages.from.unwrap_or(now)));
            if found.len() >= FOUND_MAX {
                return found;
            }
            if pages.from.is_none() {
                break;
            }
        }
    }
    found
}

/// Makes the queue's next attempt find a message again that has not been sent.
pub(crate) fn mark_unsent(shared: &SharedContext, queue: &QueueName, message: &TlsOptionalMessage) {
    progress(shared, queue, |it| it.mark_unsent(message.locator.group, message.due));
}

/// Uses the progress of the queue's search. Returns `None` if the queue is no longer blocked.
pub(crate) fn progress<T>(
    shared: &SharedContext,
    queue: &QueueName,
    access: impl FnOnce(&mut TlsSearch) -> T,
) -> Option<T> {
    shared.schedule.memory(queue, |it| it.tls_search.as_mut().map(access))
}

/// The messages with `TLS-Required: no` among the rows of one page.
async fn tls_optional_in(store: &QueueStore, term: u64, rows: &[Due]) -> Vec<TlsOptionalMessage> {
    let mut found = Vec::new();
    for same in rows.chunk_by(|a, b| (a.locator, a.at) == (b.locator, b.at)) {
        let (locator, due) = (same[0].locator, same[0].at);
        let stored = store.source.load_excerpt(locator, &[]).await;
        if stored.is_some_and(|s| s.envelope.require_tls == RequireTls::NotRequired) {
            let recipients = same.iter().map(|row| row.recipient).collect();
            found.push(TlsOptionalMessage { term, due, locator, recipients });
        }
    }
    found
}
