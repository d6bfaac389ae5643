//! Identifiers that are passed between modules and between nodes.

use std::fmt;
use std::str::FromStr;

use crate::clock::Timestamp;

/// The id of a Raft group in the cluster.
///
/// Group 0 is `meta` (membership, placement and pause rules), group 1 is the accounting group, and
/// the queue partitions follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u32);

impl GroupId {
    /// The meta group: membership, placement, paused queues and paused jobs.
    pub const META: Self = Self(0);
    /// The group that holds batches of accounting records. Its leader acts as the cluster's
    /// accounting collector.
    pub const ACCOUNTING: Self = Self(1);
    /// The group number of the first queue partition.
    pub const FIRST_PARTITION: u32 = 2;

    /// The n-th partition of the queue, counted from 0.
    #[must_use]
    pub const fn partition(n: u32) -> Self {
        Self(Self::FIRST_PARTITION + n)
    }

    /// Whether this group is a queue partition, and so holds messages.
    #[must_use]
    pub const fn is_partition(self) -> bool {
        self.0 >= Self::FIRST_PARTITION
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::META => f.write_str("meta"),
            Self::ACCOUNTING => f.write_str("accounting"),
            Self(n) => write!(f, "p{}", n - Self::FIRST_PARTITION),
        }
    }
}

/// The id of a cluster node. A node whose disk was wiped rejoins under a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// The id of a message, used from reception to its last accounting row.
///
/// It has the form of a ULID: a 48-bit timestamp in milliseconds and 80 random bits, printed as 26
/// characters of Crockford's base32, so that ids sort by reception time. It is generated on
/// reception and also serves as the deduplication key for retried Raft proposals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub u128);

const BASE32: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

impl MessageId {
    /// Builds an id from the timestamp `at` and the low 80 bits of `random`.
    #[must_use]
    pub const fn new(at: Timestamp, random: u128) -> Self {
        Self((((at.as_millis() & 0xffff_ffff_ffff) as u128) << 80) | (random & ((1 << 80) - 1)))
    }

    /// A new id for a message received now.
    #[must_use]
    pub fn generate() -> Self {
        Self::new(Timestamp::now(), rand::random())
    }

    /// When the message was received.
    #[must_use]
    pub const fn time(self) -> Timestamp {
        Timestamp((self.0 >> 80) as u64)
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0u8; 26];
        for (i, c) in text.iter_mut().enumerate() {
            *c = BASE32[((self.0 >> (5 * (25 - i))) & 31) as usize];
        }
        f.write_str(std::str::from_utf8(&text).expect("the alphabet is ASCII"))
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The error returned when a string is not a valid message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message id has 26 characters from 0-9 and A-Z, excluding I, L, O and U")]
pub struct InvalidMessageId;

impl FromStr for MessageId {
    type Err = InvalidMessageId;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() != 26 {
            return Err(InvalidMessageId);
        }
        let mut id: u128 = 0;
        for (i, c) in text.bytes().enumerate() {
            let digit =
                BASE32.iter().position(|b| *b == c.to_ascii_uppercase()).ok_or(InvalidMessageId)?;
            if i == 0 && digit > 7 {
                return Err(InvalidMessageId);
            }
            id = (id << 5) | digit as u128;
        }
        Ok(Self(id))
    }
}

/// The location of a message in the store: the Raft log entry that added it, and its position
/// within that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Locator {
    /// The partition that holds the message.
    pub group: GroupId,
    /// Index of the log entry.
    pub index: u64,
    /// Number of the message within the entry, from 0.
    pub slot: u16,
}

impl fmt::Display for Locator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}.{}", self.group, self.index, self.slot)
    }
}

/// The name of a queue: `domain/vmta`, lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueName {
    /// The recipient domain in A-label form, or the rollup name set by `queue-to`.
    pub domain: String,
    /// Name of the virtual MTA; `{default}` when none was chosen.
    pub vmta: String,
}

/// The virtual MTA name used for messages that have not been assigned one.
pub const DEFAULT_VMTA: &str = "{default}";

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.domain, self.vmta)
    }
}

/// Parses `domain/vmta`. A domain alone selects the default virtual MTA.
impl FromStr for QueueName {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (domain, vmta) = text.split_once('/').unwrap_or((text, DEFAULT_VMTA));
        Ok(Self { domain: domain.to_ascii_lowercase(), vmta: vmta.to_owned() })
    }
}

/// An operator's permission level. Each role includes the permissions of the preceding roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Has read-only access to everything.
    Monitor,
    /// May also modify queues, jobs and messages, and run reload and rotate commands.
    Operator,
    /// Has all permissions.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Monitor => "monitor",
            Self::Operator => "operator",
            Self::Admin => "admin",
        })
    }
}

/// The error returned when a string is not a role name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the role must be monitor, operator or admin")]
pub struct UnknownRole;

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(word: &str) -> Result<Self, UnknownRole> {
        match word {
            "monitor" => Ok(Self::Monitor),
            "operator" => Ok(Self::Operator),
            "admin" => Ok(Self::Admin),
            _ => Err(UnknownRole),
        }
    }
}

/// A peer authenticated by a certificate that the cluster issued.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Peer {
    /// A cluster node.
    Node(NodeId),
    /// A person or script that administers the cluster.
    Operator {
        /// The name in the operator's certificate.
        name: String,
        /// The operator's permission level.
        role: Role,
    },
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => node.fmt(f),
            Self::Operator { name, role } => write!(f, "{name} ({role})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_ids_round_trip() {
        for value in [0, 1, u128::MAX, 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef] {
            let id = MessageId(value);
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        assert_eq!("x".parse::<MessageId>(), Err(InvalidMessageId));
        assert_eq!("8ZZZZZZZZZZZZZZZZZZZZZZZZZ".parse::<MessageId>(), Err(InvalidMessageId));
    }

    #[test]
    fn message_ids_sort_by_time() {
        let earlier = MessageId::new(Timestamp(1000), u128::MAX);
        let later = MessageId::new(Timestamp(1001), 0);
        assert!(earlier < later);
        assert_eq!(later.time(), Timestamp(1001));
    }
}
