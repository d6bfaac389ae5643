//! Finds a person in the queued messages of a partition, and erases finished recipients from
//! envelopes. Nothing that another recipient's delivery or DSN needs is changed.

use std::collections::BTreeMap;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator};
use convoy_message::address::Address;
use convoy_message::{Envelope, Origin, Reason, Record, RecordType};
use convoy_proto::storage as proto;
use convoy_proto::text_codec::DELETED;
use prost::Message;

use crate::machine::{Changes, MachineError, Row, Table, View};
use crate::partition::keys;
use crate::person::rows::{PAGE_BYTES, Rows, key_after};
use crate::person::{PLACEHOLDER, Person};

/// The most rows of a page. The bodies of its messages are read before the next one.
const PAGE_ROWS: usize = 64;

pub(crate) const ENVELOPES: Rows =
    Rows { table: Table::Message, from: &[], to: &[u8::MAX; 12], erase: erase_finished };

/// A queued message that an erasure covers.
#[derive(Clone, Debug)]
pub struct Queued {
    /// Its position.
    pub at: Locator,
    /// Its encoded id.
    pub id: Bytes,
    /// Its encoded envelope.
    pub envelope: Bytes,
    /// The open recipients who are the person.
    pub own: Vec<u16>,
    /// Whether it has other open recipients.
    pub has_others: bool,
    /// Whether its envelope has the address in a recipient who is finished, or is in `own`.
    pub has_erasable: bool,
    /// Whether the address is in a part of its rows that the other recipients need.
    pub needs_address: bool,
    /// The base of its body.
    pub shared: Option<proto::SharedBody>,
}

impl Queued {
    /// Whether a text of this message has the address. In the person's own message, a longer
    /// address counts too.
    #[must_use]
    pub fn names(&self, person: &Person, text: &[u8]) -> bool {
        if self.has_erasable { person.is_anywhere_in(text) } else { person.is_in(text) }
    }
}

/// The record by which the table of outcomes counts an erased recipient as deleted. It names no
/// message, and its addresses have no local parts. Mail that the cluster has generated needs none.
#[must_use]
pub fn deletion(
    person: &Person,
    envelope: &Envelope,
    number: u16,
    now: Timestamp,
) -> Option<Record> {
    let number = usize::from(number);
    let recipient =
        envelope.recipients.get(number).filter(|_| envelope.origin != Origin::Internal)?;
    let whole = Record::of(RecordType::Bounce, now, envelope, number);
    let without_local = |address: &Address| format!("@{}", address.domain());
    let masked = |mut text: String| {
        person.mask_in(&mut text, true);
        text
    };
    Some(Record {
        orig: envelope.sender.address().map(without_local).unwrap_or_default(),
        rcpt: without_local(&recipient.address),
        job_id: masked(whole.job_id),
        src_mta: masked(whole.src_mta),
        dsn_diag: format!("x-pmta;{DELETED}"),
        reason: Some(Reason::Deleted),
        is_unlogged: true,
        queued_at: whole.queued_at,
        queue: whole.queue,
        vmta: whole.vmta,
        vmta_pool: whole.vmta_pool,
        tenant: whole.tenant,
        tenant_created_ms: whole.tenant_created_ms,
        from_domain: whole.from_domain,
        transactional: whole.transactional,
        ..Record::new(RecordType::Bounce, now)
    })
}

/// One page of a partition's messages.
#[derive(Debug, Default)]
pub struct QueuePage {
    /// The messages that the erasure covers, whether or not they have the address.
    pub messages: Vec<Queued>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, MachineError> {
    M::decode(bytes).map_err(|error| MachineError::Inconsistent(error.to_string()))
}

/// Reads the page that begins at `from`, which is empty for the first.
pub fn page(
    view: &dyn View,
    person: &Person,
    group: GroupId,
    from: &[u8],
) -> Result<QueuePage, MachineError> {
    let rows = view.page(Table::Message, from, ENVELOPES.to, PAGE_ROWS, PAGE_BYTES)?;
    let mut page = QueuePage { messages: Vec::new(), next: key_after(&rows) };
    for row in rows {
        let Some(at) = keys::read_message(group, &row.key) else { continue };
        let row: proto::MessageRow = decode(&row.value)?;
        let envelope: proto::Envelope = decode(&row.envelope)?;
        let is_archive = envelope.recipients.iter().all(|it| it.is_archive);
        let (tenant, at_ms) =
            (if is_archive { "" } else { envelope.tenant() }, envelope.received_at);
        let is_dsn = match &envelope.recipients[..] {
            [only] if !is_archive => person.in_dsn(tenant, &only.address, at_ms).is_some(),
            _ => false,
        };
        if is_dsn || person.covers(tenant, at_ms) {
            let open = open_recipients(view, at)?;
            page.messages.push(examine(person, at, &envelope, &open, row));
        }
    }
    Ok(page)
}

/// The last reply to each open recipient, by number.
fn open_recipients(view: &dyn View, at: Locator) -> Result<BTreeMap<u16, String>, MachineError> {
    let ((from, to), mut open) = (keys::recipients(at), BTreeMap::new());
    for row in view.scan(Table::Recipient, &from, &to, usize::MAX)? {
        let Some((_, number)) = keys::read_recipient(at.group, &row.key) else { continue };
        let last = decode::<proto::RecipientRow>(&row.value)?.last;
        open.insert(number, last.map(|last| last.reply).unwrap_or_default());
    }
    Ok(open)
}

fn examine(
    person: &Person,
    at: Locator,
    envelope: &proto::Envelope,
    open: &BTreeMap<u16, String>,
    row: proto::MessageRow,
) -> Queued {
    let texts = [envelope.sender(), envelope.envid(), envelope.job(), envelope.hold_reason()];
    let mut found = Queued {
        at,
        id: envelope.id.clone(),
        own: Vec::new(),
        has_others: false,
        has_erasable: false,
        needs_address: false,
        envelope: row.envelope,
        shared: row.shared,
    };
    for (number, recipient) in (0..=u16::MAX).zip(&envelope.recipients) {
        match open.get(&number) {
            None => found.has_erasable |= names(person, recipient),
            Some(_) if !covers(person, recipient) => found.has_others = true,
            Some(_) if person.is(&recipient.address) => {
                found.own.push(number);
                found.has_erasable = true;
            }
            Some(reply) => {
                found.has_others = true;
                found.needs_address |= names(person, recipient) || person.is_in(reply.as_bytes());
            }
        }
    }
    let is_in_texts = texts.iter().any(|text| found.names(person, text.as_bytes()));
    found.needs_address |= is_in_texts;
    found
}

/// An erasure for one tenant leaves the archive copy alone.
fn covers(person: &Person, recipient: &proto::Recipient) -> bool {
    person.is_everywhere() || !recipient.is_archive
}

fn names(person: &Person, recipient: &proto::Recipient) -> bool {
    let texts =
        [recipient.address.as_str(), recipient.orcpt(), recipient.malformed(), recipient.given()];
    covers(person, recipient)
        && (person.is(&recipient.address) || texts.iter().any(|text| person.is_in(text.as_bytes())))
}

/// Replaces the finished recipients that have the address. All recipients keep their numbers.
fn erase_finished(
    person: &Person,
    row: &Row,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    // The keys of rows do not depend on the group.
    let Some(at) = keys::read_message(GroupId::META, &row.key) else { return Ok(0) };
    let mut message: proto::MessageRow = decode(&row.value)?;
    let mut envelope: proto::Envelope = decode(&message.envelope)?;
    let mut count = 0;
    for (number, recipient) in (0..=u16::MAX).zip(&mut envelope.recipients) {
        if names(person, recipient)
            && changes.get(Table::Recipient, &keys::recipient(at, number))?.is_none()
        {
            PLACEHOLDER.clone_into(&mut recipient.address);
            (recipient.orcpt, recipient.malformed, recipient.given) = (None, None, None);
            count += 1;
        }
    }
    if count > 0 {
        message.envelope = envelope.encode_to_vec().into();
        changes.put(Table::Message, &row.key, &message.encode_to_vec());
    }
    Ok(count)
}
