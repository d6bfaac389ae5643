//! Takes one batch through as many transactions as it needs: it prepares the message, runs stages 4
//! and 5, and repeats that for a failover or for the next recipient's own copy.

use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use super::context::SessionContext;
use super::next_step::{NextStep, TransferResult};
use super::opening::Requirements;
use super::outgoing::{MessageSource, NextMessage, PreparedMessage, SigningMessage};
use super::record::pending::PendingCommits;
use super::send::failover::Failover;
use super::send::prepare::{complete, load, must_close, start_job};
use super::send::{self, domains, fit, internal_hosts, no_attempt, personal, spf_check};
use super::stages::{self, AfterTransaction};
use super::{reconnect, watched};
use crate::messages::{Batch, BatchEnd};
use crate::smtp_connection::SmtpConnection;

/// How long a batch that was assigned in advance waits for a rate before it returns to its queue.
const RATE_WAIT: Duration = Duration::from_millis(500);

/// Sends a message and commits its result. On success the commit may still be pending in
/// `commits` when this returns, and the next message may already be pipelined in `batches`.
pub(crate) async fn transfer<'a>(
    session: &'a SessionContext,
    link: &mut SmtpConnection,
    mut message: NextMessage,
    batches: &mut MessageSource<'_>,
    commits: &mut PendingCommits<'a>,
) -> TransferResult {
    let mut failover = Failover::default();
    let mut is_split = false;
    let ended = loop {
        let prepared = match start(session, link, message, commits).await {
            Ok(prepared) => prepared,
            Err(not_sent) => break not_sent,
        };
        is_split |= prepared.loaded.is_split;
        let end = stages::deliver(session, link, prepared, batches, commits, &failover).await;
        message = NextMessage::Batch(match end {
            AfterTransaction::Done(result) => break result,
            AfterTransaction::NextCopy(batch) => {
                failover = Failover::default();
                batch
            }
            AfterTransaction::Failover(ended, alternative) => {
                batches.undo_prefetch();
                let switch = reconnect::fail_over(
                    session,
                    link,
                    &mut failover,
                    *ended,
                    alternative,
                    commits,
                );
                match Box::pin(switch).await {
                    ControlFlow::Continue(batch) => batch,
                    ControlFlow::Break(result) => break result,
                }
            }
        });
    };
    watched::detach(link);
    // The result of a split batch covers only its last copy, so the queue is read again.
    let TransferResult { result, after } = failover.finish(ended);
    TransferResult { result: result.with_recipients_left(is_split), after }
}

/// Prepares a message unless it was prefetched, and starts its transaction unless it was pipelined.
async fn start(
    session: &SessionContext,
    link: &mut SmtpConnection,
    message: NextMessage,
    commits: &mut PendingCommits<'_>,
) -> Result<PreparedMessage, TransferResult> {
    session.begin_message();
    let prepared = match message {
        NextMessage::Prepared(prepared) => *prepared,
        NextMessage::Signing(message) => {
            let SigningMessage { batch, loaded, job } = *message;
            commits.drive_during(pin!(complete(session, link, batch, loaded, Some(job)))).await?
        }
        NextMessage::Batch(batch) => {
            // Keep driving earlier commits, whose messages may hold the memory that this one is
            // waiting for.
            commits.drive_during(pin!(prepare(session, link, batch))).await?
        }
    };
    if !prepared.has_begun {
        send::begin(session, link, &prepared.loaded)?;
    }
    Ok(prepared)
}

/// Prepares a message for sending, reconnecting first if the current connection cannot carry it.
async fn prepare(
    session: &SessionContext,
    link: &mut SmtpConnection,
    mut batch: Batch,
) -> Result<PreparedMessage, TransferResult> {
    let ready = |result| TransferResult { result, after: NextStep::Ready };
    let leave = TransferResult { result: BatchEnd::NotTried, after: NextStep::Quit };
    if must_close(session, link) {
        return Err(leave);
    }
    if !session.charge_within(&mut batch, link.source, RATE_WAIT).await {
        return Err(ready(BatchEnd::NotTried));
    }
    let mut loaded = match load(session, &batch).await {
        Err(BatchEnd::NotTried) => return Err(leave),
        // Check again, because loading a large message may have waited for memory.
        Ok(loaded) if loaded.is_large() && must_close(session, link) => return Err(leave),
        loaded => loaded.map_err(ready)?,
    };
    if let Some(end) = no_attempt::defer_if_unscheduled(session, &batch, &loaded).await {
        return Err(ready(end));
    }
    domains::move_out_of_target(session, &batch, &mut loaded).await.map_err(ready)?;
    let require = loaded.stored.envelope.require_tls;
    // Reconnect before the transaction begins. A leadership transfer waits for transactions in
    // flight, and should not also have to wait for a new connection.
    if session.is_rollup {
        Box::pin(reconnect::for_rollup(session, link, &mut batch, &mut loaded)).await?;
    } else if link.protection.carries(require).is_err() {
        let purpose = Requirements::messages(require);
        reconnect::or_report(session, link, &batch, &loaded, purpose).await?;
    }
    reconnect::if_preferred(session, link, &mut batch, &mut loaded).await?;
    if internal_hosts::is_forbidden(session, link, &loaded) {
        return Err(ready(Box::pin(internal_hosts::defer(session, &batch, &loaded)).await));
    }
    fit::keep_within_limits(session, link, &mut loaded)?;
    if session.settings.check_spf_outbound {
        let refused =
            spf_check::reject_unless_pass(session, &batch, &loaded, link.source, &link.path);
        if let Some(end) = Box::pin(refused).await {
            // Recipients that were left out of the batch are still due.
            return Err(ready(end.with_recipients_left(loaded.is_partial)));
        }
    }
    personal::personalise(session, &batch, &mut loaded).await.map_err(ready)?;
    let job = start_job(session, link, &batch, &loaded);
    complete(session, link, batch, loaded, job).await
}
