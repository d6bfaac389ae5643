//! Sessions of a rollup queue, which holds mail for many domains. A connection is opened for the
//! domain of its first message. It also carries mail for other domains if the host is one of their
//! MX hosts and satisfies their TLS policy.
//!
//! A problem with one domain does not block the others: only its own messages are deferred or
//! bounced.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::QueueName;
use convoy_config::model::rollups::Rollup;
use convoy_dns::mx_cache::{MX_CACHE_TTL, MxLookupFailure, routed_by};
use convoy_dns::mx_route::{Candidate, RouteError, literal};
use convoy_message::RequireTls;
use convoy_state::model::OpenRecipient;
use convoy_tls::policy::{PolicyInput, RequiredVerification};
use futures_util::future::join_all;
use tokio::sync::mpsc;

use super::connect::hosts::{self, OpenError, Requirements, SmtpConnection};
use super::send::prepare::{LoadedBatch, load};
use super::send::transfer::{NextStep, TransferResult};
use super::send::{no_attempt, requiretls};
use super::{SessionContext, SessionEnd, serve};
use crate::bulk::scan::move_report;
use crate::destination::cursor::Batch;
use crate::messages::{BatchEnd, SessionEvent};
use crate::outcome::classify::{self, QueueFailure};
use crate::store::commit::commit_reports;
use crate::tls::policy_lookup::HostTlsPolicy;

/// Maximum number of domains cached per connection.
const DOMAINS_MAX: usize = 1000;

/// The domains whose mail a connection may carry, each with its TLS policy inputs and the entry's
/// expiry time.
#[derive(Default)]
pub(super) struct ServedDomains(HashMap<String, (PolicyInput, Instant)>);

impl ServedDomains {
    fn get(&self, domain: &str) -> Option<PolicyInput> {
        let (situation, until) = self.0.get(domain)?;
        (monotonic() < *until).then_some(*situation)
    }

    fn put(&mut self, domain: &str, situation: PolicyInput) {
        if self.0.len() >= DOMAINS_MAX {
            self.0.clear();
        }
        self.0.insert(domain.to_owned(), (situation, monotonic() + MX_CACHE_TTL));
    }
}

impl SmtpConnection {
    /// Records that the connection can carry the domain for which it was opened.
    pub(super) fn serves(&mut self, purpose: Requirements<'_>) {
        if let (Some(domain), Some(situation)) = (purpose.domain, self.path.situation)
            && purpose.require == RequireTls::Unasked
        {
            self.served.put(domain, situation);
        }
    }
}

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
    loop {
        let batch = tokio::select! {
            biased;
            () = session.shared.runtime.stopped() => None,
            () = session.permit.preempted() => None,
            batch = assignments.recv() => batch,
            () = session.stay_idle() => None,
        };
        let Some(batch) = batch else { return SessionEnd::Finished };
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
}

async fn first(session: &SessionContext, batch: &Batch, is_counted: &mut bool) -> FirstMessage {
    let mut loaded = match load(session, batch).await {
        Ok(loaded) => loaded,
        Err(result) => return FirstMessage::Done(result),
    };
    if let Some(result) = no_attempt::defer_if_unscheduled(session, batch, &loaded).await {
        return FirstMessage::Done(result);
    }
    if let Err(result) = move_out_of_rollup(session, batch, &mut loaded).await {
        return FirstMessage::Done(result);
    }
    let domain = domain_of(session, &loaded, &loaded.waiting[0]);
    if let Some(result) = defer_on_dns_failure(session, batch, &mut loaded, &domain).await {
        return FirstMessage::Done(result);
    }
    let purpose = Requirements {
        domain: Some(&domain),
        is_counted: std::mem::take(is_counted),
        ..Requirements::messages(loaded.stored.envelope.require_tls)
    };
    let opened = tokio::select! {
        opened = Box::pin(hosts::open(session, purpose)) => opened,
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
    if !failure.is_from_pattern() && !matches!(failure, QueueFailure::NoSource(_)) {
        // Defer this message even if the failure affects the whole queue, so that the next attempt
        // starts with another domain.
        keep_only(session, &mut loaded, &domain);
        let result = requiretls::report_unreachable(session, batch, &loaded, &path, &failure).await;
        let result = not_tried_if_partial(result, &loaded);
        // The failure affects only this message if it came from its domain's route or TLS policy,
        // or from its sender's TLS requirement. A bounce is not extended to the whole queue either:
        // it cannot be undone, and other domains may have different hosts, so they get their own
        // attempts.
        let bounces = matches!(failure, QueueFailure::Bounce { .. });
        let is_alone = is_by_domain
            || purpose.require != RequireTls::Unasked
            || (bounces && session.settings.smtp_hosts.is_empty());
        let Some(hosts) = hosts.filter(|_| !is_alone && result != BatchEnd::Lost) else {
            return FirstMessage::Done(result);
        };
        if is_domain_specific(session, &failure, &hosts) {
            let is_known = hosts.is_empty();
            skip(session, &failure, hosts).await;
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

/// Whether the failure of unresponsive hosts affects only this domain and not the whole rollup.
/// That is so if the rollup's domains may have different hosts, because the rollup matches hosts by
/// pattern. If `hosts` is empty, no host was tried and the failure is a skipped host's earlier
/// refusal.
fn is_domain_specific(
    session: &SessionContext,
    failure: &QueueFailure,
    hosts: &[SocketAddr],
) -> bool {
    let rollup = session.config.rollups.named(&session.queue.domain);
    let are_same =
        rollup.is_some_and(Rollup::has_same_hosts) || !session.settings.smtp_hosts.is_empty();
    !are_same && (hosts.is_empty() || failure.outcome().reply.is_empty())
}

/// Asks the destination to skip failed hosts that serve only some of the rollup's domains.
pub(super) async fn skip(session: &SessionContext, failure: &QueueFailure, hosts: Vec<SocketAddr>) {
    if session.is_rollup && !hosts.is_empty() && is_domain_specific(session, failure, &hosts) {
        session.notify(SessionEvent::Unreachable(hosts)).await;
    }
}

/// Changes the result to `NotTried` if some recipients were left out, since they are still due.
fn not_tried_if_partial(result: BatchEnd, loaded: &LoadedBatch) -> BatchEnd {
    if loaded.is_partial && result != BatchEnd::Lost { BatchEnd::NotTried } else { result }
}

/// The domain whose MX hosts are used to reach a recipient.
fn domain_of(session: &SessionContext, loaded: &LoadedBatch, waiting: &OpenRecipient) -> String {
    let address = &loaded.stored.recipient(waiting.recipient).address;
    routed_by(&session.config, &address.domain_key(), &session.queue.vmta)
}

/// In a rollup queue, the domain whose MX hosts are used to reach the first recipient.
pub(super) fn first_domain(session: &SessionContext, loaded: &LoadedBatch) -> Option<String> {
    let first = loaded.waiting.first().filter(|_| session.is_rollup)?;
    Some(domain_of(session, loaded, first))
}

/// In a rollup queue, leaves out the recipients that a connection for [`first_domain`] may not
/// serve.
pub(super) fn keep_first_domain(session: &SessionContext, loaded: &mut LoadedBatch) {
    if let Some(domain) = first_domain(session, loaded) {
        keep_only(session, loaded, &domain);
    }
}

/// Removes the recipients of all other domains from the loaded message.
fn keep_only(session: &SessionContext, loaded: &mut LoadedBatch, domain: &str) {
    let waiting = std::mem::take(&mut loaded.waiting);
    let (kept, others): (Vec<_>, Vec<_>) =
        waiting.into_iter().partition(|waiting| domain_of(session, loaded, waiting) == domain);
    loaded.waiting = kept;
    loaded.is_partial |= !others.is_empty();
}

/// Defers mail for a domain whose name servers do not respond, since a route lookup would query
/// them again and block the messages behind it. Returns `None` if they respond or no lookup is
/// needed.
async fn defer_on_dns_failure(
    session: &SessionContext,
    batch: &Batch,
    loaded: &mut LoadedBatch,
    domain: &str,
) -> Option<BatchEnd> {
    if !session.settings.smtp_hosts.is_empty() || literal(domain).is_some() {
        return None;
    }
    let MxLookupFailure { reason, .. } =
        session.shared.routing.mx_cache.answer(domain).await.err()?;
    keep_only(session, loaded, domain);
    let failure = classify::route(&RouteError::Temporary(reason), &session.settings);
    let result =
        requiretls::report_unreachable(session, batch, loaded, &hosts::smtp_path(), &failure).await;
    Some(not_tried_if_partial(result, loaded))
}

/// Moves recipients whose domain is not, or no longer, in the rollup to their own queues.
/// Recipients stay while their MX lookup fails.
async fn move_out_of_rollup(
    session: &SessionContext,
    batch: &Batch,
    loaded: &mut LoadedBatch,
) -> Result<(), BatchEnd> {
    let vmta = &session.queue.vmta;
    // Use the current configuration. With the session's older one, the other queue could move the
    // mail straight back.
    let config = session.shared.config.load_full();
    let key =
        |waiting: &OpenRecipient| loaded.stored.recipient(waiting.recipient).address.domain_key();
    let domains: BTreeSet<String> = loaded.waiting.iter().map(key).collect();
    // Resolve all domains concurrently, since each lookup may be slow.
    let home = |domain: String| {
        let (mx_cache, config) = (&session.shared.routing.mx_cache, &config);
        async move {
            let home = mx_cache.home(config, &domain, vmta).await;
            (domain, home)
        }
    };
    let homes = join_all(domains.into_iter().map(home)).await.into_iter();
    let leaving: HashMap<String, QueueName> = homes
        .filter_map(|(domain, home)| Some((domain, home.ok()?)))
        .filter(|(_, home)| *home != session.queue.domain)
        .map(|(domain, home)| (domain, QueueName { domain: home, vmta: vmta.clone() }))
        .collect();
    if leaving.is_empty() {
        return Ok(());
    }
    let (gone, stay): (Vec<_>, Vec<_>) = std::mem::take(&mut loaded.waiting)
        .into_iter()
        .partition(|waiting| leaving.contains_key(&key(waiting)));
    loaded.waiting = stay;
    let next = |waiting: &OpenRecipient| (leaving[&key(waiting)].clone(), waiting.due);
    let report = move_report(&session.queue, loaded.stored.locator, &gone, next);
    if !commit_reports(&session.shared.store, batch.term, vec![report]).await {
        return Err(BatchEnd::Lost);
    }
    if loaded.waiting.is_empty() { Err(BatchEnd::Reported { later: None }) } else { Ok(()) }
}

/// Charges the first message to the limits of the source address that was chosen for it. Returns
/// `None` if the message must wait for them.
pub(super) async fn admit(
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

/// Charges a message to the limits of a source address. Returns false if they do not allow it now.
pub(super) fn charge_source(
    session: &SessionContext,
    source: Option<IpAddr>,
    batch: &mut Batch,
) -> bool {
    let Some(source) = source else { return true };
    let (of_source, limits) = (session.source_limits(), &session.shared.limits);
    let now = monotonic();
    let volume = limits.charge(of_source.volumes(source), batch.size_bytes, now);
    let Ok(volume) = volume else { return false };
    let count = u32::try_from(batch.claim.recipients.len()).unwrap_or(u32::MAX);
    if limits.spend(&of_source.messages(source), count, now).is_err() {
        return false;
    }
    batch.volumes.extend(volume);
    true
}

/// Ensures that the connection can carry a message, reconnecting if necessary. Recipients that it
/// cannot serve are left out.
///
/// # Errors
///
/// Returns the result of the batch if the message cannot be sent now.
pub(super) async fn ensure_connection(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: &mut Batch,
    loaded: &mut LoadedBatch,
) -> Result<(), TransferResult> {
    let ready = |result| TransferResult { result, after: NextStep::Ready };
    move_out_of_rollup(session, batch, loaded).await.map_err(ready)?;
    let require = loaded.stored.envelope.require_tls;
    let domain = domain_of(session, loaded, &loaded.waiting[0]);
    let carries = link.protection.carries(require).is_ok();
    if carries && is_served(session, link, &domain, require).await {
        for waiting in std::mem::take(&mut loaded.waiting) {
            let other = domain_of(session, loaded, &waiting);
            if other == domain || is_served(session, link, &other, require).await {
                loaded.waiting.push(waiting);
            } else {
                loaded.is_partial = true;
            }
        }
    } else {
        if let Some(result) = defer_on_dns_failure(session, batch, loaded, &domain).await {
            return Err(ready(result));
        }
        keep_only(session, loaded, &domain);
        let purpose = Requirements { domain: Some(&domain), ..Requirements::messages(require) };
        let before = link.source;
        let moved = requiretls::reconnect(session, link, batch, loaded, purpose).await;
        moved.map_err(|end| TransferResult {
            result: not_tried_if_partial(end.result, loaded),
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

/// Returns the message if the connection is already known to serve all of its recipients, so that
/// it can be prefetched.
pub(super) fn if_known_served(
    session: &SessionContext,
    link: &SmtpConnection,
    mut loaded: LoadedBatch,
) -> Option<LoadedBatch> {
    if !session.is_rollup {
        return Some(loaded);
    }
    let known = |waiting: &OpenRecipient| link.served.get(&domain_of(session, &loaded, waiting));
    let situations: Option<Vec<PolicyInput>> = loaded.waiting.iter().map(known).collect();
    loaded.situation = situations?.first().copied();
    (loaded.stored.envelope.require_tls != RequireTls::Required).then_some(loaded)
}

/// Whether the open connection can carry mail for `domain`.
async fn is_served(
    session: &SessionContext,
    link: &mut SmtpConnection,
    domain: &str,
    require: RequireTls,
) -> bool {
    // REQUIRETLS has stricter routing requirements, so it cannot use the cache.
    if require != RequireTls::Required && link.served.get(domain).is_some() {
        return true;
    }
    let (name, address) = (link.host_name.clone(), link.host);
    let candidate = as_mx_candidate(session, &name, address, domain).await;
    let Some(candidate) = candidate else { return false };
    if require == RequireTls::NotRequired {
        return true;
    }
    let situation =
        HostTlsPolicy::look_up(session.policy_lookup(require), &candidate).await.situation;
    // A certificate verified for one host name does not authenticate another name.
    let is_named = candidate.host == name;
    let fits = situation.accepts(link.proof)
        && (is_named || situation.rule().demand == RequiredVerification::Nothing);
    if fits && require == RequireTls::Unasked {
        link.served.put(domain, situation);
    }
    fits
}

/// The connected host as a routing candidate for `domain`, or `None` if it is not one of the
/// domain's MX hosts.
async fn as_mx_candidate(
    session: &SessionContext,
    name: &str,
    address: SocketAddr,
    domain: &str,
) -> Option<Candidate> {
    let candidate = |host: &str, domain: Option<&str>| Candidate {
        host: host.to_owned(),
        address,
        preference: 0,
        domain: domain.map(str::to_owned),
    };
    let mx_hosts = session.shared.routing.mx_cache.of(domain).await.ok()?;
    if mx_hosts.iter().any(|mx| mx.host == name) {
        return Some(candidate(name, Some(domain)));
    }
    if !session.settings.smtp_hosts.is_empty() {
        return Some(candidate(name, None));
    }
    if !session.config.rollups.named(&session.queue.domain)?.by_ip {
        return None;
    }
    for mx in mx_hosts.iter() {
        let addresses =
            session.shared.routing.resolver.addresses(mx.host.clone()).await.unwrap_or_default();
        if addresses.contains(&address.ip()) {
            return Some(candidate(&mx.host, Some(domain)));
        }
    }
    None
}

/// Applies the domain's TLS policy to hosts from `smtp-hosts` if they are among its MX hosts, or if
/// the MX lookup fails.
pub(super) async fn attach_domain_policy(
    session: &SessionContext,
    domain: &str,
    candidates: &mut [Candidate],
) {
    if session.settings.smtp_hosts.is_empty() {
        return;
    }
    let mx_hosts = session.shared.routing.mx_cache.of(domain).await;
    let is_one = |host: &str| {
        mx_hosts.as_ref().map_or(true, |mx_hosts| mx_hosts.iter().any(|mx| mx.host == host))
    };
    for candidate in candidates.iter_mut().filter(|candidate| is_one(&candidate.host)) {
        candidate.domain.get_or_insert_with(|| domain.to_owned());
    }
}
