//! Forgetting one domain and nothing else. Its exchangers have names of their own, and what is published
//! for encryption is beside both.

use std::time::Duration;

use tokio::time::timeout;

use crate::Resolve;

/// How long it may take to learn the exchangers. Mostly they are in the cache.
const PATIENCE: Duration = Duration::from_secs(1);

/// Forgets what is cached of a domain, or of a host.
pub async fn forget(resolver: &dyn Resolve, domain: &str) {
    let domain = domain.trim_end_matches('.');
    let domain = idna::domain_to_ascii(domain).unwrap_or_else(|_| domain.to_ascii_lowercase());
    let found = timeout(PATIENCE, resolver.mx(domain.clone())).await;
    // Without an answer there is none in the cache.
    let exchangers = found.ok().and_then(Result::ok).unwrap_or_default();
    let hosts = exchangers.into_iter().map(|mx| mx.host).filter(|host| !host.is_empty());
    for host in hosts.chain([domain.clone()]) {
        resolver.forget(&format!("_25._tcp.{host}"));
        resolver.forget(&host);
    }
    for beside in ["_mta-sts", "_smtp._tls"] {
        resolver.forget(&format!("{beside}.{domain}"));
    }
}
