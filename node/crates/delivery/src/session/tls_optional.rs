//! Sends messages with `TLS-Required: no` (RFC 8689 3) over a separate connection while their queue
//! is blocked by the recipient domain's TLS policy.

use std::time::Duration;

use convoy_message::RequireTls;

use super::context::SessionContext;
use super::next_step::{NextStep, TransferResult};
use super::opening::Requirements;
use super::outgoing::{MessageSource, NextMessage};
use super::record::pending::PendingCommits;
use super::{any_node, transfer};
use crate::bulk::tls_optional_search::{self, TlsOptionalMessage};
use crate::messages::{Batch, BatchEnd};
use crate::smtp_connection::SmtpConnection;
use crate::store::claims::Claim;

/// Interval between attempts to claim a message. Another task, such as the expiry sweep, may hold
/// it briefly.
const CLAIM_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// After this many failed claim attempts, the message is left to the task that holds it.
const CLAIM_ATTEMPTS: usize = 100;

/// The result of trying to send one message.
enum SendResult {
    /// Its results were committed.
    Reported,
    /// The message was not sent and waits for the next attempt.
    Skipped,
    /// The message was not sent, and no further message can be sent for now.
    Stop,
}

/// Sends all of the queue's `TLS-Required: no` messages, including those that arrive meanwhile.
pub(crate) async fn deliver(session: &SessionContext) {
    session.memory(|it| it.tls_search.get_or_insert_default().rewind());
    let mut link = None;
    while !session.shared.runtime.is_stopping() {
        let found = tls_optional_search::search(&session.shared, &session.queue).await;
        if found.is_empty() || !send_all(session, &mut link, &found).await {
            break;
        }
    }
    if let Some(link) = &mut link {
        link.quit().await;
    }
}

/// Sends the messages in `found`. Returns false if no more can be sent for now.
async fn send_all(
    session: &SessionContext,
    link: &mut Option<SmtpConnection>,
    found: &[TlsOptionalMessage],
) -> bool {
    let mut is_over = false;
    for message in found {
        let sent = if is_over { SendResult::Stop } else { send(session, link, message).await };
        is_over = matches!(sent, SendResult::Stop);
        if !matches!(sent, SendResult::Reported) {
            tls_optional_search::mark_unsent(&session.shared, &session.queue, message);
        }
    }
    !is_over
}

/// Sends one message, reusing the open connection if there is one.
async fn send(
    session: &SessionContext,
    kept: &mut Option<SmtpConnection>,
    message: &TlsOptionalMessage,
) -> SendResult {
    let purpose = Requirements::messages(RequireTls::NotRequired);
    loop {
        let Some(claim) = claim(session, message).await else { return SendResult::Skipped };
        let was_kept = kept.is_some();
        let mut link = match kept.take() {
            Some(link) => link,
            // A failure needs no report: the destination already knows why the queue is deferred.
            None => tokio::select! {
                opened = Box::pin(any_node::open(session, purpose)) => match opened {
                    Ok((link, _)) => link,
                    Err(_) => return SendResult::Stop,
                },
                () = session.permit.preempted() => return SendResult::Stop,
            },
        };
        let batch = Batch::new(message.term, message.due, claim);
        let (mut batches, mut commits) = (MessageSource::default(), PendingCommits::default());
        let given = NextMessage::Batch(batch);
        let sending = transfer::transfer(session, &mut link, given, &mut batches, &mut commits);
        let TransferResult { result, after } = Box::pin(sending).await;
        if !commits.all().await {
            return SendResult::Stop;
        }
        let is_ready = matches!(after, NextStep::Ready);
        if is_ready {
            *kept = Some(link);
        } else {
            link.quit().await;
            session.shared.limits.release_slots(&session.permit, &link.slot_limits);
        }
        match result {
            BatchEnd::Reported { .. } => return SendResult::Reported,
            BatchEnd::Paused => return SendResult::Skipped,
            // Try again if some recipients need another transaction, or if the server closed a
            // reused connection.
            BatchEnd::NotTried if is_ready || (was_kept && matches!(after, NextStep::Closed)) => {}
            BatchEnd::NotTried | BatchEnd::Lost => return SendResult::Stop,
        }
    }
}

/// Claims a message, retrying briefly. Returns `None` if another task keeps holding it.
async fn claim(session: &SessionContext, message: &TlsOptionalMessage) -> Option<Claim> {
    for _ in 0..CLAIM_ATTEMPTS {
        let recipients = message.recipients.iter().copied();
        if let Some(claim) = session.shared.store.claims.take(message.locator, recipients) {
            return Some(claim);
        }
        tokio::time::sleep(CLAIM_RETRY_INTERVAL).await;
    }
    None
}
