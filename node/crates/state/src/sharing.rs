//! What a submitter tells the store about the text that a body may share with other bodies.

use std::ops::Range;

use bytes::Bytes;
use convoy_proto::storage as proto;

use crate::machine::BodyPart;

/// A partition keeps a base for at least this many milliseconds after the last message that used it
/// was stored. The state machine depends on this value, so changing it is a format change.
pub const BASE_LEASE_MS: u64 = 60_000;

/// The first of the chunks of a base, which identifies the base within its partition.
pub fn first_part(chunks: &[proto::BodyRef]) -> Option<BodyPart> {
    let first = chunks.first()?;
    Some(BodyPart { index: first.index, part: u16::try_from(first.part).ok()? })
}

/// The submitter of a body. Bodies share stored text only if their owners are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BodyOwner(pub [u8; 16]);

/// Permission to store a body as a difference from text that is stored once.
#[derive(Clone, Debug)]
pub struct Sharing {
    /// Who submitted the body.
    pub owner: BodyOwner,
    /// How the body was made, if it is one message of a mail merge.
    pub merge: Option<MergedBody>,
}

/// A body as the template of a mail merge and one recipient's values.
#[derive(Clone, Debug)]
pub struct MergedBody {
    /// The text that all messages of the merge are made from.
    pub template: Bytes,
    /// The body, in order.
    pub segments: Vec<Segment>,
}

/// A part of a merged body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Segment {
    /// These bytes of the template.
    Template(Range<usize>),
    /// This many bytes that only this message has, such as a value or a trace header. They are the
    /// next bytes of the submitted body.
    Own(usize),
}
