//! Gathers all events of one recipient of one message.
//!
//! Attempts have the id of their message. A bounce or complaint that arrives by mail has only the
//! Message-ID header that it returns, so it belongs to the last acceptance with that header.

use convoy_proto::accounting::RecipientEvent;
use convoy_proto::admin::{HistoryEventKind as Kind, Timeline};

use super::event::{is_report, kind};
use super::keys::Position;
use super::reader::{Found, Reader, Scan};
use super::term::{Field, Term};
use crate::codec;
use crate::machine::MachineError;

/// The most events that are read for a timeline, and the most reports among them.
const MAX_READ_EVENTS: usize = 10_000;
const MAX_REPORTS: usize = 20;
/// A timeline shows this many of its first deferrals, and as many of its last.
const SHOWN_DEFERRALS: usize = 25;

/// The events of the timeline to which `found` belongs, oldest first.
pub(super) fn events_of(
    reader: &mut Reader<'_>,
    found: &Found,
) -> Result<Vec<Found>, MachineError> {
    let member = match is_report(&found.1) {
        true => acceptance_of_report(reader, found)?,
        false => Some(found.clone()),
    };
    let mut events = match member {
        Some((_, member)) if !member.id.is_empty() => own_events(reader, &member)?,
        Some(_) | None => Vec::new(),
    };
    if let Some(acceptance) = events.last().filter(|(_, it)| kind(it) == Kind::Accepted).cloned() {
        events.extend(reports_of(reader, &acceptance)?);
    }
    events.push(found.clone());
    events.sort_by_key(|(at, _)| *at);
    events.dedup_by_key(|(at, _)| *at);
    Ok(events)
}

/// The events with the id and recipient of `member`, from the newest back to the acceptance.
fn own_events(
    reader: &mut Reader<'_>,
    member: &RecipientEvent,
) -> Result<Vec<Found>, MachineError> {
    let mut scan = reader.scan(vec![Term::new(Field::Rcpt, &member.rcpt), Term::id(&member.id)]);
    let mut events = Vec::new();
    while let Some(found) = reader.step(&mut scan)? {
        let is_complete = found.iter().any(|(_, event)| kind(event) == Kind::Accepted);
        events.extend(found);
        if is_complete || events.len() >= MAX_READ_EVENTS {
            break;
        }
    }
    Ok(events)
}

fn reports_of(reader: &mut Reader<'_>, acceptance: &Found) -> Result<Vec<Found>, MachineError> {
    let (accepted_at, accepted) = acceptance;
    if accepted.message_id.is_empty() {
        return Ok(Vec::new());
    }
    let mut terms = vec![Term::new(Field::ReportedMessageId, &accepted.message_id)];
    terms.extend((!accepted.is_only_recipient).then(|| Term::new(Field::Rcpt, &accepted.rcpt)));
    let mut scan = Scan::new(terms, reader.end(), accepted_at.segment);
    let mut reports = Vec::new();
    while reports.len() < MAX_REPORTS
        && let Some(found) = reader.step(&mut scan)?
    {
        reports.extend(found.into_iter().filter(|(at, _)| at > accepted_at));
    }
    reports.truncate(MAX_REPORTS);
    let mut own = Vec::new();
    for report in reports {
        if acceptance_of_report(reader, &report)?.is_some_and(|(at, _)| at == *accepted_at) {
            own.push(report);
        }
    }
    Ok(own)
}

/// The last acceptance of the report's recipient with the returned Message-ID. A report that names
/// another address or none, as after forwarding or redaction, belongs to a message with a single
/// recipient.
fn acceptance_of_report(
    reader: &mut Reader<'_>,
    (at, report): &Found,
) -> Result<Option<Found>, MachineError> {
    if report.message_id.is_empty() {
        return Ok(None);
    }
    let message_id = Term::new(Field::MessageId, &report.message_id);
    let both = vec![message_id.clone(), Term::new(Field::Rcpt, &report.rcpt)];
    match last_acceptance(reader, both, *at)? {
        Some(acceptance) => Ok(Some(acceptance)),
        None => Ok(last_acceptance(reader, vec![message_id], *at)?
            .filter(|(_, accepted)| accepted.is_only_recipient)),
    }
}

fn last_acceptance(
    reader: &mut Reader<'_>,
    terms: Vec<Term>,
    before: Position,
) -> Result<Option<Found>, MachineError> {
    let mut scan = Scan::new(terms, before, reader.bounds.first);
    let mut passed = 0;
    while passed < MAX_READ_EVENTS
        && let Some(found) = reader.step(&mut scan)?
    {
        passed += found.len();
        if let Some(acceptance) = found.into_iter().find(|(_, it)| kind(it) == Kind::Accepted) {
            return Ok(Some(acceptance));
        }
    }
    Ok(None)
}

/// The timeline of `events`, which are in order. It is named after the first.
pub(super) fn timeline(events: Vec<Found>) -> Timeline {
    let first = events.first().map(|(_, first)| first.clone()).unwrap_or_default();
    let deferrals = events.iter().filter(|(_, event)| kind(event) == Kind::Deferred).count();
    let omitted = SHOWN_DEFERRALS..deferrals.saturating_sub(SHOWN_DEFERRALS);
    let mut deferral = 0..;
    let shown = events.into_iter().filter_map(|(_, it)| it.event).filter(|event| {
        event.kind() != Kind::Deferred || deferral.next().is_some_and(|n| !omitted.contains(&n))
    });
    Timeline {
        id: codec::read_message_id(&first.id).map(|id| id.to_string()).unwrap_or_default(),
        message_id: first.message_id,
        sender: first.sender,
        rcpt: first.rcpt,
        job: first.job,
        tenant: first.tenant,
        events: shown.collect(),
        omitted_events: omitted.len() as u64,
    }
}
