//! The settings of floating addresses, which the cluster moves between its nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::NodeId;
use ipnet::IpNet;

/// The maximum number of floating addresses.
pub const MAX_ADDRESSES: usize = 4_096;
/// The maximum number of those that are IPv6 addresses. Linux rescans all expiring IPv6 addresses
/// whenever one is renewed, so a node could not keep many more alive.
pub const MAX_IPV6_ADDRESSES: usize = 1_024;

/// `floating-address` and the node-local directives that begin with that name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Floating {
    /// The groups, in the order of their first lines.
    pub groups: Vec<Arc<AddressGroup>>,
    /// Every floating address, with its group. No address is IPv4-mapped.
    pub addresses: BTreeMap<IpAddr, Arc<AddressGroup>>,
    /// `floating-address-command`.
    pub command: Option<AddressCommand>,
    /// `floating-address-network`.
    pub networks: Vec<IpNet>,
    /// `floating-address-socket`.
    pub socket: PathBuf,
}

/// Addresses that are always assigned to the same node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressGroup {
    /// `group=` in lower case. An address without it is alone in a group that is named after it.
    pub name: Arc<str>,
    /// The addresses in ascending order; at least one.
    pub addresses: Vec<IpAddr>,
    /// `interface=`.
    pub interface: Option<Arc<str>>,
    /// `prefer=` in lower case, the most preferred node first.
    pub prefer: Arc<[String]>,
}

/// The program that acquires and releases a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressCommand {
    /// The program.
    pub program: PathBuf,
    /// The configured arguments.
    pub arguments: Vec<String>,
    /// `floating-address-command-timeout`.
    pub timeout: Duration,
    /// `floating-address-command-retries`.
    pub retries: u32,
}

impl Floating {
    /// Whether no address floats.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// The group of `address`; `None` if it is not a floating address.
    #[must_use]
    pub fn group_of(&self, address: IpAddr) -> Option<&Arc<AddressGroup>> {
        self.addresses.get(&address.to_canonical())
    }

    /// The group that an operator means by `word`: its name or one of its addresses.
    #[must_use]
    pub fn find(&self, word: &str) -> Option<&Arc<AddressGroup>> {
        match word.trim_matches(['[', ']']).parse() {
            Ok(address) => self.group_of(address),
            Err(_) => self.groups.iter().find(|group| group.name.eq_ignore_ascii_case(word)),
        }
    }
}

impl AddressGroup {
    /// The place of a member in `prefer=`, from 0; `None` if the group does not prefer it.
    #[must_use]
    pub fn preference(&self, node: NodeId, name: &str) -> Option<usize> {
        self.prefer.iter().position(|word| names_member(word, node, name))
    }
}

/// Whether `word` stands for the member with this id and name: `n2`, `2` or the name. A word that
/// has the form of an id is never compared with the name.
#[must_use]
pub fn names_member(word: &str, node: NodeId, name: &str) -> bool {
    match word.strip_prefix(['n', 'N']).unwrap_or(word).parse::<u64>() {
        Ok(number) => number == node.0,
        Err(_) => word.trim_end_matches('.').eq_ignore_ascii_case(name.trim_end_matches('.')),
    }
}
