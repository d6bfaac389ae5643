//! DNS adapter for the admin service: the default resolver, with cache clearing that extends to all
//! DNS caches.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use convoy_config::settings::Server;
use convoy_dns::dnssec::Validate;
use convoy_dns::hickory::SystemResolver;
use convoy_dns::mx_cache::MxCache;
use convoy_dns::{DnsError, Family, Mx, Resolve};
use futures_util::future::BoxFuture;

/// How long the name servers may take to supply the root zone's keys.
const ROOT_TIMEOUT: Duration = Duration::from_secs(3);

/// The default resolver, together with the other components that cache DNS results.
pub(crate) struct Resolvers {
    pub(crate) default: Arc<dyn Resolve>,
    pub(crate) validating: Arc<dyn Validate>,
    pub(crate) mx_cache: Arc<MxCache>,
    /// The default and the validating resolver.
    system: [Arc<SystemResolver>; 2],
    has_own_anchors: bool,
}

impl Resolvers {
    /// Creates the configured resolvers, and returns them with the future that runs MX lookups.
    /// Must be called within the multi-thread runtime.
    pub(crate) fn new(server: &Server) -> Result<(Self, impl Future<Output = ()> + use<>)> {
        let (servers, udp_bytes) = (&server.name_servers, server.edns_udp_bytes);
        let default = SystemResolver::new(servers, udp_bytes);
        let default = Arc::new(default.context("cannot set up name resolution")?);
        let anchors = server.dnssec_trust_anchors.as_deref();
        let validating = SystemResolver::validating(servers, udp_bytes, anchors);
        let validating = Arc::new(validating.context("cannot set up DNSSEC")?);
        let (mx_cache, lookup_task) = MxCache::new(default.clone());
        let (system, has_own_anchors) = ([default.clone(), validating.clone()], anchors.is_some());
        Ok((Self { default, validating, mx_cache, system, has_own_anchors }, lookup_task))
    }

    /// Reads the hosts file and resolv.conf again. Logs and returns a warning for each that cannot
    /// be used.
    pub(crate) async fn reload(&self) -> Vec<String> {
        let system = self.system.clone();
        let reading = tokio::task::spawn_blocking(move || system.map(|it| it.reload()));
        let Ok([(has_changed, warnings), _]) = reading.await else { return Vec::new() };
        if has_changed {
            self.mx_cache.clear();
        }
        warnings.iter().for_each(|text| tracing::warn!("{text}"));
        warnings
    }

    /// The validating resolver, unless no trust anchors are configured and the name servers do not
    /// support DNSSEC, so that it would fail every lookup.
    pub(crate) async fn for_proofs(&self) -> Arc<dyn Resolve> {
        let [default, validating] = self.system.clone();
        let root = tokio::time::timeout(ROOT_TIMEOUT, validating.has_signed_root());
        if self.has_own_anchors || root.await != Ok(false) {
            return validating.clone();
        }
        tracing::info!("verifying a domain without DNSSEC: the root zone's keys do not validate");
        default
    }
}

impl Resolve for Resolvers {
    fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        self.default.mx(domain)
    }

    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        self.default.addresses(host)
    }

    fn addresses_in(
        &self,
        host: String,
        family: Family,
    ) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        self.default.addresses_in(host, family)
    }

    fn names(&self, address: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        self.default.names(address)
    }

    fn texts(&self, name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        self.default.texts(name)
    }

    fn search_names(&self, host: &str) -> Vec<String> {
        self.default.search_names(host)
    }

    fn clear_cache(&self) {
        self.default.clear_cache();
        self.validating.clear_cache();
        self.mx_cache.clear();
    }

    fn forget(&self, name: &str) {
        self.default.forget(name);
        self.validating.forget(name);
        self.mx_cache.forget(name);
    }
}
