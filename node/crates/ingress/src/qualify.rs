//! Completes addresses whose domain is partial or missing.

use convoy_config::settings::{Config, SourceSettings};
use convoy_message::address::Address;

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

pub(crate) fn with_domain(address: &Address, domain: &str) -> Option<Address> {
    Address::parse(&format!("{}@{domain}", address.local())).ok()
}
