//! Stage 4, send: runs one SMTP transaction, pipelines the next message after its final dot, and
//! has the results judged. `prepare` loads and signs a message beforehand.

mod alignment;
pub(super) mod domains;
pub(super) mod failover;
pub(super) mod fit;
pub(super) mod internal_hosts;
pub(super) mod no_attempt;
pub(super) mod other_node;
pub(super) mod personal;
pub(super) mod prepare;
pub(super) mod preview;
mod reactions;
pub(super) mod spf_check;
mod suppression;
mod takeover;
mod verdicts;

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_message::Reason;
use convoy_smtp::client::{Event, Failure, Phase, RcptResult};

use self::failover::{Alternative, Failover};
use self::prepare::{load_ahead, prepare_ahead, transaction};
use self::verdicts::Transacted;
use super::context::SessionContext;
use super::inconclusive::Unrecorded;
use super::next_step::{NextStep, TransferResult, next_step, pattern_step};
use super::outgoing::{LoadedBatch, MessageSource, NextMessage, PreparedMessage};
use super::record::pending::{InDoubtTransaction, PendingCommits};
use super::record::{EndedTransaction, resolve_doubt, stalls};
use super::replies;
use crate::limits::PreemptStage;
use crate::messages::{Batch, BatchEnd};
use crate::observe::trace::LineKind;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify;
use crate::outcome::in_flight::InFlightGuard;
use crate::outcome::judge::{Effect, Verdict, judge};
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::smtp_connection::SmtpConnection;

/// How long a final dot waits for the next batch, and again for a rate to allow it.
const PREFETCH_WAIT: Duration = Duration::from_millis(10);

/// How a transaction ended.
pub(super) enum TransactionEnd {
    /// The SMTP client has a result for each recipient, plus the failure if the connection is no
    /// longer usable, and the in-doubt state if the final dot was sent.
    Results(Vec<RcptResult>, Option<Failure>, Option<InDoubtTransaction>),
    /// This node lost the right to send during the transaction, or a recipient was withdrawn.
    BrokenOff(BatchEnd),
}

/// Starts the transaction of a message that was not pipelined.
pub(super) fn begin(
    session: &SessionContext,
    link: &mut SmtpConnection,
    loaded: &LoadedBatch,
) -> Result<(), TransferResult> {
    // A pause may have been set while the message waited for its turn or for a connection.
    if session.is_held(&loaded.stored.envelope) {
        return Err(TransferResult { result: BatchEnd::Paused, after: NextStep::Ready });
    }
    if has_met_bdat_refusal(loaded) {
        link.driver.client.ignore_chunking();
    }
    link.driver.client.send(monotonic(), transaction(loaded));
    Ok(())
}

/// Whether a server refused BDAT in the last attempt for one of the recipients.
fn has_met_bdat_refusal(loaded: &LoadedBatch) -> bool {
    loaded.waiting.iter().any(|waiting| waiting.reason == Some(Reason::BdatRefused))
}

/// Runs the SMTP transaction. It is in doubt from just before the final dot, which is sent once
/// `commits` has capacity.
pub(super) async fn run_transaction(
    session: &SessionContext,
    link: &mut SmtpConnection,
    prepared: &PreparedMessage,
    batches: &mut MessageSource<'_>,
    commits: &mut PendingCommits<'_>,
) -> TransactionEnd {
    let PreparedMessage { batch, in_flight, loaded, .. } = prepared;
    fit::count(link, loaded);
    if let Some(situation) = loaded.situation {
        Arc::make_mut(&mut link.path).situation = Some(situation);
    }
    // Make the transaction uncancellable if so configured: some servers deliver the partial content
    // of an aborted message.
    if !session.settings.allow_cancel_during_transfer
        && let Err(end) = make_uncancellable(session, batch, loaded, in_flight, link.source)
    {
        return TransactionEnd::BrokenOff(end);
    }
    let (mut results, mut doubt, mut is_abandoned) = (Vec::new(), None, false);
    let failure = loop {
        let event = tokio::select! {
            biased;
            event = next_event(session, link, loaded, doubt.is_some()) => event,
            () = session.permit.interrupted(doubt.is_some()), if !is_abandoned => {
                if doubt.is_none() {
                    return TransactionEnd::BrokenOff(BatchEnd::Lost);
                }
                // The server may have the message, so the transaction ends as in a timeout.
                is_abandoned = true;
                let client = &mut link.driver.client;
                client.expire(client.deadline().unwrap_or_else(monotonic));
                continue;
            }
            // Drive earlier commits, so that a slow server does not delay them.
            () = commits.drive() => return TransactionEnd::BrokenOff(BatchEnd::Lost),
        };
        match event {
            Event::Finishing => {
                if !wait_to_send_dot(session, link, commits).await {
                    return TransactionEnd::BrokenOff(BatchEnd::Lost);
                }
                if !loaded.is_split {
                    let next = prefetch(session, link, batches, prepared.has_begun);
                    commits.drive_during(pin!(next)).await;
                }
                let begin = InDoubtTransaction::begin(session, batch.term, loaded);
                let begun = commits.drive_during(pin!(begin)).await;
                // The final dot comes next, after which the server may have the message. Nothing is
                // awaited between the last checks and sending it.
                let stage = session.permit.stage();
                match permit_dot(session, link, prepared, stage, begun) {
                    Ok(begun) => doubt = Some(begun),
                    Err(end) => return TransactionEnd::BrokenOff(end),
                }
                link.driver.client.finish(monotonic());
                session.await_reply();
                pipeline_next(link, batches, stage);
            }
            Event::Done(done) => results = done,
            Event::Ready | Event::Next => break None,
            Event::Failed(failure) => break Some(failure),
            // The SMTP client does not emit these events during a transaction.
            Event::Hello | Event::TlsRefused(_) | Event::StartTls | Event::Closed => {
                break Some(Failure::TimedOut(Phase::Idle));
            }
        }
    };
    TransactionEnd::Results(results, failure, doubt)
}

/// The time of a large message depends on the bandwidth, and that after the dot on content filters.
async fn next_event(
    session: &SessionContext,
    link: &mut SmtpConnection,
    loaded: &LoadedBatch,
    has_sent_dot: bool,
) -> Event {
    let path = link.scope.node_path.filter(|_| !has_sent_dot && !loaded.is_large());
    session.timed(path, pin!(link.driver.event())).await
}

/// Makes the last checks before the final dot. If one fails, the transaction is no longer in doubt.
fn permit_dot(
    session: &SessionContext,
    link: &SmtpConnection,
    PreparedMessage { batch, in_flight, loaded, .. }: &PreparedMessage,
    stage: PreemptStage,
    begun: Option<InDoubtTransaction>,
) -> Result<InDoubtTransaction, BatchEnd> {
    let begun = begun.ok_or(BatchEnd::Lost)?;
    let permitted = if stage >= PreemptStage::Stop {
        Err(BatchEnd::Lost)
    } else if session.settings.allow_cancel_during_transfer {
        make_uncancellable(session, batch, loaded, in_flight, link.source)
    } else {
        Ok(())
    };
    if let Err(end) = permitted {
        begun.resolve();
        return Err(end);
    }
    Ok(begun)
}

/// Fails if the transaction was cancelled or a recipient was withdrawn. A withdrawal concerns only
/// this batch, so it is not `Lost`, which pauses the queue.
pub(super) fn make_uncancellable(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    in_flight: &InFlightGuard,
    source: Option<IpAddr>,
) -> Result<(), BatchEnd> {
    let moving = source.filter(|it| session.shared.routing.egress.is_about_to_move(*it));
    if !in_flight.finish(&session.queue, moving) {
        return Err(BatchEnd::Lost);
    }
    batch.claim.mark_sent(loaded.numbers()).then_some(()).ok_or(BatchEnd::NotTried)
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

/// Prefetches the next message just before the current one ends, if there is one and the session
/// will continue. A message that `is_pipelined` itself ends moments after the previous one, so the
/// next batch may still be on its way.
async fn prefetch(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batches: &mut MessageSource<'_>,
    is_pipelined: bool,
) {
    let recorded = BatchEnd::Reported { later: None };
    // After a failover, the batch that was prefetched for the previous connection is still next.
    if batches.next.is_some()
        || session.permit.is_preempted()
        || link.driver.transcript.watches.has_any()
        || link.driver.has_unread_refusal()
        || pattern_step(link).is_some()
        || !matches!(next_step(session, link, None, recorded), NextStep::Ready)
    {
        return;
    }
    let is_expected = is_pipelined && *session.has_backlog.borrow();
    let Some(mut batch) = batches.try_next(is_expected.then_some(PREFETCH_WAIT)).await else {
        return;
    };
    if !session.charge_within(&mut batch, link.source, PREFETCH_WAIT).await {
        return batches.next = Some(NextMessage::Batch(batch));
    }
    let loaded = load_ahead(session, &batch).await;
    let is_fit = |loaded: &LoadedBatch| {
        let envelope = &loaded.stored.envelope;
        link.protection.carries(envelope.require_tls).is_ok()
            && no_attempt::is_within_schedule(envelope)
            && !session.settings.check_spf_outbound
            && session.shared.store.watches.of_message(envelope.id).is_none()
            && fit::is_fit(session, link, loaded)
            && !internal_hosts::is_forbidden(session, link, loaded)
    };
    let loaded = loaded.ok().and_then(|loaded| domains::if_known_served(session, link, loaded));
    batches.next = Some(match loaded.filter(is_fit) {
        Some(loaded) => prepare_ahead(session, link, batch, loaded).await,
        // The batch cannot be pipelined, so it is handled normally when it is reached.
        None => NextMessage::Batch(batch),
    });
}

/// Pipelines the next message's commands after the final dot of the current one, saving one round
/// trip per message, unless the connection was preempted before or during the prefetch.
fn pipeline_next(link: &mut SmtpConnection, batches: &mut MessageSource<'_>, stage: PreemptStage) {
    if stage == PreemptStage::Stay
        && let Some(NextMessage::Prepared(next)) = &mut batches.next
        && !has_met_bdat_refusal(&next.loaded)
    {
        next.has_begun = link.driver.client.follow(monotonic(), transaction(&next.loaded));
    }
}

/// Counts a transaction against its destination if the server has let it hang in any phase.
pub(super) fn note_stall(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &LoadedBatch,
    end: &TransactionEnd,
    began: Instant,
) {
    let TransactionEnd::Results(_, Some(failure), _) = end else { return };
    let is_assumed = session.settings.assume_delivery_upon_data_termination_timeout;
    let has_stalled = match failure {
        Failure::TimedOut(Phase::End) if is_assumed => false,
        // An abandoned transaction ends as in a timeout, however short it was.
        Failure::TimedOut(_) if session.permit.stage() < PreemptStage::Abandon => true,
        _ => stalls::is_slow(session, began),
    };
    if has_stalled && !link.driver.is_interrupted() {
        let nodes = other_node::failed_on(session, loaded).zip(link.scope.node_path);
        let is_unconfirmed = nodes.is_none_or(|(earlier, own)| earlier.node == own.node);
        let path = DeliveryPath { is_unconfirmed, ..(*link.path).clone() };
        stalls::note(session, loaded, &path, began, &failure.to_string());
    }
}

/// Has the results judged, and chooses the alternative if the transaction needs
/// and has one.
///
/// # Errors
///
/// Returns the result of the batch if there is nothing to record for the message.
pub(super) fn evaluate(
    session: &SessionContext,
    link: &mut SmtpConnection,
    mut prepared: PreparedMessage,
    end: TransactionEnd,
    failover: &Failover,
) -> Result<(EndedTransaction, Option<Alternative>), TransferResult> {
    let (results, failure, doubt) = match end {
        TransactionEnd::Results(results, failure, doubt) => (results, failure, doubt),
        TransactionEnd::BrokenOff(result) => {
            let results = link.driver.break_off();
            count_discarded(session, link, &prepared.loaded, &results, false);
            return Err(TransferResult { result, after: NextStep::Closed });
        }
    };
    if takeover::has_failed(session, link, &results, doubt.is_some()) {
        count_discarded(session, link, &prepared.loaded, &results, true);
        return Err(TransferResult { result: BatchEnd::NotTried, after: NextStep::Quit });
    }
    let (loaded, has_sent_dot) = (&prepared.loaded, doubt.is_some());
    let transacted = Transacted { loaded, results: &results, has_sent_dot };
    let verdicts = reactions::react(session, link, transacted, failure.as_ref());
    let message = (&loaded.stored, loaded.waiting.as_slice());
    prepared.loaded.unrecorded = Unrecorded::of(session, link, message, &verdicts);
    if let Some(failure) = failure.as_ref().filter(|_| results.is_empty()) {
        replies::count_ending(session, link, &replies::of_failure(session, &link.mta, failure));
    }
    match &failure {
        Some(failure) => log_failure(session, link, failure),
        None => link.transfers += 1,
    }
    let mut ended = EndedTransaction { prepared, results, verdicts, failure, doubt };
    let mut alternative = failover.choose(session, link, &ended);
    if matches!(alternative, Some(Alternative::FewerRecipients(_))) {
        return Ok((ended, alternative));
    }
    let early = connection_failure(session, link, &ended);
    // A connection that has merely ended says nothing about its node.
    if !matches!(early, Some(TransferResult { after: NextStep::Closed, .. })) {
        alternative = other_node::choose(session, link, &mut ended, alternative);
    }
    if !matches!(alternative, Some(Alternative::OtherNode { .. }))
        && let Some(early) = early
    {
        resolve_doubt(ended.doubt);
        let after = pattern_step(link).unwrap_or(early.after);
        return Err(TransferResult { after, ..early });
    }
    Ok((ended, alternative))
}

/// Counts the failures among results from which nothing else follows. Unless the transaction
/// `has_ended` by itself, only the negative replies are the server's doing.
fn count_discarded(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &LoadedBatch,
    results: &[RcptResult],
    has_ended: bool,
) {
    let verdict = |(i, result): (usize, &RcptResult)| {
        let verdict = judge(result, &replies::facts(session, &link.mta, &loaded.echoes(i..i + 1)));
        let is_attempt = has_ended || verdict.of_reply().is_some();
        if is_attempt { verdict } else { verdict.outcome.into() }
    };
    let verdicts = Vec::from_iter(results.iter().enumerate().map(verdict));
    drop(Unrecorded::of(session, link, (&loaded.stored, &loaded.waiting), &verdicts));
}

fn log_failure(session: &SessionContext, link: &SmtpConnection, failure: &Failure) {
    let text = format!("{failure} (connected to {})", link.mta);
    link.driver.transcript.write(LineKind::Connection, &text);
    session.event(&text);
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
    if action.is_some_and(|action| action.kind == FailureKind::BounceQueue) {
        return None;
    }
    if let Some(failure) = &ended.failure {
        // A 421 that is about the message, or about a limit, says nothing about the host.
        let is_explained = |it: &Verdict| it.is_confined || it.effect == Effect::NextConnection;
        if ended.verdicts.iter().any(is_explained) {
            return None;
        }
        return not_tried(session, link, ended, failure);
    }
    let verdict = ended.verdicts.iter().find(|verdict| verdict.is_recorded())?;
    verdicts::refuses_plaintext(session, link, &ended.results).then(|| TransferResult {
        result: BatchEnd::NotTried,
        after: NextStep::HostUnavailable(QueueFailure::new(FailureKind::Retry, verdict.clone())),
    })
}

/// Detects session failures that say nothing about the message. The message then stays due and is
/// sent on another connection.
fn not_tried(
    session: &SessionContext,
    link: &SmtpConnection,
    ended: &EndedTransaction,
    failure: &Failure,
) -> Option<TransferResult> {
    if !ended.results.iter().all(|result| matches!(result, RcptResult::Broken(_))) {
        return None;
    }
    let of_host = || QueueFailure::from(replies::of_failure(session, &link.mta, failure));
    let result = BatchEnd::NotTried;
    // A connection that carried other messages has simply ended. Some servers reply 421 after a
    // number of messages or recipients but remain available.
    if link.transfers > 0 && (classify::ends_connection(failure) || ended.was_closed_at_rcpt()) {
        return Some(TransferResult { result, after: NextStep::Closed });
    }
    let closed = matches!(failure, Failure::ServiceClosed { .. });
    if closed && session.settings.smtp_421_means_mx_unavailable {
        return Some(TransferResult { result, after: NextStep::HostUnavailable(of_host()) });
    }
    // The connection was interrupted on our side before the final dot was sent.
    let decided = matches!(failure, Failure::Closed { phase: Phase::End, .. });
    if link.driver.is_interrupted() && !decided {
        return Some(TransferResult { result, after: NextStep::Closed });
    }
    // If there are no recipient results, the session ended before its first message started. There
    // is nothing to commit, so report a failure of the host or queue, which gets the message
    // retried.
    ended.results.is_empty().then(|| {
        let is_one_of_several = link.scope.has_other_hosts || link.scope.is_failover;
        let step =
            if is_one_of_several { NextStep::HostUnavailable } else { NextStep::QueueFailed };
        TransferResult { result, after: step(of_host()) }
    })
}
