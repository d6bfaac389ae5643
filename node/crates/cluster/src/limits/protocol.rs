//! The lease protocol: the messages between nodes and coordinators, and its timeouts.
//!
//! Every timeout is a duration on one node's monotonic clock. Each is measured conservatively: it
//! ends earlier for the node that uses a share, and later for the coordinator that reserves it.

use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_outbound::limits::LimitSpec;

/// How long a lease may be used, counted from when its request was sent.
pub const LEASE: Duration = Duration::from_secs(3);
/// How long the coordinator reserves a lease after the request. It is longer than `LEASE`, which
/// gives connections time to close after the lease expires, even on a busy machine.
pub const LEASE_RESERVED: Duration = Duration::from_secs(5);
/// How long after the last response a node whose lease was below its safe share regains the full
/// safe share. The coordinator may have granted the difference to other nodes. It can keep doing so
/// for [`LEASE_RESERVED`], and each such grant stays reserved for that long again, so this period
/// exceeds twice that time.
pub const SAFE_SHARE_RETURN: Duration = Duration::from_secs(11);
/// How long safe shares may be used after the last request that was answered.
pub const ENTITLEMENT: Duration = Duration::from_secs(60);
/// How long the coordinator reserves a node's safe shares after its last request.
pub const ENTITLEMENT_RESERVED: Duration = Duration::from_secs(70);
/// [`ENTITLEMENT`] for a node that may send for no partition.
pub const STANDBY_ENTITLEMENT: Duration = Duration::from_secs(10);
/// How long the coordinator reserves the safe shares of a former member, after its removal and
/// after its last request. A member is removed only when it has no replica, so it is on standby.
pub const FORMER_RESERVED: Duration = Duration::from_secs(15);
/// A new coordinator reduces no share during this initial period, while nodes report what they
/// hold.
pub const INITIAL_GRACE: Duration = Duration::from_secs(2);

/// A node's report on one limit: its current share, usage and demand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The limit as the node's configuration states it.
    pub bound: LimitSpec,
    /// The most that the node may use at the time of the request.
    pub amount: u64,
    /// The epoch and serial number of the grant that the node is using.
    pub grant: Option<(u64, u64)>,
    /// Units in use.
    pub used: u64,
    /// Units that the node could use. This is below `used` if connections are idle.
    pub wanted: u64,
    /// For a rate: how long the node's allowance remains used up.
    pub wait: Duration,
}

/// A node's lease request to the coordinator of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    /// The requesting node.
    pub node: NodeId,
    /// A random number chosen when the node's process started.
    pub incarnation: u64,
    /// The request's sequence number, starting at 1.
    pub number: u64,
    /// The sequence number of the last request to which the node received a response in `epoch`, or
    /// 0 if there is none. This acknowledges that response.
    pub heard: u64,
    /// The epoch (the coordinator's Raft term) of the last response that the node received.
    pub epoch: u64,
    /// The membership as the node knows it.
    pub members: Vec<NodeId>,
    /// The membership from which the node computes its safe shares, or `None` if it is not entitled
    /// to any.
    pub right: Option<Vec<NodeId>>,
    /// The limits for which the node holds a lease or wants more than it may use.
    pub items: Vec<Item>,
}

/// A coordinator's grant for one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The limit to which the grant applies.
    pub bound: LimitSpec,
    /// The grant's sequence number within the epoch.
    pub serial: u64,
    /// The granted units. `None` leaves the lease unchanged.
    pub amount: Option<u64>,
    /// Whether the node's earlier, larger grant is renewed as well, so that the node may keep what
    /// it is already using above `amount`.
    pub keep: bool,
    /// For a rate: how long the node must wait before its first event under a new lease. `None`
    /// means that the node computes the delay from the leased rate.
    pub wait: Option<Duration>,
}

/// A coordinator's response to a lease request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseResponse {
    /// The sequence number of the request.
    pub number: u64,
    /// The term in which the coordinator leads the group.
    pub epoch: u64,
    /// Whether the coordinator is still learning what earlier coordinators granted.
    pub learning: bool,
    /// Whether the node may compute its safe shares from the membership in `right` alone, and
    /// forget the other memberships that it has seen.
    pub settled: bool,
    /// If set, entitles the node to the safe shares computed from this membership, for the duration
    /// [`ENTITLEMENT`].
    pub right: Option<Vec<NodeId>>,
    /// A grant for every leased limit, in every response. Listing a limit renews its lease, and
    /// omitting it ends the lease, so lost responses do not matter.
    pub grants: Vec<Grant>,
}
