//! Erases an address from the history and its index. The events keep their positions, so that the
//! readers of message events and the backlogs of webhooks continue where they are.

use std::collections::BTreeSet;

use convoy_base::id::MessageId;
use convoy_message::verp;
use convoy_proto::accounting::{Annotation, HistoryBounds, HistoryChunk, RecipientEvent};
use convoy_proto::admin::HistoryEventKind;
use convoy_proto::delays::StoredDelays;
use prost::Message as _;

use super::details::{annotation, is_erased, share_metadata};
use super::event::{is_report, kind, time};
use super::index::Index;
use super::keys::{self, Kind, TABLE};
use super::term::{self, Posting};
use crate::codec;
use crate::machine::{Changes, MachineError, Row, Table, View};
use crate::person::rows::{Owned, Rows};
use crate::person::{PLACEHOLDER, Person};
use crate::undecodable::{decode_or_log, get_or_log};

pub(crate) const EVENTS: Rows = Rows {
    table: TABLE,
    from: &[Kind::Chunk as u8],
    to: &[Kind::Chunk as u8 + 1],
    erase: erase_events,
};
pub(crate) const DELAYS: Rows =
    Rows { table: TABLE, from: &[keys::DELAYS], to: &[keys::DELAYS + 1], erase: erase_delays };

/// What the tenant owns in a chunk.
pub(crate) fn owned(person: &Person, row: &Row) -> Owned {
    let chunk = decode_or_log::<HistoryChunk>(row.value.as_slice()).unwrap_or_default();
    let mut found = Owned::default();
    for event in &chunk.events {
        found.recipients.extend(in_dsn(person, event));
        if person.covers(&event.tenant, accepted_ms(event)) {
            found.recipients.extend(addresses(event).filter_map(|it| person.listed(&it)));
            // A report can name any sender.
            if !is_report(event) {
                found.verp_senders.extend(person.verp_sender(&event.sender));
            }
        }
    }
    found
}

fn erase_events(
    person: &Person,
    row: &Row,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    let Some(mut old) = decode_or_log::<HistoryChunk>(row.value.as_slice()) else { return Ok(0) };
    if person.is_by_ownership() {
        unshare_metadata(&mut old.events);
    }
    let mut new = old.clone();
    let own = old.events.iter().filter(|it| covers(person, it) && is_about(person, it));
    let own_ids: BTreeSet<&str> = own.map(|event| event.message_id.as_str()).collect();
    for event in new.events.iter_mut().filter(|it| covers(person, it)) {
        // The other recipients of the person's message have its `Message-ID` too.
        let is_own_message = own_ids.contains(event.message_id.as_str());
        person.mask_in(&mut event.message_id, is_own_message);
        erase_event(person, event);
    }
    let count = old.events.iter().zip(&new.events).filter(|(old, new)| old != new).count();
    if count > 0 {
        if person.is_by_ownership() {
            let continued = continued_message(changes, &row.key)?;
            new.events = without_unused_texts(&new.events, &continued);
        }
        changes.put(TABLE, &row.key, &new.encode_to_vec());
        reindex(&row.key, &old.events, &new.events, changes)?;
    }
    Ok(count as u64)
}

fn covers(person: &Person, event: &RecipientEvent) -> bool {
    person.covers(&event.tenant, accepted_ms(event)) || in_dsn(person, event).is_some()
}

/// A report that came back by mail has the VERP address as its sender.
fn in_dsn(person: &Person, event: &RecipientEvent) -> Option<String> {
    let find = |path: &str| person.in_dsn(&event.tenant, path, accepted_ms(event));
    find(&event.rcpt).or_else(|| find(&event.sender).filter(|_| is_report(event)))
}

/// When the event's message was accepted, or else the time of the event.
fn accepted_ms(event: &RecipientEvent) -> u64 {
    let details = event.details.as_ref();
    let accepted_ms = details.map(|it| it.accepted_ms).filter(|at| *at > 0);
    let at_ms = details.map_or_else(|| time(event).0, |it| it.at_ms);
    accepted_ms.unwrap_or(at_ms)
}

/// The addresses of an event's recipient. After forwarding, a report has several.
fn addresses(event: &RecipientEvent) -> impl Iterator<Item = String> {
    let in_token = event.details.as_ref().map(|it| it.recipient.clone());
    let in_sender = if is_report(event) { verp::decode(&event.sender) } else { None };
    [Some(event.rcpt.clone()), in_token, in_sender].into_iter().flatten()
}

fn is_about(person: &Person, event: &RecipientEvent) -> bool {
    if person.is_by_ownership() {
        return addresses(event).any(|it| person.is(&it));
    }
    person.is(&event.rcpt) || event.details.as_ref().is_some_and(|it| person.is(&it.recipient))
}

/// The person's own events also lose their reply, and in format 4 the recipient's metadata.
fn erase_event(person: &Person, event: &mut RecipientEvent) {
    let is_own = is_about(person, event);
    if is_own {
        PLACEHOLDER.clone_into(&mut event.rcpt);
    } else {
        person.mask(&mut event.rcpt);
    }
    // The replies about a sender stay, even if the tenant has also sent mail to that address.
    let keeps_reply = person.subject().by_tenant && person.is(&event.sender);
    let mut texts: Vec<&mut String> = Vec::new();
    if person.is_by_ownership() {
        mask_senders(person, event, is_own);
        if is_own {
            mark_erased(person, event);
        }
    } else {
        texts.extend([&mut event.sender, &mut event.submitted_sender]);
    }
    if let Some(happened) = &mut event.event {
        if is_own {
            happened.reply.clear();
        }
        texts.extend((!keeps_reply).then_some(&mut happened.reply));
    }
    if let Some(details) = &mut event.details {
        texts.push(&mut details.recipient);
        if let Some(given) = &mut details.annotation {
            // From format 5 on, only the other recipients of the message show these texts.
            let is_shown = is_own && !person.is_by_ownership();
            if is_shown {
                given.recipient_metadata.clear();
            }
            let shared = [&mut given.metadata, &mut given.recipient_metadata, &mut given.copy];
            for text in shared.into_iter().chain(&mut given.tags) {
                person.mask_in(text, is_shown);
            }
        }
    }
    for text in texts {
        person.mask_in(text, is_own);
    }
}

/// A tenant cannot change the sender that it has submitted, by which operators find its mail.
fn mask_senders(person: &Person, event: &mut RecipientEvent, is_own: bool) {
    if !person.subject().by_tenant {
        person.mask_sender(&mut event.submitted_sender, is_own);
    } else if is_acceptance(event) && event.submitted_sender.is_empty() {
        return;
    }
    person.mask_sender(&mut event.sender, is_own);
}

/// The texts that an acceptance stores for its whole message are left to [`without_unused_texts`].
fn mark_erased(person: &Person, event: &mut RecipientEvent) {
    person.mask_in(&mut event.job, true);
    if annotation(event).is_none() {
        event.message_id.clear();
    }
    let Some(details) = &mut event.details else { return };
    details.erased = true;
    if !details.recipient.is_empty() {
        PLACEHOLDER.clone_into(&mut details.recipient);
    }
}

fn is_acceptance(event: &RecipientEvent) -> bool {
    kind(event) == HistoryEventKind::Accepted
}

fn annotation_mut(event: &mut RecipientEvent) -> Option<&mut Annotation> {
    event.details.as_mut()?.annotation.as_mut()
}

/// Gives each annotation its own copy of the request's metadata.
fn unshare_metadata(events: &mut [RecipientEvent]) {
    let stored: Vec<_> = events.iter().map(|it| Some(annotation(it)?.metadata.clone())).collect();
    for given in events.iter_mut().filter_map(annotation_mut) {
        if let Some(index) = given.metadata_of.take() {
            given.metadata = stored.get(index as usize).cloned().flatten().unwrap_or_default();
        }
    }
}

/// The id in the acceptance that begins the chunk after `key`; empty if there is none.
fn continued_message(view: &dyn View, key: &[u8]) -> Result<Vec<u8>, MachineError> {
    let next = view.scan(TABLE, &[key, &[0]].concat(), EVENTS.to, 1)?.pop();
    let chunk = next.and_then(|row| decode_or_log::<HistoryChunk>(row.value.as_slice()));
    let first = chunk.and_then(|it| it.events.into_iter().next()).filter(is_acceptance);
    Ok(first.map(|event| event.id.to_vec()).unwrap_or_default())
}

/// The events to store. A message loses its `Message-ID`, metadata and tags with its last
/// recipient, unless it is `continued` in the next chunk. Its `bcc` copy never shows metadata.
fn without_unused_texts(events: &[RecipientEvent], continued: &[u8]) -> Vec<RecipientEvent> {
    let mut chunk = Vec::new();
    for old in events {
        let mut event = old.clone();
        let others = events.iter().filter(|it| it.id == old.id && is_acceptance(it));
        let mut others = others.filter(|it| it.tenant == old.tenant);
        if is_erased(old)
            && old.id != continued
            && let Some(given) = annotation_mut(&mut event)
            && others.all(|it| is_erased(it) || it.rcpt.eq_ignore_ascii_case(&given.copy))
        {
            (given.metadata, given.recipient_metadata) = (String::new(), String::new());
            given.tags.clear();
            event.message_id.clear();
        }
        share_metadata(&mut event, &chunk, true);
        chunk.push(event);
    }
    chunk
}

/// Replaces the postings of the chunk with this key.
fn reindex(
    key: &[u8],
    old: &[RecipientEvent],
    new: &[RecipientEvent],
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let bounds: Option<HistoryBounds> = get_or_log(changes, Table::State, keys::BOUNDS)?;
    let segment = key.get(1..).and_then(<[u8]>::first_chunk::<8>).copied().map(u64::from_be_bytes);
    let Some((bounds, segment)) = bounds.zip(segment) else { return Ok(()) };
    let chunk = key.last_chunk().copied().map_or(0, u16::from_be_bytes);
    let [old, new] =
        [old, new].map(|events| term::postings(chunk, &term::hashes(bounds.hash_key, events)));
    if segment == bounds.open {
        changes.put(TABLE, &Kind::OpenPostings.key(segment, chunk), new.as_flattened());
        return Ok(());
    }
    let (old, new) = (BTreeSet::from_iter(old), BTreeSet::from_iter(new));
    let buckets: BTreeSet<u8> = old.symmetric_difference(&new).map(|posting| posting[0]).collect();
    let chunk_of = |posting: &Posting| u16::from_be_bytes([posting[4], posting[5]]);
    for bucket in buckets {
        let key = Kind::Bucket.key(segment, bucket.into());
        let row = changes.get(TABLE, &key)?.unwrap_or_default();
        let mut postings: Vec<Posting> = row.as_chunks().0.to_vec();
        postings.retain(|posting| chunk_of(posting) != chunk);
        postings.extend(new.iter().filter(|posting| posting[0] == bucket));
        postings.sort_by_key(chunk_of);
        changes.put(TABLE, &key, postings.as_flattened());
    }
    Ok(())
}

/// Deletes the row of the person's holds, whose key has the address, or masks the texts of a row.
fn erase_delays(
    person: &Person,
    row: &Row,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    let subject = String::from_utf8_lossy(row.key.get(1 + size_of::<u64>()..).unwrap_or_default());
    let message = subject.strip_prefix("message/").unwrap_or_default();
    let (id, rcpt) = message.split_once('/').unwrap_or((message, ""));
    if !person.is_everywhere() && !is_covered(changes, person, id)? {
        return Ok(0);
    }
    if person.is(rcpt) {
        changes.delete(TABLE, &row.key);
        return Ok(1);
    }
    let Some(mut stored) = decode_or_log::<StoredDelays>(row.value.as_slice()) else {
        return Ok(0);
    };
    let delays = stored.reports.iter_mut().filter_map(|report| report.delay.as_mut());
    let count: u64 = delays.map(|delay| u64::from(person.mask(&mut delay.text))).sum();
    if count > 0 {
        changes.put(TABLE, &row.key, &stored.encode_to_vec());
    }
    Ok(count)
}

/// Whether the history has a message with this id that the erasure covers.
fn is_covered(view: &dyn View, person: &Person, id: &str) -> Result<bool, MachineError> {
    let bounds: Option<HistoryBounds> = get_or_log(view, Table::State, keys::BOUNDS)?;
    let Some((bounds, id)) = bounds.zip(id.parse::<MessageId>().ok()) else { return Ok(false) };
    let (mut index, encoded) = (Index::new(view, &bounds), codec::message_id(id));
    let end = index.end();
    let chunk = index.annotated_chunk(&encoded, id.time().0, end, &|it| encoded == it)?;
    Ok(chunk.iter().any(|it| person.covers(&it.tenant, time(it).0)))
}
