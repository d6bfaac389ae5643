//! Decodes the new rows of a log entry into records, events of the history and cells of the table
//! of outcomes. That does not depend on the group's state, so it runs in parallel, and the results
//! keep the order of the rows.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::{Envelope, Record};
use convoy_state::codec::{self, CollectedRow};
use convoy_state::history::{self, NewEvents};
use convoy_state::model::OutboxPosition;
use convoy_state::outcomes::facts;
use convoy_state::outcomes::writer::{Batch, Writer};
use rayon::prelude::*;
use tracing::error;

/// The number of rows that one thread takes at a time. Fewer are not worth waking a thread.
const ROWS_PER_JOB: usize = 64;

/// A row, or what it has become, with its place in the outbox of a partition.
pub(super) type Placed<T> = (GroupId, OutboxPosition, T);

/// The records of an entry, by the job that has decoded them.
pub(super) struct Records(Vec<Vec<Placed<Record>>>);

impl Records {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Placed<Record>> {
        self.0.iter().flatten()
    }
}

impl Drop for Records {
    /// A record has dozens of strings, which take a good part of the time to free.
    fn drop(&mut self) {
        if self.0.len() > 1 {
            let records = std::mem::take(&mut self.0);
            rayon::spawn(move || drop(records));
        }
    }
}

/// Decodes the rows of an entry in `format`. There are no events while the history is off, and no
/// cells without `counted_at`: the time of the entry and the id of the log.
pub(super) fn decode(
    rows: &[Placed<&Bytes>],
    history: &history::Writer,
    outcomes: &Writer,
    format: u32,
    counted_at: Option<(Timestamp, u64)>,
) -> (Records, Option<NewEvents>, Vec<Batch>) {
    let jobs = rows.par_chunks(ROWS_PER_JOB).map(|rows| {
        let mut events = history.begin(format);
        let (records, mut accepted) = decode_job(rows, format, &mut events);
        accepted.retain(|mail| !outcomes.has_restored(mail));
        let rows = records.iter().map(|(_, _, record)| record);
        let batch = counted_at.map(|at| facts::of_rows(&accepted, rows, at, format));
        (records, (events, batch))
    });
    let (records, (parts, batches)): (Vec<_>, (Vec<_>, Vec<_>)) = jobs.unzip();
    let mut events = history.begin(format);
    if let Some(events) = &mut events {
        events.extend(parts.into_iter().flatten().collect());
    }
    (Records(records), events, batches.into_iter().flatten().collect())
}

/// Returns the records, and the envelopes of the accepted messages.
fn decode_job(
    rows: &[Placed<&Bytes>],
    format: u32,
    events: &mut Option<NewEvents>,
) -> (Vec<Placed<Record>>, Vec<Envelope>) {
    let (mut records, mut accepted) = (Vec::with_capacity(rows.len()), Vec::new());
    events.iter_mut().for_each(|it| it.reserve(rows.len()));
    for &(partition, at, row) in rows {
        match (codec::read_row(row), &mut *events) {
            (Ok(CollectedRow::Acceptance(message)), events) => {
                events.iter_mut().for_each(|it| it.add_acceptance(partition, at.index, &message));
                accepted.push(message.envelope);
            }
            (Ok(CollectedRow::Delay(report)), Some(events)) => events.add_delay(report),
            (Ok(CollectedRow::Delay(_)), None) => {}
            (Ok(CollectedRow::Record(mut record)), events) => {
                convoy_state::legacy::complete_reason(&mut record, format);
                events.iter_mut().for_each(|it| it.add_record(&record));
                records.push((partition, at, record));
            }
            (Err(error), _) => error!(
                "cannot decode accounting row {partition}:{}.{}, skipping it: {error}",
                at.index, at.n
            ),
        }
    }
    (records, accepted)
}
