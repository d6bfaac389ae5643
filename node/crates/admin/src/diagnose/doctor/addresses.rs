//! Checks whether a node can take the floating addresses: its rights, its interfaces, `rp_filter`,
//! its command, and other machines that have the addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_config::settings::floating::Floating;
use convoy_interfaces::sysctl::{self, RpFilter};
use convoy_interfaces::{Access, AddressControl, Conflict, Failure, Link, Placement, Snapshot};
use convoy_proto::admin::DoctorFinding;
use convoy_state::floating::{AddressState, FloatingAddresses, View};
use tokio::task::spawn_blocking;

use super::findings::Check;
use crate::cluster::addresses::{self, listed};
use crate::ports::Ports;

/// The time for all checks of a node.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The most findings of one kind.
const FINDINGS_MAX: usize = 20;

const ASK_AGAIN: &str = "see the node's log, and check again";
const REMOVE_DUPLICATE: &str = "remove the address from one of the machines, also from its network \
                                configuration and from keepalived";
const REMOVE_PINNED: &str = "a cloud's image may take a minute to drop an address that has moved; \
                             if it stays, remove it from the machine's network configuration";

/// The findings on this node. There are none without floating addresses.
pub(super) async fn check_node(ports: &Ports) -> Vec<DoctorFinding> {
    let (config, live, me) = (ports.runtime.config(), ports.meta.floating(), ports.cluster.me());
    if config.floating.is_empty() {
        return Vec::new();
    }
    let examining = spawn_blocking(move || examine(&config.floating, &live, me));
    let examined = match tokio::time::timeout(TIMEOUT, examining).await {
        Ok(ended) => ended.map_err(io::Error::other).flatten(),
        Err(elapsed) => Err(elapsed.into()),
    };
    examined.unwrap_or_else(|error| {
        let detail = format!("the network interfaces cannot be examined: {error}");
        vec![Check::Addresses.not_checked(detail, ASK_AGAIN)]
    })
}

/// The addresses that have no owner or would not fail over, and unknown preferred nodes.
pub(super) fn check_cluster(ports: &Ports) -> Vec<DoctorFinding> {
    let all = addresses::findings(ports).into_iter().chain(addresses::preference_finding(ports));
    all.map(|one| Check::Addresses.of_health(&one, "")).collect()
}

fn examine(
    floating: &Floating,
    live: &FloatingAddresses,
    me: NodeId,
) -> io::Result<Vec<DoctorFinding>> {
    let machine = convoy_interfaces::watch()?.borrow().clone();
    let control = convoy_interfaces::control(&floating.socket);
    let (placed, mut found) = place(floating, &machine);
    let access = control.access();
    found.push(rights(&access, &placed));
    found.extend(reverse_paths(&machine, &placed, sysctl::rp_filter));
    found.extend(floating.command.iter().map(|command| program(&command.program)));
    found.extend(duplicates(&machine, &live.view(), me, floating.command.is_some()));
    if let Ok(access) = access {
        let allowed = placed.iter().filter(|(address, _)| access.allows(**address));
        let all = allowed.map(|(address, link)| Placement { address: *address, link: link.index });
        found.extend(match probe(&*control, all.collect(), live, me) {
            Ok(conflicts) => judge_conflicts(&conflicts, floating.command.is_some()),
            Err(error) => {
                let detail = format!("other machines cannot be asked for the addresses: {error}");
                vec![Check::Addresses.not_checked(detail, ASK_AGAIN)]
            }
        });
    }
    Ok(found)
}

/// The interface of each address that has one.
type Placed<'a> = BTreeMap<IpAddr, &'a Link>;

/// Finds the interfaces. A missing one is only a warning, since not every node must be a candidate.
fn place<'a>(floating: &Floating, machine: &'a Snapshot) -> (Placed<'a>, Vec<DoctorFinding>) {
    let (mut placed, mut lacking) = (Placed::new(), BTreeMap::<_, Vec<_>>::new());
    for (address, group) in &floating.addresses {
        match machine.interface_for(*address, group.interface.as_deref()) {
            Ok(link) => placed.extend([(*address, link)]),
            Err(reason) => lacking.entry(reason.to_string()).or_default().push(*address),
        }
    }
    let warning = |(reason, addresses): (&String, &Vec<_>)| {
        Check::Addresses.warning(
            format!("the node cannot take {}: {reason}", listed(addresses)),
            "bring up an interface with a static address in that network, or name one with \
             `interface=`",
        )
    };
    let mut found: Vec<_> = lacking.iter().take(FINDINGS_MAX).map(warning).collect();
    if found.is_empty() {
        found.push(Check::Addresses.ok("each floating address has an interface"));
    }
    (placed, found)
}

fn rights(access: &Result<Access, Failure>, placed: &Placed<'_>) -> DoctorFinding {
    let access = match access {
        Ok(access) => access,
        Err(reason) => {
            let detail = format!("the node cannot add addresses: {reason}");
            let fix = "run `systemctl enable --now mtad-addresses`, and check \
                       floating-address-socket";
            // A node without an interface for any address would not add one anyway.
            return match placed.is_empty() {
                true => Check::Addresses.warning(detail, fix),
                false => Check::Addresses.error(detail, fix),
            };
        }
    };
    let refused: Vec<_> = placed.keys().copied().filter(|it| !access.allows(*it)).collect();
    match access {
        Access::Direct => Check::Addresses.ok("mtad has the rights to add addresses"),
        Access::Service(_) if refused.is_empty() => {
            Check::Addresses.ok("the address service accepts the addresses")
        }
        Access::Service(_) => Check::Addresses.error(
            format!("the address service does not accept {}", listed(&refused)),
            "add a floating-address-network to the node's configuration file, and run `systemctl \
             restart mtad-addresses`",
        ),
    }
}

/// Strict filtering drops replies that arrive on another interface than the route to their sender
/// uses. That takes IPv4 addresses on two interfaces.
fn reverse_paths(
    machine: &Snapshot,
    placed: &Placed<'_>,
    mode: impl Fn(&str) -> io::Result<RpFilter>,
) -> Vec<DoctorFinding> {
    let routable = machine.addresses().iter().filter(|it| it.ip.is_ipv4() && !it.ip.is_loopback());
    let is_multihomed = routable.map(|it| it.link).collect::<BTreeSet<_>>().len() > 1;
    let used = placed.iter().filter(|(address, _)| address.is_ipv4());
    let names: BTreeSet<&str> = used.map(|(_, link)| link.name.as_str()).collect();
    let judge = |name: &str| match mode(name) {
        Ok(RpFilter::Strict) if is_multihomed => Check::Addresses.warning(
            format!("rp_filter is strict on {name}: it drops replies unless routes use {name}"),
            format!(
                "run `sysctl net/ipv4/conf/{name}/rp_filter=2`, or route the floating addresses \
                 through {name} with `ip rule add from`"
            ),
        ),
        Ok(_) => Check::Addresses.ok(format!("rp_filter drops no replies on {name}")),
        Err(error) => Check::Addresses.not_checked(
            format!("rp_filter of {name} cannot be read: {error}"),
            format!("check that `sysctl net/ipv4/conf/{name}/rp_filter` is not 1"),
        ),
    };
    names.into_iter().take(FINDINGS_MAX).map(judge).collect()
}

fn program(path: &Path) -> DoctorFinding {
    let shown = path.display();
    if path.is_relative() {
        let detail = format!("floating-address-command {shown} depends on the environment of mtad");
        return Check::Addresses.warning(detail, "give the program's absolute path");
    }
    let runnable = rustix::fs::access(path, rustix::fs::Access::EXEC_OK).map_err(io::Error::from);
    let is_file = |()| if path.is_dir() { Err(io::ErrorKind::IsADirectory.into()) } else { Ok(()) };
    match runnable.and_then(is_file) {
        Ok(()) => Check::Addresses.ok(format!("floating-address-command {shown} is executable")),
        Err(error) => Check::Addresses.error(
            format!("floating-address-command {shown} cannot be run: {error}"),
            "install the program, and make it executable for the user of mtad",
        ),
    }
}

/// The addresses that are static on this node although another node has them. In a cloud, for
/// which a command is configured, only the other node receives their traffic.
fn duplicates(
    machine: &Snapshot,
    view: &View,
    me: NodeId,
    has_command: bool,
) -> Vec<DoctorFinding> {
    let mut shared: BTreeMap<NodeId, Vec<IpAddr>> = BTreeMap::new();
    for (address, status) in view.addresses.iter().filter(|(it, _)| machine.is_static(**it)) {
        if let Some(other) = status.state.node().filter(|node| *node != me) {
            shared.entry(other).or_default().push(*address);
        }
    }
    let finding = |(other, addresses): (&NodeId, &Vec<_>)| {
        let detail = format!("both {me} (statically) and {other} have {}", listed(addresses));
        match has_command {
            true => Check::Addresses.warning(detail, REMOVE_PINNED),
            false => Check::Addresses.error(detail, REMOVE_DUPLICATE),
        }
    };
    shared.iter().map(finding).collect()
}

/// Asks for the addresses that no other machine should have. An answer does not count if the
/// address has changed its state meanwhile, because it may come from the new owner.
fn probe(
    control: &dyn AddressControl,
    mut placements: Vec<Placement>,
    live: &FloatingAddresses,
    me: NodeId,
) -> Result<Vec<Conflict>, Failure> {
    let is_ours = |state: AddressState| state.node() == Some(me) || state == AddressState::Unowned;
    let before = live.view();
    placements.retain(|it| before.state(it.address).is_some_and(is_ours));
    let mut conflicts = control.probe_conflicts(&placements)?;
    let after = live.view();
    conflicts.retain(|it| after.addresses.get(&it.address) == before.addresses.get(&it.address));
    Ok(conflicts)
}

/// A cloud, for which a command is configured, may itself answer for the addresses of its network.
fn judge_conflicts(conflicts: &[Conflict], has_command: bool) -> Vec<DoctorFinding> {
    let mut by_machine: BTreeMap<_, BTreeSet<IpAddr>> = BTreeMap::new();
    for Conflict { address, mac } in conflicts {
        by_machine.entry(*mac).or_default().insert(*address);
    }
    if by_machine.is_empty() {
        return vec![Check::Addresses.ok("no other machine answers for the node's addresses")];
    }
    let finding = |(mac, addresses)| {
        let addresses = listed(&Vec::from_iter(addresses));
        let detail = format!("another machine ({mac}) answers for {addresses}");
        match has_command {
            true => Check::Addresses
                .warning(detail, format!("unless that is the cloud's router, {REMOVE_DUPLICATE}")),
            false => Check::Addresses.error(detail, REMOVE_DUPLICATE),
        }
    };
    by_machine.into_iter().take(FINDINGS_MAX).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::Timestamp;
    use convoy_config::Config;
    use convoy_interfaces::Mac;
    use convoy_interfaces::testing::{address, link};
    use convoy_proto::admin::DoctorStatus::{self, Error, Ok as Fine, Warning};
    use convoy_state::floating::AddressStatus;

    use super::*;

    fn machine(addresses: &[(&str, u32)]) -> Snapshot {
        let addresses = addresses.iter().map(|(text, link)| address(text, *link)).collect();
        Snapshot::new(vec![link(1, "lo"), link(2, "eth0"), link(3, "eth1")], addresses, Vec::new())
    }

    fn floating() -> Floating {
        let text = "floating-address 192.0.2.7\nfloating-address 198.51.100.7\n";
        Floating::clone(&Config::from_text(text).unwrap().floating)
    }

    fn statuses(found: &[DoctorFinding]) -> Vec<DoctorStatus> {
        found.iter().map(DoctorFinding::status).collect()
    }

    #[test]
    fn rights_are_needed_only_for_addresses_that_have_an_interface() {
        let machine = machine(&[("192.0.2.1/24", 2)]);
        let (placed, found) = place(&floating(), &machine);
        assert_eq!(statuses(&found), [Warning]);
        assert!(found[0].detail.starts_with("the node cannot take 198.51.100.7: "));
        let service = |network: &str| Ok(Access::Service(vec![network.parse().unwrap()]));
        let absent = Err(Failure::Unavailable("no socket".to_owned()));
        assert_eq!(rights(&absent, &Placed::new()).status(), Warning);
        for (access, expected) in [
            (Ok(Access::Direct), Fine),
            (service("192.0.2.0/24"), Fine),
            (service("192.0.2.128/25"), Error),
            (absent, Error),
        ] {
            assert_eq!(rights(&access, &placed).status(), expected, "{access:?}");
        }
    }

    #[test]
    fn strict_filtering_matters_only_with_a_second_interface() {
        for (other, mode, expected) in [
            (("127.0.0.1/8", 1), RpFilter::Strict, Fine),
            (("10.0.0.1/8", 3), RpFilter::Strict, Warning),
            (("10.0.0.1/8", 3), RpFilter::Loose, Fine),
        ] {
            let machine = machine(&[("192.0.2.1/24", 2), other]);
            let found = reverse_paths(&machine, &place(&floating(), &machine).0, |_| Ok(mode));
            assert_eq!(statuses(&found), [expected], "{other:?}");
        }
    }

    #[test]
    fn only_an_executable_file_can_be_the_command() {
        let directory = tempfile::tempdir().unwrap();
        let (plain, absent) = (directory.path().join("plain"), directory.path().join("absent"));
        std::fs::write(&plain, "").unwrap();
        let found = [Path::new("/bin/sh"), &plain, &absent, directory.path()].map(program);
        assert_eq!(statuses(&found), [Fine, Error, Error, Error]);
        assert_eq!(program(Path::new("sh")).status(), Warning);
    }

    #[test]
    fn a_static_address_is_a_conflict_only_if_another_node_has_it() {
        let machine = machine(&[("192.0.2.1/24", 2), ("192.0.2.2/24", 2)]);
        let status = |(last, node): (u8, u64)| {
            let (state, since) = (AddressState::Static(NodeId(node)), Timestamp(0));
            let status = AddressStatus { group: "out".into(), state, assigned: None, since };
            ([192, 0, 2, last].into(), status)
        };
        let view =
            View { addresses: [(1, 1), (2, 2), (3, 2)].map(status).into(), ..View::default() };
        let detail = "both n1 (statically) and n2 have 192.0.2.2";
        let expected = Check::Addresses.error(detail, REMOVE_DUPLICATE);
        assert_eq!(duplicates(&machine, &view, NodeId(1), false), [expected]);
        assert_eq!(statuses(&duplicates(&machine, &view, NodeId(1), true)), [Warning]);
    }

    #[test]
    fn an_answer_of_another_machine_is_an_error_outside_a_cloud() {
        let conflict = |last| Conflict { address: [192, 0, 2, last].into(), mac: Mac([2; 6]) };
        let conflicts = [2, 1].map(conflict);
        let detail = "another machine (02:02:02:02:02:02) answers for 192.0.2.1-192.0.2.2";
        let expected = Check::Addresses.error(detail, REMOVE_DUPLICATE);
        assert_eq!(judge_conflicts(&conflicts, false), [expected]);
        assert_eq!(statuses(&judge_conflicts(&conflicts, true)), [Warning]);
        assert_eq!(statuses(&judge_conflicts(&[], false)), [Fine]);
    }
}
