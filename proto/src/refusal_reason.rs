//! The reasons why a node does not accept mail: their texts, and which of them are faults.

use std::fmt;

use crate::machine::RefusalReason;

impl RefusalReason {
    /// Whether forwarded mail and floating listeners should avoid the node. Startup, maintenance
    /// and elections move them by their own rules.
    #[must_use]
    pub const fn is_fault(self) -> bool {
        !matches!(
            self,
            Self::Starting | Self::CatchingUp | Self::Draining | Self::Stopping | Self::NoLeader
        )
    }
}

impl fmt::Display for RefusalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unspecified => "a reason that this version does not know",
            Self::Starting => {
                "no configuration yet: mtactl config push gives it, or this node has to join"
            }
            Self::CatchingUp => "catching up with the cluster",
            Self::Draining => "draining",
            Self::Stopping => "stopping",
            Self::NoLeader => "no partition has a leader",
            Self::DiskFull => "disk full",
            Self::OthersFull => "the disks of other nodes are full",
            Self::Stalled => "the database delays writes",
            Self::Crowded => "too many recipients wait",
            Self::LowMemory => "too little memory",
            Self::FilterDown => "a content filter is down",
        })
    }
}
