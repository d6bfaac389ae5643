//! Handling of messages whose body cannot be read from the spool.
//!
//! The recipients are deferred while another replica may have an intact copy, and bounce when none
//! exists. Neither case is the destination's fault, so the queue keeps running.

use std::time::Duration;

use convoy_message::{Class, Reason, Status};
use convoy_state::model::{BodyFault, OpenRecipient};

use super::attempt::Attempt;
use super::judge::Verdict;
use super::results::{self, AttemptResults};

/// The delays before the first retry, by when a repair has usually finished, and before later ones.
const WAITS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(30)];

/// Builds the results for `recipients`. The body in `attempt` is empty, so a DSN returns no
/// content.
pub(crate) fn results<'a>(
    attempt: &Attempt<'a>,
    recipients: impl Iterator<Item = &'a OpenRecipient>,
    fault: BodyFault,
) -> AttemptResults<'a> {
    let reason = Reason::BodyDamaged;
    match fault {
        BodyFault::Unavailable => {
            let text = format!("{reason} on this node; waiting for another replica");
            let verdict = Verdict::local(Class::Deferred, Status(4, 3, 0), text).because(reason);
            results::after_own_fault(attempt, recipients, &verdict, WAITS)
        }
        BodyFault::Lost => {
            let text = format!("{reason} in the spool");
            let verdict = Verdict::local(Class::Bounced, Status(5, 3, 0), &text).because(reason);
            let lost: Vec<_> = recipients.map(|waiting| (waiting, verdict.clone())).collect();
            let (id, count) = (attempt.stored.envelope.id, lost.len());
            tracing::error!("message {id}: bouncing {count} recipient(s): {text}");
            results::reports(attempt, lost, 0.0)
        }
    }
}
