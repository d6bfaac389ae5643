//! Log size tracking: estimates how much disk space the entries of a log use.

use std::collections::VecDeque;
use std::ops::Range;

use convoy_base::id::GroupId;
use convoy_proto::storage as proto;

use super::database::{Database, Family, decode};
use super::{StoreError, keys};

/// The number of entries between two marks (recorded running totals).
const STEP: u64 = 16;
/// The number of records sampled at startup to estimate the size of the existing log.
const SAMPLES: u64 = 64;

/// The size of a log. To save memory, a running total is recorded only every few entries.
#[derive(Default)]
pub(super) struct LogSize {
    /// Each mark holds the total size of the entries before its `index`, counted from an arbitrary
    /// origin.
    marks: VecDeque<Mark>,
    bytes: u64,
}

struct Mark {
    index: u64,
    bytes: u64,
}

impl LogSize {
    /// Estimates the size of the entries of `range` by sampling. This function blocks.
    pub(super) fn estimate(
        group: GroupId,
        database: &Database,
        range: Range<u64>,
    ) -> Result<Self, StoreError> {
        let mut weight = Self::default();
        let count = range.end.saturating_sub(range.start);
        let (mut samples, mut sum) = (0, 0);
        for number in 0..SAMPLES.min(count) {
            let index = range.start + number * count / SAMPLES.min(count);
            if let Some(record) = database.get(Family::Log, &keys::log(group, index))? {
                samples += 1;
                sum += record.len() as u64 + body_bytes(&decode(&record)?);
            }
        }
        let average = sum.checked_div(samples).unwrap_or(0);
        for index in range {
            weight.add(index, average);
        }
        Ok(weight)
    }

    /// Counts an entry.
    pub(super) fn add(&mut self, index: u64, bytes: u64) {
        // After a truncation the same indexes are appended again.
        while self.marks.back().is_some_and(|mark| mark.index > index) {
            self.marks.pop_back();
        }
        if self.marks.back().is_none_or(|mark| mark.index + STEP <= index) {
            self.marks.push_back(Mark { index, bytes: self.bytes });
        }
        self.bytes += bytes;
    }

    /// Forgets entries up to `upto`.
    pub(super) fn purge(&mut self, upto: u64) {
        while self.marks.get(1).is_some_and(|mark| mark.index <= upto + 1) {
            self.marks.pop_front();
        }
    }

    /// The total size of all entries.
    pub(super) fn total(&self) -> u64 {
        self.marks.front().map_or(0, |mark| self.bytes - mark.bytes)
    }

    /// The last entry to purge so that about `limit_bytes` remain; `None` if the log is already
    /// within the limit.
    pub(super) fn beyond(&self, limit_bytes: u64) -> Option<u64> {
        let kept = |mark: &Mark| self.bytes - mark.bytes;
        if self.marks.front().is_none_or(|mark| kept(mark) <= limit_bytes) {
            return None;
        }
        let first_kept = self.marks.iter().find(|mark| kept(mark) <= limit_bytes);
        let first_kept = first_kept.or_else(|| self.marks.back())?;
        first_kept.index.checked_sub(1)
    }
}

fn body_bytes(record: &proto::LogRecord) -> u64 {
    use proto::log_record::Payload;
    match &record.payload {
        Some(Payload::Normal(normal)) => normal.bodies.iter().map(|b| b.size_bytes).sum(),
        Some(Payload::Blank(_) | Payload::Membership(_)) | None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_entries_are_beyond_the_limit() {
        let mut weight = LogSize::default();
        for index in 1..=10 * STEP {
            weight.add(index, 10);
        }
        let check = |weight: &LogSize, limit, expected| {
            assert_eq!(weight.beyond(limit), expected, "{limit}");
        };
        check(&weight, 10 * 10 * STEP, None);
        check(&weight, 9 * 10 * STEP, Some(STEP));
        check(&weight, 5 * 10 * STEP, Some(5 * STEP));
        // The entries after the last mark are never purged.
        check(&weight, 0, Some(9 * STEP));
        weight.purge(5 * STEP);
        check(&weight, 5 * 10 * STEP, None);
        check(&weight, 4 * 10 * STEP, Some(6 * STEP));
    }
}
