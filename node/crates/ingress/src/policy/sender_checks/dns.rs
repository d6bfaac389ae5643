//! DNS lookups for sender checks, with optional tracing of queries and results.

use std::fmt::Display;
use std::net::IpAddr;

use convoy_dns::{DnsError, Family, Resolve};
use convoy_mailauth::spf::{SpfAnswer, SpfQuery, SpfResolver};

/// Maximum number of traced queries. One check may make a hundred.
const MAX_TRACE_LINES: usize = 50;
/// Maximum characters in a trace line.
const MAX_TRACE_CHARS: usize = 300;

/// The resolver used by one check. It records the queries if tracing is enabled.
pub(super) struct TracingResolver<'a> {
    resolver: &'a dyn Resolve,
    lines: Option<Vec<String>>,
}

impl<'a> TracingResolver<'a> {
    pub(super) fn new(resolver: &'a dyn Resolve, is_traced: bool) -> Self {
        Self { resolver, lines: is_traced.then(Vec::new) }
    }

    /// The trace lines, if tracing is enabled.
    pub(super) fn into_trace(self) -> Option<Vec<String>> {
        self.lines
    }

    pub(super) async fn texts(&mut self, name: String) -> Result<Vec<String>, DnsError> {
        let found = self.resolver.texts(name.clone()).await;
        self.record("TXT", name, &found);
        found
    }

    pub(super) async fn addresses(
        &mut self,
        host: String,
        family: Family,
    ) -> Result<Vec<IpAddr>, DnsError> {
        let found = self.resolver.addresses_in(host.clone(), family).await;
        self.record(if family == Family::V4 { "A" } else { "AAAA" }, host, &found);
        found
    }

    pub(super) async fn names(&mut self, address: IpAddr) -> Result<Vec<String>, DnsError> {
        let found = self.resolver.names(address).await;
        self.record("PTR", address, &found);
        found
    }

    fn record<T: Display>(
        &mut self,
        kind: &str,
        name: impl Display,
        found: &Result<Vec<T>, DnsError>,
    ) {
        let Some(lines) = self.lines.as_mut().filter(|lines| lines.len() < MAX_TRACE_LINES) else {
            return;
        };
        let found = match found {
            Ok(found) => found.iter().map(T::to_string).collect::<Vec<_>>().join(", "),
            Err(error) => format!("({error})"),
        };
        // The line goes into the log and a header field, so untrusted DNS data is reduced to one
        // line of printable ASCII.
        let line = format!("{kind} {name}: {found}");
        let plain = |c: char| if c == ' ' || c.is_ascii_graphic() { c } else { '?' };
        lines.push(line.chars().take(MAX_TRACE_CHARS).map(plain).collect());
    }
}

impl SpfResolver for TracingResolver<'_> {
    async fn ask(&mut self, question: SpfQuery) -> SpfAnswer {
        let found = match question {
            SpfQuery::Texts(name) => self.texts(name).await.map(SpfAnswer::Texts),
            SpfQuery::Addresses { host, of_ipv6 } => {
                self.addresses(host, Family::of_ipv6(of_ipv6)).await.map(SpfAnswer::Addresses)
            }
            SpfQuery::Exchangers(domain) => {
                let found = self.resolver.exchangers(domain.clone()).await;
                self.record("MX", domain, &found);
                found.map(SpfAnswer::Texts)
            }
            SpfQuery::Names(address) => self.names(address).await.map(SpfAnswer::Texts),
        };
        found.unwrap_or_else(|error| SpfAnswer::without(error.temporary()))
    }
}
