//! Stage 1, route: resolves a queue's hosts, and yields them in order, each with its TLS policy and
//! a source address that is within its limits. If none works, it decides how the attempt failed.

mod holds;
mod late_hosts;
mod rivals;

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_config::settings::BounceUponNoMx;
use convoy_dns::DnsError;
use convoy_dns::mx_route::Candidate;
use convoy_message::{Class, Outcome, RequireTls, Status};

use self::late_hosts::LateHosts;
use super::context::SessionContext;
use super::opening::{
    HostAttempt, HostError, HostFailed, NextHop, OpenError, Requirements, smtp_path,
};
use super::secure::tls_skip::{check_policy, dnssec_failed};
use super::send::other_node::has_other_address;
use super::sending_node::{Progress, SendingNode};
use super::source_ip::{self, NoSource, SourceSelector};
use super::watched;
use crate::messages::SessionEvent;
use crate::observe::trace::{LineKind, Transcript};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::judge::Verdict;
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::outcome::retry::greylisting;
use crate::queue_limits::RemoteHostLimits;
use crate::route::connection::default_source;
use crate::route::origin::Origin;
use crate::route::plan;
use crate::schedule::next_connection::Preference;
use crate::tls::policy_lookup::HostTlsPolicy;

/// How often a queue tries a floating address that it waits for. It is also woken when the address
/// arrives.
const MOVE_POLL: Duration = Duration::from_secs(1);

/// The hosts of one attempt to open a connection, and what has become of those already tried.
pub(super) struct Route<'a> {
    session: &'a SessionContext,
    sender: &'a SendingNode<'a>,
    transcript: &'a Arc<Transcript>,
    require: RequireTls,
    /// The round-robin counter that selects the source address, and the preferred address.
    rotation: (usize, Option<IpAddr>),
    candidates: VecDeque<Candidate>,
    /// The candidates that a limit has refused. They may still join a race.
    throttled: Vec<Candidate>,
    late: LateHosts<'a>,
    /// The number of hosts that are not skipped, before `mx-connection-attempts` applies.
    usable: usize,
    tried: TriedHosts,
    /// Whether the destination's charge for a connection is still unused.
    is_counted: bool,
    /// Whether a reply pattern has ended the attempt.
    is_stopped: bool,
}

/// Begins an attempt to open a connection, and returns its transcript. A session's first connection
/// gets the preference that an earlier failure has left for the queue.
pub(super) fn begin(session: &SessionContext, purpose: &mut Requirements<'_>) -> Arc<Transcript> {
    session.permit.forget_refusals();
    if purpose.is_counted {
        purpose.preference = session.memory(|it| it.preference.take());
    }
    let number = session.shared.observer.connection_number();
    let traces = &session.shared.observer.traces;
    let transcript = Arc::new(Transcript::new(traces, &session.queue, &session.settings, number));
    watched::opening(session, &transcript, purpose.domain);
    transcript.write(LineKind::Connection, &format!("starting {}", session.queue));
    transcript
}

/// Resolves the hosts and puts them in order.
pub(super) async fn plan<'a>(
    transcript: &'a Arc<Transcript>,
    purpose: Requirements<'a>,
    sender: &'a SendingNode<'a>,
) -> Result<Route<'a>, OpenError> {
    let session = sender.session;
    if !session.config.vmtas.contains_key(&session.queue.vmta) {
        let failure = QueueFailure::deferred(Status(4, 3, 5), "no such virtual MTA");
        return Err(last_host_error(failure, Box::new(smtp_path())));
    }
    session.shared.tls.check_dnssec(&session.settings).await;
    let planning = LateHosts::plan(sender, transcript, purpose);
    let has_failed = |it: &Result<_, plan::NoRoute>| it.as_ref().is_err_and(|it| it.is_unanswered);
    let planned = sender.look_up(planning, has_failed).await.map_err(|_| resolver_down())?;
    let (mut candidates, late) =
        planned.map_err(|why| no_route(session, transcript, purpose, why))?;
    if let Some(domain) = purpose.domain {
        late_hosts::attach_domain_policy(session, domain, &mut candidates).await;
    }
    late.log(&candidates);
    if session.sources().is_empty() {
        keep_reachable(&mut candidates, |to| default_source(to).is_some());
    }
    let (tried, usable) = narrow(session, purpose, &mut candidates);
    let preferred = purpose.preference.and_then(|preference| preference.source);
    Ok(Route {
        session,
        sender,
        transcript,
        require: purpose.require,
        rotation: (session.shared.routing.next_rotation(&session.queue.vmta), preferred),
        candidates: candidates.into(),
        throttled: Vec::new(),
        late,
        usable,
        tried,
        is_counted: purpose.is_counted,
        is_stopped: false,
    })
}

impl<'a> Route<'a> {
    /// The next host that the TLS policy allows, or `None` if no further host is to be tried.
    pub(super) async fn next_hop(&mut self) -> Option<NextHop<'a>> {
        let session = self.session;
        while !self.is_over() {
            let may_wait = self.tried.held_until().is_none();
            let candidate = self.late.next(&mut self.candidates, may_wait).await?;
            if self.tried.is_full_before(&candidate) {
                break;
            }
            let lookup = self.sender.policy_lookup(self.require);
            let lookup = HostTlsPolicy::look_up(lookup, &candidate);
            let has_failed = |policy: &HostTlsPolicy| policy.situation.admits().is_err();
            let Ok(tls_policy) = self.sender.look_up(lookup, has_failed).await else {
                (self.tried.last, self.is_stopped) = (Some(resolver_down()), true);
                break;
            };
            match check_policy(&tls_policy, session, &candidate, self.transcript) {
                Some(refusal) => self.is_stopped = self.tried.failed(candidate.address, refusal),
                None => {
                    let hop = self.hop(candidate, tls_policy).await;
                    if !hop.origins.as_ref().is_ok_and(VecDeque::is_empty) {
                        return Some(hop);
                    }
                }
            }
        }
        None
    }

    /// Whether the attempt must end, even if there are untried hosts.
    pub(super) const fn is_over(&self) -> bool {
        self.is_stopped || self.tried.awaits_address
    }

    /// Whether there is a host besides the current one that is not known to fail.
    pub(super) fn has_other_hosts(&self) -> bool {
        self.usable > self.tried.hosts.len() + 1
            || self.late.is_partial
            || !self.candidates.is_empty()
    }

    async fn hop(&self, candidate: Candidate, tls_policy: HostTlsPolicy) -> NextHop<'a> {
        let (has_other_hosts, to) = (self.has_other_hosts(), candidate.address);
        let mut origins = match self.default_origin(to).await {
            Some(default) => source_ip::origins(self.session, default, to, self.rotation),
            None => Err(NoSource::Throttled(monotonic())),
        };
        origins.iter_mut().for_each(|origins| self.sender.narrow(origins, to));
        self.sender.set_progress(Progress::Preparing);
        NextHop { candidate, tls_policy, origins, has_other_hosts }
    }

    async fn default_origin(&self, to: SocketAddr) -> Option<Origin<'static>> {
        if self.session.sources().is_empty() {
            self.sender.default_origin(to).await
        } else {
            Some(Origin::SYSTEM)
        }
    }

    /// Selects a source address for `hop` and takes its connection slots. Returns `None` if no
    /// address can be used.
    pub(super) async fn select_source(&mut self, hop: NextHop<'a>) -> Option<HostAttempt<'a>> {
        let NextHop { candidate, tls_policy, origins, has_other_hosts } = hop;
        let Self { session, sender, transcript, is_counted, .. } = *self;
        let choice = SourceSelector::of(session, &candidate, origins, is_counted).await;
        let choice = choice.map_err(|why| self.no_source(&candidate, why)).ok()?;
        self.is_counted = false;
        Some(HostAttempt::new(sender, candidate, choice, transcript, tls_policy, has_other_hosts))
    }

    /// Records that no source address can be used for a host. If none is available at all, the
    /// queue is deferred until one is.
    fn no_source(&mut self, candidate: &Candidate, why: NoSource) {
        let (session, tried) = (self.session, &mut self.tried);
        match why {
            NoSource::Throttled(until) => {
                self.throttled.push(candidate.clone());
                let Candidate { host, address, preference, .. } = candidate;
                if session.shared.shaping.interval(&session.settings).is_some()
                    || RemoteHostLimits::new(&session.config, host, address.ip()).any()
                {
                    tried.at_limit(*preference, until);
                } else if tried.hosts.is_empty() || tried.all_refuse() {
                    // An earlier host's temporary failure would be more informative.
                    tried.last = Some(OpenError::Throttled { until });
                }
            }
            NoSource::Moving(source, reason) => {
                tried.awaits_address = true;
                await_address(session, self.transcript, source, &reason);
            }
            NoSource::Unavailable(reason) => {
                self.transcript.write(LineKind::Connection, &reason);
                session.event(&reason);
                let failure = lack_of_source(reason);
                session.memory(|it| it.lack_source(failure.outcome(), false));
                tried.last = Some(last_host_error(failure, Box::new(smtp_path())));
            }
        }
    }

    /// Records that no session could be opened with a host.
    pub(super) fn host_failed(&mut self, host: &mut HostAttempt<'_>, error: HostError) {
        match error {
            HostError::NoSource(why) => self.no_source(&host.candidate, why),
            HostError::Failed(failed)
                if failed.failure.verdict.is_at_server_limit
                    && !failed.failure.is_from_pattern() =>
            {
                host.give_up(&failed);
                let until = monotonic() + source_ip::RETRY_DELAY;
                self.tried.at_limit(host.candidate.preference, until);
            }
            HostError::Failed(failed) => {
                let address = host.give_up(&failed);
                let fault = failed.failure.verdict.node_fault;
                let is_left_to_other_node = self.sender.host_failed(fault)
                    && has_other_address(self.session, self.sender.path());
                self.is_stopped = self.tried.failed(address, failed) || is_left_to_other_node;
            }
        }
    }

    /// The hosts that have failed so far.
    pub(super) fn take_failed_hosts(&mut self) -> Vec<SocketAddr> {
        std::mem::take(&mut self.tried.hosts)
    }

    /// The error after no host could be used.
    pub(super) async fn give_up(&mut self) -> OpenError {
        let (session, mut tried) = (self.session, std::mem::take(&mut self.tried));
        if self.is_stopped {
            return tried.end();
        }
        if self.late.has_untried() {
            tried.wait_for_others();
        }
        let Some(until) = tried.held_until() else { return tried.end() };
        if self.is_counted {
            // No connection was attempted and the session will be retried soon, so refund the
            // charge.
            session.shared.limits.refund(&session.limits.charged_upfront, 1);
        }
        // The destination retries soon because of the limit, so tell it which hosts failed and must
        // be skipped for longer. A rollup queue does not skip them, since they may work for other
        // domains.
        if !session.is_rollup && !tried.hosts.is_empty() {
            session.notify(SessionEvent::Unreachable(tried.hosts)).await;
        }
        let has_room = session.shared.limits.make_room(&session.permit).await;
        OpenError::Throttled { until: if has_room { monotonic() } else { until } }
    }
}

/// Ends an attempt that has opened no connection, and returns its final error.
pub(super) async fn fail(
    session: &SessionContext,
    transcript: &Transcript,
    purpose: Requirements<'_>,
    mut why: OpenError,
) -> OpenError {
    if purpose.is_counted {
        pass_on_preference(session, purpose.preference, &why);
    }
    if let OpenError::Failed { failure, .. } = &mut why {
        limit_without_mx(session, purpose, failure).await;
    }
    // A server that cannot meet REQUIRETLS is an answer about the message.
    if let Some((failure, path)) = why.parts()
        && failure.bounces()
        && path.is_unconfirmed
    {
        let Outcome { status, reply, .. } = failure.outcome();
        let is_about_message = reply.is_empty() && status.1 == 7;
        let (domain, host) =
            (purpose.domain.unwrap_or(&session.mx_domain), path.destination_ip.parse().ok());
        if is_about_message || session.shared.routing.confirms_alone(domain, host).await {
            path.is_unconfirmed = false;
        } else {
            failure.keep_waiting();
        }
    }
    if let Some((failure, path)) = why.parts().filter(|_| purpose.is_counted) {
        Box::pin(holds::after_queue_failure(session, failure, path)).await;
    }
    transcript.write(LineKind::Connection, &format!("done {}", session.queue));
    watched::not_opened(session, transcript, &why);
    why
}

/// Sets the preference for the queue's next connection after this one could not be opened.
fn pass_on_preference(session: &SessionContext, preference: Option<Preference>, why: &OpenError) {
    let keep = |preference| session.memory(|it| it.preference = Some(preference));
    match why {
        OpenError::Failed { failure, path, hosts, .. } if !hosts.is_empty() => {
            keep_source_if_greylisted(session, failure, path.source_ip.parse().ok());
        }
        // No host was contacted.
        OpenError::Failed { .. } | OpenError::NoRoute { .. } | OpenError::Throttled { .. } => {
            preference.into_iter().for_each(keep);
        }
    }
}

/// Makes the queue's next connection use `source` again if the host may have greylisted it.
pub(crate) fn keep_source_if_greylisted(
    session: &SessionContext,
    failure: &QueueFailure,
    source: Option<IpAddr>,
) {
    let is_probed = crate::outcome::retry::is_queue_probed(&session.settings, session.failures);
    let attempts = if is_probed { 1 } else { session.failures.saturating_add(1) };
    if greylisting::keeps_source(&failure.verdict, attempts) {
        let preference = Preference { source, ..Preference::default() };
        session.memory(|it| it.preference = Some(preference));
    }
}

/// Applies `bounce-upon-no-mx`: if the domain has no MX records and its implicit MX is unreachable,
/// changes `failure` so that messages older than the configured time bounce.
async fn limit_without_mx(
    session: &SessionContext,
    purpose: Requirements<'_>,
    failure: &mut QueueFailure,
) {
    let BounceUponNoMx::After(after) = session.settings.bounce_upon_no_mx else { return };
    let domain = purpose.domain.unwrap_or(&session.mx_domain).to_owned();
    let resolver = session.policy_lookup(purpose.require).resolver();
    if failure.kind == FailureKind::Retry
        && !plan::is_configured(&session.config, &session.settings, &domain)
        && matches!(resolver.mx(domain).await, Err(DnsError::NoRecords))
    {
        let outcome = &mut failure.verdict.outcome;
        (outcome.class, outcome.status.0) = (Class::Bounced, 5);
        failure.kind = FailureKind::Bounce(after);
    }
}

/// Removes the hosts that are skipped, orders the others, and limits their number. Returns the
/// initial state of the attempt, and the number of hosts before that limit.
fn narrow(
    session: &SessionContext,
    purpose: Requirements<'_>,
    candidates: &mut Vec<Candidate>,
) -> (TriedHosts, usize) {
    let planned = candidates.len();
    let mut refusal = None;
    candidates.retain(|candidate| {
        let skipped = session.skipped.get(candidate.address, monotonic());
        if let Some(earlier) = skipped.and_then(|it| it.refusal.as_ref()) {
            refusal = Some(earlier.clone());
        }
        skipped.is_none() && !purpose.tried.contains(&candidate.address)
    });
    let usable = candidates.len();
    put_silent_last(session, candidates);
    if let Some(Preference { source, avoided, .. }) = purpose.preference {
        candidates.sort_by_key(|Candidate { address, preference, .. }| {
            let is_other_family = source.is_some_and(|from| from.is_ipv4() != address.is_ipv4());
            (avoided == Some(*address), *preference, is_other_family)
        });
    }
    select_hosts(candidates, session.settings.mx_connection_attempts, session.failures);
    // If every host tried in this attempt refuses all mail, the hosts that `select_hosts` left out
    // are assumed to refuse it too. That assumption does not hold for REQUIRETLS, which an untried
    // host may support.
    let some_left = purpose.require == RequireTls::Required && candidates.len() < planned;
    let some_skipped = usable < planned || some_left;
    (TriedHosts { some_skipped, refusal, ..TriedHosts::default() }, usable)
}

/// Puts the addresses that have recently not answered last among those of their preference. A retry
/// that continues with the hosts that were left out keeps the order on which that relies.
fn put_silent_last(session: &SessionContext, candidates: &mut [Candidate]) {
    let most = session.settings.mx_connection_attempts.and_then(|most| usize::try_from(most).ok());
    if session.failures > 0 && most.is_some_and(|most| candidates.len() > most) {
        return;
    }
    for equals in candidates.chunk_by_mut(|one, next| one.preference == next.preference) {
        session.shared.routing.silent_addresses.put_last(equals, |one| one.address, monotonic());
    }
}

/// Drops addresses to which the system has no route (often IPv6), provided that others remain.
/// Otherwise their temporary failures would keep mail deferred even when all reachable hosts reject
/// it permanently.
fn keep_reachable(candidates: &mut Vec<Candidate>, has_route: impl Fn(SocketAddr) -> bool) {
    let has = |is_ipv4| candidates.iter().any(|one| one.address.is_ipv4() == is_ipv4);
    if !has(true) || !has(false) {
        return;
    }
    let reachable = candidates.iter().filter(|one| has_route(one.address));
    let reachable: Vec<_> = reachable.cloned().collect();
    if !reachable.is_empty() {
        *candidates = reachable;
    }
}

/// Limits the number of hosts in one attempt. After each failure the next attempt continues with
/// the hosts that were left out, so that all are eventually tried (RFC 5321 5.1).
fn select_hosts(candidates: &mut Vec<Candidate>, most: Option<u32>, failures: u32) {
    let most = most.and_then(|most| usize::try_from(most).ok()).unwrap_or(usize::MAX);
    if candidates.len() <= most {
        return;
    }
    let had = usize::try_from(failures).unwrap_or(0).saturating_mul(most);
    let number = candidates.len();
    candidates.rotate_left(had % number);
    candidates.truncate(most);
}

/// A host that is at its connection limit.
#[derive(Clone, Copy)]
struct HostAtLimit {
    preference: u16,
    /// When to check the host again.
    until: Instant,
}

/// The accumulated results of the hosts tried so far.
#[derive(Default)]
struct TriedHosts {
    /// Whether some hosts were skipped and may work later.
    some_skipped: bool,
    /// The earlier refusal of one of the skipped hosts.
    refusal: Option<Verdict>,
    hosts: Vec<SocketAddr>,
    last: Option<OpenError>,
    by_domain: bool,
    full: Option<HostAtLimit>,
    /// Whether the source address is moving. Another host would be no better.
    awaits_address: bool,
}

impl TriedHosts {
    /// Records a failed host. Returns true if no further host should be tried.
    fn failed(&mut self, host: SocketAddr, failed: HostFailed) -> bool {
        let HostFailed { mut failure, path, by_domain } = failed;
        self.hosts.push(host);
        self.by_domain |= by_domain;
        let is_ordered = failure.is_from_pattern();
        // A permanent refusal by one host is not final: another may accept the mail, now or later
        // (RFC 5321 5.1, RFC 8689 4.2.1).
        if !failure.bounces() || self.all_refuse() {
            if failure.bounces() && self.some_skipped {
                failure.keep_waiting();
            }
            self.last = Some(last_host_error(failure, path));
        }
        is_ordered
    }

    /// Turns a permanent refusal into a deferral, because another host has not been tried.
    fn wait_for_others(&mut self) {
        if let Some(OpenError::Failed { failure, .. }) = &mut self.last
            && failure.bounces()
        {
            failure.keep_waiting();
        }
    }

    /// Whether every host tried so far has refused permanently.
    fn all_refuse(&self) -> bool {
        match &self.last {
            Some(OpenError::Failed { failure, .. }) => failure.bounces(),
            Some(OpenError::Throttled { .. } | OpenError::NoRoute { .. }) => false,
            None => true,
        }
    }

    /// When to try again, if the source address is moving, or if a host or the source addresses are
    /// at their limits.
    fn held_until(&self) -> Option<Instant> {
        if self.awaits_address {
            return Some(monotonic() + MOVE_POLL);
        }
        match (&self.full, &self.last) {
            (Some(HostAtLimit { until, .. }), _) | (None, Some(OpenError::Throttled { until })) => {
                Some(*until)
            }
            (None, Some(OpenError::Failed { .. } | OpenError::NoRoute { .. }) | None) => None,
        }
    }

    /// Whether a more preferred host is at its connection limit. The session then waits for it,
    /// since less preferred hosts are only for failover.
    fn is_full_before(&self, candidate: &Candidate) -> bool {
        self.full.is_some_and(|full| full.preference < candidate.preference)
    }

    /// Records that a host with limits of its own has no room before `until`.
    fn at_limit(&mut self, preference: u16, until: Instant) {
        let full = self.full.get_or_insert(HostAtLimit { preference, until });
        (full.preference, full.until) = (full.preference.min(preference), full.until.min(until));
    }

    fn end(self) -> OpenError {
        match self.last {
            Some(OpenError::Failed { failure, path, .. }) => {
                let (by_domain, hosts) = (self.by_domain, self.hosts);
                OpenError::Failed { failure, path, by_domain, hosts }
            }
            Some(other @ (OpenError::Throttled { .. } | OpenError::NoRoute { .. })) => other,
            None => {
                let failure = match self.refusal {
                    Some(refusal) => refusal.into(),
                    None => {
                        QueueFailure::deferred(Status(4, 4, 1), "all hosts are unavailable for now")
                    }
                };
                last_host_error(failure, Box::new(smtp_path()))
            }
        }
    }
}

/// Wraps the failure of the last host. The details of the other hosts are filled in at the end.
const fn last_host_error(failure: QueueFailure, path: Box<DeliveryPath>) -> OpenError {
    OpenError::Failed { failure, path, by_domain: false, hosts: Vec::new() }
}

fn lack_of_source(reason: String) -> QueueFailure {
    let verdict = Verdict::local(Class::Deferred, Status(4, 4, 0), reason);
    QueueFailure::new(FailureKind::NoSource, verdict)
}

/// Makes the queue's next connection use a floating address as soon as it has arrived.
fn await_address(session: &SessionContext, transcript: &Transcript, source: IpAddr, reason: &str) {
    transcript.write(LineKind::Connection, reason);
    let preference = Preference { source: Some(source), ..Preference::default() };
    let known = session.memory(|it| {
        it.preference.get_or_insert(preference);
        it.awaited_address.replace(reason.to_owned())
    });
    if known.as_deref() != Some(reason) {
        session.event(reason);
    }
}

/// Ends an attempt without deferring the queue, whose partitions are about to move.
fn resolver_down() -> OpenError {
    OpenError::Throttled { until: monotonic() + MOVE_POLL }
}

/// Reports that the hosts could not be resolved, and returns the error.
fn no_route(
    session: &SessionContext,
    transcript: &Transcript,
    purpose: Requirements<'_>,
    plan::NoRoute { error, is_unanswered, lacks_family }: plan::NoRoute,
) -> OpenError {
    let asker = session.policy_lookup(purpose.require);
    let domain = purpose.domain.unwrap_or(&session.mx_domain);
    let text = format!("cannot resolve {domain}: {error}");
    transcript.write(LineKind::Resolution, &text);
    session.event(&text);
    // A temporary DNS error may be a DNSSEC validation failure, which would not affect messages
    // that do not need DNSSEC.
    let by_domain = is_unanswered && asker.needs_dnssec();
    let mut path = Box::new(DeliveryPath { lacks_family, ..smtp_path() });
    let source = session.sources().first();
    path.source_ip = source.map_or_else(|| "0.0.0.0".to_owned(), |it| it.address.to_string());
    if by_domain {
        path.situation =
            Some(dnssec_failed(session, domain, asker.situation(), &error.to_string()));
    }
    let failure = match lacks_family && !is_unanswered {
        true => lack_of_source(error.to_string()),
        false => QueueFailure::of_route(&error, &session.settings),
    };
    OpenError::NoRoute { failure, path, by_domain }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unroutable_addresses_are_dropped_unless_there_are_no_others() {
        let (v4, v6) = ("192.0.2.1:25", "[2001:db8::1]:25");
        for (all, is_reachable, expected) in [
            (&[v6, v4][..], &[v4][..], &[v4][..]),
            (&[v6, v4], &[v6], &[v6]),
            (&[v6, v4], &[v6, v4], &[v6, v4]),
            (&[v6, v4], &[], &[v6, v4]),
            (&[v4], &[], &[v4]),
        ] {
            let candidate = |address: &&str| Candidate {
                host: "mx.example".to_owned(),
                address: address.parse().unwrap(),
                preference: 0,
                domain: None,
            };
            let mut left: Vec<Candidate> = all.iter().map(candidate).collect();
            keep_reachable(&mut left, |to| is_reachable.contains(&to.to_string().as_str()));
            let left: Vec<String> = left.iter().map(|one| one.address.to_string()).collect();
            assert_eq!(left, expected, "{all:?} with a route to {is_reachable:?}");
        }
    }

    #[test]
    fn hosts_left_out_of_one_attempt_are_tried_in_the_next() {
        let all = |count: u16| -> Vec<Candidate> {
            let candidate = |preference: u16| Candidate {
                host: format!("mx{preference}.example"),
                address: ([192, 0, 2, 1], 25).into(),
                preference,
                domain: None,
            };
            (0..count).map(candidate).collect()
        };
        for (count, most, failures, expected) in [
            (3, None, 0, &[0, 1, 2][..]),
            (3, None, 5, &[0, 1, 2]),
            (3, Some(3), 1, &[0, 1, 2]),
            (5, Some(2), 0, &[0, 1]),
            (5, Some(2), 1, &[2, 3]),
            (5, Some(2), 2, &[4, 0]),
            (5, Some(2), 3, &[1, 2]),
            (0, Some(1), 1, &[]),
        ] {
            let mut left = all(count);
            select_hosts(&mut left, most, failures);
            let left: Vec<u16> = left.iter().map(|candidate| candidate.preference).collect();
            assert_eq!(left, expected, "{most:?} of {count} hosts after {failures} failures");
        }
    }
}
