//! MX routing: the candidate addresses for a domain's mail, in the order in which they should be
//! tried (RFC 5321 5.1, RFC 7505).
//!
//! A denial of a domain or record may bounce mail. A failed lookup, or a server that denies
//! everything, must not.

mod gather;

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use self::gather::gather;
use crate::search::search_smart_host;
use crate::{DnsError, Family, Mx, Resolve, merge_families};

/// The maximum number of candidates in a route.
const CANDIDATES_MAX: usize = 20;
/// The maximum number of MX hosts per domain that are considered.
const HOSTS_MAX: usize = 10;

/// One address to connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The host name in lower case, or the address as text if there is no name.
    pub host: String,
    /// The address and port to connect to.
    pub address: SocketAddr,
    /// The MX preference, or the index of the level in `smtp-hosts`. Lower values are tried first.
    pub preference: u16,
    /// The domain for which this host is an MX (or the implicit MX). `None` if the host comes from
    /// the configuration or an address literal.
    pub domain: Option<String>,
}

/// Why a domain has no usable route.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// The domain does not exist.
    #[error("no such domain")]
    NoSuchDomain,
    /// The domain has a null MX and accepts no mail (RFC 7505).
    #[error("domain does not accept mail (null MX)")]
    NullMx,
    /// The domain exists, but none of its MX hosts has an address, or it has no MX record and one
    /// is required.
    #[error("no mail exchanger with an address")]
    NoMx,
    /// Every host that could be tried is this server (RFC 5321 5.1).
    #[error("mail for this domain loops back to this server")]
    Loop,
    /// A temporary failure; the route should be resolved again later.
    #[error("{0}")]
    Temporary(String),
}

impl From<DnsError> for RouteError {
    fn from(error: DnsError) -> Self {
        match error {
            DnsError::NoSuchDomain => Self::NoSuchDomain,
            DnsError::NoRecords => Self::NoMx,
            DnsError::Temporary(text) => Self::Temporary(text),
        }
    }
}

/// The sending node: its names and listeners, for loop detection, and the address families that it
/// can reach.
#[derive(Clone, Debug)]
pub struct RouteOrigin {
    /// The names of this server or cluster, compared case-insensitively.
    pub names: Vec<String>,
    /// The addresses and ports that the node listens on; `0.0.0.0` and `::` stand for a whole
    /// family.
    pub sockets: Vec<SocketAddr>,
    /// Whether the node has an IPv4 source address.
    pub ipv4: bool,
    /// Whether the node has an IPv6 source address.
    pub ipv6: bool,
    /// Whether an MX record is required. If so, the domain's own address is not used as an implicit
    /// MX.
    pub needs_mx: bool,
}

impl RouteOrigin {
    fn is_named(&self, host: &str) -> bool {
        self.names.iter().any(|name| name.eq_ignore_ascii_case(host))
    }

    /// Whether a connection to this address would reach this node. For a wildcard listener only
    /// loopback addresses are recognized, because the machine's other addresses are unknown.
    /// Loopback must be detected, or a client without relay permission could gain it by having its
    /// mail routed back in over loopback.
    fn listens_on(&self, address: SocketAddr) -> bool {
        let ip = match address.ip().to_canonical() {
            // A connection to the unspecified address goes to localhost.
            IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
            ip => ip,
        };
        let is_here = |own: &SocketAddr| {
            let all = own.ip().is_unspecified() && own.is_ipv4() == ip.is_ipv4();
            own.port() == address.port() && (own.ip() == ip || (all && ip.is_loopback()))
        };
        self.sockets.iter().any(is_here)
    }

    const fn reaches(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(_) => self.ipv4,
            IpAddr::V6(_) => self.ipv6,
        }
    }
}

/// One entry of a configured list of hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hop {
    /// The host to connect to.
    pub target: Target,
    /// Port to connect to.
    pub port: u16,
}

/// The target of an entry in a configured list of hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// An address.
    Address(IpAddr),
    /// A name with address records; MX records are not looked up.
    Host(String),
    /// The MX hosts of a domain.
    Mx(String),
}

/// Which address lookups of a route to wait for.
#[derive(Clone, Copy, Debug)]
pub enum AwaitedLookups<'a> {
    /// All of them.
    ForAll,
    /// Those that decide the most preferred address that is not in this list. A slow lookup of
    /// another host, or of the host's other address family, is left unfinished.
    ForFirstExcept(&'a [SocketAddr]),
}

impl AwaitedLookups<'_> {
    fn ends_with(self, address: SocketAddr) -> bool {
        matches!(self, Self::ForFirstExcept(known) if !known.contains(&address))
    }
}

/// The candidates of a route, as far as their lookups have finished.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The candidates, in the order in which they should be tried. Empty if the hosts have only
    /// addresses of the family that the sender lacks.
    pub candidates: Vec<Candidate>,
    /// Whether unfinished lookups may add candidates.
    pub is_partial: bool,
    /// Why a lookup has failed that might have added candidates.
    pub failure: Option<String>,
}

impl Route {
    fn into_candidates(self) -> Result<Vec<Candidate>, RouteError> {
        let text = self.failure.unwrap_or_else(|| "no host has the sender's address family".into());
        Some(self.candidates).filter(|all| !all.is_empty()).ok_or(RouteError::Temporary(text))
    }
}

/// Resolves the route to `domain`, a name or an address literal, from its MX records. `seed`
/// determines the order of hosts with equal preference.
///
/// # Errors
/// Fails if there is no address to connect to.
pub async fn plan(
    resolver: &dyn Resolve,
    domain: &str,
    port: u16,
    sender: &RouteOrigin,
    seed: u64,
) -> Result<Vec<Candidate>, RouteError> {
    route_by_mx(resolver, domain, port, sender, seed, AwaitedLookups::ForAll)
        .await?
        .into_candidates()
}

/// Like [`plan`], but waits only for the lookups that `wait` selects.
///
/// # Errors
/// Fails if no host has an address of either family.
pub async fn route_by_mx(
    resolver: &dyn Resolve,
    domain: &str,
    port: u16,
    sender: &RouteOrigin,
    seed: u64,
    wait: AwaitedLookups<'_>,
) -> Result<Route, RouteError> {
    let mut planner = Planner { resolver, sender, wait, rng: StdRng::seed_from_u64(seed) };
    let mut route = match literal(domain) {
        Some(address) => planner.literal(SocketAddr::new(address, port)),
        None => planner.mx(domain, port).await,
    }?;
    limit_candidates(&mut route.candidates);
    Ok(route)
}

/// Truncates the list to [`CANDIDATES_MAX`] while keeping some addresses of each host, so that a
/// host with very many addresses does not crowd out the later ones (RFC 5321 5.1).
fn limit_candidates(found: &mut Vec<Candidate>) {
    if found.len() <= CANDIDATES_MAX {
        return;
    }
    let all = std::mem::take(found);
    let hosts = || all.chunk_by(|one, next| one.host == next.host);
    let of_each = (CANDIDATES_MAX / hosts().count()).max(1);
    found.extend(hosts().flat_map(|host| host.iter().take(of_each)).cloned());
    found.truncate(CANDIDATES_MAX);
}

/// Resolves the route from configured hosts (`smtp-hosts`), given as preference levels of equally
/// preferred hosts. A host that does not resolve is skipped. It waits only for the lookups that
/// `wait` selects.
///
/// # Errors
/// If no host resolves, returns the error of each.
pub async fn route_by_hosts(
    resolver: &dyn Resolve,
    levels: &[Vec<Hop>],
    sender: &RouteOrigin,
    seed: u64,
    wait: AwaitedLookups<'_>,
) -> Result<Route, Vec<(Target, RouteError)>> {
    let mut rng = StdRng::seed_from_u64(seed);
    let (mut hops, mut lookups) = (Vec::new(), Vec::new());
    for (level, of_level) in levels.iter().enumerate() {
        let preference = u16::try_from(level).unwrap_or(u16::MAX);
        let mut of_level: Vec<_> = of_level.iter().collect();
        of_level.shuffle(&mut rng);
        for hop in of_level {
            let mut planner = Planner { resolver, sender, wait, rng: StdRng::from_rng(&mut rng) };
            hops.push((preference, hop));
            lookups.push((preference, Box::pin(async move { planner.hop(hop).await })));
        }
    }
    let is_useful = |result: &Result<Route, RouteError>| {
        result.iter().flat_map(|route| &route.candidates).any(|one| wait.ends_with(one.address))
    };
    let (mut route, mut failures, count) = (Route::default(), Vec::new(), hops.len());
    for (result, (preference, hop)) in gather(lookups, is_useful).await.into_iter().zip(hops) {
        match result {
            Some(Ok(Route { candidates, is_partial, failure })) => {
                let candidates = candidates.into_iter().map(|c| Candidate { preference, ..c });
                route.candidates.extend(candidates);
                route.is_partial |= is_partial;
                route.failure = route.failure.or(failure);
            }
            Some(Err(error)) => failures.push((hop.target.clone(), error)),
            None => route.is_partial = true,
        }
    }
    route.candidates.truncate(CANDIDATES_MAX);
    let unanswered = failures.iter().find(|(_, error)| matches!(error, RouteError::Temporary(_)));
    route.failure = route.failure.or(unanswered.map(|(_, error)| error.to_string()));
    if failures.len() == count { Err(failures) } else { Ok(route) }
}

/// Reads `[192.0.2.1]` and `[IPv6:2001:db8::1]` (RFC 5321 4.1.3).
#[must_use]
pub fn literal(domain: &str) -> Option<IpAddr> {
    let inside = domain.strip_prefix('[')?.strip_suffix(']')?;
    match inside.get(..5) {
        Some(tag) if tag.eq_ignore_ascii_case("ipv6:") => inside[5..].parse().ok().map(IpAddr::V6),
        Some(_) | None => inside.parse().ok().map(IpAddr::V4),
    }
}

/// Chooses which of two errors to report. A temporary error takes precedence over a permanent one.
fn error_to_report(one: RouteError, other: RouteError) -> RouteError {
    match (&one, &other) {
        (RouteError::Temporary(_), _) => one,
        (_, RouteError::Temporary(_)) | (RouteError::NoMx, _) => other,
        (
            RouteError::NoSuchDomain | RouteError::NullMx | RouteError::Loop,
            RouteError::NoSuchDomain | RouteError::NullMx | RouteError::Loop | RouteError::NoMx,
        ) => one,
    }
}

/// The result of an address lookup.
type Addresses = Result<Vec<IpAddr>, DnsError>;

/// The state for planning one route.
struct Planner<'a> {
    resolver: &'a dyn Resolve,
    sender: &'a RouteOrigin,
    wait: AwaitedLookups<'a>,
    rng: StdRng,
}

impl Planner<'_> {
    async fn hop(&mut self, hop: &Hop) -> Result<Route, RouteError> {
        match &hop.target {
            Target::Address(address) => {
                let address = SocketAddr::new(*address, hop.port);
                Ok(by_address(address))
            }
            Target::Host(host) => {
                let name = host.trim_end_matches('.');
                let hosts = [Mx { preference: 0, host: name.to_owned() }];
                let (mut answers, route) = self.addresses(&hosts, hop.port).await;
                let addresses = match answers.pop().unwrap_or(Err(DnsError::NoRecords)) {
                    Ok(addresses) => addresses,
                    Err(error) => search_smart_host(self.resolver, host, error).await?,
                };
                Ok(Route { candidates: self.candidates(name, 0, addresses, hop.port), ..route })
            }
            Target::Mx(domain) => self.mx(domain, hop.port).await,
        }
    }

    fn literal(&self, address: SocketAddr) -> Result<Route, RouteError> {
        if self.sender.listens_on(address) {
            return Err(RouteError::Loop);
        }
        Ok(by_address(address))
    }

    async fn mx(&mut self, domain: &str, port: u16) -> Result<Route, RouteError> {
        let mut records = match self.resolver.mx(domain.to_owned()).await {
            Ok(records) => records,
            Err(DnsError::NoRecords) if self.sender.needs_mx => return Err(RouteError::NoMx),
            // The implicit MX: the domain itself.
            Err(DnsError::NoRecords) => {
                vec![Mx { preference: 0, host: domain.to_ascii_lowercase() }]
            }
            Err(error) => return Err(error.into()),
        };
        if records.iter().all(|mx| mx.host.is_empty()) {
            return Err(RouteError::NullMx);
        }
        records.retain(|mx| !mx.host.is_empty());
        records.shuffle(&mut self.rng);
        records.sort_by_key(|mx| mx.preference);
        let mut route = self.reachable(self.before_own_name(records)?, port).await?;
        for candidate in &mut route.candidates {
            candidate.domain = Some(domain.to_ascii_lowercase());
        }
        Ok(route)
    }

    /// Removes this server and all MX hosts that are not preferred over it, so that mail always
    /// moves closer to its destination.
    fn before_own_name(&self, mut records: Vec<Mx>) -> Result<Vec<Mx>, RouteError> {
        let own = records.iter().find(|mx| self.sender.is_named(&mx.host)).map(|mx| mx.preference);
        if let Some(own) = own {
            records.retain(|mx| mx.preference < own);
        }
        let mut seen = HashSet::new();
        records.retain(|mx| seen.insert(mx.host.clone()));
        records.truncate(HOSTS_MAX);
        if records.is_empty() { Err(RouteError::Loop) } else { Ok(records) }
    }

    /// Looks up both address families of all hosts concurrently. Returns each host's addresses,
    /// and the route without its candidates. An unfinished lookup counts as finding no records.
    async fn addresses(&self, hosts: &[Mx], port: u16) -> (Vec<Addresses>, Route) {
        let mut lookups = Vec::new();
        for Mx { preference, host } in hosts {
            for family in [Family::V6, Family::V4] {
                lookups.push((*preference, self.resolver.addresses_in(host.clone(), family)));
            }
        }
        let is_useful = |found: &Addresses| {
            let mut usable = found.iter().flatten().filter(|ip| self.sender.reaches(**ip));
            usable.any(|ip| self.wait.ends_with(SocketAddr::new(*ip, port)))
        };
        let results = gather(lookups, is_useful).await;
        let is_partial = results.iter().any(Option::is_none);
        let failure =
            results.iter().flatten().find_map(|it| it.as_ref().err()?.clone().temporary());
        let route = Route { candidates: Vec::new(), is_partial, failure };
        let mut results = results.into_iter();
        let mut next = || results.next().flatten().unwrap_or(Err(DnsError::NoRecords));
        (hosts.iter().map(|_| merge_families(next(), next())).collect(), route)
    }

    /// Resolves the hosts. If one has this server's own address, removes it and all
    /// hosts that are not preferred over it.
    async fn reachable(&mut self, records: Vec<Mx>, port: u16) -> Result<Route, RouteError> {
        let (answers, route) = self.addresses(&records, port).await;
        let mut has_other_family = false;
        let (mut found, mut why, mut own) = (Vec::new(), RouteError::NoMx, None);
        for (mx, answer) in records.iter().zip(answers) {
            let candidates = answer
                .map_err(RouteError::from)
                .map(|a| self.candidates(&mx.host, mx.preference, a, port));
            match candidates {
                Ok(new) if new.iter().any(|c| self.sender.listens_on(c.address)) => {
                    own = own.or(Some(mx.preference));
                }
                Ok(new) if new.is_empty() => has_other_family = true,
                Ok(new) => found.extend(new),
                // A nonexistent MX host does not mean that the domain does not exist.
                Err(RouteError::NoSuchDomain) => {}
                Err(error) => why = error_to_report(why, error),
            }
        }
        if let Some(own) = own {
            found.retain(|c| c.preference < own);
            why = error_to_report(RouteError::Loop, why);
        }
        (has_other_family || !found.is_empty())
            .then_some(Route { candidates: found, ..route })
            .ok_or(why)
    }

    /// The candidates for one host, alternating between address families and starting with IPv6.
    fn candidates(
        &mut self,
        host: &str,
        preference: u16,
        addresses: Vec<IpAddr>,
        port: u16,
    ) -> Vec<Candidate> {
        let (mut v6, mut v4): (Vec<_>, Vec<_>) =
            addresses.into_iter().filter(|a| self.sender.reaches(*a)).partition(|a| a.is_ipv6());
        v6.shuffle(&mut self.rng);
        v4.shuffle(&mut self.rng);
        let count = v6.len() + v4.len();
        let (mut v6, mut v4) = (v6.into_iter(), v4.into_iter());
        let interleaved =
            (0..count * 2).filter_map(|turn| if turn % 2 == 0 { v6.next() } else { v4.next() });
        let candidate = |address| Candidate {
            host: host.to_ascii_lowercase(),
            address: SocketAddr::new(address, port),
            preference,
            domain: None,
        };
        interleaved.map(candidate).collect()
    }
}

fn by_address(address: SocketAddr) -> Route {
    let only = Candidate { host: address.ip().to_string(), address, preference: 0, domain: None };
    Route { candidates: vec![only], ..Route::default() }
}

#[cfg(test)]
mod tests;
