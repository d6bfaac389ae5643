//! The life of an open connection: it sends the batches that the destination assigns, one after
//! another, and is then closed or passed on to another queue.

use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_smtp::client::{Event, Failure};
use tokio::sync::mpsc;

use super::context::{SessionContext, charge_source};
use super::next_step::{NextStep, TransferResult, pattern_step};
use super::outgoing::{MessageSource, NextMessage};
use super::record::pending::PendingCommits;
use super::send::other_node::has_other_address;
use super::sharing::{self, IdleSession};
use super::{replies, route, source_ip, transfer};
use crate::messages::{Batch, BatchEnd, SessionEnd, SessionEvent};
use crate::observe::trace::LineKind;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::queue_failure::QueueFailure;
use crate::smtp_connection::SmtpConnection;
use crate::smtp_connection::offers::Request;

/// Sends messages over an open connection until it ends, starting with `first`, the batch for which
/// it was opened.
pub(super) async fn serve(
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
        Some(batch) => admit(session, source, batch).await.map(NextMessage::Batch),
        None => None,
    };
    let batches = MessageSource { assignments: Some(assignments), next: first };
    let mut commits = PendingCommits::default();
    let end = Box::pin(message_loop(session, link, batches, &mut commits)).await;
    // Wait for the commits only after the connection has closed, since another queue may be waiting
    // for the connection's slot.
    if !commits.all().await {
        notify_lost(session).await;
    }
    session.shared.observer.status.disconnected(&session.queue);
    end
}

/// Charges the first message to the limits of the source address that was chosen for it. Returns
/// `None` if the message must wait for them.
async fn admit(
    session: &SessionContext,
    source: Option<IpAddr>,
    mut batch: Batch,
) -> Option<Batch> {
    if charge_source(session, source, &mut batch) {
        return Some(batch);
    }
    drop(batch);
    session.notify(SessionEvent::Ended { result: BatchEnd::NotTried, last: false }).await;
    None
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
            SessionAction::Closed(failure) => break closed(session, &mut link, &failure),
        };
        let transferred =
            transfer::transfer(session, &mut link, message, &mut batches, commits).await;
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
        let (is_idle, has_begun) = (idle.is_some(), batches.has_begun());
        return tokio::select! {
            biased;
            () = &mut stopped => SessionAction::Leave,
            () = &mut preempted, if !has_begun => {
                batches.close();
                let Some(idle) = idle else { return SessionAction::Yield(sharing::QUIT_WAIT) };
                let request = Box::pin(idle.preempted()).await;
                request.map_or_else(SessionAction::Yield, SessionAction::PassOn)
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
            // A failure is the only event that the SMTP client emits while it is idle.
            event = link.event_or_leave() => {
                let Some(Event::Failed(failure)) = event else { return SessionAction::Leave };
                SessionAction::Closed(failure)
            }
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

/// Classifies a connection that the server closed while it was idle. If it never carried a message,
/// the result is `Unused`, which the destination treats as a failure of the host unless it had
/// nothing to send.
fn closed(session: &SessionContext, link: &mut SmtpConnection, failure: &Failure) -> SessionEnd {
    let connection = (&mut link.driver, link.local);
    let verdict =
        replies::judge_outside_transaction(session, connection, &link.mta, Some(failure), |_| ());
    verdict.iter().for_each(|verdict| replies::count_ending(session, link, verdict));
    match pattern_step(link) {
        Some(NextStep::HostUnavailable(failure)) => {
            return host_unavailable(session, link, failure);
        }
        Some(NextStep::QueueFailed(failure)) => return ended(link, failure),
        Some(NextStep::Ready | NextStep::Quit | NextStep::Closed) | None => {}
    }
    let Some(verdict) = verdict.filter(|_| link.transfers == 0 && !link.driver.is_interrupted())
    else {
        return SessionEnd::Finished;
    };
    let now = monotonic();
    let avoided = session.memory(|it| it.avoided.at(now));
    let is_unconfirmed =
        avoided.zip(link.scope.node_path).is_none_or(|(other, own)| other.node == own.node);
    let is_enabled = session.config.retries_from_other_node;
    if let Some(path) = link.scope.node_path
        && avoided.is_none()
        && verdict.node_fault.is_some_and(|it| it.allows_other_node(is_enabled))
        && has_other_address(session, path)
    {
        session.memory(|it| it.avoided.set(path, now));
        return SessionEnd::Finished;
    }
    let skip = link.scope.has_other_hosts.then_some(link.host);
    let path = Box::new(DeliveryPath { is_unconfirmed, ..(*link.path).clone() });
    SessionEnd::Unused { failure: verdict.into(), path, skip }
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
    route::keep_source_if_greylisted(session, &failure, link.source);
    let is_elsewhere =
        |path| session.config.retries_from_other_node && has_other_address(session, path);
    let may_another = session.is_disabled(link.local)
        && (source_ip::has_enabled_source(session, link.host)
            || link.scope.node_path.is_some_and(is_elsewhere));
    SessionEnd::HostUnavailable { host: (!may_another).then_some(link.host), failure, path }
}

fn log_close(session: &SessionContext, link: &SmtpConnection) {
    let text =
        format!("closed {} in={} out={}", link.mta, link.driver.bytes_in, link.driver.bytes_out);
    link.driver.transcript.write(LineKind::Connection, &text);
    link.driver.transcript.write(LineKind::Connection, &format!("done {}", session.queue));
}
