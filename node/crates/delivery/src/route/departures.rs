//! Tells the store from which source addresses and to which host a queue's mail is sent.
//!
//! The store uses this for `domain-affinity`, which gathers a small domain's mail on one node so
//! that it can share connections. The store cannot read the configuration or the DNS itself.

use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_config::model::pseudo_queues::sends_nothing;
use convoy_config::model::rollups::is_rollup;
use convoy_config::settings::{DeliveryType, RouteHost, RouteTarget, SourceHost};
use convoy_dns::mx_cache::MxCache;
use convoy_state::api::{Departure, Departures};

/// The routes of the current configuration.
pub struct ConfiguredDepartures {
    /// The node's configuration.
    pub config: Arc<ArcSwap<Config>>,
    /// The node's cache of MX records.
    pub mx_cache: Arc<MxCache>,
}

impl ConfiguredDepartures {
    /// The preferred MX host of a domain. If it is not cached, it is looked up in the background
    /// for later messages.
    fn preferred_host(&self, domain: &str) -> Option<String> {
        if is_rollup(domain) || domain.starts_with('[') {
            return None;
        }
        let records = self.mx_cache.cached_or_request(domain)?;
        records.iter().map(|mx| (mx.preference, &mx.host)).min().map(|(_, host)| host.clone())
    }
}

/// A name for a host in `smtp-hosts` that is the same on every node and needs no lookup.
pub(crate) fn name_of(host: &RouteHost) -> String {
    let name = match &host.target {
        RouteTarget::Address(address) => format!("[{address}]"),
        RouteTarget::Host(name) | RouteTarget::Mx(name) => name.clone(),
    };
    match host.port {
        Some(port) => format!("{name}:{port}"),
        None => name,
    }
}

impl Departures for ConfiguredDepartures {
    fn of(&self, queue: &QueueName) -> Departure {
        let config = self.config.load();
        let settings = config.queue(&queue.domain, &queue.vmta);
        let has_affinity = settings.domain_affinity
            && matches!(settings.delivery_type, DeliveryType::Smtp)
            && !sends_nothing(&queue.domain);
        if !has_affinity {
            return Departure::Anywhere;
        }
        let hosts = config.source_hosts(&queue.vmta);
        let sources = hosts.iter().flat_map(SourceHost::of_nodes).copied().collect();
        let host = match settings.smtp_hosts.first() {
            Some(preferred) => preferred.iter().map(name_of).min(),
            None => self.preferred_host(&config.mx_domain(&queue.domain, &queue.vmta)),
        };
        Departure::Direct { sources, host }
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::id::DEFAULT_VMTA;
    use convoy_dns::Mx;

    use super::*;
    use crate::testing::FakeResolver;

    #[actix_rt::test]
    async fn smtp_mail_has_an_affinity_to_its_next_hop_unless_that_is_turned_off() {
        let text = "<virtual-mta v1>\n smtp-source-host 192.0.2.1 a.example\n</virtual-mta>\n\
            <domain relayed.example>\n smtp-hosts [192.0.2.9]:26\n</domain>\n\
            <domain off.example>\n domain-affinity no\n</domain>\n\
            <domain dropped.example>\n type discard\n</domain>\n";
        let config = Arc::new(ArcSwap::from_pointee(Config::from_text(text).unwrap()));
        let mx = |preference, host: &str| Mx { preference, host: host.to_owned() };
        let records = vec![mx(20, "a.example"), mx(10, "c.example"), mx(10, "b.example")];
        let mut resolver = FakeResolver::default();
        resolver.mx.insert("known.example".to_owned(), Ok(records));
        let mx_cache = MxCache::new(Arc::new(resolver)).0;
        mx_cache.of("known.example").await.unwrap();
        let departures = ConfiguredDepartures { config, mx_cache };
        let (sources, host) = (vec!["192.0.2.1".parse().unwrap()], Some("b.example".to_owned()));
        let relay = Some("[192.0.2.9]:26".to_owned());
        for (domain, vmta, expected) in [
            ("new.example", DEFAULT_VMTA, Departure::Direct { sources: vec![], host: None }),
            ("known.example", "v1", Departure::Direct { sources, host }),
            ("relayed.example", DEFAULT_VMTA, Departure::Direct { sources: vec![], host: relay }),
            ("off.example", "v1", Departure::Anywhere),
            ("dropped.example", "v1", Departure::Anywhere),
        ] {
            let queue = QueueName { domain: domain.to_owned(), vmta: vmta.to_owned() };
            assert_eq!(departures.of(&queue), expected, "{queue}");
        }
    }
}
