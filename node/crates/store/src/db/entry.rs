//! Raft log entries in the store's own representation.

use std::sync::Arc;

use bytes::Bytes;
use convoy_proto::storage as proto;
use convoy_state::command::Proposal;

use super::StoreError;

/// A position in a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId {
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// The log index of the entry.
    pub index: u64,
}

impl From<proto::LogId> for LogId {
    fn from(id: proto::LogId) -> Self {
        Self { term: id.term, index: id.index }
    }
}

impl From<LogId> for proto::LogId {
    fn from(id: LogId) -> Self {
        Self { term: id.term, index: id.index }
    }
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq)]
pub enum Payload {
    /// No content: the first entry of a new leader.
    Blank,
    /// A proposal for the state machine.
    Normal(Arc<Proposal>),
    /// A proposal with an empty part in place of each body part that is damaged on this node. It
    /// can be applied, but must not be replicated.
    Incomplete(Arc<Proposal>),
    /// A membership change.
    Membership(Arc<proto::Membership>),
}

/// A log entry. Cloning it does not copy its content.
#[derive(Clone, Debug, PartialEq)]
pub struct LogEntry {
    /// The entry's term and index.
    pub id: LogId,
    /// The entry's content.
    pub payload: Payload,
}

impl LogEntry {
    /// A slight overestimate of the entry's size in memory or in a write batch.
    pub(crate) fn size_bytes(&self) -> usize {
        const OVERHEAD: usize = 128;
        const OF_BODY: usize = 64;
        OVERHEAD
            + OF_BODY * self.bodies().len()
            + match &self.payload {
                Payload::Blank => 0,
                Payload::Normal(proposal) | Payload::Incomplete(proposal) => proposal.size_bytes(),
                Payload::Membership(membership) => 64 * membership.nodes.len(),
            }
    }

    /// The body parts, which are stored separately from the log record.
    pub(crate) fn bodies(&self) -> &[Bytes] {
        match &self.payload {
            Payload::Normal(proposal) | Payload::Incomplete(proposal) => &proposal.bodies,
            Payload::Blank | Payload::Membership(_) => &[],
        }
    }

    /// Converts the entry to its log record, which has only the sizes and checksums of the bodies.
    pub(crate) fn to_record(&self) -> proto::LogRecord {
        use proto::log_record::{Blank, Normal, Payload as Kind};
        let payload = match &self.payload {
            Payload::Blank => Kind::Blank(Blank {}),
            Payload::Normal(proposal) | Payload::Incomplete(proposal) => Kind::Normal(Normal {
                payload: proposal.payload.clone(),
                bodies: proposal.bodies.iter().map(|bytes| body_part(bytes)).collect(),
                format: proposal.format,
            }),
            Payload::Membership(membership) => Kind::Membership(membership.as_ref().clone()),
        };
        proto::LogRecord { term: self.id.term, payload: Some(payload) }
    }

    /// Rebuilds an entry from its log record; `body` reads and verifies each body part by its
    /// number.
    pub(crate) fn from_record(
        index: u64,
        record: proto::LogRecord,
        mut body: impl FnMut(u16, &proto::BodyPart) -> Result<Option<Vec<u8>>, StoreError>,
    ) -> Result<Self, StoreError> {
        use proto::log_record::Payload as Kind;
        let damaged = |what: &str| StoreError::Damaged(format!("{what} of log entry {index}"));
        let payload = match record.payload.ok_or_else(|| damaged("payload"))? {
            Kind::Blank(_) => Payload::Blank,
            Kind::Membership(membership) => Payload::Membership(Arc::new(membership)),
            Kind::Normal(normal) => {
                let mut bodies = Vec::with_capacity(normal.bodies.len());
                let mut is_complete = true;
                for (number, expected) in (0..).zip(&normal.bodies) {
                    let bytes = body(number, expected)?;
                    is_complete &= bytes.is_some();
                    bodies.push(Bytes::from(bytes.unwrap_or_default()));
                }
                let (format, payload) = (normal.format, normal.payload);
                let proposal = Arc::new(Proposal { format, payload, bodies });
                if is_complete { Payload::Normal(proposal) } else { Payload::Incomplete(proposal) }
            }
        };
        Ok(Self { id: LogId { term: record.term, index }, payload })
    }
}

/// The size and checksum of a part of a body.
pub(crate) fn body_part(bytes: &[u8]) -> proto::BodyPart {
    proto::BodyPart { size_bytes: bytes.len() as u64, crc32: crc32fast::hash(bytes) }
}
