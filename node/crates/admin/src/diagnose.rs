//! Diagnostic commands: DNS resolution, DKIM, SPF, checks of source addresses, and preflight.

pub(crate) mod check_sources;
pub(crate) mod dkim;
pub(crate) mod preflight;
pub(crate) mod resolve;
pub(crate) mod spf;
