//! Handles mail that gets no delivery attempt: suppressed or malformed recipients, which bounce,
//! messages that are outside their schedule, and messages that lack a required signature.

use convoy_base::clock::Timestamp;
use convoy_config::model::pseudo_queues::PseudoQueue;
use convoy_message::{Class, Envelope, Outcome, Recipient, ScheduleState, Status};
use convoy_schema::text_codec::{SUPPRESSED, UNSIGNED};
use convoy_state::model::{AttemptReport, OpenRecipient, RecipientResult};

use crate::content::dkim::SigningFailure;
use crate::messages::{Batch, BatchEnd};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::session::record::{self, report_unavailable_key};
use crate::store::commit::commit_reports;

/// Processes a batch from a pseudo-queue, whose name determines the action.
pub(crate) async fn process_pseudo_queue(
    session: &SessionContext,
    batch: &Batch,
    mut loaded: LoadedBatch,
) -> BatchEnd {
    for waiting in &loaded.waiting {
        restore_queue(session, loaded.stored.recipient_mut(waiting.recipient));
    }
    let outcomes = match PseudoQueue::of(&session.queue.domain) {
        Some(PseudoQueue::Suppressed(list)) => {
            let why = format!("{SUPPRESSED}{list}\"");
            refusals(&loaded, Status(5, 7, 1), &why)
        }
        Some(PseudoQueue::Malformed) => refusals(&loaded, Status(5, 1, 3), "bad recipient address"),
        Some(PseudoQueue::Scheduled) | None => {
            return apply_schedule(session, batch, &loaded).await;
        }
    };
    bounce(session, batch, &loaded, outcomes).await
}

/// Sets a recipient's queue to the regular one for its domain. Accounting records show that queue,
/// and scheduled mail moves to it.
pub(super) fn restore_queue(
    session: &SessionContext,
    Recipient { address, queue, .. }: &mut Recipient,
) {
    if !address.is_malformed() {
        let domain = address.domain_key();
        queue.domain =
            session.shared.routing.mx_cache.queue_domain(&session.config, &domain, &queue.vmta);
    }
}

/// Builds bounce outcomes that look like a server's 550 reply.
fn refusals(loaded: &LoadedBatch, status: Status, why: &str) -> Vec<Outcome> {
    let refusal = |waiting: &OpenRecipient| {
        let recipient = loaded.stored.recipient(waiting.recipient);
        let reply = format!("550 {status} {why}: <{}>", recipient.address);
        Outcome { reply, ..classify::local_outcome(Class::Bounced, status, "") }
    };
    loaded.waiting.iter().map(refusal).collect()
}

async fn bounce(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    outcomes: Vec<Outcome>,
) -> BatchEnd {
    let all = outcomes.into_iter().enumerate().map(|(i, outcome)| (i, outcome, false)).collect();
    record::report(session, batch, loaded, &DeliveryPath::default(), all).await
}

/// Why a message cannot be sent in this attempt.
pub(crate) enum Unsendable {
    /// A signature is missing, and `dkim-hold-unsigned` applies or the fault is this node's.
    Unsigned(SigningFailure),
    /// The job that folds, converts and signs the message did not finish.
    NotAdapted,
}

/// Defers a message that could not be prepared for sending. The deferral does not count as an
/// attempt, so the interval between retries does not grow.
pub(crate) async fn defer_unsendable(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    reason: Unsendable,
) -> BatchEnd {
    let is_local = matches!(&reason, Unsendable::Unsigned(failure) if failure.is_local());
    let (status, reason) = match reason {
        Unsendable::Unsigned(reason) => {
            session.shared.content.signer.count_held(&reason);
            (Status(4, 7, 5), format!("{UNSIGNED}: {reason}"))
        }
        Unsendable::NotAdapted => (Status(4, 3, 0), "the message could not be prepared".into()),
    };
    let outcome = classify::local_outcome(Class::Deferred, status, reason);
    if is_local {
        return report_unavailable_key(session, batch, loaded, &outcome).await;
    }
    let all = (0..loaded.waiting.len()).map(|i| (i, outcome.clone(), false)).collect();
    record::report(session, batch, loaded, &DeliveryPath::default(), all).await
}

/// Defers a batch because of a local fault. The deferral does not count as an attempt.
pub(super) async fn defer(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    reason: String,
) -> BatchEnd {
    let outcome = classify::local_outcome(Class::Deferred, Status(4, 3, 0), reason);
    let all = (0..loaded.waiting.len()).map(|i| (i, outcome.clone(), false)).collect();
    record::report(session, batch, loaded, &DeliveryPath::default(), all).await
}

/// Whether the message's schedule allows it to be sent now.
pub(crate) fn is_within_schedule(envelope: &Envelope) -> bool {
    let schedule = envelope.schedule.as_ref();
    schedule.is_none_or(|schedule| schedule.turn(Timestamp::now()) == ScheduleState::Now)
}

/// Reschedules or bounces a message that is outside its schedule. Returns `None` if the message may
/// be sent now.
pub(crate) async fn defer_if_unscheduled(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
) -> Option<BatchEnd> {
    if is_within_schedule(&loaded.stored.envelope) {
        return None;
    }
    Some(Box::pin(apply_schedule(session, batch, loaded)).await)
}

/// Defers a message until its schedule allows delivery, or bounces it if the schedule has ended.
async fn apply_schedule(session: &SessionContext, batch: &Batch, loaded: &LoadedBatch) -> BatchEnd {
    let now = Timestamp::now();
    let schedule = loaded.stored.envelope.schedule.as_ref();
    let due = match schedule.map(|schedule| schedule.turn(now)) {
        Some(ScheduleState::Over) => {
            let outcomes = loaded.waiting.iter().map(schedule_expired).collect();
            return bounce(session, batch, loaded, outcomes).await;
        }
        Some(ScheduleState::From(at)) => at,
        Some(ScheduleState::Now) | None => now,
    };
    let results: Vec<_> =
        loaded.waiting.iter().map(|waiting| rescheduled(session, loaded, waiting, due)).collect();
    let stays = results.iter().any(|result| result.moved_to.is_none());
    let report = AttemptReport::of(loaded.stored.locator, results);
    if !commit_reports(&session.shared.store, batch.term, vec![report]).await {
        return BatchEnd::Lost;
    }
    BatchEnd::Reported { later: stays.then_some(due) }
}

fn schedule_expired(waiting: &OpenRecipient) -> Outcome {
    match waiting.attempts {
        0 => classify::local_outcome(Class::Bounced, Status(4, 4, 7), "its schedule is over"),
        _ => classify::expired(waiting.last_as_shown().as_ref()),
    }
}

fn rescheduled(
    session: &SessionContext,
    loaded: &LoadedBatch,
    waiting: &OpenRecipient,
    due: Timestamp,
) -> RecipientResult {
    let queue = &loaded.stored.recipient(waiting.recipient).queue;
    let new =
        || classify::local_outcome(Class::Deferred, Status(4, 0, 0), "it waits for its schedule");
    let moved_to = (*queue != session.queue).then(|| queue.clone());
    RecipientResult { moved_to, ..waiting.rescheduled(due, new) }
}
