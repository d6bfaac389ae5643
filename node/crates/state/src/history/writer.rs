//! Appends events to the history, closes its segments and makes room.

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_proto::accounting::{
    HistoryBounds, HistoryChunk, HistorySegment, HistorySettings, PartitionCoverage, RecipientEvent,
};
use prost::Message as _;
use rayon::prelude::*;

use super::attribution::attribute;
use super::details::{self, is_late_kind};
use super::event::{NewEvents, kind};
use super::keys::{self, CHUNK_EVENTS, Kind, SEGMENT_CHUNKS, TABLE};
use super::reader::open_postings;
use super::shares::Shares;
use super::term::{self, Posting};
use super::{delays, thinning, traffic};
use crate::legacy::daily_counters;
use crate::machine::{Changes, MachineError, Table, View};
use crate::senders;
use crate::undecodable::get_or_log;

/// The number of postings at which a segment is closed, which bounds the work of closing it.
const SEGMENT_TERMS: u64 = 1 << 18;
/// A chunk ends early once its annotations have this size.
const CHUNK_ANNOTATION_BYTES: usize = 64 << 10;
/// A segment covers at most this fraction of the size and age limits, since it is removed whole.
const MIN_SEGMENTS: u64 = 16;
/// The most segments that one log entry removes.
const MAX_REMOVED_SEGMENTS: usize = 64;
/// An entry makes no more room once it has read segments of this size. Further entries follow.
const MAX_THINNED_BYTES: u64 = 16 << 20;
/// A full history keeps at most one segment for each this many bytes of its limit, or else the
/// number below. Each one costs a search time, however few events it has left.
const BYTES_PER_SEGMENT: u64 = 256 << 10;
const KEPT_SEGMENTS: u64 = 4096;

/// The history's part of the accounting group's state machine.
#[derive(Default)]
pub struct Writer {
    /// `None` while the history is turned off.
    settings: Option<HistorySettings>,
    /// `None` before the first entry after the history was turned on.
    bounds: Option<HistoryBounds>,
}

impl Writer {
    /// Continues the history in `view`.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be read.
    pub fn open(view: &dyn View, settings: Option<HistorySettings>) -> Result<Self, MachineError> {
        Ok(Self { settings, bounds: get_or_log(view, Table::State, keys::BOUNDS)? })
    }

    /// Switches to new settings. Turning the history off removes its events. So does another
    /// privacy policy, under which they could neither be shown nor found.
    pub fn set(&mut self, settings: Option<HistorySettings>, changes: &mut dyn Changes) {
        let old = std::mem::replace(&mut self.settings, settings);
        let privacy = |settings: Option<&HistorySettings>| settings.map(|it| it.privacy.clone());
        if privacy(old.as_ref()) != privacy(self.settings.as_ref()) && self.bounds.take().is_some()
        {
            remove_segments(0, u64::MAX, changes);
            delays::remove_before(u64::MAX, changes);
            changes.delete(Table::State, keys::BOUNDS);
            changes.delete(Table::State, keys::SHARES);
        }
    }

    /// An empty list for the events of one entry in `format`; `None` while the history is off.
    #[must_use]
    pub fn begin(&self, format: u32) -> Option<NewEvents> {
        self.settings.as_ref().map(|settings| NewEvents::new(settings, format))
    }

    /// Stores the events of one entry and enforces the limits. `random` is the same on all
    /// replicas. Returns the reports and unsubscribes, in order, with what their messages add.
    ///
    /// # Errors
    ///
    /// Fails if the state cannot be read.
    pub fn append(
        &mut self,
        new: NewEvents,
        (now, random): (Timestamp, u64),
        changes: &mut dyn Changes,
    ) -> Result<Vec<RecipientEvent>, MachineError> {
        let Some(settings) = &self.settings else { return Ok(Vec::new()) };
        let bounds = self.bounds.get_or_insert_with(|| HistoryBounds {
            hash_key: random,
            kept_since_ms: now.0,
            started_ms: if new.has_details { now.0 } else { 0 },
            ..HistoryBounds::default()
        });
        traffic::count(&new.events, now, changes)?;
        delays::store(new.delays, changes)?;
        // The coverage comes first, so that a segment that is closed below includes its messages.
        for (partition, index, number) in new.accepted {
            cover(&mut bounds.coverage, partition, index, number);
        }
        let (mut events, mut late) = (new.events, Vec::<RecipientEvent>::new());
        if new.has_details {
            // Late events come last, since the messages that they are about may be in this entry.
            late.extend(events.extract_if(.., |it| is_late_kind(kind(it))));
            if !new.has_outcomes {
                daily_counters::count(&events, (now, new.has_generations), changes)?;
            }
            senders::count(&events, now, changes)?;
            add_events(bounds, settings, events, (now, new.has_shares), changes)?;
            attribute(changes, bounds, &mut late)?;
            if !new.has_outcomes {
                daily_counters::count(&late, (now, new.has_generations), changes)?;
                // The table of outcomes does this too, without the repeated complaints.
                senders::count(&late, now, changes)?;
            }
            events = late.clone();
        }
        add_events(bounds, settings, events, (now, new.has_shares), changes)?;
        let mut thinned_bytes = 0;
        for _ in 0..MAX_REMOVED_SEGMENTS {
            let is_due = removes_at(bounds, settings).is_some_and(|at| at <= now);
            if is_due && thinned_bytes < MAX_THINNED_BYTES {
                thinned_bytes += make_room(bounds, settings, now, changes)?;
            }
        }
        changes.put(Table::State, keys::BOUNDS, &bounds.encode_to_vec());
        Ok(late)
    }

    /// When an entry is needed to close or remove a segment.
    #[must_use]
    pub fn due(&self) -> Option<Timestamp> {
        let (settings, bounds) = (self.settings.as_ref()?, self.bounds.as_ref()?);
        closes_at(bounds, settings).into_iter().chain(removes_at(bounds, settings)).min()
    }
}

/// Extends a partition's coverage by a message, or starts it again there if one was left out.
fn cover(coverage: &mut Vec<PartitionCoverage>, partition: GroupId, index: u64, number: u64) {
    let (partition, after_index) = (partition.0, index);
    let fresh =
        PartitionCoverage { partition, after_index, last_index: index, last_number: number };
    match coverage.iter_mut().find(|known| known.partition == partition) {
        Some(known) if known.last_number + 1 == number && known.last_index <= index => {
            *known = PartitionCoverage { after_index: known.after_index, ..fresh };
        }
        Some(known) => *known = fresh,
        None => coverage.push(fresh),
    }
}

/// What is stored of a chunk. It does not depend on the state, so chunks are encoded in parallel.
struct EncodedChunk {
    row: Vec<u8>,
    hashes: Vec<u32>,
}

/// Adds events in chunks, and closes the open segment whenever that is due.
fn add_events(
    bounds: &mut HistoryBounds,
    settings: &HistorySettings,
    events: Vec<RecipientEvent>,
    (now, has_shares): (Timestamp, bool),
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let (mut events, key) = (events.into_iter(), bounds.hash_key);
    let next = || Some(next_chunk(&mut events, has_shares)).filter(|chunk| !chunk.is_empty());
    let chunks: Vec<_> = std::iter::from_fn(next).collect();
    let encoded = chunks.into_par_iter().map(|events| EncodedChunk {
        hashes: term::hashes(key, &events),
        row: HistoryChunk { events }.encode_to_vec(),
    });
    let mut encoded = encoded.collect::<Vec<_>>().into_iter();
    loop {
        if closes_at(bounds, settings).is_some_and(|at| at <= now) {
            close_segment(bounds, (now, has_shares), changes)?;
        }
        let Some(chunk) = encoded.next() else { return Ok(()) };
        add_chunk(bounds, chunk, now, changes);
    }
}

fn next_chunk(
    events: &mut impl ExactSizeIterator<Item = RecipientEvent>,
    has_shares: bool,
) -> Vec<RecipientEvent> {
    let mut chunk = Vec::with_capacity(events.len().min(CHUNK_EVENTS.into()));
    let mut annotation_bytes = 0;
    while chunk.len() < usize::from(CHUNK_EVENTS)
        && annotation_bytes < CHUNK_ANNOTATION_BYTES
        && let Some(mut event) = events.next()
    {
        details::share_metadata(&mut event, &chunk, has_shares);
        annotation_bytes += details::annotation(&event).map_or(0, prost::Message::encoded_len);
        chunk.push(event);
    }
    chunk
}

fn add_chunk(
    bounds: &mut HistoryBounds,
    EncodedChunk { row, hashes }: EncodedChunk,
    now: Timestamp,
    changes: &mut dyn Changes,
) {
    let opened = || HistorySegment { opened_ms: now.0, ..HistorySegment::default() };
    let segment = bounds.open_segment.get_or_insert_with(opened);
    let number = u16::try_from(segment.chunks).unwrap_or(u16::MAX);
    let postings = term::postings(number, &hashes);
    changes.put(TABLE, &Kind::Chunk.key(bounds.open, number), &row);
    changes.put(TABLE, &Kind::OpenPostings.key(bounds.open, number), postings.as_flattened());
    segment.chunks += 1;
    segment.terms += postings.len() as u64;
    segment.bytes += (row.len() + postings.as_flattened().len()) as u64;
}

/// When the open segment must be closed.
fn closes_at(bounds: &HistoryBounds, settings: &HistorySettings) -> Option<Timestamp> {
    let open = bounds.open_segment.as_ref()?;
    let is_full = open.chunks >= SEGMENT_CHUNKS.into()
        || open.terms >= SEGMENT_TERMS
        || open.bytes >= settings.max_bytes / MIN_SEGMENTS;
    let ends_ms = open.opened_ms.saturating_add(settings.max_age_ms / MIN_SEGMENTS);
    Some(Timestamp(if is_full { 0 } else { ends_ms }))
}

/// When events must be removed.
fn removes_at(bounds: &HistoryBounds, settings: &HistorySettings) -> Option<Timestamp> {
    let open_bytes = bounds.open_segment.as_ref().map_or(0, |open| open.bytes);
    let is_too_large = bounds.closed_bytes + open_bytes > settings.max_bytes;
    let expires_ms = bounds.first_closed_ms.saturating_add(settings.max_age_ms);
    (bounds.first < bounds.open).then_some(Timestamp(if is_too_large { 0 } else { expires_ms }))
}

/// Sorts the postings of the open segment into buckets. Empty buckets are written too, so that a
/// reader notices a missing one.
fn close_segment(
    bounds: &mut HistoryBounds,
    (now, has_shares): (Timestamp, bool),
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let (number, open) = (bounds.open, bounds.open_segment.take().unwrap_or_default());
    if let Some(row) = open_postings(changes, number, open.chunks)? {
        let mut buckets: Vec<Vec<Posting>> = vec![Vec::new(); 256];
        for posting in row.as_chunks().0 {
            buckets[usize::from(posting[0])].push(*posting);
        }
        for (bucket, postings) in (0..).zip(&buckets) {
            changes.put(TABLE, &Kind::Bucket.key(number, bucket), postings.as_flattened());
        }
    }
    let range = [number, number + 1].map(|segment| Kind::OpenPostings.key(segment, 0));
    changes.delete_range(TABLE, &range[0], &range[1]);
    let mut closed = HistorySegment { closed_ms: now.0, coverage: bounds.coverage.clone(), ..open };
    if has_shares {
        closed.tenants = thinning::measure(changes, number)?;
        closed.indexed_bytes = thinning::total(&closed.tenants);
        let mut shares = Shares::read(changes)?;
        shares.add(number, &closed.tenants);
        shares.write(bounds.first, changes);
    }
    changes.put(TABLE, &Kind::Segment.key(number, 0), &closed.encode_to_vec());
    if bounds.first == number {
        bounds.first_closed_ms = now.0;
    }
    bounds.closed_bytes += closed.bytes;
    bounds.open += 1;
    Ok(())
}

fn segment(view: &dyn View, number: u64) -> Result<Option<HistorySegment>, MachineError> {
    get_or_log(view, TABLE, &Kind::Segment.key(number, 0))
}

/// Removes the first segment or, if tenants compete for the room, old events of the largest.
/// Returns the size of what it had to read.
fn make_room(
    bounds: &mut HistoryBounds,
    settings: &HistorySettings,
    now: Timestamp,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    let mut shares = Shares::read(changes)?;
    let can_stay = bounds.first_closed_ms.saturating_add(settings.max_age_ms) > now.0
        && bounds.open - bounds.first < KEPT_SEGMENTS.max(settings.max_bytes / BYTES_PER_SEGMENT)
        && shares.is_contested()
        // A segment lists no tenants if it has lost all events, or was closed below format 4.
        && segment(changes, bounds.first)?.is_some_and(|first| !first.tenants.is_empty());
    if !can_stay {
        return remove_first(bounds, shares, changes).map(|()| 0);
    }
    let mut read_bytes = 0;
    if let Some((number, tenants)) = shares.next_to_yield(bounds) {
        read_bytes = remove_tenants(bounds, &mut shares, (number, &tenants), changes)?;
    }
    shares.write(bounds.first, changes);
    Ok(read_bytes)
}

/// Removes the events of the sorted `tenants` from a closed segment. Returns its former size.
fn remove_tenants(
    bounds: &mut HistoryBounds,
    shares: &mut Shares,
    (number, tenants): (u64, &[String]),
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    let Some(mut row) = segment(changes, number)? else { return Ok(0) };
    let removed: Vec<_> =
        row.tenants.extract_if(.., |part| tenants.binary_search(&part.tenant).is_ok()).collect();
    if removed.is_empty() {
        return Ok(0);
    }
    shares.remove(number, &removed);
    uncover(&mut bounds.coverage, &std::mem::take(&mut row.coverage));
    let old_bytes = row.bytes;
    thinning::thin((number, &mut row), bounds.hash_key, changes)?;
    changes.put(TABLE, &Kind::Segment.key(number, 0), &row.encode_to_vec());
    bounds.closed_bytes = (bounds.closed_bytes + row.bytes).saturating_sub(old_bytes);
    bounds.whole_from = bounds.whole_from.max(number + 1);
    bounds.whole_since_ms = bounds.whole_since_ms.max(row.closed_ms);
    Ok(old_bytes)
}

/// Ends the coverage of the messages up to a segment, whose coverage is `lost`.
fn uncover(coverage: &mut [PartitionCoverage], lost: &[PartitionCoverage]) {
    for lost in lost {
        for known in coverage.iter_mut().filter(|it| it.partition == lost.partition) {
            known.after_index = known.after_index.max(lost.last_index);
        }
    }
}

fn remove_first(
    bounds: &mut HistoryBounds,
    mut shares: Shares,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    // A salvaged store may lack the row.
    let unknown = || HistorySegment { coverage: bounds.coverage.clone(), ..Default::default() };
    let removed = segment(changes, bounds.first)?.unwrap_or_else(unknown);
    uncover(&mut bounds.coverage, &removed.coverage);
    if !removed.tenants.is_empty() {
        shares.remove(bounds.first, &removed.tenants);
        shares.write(bounds.first + 1, changes);
    }
    remove_segments(bounds.first, bounds.first + 1, changes);
    bounds.first += 1;
    bounds.kept_since_ms = bounds.kept_since_ms.max(removed.closed_ms);
    delays::remove_before(bounds.kept_since_ms, changes);
    bounds.first_closed_ms = segment(changes, bounds.first)?.map_or(0, |next| next.closed_ms);
    let left = bounds.closed_bytes.saturating_sub(removed.bytes);
    bounds.closed_bytes = if bounds.first == bounds.open { 0 } else { left };
    Ok(())
}

fn remove_segments(from: u64, to: u64, changes: &mut dyn Changes) {
    for kind in Kind::ALL {
        changes.delete_range(TABLE, &kind.key(from, 0), &kind.key(to, 0));
    }
}
