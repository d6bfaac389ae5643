//! The route planner: makes the DNS lookups that a route needs and orders the resulting candidates.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use super::gather::gather;
use super::{Candidate, Hop, Route, RouteError, RouteOrigin, Target, Wait, error_to_report};
use crate::search::search_smart_host;
use crate::{DnsError, Family, Mx, Resolve, merge_families};

/// The maximum number of MX hosts per domain that are considered.
const HOSTS_MAX: usize = 10;

/// The result of an address lookup.
type Addresses = Result<Vec<IpAddr>, DnsError>;

/// The state for planning one route.
pub(super) struct Planner<'a> {
    pub(super) resolver: &'a dyn Resolve,
    pub(super) sender: &'a RouteOrigin,
    pub(super) wait: Wait<'a>,
    pub(super) rng: StdRng,
}

impl Planner<'_> {
    pub(super) async fn hop(&mut self, hop: &Hop) -> Result<Route, RouteError> {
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

    pub(super) fn literal(&self, address: SocketAddr) -> Result<Route, RouteError> {
        if self.sender.listens_on(address) {
            return Err(RouteError::Loop);
        }
        Ok(by_address(address))
    }

    pub(super) async fn mx(&mut self, domain: &str, port: u16) -> Result<Route, RouteError> {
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
