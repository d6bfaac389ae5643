//! Opens an SMTP session for a queue: plans the route, then tries its hosts in order.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_config::settings::{BounceUponNoMx, SourceHost};
use convoy_dns::DnsError;
use convoy_dns::mx_route::Candidate;
use convoy_http::oauth::AccessToken;
use convoy_message::{Class, Outcome, RequireTls, Status};
use convoy_smtp::client::Event;
use convoy_state::activity::EventKind;
use convoy_tls::policy::{ConnectionSecurity, ServerAuthentication};
use tokio::sync::watch;

use super::host::{HostAttempt, HostError};
use super::late_hosts::LateHosts;
use super::origin::Origin;
use super::source_ip::{self, NoSource, SourceSelector, default_source};
use super::tls_skip::{check_policy, dnssec_failed};
use crate::destination::next_connection::Preference;
use crate::limits::{LimitSpec, RemoteHostLimits};
use crate::messages::SessionEvent;
use crate::observe::trace::{LineKind, Transcript};
use crate::outcome::classify::{self, QueueFailure};
use crate::outcome::record::DeliveryPath;
use crate::outcome::retry::greylisting;
use crate::route::connection::Driver;
use crate::route::plan;
use crate::session::SessionContext;
use crate::session::rollup::{self, ServedDomains};
use crate::session::sharing::{self, Shareable, Terms};
use crate::session::watched;
use crate::tls::policy_lookup::HostTlsPolicy;

/// What a connection was opened for, and what it may still be used for.
#[derive(Default)]
pub(crate) struct ConnectionScope {
    /// The preference with which the connection was opened, whether or not it could be met.
    pub(crate) preference: Option<Preference>,
    /// Whether the route has another host that is not known to fail.
    pub(crate) has_other_hosts: bool,
    /// Whether the connection was opened for a message that another host had failed to take.
    pub(crate) is_failover: bool,
    /// Whether the connection is closed after its current message.
    pub(crate) is_single_use: bool,
    /// The recipient domains sent so far, if the server limits their number.
    pub(crate) domains: HashSet<String>,
    /// The OAuth token with which the session has authenticated.
    pub(crate) token: Option<Arc<AccessToken>>,
    /// Set if other queues may take over the connection while it is idle.
    pub(crate) shareable: Option<Shareable>,
}

/// An open SMTP connection that is ready to send messages.
pub(crate) struct SmtpConnection {
    pub(crate) driver: Driver,
    /// `name (address)` of the server.
    pub(crate) mta: String,
    /// The server's host name, in lower case.
    pub(crate) host_name: String,
    /// How far the server has been authenticated.
    pub(crate) proof: ServerAuthentication,
    /// The rollup domains whose mail this connection is known to be able to carry.
    pub(crate) served: ServedDomains,
    pub(crate) host: SocketAddr,
    /// The source address, if one was chosen explicitly.
    pub(crate) source: Option<IpAddr>,
    /// The per-source and per-host limits under which the connection holds a slot.
    pub(crate) slot_limits: Vec<LimitSpec>,
    /// The actual local address, whether it was chosen explicitly or by the system.
    pub(crate) local: Option<IpAddr>,
    /// The connection details, shared with all results that are still being committed.
    pub(crate) path: Arc<DeliveryPath>,
    /// The security properties that decide which messages the connection may carry.
    pub(crate) protection: ConnectionSecurity,
    pub(crate) scope: ConnectionScope,
    /// The number of transactions that ended with a reply.
    pub(crate) transfers: u32,
    /// The number of transactions started.
    pub(crate) messages: u32,
    /// The number of recipients rejected.
    pub(crate) errors: u32,
    /// For a tunnelled connection, becomes true when the tunnel's node is about to stop.
    pub(crate) leaving: Option<watch::Receiver<bool>>,
}

impl SmtpConnection {
    /// Whether the node through which the connection is tunnelled is about to stop.
    pub(crate) fn is_tunnel_stopping(&self) -> bool {
        self.leaving.as_ref().is_some_and(|leaving| *leaving.borrow())
    }

    /// Sends QUIT if the protocol state allows it.
    pub(crate) async fn quit(&mut self) {
        if self.driver.client.may_quit() {
            self.driver.quit().await;
        }
    }

    /// Like [`Self::quit`], but waits no longer than `wait`. The caller must drop the connection.
    pub(crate) async fn quit_within(&mut self, wait: Duration) {
        let _unanswered = tokio::time::timeout(wait, self.quit()).await;
    }

    /// The next event, or `None` if the connection must close because the tunnel's node is
    /// stopping.
    pub(crate) async fn event_or_leave(&mut self) -> Option<Event> {
        let Some(leaving) = &mut self.leaving else { return Some(self.driver.event().await) };
        tokio::select! {
            event = self.driver.event() => Some(event),
            // The watch's error is ignored, because a closed tunnel is reported as an event.
            Ok(_) = leaving.wait_for(|leaving| *leaving) => None,
            else => None,
        }
    }
}

/// Why no session could be opened.
#[derive(Debug)]
pub(crate) enum OpenError {
    Failed {
        failure: QueueFailure,
        path: Box<DeliveryPath>,
        /// Whether the recipient domain's TLS policy caused the failure. Messages with
        /// `TLS-Required: no` may still be sent.
        by_domain: bool,
        /// The hosts that were tried.
        hosts: Vec<SocketAddr>,
    },
    /// The route lookup failed, or the domain has no route.
    NoRoute {
        failure: QueueFailure,
        path: Box<DeliveryPath>,
        /// Whether the lookup may have failed only because the TLS policy requires DNSSEC.
        by_domain: bool,
    },
    /// Limits allow no connection before `until`: either all source addresses are at their limits,
    /// or a host that could still be tried is at its own limit.
    Throttled { until: Instant },
}

impl OpenError {
    /// Whether the recipient domain's TLS policy is the only obstacle.
    pub(crate) const fn is_domain_policy(&self) -> bool {
        match self {
            Self::Failed { by_domain, .. } | Self::NoRoute { by_domain, .. } => *by_domain,
            Self::Throttled { .. } => false,
        }
    }
}

/// The requirements for a new connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirements<'a> {
    /// The sender's TLS requirement.
    pub(crate) require: RequireTls,
    /// In a rollup queue, the domain whose mail the connection must carry.
    pub(crate) domain: Option<&'a str>,
    /// Whether the destination has already charged the connection to the rate limits, which it does
    /// once per session.
    pub(crate) is_counted: bool,
    /// What an earlier failure suggests doing differently.
    pub(crate) preference: Option<Preference>,
    /// Hosts that must not be used, because they have just failed to take the message.
    pub(crate) tried: &'a [SocketAddr],
}

impl Requirements<'_> {
    /// A session's first connection, for any message of the queue.
    pub(crate) const QUEUE: Self = Self { is_counted: true, ..Self::messages(RequireTls::Unasked) };

    /// An additional connection of a session, for messages with the given TLS requirement.
    pub(crate) const fn messages(require: RequireTls) -> Self {
        Self { require, domain: None, is_counted: false, preference: None, tried: &[] }
    }

    /// Whether another queue's connection will do: this is a session's first connection, and no
    /// failure has set a preference for it.
    const fn may_take_over(&self) -> bool {
        self.is_counted && self.preference.is_none()
    }

    /// Whether the connection is like one that any other queue would open from its source address.
    fn is_ordinary(&self) -> bool {
        let is_plain = |wish: Preference| wish.avoided.is_none() && wish.max_recipients.is_none();
        self.is_counted && self.preference.is_none_or(is_plain)
    }
}

/// A locally generated temporary failure.
pub(crate) fn deferred(status: Status, reason: impl Into<String>) -> QueueFailure {
    QueueFailure::Retry(classify::local_outcome(Class::Deferred, status, reason))
}

/// Tries the queue's hosts in order. Returns the open connection and the hosts that failed before
/// it.
pub(crate) async fn open(
    session: &SessionContext,
    mut purpose: Requirements<'_>,
) -> Result<(SmtpConnection, Vec<SocketAddr>), OpenError> {
    session.permit.forget_refusals();
    let is_first = purpose.is_counted;
    if is_first {
        purpose.preference = session.shared.schedule.next_connections.take(&session.queue);
    }
    let number = session.shared.observer.connection_number();
    let transcript = Arc::new(Transcript::new(
        &session.shared.observer.traces,
        &session.queue,
        &session.settings,
        number,
    ));
    watched::opening(session, &transcript, purpose.domain);
    transcript.write(LineKind::Connection, &format!("starting {}", session.queue));
    let mut why = match try_hosts(session, &transcript, purpose).await {
        Ok(opened) => return Ok(opened),
        Err(why) => why,
    };
    if is_first {
        pass_on_preference(session, purpose.preference, &why);
    }
    if let OpenError::Failed { failure, .. } = &mut why {
        limit_without_mx(session, purpose, failure).await;
    }
    transcript.write(LineKind::Connection, &format!("done {}", session.queue));
    watched::not_opened(session, &transcript, &why);
    Err(why)
}

/// Sets the preference for the queue's next connection after this one could not be opened.
fn pass_on_preference(session: &SessionContext, preference: Option<Preference>, why: &OpenError) {
    let keep =
        |preference| session.shared.schedule.next_connections.put(&session.queue, preference);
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
    if greylisting::keeps_source(failure.outcome(), session.failures.saturating_add(1)) {
        let preference = Preference { source, ..Preference::default() };
        session.shared.schedule.next_connections.put(&session.queue, preference);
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
    let QueueFailure::Retry(outcome) = failure else { return };
    let domain = purpose.domain.unwrap_or(&session.queue.domain).to_owned();
    let resolver = session.policy_lookup(purpose.require).resolver();
    if !plan::is_configured(&session.config, &session.settings, &domain)
        && matches!(resolver.mx(domain).await, Err(DnsError::NoRecords))
    {
        (outcome.class, outcome.status.0) = (Class::Bounced, 5);
        *failure = QueueFailure::Bounce { outcome: outcome.clone(), after };
    }
}

async fn try_hosts(
    session: &SessionContext,
    transcript: &Arc<Transcript>,
    purpose: Requirements<'_>,
) -> Result<(SmtpConnection, Vec<SocketAddr>), OpenError> {
    let Requirements { require, mut is_counted, .. } = purpose;
    let (sources, mut candidates, mut late) = plan(session, transcript, purpose).await?;
    if sources.is_empty() {
        keep_reachable(&mut candidates, |to| default_source(to).is_some());
    }
    let (mut tried, usable) = narrow(session, purpose, &mut candidates);
    let preferred = purpose.preference.and_then(|preference| preference.source);
    let rotation = (session.shared.routing.next_rotation(&session.queue.vmta), preferred);
    let mut candidates = candidates.into_iter();
    while let Some(candidate) = late.next(&mut candidates, tried.held_until().is_none()).await {
        if tried.is_full_before(&candidate) {
            break;
        }
        let tls_policy = HostTlsPolicy::look_up(session.policy_lookup(require), &candidate).await;
        if let Some(refusal) = check_policy(&tls_policy, session, &candidate, transcript) {
            if tried.failed(candidate.address, refusal) {
                return Err(tried.end());
            }
            continue;
        }
        let has_other_hosts =
            usable > tried.hosts.len() + 1 || late.is_partial || candidates.len() > 0;
        let origins = source_ip::origins(session, &sources, candidate.address, rotation);
        let origin = origins.as_ref().ok().and_then(|origins| origins.front().copied());
        let to = (&candidate, &tls_policy);
        if let Some(mut link) = Box::pin(reuse(session, purpose, origin, to, transcript)).await {
            link.scope.has_other_hosts = has_other_hosts;
            return Ok((*link, tried.hosts));
        }
        let of_host =
            RemoteHostLimits::new(&session.config, &candidate.host, candidate.address.ip());
        let limited = of_host.any().then_some(candidate.preference);
        let to = (candidate.address, of_host);
        let choice = match SourceSelector::of(session, &sources, to, origins, is_counted).await {
            Ok(choice) => choice,
            Err(why) => {
                tried.no_source_error(session, transcript, limited, why);
                continue;
            }
        };
        is_counted = false;
        let mut host = HostAttempt::new(session, candidate, choice, transcript, tls_policy);
        let opened = host.open().await;
        session.shared.tls.stats.opened(&session.queue.domain, &host.observed, opened.is_ok());
        match opened {
            Ok(link) => return Ok((with_scope(link, host, purpose, has_other_hosts), tried.hosts)),
            Err(HostError::NoSource(why)) => {
                tried.no_source_error(session, transcript, limited, why)
            }
            Err(HostError::Failed(failed)) => {
                let address = host.give_up(&failed);
                if tried.failed(address, failed) {
                    return Err(tried.end());
                }
            }
        }
    }
    if late.has_untried() {
        tried.wait_for_others();
    }
    Err(give_up(session, tried, is_counted).await)
}

/// Records what a new connection was opened for, and what it may be used for.
fn with_scope(
    mut link: SmtpConnection,
    host: HostAttempt<'_>,
    purpose: Requirements<'_>,
    has_other_hosts: bool,
) -> SmtpConnection {
    link.scope.preference = purpose.preference;
    link.scope.has_other_hosts = has_other_hosts;
    link.scope.is_failover = !purpose.tried.is_empty();
    link.scope.shareable = host.shareable(&link).filter(|_| purpose.is_ordinary());
    link
}

/// Takes over another queue's idle connection from `origin` to the host, if there is one. In either
/// case, the connection whose slot this session has received does not stay open beside it.
async fn reuse(
    session: &SessionContext,
    purpose: Requirements<'_>,
    origin: Option<Origin<'_>>,
    (candidate, tls_policy): (&Candidate, &HostTlsPolicy),
    transcript: &Arc<Transcript>,
) -> Option<Box<SmtpConnection>> {
    let origin = origin.filter(|_| purpose.may_take_over());
    let link = match origin.and_then(|origin| Terms::of(session, origin, candidate, tls_policy)) {
        Some(terms) => {
            sharing::take_over(session, &terms, (candidate, tls_policy), transcript).await
        }
        None => None,
    };
    sharing::close_predecessor(session).await;
    link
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
        let skipped = session.skipped.iter().find(|(host, _)| *host == candidate.address);
        if let Some((_, Some(earlier))) = skipped {
            refusal = Some(earlier.clone());
        }
        skipped.is_none() && !purpose.tried.contains(&candidate.address)
    });
    let usable = candidates.len();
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

/// The error after no host could be used. `is_counted` says whether the destination's charge for a
/// connection is still unused.
async fn give_up(session: &SessionContext, tried: TriedHosts, is_counted: bool) -> OpenError {
    let Some(until) = tried.held_until() else { return tried.end() };
    if is_counted {
        // No connection was attempted and the session will be retried soon, so refund the charge.
        session.shared.limits.refund(&session.counted, 1);
    }
    // The destination retries soon because of the limit, so tell it which hosts failed and must be
    // skipped for longer. A rollup queue does not skip them, since they may work for other domains.
    if !session.is_rollup && !tried.hosts.is_empty() {
        session.notify(SessionEvent::Unreachable(tried.hosts)).await;
    }
    let has_room = session.shared.limits.make_room(&session.permit).await;
    OpenError::Throttled { until: if has_room { monotonic() } else { until } }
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

/// The failure of an attempt at one host.
pub(crate) struct HostFailed {
    pub(crate) failure: QueueFailure,
    pub(crate) path: Box<DeliveryPath>,
    /// Whether the recipient domain's TLS policy caused the failure.
    pub(crate) by_domain: bool,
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
    refusal: Option<Outcome>,
    hosts: Vec<SocketAddr>,
    last: Option<OpenError>,
    by_domain: bool,
    full: Option<HostAtLimit>,
}

impl TriedHosts {
    /// Records a failed host. Returns true if no further host should be tried.
    fn failed(&mut self, host: SocketAddr, failed: HostFailed) -> bool {
        let HostFailed { failure, path, by_domain } = failed;
        self.hosts.push(host);
        self.by_domain |= by_domain;
        let is_ordered = failure.is_from_pattern();
        let bounces = matches!(failure, QueueFailure::Bounce { .. });
        // A permanent refusal by one host is not final: another may accept the mail, now or later
        // (RFC 5321 5.1, RFC 8689 4.2.1).
        if !bounces || self.all_refuse() {
            let waits = bounces && self.some_skipped;
            let failure =
                if waits { QueueFailure::Retry(failure.while_waiting()) } else { failure };
            self.last = Some(last_host_error(failure, path));
        }
        is_ordered
    }

    /// Turns a permanent refusal into a deferral, because another host has not been tried.
    fn wait_for_others(&mut self) {
        if let Some(OpenError::Failed { failure, .. }) = &mut self.last
            && matches!(failure, QueueFailure::Bounce { .. })
        {
            *failure = QueueFailure::Retry(failure.while_waiting());
        }
    }

    /// Whether every host tried so far has refused permanently.
    fn all_refuse(&self) -> bool {
        match &self.last {
            Some(OpenError::Failed { failure, .. }) => {
                matches!(failure, QueueFailure::Bounce { .. })
            }
            Some(OpenError::Throttled { .. } | OpenError::NoRoute { .. }) => false,
            None => true,
        }
    }

    /// When to try again, if a host or the source addresses are at their limits.
    fn held_until(&self) -> Option<Instant> {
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

    /// Records that no source address can be used. `limited` is the host's MX preference if the
    /// host has its own limits.
    fn no_source_error(
        &mut self,
        session: &SessionContext,
        transcript: &Transcript,
        limited: Option<u16>,
        why: NoSource,
    ) {
        if let (Some(preference), NoSource::Throttled(until)) = (limited, &why) {
            let HostAtLimit { preference: best, until: first } =
                self.full.unwrap_or(HostAtLimit { preference, until: *until });
            let (preference, until) = (preference.min(best), first.min(*until));
            self.full = Some(HostAtLimit { preference, until });
            return;
        }
        let is_open = self.hosts.is_empty() || self.all_refuse();
        if let Some(why) = no_source_error(session, transcript, why, is_open) {
            self.last = Some(why);
        }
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
                    Some(refusal) => QueueFailure::Retry(refusal),
                    None => deferred(Status(4, 4, 1), "all hosts are unavailable for now"),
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

/// Converts the lack of a usable source address to an error. If no address is available at all, the
/// queue is deferred until one is.
///
/// `is_open` is true if no earlier host has failed temporarily. If it is false and the addresses
/// are only at their limits, this returns `None`, because the earlier host's failure is more
/// informative.
fn no_source_error(
    session: &SessionContext,
    transcript: &Transcript,
    why: NoSource,
    is_open: bool,
) -> Option<OpenError> {
    let reason = match why {
        NoSource::Throttled(until) => {
            return is_open.then_some(OpenError::Throttled { until });
        }
        NoSource::Unavailable(reason) => reason,
    };
    transcript.write(LineKind::Connection, &reason);
    session.shared.observer.status.event(
        &session.queue,
        EventKind::Queue,
        Timestamp::now(),
        &reason,
    );
    let outcome = classify::local_outcome(Class::Deferred, Status(4, 4, 0), reason);
    session.shared.schedule.no_source.put(&session.queue, &outcome);
    Some(last_host_error(QueueFailure::NoSource(outcome), Box::new(smtp_path())))
}

pub(crate) fn smtp_path() -> DeliveryPath {
    DeliveryPath { dlv_type: "smtp", ..DeliveryPath::default() }
}

/// Returns the queue's source addresses and candidate hosts.
async fn plan<'a>(
    session: &'a SessionContext,
    transcript: &'a Transcript,
    purpose: Requirements<'a>,
) -> Result<(Vec<SourceHost>, Vec<Candidate>, LateHosts<'a>), OpenError> {
    let Some(sources) = plan::sources(&session.config, &session.queue.vmta) else {
        let failure = deferred(Status(4, 3, 5), "no such virtual MTA");
        return Err(last_host_error(failure, Box::new(smtp_path())));
    };
    let sources = sources.to_vec();
    let asker = session.policy_lookup(purpose.require);
    let domain = purpose.domain.unwrap_or(&session.queue.domain);
    match LateHosts::plan(session, transcript, purpose).await {
        Ok((mut candidates, late)) => {
            if let Some(domain) = purpose.domain {
                rollup::attach_domain_policy(session, domain, &mut candidates).await;
            }
            for Candidate { host, address, preference, .. } in &candidates {
                let text = format!("resolved {domain}: {preference} {host} {address}");
                transcript.write(LineKind::Resolution, &text);
            }
            Ok((sources, candidates, late))
        }
        Err(plan::NoRoute { error, is_unanswered }) => {
            let text = format!("cannot resolve {domain}: {error}");
            transcript.write(LineKind::Resolution, &text);
            session.shared.observer.status.event(
                &session.queue,
                EventKind::Queue,
                Timestamp::now(),
                &text,
            );
            // A temporary DNS error may be a DNSSEC validation failure, which would not affect
            // messages that do not need DNSSEC.
            let by_domain = is_unanswered && asker.needs_dnssec();
            let mut path = Box::new(smtp_path());
            path.source_ip = sources
                .first()
                .map_or_else(|| "0.0.0.0".to_owned(), |source| source.address.to_string());
            if by_domain {
                path.situation =
                    Some(dnssec_failed(session, domain, asker.situation(), &error.to_string()));
            }
            let failure = classify::route(&error, &session.settings);
            Err(OpenError::NoRoute { failure, path, by_domain })
        }
    }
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
