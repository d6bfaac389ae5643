//! Eviction of a single domain from the resolver's cache. This covers the domain, its MX hosts, and
//! their TLSA, MTA-STS and TLS-RPT records, which are cached under separate names.

use std::time::Duration;

use tokio::time::timeout;

use crate::Resolve;

/// The timeout for looking up the domain's MX hosts. They are usually cached.
const MX_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Evicts the cached records of a domain or host.
pub async fn evict_domain(resolver: &dyn Resolve, domain: &str) {
    let domain = domain.trim_end_matches('.');
    let domain = idna::domain_to_ascii(domain).unwrap_or_else(|_| domain.to_ascii_lowercase());
    let found = timeout(MX_LOOKUP_TIMEOUT, resolver.mx(domain.clone())).await;
    // If the lookup fails or times out, the domain had no MX records in the cache, so there are no
    // MX hosts to evict.
    let records = found.ok().and_then(Result::ok).unwrap_or_default();
    let hosts = records.into_iter().map(|mx| mx.host).filter(|host| !host.is_empty());
    for host in hosts.chain([domain.clone()]) {
        resolver.forget(&format!("_25._tcp.{host}"));
        resolver.forget(&host);
    }
    for beside in ["_mta-sts", "_smtp._tls"] {
        resolver.forget(&format!("{beside}.{domain}"));
    }
}
