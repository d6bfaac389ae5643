//! The lease protocol: the messages between nodes and coordinators, and its timeouts.
//!
//! Every timeout is a duration on one node's monotonic clock. Each is measured conservatively: it
//! ends earlier for the node that uses a share, and later for the coordinator that reserves it.

use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_delivery::limits::LimitSpec;

/// How long a lease may be used, counted from when its request was sent.
pub const LEASE: Duration = Duration::from_secs(3);
/// How long the coordinator reserves a lease after the request. The difference gives connections
/// time to close after the lease expires, even on a busy machine.
pub const LEASE_RESERVED: Duration = Duration::from_secs(5);
/// Time after the last response at which a node whose lease was below its safe share regains the
/// safe share. By then everything granted to others from that share has expired: the coordinator
/// relies on the lease for [`LEASE_RESERVED`], and what it grants in that time is reserved for as
/// long again.
pub const SAFE_SHARE_RETURN: Duration = Duration::from_secs(11);
/// How long safe shares may be used after the last request that was answered.
pub const ENTITLEMENT: Duration = Duration::from_secs(60);
/// How long the coordinator reserves a node's safe shares after its last request.
pub const ENTITLEMENT_RESERVED: Duration = Duration::from_secs(70);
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
    /// Units that the node could use.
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
    /// The number of the last request that was answered in `epoch`, or 0 if there is none.
    pub heard: u64,
    /// The epoch of the last response.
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
    /// Whether an earlier, larger grant is extended along with this one, to cover what is already
    /// in use.
    pub keep: bool,
    /// The delay before the first event of a new lease, or `None` if the lease's own rate
    /// determines it.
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
    /// Whether `right` supersedes all memberships that the node used before.
    pub settled: bool,
    /// Entitles the node to the safe shares of this membership, for [`ENTITLEMENT`].
    pub right: Option<Vec<NodeId>>,
    /// A grant for every leased limit, in every response. Listing a limit renews its lease, and
    /// omitting it ends the lease, so lost responses do not matter.
    pub grants: Vec<Grant>,
}
