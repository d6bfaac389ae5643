//! The recent mail of each user, API key, tenant and client, in the accounting group's state.
//!
//! It is counted from the events that enter the history. A sender has one small row, whose key
//! consists of [`PREFIX`], its kind (1 byte) and its name.

mod rates;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_proto::accounting::RecipientEvent;
use convoy_proto::admin::HistoryEventKind;
use convoy_proto::events::EventType;
use convoy_proto::senders::{
    ListSendersReply, ListSendersRequest, SenderKind, SenderStep, StoredSender, StoredSenders,
};
use prost::Message;

use crate::machine::{Changes, MachineError, Row, Table, View};
use crate::undecodable::{decode_or_log, get_or_log};

const PREFIX: &[u8] = b"senders/";
const SUMMARY_KEY: &[u8] = b"senders-summary";
const KINDS: [SenderKind; 4] =
    [SenderKind::User, SenderKind::ApiKey, SenderKind::Tenant, SenderKind::Client];
/// The most senders of one kind. At this number, the quarter with the least mail is forgotten.
const MAX_ROWS: u32 = 5000;
const DEFAULT_ITEMS: u32 = 20;
/// The most senders in a reply.
pub const MAX_ITEMS: u32 = 1000;

/// What one log entry adds to a sender.
#[derive(Default)]
struct NewMail<'a> {
    tenant: &'a str,
    /// The counts by the start of their shortest step.
    steps: BTreeMap<u64, SenderStep>,
}

fn key(kind: SenderKind, name: &str) -> Vec<u8> {
    [PREFIX, &[kind as u8], name.as_bytes()].concat()
}

fn get<M: Message + Default>(view: &dyn View, key: &[u8]) -> Result<Option<M>, MachineError> {
    get_or_log(view, Table::State, key)
}

fn rows(view: &dyn View, kind: SenderKind) -> Result<Vec<(Vec<u8>, StoredSender)>, MachineError> {
    let end = [PREFIX, &[kind as u8 + 1]].concat();
    let found = view.scan(Table::State, &key(kind, ""), &end, MAX_ROWS as usize)?;
    let decode =
        |row: Row| (row.key, decode_or_log::<StoredSender>(&row.value[..]).unwrap_or_default());
    Ok(found.into_iter().map(decode).collect())
}

/// When an event happened and what it adds, unless it is not counted.
fn counts_of(event: &RecipientEvent) -> Option<(u64, SenderStep)> {
    let is_deleted = event.event.as_ref().is_some_and(|it| it.kind() == HistoryEventKind::Deleted);
    let (details, mut counts) = (event.details.as_ref()?, SenderStep::default());
    match details.r#type() {
        EventType::Injection => counts.accepted = 1,
        EventType::Bounce | EventType::OutOfBand if !is_deleted => counts.bounced = 1,
        EventType::SpamComplaint => counts.complaints = 1,
        _ => return None,
    }
    Some((details.at_ms, counts))
}

fn senders_of(event: &RecipientEvent) -> impl Iterator<Item = (SenderKind, &str)> {
    let submitter = event.details.as_ref().and_then(|details| details.submitter.as_ref());
    let [user, key, client] =
        submitter.map_or([""; 3], |it| [&it.user, &it.api_key, &it.client].map(String::as_str));
    let names = [user, key, event.tenant.as_str(), client];
    KINDS.into_iter().zip(names).filter(|(_, name)| !name.is_empty())
}

/// Counts each event at the time when it happened.
pub(crate) fn count(
    events: &[RecipientEvent],
    now: Timestamp,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    let old = get::<StoredSenders>(changes, SUMMARY_KEY)?;
    let first = || StoredSenders { began_ms: now.0, ..StoredSenders::default() };
    let mut summary = old.clone().unwrap_or_else(first);
    summary.rows.resize(KINDS.len(), 0);
    if summary.swept_day < rates::day_of(now.0) {
        summary.swept_day = rates::day_of(now.0);
        for (kind, count) in KINDS.into_iter().zip(&mut summary.rows) {
            *count = sweep(kind, MAX_ROWS, now, changes)?;
        }
    }
    for ((kind, name), new) in by_sender(events, now) {
        let (key, count) = (key(kind, name), &mut summary.rows[kind as usize - 1]);
        let known = get::<StoredSender>(changes, &key)?;
        if known.is_none() {
            if *count >= MAX_ROWS {
                *count = sweep(kind, MAX_ROWS - MAX_ROWS / 4, now, changes)?;
            }
            *count += 1;
        }
        let mut row = StoredSender { tenant: new.tenant.to_owned(), ..known.unwrap_or_default() };
        rates::add(&mut row, new.steps, summary.began_ms, now.0);
        changes.put(Table::State, &key, &row.encode_to_vec());
    }
    if old.as_ref() != Some(&summary) {
        changes.put(Table::State, SUMMARY_KEY, &summary.encode_to_vec());
    }
    Ok(())
}

fn by_sender(
    events: &[RecipientEvent],
    now: Timestamp,
) -> BTreeMap<(SenderKind, &str), NewMail<'_>> {
    let mut senders: BTreeMap<_, NewMail<'_>> = BTreeMap::new();
    for event in events {
        let Some((at_ms, counts)) = counts_of(event) else { continue };
        for sender in senders_of(event) {
            let new = senders.entry(sender).or_default();
            new.tenant = &event.tenant;
            let step = new.steps.entry(rates::step_start(at_ms.min(now.0))).or_default();
            rates::add_counts(step, &counts);
        }
    }
    senders
}

/// Removes the senders of a kind that have no recent mail, and the smallest beyond `limit`. Returns
/// how many are left.
fn sweep(
    kind: SenderKind,
    limit: u32,
    now: Timestamp,
    changes: &mut dyn Changes,
) -> Result<u32, MachineError> {
    let (mut all, mut kept) = (rows(changes, kind)?, 0);
    all.sort_by_cached_key(|(_, row)| Reverse(rates::weight(row, now.0)));
    for (key, row) in all {
        if kept < limit && rates::weight(&row, now.0).is_some() {
            kept += 1;
        } else {
            changes.delete(Table::State, &key);
        }
    }
    Ok(kept)
}

/// The senders of the last hour. Their `stopped` and `paused` are not set.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub fn read(
    view: &dyn View,
    request: ListSendersRequest,
    now: Timestamp,
) -> Result<ListSendersReply, MachineError> {
    let began_ms = get::<StoredSenders>(view, SUMMARY_KEY)?.map_or(now.0, |it| it.began_ms);
    let is_wanted = |kind: &SenderKind| [*kind, SenderKind::Unspecified].contains(&request.kind());
    let mut senders = Vec::new();
    for kind in KINDS.into_iter().filter(is_wanted) {
        for (key, row) in rows(view, kind)? {
            let Some(mut sender) = rates::listed(row, began_ms, now.0) else { continue };
            sender.set_kind(kind);
            sender.name = String::from_utf8_lossy(&key[PREFIX.len() + 1..]).into_owned();
            sender.bounced = sender.bounced.filter(|_| kind != SenderKind::ApiKey);
            senders.push(sender);
        }
    }
    // An unusual user or key is the cause of its tenant's and its client's rates, so it is first.
    senders.sort_by_key(|it| {
        let is_account = matches!(it.kind(), SenderKind::User | SenderKind::ApiKey);
        Reverse((it.is_unusual(), it.is_unusual() && is_account, it.last_minute, it.last_hour))
    });
    let total = senders.len() as u64;
    let max_items = Some(request.max_items).filter(|n| *n > 0).unwrap_or(DEFAULT_ITEMS);
    senders.truncate(max_items.min(MAX_ITEMS) as usize);
    let usual_since_ms = rates::usual_since(began_ms, now.0);
    Ok(ListSendersReply { senders, total, usual_since_ms, warning: String::new() })
}
