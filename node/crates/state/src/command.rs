//! Building log entries from commands.
//!
//! A [`Draft`] is one command together with the message bodies attached to it. Several drafts form
//! one entry; a draft's position in the entry becomes the slot of the message that it stores.

use std::fmt;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, MessageId, NodeId};
use convoy_message::Record;
use convoy_message::headers::Headers;
use convoy_proto::erasure::EraseRows;
use convoy_proto::storage as proto;
use prost::Message;

use crate::codec;
use crate::codec::entry_size::MAX_ENTRY_BYTES;
use crate::history::header_message_id;
use crate::idempotency::KeyedRequest;
use crate::legacy::{Feature, level_of_meta_command};
use crate::meta::model::Change;
use crate::meta::pause::PauseChange;
use crate::model::{AttemptReport, BatchDelay, FinalDot, Operation, OutboxPosition, Submission};

/// Bodies larger than this are replicated in chunks of this size.
pub const CHUNK_BYTES: usize = 1 << 20;
/// The maximum number of commands in one entry.
pub const ENTRY_COMMANDS: usize = 64;
/// The size limit for batching commands into one entry; a single command may exceed it.
pub const ENTRY_BYTES: usize = 1 << 20;
/// The maximum number of accounting rows that the commands batched into one entry create.
pub const ENTRY_ROWS: usize = 16_384;

/// A command that has not been proposed yet, with its attached bodies.
#[derive(Clone, Debug)]
pub struct Draft {
    command: proto::Command,
    bodies: Vec<Bytes>,
    /// The approximate size of the command and its bodies.
    pub size_bytes: usize,
    /// The number of accounting rows that the command creates.
    pub rows: usize,
    /// If set, only the leader of this term may propose the command.
    pub term: Option<u64>,
    /// The format version that the command needs, or in which another node encoded it; otherwise 0.
    pub format: u32,
    /// How long the command may wait for others to share its entry.
    pub wait: BatchDelay,
}

impl Draft {
    fn new(kind: proto::command::Kind, bodies: Vec<Bytes>, rows: usize) -> Self {
        let command = proto::Command { kind: Some(kind) };
        let size = command.encoded_len() + bodies.iter().map(Bytes::len).sum::<usize>();
        Self {
            command,
            bodies,
            size_bytes: size,
            rows,
            term: None,
            format: 0,
            wait: BatchDelay::No,
        }
    }

    /// Rebuilds a draft that another node has forwarded.
    pub fn from_parts(
        command: proto::Command,
        bodies: Vec<Bytes>,
        rows: usize,
        term: Option<u64>,
        format: u32,
    ) -> Self {
        let size = command.encoded_len() + bodies.iter().map(Bytes::len).sum::<usize>();
        Self { command, bodies, size_bytes: size, rows, term, format, wait: BatchDelay::No }
    }

    /// Returns the command and its bodies, for forwarding to another node.
    pub fn parts(&self) -> (&proto::Command, &[Bytes]) {
        (&self.command, &self.bodies)
    }

    /// Whether an entry with this command can be replicated and applied. The accounting rows of an
    /// entry are numbered with 16 bits.
    pub const fn fits_an_entry(&self) -> bool {
        self.size_bytes <= MAX_ENTRY_BYTES && self.rows < u16::MAX as usize
    }

    /// Restricts the draft to being proposed in `term`.
    pub const fn in_term(mut self, term: u64) -> Self {
        self.term = Some(term);
        self
    }

    /// A command that stores a message. The body is attached, unless `pieces` refers to chunks that
    /// were stored earlier.
    pub fn submit(submission: &Submission, pieces: Option<Vec<proto::BodyRef>>) -> Self {
        let (body, bodies) = place_body(&submission.body, pieces);
        let submit = codec::submit(submission, body);
        Self::new(proto::command::Kind::Submit(submit), bodies, submission.records.len())
    }

    /// A command that stores a message with `recipe` in place of its body. The chunks of the base
    /// must have been stored; the command is refused if the partition does not have them.
    pub fn submit_shared(
        submission: &Submission,
        shared: proto::SharedBody,
        recipe: &Bytes,
    ) -> Self {
        let (body, bodies) = place_body(recipe, None);
        let submit = proto::Submit { shared: Some(shared), ..codec::submit(submission, body) };
        let kind = proto::command::Kind::Submit(submit);
        Self {
            format: Feature::SharedBodies.level(),
            ..Self::new(kind, bodies, submission.records.len())
        }
    }

    /// If `keyed` is set, makes the partition remember the id of the submitted message for longer
    /// than an idempotency key.
    pub fn keyed(mut self, keyed: bool) -> Self {
        if let (true, Some(proto::command::Kind::Submit(submit))) = (keyed, &mut self.command.kind)
        {
            submit.keyed = true;
            self.format = self.format.max(Feature::IdempotencyKeys.level());
        }
        self
    }

    /// Tells the partition when the tenant of the submitted message was created.
    pub fn with_tenant_created_at(mut self, at: u64) -> Self {
        if let Some(proto::command::Kind::Submit(submit)) = &mut self.command.kind {
            submit.tenant_created_at = at;
            self.size_bytes += size_of::<u64>();
            self.format = self.format.max(Feature::TenantGenerations.level());
        }
        self
    }

    /// Makes the partition tell the history of `mail`, which this command stores.
    pub fn with_history(mut self, mail: &Submission) -> Self {
        let submit = match &mut self.command.kind {
            Some(proto::command::Kind::Submit(submit)) => Some(submit),
            Some(proto::command::Kind::Report(report)) => report.notice.as_mut(),
            _ => None,
        };
        if let Some(submit) = submit {
            let header = Headers::first(&mail.body, "Message-ID").unwrap_or_default();
            let message_id = header_message_id(&header);
            submit.history_message_id = Some(message_id.to_owned());
            self.size_bytes += message_id.len();
            self.rows += 1;
            self.format = self.format.max(Feature::History.level());
        }
        self
    }

    /// Passes the annotation of `mail`, which this command submits, on to the history.
    pub fn with_annotation(mut self, mail: &Submission) -> Self {
        if let Some(proto::command::Kind::Submit(submit)) = &mut self.command.kind {
            submit.annotation =
                mail.annotation.as_deref().map(codec::annotation).unwrap_or_default();
            self.size_bytes += submit.annotation.len();
            self.format = self.format.max(Feature::MessageEvents.level());
        }
        self
    }

    /// A command that reserves an idempotency key, or marks its request as complete.
    pub fn reserve_key(request: &KeyedRequest, complete: bool) -> Self {
        let [key, digest] = [request.key, request.digest].map(|hash| Bytes::copy_from_slice(&hash));
        let kind = proto::command::Kind::ReserveKey(proto::ReserveKey { key, digest, complete });
        Self { format: Feature::IdempotencyKeys.level(), ..Self::new(kind, Vec::new(), 0) }
    }

    /// A command that stores one chunk of a large body.
    pub fn chunk(id: MessageId, piece: Bytes) -> Self {
        let (mut body, bodies) = place_body(&piece, None);
        let chunk = proto::Chunk { message_id: codec::message_id(id), body: body.pop() };
        Self::new(proto::command::Kind::Chunk(chunk), bodies, 0)
    }

    /// A command that records delivery results; `pieces` are the chunks of the mail (such as a DSN)
    /// that is stored with them.
    pub fn report(report: &AttemptReport, pieces: Option<Vec<proto::BodyRef>>) -> Self {
        let (mut bodies, mut rows) = (Vec::new(), report.results.len());
        let notice = report.with_results().map(|notice| {
            let body;
            (body, bodies) = place_body(&notice.body, pieces);
            rows += notice.records.len();
            codec::submit(notice, body)
        });
        let report = codec::report(report, notice);
        Self::new(proto::command::Kind::Report(report), bodies, rows)
    }

    /// A command that adds accounting rows that belong to no message.
    pub fn records(records: &[Record]) -> Self {
        Self::encoded_records(records.iter().map(codec::record).collect())
    }

    /// Like [`Self::records`], for rows that are already encoded.
    pub fn encoded_records(records: Vec<Bytes>) -> Self {
        let rows = records.len();
        Self::new(proto::command::Kind::Records(proto::Records { records }), Vec::new(), rows)
    }

    /// A command that deletes, reschedules or holds recipients for an operator.
    pub fn operation(operation: &Operation) -> Self {
        let rows = match operation {
            Operation::Delete { targets } => targets.len(),
            Operation::Schedule { .. } | Operation::Hold { .. } | Operation::SetPriority { .. } => {
                0
            }
        };
        let is_priority = matches!(operation, Operation::SetPriority { .. });
        let kind = proto::command::Kind::Operation(codec::operation(operation));
        Self {
            format: if is_priority { Feature::Lanes.level() } else { 0 },
            ..Self::new(kind, Vec::new(), rows)
        }
    }

    /// A command that erases a person from rows of a partition or of the meta group.
    pub fn erase(command: EraseRows) -> Self {
        let format = Feature::of_erasure(command.subject.as_ref()).level();
        let kind = proto::command::Kind::Erase(command);
        Self { format, ..Self::new(kind, Vec::new(), 0) }
    }

    /// A command that replaces the recipe of a message by chunks that were stored earlier.
    pub fn unshare(at: Locator, body: Vec<proto::BodyRef>) -> Self {
        let command = proto::Unshare { message: Some(codec::position(at)), body };
        let kind = proto::command::Kind::Unshare(command);
        Self { format: Feature::Erasure.level(), ..Self::new(kind, Vec::new(), 0) }
    }

    /// Whether the command stores a new message.
    pub const fn is_submission(&self) -> bool {
        matches!(self.command.kind, Some(proto::command::Kind::Submit(_)))
    }

    /// A command that deletes the outbox rows that the collector has stored.
    pub fn acknowledge(upto: OutboxPosition) -> Self {
        let ack = proto::OutboxAck { index: upto.index, n: upto.n.into() };
        Self::new(proto::command::Kind::OutboxAck(ack), Vec::new(), 0)
    }

    /// A command that changes the pause rules.
    pub fn switch(change: &PauseChange) -> Self {
        let kind = proto::command::Kind::SwitchChange(codec::switch_change(change));
        Self::new(kind, Vec::new(), 0)
    }

    /// A command that changes the cluster metadata.
    pub fn cluster(change: &Change) -> Self {
        Self::new(proto::command::Kind::Cluster(change.0.clone()), Vec::new(), 0)
    }

    /// Any command of the meta group. `None` if that group does not have it at the cluster `level`.
    pub fn meta(kind: proto::command::Kind, level: u32) -> Option<Self> {
        let format = level_of_meta_command(&kind).filter(|needed| *needed <= level)?;
        Some(Self { format, ..Self::new(kind, Vec::new(), 0) })
    }

    /// A command that marks attempts made by `node` in one term as having unknown results.
    pub fn mark_unknown(node: NodeId, term: u64, dots: &[FinalDot]) -> Self {
        let kind = proto::command::Kind::MarkUnknown(codec::mark_unknown(node, term, dots));
        Self::new(kind, Vec::new(), 0)
    }

    /// A command that expires deduplication keys and unclaimed chunks.
    pub fn expire(before: Timestamp) -> Self {
        let kind = proto::command::Kind::Expire(proto::Expire { before: before.0 });
        Self::new(kind, Vec::new(), 0)
    }

    /// Whether the command is idempotent, so that it can be proposed again when it is unknown
    /// whether it was committed.
    pub const fn is_repeatable(&self) -> bool {
        use proto::cluster_change::Kind as ClusterKind;
        use proto::command::Kind;
        match &self.command.kind {
            Some(
                Kind::Submit(_)
                | Kind::Operation(_)
                | Kind::OutboxAck(_)
                | Kind::SwitchChange(_)
                | Kind::MarkUnknown(_)
                | Kind::ReserveKey(_)
                | Kind::Erase(_)
                | Kind::Unshare(_)
                | Kind::Expire(_),
            ) => true,
            // Other cluster changes are not idempotent: a retry might be refused because the first
            // attempt was applied.
            Some(Kind::Cluster(change)) => matches!(
                &change.kind,
                Some(
                    ClusterKind::AddToken(_)
                        | ClusterKind::Admit(_)
                        | ClusterKind::Describe(_)
                        | ClusterKind::SetStanding(_)
                        | ClusterKind::SetReplicationFactor(_)
                )
            ),
            // Other commands are not idempotent. A repeated result would count the attempt twice, a
            // repeated record would duplicate the row, and a repeated chunk would be a second
            // chunk, because chunks are identified by the log index of their entry.
            Some(_) | None => false,
        }
    }
}

/// Returns a command's body references, and the body data to attach to the command.
fn place_body(
    body: &Bytes,
    pieces: Option<Vec<proto::BodyRef>>,
) -> (Vec<proto::BodyRef>, Vec<Bytes>) {
    match pieces {
        Some(pieces) => (pieces, Vec::new()),
        None => {
            let own = proto::BodyRef { index: 0, part: 0, size_bytes: body.len() as u64 };
            (vec![own], vec![body.clone()])
        }
    }
}

/// Encodes several commands as one entry. The entry uses `format`, or a draft's format if that is
/// newer, because the node that created the draft may have learned of a format upgrade before this
/// node did. The drafts remain usable afterwards.
pub fn entry<'a>(
    format: u32,
    proposed_at: Timestamp,
    drafts: impl Iterator<Item = &'a mut Draft>,
) -> Proposal {
    let mut format = format;
    let mut drafts: Vec<_> = drafts.collect();
    let commands = Vec::with_capacity(drafts.len());
    let mut entry = proto::Entry { proposed_at: proposed_at.0, commands };
    let mut bodies: Vec<Bytes> = Vec::with_capacity(drafts.len());
    for draft in &mut drafts {
        format = format.max(draft.format);
        let before = u32::try_from(bodies.len()).expect("an entry has few commands");
        for (part, body) in (before..).zip(own_bodies(&mut draft.command)) {
            body.part = part;
        }
        bodies.extend(draft.bodies.iter().cloned());
        // Commands are large, so they are moved into the entry and back instead of being cloned.
        entry.commands.push(std::mem::take(&mut draft.command));
    }
    let payload = entry.encode_to_vec().into();
    for (draft, command) in drafts.into_iter().zip(entry.commands) {
        draft.command = command;
    }
    Proposal { format, payload, bodies }
}

/// The command's references to the bodies that are attached to it.
fn own_bodies(command: &mut proto::Command) -> impl Iterator<Item = &mut proto::BodyRef> {
    use proto::command::Kind;
    let bodies: &mut [proto::BodyRef] = match &mut command.kind {
        Some(Kind::Submit(submit)) => &mut submit.body,
        Some(Kind::Report(report)) => match &mut report.notice {
            Some(notice) => &mut notice.body,
            None => &mut [],
        },
        Some(Kind::Chunk(chunk)) => chunk.body.as_mut_slice(),
        Some(_) | None => &mut [],
    };
    bodies.iter_mut().filter(|body| body.index == 0)
}

/// The content of a normal log entry, as proposed to a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// The format version of the payload.
    pub format: u32,
    /// The encoded commands for the state machine.
    pub payload: Bytes,
    /// Parts of message bodies, stored separately from the log record.
    pub bodies: Vec<Bytes>,
}

impl Proposal {
    /// The approximate size of the proposal in memory and in the log.
    pub fn size_bytes(&self) -> usize {
        self.payload.len() + self.bodies.iter().map(Bytes::len).sum::<usize>()
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes with {} body parts", self.size_bytes(), self.bodies.len())
    }
}
