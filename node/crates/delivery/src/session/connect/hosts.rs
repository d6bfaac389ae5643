//! From a queue's name to a session that takes messages: the route, and its hosts one by one.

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

/// So long mail waits for a virtual MTA that is not known here. The node that took it may have heard of
/// a new one earlier.
const NEWS_MAX: Duration = Duration::from_secs(600);

/// An open session.
pub(crate) struct Link {
    pub(crate) driver: Driver,
    /// `name (address)` of the server.
    pub(crate) mta: String,
    /// The server's name, lower case.
    pub(crate) exchanger: String,
    /// What the server has proved.
    pub(crate) proof: Proof,
    /// Domains of a rollup whose mail it takes.
    pub(crate) served: Served,
    pub(crate) host: SocketAddr,
    /// Its local address, if it was chosen.
    pub(crate) source: Option<IpAddr>,
    /// Limits on its source address and its host under which it has a place.
    pub(crate) places: Vec<Bound>,
    /// The address that it has here, whoever chose it.
    pub(crate) local: Option<IpAddr>,
    /// Shared by all results that are on their way to the record.
    pub(crate) path: Arc<Path>,
    /// Which messages may go over it.
    pub(crate) protection: Protection,
    /// Transactions that ended with an answer.
    pub(crate) transfers: u32,
    /// Transactions begun.
    pub(crate) messages: u32,
    /// Recipients refused.
    pub(crate) errors: u32,
    /// Of a tunnel: becomes true when its node is about to stop.
    pub(crate) leaving: Option<watch::Receiver<bool>>,
}

impl Link {
    /// Is the node about to stop that the connection goes through?
    pub(crate) fn must_leave(&self) -> bool {
        self.leaving.as_ref().is_some_and(|leaving| *leaving.borrow())
    }

    /// Ends the connection, in order if that is possible.
    pub(crate) async fn leave(&mut self) {
        if self.driver.client.may_quit() {
            self.driver.quit().await;
        }
    }

    /// The next event, or none when the connection is to be left.
    pub(crate) async fn event_or_leave(&mut self) -> Option<Event> {
        let Some(leaving) = &mut self.leaving else { return Some(self.driver.event().await) };
        tokio::select! {
            event = self.driver.event() => Some(event),
            // A tunnel that is over says so by an event.
            Ok(_) = leaving.wait_for(|leaving| *leaving) => None,
            else => None,
        }
    }
}

/// No session could be opened.
#[derive(Debug)]
pub(crate) enum Unopened {
    Failed {
        failure: QueueFailure,
        path: Box<Path>,
        /// What the recipient's domain asks of encryption stood in the way: a message that sets it
        /// aside may go all the same.
        by_domain: bool,
        /// Hosts that were tried.
        hosts: Vec<SocketAddr>,
    },
    /// Nobody knows where the domain's mail goes, or it goes nowhere.
    Astray {
        failure: QueueFailure,
        path: Box<Path>,
        /// As above.
        by_domain: bool,
    },
    /// The limits of all source addresses, or of a host that could be tried, are reached until then.
    Held { until: Instant },
}

impl Unopened {
    /// Does only what the recipient's domain asks for stand in the way?
    pub(crate) const fn is_by_domain(&self) -> bool {
        match self {
            Self::Failed { by_domain, .. } | Self::Astray { by_domain, .. } => *by_domain,
            Self::Held { .. } => false,
        }
    }
}

/// What a connection is opened for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Purpose<'a> {
    /// What a sender asks of encryption.
    pub(crate) require: RequireTls,
    /// In the queue of a rollup, the domain whose mail it is to take.
    pub(crate) domain: Option<&'a str>,
    /// The destination has counted the connection. It does so once per session.
    pub(crate) is_counted: bool,
}

impl Purpose<'_> {
    /// All messages of the queue.
    pub(crate) const QUEUE: Self =
        Self { require: RequireTls::Unasked, domain: None, is_counted: true };

    /// Messages that ask for something, besides the connection that the session has, or had.
    pub(crate) const fn messages(require: RequireTls) -> Self {
        Self { require, domain: None, is_counted: false }
    }
}

/// A temporary failure in our own words.
pub(crate) fn deferred(status: Status, reason: impl Into<String>) -> QueueFailure {
    QueueFailure::Retry(classify::own(Class::Deferred, status, reason))
}

/// Tries the hosts of the queue one after the other. Gives the hosts that failed along with the
/// session.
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

/// Mail for a domain that has no mail exchangers, and does not answer itself, waits no longer than
/// `bounce-upon-no-mx` says.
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
    // When all of an attempt refuse everybody, the others will. What TLS they have says nothing of others.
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
        // It has connected to nobody, and looks again soon.
        spec.env.limits.unspend(&spec.counted, 1);
    }
    // One that has no room is looked at again soon; those that failed are left alone for longer. In the
    // queue of a rollup they may be fit for others.
    if !spec.is_shared && !tried.hosts.is_empty() {
        spec.tell(SessionEvent::Unreachable(tried.hosts)).await;
    }
    Err(Unopened::Held { until })
}

/// Leaves out addresses to which the system has no way, as those of IPv6 on many machines, if there are
/// others. No mail waits for them that all others refuse.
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

/// Leaves the hosts of one attempt, so many at most. After a failure the next one goes on with those that
/// were left out: each has its turn (RFC 5321 5.1).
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

/// How an attempt at one host ended.
pub(crate) struct Failed {
    pub(crate) failure: QueueFailure,
    pub(crate) path: Box<Path>,
    /// See [`Unopened::Failed`].
    pub(crate) by_domain: bool,
}

/// A host has as many connections as it may have.
#[derive(Clone, Copy)]
struct Full {
    preference: u16,
    /// It is looked at again then.
    until: Instant,
}

/// The hosts so far.
#[derive(Default)]
struct Tried {
    /// There are others that may do later.
    some_skipped: bool,
    /// What one of those said that are skipped.
    refusal: Option<Outcome>,
    hosts: Vec<SocketAddr>,
    last: Option<Unopened>,
    by_domain: bool,
    full: Option<Full>,
}

impl Tried {
    /// Notes a host that failed. Is it no use to try others?
    fn failed(&mut self, host: SocketAddr, failed: Failed) -> bool {
        let Failed { failure, path, by_domain } = failed;
        self.hosts.push(host);
        self.by_domain |= by_domain;
        let is_ordered = failure.is_ordered();
        let bounces = matches!(failure, QueueFailure::Bounce { .. });
        // What one host refuses for good another may take, also later (RFC 5321 5.1, RFC 8689 4.2.1).
        if !bounces || self.all_refuse() {
            let waits = bounces && self.some_skipped;
            let failure =
                if waits { QueueFailure::Retry(failure.while_waiting()) } else { failure };
            self.last = Some(failed_at_last(failure, path));
        }
        is_ordered
    }

    /// Has no host said anything so far but that it takes no mail at all?
    fn all_refuse(&self) -> bool {
        match &self.last {
            Some(Unopened::Failed { failure, .. }) => {
                matches!(failure, QueueFailure::Bounce { .. })
            }
            Some(Unopened::Held { .. } | Unopened::Astray { .. }) => false,
            None => true,
        }
    }

    /// When to look again, if a host or the source addresses have no room before.
    fn held_until(&self) -> Option<Instant> {
        match (&self.full, &self.last) {
            (Some(Full { until, .. }), _) | (None, Some(Unopened::Held { until })) => Some(*until),
            (None, Some(Unopened::Failed { .. } | Unopened::Astray { .. }) | None) => None,
        }
    }

    /// Has a better host no room just now? It is waited for: those behind it are for when it fails.
    fn is_full_before(&self, candidate: &Candidate) -> bool {
        self.full.is_some_and(|full| full.preference < candidate.preference)
    }

    /// Notes that no source address can be used. `limited` is the preference of a host that has limits of
    /// its own.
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

/// The failure of the last host; what the others did is added in the end.
const fn failed_at_last(failure: QueueFailure, path: Box<Path>) -> Unopened {
    Unopened::Failed { failure, path, by_domain: false, hosts: Vec::new() }
}

/// No source address can be used: the queue waits until that changes. None unless `is_open`: another
/// host has said more.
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

/// Source addresses and candidates.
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
            // Answers that do not validate are no answers, except to who does not ask.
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
    fn addresses_to_which_there_is_no_way_are_left_out_unless_there_are_no_others() {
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
            assert_eq!(left, expected, "{all:?} with a way to {is_reachable:?}");
        }
    }

    #[test]
    fn hosts_that_are_left_out_have_their_turn_in_the_next_attempt() {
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
            assert_eq!(left, expected, "{most:?} of {count} after {failures}");
        }
    }
}
