//! Finds out whether the previous mail to an address was delivered.
//!
//! Through the index alone, an unknown address would cost one read per segment. Each lookup
//! therefore also summarises a part of the history in memory, until all segments have a summary.
//! Summaries only save reads: an answer always comes from a stored event.

mod summary;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use convoy_base::clock::Timestamp;
use convoy_proto::accounting::RecipientEvent;
use convoy_proto::admin::HistoryEventKind;
use convoy_proto::text_codec::is_suppression_reply;

use self::summary::{Filter, Partial};
use super::chunk;
use super::event::{kind, time};
use super::index::Index;
use super::keys::{Kind, Position, SEGMENT_CHUNKS, TABLE};
use super::reader::open;
use super::search::rcpt_term;
use super::term::{Field, Term};
use crate::machine::{MachineError, View};
use crate::statistics::DAY_MS;

/// Older outcomes do not count.
const WINDOW_MS: u64 = 35 * DAY_MS;
/// The size of the chunks that are summarised for each address. That takes about as long as a
/// lookup without summaries in a full history.
const SUMMARISED_BYTES: usize = 1 << 20;
/// The number of chunks that are read together.
const PAGE_CHUNKS: usize = 64;
/// Once the filters have this size, further segments are left to the index.
const MAX_FILTER_BYTES: usize = 64 << 20;
/// The open segment and one more can be partly summarised.
const MAX_PARTIAL: usize = 2;
/// An address counts as unknown once this many of its chunks have had no outcome for it.
const MAX_READ_CHUNKS: usize = 256;

/// Looks up addresses in one replica, and keeps the summaries of its segments.
#[derive(Default)]
pub struct DeliveryLookup {
    /// The key and the start of the history that is summarised.
    hash_key: u64,
    started_ms: u64,
    filters: BTreeMap<u64, Filter>,
    partial: BTreeMap<u64, Partial>,
}

impl DeliveryLookup {
    /// Answers [`crate::api::PastDeliveries::were_delivered`]; `None` if the state was replaced
    /// meanwhile.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be read.
    pub fn were_delivered(
        &mut self,
        view: &dyn View,
        addresses: &[String],
        now: Timestamp,
    ) -> Result<Option<Vec<bool>>, MachineError> {
        let searchable = open(view)?.and_then(|(settings, bounds)| {
            let terms = addresses.iter().map(|address| rcpt_term(&settings, address).ok());
            Some((terms.collect::<Option<Vec<_>>>()?, bounds))
        });
        let Some((terms, bounds)) = searchable else {
            *self = Self::default();
            return Ok(Some(vec![false; addresses.len()]));
        };
        let (hash_key, started_ms) = (bounds.hash_key, bounds.started_ms);
        if (self.hash_key, self.started_ms) != (hash_key, started_ms) {
            *self = Self { hash_key, started_ms, ..Self::default() };
        }
        let (mut index, since_ms) = (Index::new(view, &bounds), now.0.saturating_sub(WINDOW_MS));
        let first = index.segment_at(since_ms)?;
        self.summarise(view, first, index.end(), terms.len() * SUMMARISED_BYTES)?;
        let mut answers = Vec::with_capacity(terms.len());
        for term in &terms {
            let latest = self.latest_outcome(&mut index, first..=bounds.open, term)?;
            let recent = latest.filter(|event| time(event).0 >= since_ms);
            answers.push(recent.is_some_and(|event| kind(&event) == HistoryEventKind::Delivered));
        }
        // A state that a snapshot has replaced reads as empty, which must not stay in a summary.
        if open(view)?.is_none() {
            *self = Self::default();
            return Ok(None);
        }
        Ok(Some(answers))
    }

    /// Summarises about `bytes` of the chunks from segment `first` to `end`, newest segments first.
    fn summarise(
        &mut self,
        view: &dyn View,
        first: u64,
        end: Position,
        mut bytes: usize,
    ) -> Result<(), MachineError> {
        self.filters = self.filters.split_off(&first);
        self.partial = self.partial.split_off(&first);
        let is_full = self.filters.values().map(Filter::bytes).sum::<usize>() >= MAX_FILTER_BYTES;
        for segment in (first..=end.segment).rev() {
            let is_closed = segment < end.segment;
            if bytes == 0 || (is_closed && is_full) {
                break;
            }
            if self.filters.contains_key(&segment) {
                continue;
            }
            let chunks = if is_closed { SEGMENT_CHUNKS } else { end.chunk };
            let mut partial = self.partial.remove(&segment).unwrap_or_default();
            while bytes > 0 && partial.chunks < chunks {
                let read = self.read_page(view, (segment, chunks), &mut partial)?;
                bytes = bytes.saturating_sub(read);
            }
            if is_closed && partial.chunks >= chunks {
                self.filters.insert(segment, Filter::of(&partial));
            } else {
                self.partial.insert(segment, partial);
            }
        }
        while self.partial.len() > MAX_PARTIAL {
            self.partial.pop_first();
        }
        Ok(())
    }

    /// Adds a segment's next chunks before `end` to its summary, and returns their size.
    fn read_page(
        &self,
        view: &dyn View,
        (segment, end): (u64, u16),
        partial: &mut Partial,
    ) -> Result<usize, MachineError> {
        let [from, to] = [partial.chunks, end].map(|number| Kind::Chunk.key(segment, number));
        let rows = view.scan(TABLE, &from, &to, PAGE_CHUNKS)?;
        for row in &rows {
            let number = row.key.last_chunk().copied().map_or(0, u16::from_be_bytes);
            let events = chunk::decode((segment, number), &row.value);
            for event in events.iter().filter(|event| is_outcome(event)) {
                partial.add(Term::new(Field::Rcpt, &event.rcpt).hash(self.hash_key), number);
            }
            partial.chunks = number + 1;
        }
        if rows.len() < PAGE_CHUNKS {
            partial.chunks = end;
        }
        Ok(rows.iter().map(|row| row.value.len()).sum())
    }

    fn latest_outcome(
        &self,
        index: &mut Index<'_>,
        segments: RangeInclusive<u64>,
        term: &Term,
    ) -> Result<Option<RecipientEvent>, MachineError> {
        let (hash, mut read) = (term.hash(self.hash_key), 0);
        for segment in segments.rev() {
            if self.filters.get(&segment).is_some_and(|filter| !filter.may_have(hash)) {
                continue;
            }
            let partial = self.partial.get(&segment);
            let mut chunks = partial.map(|it| it.chunks_with(hash)).unwrap_or_default();
            let rest = (segment, partial.map_or(0, |it| it.chunks));
            chunks.extend(index.chunks_from(rest, Some(term))?);
            for number in chunks.into_iter().rev() {
                let events = chunk::decode((segment, number), &index.row(segment, number)?);
                let found = events.into_iter().rfind(|it| is_outcome(it) && term.matches(it));
                read += 1;
                if found.is_some() || read == MAX_READ_CHUNKS {
                    return Ok(found);
                }
            }
        }
        Ok(None)
    }
}

/// Whether the event is a delivery to a remote server, or a bounce with such a server's reply.
fn is_outcome(event: &RecipientEvent) -> bool {
    let Some(event) = event.event.as_ref().filter(|it| !it.remote.is_empty()) else { return false };
    let has_reply = event.reply.starts_with(['4', '5']) && !is_suppression_reply(&event.reply);
    event.kind() == HistoryEventKind::Delivered
        || (event.kind() == HistoryEventKind::Bounced && has_reply)
}
