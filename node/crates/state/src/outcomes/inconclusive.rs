//! Counts *inconclusive* attempts for the reports: failures that give no recipient a result, such
//! as a refused connection or a transaction that is repeated at once. Needs format 6.
//!
//! These attempts have no accounting record from which they could be counted. Each node therefore
//! sums them in memory, by the labels of the table of outcomes, which name no recipient. It sends
//! the same sums until the collector confirms them, and the accounting group ignores a repetition.

use std::borrow::Cow;
use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_message::Record;
use convoy_proto::labels::LABELS;
use convoy_proto::outcomes::{InconclusiveSum, InconclusiveSums, Label, Step};

use super::block::OTHERS;
use super::facts::{self, Fact};
use super::layout::length_ms;
use super::trim::EXACT;
use super::writer::Batch;
use crate::machine::{Changes, MachineError, Table};

/// Followed by a node's id, the key of the id of the last sums that were counted for that node.
const LAST_SUMS: &[u8] = b"o/n";
/// Beyond this many sums, an attempt keeps only its tenant and source address, and loses its time.
const SUMS_MAX: usize = 2048;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The values of a sum's labels, its minute and its tenant's generation.
type Key = (Vec<String>, u64, u64);

/// This node's inconclusive attempts that the table does not have yet.
#[derive(Debug, Default)]
pub struct Inconclusive {
    /// The count of each sum, and when its oldest mail was accepted.
    sums: Mutex<HashMap<Key, (u64, u64)>>,
    unconfirmed: Mutex<Option<InconclusiveSums>>,
}

impl Inconclusive {
    /// Counts an attempt, which is given as the record that it would have.
    pub fn add(&self, record: &Record) {
        let Some(fact) = Fact::of_inconclusive(record) else { return };
        let minute_ms = fact.at.0 - fact.at.0 % length_ms(Step::Minute);
        let mut key = (fact.values.map(Cow::into_owned).to_vec(), minute_ms, fact.generation);
        let mut sums = self.sums.lock();
        if sums.len() >= SUMS_MAX && !sums.contains_key(&key) {
            for label in LABELS.iter().filter(|it| !EXACT.contains(it) && **it != Label::Source) {
                OTHERS.clone_into(&mut key.0[*label as usize]);
            }
            key.1 = u64::MAX;
        }
        let (count, accepted_ms) = sums.entry(key).or_insert((0, u64::MAX));
        (*count, *accepted_ms) = (*count + 1, fact.accepted_at.0.min(*accepted_ms));
    }

    /// The sums to send. They stay the same, and keep their first `id`, until [`Self::confirm`].
    pub fn next(&self, node: NodeId, id: u64) -> Option<InconclusiveSums> {
        let sum = |((values, at_ms, generation), (count, accepted_ms)): (Key, (u64, u64))| {
            InconclusiveSum { values, at_ms, generation, accepted_ms, count }
        };
        let mut unconfirmed = self.unconfirmed.lock();
        if unconfirmed.is_none() {
            let sums = Vec::from_iter(self.sums.lock().drain().map(sum));
            *unconfirmed =
                (!sums.is_empty()).then_some(InconclusiveSums { node: node.0, id, sums });
        }
        unconfirmed.clone()
    }

    /// Forgets the sums that [`Self::next`] has returned.
    pub fn confirm(&self) {
        *self.unconfirmed.lock() = None;
    }

    /// Resolves when all attempts are confirmed.
    pub async fn confirmed(&self) {
        while !self.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn is_empty(&self) -> bool {
        let unconfirmed = self.unconfirmed.lock();
        unconfirmed.is_none() && self.sums.lock().is_empty()
    }
}

/// The cells of a node's sums, or none if they were counted before. `at` is the time of the entry
/// and the id of the log.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub fn cells(
    sent: &InconclusiveSums,
    at: (Timestamp, u64),
    changes: &mut dyn Changes,
) -> Result<Batch, MachineError> {
    let (key, id) = ([LAST_SUMS, &sent.node.to_be_bytes()].concat(), sent.id.to_be_bytes());
    if changes.get(Table::State, &key)?.is_some_and(|last| last == id) {
        return Ok(Batch::default());
    }
    changes.put(Table::State, &key, &id);
    let facts = sent.sums.iter().filter_map(|sum| {
        Some(Fact {
            values: sum.values.first_chunk()?.each_ref().map(Cow::from),
            count: sum.count,
            at: Timestamp(sum.at_ms),
            accepted_at: Timestamp(sum.accepted_ms),
            generation: sum.generation,
            bucket: None,
        })
    });
    Ok(facts::batch(&Vec::from_iter(facts), at))
}

#[cfg(test)]
mod tests {
    use convoy_message::{Envelope, Origin, RecordType};
    use convoy_proto::outcomes::Projection;

    use super::*;
    use crate::machine::Memory;
    use crate::outcomes::block;
    use crate::testing::envelope;

    const AT: (Timestamp, u64) = (Timestamp(5000), 7);

    fn attempt(origin: Origin, job: &str) -> Record {
        let (tenant, job) = (Some("shop".into()), Some(job.into()));
        let mail = Envelope { origin, tenant, job, ..envelope(1, &["annabel@x.example"]) };
        Record {
            dsn_diag: "smtp;451 <annabel@x.example>: not now".into(),
            dlv_source_ip: "192.0.2.1".into(),
            ..Record::of(RecordType::Transient, AT.0, &mail, 0)
        }
    }

    fn submitted(job: &str) -> Record {
        attempt(Origin::Pickup { host: "h".into() }, job)
    }

    /// Applies sums, and returns the count and some values of each cell.
    fn apply(state: &mut Memory, sent: &InconclusiveSums) -> Vec<String> {
        let batch = cells(sent, AT, state).unwrap();
        let blocks = batch.blocks.iter().filter_map(|it| it.block.as_ref());
        let labels = [Label::Outcome, Label::Attempted, Label::Tenant, Label::Source, Label::Reply];
        let line = |it: block::Cell<'_>| {
            format!("{} {}", it.count, labels.map(|label| it.values[label as usize]).join("/"))
        };
        blocks.flat_map(|it| block::cells(it, Projection::TenantDetail)).map(line).collect()
    }

    #[test]
    fn sums_name_no_recipient_and_count_once_however_often_they_are_sent() {
        let (attempts, mut state) = (Inconclusive::default(), Memory::default());
        let connection = Record::new(RecordType::TransientQueue, AT.0);
        for record in [submitted("a"), submitted("a"), attempt(Origin::Internal, "a"), connection] {
            attempts.add(&record);
        }
        let first = attempts.next(NodeId(1), 1).unwrap();
        assert!(!format!("{first:?}").contains("annabel"));
        let of_mail = "deferred/inconclusive/shop/192.0.2.1/451 <*>: not now";
        assert_eq!(
            apply(&mut state, &first),
            ["1 deferred/inconclusive///", &format!("2 {of_mail}")]
        );

        attempts.add(&submitted("a"));
        assert!(apply(&mut state, &attempts.next(NodeId(1), 2).unwrap()).is_empty());
        attempts.confirm();
        let second = attempts.next(NodeId(1), 3).unwrap();
        assert_eq!(apply(&mut state, &second), [format!("1 {of_mail}")]);
        assert!(!attempts.is_empty());
        attempts.confirm();
        assert!(attempts.is_empty() && attempts.next(NodeId(1), 4).is_none());
    }

    #[test]
    fn too_many_sums_lose_labels_but_no_attempt() {
        let attempts = Inconclusive::default();
        (0..SUMS_MAX + 100).for_each(|job| attempts.add(&submitted(&job.to_string())));
        let lines = apply(&mut Memory::default(), &attempts.next(NodeId(1), 1).unwrap());
        assert_eq!(lines.len(), SUMS_MAX + 1);
        assert!(lines.contains(&format!("100 deferred/inconclusive/shop/192.0.2.1/{OTHERS}")));
    }
}
