//! Sends one message over an open connection and commits its result.

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_config::DomainSettings;
use convoy_config::model::smtp_patterns;
use convoy_message::{Class, Outcome};
use convoy_smtp::client::{Event, Failure, Phase, Verdict};
use convoy_state::activity::EventKind;

use super::no_attempt;
use super::prefetch::{Given, Supply};
use super::prepare::{Loaded, Prepared, load_ahead, prepare, take_up, transaction};
use crate::destination::cursor::Batch;
use crate::limits::Stage;
use crate::messages::BatchEnd;
use crate::observe::trace::About;
use crate::outcome::classify::{self, QueueFailure, Ruling};
use crate::outcome::results::is_large;
use crate::session::connect::hosts::Link;
use crate::session::result::in_doubt::Doubt;
use crate::session::result::pending::{self, Recordings};
pub(crate) use crate::session::result::record::report;
use crate::session::{Spec, rollup};

/// How long a pipelined message may wait for the previous message's result to be committed.
const HELD_UP_MAX: Duration = Duration::from_secs(10);

/// What the session does after a batch.
pub(crate) enum After {
    Ready,
    Quit,
    Closed,
    HostUnavailable(QueueFailure),
    /// The whole queue has failed: a reply pattern requested it, or the server disconnected before
    /// any message was started.
    Ordered(QueueFailure),
}

pub(crate) struct Transferred {
    pub(crate) result: BatchEnd,
    pub(crate) after: After,
}

/// How a transaction ended.
enum Course {
    /// The SMTP client has a result for each recipient, plus the failure if the connection is no
    /// longer usable.
    Verdicts(Vec<Verdict>, Option<Failure>),
    /// This node lost the right to send during the transaction.
    Lost,
}

/// Sends a message and commits its result. On success the commit may still be pending in
/// `recordings` when this returns, and the next message may already be pipelined in `supply`.
pub(crate) async fn transfer<'a>(
    spec: &'a Spec,
    link: &mut Link,
    given: Given,
    supply: &mut Supply<'_>,
    recordings: &mut Recordings<'a>,
) -> Transferred {
    let prepared = match given {
        Given::Prepared(prepared) => *prepared,
        Given::Batch(batch) => {
            // Keep driving earlier commits, whose messages may hold the memory that this one is
            // waiting for.
            match recordings.beside(pin!(prepare(spec, link, batch))).await {
                Ok(prepared) => prepared,
                Err(end) => return end,
            }
        }
    };
    if !prepared.has_begun {
        link.driver.client.send(monotonic(), transaction(&prepared.loaded));
    }
    send(spec, link, prepared, supply, recordings).await
}

/// Prefetches the next message just before the current one ends, if there is one and the session
/// will continue.
async fn look_ahead(spec: &Spec, link: &mut Link, supply: &mut Supply<'_>) {
    let recorded = BatchEnd::Reported { later: None };
    if ordered(link).is_some() || !matches!(after(spec, link, None, recorded), After::Ready) {
        return;
    }
    let Some(batch) = supply.waiting() else { return };
    let loaded = load_ahead(spec, &batch).await;
    let is_fit = |loaded: &Loaded| {
        let envelope = &loaded.stored.envelope;
        link.protection.carries(envelope.require_tls).is_ok()
            && no_attempt::has_its_turn(envelope)
            && !spec.settings.check_spf_outbound
    };
    supply.next = Some(match loaded.map(|loaded| rollup::foresee(spec, link, loaded)) {
        Ok(Some(loaded)) if is_fit(&loaded) => {
            match take_up(spec, &link.driver.dialogue, batch, loaded).await {
                Ok(prepared) => Given::Prepared(Box::new(prepared)),
                Err(batch) => Given::Batch(batch),
            }
        }
        // The batch cannot be pipelined, so it is handled normally when it is reached.
        Ok(Some(_) | None) | Err(_) => Given::Batch(batch),
    });
}

/// Pipelines the next message's commands after the final dot of the current one, saving one round
/// trip per message.
fn follow(link: &mut Link, supply: &mut Supply<'_>) {
    if let Some(Given::Prepared(next)) = &mut supply.next {
        next.has_begun = link.driver.client.follow(monotonic(), transaction(&next.loaded));
    }
}

/// Sends the rest of a message that has been started, and commits its result.
async fn send<'a>(
    spec: &'a Spec,
    link: &mut Link,
    prepared: Prepared,
    supply: &mut Supply<'_>,
    recordings: &mut Recordings<'a>,
) -> Transferred {
    link.messages += 1;
    if let Some(situation) = prepared.loaded.situation {
        Arc::make_mut(&mut link.path).situation = Some(situation);
    }
    let mut doubt = None;
    let (verdicts, failure) =
        match converse(spec, link, &prepared, supply, recordings, &mut doubt).await {
            Course::Verdicts(verdicts, failure) => (verdicts, failure),
            Course::Lost => return Transferred { result: BatchEnd::Lost, after: After::Closed },
        };
    let Prepared { batch, under_way, loaded, .. } = prepared;
    let bounces =
        link.driver.order().is_some_and(|o| o.course == smtp_patterns::Course::BounceQueue);
    if let Some(failure) = &failure {
        let text = format!("{failure} (connected to {})", link.mta);
        link.driver.dialogue.say(About::Connection, &text);
        spec.env.board.event(&spec.queue, EventKind::Queue, Timestamp::now(), &text);
        if spec.settings.log_transfer_failures {
            tracing::warn!("{}: {text}", spec.queue);
        }
        if !bounces && let Some(early) = not_tried(spec, link, &verdicts, failure) {
            settle_doubt(doubt);
            return Transferred { after: ordered(link).unwrap_or(early.after), ..early };
        }
    } else {
        link.transfers += 1;
        if !bounces && let Some(failure) = refused_in_clear(spec, link, &verdicts) {
            settle_doubt(doubt);
            spec.env.broken_tls.insists(link.host);
            let after = ordered(link).unwrap_or(After::HostUnavailable(failure));
            return Transferred { result: BatchEnd::NotTried, after };
        }
    }
    let outcomes = outcomes(spec, link, &verdicts);
    let some_left = outcomes.len() < verdicts.len() || loaded.is_part;
    // A background commit is not polled continuously, so it must not hold the permit of a large
    // report.
    let is_small = || !is_large(&spec.config, &loaded.body, outcomes.len());
    if failure.is_none() && !some_left && is_plain(spec, link, &outcomes) && is_small() {
        let path = Arc::clone(&link.path);
        let result = pending::Result { batch, under_way, loaded, path, outcomes, doubt };
        recordings.begin(spec, result).await;
        return Transferred { result: BatchEnd::Reported { later: None }, after: After::Ready };
    }
    let (result, left_early) = if failure.is_some() {
        (report(spec, &batch, &loaded, &link.path, outcomes).await, false)
    } else {
        report_or_leave(spec, link, &batch, &loaded, outcomes).await
    };
    if result != BatchEnd::Lost {
        settle_doubt(doubt);
    }
    let left = some_left && result != BatchEnd::Lost;
    let result = if left { BatchEnd::NotTried } else { result };
    let closed = left_early.then_some(After::Closed);
    let ordered = ordered(link).filter(|_| result != BatchEnd::Lost);
    Transferred {
        result,
        after: ordered.or(closed).unwrap_or_else(|| after(spec, link, failure.as_ref(), result)),
    }
}

/// Whether the message was delivered to all recipients and the session can simply continue.
fn is_plain(spec: &Spec, link: &Link, outcomes: &[(usize, Outcome, bool)]) -> bool {
    let recorded = BatchEnd::Reported { later: None };
    outcomes.iter().all(|(_, outcome, _)| outcome.class == Class::Delivered)
        && ordered(link).is_none()
        && matches!(after(spec, link, None, recorded), After::Ready)
}

/// Commits a result. If the connection is preempted meanwhile, it is closed without waiting,
/// because a commit can take a long time without a quorum. Also returns whether the connection was
/// closed.
async fn report_or_leave(
    spec: &Spec,
    link: &mut Link,
    batch: &Batch,
    loaded: &Loaded,
    outcomes: Vec<(usize, Outcome, bool)>,
) -> (BatchEnd, bool) {
    let Link { driver, path, .. } = link;
    let mut reporting = pin!(report(spec, batch, loaded, path, outcomes));
    tokio::select! {
        biased;
        result = &mut reporting => (result, false),
        () = spec.permit.recalled() => {
            let (result, ()) = tokio::join!(reporting, driver.quit());
            (result, true)
        }
        // Close the connection before the server times out the pipelined message, which would be
        // counted against the server.
        () = tokio::time::sleep(HELD_UP_MAX), if !driver.client.may_quit() => {
            driver.quit().await;
            (reporting.await, true)
        }
    }
}

/// Ends the in-doubt state, if a final dot was sent, because its result is committed or irrelevant.
fn settle_doubt(doubt: Option<Doubt>) {
    if let Some(doubt) = doubt {
        doubt.settled();
    }
}

/// Runs the SMTP transaction. Sets `doubt` just before the final dot, which is sent once
/// `recordings` has capacity.
async fn converse(
    spec: &Spec,
    link: &mut Link,
    prepared: &Prepared,
    supply: &mut Supply<'_>,
    recordings: &mut Recordings<'_>,
    doubt: &mut Option<Doubt>,
) -> Course {
    let Prepared { batch, under_way, loaded, .. } = prepared;
    // Make the transaction uncancellable if so configured: some servers deliver the partial content
    // of an aborted message.
    if !spec.settings.allow_cancel_during_transfer && !under_way.finish() {
        return Course::Lost;
    }
    let group = batch.claim.locator.group;
    let mut verdicts = Vec::new();
    loop {
        let event = tokio::select! {
            biased;
            event = link.driver.event() => event,
            // The slot has been reassigned, so abort unless the final dot has already been sent.
            () = spec.permit.stopped(), if doubt.is_none() => return Course::Lost,
            // Drive earlier commits, so that a slow server does not delay them.
            () = recordings.go_on() => return Course::Lost,
        };
        match event {
            Event::Finishing => {
                if !may_end(spec, link, recordings).await {
                    return Course::Lost;
                }
                look_ahead(spec, link, supply).await;
                // The final dot comes next, after which the server may have the message. Nothing is
                // awaited between these checks and sending it.
                let stage = spec.permit.stage();
                let may_send = spec.env.work.may_send(group, batch.term);
                if stage == Stage::Stop || !may_send || !under_way.finish() {
                    return Course::Lost;
                }
                *doubt = Some(Doubt::begin(spec, batch.term, loaded));
                link.driver.client.finish(monotonic());
                // Pipeline only if not preempted. The stage was read after the next message was
                // prefetched.
                if stage == Stage::Stay {
                    follow(link, supply);
                }
            }
            Event::Done(done) => verdicts = done,
            Event::Ready | Event::Next => return Course::Verdicts(verdicts, None),
            Event::Failed(failure) => return Course::Verdicts(verdicts, Some(failure)),
            // The SMTP client does not emit these events during a transaction.
            Event::Hello | Event::TlsRefused(_) | Event::StartTls | Event::Closed => {
                return Course::Verdicts(verdicts, Some(Failure::TimedOut(Phase::Idle)));
            }
        }
    }
}

/// Waits until enough results are committed that another final dot may be sent. Returns false if
/// that fails or takes too long; the message is then retried as if it had never been started.
async fn may_end(spec: &Spec, link: &mut Link, recordings: &mut Recordings<'_>) -> bool {
    tokio::select! {
        biased;
        end = recordings.room() => end != BatchEnd::Lost,
        () = spec.permit.stopped() => false,
        // The server closed the connection or timed out.
        _ = link.driver.event() => false,
    }
}

/// Detects session failures that say nothing about the message. The message then stays due and is
/// sent on another connection.
fn not_tried(
    spec: &Spec,
    link: &Link,
    verdicts: &[Verdict],
    failure: &Failure,
) -> Option<Transferred> {
    if !verdicts.iter().all(|verdict| matches!(verdict, Verdict::Broken(_))) {
        return None;
    }
    let result = BatchEnd::NotTried;
    // A connection that carried other messages has simply ended. Some servers reply 421 after a
    // number of messages but remain available.
    if link.transfers > 0 && classify::ends_connection(failure) {
        return Some(Transferred { result, after: After::Closed });
    }
    let closed = matches!(failure, Failure::ServiceClosed { .. });
    if closed && spec.settings.smtp_421_means_mx_unavailable {
        let failure = classify::session(failure, &link.mta, &spec.settings);
        return Some(Transferred { result, after: After::HostUnavailable(failure) });
    }
    // The tunnel broke before the final dot was sent.
    let decided = matches!(failure, Failure::Closed { phase: Phase::End, .. });
    if link.driver.is_cut() && !decided {
        return Some(Transferred { result, after: After::Closed });
    }
    // The session ended before its first message started. There is no result to commit, so fail the
    // queue to get the message retried.
    let is_unused = verdicts.is_empty();
    is_unused.then(|| {
        let failure = classify::session(failure, &link.mta, &spec.settings);
        Transferred { result, after: After::Ordered(failure) }
    })
}

/// Detects a server that refuses plaintext after TLS with it has failed. That is a rejection of the
/// connection, not of the message (RFC 3207 4).
fn refused_in_clear(spec: &Spec, link: &Link, verdicts: &[Verdict]) -> Option<QueueFailure> {
    let is_offered = spec.settings.use_starttls && link.driver.client.extensions().starttls;
    let has_failed = is_offered && link.path.tls.is_none();
    let wants_tls = |verdict: &Verdict| match verdict {
        Verdict::Refused { answer, .. } => answer.code == 530,
        Verdict::Accepted(_) | Verdict::Lacks(_) | Verdict::Broken(_) => false,
    };
    match verdicts.first() {
        Some(Verdict::Refused { answer, .. }) if has_failed && verdicts.iter().all(wants_tls) => {
            Some(classify::refused_in_clear(answer, &link.mta))
        }
        Some(_) | None => None,
    }
}

/// The outcomes of the recipients that got a result. Recipients rejected as "too many recipients"
/// are left for another transaction.
fn outcomes(spec: &Spec, link: &mut Link, verdicts: &[Verdict]) -> Vec<(usize, Outcome, bool)> {
    let someone_decided = verdicts.iter().any(|verdict| !is_too_many(verdict));
    let mut settings = Cow::Borrowed(spec.settings.as_ref());
    let bounces = bounces_broken(&settings, link);
    let is_broken = |verdict: &Verdict| matches!(verdict, Verdict::Broken(_));
    if bounces != settings.bounce_upon_transfer_failure && verdicts.iter().any(is_broken) {
        settings.to_mut().bounce_upon_transfer_failure = bounces;
    }
    let patterns = spec.config.patterns_of(&spec.settings);
    let mut outcomes = Vec::with_capacity(verdicts.len());
    for (i, verdict) in verdicts.iter().enumerate() {
        if someone_decided && is_too_many(verdict) {
            continue;
        }
        let ruling = patterns.map(|patterns| classify::ruling(verdict, patterns, &link.mta));
        let outcome = match ruling {
            Some(Ruling::Open) => continue,
            Some(Ruling::Bounces(outcome)) => outcome,
            Some(Ruling::Stands) | None => classify::recipient(verdict, &link.mta, &settings),
        };
        link.errors += u32::from(matches!(verdict, Verdict::Refused { .. }));
        outcomes.push((i, outcome, true));
    }
    outcomes
}

/// Whether a message bounces when its transfer fails.
fn bounces_broken(settings: &DomainSettings, link: &Link) -> bool {
    let behind_pix =
        settings.bounce_upon_pix_transfer_failure && link.driver.client.is_behind_pix();
    // A broken tunnel does not count as a transfer failure.
    !link.driver.is_cut() && (settings.bounce_upon_transfer_failure || behind_pix)
}

/// Whether a reply means "too many recipients": enhanced status x.5.3, even in a permanent reply
/// (RFC 3463 3.6). Without an enhanced status it is 452, or 552 from servers that follow RFC 821
/// (RFC 5321 4.5.3.1.10).
fn is_too_many(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Refused { phase: Phase::Rcpt, answer } => {
            let by_code = matches!(answer.code, 452 | 552);
            answer.enhanced.map_or(by_code, |e| (e.1, e.2) == (5, 3))
        }
        Verdict::Refused { .. } | Verdict::Accepted(_) | Verdict::Lacks(_) | Verdict::Broken(_) => {
            false
        }
    }
}

/// The next step that a matched reply pattern requires, if any.
pub(crate) fn ordered(link: &Link) -> Option<After> {
    let order = link.driver.order()?;
    let failure = classify::ordered(order, &link.mta);
    Some(match order.course {
        smtp_patterns::Course::SkipMx => After::HostUnavailable(failure),
        smtp_patterns::Course::DeferQueue | smtp_patterns::Course::BounceQueue => {
            After::Ordered(failure)
        }
    })
}

/// Whether the connection's source address has been disabled for the queue.
pub(crate) fn is_disabled(spec: &Spec, link: &Link) -> bool {
    link.local.is_some_and(|local| spec.env.modes.is_disabled(&spec.queue, local))
}

fn after(spec: &Spec, link: &Link, failure: Option<&Failure>, result: BatchEnd) -> After {
    if failure.is_some() {
        return After::Closed;
    }
    let reached = |limit: Option<u32>, count| limit.is_some_and(|limit| count >= limit);
    let full = spec.permit.is_recalled()
        || reached(spec.settings.max_msg_per_connection, link.messages)
        || reached(spec.settings.max_errors_per_connection, link.errors);
    let is_restrained = spec.is_restrained() || is_disabled(spec, link);
    let must_leave = full || is_restrained || link.must_leave() || result == BatchEnd::Lost;
    if must_leave { After::Quit } else { After::Ready }
}
