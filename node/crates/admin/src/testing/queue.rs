//! Test doubles for the queue and its partitions.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, MessageId, QueueName};
use convoy_message::address::{Address, ReversePath};
use convoy_message::{Envelope, Notify, Origin, Recipient, Record};
use convoy_proto::objects::TenantUsage;
use convoy_state::api::{AuditError, AuditPartitions, AuditPoint, Inspect, Located, ReportError};
use convoy_state::meta::pause::{PauseChange, PauseOutcome};
use convoy_state::model::{Oldest, OpenRecipient, Operation, PauseRules, QueueStats, Stored};
use convoy_state::partition::audit::PartitionAudit;
use convoy_state::sample::{QueueTotals, SampleSize, Sampled};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;

/// Message number `n`, received at `at_ms`, for a@yahoo.com, b@gmail.com and (via vm1) c@yahoo.com.
/// No delivery has been attempted.
pub(crate) fn stored(n: u64, at_ms: u64) -> Stored {
    let recipient = |address: &str, queue: &str| Recipient {
        address: Address::parse(address).unwrap(),
        notify: Notify::Unspecified,
        orcpt: None,
        is_archive: false,
        priority: None,
        queue: queue.parse().unwrap(),
    };
    let at = Timestamp(at_ms);
    let sender = ReversePath::Address(Address::parse("sender@example.com").unwrap());
    let recipients = vec![
        recipient("a@yahoo.com", "yahoo.com"),
        recipient("b@gmail.com", "gmail.com"),
        recipient("c@yahoo.com", "yahoo.com/vm1"),
    ];
    let envelope = Envelope {
        size_bytes: 2048,
        envid: Some("env1".into()),
        job: Some("job1".into()),
        origin: Origin::Smtp {
            helo: "client.example".into(),
            client: IpAddr::V4(Ipv4Addr::LOCALHOST),
            local: IpAddr::V4(Ipv4Addr::LOCALHOST),
            user: None,
            tls: None,
        },
        ..Envelope::new(MessageId::new(at, n.into()), at, sender, recipients)
    };
    let waiting = |recipient| OpenRecipient::new(recipient, at, convoy_message::priority::DEFAULT);
    Stored {
        locator: Locator { group: GroupId::partition(0), index: n, slot: 0 },
        envelope,
        waiting: (0..3).map(waiting).collect(),
    }
}

/// A queue in memory.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) messages: Mutex<BTreeMap<Locator, Stored>>,
    pub(crate) switches: Arc<Mutex<PauseRules>>,
    pub(crate) operations: Mutex<Vec<Operation>>,
    pub(crate) refuses: Mutex<Option<ReportError>>,
    /// Why the mail of tenants cannot be counted.
    pub(crate) usage_problem: Option<String>,
    /// Whether the reads of the oldest messages never end, as on a stalled disk.
    pub(crate) hangs: bool,
}

impl Store {
    pub(crate) fn insert(&self, stored: Stored) {
        self.messages.lock().insert(stored.locator, stored);
    }

    /// The records of all deletions so far that go into accounting files.
    pub(crate) fn rows(&self) -> Vec<Record> {
        let rows = |operation: &Operation| match operation {
            Operation::Delete { targets } => {
                let records = targets.iter().filter_map(|t| t.record.clone());
                records.filter(|record| !record.is_unlogged).collect()
            }
            Operation::Schedule { .. } | Operation::Hold { .. } | Operation::SetPriority { .. } => {
                Vec::new()
            }
        };
        self.operations.lock().iter().flat_map(rows).collect()
    }

    fn apply(&self, operation: &Operation) -> u64 {
        let mut messages = self.messages.lock();
        let targets = match operation {
            Operation::Delete { targets }
            | Operation::Schedule { targets, .. }
            | Operation::SetPriority { targets, .. }
            | Operation::Hold { targets, .. } => targets,
        };
        for target in targets {
            let Some(stored) = messages.get_mut(&target.locator) else { continue };
            let number = target.recipient;
            match operation {
                Operation::Delete { .. } => stored.waiting.retain(|w| w.recipient != number),
                Operation::Schedule { at, .. } => {
                    stored.waiting.iter_mut().filter(|w| w.recipient == number).for_each(|w| {
                        w.due = *at;
                    });
                }
                Operation::SetPriority { priority, .. } => {
                    stored.waiting.iter_mut().filter(|w| w.recipient == number).for_each(|w| {
                        w.priority = *priority;
                    });
                }
                Operation::Hold { held, .. } => {
                    stored.waiting.iter_mut().filter(|w| w.recipient == number).for_each(|w| {
                        w.held = *held;
                    });
                }
            }
        }
        messages.retain(|_, stored| !stored.waiting.is_empty());
        targets.len() as u64
    }
}

impl Inspect for Store {
    fn queues(&self) -> Vec<(QueueName, QueueStats)> {
        // One entry per recipient, which the service must sum up.
        let mut figures = Vec::new();
        for stored in self.messages.lock().values() {
            for waiting in &stored.waiting {
                let recipient = &stored.envelope.recipients[usize::from(waiting.recipient)];
                let one = QueueStats {
                    recipients: 1,
                    bytes: stored.envelope.size_bytes,
                    next_due: Some(waiting.due),
                };
                figures.push((recipient.queue.clone(), one));
            }
        }
        figures
    }

    fn totals(&self, queue: &QueueName) -> QueueTotals {
        let mut sum = QueueTotals::default();
        for Stored { envelope, waiting, .. } in self.messages.lock().values() {
            let is_here = |it: &&OpenRecipient| {
                envelope.recipients[usize::from(it.recipient)].queue == *queue
            };
            for open in waiting.iter().filter(is_here) {
                sum.recipients += 1;
                sum.bytes += envelope.size_bytes;
                sum.held += u64::from(open.held);
            }
        }
        sum
    }

    /// All messages, also with their held recipients and those of other queues.
    fn sample<'a>(
        &'a self,
        _: &'a QueueName,
        _: Timestamp,
        _: SampleSize,
    ) -> BoxFuture<'a, Vec<Sampled>> {
        if self.hangs {
            return std::future::pending().boxed();
        }
        let sampled = |stored: &Stored| Sampled { message: stored.clone().into(), weight: 1.0 };
        ready(self.messages.lock().values().map(sampled).collect()).boxed()
    }

    fn jobs(&self) -> Vec<(String, QueueStats)> {
        let messages = self.messages.lock();
        let job = |stored: &Stored| {
            let recipients = stored.waiting.len() as u64;
            let bytes = recipients * stored.envelope.size_bytes;
            let figures = QueueStats { recipients, bytes, next_due: None };
            Some((stored.envelope.job.clone()?, figures))
        };
        messages.values().filter_map(job).collect()
    }

    fn tenant_usage<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<TenantUsage, String>> {
        ready(self.usage_problem.clone().map_or(Ok(TenantUsage::default()), Err)).boxed()
    }

    fn oldest(&self, queue: QueueName) -> BoxFuture<'_, Option<Oldest>> {
        if self.hangs {
            return std::future::pending().boxed();
        }
        let messages = self.messages.lock();
        let is_there = |stored: &&Stored| {
            let recipients = &stored.envelope.recipients;
            let is_meant = |w: &OpenRecipient| recipients[usize::from(w.recipient)].queue == queue;
            stored.waiting.iter().any(|waiting| !waiting.held && is_meant(waiting))
        };
        let found = messages.values().filter(is_there).map(|stored| stored.envelope.received_at);
        let oldest = |received_at| Oldest { received_at, may_be_older: false };
        ready(found.min().map(oldest)).boxed()
    }

    fn oldest_of_all(&self) -> BoxFuture<'_, Option<Timestamp>> {
        if self.hangs {
            return std::future::pending().boxed();
        }
        let messages = self.messages.lock();
        ready(messages.values().map(|stored| stored.envelope.received_at).min()).boxed()
    }

    fn messages(&self, after: Option<Locator>, limit: usize) -> BoxFuture<'_, Vec<Stored>> {
        let messages = self.messages.lock();
        let later = |locator: &Locator| after.is_none_or(|after| *locator > after);
        let page = messages.iter().filter(|(l, _)| later(l)).take(limit);
        ready(page.map(|(_, stored)| stored.clone()).collect()).boxed()
    }

    fn text(&self, _: Locator) -> BoxFuture<'_, Option<Bytes>> {
        let text = Bytes::from_static(b"X-Campaign: spring\r\n\r\ntext\r\n");
        ready(Some(text)).boxed()
    }

    fn find_message(&self, id: MessageId) -> BoxFuture<'_, Option<Located>> {
        let messages = self.messages.lock();
        let found = messages.values().find(|stored| stored.envelope.id == id);
        let located = |stored: &Stored| Located {
            locator: stored.locator,
            term: Some(3),
            stored: Some(stored.clone()),
        };
        ready(found.map(located)).boxed()
    }

    fn execute(&self, operation: Operation) -> BoxFuture<'_, Result<u64, ReportError>> {
        if let Some(refusal) = self.refuses.lock().clone() {
            return ready(Err(refusal)).boxed();
        }
        let changed = self.apply(&operation);
        self.operations.lock().push(operation);
        ready(Ok(changed)).boxed()
    }

    fn pause_rules(&self) -> PauseRules {
        self.switches.lock().clone()
    }

    fn switch(&self, change: PauseChange) -> BoxFuture<'_, Result<PauseOutcome, ReportError>> {
        ready(Ok(self.switches.lock().apply(&change))).boxed()
    }
}

/// Returns the audit results that a test has set.
#[derive(Default)]
pub(crate) struct Partitions {
    pub(crate) audited: Mutex<Vec<PartitionAudit>>,
    /// The error of the next audit only.
    pub(crate) next_error: Mutex<Option<AuditError>>,
}

impl AuditPartitions for Partitions {
    fn audit(&self, point: AuditPoint) -> BoxFuture<'_, Result<PartitionAudit, AuditError>> {
        let error = self.next_error.lock().take();
        if let Some(error) = error {
            return ready(Err(error)).boxed();
        }
        let audited = self.audited.lock();
        let found = audited.iter().find(|one| one.group == point.group).cloned();
        ready(found.ok_or(AuditError::NotReached)).boxed()
    }
}
