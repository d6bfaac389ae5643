//! Moves learned suppression entries from the outboxes of the partitions to the meta group.
//!
//! An entry is part of an accounting row, and so is committed together with the bounce or complaint
//! that caused it. A row is deleted from its outbox only after the meta group has its entry, so no
//! crash loses one. The meta group skips the rows that it has seen, so a new leader adds none
//! twice. The rows go to the collector regardless: an unavailable meta group delays only their
//! deletion.

use std::collections::HashMap;
use std::sync::Arc;

use convoy_base::id::GroupId;
use convoy_proto::objects::{LearnedFrom, RowPosition, Suppression, SuppressionChange};
use convoy_proto::storage::LearnedPart;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use tracing::warn;

use crate::api::{Meta, Outbox, ReportError};
use crate::meta::model::{Change, ChangeOutcome};
use crate::model::{OutboxPosition, OutboxRow};

/// Maximum number of rows read, and so of entries proposed, at a time.
const PAGE_ROWS: usize = 1000;

/// An outbox that stores the learned entries of rows before it deletes the rows.
pub struct LearningOutbox {
    outbox: Arc<dyn Outbox>,
    meta: Arc<dyn Meta>,
    /// For each partition, the position up to which no row has an entry that is still to be stored.
    settled: Mutex<HashMap<GroupId, OutboxPosition>>,
}

impl LearningOutbox {
    /// Wraps `outbox`.
    #[must_use]
    pub fn new(outbox: Arc<dyn Outbox>, meta: Arc<dyn Meta>) -> Self {
        Self { outbox, meta, settled: Mutex::default() }
    }

    fn settled(&self, group: GroupId) -> OutboxPosition {
        self.settled.lock().get(&group).copied().unwrap_or_default()
    }

    fn settle(&self, group: GroupId, row: &OutboxRow) {
        let mut all = self.settled.lock();
        let settled = all.entry(group).or_default();
        *settled = (*settled).max(OutboxPosition { index: row.index, n: row.n });
    }

    /// Stores the entries of the rows up to `upto`, or of as many of them as can be read.
    async fn learn(&self, group: GroupId, upto: OutboxPosition) -> Result<(), ReportError> {
        while self.settled(group) < upto {
            let rows = self.outbox.rows(group, self.settled(group), PAGE_ROWS).await;
            let Some(last) = rows.last() else { break };
            let entries: Vec<_> = rows.iter().filter_map(entry).collect();
            if !entries.is_empty() && !self.propose(group, &entries).await? {
                // One invalid entry must neither lose the others nor keep the outbox from emptying.
                for one in entries.chunks(1) {
                    if !self.propose(group, one).await? {
                        warn!("a suppression entry that was learned in {group} was refused");
                    }
                }
            }
            self.settle(group, last);
        }
        Ok(())
    }

    /// Proposes entries. Returns false if the meta group refuses them.
    async fn propose(
        &self,
        group: GroupId,
        entries: &[(RowPosition, Suppression)],
    ) -> Result<bool, ReportError> {
        let (rows, add) = entries.iter().cloned().unzip();
        let change = SuppressionChange {
            add,
            keep_stronger: true,
            learned_from: Some(LearnedFrom { partition: group.0, rows }),
            ..SuppressionChange::default()
        };
        Ok(self.meta.change(Change::suppress(change)).await? != ChangeOutcome::Refused)
    }
}

/// The entry that a row carries, with the row's position.
fn entry(row: &OutboxRow) -> Option<(RowPosition, Suppression)> {
    let learned = LearnedPart::decode(&row.record[..]).ok()?.learned?;
    Some((RowPosition { index: row.index, n: row.n.into() }, learned))
}

impl Outbox for LearningOutbox {
    fn led(&self) -> Vec<GroupId> {
        self.outbox.led()
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        self.outbox.changed()
    }

    fn rows(
        &self,
        group: GroupId,
        after: OutboxPosition,
        limit: usize,
    ) -> BoxFuture<'_, Vec<OutboxRow>> {
        Box::pin(async move {
            let rows = self.outbox.rows(group, after, limit).await;
            // Note the rows without an entry, so that they need not be read a second time.
            if after <= self.settled(group)
                && let Some(last) = rows.iter().take_while(|row| entry(row).is_none()).last()
            {
                self.settle(group, last);
            }
            rows
        })
    }

    fn acknowledge(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        Box::pin(async move {
            self.learn(group, upto).await?;
            // Rows that could not be read are kept, unless an earlier leader has deleted them.
            let upto = upto.min(self.settled(group));
            if upto == OutboxPosition::default() {
                return Ok(());
            }
            self.outbox.acknowledge(group, upto).await
        })
    }
}

#[cfg(test)]
mod tests;
