//! What the queue needs to know about routing in order to choose the node that sends a message.

use std::net::IpAddr;

use convoy_base::id::QueueName;

/// How the mail of a queue leaves the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Departure {
    /// Any node may send the queue's mail: `domain-affinity` is off, or the mail is not sent by
    /// SMTP.
    Anywhere,
    /// The queue connects to a next hop, so its mail may be gathered on one node.
    Direct {
        /// The addresses on cluster nodes that it connects from; empty if any node can connect.
        sources: Vec<IpAddr>,
        /// The preferred host in `smtp-hosts`, or else the preferred MX host if it is known.
        host: Option<String>,
    },
}

/// The interface through which the queue asks how mail is routed.
pub trait Departures: Send + Sync + 'static {
    /// How the mail of `queue` leaves the cluster under the current configuration. Does not block.
    fn of(&self, queue: &QueueName) -> Departure;
}
