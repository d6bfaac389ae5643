//! Reads the history forwards, as message events.
//!
//! An event has the same position on every replica, and its id is made from that. What the
//! submitter attached to a message is stored once, with its acceptance, and is looked up here.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::hash::Hasher as _;

use bytes::Bytes;
use convoy_proto::accounting::{HistoryBounds, RecipientEvent};
use convoy_proto::events::{EventType, MessageEvent, MessageEventPage, ReadEventsRequest};
use convoy_proto::text_codec;
use prost::Message as _;
use rayon::prelude::*;
use serde_json::{Map, Value};
use siphasher::sip::SipHasher13;

use super::chunk;
use super::details::annotation;
use super::event::{is_report, time};
use super::index::Index;
use super::keys::{CHUNK_EVENTS, Position, SEGMENT_CHUNKS};
use super::reader::open;
use super::search::CLOCK_SKEW_MS;
use super::shares::lost_until;
use super::term::Term;
use crate::codec;
use crate::machine::{MachineError, View};

const DEFAULT_PAGE_SIZE: u32 = 100;
const MAX_PAGE_SIZE: u32 = 1000;
/// The work at which a page ends, for finding its events and again for completing them.
const PAGE_COST: u64 = 10_000;
const PAGE_BYTES: usize = 1 << 20;

/// Why no page can be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventsError {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// This replica has no history.
    #[error("the history is not available yet")]
    NotStarted,
    /// This replica has not applied the events before the position.
    #[error("the position is beyond the end of the history")]
    Ahead,
}

/// Where a page begins.
#[derive(Clone, Copy, Debug)]
enum Start {
    Oldest,
    End,
    /// At this position of the history that has this tag.
    At(u32, Position),
}

/// A valid request.
#[derive(Clone, Debug)]
pub struct EventQuery {
    request: ReadEventsRequest,
    start: Start,
}

impl EventQuery {
    /// Checks a request.
    ///
    /// # Errors
    ///
    /// Fails with [`EventsError::Invalid`].
    pub fn new(mut request: ReadEventsRequest) -> Result<Self, EventsError> {
        let invalid = |text: &str| EventsError::Invalid(text.to_owned());
        if request.page_size > MAX_PAGE_SIZE {
            return Err(invalid(&format!("a page has at most {MAX_PAGE_SIZE} events")));
        }
        if request.page_size == 0 {
            request.page_size = DEFAULT_PAGE_SIZE;
        }
        request.types.sort_unstable();
        request.types.dedup();
        if !request.types.iter().all(|it| EventType::ALL.map(i32::from).contains(it)) {
            return Err(invalid("an event type is unknown"));
        }
        let at = |(tag, position): (&str, &str)| {
            Some(Start::At(u32::from_str_radix(tag, 16).ok()?, Position::parse(position)?))
        };
        let start = match request.after.as_str() {
            "" => Some(Start::Oldest),
            "end" => Some(Start::End),
            text => text.split_once('-').and_then(at),
        };
        let start = start.ok_or_else(|| invalid("a position is `end`, or is taken from a page"))?;
        Ok(Self { request, start })
    }

    /// The tenant whose events are read; empty for all events.
    #[must_use]
    pub fn tenant(&self) -> &str {
        &self.request.tenant
    }

    fn matches(&self, event: &RecipientEvent) -> bool {
        let ReadEventsRequest { tenant, types, since_ms, accepted_since_ms, .. } = &self.request;
        event.details.as_ref().is_some_and(|details| {
            let mail_ms =
                if details.accepted_ms == 0 { details.at_ms } else { details.accepted_ms };
            details.r#type() != EventType::Unspecified
                && (tenant.is_empty() || event.tenant == *tenant)
                && (types.is_empty() || types.contains(&details.r#type))
                && details.at_ms >= *since_ms
                && mail_ms >= *accepted_since_ms
        })
    }
}

/// Tells the positions of one history from those of another cluster, or from before it was turned
/// off. Tenants see the tag, so it must not reveal the key of the index.
fn tag(bounds: &HistoryBounds) -> u32 {
    (SipHasher13::new_with_keys(bounds.hash_key, bounds.started_ms).finish() >> 32) as u32
}

fn position_text(tag: u32, position: Position) -> String {
    format!("{tag:08x}-{}", position.to_text())
}

const fn start_of(segment: u64) -> Position {
    Position { segment, chunk: 0, event: 0 }
}

const fn after(position: Position) -> Position {
    Position { event: position.event + 1, ..position }
}

/// Reads one page.
///
/// # Errors
///
/// The outer error means that the state cannot be read.
pub fn read_events(
    view: &dyn View,
    query: &EventQuery,
) -> Result<Result<MessageEventPage, EventsError>, MachineError> {
    let Some((_, bounds)) = open(view)? else { return Ok(Err(EventsError::NotStarted)) };
    let (mut index, own_tag) = (Index::new(view, &bounds), tag(&bounds));
    let start = match query.start {
        Start::Oldest => {
            let segment = index.segment_at(query.request.since_ms.saturating_sub(CLOCK_SKEW_MS))?;
            start_of(lost_until(view, &bounds, query.tenant(), segment)?.unwrap_or(segment))
        }
        Start::End => index.end(),
        Start::At(tag, _) if tag != own_tag => return Ok(Ok(missed(view, &bounds, query)?)),
        Start::At(_, at) if lost_until(view, &bounds, query.tenant(), at.segment)?.is_some() => {
            return Ok(Ok(missed(view, &bounds, query)?));
        }
        Start::At(_, at) if at > index.end() => return Ok(Err(EventsError::Ahead)),
        Start::At(_, at) => at,
    };
    let (found, mut next) = find(&mut index, query, start)?;
    let (count, is_brief) = (found.len(), query.request.brief);
    let events = describe(&mut index, &found, is_brief)?;
    if events.len() < count {
        next = after(found[events.len() - 1].0);
    }
    found.into_par_iter().with_min_len(CHUNK_EVENTS.into()).for_each(drop);
    // The rows are not read at the same instant, so some may have been removed meanwhile.
    let Some((_, now)) = open(view)? else { return Ok(Err(EventsError::NotStarted)) };
    if tag(&now) != own_tag || lost_until(view, &now, query.tenant(), start.segment)?.is_some() {
        let page = missed(view, &now, query)?;
        return Ok(Ok(MessageEventPage { missed: matches!(query.start, Start::At(..)), ..page }));
    }
    let (position, more) = (position_text(own_tag, next), next < index.end());
    Ok(Ok(MessageEventPage { events, position, more, missed: false, lag: None }))
}

/// The page that leads to the position from which the reader has lost nothing.
fn missed(
    view: &dyn View,
    bounds: &HistoryBounds,
    query: &EventQuery,
) -> Result<MessageEventPage, MachineError> {
    let first = lost_until(view, bounds, query.tenant(), 0)?.unwrap_or(0);
    let position = position_text(tag(bounds), start_of(first));
    Ok(MessageEventPage { events: Vec::new(), position, more: true, missed: true, lag: None })
}

type Found = (Position, Box<RecipientEvent>);

/// The matching events from `start` on, and the position at which the scan has stopped.
fn find(
    index: &mut Index<'_>,
    query: &EventQuery,
    start: Position,
) -> Result<(Vec<Found>, Position), MachineError> {
    let (term, size) = (Term::tenant(query.tenant()), query.request.page_size as usize);
    let mut found: Vec<Found> = Vec::new();
    for segment in start.segment..=index.bounds.open {
        let from = start.max(start_of(segment));
        if index.cost >= PAGE_COST {
            return Ok((found, from));
        }
        let chunks = index.chunks_from((segment, from.chunk), term.as_ref())?;
        let mut chunks =
            chunks.into_iter().map(|chunk| Position { segment, chunk, event: 0 }).peekable();
        while let Some(first) = chunks.peek().copied() {
            if index.cost >= PAGE_COST {
                return Ok((found, first.max(start)));
            }
            // Read only as many chunks as are sure to be needed, and decode them in parallel.
            let (needed, mut rows) =
                (1 + (size - found.len()) / usize::from(CHUNK_EVENTS), Vec::new());
            while let Some(first) =
                chunks.next_if(|_| rows.len() < needed && index.cost < PAGE_COST)
            {
                rows.push((first, index.row(segment, first.chunk)?));
            }
            let matching =
                rows.into_par_iter().map(|(first, row)| matching(query, start, first, &row));
            found.extend(matching.collect::<Vec<_>>().into_iter().flatten());
            if let Some(&(next, _)) = found.get(size) {
                found.truncate(size);
                return Ok((found, next));
            }
        }
    }
    Ok((found, index.end()))
}

/// The matching events from `start` on in the chunk that begins at `first`.
fn matching(query: &EventQuery, start: Position, first: Position, row: &[u8]) -> Vec<Found> {
    let events = (0..).zip(chunk::decode((first.segment, first.chunk), row));
    let events = events.map(|(event, it)| (Position { event, ..first }, it));
    let events = events.filter(|(at, it)| *at >= start && query.matches(it));
    events.map(|(at, it)| (at, Box::new(it))).collect()
}

/// The message events of `found`, or as many of the first as fit into a page; at least one.
fn describe(
    index: &mut Index<'_>,
    found: &[Found],
    is_brief: bool,
) -> Result<Vec<MessageEvent>, MachineError> {
    let (tag, max_cost) = (tag(index.bounds), index.cost + PAGE_COST);
    if is_brief {
        return Ok(found.iter().map(|found| brief(tag, found)).collect());
    }
    let mut acceptances = Acceptances::of(found);
    let (mut events, mut bytes) = (Vec::new(), 0);
    for one in found {
        let event = complete(brief(tag, one), &one.1, acceptances.find(index, one)?);
        bytes += event.encoded_len();
        events.push(event);
        if bytes >= PAGE_BYTES || index.cost >= max_cost {
            break;
        }
    }
    Ok(events)
}

/// Whether the event is a report or an unsubscribe.
fn is_late(event: &RecipientEvent) -> bool {
    event.id.is_empty() || is_report(event)
}

/// The id of the message that an event belongs to; may be empty.
fn message_of(event: &RecipientEvent) -> &Bytes {
    event.details.as_ref().filter(|_| event.id.is_empty()).map_or(&event.id, |it| &it.about)
}

/// The annotated acceptances of the messages of a page.
struct Acceptances<'a> {
    /// The messages that have not been looked up yet.
    wanted: HashSet<&'a [u8]>,
    known: HashMap<Bytes, Cow<'a, RecipientEvent>>,
}

impl<'a> Acceptances<'a> {
    fn of(page: &'a [Found]) -> Self {
        let events =
            || page.iter().map(|(_, event)| &**event).filter(|it| !message_of(it).is_empty());
        // An acceptance in the page needs no lookup, unless another event has its metadata.
        let whole = events().filter(|it| annotation(it).is_some_and(|it| it.metadata_of.is_none()));
        let known: HashMap<_, _> = whole.map(|it| (it.id.clone(), Cow::Borrowed(it))).collect();
        let ids = events().map(message_of).filter(|id| !known.contains_key(*id));
        Self { wanted: ids.map(|id| &id[..]).collect(), known }
    }

    fn find(
        &mut self,
        index: &mut Index<'_>,
        (at, event): &Found,
    ) -> Result<Option<&RecipientEvent>, MachineError> {
        let id = message_of(event);
        if self.wanted.contains(&id[..]) {
            let accepted_ms = event.details.as_ref().map_or(0, |it| it.accepted_ms);
            let (since_ms, last) = match codec::read_message_id(id) {
                // A late event comes from another partition, and so can precede the acceptance.
                Ok(about) if is_late(event) => (accepted_ms.min(about.time().0), index.end()),
                _ => (accepted_ms, *at),
            };
            let chunk =
                index.annotated_chunk(id, since_ms, last, &|it| self.wanted.contains(it))?;
            for other in chunk.into_iter().filter(|other| annotation(other).is_some()) {
                if self.wanted.remove(&other.id[..]) {
                    self.known.insert(other.id.clone(), Cow::Owned(other));
                }
            }
            self.wanted.remove(&id[..]);
        }
        // An archive copy has no tenant, unlike the first recipient of its message.
        Ok(self
            .known
            .get(id)
            .map(|it| &**it)
            .filter(|acceptance| acceptance.tenant == event.tenant || event.tenant.is_empty()))
    }
}

fn brief(tag: u32, (at, event): &Found) -> MessageEvent {
    let chunk = at.segment * u64::from(SEGMENT_CHUNKS) + u64::from(at.chunk);
    let number = chunk * u64::from(CHUNK_EVENTS) + u64::from(at.event);
    let (r#type, at_ms) = event.details.as_ref().map_or((0, 0), |it| (it.r#type, it.at_ms));
    MessageEvent {
        id: ((u128::from(tag) << 48) + u128::from(number)).to_string(),
        r#type,
        at_ms,
        position: position_text(tag, after(*at)),
        ..MessageEvent::default()
    }
}

fn id_text(id: &[u8]) -> Option<String> {
    codec::read_message_id(id).ok().map(|id| id.to_string())
}

/// Adds what the event and the acceptance of its message say.
fn complete(
    brief: MessageEvent,
    event: &RecipientEvent,
    acceptance: Option<&RecipientEvent>,
) -> MessageEvent {
    let (details, happened) = (event.details.clone(), event.event.clone());
    let (details, happened) = (details.unwrap_or_default(), happened.unwrap_or_default());
    let message_id = id_text(message_of(event)).unwrap_or_default();
    let is_late = is_late(event);
    // What a report says about the message is less reliable than its acceptance.
    let own = acceptance.filter(|_| is_late).unwrap_or(event);
    let (reply, feedback_type) = match details.r#type() {
        EventType::SpamComplaint => (String::new(), happened.reply),
        _ => (happened.reply, String::new()),
    };
    let mut described = MessageEvent {
        tenant: event.tenant.clone(),
        message_id,
        header_message_id: acceptance.unwrap_or(event).message_id.clone(),
        job: own.job.clone(),
        sender: own.sender.clone(),
        recipient: if details.recipient.is_empty() {
            event.rcpt.clone()
        } else {
            details.recipient
        },
        accepted_ms: if is_late { 0 } else { details.accepted_ms },
        vmta: happened.queue.split_once('/').map_or("", |(_, vmta)| vmta).to_owned(),
        remote: happened.remote,
        source_ip: happened.source_ip,
        status: happened.status,
        reply,
        bounce_category: details.bounce_category,
        feedback_type,
        unverified: details.unverified,
        own_failure: details.own_failure,
        possible_duplicate: happened.possible_duplicate,
        ..brief
    };
    text_codec::complete_event(&mut described);
    if let Some(acceptance) = acceptance {
        annotate(&mut described, acceptance);
    }
    if details.erased {
        described.header_message_id.clear();
        described.metadata.clear();
        described.tags.clear();
    }
    described
}

fn annotate(event: &mut MessageEvent, acceptance: &RecipientEvent) {
    let Some(given) = annotation(acceptance) else { return };
    event.accepted_ms = time(acceptance).0;
    event.transactional = acceptance.details.as_ref().is_some_and(|it| it.transactional);
    let transmission_id = id_text(&given.transmission_id);
    event.transmission_id = transmission_id.unwrap_or_else(|| event.message_id.clone());
    event.copy = event.tenant != acceptance.tenant
        || !given.copy.is_empty() && given.copy.eq_ignore_ascii_case(&event.recipient);
    // Applications find their contact by the metadata, and a copy says nothing about the contact.
    if !event.copy {
        event.metadata = merge_metadata(&given.metadata, &given.recipient_metadata);
        event.tags.clone_from(&given.tags);
    }
}

/// Merges two JSON objects, of which `own` takes precedence. An empty text is an absent object.
fn merge_metadata(common: &str, own: &str) -> String {
    if common.is_empty() || own.is_empty() {
        return [common, own].concat();
    }
    let object = |json: &str| serde_json::from_str::<Map<String, Value>>(json).unwrap_or_default();
    Value::Object(object(common).into_iter().chain(object(own)).collect()).to_string()
}
