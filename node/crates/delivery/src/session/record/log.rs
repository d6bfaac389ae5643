//! Reports a delivery attempt to operators, as queue events and as a log line.

use convoy_base::clock::Timestamp;
use convoy_message::{Class, Envelope, Outcome};

use crate::observe::status::{FailedRecipient, RECIPIENT_EVENTS_MAX};
use crate::outcome::results::AttemptResults;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;

/// Records undelivered recipients as queue events: one per message, or more with
/// `track-recipient-events`.
pub(crate) fn record_failures(
    session: &SessionContext,
    results: &AttemptResults<'_>,
    loaded: &LoadedBatch,
) {
    let max_events =
        if session.settings.events.tracks_recipients { RECIPIENT_EVENTS_MAX } else { 1 };
    let refused = results.remaining().filter(|result| result.outcome.class != Class::Delivered);
    for result in refused.take(max_events) {
        let recipient = loaded.stored.recipient(result.recipient);
        let what = match &result.outcome {
            Outcome { reply, reason, .. } if reply.is_empty() => reason.clone(),
            // The reason of a deferral explains a reply that would otherwise have been permanent.
            Outcome { class: Class::Deferred, reply, reason, .. } if !reason.is_empty() => {
                format!("{reply} ({reason})")
            }
            Outcome { reply, .. } => reply.clone(),
        };
        let envelope = &loaded.stored.envelope;
        let failed = FailedRecipient {
            address: recipient.address.to_string(),
            tenant: envelope.owner().unwrap_or_default().to_owned(),
            received_ms: envelope.received_at.as_millis(),
        };
        let status = &session.shared.observer.status;
        status.attempt_failed(&session.queue, Some(failed), Timestamp::now(), &what);
    }
}

/// Formats the log line for `log-messages`.
pub(crate) fn log_line(
    session: &SessionContext,
    results: &AttemptResults<'_>,
    loaded: &LoadedBatch,
) -> String {
    let Envelope { id, sender, size_bytes, .. } = &loaded.stored.envelope;
    let first = results.remaining().next().map(|result| result.recipient);
    let first = first.map(|first| loaded.stored.recipient(first).address.to_string());
    let others = match results.remaining().count().saturating_sub(1) {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    let outcomes = summary(results.remaining().map(|result| result.outcome.class));
    let to = first.unwrap_or_default();
    format!(
        "{}: message {id} of {size_bytes} bytes from <{sender}> to <{to}>{others}: {outcomes}",
        session.queue
    )
}

/// Summarises how many recipients were delivered, bounced and deferred.
fn summary(classes: impl Iterator<Item = Class>) -> String {
    let mut counts = [(0, "delivered"), (0, "bounced"), (0, "deferred")];
    for class in classes {
        let index = match class {
            Class::Delivered => 0,
            Class::Bounced => 1,
            Class::Deferred => 2,
        };
        counts[index].0 += 1;
    }
    let some = counts.into_iter().filter(|(count, _)| *count > 0);
    some.map(|(count, what)| format!("{count} {what}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_counts_outcomes_and_omits_zero_counts() {
        use Class::{Bounced, Deferred, Delivered};
        for (classes, expected) in [
            (&[Delivered][..], "1 delivered"),
            (&[Deferred, Bounced, Deferred], "1 bounced, 2 deferred"),
            (&[Bounced, Delivered, Deferred], "1 delivered, 1 bounced, 1 deferred"),
        ] {
            assert_eq!(summary(classes.iter().copied()), expected);
        }
    }
}
