//! What a queue's next connection should do differently because of an earlier failure.

use std::net::{IpAddr, SocketAddr};

use crate::route::nodes::NodePath;

/// Preferences for a new connection. One that cannot be met does not prevent the connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Preference {
    /// The source address to try first.
    pub(crate) source: Option<IpAddr>,
    /// The host to try last.
    pub(crate) avoided: Option<SocketAddr>,
    /// The number of recipients per transaction after which the server closed the connection.
    pub(crate) max_recipients: Option<usize>,
    /// The nodes to use last.
    pub(crate) failed_on: Option<NodePath>,
}
