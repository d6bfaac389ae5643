//! Turns accepted messages and accounting records into counts (cells) for the table of outcomes.
//!
//! A recipient is counted both when it is accepted and when it is finished, or not at all, so that
//! the totals agree. Bounce messages, complaints and unsubscribes are *late* records, which arrive
//! after the delivery. They are counted once the history has looked up the message that they
//! concern.
//!
//! A failure's record may quote a reply that was given for other mail. From format 6, a failure of
//! SMTP mail therefore counts as a receiver's reply only if a remote host was tried for that
//! recipient, which the record shows by having a cause.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use convoy_base::clock::Timestamp;
use convoy_message::address::{Address, stable_domain_key};
use convoy_message::{Envelope, Origin, Recipient, Record, RecordType};
use convoy_proto::accounting::RecipientEvent;
use convoy_proto::admin::HistoryEventKind;
use convoy_proto::events::EventType;
use convoy_proto::labels::{
    ACCEPTED, BOUNCED, COMPLAINT, DEFERRED, DELETED, DELIVERED, INCONCLUSIVE, NO, POSTPONED,
    REMOTE_BOUNCE, SUPPRESSED, UNSUBSCRIBE, YES,
};
use convoy_proto::normalize_reply::normalize_reply;
use convoy_proto::outcomes::{KeyedBlock, Label, Projection, Step};

use super::block::{self, OTHERS, Sums};
use super::layout::{self, Key};
use super::writer::Batch;
use super::{complaints, rollups};
use crate::history::{event_type, is_late, is_processor_queue, kind_of};
use crate::legacy::Feature;
use crate::machine::{Changes, MachineError};
use crate::senders;
use crate::statistics::PSEUDO_QUEUES;

/// A longer value counts as others, as does one with a control character in [`Sums`].
const MAX_VALUE_BYTES: usize = 255;

/// The cells of accepted messages, and of the records that are not late. `at` is the time of the
/// entry and the id of the log.
pub fn of_rows<'a>(
    accepted: &'a [Envelope],
    records: impl ExactSizeIterator<Item = &'a Record>,
    at: (Timestamp, u64),
    format: u32,
) -> Batch {
    let mut facts = Vec::with_capacity(accepted.len() + records.len());
    for envelope in accepted.iter().filter(|it| it.origin != Origin::Internal) {
        let counted = envelope.recipients.iter().filter(|it| !is_processor_queue(&it.queue.domain));
        facts.extend(counted.map(|recipient| Fact::of_acceptance(envelope, recipient)));
    }
    let mut pairs = BTreeSet::new();
    for record in records.filter(|it| !is_late(it)) {
        let Some(outcome) = outcome_of(record) else { continue };
        let mut fact = Fact::of_result(outcome, record);
        if Feature::InconclusiveAttempts.is_enabled_at(format) {
            fact.mark_if_untried(outcome, record);
        }
        let (domain, provider) = (domain_of(&record.rcpt), &fact.values[Label::Provider as usize]);
        if provider.ends_with(rollups::ENDING) && !domain.is_empty() {
            pairs.insert([canonical(domain), provider.clone()]);
        }
        facts.push(fact);
    }
    let rollups = pairs.into_iter().map(|pair| pair.map(Cow::into_owned)).collect();
    Batch { rollups, ..batch(&facts, at) }
}

/// The cells of the late ones among an entry's records. `events` has the history's event of each of
/// them, and is empty while the history is off. Those that count are also added to their senders.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub fn of_late<'a>(
    records: impl Iterator<Item = &'a Record>,
    events: &'a [RecipientEvent],
    at: (Timestamp, u64),
    changes: &mut dyn Changes,
) -> Result<Batch, MachineError> {
    let (mut facts, mut counted) = (Vec::new(), Vec::<RecipientEvent>::new());
    for (number, record) in records.filter(|it| is_late(it)).enumerate() {
        let Some(outcome) = outcome_of(record) else { continue };
        let event = events.get(number);
        if outcome != COMPLAINT || complaints::insert(record, event, at, changes)? {
            facts.push(Fact::of_late(outcome, record, event));
            counted.extend(event.cloned());
        }
    }
    if !counted.is_empty() {
        senders::count(&counted, at.0, changes)?;
    }
    Ok(batch(&facts, at))
}

/// Counted events that are alike.
pub(super) struct Fact<'a> {
    /// By the number of the label.
    pub(super) values: [Cow<'a, str>; 16],
    pub(super) count: u64,
    pub(super) at: Timestamp,
    pub(super) accepted_at: Timestamp,
    /// When the tenant was created; 0 if that is not known.
    pub(super) generation: u64,
    /// For a delivery: the bucket of the time since the acceptance.
    pub(super) bucket: Option<u64>,
}

impl<'a> Fact<'a> {
    fn new(outcome: &'static str, at: Timestamp, generation: u64) -> Self {
        let mut values = [const { Cow::Borrowed("") }; 16];
        values[Label::Outcome as usize] = Cow::Borrowed(outcome);
        values[Label::Attempted as usize] = Cow::Borrowed(NO);
        Self { values, count: 1, at, accepted_at: at, generation, bucket: None }
    }

    fn of_acceptance(envelope: &'a Envelope, recipient: &'a Recipient) -> Self {
        let Recipient { address, queue, .. } = recipient;
        let generation = if recipient.is_archive { 0 } else { envelope.tenant_created_ms };
        let mut fact = Self::new(ACCEPTED, envelope.received_at, generation);
        fact.set(Label::Tenant, envelope.owner_of(recipient).unwrap_or_default());
        fact.set_provider(&queue.domain, address.domain());
        fact.set(Label::Vmta, &queue.vmta);
        fact.set(Label::Pool, envelope.vmta_pool.as_deref().unwrap_or_default());
        fact.set_job(envelope.job.as_deref().unwrap_or_default(), address);
        let sender = envelope.sender.address().map_or("", Address::domain);
        fact.set_senders(&envelope.from_domain, sender);
        fact.set_flag(Label::Transactional, envelope.transactional);
        fact
    }

    /// A queued recipient's deferral or end.
    fn of_result(outcome: &'static str, record: &'a Record) -> Self {
        let mut fact = Self::of_record(outcome, record);
        let queue = record.queue.split_once('/').map_or("", |(domain, _)| domain);
        // A malformed address has no domain, and any part of it may name a person.
        fact.set_provider(queue, if queue == "{malformed}" { "" } else { domain_of(&record.rcpt) });
        fact.set(Label::Source, &record.dlv_source_ip);
        fact.set(Label::Vmta, &record.vmta);
        fact.set(Label::Pool, &record.vmta_pool);
        fact.set_job(&record.job_id, &record.rcpt);
        fact.set_flag(Label::Transactional, record.transactional);
        fact.accepted_at = record.queued_at.unwrap_or(fact.at);
        if outcome == DELIVERED {
            fact.set_flag(Label::Attempted, record.dlv_type == "smtp");
            fact.bucket = Some(block::bucket(fact.at.0.saturating_sub(fact.accepted_at.0)));
        } else {
            fact.set_flag(Label::Attempted, !record.reply_cause.is_empty());
            fact.set(Label::Cause, &record.reply_cause);
            fact.set(Label::Scope, &record.reply_scope);
        }
        fact
    }

    /// Keeps a failure for which no host was tried from counting as a receiver's reply. Its record
    /// may quote the reply to a connection, to other mail or to an earlier attempt.
    fn mark_if_untried(&mut self, outcome: &str, record: &'a Record) {
        if !record.reply_cause.is_empty() || !matches!(record.dlv_type.as_str(), "" | "smtp") {
            return;
        }
        if outcome == DEFERRED {
            self.set(Label::Outcome, POSTPONED);
        } else if outcome == BOUNCED && !record.dsn_mta.is_empty() {
            self.set(Label::Reply, status_of(record).1);
        }
    }

    /// A failed attempt whose record is not stored: a recipient's, or a `tq` for a connection.
    pub(super) fn of_inconclusive(record: &'a Record) -> Option<Self> {
        let mut fact = Self::of_result(DEFERRED, record);
        fact.set(Label::Attempted, INCONCLUSIVE);
        if record.kind == RecordType::TransientQueue {
            fact.set(Label::Transactional, "");
        } else {
            outcome_of(record)?;
        }
        Some(fact)
    }

    fn of_late(
        outcome: &'static str,
        record: &'a Record,
        event: Option<&'a RecipientEvent>,
    ) -> Self {
        let mut fact = Self::of_record(outcome, record);
        let recipient = complaints::recipient(record, event);
        fact.set_provider("", domain_of(recipient));
        // The sender of a complaint chooses the text of its source address.
        if let Ok(source) = record.dlv_source_ip.parse::<IpAddr>() {
            fact.set(Label::Source, source.to_string());
        }
        if let Some(event) = event {
            fact.set(Label::Tenant, &event.tenant);
            fact.set_job(&event.job, recipient);
        }
        let details = event.and_then(|it| it.details.as_ref());
        // The address to which a report returns says nothing about the author.
        let author = details.map(|it| &it.sender_domain).filter(|it| !it.is_empty());
        fact.set(Label::Sender, canonical(author.unwrap_or(&record.from_domain)));
        if fact.generation == 0 {
            fact.generation = details.map_or(0, |it| it.tenant_created_ms);
        }
        let found = details.map(|it| Timestamp(it.accepted_ms));
        let sent = record.sent_copy.as_ref().map(|copy| copy.at);
        fact.accepted_at = found.filter(|at| at.0 > 0).or(sent).unwrap_or(fact.at);
        fact
    }

    /// The labels that all records have.
    fn of_record(outcome: &'static str, record: &'a Record) -> Self {
        let mut fact = Self::new(outcome, record.logged_at, record.tenant_created_ms);
        fact.set(Label::Tenant, &record.tenant);
        fact.set_senders(&record.from_domain, domain_of(&record.orig));
        if matches!(outcome, DEFERRED | BOUNCED | REMOTE_BOUNCE) {
            let (status, description) = status_of(record);
            let reply = match record.dsn_diag.as_str() {
                "" => description,
                text => {
                    ["smtp;", "x-pmta;"].iter().find_map(|it| text.strip_prefix(it)).unwrap_or(text)
                }
            };
            fact.set(Label::Category, &record.bounce_cat);
            fact.set(Label::Status, status);
            fact.set(Label::Reply, normalize_reply(reply.trim_start(), &record.rcpt));
        }
        fact
    }

    fn set(&mut self, label: Label, value: impl Into<Cow<'a, str>>) {
        let value: Cow<'a, str> = value.into();
        let is_fit = value.len() <= MAX_VALUE_BYTES;
        self.values[label as usize] = if is_fit { value } else { Cow::Borrowed(OTHERS) };
    }

    fn set_flag(&mut self, label: Label, is_set: bool) {
        self.values[label as usize] = Cow::Borrowed(if is_set { YES } else { NO });
    }

    /// Takes the domain of the queue, or else that of the recipient.
    fn set_provider(&mut self, queue: &'a str, recipient: &'a str) {
        let is_real = !queue.is_empty() && !PSEUDO_QUEUES.iter().any(|it| queue.starts_with(it));
        self.set(Label::Provider, canonical(if is_real { queue } else { recipient }));
    }

    fn set_senders(&mut self, author: &'a str, envelope: &'a str) {
        self.set(Label::EnvelopeSender, canonical(envelope));
        if author.is_empty() {
            let same = self.values[Label::EnvelopeSender as usize].clone();
            self.values[Label::Sender as usize] = same;
        } else {
            self.set(Label::Sender, author);
        }
    }

    /// The table names no recipient, even if the job does.
    fn set_job(&mut self, job: &'a str, recipient: &(impl ToString + ?Sized)) {
        let is_personal = job.contains('@')
            && job.to_ascii_lowercase().contains(&recipient.to_string().to_ascii_lowercase());
        self.set(Label::Job, if is_personal || has_address(job) { OTHERS } else { job });
    }
}

/// `None` if the record is not counted.
fn outcome_of(record: &Record) -> Option<&'static str> {
    let kind = kind_of(record)?;
    Some(match event_type(kind, record) {
        EventType::Unspecified | EventType::Pause | EventType::Injection => return None,
        EventType::Delivery => DELIVERED,
        EventType::Delay => DEFERRED,
        EventType::Bounce if kind == HistoryEventKind::Deleted => DELETED,
        EventType::Bounce => BOUNCED,
        EventType::PolicyRejection => SUPPRESSED,
        EventType::OutOfBand => REMOTE_BOUNCE,
        EventType::SpamComplaint => COMPLAINT,
        EventType::ListUnsubscribe => UNSUBSCRIBE,
    })
}

/// A record's enhanced status code, and its description.
fn status_of(record: &Record) -> (&str, &str) {
    let (status, description) = record.dsn_status.split_once(' ').unwrap_or_default();
    (status, description.trim_matches(['(', ')']))
}

/// Whether `@` or `%40` is followed by something like a domain name, unlike in `news@2026.01`.
fn has_address(text: &str) -> bool {
    let Some(at) = text.find(['@', '%']) else { return false };
    let is_letter = |c: char| c.is_ascii_alphabetic() || !c.is_ascii();
    let tail = text[at..].replace("%40", "@");
    tail.split('@')
        .skip(1)
        .any(|domain| domain.split('.').skip(1).any(|it| it.starts_with(is_letter)))
}

fn domain_of(address: &str) -> &str {
    address.rsplit_once('@').map_or("", |(_, domain)| domain)
}

/// A domain in lower-case A-labels.
fn canonical(domain: &str) -> Cow<'_, str> {
    if domain.bytes().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii()) {
        Cow::Owned(stable_domain_key(domain))
    } else {
        Cow::Borrowed(domain)
    }
}

/// Sums facts into one block for each minute and tenant.
pub(super) fn batch(facts: &[Fact<'_>], (now, origin): (Timestamp, u64)) -> Batch {
    let (projection, step) = (Projection::TenantDetail, Step::Minute);
    let mut blocks: BTreeMap<(u64, u64, &str), (Sums<'_>, u64)> = BTreeMap::new();
    for fact in facts {
        let values = fact.values.each_ref().map(|value| &**value);
        let minute = fact.at.0.min(now.0) / layout::length_ms(step);
        let block = blocks.entry((minute, fact.generation, values[Label::Tenant as usize]));
        let (sums, accepted_ms) = block.or_insert_with(|| (Sums::default(), u64::MAX));
        sums.add(values, fact.count, fact.bucket.map(|bucket| [bucket, fact.count]).as_slice());
        *accepted_ms = fact.accepted_at.0.min(*accepted_ms);
    }
    let mut batch = Batch::default();
    for ((minute, generation, tenant), (sums, accepted_ms)) in blocks {
        let period = u32::try_from(minute).unwrap_or(u32::MAX);
        let key = Key { projection, step, period, tenant, generation, origin }.encode().into();
        let oldest_ms = if generation == 0 { accepted_ms } else { generation };
        batch.cells += sums.cell_count() as u64;
        batch.blocks.push(KeyedBlock { key, block: Some(sums.encode(projection, oldest_ms)) });
    }
    batch
}
