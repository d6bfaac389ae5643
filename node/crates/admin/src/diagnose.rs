//! Diagnostic commands: DNS resolution, DKIM, SPF and checks of source addresses.

pub(crate) mod check_sources;
pub(crate) mod dkim;
pub(crate) mod resolve;
pub(crate) mod spf;
