//! Consistency audit of a partition: counts its rows and compares the totals with the replicated
//! counters. It only reads a view, page by page, and reports the discrepancies.
//!
//! The invariants are: accepted = delivered + bounced + deleted + queued; a recipient is in the due
//! index exactly when it is open and not held; every open message has its body and its open
//! recipients; a base counts exactly the open messages that refer to it; accounting rows created =
//! acknowledged + waiting. The first invariant also holds for each tenant.

mod tenants;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use convoy_base::id::{GroupId, Locator};
use convoy_proto::storage as proto;
use prost::Message;
use sha2::{Digest as _, Sha256};

use super::keys;
use super::tenants::OpenByTenant;
use crate::codec;
use crate::machine::{BodyPart, MachineError, Row, Table, View};
use crate::model::{Due, OutboxPosition};
use crate::sharing::first_part;

/// The maximum number of rows read per page.
const PAGE: usize = 512;
/// The size limit of one page, in bytes.
const PAGE_BYTES: usize = 4 << 20;
/// The maximum number of findings that are listed; further ones are only counted.
const MAX_FINDINGS: usize = 200;

type Result<T> = std::result::Result<T, AuditAbort>;

/// Why an audit ended without a result.
#[derive(Debug, thiserror::Error)]
pub enum AuditAbort {
    /// A row cannot be read.
    #[error(transparent)]
    Machine(#[from] MachineError),
    /// The audit timed out, or the caller stopped waiting.
    #[error("the audit timed out before the whole state was read")]
    Expired,
}

impl From<codec::Unreadable> for AuditAbort {
    fn from(error: codec::Unreadable) -> Self {
        Self::Machine(error.into())
    }
}

/// The totals of a partition, taken either from its counters or from its rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditTotals {
    /// Recipients accepted.
    pub accepted: u64,
    /// Recipients delivered.
    pub delivered: u64,
    /// Recipients bounced.
    pub bounced: u64,
    /// Recipients deleted by operators.
    pub deleted: u64,
    /// Open recipients.
    pub queued_recipients: u64,
    /// Open messages.
    pub queued_messages: u64,
    /// Open recipients that an operator has put on hold.
    pub held: u64,
    /// Recipients in the due index, that is, waiting for a delivery attempt.
    pub due: u64,
    /// Recipients whose last attempt has no known result.
    pub unknown: u64,
    /// Recipients that have ever had an attempt with an unknown result; counted from format 2 on.
    pub possible_duplicates: u64,
    /// Accounting rows created.
    pub rows_made: u64,
    /// Accounting rows that the accounting group has stored and the partition has deleted.
    pub rows_acknowledged: u64,
    /// Accounting rows in the outbox.
    pub rows_waiting: u64,
    /// Body parts that were read.
    pub bodies: u64,
}

/// The figures of one tenant in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantAudit {
    /// Recipients accepted, according to the counters, like the next three.
    pub accepted: u64,
    pub delivered: u64,
    pub bounced: u64,
    pub deleted: u64,
    /// The open recipients that were found.
    pub queued_recipients: u64,
    /// The sum of the message sizes of those recipients.
    pub queued_bytes: u64,
}

/// The result of auditing one replica of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionAudit {
    /// The partition.
    pub group: GroupId,
    /// The index of the last log entry applied to the audited state.
    pub applied: u64,
    /// The totals according to the replicated counters.
    pub counted: AuditTotals,
    /// The totals obtained by counting rows.
    pub found: AuditTotals,
    /// Descriptions of the inconsistencies found.
    pub findings: Vec<String>,
    /// The number of further findings that are not listed.
    pub more_findings: u64,
    /// A checksum of all rows, for comparing replicas.
    pub checksum: [u8; 32],
    /// The outbox position up to which accounting rows are acknowledged.
    pub acknowledged: OutboxPosition,
    /// The figures of each tenant that has ever had mail in the partition.
    pub tenants: BTreeMap<String, TenantAudit>,
}

/// A function that returns the size of a body part in bytes, or `None` if the part is missing.
pub(crate) type BodySize<'a> =
    &'a dyn Fn(BodyPart) -> std::result::Result<Option<u64>, MachineError>;

/// The input of an audit.
pub struct AuditSource<'a> {
    pub group: GroupId,
    pub applied: u64,
    pub view: &'a dyn View,
    /// Looks up body sizes; `None` if bodies are not to be checked.
    pub body: Option<BodySize<'a>>,
    /// Returns true when the audit must be aborted.
    pub expired: &'a dyn Fn() -> bool,
}

/// Audits the whole state of a partition.
pub fn audit(source: &AuditSource<'_>) -> Result<PartitionAudit> {
    let mut work = AuditRun {
        source,
        found: AuditTotals::default(),
        findings: vec![],
        more: 0,
        references: BTreeMap::new(),
        open_by_tenant: OpenByTenant::default(),
    };
    let mut digest = Sha256::new();
    let counters: proto::Counters = match source.view.get(Table::State, keys::COUNTERS)? {
        Some(row) => decode(&row)?,
        None => proto::Counters::default(),
    };
    let acknowledged = acknowledged(source.view)?;
    work.messages(&mut digest)?;
    let expected = work.recipients(&mut digest)?;
    work.due(expected, &mut digest)?;
    work.outbox(acknowledged, &mut digest)?;
    work.bases(&mut digest)?;
    work.each(Table::Token, &mut digest, |_, _| Ok(()))?;
    let counted = totals_from_counters(&counters);
    work.compare(&counters, &counted);
    let tenants = work.tenants(&counted)?;
    Ok(PartitionAudit {
        group: source.group,
        applied: source.applied,
        counted,
        found: work.found,
        findings: work.findings,
        more_findings: work.more,
        checksum: digest.finalize().into(),
        acknowledged,
        tenants,
    })
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M> {
    M::decode(bytes).map_err(|e| AuditAbort::Machine(MachineError::Inconsistent(e.to_string())))
}

const fn totals_from_counters(c: &proto::Counters) -> AuditTotals {
    AuditTotals {
        accepted: c.accepted_recipients,
        delivered: c.delivered,
        bounced: c.bounced,
        deleted: c.deleted,
        queued_recipients: c.open_recipients,
        queued_messages: c.open_messages,
        held: 0,
        due: 0,
        unknown: 0,
        possible_duplicates: c.possible_duplicates,
        rows_made: c.rows_made,
        rows_acknowledged: c.rows_acknowledged,
        rows_waiting: c.rows_made.saturating_sub(c.rows_acknowledged),
        bodies: 0,
    }
}

fn acknowledged(view: &dyn View) -> Result<OutboxPosition> {
    let key = view.get(Table::State, keys::ACKNOWLEDGED)?;
    Ok(key.and_then(|key| keys::read_outbox(&key)).unwrap_or_default())
}

/// An order-independent hash of a set of keys.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct KeySetDigest {
    count: u64,
    hash: u64,
}

impl KeySetDigest {
    fn add(&mut self, key: &[u8]) {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        self.count += 1;
        self.hash = self.hash.wrapping_add(hasher.finish());
    }
}

struct AuditRun<'a> {
    source: &'a AuditSource<'a>,
    found: AuditTotals,
    findings: Vec<String>,
    more: u64,
    /// The number of open messages that refer to each base, by the base's first chunk.
    references: BTreeMap<BodyPart, u64>,
    open_by_tenant: OpenByTenant,
}

impl AuditRun<'_> {
    fn finding(&mut self, text: String) {
        if self.findings.len() < MAX_FINDINGS {
            self.findings.push(text);
        } else {
            self.more += 1;
        }
    }

    /// Visits every row of a table and adds it to the checksum.
    fn each(
        &mut self,
        table: Table,
        digest: &mut Sha256,
        mut visit: impl FnMut(&mut Self, &Row) -> Result<()>,
    ) -> Result<()> {
        // `end` sorts after every key, because no key is this long.
        let (mut from, end) = (Vec::new(), [u8::MAX; 1024]);
        loop {
            if (self.source.expired)() {
                return Err(AuditAbort::Expired);
            }
            let page = self.source.view.page(table, &from, &end, PAGE, PAGE_BYTES)?;
            for row in &page {
                digest.update([table as u8]);
                for part in [&row.key, &row.value] {
                    digest.update((part.len() as u64).to_be_bytes());
                    digest.update(part);
                }
                visit(self, row)?;
            }
            let Some(last) = page.last() else { return Ok(()) };
            from.clone_from(&last.key);
            from.push(0);
        }
    }

    fn messages(&mut self, digest: &mut Sha256) -> Result<()> {
        self.each(Table::Message, digest, |work, row| {
            match keys::read_message(work.source.group, &row.key) {
                Some(at) => work.message(at, &row.value),
                None => Ok(()),
            }
        })
    }

    fn message(&mut self, at: Locator, row: &[u8]) -> Result<()> {
        self.found.queued_messages += 1;
        let row: proto::MessageRow = decode(row)?;
        let of = decode::<proto::EnvelopeOutline>(&row.envelope)?.recipients.len();
        let (from, to) = keys::recipients(at);
        let open = self.source.view.scan(Table::Recipient, &from, &to, usize::MAX)?.len();
        let count = match self.source.view.get(Table::Message, &keys::open_count(at))? {
            None => 1,
            Some(value) => value.try_into().map_or(0, u32::from_be_bytes) as usize,
        };
        if open == 0 || open != count || open > of {
            self.finding(format!(
                "message {at} has {open} open recipients, but its counter says {count} and its \
                 envelope has {of}"
            ));
        }
        if let Some(first) = row.shared.and_then(|shared| first_part(&shared.base)) {
            *self.references.entry(first).or_default() += 1;
        }
        self.parts(&row.body, format_args!("the body of {at}"))
    }

    /// Compares the bases with the messages that refer to them. Visits all rows of the state table.
    fn bases(&mut self, digest: &mut Sha256) -> Result<()> {
        self.each(Table::State, digest, |work, row| {
            match keys::read_chunk(&row.key).filter(|_| row.key.first() == Some(&keys::BASE)) {
                Some(first) => work.base(first, &decode(&row.value)?),
                None => Ok(()),
            }
        })?;
        for (BodyPart { index, .. }, count) in std::mem::take(&mut self.references) {
            self.finding(format!("the base in entry {index} of {count} messages is missing"));
        }
        Ok(())
    }

    fn base(&mut self, first: BodyPart, row: &proto::BaseRow) -> Result<()> {
        let name = format!("the base in entry {}", first.index);
        let (counted, found) = (row.references, self.references.remove(&first).unwrap_or(0));
        if counted != found {
            self.finding(format!("{name} counts {counted} messages, but {found} were found"));
        }
        let lease = self.source.view.get(Table::State, &keys::chunk(keys::LEASE, first))?;
        if counted == 0 && lease.is_none() {
            self.finding(format!("{name} has neither messages nor a lease"));
        }
        let (listed, more) = (self.findings.len(), self.more);
        self.parts(&row.chunks, format_args!("{name}"))?;
        if found == 0 {
            // No queued message needs this base, so damage to it loses nothing.
            self.findings.truncate(listed);
            self.more = more;
        }
        Ok(())
    }

    /// Checks that the parts of a body or base exist and have the right sizes.
    fn parts(&mut self, parts: &[proto::BodyRef], of: std::fmt::Arguments<'_>) -> Result<()> {
        let Some(size_of) = self.source.body else { return Ok(()) };
        for body in parts {
            let number = u16::try_from(body.part).unwrap_or(u16::MAX);
            match size_of(BodyPart { index: body.index, part: number })? {
                Some(size) if size == body.size_bytes => self.found.bodies += 1,
                Some(size) => self.finding(format!(
                    "a part of {of} has {size} bytes instead of {}",
                    body.size_bytes
                )),
                None => self
                    .finding(format!("part {number} of entry {} of {of} is missing", body.index)),
            }
        }
        Ok(())
    }

    /// Counts the open recipients and returns a digest of the keys that the due index must contain.
    fn recipients(&mut self, digest: &mut Sha256) -> Result<KeySetDigest> {
        let mut expected = KeySetDigest::default();
        let (mut seen, mut exists) = (None, false);
        self.each(Table::Recipient, digest, |work, row| {
            let (at, number) = work.key_of_recipient(row)?;
            let read: proto::RecipientRow = decode(&row.value)?;
            work.found.queued_recipients += 1;
            work.open_by_tenant.add(&read);
            work.found.unknown += u64::from(read.unknown.is_some());
            if seen != Some(at) {
                let message = work.source.view.get(Table::Message, &keys::message(at))?;
                (seen, exists) = (Some(at), message.is_some());
            }
            if !exists {
                work.finding(format!("recipient {number} of {at} has no message"));
            }
            if read.held {
                work.found.held += 1;
            } else {
                due_keys(at, number, &read)?.iter().for_each(|key| expected.add(key));
            }
            Ok(())
        })?;
        Ok(expected)
    }

    fn key_of_recipient(&self, row: &Row) -> Result<(Locator, u16)> {
        let key = keys::read_recipient(self.source.group, &row.key);
        key.ok_or_else(|| {
            AuditAbort::Machine(MachineError::Inconsistent("malformed recipient key".into()))
        })
    }

    fn due(&mut self, expected: KeySetDigest, digest: &mut Sha256) -> Result<()> {
        let mut waiting = KeySetDigest::default();
        self.each(Table::Due, digest, |work, row| {
            waiting.add(&row.key);
            work.found.due += u64::from(!keys::is_due_by_time(&row.key));
            Ok(())
        })?;
        if waiting == expected { Ok(()) } else { self.report_due_mismatches() }
    }

    /// Called when the digests differ: checks each recipient and each due index entry to report the
    /// exact mismatches.
    fn report_due_mismatches(&mut self) -> Result<()> {
        // These rows are already included in the checksum.
        let mut ignored = Sha256::new();
        self.each(Table::Recipient, &mut ignored, |work, row| {
            let (at, number) = work.key_of_recipient(row)?;
            let read: proto::RecipientRow = decode(&row.value)?;
            for key in due_keys(at, number, &read)? {
                let waits = work.source.view.get(Table::Due, &key)?.is_some();
                if waits == read.held {
                    let how = if waits { "is held but scheduled" } else { "is not scheduled" };
                    work.finding(format!("recipient {number} of {at} {how} in its queue"));
                    break;
                }
            }
            Ok(())
        })?;
        self.each(Table::Due, &mut ignored, |work, row| {
            let Some(due) = keys::read_due(work.source.group, &row.key) else {
                work.finding("a key of the due index cannot be read".to_owned());
                return Ok(());
            };
            let key = keys::recipient(due.locator, due.recipient);
            let of = match work.source.view.get(Table::Recipient, &key)? {
                Some(value) => due_keys(due.locator, due.recipient, &decode(&value)?)?,
                None => Vec::new(),
            };
            if !of.contains(&row.key) {
                let Due { locator, recipient, .. } = due;
                work.finding(format!(
                    "the due index has a stray entry for recipient {recipient} of {locator}"
                ));
            }
            Ok(())
        })
    }

    fn outbox(&mut self, acknowledged: OutboxPosition, digest: &mut Sha256) -> Result<()> {
        self.each(Table::Outbox, digest, |work, row| {
            work.found.rows_waiting += 1;
            if keys::read_outbox(&row.key).is_none_or(|at| at <= acknowledged) {
                work.finding("an acknowledged accounting row is still in the outbox".to_owned());
            }
            Ok(())
        })
    }

    fn compare(&mut self, counters: &proto::Counters, counted: &AuditTotals) {
        let c = counted;
        let ended = c.delivered + c.bounced + c.deleted;
        if c.accepted != ended + c.queued_recipients {
            self.finding(format!(
                "{} accepted, but {} delivered + {} bounced + {} deleted + {} queued",
                c.accepted, c.delivered, c.bounced, c.deleted, c.queued_recipients
            ));
        }
        let found = self.found;
        let mut pair = |what: &str, counted: u64, found: u64| {
            if counted != found {
                self.finding(format!("the counters show {counted} {what}, but {found} were found"));
            }
        };
        pair("open recipients", c.queued_recipients, found.queued_recipients);
        pair("open messages", c.queued_messages, found.queued_messages);
        // The counters of accounting rows are valid only if `since` is set. Older versions did not
        // maintain them, so it is 0 until this version has applied an entry.
        if counters.since != 0 {
            pair("waiting accounting rows", c.rows_waiting, found.rows_waiting);
        }
    }
}

fn due_keys(at: Locator, number: u16, row: &proto::RecipientRow) -> Result<Vec<Vec<u8>>> {
    let queue = codec::read_queue_name(row.queue.clone())?;
    Ok(keys::due_keys(&queue, &keys::due_of(at, number, row)).collect())
}

#[cfg(test)]
mod tests;
