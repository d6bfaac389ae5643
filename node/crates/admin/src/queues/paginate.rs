//! Paginated scan of the stored messages, so that memory use does not depend on their number.

use std::sync::Arc;

use convoy_base::id::{Locator, MessageId};
use convoy_proto::admin::{IndexedRange, RecipientIndexRequest};
use convoy_state::api::Inspect;
use convoy_state::meta::own_pauses::{OwnMail, transmission_ids};
use convoy_state::model::{Operation, Stored, Target};
use convoy_state::partition::index::TenantJob;

use super::filter::Filter;
use crate::accounting::history;
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;

/// Messages per page.
const PAGE: usize = 64;

/// Maximum number of recipients changed by one Raft log entry.
pub(super) const TARGETS_PER_OPERATION: usize = 500;

/// A cursor over the stored messages. Messages that arrive during the scan may or may not be seen.
pub(crate) struct MessageCursor {
    store: Arc<dyn Inspect>,
    after: Option<Locator>,
    /// The parts of the queue that are not scanned, and the messages to return from them.
    indexed: Vec<IndexedRange>,
    ids: Vec<MessageId>,
    /// If set, the only messages that are left to return.
    only: Option<Vec<Locator>>,
    /// Number of messages seen so far.
    pub(crate) examined: u64,
}

impl MessageCursor {
    /// A cursor over all messages.
    pub(crate) fn new(store: Arc<dyn Inspect>) -> Self {
        Self { store, after: None, indexed: Vec::new(), ids: Vec::new(), only: None, examined: 0 }
    }

    /// A cursor over at least the messages that `filter` selects. If the filter names one address,
    /// only the messages that the history does not cover are scanned.
    pub(crate) async fn matching(ports: &Ports, filter: &Filter) -> Self {
        let all = Self::new(Arc::clone(&ports.queue));
        if let Some(only) = candidates(ports, filter).await {
            return Self { only: Some(only), ..all };
        }
        let Some(rcpt) = filter.rcpt.clone().filter(|rcpt| !rcpt.contains('*')) else { return all };
        let request = RecipientIndexRequest { rcpt };
        let index = history::recipient_index(ports, Scope::Everywhere, request).await;
        // Without the index the result is the same, and only takes longer.
        let Ok(index) = index else { return all };
        let ids = index.ids.iter().rev().flat_map(|id| id.parse()).collect();
        Self { indexed: index.ranges, ids, ..all }
    }

    /// The next page, which may be empty; `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<Vec<Stored>> {
        let page = if let Some(only) = &mut self.only {
            let locators = only.split_off(only.len().saturating_sub(PAGE));
            if locators.is_empty() {
                return None;
            }
            self.store.messages_at(locators).await
        } else if self.ids.is_empty() {
            self.scan().await?
        } else {
            self.look_up().await
        };
        self.examined += page.len() as u64;
        Some(page)
    }

    async fn look_up(&mut self) -> Vec<Stored> {
        let mut page = Vec::new();
        for id in self.ids.split_off(self.ids.len().saturating_sub(PAGE)).into_iter().rev() {
            let led = self.store.find_message(id).await.filter(|found| found.term.is_some());
            page.extend(led.and_then(|found| found.stored));
        }
        page.retain(|stored| self.indexed_until(stored.locator).is_some());
        page
    }

    async fn scan(&mut self) -> Option<Vec<Stored>> {
        let mut page = self.store.messages(self.after, PAGE).await;
        let last = page.last()?.locator;
        self.after = Some(self.indexed_until(last).unwrap_or(last));
        page.retain(|stored| self.indexed_until(stored.locator).is_none());
        Some(page)
    }

    /// The end of the indexed range that has `locator`, if one does.
    fn indexed_until(&self, locator: Locator) -> Option<Locator> {
        let range = self.indexed.iter().find(|range| range.partition == locator.group.0)?;
        (range.after_index < locator.index && locator.index < range.before_index).then(|| Locator {
            index: range.before_index - 1,
            slot: u16::MAX,
            ..locator
        })
    }
}

/// The messages that a filter with an exact id can select, if they are known without a scan.
async fn candidates(ports: &Ports, filter: &Filter) -> Option<Vec<Locator>> {
    match filter.exact.as_ref()? {
        OwnMail::Transmission(id) => Some(ports.queue.locators_of(transmission_ids(*id)).await),
        OwnMail::Job(id) => {
            let tenant = filter.tenant.as_ref().filter(|name| !name.contains('*'))?;
            let job = TenantJob { tenant: tenant.to_ascii_lowercase(), id: id.clone() };
            ports.queue.counted().await;
            (ports.queue.tenant_job(&job).recipients == 0).then(Vec::new)
        }
    }
}

/// Applies an operation to `targets` in log entries of bounded size. Returns how many recipients
/// were changed.
pub(crate) async fn operate(
    store: &dyn Inspect,
    mut targets: Vec<Target>,
    operation: impl Fn(Vec<Target>) -> Operation,
) -> Result<u64, tonic::Status> {
    let mut changed = 0;
    while !targets.is_empty() {
        let rest = targets.split_off(targets.len().min(TARGETS_PER_OPERATION));
        changed +=
            store.execute(operation(targets)).await.map_err(crate::rpc::reply::not_recorded)?;
        targets = rest;
    }
    Ok(changed)
}
