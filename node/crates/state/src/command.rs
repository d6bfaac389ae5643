//! Commands on their way into an entry.
//!
//! A [`Draft`] is one command with the bytes that travel beside it. Several drafts make one
//! entry: the number of a draft in its entry is the slot of the message that it stores.

use std::fmt;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, NodeId};
use convoy_message::Record;
use convoy_proto::storage as proto;
use prost::Message;

use crate::codec;
use crate::codec::entry_size::MAX_ENTRY_BYTES;
use crate::meta::model::Change;
use crate::meta::pause::SwitchChange;
use crate::model::{FinalDot, Operation, OutboxPosition, Report, Submission};

/// Longer bodies travel in pieces of this size.
pub const CHUNK_BYTES: usize = 1 << 20;
/// Messages in one entry.
pub const ENTRY_COMMANDS: usize = 64;
/// Bytes in one entry; a single command may be longer.
pub const ENTRY_BYTES: usize = 1 << 20;
/// Accounting rows that the commands of one entry make together.
pub const ENTRY_ROWS: usize = 16_384;

/// A command and its bytes.
#[derive(Clone, Debug)]
pub struct Draft {
    command: proto::Command,
    bodies: Vec<Bytes>,
    /// Bytes of the command and its bodies, roughly.
    pub size_bytes: usize,
    /// Accounting rows that it makes.
    pub rows: usize,
    /// May only be proposed by the leader of this term.
    pub term: Option<u64>,
    /// In which format another node made it; 0 when it was made here.
    pub format: u32,
}

impl Draft {
    fn new(kind: proto::command::Kind, bodies: Vec<Bytes>, rows: usize) -> Self {
        let command = proto::Command { kind: Some(kind) };
        let size = command.encoded_len() + bodies.iter().map(Bytes::len).sum::<usize>();
        Self { command, bodies, size_bytes: size, rows, term: None, format: 0 }
    }

    /// One that comes from another node.
    pub fn from_parts(
        command: proto::Command,
        bodies: Vec<Bytes>,
        rows: usize,
        term: Option<u64>,
        format: u32,
    ) -> Self {
        let size = command.encoded_len() + bodies.iter().map(Bytes::len).sum::<usize>();
        Self { command, bodies, size_bytes: size, rows, term, format }
    }

    /// What goes to another node: the command, and the bytes beside it.
    pub fn parts(&self) -> (&proto::Command, &[Bytes]) {
        (&self.command, &self.bodies)
    }

    /// Can an entry with this command be replicated and applied? The rows of an entry are numbered
    /// with 16 bits.
    pub const fn fits_an_entry(&self) -> bool {
        self.size_bytes <= MAX_ENTRY_BYTES && self.rows < u16::MAX as usize
    }

    /// The same, only in this term.
    pub const fn in_term(mut self, term: u64) -> Self {
        self.term = Some(term);
        self
    }

    /// Stores a message. Its bytes are in the `pieces` that were stored before, or come with it.
    pub fn submit(submission: &Submission, pieces: Option<Vec<proto::BodyRef>>) -> Self {
        let (body, bodies) = place_body(&submission.body, pieces);
        let submit = codec::submit(submission, body);
        Self::new(proto::command::Kind::Submit(submit), bodies, submission.records.len())
    }

    /// Stores a piece of a long body.
    pub fn chunk(id: MessageId, piece: Bytes) -> Self {
        let (mut body, bodies) = place_body(&piece, None);
        let chunk = proto::Chunk { message_id: codec::message_id(id), body: body.pop() };
        Self::new(proto::command::Kind::Chunk(chunk), bodies, 0)
    }

    /// Records an attempt; `pieces` belong to the mail that is stored with it.
    pub fn report(report: &Report, pieces: Option<Vec<proto::BodyRef>>) -> Self {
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

    /// Records rows that belong to no message.
    pub fn records(records: &[Record]) -> Self {
        let rows = proto::Records { records: records.iter().map(codec::record).collect() };
        Self::new(proto::command::Kind::Records(rows), Vec::new(), records.len())
    }

    /// Does what an operator asks.
    pub fn operation(operation: &Operation) -> Self {
        let rows = match operation {
            Operation::Delete { targets } => targets.len(),
            Operation::Schedule { .. } | Operation::Hold { .. } => 0,
        };
        let kind = proto::command::Kind::Operation(codec::operation(operation));
        Self::new(kind, Vec::new(), rows)
    }

    /// Drops rows that the collector has.
    pub fn acknowledge(upto: OutboxPosition) -> Self {
        let ack = proto::OutboxAck { index: upto.index, n: upto.n.into() };
        Self::new(proto::command::Kind::OutboxAck(ack), Vec::new(), 0)
    }

    /// Changes a switch.
    pub fn switch(change: &SwitchChange) -> Self {
        let kind = proto::command::Kind::SwitchChange(codec::switch_change(change));
        Self::new(kind, Vec::new(), 0)
    }

    /// Changes what is known of the cluster.
    pub fn cluster(change: &Change) -> Self {
        Self::new(proto::command::Kind::Cluster(change.0.clone()), Vec::new(), 0)
    }

    /// Notes attempts of `node` in one term whose results are not known.
    pub fn mark_unknown(node: NodeId, term: u64, dots: &[FinalDot]) -> Self {
        let kind = proto::command::Kind::MarkUnknown(codec::mark_unknown(node, term, dots));
        Self::new(kind, Vec::new(), 0)
    }

    /// Forgets tokens and unclaimed pieces.
    pub fn expire(before: Timestamp) -> Self {
        let kind = proto::command::Kind::Expire(proto::Expire { before: before.0 });
        Self::new(kind, Vec::new(), 0)
    }

    /// May it be proposed again when it is not known whether it was committed?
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
                | Kind::Expire(_),
            ) => true,
            // Of other changes of the cluster, the second might be refused because the first was done.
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
            // A report would count the attempt twice, a record would be a second row, and the index
            // of a piece is that of its first entry.
            Some(Kind::Report(_) | Kind::Records(_) | Kind::Chunk(_)) | None => false,
        }
    }
}

/// The references of a command to its body, and the bytes that come with the command.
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

/// Makes one entry of several commands, in `format` or in the newest of theirs: the node that made
/// one may have heard of a new level before this one. The drafts are as good as before afterwards.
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
        // Commands are long, so they are lent and not copied.
        entry.commands.push(std::mem::take(&mut draft.command));
    }
    let payload = entry.encode_to_vec().into();
    for (draft, command) in drafts.into_iter().zip(entry.commands) {
        draft.command = command;
    }
    Proposal { format, payload, bodies }
}

/// References of a command to bytes that come with it.
fn own_bodies(command: &mut proto::Command) -> impl Iterator<Item = &mut proto::BodyRef> {
    use proto::command::Kind;
    let bodies: &mut [proto::BodyRef] = match &mut command.kind {
        Some(Kind::Submit(submit)) => &mut submit.body,
        Some(Kind::Report(report)) => match &mut report.notice {
            Some(notice) => &mut notice.body,
            None => &mut [],
        },
        Some(Kind::Chunk(chunk)) => chunk.body.as_mut_slice(),
        Some(
            Kind::Records(_)
            | Kind::Operation(_)
            | Kind::OutboxAck(_)
            | Kind::SwitchChange(_)
            | Kind::Cluster(_)
            | Kind::MarkUnknown(_)
            | Kind::Expire(_),
        )
        | None => &mut [],
    };
    bodies.iter_mut().filter(|body| body.index == 0)
}

/// What is proposed to a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// In which format the payload is.
    pub format: u32,
    /// What the machine reads.
    pub payload: Bytes,
    /// Parts of message bodies, kept apart from the log.
    pub bodies: Vec<Bytes>,
}

impl Proposal {
    /// Bytes of memory and log that it takes, roughly.
    pub fn size_bytes(&self) -> usize {
        self.payload.len() + self.bodies.iter().map(Bytes::len).sum::<usize>()
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes with {} body parts", self.size_bytes(), self.bodies.len())
    }
}
