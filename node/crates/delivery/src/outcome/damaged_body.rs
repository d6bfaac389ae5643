//! Messages whose body cannot be read from the spool.
//!
//! While another replica may have a good copy, the recipients are deferred. When none exists, they
//! bounce. Neither says anything about the destination, so its queue goes on as before.

use std::time::Duration;

use convoy_message::{Class, Outcome, Status};
use convoy_state::model::{BodyFault, RecipientResult, Waiting};

use super::classify;
use super::record::Attempt;
use super::report::{self, Tried};
use super::results::{Pending, Results};

const LOST: &str = "message body is damaged in the spool";
const UNAVAILABLE: &str = "message body is damaged on this node; waiting for another replica";
/// A repair usually takes less than this.
const FIRST_WAIT: Duration = Duration::from_secs(5);
/// Between further looks at the body.
const LATER_WAIT: Duration = Duration::from_secs(30);

/// Is this the outcome of a [`BodyFault`]?
pub(crate) fn is_cause_of(outcome: &Outcome) -> bool {
    outcome.reply.is_empty() && [LOST, UNAVAILABLE].contains(&outcome.reason.as_str())
}

/// The results for `recipients`. The body of `attempt` is empty, so a DSN returns no content.
pub(crate) fn results<'a>(
    attempt: &Attempt<'a>,
    recipients: impl Iterator<Item = &'a Waiting>,
    fault: BodyFault,
) -> Results<'a> {
    match fault {
        BodyFault::Unavailable => {
            Results::new(attempt, recipients.map(|waiting| defer(attempt, waiting)).collect())
        }
        BodyFault::Lost => {
            let outcome = classify::own(Class::Bounced, Status(5, 3, 0), LOST);
            let tried = |waiting| Tried { waiting, outcome: outcome.clone(), counts: false };
            let tried: Vec<_> = recipients.map(tried).collect();
            let (id, count) = (attempt.stored.envelope.id, tried.len());
            tracing::error!("message {id}: bouncing {count} recipient(s): {LOST}");
            report::reports(attempt, tried, 0.0)
        }
    }
}

/// A deferral that bypasses the retry schedule: it is no attempt, and it never expires a recipient.
fn defer<'a>(attempt: &Attempt<'_>, waiting: &'a Waiting) -> Pending<'a> {
    let outcome = classify::own(Class::Deferred, Status(4, 3, 0), UNAVAILABLE);
    let is_first = waiting.last.as_ref() != Some(&outcome);
    let result = RecipientResult {
        recipient: waiting.recipient,
        outcome,
        next_due: attempt.now + if is_first { FIRST_WAIT } else { LATER_WAIT },
        counts_as_attempt: false,
        moved_to: None,
        record: None,
    };
    Pending { result, row_for: is_first.then_some(waiting), dsn: None }
}
