//! TLS policy lookup, hosts with broken TLS, and TLS statistics of outbound connections.

pub(crate) mod broken_hosts;
pub(crate) mod policy_lookup;
pub(crate) mod stats;
