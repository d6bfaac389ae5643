//! Remembers the complaints that have been counted, so that a repeated one counts once.
//!
//! A key consists of [`PREFIX`], the epoch (4 bytes) and a keyed hash of the message and its
//! recipient (8). The row without a hash counts the epoch's complaints about unknown messages.

use std::hash::Hasher as _;

use convoy_base::clock::Timestamp;
use convoy_message::Record;
use convoy_proto::accounting::RecipientEvent;
use siphasher::sip::SipHasher13;

use crate::codec;
use crate::history::reported_message_id;
use crate::machine::{Changes, MachineError, Table};
use crate::statistics::DAY_MS;

const PREFIX: &[u8] = b"o/c";
/// A complaint is remembered in its own epoch and the next.
const EPOCH_MS: u64 = 32 * DAY_MS;
/// Anyone can send complaints about unknown messages, so an epoch remembers only this many.
const MAX_UNKNOWN: u32 = 1_000_000;

/// Whom a report is about: the recipient of its token, or of the message that the history has
/// found, or else the one that it names.
pub(super) fn recipient<'a>(record: &'a Record, event: Option<&'a RecipientEvent>) -> &'a str {
    let sent = record.sent_copy.as_ref().map(|copy| copy.recipient.as_str());
    let found = event.and_then(|it| it.details.as_ref()).map(|it| it.recipient.as_str());
    sent.or(found).filter(|it| !it.is_empty()).unwrap_or(&record.rcpt)
}

/// Remembers a complaint, and returns whether it is new. One that names no message always is.
pub(super) fn insert(
    record: &Record,
    event: Option<&RecipientEvent>,
    (now, log_id): (Timestamp, u64),
    changes: &mut dyn Changes,
) -> Result<bool, MachineError> {
    let sent = record.sent_copy.as_ref().and_then(|copy| copy.message).map(codec::message_id);
    let found = event.and_then(|it| it.details.as_ref()).map(|it| &it.about[..]);
    let known = sent.as_deref().or(found).filter(|id| !id.is_empty());
    let message = known.unwrap_or_else(|| reported_message_id(record).as_bytes());
    if message.is_empty() {
        return Ok(true);
    }
    let mut hasher = SipHasher13::new_with_keys(log_id, message.len() as u64);
    hasher.write(message);
    hasher.write(recipient(record, event).to_ascii_lowercase().as_bytes());
    let hash = hasher.finish().to_be_bytes();
    let epoch = u32::try_from(now.0 / EPOCH_MS).unwrap_or(u32::MAX);
    let previous = epoch.saturating_sub(1);
    for epoch in [epoch, previous] {
        if changes.get(Table::State, &key(epoch, &hash))?.is_some() {
            return Ok(false);
        }
    }
    let count = changes.get(Table::State, &key(epoch, &[]))?;
    if count.is_none() {
        changes.delete_range(Table::State, PREFIX, &key(previous, &[]));
    }
    let count = count.and_then(|it| it.try_into().ok()).map_or(0, u32::from_be_bytes);
    let count = count + u32::from(known.is_none());
    if count <= MAX_UNKNOWN {
        changes.put(Table::State, &key(epoch, &[]), &count.to_be_bytes());
        changes.put(Table::State, &key(epoch, &hash), &[]);
    }
    Ok(true)
}

fn key(epoch: u32, hash: &[u8]) -> Vec<u8> {
    [PREFIX, &epoch.to_be_bytes(), hash].concat()
}
