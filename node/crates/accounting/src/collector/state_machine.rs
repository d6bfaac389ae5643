//! The state machine of the accounting group. It uses the group's state to decide which rows are
//! new, and passes them to the file writer.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::Record;
use convoy_proto::outcomes::InconclusiveSums;
use convoy_state::erasure;
use convoy_state::history::{self, LAYOUT_KEY};
use convoy_state::legacy::Feature;
use convoy_state::machine::{
    Changes, CommandResult, CommittedEntry, Files, LiveBodies, MachineError, StateMachine, Table,
    View, no_bodies,
};
use convoy_state::outcomes::{self, facts, inconclusive};
use prost::Message as _;

use super::decode::{Placed, Records, decode};
use super::event_stream::EventStream;
use super::pipe_queues::PipeQueues;
use super::status::{AppliedState, RetryUntilStopped, SharedState};
use crate::files::disk::{Disk, SystemDisk};
use crate::files::writer::{FileWriter, Job};
use crate::model::{AccountingDirs, Marks};
use crate::wire;

const LOG_ID_KEY: &[u8] = b"founding";
const MARK_PREFIX: &[u8] = b"mark/";
const MARKS_END: &[u8] = b"mark0";
/// Maximum number of high-water marks to read from the store. There is one mark per partition, and
/// no cluster has this many partitions.
const MARKS_MAX: usize = 1 << 16;

/// The state machine of [`GroupId::ACCOUNTING`].
pub struct CollectorMachine(CollectorCore<SystemDisk>);

impl CollectorMachine {
    pub(crate) fn new(dirs: AccountingDirs, shared: Arc<SharedState>) -> Self {
        let retry_policy = Box::new(RetryUntilStopped(Arc::clone(&shared)));
        Self(CollectorCore::new(FileWriter::new(SystemDisk, dirs, retry_policy), shared))
    }
}

impl StateMachine for CollectorMachine {
    fn opened(&mut self, view: &dyn View) -> Result<(), MachineError> {
        self.0.opened(view)
    }

    fn apply(
        &mut self,
        entry: &CommittedEntry,
        changes: &mut dyn Changes,
    ) -> Result<Vec<CommandResult>, MachineError> {
        self.0.apply(entry, changes)
    }

    fn may_wait(&self) -> bool {
        true
    }

    fn settle(&mut self) -> Result<(), MachineError> {
        self.0.sync()
    }

    fn written(&mut self) -> Result<(), MachineError> {
        self.0.written();
        Ok(())
    }

    fn live_bodies(&self) -> LiveBodies {
        // Entries of this group have no message bodies.
        no_bodies
    }

    fn files(&self) -> Option<Arc<dyn Files>> {
        Some(self.0.files())
    }

    fn install_files(&mut self) -> Result<(), MachineError> {
        self.0.install_files()
    }
}

/// The state machine's implementation, generic over the file system.
pub(crate) struct CollectorCore<D: Disk> {
    writer: FileWriter<D>,
    shared: Arc<SharedState>,
    log_id: Option<u64>,
    layout: Arc<wire::Layout>,
    marks: Marks,
    events: EventStream,
    history: history::Writer,
    outcomes: outcomes::writer::Writer,
    pipes: PipeQueues,
}

impl<D: Disk> CollectorCore<D> {
    pub(crate) fn new(writer: FileWriter<D>, shared: Arc<SharedState>) -> Self {
        Self {
            writer: writer.reporting_to(Arc::clone(&shared.integrity)),
            shared,
            log_id: None,
            layout: Arc::default(),
            marks: Marks::new(),
            events: EventStream::default(),
            history: history::Writer::default(),
            outcomes: outcomes::writer::Writer::default(),
            pipes: PipeQueues::default(),
        }
    }

    pub(crate) fn opened(&mut self, view: &dyn View) -> Result<(), MachineError> {
        self.log_id = match view.get(Table::State, LOG_ID_KEY)? {
            None => None,
            Some(bytes) => Some(u64::from_be_bytes(fixed(&bytes)?)),
        };
        self.marks = read_marks(view)?;
        self.shared.breakers.lock().clear();
        let layout = view.get(Table::State, LAYOUT_KEY)?.unwrap_or_default();
        self.layout = Arc::new(wire::Layout::decode(layout.as_slice()).map_err(decode_error)?);
        self.pipes = PipeQueues::open(view, &self.layout)?;
        self.events = EventStream::open(view, &self.layout)?;
        self.history = history::Writer::open(view, self.layout.history.clone())?;
        self.outcomes = outcomes::writer::Writer::open(view)?;
        self.writer.open(self.log_id, &self.layout, &self.marks)?;
        self.written();
        Ok(())
    }

    pub(crate) fn files(&self) -> Arc<dyn Files> {
        Arc::new(self.writer.snapshot_files())
    }

    pub(crate) fn install_files(&mut self) -> Result<(), MachineError> {
        self.writer.install()
    }

    pub(crate) fn sync(&mut self) -> Result<(), MachineError> {
        self.writer.sync()
    }

    pub(crate) fn apply(
        &mut self,
        committed: &CommittedEntry,
        changes: &mut dyn Changes,
    ) -> Result<Vec<CommandResult>, MachineError> {
        let mut entry = wire::Entry::decode(committed.payload.clone()).map_err(decode_error)?;
        if let Some(command) = &entry.erase {
            erasure::apply(command, changes)?;
            // The size of the stream has changed.
            self.events = EventStream::open(changes, &self.layout)?;
            return Ok(Vec::new());
        }
        if let Some(page) = &entry.outcomes {
            self.outcomes.restore(page, (Timestamp(entry.now_ms), committed.format), changes)?;
            return Ok(Vec::new());
        }
        let ran_without_table = self.log_id.is_some() && self.outcomes.due().is_none();
        let log_id = *self.log_id.get_or_insert_with(|| {
            changes.put(Table::State, LOG_ID_KEY, &entry.founding.to_be_bytes());
            entry.founding
        });
        let layout = entry.layout.take();
        if let Some(layout) = &layout {
            changes.put(Table::State, LAYOUT_KEY, &layout.encode_to_vec());
            self.layout = Arc::new(layout.clone());
            self.pipes.set_layout(layout);
            self.events.set_layout(layout, changes);
            self.history.set(layout.history.clone(), changes);
        }
        self.writer.prepare_entry(&entry, log_id, committed.index, &self.marks);
        let (mut accepted, now) = (Vec::new(), Timestamp(entry.now_ms));
        for batch in &entry.batches {
            self.accept_batch(batch, &mut accepted, changes);
        }
        let (sums, at) = (&entry.inconclusive, (now, log_id));
        let records = self.store_events(&accepted, sums, committed.format, at, changes)?;
        if ran_without_table && self.layout.history.is_none() {
            self.outcomes.mark_uncounted(now, changes);
        }
        for (_, _, record) in records.iter().filter(|(_, _, record)| record.signal.is_some()) {
            self.shared.breakers.lock().count(record, now);
        }
        let logged = || records.iter().filter(|(_, _, record)| !record.is_unlogged);
        self.events.apply((log_id, &entry), logged().map(|(_, _, row)| row), changes)?;
        self.pipes.apply(
            (committed.index, &entry),
            &self.layout,
            logged().map(|(_, _, row)| row),
            changes,
        )?;
        // Only the files can be ahead of the state, and they may differ in that between replicas.
        let rows =
            logged().filter(|(partition, at, row)| !self.writer.has_row(*partition, *at, row));
        let rows: Vec<&Record> = rows.map(|(_, _, row)| row).collect();
        self.writer.apply(&Job {
            index: committed.index,
            now,
            utc_offset_s: entry.utc_offset_s,
            log_id,
            layout: layout.as_ref(),
            rotate: entry.rotate.as_ref(),
            posted: &entry.posted,
            rows: &rows,
            marks: &self.marks,
        })?;
        Ok(Vec::new())
    }

    /// Decodes the new rows of an entry, and adds them to the history and, with the entry's `sums`,
    /// to the table of outcomes.
    fn store_events(
        &mut self,
        rows: &[Placed<&Bytes>],
        sums: &[InconclusiveSums],
        format: u32,
        at: (Timestamp, u64),
        changes: &mut dyn Changes,
    ) -> Result<Records, MachineError> {
        let has_table = Feature::OutcomeTable.is_enabled_at(format);
        let (records, events, mut batches) =
            decode(rows, &self.history, &self.outcomes, format, has_table.then_some(at));
        let late = match events {
            Some(events) => self.history.append(events, at, changes)?,
            None => Vec::new(),
        };
        if has_table {
            let all = records.iter().map(|(_, _, record)| record);
            batches.push(facts::of_late(all, &late, at, changes)?);
            for sums in sums {
                batches.push(inconclusive::cells(sums, at, changes)?);
            }
            self.outcomes.append(
                batches,
                self.layout.outcome_days,
                (at.0, at.1, format),
                changes,
            )?;
        }
        Ok(records)
    }

    /// Appends the new rows of a batch to `rows`. A batch that starts beyond its
    /// partition's high-water mark would leave a gap in the rows, so it is ignored entirely and the
    /// sender resends from the mark.
    fn accept_batch<'a>(
        &mut self,
        batch: &'a wire::Batch,
        rows: &mut Vec<Placed<&'a Bytes>>,
        changes: &mut dyn Changes,
    ) {
        let partition = wire::partition(batch.partition);
        let before = self.marks.get(&partition).copied().unwrap_or_default();
        if wire::position(batch.previous) > before {
            return;
        }
        let mut mark = before;
        for row in &batch.rows {
            let at = wire::position(row.position);
            if at <= mark {
                continue;
            }
            mark = at;
            rows.push((partition, at, &row.record));
        }
        if mark > before {
            self.marks.insert(partition, mark);
            changes.put(
                Table::State,
                &mark_key(partition),
                &wire::position_of(mark).encode_to_vec(),
            );
        }
    }

    pub(crate) fn written(&mut self) {
        let due = [self.events.due(), self.history.due(), self.outcomes.due()];
        self.shared.publish(AppliedState {
            log_id: self.log_id,
            applied: self.writer.applied(),
            now: self.writer.now(),
            layout: Arc::clone(&self.layout),
            marks: self.marks.clone(),
            rotations: self.writer.rotations(),
            files: self.writer.file_stats(),
            expiry_due: due.into_iter().flatten().min(),
        });
        self.pipes.publish(&self.shared.pipe_queues);
    }
}

fn mark_key(partition: GroupId) -> Vec<u8> {
    [MARK_PREFIX, &partition.0.to_be_bytes()].concat()
}

fn read_marks(view: &dyn View) -> Result<Marks, MachineError> {
    let mut marks = Marks::new();
    for row in view.scan(Table::State, MARK_PREFIX, MARKS_END, MARKS_MAX)? {
        let number = u32::from_be_bytes(fixed(&row.key[MARK_PREFIX.len()..])?);
        let position = wire::Position::decode(row.value.as_slice()).map_err(decode_error)?;
        marks.insert(wire::partition(number), wire::position(Some(position)));
    }
    Ok(marks)
}

fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], MachineError> {
    bytes
        .try_into()
        .map_err(|_| MachineError::Inconsistent("a stored number has the wrong length".into()))
}

fn decode_error(error: prost::DecodeError) -> MachineError {
    MachineError::Inconsistent(format!("cannot decode an accounting entry: {error}"))
}

#[cfg(test)]
mod tests;
