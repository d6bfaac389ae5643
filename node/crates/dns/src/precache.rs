//! DNS precaching (`<dns>`): keeps the MX records of the listed domains in the resolver's cache, so
//! that the first message after a pause does not wait for name servers.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_config::Config;
use futures_util::{StreamExt as _, stream};

use crate::{DnsError, Resolve};

/// The maximum number of domains that are looked up concurrently.
const CONCURRENCY: usize = 8;
/// The maximum number of MX hosts per domain whose addresses are looked up.
const HOSTS_MAX: usize = 20;
/// The minimum refresh interval.
const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Periodically looks up the configured domains. Lookups go through the cache, so name servers are
/// queried only for records that have expired or been evicted.
pub async fn refresh_forever(config: Arc<ArcSwap<Config>>, resolver: Arc<dyn Resolve>) {
    loop {
        let wanted = config.load().precached.clone();
        look_up(&*resolver, &wanted.domains).await;
        tokio::time::sleep(wanted.refresh_interval.max(INTERVAL_MIN)).await;
    }
}

async fn look_up(resolver: &dyn Resolve, domains: &[String]) {
    let looking = stream::iter(domains.to_vec()).map(|domain| precache_domain(resolver, domain));
    looking.buffer_unordered(CONCURRENCY).collect::<()>().await;
}

/// Makes the same queries that a delivery to the domain would make.
async fn precache_domain(resolver: &dyn Resolve, domain: String) {
    let hosts: Vec<String> = match resolver.mx(domain.clone()).await {
        Ok(found) => found.into_iter().map(|mx| mx.host).filter(|host| !host.is_empty()).collect(),
        Err(DnsError::NoRecords) => vec![domain],
        Err(DnsError::NoSuchDomain | DnsError::Temporary(_)) => Vec::new(),
    };
    for host in hosts.into_iter().take(HOSTS_MAX) {
        // The lookup only serves to fill the cache.
        let _cached = resolver.addresses(host).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;
    use parking_lot::Mutex;

    use super::*;
    use crate::Mx;

    /// A fake resolver that records its queries.
    #[derive(Default)]
    struct RecordingResolver(Mutex<Vec<String>>);

    impl Resolve for RecordingResolver {
        fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
            let found = match domain.as_str() {
                "a.test" => {
                    let mx = |preference, host: &str| Mx { preference, host: host.to_owned() };
                    Ok(vec![mx(10, "mx1.a.test"), mx(20, "mx2.a.test")])
                }
                "null.test" => Ok(vec![Mx { preference: 0, host: String::new() }]),
                "plain.test" => Err(DnsError::NoRecords),
                _ => Err(DnsError::NoSuchDomain),
            };
            self.0.lock().push(format!("MX {domain}"));
            std::future::ready(found).boxed()
        }

        fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
            self.0.lock().push(format!("A {host}"));
            std::future::ready(Err(DnsError::NoRecords)).boxed()
        }

        fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
            std::future::ready(Err(DnsError::NoSuchDomain)).boxed()
        }

        fn clear_cache(&self) {}
    }

    #[tokio::test]
    async fn precaching_makes_the_same_queries_as_a_delivery() {
        let resolver = RecordingResolver::default();
        let domains = ["a.test", "null.test", "plain.test", "gone.test"].map(str::to_owned);
        look_up(&resolver, &domains).await;
        let mut asked = resolver.0.into_inner();
        asked.sort_unstable();
        let expected = [
            "A mx1.a.test",
            "A mx2.a.test",
            "A plain.test",
            "MX a.test",
            "MX gone.test",
            "MX null.test",
            "MX plain.test",
        ];
        assert_eq!(asked, expected);
    }
}
