//! A delivery session: the task that owns one outbound connection, from name resolution to QUIT.
//!
//! [`run`] is the entry point. An SMTP session goes through these phases:
//!
//! 1. Connect (`connect::hosts`): resolves the MX hosts and tries them in order, each from a source
//!    address that `connect::source_ip` selects.
//! 2. STARTTLS (`connect::starttls`): applies the TLS policy. This is part of the attempt at each
//!    host, because a failure may lead to the next host or to a plaintext connection.
//! 3. Prepare (`send::prepare`): loads, rewrites and signs the message of a batch.
//! 4. Transfer (`send::transfer`): runs the SMTP transaction. If it fails, the session may
//!    reconnect and return to phase 3, to try the next host or fewer recipients.
//! 5. Record (`result`): commits the result. Results are committed while the next message is being
//!    sent, and only a few may be uncommitted at once, so that few deliveries are in doubt after a
//!    crash.
//! 6. Next batch (`send::prefetch`): reports to the destination, which hands over batches one at a
//!    time, and continues with phase 3.
//! 7. Close: sends QUIT, then waits for the remaining commits. An idle connection may instead go
//!    to another queue (`sharing`), whose session then skips the handshakes of phases 1 and 2.
//!
//! [`run_smtp`] drives phases 1 and 2, and [`message_loop`] the others. A session of a rollup queue
//! (`rollup`) gets its first batch before it connects. Other delivery types are in `agent`.

mod agent;
mod connect;
mod context;
mod result;
mod rollup;
mod send;
mod sharing;
mod watched;

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::time::Duration;

use convoy_config::settings::DeliveryType;
use convoy_message::{Class, Outcome, Status};
use convoy_smtp::client::{Event, Failure};
use tokio::sync::mpsc;

use self::agent::{http, local};
use self::connect::hosts::{self, OpenError, Requirements, SmtpConnection};
use self::connect::source_ip;
pub(crate) use self::connect::source_ip::default_source;
pub(crate) use self::context::SessionContext;
pub(crate) use self::result::pending::MAX_IN_DOUBT;
use self::result::pending::PendingCommits;
use self::send::prefetch::{MessageSource, NextMessage};
pub(crate) use self::send::preview::preview;
use self::send::tls_optional;
use self::send::transfer::{self, NextStep, TransferResult};
pub(crate) use self::sharing::Offers;
use self::sharing::{IdleSession, Request};
use crate::destination::cursor::Batch;
use crate::messages::{BatchEnd, SessionEnd, SessionEvent};
use crate::observe::trace::LineKind;
use crate::outcome::classify::{self, QueueFailure};

/// Timeout for a TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a session to its end.
pub(crate) async fn run(session: SessionContext, mut assignments: mpsc::Receiver<Batch>) {
    if session.settings.delivery_type != DeliveryType::Smtp {
        Box::pin(sharing::close_predecessor(&session)).await;
    }
    let end = match &session.settings.delivery_type {
        DeliveryType::Smtp => Box::pin(run_smtp(&session, &mut assignments)).await,
        DeliveryType::Discard { .. }
        | DeliveryType::File { .. }
        | DeliveryType::Pipe { .. }
        | DeliveryType::Aside => local::run(&session, &mut assignments).await,
        DeliveryType::Http(to) => Box::pin(http::run(&session, to, &mut assignments)).await,
        DeliveryType::Unavailable(name) => {
            let reason = format!("delivery type {name} lacks a setting for this domain");
            failed(classify::local_outcome(Class::Deferred, Status(4, 3, 3), reason))
        }
    };
    let by_domain = matches!(end, SessionEnd::Failed { by_domain: true, .. });
    // Release the claims of unstarted batches before the destination re-reads them.
    drop(assignments);
    session.notify_end(end).await;
    if by_domain {
        Box::pin(tls_optional::deliver(&session)).await;
    }
    drop((session.permit, session.liveness, session.alive));
}

/// Connects, including STARTTLS, and then sends messages until the session ends.
async fn run_smtp(session: &SessionContext, assignments: &mut mpsc::Receiver<Batch>) -> SessionEnd {
    if session.is_rollup {
        return Box::pin(rollup::run(session, assignments)).await;
    }
    // Phases 1 and 2: connect and STARTTLS.
    let opened = tokio::select! {
        opened = hosts::open(session, Requirements::QUEUE) => opened,
        () = session.shared.runtime.stopped() => return SessionEnd::Finished,
        // Stop connecting when preempted; unresponsive hosts would otherwise hold the slot for a
        // long time.
        () = session.permit.preempted() => return SessionEnd::Finished,
    };
    if !opened.as_ref().is_err_and(OpenError::is_domain_policy) {
        session.shared.schedule.tls_blocked.remove(&session.queue);
    }
    let (link, unreachable) = match opened {
        Ok(opened) => opened,
        Err(
            OpenError::Failed { failure, path, by_domain, .. }
            | OpenError::NoRoute { failure, path, by_domain },
        ) => {
            return SessionEnd::Failed { failure, path, by_domain };
        }
        Err(OpenError::Throttled { until }) => return SessionEnd::Throttled { until },
    };
    serve(session, link, unreachable, None, assignments).await
}

/// Sends messages over an open connection until it ends, starting with `first`, the batch for which
/// it was opened.
async fn serve(
    session: &SessionContext,
    link: SmtpConnection,
    unreachable: Vec<SocketAddr>,
    first: Option<Batch>,
    assignments: &mut mpsc::Receiver<Batch>,
) -> SessionEnd {
    session.shared.observer.status.connected(&session.queue);
    let source = link.source;
    session.notify(SessionEvent::Ready { unreachable, source }).await;
    let first = match first {
        Some(batch) => rollup::admit(session, source, batch).await.map(NextMessage::Batch),
        None => None,
    };
    let batches = MessageSource { assignments: Some(assignments), next: first };
    let end = Box::pin(send_and_commit(session, link, batches)).await;
    session.shared.observer.status.disconnected(&session.queue);
    end
}

/// Runs the message loop, then waits for the results that are still being committed.
async fn send_and_commit(
    session: &SessionContext,
    link: SmtpConnection,
    batches: MessageSource<'_>,
) -> SessionEnd {
    let mut commits = PendingCommits::default();
    let end = message_loop(session, link, batches, &mut commits).await;
    // Wait for the commits only after the connection has closed, since another queue may be waiting
    // for the connection's slot.
    if !commits.all().await {
        notify_lost(session).await;
    }
    end
}

/// Sends one batch after another, and closes the connection.
async fn message_loop<'a>(
    session: &'a SessionContext,
    mut link: SmtpConnection,
    mut batches: MessageSource<'_>,
    commits: &mut PendingCommits<'a>,
) -> SessionEnd {
    let mut stopped = pin!(session.shared.runtime.stopped());
    let mut preempted = pin!(session.permit.preempted());
    let end = loop {
        let (stopped, preempted) = (stopped.as_mut(), preempted.as_mut());
        let action =
            next_action(session, &mut link, &mut batches, commits, stopped, preempted).await;
        let message = match action {
            SessionAction::Message(message) => message,
            SessionAction::Leave => {
                link.driver.quit().await;
                break SessionEnd::Finished;
            }
            SessionAction::Yield(wait) => {
                link.quit_within(wait).await;
                break SessionEnd::Finished;
            }
            SessionAction::PassOn(request) => {
                batches.close();
                Box::pin(sharing::give(session, link, request)).await;
                return SessionEnd::PassedOn;
            }
            // The server closed the idle connection.
            SessionAction::Closed(failure) => break closed(session, &link, &failure),
        };
        // Phases 3 to 5: prepare, transfer and record.
        let transferred =
            transfer::transfer(session, &mut link, message, &mut batches, commits).await;
        // Phases 6 and 7: continue with the next batch, or close.
        if let Some(end) = finish_batch(session, &mut link, &mut batches, transferred).await {
            break end;
        }
    };
    log_close(session, &link);
    end
}

/// The next action of an open session.
enum SessionAction {
    Message(NextMessage),
    Leave,
    /// Leave for another queue, and wait at most this long for the reply to QUIT.
    Yield(Duration),
    PassOn(Request),
    Closed(Failure),
}

/// Waits for the next message or for a reason to end the session, and drives commits meanwhile.
async fn next_action(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batches: &mut MessageSource<'_>,
    commits: &mut PendingCommits<'_>,
    mut stopped: Pin<&mut impl Future<Output = ()>>,
    mut preempted: Pin<&mut impl Future<Output = ()>>,
) -> SessionAction {
    let mut idle: Option<IdleSession<'_>> = None;
    loop {
        let may_idle = idle.is_none() && commits.is_empty();
        let is_idle = idle.is_some();
        return tokio::select! {
            biased;
            () = &mut stopped => SessionAction::Leave,
            () = &mut preempted => {
                batches.close();
                let Some(idle) = idle else { return SessionAction::Yield(sharing::QUIT_WAIT) };
                Box::pin(idle.preempted()).await
            }
            next = batches.wait() => next.map_or(SessionAction::Leave, SessionAction::Message),
            end = commits.next() => {
                if end != BatchEnd::Lost {
                    continue;
                }
                // Release the claims of prefetched batches before the destination re-reads them.
                batches.close();
                notify_lost(session).await;
                SessionAction::Leave
            }
            event = link.event_or_leave() => event.map_or(SessionAction::Leave, idle_event),
            request = IdleSession::requested(idle.as_mut()) => {
                request.map_or(SessionAction::Leave, SessionAction::PassOn)
            }
            () = session.backlog_began(), if is_idle => {
                idle = None;
                continue;
            }
            () = session.backlog_ended(), if may_idle => {
                idle = Some(IdleSession::new(session, link));
                continue;
            }
        };
    }
}

/// Reports that a result could not be committed. The message is still due, possibly on another
/// node.
async fn notify_lost(session: &SessionContext) {
    session.notify(SessionEvent::Ended { result: BatchEnd::Lost, last: true }).await;
}

fn idle_event(event: Event) -> SessionAction {
    match event {
        Event::Failed(failure) => SessionAction::Closed(failure),
        // The SMTP client emits no other events while it is idle.
        Event::Hello
        | Event::TlsRefused(_)
        | Event::StartTls
        | Event::Ready
        | Event::Finishing
        | Event::Done(_)
        | Event::Next
        | Event::Closed => SessionAction::Leave,
    }
}

/// Classifies a connection that the server closed while it was idle. If it never carried a message,
/// the result is `Unused`, which the destination treats as a failure of the host unless it had
/// nothing to send.
fn closed(session: &SessionContext, link: &SmtpConnection, failure: &Failure) -> SessionEnd {
    match transfer::pattern_step(link) {
        Some(NextStep::HostUnavailable(failure)) => {
            return host_unavailable(session, link, failure);
        }
        Some(NextStep::QueueFailed(failure)) => return ended(link, failure),
        Some(NextStep::Ready | NextStep::Quit | NextStep::Closed) | None => {}
    }
    if link.transfers > 0 {
        return SessionEnd::Finished;
    }
    let failure = classify::session(failure, &link.mta, &session.settings);
    let skip = link.scope.has_other_hosts.then_some(link.host);
    SessionEnd::Unused { failure, path: Box::new((*link.path).clone()), skip }
}

/// Reports a batch to the destination. If the session cannot continue, closes the connection and
/// returns how the session ended.
async fn finish_batch(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batches: &mut MessageSource<'_>,
    transferred: TransferResult,
) -> Option<SessionEnd> {
    let TransferResult { result, after } = transferred;
    // Report the batch and the unavailable host in one event, so that the next connection skips
    // that host.
    if let NextStep::HostUnavailable(failure) = after {
        link.quit().await;
        return Some(host_unavailable(session, link, failure));
    }
    let last = !matches!(after, NextStep::Ready);
    if last {
        batches.close();
    }
    session.notify(SessionEvent::Ended { result, last }).await;
    match after {
        NextStep::Ready => None,
        NextStep::Quit => {
            link.driver.quit().await;
            Some(SessionEnd::Finished)
        }
        NextStep::QueueFailed(failure) => {
            link.quit().await;
            Some(ended(link, failure))
        }
        NextStep::Closed | NextStep::HostUnavailable(_) => Some(SessionEnd::Finished),
    }
}

fn ended(link: &SmtpConnection, failure: QueueFailure) -> SessionEnd {
    SessionEnd::Failed { failure, path: Box::new((*link.path).clone()), by_domain: false }
}

fn host_unavailable(
    session: &SessionContext,
    link: &SmtpConnection,
    failure: QueueFailure,
) -> SessionEnd {
    let path = Box::new((*link.path).clone());
    hosts::keep_source_if_greylisted(session, &failure, link.source);
    let may_another =
        transfer::is_disabled(session, link) && source_ip::has_enabled_source(session, link.host);
    SessionEnd::HostUnavailable { host: (!may_another).then_some(link.host), failure, path }
}

fn log_close(session: &SessionContext, link: &SmtpConnection) {
    let text =
        format!("closed {} in={} out={}", link.mta, link.driver.bytes_in, link.driver.bytes_out);
    link.driver.transcript.write(LineKind::Connection, &text);
    link.driver.transcript.write(LineKind::Connection, &format!("done {}", session.queue));
}

fn failed(outcome: Outcome) -> SessionEnd {
    let failure = QueueFailure::Retry(outcome);
    SessionEnd::Failed { failure, path: Box::default(), by_domain: false }
}
