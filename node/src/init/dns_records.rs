//! The DNS records that a new node needs, as a zone file. What must be done by hand is in comments.

use std::net::IpAddr;

use convoy_admin::is_public;
use convoy_config::text::zone_line;

use super::new_node::{NewNode, Role};

/// The addresses of this machine's interfaces. If they cannot be listed, the operator is asked for
/// the address.
pub(super) fn machine_addresses() -> Vec<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    interfaces.iter().map(if_addrs::Interface::ip).collect()
}

pub(super) fn zone(node: &NewNode, role: &Role, machine: &[IpAddr]) -> String {
    let host = &node.host_name;
    let mut lines = address_records(node, machine);
    lines.push(format!(
        "; Reverse DNS: ask the provider of each address for a PTR record to {host}."
    ));
    if !matches!(role, Role::First { domain, .. } if domain == host) {
        lines.push("; SPF for the host name, which receivers check for bounce messages.".into());
        lines.push(zone_line(host, "v=spf1 a -all"));
    }
    match role {
        Role::First { domain, dkim, .. } => lines.extend([
            format!("; SPF. If {domain} has an SPF record, add a:{host} to it instead."),
            zone_line(domain, &format!("v=spf1 a:{host} ~all")),
            "; DKIM. In a web form, enter the strings as one value, without quotes.".into(),
            zone_line(&dkim.record_name, &dkim.record),
            format!("; DMARC. If {domain} has a DMARC record, keep that one."),
            zone_line(&format!("_dmarc.{domain}"), "v=DMARC1; p=none"),
            format!("; Bounces go to the MX hosts of {domain}. Do not point them at this node."),
        ]),
        Role::Joining { .. } | Role::Migrating => lines.push(format!(
            "; SPF: add a:{host} to the SPF record of each sending domain, before its ~all or -all."
        )),
    }
    lines.join("\n") + "\n"
}

/// The A and AAAA records. An address is filled in only if there is a single candidate.
fn address_records(node: &NewNode, machine: &[IpAddr]) -> Vec<String> {
    let host = &node.host_name;
    let mut lines = Vec::new();
    for (kind, version, is_ipv4) in [("A", 4, true), ("AAAA", 6, false)] {
        let fits = |address: &IpAddr| address.is_ipv4() == is_ipv4 && !address.is_loopback();
        let all: Vec<_> = match node.address.filter(fits) {
            Some(given) => vec![given],
            None => machine.iter().copied().filter(fits).collect(),
        };
        let (public, private): (Vec<_>, Vec<_>) = all.into_iter().partition(|ip| is_public(*ip));
        match (public.as_slice(), private.as_slice()) {
            ([address], _) => lines.push(format!("{host}. IN {kind} {address}")),
            ([], _) if !is_ipv4 => {}
            ([], [address]) => lines.extend([
                format!("; {address} is a private address. Behind NAT, publish the public one."),
                format!("{host}. IN {kind} {address}"),
            ]),
            _ => lines.extend([
                format!("; Fill in the public IPv{version} address from which this machine sends:"),
                format!(";{host}. IN {kind} ADDRESS"),
            ]),
        }
    }
    lines
}
