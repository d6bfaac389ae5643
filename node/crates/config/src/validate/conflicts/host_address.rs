//! Finds mail that leaves from the host's own address while SMTP mail has chosen source addresses.
//! The host's address often lacks SPF, reverse DNS and a reputation.

use std::net::Ipv4Addr;

use convoy_base::id::DEFAULT_VMTA;

use super::{lines, sections, warning};
use crate::checker::{Checked, Setting};
use crate::diagnostic::Diagnostic;
use crate::lookup::PICKUP_SOURCE;
use crate::model::api::API_SOURCE;
use crate::model::domain::DeliveryType;
use crate::schema::directive::Scope;
use crate::settings::Config;

/// A domain that only `<domain *>` matches.
const ANY_DOMAIN: &str = "any-domain.invalid";

pub(super) fn check(root: &Checked, config: &Config) -> Option<Diagnostic> {
    let queue = config.queue(&config.queue_domain(ANY_DOMAIN, DEFAULT_VMTA), DEFAULT_VMTA);
    let is_direct = queue.delivery_type == DeliveryType::Smtp
        && queue.smtp_hosts.is_empty()
        && queue.reroute_to.is_none();
    if !is_direct || has_addresses(config, DEFAULT_VMTA) {
        return None;
    }
    let selects = |line: &&Setting| line.text(0).is_some_and(|name| has_addresses(config, name));
    let setting = sections(root, Scope::Source)
        .filter(|source| source.name != API_SOURCE && source.name != PICKUP_SOURCE)
        .flat_map(|source| lines(source, "default-virtual-mta"))
        .find(selects)?;
    let name = setting.text(0)?;
    let has_dsns = queue.deliver_local_dsn
        && config.relaying_sources().iter().any(|source| !source.suppress_local_dsn);
    let api = config.api_source(Ipv4Addr::UNSPECIFIED.into());
    let has_http = !config.api.listeners.is_empty() && api.default_virtual_mta.is_none();
    let for_dsns = format!("add smtp-source-host ADDRESS to <virtual-mta {DEFAULT_VMTA}>");
    let for_http = format!("add default-virtual-mta {name} to <source {API_SOURCE}>");
    let (what, help) = match (has_http, has_dsns) {
        (true, true) => ("HTTP mail and DSNs leave", format!("{for_http}, and {for_dsns}")),
        (true, false) => ("HTTP mail leaves", for_http),
        (false, true) => ("DSNs leave", for_dsns),
        (false, false) => return None,
    };
    let message = format!("SMTP mail uses {name}, but by default {what} from the host's address");
    Some(warning(setting.at(0), message, help))
}

/// Whether a virtual MTA, or a member of a pool, has source addresses.
fn has_addresses(config: &Config, name: &str) -> bool {
    let has_own = |vmta: &str| config.vmtas.get(vmta).is_some_and(|it| !it.source_hosts.is_empty());
    let pool = config.pools.get(name);
    has_own(name) || pool.is_some_and(|pool| pool.members.iter().any(|member| has_own(member)))
}
