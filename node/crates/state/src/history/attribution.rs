//! Finds the messages that reports and unsubscribes are about, before these late events are stored.
//! They then have their message's tenant and job, and the index finds them under those.
//!
//! A token names its message. Without one, a report has only a Message-ID, which any tenant can put
//! into its own mail. Such a report therefore belongs to no tenant if several have a match.

use convoy_proto::accounting::{HistoryBounds, RecipientEvent};

use super::event::time;
use super::index::Index;
use super::reader::Reader;
use super::term::{Field, Term};
use crate::codec;
use crate::machine::{MachineError, View};

/// The most work for the events of one log entry, in index lookups, with and without a token each.
/// Anyone can send reports, and they must not delay accounting.
const MAX_COST: u64 = 4096;
/// A report with this many matching acceptances is ambiguous, since more may follow.
const MAX_MATCHES: usize = 8;
/// Segments that have lost events are searched by Message-ID only among the newest this many. Small
/// tenants can keep more of them than `MAX_COST` allows to read.
const RECENT_SEGMENTS: u64 = 1024;

/// Completes late events from the acceptances of their messages.
pub(super) fn attribute(
    view: &dyn View,
    bounds: &HistoryBounds,
    events: &mut [RecipientEvent],
) -> Result<(), MachineError> {
    let (mut index, mut reader) = (Index::new(view, bounds), None);
    for event in events {
        let about = event.details.as_ref().map(|it| it.about.clone()).unwrap_or_default();
        if let Ok(id) = codec::read_message_id(&about) {
            if index.cost < MAX_COST {
                let end = index.end();
                let chunk = index.annotated_chunk(&about, id.time().0, end, &|it| about == it)?;
                let is_own = |it: &&RecipientEvent| it.tenant == event.tenant;
                if let Some(acceptance) = chunk.iter().find(is_own) {
                    complete(event, acceptance);
                }
            }
        } else if !event.message_id.is_empty() {
            let reader = match &mut reader {
                Some(reader) => reader,
                empty @ None => empty.insert(Reader::new(view, bounds.clone())?),
            };
            by_message_id(reader, event)?;
        }
    }
    Ok(())
}

/// Looks for the report's Message-ID with its recipient. If it names another address or none, as
/// after forwarding or redaction, the Message-ID must have gone to only one recipient.
fn by_message_id(reader: &mut Reader<'_>, report: &mut RecipientEvent) -> Result<(), MachineError> {
    let mut terms = vec![Term::new(Field::AcceptedMessageId, &report.message_id)];
    terms.extend(Term::tenant(&report.tenant));
    let is_verified = !report.tenant.is_empty();
    let named = [&terms[..], &[Term::new(Field::Rcpt, &report.rcpt)]].concat();
    // Older matches matter only if the newest would give the report to a tenant.
    let is_enough = |found: &[RecipientEvent]| {
        found.first().is_some_and(|newest| is_verified || newest.tenant.is_empty())
    };
    let mut found = acceptances(reader, named, is_enough)?;
    if found.is_empty() {
        found = acceptances(reader, terms, |found| found.len() > 1)?;
        if !matches!(&found[..], [only] if only.is_only_recipient) {
            return Ok(());
        }
    }
    let is_ambiguous = !is_enough(&found)
        && (found.len() >= MAX_MATCHES || found.iter().any(|it| it.tenant != found[0].tenant));
    if !is_ambiguous {
        complete(report, &found[0]);
    } else if let Some(details) = &mut report.details {
        details.ambiguous = true;
    }
    Ok(())
}

/// The matches of `terms`, newest first, until they are enough. There are none if the limit on the
/// work ends the scan.
fn acceptances(
    reader: &mut Reader<'_>,
    terms: Vec<Term>,
    is_enough: impl Fn(&[RecipientEvent]) -> bool,
) -> Result<Vec<RecipientEvent>, MachineError> {
    let (mut scan, mut found) = (reader.scan(terms), Vec::new());
    let recent = reader.bounds.open.saturating_sub(RECENT_SEGMENTS);
    scan.first_segment = scan.first_segment.max(recent.min(reader.bounds.whole_from));
    while !is_enough(&found) && found.len() < MAX_MATCHES {
        if reader.cost >= MAX_COST {
            return Ok(Vec::new());
        }
        let Some(matches) = reader.step(&mut scan)? else { break };
        found.extend(matches.into_iter().map(|(_, event)| event));
    }
    Ok(found)
}

fn complete(event: &mut RecipientEvent, acceptance: &RecipientEvent) {
    event.tenant.clone_from(&acceptance.tenant);
    event.job.clone_from(&acceptance.job);
    let Some(details) = &mut event.details else { return };
    details.about.clone_from(&acceptance.id);
    details.accepted_ms = time(acceptance).0;
    details.submitter = acceptance.details.as_ref().and_then(|it| it.submitter.clone());
    if let Some(known) = &acceptance.details {
        details.sender_domain.clone_from(&known.sender_domain);
        details.tenant_created_ms = known.tenant_created_ms;
    }
    if details.recipient.is_empty() {
        details.recipient.clone_from(&acceptance.rcpt);
    }
}
