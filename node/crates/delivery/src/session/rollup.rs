//! Sessions in the queue of a rollup, which has mail for many domains. Each is opened for the domain of
//! its first message, and takes mail for others as far as its host is theirs, too, and has proved what
//! they ask for.
//!
//! What is wrong with one domain holds up no other: its messages are told, and wait or bounce alone.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::QueueName;
use convoy_config::model::rollups::Rollup;
use convoy_dns::mx_cache::{FRESH, Silence, routed_by};
use convoy_dns::mx_route::{Candidate, RouteError, literal};
use convoy_message::RequireTls;
use convoy_state::model::Waiting;
use convoy_tls::policy::{Demand, Situation};
use futures_util::future::join_all;
use tokio::sync::mpsc;

use super::connect::hosts::{self, Link, Purpose, Unopened};
use super::send::prepare::{Loaded, load};
use super::send::transfer::{After, Transferred};
use super::send::{no_attempt, requiretls};
use super::{SessionEnd, Spec, serve, settle};
use crate::bulk::scan::moves;
use crate::destination::cursor::Batch;
use crate::limits::OfSources;
use crate::messages::{BatchEnd, SessionEvent};
use crate::outcome::classify::{self, QueueFailure};
use crate::tls::policy_lookup::Assessment;

/// Domains remembered per connection.
const DOMAINS_MAX: usize = 1000;

/// Domains whose mail a connection may take, with what they ask of encryption, and until when that is
/// known.
#[derive(Default)]
pub(super) struct Served(HashMap<String, (Situation, Instant)>);

impl Served {
    fn get(&self, domain: &str) -> Option<Situation> {
        let (situation, until) = self.0.get(domain)?;
        (monotonic() < *until).then_some(*situation)
    }

    fn put(&mut self, domain: &str, situation: Situation) {
        if self.0.len() >= DOMAINS_MAX {
            self.0.clear();
        }
        self.0.insert(domain.to_owned(), (situation, monotonic() + FRESH));
    }
}

impl Link {
    /// The connection was opened for this.
    fn serves(&mut self, purpose: Purpose<'_>) {
        if let (Some(domain), Some(situation)) = (purpose.domain, self.path.situation)
            && purpose.require == RequireTls::Unasked
        {
            self.served.put(domain, situation);
        }
    }
}

/// What came of the first message of a session.
enum First {
    /// There is a connection for it.
    Opened(Box<Link>, Vec<SocketAddr>),
    /// It needs none, or can have none, which says nothing about others.
    Done(BatchEnd),
    Over(SessionEnd),
}

/// Runs a session from its first message on.
pub(super) async fn run(spec: &Spec, assignments: &mut mpsc::Receiver<Batch>) -> SessionEnd {
    spec.tell(SessionEvent::Willing).await;
    let mut is_counted = true;
    loop {
        let batch = tokio::select! {
            biased;
            () = spec.env.stopped() => None,
            () = spec.permit.recalled() => None,
            batch = assignments.recv() => batch,
        };
        let Some(batch) = batch else { return SessionEnd::Finished };
        match first(spec, &batch, &mut is_counted).await {
            First::Opened(link, unreachable) => {
                return serve(spec, *link, unreachable, Some(batch), assignments).await;
            }
            First::Done(result) => {
                // What is left of it is free for others before they look for it.
                drop(batch);
                let last = result == BatchEnd::Lost;
                spec.tell(SessionEvent::Ended { result, last }).await;
                if last {
                    return SessionEnd::Finished;
                }
            }
            First::Over(end) => return end,
        }
    }
}

async fn first(spec: &Spec, batch: &Batch, is_counted: &mut bool) -> First {
    let mut loaded = match load(spec, batch).await {
        Ok(loaded) => loaded,
        Err(result) => return First::Done(result),
    };
    if let Some(result) = no_attempt::put_off(spec, batch, &loaded).await {
        return First::Done(result);
    }
    if let Err(result) = send_home(spec, batch, &mut loaded).await {
        return First::Done(result);
    }
    let domain = domain_of(spec, &loaded, &loaded.waiting[0]);
    if let Some(result) = put_off(spec, batch, &mut loaded, &domain).await {
        return First::Done(result);
    }
    let purpose = Purpose {
        require: loaded.stored.envelope.require_tls,
        domain: Some(&domain),
        is_counted: std::mem::take(is_counted),
    };
    let opened = tokio::select! {
        opened = Box::pin(hosts::open(spec, purpose)) => opened,
        () = spec.env.stopped() => return First::Over(SessionEnd::Finished),
        () = spec.permit.recalled() => return First::Over(SessionEnd::Finished),
    };
    let is_by_domain = opened.as_ref().is_err_and(Unopened::is_by_domain);
    let (failure, path, hosts) = match opened {
        Ok((mut link, unreachable)) => {
            link.serves(purpose);
            return First::Opened(Box::new(link), unreachable);
        }
        Err(Unopened::Held { until }) => return First::Over(SessionEnd::Held { until }),
        Err(Unopened::Astray { failure, path, .. }) => (failure, path, None),
        Err(Unopened::Failed { failure, path, hosts, .. }) => (failure, path, Some(hosts)),
    };
    if !failure.is_ordered() && !matches!(failure, QueueFailure::NoSource(_)) {
        // Also when it says something about others: the next attempt begins with another domain.
        keep_only(spec, &mut loaded, &domain);
        let result = requiretls::unreached(spec, batch, &loaded, &path, &failure).await;
        let result = or_left(result, &loaded);
        // Nobody else has its exchangers, its policy, or the wishes of its sender; and what a host
        // refuses for good is lost, so others are asked for themselves where theirs may be another.
        let bounces = matches!(failure, QueueFailure::Bounce { .. });
        let is_alone = is_by_domain
            || purpose.require != RequireTls::Unasked
            || (bounces && spec.settings.smtp_hosts.is_empty());
        let Some(hosts) = hosts.filter(|_| !is_alone && result != BatchEnd::Lost) else {
            return First::Done(result);
        };
        if is_of_domain(spec, &failure, &hosts) {
            let is_known = hosts.is_empty();
            skip(spec, &failure, hosts).await;
            // A session that begins anew leaves them alone.
            return if is_known { First::Done(result) } else { First::Over(SessionEnd::Finished) };
        }
    }
    First::Over(SessionEnd::Failed { failure, path, by_domain: false })
}

/// Does a host that gave no answer say nothing about other domains? So it is where a rollup takes hosts
/// by patterns. Without `hosts` that were tried, the failure is what one of them said before.
fn is_of_domain(spec: &Spec, failure: &QueueFailure, hosts: &[SocketAddr]) -> bool {
    let rollup = spec.config.rollups.named(&spec.queue.domain);
    let are_same =
        rollup.is_some_and(Rollup::has_same_hosts) || !spec.settings.smtp_hosts.is_empty();
    !are_same && (hosts.is_empty() || failure.outcome().reply.is_empty())
}

/// Has hosts left alone for a while that only some domains of a rollup have.
pub(super) async fn skip(spec: &Spec, failure: &QueueFailure, hosts: Vec<SocketAddr>) {
    if spec.is_shared && !hosts.is_empty() && is_of_domain(spec, failure, &hosts) {
        spec.tell(SessionEvent::Unreachable(hosts)).await;
    }
}

/// Recipients that were left out are still due.
fn or_left(result: BatchEnd, loaded: &Loaded) -> BatchEnd {
    if loaded.is_part && result != BatchEnd::Lost { BatchEnd::NotTried } else { result }
}

/// The domain by whose exchangers a recipient is reached.
fn domain_of(spec: &Spec, loaded: &Loaded, waiting: &Waiting) -> String {
    let address = &loaded.stored.envelope.recipients[usize::from(waiting.recipient)].address;
    routed_by(&spec.config, &address.domain_key(), &spec.queue.vmta)
}

/// Leaves all recipients of other domains out.
fn keep_only(spec: &Spec, loaded: &mut Loaded, domain: &str) {
    let waiting = std::mem::take(&mut loaded.waiting);
    let (kept, others): (Vec<_>, Vec<_>) =
        waiting.into_iter().partition(|waiting| domain_of(spec, loaded, waiting) == domain);
    loaded.waiting = kept;
    loaded.is_part |= !others.is_empty();
}

/// Lets mail for a domain wait whose name servers do not answer: to look for its route would ask them
/// again, and hold up all that comes after it. None if they do, or nobody needs them.
async fn put_off(
    spec: &Spec,
    batch: &Batch,
    loaded: &mut Loaded,
    domain: &str,
) -> Option<BatchEnd> {
    if !spec.settings.smtp_hosts.is_empty() || literal(domain).is_some() {
        return None;
    }
    let Silence { reason, .. } = spec.env.exchangers.answer(domain).await.err()?;
    keep_only(spec, loaded, domain);
    let failure = classify::route(&RouteError::Temporary(reason), &spec.settings);
    let result = requiretls::unreached(spec, batch, loaded, &hosts::smtp_path(), &failure).await;
    Some(or_left(result, loaded))
}

/// Lets recipients go on in queues of their own whose domains are not, or no longer, in the rollup.
/// While no name server answers, they stay.
async fn send_home(spec: &Spec, batch: &Batch, loaded: &mut Loaded) -> Result<(), BatchEnd> {
    let vmta = &spec.queue.vmta;
    // By an older configuration than that of other queues, mail would come back at once.
    let config = spec.env.config.load_full();
    let recipients = &loaded.stored.envelope.recipients;
    let key = |waiting: &Waiting| recipients[usize::from(waiting.recipient)].address.domain_key();
    let domains: BTreeSet<String> = loaded.waiting.iter().map(key).collect();
    // All at once, since each may take long.
    let home = |domain: String| {
        let (exchangers, config) = (&spec.env.exchangers, &config);
        async move {
            let home = exchangers.home(config, &domain, vmta).await;
            (domain, home)
        }
    };
    let homes = join_all(domains.into_iter().map(home)).await.into_iter();
    let leaving: HashMap<String, QueueName> = homes
        .filter_map(|(domain, home)| Some((domain, home.ok()?)))
        .filter(|(_, home)| *home != spec.queue.domain)
        .map(|(domain, home)| (domain, QueueName { domain: home, vmta: vmta.clone() }))
        .collect();
    if leaving.is_empty() {
        return Ok(());
    }
    let (gone, stay): (Vec<_>, Vec<_>) = std::mem::take(&mut loaded.waiting)
        .into_iter()
        .partition(|waiting| leaving.contains_key(&key(waiting)));
    loaded.waiting = stay;
    let next = |waiting: &Waiting| (leaving[&key(waiting)].clone(), waiting.due);
    let report = moves(&spec.queue, loaded.stored.locator, &gone, next);
    if !settle(&spec.env, batch.term, vec![report]).await {
        return Err(BatchEnd::Lost);
    }
    if loaded.waiting.is_empty() { Err(BatchEnd::Reported { later: None }) } else { Ok(()) }
}

/// Counts the first message under the limits of the source address that it has got. None if it has to
/// wait for them.
pub(super) async fn admit(spec: &Spec, source: Option<IpAddr>, mut batch: Batch) -> Option<Batch> {
    if may_go(spec, source, &mut batch) {
        return Some(batch);
    }
    drop(batch);
    spec.tell(SessionEvent::Ended { result: BatchEnd::NotTried, last: false }).await;
    None
}

/// Counts a message under the limits of a source address, unless they are against it.
fn may_go(spec: &Spec, source: Option<IpAddr>, batch: &mut Batch) -> bool {
    let Some(source) = source else { return true };
    let (of_source, limits) = (OfSources::new(&spec.settings, &spec.queue), &spec.env.limits);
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

/// Makes the connection fit for a message: another one takes its place if need be. Recipients for whom
/// it does not do are left out.
///
/// # Errors
/// What became of the message when it cannot be sent now.
pub(super) async fn fit(
    spec: &Spec,
    link: &mut Link,
    batch: &mut Batch,
    loaded: &mut Loaded,
) -> Result<(), Transferred> {
    let ready = |result| Transferred { result, after: After::Ready };
    send_home(spec, batch, loaded).await.map_err(ready)?;
    let require = loaded.stored.envelope.require_tls;
    let domain = domain_of(spec, loaded, &loaded.waiting[0]);
    let carries = link.protection.carries(require).is_ok();
    if carries && is_served(spec, link, &domain, require).await {
        for waiting in std::mem::take(&mut loaded.waiting) {
            let other = domain_of(spec, loaded, &waiting);
            if other == domain || is_served(spec, link, &other, require).await {
                loaded.waiting.push(waiting);
            } else {
                loaded.is_part = true;
            }
        }
    } else {
        if let Some(result) = put_off(spec, batch, loaded, &domain).await {
            return Err(ready(result));
        }
        keep_only(spec, loaded, &domain);
        let purpose = Purpose { domain: Some(&domain), ..Purpose::messages(require) };
        let before = link.source;
        let moved = requiretls::move_to(spec, link, batch, loaded, purpose).await;
        moved.map_err(|end| Transferred { result: or_left(end.result, loaded), ..end })?;
        link.serves(purpose);
        let source = link.source;
        if source != before {
            // The destination counts what follows by the address of which it was told last.
            spec.tell(SessionEvent::Ready { unreachable: Vec::new(), source }).await;
            if !may_go(spec, source, batch) {
                return Err(ready(BatchEnd::NotTried));
            }
        }
    }
    loaded.situation = link.served.get(&domain);
    Ok(())
}

/// The message, if it is known already that the connection does for all of its recipients.
pub(super) fn foresee(spec: &Spec, link: &Link, mut loaded: Loaded) -> Option<Loaded> {
    if !spec.is_shared {
        return Some(loaded);
    }
    let known = |waiting: &Waiting| link.served.get(&domain_of(spec, &loaded, waiting));
    let situations: Option<Vec<Situation>> = loaded.waiting.iter().map(known).collect();
    loaded.situation = situations?.first().copied();
    (loaded.stored.envelope.require_tls != RequireTls::Required).then_some(loaded)
}

/// Does an open connection do for mail to this domain?
async fn is_served(spec: &Spec, link: &mut Link, domain: &str, require: RequireTls) -> bool {
    // Who requires TLS asks more of the way than others.
    if require != RequireTls::Required && link.served.get(domain).is_some() {
        return true;
    }
    let (name, address) = (link.exchanger.clone(), link.host);
    let exchanger = as_exchanger(spec, &name, address, domain).await;
    let Some(candidate) = exchanger else { return false };
    if require == RequireTls::NotRequired {
        return true;
    }
    let situation = Assessment::of(spec.asker(require), &candidate).await.situation;
    // A certificate for one name proves nothing about another.
    let is_named = candidate.host == name;
    let fits =
        situation.accepts(link.proof) && (is_named || situation.rule().demand == Demand::Nothing);
    if fits && require == RequireTls::Unasked {
        link.served.put(domain, situation);
    }
    fits
}

/// The host of the connection as an exchanger of this domain; none if it is not one.
async fn as_exchanger(
    spec: &Spec,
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
    let exchangers = spec.env.exchangers.of(domain).await.ok()?;
    if exchangers.iter().any(|mx| mx.host == name) {
        return Some(candidate(name, Some(domain)));
    }
    if !spec.settings.smtp_hosts.is_empty() {
        return Some(candidate(name, None));
    }
    if !spec.config.rollups.named(&spec.queue.domain)?.by_ip {
        return None;
    }
    for mx in exchangers.iter() {
        let addresses = spec.env.resolver.addresses(mx.host.clone()).await.unwrap_or_default();
        if addresses.contains(&address.ip()) {
            return Some(candidate(&mx.host, Some(domain)));
        }
    }
    None
}

/// Hosts that the settings name are held to what a domain asks of encryption if they are its
/// exchangers, or if nobody knows.
pub(super) async fn vouch(spec: &Spec, domain: &str, candidates: &mut [Candidate]) {
    if spec.settings.smtp_hosts.is_empty() {
        return;
    }
    let exchangers = spec.env.exchangers.of(domain).await;
    let is_one = |host: &str| {
        exchangers.as_ref().map_or(true, |exchangers| exchangers.iter().any(|mx| mx.host == host))
    };
    for candidate in candidates.iter_mut().filter(|candidate| is_one(&candidate.host)) {
        candidate.domain.get_or_insert_with(|| domain.to_owned());
    }
}
