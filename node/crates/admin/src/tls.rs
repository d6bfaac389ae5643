//! Admin commands for TLS: statistics, certificates, MTA-STS and TLS reports.

pub mod certificates;
pub(crate) mod mta_sts_tlsrpt;
pub(crate) mod stats;
