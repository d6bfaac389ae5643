//! Gathers all events of one recipient of one message.
//!
//! Attempts have the id of their message, and so has a bounce or complaint that returns a token.
//! Other reports have only the Message-ID header, so they belong to the last acceptance with it.

use std::collections::BTreeSet;

use convoy_proto::admin::{HistoryEventKind as Kind, Timeline};

use super::details::is_erased;
use super::event::{is_report, kind};
use super::reader::{Found, Reader, Scan};
use super::term::{Field, Term};
use crate::codec;
use crate::machine::MachineError;

/// The most events that are read for a timeline.
const MAX_READ_EVENTS: usize = 30_000;
/// The most reports that are read for a recipient, and for its message.
const MAX_REPORTS: usize = 20;
/// A long timeline shows this many of its first events, and as many of its last.
const SHOWN_EVENTS: usize = 50;

/// The events of the timeline to which `found` belongs, oldest first.
pub(super) fn events_of(
    reader: &mut Reader<'_>,
    found: &Found,
) -> Result<Vec<Found>, MachineError> {
    let member = match is_report(&found.1) && found.1.id.is_empty() {
        true => acceptance_of_report(reader, found)?,
        false => Some(found.clone()),
    };
    let Some((_, member)) = member.filter(|(_, member)| !member.id.is_empty()) else {
        return Ok(vec![found.clone()]);
    };
    // A report may name another address than its token does, or none.
    let reported = member.details.as_ref().filter(|_| is_report(&member));
    let rcpt = reported.map_or(&member.rcpt, |details| &details.recipient);
    let mut events = own_events(reader, &member.id, rcpt)?;
    // An archive copy can have the address of one of the tenant's recipients.
    events.retain(|(_, event)| event.tenant == member.tenant);
    let first_segment = events.last().map_or(reader.bounds.first, |(at, _)| at.segment);
    if let Some(acceptance) = events.last().filter(|(_, it)| kind(it) == Kind::Accepted).cloned() {
        events.extend(reports_of(reader, &acceptance)?);
    }
    let terms = vec![Term::id(&member.id), Term::new(Field::ReportedRcpt, rcpt)];
    let with_token = Scan::new(terms, reader.end(), first_segment);
    events.extend(newest(reader, with_token, MAX_REPORTS)?);
    events.push(found.clone());
    events.sort_by_key(|(at, _)| *at);
    events.dedup_by_key(|(at, _)| *at);
    Ok(events)
}

/// A recipient's events other than reports, from the newest back to the acceptance.
fn own_events(reader: &mut Reader<'_>, id: &[u8], rcpt: &str) -> Result<Vec<Found>, MachineError> {
    let mut scan = reader.scan(vec![Term::new(Field::Rcpt, rcpt), Term::id(id)]);
    let mut events = Vec::new();
    while events.len() < MAX_READ_EVENTS
        && let Some(found) = reader.step(&mut scan)?
    {
        if let Some((at, _)) = found.iter().find(|(_, event)| kind(event) == Kind::Accepted) {
            // Redaction can give several recipients one name, and they may begin a segment earlier.
            scan.first_segment = scan.first_segment.max(at.segment.saturating_sub(1));
        }
        events.extend(found.into_iter().filter(|(_, event)| !is_report(event)));
    }
    Ok(events)
}

/// The newest reports without a token about an accepted recipient.
fn reports_of(reader: &mut Reader<'_>, acceptance: &Found) -> Result<Vec<Found>, MachineError> {
    let (accepted_at, accepted) = acceptance;
    let message_id = Term::new(Field::ReportedMessageId, &accepted.message_id);
    let since = |terms| Scan::new(terms, reader.end(), accepted_at.segment);
    let named = since(vec![message_id.clone(), Term::new(Field::Rcpt, &accepted.rcpt)]);
    let all = since(vec![message_id]);
    let mut reports = newest(reader, named, MAX_REPORTS)?;
    if accepted.is_only_recipient {
        reports.extend(newest(reader, all, MAX_REPORTS)?);
    }
    let mut own = Vec::new();
    for report in reports.into_iter().filter(|(at, it)| at > accepted_at && it.id.is_empty()) {
        if acceptance_of_report(reader, &report)?.is_some_and(|(at, _)| at == *accepted_at) {
            own.push(report);
        }
    }
    Ok(own)
}

/// The last acceptance of the report's recipient with the returned Message-ID, and with its own
/// tenant if it has one. If the report names another address or none, as after forwarding or
/// redaction, the Message-ID must have gone to only one recipient.
fn acceptance_of_report(
    reader: &mut Reader<'_>,
    (at, report): &Found,
) -> Result<Option<Found>, MachineError> {
    if report.message_id.is_empty() || report.details.as_ref().is_some_and(|it| it.ambiguous) {
        return Ok(None);
    }
    let message_id = Term::new(Field::AcceptedMessageId, &report.message_id);
    let before = |mut terms: Vec<Term>| {
        terms.extend(Term::tenant(&report.tenant));
        Scan::new(terms, *at, reader.bounds.first)
    };
    let named = before(vec![Term::new(Field::Rcpt, &report.rcpt), message_id.clone()]);
    let all = before(vec![message_id]);
    if let Some(acceptance) = newest(reader, named, 1)?.pop() {
        return Ok(Some(acceptance));
    }
    let only = <[Found; 1]>::try_from(newest(reader, all, 2)?).ok();
    Ok(only.map(|[only]| only).filter(|(_, accepted)| accepted.is_only_recipient))
}

/// The first `limit` matches of a scan.
fn newest(
    reader: &mut Reader<'_>,
    mut scan: Scan,
    limit: usize,
) -> Result<Vec<Found>, MachineError> {
    let mut matches = Vec::new();
    while matches.len() < limit
        && let Some(found) = reader.step(&mut scan)?
    {
        matches.extend(found);
    }
    matches.truncate(limit);
    Ok(matches)
}

/// The timeline of `events`, which are in order. It is named after the acceptance, which a
/// report from another partition can precede, or else after the first event.
pub(super) fn timeline(mut events: Vec<Found>) -> Timeline {
    let accepted = events.iter().find(|(_, event)| kind(event) == Kind::Accepted);
    let first =
        accepted.or_else(|| events.first()).map(|(_, first)| first.clone()).unwrap_or_default();
    // A repeated complaint is shown once. Its reply is the feedback type.
    let mut seen = BTreeSet::new();
    events.retain(|(_, found)| {
        found
            .event
            .as_ref()
            .is_none_or(|it| it.kind() != Kind::Complaint || seen.insert(it.reply.clone()))
    });
    let omitted = events.len().saturating_sub(2 * SHOWN_EVENTS);
    if omitted > 0 {
        events.drain(SHOWN_EVENTS..SHOWN_EVENTS + omitted);
    }
    Timeline {
        id: codec::read_message_id(&first.id).map(|id| id.to_string()).unwrap_or_default(),
        message_id: if is_erased(&first) { String::new() } else { first.message_id },
        sender: first.sender,
        rcpt: first.rcpt,
        job: first.job,
        tenant: first.tenant,
        events: events.into_iter().filter_map(|(_, it)| it.event).collect(),
        omitted_events: omitted as u64,
    }
}
