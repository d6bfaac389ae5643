//! Entries of a log as the store keeps them.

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
    /// Number of the entry.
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

/// What an entry carries.
#[derive(Clone, Debug, PartialEq)]
pub enum Payload {
    /// Nothing: a new leader's first entry.
    Blank,
    /// Something for the machine.
    Normal(Arc<Proposal>),
    /// The same, with an empty part in place of each body part that is damaged on this node. It can
    /// be applied, but must not be replicated.
    Incomplete(Arc<Proposal>),
    /// A change of members.
    Membership(Arc<proto::Membership>),
}

/// An entry. Cloning it copies no bytes.
#[derive(Clone, Debug, PartialEq)]
pub struct LogEntry {
    /// Where it stands.
    pub id: LogId,
    /// What it carries.
    pub payload: Payload,
}

impl LogEntry {
    /// Bytes that it takes in memory or in a batch: a few more rather than one too few.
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

    /// The parts of bodies that are kept apart from the record.
    pub(crate) fn bodies(&self) -> &[Bytes] {
        match &self.payload {
            Payload::Normal(proposal) | Payload::Incomplete(proposal) => &proposal.bodies,
            Payload::Blank | Payload::Membership(_) => &[],
        }
    }

    /// The record of the log, without the bytes of bodies.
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

    /// Joins a record with the bytes of its bodies, which `body` reads by number and checks.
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
