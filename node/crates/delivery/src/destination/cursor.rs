//! The read cursor of a lane: one position per partition, so that rows are not read twice and
//! memory use does not grow with the queue.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_state::lane::Lane;
use convoy_state::model::{Due, DueCursor};

use crate::messages::Batch;
use crate::store::claims::{ClaimOwner, Claims, Key};

/// Number of rows requested per page.
pub(super) const PAGE_ROWS: usize = 128;
/// Maximum number of extra rows requested so that all recipients of one message fit in a page.
const EXTRA_ROWS_MAX: usize = 4096;
/// Maximum number of recipients of paused jobs that are remembered after the cursor has passed
/// them. Remembering them lets reads skip them again when the cursor moves back to an earlier row
/// that is still due.
const PAUSED_MAX: usize = 4096;

#[derive(Debug, Default)]
struct Cursor {
    /// The read position. All earlier rows have been handed out, and possibly some recipients of
    /// the message at this position.
    from: DueCursor,
    /// The last row that was handed out. A new-mail notification for this row or an earlier one may
    /// be stale, because a page read may already have returned the row.
    seen: DueCursor,
    /// Recipients of paused jobs that are due at the time of `from` or later. Reads skip them.
    paused: HashMap<Key, Timestamp>,
    /// When the partition next has rows to read.
    more: Option<Timestamp>,
    /// Extra rows to request, because the last page held only one message and not all of its
    /// recipients.
    extra: usize,
    /// The earliest position of any work added since the last page was requested. That page may
    /// have been read before the work arrived, and so may not contain it.
    noted: Option<DueCursor>,
}

/// A request for one page of a queue's due rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DuePageRequest {
    pub(crate) group: GroupId,
    pub(crate) from: DueCursor,
    pub(crate) limit: usize,
}

/// One page of due rows, as returned by the store.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    /// The request that produced this page.
    pub(crate) request: DuePageRequest,
    /// The Raft term in which this node leads the partition, or `None` if it may not send.
    pub(crate) term: Option<u64>,
    /// The rows, in due order.
    pub(crate) rows: Vec<Due>,
    /// If the page is not full, the due time of the earliest row that is not yet due.
    pub(crate) later: Option<Timestamp>,
}

impl Page {
    fn is_full(&self) -> bool {
        self.rows.len() >= self.request.limit
    }
}

/// Reads one lane of a queue, with a cursor for each partition in which it has work.
#[derive(Debug)]
pub(crate) struct QueueReader {
    claims: Arc<Claims>,
    holder: ClaimOwner,
    /// Boxed, because a map allocates room for several values and a queue may have many lanes.
    cursors: BTreeMap<GroupId, Box<Cursor>>,
    /// For each partition, the earliest due time of rows that were skipped because another owner
    /// had claimed them. The reader is not notified when such a claim ends.
    foreign_claims: BTreeMap<GroupId, Timestamp>,
}

impl QueueReader {
    pub(crate) fn new(claims: Arc<Claims>) -> Self {
        let holder = claims.new_owner();
        let (cursors, foreign_claims) = (BTreeMap::new(), BTreeMap::new());
        Self { claims, holder, cursors, foreign_claims }
    }

    /// Creates a reader for another lane of the same queue.
    pub(crate) fn for_lane(&self, lane: &Lane) -> Self {
        let (claims, holder) = (Arc::clone(&self.claims), self.holder.of_lane(lane));
        Self { claims, holder, cursors: BTreeMap::new(), foreign_claims: BTreeMap::new() }
    }

    /// Records new work, given either as a due time or as the position of a message that is still
    /// due.
    pub(crate) fn add_work(&mut self, group: GroupId, work: impl Into<DueCursor>) {
        let work = work.into();
        let cursor = self.cursors.entry(group).or_insert_with(|| Box::new(Cursor::new(work)));
        cursor.from = cursor.from.min(work);
        cursor.add_work(work);
    }

    /// Restarts reading from the beginning, to pick up unfinished and paused recipients again.
    pub(crate) fn rewind(&mut self) {
        self.foreign_claims.clear();
        for cursor in self.cursors.values_mut() {
            cursor.from = DueCursor::default();
            cursor.paused.clear();
            cursor.add_work(DueCursor::default());
        }
    }

    /// Remembers recipients that are due but paused, so that reads skip them.
    pub(crate) fn skip_paused(&mut self, group: GroupId, due: Timestamp, keys: &[Key]) {
        let Some(cursor) = self.cursors.get_mut(&group) else { return };
        if due >= cursor.from.at {
            cursor.paused.extend(keys.iter().map(|key| (*key, due)));
        }
    }

    /// The page requests for all partitions that have rows due. `rows` should allow for the
    /// recipients that have been handed out but are still in the store.
    pub(crate) fn requests(&mut self, now: Timestamp, rows: usize) -> Vec<DuePageRequest> {
        let mut requests = Vec::new();
        for (group, cursor) in &mut self.cursors {
            if cursor.more.is_some_and(|at| at <= now) {
                cursor.noted = None;
                let limit = rows + cursor.extra + cursor.paused_ahead();
                requests.push(DuePageRequest { group: *group, from: cursor.from, limit });
            }
        }
        requests
    }

    /// Claims the unclaimed rows of a page and splits them into batches of at most `batch_max`. A
    /// message whose recipients continue past the page is left for the next page.
    pub(crate) fn take(&mut self, page: &Page, batch_max: usize) -> Vec<Batch> {
        let Some(cursor) = self.cursors.get_mut(&page.request.group) else { return Vec::new() };
        let Some(term) = page.term else {
            // This node was not the partition's leader when the page was read. If work was added
            // during the read, the node has become leader again, so keep the cursor; otherwise
            // remove it.
            match cursor.noted.take() {
                Some(work) => cursor.more = Some(work.at),
                None => _ = self.cursors.remove(&page.request.group),
            }
            return Vec::new();
        };
        // Work added during the read has moved the cursor back before the start of this page, so
        // discard the page.
        if cursor.from.at < page.request.from.at {
            return Vec::new();
        }
        let wanted: Vec<_> = page
            .rows
            .iter()
            .filter(|row| !cursor.paused.contains_key(&(row.locator, row.recipient)))
            .collect();
        let (whole, part) = wanted.split_at(wanted.len() - unfinished(page, &wanted, batch_max));
        let mut taken = ClaimedRows::default();
        taken.claim((&self.claims, self.holder), term, whole, batch_max);
        if taken.batches.is_empty() && !part.is_empty() {
            if cursor.extra == 0 {
                cursor.extra = batch_max.clamp(1, EXTRA_ROWS_MAX);
                return Vec::new();
            }
            taken.claim((&self.claims, self.holder), term, part, batch_max);
        }
        if let Some(due) = taken.foreign_claims {
            let first = self.foreign_claims.entry(page.request.group).or_insert(due);
            *first = due.min(*first);
        }
        cursor.extra = 0;
        cursor.advance(page, taken.batches.is_empty());
        taken.batches
    }

    /// Claims newly arrived recipients as if they were a page. Returns `None` if earlier rows must
    /// be read first or another owner has claimed one of them; the caller must then record them
    /// with `add_work`.
    pub(crate) fn claim_arrivals(
        &mut self,
        group: GroupId,
        term: u64,
        rows: &[Due],
        now: Timestamp,
        batch_max: usize,
    ) -> Option<Vec<Batch>> {
        let places = || rows.iter().map(DueCursor::from);
        let (first, last) = (places().min()?, places().max()?);
        if last.at > now || self.next().is_some_and(|at| at <= now) {
            return None;
        }
        let cursor =
            self.cursors.entry(group).or_insert_with(|| Box::new(Cursor::new(last.at.into())));
        if first <= cursor.seen {
            return None;
        }
        let rows: Vec<&Due> = rows.iter().collect();
        let mut taken = ClaimedRows::default();
        taken.claim((&self.claims, self.holder), term, &rows, batch_max);
        if taken.foreign_claims.is_some() {
            // The task that moved these recipients into this queue still holds its claim. It will
            // release the claim shortly, but without notifying this reader.
            return None;
        }
        cursor.seen = last;
        cursor.move_to(cursor.from.max(last.at.into()));
        Some(taken.batches)
    }

    /// Whether any rows were skipped because another owner had claimed them.
    pub(crate) fn has_foreign_claims(&self) -> bool {
        !self.foreign_claims.is_empty()
    }

    /// Schedules the rows that another owner had claimed to be read again.
    pub(crate) fn reread_claimed(&mut self) {
        for (group, due) in std::mem::take(&mut self.foreign_claims) {
            self.add_work(group, due);
        }
    }

    /// The earliest time at which there is more to read.
    pub(crate) fn next(&self) -> Option<Timestamp> {
        self.cursors.values().filter_map(|cursor| cursor.more).min()
    }

    /// Per partition, the earliest time at which there is more to read.
    pub(crate) fn due_times(&self) -> BTreeMap<GroupId, Timestamp> {
        self.cursors.iter().filter_map(|(group, cursor)| Some((*group, cursor.more?))).collect()
    }
}

/// The number of rows at the end of a full page to leave for the next page. These are recipients of
/// the page's last message, which may continue on the next page, that are too few to fill a batch.
fn unfinished(page: &Page, wanted: &[&Due], batch_max: usize) -> usize {
    let Some(last) = page.rows.last().filter(|_| page.is_full()) else { return 0 };
    let same = |row: &&&Due| (row.locator, row.at) == (last.locator, last.at);
    wanted.iter().rev().take_while(same).count() % batch_max.max(1)
}

/// The result of claiming a set of rows.
#[derive(Default)]
struct ClaimedRows {
    batches: Vec<Batch>,
    /// The due time of the first row that another owner had claimed.
    foreign_claims: Option<Timestamp>,
}

impl ClaimedRows {
    /// Claims rows, grouping them by message into batches of at most `batch_max`.
    fn claim(
        &mut self,
        (claims, holder): (&Arc<Claims>, ClaimOwner),
        term: u64,
        rows: &[&Due],
        batch_max: usize,
    ) {
        for same in rows.chunk_by(|a, b| (a.locator, a.at) == (b.locator, b.at)) {
            for part in same.chunks(batch_max.max(1)) {
                let (locator, due) = (part[0].locator, part[0].at);
                let recipients = part.iter().map(|row| row.recipient);
                let (claim, foreign_claims) = claims.take_for(holder, locator, recipients);
                if foreign_claims {
                    self.foreign_claims =
                        Some(self.foreign_claims.map_or(due, |first| first.min(due)));
                }
                let batch =
                    |claim| Batch { lane: part[0].lane.clone(), ..Batch::new(term, due, claim) };
                self.batches.extend(claim.map(batch));
            }
        }
    }
}

const fn start_of((message, _): &Key, due: Timestamp) -> DueCursor {
    DueCursor { at: due, message: Some(*message) }
}

impl Cursor {
    fn new(from: DueCursor) -> Self {
        Self { from, ..Self::default() }
    }

    /// How many paused recipients lie at or after the cursor and will appear in the next pages.
    fn paused_ahead(&self) -> usize {
        self.paused.iter().filter(|(key, due)| start_of(key, **due) >= self.from).count()
    }

    /// Moves the cursor to `to`, and drops paused recipients behind it that need not be remembered.
    fn move_to(&mut self, to: DueCursor) {
        self.from = to;
        let known = if self.paused.len() > PAUSED_MAX { to } else { to.at.into() };
        self.paused.retain(|key, due| start_of(key, *due) >= known);
    }

    fn add_work(&mut self, work: DueCursor) {
        self.noted = Some(self.noted.map_or(work, |noted| noted.min(work)));
        self.more = Some(self.more.map_or(work.at, |at| at.min(work.at)));
    }

    fn advance(&mut self, page: &Page, nothing_new: bool) {
        if let Some(last) = page.rows.last() {
            let next = DueCursor::from(last);
            if nothing_new && page.is_full() && next == self.from {
                // The page holds only claimed recipients of one message, so read a longer one.
                self.extra = page.request.limit;
            }
            self.seen = self.seen.max(next);
            // Do not move past work that was added during the read: it may be due before the end of
            // the page and yet be missing from it.
            self.move_to(self.noted.map_or(next, |noted| noted.min(next)));
        }
        if !page.is_full() {
            let noted = self.noted.map(|noted| noted.at);
            self.more = page.later.into_iter().chain(noted).min();
        }
    }
}

#[cfg(test)]
mod tests;
