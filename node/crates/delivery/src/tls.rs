//! TLS policy lookup, hosts with broken TLS, and TLS statistics of outbound connections.

pub(crate) mod broken_hosts;
mod dnssec_support;
mod implicit;
pub(crate) mod policy_lookup;
pub(crate) mod post_quantum;
pub(crate) mod stats;

use std::sync::Arc;

use convoy_config::DomainSettings;
use convoy_dns::dnssec::Validate;
use convoy_tls::connector::Connectors;
use convoy_tls::mta_sts::StsPolicies;
use convoy_tls::tlsrpt_event::TlsReports;

use self::broken_hosts::BrokenHosts;
use self::dnssec_support::DnssecSupport;
use self::post_quantum::PostQuantum;
use self::stats::OutboundTlsStats;
use crate::bounded_map::BoundedMap;
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;

/// The policy sources, connectors and records of outbound TLS.
pub(crate) struct OutboundTls {
    /// The DNSSEC-validating resolver.
    pub(crate) validator: Arc<dyn Validate>,
    pub(crate) dnssec: DnssecSupport,
    pub(crate) sts_policies: Arc<dyn StsPolicies>,
    /// Collects the TLS result of each connection for TLS-RPT.
    pub(crate) reports: Arc<dyn TlsReports>,
    pub(crate) connectors: Connectors,
    pub(crate) post_quantum: PostQuantum,
    pub(crate) broken_hosts: Arc<BrokenHosts>,
    /// The queues that do not log in because their host is not verified, with the host and the fault.
    pub(crate) unverified_logins: Mutex<BoundedMap<QueueName, String>>,
    pub(crate) stats: OutboundTlsStats,
}

impl OutboundTls {
    pub(crate) fn new(
        validator: Arc<dyn Validate>,
        sts_policies: Arc<dyn StsPolicies>,
        reports: Arc<dyn TlsReports>,
    ) -> Self {
        Self {
            validator,
            dnssec: DnssecSupport::default(),
            sts_policies,
            reports,
            connectors: Connectors::default(),
            post_quantum: PostQuantum::default(),
            broken_hosts: Arc::default(),
            unverified_logins: Mutex::default(),
            stats: OutboundTlsStats::default(),
        }
    }

    /// Brings [`Self::dnssec`] up to date, if these settings depend on it.
    pub(crate) async fn check_dnssec(&self, settings: &DomainSettings) {
        if settings.use_dane && !settings.requires_dnssec && settings.use_starttls {
            Box::pin(self.dnssec.check(&*self.validator)).await;
        }
    }
}
