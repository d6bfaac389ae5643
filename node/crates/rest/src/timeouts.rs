//! How long a request may wait at each stage. The sum is below the time that the listener leaves to
//! a request before it closes the connection.

use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    /// For the request body to arrive.
    pub(crate) body: Duration,
    /// For a permit to scan the store.
    pub(crate) permit: Duration,
    /// For the scan.
    pub(crate) scan: Duration,
}

impl Timeouts {
    pub(crate) const DEFAULT: Self = Self {
        body: Duration::from_secs(10),
        permit: Duration::from_secs(5),
        scan: Duration::from_secs(20),
    };
}
