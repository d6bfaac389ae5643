//! Admin commands for TLS: statistics, certificates, MTA-STS and TLS reports. Also the listener for
//! ACME challenges.

pub mod acme_listener;
pub mod certificates;
pub(crate) mod mta_sts_tlsrpt;
pub(crate) mod stats;
