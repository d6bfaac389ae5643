//! Address qualification: completes addresses whose domain is partial or missing.

use convoy_config::settings::{Config, SourceSettings};
use convoy_message::address::{Address, ReversePath};
use convoy_smtp::server::Incoming;

use super::Reception;

impl Reception<'_> {
    /// Appends the domain suffix to unqualified envelope addresses, if the source has
    /// `auto-qualify-domain`.
    pub(crate) fn qualify_address(&self, incoming: &mut Incoming) {
        for rcpt in &mut incoming.recipients {
            qualify_address(self.config, &incoming.settings, &mut rcpt.address);
        }
        if let ReversePath::Address(sender) = &mut incoming.mail.path {
            qualify_address(self.config, &incoming.settings, sender);
        }
    }

    /// Resolves a bare `<postmaster>` to the configured postmaster address, or else to the
    /// postmaster at this host.
    pub(crate) fn resolve_postmaster(&self, address: &Address) -> Address {
        if !address.domain().is_empty() || address.is_malformed() {
            return address.clone();
        }
        let server = &self.config.server;
        let configured = server.postmaster.iter().find_map(|text| {
            Address::parse(text).ok().filter(|address| !address.domain().is_empty())
        });
        let local = || with_domain(address, &server.host_name);
        configured.or_else(local).unwrap_or_else(|| address.clone())
    }
}

/// Appends the domain suffix to an unqualified address, if the source has `auto-qualify-domain`.
/// The address is left unchanged if the result would be too long.
pub(crate) fn qualify_address(config: &Config, settings: &SourceSettings, address: &mut Address) {
    if !settings.auto_qualify_domain {
        return;
    }
    let whole = config.whole_domain(address.domain());
    if let Some(whole) = whole.and_then(|domain| with_domain(address, &domain)) {
        *address = whole;
    }
}

fn with_domain(address: &Address, domain: &str) -> Option<Address> {
    Address::parse(&format!("{}@{domain}", address.local())).ok()
}
