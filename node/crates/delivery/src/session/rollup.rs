//! Sessions of a rollup queue, which holds mail for many domains. A connection is opened for the
//! domain of its first message. It also carries mail for other domains if the host is one of their
//! MX hosts and satisfies their TLS policy.
//!
//! A problem with one domain does not block the others: only its own messages are deferred or
//! bounced.

use std::net::SocketAddr;

use convoy_base::clock::monotonic;
use convoy_message::RequireTls;
use tokio::sync::mpsc;

use super::context::SessionContext;
use super::message_loop::serve;
use super::opening::{OpenError, Requirements};
use super::outgoing::LoadedBatch;
use super::send::prepare::load;
use super::send::{domains, no_attempt};
use super::{any_node, reconnect, record};
use crate::messages::{Batch, BatchEnd, SessionEnd, SessionEvent};
use crate::outcome::queue_failure::FailureKind;
use crate::smtp_connection::SmtpConnection;

/// The result of handling a session's first message.
enum FirstMessage {
    /// A connection was opened for the message.
    Opened(Box<SmtpConnection>, Vec<SocketAddr>),
    /// The message needed no connection, or none could be opened for a reason that does not affect
    /// other messages.
    Done(BatchEnd),
    SessionEnded(SessionEnd),
}

/// Runs a rollup session, which gets its first message before it connects.
pub(super) async fn run(
    session: &SessionContext,
    assignments: &mut mpsc::Receiver<Batch>,
) -> SessionEnd {
    session.notify(SessionEvent::WantsFirstBatch).await;
    let mut is_counted = true;
    while let Some(batch) = session.next_batch(assignments).await {
        match first(session, &batch, &mut is_counted).await {
            FirstMessage::Opened(link, unreachable) => {
                return serve(session, *link, unreachable, Some(batch), assignments).await;
            }
            FirstMessage::Done(result) => {
                // Release the batch's claims before the destination re-reads them.
                drop(batch);
                let last = result == BatchEnd::Lost;
                session.notify(SessionEvent::Ended { result, last }).await;
                if last {
                    return SessionEnd::Finished;
                }
            }
            FirstMessage::SessionEnded(end) => return end,
        }
    }
    SessionEnd::Finished
}

/// Loads the message and finds its domain. Returns `Err` if it needs no connection.
async fn load_first(
    session: &SessionContext,
    batch: &Batch,
) -> Result<(LoadedBatch, String), BatchEnd> {
    let mut loaded = load(session, batch).await?;
    if let Some(result) = no_attempt::defer_if_unscheduled(session, batch, &loaded).await {
        return Err(result);
    }
    domains::move_out_of_rollup(session, batch, &mut loaded).await?;
    let domain = domains::domain_of(session, &loaded, &loaded.waiting[0]);
    let deferred = domains::defer_on_dns_failure(session, batch, &mut loaded, &domain).await;
    deferred.map_or(Ok((loaded, domain)), Err)
}

async fn first(session: &SessionContext, batch: &Batch, is_counted: &mut bool) -> FirstMessage {
    let (mut loaded, domain) = match load_first(session, batch).await {
        Ok(first) => first,
        Err(result) => return FirstMessage::Done(result),
    };
    let purpose = Requirements {
        domain: Some(&domain),
        is_counted: std::mem::take(is_counted),
        ..Requirements::messages(loaded.stored.envelope.require_tls)
    };
    let began = monotonic();
    let opened = tokio::select! {
        opened = Box::pin(any_node::open(session, purpose)) => opened,
        () = session.shared.runtime.stopped() => {
            return FirstMessage::SessionEnded(SessionEnd::Finished);
        }
        () = session.permit.preempted() => return FirstMessage::SessionEnded(SessionEnd::Finished),
    };
    let is_by_domain = opened.as_ref().is_err_and(OpenError::is_domain_policy);
    let (failure, path, hosts) = match opened {
        Ok((mut link, unreachable)) => {
            link.serves(purpose);
            return FirstMessage::Opened(Box::new(link), unreachable);
        }
        Err(OpenError::Throttled { until }) => {
            return FirstMessage::SessionEnded(SessionEnd::Throttled { until });
        }
        Err(OpenError::NoRoute { failure, path, .. }) => (failure, path, None),
        Err(OpenError::Failed { failure, path, hosts, .. }) => (failure, path, Some(hosts)),
    };
    let has_no_source = failure.kind == FailureKind::NoSource && !path.lacks_family;
    if !failure.is_from_pattern() && !has_no_source && !path.is_extra {
        // Defer this message even if the failure affects the whole queue, so that the next attempt
        // starts with another domain.
        domains::keep_only(session, &mut loaded, &domain);
        // The hosts are not skipped after such a failure, so each message would wait for them.
        if is_by_domain && record::stalls::is_slow(session, began) {
            record::stalls::note(session, &loaded, &path, began, &failure.outcome().reason);
        }
        let result = record::report_unreachable(session, batch, &loaded, &path, &failure).await;
        let result = result.with_recipients_left(loaded.is_partial);
        // The failure affects only this message if it came from its domain's route or TLS policy,
        // or from its sender's TLS requirement. A bounce is not extended to the whole queue either:
        // it cannot be undone, and other domains may have different hosts, so they get their own
        // attempts.
        let is_alone = is_by_domain
            || purpose.require != RequireTls::Unasked
            || (failure.bounces() && session.settings.smtp_hosts.is_empty());
        let Some(hosts) = hosts.filter(|_| !is_alone && result != BatchEnd::Lost) else {
            return FirstMessage::Done(result);
        };
        if reconnect::is_domain_specific(session, &failure, &hosts) {
            let is_known = hosts.is_empty();
            reconnect::skip(session, &failure, hosts).await;
            // If hosts have just failed, end the session, so that a new one starts with those hosts
            // skipped.
            return if is_known {
                FirstMessage::Done(result)
            } else {
                FirstMessage::SessionEnded(SessionEnd::Finished)
            };
        }
    }
    FirstMessage::SessionEnded(SessionEnd::Failed { failure, path, by_domain: false })
}
