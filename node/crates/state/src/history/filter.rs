//! Searches for the mail of a user, and for the events behind a figure of a report.

use convoy_proto::accounting::RecipientEvent;
use convoy_proto::lookups::{Dimension, EventFilter, Outcome};

use super::term::{Field, Term};
use crate::statistics::{DAY_MS, Facts, HOUR_MS};

/// The terms by which the index finds the matches of a filter, the most selective first.
pub(super) fn terms(filter: &EventFilter) -> Vec<Term> {
    let texts = [
        (Field::User, &filter.user),
        (Field::Category, &filter.category),
        (Field::Provider, &filter.provider),
        (Field::Source, &filter.source_ip),
    ];
    let given = texts.into_iter().filter(|(_, text)| !text.trim().is_empty());
    let outcome = Some(filter.outcome()).filter(|it| *it != Outcome::Unspecified);
    let outcome = outcome.map(|outcome| Term::number(Field::Outcome, outcome as u64));
    given.map(|(field, text)| Term::new(field, text.trim())).chain(outcome).collect()
}

/// If the time from `since_ms` to the filter's end lies within an hour or a day, the term for that.
/// A search for an old step of a report thus does not read all later events.
pub(super) fn time_term(filter: &EventFilter, since_ms: u64) -> Option<Term> {
    let last_ms = filter.until_ms.checked_sub(1)?;
    let steps = [(Field::Hour, HOUR_MS), (Field::Day, DAY_MS)];
    let (field, length_ms) = steps.into_iter().find(|(_, ms)| since_ms / ms == last_ms / ms)?;
    Some(Term::number(field, last_ms / length_ms))
}

/// Whether an event meets those conditions of a filter that have no term.
pub(super) fn matches(filter: &EventFilter, event: &RecipientEvent) -> bool {
    let EventFilter { status, until_ms, slower_than_ms, .. } = filter;
    // Mail that has had no attempt has a job and a tenant too.
    let is_lacking = |dimension| match dimension {
        Dimension::Tenant => event.tenant.is_empty() && !event.id.is_empty(),
        Dimension::Job => event.job.is_empty() && !event.id.is_empty(),
        _ => false,
    };
    if status.is_empty() && filter.lacks().all(is_lacking) && *until_ms == 0 && *slower_than_ms == 0
    {
        return true;
    }
    Facts::of(event).is_some_and(|facts| {
        (status.is_empty() || facts.status == status)
            && filter.lacks().all(|dimension| facts.name(dimension).is_empty())
            && (*until_ms == 0 || facts.at_ms < *until_ms)
            && (*slower_than_ms == 0 || facts.delay_ms > *slower_than_ms)
    })
}
