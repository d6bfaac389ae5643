//! The count of a partition's open recipients per queue and job, with which the index is rebuilt.
//!
//! The count reads one page of rows at a time, between entries, so the partition is usable however
//! long its queue is. Every recipient enters the index exactly once. A row that the count has yet
//! to read is added as the count finds it, and changes to it until then are ignored. All other
//! rows, including those of new messages, are tracked through the effects of entries.

use std::collections::HashMap;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, QueueName};
use convoy_proto::storage as proto;
use prost::Message;

use super::index::{GroupStats, TenantJob, open};
use super::keys;
use crate::codec;
use crate::machine::{MachineError, Row, Table, View};
use crate::model::QueueStats;

/// The number of rows per page. An entry may have to wait for a page, a few milliseconds. Tests use
/// tiny pages, so that their entries meet the count at every position.
pub(crate) const PAGE: usize = if cfg!(test) { 3 } else { 4096 };

/// The range of recipient rows that the count has yet to read.
pub(crate) struct Uncounted {
    /// The first key of the range.
    from: Vec<u8>,
    /// The range ends before the messages of this log entry.
    before: u64,
}

impl Uncounted {
    /// All rows.
    pub(crate) const fn all() -> Self {
        Self { from: Vec::new(), before: u64::MAX }
    }

    /// Excludes the messages of entry `index` and of later entries, so that new mail cannot prolong
    /// the count.
    pub(crate) fn end_before(&mut self, index: u64) {
        self.before = self.before.min(index);
    }

    /// Whether the count has yet to read this recipient.
    pub(crate) fn contains(&self, at: Locator, number: u16) -> bool {
        at.index < self.before && keys::recipient(at, number) >= self.from
    }

    /// Reads the next page. Returns its statistics, and the range that is left, if any.
    pub(crate) fn next_page(
        self,
        view: &dyn View,
    ) -> Result<(GroupStats, Option<Self>), MachineError> {
        let end = keys::messages_from(self.before);
        let rows = view.scan(Table::Recipient, &self.from, &end, PAGE)?;
        let after = |last: &Row| Self { from: [last.key.as_slice(), &[0]].concat(), ..self };
        let left = rows.get(PAGE - 1).map(after);
        let mut page = StatsBuilder::default();
        for row in &rows {
            page.add(&row.value)?;
        }
        Ok((page.figures()?, left))
    }
}

/// Accumulates the statistics of a page. Names stay encoded, so that each is decoded only once.
#[derive(Default)]
struct StatsBuilder {
    queues: HashMap<Bytes, QueueStats>,
    held: HashMap<Bytes, u64>,
    /// By tenant and id.
    jobs: HashMap<(Bytes, Bytes), QueueStats>,
}

impl StatsBuilder {
    fn add(&mut self, row: &[u8]) -> Result<(), MachineError> {
        let row = proto::RecipientFigures::decode(row).map_err(unreadable)?;
        let due = (!row.held).then_some(Timestamp(row.due));
        if row.held {
            *self.held.entry(row.queue.clone()).or_default() += 1;
        }
        open(&mut self.queues, row.queue, row.size_bytes, due);
        if !row.job.is_empty() {
            open(&mut self.jobs, (row.tenant, row.job), row.size_bytes, due);
        }
        Ok(())
    }

    fn figures(self) -> Result<GroupStats, MachineError> {
        let text = |name: Bytes| String::from_utf8(name.into()).map_err(unreadable);
        let job = |((tenant, id), figures): ((Bytes, Bytes), _)| {
            Ok((TenantJob { tenant: text(tenant)?, id: text(id)? }, figures))
        };
        Ok(GroupStats {
            queues: by_name(self.queues)?,
            held: by_name(self.held)?,
            jobs: self.jobs.into_iter().map(job).collect::<Result<_, MachineError>>()?,
        })
    }
}

fn by_name<T>(encoded: HashMap<Bytes, T>) -> Result<HashMap<QueueName, T>, MachineError> {
    let decode = |(name, value): (Bytes, T)| {
        let name = proto::QueueName::decode(name).map_err(unreadable)?;
        Ok((codec::read_queue_name(Some(name))?, value))
    };
    encoded.into_iter().map(decode).collect()
}

fn unreadable(error: impl std::fmt::Display) -> MachineError {
    MachineError::Inconsistent(format!("malformed recipient row: {error}"))
}
