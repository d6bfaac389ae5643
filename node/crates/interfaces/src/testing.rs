//! Made-up interfaces and addresses for tests.

use ipnet::IpNet;

use crate::{Address, Link, Mac};

/// An Ethernet interface that works.
#[must_use]
pub fn link(index: u32, name: &str) -> Link {
    let mac = Some(Mac([2, 0, 0, 0, 0, index.to_le_bytes()[0]]));
    Link { index, name: name.to_owned(), is_up: true, has_carrier: true, mac }
}

/// A static address, written as in `192.0.2.1/24`.
///
/// # Panics
///
/// Panics if `text` has another form.
#[must_use]
pub fn address(text: &str, link: u32) -> Address {
    let network: IpNet = text.parse().expect("an address with a prefix length");
    Address { ip: network.addr(), link, network, is_usable: true, is_floating: false }
}

/// A floating address, written as for [`address`].
#[must_use]
pub fn floating(text: &str, link: u32) -> Address {
    Address { is_floating: true, ..address(text, link) }
}
