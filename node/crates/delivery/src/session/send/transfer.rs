//! Sends one message over an open connection and commits its result.

mod failover;
pub(crate) mod fit;
mod reconnect;
mod verdicts;

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_config::model::smtp_patterns;
use convoy_message::Class;
use convoy_smtp::client::{Event, Failure, Phase, RcptResult};
use convoy_state::activity::EventKind;

use self::failover::{Alternative, Failover};
use self::verdicts::IndexedOutcome;
use super::no_attempt;
use super::prefetch::{MessageSource, NextMessage};
use super::prepare::{
    LoadedBatch, PreparedMessage, load_ahead, prepare, prepare_ahead, resume, transaction,
};
use crate::destination::cursor::Batch;
use crate::limits::PreemptStage;
use crate::messages::BatchEnd;
use crate::observe::trace::LineKind;
use crate::outcome::classify::{self, QueueFailure};
use crate::outcome::record::DeliveryPath;
use crate::outcome::results::is_large;
use crate::session::connect::hosts::SmtpConnection;
use crate::session::result::in_doubt::InDoubtTransaction;
use crate::session::result::pending::{self, PendingCommits};
pub(crate) use crate::session::result::record::report;
use crate::session::sharing::trial;
use crate::session::{SessionContext, rollup, watched};

/// How long a pipelined message may wait for the previous message's result to be committed.
const PIPELINE_STALL_TIMEOUT: Duration = Duration::from_secs(10);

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

pub(crate) struct TransferResult {
    pub(crate) result: BatchEnd,
    pub(crate) after: NextStep,
}

/// How a transaction ended.
enum TransactionEnd {
    /// The SMTP client has a result for each recipient, plus the failure if the connection is no
    /// longer usable.
    Verdicts(Vec<RcptResult>, Option<Failure>),
    /// This node lost the right to send during the transaction.
    Lost,
}

/// A transaction that has ended, with the results that are still to be committed.
struct EndedTransaction {
    prepared: PreparedMessage,
    verdicts: Vec<RcptResult>,
    outcomes: Vec<IndexedOutcome>,
    /// Whether some recipients of the batch got no outcome and are still due.
    some_left: bool,
    failure: Option<Failure>,
    /// Set if the final dot was sent.
    doubt: Option<InDoubtTransaction>,
}

impl EndedTransaction {
    /// Whether the server answered a RCPT command with 421 or by closing the connection.
    const fn was_closed_at_rcpt(&self) -> bool {
        matches!(
            self.failure,
            Some(
                Failure::ServiceClosed { phase: Phase::Rcpt, .. }
                    | Failure::Closed { phase: Phase::Rcpt, .. }
            )
        )
    }

    /// If the server closed the connection at RCPT, the first recipient without a result.
    fn closing_recipient(&self) -> Option<usize> {
        let first =
            self.verdicts.iter().position(|verdict| matches!(verdict, RcptResult::Broken(_)));
        first.filter(|_| self.was_closed_at_rcpt())
    }
}

impl BatchEnd {
    /// The result of a batch of which, if `some_left`, some recipients must be read again.
    pub(crate) fn with_recipients_left(self, some_left: bool) -> Self {
        if some_left && self != Self::Lost { Self::NotTried } else { self }
    }
}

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
        match send(session, link, prepared, batches, commits, &mut failover).await {
            ControlFlow::Continue(batch) => message = NextMessage::Batch(batch),
            ControlFlow::Break(result) => break result,
        }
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
    let prepared = match message {
        NextMessage::Prepared(prepared) => *prepared,
        NextMessage::Signing(message) => {
            commits.drive_during(pin!(resume(session, link, message))).await?
        }
        NextMessage::Batch(batch) => {
            // Keep driving earlier commits, whose messages may hold the memory that this one is
            // waiting for.
            commits.drive_during(pin!(prepare(session, link, batch))).await?
        }
    };
    if !prepared.has_begun {
        // A pause may have been set while the message waited for its turn or for a connection.
        if session.is_held(&prepared.loaded.stored.envelope) {
            return Err(TransferResult { result: BatchEnd::Paused, after: NextStep::Ready });
        }
        if let Some(meter) = link.driver.matcher.as_mut().and_then(|it| it.meter.as_mut()) {
            meter.offered = prepared.loaded.waiting.len() as u64;
        }
        link.driver.client.send(monotonic(), transaction(&prepared.loaded));
    }
    Ok(prepared)
}

/// Prefetches the next message just before the current one ends, if there is one and the session
/// will continue.
async fn prefetch(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batches: &mut MessageSource<'_>,
) {
    let recorded = BatchEnd::Reported { later: None };
    // After a failover, the batch that was prefetched for the previous connection is still next.
    if batches.next.is_some()
        || link.driver.transcript.watches.has_any()
        || pattern_step(link).is_some()
        || !matches!(next_step(session, link, None, recorded), NextStep::Ready)
    {
        return;
    }
    let Some(batch) = batches.try_next() else { return };
    let loaded = load_ahead(session, &batch).await;
    let is_fit = |loaded: &LoadedBatch| {
        let envelope = &loaded.stored.envelope;
        link.protection.carries(envelope.require_tls).is_ok()
            && no_attempt::is_within_schedule(envelope)
            && !session.settings.check_spf_outbound
            && session.shared.store.watches.of_message(envelope.id).is_none()
            && fit::is_fit(session, link, loaded)
    };
    let loaded = loaded.ok().and_then(|loaded| rollup::if_known_served(session, link, loaded));
    batches.next = Some(match loaded.filter(is_fit) {
        Some(loaded) => prepare_ahead(session, link, batch, loaded).await,
        // The batch cannot be pipelined, so it is handled normally when it is reached.
        None => NextMessage::Batch(batch),
    });
}

/// Pipelines the next message's commands after the final dot of the current one, saving one round
/// trip per message.
fn pipeline_next(link: &mut SmtpConnection, batches: &mut MessageSource<'_>) {
    if let Some(NextMessage::Prepared(next)) = &mut batches.next {
        next.has_begun = link.driver.client.follow(monotonic(), transaction(&next.loaded));
    }
}

/// Sends the rest of a message that has been started, and commits its result. Returns the batch
/// instead if `link` has been replaced by a connection on which it is to be sent again, or if the
/// next recipient's copy is to follow.
async fn send<'a>(
    session: &'a SessionContext,
    link: &mut SmtpConnection,
    prepared: PreparedMessage,
    batches: &mut MessageSource<'_>,
    commits: &mut PendingCommits<'a>,
    failover: &mut Failover,
) -> ControlFlow<TransferResult, Batch> {
    fit::count(link, &prepared.loaded);
    if let Some(situation) = prepared.loaded.situation {
        Arc::make_mut(&mut link.path).situation = Some(situation);
    }
    let mut doubt = None;
    let end = run_transaction(session, link, &prepared, batches, commits, &mut doubt).await;
    let TransactionEnd::Verdicts(verdicts, failure) = end else {
        let lost = TransferResult { result: BatchEnd::Lost, after: NextStep::Closed };
        return ControlFlow::Break(lost);
    };
    if trial::has_failed(session, link, &verdicts, doubt.is_some()) {
        let again = TransferResult { result: BatchEnd::NotTried, after: NextStep::Quit };
        return ControlFlow::Break(again);
    }
    match &failure {
        Some(failure) => log_failure(session, link, failure),
        None => link.transfers += 1,
    }
    let outcomes = verdicts::outcomes(session, link, &prepared.loaded, &verdicts);
    let some_left = outcomes.len() < verdicts.len() || prepared.loaded.is_partial;
    let ended = EndedTransaction { prepared, verdicts, outcomes, some_left, failure, doubt };
    let alternative = failover.choose(session, link, &ended);
    if !matches!(alternative, Some(Alternative::FewerRecipients(_)))
        && let Some(early) = connection_failure(session, link, &ended)
    {
        resolve_doubt(ended.doubt);
        let after = pattern_step(link).unwrap_or(early.after);
        return ControlFlow::Break(TransferResult { after, ..early });
    }
    let Some(alternative) = alternative else {
        let next = commit(session, link, ended, commits).await;
        if next.is_continue() {
            *failover = Failover::default();
        }
        return next;
    };
    // The next message was prepared for, and perhaps begun on, the connection that is being left.
    batches.next = batches.next.take().map(|next| match next {
        NextMessage::Prepared(prepared) => NextMessage::Batch(prepared.batch),
        NextMessage::Signing(message) => NextMessage::Batch(message.batch),
        NextMessage::Batch(_) => next,
    });
    Box::pin(failover.switch(session, link, ended, alternative, commits)).await
}

fn log_failure(session: &SessionContext, link: &SmtpConnection, failure: &Failure) {
    let text = format!("{failure} (connected to {})", link.mta);
    link.driver.transcript.write(LineKind::Connection, &text);
    session.shared.observer.status.event(&session.queue, EventKind::Queue, Timestamp::now(), &text);
    if session.settings.log_transfer_failures {
        tracing::warn!("{}: {text}", session.queue);
    }
}

/// The result of the batch if the connection or the host has failed, and not the message.
fn connection_failure(
    session: &SessionContext,
    link: &SmtpConnection,
    ended: &EndedTransaction,
) -> Option<TransferResult> {
    let action = link.driver.matched_action();
    if action.is_some_and(|action| action.course == smtp_patterns::QueueAction::BounceQueue) {
        return None;
    }
    if let Some(failure) = &ended.failure {
        return not_tried(session, link, ended, failure);
    }
    let (_, outcome, _) = ended.outcomes.first()?;
    verdicts::refuses_plaintext(session, link, &ended.verdicts).then(|| TransferResult {
        result: BatchEnd::NotTried,
        after: NextStep::HostUnavailable(QueueFailure::Retry(outcome.clone())),
    })
}

/// Commits the results of a transaction and decides how the session continues.
async fn commit<'a>(
    session: &'a SessionContext,
    link: &mut SmtpConnection,
    ended: EndedTransaction,
    commits: &mut PendingCommits<'a>,
) -> ControlFlow<TransferResult, Batch> {
    let apart = ended.closing_recipient();
    let EndedTransaction { prepared, outcomes, some_left, failure, doubt, .. } = ended;
    let PreparedMessage { batch, in_flight, loaded, .. } = prepared;
    // Only small results are committed in the background. A large result holds a permit that other
    // tasks wait for, and a background commit is not polled continuously, so it could hold that
    // permit for too long.
    let is_small = || !is_large(&session.config, &loaded.body, outcomes.len());
    if failure.is_none() && !some_left && is_clean_success(session, link, &outcomes) && is_small() {
        let path = Arc::clone(&link.path);
        let result = pending::Result { batch, in_flight, loaded, path, outcomes, doubt };
        commits.begin(session, result).await;
        let result = BatchEnd::Reported { later: None };
        return ControlFlow::Break(TransferResult { result, after: NextStep::Ready });
    }
    // The rate limits were charged for all recipients of the batch, so their copies follow at once.
    // Data volume was charged for only one copy.
    let has_next_copy = loaded.is_split && !outcomes.is_empty() && batch.volumes.is_empty();
    let (result, left_early) = if failure.is_some() {
        let reporting = report_after_failure(session, &batch, &loaded, &link.path, outcomes, apart);
        (Box::pin(reporting).await, false)
    } else {
        report_or_close(session, link, &batch, &loaded, outcomes).await
    };
    if result != BatchEnd::Lost {
        resolve_doubt(doubt);
    }
    let result = result.with_recipients_left(some_left);
    let closed = left_early.then_some(NextStep::Closed);
    let ordered = pattern_step(link).filter(|_| result != BatchEnd::Lost);
    let after =
        ordered.or(closed).unwrap_or_else(|| next_step(session, link, failure.as_ref(), result));
    if has_next_copy && matches!(after, NextStep::Ready) && !session.shared.store.is_stopping() {
        return ControlFlow::Continue(batch);
    }
    ControlFlow::Break(TransferResult { result, after })
}

/// Commits the results of a failed session. Recipient `apart` is committed separately, and so gets
/// its own retry time and transaction: if the server closes the connection because of that address,
/// it must not keep blocking the recipients after it.
async fn report_after_failure(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    outcomes: Vec<IndexedOutcome>,
    apart: Option<usize>,
) -> BatchEnd {
    let apart = apart.filter(|apart| outcomes.iter().any(|(i, ..)| i > apart));
    let (alone, others): (Vec<_>, Vec<_>) =
        outcomes.into_iter().partition(|(i, ..)| Some(*i) == apart);
    let result = report(session, batch, loaded, path, others).await;
    if alone.is_empty() || result == BatchEnd::Lost {
        return result;
    }
    report(session, batch, loaded, path, alone).await.with_recipients_left(true)
}

/// Whether the message was delivered to all recipients and the session can simply continue.
fn is_clean_success(
    session: &SessionContext,
    link: &SmtpConnection,
    outcomes: &[IndexedOutcome],
) -> bool {
    let recorded = BatchEnd::Reported { later: None };
    outcomes.iter().all(|(_, outcome, _)| outcome.class == Class::Delivered)
        && pattern_step(link).is_none()
        && matches!(next_step(session, link, None, recorded), NextStep::Ready)
}

/// Commits a result. If the connection is preempted meanwhile, it is closed without waiting,
/// because a commit can take a long time without a quorum. Also returns whether the connection was
/// closed.
async fn report_or_close(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: &Batch,
    loaded: &LoadedBatch,
    outcomes: Vec<IndexedOutcome>,
) -> (BatchEnd, bool) {
    let SmtpConnection { driver, path, .. } = link;
    let mut reporting = pin!(report(session, batch, loaded, path, outcomes));
    tokio::select! {
        biased;
        result = &mut reporting => (result, false),
        () = session.permit.preempted() => {
            let (result, ()) = tokio::join!(reporting, driver.quit());
            (result, true)
        }
        // The next message is already pipelined and is waiting for this commit. Close the
        // connection before the server times it out, because that timeout would be treated as a
        // failure of the server.
        () = tokio::time::sleep(PIPELINE_STALL_TIMEOUT), if !driver.client.may_quit() => {
            driver.quit().await;
            (reporting.await, true)
        }
    }
}

/// Ends the in-doubt state, if a final dot was sent, because its result is committed or irrelevant.
fn resolve_doubt(doubt: Option<InDoubtTransaction>) {
    if let Some(doubt) = doubt {
        doubt.resolve();
    }
}

/// Runs the SMTP transaction. Sets `doubt` just before the final dot, which is sent once
/// `commits` has capacity.
async fn run_transaction(
    session: &SessionContext,
    link: &mut SmtpConnection,
    prepared: &PreparedMessage,
    batches: &mut MessageSource<'_>,
    commits: &mut PendingCommits<'_>,
    doubt: &mut Option<InDoubtTransaction>,
) -> TransactionEnd {
    let PreparedMessage { batch, in_flight, loaded, .. } = prepared;
    // Make the transaction uncancellable if so configured: some servers deliver the partial content
    // of an aborted message.
    if !session.settings.allow_cancel_during_transfer && !in_flight.finish() {
        return TransactionEnd::Lost;
    }
    let group = batch.claim.locator.group;
    let mut verdicts = Vec::new();
    loop {
        let event = tokio::select! {
            biased;
            event = link.driver.event() => event,
            // The slot has been reassigned, so abort unless the final dot has already been sent.
            () = session.permit.aborted(), if doubt.is_none() => return TransactionEnd::Lost,
            // Drive earlier commits, so that a slow server does not delay them.
            () = commits.drive() => return TransactionEnd::Lost,
        };
        match event {
            Event::Finishing => {
                if !wait_to_send_dot(session, link, commits).await {
                    return TransactionEnd::Lost;
                }
                if !loaded.is_split {
                    commits.drive_during(pin!(prefetch(session, link, batches))).await;
                }
                // The final dot comes next, after which the server may have the message. Nothing is
                // awaited between these checks and sending it.
                let stage = session.permit.stage();
                let may_send = session.shared.store.source.may_send(group, batch.term);
                if stage == PreemptStage::Stop || !may_send || !in_flight.finish() {
                    return TransactionEnd::Lost;
                }
                *doubt = Some(InDoubtTransaction::begin(session, batch.term, loaded));
                link.driver.client.finish(monotonic());
                // Pipeline the next message only if the connection has not been preempted. `stage`
                // was read after the prefetch, so it also reflects a preemption during the
                // prefetch.
                if stage == PreemptStage::Stay {
                    pipeline_next(link, batches);
                }
            }
            Event::Done(done) => verdicts = done,
            Event::Ready | Event::Next => return TransactionEnd::Verdicts(verdicts, None),
            Event::Failed(failure) => return TransactionEnd::Verdicts(verdicts, Some(failure)),
            // The SMTP client does not emit these events during a transaction.
            Event::Hello | Event::TlsRefused(_) | Event::StartTls | Event::Closed => {
                return TransactionEnd::Verdicts(verdicts, Some(Failure::TimedOut(Phase::Idle)));
            }
        }
    }
}

/// Waits until enough results are committed that another final dot may be sent. Returns false if
/// that fails or takes too long; the message is then retried as if it had never been started.
async fn wait_to_send_dot(
    session: &SessionContext,
    link: &mut SmtpConnection,
    commits: &mut PendingCommits<'_>,
) -> bool {
    tokio::select! {
        biased;
        end = commits.wait_for_capacity() => end != BatchEnd::Lost,
        () = session.permit.aborted() => false,
        // The server closed the connection or timed out.
        _ = link.driver.event() => false,
    }
}

/// Detects session failures that say nothing about the message. The message then stays due and is
/// sent on another connection.
fn not_tried(
    session: &SessionContext,
    link: &SmtpConnection,
    ended: &EndedTransaction,
    failure: &Failure,
) -> Option<TransferResult> {
    let verdicts = &ended.verdicts;
    if !verdicts.iter().all(|verdict| matches!(verdict, RcptResult::Broken(_))) {
        return None;
    }
    let result = BatchEnd::NotTried;
    // A connection that carried other messages has simply ended. Some servers reply 421 after a
    // number of messages or recipients but remain available.
    if link.transfers > 0 && (classify::ends_connection(failure) || ended.was_closed_at_rcpt()) {
        return Some(TransferResult { result, after: NextStep::Closed });
    }
    let closed = matches!(failure, Failure::ServiceClosed { .. });
    if closed && session.settings.smtp_421_means_mx_unavailable {
        let failure = classify::session(failure, &link.mta, &session.settings);
        return Some(TransferResult { result, after: NextStep::HostUnavailable(failure) });
    }
    // The tunnel broke before the final dot was sent.
    let decided = matches!(failure, Failure::Closed { phase: Phase::End, .. });
    if link.driver.is_tunnel_broken() && !decided {
        return Some(TransferResult { result, after: NextStep::Closed });
    }
    // If there are no recipient results, the session ended before its first message started. There
    // is nothing to commit, so report a failure of the host or queue, which gets the message
    // retried.
    let is_unused = verdicts.is_empty();
    is_unused.then(|| {
        let failure = classify::session(failure, &link.mta, &session.settings);
        let is_one_of_several = link.scope.has_other_hosts || link.scope.is_failover;
        let step =
            if is_one_of_several { NextStep::HostUnavailable } else { NextStep::QueueFailed };
        TransferResult { result, after: step(failure) }
    })
}

/// The next step that a matched reply pattern requires, if any.
pub(crate) fn pattern_step(link: &SmtpConnection) -> Option<NextStep> {
    let order = link.driver.matched_action()?;
    let failure = classify::from_pattern(order, &link.mta);
    Some(match order.course {
        smtp_patterns::QueueAction::SkipMx => NextStep::HostUnavailable(failure),
        smtp_patterns::QueueAction::DeferQueue | smtp_patterns::QueueAction::BounceQueue => {
            NextStep::QueueFailed(failure)
        }
    })
}

/// Whether the connection's source address has been disabled for the queue.
pub(crate) fn is_disabled(session: &SessionContext, link: &SmtpConnection) -> bool {
    link.local.is_some_and(|local| session.shared.backoff.is_disabled(&session.queue, local))
}

fn next_step(
    session: &SessionContext,
    link: &SmtpConnection,
    failure: Option<&Failure>,
    result: BatchEnd,
) -> NextStep {
    if failure.is_some() {
        return NextStep::Closed;
    }
    let reached = |limit: Option<u32>, count| limit.is_some_and(|limit| count >= limit);
    let full = session.permit.is_preempted()
        || link.scope.is_single_use
        || reached(link.driver.client.limits().transactions, link.messages)
        || reached(session.settings.max_msg_per_connection, link.messages)
        || reached(session.settings.max_errors_per_connection, link.errors);
    let is_restrained = session.must_wind_down() || is_disabled(session, link);
    let must_leave = full || is_restrained || link.is_tunnel_stopping() || result == BatchEnd::Lost;
    if must_leave { NextStep::Quit } else { NextStep::Ready }
}
