//! Puts recipients on hold when their result cannot be committed, so that they are not sent
//! repeatedly.
//!
//! This happens when the queue rejects a result as too large, and when [`MAX_UNKNOWN_ATTEMPTS`]
//! attempts have ended without a committed result for any reason. An operator must then release or
//! delete the recipients.

use std::collections::HashMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, MessageId};
use convoy_message::{Class, Status};
use convoy_state::model::{AttemptReport, OpenRecipient, RecipientResult, UnknownAttempt};
use parking_lot::Mutex;

use super::classify;
use crate::context::Environment;
use crate::destination::claims::Key;
use crate::session::retry_until_committed;

/// A recipient is put on hold after this many attempts with an unknown result.
pub(crate) const MAX_UNKNOWN_ATTEMPTS: u32 = 5;
/// Maximum number of recipients in [`UnknownAttempts`]. The map is cleared when it is full.
const MAX_REMEMBERED: usize = 20_000;

/// Counts the attempts with an unknown result that this node has seen since startup. At cluster
/// level 1 the queue stores only a recipient's last such attempt, without a count.
#[derive(Debug, Default)]
pub(crate) struct UnknownAttempts(Mutex<HashMap<Key, (UnknownAttempt, u32)>>);

impl UnknownAttempts {
    /// Whether the recipient must be put on hold instead of being sent again.
    pub(crate) fn are_too_many(&self, message: Locator, waiting: &OpenRecipient) -> bool {
        let Some(attempt) = waiting.unknown else { return false };
        let (key, mut seen) = ((message, waiting.recipient), self.0.lock());
        if seen.len() >= MAX_REMEMBERED && !seen.contains_key(&key) {
            seen.clear();
        }
        let (last, count) = seen.entry(key).or_insert((attempt, 1));
        if (last.term, last.at) < (attempt.term, attempt.at) {
            (*last, *count) = (attempt, *count + 1);
        }
        attempt.count.max(*count) >= MAX_UNKNOWN_ATTEMPTS
    }
}

/// Puts recipients with too many unknown results on hold. Returns false if this node can no longer
/// commit the hold.
pub(crate) async fn after_unknown_results(
    env: &Environment,
    term: u64,
    (locator, id): (Locator, MessageId),
    recipients: &[OpenRecipient],
) -> bool {
    let reason = format!(
        "held: the results of {MAX_UNKNOWN_ATTEMPTS} or more attempts could not be recorded; the \
         recipient may have received the message each time"
    );
    // Count the hold as an attempt, so that a late mark for an earlier attempt is ignored after a
    // release.
    let result = |waiting: &OpenRecipient| RecipientResult {
        counts_as_attempt: true,
        ..held(waiting.recipient, reason.clone())
    };
    hold(env, term, Some(id), &AttemptReport::of(locator, recipients.iter().map(result).collect()))
        .await
}

/// Puts the recipients of a result that the queue rejected as too large on hold.
pub(crate) async fn after_refusal(env: &Environment, term: u64, refused: &AttemptReport) -> bool {
    let result = |result: &RecipientResult| {
        let status = result.outcome.status;
        let reason =
            format!("held: the result of the last attempt ({status}) is too large to record");
        held(result.recipient, reason)
    };
    let report = AttemptReport::of(refused.locator, refused.results.iter().map(result).collect());
    let id = env.work.load(refused.locator).await.map(|stored| stored.envelope.id);
    hold(env, term, id, &report).await
}

fn held(recipient: u16, reason: String) -> RecipientResult {
    RecipientResult {
        recipient,
        outcome: classify::local_outcome(Class::Deferred, Status(4, 3, 0), reason),
        next_due: Timestamp::now(),
        counts_as_attempt: false,
        moved_to: None,
        record: None,
    }
}

async fn hold(env: &Environment, term: u64, id: Option<MessageId>, report: &AttemptReport) -> bool {
    let Some((id, first)) = id.zip(report.results.first()) else { return true };
    let group = report.locator.group;
    if retry_until_committed(env, group, term, || env.work.hold(term, report)).await.is_err() {
        return false;
    }
    let (count, reason) = (report.results.len(), &first.outcome.reason);
    tracing::error!("message {id}: {count} recipient(s) {reason}: mtactl show message {id}");
    env.board.counters.count_unrecorded(count);
    true
}
