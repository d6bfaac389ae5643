//! The domains that the configuration names as a next hop. If such a name is missing from the DNS,
//! the fault is the operator's and says nothing about a recipient.

use crate::settings::Config;
use crate::syntax::network::DomainPattern;

impl Config {
    /// Whether this domain, in lower-case ASCII form, is the target of a `queue-to` directive.
    #[must_use]
    pub fn is_queue_target(&self, domain: &str) -> bool {
        self.rules.queue_targets.contains(domain)
    }

    /// Whether `relay-domain` names this domain itself. Domains that only match a wildcard do not
    /// count, and neither do this host's own names.
    #[must_use]
    pub fn names_relay_domain(&self, domain: &str) -> bool {
        let names = |pattern: &DomainPattern| match pattern {
            DomainPattern::Exact(name) | DomainPattern::DomainAndSubdomains(name) => name == domain,
            DomainPattern::Any | DomainPattern::Subdomains(_) | DomainPattern::Literal(_) => false,
        };
        self.rules.relay.domains.iter().any(names) && !self.is_local_name(domain)
    }
}
