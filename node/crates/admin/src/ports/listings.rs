//! The results of the scheduled blocklist checks.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// What a blocklist says about an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    Clear,
    /// The address is listed, with these codes.
    Listed(String),
    /// The list has given no usable answer. The text continues a sentence about the list.
    Unknown(String),
}

/// What is known about an address on one blocklist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListingState {
    /// Whether the last usable answer was a listing.
    pub(crate) is_listed: bool,
    /// Whether the last check gave no usable answer.
    pub(crate) has_failed: bool,
}

/// The states of the source addresses, by the name of the blocklist.
pub(crate) type Listings = BTreeMap<String, BTreeMap<IpAddr, ListingState>>;
