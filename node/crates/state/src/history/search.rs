//! The searches of the history: pages of timelines, and the messages for one address.

use std::collections::{BTreeSet, HashSet};

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_proto::accounting::{HistorySegment, HistorySettings, RecipientEvent};
use convoy_proto::admin::{
    HistoryEventKind, HistoryReply, HistoryRequest, IndexedRange, RecipientIndexReply,
};
use convoy_proto::lookups::EventFilter;
use prost::Message as _;

use super::event::{header_message_id, kind, time};
use super::keys::{Kind, Position, TABLE};
use super::reader::{Found, Reader, Scan, open};
use super::term::{Field, Term};
use super::{filter, timeline};
use crate::codec;
use crate::machine::{MachineError, View};
use crate::privacy::Privacy;
use crate::search_error::SearchError;
use crate::undecodable::get_or_log;

const DEFAULT_ITEMS: u32 = 100;
const MAX_ITEMS: u32 = 1000;
/// The longest value that can be searched for.
const MAX_VALUE_BYTES: usize = 1000;
/// The work and the size at which a page ends. The work takes a few tenths of a second.
const PAGE_COST: u64 = 40_000;
const PAGE_BYTES: usize = 1 << 20;
/// How far the clocks of the nodes are assumed to differ at most.
pub(super) const CLOCK_SKEW_MS: u64 = 60_000;

/// A valid request.
#[derive(Clone, Debug)]
pub struct Query {
    request: HistoryRequest,
    filter: EventFilter,
    /// On later pages: the end of the history at the first page, and where this page starts.
    resume: Option<(Position, Position)>,
}

impl Query {
    /// Checks a request.
    ///
    /// # Errors
    ///
    /// Fails with [`SearchError::Invalid`].
    pub fn new(request: HistoryRequest) -> Result<Self, SearchError> {
        Self::filtered(request, EventFilter::default())
    }

    /// Checks a request whose events must also match a filter.
    ///
    /// # Errors
    ///
    /// Fails with [`SearchError::Invalid`].
    pub fn filtered(request: HistoryRequest, filter: EventFilter) -> Result<Self, SearchError> {
        let invalid = |text: &str| Err(SearchError::Invalid(text.to_owned()));
        let HistoryRequest { rcpt, sender, message_id, job, tenant, page_token, .. } = &request;
        let values = [rcpt, sender, message_id, job, tenant];
        if values.iter().all(|value| value.trim().is_empty()) && filter::terms(&filter).is_empty() {
            return invalid("give a recipient, sender, message id, job, tenant or user");
        }
        let EventFilter { user, provider, source_ip, category, status, .. } = &filter;
        let more = [user, provider, source_ip, category, status];
        if values.iter().chain(&more).any(|value| value.len() > MAX_VALUE_BYTES) {
            return invalid(&format!("a search term has at most {MAX_VALUE_BYTES} bytes"));
        }
        if request.max_items > MAX_ITEMS {
            return invalid(&format!("a page has at most {MAX_ITEMS} recipients"));
        }
        let positions = page_token.split_once('-');
        let resume = positions.and_then(|(end, at)| Position::parse(end).zip(Position::parse(at)));
        if resume.is_none() && !page_token.is_empty() {
            return invalid("the page token is not from an earlier reply");
        }
        Ok(Self { request, filter, resume })
    }

    /// The tenant whose mail is searched; empty if the search is not limited to one.
    #[must_use]
    pub fn tenant(&self) -> &str {
        &self.request.tenant
    }

    /// The terms that one event must match, the most selective first.
    fn terms(&self, settings: &HistorySettings) -> Result<Vec<Term>, SearchError> {
        fn given(text: &str) -> Option<&str> {
            Some(text.trim()).filter(|text| !text.is_empty())
        }
        let HistoryRequest { rcpt, sender, message_id, job, tenant, .. } = &self.request;
        let message = given(message_id).map(|text| match text.parse::<MessageId>() {
            Ok(id) => Term::id(&codec::message_id(id)),
            Err(_) => Term::new(Field::MessageId, header_message_id(text)),
        });
        let terms = [
            message,
            given(rcpt).map(|rcpt| rcpt_term(settings, bare(rcpt))).transpose()?,
            given(job).map(|job| Term::new(Field::Job, job)),
            given(sender).map(|sender| Term::new(Field::Sender, bare(sender))),
            given(tenant).map(|tenant| Term::new(Field::Tenant, tenant)),
        ];
        let time = filter::time_term(&self.filter, self.request.since_ms);
        Ok(terms.into_iter().flatten().chain(time).chain(filter::terms(&self.filter)).collect())
    }
}

fn bare(address: &str) -> &str {
    address.strip_prefix('<').and_then(|rest| rest.strip_suffix('>')).unwrap_or(address)
}

/// The term for an address as the privacy policy has stored it.
pub(super) fn rcpt_term(settings: &HistorySettings, address: &str) -> Result<Term, SearchError> {
    match settings.privacy.as_ref().map(Privacy::new) {
        None => Ok(Term::new(Field::Rcpt, address)),
        Some(privacy) if privacy.is_hash() => Ok(Term::new(Field::Rcpt, &privacy.address(address))),
        Some(_) => Err(SearchError::Redacted),
    }
}

/// Finds one page of timelines.
///
/// # Errors
///
/// The outer error means that the state cannot be read.
pub fn search(
    view: &dyn View,
    query: &Query,
) -> Result<Result<HistoryReply, SearchError>, MachineError> {
    let Some((settings, bounds)) = open(view)? else { return Ok(Err(SearchError::NotStarted)) };
    let terms = match query.terms(&settings) {
        Ok(terms) => terms,
        Err(error) => return Ok(Err(error)),
    };
    let reader = Reader::new(view, bounds)?;
    let (end, start) = query.resume.unwrap_or((reader.end(), reader.end()));
    let since = Timestamp(query.request.since_ms);
    // Attempts have neither the Message-ID nor the user, so an old acceptance can lead to a recent
    // event.
    let filter = &query.filter;
    let needs_acceptance = !query.request.message_id.is_empty() || !filter.user.is_empty();
    let skips_until = if needs_acceptance { Timestamp(0) } else { since };
    let first_segment = first_segment_since(view, &reader, skips_until)?;
    let scan = Scan::new(terms.clone(), start.min(reader.end()), first_segment);
    let kept_since_ms = reader.bounds.kept_since_ms.max(reader.bounds.whole_since_ms);
    let reply = HistoryReply { kept_since_ms, ..Default::default() };
    let max_items = Some(query.request.max_items).filter(|n| *n > 0).unwrap_or(DEFAULT_ITEMS);
    let (max_items, seen) = (max_items as usize, HashSet::new());
    let page =
        Page { reader, terms, filter, end, since, skips_until, max_items, seen, reply, bytes: 0 };
    page.fill(scan).map(Ok)
}

/// The first segment that can have events at or after `since`.
fn first_segment_since(
    view: &dyn View,
    reader: &Reader<'_>,
    since: Timestamp,
) -> Result<u64, MachineError> {
    let (mut low, mut high) = (reader.bounds.first, reader.bounds.open);
    while low < high {
        let middle = low.midpoint(high);
        let segment: Option<HistorySegment> =
            get_or_log(view, TABLE, &Kind::Segment.key(middle, 0))?;
        match segment.is_some_and(|it| it.closed_ms + CLOCK_SKEW_MS < since.0) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Ok(low)
}

/// A page that is being filled. A timeline is listed at its newest matching event before `end`, so
/// that it is on exactly one page even if it grows between two of them.
struct Page<'a> {
    reader: Reader<'a>,
    terms: Vec<Term>,
    filter: &'a EventFilter,
    end: Position,
    since: Timestamp,
    /// Events before this time do not match.
    skips_until: Timestamp,
    max_items: usize,
    /// The events of the timelines that have been gathered.
    seen: HashSet<Position>,
    reply: HistoryReply,
    bytes: usize,
}

impl Page<'_> {
    fn fill(mut self, mut scan: Scan) -> Result<HistoryReply, MachineError> {
        while let Some(matches) = self.reader.step(&mut scan)? {
            for found in matches {
                let is_shown = found.1.event.is_some() && self.matches(&found.1);
                if !is_shown || self.seen.contains(&found.0) {
                    continue;
                }
                if !self.add(&found)? {
                    return Ok(self.continued(Position { event: found.0.event + 1, ..found.0 }));
                }
                if self.reader.cost >= PAGE_COST || self.bytes >= PAGE_BYTES {
                    return Ok(self.continued(found.0));
                }
            }
            if self.reader.cost >= PAGE_COST {
                return Ok(self.continued(scan.position));
            }
        }
        Ok(self.reply)
    }

    /// Lists the timeline of an event, if this is its place. Returns false if there is no room.
    fn add(&mut self, found: &Found) -> Result<bool, MachineError> {
        let events = timeline::events_of(&mut self.reader, found)?;
        self.seen.extend(events.iter().map(|(at, _)| *at));
        let is_later = |at: &Position| found.0 < *at && *at < self.end;
        let is_listed = events.iter().any(|(at, event)| is_later(at) && self.matches(event));
        if is_listed || events.iter().all(|(_, event)| time(event) < self.since) {
            return Ok(true);
        }
        if self.reply.timelines.len() == self.max_items {
            return Ok(false);
        }
        let timeline = timeline::timeline(events);
        self.bytes += timeline.encoded_len();
        self.reply.timelines.push(timeline);
        Ok(true)
    }

    fn matches(&self, event: &RecipientEvent) -> bool {
        time(event) >= self.skips_until
            && self.terms.iter().all(|term| term.matches(event))
            && filter::matches(self.filter, event)
    }

    /// Ends the page. The next one has the events before `position`.
    fn continued(self, position: Position) -> HistoryReply {
        let next_page_token = format!("{}-{}", self.end.to_text(), position.to_text());
        HistoryReply { next_page_token, ..self.reply }
    }
}

/// The messages that were accepted for an address, with the ranges of the partitions' logs for
/// which that list is complete. There are no ranges if the history cannot tell, or if the address
/// has so many messages that a scan of the queue is as quick.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub fn indexed_messages(view: &dyn View, rcpt: &str) -> Result<RecipientIndexReply, MachineError> {
    const MAX_IDS: usize = 10_000;
    let Some((settings, bounds)) = open(view)? else { return Ok(RecipientIndexReply::default()) };
    let Ok(term) = rcpt_term(&settings, rcpt) else { return Ok(RecipientIndexReply::default()) };
    let mut reader = Reader::new(view, bounds)?;
    let (mut scan, mut ids) = (reader.scan(vec![term]), BTreeSet::new());
    while let Some(found) = reader.step(&mut scan)? {
        let accepted = found.iter().filter(|(_, event)| kind(event) == HistoryEventKind::Accepted);
        ids.extend(accepted.flat_map(|(_, event)| codec::read_message_id(&event.id)));
        if reader.is_incomplete || ids.len() > MAX_IDS || reader.cost >= PAGE_COST {
            return Ok(RecipientIndexReply::default());
        }
    }
    let ranges = reader.bounds.coverage.iter().map(|covered| IndexedRange {
        partition: covered.partition,
        after_index: covered.after_index,
        before_index: covered.last_index,
    });
    let ids = ids.iter().map(MessageId::to_string).collect();
    Ok(RecipientIndexReply { ranges: ranges.collect(), ids })
}
