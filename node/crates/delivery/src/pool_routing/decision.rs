//! Decides when a pool's mail for a provider is diverted from a blocked virtual MTA to another
//! member, the *substitute*. No I/O.
//!
//! A provider may have blocked the address because of the mail itself, and would then block every
//! address that the mail is diverted to. A pool therefore risks only one substitute. If that is
//! blocked too, the diversion stops until no member is blocked. The substitute is always the first
//! suitable member, so repeated blocks do not reach one member after another either.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::settings::VirtualMtaPool;
use convoy_proto::objects::{Action, ActionLog, Diversion, DiversionChange, DiversionState};
use convoy_proto::wildcard::matches;
use convoy_state::meta::diversions::MAX_DIVERSIONS;

use super::routes::{Block, Routes};

/// The author of the records in the action log.
pub(super) const AUTHOR: &str = "pool routing";
/// How long the substitute of a stopped diversion is remembered after the blocks have ended. Blocks
/// that expire together are often renewed together, and the next member would then be chosen.
const SUBSTITUTE_MEMORY: Duration = Duration::from_secs(3600);

/// What the leader knows about the members, beyond their blocks.
pub(super) trait Members {
    /// Whether a source address of the virtual MTA is on a running node.
    fn is_up(&self, vmta: &str) -> bool;
    /// Whether the queue can send, and is neither paused nor in back-off mode.
    fn is_free(&self, queue: &QueueName) -> bool;
}

/// The changes that bring the diversions up to date, computed as they are taken.
pub(super) fn changes<'a>(
    routes: Routes<'a>,
    members: &'a dyn Members,
) -> impl Iterator<Item = DiversionChange> + 'a {
    let review = move |old: &'a Diversion| {
        let Some(pool) = routes.pool(&old.pool) else {
            return Some(end(old, "the pool no longer has route-around-blocks"));
        };
        let case = Case::new(routes, members, pool, &old.provider);
        if case.blocks.is_empty() {
            return unblocked(old, routes.now);
        }
        let new = case.advance(old);
        (new != *old).then(|| update(Some(old), new))
    };
    let start = move |(pool, provider): (&'a str, &'a str)| {
        let case = Case::new(routes, members, routes.pool(pool)?, provider);
        Some(update(None, case.advance(&case.initial()?)))
    };
    let room = MAX_DIVERSIONS.saturating_sub(routes.diversions.all().count());
    let started = candidates(routes).into_iter().filter_map(start).take(room);
    routes.diversions.all().filter_map(review).chain(started)
}

/// The pools and providers that have a disabled address and no diversion.
fn candidates<'a>(routes: Routes<'a>) -> BTreeSet<(&'a str, &'a str)> {
    let mut found = BTreeSet::new();
    for pool in routes.config.pools.values().filter(|pool| pool.routes_around_blocks) {
        let addresses = pool.members.iter().flat_map(|member| routes.addresses(member));
        let addresses: LazyCell<HashSet<IpAddr>, _> = LazyCell::new(|| addresses.collect());
        for (target, setting) in routes.throttles.all() {
            if setting.holds
                && target.source.is_some_and(|source| addresses.contains(&source))
                && let Some((provider, _)) = target.queues.split_once('/')
                && routes.diversions.get(&pool.name, provider).is_none()
            {
                found.insert((pool.name.as_str(), provider));
            }
        }
    }
    found
}

/// One pool and one provider.
struct Case<'a> {
    routes: Routes<'a>,
    members: &'a dyn Members,
    pool: &'a VirtualMtaPool,
    provider: &'a str,
    /// The blocked members, in the order of the pool.
    blocks: Vec<(&'a String, Block<'a>)>,
}

impl<'a> Case<'a> {
    fn new(
        routes: Routes<'a>,
        members: &'a dyn Members,
        pool: &'a VirtualMtaPool,
        provider: &'a str,
    ) -> Self {
        let mut case = Self { routes, members, pool, provider, blocks: Vec::new() };
        for member in &pool.members {
            let own = routes.block(&case.named_queue(member));
            let block = own.or_else(|| routes.block(&case.queue(member)));
            case.blocks.extend(block.filter(|_| !case.is_blocked(member)).map(|it| (member, it)));
        }
        case
    }

    /// The member's queue that is named after the provider.
    fn named_queue(&self, member: &str) -> QueueName {
        QueueName { domain: self.provider.to_owned(), vmta: member.to_owned() }
    }

    /// The member's queue for the provider's mail, which `queue-to` may make a different one.
    fn queue(&self, member: &str) -> QueueName {
        let domain = self.routes.config.queue_domain(self.provider, member);
        QueueName { domain, vmta: member.to_owned() }
    }

    fn is_blocked(&self, member: &str) -> bool {
        self.blocks.iter().any(|(blocked, _)| *blocked == member)
    }

    /// The state from which a new diversion advances, or `None` if none is needed. It continues a
    /// diversion that covers the same mail under another name, so that no second member is exposed.
    fn initial(&self) -> Option<Diversion> {
        let is_named = |member: &str| self.routes.block(&self.named_queue(member)).is_some();
        self.blocks.iter().find(|(member, _)| is_named(member.as_str()))?;
        let config = self.routes.config;
        let leads_to = |from: &str, to: &str| {
            self.pool.members.iter().any(|member| config.queue_domain(from, member) == to)
        };
        let is_alias = |other: &&Diversion| {
            self.is_blocked(&other.substitute)
                && (leads_to(self.provider, &other.provider)
                    || leads_to(&other.provider, self.provider)
                    || matches(self.provider, &other.provider))
        };
        let diversions = self.routes.diversions;
        let is_of_pool = |other: &&Diversion| other.pool == self.pool.name;
        let related = diversions.matching(self.provider).find(is_of_pool);
        let related = related.or_else(|| diversions.all().filter(is_of_pool).find(is_alias));
        Some(Diversion {
            pool: self.pool.name.clone(),
            provider: self.provider.to_owned(),
            blocked: Vec::new(),
            since: self.routes.now.as_millis(),
            version: 0,
            ..related.cloned().unwrap_or_default()
        })
    }

    /// The diversion that follows `old` while some members are blocked.
    fn advance(&self, old: &Diversion) -> Diversion {
        let blocked = self.blocks.iter().map(|(member, _)| (*member).clone()).collect();
        let mut new = Diversion { blocked, ..old.clone() };
        if old.is_off() {
            return new;
        }
        let (state, substitute) = self.next_state(&old.substitute);
        new.set_state(state);
        substitute.clone_into(&mut new.substitute);
        if (new.state, &new.substitute) != (old.state, &old.substitute) {
            new.since = self.routes.now.as_millis();
        }
        if new != *old {
            new.evidence = self.evidence(substitute);
        }
        new
    }

    fn next_state<'s>(&'s self, current: &'s str) -> (DiversionState, &'s str) {
        if self.is_blocked(current) {
            return (DiversionState::Stopped, current);
        }
        let is_rerouted = |member: &str| self.routes.is_rerouted(&self.queue(member));
        // A substitute that the provider only throttles is kept, for the same reason for which a
        // blocked one is not replaced.
        let substitute = if self.is_suitable(current) {
            Some(current).filter(|member| !is_rerouted(member))
        } else {
            let mut all = self.pool.members.iter().map(String::as_str);
            let is_free = |member: &str| self.members.is_free(&self.queue(member));
            all.find(|member| self.is_suitable(member) && is_free(member) && !is_rerouted(member))
        };
        substitute.map_or((DiversionState::Waiting, current), |it| (DiversionState::Active, it))
    }

    /// Whether a member may take diverted mail. A cold virtual MTA may not, because the mail would
    /// come on top of its warm-up quota.
    fn is_suitable(&self, member: &str) -> bool {
        let shares_address = || {
            let own: HashSet<IpAddr> = self.routes.addresses(member).collect();
            let mut lost = self.blocks.iter().flat_map(|(name, _)| self.routes.addresses(name));
            lost.any(|address| own.contains(&address))
        };
        self.pool.members.iter().any(|name| name == member)
            && !shares_address()
            && self.routes.config.warmer_than(member).is_empty()
            && self.members.is_up(member)
    }

    /// Describes the block of the substitute, or else the latest one.
    fn evidence(&self, substitute: &str) -> String {
        let blocks = self.blocks.iter();
        let chosen = blocks.max_by_key(|(member, (_, it))| (*member == substitute, it.index));
        chosen.map_or_else(String::new, |(member, (address, setting))| {
            format!("{address} of {member} is disabled: {}", setting.reason)
        })
    }
}

fn action(command: String, result: &str) -> Action {
    let (log, author) = (ActionLog::Automatic.into(), AUTHOR.to_owned());
    Action { log, author, command, result: result.to_owned(), ..Action::default() }
}

/// The change to a diversion whose members are all free of blocks.
fn unblocked(old: &Diversion, now: Timestamp) -> Option<DiversionChange> {
    if old.state() == DiversionState::Ended && now.since(Timestamp(old.since)) < SUBSTITUTE_MEMORY {
        return None;
    }
    let mut change = end(old, "no member is blocked any more");
    if old.state() == DiversionState::Stopped {
        let (state, since) = (DiversionState::Ended.into(), now.as_millis());
        change.diversion = Some(Diversion { state, since, blocked: Vec::new(), ..old.clone() });
    }
    Some(change)
}

/// A change that removes a diversion.
fn end(old: &Diversion, reason: &str) -> DiversionChange {
    let removal = Diversion { state: DiversionState::Unspecified.into(), ..old.clone() };
    let action = (old.state() != DiversionState::Ended).then(|| action(removal.summary(), reason));
    DiversionChange { diversion: Some(removal), action }
}

/// A change that stores `new`. It is no action if the diversion was off and so stays off.
fn update(old: Option<&Diversion>, new: Diversion) -> DiversionChange {
    let action =
        (!old.is_some_and(Diversion::is_off)).then(|| action(new.summary(), &new.evidence));
    DiversionChange { diversion: Some(new), action }
}
