//! The reasons why a node does not accept mail.

/// Why the node is not ready to accept mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unready {
    /// The shared cluster configuration has not arrived yet. If the node served clients without it,
    /// it would reject their mail permanently.
    #[error("no configuration yet: mtactl config push gives it, or this node has to join")]
    Starting,
    /// The node has transferred its work to other nodes.
    #[error("draining")]
    Draining,
    /// The node is shutting down.
    #[error("stopping")]
    Stopping,
    /// This node has no disk space for messages.
    #[error("disk full")]
    DiskFull,
    /// Too many other nodes have no disk space for messages.
    #[error("the disks of other nodes are full")]
    OthersFull,
    /// The database cannot keep up, or stalled disks leave no partition with a majority.
    #[error("the database delays writes")]
    Stalled,
    /// The limit `spool-max-recipients` has been reached.
    #[error("too many recipients wait")]
    Crowded,
    /// The limit `max-memory-usage-percent` has been reached.
    #[error("too little memory")]
    LowMemory,
    /// No partition has a leader that this node knows of, so no message could be stored.
    #[error("no partition has a leader")]
    NoLeader,
    /// The node has just started and does not greet clients yet.
    #[error("catching up with the cluster")]
    CatchingUp,
}
