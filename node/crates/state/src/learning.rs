//! Moves learned suppression entries from the outboxes of the partitions to the meta group.
//!
//! An entry is part of an accounting row, and so is committed together with the bounce or complaint
//! that caused it. A row is deleted from its outbox only after the meta group has its entry, so no
//! crash loses one. The meta group skips the rows that it has seen, so a new leader adds none
//! twice. The rows go to the collector regardless: an unavailable meta group delays only their
//! deletion.
//!
//! [`ensure_secret`] proposes the secret of the tokens by which reports are attributed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_proto::objects::{LearnedFrom, RowPosition, Suppression, SuppressionChange};
use convoy_proto::storage::LearnedPart;
use futures_util::future::BoxFuture;
use tracing::{debug, warn};

use crate::api::{Meta, Outbox, ReportError};
use crate::meta::model::{Change, ChangeOutcome};
use crate::model::{OutboxPosition, OutboxRow};
use crate::undecodable::decode_or_log;

/// How often a node checks whether it must generate the first secret.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for proposing the first secret.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of rows read at a time. While a partition has this many entries to store, no
/// further rows are examined.
const PAGE_ROWS: usize = 1000;
/// The first byte of the protobuf tag of `Record.learned`. A row without it need not be decoded.
const LEARNED_TAG_START: u8 = 0xd2;

/// An entry, with the position of the row that carries it.
type Found = (OutboxPosition, Suppression);

/// An outbox that stores the learned entries of rows before it deletes the rows.
pub struct LearningOutbox {
    outbox: Arc<dyn Outbox>,
    meta: Arc<dyn Meta>,
    partitions: Mutex<HashMap<GroupId, Progress>>,
}

/// What is known about the rows of one partition.
#[derive(Default)]
struct Progress {
    /// All rows up to this position have been examined.
    examined: OutboxPosition,
    /// The entries of those rows that the meta group may not have yet, in order.
    pending: Vec<Found>,
    /// Held while entries are being stored, so that concurrent calls do not propose them twice.
    learning: Arc<tokio::sync::Mutex<()>>,
}

impl LearningOutbox {
    /// Wraps `outbox`.
    #[must_use]
    pub fn new(outbox: Arc<dyn Outbox>, meta: Arc<dyn Meta>) -> Self {
        Self { outbox, meta, partitions: Mutex::default() }
    }

    fn progress<T>(&self, group: GroupId, with: impl FnOnce(&mut Progress) -> T) -> T {
        with(self.partitions.lock().entry(group).or_default())
    }

    /// Stores the entries of the rows up to `upto`, or of as many of them as can be read. Returns
    /// the position up to which rows may be deleted.
    async fn learn(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> Result<OutboxPosition, ReportError> {
        let _learning = self.progress(group, |it| Arc::clone(&it.learning)).lock_owned().await;
        loop {
            let (examined, entries) = self.progress(group, |it| (it.examined, it.due(upto)));
            if let Some(&(last, _)) = entries.last() {
                self.store(group, &entries).await?;
                self.progress(group, |it| it.pending.retain(|(at, _)| *at > last));
            } else if examined >= upto {
                return Ok(upto);
            } else if self.rows(group, examined, PAGE_ROWS).await.is_empty() {
                // The rows could not be read, or an earlier leader has deleted them.
                return Ok(examined);
            }
        }
    }

    async fn store(&self, group: GroupId, entries: &[Found]) -> Result<(), ReportError> {
        if self.propose(group, entries).await? {
            return Ok(());
        }
        // One invalid entry must neither lose the others nor keep the outbox from emptying.
        for one in entries.chunks(1) {
            if !self.propose(group, one).await? {
                warn!("a suppression entry that was learned in {group} was refused");
            }
        }
        Ok(())
    }

    /// Proposes entries. Returns false if the meta group refuses them.
    async fn propose(&self, group: GroupId, entries: &[Found]) -> Result<bool, ReportError> {
        // The tenant may have been deleted, and its name reused, while the row was in the outbox.
        let directory = self.meta.cluster().borrow().directory.clone();
        let is_current =
            |it: &Suppression| it.created_at >= directory.tenant_created_at(&it.tenant);
        let entries: Vec<&Found> = entries.iter().filter(|(_, entry)| is_current(entry)).collect();
        let rows = entries.iter().map(|(at, _)| RowPosition { index: at.index, n: at.n.into() });
        let rows = rows.collect();
        let add = entries.iter().map(|(_, entry)| entry.clone()).collect();
        let change = SuppressionChange {
            add,
            keep_stronger: true,
            learned_from: Some(LearnedFrom { partition: group.0, rows }),
            ..SuppressionChange::default()
        };
        Ok(self.meta.change(Change::suppress(change)).await? != ChangeOutcome::Refused)
    }
}

impl Progress {
    /// Notes the entries of `rows`, which follow `after`, unless that would leave a gap.
    fn examine(&mut self, after: OutboxPosition, rows: &[OutboxRow]) {
        if after > self.examined || self.pending.len() >= PAGE_ROWS {
            return;
        }
        for row in rows {
            let at = OutboxPosition { index: row.index, n: row.n };
            if at > self.examined {
                self.pending.extend(entry(row).map(|entry| (at, entry)));
                self.examined = at;
            }
        }
    }

    /// The pending entries of the rows up to `upto`.
    fn due(&self, upto: OutboxPosition) -> Vec<Found> {
        self.pending.iter().take_while(|(at, _)| *at <= upto).cloned().collect()
    }
}

/// The entry that a row carries.
fn entry(row: &OutboxRow) -> Option<Suppression> {
    if !row.record.contains(&LEARNED_TAG_START) {
        return None;
    }
    decode_or_log::<LearnedPart>(&row.record[..])?.learned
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
            self.progress(group, |it| it.examine(after, &rows));
            rows
        })
    }

    fn acknowledge(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        Box::pin(async move {
            let upto = self.learn(group, upto).await?;
            if upto == OutboxPosition::default() {
                return Ok(());
            }
            self.outbox.acknowledge(group, upto).await
        })
    }

    fn acknowledge_later(
        &self,
        group: GroupId,
        upto: OutboxPosition,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        Box::pin(async move {
            match self.learn(group, upto).await? {
                upto if upto == OutboxPosition::default() => Ok(()),
                upto => self.outbox.acknowledge_later(group, upto).await,
            }
        })
    }

    fn hurry(&self) {
        self.outbox.hurry();
    }
}

/// Resolves when the cluster has a secret for recipient tokens. Until then, this node proposes one
/// from `random` whenever it leads the meta group.
pub async fn ensure_secret(meta: Arc<dyn Meta>, random: fn() -> Option<[u8; 32]>) {
    let cluster = meta.cluster();
    loop {
        let known = Arc::clone(&cluster.borrow());
        if !known.recipient_secrets.0.is_empty() {
            return;
        }
        if meta.leader(GroupId::META) == Some(meta.me())
            && let Some(secret) = random()
        {
            let adding = meta.change(Change::add_recipient_secret(&secret));
            let outcome = tokio::time::timeout(PROPOSAL_TIMEOUT, adding).await;
            debug!("proposed the secret for recipient tokens: {outcome:?}");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests;
