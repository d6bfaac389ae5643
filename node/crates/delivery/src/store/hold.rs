//! Puts recipients on hold when their result cannot be committed, so that they are not sent
//! repeatedly.
//!
//! This happens when the queue rejects a result as too large, and when [`MAX_UNKNOWN_ATTEMPTS`]
//! attempts have ended without a committed result for any reason. An operator must then release or
//! delete the recipients.

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, MessageId};
use convoy_message::{Class, Status};
use convoy_state::model::{AttemptReport, OpenRecipient, RecipientResult};

use super::{QueueStore, retry_until_committed};
use crate::outcome::classify;

/// A recipient is put on hold after this many attempts with an unknown result.
pub(crate) const MAX_UNKNOWN_ATTEMPTS: u32 = 5;

/// Whether the recipient must be put on hold instead of being sent again.
pub(crate) fn has_too_many_unknown(waiting: &OpenRecipient) -> bool {
    waiting.unknown.is_some_and(|attempt| attempt.count >= MAX_UNKNOWN_ATTEMPTS)
}

/// Puts recipients with too many unknown results on hold. Returns false if this node can no longer
/// commit the hold.
pub(crate) async fn after_unknown_results(
    store: &QueueStore,
    term: u64,
    (locator, id): (Locator, MessageId),
    recipients: &[OpenRecipient],
) -> bool {
    let reason = format!(
        "held: the results of {MAX_UNKNOWN_ATTEMPTS} or more attempts could not be recorded; the \
         recipient may have received the message each time"
    );
    // Count the hold as an attempt. If an earlier attempt is marked as unknown only after an
    // operator has released the recipient, that mark is then outdated and is ignored.
    let result = |waiting: &OpenRecipient| RecipientResult {
        counts_as_attempt: true,
        ..held(waiting.recipient, reason.clone())
    };
    hold(
        store,
        term,
        Some(id),
        &AttemptReport::of(locator, recipients.iter().map(result).collect()),
    )
    .await
}

/// Puts the recipients of a result that the queue rejected as too large on hold.
pub(crate) async fn after_refusal(store: &QueueStore, term: u64, refused: &AttemptReport) -> bool {
    let result = |result: &RecipientResult| {
        let status = result.outcome.status;
        let reason =
            format!("held: the result of the last attempt ({status}) is too large to record");
        held(result.recipient, reason)
    };
    let report = AttemptReport::of(refused.locator, refused.results.iter().map(result).collect());
    let id = store.source.load_excerpt(refused.locator, &[]).await.map(|stored| stored.envelope.id);
    hold(store, term, id, &report).await
}

fn held(recipient: u16, reason: String) -> RecipientResult {
    let outcome = classify::local_outcome(Class::Deferred, Status(4, 3, 0), reason);
    RecipientResult::new(recipient, outcome, Timestamp::now())
}

async fn hold(
    store: &QueueStore,
    term: u64,
    id: Option<MessageId>,
    report: &AttemptReport,
) -> bool {
    let Some((id, first)) = id.zip(report.results.first()) else { return true };
    let group = report.locator.group;
    if retry_until_committed(store, group, term, || store.source.commit_hold(term, report))
        .await
        .is_err()
    {
        return false;
    }
    let (count, reason) = (report.results.len(), &first.outcome.reason);
    tracing::error!("message {id}: {count} recipient(s) {reason}: mtactl show message {id}");
    store.counters().count_unrecorded(count);
    true
}
