//! Where a queue's work is read: a position per partition, so that what was read once is not read
//! again, and the memory does not grow with the queue.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_state::model::{Arrivals, Due, Start};

use super::claims::{Claim, Claims, Holder, Key};
use crate::limits::Volume;

/// Rows asked for at once.
const PAGE_ROWS: usize = 128;
/// Rows asked for on top, to see the recipients of one message together.
const TOGETHER_MAX: usize = 4096;
/// So many that are set aside are known by name, though reading has gone on behind them: when one before
/// them is still due, they are not looked at again.
const ASIDE_MAX: usize = 4096;

/// Recipients of one message that go in one transaction.
#[derive(Debug)]
pub(crate) struct Batch {
    /// The term in which this node leads the message's partition.
    pub(crate) term: u64,
    /// Their due time.
    pub(crate) due: Timestamp,
    /// Message and recipients.
    pub(crate) claim: Claim,
    /// How large the message is. 0 unless a limit depends on it.
    pub(crate) size_bytes: u32,
    /// Where that is counted.
    pub(crate) volumes: Vec<Volume>,
}

impl Batch {
    /// Nothing is known of the message's size.
    pub(crate) const fn new(term: u64, due: Timestamp, claim: Claim) -> Self {
        Self { term, due, claim, size_bytes: 0, volumes: Vec::new() }
    }

    /// Somebody has got the message: its bytes stay counted.
    pub(crate) fn delivered(&self) {
        self.volumes.iter().for_each(Volume::keep);
    }
}

/// When a partition has more to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum More {
    At(Timestamp),
    Never,
}

#[derive(Debug)]
struct Cursor {
    /// Rows before this were handed out, and some of its message.
    from: Start,
    /// The last row that was handed out. What is told of rows up to it may be old.
    seen: Start,
    /// Recipients that wait for something else than time, and are due at the time of `from` or later.
    aside: HashMap<Key, Timestamp>,
    more: More,
    /// Rows to ask for on top: the last page ended within the recipients of its only message.
    extra: usize,
    /// What was noted since the last request: a page that was read before it says nothing of it.
    noted: Option<Start>,
}

/// What to ask the queue for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) group: GroupId,
    pub(crate) from: Start,
    pub(crate) limit: usize,
}

/// What the queue said.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    /// What was asked.
    pub(crate) request: Request,
    /// The term in which this node leads the partition; none when it does not.
    pub(crate) term: Option<u64>,
    /// Rows in order.
    pub(crate) rows: Vec<Due>,
    /// After a page that is not full: the earliest row that is not due yet.
    pub(crate) later: Option<Timestamp>,
}

impl Page {
    fn is_full(&self) -> bool {
        self.rows.len() >= self.request.limit
    }
}

/// Positions of one queue in all partitions where it has work.
#[derive(Debug)]
pub(crate) struct Feed {
    claims: Arc<Claims>,
    holder: Holder,
    cursors: BTreeMap<GroupId, Cursor>,
    /// Per partition, the first due time of rows that were held by others than this queue's sessions,
    /// of whose end it hears nothing.
    elsewhere: BTreeMap<GroupId, Timestamp>,
}

impl Feed {
    pub(crate) fn new(claims: Arc<Claims>) -> Self {
        let holder = claims.holder();
        let (cursors, elsewhere) = (BTreeMap::new(), BTreeMap::new());
        Self { claims, holder, cursors, elsewhere }
    }

    /// There is work that was not there before: due at a time, or a message that is still due.
    pub(crate) fn note(&mut self, group: GroupId, work: impl Into<Start>) {
        let work = work.into();
        let cursor = self.cursors.entry(group).or_insert_with(|| Cursor::new(work));
        cursor.from = cursor.from.min(work);
        cursor.note(work);
    }

    /// Reads from the start again: what was handed out and not finished, and what was set aside,
    /// is still there.
    pub(crate) fn rewind(&mut self) {
        self.elsewhere.clear();
        for cursor in self.cursors.values_mut() {
            cursor.from = Start::default();
            cursor.aside.clear();
            cursor.note(Start::default());
        }
    }

    /// Remembers recipients that are due and must wait for something else.
    pub(crate) fn set_aside(&mut self, group: GroupId, due: Timestamp, keys: &[Key]) {
        let Some(cursor) = self.cursors.get_mut(&group) else { return };
        if due >= cursor.from.at {
            cursor.aside.extend(keys.iter().map(|key| (*key, due)));
        }
    }

    /// What can be read now. `in_work` recipients of this queue are handed out and still there.
    pub(crate) fn requests(&mut self, now: Timestamp, in_work: usize) -> Vec<Request> {
        let mut requests = Vec::new();
        for (group, cursor) in &mut self.cursors {
            if matches!(cursor.more, More::At(at) if at <= now) {
                cursor.noted = None;
                let limit = PAGE_ROWS + cursor.extra + in_work + cursor.aside_ahead();
                requests.push(Request { group: *group, from: cursor.from, limit });
            }
        }
        requests
    }

    /// Takes a page: claims what is free and cuts it into batches of at most `batch_max`. A
    /// message whose recipients go on behind the page waits for the next one.
    pub(crate) fn take(&mut self, page: &Page, batch_max: usize) -> Vec<Batch> {
        let Some(cursor) = self.cursors.get_mut(&page.request.group) else { return Vec::new() };
        let Some(term) = page.term else {
            // What was noted meanwhile came with a new leadership, and is there to be read.
            match cursor.noted.take() {
                Some(work) => cursor.more = More::At(work.at),
                None => _ = self.cursors.remove(&page.request.group),
            }
            return Vec::new();
        };
        // Work that came while the page was read may lie before it.
        if cursor.from.at < page.request.from.at {
            return Vec::new();
        }
        let wanted: Vec<_> = page
            .rows
            .iter()
            .filter(|row| !cursor.aside.contains_key(&(row.locator, row.recipient)))
            .collect();
        let (whole, part) = wanted.split_at(wanted.len() - unfinished(page, &wanted, batch_max));
        let mut taken = Taken::default();
        taken.claim((&self.claims, self.holder), term, whole, batch_max);
        if taken.batches.is_empty() && !part.is_empty() {
            if cursor.extra == 0 {
                cursor.extra = batch_max.clamp(1, TOGETHER_MAX);
                return Vec::new();
            }
            taken.claim((&self.claims, self.holder), term, part, batch_max);
        }
        if let Some(due) = taken.elsewhere {
            let first = self.elsewhere.entry(page.request.group).or_insert(due);
            *first = due.min(*first);
        }
        cursor.extra = 0;
        cursor.advance(page, taken.batches.is_empty());
        taken.batches
    }

    /// Takes recipients that have just come, like a page of them. None when there is something to read
    /// before them, or somebody holds one: then they are to be noted.
    pub(crate) fn arrive(
        &mut self,
        group: GroupId,
        arrivals: &Arrivals,
        now: Timestamp,
        batch_max: usize,
    ) -> Option<Vec<Batch>> {
        let places = || arrivals.rows.iter().map(Start::from);
        let (first, last) = (places().min()?, places().max()?);
        if last.at > now || self.next().is_some_and(|at| at <= now) {
            return None;
        }
        let cursor = self.cursors.entry(group).or_insert_with(|| Cursor::new(last.at.into()));
        if first <= cursor.seen {
            return None;
        }
        let rows: Vec<&Due> = arrivals.rows.iter().collect();
        let mut taken = Taken::default();
        taken.claim((&self.claims, self.holder), arrivals.term, &rows, batch_max);
        if taken.elsewhere.is_some() {
            // Who moved them into this queue lets them go in a moment, and tells nobody.
            return None;
        }
        cursor.seen = last;
        cursor.pass(cursor.from.max(last.at.into()));
        Some(taken.batches)
    }

    /// Were rows passed by that others held than this queue's sessions?
    pub(crate) fn is_held_elsewhere(&self) -> bool {
        !self.elsewhere.is_empty()
    }

    /// Reads them again.
    pub(crate) fn look_again(&mut self) {
        for (group, due) in std::mem::take(&mut self.elsewhere) {
            self.note(group, due);
        }
    }

    /// The earliest time at which there is more to read.
    pub(crate) fn next(&self) -> Option<Timestamp> {
        let at = |cursor: &Cursor| match cursor.more {
            More::At(at) => Some(at),
            More::Never => None,
        };
        self.cursors.values().filter_map(at).min()
    }

    /// Per partition, the earliest time at which there is more to read.
    pub(crate) fn rest(&self) -> BTreeMap<GroupId, Timestamp> {
        let at = |(group, cursor): (&GroupId, &Cursor)| match cursor.more {
            More::At(at) => Some((*group, at)),
            More::Never => None,
        };
        self.cursors.iter().filter_map(at).collect()
    }

    /// Partitions in which the queue has or had work.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.cursors.keys().copied().collect()
    }
}

/// How many rows at the end of a page are recipients of a message that may have more behind it,
/// and would not fill a batch.
fn unfinished(page: &Page, wanted: &[&Due], batch_max: usize) -> usize {
    let Some(last) = page.rows.last().filter(|_| page.is_full()) else { return 0 };
    let same = |row: &&&Due| (row.locator, row.at) == (last.locator, last.at);
    wanted.iter().rev().take_while(same).count() % batch_max.max(1)
}

/// What came of rows that were to be handed out.
#[derive(Default)]
struct Taken {
    batches: Vec<Batch>,
    /// The due time of the first that somebody else holds than a session of the queue.
    elsewhere: Option<Timestamp>,
}

impl Taken {
    /// Claims rows, by message and by transaction.
    fn claim(
        &mut self,
        (claims, holder): (&Arc<Claims>, Holder),
        term: u64,
        rows: &[&Due],
        batch_max: usize,
    ) {
        for same in rows.chunk_by(|a, b| (a.locator, a.at) == (b.locator, b.at)) {
            for part in same.chunks(batch_max.max(1)) {
                let (locator, due) = (part[0].locator, part[0].at);
                let recipients = part.iter().map(|row| row.recipient);
                let (claim, elsewhere) = claims.take_as(holder, locator, recipients);
                if elsewhere {
                    self.elsewhere = Some(self.elsewhere.map_or(due, |first| first.min(due)));
                }
                self.batches.extend(claim.map(|claim| Batch::new(term, due, claim)));
            }
        }
    }
}

const fn start_of((message, _): &Key, due: Timestamp) -> Start {
    Start { at: due, message: Some(*message) }
}

impl Cursor {
    fn new(from: Start) -> Self {
        Self {
            from,
            seen: Start::default(),
            aside: HashMap::new(),
            more: More::Never,
            extra: 0,
            noted: None,
        }
    }

    /// How many that are set aside will be read again.
    fn aside_ahead(&self) -> usize {
        self.aside.iter().filter(|(key, due)| start_of(key, **due) >= self.from).count()
    }

    /// Rows before `to` were handed out, and some of its message.
    fn pass(&mut self, to: Start) {
        self.from = to;
        let known = if self.aside.len() > ASIDE_MAX { to } else { to.at.into() };
        self.aside.retain(|key, due| start_of(key, *due) >= known);
    }

    fn note(&mut self, work: Start) {
        self.noted = Some(self.noted.map_or(work, |noted| noted.min(work)));
        self.more = match self.more {
            More::At(at) => More::At(at.min(work.at)),
            More::Never => More::At(work.at),
        };
    }

    fn advance(&mut self, page: &Page, nothing_new: bool) {
        if let Some(last) = page.rows.last() {
            let next = Start::from(last);
            let stuck = nothing_new && page.is_full() && next == self.from;
            self.seen = self.seen.max(next);
            let next = if stuck { Timestamp(last.at.0 + 1).into() } else { next };
            // What came meanwhile may be due before the end of the page, and is not on it.
            self.pass(self.noted.map_or(next, |noted| noted.min(next)));
        }
        if !page.is_full() {
            let noted = self.noted.map(|noted| noted.at);
            let next = [page.later, noted].into_iter().flatten().min();
            self.more = next.map_or(More::Never, More::At);
        }
    }
}

#[cfg(test)]
mod tests;
