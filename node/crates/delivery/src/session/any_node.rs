//! Opens a connection from one node, and tries a second node if that fails or gets no answer. A
//! fault in one node's network thus does not defer or bounce the mail.
//!
//! The second attempt obeys the same limits, and uses the session's one connection permit. It runs
//! alongside the first attempt only while that has no connection. If it reaches no server either, a
//! third node is tried in its place. A failure that only one node has seen is marked as
//! unconfirmed, which keeps it from bouncing mail.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::QueueName;

use super::context::SessionContext;
use super::opening::{OpenError, Requirements};
use super::sending_node::{Progress, SendingNode};
use super::{route, stages};
use crate::observe::trace::{LineKind, Transcript};
use crate::outcome::judge::NodeFault;
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::queue_context::QueueContext;
use crate::route::nodes::NodePath;
use crate::smtp_connection::SmtpConnection;

/// How often a queue checks whether its attempt from a second address has ended.
const SECOND_ADDRESS_POLL: Duration = Duration::from_millis(500);

/// An open connection, and the hosts that failed before it.
type Opened = Result<(SmtpConnection, Vec<SocketAddr>), OpenError>;

/// Tries the queue's hosts in order, from one node or two.
pub(super) async fn open(session: &SessionContext, mut purpose: Requirements<'_>) -> Opened {
    let transcript = route::begin(session, &mut purpose);
    let known_wave = session.shared.waves.rows().last().map_or(0, |it| it.id);
    let why = match Box::pin(Opening { session, transcript: &transcript, purpose }.run()).await {
        Ok((mut link, unreachable)) => {
            let mark = |path: NodePath| session.memory(|it| it.mark_open(path.node, link.host));
            link.scope.open_mark = link.scope.node_path.map(mark);
            link.scope.known_wave = known_wave;
            return Ok((link, unreachable));
        }
        Err(why) => why,
    };
    Err(route::fail(session, &transcript, purpose, why).await)
}

#[derive(Clone, Copy)]
struct Opening<'a> {
    session: &'a SessionContext,
    transcript: &'a Arc<Transcript>,
    purpose: Requirements<'a>,
}

impl Opening<'_> {
    async fn run(self) -> Opened {
        let Self { session, transcript, purpose } = self;
        let now = monotonic();
        let (busy_until, avoided) =
            session.memory(|it| (it.second_address_until, it.avoided.at(now)));
        let preference = purpose.preference.unwrap_or_default();
        if preference.failed_on.is_none() && busy_until > Some(now) {
            return Err(OpenError::Throttled { until: now + SECOND_ADDRESS_POLL });
        }
        // A greylisted message keeps its configured address.
        let is_free = preference.source.is_none() || session.sources().is_empty();
        let of_queue = avoided.filter(|_| is_free);
        let first = SendingNode::avoiding(session, preference.failed_on.or(of_queue));
        let mut attempt = Box::pin(stages::open(session, transcript, purpose, &first));
        if session.shared.routing.nodes().is_none() {
            return attempt.await;
        }
        let mut second = pin!(self.second_attempt(&first));
        let ended = tokio::select! {
            biased;
            opened = &mut attempt => Ok(opened),
            early = &mut second => Err(early),
        };
        let (opened, early) = match ended {
            Ok(opened) => (opened, None),
            Err(Some((path, Ok(opened)))) => {
                self.switch(&first, path);
                return Ok(opened);
            }
            Err(early) => (attempt.await, Some(early)),
        };
        let Err(mut error) = opened else { return opened };
        let Some(may_send) = self.note_failure(&first, &mut error) else { return Err(error) };
        first.set_progress(Progress::Failed);
        let second = match early {
            Some(early) => early,
            None => second.await,
        };
        match second {
            Some(second) => self.compare((&first, error), second, may_send).await,
            None => Err(error),
        }
    }

    /// Waits until the first attempt has failed or is overdue, and then tries another node.
    async fn second_attempt(self, first: &SendingNode<'_>) -> Option<(NodePath, Opened)> {
        let mut progress = first.progress.subscribe();
        loop {
            if first.is_overdue().await {
                let may_change = first
                    .fault
                    .lock()
                    .allows_other_node(self.session.config.retries_from_other_node);
                if !may_change || self.is_extra(first) {
                    continue;
                }
                self.report(first.path(), "no answer");
            }
            let attempt = Box::pin(self.second_or_third(first, first.next()?));
            let (path, opened) = tokio::select! {
                biased;
                () = async { drop(progress.wait_for(|it| *it == Progress::Connected).await) } => {
                    continue;
                }
                opened = attempt => opened,
            };
            let is_throttled = matches!(opened, Err(OpenError::Throttled { .. }));
            if !is_throttled || *progress.borrow() == Progress::Failed {
                self.report_second(path, &opened);
                return Some((path, opened));
            }
        }
    }

    async fn second_or_third(
        self,
        first: &SendingNode<'_>,
        second: SendingNode<'_>,
    ) -> (NodePath, Opened) {
        let overdue = async {
            second.is_overdue().await;
            second.third(first)
        };
        let third = tokio::select! {
            biased;
            mut opened = self.again(&second) => {
                let failure = opened.as_mut().err().and_then(OpenError::parts);
                let is_temporary = failure.is_some_and(|(failure, _)| !failure.bounces_all());
                let Some(third) = second.third(first).filter(|_| is_temporary) else {
                    return (second.path(), opened);
                };
                third
            }
            Some(third) = overdue => third,
        };
        let opened = self.again(&third).await;
        (third.path(), opened)
    }

    async fn again(self, sender: &SendingNode<'_>) -> Opened {
        let text = format!("trying again with {}", sender.path().resolver);
        self.transcript.write(LineKind::Connection, &text);
        let purpose = Requirements { is_counted: false, ..self.purpose };
        Box::pin(stages::open(self.session, self.transcript, purpose, sender)).await
    }

    /// Reports what has failed on the second node too, and so says nothing about the first.
    fn report_second(self, path: NodePath, opened: &Opened) {
        let (host, error) = match opened {
            Ok((_, hosts)) if !hosts.is_empty() => (Some(hosts[0]), "no session"),
            Err(OpenError::Failed { failure, .. }) if path.host.is_some() => {
                (path.host, failure.verdict.text())
            }
            Err(OpenError::NoRoute { failure, .. }) => (None, failure.verdict.text()),
            Ok(_) | Err(_) => return,
        };
        self.report(NodePath { host, ..path }, error);
    }

    fn report(self, path: NodePath, error: &str) {
        self.session.observe(self.purpose.domain, path, true);
        self.session.count_unopened(Some(path), error, (1, true));
    }

    /// Whether the queue has other connections on the same path. The server may then be limiting
    /// their number.
    fn is_extra(self, first: &SendingNode<'_>) -> bool {
        let (session, node) = (self.session, first.path().node);
        let is_open = |host: &SocketAddr| session.memory(|it| it.open_mark(node, *host)).is_some();
        self.purpose.is_counted && first.hosts.lock().iter().any(is_open)
    }

    /// Whether the queue has had its first failure on an open connection from a floating address.
    /// A move of that address would wake the queue, but a short fault ends before the address moves,
    /// so the queue also retries early. `dial_or_compare` handles failures to connect.
    fn awaits_move(self, first: &SendingNode<'_>) -> bool {
        let routing = &self.session.shared.routing;
        self.session.failures == 0
            && *first.progress.borrow() == Progress::Connected
            && first.path().source.is_some_and(|it| routing.egress.fails_over(it))
            && routing.has_peers()
    }

    /// Marks and reports the first node's failure. If a second node is to be tried, returns whether
    /// its connection may carry mail.
    fn note_failure(self, first: &SendingNode<'_>, error: &mut OpenError) -> Option<bool> {
        let (session, is_routed) = (self.session, matches!(error, OpenError::Failed { .. }));
        let is_enabled = session.config.retries_from_other_node;
        let (failure, path) = error.parts().filter(|(failure, _)| !failure.is_from_pattern())?;
        if failure.kind == FailureKind::NoSource {
            let is_default = session.sources().is_empty();
            let is_cut_off = session.memory(|it| it.is_cut_off());
            path.is_unconfirmed = is_default || is_cut_off;
            path.retries_soon = is_cut_off && first.path().host.is_some();
            let may_change = is_enabled || !session.shared.backoff.has_disabled_sources();
            return (is_default && may_change).then_some(true);
        }
        path.is_unconfirmed = true;
        let skips_hosts = session.skipped.had_hosts() || !self.purpose.tried.is_empty();
        let fault = *first.fault.lock();
        if fault == NodeFault::Throttling
            || (is_routed && skips_hosts && first.path().host.is_none())
        {
            return None;
        }
        let bounces = failure.bounces();
        path.is_extra = !bounces && first.next().is_some() && self.is_extra(first);
        if path.is_extra {
            return None;
        }
        self.report(first.path(), failure.verdict.text());
        session.retry_when_addresses_change(first.path());
        let may_send = fault.allows_other_node(is_enabled);
        path.retries_soon = may_send && self.awaits_move(first);
        (may_send || bounces).then_some(may_send)
    }

    fn switch(self, first: &SendingNode<'_>, to: NodePath) {
        let (session, from) = (self.session, first.path());
        session.memory(|it| it.avoided.set(from, monotonic()));
        session.event(&match from.node == to.node {
            true => format!("using the resolver of {} instead of {}", to.resolver, from.resolver),
            false => format!("sending through {} after a failure on {}", to.node, from.node),
        });
    }

    /// The result of both attempts, of which the first has failed.
    async fn compare(
        self,
        (first, mut error): (&SendingNode<'_>, OpenError),
        (other, opened): (NodePath, Opened),
        may_send: bool,
    ) -> Opened {
        let (session, own) = (self.session, first.path());
        let mut second = match opened {
            Ok(opened) if may_send => {
                self.switch(first, other);
                return Ok(opened);
            }
            Ok((mut link, _)) => {
                link.quit().await;
                session.shared.limits.release_slots(&session.permit, &link.slot_limits);
                return Err(error);
            }
            Err(OpenError::Throttled { until }) if may_send && first.avoided.is_none() => {
                session.memory(|it| it.avoided.set(own, until));
                return Err(OpenError::Throttled { until });
            }
            Err(second) => second,
        };
        let (Some((failure, path)), Some((seen, _))) = (error.parts(), second.parts()) else {
            return Err(error);
        };
        let is_independent = match (own.host, other.host) {
            (Some(_), Some(_)) => own.node != other.node,
            (one, another) => one == another,
        };
        if is_independent {
            path.is_unconfirmed = failure.bounces() && !seen.bounces();
            if failure.kind != FailureKind::NoSource {
                // Both nodes have failed, so moving the floating address would not help.
                path.retries_soon = false;
            }
            if failure.bounces() && failure.outcome().status != seen.outcome().status {
                failure.keep_waiting();
            }
            session.memory(|it| it.avoided.clear());
        } else if may_send && own.source.is_some() && *first.fault.lock() != NodeFault::Block {
            // Whether a block moves mail within a pool is up to `route-around-blocks`.
            path.is_unconfirmed = !self.leave_to_pool(own, failure);
        }
        Err(error)
    }

    /// Has the mail that was submitted to a pool moved to the members on other nodes. Returns true
    /// instead if one of those has failed for the domain too.
    fn leave_to_pool(self, failed: NodePath, failure: &mut QueueFailure) -> bool {
        let QueueContext { shared, config, name: queue, .. } = &**self.session;
        let pools = config.pools.values().filter(|pool| pool.members.contains(&queue.vmta));
        let others = self.session.nodes_besides(failed.node);
        let members: Vec<_> = pools.flat_map(|it| others.members(config, &it.members)).collect();
        // Such a failure may concern only one message or domain of the queue.
        if members.is_empty()
            || !self.purpose.is_counted
            || (self.session.is_rollup && config.has_separate_hosts(&queue.domain))
        {
            return false;
        }
        let of = |vmta: &String| QueueName { domain: queue.domain.clone(), vmta: vmta.clone() };
        let has_failed = |vmta| shared.schedule.memory(&of(vmta), |it| it.was_just_cut_off());
        if members.into_iter().any(has_failed) {
            // The other failure need not have been permanent.
            failure.keep_waiting();
            return true;
        }
        failure.keep_waiting();
        failure.kind = FailureKind::NoSource;
        failure.verdict.outcome.reason = failure.verdict.text().to_owned();
        self.session.memory(|it| {
            it.cut_off_at = Some(monotonic());
            it.lack_source(failure.outcome(), false);
        });
        false
    }
}
