//! Reads the events that match a set of terms, through the indexes of the segments.
//!
//! The history changes while it is read. A row that has been removed counts as empty.

use std::collections::HashMap;
use std::rc::Rc;

use convoy_proto::accounting::{
    HistoryBounds, HistoryChunk, HistorySettings, Layout, RecipientEvent,
};

use super::keys::{self, Kind, Position, TABLE};
use super::term::{self, Term};
use crate::machine::{MachineError, Table, View};
use crate::undecodable::get_or_log;

/// The most decoded chunks, and the most results of index lookups, that one search keeps.
const CACHED_CHUNKS: usize = 128;
const CACHED_LOOKUPS: usize = 16_384;
/// Decoding a chunk takes about as long as this many index lookups.
const CHUNK_COST: u64 = 8;

/// An event with its position.
pub(super) type Found = (Position, RecipientEvent);

/// One search's view of the history.
pub(super) struct Reader<'a> {
    view: &'a dyn View,
    pub(super) bounds: HistoryBounds,
    /// The postings of the open segment; `None` if it has been closed meanwhile.
    open: Option<Vec<u8>>,
    lookups: HashMap<(u64, u32), Vec<u16>>,
    chunks: HashMap<(u64, u16), Rc<HistoryChunk>>,
    /// The work done so far, in index lookups.
    pub(super) cost: u64,
    /// Whether a row was missing in a segment that has all its events.
    pub(super) is_incomplete: bool,
}

/// A search for the events that match all `terms`, from the newest to the oldest.
pub(super) struct Scan {
    terms: Vec<Term>,
    /// All matches at or after this position have been returned.
    pub(super) position: Position,
    /// The segment at which the scan ends.
    pub(super) first_segment: u64,
    /// The chunks of the current segment that remain to be read; `None` before its lookup.
    chunks: Option<Vec<u16>>,
}

impl Scan {
    /// Scans the events before `position`. The most selective term should come first.
    pub(super) const fn new(terms: Vec<Term>, position: Position, first_segment: u64) -> Self {
        Self { terms, position, first_segment, chunks: None }
    }
}

/// The postings of the first `chunks` chunks of an open segment; `None` if some are missing.
pub(super) fn open_postings(
    view: &dyn View,
    segment: u64,
    chunks: u32,
) -> Result<Option<Vec<u8>>, MachineError> {
    let end = u16::try_from(chunks).unwrap_or(u16::MAX);
    let [from, to] = [0, end].map(|chunk| Kind::OpenPostings.key(segment, chunk));
    let rows = if end == 0 { Vec::new() } else { view.scan(TABLE, &from, &to, end.into())? };
    let values: Vec<Vec<u8>> = rows.into_iter().map(|row| row.value).collect();
    Ok((values.len() == usize::from(end)).then(|| values.concat()))
}

impl<'a> Reader<'a> {
    pub(super) fn new(view: &'a dyn View, bounds: HistoryBounds) -> Result<Self, MachineError> {
        let chunks = bounds.open_segment.as_ref().map_or(0, |open| open.chunks);
        let open = open_postings(view, bounds.open, chunks)?;
        let (lookups, chunks) = (HashMap::new(), HashMap::new());
        Ok(Self { view, bounds, open, lookups, chunks, cost: 0, is_incomplete: false })
    }

    /// The position after the newest event.
    pub(super) fn end(&self) -> Position {
        let chunks = self.bounds.open_segment.as_ref().map_or(0, |open| open.chunks);
        Position { segment: self.bounds.open, chunk: chunks.try_into().unwrap_or(0), event: 0 }
    }

    /// A scan of the whole history.
    pub(super) fn scan(&self, terms: Vec<Term>) -> Scan {
        Scan::new(terms, self.end(), self.bounds.first)
    }

    /// Does one lookup or reads one chunk. Returns the matches, newest first, or `None` at the end.
    pub(super) fn step(&mut self, scan: &mut Scan) -> Result<Option<Vec<Found>>, MachineError> {
        let before = scan.position;
        if before.segment < scan.first_segment {
            return Ok(None);
        }
        let Some(chunks) = &mut scan.chunks else {
            let mut chunks = self.chunks_with_all(before.segment, &scan.terms)?;
            chunks.retain(|chunk| (*chunk, 0) < (before.chunk, before.event));
            scan.chunks = Some(chunks);
            return Ok(Some(Vec::new()));
        };
        let Some(chunk) = chunks.pop() else {
            let Some(segment) = before.segment.checked_sub(1) else { return Ok(None) };
            (scan.position, scan.chunks) = (Position { segment, chunk: u16::MAX, event: 0 }, None);
            return Ok(Some(Vec::new()));
        };
        let start = Position { chunk, event: 0, ..before };
        scan.position = start;
        let events = self.chunk(start)?;
        let found = (0..).zip(&events.events).map(|(event, it)| (Position { event, ..start }, it));
        let found =
            found.filter(|(at, it)| *at < before && scan.terms.iter().all(|t| t.matches(it)));
        let mut found: Vec<Found> = found.map(|(at, event)| (at, event.clone())).collect();
        found.reverse();
        self.cost += found.len() as u64 / CHUNK_COST;
        Ok(Some(found))
    }

    /// The chunks of a segment that may have all terms, in ascending order.
    fn chunks_with_all(&mut self, segment: u64, terms: &[Term]) -> Result<Vec<u16>, MachineError> {
        let Some((first, others)) = terms.split_first() else { return Ok(Vec::new()) };
        let mut chunks = self.lookup(segment, first)?;
        for term in others {
            if !chunks.is_empty() {
                let also = self.lookup(segment, term)?;
                chunks.retain(|chunk| also.binary_search(chunk).is_ok());
            }
        }
        Ok(chunks)
    }

    fn lookup(&mut self, segment: u64, term: &Term) -> Result<Vec<u16>, MachineError> {
        let hash = term.hash(self.bounds.hash_key);
        if let Some(chunks) = self.lookups.get(&(segment, hash)) {
            return Ok(chunks.clone());
        }
        self.cost += 1;
        let chunks = match self.open.as_ref().filter(|_| segment == self.bounds.open) {
            Some(postings) => term::chunks_with(postings, hash),
            None => {
                let key = Kind::Bucket.key(segment, hash.to_be_bytes()[0].into());
                let bucket = self.view.get(TABLE, &key)?;
                self.is_incomplete |= bucket.is_none() && segment >= self.bounds.whole_from;
                term::chunks_with(&bucket.unwrap_or_default(), hash)
            }
        };
        if self.lookups.len() >= CACHED_LOOKUPS {
            self.lookups.clear();
        }
        self.lookups.insert((segment, hash), chunks.clone());
        Ok(chunks)
    }

    fn chunk(&mut self, at: Position) -> Result<Rc<HistoryChunk>, MachineError> {
        self.cost += 1;
        if let Some(chunk) = self.chunks.get(&(at.segment, at.chunk)) {
            return Ok(Rc::clone(chunk));
        }
        self.cost += CHUNK_COST;
        let chunk = get_or_log(self.view, TABLE, &Kind::Chunk.key(at.segment, at.chunk))?;
        self.is_incomplete |= chunk.is_none() && at.segment >= self.bounds.whole_from;
        let chunk = Rc::new(chunk.unwrap_or_default());
        if self.chunks.len() >= CACHED_CHUNKS {
            self.chunks.clear();
        }
        self.chunks.insert((at.segment, at.chunk), Rc::clone(&chunk));
        Ok(chunk)
    }
}

/// The key of the accounting group's `Layout`, which has the settings of the history.
pub const LAYOUT_KEY: &[u8] = b"layout";

/// The settings and extent of the history; `None` while it is turned off.
pub(super) fn open(
    view: &dyn View,
) -> Result<Option<(HistorySettings, HistoryBounds)>, MachineError> {
    let settings = get_or_log::<Layout>(view, Table::State, LAYOUT_KEY)?.and_then(|it| it.history);
    Ok(settings.zip(get_or_log(view, Table::State, keys::BOUNDS)?))
}
