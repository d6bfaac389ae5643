//! The faults that last for a while, and what a cluster must still do during each.

use std::net::IpAddr;
use std::time::Duration;

use crate::dns::Failure;
use crate::middlebox::fault::{Misbehaviour, Stage};
use crate::network::Loss;
use crate::shim::{DAY_MS, Hang};

/// A fault that a scenario begins and ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// One receiver defers all recipients, so that mail waits in the queue.
    Deferrals,
    /// All links between nodes have this round-trip time in milliseconds.
    Distance(u64),
    /// All links between nodes delay data by 20 to 60 ms.
    Jitter,
    /// Every node is alternately stopped for 150 ms and runs for 50 ms.
    Throttling,
    /// Clients submit mail for a paused queue until the disks are full.
    Backlog,
    /// The same, and the node's disk is smaller than the others.
    SmallerDisk,
    /// The node is drained.
    Draining,
    /// The node is stopped with SIGTERM.
    Shutdown,
    /// The node's fsyncs fail until it has exited.
    SyncError,
    /// The node is down while the others deliver 150 MB of mail.
    Outage,
    /// The node's wall clock is off by this many milliseconds.
    Clock(i64),
    /// These calls block on the node's files whose path has this prefix.
    HungDisk(Hang, &'static str),
    /// Each of the node's fsyncs takes 150 ms longer.
    SlowDisk,
    /// Another program takes all free space on the node's disk. The node may exit.
    FilledDisk,
    /// Only 15 MiB of the node's disk are free, so it refuses mail but keeps running.
    NearlyFullDisk,
    /// All packets between the node and the others are dropped.
    Isolated,
    /// All packets between the node and one other are dropped; the third reaches both.
    Bridged,
    /// All packets from the node to the others are dropped, but not the reverse.
    Muted,
    /// All packets from the others to the node are dropped, but not the reverse.
    Deaf,
    /// The node's connections to one other hang, but that one's connections to the node work.
    CannotCall,
    /// The reverse of [`Self::CannotCall`].
    CannotBeCalled,
    /// The node reaches no receiver.
    Uplink(Loss),
    /// The node's packets to the receivers of this address family are dropped.
    NoFamily(Family),
    /// The name server fails all queries of the node.
    Resolver(Failure),
    /// A middlebox does this to all of the node's deliveries. It needs a simulation.
    Middlebox(Stage, Misbehaviour),
    /// The content filter refuses the node's connections.
    FilterDown,
    /// The content filter never replies to the node.
    FilterHangs,
    /// The node has another sealing key, so it cannot open the tenant's DKIM key.
    WrongSealingKey,
    /// One receiver resets the connections of all nodes.
    ProviderDown,
    /// The tenant has mail for domains whose lookups fail or whose hosts do not exist.
    DeadDomains,
    /// The node alone is alternately stopped for 400 ms and runs for 50 ms.
    SlowNode,
    /// The node is stopped with SIGSTOP.
    Paused,
    /// The node is killed.
    Crash,
    /// The node is killed, started, and killed again within a second.
    CrashAtStart,
    /// The node is killed and loses the data that it had not synced.
    PowerLoss,
    /// The node is killed and its store loses a file, so that it must be rebuilt.
    DamagedStore,
    /// The node is killed and loses its spool, so it refuses to start. It rejoins in the end.
    LostSpool,
}

/// An IP address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    pub(super) const fn of(address: IpAddr) -> Self {
        if address.is_ipv6() { Self::V6 } else { Self::V4 }
    }
}

/// The receiver of [`FaultKind::Deferrals`] and [`FaultKind::ProviderDown`].
pub(super) const FIRST_RECEIVER: usize = 0;
/// The prefix of the accounting files in a node's directory.
pub(super) const ACCOUNTING_FILES: &str = "acct";
/// How soon a faulty node must have given up its roles.
const HAND_OVER: Duration = Duration::from_secs(10);
/// The same for a slow node, which first has to be told apart from a busy one.
const SLOW_HAND_OVER: Duration = Duration::from_secs(30);

impl FaultKind {
    /// Whether the fault is the same for all nodes, and leaves each of them healthy.
    pub(super) const fn is_harmless(self) -> bool {
        use FaultKind::*;
        matches!(self, Deferrals | Distance(_) | Jitter | Throttling | ProviderDown | DeadDomains)
    }

    /// Whether the fault fills the disks with queued mail.
    pub(super) const fn is_backlog(self) -> bool {
        matches!(self, Self::Backlog | Self::SmallerDisk)
    }

    /// Whether the fault drops packets between nodes.
    pub(super) const fn is_cut(self) -> bool {
        use FaultKind::*;
        matches!(self, Isolated | Muted | Deaf | Bridged | CannotCall | CannotBeCalled)
    }

    /// Whether the fault breaks open connections without the receivers' knowledge.
    pub(super) const fn loses_packets_to_receivers(self) -> bool {
        match self {
            Self::Middlebox(stage, _) => matches!(stage, Stage::AnyPacket | Stage::LargePacket),
            _ => matches!(self, Self::Uplink(_) | Self::NoFamily(_) | Self::ProviderDown),
        }
    }

    /// Whether the fault keeps one node from reaching the receivers of this address family.
    pub(super) fn cuts_node_off_from(self, family: Family) -> bool {
        matches!(self, Self::Uplink(_)) || self == Self::NoFamily(family)
    }

    /// Whether the fault can leave a transaction waiting for the reply to its final dot.
    pub(super) const fn can_hang_after_dot(self) -> bool {
        matches!(
            self,
            Self::Middlebox(Stage::Body | Stage::Dot, Misbehaviour::Hang)
                | Self::Middlebox(Stage::AnyPacket | Stage::LargePacket, _)
        )
    }

    /// How long the fault lasts at least before the cluster's reaction is judged.
    pub(super) const fn min_duration(self) -> Duration {
        let is_long = matches!(
            self,
            Self::Clock(_)
                | Self::Distance(_)
                | Self::Throttling
                | Self::Resolver(_)
                | Self::Middlebox(..)
        );
        Duration::from_secs(if is_long { 8 } else { 3 })
    }

    /// The prefix of the names of the groups that the node must stop leading, and the time limit.
    pub(super) fn hand_over(self) -> Option<(&'static str, Duration)> {
        match self {
            Self::HungDisk(_, ACCOUNTING_FILES) => Some(("accounting", HAND_OVER)),
            Self::Clock(ms) => (ms.abs() >= DAY_MS).then_some(("", HAND_OVER)),
            Self::SlowNode => Some(("", SLOW_HAND_OVER)),
            Self::Shutdown
            | Self::SyncError
            | Self::Outage
            | Self::HungDisk(..)
            | Self::Isolated
            | Self::Muted
            | Self::Paused
            | Self::Crash
            | Self::CrashAtStart
            | Self::PowerLoss
            | Self::DamagedStore
            | Self::LostSpool => Some(("", HAND_OVER)),
            Self::Deferrals
            | Self::Distance(_)
            | Self::Jitter
            | Self::Throttling
            | Self::Backlog
            | Self::SmallerDisk
            | Self::Draining
            | Self::SlowDisk
            | Self::FilledDisk
            | Self::NearlyFullDisk
            | Self::Bridged
            | Self::Deaf
            | Self::CannotCall
            | Self::CannotBeCalled
            | Self::Uplink(_)
            | Self::NoFamily(_)
            | Self::Resolver(_)
            | Self::Middlebox(..)
            | Self::FilterDown
            | Self::FilterHangs
            | Self::WrongSealingKey
            | Self::ProviderDown
            | Self::DeadDomains => None,
        }
    }
}

/// The node at the other end of a fault of one link, such as [`FaultKind::Bridged`].
pub(super) fn bridged_from(node: u8, nodes: &[u8]) -> Option<u8> {
    nodes.iter().copied().find(|other| *other != node)
}
