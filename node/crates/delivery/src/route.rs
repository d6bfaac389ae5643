//! Routing: which hosts to try, from which source address or proxy, and the TCP connection.

mod address_waits;
pub mod departures;
pub(crate) mod local_stream;
pub(crate) mod origin;
pub(crate) mod plan;
pub(crate) mod pool_members;
pub(crate) mod proxies;
pub(crate) mod proxy_dial;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_dns::Resolve;
use convoy_dns::happy_eyeballs::SilentAddresses;
use convoy_dns::mx_cache::MxCache;
use convoy_http::oauth::AccessTokens;
use convoy_http::post::HttpPoster;
pub(crate) use convoy_outbound::{connection, egress, nodes};
use convoy_state::dependencies::{self, Dependencies, Target, Trouble};

use self::address_waits::AddressWaits;
use self::egress::Egress;
use self::nodes::Nodes;
use self::proxies::Proxies;

/// How long a session waits after a lookup has failed only on this node, whose partitions are about
/// to move.
const OWN_FAULT_PAUSE: Duration = Duration::from_secs(1);
/// How long the confirmed failure of a host stands, so that its expired mail does not wait for one
/// check after another.
const CONFIRMATION_REUSE: Duration = Duration::from_secs(30);

/// A lookup has failed because this node's resolver does, while that of another node works. The
/// mail is not deferred, so that the next leader sends it at once.
pub(crate) struct ResolverDown;

/// What is needed to find a server and to reach it: DNS, source addresses and proxies.
pub(crate) struct Routing {
    pub(crate) resolver: Arc<dyn Resolve>,
    /// Maps a domain to its queue, based on its MX records.
    pub(crate) mx_cache: Arc<MxCache>,
    /// Locates source addresses and opens tunnels through other nodes.
    pub(crate) egress: Arc<dyn Egress>,
    pub(crate) address_waits: AddressWaits,
    pub(crate) proxies: Proxies,
    /// The addresses of mail servers that have recently not answered, for all queues.
    pub(crate) silent_addresses: SilentAddresses,
    /// The HTTP client for `type http-delivery`.
    pub(crate) http: HttpPoster,
    /// The OAuth tokens for smart hosts.
    pub(crate) tokens: AccessTokens,
    /// Takes the results of connections and lookups. Unset in tests.
    pub(crate) dependencies: OnceLock<Arc<dyn Dependencies>>,
    /// The nodes from which mail can be tried. Unset in most tests.
    pub(crate) nodes: OnceLock<Arc<dyn Nodes>>,
    /// The host whose failure this node has last confirmed alone.
    confirmed: Mutex<Option<(IpAddr, Instant)>>,
    /// The round-robin counter of each virtual MTA: the number of connections it has started.
    rotations: Mutex<HashMap<String, usize>>,
}

impl Routing {
    pub(crate) fn new(
        resolver: Arc<dyn Resolve>,
        mx_cache: Arc<MxCache>,
        egress: Arc<dyn Egress>,
    ) -> Self {
        Self {
            http: HttpPoster::new(Arc::clone(&resolver)),
            tokens: AccessTokens::new(Arc::clone(&resolver)),
            resolver,
            mx_cache,
            egress,
            address_waits: AddressWaits::default(),
            proxies: Proxies::default(),
            silent_addresses: SilentAddresses::default(),
            dependencies: OnceLock::new(),
            nodes: OnceLock::new(),
            confirmed: Mutex::default(),
            rotations: Mutex::default(),
        }
    }

    pub(crate) fn dependencies(&self) -> Option<&dyn Dependencies> {
        self.dependencies.get().map(Arc::as_ref)
    }

    pub(crate) fn nodes(&self) -> Option<&dyn Nodes> {
        self.nodes.get().map(Arc::as_ref)
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.nodes().is_some_and(|nodes| nodes.senders().len() > 1)
    }

    /// See [`Nodes::confirms_alone`].
    pub(crate) async fn confirms_alone(&self, domain: &str, host: Option<IpAddr>) -> bool {
        let Some(nodes) = self.nodes() else { return true };
        let is_recent = |(other, at): (IpAddr, Instant)| {
            host == Some(other) && monotonic() < at + CONFIRMATION_REUSE
        };
        if self.confirmed.lock().is_some_and(is_recent) {
            return true;
        }
        let is_confirmed = nodes.confirms_alone(domain.to_owned(), host).await;
        *self.confirmed.lock() = host.filter(|_| is_confirmed).map(|host| (host, monotonic()));
        is_confirmed
    }

    /// Runs a lookup for mail. `has_failed` says whether its result may be the resolver's fault.
    pub(crate) async fn look_up<T>(
        &self,
        lookup: impl Future<Output = T>,
        has_failed: impl Fn(&T) -> bool,
    ) -> Result<T, ResolverDown> {
        let (trouble, lookup) = (Trouble::with(Target::Resolver), Box::pin(lookup));
        let error_of = |result: &T| has_failed(result).then(String::new);
        if let Ok(result) =
            dependencies::compared(self.dependencies(), trouble, lookup, error_of).await
        {
            return Ok(result);
        }
        tokio::time::sleep(OWN_FAULT_PAUSE).await;
        Err(ResolverDown)
    }

    /// A number that grows whenever a source address appears on a node.
    pub(crate) fn address_changes(&self) -> u64 {
        *self.egress.changes().borrow()
    }

    /// Advances and returns the round-robin counter that selects a virtual MTA's next source
    /// address. `vmta` must be configured.
    pub(crate) fn next_rotation(&self, vmta: &str) -> usize {
        let mut rotations = self.rotations.lock();
        let rotation = rotations.entry(vmta.to_owned()).or_default();
        *rotation = rotation.wrapping_add(1);
        *rotation
    }

    /// Drops the round-robin counters and waits of virtual MTAs that are no longer configured.
    pub(crate) fn prune_rotations(&self, config: &Config) {
        self.rotations.lock().retain(|vmta, _| config.vmtas.contains_key(vmta));
        self.address_waits.prune(config);
    }
}
