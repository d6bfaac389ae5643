//! Defers messages whose DKIM key this node cannot open, or whose tenant it does not know yet.
//!
//! The fault is the node's, so the deferral bypasses the retry schedule: it does not count as an
//! attempt and never expires a recipient.

use std::time::Duration;

use convoy_message::Outcome;
use convoy_state::model::{OpenRecipient, RecipientResult};

use super::attempt::Attempt;
use super::results::{AttemptResults, Pending};

/// Delay before the first retry, by when a reload of all nodes has usually finished.
const FIRST_WAIT: Duration = Duration::from_secs(10);
/// Delay before each later retry.
const LATER_WAIT: Duration = Duration::from_secs(60);

/// Builds the deferrals. Only the first one of a recipient gets an accounting row.
pub(crate) fn results<'a>(
    attempt: &Attempt<'a>,
    recipients: &'a [OpenRecipient],
    outcome: &Outcome,
) -> AttemptResults<'a> {
    let defer = |waiting: &'a OpenRecipient| {
        let is_first = !waiting.is_last(outcome);
        let due = attempt.now + if is_first { FIRST_WAIT } else { LATER_WAIT };
        let result = RecipientResult::new(waiting.recipient, outcome.clone(), due);
        Pending { result, row_for: is_first.then_some(waiting), dsn: None }
    };
    AttemptResults::new(attempt, recipients.iter().map(defer).collect())
}
