//! Finds the virtual MTAs that lose their source addresses in a failure that the Raft groups
//! tolerate. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use convoy_config::Config;
use convoy_proto::admin::{ClusterMember, ClusterStatusReply, MemberStanding, SoleSenders};

/// How many virtual MTAs, and how many addresses, a sentence names.
const NAMED_MAX: usize = 10;

/// An address with a node that has it, or with `None` if it floats or is on a proxy.
type Place<'a> = (IpAddr, Option<&'a ClusterMember>);

/// The nodes that alone have the addresses of a virtual MTA, if they are one node, or if `status`
/// says that the cluster can lose them together.
pub(super) fn find(config: &Config, status: &ClusterStatusReply) -> Vec<SoleSenders> {
    if status.members.len() < 2 {
        return Vec::new();
    }
    let mut holders = BTreeMap::<IpAddr, Vec<&ClusterMember>>::new();
    let is_up =
        |it: &&ClusterMember| it.reachable && it.standing() != MemberStanding::MemberRemoving;
    for member in status.members.iter().filter(is_up) {
        for address in member.egress_addresses.iter().filter_map(|text| text.parse().ok()) {
            holders.entry(address).or_default().push(member);
        }
    }
    let mut all = BTreeMap::<BTreeSet<u64>, (BTreeSet<&str>, BTreeSet<IpAddr>)>::new();
    for vmta in config.vmtas.keys() {
        let places = places(config, vmta, &holders);
        let members: Option<Vec<_>> = places.iter().map(|(_, member)| *member).collect();
        let Some(members @ [first, ..]) = members.as_deref() else { continue };
        let nodes: BTreeSet<u64> = members.iter().map(|member| member.node).collect();
        let is_spare_zone = status.can_lose_zones.contains(&first.zone)
            && members.iter().all(|it| it.zone == first.zone || it.zone.is_empty());
        if is_spare_zone || nodes.len() <= status.can_lose_any.max(1) as usize {
            let (vmtas, addresses) = all.entry(nodes).or_default();
            vmtas.insert(vmta);
            addresses.extend(places.iter().map(|(address, _)| *address));
        }
    }
    let entry =
        |(nodes, (vmtas, addresses)): (BTreeSet<u64>, (BTreeSet<&str>, BTreeSet<IpAddr>))| {
            let vmtas: Vec<_> = vmtas.into_iter().map(str::to_owned).collect();
            let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            let text = format!(
                "Without {}, the mail of virtual MTA(s) {} waits: no other node has {}.",
                nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(" and "),
                named(&vmtas),
                named(&addresses)
            );
            SoleSenders { nodes: nodes.into_iter().collect(), vmtas, addresses, text }
        };
    all.into_iter().map(entry).collect()
}

/// Where a virtual MTA can send from. Many receivers have no IPv6, so that is no substitute.
fn places<'a>(
    config: &Config,
    vmta: &str,
    holders: &BTreeMap<IpAddr, Vec<&'a ClusterMember>>,
) -> Vec<Place<'a>> {
    let mut places = Vec::new();
    for host in config.source_hosts(vmta) {
        if host.way.is_some() || config.floating.group_of(host.address).is_some() {
            places.push((host.address, None));
        }
        let members = holders.get(&host.address).into_iter().flatten();
        places.extend(members.map(|member| (host.address, Some(*member))));
    }
    if places.iter().any(|(address, _)| address.is_ipv4()) {
        places.retain(|(address, _)| address.is_ipv4());
    }
    places
}

fn named(all: &[String]) -> String {
    let names = all[..all.len().min(NAMED_MAX)].join(", ");
    match all.len().saturating_sub(NAMED_MAX) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_virtual_mta_depends_on_nodes_that_may_fail_together() {
        let member = |(node, zone, addresses): (u64, &str, &str)| ClusterMember {
            node,
            zone: zone.into(),
            reachable: node < 4,
            egress_addresses: addresses.split(' ').map(str::to_owned).collect(),
            ..ClusterMember::default()
        };
        let members = [
            (1, "a", "192.0.2.1 192.0.2.9"),
            (2, "a", "192.0.2.2 2001:db8::2"),
            (3, "b", "192.0.2.3 192.0.2.9"),
            (4, "b", "192.0.2.4"),
        ];
        let members = members.map(member).to_vec();
        for (hosts, can_lose_any, zone, expected) in [
            ("192.0.2.3", 1, "", &[3_u64][..]),
            ("192.0.2.3 192.0.2.4", 0, "", &[3]),
            ("192.0.2.3 2001:db8::2", 1, "", &[3]),
            ("2001:db8::2", 1, "", &[2]),
            ("192.0.2.4", 1, "", &[]),
            ("192.0.2.3 192.0.2.50", 1, "", &[]),
            ("192.0.2.9", 1, "a", &[]),
            ("192.0.2.9", 2, "", &[1, 3]),
            ("192.0.2.1 192.0.2.2", 1, "a", &[1, 2]),
        ] {
            let lines = hosts.split(' ').map(|host| format!("smtp-source-host {host} a.test\n"));
            let lines = lines.collect::<Vec<_>>().concat();
            let text =
                format!("floating-address 192.0.2.50\n<virtual-mta v>\n{lines}</virtual-mta>\n");
            let (members, can_lose_zones) = (members.clone(), vec![zone.to_owned()]);
            let status =
                ClusterStatusReply { members, can_lose_any, can_lose_zones, ..Default::default() };
            let found = find(&Config::from_text(&text).unwrap(), &status);
            assert!(found.iter().all(|it| it.vmtas == ["v"]), "{found:?}");
            let nodes: Vec<_> = found.into_iter().flat_map(|it| it.nodes).collect();
            assert_eq!(nodes, expected, "{hosts}");
        }
    }
}
