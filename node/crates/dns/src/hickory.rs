//! The production DNS resolver, built on hickory.
//!
//! A lookup treats its name as fully qualified; only [`crate::search`] appends search domains.
//! `/etc/hosts` and `localhost` are honoured. Negative responses (NXDOMAIN, NODATA) are carefully
//! distinguished from lookup failures, because the former may bounce mail and the latter must not.

mod dname;
mod name_servers;
mod negative_cache;
mod state;
mod unsigned_zones;
mod upstream;
mod validating;
mod wire;

use std::collections::hash_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::descriptors::{self, Consumer};
use convoy_base::fair_share::{Permit, Policy, Pool};
use convoy_base::serial::Mutex;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Either, select};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::{DnsError as NetDnsError, NetError};
use hickory_resolver::proto::dnssec::TrustAnchors;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

pub use self::state::{ResolverError, system_name_servers};
use self::state::{Settings, SharedLookup, State};
use self::validating::{
    ALIASES_MAX, Anchors, RESERVED, ValidatedLookup, dns_error, fully_qualified, host_text,
    query_name, read_anchors,
};
pub use self::validating::{AnchorsError, anchors};
use crate::dnssec::{DnssecError, Security, Signed, SignedHost, Validate};
use crate::tlsa::{DATA_MAX_BYTES, RECORDS_MAX, Tlsa};
use crate::{DnsError, Family, Mx, Resolve, merge_families, non_empty, party};

/// The timeout for one lookup, including its retries and CNAMEs. The DNAME fallback, which follows
/// aliases one by one, gets the same time again.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of lookups in flight; further ones wait.
const LOOKUPS_MAX: u64 = 512;
/// One party may start seven eighths of them, so that others need not wait for its timeouts.
const LOOKUP_POLICY: Policy = Policy::Headroom(7);
/// All record types that this resolver queries.
const QUERIED_TYPES: [RecordType; 9] = [
    RecordType::A,
    RecordType::AAAA,
    RecordType::CNAME,
    RecordType::DNAME,
    RecordType::MX,
    RecordType::NS,
    RecordType::PTR,
    RecordType::TLSA,
    RecordType::TXT,
];
/// How long a lookup of both address families waits for AAAA records once it has A records. Some
/// name servers never respond to AAAA queries (RFC 4074 4.1).
const AAAA_WAIT: Duration = Duration::from_secs(2);

/// A caching resolver. Sockets belong to the runtime that it was created on; look-ups may come
/// from any thread and any runtime.
pub struct SystemResolver {
    state: ArcSwap<State>,
    /// What `state` was built from.
    settings: Mutex<Settings>,
    runtime: Handle,
    permits: Pool,
}

impl std::fmt::Debug for SystemResolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SystemResolver").finish_non_exhaustive()
    }
}

impl SystemResolver {
    /// Creates a resolver that queries `name_servers`, or the system's servers if that is empty.
    /// `udp_bytes` is the EDNS payload size to advertise, if given. Must be called on the runtime
    /// that is to own the sockets.
    ///
    /// # Errors
    /// Fails if no name server is known.
    pub fn new(name_servers: &[SocketAddr], udp_bytes: Option<u16>) -> Result<Self, ResolverError> {
        Self::build(name_servers, udp_bytes, None)
    }

    /// Ignores the hosts file, so that names resolve as they do for other machines.
    #[must_use]
    pub fn without_hosts_file(self) -> Self {
        self.state.store(Arc::new(State::clone(&self.state.load()).with_hosts(Arc::default())));
        self
    }

    fn build(
        name_servers: &[SocketAddr],
        udp_bytes: Option<u16>,
        anchors: Option<Anchors>,
    ) -> Result<Self, ResolverError> {
        let settings = Settings::read(name_servers, udp_bytes, anchors);
        Ok(Self::with(settings.build()?, settings))
    }

    fn with(state: State, settings: Settings) -> Self {
        Self {
            state: ArcSwap::from_pointee(state),
            settings: Mutex::new(settings),
            runtime: Handle::current(),
            permits: Pool::new(LOOKUPS_MAX, LOOKUP_POLICY),
        }
    }

    /// Reads the hosts file and resolv.conf again, which blocks. Returns whether one has changed,
    /// which empties the cache, and a warning for each that cannot be used.
    pub fn reload(&self) -> (bool, Vec<String>) {
        let mut settings = self.settings.lock();
        let (state, warnings) = settings.reload();
        (state.map(|state| self.state.store(Arc::new(state))).is_some(), warnings)
    }

    async fn lookup(&self, name: Name, kind: RecordType) -> Result<Lookup, DnsError> {
        if let Some((reason, _)) = self.state.load().denials.get(&name, kind) {
            return Err(reason);
        }
        match self.raw(name.clone(), kind).await {
            Ok(found) => Ok(found),
            Err(none) => Err(self.classify_failure(&name, none).await),
        }
    }

    /// Performs one lookup. If validation fails, retries alias by alias, in case the name is below
    /// a signed DNAME record.
    async fn raw(&self, name: Name, kind: RecordType) -> Result<Lookup, NetError> {
        let denials = Arc::clone(&self.state.load().denials);
        let result = match self.query(name.clone(), kind).await {
            Err(NetError::Dns(NetDnsError::DnssecBogus)) => {
                let again = timeout(LOOKUP_TIMEOUT, self.alias_by_alias(name.clone(), kind));
                again.await.unwrap_or(Err(NetError::Timeout))
            }
            other => other,
        };
        if let Err(error) = &result
            && self.validates()
        {
            denials.note(name, kind, error);
        }
        result
    }

    /// Queries hickory.
    async fn query(&self, name: Name, kind: RecordType) -> Result<Lookup, NetError> {
        let running = self.state.load().in_flight.lock().get(&(name.clone(), kind)).cloned();
        let lookup = match running {
            Some(lookup) => lookup,
            // A lookup is shared only once it has a permit. Otherwise a caller could join one that
            // waits behind the unanswered lookups of another party.
            None => self.join_or_start(&name, kind, self.permit().await?),
        };
        let found = lookup.await?;
        if !self.validates() {
            return Ok(found);
        }
        let found = validating::without_other_aliases(found, &name);
        if !validating::is_answer(found.answers(), &name, kind) {
            return Err(NetError::Dns(NetDnsError::DnssecBogus));
        }
        Ok(found)
    }

    /// Waits until a lookup may start. A tenant waits without a timeout: its own lookups are the
    /// cause, and a failure would defer a queue that other tenants may be about to use.
    async fn permit(&self) -> Result<Permit, NetError> {
        let mut waiting = Box::pin(party::acquire(&self.permits));
        if let Some(permit) = waiting.as_mut().now_or_never() {
            return Ok(permit);
        }
        match timeout(LOOKUP_TIMEOUT, &mut waiting).await {
            Ok(permit) => Ok(permit),
            Err(_) if party::is_tenant() => Ok(waiting.await),
            Err(_) => Err(NetError::Timeout),
        }
    }

    /// Starts a lookup on the runtime that owns the sockets, unless the same one is in flight. It
    /// runs to its end and fills the cache even if its callers stop waiting. Sharing it keeps one
    /// unresponsive name from taking all permits.
    fn join_or_start(&self, name: &Name, kind: RecordType, permit: Permit) -> SharedLookup {
        let (key, state) = ((name.clone(), kind), self.state.load_full());
        let (sender, receiver) = oneshot::channel();
        let given_up = |_| Err(NetError::from("it was given up".to_owned()));
        let shared = match state.in_flight.lock().entry(key.clone()) {
            Entry::Occupied(running) => return running.get().clone(),
            Entry::Vacant(free) => {
                let result = receiver.map(move |sent| sent.unwrap_or_else(given_up));
                free.insert(result.boxed().shared()).clone()
            }
        };
        let name = name.clone();
        self.runtime.spawn(async move {
            let lookup = async {
                let _permit = permit;
                let _sockets = descriptors::lease(Consumer::Dns).await;
                state.resolver.lookup(name, kind).await
            };
            // A panic must not leave the lookup registered.
            let ended = AssertUnwindSafe(timeout(LOOKUP_TIMEOUT, lookup)).catch_unwind().await;
            state.in_flight.lock().remove(&key);
            if let Ok(result) = ended {
                // Sending fails if all callers have stopped waiting.
                let _sent = sender.send(result.unwrap_or(Err(NetError::Timeout)));
            }
        });
        shared
    }

    async fn mx(&self, domain: &str) -> Result<Vec<Mx>, DnsError> {
        let name = fully_qualified(domain)?;
        let found = match self.lookup(name.clone(), RecordType::MX).await {
            // A name that is only in the hosts file still exists.
            Err(DnsError::NoSuchDomain) if self.static_addresses(&name).is_some() => {
                return Err(DnsError::NoRecords);
            }
            other => other?,
        };
        let records = found.answers().iter().filter_map(|record| match &record.data {
            RData::MX(mx) => Some(Mx { preference: mx.preference, host: host_text(&mx.exchange) }),
            _ => None,
        });
        non_empty(records.collect())
    }

    async fn addresses(&self, host: &str) -> Result<Vec<IpAddr>, DnsError> {
        let name = fully_qualified(host)?;
        if let Some(known) = self.static_addresses(&name) {
            return Ok(known);
        }
        let of = |kind| self.lookup(name.clone(), kind).map(|found| Ok(address_records(&found?)));
        let (v6, v4) = (pin!(of(RecordType::AAAA)), pin!(of(RecordType::A)));
        match select(v6, v4).await {
            Either::Left((v6, v4)) => merge_families(v6, v4.await),
            Either::Right((Ok(v4), v6)) if !v4.is_empty() => {
                let v6 = timeout(AAAA_WAIT, v6).await.unwrap_or(Err(DnsError::NoRecords));
                merge_families(v6, Ok(v4))
            }
            Either::Right((v4, v6)) => merge_families(v6.await, v4),
        }
    }

    async fn addresses_in(&self, host: &str, family: Family) -> Result<Vec<IpAddr>, DnsError> {
        let name = fully_qualified(host)?;
        if let Some(mut known) = self.static_addresses(&name) {
            known.retain(|address| Family::of(address) == family);
            return non_empty(known);
        }
        let kind = match family {
            Family::V4 => RecordType::A,
            Family::V6 => RecordType::AAAA,
        };
        non_empty(address_records(&self.lookup(name, kind).await?))
    }

    async fn names(&self, address: IpAddr) -> Result<Vec<String>, DnsError> {
        let found = self.lookup(Name::from(address), RecordType::PTR).await?;
        let names = found.answers().iter().filter_map(|record| match &record.data {
            RData::PTR(pointer) => Some(host_text(&pointer.0)),
            _ => None,
        });
        non_empty(names.collect())
    }

    async fn texts(&self, name: &str) -> Result<Vec<String>, DnsError> {
        let found = self.lookup(fully_qualified(name)?, RecordType::TXT).await?;
        let texts = found.answers().iter().filter_map(|record| match &record.data {
            RData::TXT(text) => Some(String::from_utf8_lossy(&text.txt_data.concat()).into_owned()),
            _ => None,
        });
        non_empty(texts.collect())
    }

    /// The addresses of a name in the hosts file. If there are any, DNS is not consulted.
    fn static_addresses(&self, name: &Name) -> Option<Vec<IpAddr>> {
        let state = self.state.load();
        let of = |kind| state.hosts.lookup_static_host(&Query::query(name.clone(), kind));
        let found: Vec<_> = [RecordType::AAAA, RecordType::A]
            .into_iter()
            .filter_map(of)
            .flat_map(|lookup| address_records(&lookup))
            .collect();
        (!found.is_empty()).then_some(found)
    }
}

impl Resolve for SystemResolver {
    fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        async move { Self::mx(self, &domain).await }.boxed()
    }

    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        async move { Self::addresses(self, &host).await }.boxed()
    }

    fn addresses_in(
        &self,
        host: String,
        family: Family,
    ) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        async move { Self::addresses_in(self, &host, family).await }.boxed()
    }

    fn names(&self, address: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        Self::names(self, address).boxed()
    }

    fn texts(&self, name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        async move { Self::texts(self, &name).await }.boxed()
    }

    fn search_names(&self, host: &str) -> Vec<String> {
        let is_static = fully_qualified(host).is_ok_and(|it| self.static_addresses(&it).is_some());
        if is_static { vec![host.to_owned()] } else { self.state.load().search.names(host) }
    }

    fn clear_cache(&self) {
        let state = self.state.load();
        state.resolver.clear_cache();
        state.denials.clear();
        if let Some(unsigned) = &state.unsigned {
            unsigned.clear();
        }
    }

    fn forget(&self, name: &str) {
        let Ok(name) = fully_qualified(name) else { return };
        let state = self.state.load();
        state.denials.forget(&name);
        if let Some(unsigned) = &state.unsigned {
            unsigned.forget(&name);
        }
        QUERIED_TYPES
            .into_iter()
            .for_each(|kind| state.resolver.clear_lookup_cache(name.clone(), kind));
    }
}

fn address_records(found: &Lookup) -> Vec<IpAddr> {
    found.answers().iter().filter_map(|record| record.data.ip_addr()).collect()
}

impl SystemResolver {
    /// Like [`Self::new`], but validates responses against the keys in `anchors`, or against the
    /// root zone's keys by default.
    ///
    /// # Errors
    /// Fails if no name server is known, or if the trust anchor file cannot be used.
    pub fn validating(
        name_servers: &[SocketAddr],
        udp_bytes: Option<u16>,
        anchors: Option<&Path>,
    ) -> Result<Self, ResolverError> {
        let root = || Anchors { keys: TrustAnchors::default(), owners: vec![Name::root()] };
        let anchors = anchors.map(read_anchors).transpose()?.unwrap_or_else(root);
        Self::build(name_servers, udp_bytes, Some(anchors))
    }

    /// Whether the root zone's keys validate. They do not if the name servers strip signatures or
    /// cannot reach the root.
    pub async fn has_signed_root(&self) -> bool {
        let keys = self.signed(Name::root(), RecordType::DNSKEY).await;
        keys.is_ok_and(|keys| keys.security == Security::Secure)
    }

    async fn signed(&self, name: Name, kind: RecordType) -> Result<ValidatedLookup, DnssecError> {
        if let Some((_, security)) = self.state.load().denials.get(&name, kind) {
            return Ok(ValidatedLookup {
                records: Vec::new(),
                kind,
                security,
                unsigned: vec![name],
            });
        }
        match self.raw(name, kind).await {
            Ok(found) => Ok(ValidatedLookup::of(found, kind)),
            Err(error) => ValidatedLookup::from_error(error),
        }
    }

    fn validates(&self) -> bool {
        self.state.load().resolver.options().validate
    }

    /// Converts a failed lookup to a `DnsError`. When validating, an unproven denial becomes a
    /// temporary error, because an attacker who could deny an existing name could make mail bounce.
    async fn classify_failure(&self, name: &Name, error: NetError) -> DnsError {
        let reason = dns_error(error.clone());
        if !self.validates() || matches!(reason, DnsError::Temporary(_)) {
            return reason;
        }
        let proved = match ValidatedLookup::from_error(error) {
            Ok(denial) => self.verify_denial(name, &denial).await,
            Err(unanswered) => Err(unanswered),
        };
        proved.map_or_else(|unanswered| DnsError::Temporary(unanswered.to_string()), |()| reason)
    }

    /// Checks that a denial of existence is authenticated, or that the zone is provably unsigned.
    async fn verify_denial(&self, name: &Name, found: &ValidatedLookup) -> Result<(), DnssecError> {
        let mut end = name.clone();
        for _ in 0..ALIASES_MAX {
            // The name servers of an unsigned zone may fail a CNAME query, so it comes last.
            if found.is_trusted_for(&end) || self.is_unsigned(end.clone()).await == Ok(true) {
                return Ok(());
            }
            let alias = self.signed(end.clone(), RecordType::CNAME).await?.canonical(&end);
            let Some(next) = alias else { break };
            end = query_name(&next.name)?;
        }
        Err(DnssecError::Bogus)
    }

    /// Whether the name is in an unsigned zone.
    async fn is_unsigned(&self, name: Name) -> Result<bool, DnssecError> {
        if host_text(&name).rsplit('.').next().is_some_and(|last| RESERVED.contains(&last)) {
            return Ok(true);
        }
        let mut owner = name;
        while !owner.is_root() {
            let servers = self.signed(owner.clone(), RecordType::NS).await?;
            // The NS records behind an alias belong to another zone.
            if servers.is_trusted_for(&owner) && servers.canonical(&owner).is_none() {
                return Ok(servers.security == Security::Insecure);
            }
            owner = owner.base_name();
        }
        Ok(false)
    }

    async fn mx_with_proof(&self, domain: String) -> Result<Signed<Mx>, DnssecError> {
        let name = query_name(&domain)?;
        let found = self.signed(name.clone(), RecordType::MX).await?;
        self.verify_denial(&name, &found).await?;
        Ok(found.map(|data| match data {
            RData::MX(mx) => Some(Mx { preference: mx.preference, host: host_text(&mx.exchange) }),
            _ => None,
        }))
    }

    async fn host_with_proof(&self, host: String, ipv6: bool) -> Result<SignedHost, DnssecError> {
        let name = query_name(&host)?;
        let unsigned = |records| SignedHost {
            addresses: Signed { records, security: Security::Insecure },
            canonical: None,
        };
        if let Some(mut known) = self.static_addresses(&name) {
            known.retain(|address| address.is_ipv6() == ipv6);
            return Ok(unsigned(known));
        }
        let kind = if ipv6 { RecordType::AAAA } else { RecordType::A };
        let found = self.signed(name.clone(), kind).await?;
        let canonical = found.canonical(&name);
        Ok(SignedHost { addresses: found.map(RData::ip_addr), canonical })
    }

    async fn tlsa_with_proof(&self, owner: String) -> Result<Signed<Tlsa>, DnssecError> {
        let name = query_name(&owner)?;
        let found = self.signed(name.clone(), RecordType::TLSA).await?;
        self.verify_denial(&name, &found).await?;
        let mut signed = found.map(|data| match data {
            RData::TLSA(tlsa) if tlsa.cert_data.len() <= DATA_MAX_BYTES => Some(Tlsa {
                usage: tlsa.cert_usage.into(),
                selector: tlsa.selector.into(),
                matching: tlsa.matching.into(),
                data: tlsa.cert_data.clone(),
            }),
            _ => None,
        });
        signed.records.sort();
        signed.records.truncate(RECORDS_MAX);
        Ok(signed)
    }
}

impl Validate for SystemResolver {
    fn has_signatures(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async {
            let anchor = self.settings.lock().anchors.as_ref()?.owners.first()?.clone();
            self.state.load().resolver.clear_lookup_cache(anchor.clone(), RecordType::DNSKEY);
            match self.query(anchor, RecordType::DNSKEY).await {
                Ok(keys) => {
                    Some(ValidatedLookup::of(keys, RecordType::DNSKEY).security == Security::Secure)
                }
                Err(NetError::Timeout) => None,
                Err(_) => Some(false),
            }
        })
    }

    fn signed_mx(&self, domain: String) -> BoxFuture<'_, Result<Signed<Mx>, DnssecError>> {
        self.mx_with_proof(domain).boxed()
    }

    fn signed_host(
        &self,
        host: String,
        ipv6: bool,
    ) -> BoxFuture<'_, Result<SignedHost, DnssecError>> {
        self.host_with_proof(host, ipv6).boxed()
    }

    fn signed_tlsa(&self, owner: String) -> BoxFuture<'_, Result<Signed<Tlsa>, DnssecError>> {
        self.tlsa_with_proof(owner).boxed()
    }
}

#[cfg(test)]
mod tests;
