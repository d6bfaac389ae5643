//! The driver of an SMTP delivery, which runs the stages in order: route, connect, secure, send and
//! record. [`open`] runs the first three once per connection, and [`deliver`] the last two once per
//! transaction.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_message::{Class, Status};

use super::context::SessionContext;
use super::next_step::TransferResult;
use super::opening::{AttemptError, HostAttempt, HostError, OpenError, Requirements};
use super::outgoing::{MessageSource, PreparedMessage};
use super::record::pending::PendingCommits;
use super::record::{self, EndedTransaction};
use super::send::failover::{Alternative, Failover};
use super::sending_node::SendingNode;
use super::{connect, race, route, secure, send};
use crate::messages::Batch;
use crate::observe::trace::Transcript;
use crate::outcome::judge::Verdict;
use crate::smtp_connection::SmtpConnection;
use crate::smtp_connection::driver::Driver;

/// Tries the queue's hosts in order. Returns the open connection and the hosts that failed before
/// it.
pub(super) async fn open(
    session: &SessionContext,
    transcript: &Arc<Transcript>,
    purpose: Requirements<'_>,
    sender: &SendingNode<'_>,
) -> Result<(SmtpConnection, Vec<SocketAddr>), OpenError> {
    // Stage 1: route.
    let mut route = route::plan(transcript, purpose, sender).await?;
    while let Some(hop) = route.next_hop().await {
        // Another queue's idle connection has been through stages 2 and 3 already.
        let interest = match Box::pin(connect::reuse(session, purpose, &hop, transcript)).await {
            Ok(link) => return Ok((*link, route.take_failed_hosts())),
            Err(interest) => interest,
        };
        let Some(first) = route.select_source(hop).await else { continue };
        // Stage 2: connect, to this address or to an equally preferred one that answers sooner.
        let Some((mut host, driver)) = Box::pin(race::run(&mut route, first)).await else {
            continue;
        };
        let opened =
            session.timed(Some(sender.path()), Box::pin(try_host(&mut host, driver))).await;
        host.count_tls(opened.is_ok());
        match opened {
            Ok(link) => {
                let link = connect::with_scope(link, host, purpose);
                if let Some(interest) = interest {
                    interest.opened(link.scope.shareable.is_some());
                }
                return Ok((link, route.take_failed_hosts()));
            }
            Err(error) => route.host_failed(&mut host, error),
        }
    }
    Err(route.give_up().await)
}

/// Opens a session with a host that has accepted a connection. That may take further connections,
/// as when TLS fails and the policy allows plaintext.
async fn try_host(
    host: &mut HostAttempt<'_>,
    mut driver: Driver,
) -> Result<SmtpConnection, HostError> {
    let extensions = loop {
        let error = match negotiate(host, &mut driver).await {
            Ok(extensions) => break extensions,
            Err(error) => error,
        };
        drop(driver);
        connect::prepare_retry(host, error).await?;
        connect::prepare(host).await?;
        driver = connect::open(host).await?;
    };
    let link = host.link(driver, extensions);
    secure::accept(host, link).await
}

/// Stage 3: secure.
async fn negotiate(
    host: &mut HostAttempt<'_>,
    driver: &mut Driver,
) -> Result<Vec<String>, AttemptError> {
    let leaving = connect::leaving(host);
    let negotiated = tokio::select! {
        biased;
        negotiated = secure::negotiate(host, driver) => negotiated,
        error = leaving => Err(error),
    };
    host.note_answer(driver);
    driver.client.keep_replies(driver.matcher.is_some());
    match (&negotiated, std::mem::take(&mut host.was_refused)) {
        (Ok(_) | Err(AttemptError::Interrupted(_)), _) | (_, true) => {}
        (Err(AttemptError::Failed(failure) | AttemptError::DomainPolicy(failure)), false) => {
            host.count_failure((*failure.verdict).clone());
        }
        (Err(_), false) => {
            let text = "the connection failed during EHLO, TLS or AUTH";
            host.count_failure(Verdict::local(Class::Deferred, Status(4, 4, 2), text));
        }
    }
    negotiated
}

/// Finishes a transaction that has begun, and commits its result. On success the commit may still
/// be pending in `commits`, and the next message may already be pipelined in `batches`.
pub(super) async fn deliver<'a>(
    session: &'a SessionContext,
    link: &mut SmtpConnection,
    prepared: PreparedMessage,
    batches: &mut MessageSource<'_>,
    commits: &mut PendingCommits<'a>,
    failover: &Failover,
) -> AfterTransaction {
    // Stage 4: send.
    let began = monotonic();
    let end = send::run_transaction(session, link, &prepared, batches, commits).await;
    send::note_stall(session, link, &prepared.loaded, &end, began);
    let ended = match send::evaluate(session, link, prepared, end, failover) {
        Ok((ended, None)) => ended,
        Ok((ended, Some(other))) => return AfterTransaction::Failover(Box::new(ended), other),
        Err(result) => return AfterTransaction::Done(result),
    };
    // Stage 5: record.
    match record::commit(session, link, ended, commits).await {
        ControlFlow::Continue(batch) => AfterTransaction::NextCopy(batch),
        ControlFlow::Break(result) => AfterTransaction::Done(result),
    }
}

/// What a batch needs after a transaction.
pub(super) enum AfterTransaction {
    Done(TransferResult),
    /// The next recipient's own copy follows on the same connection.
    NextCopy(Batch),
    /// The transaction has failed and another connection may succeed. Nothing is recorded yet.
    Failover(Box<EndedTransaction>, Alternative),
}
