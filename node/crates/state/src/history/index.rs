//! Reads the index for those who follow the end of the history, and finds the acceptances of
//! messages by id. Unlike a search, it reads only the part of the open segment that it needs.
//!
//! The history changes while it is read. A row that has been removed counts as empty.

use std::collections::HashMap;

use convoy_proto::accounting::{HistoryBounds, HistorySegment, RecipientEvent};

use super::chunk::{IsWanted, decode_wanted};
use super::keys::{Kind, Position, TABLE};
use super::search::CLOCK_SKEW_MS;
use super::term::{self, Term};
use crate::machine::{MachineError, View};
use crate::undecodable::get_or_log;

/// The number of chunks of the open segment whose postings are read together.
const BLOCK_CHUNKS: u16 = 64;
/// The cost of decoding a chunk or reading a block, in index lookups.
const READ_COST: u64 = 8;
/// A chunk costs one more lookup for each this many bytes.
const BYTES_PER_COST: u64 = 4096;
/// An acceptance that its tenant may have lost is looked for in this many further segments.
const THINNED_SEGMENTS: u64 = 64;

/// One reader's view of the index.
pub(super) struct Index<'a> {
    view: &'a dyn View,
    pub(super) bounds: &'a HistoryBounds,
    /// The postings of the open segment, as one sorted row per chunk; `None` if some are missing.
    blocks: HashMap<u16, Option<Vec<Vec<u8>>>>,
    /// When segments were closed.
    closed_ms: HashMap<u64, u64>,
    /// The work done so far, in index lookups.
    pub(super) cost: u64,
}

impl<'a> Index<'a> {
    pub(super) fn new(view: &'a dyn View, bounds: &'a HistoryBounds) -> Self {
        Self { view, bounds, blocks: HashMap::new(), closed_ms: HashMap::new(), cost: 0 }
    }

    /// The position after the newest event.
    pub(super) fn end(&self) -> Position {
        let chunks = self.bounds.open_segment.as_ref().map_or(0, |open| open.chunks);
        Position { segment: self.bounds.open, chunk: chunks.try_into().unwrap_or(0), event: 0 }
    }

    /// A chunk as it is stored.
    pub(super) fn row(&mut self, segment: u64, chunk: u16) -> Result<Vec<u8>, MachineError> {
        let row = self.view.get(TABLE, &Kind::Chunk.key(segment, chunk))?.unwrap_or_default();
        self.cost += READ_COST + row.len() as u64 / BYTES_PER_COST;
        Ok(row)
    }

    /// The chunks of a segment, from `first` on and in order, that may have `term`; without a term,
    /// all of them.
    pub(super) fn chunks_from(
        &mut self,
        (segment, first): (u64, u16),
        term: Option<&Term>,
    ) -> Result<Vec<u16>, MachineError> {
        let (is_open, end) = (segment == self.bounds.open, self.end().chunk);
        let Some(term) = term else {
            let end = if is_open { end.into() } else { self.segment(segment)?.chunks };
            return Ok((first..u16::try_from(end).unwrap_or(0)).collect());
        };
        let hash = term.hash(self.bounds.hash_key);
        let mut chunks = Vec::new();
        if !is_open {
            chunks = self.in_bucket(segment, hash)?;
        } else if first < end {
            for block in first / BLOCK_CHUNKS..end.div_ceil(BLOCK_CHUNKS) {
                chunks.extend(self.in_block(block, hash)?);
            }
        }
        chunks.retain(|chunk| *chunk >= first);
        Ok(chunks)
    }

    /// The wanted events of the chunk that has the annotation of message `id`, which must be wanted
    /// itself. The message was accepted at or after `since_ms`, and is stored no later than `last`.
    pub(super) fn annotated_chunk(
        &mut self,
        id: &[u8],
        since_ms: u64,
        last: Position,
        is_wanted: IsWanted<'_>,
    ) -> Result<Vec<RecipientEvent>, MachineError> {
        let (term, earliest_ms) = (Term::annotated(id), since_ms.saturating_sub(CLOCK_SKEW_MS));
        let likely = self.segment_at(since_ms)?.min(last.segment);
        let is_removed = since_ms.saturating_add(CLOCK_SKEW_MS) < self.bounds.kept_since_ms;
        let reach = if likely < self.bounds.whole_from { THINNED_SEGMENTS } else { u64::MAX };
        let latest = last.segment.min(likely.saturating_add(reach));
        let later = likely..=if is_removed { likely } else { latest };
        let earlier = (self.segment_at(earliest_ms)?..likely).rev();
        for segment in later.chain(earlier) {
            let last_chunk = if segment == last.segment { last.chunk } else { self.end().chunk };
            if let Some(events) = self.chunk_with(&term, segment, last_chunk, is_wanted)? {
                return Ok(events);
            }
        }
        Ok(Vec::new())
    }

    /// The wanted events of a chunk that has `term`. In the open segment, the search goes backwards
    /// from `last_chunk`, because most mail is delivered moments after its acceptance.
    fn chunk_with(
        &mut self,
        term: &Term,
        segment: u64,
        last_chunk: u16,
        is_wanted: IsWanted<'_>,
    ) -> Result<Option<Vec<RecipientEvent>>, MachineError> {
        let (hash, is_open) = (term.hash(self.bounds.hash_key), segment == self.bounds.open);
        let last_block = if is_open { last_chunk / BLOCK_CHUNKS } else { 0 };
        for block in (0..=last_block).rev() {
            let chunks =
                if is_open { self.in_block(block, hash)? } else { self.in_bucket(segment, hash)? };
            for chunk in chunks {
                let row = self.row(segment, chunk)?.into();
                let events = decode_wanted((segment, chunk), row, is_wanted);
                if events.iter().any(|event| term.matches(event)) {
                    return Ok(Some(events));
                }
            }
        }
        Ok(None)
    }

    /// The first segment that was still open at `at_ms`, or was opened later.
    pub(super) fn segment_at(&mut self, at_ms: u64) -> Result<u64, MachineError> {
        let (mut low, mut high) = (self.bounds.first, self.bounds.open);
        while low < high {
            let middle = low.midpoint(high);
            let closed_ms = match self.closed_ms.get(&middle).copied() {
                Some(known) => known,
                None => self.segment(middle)?.closed_ms,
            };
            self.closed_ms.insert(middle, closed_ms);
            // The row of a segment may be missing, which says nothing about earlier ones.
            match (1..at_ms).contains(&closed_ms) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Ok(low)
    }

    fn segment(&mut self, segment: u64) -> Result<HistorySegment, MachineError> {
        self.cost += 1;
        Ok(get_or_log(self.view, TABLE, &Kind::Segment.key(segment, 0))?.unwrap_or_default())
    }

    fn in_bucket(&mut self, segment: u64, hash: u32) -> Result<Vec<u16>, MachineError> {
        self.cost += 1;
        let bucket = self.view.get(TABLE, &Kind::Bucket.key(segment, hash.to_be_bytes()[0].into()));
        Ok(term::chunks_with(&bucket?.unwrap_or_default(), hash))
    }

    /// The chunks of one block of the open segment that have a posting for `hash`.
    fn in_block(&mut self, block: u16, hash: u32) -> Result<Vec<u16>, MachineError> {
        let (segment, first) = (self.bounds.open, block * BLOCK_CHUNKS);
        let range = first..self.end().chunk.min(first + BLOCK_CHUNKS);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if !self.blocks.contains_key(&block) {
            let [from, to] = [range.start, range.end].map(|it| Kind::OpenPostings.key(segment, it));
            let rows = self.view.scan(TABLE, &from, &to, range.len())?;
            let rows: Vec<Vec<u8>> = rows.into_iter().map(|row| row.value).collect();
            self.cost += READ_COST;
            self.blocks.insert(block, (rows.len() == range.len()).then_some(rows));
        }
        let Some(Some(rows)) = self.blocks.get(&block) else {
            // The segment has been closed since the bounds were read.
            let mut chunks = self.in_bucket(segment, hash)?;
            chunks.retain(|chunk| range.contains(chunk));
            return Ok(chunks);
        };
        let hash = hash.to_be_bytes();
        let has_hash = |row: &[u8]| {
            row.as_chunks::<6>().0.binary_search_by(|it| it[..4].cmp(&hash[..])).is_ok()
        };
        Ok(range.zip(rows).filter(|(_, row)| has_hash(row)).map(|(chunk, _)| chunk).collect())
    }
}
