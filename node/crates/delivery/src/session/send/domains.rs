//! Sorts the recipients of a rollup queue's message by domain: those that the connection can carry,
//! those that must wait for another, and those that no longer belong to the rollup.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;

use convoy_base::id::QueueName;
use convoy_dns::mx_cache::{MxLookupFailure, routed_by};
use convoy_dns::mx_route::{Candidate, RouteError, literal};
use convoy_message::RequireTls;
use convoy_state::model::OpenRecipient;
use convoy_tls::policy::{PolicyInput, RequiredVerification};
use futures_util::future::join_all;

use crate::bulk::scan::move_report;
use crate::messages::{Batch, BatchEnd};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::queue_failure::QueueFailure;
use crate::session::context::SessionContext;
use crate::session::opening::smtp_path;
use crate::session::outgoing::LoadedBatch;
use crate::session::record;
use crate::smtp_connection::SmtpConnection;
use crate::store::commit::commit_reports;
use crate::tls::policy_lookup::{HostTlsPolicy, PolicyLookup};

/// The domain whose MX hosts are used to reach a recipient.
pub(crate) fn domain_of(
    session: &SessionContext,
    loaded: &LoadedBatch,
    waiting: &OpenRecipient,
) -> String {
    let address = &loaded.stored.recipient(waiting.recipient).address;
    routed_by(&session.config, &address.domain_key(), &session.queue.vmta)
}

/// In a rollup queue, the domain whose MX hosts are used to reach the first recipient.
pub(crate) fn first_domain(session: &SessionContext, loaded: &LoadedBatch) -> Option<String> {
    let first = loaded.waiting.first().filter(|_| session.is_rollup)?;
    Some(domain_of(session, loaded, first))
}

/// In a rollup queue, leaves out the recipients that a connection for [`first_domain`] may not
/// serve.
pub(crate) fn keep_first_domain(session: &SessionContext, loaded: &mut LoadedBatch) {
    if let Some(domain) = first_domain(session, loaded) {
        keep_only(session, loaded, &domain);
    }
}

/// Removes the recipients of all other domains from the loaded message.
pub(crate) fn keep_only(session: &SessionContext, loaded: &mut LoadedBatch, domain: &str) {
    let waiting = std::mem::take(&mut loaded.waiting);
    let (kept, others): (Vec<_>, Vec<_>) =
        waiting.into_iter().partition(|waiting| domain_of(session, loaded, waiting) == domain);
    loaded.waiting = kept;
    loaded.is_partial |= !others.is_empty();
}

/// Whether the recipients have several domains, and the provider is not known to take those in one
/// transaction.
fn has_too_many_domains(session: &SessionContext, loaded: &LoadedBatch) -> bool {
    let is_other = |i| loaded.address(i).domain_key() != loaded.address(0).domain_key();
    (1..loaded.waiting.len()).any(is_other) && !session.config.mixes_domains(&session.queue.domain)
}

/// Leaves the other recipient domains to the following transactions, if the provider needs that.
pub(crate) fn split_by_domain(session: &SessionContext, loaded: &mut LoadedBatch) {
    if has_too_many_domains(session, loaded) {
        let (first, stored) = (loaded.address(0).domain_key(), &loaded.stored);
        loaded.waiting.retain(|it| stored.recipient(it.recipient).address.domain_key() == first);
        (loaded.is_split, loaded.is_partial) = (true, true);
    }
}

/// Defers mail for a domain whose name servers do not respond, since a route lookup would query
/// them again and block the messages behind it. Returns `None` if they respond or no lookup is
/// needed.
pub(crate) async fn defer_on_dns_failure(
    session: &SessionContext,
    batch: &Batch,
    loaded: &mut LoadedBatch,
    domain: &str,
) -> Option<BatchEnd> {
    if !session.settings.smtp_hosts.is_empty() || literal(domain).is_some() {
        return None;
    }
    let routing = &session.shared.routing;
    let Ok(answer) = routing.look_up(routing.mx_cache.answer(domain), Result::is_err).await else {
        return Some(BatchEnd::NotTried);
    };
    let MxLookupFailure { reason, .. } = answer.err()?;
    keep_only(session, loaded, domain);
    let failure = QueueFailure::of_route(&RouteError::Temporary(reason), &session.settings);
    // The cache has asked a second node, if there is one.
    let path = DeliveryPath { is_unconfirmed: !routing.has_peers(), ..smtp_path() };
    let result = record::report_unreachable(session, batch, loaded, &path, &failure).await;
    Some(result.with_recipients_left(loaded.is_partial))
}

/// Moves recipients whose domain is not, or no longer, in the rollup to their own queues.
/// Recipients stay while their MX lookup fails.
pub(crate) async fn move_out_of_rollup(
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
    let lookups = join_all(domains.into_iter().map(home));
    let homes = session.shared.routing.look_up(lookups, |_| false).await;
    let homes = homes.map_err(|_| BatchEnd::NotTried)?.into_iter();
    let leaving: HashMap<String, QueueName> = homes
        .filter_map(|(domain, home)| Some((domain, home.ok()?)))
        .filter(|(_, home)| *home != session.queue.domain)
        .map(|(domain, home)| (domain, QueueName { domain: home, vmta: vmta.clone() }))
        .collect();
    move_domains(session, batch, loaded, &leaving).await
}

/// The domains whose mail `queue-to` has put into this queue, but whose settings now differ from
/// its own, each with its own queue.
fn with_own_settings(session: &SessionContext, loaded: &LoadedBatch) -> HashMap<String, QueueName> {
    let (config, QueueName { domain: target, vmta }) = (&session.config, &session.queue);
    if !config.is_queue_target(target) {
        return HashMap::new();
    }
    let has_left = |domain: &String| {
        domain != target
            && config.queue_domain(domain, vmta) == *domain
            && config.queue_to(domain, vmta).as_ref() == Some(target)
    };
    let domains = (0..loaded.waiting.len()).map(|i| loaded.address(i).domain_key());
    let with_queue = |domain: String| (domain.clone(), QueueName { domain, vmta: vmta.clone() });
    domains.filter(has_left).map(with_queue).collect()
}

/// Moves the recipients of the domains [`with_own_settings`] to their own queues.
pub(crate) async fn move_out_of_target(
    session: &SessionContext,
    batch: &Batch,
    loaded: &mut LoadedBatch,
) -> Result<(), BatchEnd> {
    let leaving = with_own_settings(session, loaded);
    if leaving.is_empty() {
        return Ok(());
    }
    Box::pin(move_domains(session, batch, loaded, &leaving)).await
}

async fn move_domains(
    session: &SessionContext,
    batch: &Batch,
    loaded: &mut LoadedBatch,
    leaving: &HashMap<String, QueueName>,
) -> Result<(), BatchEnd> {
    let key =
        |waiting: &OpenRecipient| loaded.stored.recipient(waiting.recipient).address.domain_key();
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

/// Returns the message if the connection is already known to serve all of its recipients, so that
/// it can be prefetched.
pub(super) fn if_known_served(
    session: &SessionContext,
    link: &SmtpConnection,
    mut loaded: LoadedBatch,
) -> Option<LoadedBatch> {
    if !session.is_rollup {
        return with_own_settings(session, &loaded).is_empty().then_some(loaded);
    }
    if has_too_many_domains(session, &loaded) {
        return None;
    }
    let known = |waiting: &OpenRecipient| link.served.get(&domain_of(session, &loaded, waiting));
    let situations: Option<Vec<PolicyInput>> = loaded.waiting.iter().map(known).collect();
    loaded.situation = situations?.first().copied();
    (loaded.stored.envelope.require_tls != RequireTls::Required).then_some(loaded)
}

/// Whether the open connection can carry mail for `domain`.
pub(crate) async fn is_served(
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
    // This node's resolver may be the reason why the connection was opened with another's.
    let resolver = link.scope.node_path.zip(session.shared.routing.nodes());
    let remote = resolver.filter(|(path, nodes)| path.resolver != nodes.me());
    let remote = remote.map(|(path, nodes)| nodes.lookups(path.resolver));
    let lookup = PolicyLookup { remote: remote.as_ref(), ..session.policy_lookup(require) };
    let situation = HostTlsPolicy::look_up(lookup, &candidate).await.situation;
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
