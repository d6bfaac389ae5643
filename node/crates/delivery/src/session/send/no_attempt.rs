//! Handles mail that gets no delivery attempt: suppressed or malformed recipients, which bounce,
//! and messages that are outside their schedule.

use convoy_base::clock::Timestamp;
use convoy_config::model::pseudo_queues::Aside;
use convoy_message::{Class, Envelope, Outcome, Recipient, Status, Turn};
use convoy_state::model::{RecipientResult, Report, Waiting};

use super::prepare::Loaded;
use super::transfer;
use crate::destination::cursor::Batch;
use crate::messages::BatchEnd;
use crate::outcome::classify;
use crate::outcome::record::Path;
use crate::session::Spec;
use crate::session::result::commit::settle;

/// Processes a batch from a pseudo-queue, whose name determines the action.
pub(crate) async fn decide(spec: &Spec, batch: &Batch, mut loaded: Loaded) -> BatchEnd {
    for waiting in &loaded.waiting {
        let number = usize::from(waiting.recipient);
        call_home(spec, &mut loaded.stored.envelope.recipients[number]);
    }
    let outcomes = match Aside::of(&spec.queue.domain) {
        Some(Aside::Suppressed(list)) => {
            let why = format!("recipient is in suppression list \"{list}\"");
            refusals(&loaded, Status(5, 7, 1), &why)
        }
        Some(Aside::Malformed) => refusals(&loaded, Status(5, 1, 3), "bad recipient address"),
        Some(Aside::Scheduled) | None => return go_by_schedule(spec, batch, &loaded).await,
    };
    bounce(spec, batch, &loaded, outcomes).await
}

/// Sets a recipient's queue to the regular one for its domain. Accounting records show that queue,
/// and scheduled mail moves to it.
fn call_home(spec: &Spec, Recipient { address, queue, .. }: &mut Recipient) {
    if !address.is_malformed() {
        let domain = address.domain_key();
        queue.domain = spec.env.exchangers.queue_domain(&spec.config, &domain, &queue.vmta);
    }
}

/// Builds bounce outcomes that look like a server's 550 reply.
fn refusals(loaded: &Loaded, status: Status, why: &str) -> Vec<Outcome> {
    let refusal = |waiting: &Waiting| {
        let recipient = &loaded.stored.envelope.recipients[usize::from(waiting.recipient)];
        let reply = format!("550 {status} {why}: <{}>", recipient.address);
        Outcome { reply, ..classify::own(Class::Bounced, status, "") }
    };
    loaded.waiting.iter().map(refusal).collect()
}

async fn bounce(spec: &Spec, batch: &Batch, loaded: &Loaded, outcomes: Vec<Outcome>) -> BatchEnd {
    let all = outcomes.into_iter().enumerate().map(|(i, outcome)| (i, outcome, false)).collect();
    transfer::report(spec, batch, loaded, &Path::default(), all).await
}

/// Whether the message's schedule allows it to be sent now.
pub(crate) fn has_its_turn(envelope: &Envelope) -> bool {
    let schedule = envelope.schedule.as_ref();
    schedule.is_none_or(|schedule| schedule.turn(Timestamp::now()) == Turn::Now)
}

/// Reschedules or bounces a message that is outside its schedule. Returns `None` if the message may
/// be sent now.
pub(crate) async fn put_off(spec: &Spec, batch: &Batch, loaded: &Loaded) -> Option<BatchEnd> {
    if has_its_turn(&loaded.stored.envelope) {
        return None;
    }
    Some(Box::pin(go_by_schedule(spec, batch, loaded)).await)
}

/// Defers a message until its schedule allows delivery, or bounces it if the schedule has ended.
async fn go_by_schedule(spec: &Spec, batch: &Batch, loaded: &Loaded) -> BatchEnd {
    let now = Timestamp::now();
    let schedule = loaded.stored.envelope.schedule.as_ref();
    let due = match schedule.map(|schedule| schedule.turn(now)) {
        Some(Turn::Over) => {
            let outcomes = loaded.waiting.iter().map(too_late).collect();
            return bounce(spec, batch, loaded, outcomes).await;
        }
        Some(Turn::From(at)) => at,
        Some(Turn::Now) | None => now,
    };
    let results: Vec<_> =
        loaded.waiting.iter().map(|waiting| waits(spec, loaded, waiting, due)).collect();
    let stays = results.iter().any(|result| result.moved_to.is_none());
    let report = Report::of(loaded.stored.locator, results);
    if !settle(&spec.env, batch.term, vec![report]).await {
        return BatchEnd::Lost;
    }
    BatchEnd::Reported { later: stays.then_some(due) }
}

fn too_late(waiting: &Waiting) -> Outcome {
    match waiting.attempts {
        0 => classify::own(Class::Bounced, Status(4, 4, 7), "its schedule is over"),
        _ => classify::expired(waiting.last.as_ref()),
    }
}

fn waits(spec: &Spec, loaded: &Loaded, waiting: &Waiting, due: Timestamp) -> RecipientResult {
    let queue = &loaded.stored.envelope.recipients[usize::from(waiting.recipient)].queue;
    let new = || classify::own(Class::Deferred, Status(4, 0, 0), "it waits for its schedule");
    RecipientResult {
        recipient: waiting.recipient,
        // No attempt was made, so keep the last outcome.
        outcome: waiting.last.clone().unwrap_or_else(new),
        next_due: due,
        counts_as_attempt: false,
        moved_to: (*queue != spec.queue).then(|| queue.clone()),
        record: None,
    }
}
