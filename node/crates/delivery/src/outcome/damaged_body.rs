//! Handling of messages whose body cannot be read from the spool.
//!
//! The recipients are deferred while another replica may have an intact copy, and bounce when none
//! exists. Neither case is the destination's fault, so the queue keeps running.

use std::time::Duration;

use convoy_message::{Class, Status};
use convoy_state::model::{BodyFault, OpenRecipient, RecipientResult};

use super::attempt::Attempt;
use super::classify;
use super::reason_codec::{BODY_LOST, BODY_UNAVAILABLE};
use super::results::{self, AttemptResults, Pending, RecipientOutcome};

/// Delay before the first retry. A repair usually takes less than this.
const FIRST_WAIT: Duration = Duration::from_secs(5);
/// Delay before each later attempt to read the body.
const LATER_WAIT: Duration = Duration::from_secs(30);

/// Builds the results for `recipients`. The body in `attempt` is empty, so a DSN returns no
/// content.
pub(crate) fn results<'a>(
    attempt: &Attempt<'a>,
    recipients: impl Iterator<Item = &'a OpenRecipient>,
    fault: BodyFault,
) -> AttemptResults<'a> {
    match fault {
        BodyFault::Unavailable => AttemptResults::new(
            attempt,
            recipients.map(|waiting| defer(attempt, waiting)).collect(),
        ),
        BodyFault::Lost => {
            let outcome = classify::local_outcome(Class::Bounced, Status(5, 3, 0), BODY_LOST);
            let tried =
                |waiting| RecipientOutcome { waiting, outcome: outcome.clone(), counts: false };
            let tried: Vec<_> = recipients.map(tried).collect();
            let (id, count) = (attempt.stored.envelope.id, tried.len());
            tracing::error!("message {id}: bouncing {count} recipient(s): {BODY_LOST}");
            results::reports(attempt, tried, 0.0)
        }
    }
}

/// A deferral that bypasses the retry schedule: it does not count as an attempt and never expires
/// the recipient.
fn defer<'a>(attempt: &Attempt<'_>, waiting: &'a OpenRecipient) -> Pending<'a> {
    let outcome = classify::local_outcome(Class::Deferred, Status(4, 3, 0), BODY_UNAVAILABLE);
    let is_first = !waiting.is_last(&outcome);
    let due = attempt.now + if is_first { FIRST_WAIT } else { LATER_WAIT };
    let result = RecipientResult::new(waiting.recipient, outcome, due);
    Pending { result, row_for: is_first.then_some(waiting), dsn: None }
}
