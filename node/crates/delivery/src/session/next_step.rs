//! Decides whether an outbound SMTP session keeps its connection after a batch: the recipients of
//! one message that are sent in one SMTP transaction.

use convoy_smtp::client::Failure;

use super::context::SessionContext;
use crate::messages::BatchEnd;
use crate::outcome::queue_failure::QueueFailure;
use crate::smtp_connection::SmtpConnection;

/// What the session does after a batch.
pub(crate) enum NextStep {
    Ready,
    Quit,
    Closed,
    HostUnavailable(QueueFailure),
    /// The whole queue has failed: a reply pattern requested it, or the server disconnected before
    /// any message was started.
    QueueFailed(QueueFailure),
}

/// How a batch ended, and what the session does next.
pub(crate) struct TransferResult {
    pub(crate) result: BatchEnd,
    pub(crate) after: NextStep,
}

/// The step after a transaction, if no reply pattern has matched.
pub(super) fn next_step(
    session: &SessionContext,
    link: &SmtpConnection,
    failure: Option<&Failure>,
    result: BatchEnd,
) -> NextStep {
    if failure.is_some() {
        return NextStep::Closed;
    }
    let reached = |limit: Option<u32>, count| limit.is_some_and(|limit| count >= limit);
    let learned = link.driver.matcher.as_ref().and_then(|matcher| matcher.message_limit);
    // A message whose commands were pipelined is finished first, or the server sees a hang-up.
    let full = (session.permit.is_preempted() && link.driver.client.may_quit())
        || link.scope.is_single_use
        || reached(link.driver.client.limits().transactions, link.messages)
        || reached(session.settings.max_msg_per_connection, link.messages)
        || reached(learned, link.messages)
        || reached(session.settings.max_errors_per_connection, link.errors);
    let must_leave =
        full || is_restrained(session, link) || link.is_leaving() || result == BatchEnd::Lost;
    if must_leave { NextStep::Quit } else { NextStep::Ready }
}

/// Whether a connection may carry no further message. One whose path was held when it was opened
/// stays, because there was no other.
pub(super) fn is_restrained(session: &SessionContext, link: &SmtpConnection) -> bool {
    let hold = link.scope.node_path.and_then(|it| session.hold_on(it.node, it.source));
    session.must_wind_down()
        || session.is_disabled(link.local)
        || hold > Some(link.scope.known_wave)
}

/// The next step that a matched reply pattern requires, if any.
pub(crate) fn pattern_step(link: &SmtpConnection) -> Option<NextStep> {
    let failure = link.scope.queue_failure.as_ref().or(link.driver.matched_action())?.clone();
    let step =
        if failure.is_from_pattern() { NextStep::QueueFailed } else { NextStep::HostUnavailable };
    Some(step(failure))
}
