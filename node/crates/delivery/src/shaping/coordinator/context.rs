//! The inputs and the result that all parts of the coordinator share.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp};
use convoy_proto::shaping::{ScopedUpdate, Update};
use convoy_state::meta::shaping::Controllers;

/// A scoped controller is removed this many intervals after its limit was last needed.
const LIFETIME_INTERVALS: u32 = 60;

/// The changes of rows that are to be committed.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Decisions {
    pub(crate) addresses: Vec<Update>,
    pub(crate) scoped: Vec<ScopedUpdate>,
}

/// The provider that is being decided on, and the rows of all.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) provider: &'a str,
    pub(super) stored: &'a Controllers,
}

impl Context<'_> {
    /// Whether a stored controller depends on the provider's replies to `source`.
    pub(super) fn has_controller(self, source: IpAddr) -> bool {
        self.stored.get(self.provider, source).is_some()
            || self.stored.scoped_of(self.provider).next().is_some()
    }
}

/// The origin of a sample, which covers the time from `began` to `now`.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) node: u64,
    pub(super) began: Instant,
    pub(super) now: Instant,
    pub(super) interval: Duration,
}

/// The time of a decision on both clocks.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub(super) now: Instant,
    pub(super) time: Timestamp,
}

impl Clock {
    /// The `expires_at` of a scoped controller whose limit is needed now.
    pub(super) fn expiry(self, interval: Duration) -> u64 {
        (self.time + interval * LIFETIME_INTERVALS).0
    }
}
