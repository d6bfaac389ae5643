//! Commits the changes for mail that a queue has read but must not send now (see
//! `destination::screen`).
//!
//! Without a delivery attempt, the mail gets a later due time, moves to another queue, or bounces
//! because it has expired.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::{Class, Status};
use convoy_state::lane::Lane;
use convoy_state::model::{AttemptReport, DueCursor, Excerpt, OpenRecipient, RecipientResult};
use futures_util::{StreamExt as _, stream};

use super::scan::Bouncer;
use crate::content::rewrite;
use crate::messages::Batch;
use crate::outcome::attempt::{self, DeliveryPath};
use crate::outcome::classify;
use crate::queue_context::QueueContext;
use crate::store::commit::commit_reports;

/// How many messages are processed concurrently.
const CONCURRENCY: usize = 32;
/// The delay before recipients are read again whose change was not committed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Claimed recipients of one message, and what becomes of them.
pub(crate) struct Rescheduled {
    pub(crate) batch: Batch,
    pub(crate) change: Change,
}

pub(crate) enum Change {
    /// New due times or queues.
    Report(Box<AttemptReport>),
    /// The open recipients of `stored` have expired while they waited for the rate of `subject`.
    Expiry { stored: Box<Excerpt>, subject: String },
}

/// The result that postpones a recipient until `due`, but not past `end`.
pub(crate) fn result(
    waiting: &OpenRecipient,
    subject: &str,
    due: Timestamp,
    end: Timestamp,
) -> RecipientResult {
    // The milliseconds of a retry time may name the source address that greylisting needs.
    let shift = (1000 + waiting.due.0 % 1000 - due.0 % 1000) % 1000;
    let due = if waiting.attempts > 0 { Timestamp(due.0 + shift) } else { due };
    let untried = || classify::local_outcome(Class::Deferred, Status(4, 4, 5), "");
    let result = waiting.rescheduled(due.min(end), untried);
    RecipientResult { postponed_for: Some(subject.to_owned()), ..result }
}

/// Commits changes and releases their claims. Returns the positions from which lanes must be read
/// again.
pub(crate) async fn commit(
    queue: Arc<QueueContext>,
    changes: Vec<Rescheduled>,
) -> Vec<(Lane, GroupId, DueCursor)> {
    let QueueContext { shared, config, settings, name, .. } = &*queue;
    let bouncer = Bouncer { store: &shared.store, config, settings, queue: name };
    let commits = stream::iter(changes).map(|one| commit_one(bouncer, one));
    let work: Vec<_> = commits.buffer_unordered(CONCURRENCY).collect().await;
    work.into_iter().flatten().collect()
}

async fn commit_one(
    bouncer: Bouncer<'_>,
    Rescheduled { batch, change }: Rescheduled,
) -> Option<(Lane, GroupId, DueCursor)> {
    let locator = batch.claim.locator;
    let (is_committed, later) = match change {
        Change::Report(report) => {
            let staying = report.results.iter().filter(|result| result.moved_to.is_none());
            let later = staying.map(|result| result.next_due).min();
            (commit_reports(bouncer.store, batch.term, vec![*report]).await, later)
        }
        Change::Expiry { stored, subject } => {
            (Box::pin(expire(bouncer, batch.term, *stored, &subject)).await, None)
        }
    };
    if is_committed {
        return later.map(|at| (batch.lane, locator.group, at.into()));
    }
    tokio::time::sleep(RETRY_DELAY).await;
    Some((batch.lane, locator.group, DueCursor { at: batch.due, message: Some(locator) }))
}

/// Bounces the open recipients of a message, each with the result of its last attempt.
async fn expire(bouncer: Bouncer<'_>, term: u64, mut stored: Excerpt, subject: &str) -> bool {
    rewrite::rewrite_sender(bouncer.config, &bouncer.queue.vmta, &mut stored.envelope);
    let untried = format!("message expired while the receiver throttled {subject}");
    let expired = |one: &OpenRecipient| {
        (one.recipient, attempt::expired(bouncer.config, &stored, one, one.last.clone(), &untried))
    };
    let verdicts: Vec<_> = stored.waiting.iter().map(expired).collect();
    for same in verdicts.chunk_by(|a, b| a.1.outcome == b.1.outcome) {
        let recipients: Vec<u16> = same.iter().map(|(number, _)| *number).collect();
        if !bouncer.bounce(term, &stored, &recipients, &same[0].1, &DeliveryPath::default()).await {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use convoy_base::id::Locator;

    use super::*;
    use crate::testing::{GROUP, Message};

    #[test]
    fn a_postponed_retry_keeps_its_milliseconds_and_nothing_is_due_after_its_expiry() {
        let locator = Locator { group: GROUP, index: 1, slot: 0 };
        let mut waiting = Message::default().stored(locator, Timestamp(1002)).waiting.remove(0);
        for (attempts, due, expected) in
            [(0, 5500, 5500), (1, 5500, 6002), (1, 5001, 5002), (1, 8500, 9000), (0, 9500, 9000)]
        {
            waiting.attempts = attempts;
            let postponed = result(&waiting, "x", Timestamp(due), Timestamp(9000));
            assert_eq!(postponed.next_due, Timestamp(expected), "{attempts} {due}");
        }
    }
}
