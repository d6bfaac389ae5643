//! Handles mail that gets no delivery attempt: suppressed or malformed recipients, which bounce,
//! messages that are outside their schedule, and messages that lack a required signature.

use convoy_base::clock::Timestamp;
use convoy_config::Config;
use convoy_config::model::pseudo_queues::PseudoQueue;
use convoy_message::{Class, Envelope, Outcome, Reason, Recipient, ScheduleState, Status};
use convoy_state::model::{AttemptReport, OpenRecipient, RecipientResult};

use crate::content::dkim::SigningFailure;
use crate::messages::{Batch, BatchEnd};
use crate::outcome::attempt::{self, DeliveryPath};
use crate::outcome::classify;
use crate::outcome::judge::Verdict;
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
    let refuse = |i| match PseudoQueue::of(&session.queue.domain)? {
        PseudoQueue::Suppressed(list) => Some(suppressed(&session.config, &loaded, i, list)),
        PseudoQueue::Malformed if !loaded.address(i).is_malformed() => {
            let text = "a merge variable would add an address to a header field";
            Some(refusal(&session.config, &loaded, i, Status(5, 6, 0), text))
        }
        PseudoQueue::Malformed => {
            Some(refusal(&session.config, &loaded, i, Status(5, 1, 3), "bad recipient address"))
        }
        PseudoQueue::Scheduled => None,
    };
    match (0..loaded.waiting.len()).map(refuse).collect() {
        Some(verdicts) => bounce(session, batch, &loaded, verdicts).await,
        None => apply_schedule(session, batch, &loaded).await,
    }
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

/// The bounce of recipient `i`, which is in the suppression list of this name.
pub(super) fn suppressed(config: &Config, loaded: &LoadedBatch, i: usize, list: &str) -> Verdict {
    let why = format!("{} \"{list}\"", Reason::Suppressed);
    refusal(config, loaded, i, Status(5, 7, 1), &why).because(Reason::Suppressed)
}

/// A bounce of recipient `i` that looks like a server's 550 reply.
fn refusal(config: &Config, loaded: &LoadedBatch, i: usize, status: Status, why: &str) -> Verdict {
    let reply = format!("550 {status} {why}: <{}>", loaded.address(i));
    let outcome = Outcome { reply, ..classify::local_outcome(Class::Bounced, status, "") };
    Verdict::recalled(config, outcome, &loaded.echoes(i..i + 1))
}

async fn bounce(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    verdicts: Vec<Verdict>,
) -> BatchEnd {
    let all = verdicts.into_iter().enumerate().collect();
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
    let Unsendable::Unsigned(failure) = reason else {
        return defer(session, batch, loaded, "the message could not be prepared".into()).await;
    };
    session.shared.content.signer.count_held(&failure);
    let text = format!("{}: {failure}", Reason::Unsigned);
    let verdict = Verdict::local(Class::Deferred, Status(4, 7, 5), text).because(Reason::Unsigned);
    if failure.is_local() {
        return report_unavailable_key(session, batch, loaded, &verdict).await;
    }
    record::report_all(session, batch, loaded, &DeliveryPath::default(), verdict).await
}

/// Defers a batch because of a local fault. The deferral does not count as an attempt.
pub(super) async fn defer(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    reason: String,
) -> BatchEnd {
    let verdict = Verdict::local(Class::Deferred, Status(4, 3, 0), reason);
    record::report_all(session, batch, loaded, &DeliveryPath::default(), verdict).await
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
            let expired = |it: &OpenRecipient| {
                attempt::expired(
                    &session.config,
                    &loaded.stored,
                    it,
                    it.last_as_shown(),
                    "its schedule is over",
                )
            };
            return bounce(session, batch, loaded, loaded.waiting.iter().map(expired).collect())
                .await;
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
