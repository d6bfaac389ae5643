//! Decides whether a failed transaction is repeated at once from another node, in case the fault is
//! this node's. It also reports the results to the monitor of this node's uplink.
//!
//! A message is repeated in this way at most once for each recorded attempt. It is not repeated
//! after its final dot, because the server may have accepted it; its next retry then uses another
//! node.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::QueueName;
use convoy_config::settings::SourceHost;
use convoy_message::{Class, Reason};
use convoy_smtp::client::RcptResult;

use super::domains;
use super::failover::Alternative;
use crate::bulk::scan::spread_index;
use crate::limits::PreemptStage;
use crate::outcome::judge::{NodeFault, Verdict};
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::route::nodes::NodePath;
use crate::schedule::failed_nodes::{FailedTransaction, TransactionKey};
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::session::record::EndedTransaction;
use crate::session::record::waves::Sent;
use crate::session::replies;
use crate::smtp_connection::SmtpConnection;

/// The least time between two reports of a connection's successes.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

fn key(loaded: &LoadedBatch) -> TransactionKey {
    (loaded.stored.envelope.id, loaded.waiting.first().map_or(0, |it| it.recipient))
}

/// Where the message has failed in its last transaction.
pub(crate) fn failed_on(session: &SessionContext, loaded: &LoadedBatch) -> Option<NodePath> {
    session.shared.schedule.failed_nodes.messages.lock().get(&key(loaded)).map(|it| it.path)
}

/// Whether the queue has a source address on another node than that of `path`.
pub(crate) fn has_other_address(session: &SessionContext, path: NodePath) -> bool {
    let Some(used) = path.source else { return session.sender_besides(&[path.node]).is_some() };
    let is_usable = |source: &SourceHost| {
        source.address != used
            && source.address.is_ipv4() == used.is_ipv4()
            && session.nodes_besides(path.node).have(source)
            && !session.is_disabled(source.address)
    };
    session.sources().iter().any(is_usable)
}

/// Whether `path` counts as another node than `earlier`. An address that several nodes have is used
/// from this one, so the attempt can get no further away than such an address.
fn is_elsewhere(session: &SessionContext, earlier: NodePath, path: NodePath) -> bool {
    let is_shared = |it: &SourceHost| {
        Some(it.address) == path.source && session.nodes_besides(path.node).have(it)
    };
    earlier.node != path.node
        || earlier.source != path.source && session.sources().iter().any(is_shared)
}

/// The queue of a member of the message's pool that sends from another node.
pub(crate) fn other_member(
    session: &SessionContext,
    loaded: &LoadedBatch,
    path: NodePath,
) -> Option<QueueName> {
    let pool = session.config.pools.get(loaded.stored.envelope.vmta_pool.as_ref()?)?;
    let mut members = session.nodes_besides(path.node).members(&session.config, &pool.members);
    members.retain(|vmta| **vmta != session.queue.vmta);
    let vmta = *members.get(spread_index(loaded.stored.locator, 0) % members.len().max(1))?;
    let domain = |i| session.config.queue_domain(&loaded.address(i).domain_key(), vmta);
    let is_one_queue = (1..loaded.waiting.len()).all(|i| domain(i) == domain(0));
    is_one_queue.then(|| QueueName { domain: domain(0), vmta: vmta.clone() })
}

/// Returns the alternative of a transaction that has ended. `planned` is the alternative
/// on the same node.
pub(super) fn choose(
    session: &SessionContext,
    link: &mut SmtpConnection,
    ended: &mut EndedTransaction,
    planned: Option<Alternative>,
) -> Option<Alternative> {
    let Some(path) = link.scope.node_path else { return planned };
    let (loaded, table) = (&ended.prepared.loaded, &session.shared.schedule.failed_nodes);
    let found = fault_of(session, link, ended);
    let earlier = found.as_ref().and_then(|_| table.messages.lock().remove(&key(loaded)));
    let elsewhere = earlier.filter(|it| is_elsewhere(session, it.path, path));
    mark(link, found.is_some() && elsewhere.is_none(), false);
    let Some((fault, verdict)) = found.filter(|it| it.0 != NodeFault::Throttling) else {
        report_success(session, link, ended, path);
        return planned;
    };
    report_failure(session, ended, path);
    let own = FailedTransaction { path, fault, is_permanent: verdict.is_permanent };
    // With holds, rates find a node's fault, so even the offers that are accepted must be few.
    let is_refusal = fault == NodeFault::Refusal && verdict.outcome.class == Class::Bounced;
    let (server, counts_all) = (link.host.ip(), session.shared.waves.hold_all(&session.config));
    if is_refusal && elsewhere.is_none() && !table.may_offer_again(server, monotonic()) {
        return planned;
    }
    if is_refusal && elsewhere.is_none() == counts_all {
        table.count_second_offer(server, monotonic());
    }
    if let Some(first) = elsewhere {
        return after_second_failure(session, link, ended, (first, own, verdict), planned);
    }
    if !fault.allows_other_node(session.config.retries_from_other_node) {
        return planned;
    }
    let has_address = has_other_address(session, path);
    let has_node = session.sender_besides(&[path.node]).is_some();
    // Pool routing moves the mail of a blocked member.
    let has_member =
        has_node && fault != NodeFault::Block && other_member(session, loaded, path).is_some();
    let may_repeat = earlier.is_none() && ended.doubt.is_none();
    let floats = path.source.is_some_and(|it| session.shared.routing.egress.fails_over(it));
    // A block may come from a middlebox too, and a move keeps the address.
    let was_refused = earlier.is_none() && fault != NodeFault::NoReply;
    let awaits_move = has_node && floats && (may_repeat || was_refused);
    let is_repeated = may_repeat && (has_address || has_member) && !session.must_wind_down();
    let is_new = earlier.is_none() && (has_address || has_member || awaits_move);
    // A failover to the next host belongs to the same attempt.
    let kept = if planned.is_some() && !is_repeated { earlier } else { is_new.then_some(own) };
    if let Some(failed) = kept {
        table.messages.lock().insert(key(loaded), failed);
    }
    if has_address {
        session.memory(|it| it.avoided.set(path, monotonic()));
        link.scope.is_single_use = true;
    }
    // A failure that is recorded is counted then.
    if (is_repeated || !verdict.is_recorded()) && !loaded.waiting.is_empty() {
        Sent { session, loaded, path: &link.path }.count_unrecorded(&verdict);
    }
    if is_repeated {
        let waits =
            fault == NodeFault::Block && !session.memory(|it| it.try_second_address(monotonic()));
        return Some(Alternative::OtherNode { path, waits });
    }
    if has_address || has_member || awaits_move {
        mark(link, true, awaits_move);
        defer_bounces(ended);
    }
    planned
}

/// Handles a message that has failed on two nodes. `verdict` is that of the `second`.
fn after_second_failure(
    session: &SessionContext,
    link: &mut SmtpConnection,
    ended: &mut EndedTransaction,
    (first, second, mut verdict): (FailedTransaction, FailedTransaction, Verdict),
    planned: Option<Alternative>,
) -> Option<Alternative> {
    let (loaded, table) = (&ended.prepared.loaded, &session.shared.schedule.failed_nodes);
    let is_blocked = [first.fault, second.fault] == [NodeFault::Block; 2];
    // A message that provokes the reply from every address stops its queue only once.
    if is_blocked && loaded.waiting[0].attempts == 0 {
        verdict.defer(Reason::SecondAddressRefused);
        link.scope.queue_failure = Some(QueueFailure::new(FailureKind::Defer, verdict));
    }
    let planned = planned.filter(|_| !is_blocked);
    if planned.is_some() {
        // The next host belongs to the same attempt, which gets no further repetition.
        table.messages.lock().insert(key(loaded), first);
        return planned;
    }
    // Later mail leaves from the usual address, as its retries will.
    session.memory(|it| it.avoided.clear());
    link.scope.is_single_use = true;
    if second.is_permanent && !first.is_permanent {
        table.messages.lock().insert(key(loaded), second);
        defer_bounces(ended);
    }
    None
}

fn mark(link: &mut SmtpConnection, is_unconfirmed: bool, retries_soon: bool) {
    if (link.path.is_unconfirmed, link.path.retries_soon) != (is_unconfirmed, retries_soon) {
        let path = Arc::make_mut(&mut link.path);
        (path.is_unconfirmed, path.retries_soon) = (is_unconfirmed, retries_soon);
    }
}

/// The transaction's failure, if another node might not have it.
fn fault_of(
    session: &SessionContext,
    link: &SmtpConnection,
    ended: &EndedTransaction,
) -> Option<(NodeFault, Verdict)> {
    if ended.verdicts.iter().any(|verdict| verdict.outcome.class == Class::Delivered)
        || link.driver.is_interrupted()
        || link.driver.matched_action().is_some_and(QueueFailure::is_from_pattern)
        || session.permit.stage() >= PreemptStage::Abandon
    {
        return None;
    }
    if ended.verdicts.is_empty() {
        let verdict = replies::of_failure(session, &link.mta, ended.failure.as_ref()?);
        return Some((verdict.node_fault?, verdict));
    }
    let verdict = ended.verdicts.iter().max_by_key(|verdict| verdict.node_fault)?;
    Some((verdict.node_fault?, verdict.clone()))
}

/// Keeps the recipients that only this node's attempt would bounce.
fn defer_bounces(ended: &mut EndedTransaction) {
    for (result, verdict) in ended.results.iter().zip(&mut ended.verdicts) {
        // `bounce-upon-transfer-failure` is meant to prevent a second transfer.
        if verdict.outcome.class == Class::Bounced
            && verdict.node_fault.is_some()
            && !matches!(result, RcptResult::Broken(_))
        {
            verdict.defer(Reason::OneNodeRefused);
        }
    }
}

fn report_success(
    session: &SessionContext,
    link: &mut SmtpConnection,
    ended: &EndedTransaction,
    path: NodePath,
) {
    let now = monotonic();
    if link.scope.reported_at.is_none_or(|at| at + REPORT_INTERVAL <= now)
        && ended.results.iter().any(|result| matches!(result, RcptResult::Accepted(_)))
    {
        link.scope.reported_at = Some(now);
        session.memory(|it| it.second_address_until = None);
        let domain = domains::first_domain(session, &ended.prepared.loaded);
        session.observe(domain.as_deref(), path, false);
    }
}

fn report_failure(session: &SessionContext, ended: &EndedTransaction, path: NodePath) {
    let domain = domains::first_domain(session, &ended.prepared.loaded);
    session.observe(domain.as_deref(), path, true);
    session.retry_when_addresses_change(path);
}
