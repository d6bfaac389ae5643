//! What the queue needs to know about routing in order to choose the node that sends a message.

use std::net::IpAddr;

use convoy_base::id::QueueName;

/// How the mail of a queue leaves the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The queue needs no connections of its own: its mail goes to a smart host, or is not sent by
    /// SMTP.
    Shared,
    /// The queue connects to the MX hosts of its domain.
    Direct {
        /// The addresses on cluster nodes that it connects from; empty if any node can connect.
        sources: Vec<IpAddr>,
        /// The domain's preferred MX host, if it is known.
        host: Option<String>,
    },
}

/// The interface through which the queue asks how mail is routed.
pub trait Departures: Send + Sync + 'static {
    /// How the mail of `queue` leaves the cluster under the current configuration. Does not block.
    fn of(&self, queue: &QueueName) -> Departure;
}
