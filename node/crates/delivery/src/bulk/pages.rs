//! Reads the rows of a queue that are due within a range of time, page by page.
//!
//! A page can only begin at a due time. The rows with the last due time of a full page are
//! therefore left for the next page, and a page whose rows all have one due time is read again at
//! twice the size.

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, QueueName};
use convoy_state::model::Due;

use crate::store::QueueStore;

pub(crate) const PAGE_ROWS: usize = 512;
/// Maximum page size, reached only when many recipients have the same due time.
const PAGE_ROWS_MAX: usize = 1 << 16;

/// The pages of one queue in one partition.
pub(crate) struct Pages {
    queue: QueueName,
    group: GroupId,
    /// The due time at which the next page begins; `None` after the last page.
    pub(crate) from: Option<Timestamp>,
    until: Timestamp,
}

impl Pages {
    pub(crate) fn new(
        queue: &QueueName,
        group: GroupId,
        from: Timestamp,
        until: Timestamp,
    ) -> Self {
        Self { queue: queue.clone(), group, from: Some(from), until }
    }

    /// The next page, which may be empty if it is the last. `None` also if the node is stopping.
    pub(crate) async fn next(&mut self, store: &QueueStore) -> Option<Vec<Due>> {
        let (from, mut limit) = (self.from.filter(|_| !store.is_stopping())?, PAGE_ROWS);
        loop {
            let mut rows =
                store.source.due(self.group, self.queue.clone(), from, self.until, limit).await;
            let last = rows.last().filter(|_| rows.len() >= limit);
            let next = last.map(|last| next_page(from, last.at, limit));
            self.from = next.map(|(from, _)| from);
            match next {
                Some((start, larger)) if start == from => limit = larger,
                _ => {
                    rows.retain(|row| self.from.is_none_or(|start| row.at < start));
                    return Some(rows);
                }
            }
        }
    }
}

/// The start and size of the page after a full one whose last row is due at `last`.
pub(crate) fn next_page(from: Timestamp, last: Timestamp, limit: usize) -> (Timestamp, usize) {
    if last > from {
        return (last, PAGE_ROWS);
    }
    if limit < PAGE_ROWS_MAX { (from, limit * 2) } else { (Timestamp(from.0 + 1), PAGE_ROWS) }
}

/// The rows of each message. An archive copy has a lane of its own, and does not share its
/// message's schedule.
pub(crate) fn messages(rows: &[Due]) -> impl Iterator<Item = &[Due]> {
    rows.chunk_by(|a, b| (a.locator, &a.lane) == (b.locator, &b.lane))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paging_gets_past_many_rows_with_the_same_due_time() {
        let (one, two) = (Timestamp(1), Timestamp(2));
        assert_eq!(next_page(one, two, 512), (two, 512));
        assert_eq!(next_page(one, two, 4096), (two, 512));
        assert_eq!(next_page(one, one, 512), (one, 1024));
        assert_eq!(next_page(one, one, PAGE_ROWS_MAX), (two, 512));
    }
}
