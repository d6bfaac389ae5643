//! The interface through which a node obtains its share of a cluster-wide limit.

use std::fmt;
use std::time::Duration;

use convoy_base::clock::Instant;
use tokio::sync::watch;

use super::key::{LimitKey, LimitSpec};

/// A node's current usage of a limit, and its demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Units in use: the number of open connections, or 0 for a rate limit.
    pub used: u64,
    /// Units that the node could use now, including those in use.
    pub wanted: u64,
    /// When the demand expires unless it is renewed.
    pub wanted_until: Option<Instant>,
    /// For a rate limit, the time until which its allowance is used up.
    pub busy_until: Option<Instant>,
}

/// A node's share of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// Units that may be used. Nothing new may start beyond this number.
    pub units: u64,
    /// The hard limit: connections beyond this number must close immediately. Connections that only
    /// exceed `units` may finish their current message first.
    pub held: u64,
    /// For a rate limit, the earliest time for the first event, if there is such a constraint.
    pub ready_at: Option<Instant>,
}

/// Divides cluster-wide limits between the nodes.
pub trait LimitAllocator: Send + Sync + fmt::Debug + 'static {
    /// Records this node's usage of `bound` and returns its share. This call is cheap and does no
    /// network I/O.
    fn share(&self, bound: &LimitSpec, usage: Usage, now: Instant) -> Share;

    /// Records how many of this node's connections under a limit are idle. Their slots go to other
    /// nodes that are waiting for one.
    fn set_idle(&self, _key: &LimitKey, _idle: u64) {}

    /// A watch that changes whenever shares have changed.
    fn changed(&self) -> watch::Receiver<u64>;
}

/// The allocator of a standalone node, which gets the whole of every limit.
#[derive(Debug)]
pub struct LocalAllocator {
    changed: watch::Sender<u64>,
}

impl Default for LocalAllocator {
    fn default() -> Self {
        Self { changed: watch::Sender::new(0) }
    }
}

impl LimitAllocator for LocalAllocator {
    fn share(&self, bound: &LimitSpec, _: Usage, _: Instant) -> Share {
        Share { units: bound.units, held: u64::MAX, ready_at: None }
    }

    fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

/// How long the demand of a refused request stays valid unless it is renewed.
pub const DEMAND_TTL: Duration = Duration::from_secs(5);

/// Exposes the limit's name for display.
impl AsRef<str> for LimitKey {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}
