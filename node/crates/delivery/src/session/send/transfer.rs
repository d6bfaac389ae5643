//! Sends one message over an open connection and commits its result.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_config::DomainSettings;
use convoy_config::model::smtp_patterns;
use convoy_message::{Class, Outcome};
use convoy_smtp::client::{Event, Failure, Phase, RcptResult};
use convoy_state::activity::EventKind;

use super::no_attempt;
use super::prefetch::{MessageSource, NextMessage};
use super::prepare::{
    LoadedBatch, PreparedMessage, load_ahead, prepare, sign_and_begin, transaction,
};
use crate::destination::cursor::Batch;
use crate::limits::PreemptStage;
use crate::messages::BatchEnd;
use crate::observe::trace::LineKind;
use crate::outcome::classify::{self, PatternEffect, QueueFailure};
use crate::outcome::results::is_large;
use crate::session::connect::hosts::SmtpConnection;
use crate::session::result::in_doubt::InDoubtTransaction;
use crate::session::result::pending::{self, PendingCommits};
pub(crate) use crate::session::result::record::report;
use crate::session::{SessionContext, rollup};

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

/// Sends a message and commits its result. On success the commit may still be pending in
/// `commits` when this returns, and the next message may already be pipelined in `batches`.
pub(crate) async fn transfer<'a>(
    session: &'a SessionContext,
    link: &mut SmtpConnection,
    message: NextMessage,
    batches: &mut MessageSource<'_>,
    commits: &mut PendingCommits<'a>,
) -> TransferResult {
    match start(session, link, message, commits).await {
        Ok(prepared) => send(session, link, prepared, batches, commits).await,
        Err(not_sent) => not_sent,
    }
}

/// Prepares a message unless it was prefetched, and starts its transaction unless it was pipelined.
pub(crate) async fn start(
    session: &SessionContext,
    link: &mut SmtpConnection,
    message: NextMessage,
    commits: &mut PendingCommits<'_>,
) -> Result<PreparedMessage, TransferResult> {
    let prepared = match message {
        NextMessage::Prepared(prepared) => *prepared,
        NextMessage::Batch(batch) => {
            // Keep driving earlier commits, whose messages may hold the memory that this one is
            // waiting for.
            commits.drive_during(pin!(prepare(session, link, batch))).await?
        }
    };
    if !prepared.has_begun {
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
    if pattern_step(link).is_some()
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
    };
    batches.next =
        Some(match loaded.map(|loaded| rollup::if_known_served(session, link, loaded)) {
            Ok(Some(loaded)) if is_fit(&loaded) => {
                match sign_and_begin(session, &link.driver.transcript, batch, loaded).await {
                    Ok(prepared) => NextMessage::Prepared(Box::new(prepared)),
                    Err(batch) => NextMessage::Batch(batch),
                }
            }
            // The batch cannot be pipelined, so it is handled normally when it is reached.
            Ok(Some(_) | None) | Err(_) => NextMessage::Batch(batch),
        });
}

/// Pipelines the next message's commands after the final dot of the current one, saving one round
/// trip per message.
fn pipeline_next(link: &mut SmtpConnection, batches: &mut MessageSource<'_>) {
    if let Some(NextMessage::Prepared(next)) = &mut batches.next {
        next.has_begun = link.driver.client.follow(monotonic(), transaction(&next.loaded));
    }
}

/// Sends the rest of a message that has been started, and commits its result.
pub(crate) async fn send<'a>(
    session: &'a SessionContext,
    link: &mut SmtpConnection,
    prepared: PreparedMessage,
    batches: &mut MessageSource<'_>,
    commits: &mut PendingCommits<'a>,
) -> TransferResult {
    link.messages += 1;
    if let Some(situation) = prepared.loaded.situation {
        Arc::make_mut(&mut link.path).situation = Some(situation);
    }
    let mut doubt = None;
    let (verdicts, failure) =
        match run_transaction(session, link, &prepared, batches, commits, &mut doubt).await {
            TransactionEnd::Verdicts(verdicts, failure) => (verdicts, failure),
            TransactionEnd::Lost => {
                return TransferResult { result: BatchEnd::Lost, after: NextStep::Closed };
            }
        };
    let PreparedMessage { batch, in_flight, loaded, .. } = prepared;
    let bounces = link
        .driver
        .matched_action()
        .is_some_and(|o| o.course == smtp_patterns::QueueAction::BounceQueue);
    if let Some(failure) = &failure {
        let text = format!("{failure} (connected to {})", link.mta);
        link.driver.transcript.write(LineKind::Connection, &text);
        session.shared.observer.status.event(
            &session.queue,
            EventKind::Queue,
            Timestamp::now(),
            &text,
        );
        if session.settings.log_transfer_failures {
            tracing::warn!("{}: {text}", session.queue);
        }
        if !bounces && let Some(early) = not_tried(session, link, &verdicts, failure) {
            resolve_doubt(doubt);
            return TransferResult { after: pattern_step(link).unwrap_or(early.after), ..early };
        }
    } else {
        link.transfers += 1;
        if !bounces && let Some(failure) = plaintext_refused(session, link, &verdicts) {
            resolve_doubt(doubt);
            session.shared.tls.broken_hosts.refuses_plaintext(link.host);
            let after = pattern_step(link).unwrap_or(NextStep::HostUnavailable(failure));
            return TransferResult { result: BatchEnd::NotTried, after };
        }
    }
    let outcomes = outcomes(session, link, &verdicts);
    let some_left = outcomes.len() < verdicts.len() || loaded.is_partial;
    // Only small results are committed in the background. A large result holds a permit that other
    // tasks wait for, and a background commit is not polled continuously, so it could hold that
    // permit for too long.
    let is_small = || !is_large(&session.config, &loaded.body, outcomes.len());
    if failure.is_none() && !some_left && is_clean_success(session, link, &outcomes) && is_small() {
        let path = Arc::clone(&link.path);
        let result = pending::Result { batch, in_flight, loaded, path, outcomes, doubt };
        commits.begin(session, result).await;
        return TransferResult {
            result: BatchEnd::Reported { later: None },
            after: NextStep::Ready,
        };
    }
    let (result, left_early) = if failure.is_some() {
        (report(session, &batch, &loaded, &link.path, outcomes).await, false)
    } else {
        report_or_close(session, link, &batch, &loaded, outcomes).await
    };
    if result != BatchEnd::Lost {
        resolve_doubt(doubt);
    }
    let left = some_left && result != BatchEnd::Lost;
    let result = if left { BatchEnd::NotTried } else { result };
    let closed = left_early.then_some(NextStep::Closed);
    let ordered = pattern_step(link).filter(|_| result != BatchEnd::Lost);
    TransferResult {
        result,
        after: ordered
            .or(closed)
            .unwrap_or_else(|| next_step(session, link, failure.as_ref(), result)),
    }
}

/// Whether the message was delivered to all recipients and the session can simply continue.
fn is_clean_success(
    session: &SessionContext,
    link: &SmtpConnection,
    outcomes: &[(usize, Outcome, bool)],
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
    outcomes: Vec<(usize, Outcome, bool)>,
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
                prefetch(session, link, batches).await;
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
    verdicts: &[RcptResult],
    failure: &Failure,
) -> Option<TransferResult> {
    if !verdicts.iter().all(|verdict| matches!(verdict, RcptResult::Broken(_))) {
        return None;
    }
    let result = BatchEnd::NotTried;
    // A connection that carried other messages has simply ended. Some servers reply 421 after a
    // number of messages but remain available.
    if link.transfers > 0 && classify::ends_connection(failure) {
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
    // is nothing to commit, so report a failure of the queue, which gets the message retried.
    let is_unused = verdicts.is_empty();
    is_unused.then(|| {
        let failure = classify::session(failure, &link.mta, &session.settings);
        TransferResult { result, after: NextStep::QueueFailed(failure) }
    })
}

/// Detects a server that refuses plaintext after TLS with it has failed. That is a rejection of the
/// connection, not of the message (RFC 3207 4).
fn plaintext_refused(
    session: &SessionContext,
    link: &SmtpConnection,
    verdicts: &[RcptResult],
) -> Option<QueueFailure> {
    let is_offered = session.settings.use_starttls && link.driver.client.extensions().starttls;
    let has_failed = is_offered && link.path.tls.is_none();
    let wants_tls = |verdict: &RcptResult| match verdict {
        RcptResult::Refused { answer, .. } => answer.code == 530,
        RcptResult::Accepted(_) | RcptResult::Lacks(_) | RcptResult::Broken(_) => false,
    };
    match verdicts.first() {
        Some(RcptResult::Refused { answer, .. })
            if has_failed && verdicts.iter().all(wants_tls) =>
        {
            Some(classify::plaintext_refused(answer, &link.mta))
        }
        Some(_) | None => None,
    }
}

/// The outcomes of the recipients that got a result. Recipients rejected as "too many recipients"
/// are left for another transaction.
fn outcomes(
    session: &SessionContext,
    link: &mut SmtpConnection,
    verdicts: &[RcptResult],
) -> Vec<(usize, Outcome, bool)> {
    let any_decided = verdicts.iter().any(|verdict| !is_too_many(verdict));
    let mut settings = Cow::Borrowed(session.settings.as_ref());
    let bounces = bounces_on_failure(&settings, link);
    let is_broken = |verdict: &RcptResult| matches!(verdict, RcptResult::Broken(_));
    if bounces != settings.bounce_upon_transfer_failure && verdicts.iter().any(is_broken) {
        settings.to_mut().bounce_upon_transfer_failure = bounces;
    }
    let patterns = session.config.patterns_of(&session.settings);
    let mut outcomes = Vec::with_capacity(verdicts.len());
    for (i, verdict) in verdicts.iter().enumerate() {
        if any_decided && is_too_many(verdict) {
            continue;
        }
        let ruling =
            patterns.map(|patterns| classify::pattern_effect(verdict, patterns, &link.mta));
        let outcome = match ruling {
            Some(PatternEffect::TryNextHost) => continue,
            Some(PatternEffect::Bounces(outcome)) => outcome,
            Some(PatternEffect::Unchanged) | None => {
                classify::recipient(verdict, &link.mta, &settings)
            }
        };
        link.errors += u32::from(matches!(verdict, RcptResult::Refused { .. }));
        outcomes.push((i, outcome, true));
    }
    outcomes
}

/// Whether a message bounces when its transfer fails.
fn bounces_on_failure(settings: &DomainSettings, link: &SmtpConnection) -> bool {
    let behind_pix =
        settings.bounce_upon_pix_transfer_failure && link.driver.client.is_behind_pix();
    // A broken tunnel does not count as a transfer failure.
    !link.driver.is_tunnel_broken() && (settings.bounce_upon_transfer_failure || behind_pix)
}

/// Whether a reply means "too many recipients": enhanced status x.5.3, even in a permanent reply
/// (RFC 3463 3.6). Without an enhanced status it is 452, or 552 from servers that follow RFC 821
/// (RFC 5321 4.5.3.1.10).
fn is_too_many(verdict: &RcptResult) -> bool {
    match verdict {
        RcptResult::Refused { phase: Phase::Rcpt, answer } => {
            let by_code = matches!(answer.code, 452 | 552);
            answer.enhanced.map_or(by_code, |e| (e.1, e.2) == (5, 3))
        }
        RcptResult::Refused { .. }
        | RcptResult::Accepted(_)
        | RcptResult::Lacks(_)
        | RcptResult::Broken(_) => false,
    }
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
        || reached(session.settings.max_msg_per_connection, link.messages)
        || reached(session.settings.max_errors_per_connection, link.errors);
    let is_restrained = session.must_wind_down() || is_disabled(session, link);
    let must_leave = full || is_restrained || link.is_tunnel_stopping() || result == BatchEnd::Lost;
    if must_leave { NextStep::Quit } else { NextStep::Ready }
}
