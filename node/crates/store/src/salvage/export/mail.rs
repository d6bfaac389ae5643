//! Exports the messages of one partition, each with its unfinished recipients, body and annotation.

use std::collections::HashMap;
use std::io;

use bytes::Bytes;
use convoy_base::id::Locator;
use convoy_message::priority;
use convoy_proto::accounting;
use convoy_proto::backup::{ExportedMail, MailSummary};
use convoy_proto::sections::MAX_MAIL_BYTES;
use convoy_proto::storage as proto;
use convoy_proto::storage::command::Kind;
use convoy_state::lane::Lane;
use convoy_state::legacy::Feature;
use convoy_state::machine::{MachineError, Table, View as _};
use convoy_state::model::OutboxPosition;
use convoy_state::partition::keys;
use convoy_state::{codec, history};
use prost::Message as _;

use crate::db::database::decode;
use crate::db::database::salvage::DamagedDatabase;
use crate::salvage::bases::part_of;
use crate::salvage::replica::Replica;
use crate::sharing::base_cache::BaseCache;

type Result<T> = std::result::Result<T, MachineError>;

/// The limits of one page of message rows.
const PAGE_ROWS: usize = 1024;
const PAGE_BYTES: usize = 16 << 20;

/// Encoded annotations, by message id.
type Annotations = HashMap<Bytes, Bytes>;

/// The annotations that the accounting group has collected.
pub(super) struct Collected<'a> {
    /// The replica whose state has the history.
    replica: Replica<'a>,
    /// Those of the entries that this state does not include yet. Each group writes its state at its
    /// own time, so a partition may already have deleted these rows.
    unapplied: Annotations,
}

impl<'a> Collected<'a> {
    /// Skips what is damaged, since mail is worth exporting without its annotation.
    pub(super) fn read(replica: Replica<'a>) -> Self {
        let indexes = replica.terms.range(replica.first_unapplied()..).map(|(index, _)| *index);
        let entries = indexes.filter_map(|index| replica.entry(index).ok()?);
        let entries = entries.filter_map(|it| decode::<accounting::Entry>(&it.payload).ok());
        let rows = entries.flat_map(|entry| entry.batches).flat_map(|batch| batch.rows);
        let annotated = |row: accounting::Row| {
            let accepted = decode::<proto::Record>(&row.record).ok()?.acceptance?;
            let id = decode::<proto::EnvelopeIdentity>(&accepted.envelope).ok()?.id;
            (!accepted.annotation.is_empty()).then_some((id, accepted.annotation))
        };
        Self { unapplied: rows.filter_map(annotated).collect(), replica }
    }
}

/// Writes the messages of `replica`, which becomes the next replica of the summary.
pub(super) fn write_all(
    export: &mut Export<'_>,
    replica: &Replica<'_>,
    collected: &Collected<'_>,
    source: &DamagedDatabase,
) -> Result<()> {
    let reader = Reader { replica, source, bases: BaseCache::default() };
    let number = u32::try_from(export.summary.replicas.len()).unwrap_or(u32::MAX);
    let mut from = Vec::new();
    loop {
        let page =
            replica.state().page(Table::Message, &from, &[u8::MAX; 16], PAGE_ROWS, PAGE_BYTES)?;
        let Some(last) = page.last() else { return Ok(()) };
        from = [&last.key[..], &[0]].concat();
        let mut messages = Vec::new();
        for row in &page {
            let Some(at) = keys::read_message(replica.group, &row.key) else { continue };
            let row: proto::MessageRow = decode(&row.value)?;
            let envelope: proto::Envelope = decode(&row.envelope)?;
            messages.push((at, row, envelope));
        }
        let annotations = annotations(replica, collected, &messages)?;
        for (at, row, envelope) in messages {
            let id = codec::read_message_id(&envelope.id)?;
            let annotation = annotations.get(&envelope.id).cloned().unwrap_or_default();
            match reader.mail(at, &row, envelope, annotation) {
                Ok(mail) => {
                    export.summary.messages += 1;
                    export.summary.recipients += mail.held.len() as u64;
                    (export.sink)(ExportedMail { replica: number, ..mail }).map_err(not_written)?;
                }
                Err(error) => {
                    export.summary.unreadable += 1;
                    (export.warn)(format!("message {id} is left out: {error}"));
                }
            }
        }
    }
}

/// A message's row has no annotation. That passes from the partition's log through the outbox and
/// the accounting log to the history, and any of them may be the only one that has it.
fn annotations(
    replica: &Replica<'_>,
    collected: &Collected<'_>,
    messages: &[(Locator, proto::MessageRow, proto::Envelope)],
) -> Result<Annotations> {
    let mut indexes: Vec<u64> = messages.iter().map(|(at, ..)| at.index).collect();
    indexes.dedup();
    let mut found = Annotations::new();
    for index in indexes {
        for (envelope, annotation) in accepted_in(replica, index)? {
            found.insert(decode::<proto::EnvelopeIdentity>(&envelope)?.id, annotation);
        }
    }
    let envelopes = messages.iter().map(|(.., envelope)| envelope);
    let unapplied = envelopes.clone().filter_map(|it| collected.unapplied.get_key_value(&it.id));
    found.extend(unapplied.map(|(id, annotation)| (id.clone(), annotation.clone())));
    let missing = envelopes.filter(|envelope| !found.contains_key(&envelope.id));
    let missing: Vec<_> = missing.map(|it| (it.id.clone(), it.received_at)).collect();
    let older = history::annotations(&collected.replica.state(), &missing)?;
    found.extend(older.into_iter().map(|(id, given)| (id, Bytes::from(given.encode_to_vec()))));
    Ok(found)
}

/// The envelopes and annotations that are left of an entry, in the log or else in the outbox.
fn accepted_in(replica: &Replica<'_>, index: u64) -> Result<Vec<(Bytes, Bytes)>> {
    let mut accepted = Vec::new();
    if let Ok(Some(entry)) = replica.entry(index) {
        for command in decode::<proto::Entry>(&entry.payload)?.commands {
            if let Some(Kind::Submit(submit)) = command.kind {
                accepted.push((submit.envelope, submit.annotation));
            }
        }
        return Ok(accepted);
    }
    let [from, to] = [index, index + 1].map(|index| keys::outbox(OutboxPosition { index, n: 0 }));
    for row in replica.state().scan(Table::Outbox, &from, &to, usize::MAX)? {
        let acceptance = decode::<proto::Record>(&row.value)?.acceptance;
        accepted.extend(acceptance.map(|it| (it.envelope, it.annotation)));
    }
    Ok(accepted)
}

struct Reader<'a> {
    replica: &'a Replica<'a>,
    source: &'a DamagedDatabase,
    bases: BaseCache,
}

impl Reader<'_> {
    fn mail(
        &self,
        at: Locator,
        row: &proto::MessageRow,
        mut envelope: proto::Envelope,
        annotation: Bytes,
    ) -> Result<ExportedMail> {
        let problem = |what: &str| MachineError::Store(what.to_owned());
        let (all, mut held) = (std::mem::take(&mut envelope.recipients), Vec::new());
        let has_lanes = Feature::Lanes.is_enabled_at(self.replica.format);
        let (from, to) = keys::recipients(at);
        for open in self.replica.state().scan(Table::Recipient, &from, &to, usize::MAX)? {
            let key = keys::read_recipient(at.group, &open.key);
            let given = key.and_then(|(_, number)| all.get(usize::from(number)));
            let given = given.ok_or_else(|| problem("its envelope lacks a recipient"))?;
            let open: proto::RecipientRow = decode(&open.value)?;
            let first = codec::read_given_priority(given.priority)?;
            let now = Lane::from_stored(open.lane).priority();
            let is_changed = has_lanes && now != priority::effective(first, envelope.transactional);
            let priority = if is_changed { Some(now.into()) } else { given.priority };
            envelope.recipients.push(proto::Recipient {
                queue: open.queue,
                priority,
                ..given.clone()
            });
            held.push(open.held);
        }
        if held.is_empty() {
            return Err(problem("its recipients are missing"));
        }
        let body = self.body(row).ok_or_else(|| problem("its body is damaged or missing"))?;
        let envelope = envelope.encode_to_vec().into();
        let mail = ExportedMail { envelope, body, held, annotation, replica: 0, index: at.index };
        // The section has a few bytes more than the message.
        if mail.encoded_len() > MAX_MAIL_BYTES - 64 {
            return Err(problem("it is larger than 1 GiB"));
        }
        Ok(mail)
    }

    fn body(&self, row: &proto::MessageRow) -> Option<Bytes> {
        let stored = self.join(&row.body)?;
        let Some(shared) = &row.shared else { return Some(stored) };
        let cached = self.bases.expand(&stored, shared);
        cached.or_else(|| self.bases.expand_and_insert(&stored, self.join(&shared.base)?, shared))
    }

    fn join(&self, pieces: &[proto::BodyRef]) -> Option<Bytes> {
        let (group, mut joined) = (self.replica.group, Vec::new());
        for piece in pieces {
            // The copy has the bodies that were in the WAL, which are the newest.
            let recent = self.replica.database.body(group, part_of(piece)).ok()?;
            let recent = recent.filter(|bytes| bytes.len() as u64 == piece.size_bytes);
            let older = || self.source.body(group, part_of(piece), piece.size_bytes);
            joined.append(&mut recent.or_else(older)?);
        }
        Some(joined.into())
    }
}

/// An export in progress.
pub(super) struct Export<'a> {
    pub(super) sink: &'a mut dyn FnMut(ExportedMail) -> io::Result<()>,
    pub(super) summary: MailSummary,
    /// Gets one line for everything that cannot be read.
    pub(super) warn: &'a mut dyn FnMut(String),
}

fn not_written(source: io::Error) -> MachineError {
    MachineError::Io { context: "writing the export".to_owned(), source }
}
