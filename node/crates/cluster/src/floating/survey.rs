//! Which floating addresses this machine has, and which groups it can take.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use convoy_config::settings::floating::{AddressGroup, Floating};
use convoy_interfaces::{Access, Failure, Snapshot};

use super::protocol::Addresses;
use super::reports::Obstacles;

/// What the machine's interfaces mean for the floating addresses.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The index of the interface for each address whose whole group the machine can take.
    pub(super) interfaces: BTreeMap<IpAddr, u32>,
    /// Why it cannot take the other groups.
    pub(super) obstacles: Obstacles,
    /// The floating addresses that the machine has without Convoy having added them.
    pub(super) statics: Arc<Addresses>,
    /// The other floating addresses that it has.
    pub(super) present: Addresses,
    /// The interfaces that can carry traffic.
    pub(super) links_up: BTreeSet<u32>,
}

impl Survey {
    pub(super) fn new(
        config: &Floating,
        machine: &Snapshot,
        access: &Result<Access, Failure>,
    ) -> Self {
        let (mut interfaces, mut obstacles) = (BTreeMap::new(), Obstacles::new());
        for group in &config.groups {
            match place(group, machine, access) {
                Ok(placed) => interfaces.extend(placed),
                Err(reason) => _ = obstacles.insert(Arc::clone(&group.name), reason.into()),
            }
        }
        let addresses = || config.addresses.keys().copied();
        let links_up = machine.links().iter().filter(|link| link.is_up && link.has_carrier);
        Self {
            interfaces,
            obstacles,
            statics: Arc::new(addresses().filter(|address| machine.is_static(*address)).collect()),
            present: addresses().filter(|address| machine.is_floating(*address)).collect(),
            links_up: links_up.map(|link| link.index).collect(),
        }
    }
}

/// The interface for each address of `group`, or the first obstacle.
fn place(
    group: &AddressGroup,
    machine: &Snapshot,
    access: &Result<Access, Failure>,
) -> Result<Vec<(IpAddr, u32)>, String> {
    let access = access.as_ref().map_err(ToString::to_string)?;
    let place = |address: &IpAddr| {
        let link = machine.interface_for(*address, group.interface.as_deref());
        match link.map_err(|missing| missing.to_string()) {
            Ok(_) if !access.allows(*address) => Err(Failure::NotAllowed.to_string()),
            link => link.map(|link| (*address, link.index)),
        }
    };
    group.addresses.iter().map(place).collect()
}

/// A checksum of the settings on which a survey depends.
pub(super) fn digest(config: &Floating) -> u32 {
    let mut digest = crc32fast::Hasher::new();
    for (address, group) in &config.addresses {
        let interface = group.interface.as_deref().unwrap_or_default();
        digest.update(format!("{address} {} {interface}\n", group.name).as_bytes());
    }
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use convoy_interfaces::testing::{address, floating, link};

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_group_needs_an_interface_and_the_permission_for_each_of_its_addresses() {
        let mut config = Floating::default();
        let groups = [
            ("good", ["10.0.0.1", "10.0.0.2"]),
            ("outside", ["10.0.0.3", "10.1.0.1"]),
            ("forbidden", ["10.0.0.4", "10.0.9.1"]),
        ];
        for (name, addresses) in groups {
            let (name, addresses, prefer) = (name.into(), addresses.map(ip).into(), Arc::default());
            let group = Arc::new(AddressGroup { name, addresses, interface: None, prefer });
            config.addresses.extend(group.addresses.iter().map(|one| (*one, Arc::clone(&group))));
            config.groups.push(group);
        }
        let addresses = vec![address("10.0.0.1/16", 2), floating("10.0.0.2/32", 2)];
        let machine = Snapshot::new(vec![link(2, "eth0")], addresses, Vec::new());
        let access = Access::Service(vec!["10.0.0.0/24".parse().unwrap()]);
        let survey = Survey::new(&config, &machine, &Ok(access));
        assert_eq!(survey.interfaces, BTreeMap::from([(ip("10.0.0.1"), 2), (ip("10.0.0.2"), 2)]));
        assert!(survey.obstacles["outside"].contains("no interface"));
        assert!(survey.obstacles["forbidden"].contains("floating-address-network"));
        assert_eq!(*survey.statics, Addresses::from([ip("10.0.0.1")]));
        assert_eq!(survey.present, Addresses::from([ip("10.0.0.2")]));

        let survey = Survey::new(&config, &machine, &Err(Failure::Unavailable("no rights".into())));
        assert_eq!((survey.obstacles.len(), survey.statics.len()), (3, 1));
    }
}
