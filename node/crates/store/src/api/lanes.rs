//! The lanes of a queue in the store. The read queries block, and run on a reader thread.

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_message::Envelope;
use convoy_state::lane::{DueLanes, Lane, LaneRead};
use convoy_state::machine::{MachineError, Row, Table};
use convoy_state::model::{BatchDelay, Due, DueCursor};
use convoy_state::partition::keys::{self, DueRange};

use super::reads::StateReader;
use crate::queue::Queue;

type Result<T> = std::result::Result<T, MachineError>;

/// If this many recipients are due in a period, its lanes are found by seeking instead of by
/// reading the recipients.
const LISTED_ROWS: usize = if cfg!(test) { 8 } else { 2048 };
const END_OF_TIME: Timestamp = Timestamp(u64::MAX);

impl Queue {
    /// A new message that will queue up behind a signing backlog loses nothing by waiting.
    pub(crate) fn wait_of(&self, envelope: &Envelope) -> BatchDelay {
        if self.joins_signing_backlog(envelope) { BatchDelay::Long } else { BatchDelay::No }
    }

    pub(crate) fn joins_signing_backlog(&self, envelope: &Envelope) -> bool {
        if self.signing_backlogs.lock().is_empty() {
            return false;
        }
        let (format, is_transactional) = (self.format(), envelope.transactional);
        let [tenant, job] = [&envelope.tenant, &envelope.job].map(|it| it.as_deref().unwrap_or(""));
        envelope.recipients.iter().all(|recipient| {
            let lane =
                Lane::of_new_recipient(format, recipient.priority, is_transactional, tenant, job);
            self.signing_backlogs.lock().contains(&lane)
        })
    }
}

impl StateReader<'_> {
    /// The recipients in a range that are due from `from` to `to`, both included.
    pub(crate) fn due_in(
        &self,
        range: &DueRange,
        from: impl Into<DueCursor>,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<Due>> {
        self.due_rows(&range.start(from.into()), &range.after(to), limit)
    }

    fn due_rows(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Due>> {
        let malformed = || MachineError::Inconsistent("malformed key of a due time".to_owned());
        let read = |row: &Row| keys::read_due(self.group, &row.key).ok_or_else(malformed);
        self.rows(Table::Due, from, to, limit)?.iter().map(read).collect()
    }

    /// The earliest due time in a range that is `from` or later.
    pub(crate) fn first_due(&self, range: &DueRange, from: Timestamp) -> Result<Option<Timestamp>> {
        Ok(self.due_in(range, from, END_OF_TIME, 1)?.first().map(|row| row.at))
    }

    /// The earliest due time in a range that is after `now`.
    pub(crate) fn due_after(&self, range: &DueRange, now: Timestamp) -> Result<Option<Timestamp>> {
        now.0.checked_add(1).map_or(Ok(None), |next| self.first_due(range, Timestamp(next)))
    }

    /// The lanes with recipients that are due from `from` to `now`, both included.
    pub(crate) fn due_lanes(
        &self,
        queue: &QueueName,
        from: Timestamp,
        now: Timestamp,
    ) -> Result<DueLanes> {
        let all = DueRange::other_lanes(queue);
        let Some(first) = self.first_due(&all, from)? else { return Ok(DueLanes::default()) };
        if first > now {
            return Ok(DueLanes { lanes: Vec::new(), later: Some(first) });
        }
        let rows = self.due_in(&all, first, now, LISTED_ROWS)?;
        let lanes = if rows.len() < LISTED_ROWS {
            // In reverse, so that the earliest time of each lane is kept.
            let mut earliest = BTreeMap::new();
            earliest.extend(rows.into_iter().rev().map(|row| (row.lane, row.at)));
            earliest.into_iter().collect()
        } else {
            self.seek_lanes(queue, first, now)?
        };
        Ok(DueLanes { lanes, later: self.due_after(&all, now)? })
    }

    /// Finds the same lanes with at most two seeks for each lane of the queue.
    fn seek_lanes(
        &self,
        queue: &QueueName,
        from: Timestamp,
        now: Timestamp,
    ) -> Result<Vec<(Lane, Timestamp)>> {
        let (mut start, end) = keys::lanes(queue);
        let mut lanes = Vec::new();
        while let Some(head) = self.due_rows(&start, &end, 1)?.pop() {
            let range = DueRange::lane(queue, &head.lane);
            let first = if head.at < from { self.first_due(&range, from)? } else { Some(head.at) };
            lanes.extend(first.filter(|at| *at <= now).map(|at| (head.lane, at)));
            start = range.after(END_OF_TIME);
        }
        Ok(lanes)
    }

    /// One page of a lane and, if the page is not full, the lane's next due time after `now`.
    pub(crate) fn lane_page(
        &self,
        queue: &QueueName,
        read: &LaneRead,
        now: Timestamp,
    ) -> Result<(Vec<Due>, Option<Timestamp>)> {
        let range = DueRange::lane(queue, &read.lane);
        let mut rows = self.due_in(&range, read.from, END_OF_TIME, read.limit)?;
        let due = rows.partition_point(|row| row.at <= now);
        let later = rows.get(due).map(|row| row.at);
        rows.truncate(due);
        Ok((rows, later))
    }
}
