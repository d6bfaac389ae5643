//! TLS policy lookup, hosts with broken TLS, and TLS statistics of outbound connections.

pub(crate) mod broken_hosts;
mod implicit;
pub(crate) mod policy_lookup;
mod post_quantum;
pub(crate) mod stats;

use std::sync::Arc;

use convoy_dns::dnssec::Validate;
use convoy_tls::connector::Connectors;
use convoy_tls::mta_sts::StsPolicies;
use convoy_tls::tlsrpt_event::TlsReports;

use self::broken_hosts::BrokenHosts;
use self::post_quantum::PostQuantum;
use self::stats::OutboundTlsStats;

/// The policy sources, connectors and records of outbound TLS.
pub(crate) struct OutboundTls {
    /// The DNSSEC-validating resolver.
    pub(crate) validator: Arc<dyn Validate>,
    pub(crate) sts_policies: Arc<dyn StsPolicies>,
    /// Collects the TLS result of each connection for TLS-RPT.
    pub(crate) reports: Arc<dyn TlsReports>,
    pub(crate) connectors: Connectors,
    pub(crate) post_quantum: PostQuantum,
    pub(crate) broken_hosts: Arc<BrokenHosts>,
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
            sts_policies,
            reports,
            connectors: Connectors::default(),
            post_quantum: PostQuantum::default(),
            broken_hosts: Arc::default(),
            stats: OutboundTlsStats::default(),
        }
    }
}
