//! Opens an SMTP session for a queue: plans the route, then tries its hosts in order.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp};
use convoy_config::settings::{BounceUponNoMx, SourceHost};
use convoy_dns::DnsError;
use convoy_dns::mx_route::{Candidate, RouteError};
use convoy_message::{Class, Outcome, RequireTls, Status};
use convoy_smtp::client::Event;
use convoy_state::activity::EventKind;
use convoy_tls::policy::{Proof, Protection};
use tokio::sync::watch;

use super::host::{Ended, Host};
use super::source_ip::{Choice, NoSource, system_choice};
use super::tls_skip::{refusal, unanswered};
use crate::limits::{Bound, OfHost};
use crate::messages::SessionEvent;
use crate::observe::trace::{About, Dialogue};
use crate::outcome::classify::{self, QueueFailure};
use crate::outcome::record::Path;
use crate::route::connection::Driver;
use crate::route::plan;
use crate::session::Spec;
use crate::session::rollup::{self, Served};
use crate::tls::policy_lookup::Assessment;

/// How long mail for an unknown virtual MTA is kept before it bounces. The node that accepted it
/// may have received a new configuration first.
const NEWS_MAX: Duration = Duration::from_secs(600);

/// An open SMTP connection that is ready to send messages.
pub(crate) struct Link {
    pub(crate) driver: Driver,
    /// `name (address)` of the server.
    pub(crate) mta: String,
    /// The server's host name, in lower case.
    pub(crate) exchanger: String,
    /// How far the server has been authenticated.
    pub(crate) proof: Proof,
    /// The rollup domains whose mail this connection is known to be able to carry.
    pub(crate) served: Served,
    pub(crate) host: SocketAddr,
    /// The source address, if one was chosen explicitly.
    pub(crate) source: Option<IpAddr>,
    /// The per-source and per-host limits under which the connection holds a slot.
    pub(crate) places: Vec<Bound>,
    /// The actual local address, whether it was chosen explicitly or by the system.
    pub(crate) local: Option<IpAddr>,
    /// The connection details, shared with all results that are still being committed.
    pub(crate) path: Arc<Path>,
    /// The security properties that decide which messages the connection may carry.
    pub(crate) protection: Protection,
    /// The number of transactions that ended with a reply.
    pub(crate) transfers: u32,
    /// The number of transactions started.
    pub(crate) messages: u32,
    /// The number of recipients rejected.
    pub(crate) errors: u32,
    /// For a tunnelled connection, becomes true when the tunnel's node is about to stop.
    pub(crate) leaving: Option<watch::Receiver<bool>>,
}

impl Link {
    /// Whether the node through which the connection is tunnelled is about to stop.
    pub(crate) fn must_leave(&self) -> bool {
        self.leaving.as_ref().is_some_and(|leaving| *leaving.borrow())
    }

    /// Sends QUIT if the protocol state allows it.
    pub(crate) async fn leave(&mut self) {
        if self.driver.client.may_quit() {
            self.driver.quit().await;
        }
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
pub(crate) enum Unopened {
    Failed {
        failure: QueueFailure,
        path: Box<Path>,
        /// Whether the recipient domain's TLS policy caused the failure. Messages with
        /// `TLS-Required: no` may still be sent.
        by_domain: bool,
        /// The hosts that were tried.
        hosts: Vec<SocketAddr>,
    },
    /// The route lookup failed, or the domain has no route.
    Astray {
        failure: QueueFailure,
        path: Box<Path>,
        /// Whether the lookup may have failed only because the TLS policy requires DNSSEC.
        by_domain: bool,
    },
    /// All source addresses, or a host that could still be tried, are at their limits until this
    /// time.
    Held { until: Instant },
}

impl Unopened {
    /// Whether the recipient domain's TLS policy is the only obstacle.
    pub(crate) const fn is_by_domain(&self) -> bool {
        match self {
            Self::Failed { by_domain, .. } | Self::Astray { by_domain, .. } => *by_domain,
            Self::Held { .. } => false,
        }
    }
}

/// The requirements for a new connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Purpose<'a> {
    /// The sender's TLS requirement.
    pub(crate) require: RequireTls,
    /// In a rollup queue, the domain whose mail the connection must carry.
    pub(crate) domain: Option<&'a str>,
    /// Whether the destination has already charged the connection to the rate limits, which it does
    /// once per session.
    pub(crate) is_counted: bool,
}

impl Purpose<'_> {
    /// A session's first connection, for any message of the queue.
    pub(crate) const QUEUE: Self =
        Self { require: RequireTls::Unasked, domain: None, is_counted: true };

    /// An additional connection of a session, for messages with the given TLS requirement.
    pub(crate) const fn messages(require: RequireTls) -> Self {
        Self { require, domain: None, is_counted: false }
    }
}

/// A locally generated temporary failure.
pub(crate) fn deferred(status: Status, reason: impl Into<String>) -> QueueFailure {
    QueueFailure::Retry(classify::own(Class::Deferred, status, reason))
}

/// Tries the queue's hosts in order. Returns the open connection and the hosts that failed before
/// it.
pub(crate) async fn open(
    spec: &Spec,
    purpose: Purpose<'_>,
) -> Result<(Link, Vec<SocketAddr>), Unopened> {
    let number = spec.env.connection_number();
    let dialogue = Arc::new(Dialogue::new(&spec.env.traces, &spec.queue, &spec.settings, number));
    dialogue.say(About::Connection, &format!("starting {}", spec.queue));
    let mut why = match first_open(spec, &dialogue, purpose).await {
        Ok(opened) => return Ok(opened),
        Err(why) => why,
    };
    if let Unopened::Failed { failure, .. } = &mut why {
        limit_without_mx(spec, purpose, failure).await;
    }
    dialogue.say(About::Connection, &format!("done {}", spec.queue));
    Err(why)
}

/// If the domain has no MX records and its implicit MX is unreachable, limits the wait to the time
/// given by `bounce-upon-no-mx`.
async fn limit_without_mx(spec: &Spec, purpose: Purpose<'_>, failure: &mut QueueFailure) {
    let BounceUponNoMx::After(after) = spec.settings.bounce_upon_no_mx else { return };
    let QueueFailure::Retry(outcome) = failure else { return };
    let domain = purpose.domain.unwrap_or(&spec.queue.domain).to_owned();
    let resolver = spec.asker(purpose.require).resolver();
    if spec.settings.smtp_hosts.is_empty()
        && matches!(resolver.mx(domain).await, Err(DnsError::NoRecords))
    {
        (outcome.class, outcome.status.0) = (Class::Bounced, 5);
        *failure = QueueFailure::Bounce { outcome: outcome.clone(), after };
    }
}

async fn first_open(
    spec: &Spec,
    dialogue: &Arc<Dialogue>,
    purpose: Purpose<'_>,
) -> Result<(Link, Vec<SocketAddr>), Unopened> {
    let Purpose { require, mut is_counted, .. } = purpose;
    let (sources, mut candidates) = plan(spec, dialogue, purpose).await?;
    if sources.is_empty() {
        keep_reachable(&mut candidates, |to| system_choice(to).is_some());
    }
    let planned = candidates.len();
    let mut said = None;
    candidates.retain(|candidate| {
        let skipped = spec.skipped.iter().find(|(host, _)| *host == candidate.address);
        if let Some((_, Some(refusal))) = skipped {
            said = Some(refusal.clone());
        }
        skipped.is_none()
    });
    let some_failed = candidates.len() < planned;
    take_turns(&mut candidates, spec.settings.mx_connection_attempts, spec.failures);
    // If all hosts in this attempt refuse all mail, the untried ones are assumed to as well. That
    // does not hold for REQUIRETLS, which untried hosts may support.
    let some_left = require == RequireTls::Required && candidates.len() < planned;
    let some_skipped = some_failed || some_left;
    let mut tried = Tried { some_skipped, refusal: said, ..Tried::default() };
    let turn = spec.env.turn(&spec.queue.vmta);
    for candidate in candidates {
        if tried.is_full_before(&candidate) {
            break;
        }
        let assessment = Assessment::of(spec.asker(require), &candidate).await;
        if let Some(refusal) = refusal(&assessment, spec, &candidate, dialogue) {
            if tried.failed(candidate.address, refusal) {
                return Err(tried.end());
            }
            continue;
        }
        let of_host = OfHost::new(&spec.config, &candidate.host, candidate.address.ip());
        let limited = of_host.any().then_some(candidate.preference);
        let to = (candidate.address, of_host);
        let choice = match Choice::of(spec, &sources, to, turn, is_counted).await {
            Ok(choice) => choice,
            Err(why) => {
                tried.unsourced(spec, dialogue, limited, why);
                continue;
            }
        };
        is_counted = false;
        let mut host = Host::new(spec, candidate, choice, dialogue, assessment);
        let opened = host.open().await;
        spec.env.tls_log.opened(&spec.queue.domain, &host.observed, opened.is_ok());
        match opened {
            Ok(link) => return Ok((link, tried.hosts)),
            Err(Ended::NoSource(why)) => tried.unsourced(spec, dialogue, limited, why),
            Err(Ended::Failed(failed)) => {
                let address = host.give_up(&failed);
                if tried.failed(address, failed) {
                    return Err(tried.end());
                }
            }
        }
    }
    let Some(until) = tried.held_until() else { return Err(tried.end()) };
    if is_counted {
        // No connection was attempted and the session will be retried soon, so refund the charge.
        spec.env.limits.unspend(&spec.counted, 1);
    }
    // A host at its limit is retried soon, whereas failed hosts are skipped for longer. In a rollup
    // queue they are not skipped, since they may work for other domains.
    if !spec.is_shared && !tried.hosts.is_empty() {
        spec.tell(SessionEvent::Unreachable(tried.hosts)).await;
    }
    Err(Unopened::Held { until })
}

/// Drops addresses to which the system has no route (often IPv6), provided that others remain.
/// Otherwise they would keep mail deferred that all reachable hosts reject.
fn keep_reachable(candidates: &mut Vec<Candidate>, has_way: impl Fn(SocketAddr) -> bool) {
    let has = |is_ipv4| candidates.iter().any(|one| one.address.is_ipv4() == is_ipv4);
    if !has(true) || !has(false) {
        return;
    }
    let reachable = candidates.iter().filter(|one| has_way(one.address));
    let reachable: Vec<_> = reachable.cloned().collect();
    if !reachable.is_empty() {
        *candidates = reachable;
    }
}

/// Limits the number of hosts in one attempt. After each failure the next attempt continues with
/// the hosts that were left out, so that all are eventually tried (RFC 5321 5.1).
fn take_turns(candidates: &mut Vec<Candidate>, most: Option<u32>, failures: u32) {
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
pub(crate) struct Failed {
    pub(crate) failure: QueueFailure,
    pub(crate) path: Box<Path>,
    /// Whether the recipient domain's TLS policy caused the failure.
    pub(crate) by_domain: bool,
}

/// A host that is at its connection limit.
#[derive(Clone, Copy)]
struct Full {
    preference: u16,
    /// When to check the host again.
    until: Instant,
}

/// The accumulated results of the hosts tried so far.
#[derive(Default)]
struct Tried {
    /// Whether some hosts were skipped and may work later.
    some_skipped: bool,
    /// The earlier refusal of one of the skipped hosts.
    refusal: Option<Outcome>,
    hosts: Vec<SocketAddr>,
    last: Option<Unopened>,
    by_domain: bool,
    full: Option<Full>,
}

impl Tried {
    /// Records a failed host. Returns true if no further host should be tried.
    fn failed(&mut self, host: SocketAddr, failed: Failed) -> bool {
        let Failed { failure, path, by_domain } = failed;
        self.hosts.push(host);
        self.by_domain |= by_domain;
        let is_ordered = failure.is_ordered();
        let bounces = matches!(failure, QueueFailure::Bounce { .. });
        // A permanent refusal by one host is not final: another may accept the mail, now or later
        // (RFC 5321 5.1, RFC 8689 4.2.1).
        if !bounces || self.all_refuse() {
            let waits = bounces && self.some_skipped;
            let failure =
                if waits { QueueFailure::Retry(failure.while_waiting()) } else { failure };
            self.last = Some(failed_at_last(failure, path));
        }
        is_ordered
    }

    /// Whether every host tried so far has refused permanently.
    fn all_refuse(&self) -> bool {
        match &self.last {
            Some(Unopened::Failed { failure, .. }) => {
                matches!(failure, QueueFailure::Bounce { .. })
            }
            Some(Unopened::Held { .. } | Unopened::Astray { .. }) => false,
            None => true,
        }
    }

    /// When to try again, if a host or the source addresses are at their limits.
    fn held_until(&self) -> Option<Instant> {
        match (&self.full, &self.last) {
            (Some(Full { until, .. }), _) | (None, Some(Unopened::Held { until })) => Some(*until),
            (None, Some(Unopened::Failed { .. } | Unopened::Astray { .. }) | None) => None,
        }
    }

    /// Whether a more preferred host is at its connection limit. The session then waits for it,
    /// since less preferred hosts are only for failover.
    fn is_full_before(&self, candidate: &Candidate) -> bool {
        self.full.is_some_and(|full| full.preference < candidate.preference)
    }

    /// Records that no source address can be used. `limited` is the host's MX preference if the
    /// host has its own limits.
    fn unsourced(&mut self, spec: &Spec, dialogue: &Dialogue, limited: Option<u16>, why: NoSource) {
        if let (Some(preference), NoSource::Held(until)) = (limited, &why) {
            let Full { preference: best, until: first } =
                self.full.unwrap_or(Full { preference, until: *until });
            let (preference, until) = (preference.min(best), first.min(*until));
            self.full = Some(Full { preference, until });
            return;
        }
        let is_open = self.hosts.is_empty() || self.all_refuse();
        if let Some(why) = unsourced(spec, dialogue, why, is_open) {
            self.last = Some(why);
        }
    }

    fn end(self) -> Unopened {
        match self.last {
            Some(Unopened::Failed { failure, path, .. }) => {
                let (by_domain, hosts) = (self.by_domain, self.hosts);
                Unopened::Failed { failure, path, by_domain, hosts }
            }
            Some(other @ (Unopened::Held { .. } | Unopened::Astray { .. })) => other,
            None => {
                let failure = match self.refusal {
                    Some(refusal) => QueueFailure::Retry(refusal),
                    None => deferred(Status(4, 4, 1), "all hosts are unavailable for now"),
                };
                failed_at_last(failure, Box::new(smtp_path()))
            }
        }
    }
}

/// Wraps the failure of the last host. The details of the other hosts are filled in at the end.
const fn failed_at_last(failure: QueueFailure, path: Box<Path>) -> Unopened {
    Unopened::Failed { failure, path, by_domain: false, hosts: Vec::new() }
}

/// Handles the lack of a usable source address, which defers the queue until one is available. A
/// limit is ignored (`None`) unless `is_open`, since another host has then given a more informative
/// failure.
fn unsourced(spec: &Spec, dialogue: &Dialogue, why: NoSource, is_open: bool) -> Option<Unopened> {
    let reason = match why {
        NoSource::Held(until) => {
            return is_open.then_some(Unopened::Held { until });
        }
        NoSource::Nowhere(reason) => reason,
    };
    dialogue.say(About::Connection, &reason);
    spec.env.board.event(&spec.queue, EventKind::Queue, Timestamp::now(), &reason);
    let outcome = classify::own(Class::Deferred, Status(4, 4, 0), reason);
    spec.env.stranded.put(&spec.queue, &outcome);
    Some(failed_at_last(QueueFailure::NoSource(outcome), Box::new(smtp_path())))
}

pub(crate) fn smtp_path() -> Path {
    Path { dlv_type: "smtp", ..Path::default() }
}

/// Returns the queue's source addresses and candidate hosts.
async fn plan(
    spec: &Spec,
    dialogue: &Dialogue,
    purpose: Purpose<'_>,
) -> Result<(Vec<SourceHost>, Vec<Candidate>), Unopened> {
    let Some(sources) = plan::sources(&spec.config, &spec.queue.vmta) else {
        let outcome = classify::own(Class::Bounced, Status(5, 3, 5), "no such virtual MTA");
        let failure = QueueFailure::Bounce { outcome, after: NEWS_MAX };
        return Err(failed_at_last(failure, Box::new(smtp_path())));
    };
    let sources = sources.to_vec();
    let asker = spec.asker(purpose.require);
    let resolver = asker.resolver();
    let domain = purpose.domain.unwrap_or(&spec.queue.domain);
    let plan = plan::plan(resolver, &spec.config, &spec.settings, domain, &sources).await;
    match plan {
        Ok(mut candidates) => {
            if let Some(domain) = purpose.domain {
                rollup::vouch(spec, domain, &mut candidates).await;
            }
            for Candidate { host, address, preference, .. } in &candidates {
                let text = format!("resolved {domain}: {preference} {host} {address}");
                dialogue.say(About::Resolution, &text);
            }
            Ok((sources, candidates))
        }
        Err(error) => {
            let text = format!("cannot resolve {domain}: {error}");
            dialogue.say(About::Resolution, &text);
            spec.env.board.event(&spec.queue, EventKind::Queue, Timestamp::now(), &text);
            // A temporary DNS error may be a DNSSEC validation failure, which would not affect
            // messages that do not need DNSSEC.
            let unproved = matches!(error, RouteError::Temporary(_));
            let by_domain = unproved && asker.asks_dnssec();
            let mut path = Box::new(smtp_path());
            path.source_ip = sources
                .first()
                .map_or_else(|| "0.0.0.0".to_owned(), |source| source.address.to_string());
            if by_domain {
                path.situation =
                    Some(unanswered(spec, domain, asker.situation(), &error.to_string()));
            }
            let failure = classify::route(&error, &spec.settings);
            Err(Unopened::Astray { failure, path, by_domain })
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
            take_turns(&mut left, most, failures);
            let left: Vec<u16> = left.iter().map(|candidate| candidate.preference).collect();
            assert_eq!(left, expected, "{most:?} of {count} hosts after {failures} failures");
        }
    }
}
