//! Cluster-wide limits, distributed among the nodes by leases.
//!
//! Each limit is assigned to a queue partition by the hash of its name, and that partition's leader
//! coordinates it, in memory only. Each member has a safe share of every limit: an equal part that
//! it may use without coordination. When a node needs more, the limit is leased: the
//! [`coordinator`] divides it among the nodes that want it, and each node's lease replaces its safe
//! share.
//!
//! The total that all nodes may use never exceeds the limit, even if messages are lost or delayed
//! and nodes fail or pause:
//!
//! - A lease expires three seconds after it was requested, on the clock of the node that holds it
//!   (the lessee). The coordinator keeps the amount reserved for five seconds after the request.
//! - When a lease is reduced, the difference becomes free only once the lessee acknowledges the
//!   reduction or the old lease expires. An increase is granted only from free capacity.
//! - After its lease expires, a node uses the smaller of the lease and its safe share. It regains
//!   its full safe share only when everything that was granted to others from that share has
//!   expired too.
//! - A coordinator reserves the safe share of every node that it does not hear from. A node that
//!   cannot reach a coordinator for a minute loses its entitlement (its right to use safe shares),
//!   so that a dead node does not hold its share forever.
//! - A node that may send for no partition loses its entitlement after ten seconds. That is true of
//!   every removed member, so its share is free soon, and successive losses do not add up.
//! - A new coordinator starts with a learning phase, which lasts one lease period or until all
//!   members have reported their leases. During that phase, it redistributes only the capacity that
//!   nodes have reported holding.
//! - After a membership change, the new safe shares are granted once every member uses no more than
//!   the smaller of its old and new share.
//!
//! A share changes hands in a few round trips. A node reports at once that it has no more use for a
//! lease, and the coordinator prompts the nodes whose turn it is to send a request. A prompt only
//! saves time: if it is lost or ignored, the node's next regular request has the same effect.
//!
//! A model test simulates the protocol with lost and delayed messages, dead and paused nodes,
//! clock drift and changing limits. One case cannot be prevented by any protocol: a paused node
//! keeps its connections open beyond its lease, and closes them only when it resumes.

pub mod coordinator;
mod debts;
pub mod driver;
mod entry;
pub mod lessee;
mod max_min;
pub mod protocol;
mod safe_share;
mod schedule;
mod wire;

pub use self::driver::{Driver, LeaseDriverDeps};
pub use self::lessee::{LimitStatus, State};

#[cfg(test)]
mod tests;
