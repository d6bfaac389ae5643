//! A resolver whose lookups fail after a deadline, so that a check ends in time and can still
//! report what it has found.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_dns::{DnsError, Family, Mx, Resolve};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

type Lookup<'a, T> = BoxFuture<'a, Result<Vec<T>, DnsError>>;

pub(crate) struct UntilDeadline {
    pub(crate) dns: Arc<dyn Resolve>,
    pub(crate) deadline: Instant,
}

impl UntilDeadline {
    fn limit<'a, T: Send + 'a>(&self, lookup: Lookup<'a, T>) -> Lookup<'a, T> {
        let deadline = self.deadline;
        Box::pin(async move {
            let late = || Err(DnsError::Temporary("the DNS lookups timed out".to_owned()));
            if Instant::now() >= deadline {
                return late();
            }
            timeout_at(deadline, lookup).await.unwrap_or_else(|_| late())
        })
    }
}

impl Resolve for UntilDeadline {
    fn mx(&self, domain: String) -> Lookup<'_, Mx> {
        self.limit(self.dns.mx(domain))
    }

    fn addresses(&self, host: String) -> Lookup<'_, IpAddr> {
        self.limit(self.dns.addresses(host))
    }

    fn addresses_in(&self, host: String, family: Family) -> Lookup<'_, IpAddr> {
        self.limit(self.dns.addresses_in(host, family))
    }

    fn names(&self, address: IpAddr) -> Lookup<'_, String> {
        self.limit(self.dns.names(address))
    }

    fn texts(&self, name: String) -> Lookup<'_, String> {
        self.limit(self.dns.texts(name))
    }

    fn clear_cache(&self) {
        self.dns.clear_cache();
    }
}
