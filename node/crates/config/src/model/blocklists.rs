//! The settings of the scheduled blocklist checks of the source addresses.

use std::time::Duration;

/// The maximum number of blocklists that are queried for an address.
pub const MAX_BLOCKLISTS: usize = 20;

/// `source-blocklists` and its interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceBlocklists {
    /// The DNS zones, in lower case; empty if nothing is checked.
    pub zones: Vec<String>,
    /// The time between two checks.
    pub interval: Duration,
}
