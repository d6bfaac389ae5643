//! Replaces a session's connection for the sake of one message, by running stages 1 to 3 again. The
//! message may need REQUIRETLS (RFC 8689), the hosts of another domain of a rollup, the source
//! address of its last attempt, or a failover.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::pin;

use convoy_config::model::reply_table::Scope;
use convoy_config::model::rollups::Rollup;
use convoy_message::RequireTls;

use super::any_node;
use super::context::{SessionContext, charge_source};
use super::next_step::{NextStep, TransferResult};
use super::opening::{OpenError, Requirements};
use super::outgoing::{LoadedBatch, PreparedMessage};
use super::record::pending::PendingCommits;
use super::record::{
    EndedTransaction, recorded, report, report_after_failure, report_unreachable, resolve_doubt,
};
use super::send::failover::{Alternative, Failover, leave_to_next_connection, preference};
use super::send::{domains, fit, other_node};
use crate::bulk::scan::move_report;
use crate::messages::{Batch, BatchEnd, SessionEvent};
use crate::observe::trace::LineKind;
use crate::outcome::judge::Verdict;
use crate::outcome::queue_failure::QueueFailure;
use crate::queue_limits::SourceLimits;
use crate::route::nodes::NodePath;
use crate::schedule::next_connection::Preference;
use crate::smtp_connection::SmtpConnection;
use crate::store::commit::commit_reports;

/// Ensures that the connection of a rollup session can carry a message, reconnecting if necessary.
/// Recipients that it cannot serve are left out.
///
/// # Errors
///
/// Returns the result of the batch if the message cannot be sent now.
pub(super) async fn for_rollup(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: &mut Batch,
    loaded: &mut LoadedBatch,
) -> Result<(), TransferResult> {
    let ready = |result| TransferResult { result, after: NextStep::Ready };
    domains::move_out_of_rollup(session, batch, loaded).await.map_err(ready)?;
    domains::split_by_domain(session, loaded);
    let require = loaded.stored.envelope.require_tls;
    let domain = domains::domain_of(session, loaded, &loaded.waiting[0]);
    let carries = link.protection.carries(require).is_ok();
    if carries && domains::is_served(session, link, &domain, require).await {
        for waiting in std::mem::take(&mut loaded.waiting) {
            let other = domains::domain_of(session, loaded, &waiting);
            if other == domain || domains::is_served(session, link, &other, require).await {
                loaded.waiting.push(waiting);
            } else {
                loaded.is_partial = true;
            }
        }
    } else {
        if let Some(result) = domains::defer_on_dns_failure(session, batch, loaded, &domain).await {
            return Err(ready(result));
        }
        domains::keep_only(session, loaded, &domain);
        let purpose = Requirements { domain: Some(&domain), ..Requirements::messages(require) };
        let before = link.source;
        let moved = or_report(session, link, batch, loaded, purpose).await;
        moved.map_err(|end| TransferResult {
            result: end.result.with_recipients_left(loaded.is_partial),
            ..end
        })?;
        link.serves(purpose);
        let source = link.source;
        if source != before {
            // Report the new source address, because the destination charges later batches to the
            // limits of the address that was last reported to it.
            session.notify(SessionEvent::Ready { unreachable: Vec::new(), source }).await;
            if !charge_source(session, source, batch) {
                return Err(ready(BatchEnd::NotTried));
            }
        }
    }
    loaded.situation = link.served.get(&domain);
    Ok(())
}

/// Closes the connection and opens one that can carry the message.
///
/// # Errors
///
/// If no connection can be opened, returns the result of the batch: the message is deferred or
/// bounced.
pub(super) async fn or_report(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: &Batch,
    loaded: &LoadedBatch,
    purpose: Requirements<'_>,
) -> Result<(), TransferResult> {
    let why = match purpose.domain {
        Some(domain) => format!("the connection cannot carry mail for {domain}"),
        None => "a message requires authenticated TLS".to_owned(),
    };
    link.driver.transcript.write(LineKind::Tls, &format!("tls:leaving {}: {why}", link.mta));
    link.driver.quit().await;
    session.shared.limits.release_slots(&session.permit, &link.slot_limits);
    let opened = tokio::select! {
        opened = Box::pin(any_node::open(session, purpose)) => opened,
        () = session.permit.aborted() => {
            return Err(TransferResult { result: BatchEnd::NotTried, after: NextStep::Closed });
        }
    };
    let result = match opened {
        Ok((fit, _)) => {
            *link = fit;
            return Ok(());
        }
        Err(OpenError::Throttled { .. }) => BatchEnd::NotTried,
        Err(OpenError::NoRoute { failure, path, .. }) => {
            report_unreachable(session, batch, loaded, &path, &failure).await
        }
        Err(OpenError::Failed { failure, path, hosts, .. }) => {
            skip(session, &failure, hosts).await;
            report_unreachable(session, batch, loaded, &path, &failure).await
        }
    };
    Err(TransferResult { result, after: NextStep::Closed })
}

/// Whether the failure of some hosts affects only this domain and not the whole rollup. That
/// requires that the rollup's domains may have different hosts, because the rollup matches hosts by
/// pattern. If `hosts` is empty, no host was tried and the failure is a skipped host's earlier
/// refusal.
pub(super) fn is_domain_specific(
    session: &SessionContext,
    failure: &QueueFailure,
    hosts: &[SocketAddr],
) -> bool {
    let rollup = session.config.rollups.named(&session.queue.domain);
    let are_same =
        rollup.is_some_and(Rollup::has_same_hosts) || !session.settings.smtp_hosts.is_empty();
    !are_same && (hosts.is_empty() || !concerns_provider(session, &failure.verdict))
}

/// Whether the way in which a host has failed suggests that the provider's other hosts do the same.
fn concerns_provider(session: &SessionContext, verdict: &Verdict) -> bool {
    let (config, settings, queue) = (&session.config, &session.settings, &session.queue);
    let are_alike = !config.has_separate_hosts(&queue.domain);
    let Some(reading) = verdict.of_reply() else {
        let is_shaped = session.shared.shaping.interval(settings).is_some();
        return are_alike && is_shaped && verdict.is_dropped_greeting();
    };
    !reading.is_narrow()
        && (are_alike || reading.scope == Some(Scope::SourceAddress) || verdict.throttle.is_some())
}

/// Asks the destination to skip failed hosts that serve only some of the rollup's domains.
pub(super) async fn skip(session: &SessionContext, failure: &QueueFailure, hosts: Vec<SocketAddr>) {
    if session.is_rollup && !hosts.is_empty() && is_domain_specific(session, failure, &hosts) {
        session.notify(SessionEvent::Unreachable(hosts)).await;
    }
}

/// Reconnects if the message's last failure calls for it.
///
/// # Errors
///
/// Returns the result of the batch if it must wait for another connection.
pub(super) async fn if_preferred(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: &mut Batch,
    loaded: &mut LoadedBatch,
) -> Result<(), TransferResult> {
    let not_tried = |after| Err(TransferResult { result: BatchEnd::NotTried, after });
    if let Some(failed) = other_node::failed_on(session, loaded)
        && link.scope.node_path.is_some_and(|own| own.node == failed.node)
        && let Some(result) = Box::pin(move_within_pool(session, batch, loaded, failed)).await
    {
        return Err(TransferResult { result, after: NextStep::Ready });
    }
    // A connection that was opened with a preference always carries one message. Otherwise
    // preferences that cannot be met would replace connections endlessly.
    let may_replace = link.messages > 0 || link.scope.preference.is_none();
    if may_replace && let Some(preference) = fit::unmet_preference(session, link, loaded) {
        domains::keep_first_domain(session, loaded);
        let working = Preference { source: link.source, ..Preference::default() };
        let mut reconnected =
            Box::pin(reconnect(session, link, batch, loaded, preference, &[])).await;
        // If the server refuses the earlier source address, insisting on it would block the queue.
        // An address that is only moving is waited for.
        let egress = &session.shared.routing.egress;
        let is_moving = |source| egress.fails_over(source) && !egress.places(source).is_somewhere();
        if reconnected == Reconnected::No && !preference.source.is_some_and(is_moving) {
            reconnected = Box::pin(reconnect(session, link, batch, loaded, working, &[])).await;
        }
        match reconnected {
            Reconnected::Yes => link.scope.is_single_use = preference.avoided.is_some(),
            Reconnected::RateLimited => return not_tried(NextStep::Ready),
            Reconnected::No => {
                session.memory(|it| it.preference = Some(preference));
                return not_tried(NextStep::Closed);
            }
        }
    }
    Ok(())
}

/// Commits the results that are final and reconnects. Returns the batch, to be sent again. If
/// no connection can be opened, the recipients are deferred with the failure that they had.
pub(super) async fn fail_over(
    session: &SessionContext,
    link: &mut SmtpConnection,
    failover: &mut Failover,
    ended: EndedTransaction,
    alternative: Alternative,
    commits: &mut PendingCommits<'_>,
) -> ControlFlow<TransferResult, Batch> {
    let end = |result, after| ControlFlow::Break(TransferResult { result, after });
    let was_open = ended.failure.is_none();
    failover.note(link, &ended, alternative);
    if let Alternative::OtherNode { path, waits } = alternative {
        let repeating =
            pin!(from_other_node(session, link, ended.prepared, (path, waits), &failover.tried));
        return commits.drive_during(repeating).await;
    }
    let (apart, some_left) = (ended.closing_recipient(), ended.leaves_some());
    let EndedTransaction { prepared, verdicts, doubt, .. } = ended;
    let (open, decided): (Vec<_>, Vec<_>) =
        recorded(verdicts).into_iter().partition(|(_, verdict)| verdict.tries_next_host());
    let PreparedMessage { mut batch, in_flight, loaded, .. } = prepared;
    if !decided.is_empty() {
        let reporting = pin!(report(session, &batch, &loaded, &link.path, decided));
        if commits.drive_during(reporting).await == BatchEnd::Lost {
            return end(BatchEnd::Lost, NextStep::Closed);
        }
        failover.has_reported = true;
    }
    resolve_doubt(doubt);
    // A leadership transfer waits for transactions in flight, but not for a new connection.
    drop(in_flight);
    let wanted = preference(link, alternative);
    let reconnected = {
        let opening = pin!(reconnect(session, link, &mut batch, &loaded, wanted, &failover.tried));
        commits.drive_during(opening).await
    };
    // A host that kept the connection open may work for other mail, which should return to it.
    link.scope.is_single_use = was_open;
    match reconnected {
        Reconnected::Yes => return ControlFlow::Continue(batch),
        Reconnected::RateLimited => return end(BatchEnd::NotTried, NextStep::Ready),
        Reconnected::No => {}
    }
    if alternative != Alternative::NextHost {
        leave_to_next_connection(session, wanted);
    }
    let result = report_after_failure(session, &batch, &loaded, &link.path, open, apart).await;
    end(result.with_recipients_left(some_left), NextStep::Closed)
}

/// Reconnects for a message that has failed on `path` before its final dot, or moves it to another
/// member of its pool. No result is recorded, so the message stays due if that is not possible now.
async fn from_other_node(
    session: &SessionContext,
    link: &mut SmtpConnection,
    prepared: PreparedMessage,
    (path, waits): (NodePath, bool),
    tried: &[SocketAddr],
) -> ControlFlow<TransferResult, Batch> {
    let end = |result, after| ControlFlow::Break(TransferResult { result, after });
    let PreparedMessage { mut batch, in_flight, loaded, .. } = prepared;
    drop(in_flight);
    link.quit().await;
    link.scope.open_mark = None;
    if waits {
        return end(BatchEnd::NotTried, NextStep::Closed);
    }
    if let Some(result) = move_within_pool(session, &batch, &loaded, path).await {
        return end(result, NextStep::Closed);
    }
    let wanted = Preference { failed_on: Some(path), ..Preference::default() };
    match reconnect(session, link, &mut batch, &loaded, wanted, tried).await {
        Reconnected::Yes => ControlFlow::Continue(batch),
        Reconnected::RateLimited => end(BatchEnd::NotTried, NextStep::Ready),
        Reconnected::No => {
            leave_to_next_connection(session, wanted);
            end(BatchEnd::NotTried, NextStep::Closed)
        }
    }
}

/// Moves a message to another member of its pool, if only that takes it off the node of `failed`.
async fn move_within_pool(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    failed: NodePath,
) -> Option<BatchEnd> {
    let queue = other_node::other_member(session, loaded, failed)
        .filter(|_| !other_node::has_other_address(session, failed))?;
    let report = move_report(&session.queue, loaded.stored.locator, &loaded.waiting, |it| {
        (queue.clone(), it.due)
    });
    let is_moved = commit_reports(&session.shared.store, batch.term, vec![report]).await;
    Some(if is_moved { BatchEnd::NotTried } else { BatchEnd::Lost })
}

/// Whether the session has a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reconnected {
    Yes,
    /// It has, but the limits of the new source address do not allow the message now.
    RateLimited,
    /// It has not, and the old one is closed.
    No,
}

/// The TLS requirement for the new connection. `TLS-Required: no` must not waive the domain's
/// policy for a connection that goes on to carry the queue's other mail. A rollup checks the policy
/// again for each message.
fn requirement(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &LoadedBatch,
) -> RequireTls {
    let is_waived = link.path.situation.is_some_and(|old| old.require == RequireTls::NotRequired);
    match loaded.stored.envelope.require_tls {
        RequireTls::NotRequired if !is_waived && !session.is_rollup => RequireTls::Unasked,
        require => require,
    }
}

/// Closes the connection and opens one to a host that is not in `tried`. No result is recorded for
/// the message.
async fn reconnect(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: &mut Batch,
    loaded: &LoadedBatch,
    preference: Preference,
    tried: &[SocketAddr],
) -> Reconnected {
    link.driver.quit().await;
    session.shared.limits.release_slots(&session.permit, &std::mem::take(&mut link.slot_limits));
    let require = requirement(session, link, loaded);
    let domain = domains::first_domain(session, loaded);
    let purpose = Requirements {
        domain: domain.as_deref(),
        preference: Some(preference),
        tried,
        ..Requirements::messages(require)
    };
    let opened = tokio::select! {
        opened = Box::pin(any_node::open(session, purpose)) => opened,
        () = session.shared.runtime.stopped() => return Reconnected::No,
        () = session.permit.preempted() => return Reconnected::No,
    };
    let (new, mut unreachable) = match opened {
        Ok((new, unreachable)) => (Some(new), unreachable),
        Err(OpenError::Failed { hosts, .. }) => (None, hosts),
        Err(OpenError::NoRoute { .. } | OpenError::Throttled { .. }) => (None, Vec::new()),
    };
    // Spare later messages the wait for a dead backup host. A host that failed only this message's
    // TLS requirement, or only one domain of a rollup, may work for other mail.
    unreachable.retain(|host| *host != link.host);
    if !unreachable.is_empty() && require == RequireTls::Unasked && !session.is_rollup {
        session.notify(SessionEvent::Unreachable(unreachable)).await;
    }
    let Some(new) = new else { return Reconnected::No };
    let (before, source) = (link.source, new.source);
    *link = new;
    link.serves(purpose);
    if source == before || !SourceLimits::new(&session.settings, &session.queue).any() {
        return Reconnected::Yes;
    }
    // The destination charges later batches to the address that was last reported to it.
    session.notify(SessionEvent::Ready { unreachable: Vec::new(), source }).await;
    if charge_source(session, source, batch) { Reconnected::Yes } else { Reconnected::RateLimited }
}
