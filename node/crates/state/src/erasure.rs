//! Erases one person's address from the rows of the groups.
//!
//! A group's leader finds the rows with [`find`], on a reader thread, and proposes their keys. The
//! replicas then [`apply`] the same function to those rows, so a dry run counts what a real one
//! changes, and no entry takes long to apply.

#[cfg(test)]
pub(crate) mod tests;

use std::mem::take;

use bytes::Bytes;
use convoy_proto::accounting::HistoryChunk;
use convoy_proto::delays::StoredDelays;
use convoy_proto::erasure::{EraseRows, Findings, Place, Subject};

use crate::machine::{BodyPart, Changes, MachineError, Row, Table, View};
use crate::meta::apply::erasure as meta;
pub use crate::partition::erasure as queue;
use crate::person::VERP_PLACEHOLDER;
pub use crate::person::rows::{MARK, Owned};
use crate::person::rows::{PAGE_BYTES, Rows, erase_rows, key_after};
pub use crate::person::{PLACEHOLDER, Person};
use crate::undecodable::decode_or_log;
use crate::{events, history};

/// The most messages that [`Findings`] name.
const MAX_KEPT_IDS: usize = 20;
const PAGE_ROWS: usize = 1000;
/// The most rows that one command rewrites, or addresses that it announces.
const COMMAND_ITEMS: usize = 100;
/// A command takes no further row once its rows have this size.
const COMMAND_BYTES: usize = 32 << 10;

const fn rows(place: Place) -> Option<Rows> {
    match place {
        Place::Unspecified => None,
        Place::Envelopes => Some(queue::ENVELOPES),
        Place::History => Some(history::erasure::EVENTS),
        Place::Delays => Some(history::erasure::DELAYS),
        Place::Events => Some(events::erasure::RECORDS),
        Place::Suppressions | Place::Actions | Place::Evidence | Place::Settings => {
            meta::rows(place)
        }
    }
}

/// Why a row may keep the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// A row of the history cannot be decoded.
    #[error("a row of the history cannot be decoded, and may keep the address until it expires")]
    Undecodable,
    /// A suppression entry cannot be given a hashed name.
    #[error("the cluster has no key yet with which to hash a suppression entry")]
    NoSecret,
}

/// What one page of rows has of a person.
#[derive(Debug, Default)]
pub struct Page {
    /// The commands for the rows that have the address.
    pub commands: Vec<EraseRows>,
    /// The number of items in them that have it.
    pub count: u64,
    /// Set if the commands may leave the address in this page.
    pub obstacle: Option<Obstacle>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
}

/// Reads the page of a place that begins at `from`, which is empty for the first.
pub fn find(
    view: &dyn View,
    person: &Person,
    place: Place,
    from: &[u8],
) -> Result<Page, MachineError> {
    let Some(rows) = rows(place) else { return Ok(Page::default()) };
    let read = view.page(rows.table, from.max(rows.from), rows.to, PAGE_ROWS, PAGE_BYTES)?;
    let mut page = Page { next: key_after(&read), ..Page::default() };
    let (mut keys, mut found) = (Vec::<Bytes>::new(), Vec::<u8>::new());
    for row in read {
        if person.may_be_in(&row.key) || person.may_be_in(&row.value) {
            let count = (rows.erase)(person, &row, &mut DryRun(view))?;
            page.count += count;
            page.obstacle = page.obstacle.or(obstacle(view, person, place, &row, count)?);
            if count > 0 {
                found.extend_from_slice(&row.key);
                found.extend_from_slice(&row.value);
                keys.push(row.key.into());
            }
        }
        if keys.len() >= COMMAND_ITEMS || found.len() >= COMMAND_BYTES {
            page.commands.push(command(person, place, take(&mut keys), &take(&mut found)));
        }
    }
    page.commands.extend((!keys.is_empty()).then(|| command(person, place, keys, &found)));
    Ok(page)
}

/// The command that erases the person from the rows with these keys and this content.
#[must_use]
pub fn command(person: &Person, place: Place, keys: Vec<Bytes>, rows: &[u8]) -> EraseRows {
    EraseRows { subject: Some(person.subject_for(rows)), place: place.into(), keys }
}

/// The commands for the meta group from which on the access log hashes the addresses.
#[must_use]
pub fn announcements(person: &Person) -> Vec<EraseRows> {
    let announce = |subject: Subject| EraseRows {
        subject: Some(subject),
        place: Place::Actions.into(),
        keys: Vec::new(),
    };
    let all = person.subject();
    if all.addresses.is_empty() {
        return vec![announce(all.clone())];
    }
    let part = |addresses: &[String]| Subject {
        addresses: addresses.to_vec(),
        tenant: all.tenant.clone(),
        by_tenant: all.by_tenant,
        ..Subject::default()
    };
    all.addresses.chunks(COMMAND_ITEMS).map(part).map(announce).collect()
}

/// What the tenant owns in the page that begins at `from`, and where the next begins.
pub fn recipients(
    view: &dyn View,
    person: &Person,
    place: Place,
    from: &[u8],
) -> Result<(Owned, Option<Vec<u8>>), MachineError> {
    let Some(rows) = rows(place) else { return Ok((Owned::default(), None)) };
    let read = view.page(rows.table, from.max(rows.from), rows.to, PAGE_ROWS, PAGE_BYTES)?;
    let mut found = Owned::default();
    // A repeated erasure must find the senders that the first one has masked.
    let is_relevant = |bytes: &[u8]| {
        person.may_be_in(bytes) || String::from_utf8_lossy(bytes).contains(VERP_PLACEHOLDER)
    };
    for row in read.iter().filter(|it| person.may_be_in(&it.key) || is_relevant(&it.value)) {
        match place {
            Place::History => found.add(history::erasure::owned(person, row)),
            Place::Events => found.add(events::erasure::owned(person, row)?),
            Place::Suppressions => found.recipients.extend(meta::recipient(person, row)?),
            _ => {}
        }
    }
    Ok((found, key_after(&read)))
}

/// Examines a row that may have the address, and in which an erasure changes `count` items.
fn obstacle(
    view: &dyn View,
    person: &Person,
    place: Place,
    row: &Row,
    count: u64,
) -> Result<Option<Obstacle>, MachineError> {
    let value = row.value.as_slice();
    let is_undecodable = match place {
        Place::History => count == 0 && decode_or_log::<HistoryChunk>(value).is_none(),
        Place::Delays => count == 0 && decode_or_log::<StoredDelays>(value).is_none(),
        Place::Suppressions => {
            return Ok(meta::lacks_secret(view, person, row)?.then_some(Obstacle::NoSecret));
        }
        // These rows are not decoded, or an undecodable one is an error.
        Place::Unspecified
        | Place::Envelopes
        | Place::Events
        | Place::Actions
        | Place::Evidence
        | Place::Settings => false,
    };
    Ok(is_undecodable.then_some(Obstacle::Undecodable))
}

/// Applies a command, and returns the number of items that had the address.
pub fn apply(command: &EraseRows, changes: &mut dyn Changes) -> Result<u64, MachineError> {
    erase_rows(command, rows(command.place()), changes)
}

/// Adds the findings of one part of the cluster to those of others.
pub fn add(sum: &mut Findings, part: Findings) {
    sum.queued_recipients += part.queued_recipients;
    sum.in_flight += part.in_flight;
    sum.envelopes += part.envelopes;
    sum.shared_bodies += part.shared_bodies;
    sum.history_events += part.history_events;
    sum.stream_events += part.stream_events;
    sum.suppressions += part.suppressions;
    sum.actions += part.actions;
    sum.evidence += part.evidence;
    sum.recent_errors += part.recent_errors;
    sum.kept_messages += part.kept_messages;
    sum.kept_settings += part.kept_settings;
    sum.kept_ids.extend(part.kept_ids);
    sum.kept_ids.truncate(MAX_KEPT_IDS);
}

/// A state that drops all changes.
struct DryRun<'a>(&'a dyn View);

impl View for DryRun<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, MachineError> {
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, MachineError> {
        self.0.scan(table, from, to, limit)
    }
}

impl Changes for DryRun<'_> {
    fn insert(&mut self, _: Table, _: Vec<u8>, _: Vec<u8>) {}

    fn put(&mut self, _: Table, _: &[u8], _: &[u8]) {}

    fn delete(&mut self, _: Table, _: &[u8]) {}

    fn delete_range(&mut self, _: Table, _: &[u8], _: &[u8]) {}

    fn release_body(&mut self, _: BodyPart) {}
}
